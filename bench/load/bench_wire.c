/* The load generator's RESP2 requests and replies. */
#include "bench/load/bench_wire.h"

#include "base/assert.h"
#include "redis/protocol/reply_parse.h"

#include <stdio.h>

enum { EXPECT_OP, EXPECT_BEFORE_WAIT, EXPECT_WAIT, EXPECT_BEFORE_EXEC, EXPECT_EXEC };

static void resp_put_arg(struct buf *out, struct bytes arg)
{
    char head[24];
    int size = snprintf(head, sizeof head, "$%zu\r\n", arg.size);
    buf_append(out, head, (size_t)size);
    buf_append_bytes(out, arg);
    buf_append(out, "\r\n", 2);
}

static void resp_expect(struct bench_wire *w, uint8_t kind)
{
    ASSERT(w->count < sizeof w->outstanding);
    w->outstanding[(w->first + w->count++) % sizeof w->outstanding] = kind;
}

void bench_wire_encode(void *wire, struct buf *out, enum bench_op op, struct bytes key,
                       struct bytes value)
{
    struct bench_wire *w = wire;
    static const struct {
        const char *head;
        bool keyed, field, valued, writes;
    } form[BENCH_OPS] = {
        [BENCH_SET] = {"*3\r\n$3\r\nSET\r\n", true, false, true, true},
        [BENCH_GET] = {"*2\r\n$3\r\nGET\r\n", true, false, false, false},
        [BENCH_HSET] = {"*4\r\n$4\r\nHSET\r\n", true, true, true, true},
        [BENCH_HGET] = {"*3\r\n$4\r\nHGET\r\n", true, true, false, false},
        [BENCH_INCR] = {"*2\r\n$4\r\nINCR\r\n", true, false, false, true},
        [BENCH_PING] = {"*1\r\n$4\r\nPING\r\n", false, false, false, false},
    };
    buf_append(out, form[op].head, strlen(form[op].head));
    if (form[op].keyed) resp_put_arg(out, key);
    if (form[op].field) resp_put_arg(out, BYTES("field"));
    if (form[op].valued) resp_put_arg(out, value);

    bool wait = w->wait_replicas && form[op].writes;
    resp_expect(w, wait ? EXPECT_BEFORE_WAIT : EXPECT_OP);
    if (!wait) return;
    char request[64];
    int size = snprintf(request, sizeof request, "*3\r\n$4\r\nWAIT\r\n$%d\r\n%u\r\n$1\r\n0\r\n",
                        w->wait_replicas < 10 ? 1 : 2, w->wait_replicas);
    buf_append(out, request, (size_t)size);
    resp_expect(w, EXPECT_WAIT);
}

void bench_wire_transfer(void *wire, struct buf *out, struct bytes from, struct bytes to,
                         struct bytes amount)
{
    struct bench_wire *w = wire;
    buf_append_bytes(out, BYTES("*1\r\n$5\r\nMULTI\r\n*3\r\n$6\r\nDECRBY\r\n"));
    resp_put_arg(out, from), resp_put_arg(out, amount);
    buf_append_bytes(out, BYTES("*3\r\n$6\r\nINCRBY\r\n"));
    resp_put_arg(out, to), resp_put_arg(out, amount);
    buf_append_bytes(out, BYTES("*1\r\n$4\r\nEXEC\r\n"));
    for (int i = 0; i < 3; i++) resp_expect(w, EXPECT_BEFORE_EXEC);
    resp_expect(w, EXPECT_EXEC);
}

/* Returns true if the reply of EXEC is a non-empty array of integers. */
static bool exec_succeeded(struct parsed_reply reply)
{
    bool ok = reply.type == REPLY_TYPE_ARRAY && reply.number > 0;
    for (struct parsed_reply item; ok && reply_parse_next(&reply, &item);)
        ok = item.type == REPLY_TYPE_INTEGER;
    return ok;
}

enum bench_result bench_wire_decode(void *wire, struct bytes in, size_t *used, struct buf *out,
                                    struct bytes *error)
{
    (void)out;
    *used = 0;
    struct bench_wire *w = wire;
    struct parsed_reply reply;
    int64_t size = reply_parse_element(in, &reply);
    if (size > 0 && reply_is_aggregate(reply))
        size = w->outstanding[w->first] == EXPECT_EXEC ? reply_parse_size(in) : REPLY_MALFORMED;
    if (size == REPLY_INCOMPLETE) return BENCH_MORE;
    if (size == REPLY_MALFORMED || w->count == 0) return BENCH_BAD;
    *used = (size_t)size;

    uint8_t kind = w->outstanding[w->first];
    w->first = (w->first + 1) % sizeof w->outstanding;
    w->count--;
    bool failed = reply.type == REPLY_TYPE_ERROR;
    if (kind == EXPECT_BEFORE_WAIT) w->write_failed = failed;
    if (kind == EXPECT_BEFORE_WAIT || kind == EXPECT_BEFORE_EXEC) return BENCH_OTHER;
    if (failed)
        *error = reply.bytes;
    else if (kind == EXPECT_EXEC && !exec_succeeded(reply))
        *error = BYTES("EXEC with an error in it");
    else if (kind == EXPECT_WAIT && w->write_failed)
        *error = BYTES("WRITE refused before WAIT");
    else if (kind == EXPECT_WAIT && reply.number < (int64_t)w->wait_replicas)
        *error = BYTES("WAIT reached too few replicas");
    else
        return BENCH_OK;
    return BENCH_ERROR;
}

static void resp_open(void *wire, unsigned wait_replicas, struct buf *out)
{
    (void)out;
    *(struct bench_wire *)wire = (struct bench_wire){.wait_replicas = wait_replicas};
}

const struct bench_protocol bench_resp = {sizeof(struct bench_wire), resp_open, bench_wire_encode,
                                          bench_wire_transfer, bench_wire_decode};
