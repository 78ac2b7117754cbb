/* libFuzzer target for the frames and messages that nodes exchange. The input is also passed
 * directly to the message decoders, so that the frame checksum does not hide them from the
 * fuzzer. */
#include "base/hash.h"
#include "node/wire/code_table.h"
#include "paxos/msg.h"
#include "node/wire/peer_auth.h"
#include "ring/ring.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Checks that a decoded Paxos message survives a round trip through the encoder. */
static void check_paxos_round_trip(const struct paxos_message *m, const struct bytes *values)
{
    struct buf out = {0};
    struct paxos_message again;
    struct paxos_entry *more = malloc(64 * sizeof *more);
    struct bytes *slices = malloc(64 * sizeof *slices);
    paxos_message_encode(m, &out);
    for (uint32_t i = 0; i < m->entry_count; i++) buf_append_bytes(&out, values[i]);
    if (!paxos_message_decode(buf_bytes(&out), &again, more, slices, 64) ||
        again.entry_count != m->entry_count || again.ballot != m->ballot)
        abort();
    free(more), free(slices);
    buf_deinit(&out);
}

/* Checks that a peer without the cluster secret cannot authenticate with the two messages in
 * `both`. */
static void check_auth_fails(struct bytes both, bool dials)
{
    struct peer_auth p;
    struct buf out = {0};
    if (both.size != 2 * PEER_AUTH_SIZE) return;
    peer_auth_begin(&p, BYTES("what nodes have in common"), dials, (uint64_t[4]){1}, &out);
    for (size_t at = 0; at < both.size; at += PEER_AUTH_SIZE)
        peer_auth_step(&p, WIRE_AUTH, bytes_of(both.data + at, PEER_AUTH_SIZE), &out);
    if (p.state != PEER_AUTH_FAILED) abort();
    buf_deinit(&out);
}

static void unpack_any(struct bytes payload)
{
    struct code_table table = {.bytes_max = 256};
    SCOPED_BUF storage = {0};
    (void)code_table_receive(&table, BYTES("\0\0\0\0return 1"));
    (void)code_table_receive(&table, payload);
    (void)code_table_unpack(&table, &(struct cmd_args){(struct bytes[]){BYTES(""), payload}, 2},
                            &storage);
    code_table_reset(&table);
}

static void payload_any(struct bytes payload, struct buf *storage)
{
    struct wire_hello hello;
    struct wire_command command;
    struct wire_reply reply;
    struct wire_report report;
    struct wire_state state;
    struct wire_heartbeat hb;
    struct lease_reply answer;
    struct reader r = reader_of(payload);
    struct paxos_message m;
    struct paxos_entry entries[64];
    struct bytes values[64];

    (void)wire_get_hello(payload, &hello);
    unpack_any(payload);
    check_auth_fails(payload, false), check_auth_fails(payload, true);
    (void)ring_row_decode(payload, &(struct ring_row){0});
    struct reader commands = r, replies = r;
    while (reader_remaining(&commands) && wire_get_command(&commands, &command, storage)) continue;
    while (reader_remaining(&replies) && wire_get_reply(&replies, &reply)) continue;
    (void)wire_get_heartbeat(payload, &hb);
    (void)wire_get_heartbeat_reply(payload, &answer);
    wire_get_report(&r, &report);
    while (reader_remaining(&r) && wire_get_state(&r, &state)) continue;
    if (paxos_message_decode(payload, &m, entries, values, 64)) check_paxos_round_trip(&m, values);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf storage = {0};
    struct bytes in = bytes_of(data, size), payload;
    size_t frame = wire_frame_size(in);
    uint8_t type;

    if (frame && frame != SIZE_MAX && wire_open(bytes_of(data, frame), &type, &payload))
        payload_any(payload, &storage);
    payload_any(in, &storage);
    buf_deinit(&storage);
    return 0;
}
