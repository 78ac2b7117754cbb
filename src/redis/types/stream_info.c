#include "redis/types/stream_info.h"
#include "redis/encoding/feed_stream.h"

#define TEXT(bytes) (int)(bytes).size, (const char *)(bytes).data

static void put_i64(const char *name, int64_t n, struct reply *out)
{
    reply_bulk_str(out, name);
    reply_i64(out, n);
}

static void put_lag(struct stream *s, const struct stream_group *g, struct reply *out)
{
    int64_t lag;
    reply_bulk_str(out, "entries-read");
    g->entries_read < 0 ? reply_nil(out) : reply_i64(out, g->entries_read);
    reply_bulk_str(out, "lag");
    stream_group_lag(s, g, &lag) ? reply_i64(out, lag) : reply_nil(out);
}

static void put_id(const char *name, struct stream_id id, struct reply *out)
{
    reply_bulk_str(out, name);
    stream_reply_id(id, out);
}

static void put_name(struct bytes name, struct reply *out)
{
    reply_bulk_str(out, "name");
    reply_bulk(out, name);
}

static struct stream_span pending_of(struct stream *s, uint64_t number)
{
    return stream_pending(s, number, (struct stream_id){0}, STREAM_ID_MAX);
}

/* Opens an existing stream. Returns false after an error reply or a cache miss. */
static bool info_open(struct view *v, const struct cmd_args *a, struct stream *s, struct reply *out)
{
    if (!feed_stream_get(v, a->v[2], s, out)) return false;
    if (s->exists) return true;
    reply_error(out, ERR_NO_KEY);
    stream_end(s);
    return false;
}

/* ---- groups and consumers ---- */

void stream_info_groups(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    if (!info_open(v, a, &s, out)) return;
    struct stream_span all = stream_groups(&s);
    reply_array(out, all.count);
    for (uint64_t i = 0; i < all.count && stream_group_at(&s, all.rank + i, &g); i++) {
        reply_map(out, 6);
        put_name(g.name, out);
        put_i64("consumers", (int64_t)stream_consumers(&s, &g).count, out);
        put_i64("pending", (int64_t)pending_of(&s, g.number).count, out);
        put_id("last-delivered-id", g.last, out);
        put_lag(&s, &g, out);
    }
    stream_end(&s);
}

static int64_t since(int64_t ms, int64_t now_ms)
{
    return ms > now_ms ? 0 : now_ms - ms;
}

void stream_info_consumers(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    struct stream_consumer c;
    struct stream_span all = {0};
    if (!info_open(v, a, &s, out)) return;
    if (stream_group_find(&s, a->v[3], &g)) {
        all = stream_consumers(&s, &g);
        reply_array(out, all.count);
    } else {
        reply_errorf(out, "NOGROUP No such consumer group '%.*s' for key name '%.*s'",
                     TEXT(a->v[3]), TEXT(a->v[2]));
    }
    for (uint64_t i = 0; i < all.count && stream_consumer_at(&s, all.rank + i, &c); i++) {
        reply_map(out, 4);
        put_name(c.name, out);
        put_i64("pending", (int64_t)pending_of(&s, c.number).count, out);
        put_i64("idle", since(c.seen_ms, v->now_ms), out);
        put_i64("inactive", c.active_ms ? since(c.active_ms, v->now_ms) : -1, out);
    }
    stream_end(&s);
}

/* ---- the stream ---- */

static void put_entry(const char *name, struct stream *s, bool last, struct reply *out)
{
    struct counted_map_cursor p;
    uint64_t length = stream_length(s);
    reply_bulk_str(out, name);
    if (!length)
        reply_nil(out);
    else if (stream_entry_at(s, last ? length - 1 : 0, &p))
        stream_reply_entry(&p, out);
}

/* Writes the fields that the normal and the FULL reply share. */
static void put_stream(struct stream *s, struct reply *out)
{
    struct counted_map_cursor p;
    /* approximates Redis's radix tree */
    uint64_t length = stream_length(s), blocks = (length + 99) / 100;
    put_i64("length", (int64_t)length, out);
    put_i64("radix-tree-keys", (int64_t)blocks, out);
    put_i64("radix-tree-nodes", (int64_t)blocks + 1, out);
    put_id("last-generated-id", s->last, out);
    put_id("max-deleted-entry-id", s->max_deleted, out);
    put_i64("entries-added", (int64_t)s->added, out);
    struct stream_id first = {0};
    if (length && stream_entry_at(s, 0, &p)) first = stream_entry_id(&p);
    put_id("recorded-first-entry-id", first, out);
    struct stream_idmp_counts tracked = stream_idmp_count(s);
    put_i64("idmp-duration", (int64_t)s->idmp_duration_s, out);
    put_i64("idmp-maxsize", (int64_t)s->idmp_max_size, out);
    put_i64("pids-tracked", (int64_t)tracked.producers, out);
    put_i64("iids-tracked", (int64_t)tracked.tokens, out);
    put_i64("iids-added", (int64_t)s->idmp_added, out);
    put_i64("iids-duplicates", (int64_t)s->idmp_duplicates, out);
}

/* Returns the number of the group's pending entries that belong to no consumer. */
static uint64_t count_released(struct stream *s, const struct stream_group *g)
{
    struct stream_consumer c;
    struct stream_span all = stream_consumers(s, g);
    uint64_t count = pending_of(s, g->number).count;
    for (uint64_t i = 0; i < all.count && stream_consumer_at(s, all.rank + i, &c); i++)
        count -= pending_of(s, c.number).count;
    return count;
}

/* Writes up to `max` pending entries (0 for all) of `owner`, a group or consumer number. A
 * consumer's list omits the consumer name. */
static void put_pending(struct stream *s, const struct stream_group *g, uint64_t owner,
                        uint64_t max, struct reply *out)
{
    struct stream_pending p;
    struct stream_consumer c = {0};
    struct counted_map_cursor at = {0};
    struct stream_span all = pending_of(s, owner);
    put_i64("pel-count", (int64_t)all.count, out);
    if (owner == g->number) put_i64("nacked-count", (int64_t)count_released(s, g), out);
    reply_bulk_str(out, "pending");
    if (max && all.count > max) all.count = max;
    reply_array(out, all.count);
    for (uint64_t i = 0; i < all.count && stream_pending_walk(s, all.rank + i, &at, &p); i++) {
        if (owner != g->number) (void)stream_pending_find(s, g, p.id, &p);
        reply_array(out, owner == g->number ? 4 : 3);
        stream_reply_id(p.id, out);
        if (!p.consumer) c = (struct stream_consumer){0};
        if (owner == g->number &&
            (c.number == p.consumer || stream_consumer_by_number(s, p.consumer, &c)))
            reply_bulk(out, c.name);
        reply_i64(out, p.delivered_ms);
        reply_i64(out, (int64_t)p.delivery_count);
    }
}

static void put_group(struct stream *s, const struct stream_group *g, uint64_t max,
                      struct reply *out)
{
    struct stream_consumer c;
    struct stream_span all = stream_consumers(s, g);
    reply_map(out, 8);
    put_name(g->name, out);
    put_id("last-delivered-id", g->last, out);
    put_lag(s, g, out);
    put_pending(s, g, g->number, max, out);
    reply_bulk_str(out, "consumers");
    reply_array(out, all.count);
    for (uint64_t i = 0; i < all.count && stream_consumer_at(s, all.rank + i, &c); i++) {
        reply_map(out, 5);
        put_name(c.name, out);
        put_i64("seen-time", c.seen_ms, out);
        put_i64("active-time", c.active_ms ? c.active_ms : -1, out);
        put_pending(s, g, c.number, max, out);
    }
}

/* Writes the FULL reply. `max` limits each list of entries; 0 means no limit. */
static void put_full(struct stream *s, uint64_t max, struct reply *out)
{
    struct stream_group g;
    struct stream_span entries = {.count = stream_length(s)}, all = stream_groups(s);
    if (max && entries.count > max) entries.count = max;
    reply_map(out, 15);
    put_stream(s, out);
    reply_bulk_str(out, "entries");
    stream_reply_span(s, entries, false, out);
    reply_bulk_str(out, "groups");
    reply_array(out, all.count);
    for (uint64_t i = 0; i < all.count && stream_group_at(s, all.rank + i, &g); i++)
        put_group(s, &g, max, out);
}

/* Writes the AFTER reply. Its count lets a reader prove that no entry after `text` was removed,
 * because trimming with ACKED leaves no other trace. */
static void put_after(struct stream *s, struct bytes text, struct reply *out)
{
    struct stream_id id;
    if (!stream_id_parse(text, 0, &id, out)) return;
    uint64_t count = stream_id_increment(&id) ? stream_between(s, id, STREAM_ID_MAX).count : 0;
    reply_map(out, 15);
    put_stream(s, out);
    put_i64("origin", (int64_t)s->origin, out);
    put_i64("entries-after", (int64_t)count, out);
}

/* XINFO STREAM key [FULL [COUNT count] | AFTER id] */
void stream_info_stream(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    int64_t max = 10;
    bool full = a->count > 3 && bytes_equal_nocase(a->v[3], "full");
    bool counted = full && a->count == 6 && bytes_equal_nocase(a->v[4], "count");
    if (!info_open(v, a, &s, out)) return;
    if (a->count == 5 && bytes_equal_nocase(a->v[3], "after")) {
        put_after(&s, a->v[4], out);
    } else if (a->count > 3 && !(full && a->count == 4) && !counted) {
        reply_errorf(out,
                     "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try XINFO "
                     "HELP.",
                     TEXT(a->v[1]));
    } else if (counted && !bytes_to_i64(a->v[5], &max)) {
        reply_error(out, ERR_NOT_INTEGER);
    } else if (full) {
        put_full(&s, max < 0 ? 10 : (uint64_t)max, out);
    } else {
        reply_map(out, 16);
        put_stream(&s, out);
        put_i64("groups", (int64_t)stream_groups(&s).count, out);
        put_entry("first-entry", &s, false, out);
        put_entry("last-entry", &s, true, out);
    }
    stream_end(&s);
}
