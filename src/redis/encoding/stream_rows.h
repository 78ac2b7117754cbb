/* Storage of Redis streams. A stream consists of three counted maps (B+ trees with entry counts,
 * redis/encoding/collection.h).
 *
 * Map 0 holds the entries: id (16 bytes, big-endian) -> field, value, ... as blobs.
 *
 * The first entry of map 1 holds the stream's metadata, so that an empty stream still exists.
 *
 * Map 2 holds the consumer groups, and the tokens of idempotent XADD:
 *
 *   'g' name                   -> group: its number, last delivered id, entries read, and
 *                                 stream_group.timed unless that is 0-0
 *   'c' group number, name     -> consumer number
 *   'n' consumer number        -> consumer: last seen time, last active time, name
 *   'i' producer (blob), token -> id and time of the entry that was added with this token
 *   'o' producer (blob), id    -> time and token of that entry; a number follows the id if the
 *                                 entry has several tokens
 *   'p' group number, id       -> pending entry: consumer number, delivery time, delivery count
 *   'p' consumer number, id    -> empty; indexes the consumer's pending entries
 *   't' group number, has consumer:1, time + 2^63 or number of release, id
 *                              -> empty; indexes the group's pending entries by delivery time
 *
 * Only XREADGROUP CLAIM extends the index by time to further ids, so other groups do not pay for
 * it. The index may lack a pending entry that has been deleted from the stream.
 *
 * A pending entry that XNACK has released has the consumer number 0 and is in no consumer's index.
 * In place of the delivery time, it has a number that orders it among the released entries.
 *
 * In these keys a number is a length byte followed by big-endian bytes, so that keys sort
 * numerically. An id is two such numbers. The groups and consumers of a stream draw their numbers
 * from one counter. Consumers and pending entries can therefore be counted by subtracting ranks,
 * and each change writes only a few small rows.
 *
 * Returned names and values are borrowed until the stream changes. A lookup also fails on a cache
 * miss, so a command that continues after a failed lookup must check view->missed. */
#ifndef SYNOD_REDIS_ENCODING_STREAM_ROWS_H
#define SYNOD_REDIS_ENCODING_STREAM_ROWS_H

#include "redis/encoding/collection.h"
#include "shard/key_layout.h"

struct stream_id {
    uint64_t ms, seq;
};
#define STREAM_ID_MAX ((struct stream_id){UINT64_MAX, UINT64_MAX})

static inline int stream_id_compare(struct stream_id a, struct stream_id b)
{
    if (a.ms != b.ms) return a.ms < b.ms ? -1 : 1;
    return (a.seq > b.seq) - (a.seq < b.seq);
}
static inline bool stream_id_is_zero(struct stream_id id)
{
    return !id.ms && !id.seq;
}
/* These two functions change a stream entry id to the next or the previous possible id. They return
 * false, leaving it unchanged, if there is none. */
bool stream_id_increment(struct stream_id *id);
bool stream_id_decrement(struct stream_id *id);

/* Parses an id of the form "ms" or "ms-seq". `seq` is the default sequence number. On invalid
 * input, returns false and writes an error reply unless `out` is NULL. */
bool stream_id_parse(struct bytes text, uint64_t seq, struct stream_id *id, struct reply *out);
/* Parses a stream entry id of the form "ms", "ms-seq" or "ms-*", as XADD accepts. A missing
 * sequence number is 0. Sets *any for "ms-*", which requests an automatic sequence number. */
bool stream_id_parse_any(struct bytes text, struct stream_id *id, bool *any, struct reply *out);
/* Parse the start or end of an id range, as in XRANGE. They also accept "-", "+" and the exclusive
 * form "(id", which becomes the nearest id inside the range. */
bool stream_id_parse_start(struct bytes text, struct stream_id *id, struct reply *out);
bool stream_id_parse_end(struct bytes text, struct stream_id *id, struct reply *out);
void stream_reply_id(struct stream_id id, struct reply *out);

struct stream {
    struct collection c;
    bool exists;                  /* the stream exists; setting this creates it in stream_end */
    struct stream_id last;        /* the greatest id ever added */
    struct stream_id max_deleted; /* the greatest id deleted individually, as by XDEL */
    uint64_t added;               /* the number of entries ever added */
    uint64_t last_number;         /* the last internal id given to a consumer group or consumer */
    uint64_t idmp_duration_s;     /* how long an idempotency token stays valid, in seconds */
    uint64_t idmp_max_size;       /* how many tokens are kept per producer */
    uint64_t idmp_added;          /* the number of tokens ever recorded */
    uint64_t idmp_duplicates;     /* the number of XADDs that found their token */
    uint64_t appended;            /* the number of entries added since the stream was opened */
    /* A random number that distinguishes the streams that have had one name. RENAME and COPY keep
     * it. It is 0 for a stream that release 0.13 or earlier created. */
    uint64_t origin;
    /* Scratch buffers for reading and writing the records of the stream's consumer groups. */
    struct buf key, value;
};

/* Keys with this prefix name the streams of change feeds (redis/encoding/feed_stream.h). */
#define STREAM_FEED_PREFIX KEYS_HIDDEN_PREFIX
static inline bool stream_key_is_feed(struct bytes key)
{
    return bytes_starts_with(key, STREAM_FEED_PREFIX);
}

/* stream_get opens the stream at `key`, or an empty one if the key is absent. It returns false
 * after an error reply, for another type or the key of a feed, or if data must first be loaded from
 * disk. Otherwise the caller must call stream_end, which writes the changes and frees the stream.
 */
bool stream_get(struct view *v, struct bytes key, struct stream *s, struct reply *out);
/* Opens the stream or absent key `o`. The caller must call stream_end. */
void stream_open(struct view *v, const struct object *o, struct stream *s);
void stream_end(struct stream *s);

/* ---- entries ---- */

static inline uint64_t stream_length(const struct stream *s)
{
    return s->c.map[0].count;
}
struct stream_span { /* a range of consecutive items, by 0-based index */
    uint64_t rank, count;
};
/* Returns the index range (first index and count) of the stream entries with ids from `from` to
 * `to`, inclusive. */
struct stream_span stream_between(struct stream *s, struct stream_id from, struct stream_id to);
bool stream_entry_at(struct stream *s, uint64_t rank, struct counted_map_cursor *p);
struct stream_id stream_entry_id(const struct counted_map_cursor *p);
bool stream_find(struct stream *s, struct stream_id id, struct counted_map_cursor *p);
/* Appends an entry to the stream. `id` must be greater than every id added before. `fields` holds
 * alternating names and values, each preceded by its length. */
void stream_append(struct stream *s, struct stream_id id, struct bytes fields);
void stream_remove(struct stream *s, uint64_t rank, uint64_t count);
/* Removes the first `count` entries by copying everything else into a new object, if that is much
 * cheaper than deleting their rows one by one. Otherwise returns false and changes nothing. */
bool stream_rebuild_without(struct stream *s, uint64_t count);
/* Writes the entry at cursor `p` as the reply [id, [field, value, ...]]. */
void stream_reply_entry(const struct counted_map_cursor *p, struct reply *out);
/* Writes only the array [field, value, ...] of that reply. */
void stream_reply_fields(const struct counted_map_cursor *p, struct reply *out);
/* Writes the entries of `span` as an array reply, last entry first if `reverse` is true. */
void stream_reply_span(struct stream *s, struct stream_span span, bool reverse, struct reply *out);

/* ---- consumer groups, consumers and pending (unacknowledged) entries ----
 *
 * The _find functions return false if the item is absent, or if data must first be loaded from
 * disk. The _put functions create the group or consumer if its internal id (`number`) is 0. Items
 * of one kind are stored next to each other, sorted by name or id. A stream_span gives their range
 * of indexes, and the _at functions read one item by index. */

struct stream_group {
    struct bytes name;
    uint64_t number;
    struct stream_id last;  /* the last id delivered to a consumer */
    int64_t entries_read;   /* entries ever added up to `last`; -1 if unknown */
    struct stream_id timed; /* the index by time covers the pending entries up to this id */
};
struct stream_span stream_groups(struct stream *s);
bool stream_group_at(struct stream *s, uint64_t rank, struct stream_group *g);
bool stream_group_find(struct stream *s, struct bytes name, struct stream_group *g);
void stream_group_put(struct stream *s, struct stream_group *g);
void stream_group_drop(struct stream *s, const struct stream_group *g);
/* Advances the consumer group's last delivered id to the next entry and updates its count of
 * entries read. Changes only the struct `g`; store it with stream_group_put. */
void stream_group_advance(struct stream *s, struct stream_group *g,
                          const struct counted_map_cursor *entry);
/* Sets *lag to the number of entries not yet delivered to the group. As in Redis, returns false if
 * deleted entries make that number unknown. */
bool stream_group_lag(struct stream *s, const struct stream_group *g, int64_t *lag);

struct stream_consumer {
    struct bytes name;
    uint64_t number;
    /* Unix times, in milliseconds, of the consumer's last attempted and last successful read or
     * claim. The latter is 0 if none has succeeded. */
    int64_t seen_ms, active_ms;
};
struct stream_span stream_consumers(struct stream *s, const struct stream_group *g);
bool stream_consumer_at(struct stream *s, uint64_t rank, struct stream_consumer *c);
bool stream_consumer_find(struct stream *s, const struct stream_group *g, struct bytes name,
                          struct stream_consumer *c);
bool stream_consumer_by_number(struct stream *s, uint64_t number, struct stream_consumer *c);
void stream_consumer_put(struct stream *s, const struct stream_group *g, struct stream_consumer *c);
/* Looks up a consumer, creates it if necessary, and records an attempt to read or claim entries,
 * which has succeeded if `active` is true. An unsuccessful attempt is stored only if the last seen
 * time is at least STREAM_SEEN_STEP_MS old, so that a polling consumer seldom causes a write. */
#define STREAM_SEEN_STEP_MS 500
void stream_consumer_touch(struct stream *s, const struct stream_group *g, struct bytes name,
                           bool active, struct stream_consumer *c);
void stream_consumer_drop(struct stream *s, const struct stream_group *g,
                          const struct stream_consumer *c);

struct stream_pending {
    struct stream_id id;
    uint64_t consumer;    /* the consumer's number; 0 if XNACK has released the entry */
    int64_t delivered_ms; /* 0 for a released entry */
    uint64_t delivery_count;
    uint64_t released; /* orders the released entries; stream_pending_put assigns it */
};
/* Returns true if the entry is released, or was delivered at least `min_idle_ms` ago. */
static inline bool stream_pending_is_idle(const struct stream_pending *p, int64_t now_ms,
                                          int64_t min_idle_ms)
{
    return !p->consumer || min_idle_ms <= 0 || now_ms - p->delivered_ms >= min_idle_ms;
}
/* Counts one more delivery. The count stops at INT64_MAX, which XNACK FATAL sets. */
static inline void stream_pending_count_delivery(struct stream_pending *p)
{
    p->delivery_count += p->delivery_count < INT64_MAX;
}
/* Returns the index range of the pending (delivered but unacknowledged) entries with ids from
 * `from` to `to`, inclusive. `owner` is the internal id of the consumer group or consumer whose
 * pending list is searched. A consumer's list contains only entry ids; use stream_pending_find for
 * the delivery time and count. */
struct stream_span stream_pending(struct stream *s, uint64_t owner, struct stream_id from,
                                  struct stream_id to);
bool stream_pending_at(struct stream *s, uint64_t rank, struct stream_pending *p);
/* Reads the pending (unacknowledged) stream entry at index `rank`. Faster than stream_pending_at
 * for consecutive indexes, because it reuses the cursor `at`. Zero the cursor before the first
 * call, and do not change the stream between calls. */
bool stream_pending_walk(struct stream *s, uint64_t rank, struct counted_map_cursor *at,
                         struct stream_pending *p);
bool stream_pending_find(struct stream *s, const struct stream_group *g, struct stream_id id,
                         struct stream_pending *p);
void stream_pending_put(struct stream *s, const struct stream_group *g,
                        const struct stream_pending *p);
void stream_pending_drop(struct stream *s, const struct stream_group *g,
                         const struct stream_pending *p);

/* Orders struct stream_pending for qsort: first the released entries in the order of their release,
 * and then the others by delivery time and id. That is also the order of the index by time. */
int stream_pending_compare(const void *a, const void *b);
/* Returns the rank at which the group's index by time begins. */
uint64_t stream_timed_rank(struct stream *s, const struct stream_group *g);
/* Reads an entry's id and time from that index, and returns false at its end. p->consumer is 1
 * unless the entry is released; use stream_pending_find for the rest. */
bool stream_timed_at(struct stream *s, const struct stream_group *g, uint64_t rank,
                     struct stream_pending *p);
/* Returns the ranks of the group's pending entries that the index by time does not cover. */
struct stream_span stream_untimed(struct stream *s, const struct stream_group *g);
/* Adds the first `count` of those entries, which begin at `rank`, and stores the group. */
void stream_timed_extend(struct stream *s, struct stream_group *g, uint64_t rank, uint64_t count);
/* Removes a pending entry from the index by time. */
void stream_timed_drop(struct stream *s, const struct stream_group *g,
                       const struct stream_pending *p);
/* Removes the indexes by time of all groups. Call it if deleted ids may be added again. */
void stream_timed_clear(struct stream *s);

/* ---- idempotent XADD (IDMP): a producer's retry with the same token adds nothing ---- */

#define STREAM_IDMP_DEFAULT 100 /* of both idmp_duration_s and idmp_max_size */

struct stream_token {
    struct bytes producer, token;
};
/* Sets *id to the stream entry that an earlier XADD added with the idempotency token `t`. Returns
 * false if the token is unknown or has expired. */
bool stream_idmp_find(struct stream *s, const struct stream_token *t, struct stream_id *id);
/* Records `t` as the idempotency token of the entry `id`. Evicts the same
 * producer's tokens that have expired or exceed the per-producer limit. */
void stream_idmp_put(struct stream *s, const struct stream_token *t, struct stream_id id);
struct stream_idmp_counts {
    uint64_t producers, tokens;
};
/* Counts the unexpired tokens and their producers, by reading all tokens. */
struct stream_idmp_counts stream_idmp_count(struct stream *s);
void stream_idmp_clear(struct stream *s);
/* Records `t` as the token of the entry `id`, as in a dump. The token's age counts from the time in
 * `id`. Evicts nothing. */
void stream_idmp_restore(struct stream *s, const struct stream_token *t, struct stream_id id);
/* Visits the unexpired tokens, producer by producer, in the order of their entries. The callback
 * must not use the stream. */
void stream_idmp_each(struct stream *s,
                      void (*each)(void *ctx, const struct stream_token *t, struct stream_id id),
                      void *ctx);

/* ---- deleting entries that consumer groups may refer to ---- */

enum stream_policy {
    STREAM_KEEPREF, /* deleted entries stay in the groups' pending lists */
    STREAM_DELREF,  /* also remove them from all pending lists */
    STREAM_ACKED,   /* delete only entries that all groups have read and acknowledged */
};
/* Parses KEEPREF, DELREF or ACKED, ignoring case. Returns false for any other argument. */
bool stream_policy_parse(struct bytes word, enum stream_policy *policy);
/* Deletes a stream entry, treating consumer groups' references to it according to `policy`
 * (KEEPREF, DELREF or ACKED). Returns the result code of XDELEX: 1 if deleted, -1 if there is no
 * such entry, or 2 if a consumer group has not read or acknowledged this id. As in Redis, 2 takes
 * precedence over -1. */
int stream_erase(struct stream *s, struct stream_id id, enum stream_policy policy);

/* ---- commands for a redo log (redo_log.h). They do nothing if `log` is NULL. ---- */

#define STREAM_ID_TEXT_MAX 42
struct bytes stream_id_format(char text[STREAM_ID_TEXT_MAX], struct stream_id id);
#define REDO_STREAM_ID(id) stream_id_format((char[STREAM_ID_TEXT_MAX]){0}, id)

void stream_redo_entry(struct buf *log, struct stream_id id, struct bytes fields);
void stream_redo_counters(struct buf *log, const struct stream *s);
/* `command` is XGROUP CREATE or XGROUP SETID. */
void stream_redo_group(struct buf *log, const char *command, const struct stream_group *g);
void stream_redo_pending(struct buf *log, struct stream *s, const struct stream_group *g,
                         const struct stream_pending *p);
void stream_redo_token(struct buf *log, const struct stream_token *t, struct stream_id id);
void stream_redo_idmp_limits(struct buf *log, const struct stream *s);

#endif
