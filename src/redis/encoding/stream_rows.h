/* What a stream is made of: three counted ordered maps (redis/encoding/collection.h).
 *
 *   0  its entries: id (16 bytes, big-endian) -> field, value, ... as blobs
 *   1  one entry, so that an empty stream is there: what it knows of itself
 *   2  its consumer groups, all in one map. A number there is its size and its bytes, big-endian,
 *      so that numbers are in order; an id is two.
 *      'g' name                   -> a group: its number, last id, entries read
 *      'c' group's number, name   -> a consumer's number
 *      'n' consumer's number      -> when it asked, when it got something, its name
 *      'i' producer (blob), token -> id, when: an entry that was added once and is not added again
 *      'o' producer (blob), id    -> the token of that
 *      'p' group's number, id     -> a pending entry: consumer's number, when delivered, how often
 *      'p' consumer's number, id  -> nothing: one of its pending entries
 *
 * Groups and consumers of a stream share their numbers. So how many consumers and pending entries
 * there are is told by ranks, and a change of any of them writes a few short rows.
 *
 * Names and values returned are borrowed until the stream is changed. What is not found may have
 * missed: a command that goes on looks at view->missed. */
#ifndef SYNOD_REDIS_ENCODING_STREAM_ROWS_H
#define SYNOD_REDIS_ENCODING_STREAM_ROWS_H

#include "redis/encoding/collection.h"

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
/* The next one, or the one before; false, and unchanged: there is none. */
bool stream_id_increment(struct stream_id *id);
bool stream_id_decrement(struct stream_id *id);

/* ms, ms-seq; without seq it is `seq`. False: answered, unless `out` is NULL. */
bool stream_id_parse(struct bytes text, uint64_t seq, struct stream_id *id, struct reply *out);
/* The same with seq given as *, which *any then tells. */
bool stream_id_parse_any(struct bytes text, struct stream_id *id, bool *any, struct reply *out);
/* An end of an interval: also - and +, and behind ( the next id inwards. */
bool stream_id_parse_start(struct bytes text, struct stream_id *id, struct reply *out);
bool stream_id_parse_end(struct bytes text, struct stream_id *id, struct reply *out);
void stream_reply_id(struct stream_id id, struct reply *out);

struct stream {
    struct collection c;
    bool exists;                  /* set it, and the stream will be */
    struct stream_id last;        /* the greatest id ever */
    struct stream_id max_deleted; /* the greatest that was deleted by its name */
    uint64_t added;               /* entries ever */
    uint64_t last_number;         /* of groups and consumers, so far */
    uint64_t idmp_duration_s;     /* for how long a producer's token counts */
    uint64_t idmp_max_size;       /* and how many of its last ones */
    struct buf key, value;        /* what is being looked up, or put, in map 2 */
};

/* As collection_get and collection_end. */
bool stream_get(struct view *v, struct bytes key, struct stream *s, struct reply *out);
void stream_end(struct stream *s);

/* ---- entries ---- */

static inline uint64_t stream_length(const struct stream *s)
{
    return s->c.map[0].count;
}
struct stream_span { /* entries in a row */
    uint64_t rank, count;
};
struct stream_span stream_between(struct stream *s, struct stream_id from, struct stream_id to);
bool stream_entry_at(struct stream *s, uint64_t rank, struct counted_map_cursor *p);
struct stream_id stream_entry_id(const struct counted_map_cursor *p);
bool stream_find(struct stream *s, struct stream_id id, struct counted_map_cursor *p);
void stream_append(struct stream *s, struct stream_id id, struct bytes fields);
void stream_remove(struct stream *s, uint64_t rank, uint64_t count);
/* [id, [field, value, ...]] */
void stream_reply_entry(const struct counted_map_cursor *p, struct reply *out);
/* An array of them, from the last one on if `back`. */
void stream_reply_span(struct stream *s, struct stream_span span, bool reverse, struct reply *out);

/* ---- groups, their consumers, and what these have not acknowledged ----
 *
 * What is found is false if it is not there, or missed. What is put is made if its number is 0.
 * Each kind lies in a row, in order of names or ids: a span says where, and _at reads one. */

struct stream_group {
    struct bytes name;
    uint64_t number;
    struct stream_id last; /* delivered to a consumer */
    int64_t entries_read;  /* entries ever up to that one; -1: nobody knows */
};
struct stream_span stream_groups(struct stream *s);
bool stream_group_at(struct stream *s, uint64_t rank, struct stream_group *g);
bool stream_group_find(struct stream *s, struct bytes name, struct stream_group *g);
void stream_group_put(struct stream *s, struct stream_group *g);
void stream_group_drop(struct stream *s, const struct stream_group *g);
/* One of its consumers gets this entry, which comes after g->last. */
void stream_group_advance(struct stream *s, struct stream_group *g, struct stream_id id);
/* How many entries it has not got. False: nobody knows, for some were deleted; as in Redis. */
bool stream_group_lag(struct stream *s, const struct stream_group *g, int64_t *lag);

struct stream_consumer {
    struct bytes name;
    uint64_t number;
    int64_t seen_ms, active_ms; /* asked; and got something (0: never) */
};
struct stream_span stream_consumers(struct stream *s, const struct stream_group *g);
bool stream_consumer_at(struct stream *s, uint64_t rank, struct stream_consumer *c);
bool stream_consumer_find(struct stream *s, const struct stream_group *g, struct bytes name,
                          struct stream_consumer *c);
bool stream_consumer_by_number(struct stream *s, uint64_t number, struct stream_consumer *c);
void stream_consumer_put(struct stream *s, const struct stream_group *g, struct stream_consumer *c);
void stream_consumer_drop(struct stream *s, const struct stream_group *g,
                          const struct stream_consumer *c);

struct stream_pending {
    struct stream_id id;
    uint64_t consumer; /* its number; 0: none, it is not pending */
    int64_t delivered_ms;
    uint64_t delivery_count;
};
/* Of a group or a consumer, by its number. A consumer's have but their ids. */
struct stream_span stream_pending(struct stream *s, uint64_t owner, struct stream_id from,
                                  struct stream_id to);
bool stream_pending_at(struct stream *s, uint64_t rank, struct stream_pending *p);
/* The same for who asks for one after another, without a change between: at: {0} at first. */
bool stream_pending_walk(struct stream *s, uint64_t rank, struct counted_map_cursor *at,
                         struct stream_pending *p);
bool stream_pending_find(struct stream *s, const struct stream_group *g, struct stream_id id,
                         struct stream_pending *p);
void stream_pending_put(struct stream *s, const struct stream_group *g,
                        const struct stream_pending *p);
void stream_pending_drop(struct stream *s, const struct stream_group *g,
                         const struct stream_pending *p);

/* ---- entries that a producer may send again, with a token, and that are added once ---- */

struct stream_token {
    struct bytes producer, token;
};
/* The entry that came with it; false: none did, or too long ago. */
bool stream_idmp_find(struct stream *s, const struct stream_token *t, struct stream_id *id);
/* Remembers the stream's last entry by it, and forgets what is too old or too much. */
void stream_idmp_put(struct stream *s, const struct stream_token *t);
void stream_idmp_clear(struct stream *s);

/* ---- deleting entries with a look at the groups ---- */

enum stream_policy {
    STREAM_KEEPREF, /* they stay pending */
    STREAM_DELREF,  /* they are pending no more */
    STREAM_ACKED,   /* only what all groups got and acknowledged goes */
};
/* KEEPREF, DELREF or ACKED. */
bool stream_policy_parse(struct bytes word, enum stream_policy *policy);
/* Deletes an entry. -1: it is not there; 1: done; 2: it stays, for groups need it. */
int stream_erase(struct stream *s, struct stream_id id, enum stream_policy policy);

#endif
