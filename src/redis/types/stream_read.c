/* XREAD returns the entries after given ids in one or more streams. XREADGROUP returns entries that
 * are new to a consumer group, or a consumer's unacknowledged entries. */
#include "base/array.h"
#include "base/assert.h"
#include "redis/command/args.h"
#include "redis/command/blocking.h"
#include "redis/encoding/feed_stream.h"
#include "redis/command/tables.h"
#include "ring/ring.h"

#include <stdlib.h>

/* CLAIM reads the pending entries that are not indexed by time one by one, and indexes them once
 * there are more than UNTIMED_MAX. Entries that are acknowledged promptly thus stay unindexed. */
#define UNTIMED_MAX       128
#define TIMED_CHANGES_MAX 16384 /* bounds the writes of one call for the index */

struct read {
    bool by_group, noack, claims;
    int64_t min_idle_ms; /* of CLAIM */
    struct bytes group, consumer;
    int64_t count; /* 0 means no limit */
    const struct bytes *keys, *ids;
    uint32_t streams;
};

/* ---- arguments ---- */

/* Returns the number of values that an option takes, or -1 if `word` is not an option. */
static int option_size(struct bytes word)
{
    if (bytes_equal_nocase(word, "count") || bytes_equal_nocase(word, "block")) return 1;
    if (bytes_equal_nocase(word, "claim")) return 1;
    if (bytes_equal_nocase(word, "group")) return 2;
    return bytes_equal_nocase(word, "noack") ? 0 : -1;
}

bool stream_read_shape(const struct cmd_args *a, struct stream_read_shape *s)
{
    uint32_t i = 1;
    *s = (struct stream_read_shape){.block_ms = -1};
    for (int size; i < a->count && (size = option_size(a->v[i])) >= 0; i += 1 + (uint32_t)size) {
        if (i + (uint32_t)size >= a->count) return false;
        if (bytes_equal_nocase(a->v[i], "group")) s->group = a->v[i + 1];
        s->claims |= bytes_equal_nocase(a->v[i], "claim");
        if (bytes_equal_nocase(a->v[i], "block") && !bytes_to_i64(a->v[i + 1], &s->block_ms))
            return false;
    }
    if (i + 1 >= a->count || !bytes_equal_nocase(a->v[i], "streams")) return false;
    s->first = i + 1;
    s->streams = (a->count - s->first) / 2;
    return true;
}

/* Visits the keys, which are the first half of the arguments after STREAMS. */
static bool read_keys(const struct cmd_args *a, void (*each)(void *ctx, struct bytes key),
                      void *ctx)
{
    struct stream_read_shape s;
    if (!stream_read_shape(a, &s)) return false;
    for (uint32_t i = s.first; i < s.first + (a->count - s.first + 1) / 2; i++) each(ctx, a->v[i]);
    return true;
}

static bool check_block(struct bytes ms, struct reply *out)
{
    int64_t n;
    if (!bytes_to_i64(ms, &n))
        reply_error(out, "ERR timeout is not an integer or out of range");
    else if (n < 0)
        reply_error(out, "ERR timeout is negative");
    else
        return true;
    return false;
}

static bool parse_claim(struct bytes ms, struct read *r, struct reply *out)
{
    if (!bytes_to_i64(ms, &r->min_idle_ms)) {
        reply_error(out, "ERR min-idle-time is not an integer or out of range");
        return false;
    }
    if (r->min_idle_ms < 0) {
        reply_error(out, "ERR min-idle-time must be a positive integer");
        return false;
    }
    return r->claims = true;
}

/* Parses the option at argument `i`. The caller has checked that its values are present. */
static bool parse_option(const struct cmd_args *a, uint32_t i, struct read *r, struct reply *out)
{
    bool group = bytes_equal_nocase(a->v[i], "group"), claim = bytes_equal_nocase(a->v[i], "claim");
    if (bytes_equal_nocase(a->v[i], "block")) return check_block(a->v[i + 1], out);
    if (bytes_equal_nocase(a->v[i], "count")) {
        if (!bytes_to_i64(a->v[i + 1], &r->count)) {
            reply_error(out, ERR_NOT_INTEGER);
            return false;
        }
        if (r->count < 0) r->count = 0;
        return true;
    }
    if (!r->by_group) {
        reply_errorf(out,
                     "ERR The %s option is only supported by XREADGROUP. You called XREAD instead.",
                     group   ? "GROUP"
                     : claim ? "CLAIM"
                             : "NOACK");
        return false;
    }
    if (claim) return parse_claim(a->v[i + 1], r, out);
    if (group) {
        r->group = a->v[i + 1];
        r->consumer = a->v[i + 2];
    } else {
        r->noack = true;
    }
    return true;
}

static bool parse_read(const struct cmd_args *a, struct read *r, struct reply *out)
{
    uint32_t i = 1;
    for (; i < a->count; i++) {
        int size = option_size(a->v[i]);
        if (i + 1 < a->count && bytes_equal_nocase(a->v[i], "streams")) break;
        if (size < 0 || i + (uint32_t)size >= a->count) {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
        if (!parse_option(a, i, r, out)) return false;
        i += (uint32_t)size;
    }
    if (i == a->count) {
        reply_error(out, ERR_SYNTAX);
        return false;
    }
    uint32_t rest = a->count - i - 1;
    r->streams = rest / 2;
    r->keys = a->v + i + 1;
    r->ids = r->keys + r->streams;
    if (rest % 2)
        reply_errorf(
            out,
            "ERR Unbalanced '%s' list of streams: for each stream key an ID%s must be specified.",
            r->by_group ? "xreadgroup" : "xread", r->by_group ? " or '>'" : ", '+', or '$'");
    else if (r->by_group && !r->group.data)
        reply_error(out, "ERR Missing GROUP option for XREADGROUP");
    else
        return true;
    return false;
}

/* Returns the id just before the stream's last entry, or 0-0 if the stream is empty. */
static struct stream_id before_last_entry(struct stream *s)
{
    struct counted_map_cursor p;
    struct stream_id id = {0};
    if (stream_length(s) && stream_entry_at(s, stream_length(s) - 1, &p)) id = stream_entry_id(&p);
    (void)stream_id_decrement(&id);
    return id;
}

/* Parses the id after which to read a stream. The id ">" (entries new to the group) yields
 * STREAM_ID_MAX. */
static bool parse_after(const struct read *r, struct stream *s, struct bytes text,
                        struct stream_id *after, struct reply *out)
{
    int sign = text.size == 1 ? text.data[0] : 0;
    if (sign != '$' && sign != '+' && sign != '>') return stream_id_parse(text, 0, after, out);
    *after = sign == '>' ? STREAM_ID_MAX : sign == '$' ? s->last : before_last_entry(s);
    if (r->by_group == (sign == '>')) return true;
    if (r->by_group)
        reply_errorf(out,
                     "ERR The %c ID is meaningless in the context of XREADGROUP: you want to read "
                     "the history of this consumer by specifying a proper ID, or use the > ID to "
                     "get new messages. The %c ID would just return an empty result set.",
                     sign, sign);
    else
        reply_error(out, "ERR The > ID can be specified only when calling XREADGROUP using the "
                         "GROUP <group> <consumer> option.");
    return false;
}

/* Validates stream `i`, its consumer group and its id. Returns false after an error reply or a
 * cache miss. */
static bool check_stream(struct view *v, const struct read *r, uint32_t i, struct stream_id *after,
                         struct reply *out)
{
    struct stream s;
    struct stream_group g;
    if (!feed_stream_get(v, r->keys[i], &s, out)) return false;
    bool valid = !r->by_group || stream_group_find(&s, r->group, &g);
    if (!valid)
        reply_errorf(out,
                     "NOGROUP No such key '%.*s' or consumer group '%.*s' in XREADGROUP with GROUP "
                     "option",
                     (int)r->keys[i].size, (const char *)r->keys[i].data, (int)r->group.size,
                     (const char *)r->group.data);
    else
        valid = parse_after(r, &s, r->ids[i], after, out);
    if (valid && r->by_group)
        valid = feed_stream_check_group(&s, &g, out);
    else if (valid && !bytes_equal(r->ids[i], BYTES("+")))
        valid = feed_stream_check_position(&s, *after, out);
    stream_end(&s);
    return valid;
}

/* ---- reading ---- */

static struct stream_span at_most(struct stream_span span, int64_t count)
{
    if (count && span.count > (uint64_t)count) span.count = (uint64_t)count;
    return span;
}

static struct stream_span entries_after(const struct read *r, struct stream *s,
                                        struct stream_id after)
{
    struct stream_span span = {0};
    if (stream_id_increment(&after)) span = stream_between(s, after, STREAM_ID_MAX);
    return at_most(span, r->count);
}

static void reply_key(struct bytes key, struct reply *out)
{
    if (out->version < 3) reply_array(out, 2);
    reply_bulk(out, key);
}

/* Writes an entry. With CLAIM, it is followed by its idle time and its earlier deliveries. */
static void reply_delivery(const struct read *r, const struct counted_map_cursor *entry,
                           int64_t idle_ms, uint64_t deliveries, struct reply *out)
{
    if (!r->claims) return stream_reply_entry(entry, out);
    reply_array(out, 4);
    stream_reply_id(stream_entry_id(entry), out);
    stream_reply_fields(entry, out);
    reply_i64(out, idle_ms);
    reply_i64(out, (int64_t)deliveries);
}

/* Sorts an array of struct stream_pending, and keeps at most `max` of them (0 for all). */
static void keep_longest_idle(struct view *v, struct buf *found, uint64_t max)
{
    size_t size = sizeof(struct stream_pending), count = found->size / size;
    if (count && view_sorts(v, count)) qsort(found->data, count, size, stream_pending_compare);
    if (max && count > max) found->size = max * size;
}

/* Appends the first entries of the index by time that CLAIM may take. An entry that was deleted
 * from the stream stays pending, but leaves the index, so that no later call reads it again. An id
 * that XADD can still add must stay. */
static void find_timed(const struct read *r, struct stream *s, const struct stream_group *g,
                       struct buf *found)
{
    struct view *v = s->c.rows.view;
    struct stream_pending p;
    struct counted_map_cursor entry;
    uint64_t dropped = 0, max = r->count ? (uint64_t)r->count : UINT64_MAX;
    for (uint64_t rank = stream_timed_rank(s, g); found->size / sizeof p < max; rank++) {
        if (!stream_timed_at(s, g, rank - dropped, &p) ||
            !stream_pending_is_idle(&p, v->now_ms, r->min_idle_ms))
            return;
        if (stream_find(s, p.id, &entry)) {
            bool is_pending = stream_pending_find(s, g, p.id, &p);
            ASSERT(is_pending || v->missed);
            if (view_allocates(v, sizeof p)) buf_append(found, &p, sizeof p);
        } else if (!v->missed && dropped < TIMED_CHANGES_MAX &&
                   stream_id_compare(p.id, s->last) <= 0) {
            stream_timed_drop(s, g, &p);
            dropped++;
        }
    }
}

/* Fills `found` with the struct stream_pending of the entries that CLAIM takes, in their order.
 * With COUNT, the memory used is proportional to that count. */
static void find_claimable(const struct read *r, struct stream *s, struct stream_group *g,
                           struct buf *found)
{
    struct view *v = s->c.rows.view;
    struct stream_pending p;
    struct counted_map_cursor at = {0}, entry;
    struct stream_span all = stream_untimed(s, g);
    if (all.count > UNTIMED_MAX) {
        uint64_t count = all.count < TIMED_CHANGES_MAX ? all.count : TIMED_CHANGES_MAX;
        stream_timed_extend(s, g, all.rank, count);
        all.rank += count, all.count -= count; /* the index sorts after the pending entries */
    }
    if (!stream_id_is_zero(g->timed)) find_timed(r, s, g, found);
    size_t declared = found->size;
    const struct stream_pending *worst = NULL; /* of the best r->count entries so far */
    for (uint64_t i = 0; i < all.count && stream_pending_walk(s, all.rank + i, &at, &p); i++) {
        if (!stream_pending_is_idle(&p, v->now_ms, r->min_idle_ms) ||
            (worst && stream_pending_compare(&p, worst) > 0) || !stream_find(s, p.id, &entry))
            continue;
        if (found->size == declared && !view_allocates(v, sizeof p)) return;
        buf_append(found, &p, sizeof p);
        if (found->size > declared) declared = found->size;
        if (!r->count || found->size / sizeof p / 2 < (uint64_t)r->count) continue;
        keep_longest_idle(v, found, (uint64_t)r->count);
        /* The pointer stays valid, because `found` has reached its greatest size. */
        worst = (const struct stream_pending *)(void *)found->data + r->count - 1;
    }
    keep_longest_idle(v, found, (uint64_t)r->count);
}

static void claim(const struct read *r, struct stream *s, const struct stream_group *g,
                  uint64_t consumer, struct stream_pending p, struct reply *out)
{
    struct counted_map_cursor entry;
    int64_t now_ms = s->c.rows.view->now_ms;
    if (!stream_find(s, p.id, &entry)) return; /* cache miss */
    reply_delivery(r, &entry, now_ms > p.delivered_ms ? now_ms - p.delivered_ms : 0,
                   p.delivery_count, out);
    p.consumer = consumer;
    p.delivered_ms = now_ms;
    stream_pending_count_delivery(&p);
    stream_pending_put(s, g, &p);
}

/* Delivers entries that are new to the group, and marks them as pending unless NOACK is given. */
static void deliver_new(const struct read *r, struct stream *s, struct stream_group *g,
                        uint64_t consumer, struct stream_span span, struct reply *out)
{
    struct counted_map_cursor p;
    for (uint64_t i = 0; i < span.count && stream_entry_at(s, span.rank + i, &p); i++) {
        struct stream_id id = stream_entry_id(&p);
        reply_delivery(r, &p, 0, 0, out);
        stream_group_advance(s, g, &p);
        if (!r->noack)
            stream_pending_put(s, g,
                               &(struct stream_pending){id, consumer, s->c.rows.view->now_ms, 1});
    }
    if (span.count) stream_group_put(s, g);
}

/* Serves the id ">": first the idle entries if CLAIM is given, and then new entries. Returns false
 * and writes no reply if there are none. */
static bool deliver(const struct read *r, struct stream *s, struct stream_group *g,
                    struct reply *out)
{
    struct stream_consumer c;
    SCOPED_BUF found = {0};
    if (r->claims) find_claimable(r, s, g, &found);
    const struct stream_pending *idle = (void *)found.data;
    uint64_t claimed = found.size / sizeof *idle;
    struct stream_span span = entries_after(r, s, g->last);
    if (r->count && span.count > (uint64_t)r->count - claimed)
        span.count = (uint64_t)r->count - claimed;
    stream_consumer_touch(s, g, r->consumer, claimed || (span.count && !r->noack), &c);
    if (claimed + span.count) {
        reply_key(s->c.o.key, out);
        reply_array(out, claimed + span.count);
    }
    for (uint64_t i = 0; i < claimed; i++) claim(r, s, g, c.number, idle[i], out);
    deliver_new(r, s, g, c.number, span, out);
    return claimed + span.count > 0;
}

/* Delivers the consumer's pending entries after the id `after` again. */
static void deliver_again(const struct read *r, struct stream *s, const struct stream_group *g,
                          struct stream_id after, struct reply *out)
{
    struct stream_consumer c;
    struct stream_pending p;
    struct counted_map_cursor place;
    stream_consumer_touch(s, g, r->consumer, false, &c);
    reply_key(s->c.o.key, out);
    (void)stream_id_increment(&after);
    struct stream_span span = at_most(stream_pending(s, c.number, after, STREAM_ID_MAX), r->count);
    reply_array(out, span.count);
    for (uint64_t i = 0; i < span.count && stream_pending_at(s, span.rank + i, &p); i++) {
        if (stream_find(s, p.id, &place)) {
            stream_reply_entry(&place, out);
            (void)stream_pending_find(s, g, p.id, &p);
            p.delivered_ms = s->c.rows.view->now_ms;
            stream_pending_count_delivery(&p);
            stream_pending_put(s, g, &p);
        } else {
            reply_array(out, 2);
            stream_reply_id(p.id, out);
            reply_nil_array(out);
        }
    }
}

/* Writes the part of the reply for stream `i`. Returns false if that stream contributes nothing. */
static bool read_stream(struct view *v, const struct read *r, uint32_t i, struct stream_id after,
                        struct reply *out)
{
    struct stream s;
    struct stream_group g = {0};
    if (!feed_stream_get(v, r->keys[i], &s, out)) return false;
    if (r->by_group) (void)stream_group_find(&s, r->group, &g);
    bool replied = true;
    if (!r->by_group) {
        struct stream_span span = entries_after(r, &s, after);
        replied = span.count > 0;
        if (replied) {
            reply_key(r->keys[i], out);
            stream_reply_span(&s, span, false, out);
        }
    } else if (stream_id_compare(after, STREAM_ID_MAX) != 0) {
        deliver_again(r, &s, &g, after, out);
    } else {
        replied = deliver(r, &s, &g, out);
    }
    stream_end(&s);
    return replied;
}

/* Validates all streams before reading the first, because XREADGROUP writes as it reads. */
static void read_streams(struct view *v, const struct cmd_args *a, bool by_group, struct reply *out)
{
    struct read r = {.by_group = by_group};
    SCOPED_BUF ids = {0};
    struct stream_id after;
    bool valid = parse_read(a, &r, out);
    for (uint32_t i = 0; valid && i < r.streams; i++) {
        valid = check_stream(v, &r, i, &after, out);
        buf_append(&ids, &after, sizeof after);
    }
    size_t from = out->out->size, reply_count = 0;
    for (uint32_t i = 0; valid && i < r.streams; i++) {
        memcpy(&after, ids.data + i * sizeof after, sizeof after);
        reply_count += read_stream(v, &r, i, after, out);
    }
    size_t end = out->out->size;
    if (valid && reply_count) {
        out->version < 3 ? reply_array(out, reply_count) : reply_map(out, reply_count);
        reply_move_header(out, end, from);
    } else if (valid) {
        reply_nil_array(out);
    }
}

static void cmd_xread(struct view *v, const struct cmd_args *a, struct reply *out)
{
    read_streams(v, a, false, out);
}

static void cmd_xreadgroup(struct view *v, const struct cmd_args *a, struct reply *out)
{
    read_streams(v, a, true, out);
}

#define KEYS .first = 1, .last = 1, .step = 1, .keys = read_keys, .group = "stream"

const struct command stream_read_commands[] = {
    {"xread", NULL, -4, CMD_READONLY, KEYS, .fn = cmd_xread, .blocks_on = 's', .since = "5.0.0",
     .complexity = "O(log N + M) where M is the number of entries returned",
     .summary = "Returns the entries after given ids in one or more streams, optionally blocking",
     .syntax = "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]",
     .specs = SPECS_XREAD},
    {"xreadgroup", NULL, -7, CMD_WRITE, KEYS, .fn = cmd_xreadgroup, .blocks_on = 'g',
     .since = "5.0.0", .complexity = "O(M log N) where M is the number of entries returned",
     .summary = "Delivers new entries, or its own unacknowledged ones, to a consumer of a group, "
                "optionally blocking",
     .syntax = "GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] "
               "[NOACK] STREAMS key [key "
               "...] id [id ...]",
     .specs = SPECS_XREADGROUP, .event = "", .traits = CMD_DELIVERS | CMD_READS_AND_WRITES},
};
const size_t stream_read_command_count = COUNT_OF(stream_read_commands);
