/* The events of change feeds, and the outbox rows that hold them (src/features/feeds/README.md).
 *
 * An outbox row has the key `slot:2 'f' feed:8 entry:8 index:4`, big-endian. Its value is:
 *
 *   kind:1, time_ms:8
 *   for FEED_EVENT_PARTIAL: the key's meta row (blob), and varints: object id, scan position
 *   for FEED_EVENT_NO_CUT: varint written_ms
 *   the names and values of the stream entry, as blobs
 *
 * The functions are pure functions of their arguments. */
#ifndef SYNOD_FEATURES_FEEDS_EVENT_H
#define SYNOD_FEATURES_FEEDS_EVENT_H

#include "redis/encoding/change.h"
#include "features/feeds/catalog.h"

/* An event's commit position. `entry` is the log position plus the group's objid_base, which grows
 * within a slot across splits and merges. `index` counts the events of that entry. */
struct feed_position {
    uint64_t entry;
    uint32_t index;
};

static inline int feed_position_compare(struct feed_position a, struct feed_position b)
{
    if (a.entry != b.entry) return a.entry < b.entry ? -1 : 1;
    return (a.index > b.index) - (a.index < b.index);
}

/* The fields of a large hash that a feed has not reported yet. */
struct feed_hash_rest {
    uint64_t objid;    /* 0 stands for the whole value of any key */
    uint64_t position; /* a scan position (redis/encoding/fields.h) */
    int64_t time_ms;   /* of the event; later parts have that of the first */
    /* The time of the hash's last change since the previous part, if a marker could lie between the
     * two times. Otherwise 0. */
    int64_t written_ms;
};

/* Requests an event with the current value of the key whose meta row is `row`, for one feed. The
 * request is a CHANGE_REQUESTED note, whose detail has the feed's id and `rest` as varints. */
void feed_note_snapshot(struct view *v, struct bytes row, uint64_t feed, struct feed_hash_rest);
/* Gives each feed with COMMANDS an event with `token` for the key `o`, which the running command
 * has read. The event's place among those of the key shows which changes the command has seen. */
void feed_note_copy(struct view *v, const struct object *o, uint64_t token);

enum feed_event_kind {
    FEED_EVENT_WHOLE,
    /* The event has only some fields of a hash. Deleting its row creates the next event. */
    FEED_EVENT_PARTIAL,
    FEED_EVENT_OVERFLOW, /* the group has stopped recording the feed */
    /* The event concerns all slots of the group. The group must not split while it has the row,
     * because the event could then overtake the new group's events, or fall behind them. */
    FEED_EVENT_FLUSH,
    /* A hash has changed before all its parts were recorded, so the feed lacks its value between
     * the row's time and rest.written_ms. The row is no entry, but suppresses those markers. */
    FEED_EVENT_NO_CUT,
};

struct feed_event {
    uint8_t kind;
    int64_t time_ms;
    struct bytes row;           /* FEED_EVENT_PARTIAL: the hash's meta row */
    struct feed_hash_rest rest; /* FEED_EVENT_PARTIAL and FEED_EVENT_NO_CUT */
    struct bytes fields;
};

struct feed_event_key {
    uint64_t feed;
    struct feed_position position;
    uint16_t slot;
};

#define FEED_EVENT_KEY_SIZE 23
void feed_event_key_encode(const struct feed_event_key *k, uint8_t out[FEED_EVENT_KEY_SIZE]);
/* These functions return false if the input is malformed. */
bool feed_event_key_decode(struct bytes key, struct feed_event_key *k);
bool feed_event_decode(struct bytes value, struct feed_event *e);
/* Returns the name of the key that a FEED_EVENT_WHOLE or FEED_EVENT_PARTIAL concerns. */
struct bytes feed_event_key_name(const struct feed_event *e);

/* Returns the current time of the clock that events and markers use. Only for a leader's view. */
static inline int64_t feed_time_ms(const struct view *v)
{
    return v->leader.commit_ms ? v->leader.commit_ms : v->now_ms;
}

/* The size in bytes beyond which the fields of a hash continue in another event. */
static inline size_t feed_event_fields_max(const struct view *v)
{
    return v->effects_max / 64 < (32u << 10) ? v->effects_max / 64 : 32u << 10;
}

/* Builds the outbox rows of one evaluation. Keep the struct between evaluations to reuse its
 * buffers; {0} is its initial state. */
struct feed_builder {
    const struct feed *feed[FEEDS_MAX]; /* input: the feeds that record */
    uint32_t feeds;
    uint32_t group;            /* input: part of the id of a single-group transaction */
    int64_t wall_ms;           /* input: the node's time of day */
    int64_t time_ms;           /* input: the time of the events */
    struct feed_position next; /* input and output: the position of the next event */
    struct buf rows;           /* output: the key and the value of each row, as blobs */
    bool has_changes; /* output: some events are not initial data or parts of a large hash */
    size_t fields_max;
    uint64_t cleared_dbs; /* the databases that the current transaction has flushed */
    struct buf notes, names, fields, value, string, txn, redo;
};

/* Replaces b->rows with the events for the view's notes. Each changed key gets one event with its
 * final state, or several for many fields of a hash. A flush gets one event, before those of its
 * transaction's keys. Stops early once the rows exceed `bytes_max`.
 * Reads from the view, which may cause a cache miss, and does not write to it. */
void feed_builder_run(struct feed_builder *b, struct view *v, size_t bytes_max);
/* Appends a FEED_EVENT_OVERFLOW to b->rows. */
void feed_builder_overflow(struct feed_builder *b, const struct view *v, uint64_t feed);
void feed_builder_deinit(struct feed_builder *b);

#endif
