/* Stream consumer groups. XREADGROUP (stream_read.c) delivers each entry to one consumer of a
 * group. The entry then stays pending until it is acknowledged, and another consumer may claim
 * it. */
#include "redis/command/args.h"
#include "base/array.h"
#include "redis/types/stream_info.h"
#include "redis/types/stream_nack.h"
#include "redis/encoding/feed_stream.h"
#include "redis/command/tables.h"

#define TEXT(bytes) (int)(bytes).size, (const char *)(bytes).data

/* Opens the stream and looks up a consumer group, setting *found. Returns false after an error
 * reply or a cache miss. */
static bool group_get(struct view *v, struct bytes key, struct bytes name, struct stream *s,
                      struct stream_group *g, bool *found, struct reply *out)
{
    if (!feed_stream_get(v, key, s, out)) return false;
    *found = stream_group_find(s, name, g);
    return true;
}

/* Like group_get, but replies with NOGROUP and returns false if the stream or the group does not
 * exist. */
static bool group_open(struct view *v, struct bytes key, struct bytes name, struct stream *s,
                       struct stream_group *g, struct reply *out)
{
    bool found;
    if (!group_get(v, key, name, s, g, &found, out)) return false;
    if (found) return true;
    reply_errorf(out, "NOGROUP No such key '%.*s' or consumer group '%.*s'", TEXT(key), TEXT(name));
    stream_end(s);
    return false;
}

/* ---- XGROUP ---- */

struct group_options {
    bool make_stream;
    int64_t read;
};

/* Parses the options after the id in XGROUP CREATE and XGROUP SETID. */
static bool parse_group_options(const struct cmd_args *a, bool create, struct group_options *o,
                                struct reply *out)
{
    *o = (struct group_options){.read = -1};
    uint32_t max = create ? 8 : 7, end = a->count < max ? a->count : max; /* each option once */
    for (uint32_t i = 5; i < a->count; i++) {
        if (i < end && create && bytes_equal_nocase(a->v[i], "mkstream")) {
            o->make_stream = true;
        } else if (i + 1 < end && bytes_equal_nocase(a->v[i], "entriesread")) {
            if (!bytes_to_i64(a->v[++i], &o->read)) {
                reply_error(out, ERR_NOT_INTEGER);
                return false;
            }
            if (o->read >= -1) continue;
            reply_error(out, "ERR value for ENTRIESREAD must be positive or -1");
            return false;
        } else {
            reply_errorf(out,
                         "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try "
                         "XGROUP HELP.",
                         TEXT(a->v[1]));
            return false;
        }
    }
    return true;
}

/* Opens the stream of an XGROUP subcommand. The stream must exist unless `make` is true. */
static bool xgroup_open(struct view *v, const struct cmd_args *a, bool make, struct stream *s,
                        struct reply *out)
{
    if (!feed_stream_get(v, a->v[2], s, out)) return false;
    if (s->exists || make) return true;
    reply_error(out,
                "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you "
                "may want to use the MKSTREAM option to create an empty stream "
                "automatically.");
    stream_end(s);
    return false;
}

/* Opens the stream and the consumer group of an XGROUP subcommand. Both must exist. */
static bool xgroup_open_group(struct view *v, const struct cmd_args *a, struct stream *s,
                              struct stream_group *g, struct reply *out)
{
    if (!xgroup_open(v, a, false, s, out)) return false;
    if (stream_group_find(s, a->v[3], g)) return true;
    reply_errorf(out, "NOGROUP No such consumer group '%.*s' for key name '%.*s'", TEXT(a->v[3]),
                 TEXT(a->v[2]));
    stream_end(s);
    return false;
}

/* Parses an id, "-" or "+" for the smallest or greatest possible id, or "$" for the stream's last
 * id. */
static bool parse_last(struct stream *s, struct bytes text, struct stream_id *id, struct reply *out)
{
    *id = s->last;
    if (bytes_equal(text, BYTES("-"))) *id = (struct stream_id){0};
    if (bytes_equal(text, BYTES("+"))) *id = STREAM_ID_MAX;
    bool symbol = text.size == 1 && memchr("$-+", text.data[0], 3);
    return (symbol || stream_id_parse(text, 0, id, out)) && feed_stream_check_position(s, *id, out);
}

/* A group cannot have read more entries than were ever added. */
static int64_t entries_read_of(const struct stream *s, const struct group_options *o)
{
    return o->read > 0 && (uint64_t)o->read > s->added ? (int64_t)s->added : o->read;
}

/* XGROUP CREATE key group <id | $> [MKSTREAM] [ENTRIESREAD entries-read] */
static void cmd_xgroup_create(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    struct group_options o;
    struct stream_id last;
    if (!parse_group_options(a, true, &o, out) || !xgroup_open(v, a, o.make_stream, &s, out))
        return;
    if (parse_last(&s, a->v[4], &last, out)) {
        if (stream_group_find(&s, a->v[3], &g)) {
            reply_error(out, "BUSYGROUP Consumer Group name already exists");
        } else {
            g.last = last;
            g.entries_read = entries_read_of(&s, &o);
            s.exists = true;
            stream_group_put(&s, &g);
            reply_ok(out);
        }
    }
    stream_end(&s);
}

/* XGROUP SETID key group <id | $> [ENTRIESREAD entries-read] */
static void cmd_xgroup_setid(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    struct group_options o;
    if (!parse_group_options(a, false, &o, out) || !xgroup_open_group(v, a, &s, &g, out)) return;
    if (parse_last(&s, a->v[4], &g.last, out)) {
        g.entries_read = entries_read_of(&s, &o);
        stream_group_put(&s, &g);
        notify_record(v, EVENT_WROTE, a->v[2]); /* even if the group was already there */
        reply_ok(out);
    }
    stream_end(&s);
}

/* XGROUP DESTROY key group */
static void cmd_xgroup_destroy(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    if (!xgroup_open(v, a, false, &s, out)) return;
    bool found = stream_group_find(&s, a->v[3], &g);
    if (found) stream_group_drop(&s, &g);
    reply_i64(out, found);
    stream_end(&s);
}

/* XGROUP CREATECONSUMER key group consumer */
static void cmd_xgroup_createconsumer(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    struct stream_consumer c;
    if (!xgroup_open_group(v, a, &s, &g, out)) return;
    bool found = stream_consumer_find(&s, &g, a->v[4], &c);
    c.seen_ms = v->now_ms;
    if (!found) stream_consumer_put(&s, &g, &c);
    reply_i64(out, !found);
    stream_end(&s);
}

static struct stream_span pending_of(struct stream *s, uint64_t number)
{
    return stream_pending(s, number, (struct stream_id){0}, STREAM_ID_MAX);
}

/* XGROUP DELCONSUMER key group consumer -> the number of its pending entries */
static void cmd_xgroup_delconsumer(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    struct stream_consumer c;
    if (!xgroup_open_group(v, a, &s, &g, out)) return;
    bool found = stream_consumer_find(&s, &g, a->v[4], &c);
    uint64_t pending = found ? pending_of(&s, c.number).count : 0;
    if (pending && s.c.o.hidden) {
        reply_error(out, "ERR the group would lose this consumer's pending events of the feed; "
                         "claim or acknowledge them first");
    } else {
        if (found) stream_consumer_drop(&s, &g, &c);
        reply_i64(out, (int64_t)pending);
    }
    stream_end(&s);
}

/* ---- acknowledging ---- */

/* XACK key group id [id ...] */
static void cmd_xack(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    struct stream_pending p;
    struct stream_id id;
    int64_t done = 0;
    bool found;
    if (!group_get(v, a->v[1], a->v[2], &s, &g, &found, out)) return;
    bool valid = true;
    for (uint32_t i = 3; found && valid && i < a->count; i++)
        valid = stream_id_parse(a->v[i], 0, &id, out);
    for (uint32_t i = 3; found && valid && i < a->count; i++) {
        (void)stream_id_parse(a->v[i], 0, &id, NULL);
        if (!stream_pending_find(&s, &g, id, &p)) continue;
        stream_pending_drop(&s, &g, &p);
        done++;
    }
    if (valid) reply_i64(out, done);
    stream_end(&s);
}

/* ---- XDELEX and XACKDEL ---- */

struct erase {
    enum stream_policy policy;
    const struct bytes *ids;
    uint32_t count;
};

/* Parses [KEEPREF | DELREF | ACKED] and IDS numids id [id ...], in either order, from argument `i`
 * on. */
static bool parse_erase(const struct cmd_args *a, uint32_t i, struct erase *e, struct reply *out)
{
    int64_t count;
    struct stream_id id;
    bool has_policy = false;
    *e = (struct erase){0};
    for (; i < a->count; i++) {
        if (!has_policy && stream_policy_parse(a->v[i], &e->policy)) {
            has_policy = true;
            continue;
        }
        if (i + 1 == a->count || !bytes_equal_nocase(a->v[i], "ids")) {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
        if (!bytes_to_i64(a->v[++i], &count) || count <= 0) {
            reply_error(out, "ERR Number of IDs must be a positive integer");
            return false;
        }
        if (count > a->count - i - 1) {
            reply_error(out, "ERR The `numids` parameter must match the number of arguments");
            return false;
        }
        e->ids = &a->v[i + 1];
        e->count = (uint32_t)count;
        i += e->count;
    }
    if (!e->ids) {
        reply_error(out, ERR_SYNTAX);
        return false;
    }
    for (i = 0; i < e->count; i++)
        if (!stream_id_parse(e->ids[i], 0, &id, out)) return false;
    return true;
}

static int erase(struct stream *s, struct stream_id id, enum stream_policy policy)
{
    int result = stream_erase(s, id, policy);
    if (result == 1) notify_record(s->c.rows.view, EVENT_ERASED, s->c.o.key);
    return result;
}

/* XDELEX key [KEEPREF | DELREF | ACKED] IDS numids id [id ...] -> the result of stream_erase for
 * each id */
static void cmd_xdelex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct erase e;
    struct stream_id id;
    if (!parse_erase(a, 2, &e, out) || !stream_get(v, a->v[1], &s, out)) return;
    reply_array(out, e.count);
    for (uint32_t i = 0; i < e.count; i++) {
        (void)stream_id_parse(e.ids[i], 0, &id, NULL);
        reply_i64(out, erase(&s, id, e.policy));
    }
    stream_end(&s);
}

/* XACKDEL key group [KEEPREF | DELREF | ACKED] IDS numids id [id ...] -> like XDELEX, except that
 * -1 means that the entry was not pending and is unchanged */
static void cmd_xackdel(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    struct stream_pending p;
    struct erase e;
    struct stream_id id;
    if (!parse_erase(a, 3, &e, out) || !stream_get(v, a->v[1], &s, out)) return;
    bool found = stream_group_find(&s, a->v[2], &g);
    reply_array(out, e.count);
    for (uint32_t i = 0; i < e.count; i++) {
        (void)stream_id_parse(e.ids[i], 0, &id, NULL);
        bool pending = found && stream_pending_find(&s, &g, id, &p);
        if (pending) stream_pending_drop(&s, &g, &p);
        reply_i64(out, !pending ? -1 : erase(&s, id, e.policy) == 2 ? 2 : 1);
    }
    stream_end(&s);
}

/* ---- XPENDING ---- */

static int64_t idle_of(const struct stream *s, int64_t since_ms)
{
    int64_t now_ms = s->c.rows.view->now_ms;
    return since_ms > now_ms ? 0 : now_ms - since_ms;
}

/* Replies with the number of pending entries, their lowest and highest ids, and the count of each
 * consumer that has any. */
static void reply_summary(struct stream *s, const struct stream_group *g, struct reply *out)
{
    struct stream_pending first, last;
    struct stream_consumer c;
    struct stream_span all = pending_of(s, g->number), consumers = stream_consumers(s, g);
    reply_array(out, 4);
    reply_i64(out, (int64_t)all.count);
    if (!all.count) {
        reply_nil(out);
        reply_nil(out);
        return reply_nil_array(out);
    }
    if (!stream_pending_at(s, all.rank, &first) ||
        !stream_pending_at(s, all.rank + all.count - 1, &last))
        return;
    stream_reply_id(first.id, out);
    stream_reply_id(last.id, out);
    size_t from = out->out->size, reply_count = 0;
    for (uint64_t i = 0; i < consumers.count; i++) {
        if (!stream_consumer_at(s, consumers.rank + i, &c)) return;
        uint64_t pending = pending_of(s, c.number).count;
        if (!pending) continue;
        reply_array(out, 2);
        reply_bulk(out, c.name);
        reply_bulk_i64(out, (int64_t)pending);
        reply_count++;
    }
    size_t end = out->out->size;
    reply_array(out, reply_count);
    reply_move_header(out, end, from);
}

struct pending_query {
    struct stream_id from, to;
    int64_t idle_ms, count;
    const struct bytes *consumer; /* NULL for all consumers */
};

/* Parses [IDLE min-idle-time] start end count [consumer], from argument 3 on. */
static bool parse_pending_query(const struct cmd_args *a, struct pending_query *q,
                                struct reply *out)
{
    uint32_t i = 3;
    *q = (struct pending_query){0};
    if (a->count < 6 || a->count > 9) {
        reply_error(out, ERR_SYNTAX);
        return false;
    }
    if (bytes_equal_nocase(a->v[i], "idle")) {
        if (!bytes_to_i64(a->v[4], &q->idle_ms)) {
            reply_error(out, ERR_NOT_INTEGER);
            return false;
        }
        if (a->count < 8) {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
        i += 2;
    }
    if (!bytes_to_i64(a->v[i + 2], &q->count)) {
        reply_error(out, ERR_NOT_INTEGER);
        return false;
    }
    if (i + 3 < a->count) q->consumer = &a->v[i + 3];
    return stream_id_parse_start(a->v[i], &q->from, out) &&
           stream_id_parse_end(a->v[i + 1], &q->to, out);
}

static void reply_pending(struct stream *s, const struct stream_group *g,
                          const struct pending_query *q, struct reply *out)
{
    struct stream_consumer c = {.number = g->number};
    struct stream_pending p;
    struct counted_map_cursor at = {0};
    size_t from = out->out->size;
    int64_t reply_count = 0;
    if (q->consumer && !stream_consumer_find(s, g, *q->consumer, &c)) return reply_array(out, 0);
    struct stream_span span = stream_pending(s, c.number, q->from, q->to);
    for (uint64_t i = 0; i < span.count && reply_count < q->count; i++) {
        if (!stream_pending_walk(s, span.rank + i, &at, &p)) return;
        if (q->consumer) (void)stream_pending_find(s, g, p.id, &p);
        if (!stream_pending_is_idle(&p, s->c.rows.view->now_ms, q->idle_ms)) continue;
        if (!p.consumer) c = (struct stream_consumer){0};
        if (c.number != p.consumer && !stream_consumer_by_number(s, p.consumer, &c)) return;
        reply_array(out, 4);
        stream_reply_id(p.id, out);
        reply_bulk(out, c.name);
        reply_i64(out, p.consumer ? idle_of(s, p.delivered_ms) : -1);
        reply_i64(out, (int64_t)p.delivery_count);
        reply_count++;
    }
    size_t end = out->out->size;
    reply_array(out, (size_t)reply_count);
    reply_move_header(out, end, from);
}

/* XPENDING key group [[IDLE min-idle-time] start end count [consumer]] */
static void cmd_xpending(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    struct pending_query q;
    if (a->count > 3 && !parse_pending_query(a, &q, out)) return;
    if (!group_open(v, a->v[1], a->v[2], &s, &g, out)) return;
    a->count == 3 ? reply_summary(&s, &g, out) : reply_pending(&s, &g, &q, out);
    stream_end(&s);
}

/* ---- claiming ---- */

struct claim {
    int64_t min_idle_ms;    /* only entries idle for this long are claimed */
    int64_t delivered_ms;   /* the new delivery time; -1 means now */
    int64_t delivery_count; /* the new delivery count; -1 increments it */
    struct stream_id last;  /* XCLAIM LASTID: the group's new last delivered id */
    bool force, only_ids;
    /* The claiming consumer. Its number is 0 until the first claim looks it up or creates it. */
    struct stream_consumer to;
    uint32_t ids;          /* XCLAIM: the ids are arguments 5 to ids - 1 */
    struct stream_id from; /* XAUTOCLAIM: the id to start at */
    int64_t count;
};

static bool parse_idle(struct bytes text, const char *command, int64_t *ms, struct reply *out)
{
    if (!bytes_to_i64(text, ms)) {
        reply_errorf(out, "ERR Invalid min-idle-time argument for %s", command);
        return false;
    }
    if (*ms < 0) *ms = 0;
    return true;
}

/* Parses the number after the XCLAIM option at argument `i`. */
static bool parse_claim_number(const struct cmd_args *a, uint32_t i, const char *name, int64_t *n,
                               struct reply *out)
{
    if (bytes_to_i64(a->v[i + 1], n)) return true;
    reply_errorf(out, "ERR Invalid %s option argument for XCLAIM", name);
    return false;
}

/* Parses the option at argument *i, and advances *i past it. */
static bool parse_claim_option(const struct cmd_args *a, uint32_t *i, int64_t now_ms,
                               struct claim *c, struct reply *out)
{
    struct bytes word = a->v[*i];
    uint32_t at = *i;
    *i += 2;
    if (at + 1 < a->count && bytes_equal_nocase(word, "idle")) {
        if (!parse_claim_number(a, at, "IDLE", &c->delivered_ms, out)) return false;
        if (__builtin_sub_overflow(now_ms, c->delivered_ms, &c->delivered_ms))
            c->delivered_ms = now_ms;
        return true;
    }
    if (at + 1 < a->count && bytes_equal_nocase(word, "time"))
        return parse_claim_number(a, at, "TIME", &c->delivered_ms, out);
    if (at + 1 < a->count && bytes_equal_nocase(word, "retrycount"))
        return parse_claim_number(a, at, "RETRYCOUNT", &c->delivery_count, out);
    if (at + 1 < a->count && bytes_equal_nocase(word, "lastid"))
        return stream_id_parse(a->v[at + 1], 0, &c->last, out);
    *i = at + 1;
    if (bytes_equal_nocase(word, "force")) return c->force = true;
    if (bytes_equal_nocase(word, "justid")) return c->only_ids = true;
    reply_errorf(out, "ERR Unrecognized XCLAIM option '%.*s'", TEXT(word));
    return false;
}

static bool parse_claim(const struct cmd_args *a, int64_t now_ms, struct claim *c,
                        struct reply *out)
{
    struct stream_id id;
    *c = (struct claim){.delivered_ms = -1, .delivery_count = -1, .ids = 5, .to.name = a->v[3]};
    if (!parse_idle(a->v[4], "XCLAIM", &c->min_idle_ms, out)) return false;
    while (c->ids < a->count && stream_id_parse(a->v[c->ids], 0, &id, NULL)) c->ids++;
    for (uint32_t i = c->ids; i < a->count;)
        if (!parse_claim_option(a, &i, now_ms, c, out)) return false;
    if (c->delivered_ms < 0 || c->delivered_ms > now_ms) c->delivered_ms = now_ms;
    return true;
}

/* Transfers a pending entry to the claiming consumer, and appends the entry or its id to the
 * reply. */
static void claim_entry(struct stream *s, const struct stream_group *g, struct claim *c,
                        struct stream_pending *p, const struct counted_map_cursor *entry,
                        struct reply *out)
{
    if (!c->to.number) stream_consumer_touch(s, g, c->to.name, true, &c->to);
    p->consumer = c->to.number;
    p->delivered_ms = c->delivered_ms;
    if (c->delivery_count >= 0)
        p->delivery_count = (uint64_t)c->delivery_count;
    else if (!c->only_ids)
        stream_pending_count_delivery(p);
    stream_pending_put(s, g, p);
    c->only_ids ? stream_reply_id(p->id, out) : stream_reply_entry(entry, out);
}

/* Claims the listed ids, and replies with an array of the claimed entries. */
static void claim(struct stream *s, struct stream_group *g, struct claim *c,
                  const struct cmd_args *a, struct reply *out)
{
    struct stream_pending p;
    struct counted_map_cursor entry;
    struct stream_id id;
    size_t from = out->out->size, reply_count = 0;
    for (uint32_t i = 5; i < c->ids; i++) {
        (void)stream_id_parse(a->v[i], 0, &id, NULL);
        bool pending = stream_pending_find(s, g, id, &p);
        if (!stream_find(s, id, &entry)) { /* the entry was deleted from the stream */
            if (pending && !s->c.rows.view->missed) stream_pending_drop(s, g, &p);
            continue;
        }
        if (pending ? !stream_pending_is_idle(&p, s->c.rows.view->now_ms, c->min_idle_ms)
                    : !c->force)
            continue;
        if (!pending) p.delivery_count = 1;
        claim_entry(s, g, c, &p, &entry, out);
        reply_count++;
    }
    size_t end = out->out->size;
    reply_array(out, reply_count);
    reply_move_header(out, end, from);
}

/* XCLAIM key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds]
 * [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID lastid] */
static void cmd_xclaim(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    struct claim c;
    if (!group_open(v, a->v[1], a->v[2], &s, &g, out)) return;
    if (parse_claim(a, v->now_ms, &c, out) && feed_stream_check_group(&s, &g, out)) {
        if (stream_id_compare(c.last, g.last) > 0) {
            g.last = c.last;
            stream_group_put(&s, &g);
        }
        claim(&s, &g, &c, a, out);
        if (!c.to.number) stream_consumer_touch(&s, &g, c.to.name, false, &c.to);
    }
    stream_end(&s);
}

/* ---- XAUTOCLAIM ---- */

#define AUTOCLAIM_SCAN_FACTOR 10 /* pending entries examined per entry of COUNT */

static bool parse_autoclaim(const struct cmd_args *a, int64_t now_ms, struct claim *c,
                            struct reply *out)
{
    *c = (struct claim){
        .delivered_ms = now_ms, .delivery_count = -1, .count = 100, .to.name = a->v[3]};
    if (!parse_idle(a->v[4], "XAUTOCLAIM", &c->min_idle_ms, out) ||
        !stream_id_parse_start(a->v[5], &c->from, out))
        return false;
    for (uint32_t i = 6; i < a->count; i++) {
        if (i + 1 < a->count && bytes_equal_nocase(a->v[i], "count")) {
            if (bytes_to_i64(a->v[++i], &c->count) && c->count > 0 && c->count <= INT64_MAX / 16)
                continue;
            reply_error(out, "ERR COUNT must be > 0");
            return false;
        }
        if (!bytes_equal_nocase(a->v[i], "justid")) {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
        c->only_ids = true;
    }
    return true;
}

/* Finds the group's first pending entry with an id of at least `from`. */
static bool next_pending(struct stream *s, const struct stream_group *g, struct stream_id from,
                         struct stream_pending *p)
{
    struct stream_span rest = stream_pending(s, g->number, from, STREAM_ID_MAX);
    *p = (struct stream_pending){0};
    return rest.count && stream_pending_at(s, rest.rank, p);
}

/* Claims idle entries. Replies with the next start id, the claimed entries, and the ids that were
 * removed from the pending list because their entries were deleted. */
static void claim_idle(struct stream *s, const struct stream_group *g, struct claim *c,
                       struct reply *out)
{
    struct stream_pending p;
    struct counted_map_cursor entry;
    struct buf claimed = {0}, deleted = {0};
    struct reply claimed_reply = reply_part(out, &claimed),
                 deleted_reply = reply_part(out, &deleted);
    size_t reply_count = 0, deleted_count = 0;
    int64_t tries = c->count * AUTOCLAIM_SCAN_FACTOR;
    bool more = next_pending(s, g, c->from, &p);
    while (more && tries-- > 0 && (int64_t)(reply_count + deleted_count) < c->count) {
        struct stream_id next = p.id;
        if (!stream_find(s, p.id, &entry)) {
            if (s->c.rows.view->missed) break;
            stream_pending_drop(s, g, &p);
            stream_reply_id(p.id, &deleted_reply);
            deleted_count++;
        } else if (stream_pending_is_idle(&p, s->c.rows.view->now_ms, c->min_idle_ms)) {
            claim_entry(s, g, c, &p, &entry, &claimed_reply);
            reply_count++;
        }
        more = stream_id_increment(&next) && next_pending(s, g, next, &p);
    }
    reply_array(out, 3);
    stream_reply_id(more ? p.id : (struct stream_id){0}, out);
    reply_array(out, reply_count);
    reply_append_part(out, &claimed);
    reply_array(out, deleted_count);
    reply_append_part(out, &deleted);
    buf_deinit(&claimed);
    buf_deinit(&deleted);
}

/* XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID] */
static void cmd_xautoclaim(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    struct claim c;
    if (!parse_autoclaim(a, v->now_ms, &c, out)) return;
    if (!group_open(v, a->v[1], a->v[2], &s, &g, out)) return;
    if (feed_stream_check_group(&s, &g, out)) {
        claim_idle(&s, &g, &c, out);
        if (!c.to.number) stream_consumer_touch(&s, &g, c.to.name, false, &c.to);
    }
    stream_end(&s);
}

/* ---- command table ---- */

#define KEY    .first = 1, .last = 1, .step = 1, .group = "stream"
#define KEY_OF .first = 2, .last = 2, .step = 1, .group = "stream"

const struct command stream_groups_commands[] = {
    {"xack", NULL, -4, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_xack, .since = "5.0.0",
     .complexity = "O(log N) for each id",
     .summary = "Acknowledges entries for a consumer group, and returns how many were pending",
     .syntax = "key group id [id ...]", .specs = SPECS_UPDATES, .event = "", .keymiss = KEYMISS_ALL,
     .elements = {3, 1}},
    {"xackdel", NULL, -6, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_xackdel, .since = "8.2.0",
     .complexity = "O(log N) for each id, times the number of groups",
     .summary = "Acknowledges and deletes entries. Returns for each id 1 (deleted), -1 (not "
                "pending) or 2 (kept for other groups)",
     .syntax = "key group [KEEPREF | DELREF | ACKED] IDS numids id [id ...]",
     .specs = SPECS_UPDATES_AND_REMOVES, .event = "", .keymiss = KEYMISS_ALL,
     .elements = {3, 1, .counter = "ids"}},
    {"xautoclaim", NULL, -6, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_xautoclaim, .since = "6.2.0",
     .complexity = "O(log N) for each entry examined",
     .summary = "Transfers the next pending entries that have been idle long enough to a consumer",
     .syntax = "key group consumer min-idle-time start [COUNT count] [JUSTID]",
     .specs = SPECS_REMOVES_ELEMENTS, .event = "", .keymiss = KEYMISS_ALL,
     .traits = CMD_DELIVERS | CMD_READS_AND_WRITES},
    {"xclaim", NULL, -6, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_xclaim, .since = "5.0.0",
     .complexity = "O(log N) for each id",
     .summary =
         "Transfers the given pending entries to a consumer if they have been idle long enough",
     .syntax = "key group consumer min-idle-time id [id ...] [IDLE ms] [TIME "
               "unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID lastid]",
     .specs = SPECS_UPDATES, .event = "", .keymiss = KEYMISS_ALL, .elements = {5, 1},
     .traits = CMD_DELIVERS | CMD_READS_AND_WRITES},
    {"xdelex", NULL, -5, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_xdelex, .since = "8.2.0",
     .complexity = "O(log N) for each id, times the number of groups",
     .summary = "Deletes stream entries. Returns for each id 1 (deleted), -1 (not found) or 2 "
                "(kept for consumer groups)",
     .syntax = "key [KEEPREF | DELREF | ACKED] IDS numids id [id ...]",
     .specs = SPECS_REMOVES_ELEMENTS, .event = "", .elements = {2, 1, .counter = "ids"}},
    {"xgroup", NULL, -2, CMD_CONTAINER, .group = "stream", .since = "5.0.0",
     .complexity = "Depends on subcommand",
     .summary = "Groups the subcommands that manage a stream's consumer groups", .syntax = ""},
    {"create", "xgroup", -5, CMD_WRITE | CMD_DENYOOM, KEY_OF, .fn = cmd_xgroup_create,
     .since = "5.0.0", .complexity = "O(log N)",
     .summary = "Creates a consumer group that reads the entries after an id",
     .syntax = "key group <id | $> [MKSTREAM] [ENTRIESREAD entries-read]", .specs = SPECS_INSERTS},
    {"createconsumer", "xgroup", 5, CMD_WRITE | CMD_DENYOOM, KEY_OF,
     .fn = cmd_xgroup_createconsumer, .since = "6.2.0", .complexity = "O(log N)",
     .summary = "Creates a consumer in a consumer group", .syntax = "key group consumer",
     .specs = SPECS_INSERTS, .event = ""},
    {"delconsumer", "xgroup", 5, CMD_WRITE, KEY_OF, .fn = cmd_xgroup_delconsumer, .since = "5.0.0",
     .complexity = "O(M log N) where M is the number of its pending entries",
     .summary = "Deletes a consumer and its pending entries, and returns how many were pending",
     .syntax = "key group consumer", .specs = SPECS_REMOVES_ELEMENTS},
    {"destroy", "xgroup", 4, CMD_WRITE, KEY_OF, .fn = cmd_xgroup_destroy, .since = "5.0.0",
     .complexity = "O(N) where N is the number of its pending entries",
     .summary = "Deletes a consumer group", .syntax = "key group", .specs = SPECS_REMOVES_ELEMENTS},
    {"help", "xgroup", 2, CMD_LOCAL | CMD_LOADING, .group = "stream", .since = "5.0.0",
     .complexity = "O(1)", .summary = "Lists the subcommands of XGROUP", .syntax = ""},
    {"setid", "xgroup", -5, CMD_WRITE, KEY_OF, .fn = cmd_xgroup_setid, .since = "5.0.0",
     .complexity = "O(log N)",
     .summary = "Sets the id after which a consumer group continues reading",
     .syntax = "key group <id | $> [ENTRIESREAD entries-read]", .specs = SPECS_UPDATES},
    {"xinfo", NULL, -2, CMD_CONTAINER, .group = "stream", .since = "5.0.0",
     .complexity = "Depends on subcommand",
     .summary = "Groups the subcommands that inspect a stream", .syntax = ""},
    {"consumers", "xinfo", 4, CMD_READONLY, KEY_OF, .fn = stream_info_consumers, .since = "5.0.0",
     .complexity = "O(N log M) where N is the number of consumers",
     .summary = "Describes the consumers of a consumer group", .syntax = "key group"},
    {"groups", "xinfo", 3, CMD_READONLY, KEY_OF, .fn = stream_info_groups, .since = "5.0.0",
     .complexity = "O(N log M) where N is the number of groups",
     .summary = "Describes the consumer groups of a stream", .syntax = "key"},
    {"help", "xinfo", 2, CMD_LOCAL | CMD_LOADING, .group = "stream", .since = "5.0.0",
     .complexity = "O(1)", .summary = "Lists the subcommands of XINFO", .syntax = ""},
    {"stream", "xinfo", -3, CMD_READONLY, KEY_OF, .fn = stream_info_stream, .since = "5.0.0",
     .complexity = "O(log N); with FULL, O(M) where M is the size of the reply",
     .summary = "Describes a stream. FULL adds its entries, groups and consumers. AFTER counts the "
                "entries that follow an id",
     .syntax = "key [FULL [COUNT count] | AFTER id]"},
    {"xnack", NULL, -7, CMD_WRITE | CMD_FAST, KEY, .fn = stream_nack, .since = "8.8.0",
     .complexity = "O(log N) for each id",
     .summary =
         "Releases pending entries, so that any consumer of the group can claim them at once",
     .syntax =
         "key group <SILENT | FAIL | FATAL> IDS numids id [id ...] [RETRYCOUNT count] [FORCE]",
     .specs = SPECS_UPDATES, .event = "", .elements = {3, 1, .counter = "ids"}},
    {"xpending", NULL, -3, CMD_READONLY, KEY, .fn = cmd_xpending, .since = "5.0.0",
     .complexity = "O(log N) for each consumer or entry examined",
     .summary = "Describes a consumer group's delivered but unacknowledged entries",
     .syntax = "key group [[IDLE min-idle-time] start end count [consumer]]"},
};
const size_t stream_groups_command_count = COUNT_OF(stream_groups_commands);
