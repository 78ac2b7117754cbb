/* A complete feature that attaches through its table alone (node/core/feature.h). This program
 * is linked without any other feature, so its nodes also show that the
 * core runs without any of the real features.
 *
 * The feature counts the log entries that its node applies, and sends the count to the other nodes.
 * INFO shows the sum. Its command makes the WAL keep all entries. */
#include "test.h"

#include "base/mem.h"
#include "node/frontend/server_commands.h"
#include "node/core/feature.h"
#include "node/replica/log_hooks.h"
#include "node/report/info_fields.h"
#include "redis/command/tables.h"

#include <inttypes.h>

EXTENSION_DECLARE(features, tally_feature);
#define FEATURE_TALLY FEATURE_ID(tally_feature)
#define WIRE_TALLY    200
#define SEND_EVERY    (100 * MS)

struct tally {
    uint64_t entries[NODE_POSITIONS + 1]; /* by the position of the node that has applied them */
    uint64_t own_entries, send_at;
    bool keeps_entries;
};

static struct tally *tally_of(const struct node *n)
{
    return n->feature[FEATURE_TALLY];
}

static void tally_init(struct node *n)
{
    n->feature[FEATURE_TALLY] = mem_zalloc(sizeof(struct tally));
}

static void tally_free(struct node *n)
{
    mem_free(tally_of(n));
}

static void applying(struct group *g, const struct paxos_entry *e)
{
    (void)e;
    tally_of(g->node)->own_entries++;
}

static uint64_t needed(const struct group *g)
{
    return tally_of(g->node)->keeps_entries ? 1 : UINT64_MAX;
}

static void tick(struct node *n)
{
    if (!node_every(n, &tally_of(n)->send_at, SEND_EVERY)) return;
    NODE_FOR_EACH (n, id) {
        struct buf *out = id == n->identity.node ? NULL : peer_out(n, id);
        if (!out) continue;
        size_t begun = wire_begin(out, WIRE_TALLY);
        buf_u64(out, tally_of(n)->own_entries);
        wire_end(out, begun);
    }
}

static bool on_frame(struct peer *p, struct bytes payload)
{
    struct reader r = reader_of(payload);
    uint64_t entries = reader_u64(&r);
    if (!r.bad) tally_of(p->node)->entries[node_position(p->id)] = entries;
    return !r.bad;
}

static void put_info(struct node *n, uint8_t db, struct fields *out)
{
    uint64_t sum = tally_of(n)->own_entries;
    (void)db;
    for (int i = 1; i <= NODE_POSITIONS; i++) sum += tally_of(n)->entries[i];
    fields_u64(out, "tally_entries", sum);
}

static void keep_command(struct local_context *l)
{
    tally_of(l->n)->keeps_entries = true;
    reply_ok(l->out);
}

static const struct command rows[] = {
    LOCAL_COMMAND("keep", 1, 0, "server", "synod 1.0", "O(1)", "Keeps the log's entries", "")};
static const struct command_rows tally_commands = {rows, &(const size_t){1}};
EXTENSION_ADD(commands, tally_commands);

static const struct info_field fields[] = {
    {"Tally", INFO_SECTION, INFO_NO_UNIT, "The log entries that the nodes have applied."},
    {"tally_entries", INFO_GAUGE, INFO_NO_UNIT, "Their sum over all nodes."},
    {0}};
static const struct info_rows tally_fields = {"Limits", fields};
EXTENSION_ADD(info_rows, tally_fields);

static const struct local_handler commands[] = {{"keep", keep_command}, {0}};
static const struct feature_info info[] = {{"Tally", put_info}, {0}};
static const struct log_hooks log_hooks = {.applying = applying, .needed = needed};

static const struct feature tally_feature = {
    .init = tally_init,
    .free = tally_free,
    .tick = tick,
    .frame = WIRE_TALLY,
    .on_frame = on_frame,
    .commands = commands,
    .info = info,
    .log = &log_hooks,
};
EXTENSION_ADD(features, tally_feature);

/* ---- the tests ---- */

/* The harness has its own struct client. */
#define client test_client
#include "cluster.h"

static uint64_t entries_in_info(struct client *k)
{
    struct buf storage = {0};
    client_sendf(k, "INFO tally");
    struct bytes reply = client_reply(k, &storage);
    const char *field = memmem(reply.data, reply.size, "tally_entries:", 14);
    assert_non_null(field);
    uint64_t entries = strtoull(field + 14, NULL, 10);
    buf_deinit(&storage);
    return entries;
}

TEST(a_feature_sees_the_log_of_every_node_through_hooks_ticks_frames_and_info)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    cluster_run(&c, 2000);
    uint64_t before = entries_in_info(k);

    for (int i = 0; i < 10; i++) client_check(k, "SET a 1", "+OK\r\n");
    cluster_run(&c, 300);

    assert_int_equal(entries_in_info(k) - before, 3 * 10);
    client_check(k, "GET a", "$1\r\n1\r\n");
    cluster_deinit(&c);
}

TEST(the_wal_keeps_the_entries_that_a_feature_needs)
{
    struct cluster c;
    cluster_init_small(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "KEEP", "+OK\r\n");

    for (int i = 0; i < 400; i++) {
        client_sendf(k, "SET a %04000d", i);
        client_expect(k, "+OK\r\n");
    }
    cluster_run(&c, 2000);

    assert_int_equal(wal_first(c.member[0].node->wal, 0), 1);
    assert_true(wal_first(c.member[1].node->wal, 0) != 1);
    cluster_deinit(&c);
}
