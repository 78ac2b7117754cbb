/* Helpers for tests that create and read database snapshots on a simulated cluster. */
#ifndef SYNOD_TESTS_NODE_SNAPSHOT_READER_H
#define SYNOD_TESTS_NODE_SNAPSHOT_READER_H

#include "cluster.h"

#include "ring/slot.h"

/* ---- replies ---- */

/* Iterates over the strings, integers and errors of a reply. Array headers are skipped. */
struct items {
    struct bytes rest;
};

static inline bool item_next(struct items *i, struct bytes *out)
{
    for (;;) {
        const uint8_t *end = i->rest.size ? memchr(i->rest.data, '\n', i->rest.size) : NULL;
        if (!end) return false;
        size_t line = (size_t)(end - i->rest.data) + 1;
        uint8_t type = i->rest.data[0];
        int64_t size = 0;
        *out = bytes_of(i->rest.data + 1, line - 3);
        if (type == '$' || type == '*') assert_true(bytes_to_i64(*out, &size));
        i->rest = bytes_of(i->rest.data + line, i->rest.size - line);
        if (type == '*') continue;
        if (type != '$') return true;
        *out = bytes_of(i->rest.data, (size_t)size);
        i->rest = bytes_of(i->rest.data + size + 2, i->rest.size - (size_t)size - 2);
        return true;
    }
}

/* ---- snapshots ---- */

struct snapshot {
    char id[17];
};

/* Sends `line` and parses the next reply as a snapshot id. On an error, returns false with the
 * reply in `why`. */
static inline bool create_as(struct client *k, const char *line, struct snapshot *s, char why[200])
{
    struct buf reply = {0};
    struct bytes r, id;
    client_sendf(k, "%s", line);
    r = client_reply(k, &reply);
    bool good = r.data[0] == '$';
    (void)snprintf(why, 200, "%.*s", (int)r.size, (const char *)r.data);
    if (good) {
        assert_true(item_next(&(struct items){r}, &id));
        assert_int_equal(id.size, 16);
        (void)snprintf(s->id, sizeof s->id, "%.*s", (int)id.size, (const char *)id.data);
    }
    buf_deinit(&reply);
    return good;
}

static inline struct snapshot create(struct client *k)
{
    struct snapshot s;
    char why[200];
    if (!create_as(k, "SNAPSHOT CREATE", &s, why)) fail_msg("SNAPSHOT CREATE failed: %s", why);
    return s;
}

static inline int64_t field(struct client *k, const char *line, const char *name)
{
    struct buf reply = {0};
    struct items i;
    struct bytes item;
    int64_t value = -1;
    client_sendf(k, "%s", line);
    i = (struct items){client_reply(k, &reply)};
    while (value < 0 && item_next(&i, &item))
        if (bytes_equal(item, bytes_str(name)) && item_next(&i, &item))
            assert_true(bytes_to_i64(item, &value));
    buf_deinit(&reply);
    return value;
}

/* Returns a numeric field of INFO snapshots. */
static inline int64_t info(struct client *k, const char *name)
{
    struct buf reply = {0};
    client_sendf(k, "INFO snapshots");
    (void)client_reply(k, &reply);
    buf_u8(&reply, 0);
    const char *at = strstr((const char *)reply.data, name);
    assert_non_null(at);
    int64_t value = strtoll(at + strlen(name) + 1, NULL, 10);
    buf_deinit(&reply);
    return value;
}

typedef void on_record(void *ctx, struct bytes key, struct bytes type, struct bytes value);

/* Scans one split (a slot range) through the client. Returns false if the client's node does not
 * have the split. For a collection, the value passed to `each` is its number of items. */
static inline bool scan_split(struct client *k, const struct snapshot *s, const char *split,
                              int count, on_record *each, void *ctx)
{
    struct buf reply = {0};
    char cursor[24] = "0";
    do {
        client_sendf(k, "SNAPSHOT SCAN %s %s %s COUNT %d WITHVALUES", s->id, split, cursor, count);
        struct bytes r = client_reply(k, &reply), item, key, type, value;
        if (r.data[0] == '-') {
            assert_true(memcmp(r.data, "-NOSNAPSHOT", 11) == 0);
            buf_deinit(&reply);
            return false;
        }
        struct items i = {r};
        assert_true(item_next(&i, &item));
        (void)snprintf(cursor, sizeof cursor, "%.*s", (int)item.size, (const char *)item.data);
        while (item_next(&i, &key)) {
            assert_true(item_next(&i, &type));
            int64_t items = 0;
            bool string = bytes_equal(type, BYTES("string"));
            if (!string) {
                const uint8_t *end = memchr(i.rest.data, '\r', i.rest.size);
                assert_true(bytes_to_i64(bytes_of(i.rest.data + 1, (size_t)(end - i.rest.data) - 1),
                                         &items));
                value = bytes_of(i.rest.data + 1, (size_t)(end - i.rest.data) - 1);
                for (int64_t n = 0; n < items; n++) assert_true(item_next(&i, &item));
            } else {
                assert_true(item_next(&i, &value));
            }
            each(ctx, key, type, value);
        }
    } while (strcmp(cursor, "0") != 0);
    buf_deinit(&reply);
    return true;
}

/* Scans the whole snapshot. Each split is read from the first node that has it, starting at node
 * `first`. */
static inline void scan_all(struct cluster *c, const struct snapshot *s, uint32_t first, int splits,
                            on_record *each, void *ctx)
{
    struct client *k[CLUSTER_MAX] = {0};
    struct buf reply = {0};
    uint32_t slots = 0;
    for (uint32_t n = 0; n < c->nodes; n++)
        if (c->member[n].node) k[n] = client_open(c, n);
    struct client *planner = NULL;
    for (uint32_t n = first; !planner; n++) planner = k[n % c->nodes];
    client_sendf(planner, "SNAPSHOT SPLITS %s %d", s->id, splits);
    struct items i = {client_reply(planner, &reply)};
    struct bytes item;
    while (item_next(&i, &item)) {
        char split[24];
        int lo, hi;
        (void)snprintf(split, sizeof split, "%.*s", (int)item.size, (const char *)item.data);
        if (strchr(split, ':')) continue; /* an address */
        assert_int_equal(sscanf(split, "%d-%d", &lo, &hi), 2);
        assert_int_equal(lo, slots);
        slots = (uint32_t)hi + 1;
        bool found = false;
        for (uint32_t n = 0; n < c->nodes && !found; n++) {
            struct client *at = k[(first + n) % c->nodes];
            found = at && scan_split(at, s, split, 1 + (int)n * 3, each, ctx);
        }
        if (!found) fail_msg("no node has slots %s of snapshot %s", split, s->id);
    }
    assert_int_equal(slots, SLOT_COUNT);
    for (uint32_t n = 0; n < c->nodes; n++)
        if (k[n]) client_close(k[n]);
    buf_deinit(&reply);
}

static inline void print_record(void *ctx, struct bytes key, struct bytes type, struct bytes value)
{
    buf_printf(ctx, "%.*s:%.*s:%.*s ", (int)key.size, (const char *)key.data, (int)type.size,
               (const char *)type.data, (int)value.size, (const char *)value.data);
}

static inline void expect_all(struct cluster *c, const struct snapshot *s, uint32_t first,
                              int splits, const char *text)
{
    struct buf got = {0};
    scan_all(c, s, first, splits, print_record, &got);
    EXPECT_BYTES(buf_bytes(&got), text);
    buf_deinit(&got);
}

/* ---- four accounts in different groups ---- */

static const char *const account[] = {"a", "b", "c", "d"};

struct bank {
    int64_t sum;
    int found;
};

static inline void add_account(void *ctx, struct bytes key, struct bytes type, struct bytes value)
{
    struct bank *b = ctx;
    int64_t v;
    (void)key, (void)type;
    assert_true(bytes_to_i64(value, &v));
    b->sum += v;
    b->found++;
}

/* Checks the total balance, which shows that each transfer is included completely or not at all. */
static inline void expect_sum(struct cluster *c, const struct snapshot *s, int64_t sum)
{
    struct bank b = {0};
    scan_all(c, s, 0, 8, add_account, &b);
    assert_int_equal(b.sum, sum);
    assert_int_equal(b.found, 4);
}

static inline void send_transfer(struct client *k, int from, int to)
{
    client_sendf(k, "MULTI");
    client_sendf(k, "DECRBY %s 3", account[from]);
    client_sendf(k, "INCRBY %s 3", account[to]);
    client_sendf(k, "EXEC");
}

#endif
