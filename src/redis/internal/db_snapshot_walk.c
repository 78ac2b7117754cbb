#include "redis/internal/db_snapshot_walk.h"

#include "base/assert.h"
#include "rdb/format.h"
#include "shard/key_layout.h"

#include <stdio.h>

void snapshot_walk_begin(struct snapshot_walk *w, const char *snapshot, const char *range)
{
    ASSERT(!w->dbs && !w->large.size);
    (void)snprintf(w->snapshot, sizeof w->snapshot, "%s", snapshot);
    (void)snprintf(w->range, sizeof w->range, "%s", range);
    strcpy(w->cursor, "0");
    w->step = WALK_DATABASES;
}

void snapshot_walk_deinit(struct snapshot_walk *w)
{
    buf_deinit(&w->large);
}

size_t snapshot_walk_request(struct snapshot_walk *w, struct bytes argv[SNAPSHOT_WALK_ARGS_MAX])
{
    static const char *const verb[] = {
        [WALK_DATABASES] = "DATABASES", [WALK_SCAN] = "SCAN", [WALK_PART] = "PART"};
    struct reader large = reader_of(buf_bytes(&w->large));
    size_t n = 0;
    ASSERT(w->step != WALK_DONE);
    argv[n++] = BYTES("SNAPSHOT"), argv[n++] = bytes_str(verb[w->step]);
    argv[n++] = bytes_str(w->snapshot), argv[n++] = bytes_str(w->range);
    if (w->step == WALK_DATABASES) return n;
    if (w->step == WALK_SCAN) {
        argv[n++] = bytes_str(w->cursor);
        argv[n++] = BYTES("COUNT"), argv[n++] = bytes_str(w->count);
        argv[n++] = BYTES("WITHDUMPS");
    } else {
        (void)snprintf(w->from_text, sizeof w->from_text, "%lld", (long long)w->from);
        argv[n++] = reader_blob(&large), argv[n++] = bytes_str(w->from_text);
    }
    argv[n++] = BYTES("FOR"), argv[n++] = bytes_str(rdb_target_names[w->target]);
    return n;
}

static bool next_is(struct parsed_reply *array, enum reply_type type, struct parsed_reply *item)
{
    return reply_parse_next(array, item) && item->type == type;
}

/* The reply is [database, ...]. */
static bool take_databases(struct snapshot_walk *w, struct parsed_reply reply)
{
    uint64_t dbs = 0;
    for (struct parsed_reply db; reply.number;) {
        if (!next_is(&reply, REPLY_TYPE_INTEGER, &db) || (uint64_t)db.number >= KEYS_DATABASES)
            return false;
        dbs |= 1ull << db.number;
    }
    w->dbs = dbs;
    return true;
}

/* Reads a key, its expiry time and its value. The value is nil if it must be read in parts. */
static bool next_key(struct parsed_reply *items, struct parsed_reply item[3])
{
    return next_is(items, REPLY_TYPE_STRING, &item[0]) &&
           next_is(items, REPLY_TYPE_INTEGER, &item[1]) && reply_parse_next(items, &item[2]) &&
           (item[2].type == REPLY_TYPE_STRING || item[2].type == REPLY_TYPE_NIL);
}

/* The reply is [cursor, [key, expiry time, value, ...]]. */
static bool take_scan(struct snapshot_walk *w, struct parsed_reply reply)
{
    struct parsed_reply cursor, items, item[3];
    if (!next_is(&reply, REPLY_TYPE_STRING, &cursor) || cursor.bytes.size >= sizeof w->cursor ||
        !next_is(&reply, REPLY_TYPE_ARRAY, &items))
        return false;
    for (struct parsed_reply check = items; check.number;)
        if (!next_key(&check, item)) return false;
    while (next_key(&items, item)) {
        if (item[2].type == REPLY_TYPE_NIL)
            buf_blob(&w->large, item[0].bytes), buf_u64(&w->large, (uint64_t)item[1].number);
        else
            w->put(w->ctx, &(struct snapshot_piece){false, snapshot_walk_database(w), item[0].bytes,
                                                    item[2].bytes, item[1].number});
    }
    memcpy(w->cursor, cursor.bytes.data, cursor.bytes.size);
    w->cursor[cursor.bytes.size] = 0;
    return true;
}

/* The reply is [start of the next part or 0, data]. */
static bool take_part(struct snapshot_walk *w, struct parsed_reply reply)
{
    struct parsed_reply next, data;
    if (!next_is(&reply, REPLY_TYPE_INTEGER, &next) || !next_is(&reply, REPLY_TYPE_STRING, &data))
        return false;
    struct reader large = reader_of(buf_bytes(&w->large));
    struct bytes key = reader_blob(&large);
    int64_t expire_ms = (int64_t)reader_u64(&large);
    w->put(w->ctx, &(struct snapshot_piece){w->from != 0, snapshot_walk_database(w), key,
                                            data.bytes, expire_ms});
    w->from = next.number;
    if (!w->from) buf_drop_front(&w->large, w->large.size - reader_remaining(&large));
    return true;
}

bool snapshot_walk_take(struct snapshot_walk *w, struct parsed_reply reply)
{
    static bool (*const take[])(struct snapshot_walk *, struct parsed_reply) = {
        [WALK_DATABASES] = take_databases, [WALK_SCAN] = take_scan, [WALK_PART] = take_part};
    ASSERT(w->step != WALK_DONE);
    if (reply.type != REPLY_TYPE_ARRAY || !take[w->step](w, reply)) return false;
    bool ends_database = w->step != WALK_DATABASES && !w->large.size && strcmp(w->cursor, "0") == 0;
    if (ends_database) w->dbs &= w->dbs - 1;
    w->step = w->large.size ? WALK_PART : w->dbs ? WALK_SCAN : WALK_DONE;
    return true;
}
