/* Notes: the record of which keys and hash fields an evaluation has changed, for change feeds.
 *
 * A note is an effect (EFFECT_NOTE) whose key is the key's meta row. As an effect, it is undone
 * with its write, and travels with it in a write set and in a prepared transaction. The leader
 * turns notes into events when the writes join a log entry (redis/feed/event.h), and drops them.
 *
 * The value is kind:1 and the operation's name (blob), followed by:
 *
 *   FEED_NOTE_FIELDS     the names of the changed fields, as blobs
 *   FEED_NOTE_SNAPSHOT   varints: feed id, object id, scan position and time (feed_hash_rest)
 *
 * A note with an empty key is a *boundary*. It begins the writes of the next member of a batch of
 * transactions (node/coordinator/txn_batch.h), and its value is that member's number.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_REDIS_FEED_NOTE_H
#define SYNOD_REDIS_FEED_NOTE_H

#include "redis/encoding/object.h"

#define FEED_OP_EXPIRED "expired"

enum feed_note_kind {
    FEED_NOTE_EDITED,   /* the key changed in place; FIELDS notes name the fields of a hash */
    FEED_NOTE_REPLACED, /* the key was created, deleted or given another value */
    FEED_NOTE_FIELDS,
    FEED_NOTE_SNAPSHOT, /* nothing changed, but one feed needs the key's value */
};

/* The fields of a large hash that a feed has not reported yet. */
struct feed_hash_rest {
    uint64_t objid;    /* 0 stands for the whole value of any key */
    uint64_t position; /* a scan position (redis/encoding/fields.h) */
    int64_t time_ms;   /* the time of the event that began the hash */
};

struct feed_note {
    uint8_t kind;
    struct bytes row, op;
    struct bytes fields;        /* FEED_NOTE_FIELDS */
    uint64_t feed;              /* FEED_NOTE_SNAPSHOT */
    struct feed_hash_rest rest; /* FEED_NOTE_SNAPSHOT */
};

void feed_note_add(struct view *v, const struct object *o, uint8_t kind, struct bytes detail);
/* Notes a change of the key `o` in the selected database by the running operation. `o->key` must
 * not be borrowed from the view. */
static inline void feed_note(struct view *v, const struct object *o, uint8_t kind)
{
    if (v->feed.notes) feed_note_add(v, o, kind, (struct bytes){0});
}
/* Requests an event with the current value of the key whose meta row is `row`, for one feed. */
void feed_note_snapshot(struct view *v, struct bytes row, uint64_t feed, struct feed_hash_rest);
/* Notes every key that a write set changes as replaced, if the write set has no notes. That happens
 * if it was computed before its node had learned of the first feed. */
void feed_note_unnoted(struct view *v, struct bytes write_set);

/* Adds a boundary, if the view takes notes. `member` is at least 1. */
void feed_note_boundary(struct view *v, uint8_t member);
/* Returns the member that the effect begins, or 0 if it is not a boundary. */
uint8_t feed_note_member(const struct effect *e);

/* Returns false if the effect is not a valid note. `n` points into the effect. */
bool feed_note_decode(const struct effect *e, struct feed_note *n);

#endif
