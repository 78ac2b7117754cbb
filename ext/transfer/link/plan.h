/* The decisions of `synod link` (ext/transfer/links.md): the checkpoint, the check that a stream
 * continues at the checkpoint, and the cuts of a feed.
 *
 * The functions do no I/O and keep no state. They take replies from servers, and assume nothing
 * about their form. */
#ifndef SYNOD_TRANSFER_LINK_PLAN_H
#define SYNOD_TRANSFER_LINK_PLAN_H

#include "base/buf.h"
#include "ext/transfer/link/registration.h"
#include "cli/client.h"
#include "features/sites/checkpoints.h"
#include "redis/encoding/stream_rows.h"
#include "ext/transfer/link/batch.h"

#define LINK_ID_MAX 42 /* A stream id as text, with its NUL. */

/* Appends the key of the checkpoint of the link `name`. */
void link_put_checkpoint_key(struct buf *out, struct bytes name);
/* Returns true for a checkpoint and its stream of gaps. No link copies or deletes such a key. */
bool link_key_is_checkpoint(struct bytes key);
/* Returns the part of a glob pattern before its first special character. */
struct bytes link_pattern_prefix(struct bytes pattern);
/* Returns true if the patterns are equal, or if `a` is "prefix*" and matches all keys of `b`. */
bool link_pattern_covers(struct bytes a, struct bytes b);
/* Returns true if either pattern covers the other. */
bool link_patterns_overlap(struct bytes a, struct bytes b);
const char *link_id_text(struct stream_id id, char out[LINK_ID_MAX]);
bool link_id_parse(struct bytes text, struct stream_id *id);
bool link_number_parse(struct bytes text, uint64_t *n);
uint64_t link_field_number(const struct client_reply *pairs, const char *name); /* Or 0. */

/* ---- the checkpoint, which is a hash at the destination ---- */

enum link_state {
    LINK_DELETING,   /* A feed link deletes the keys that the source lacks. */
    LINK_COPYING,    /* A feed link copies all keys. */
    LINK_CONVERGING, /* A feed link applies events, but some keys are newer than its cut. */
    LINK_FOLLOWING,
    LINK_STATES
};
const char *link_state_name(enum link_state state);

#define LINK_AHEAD_UNKNOWN UINT64_MAX /* An ahead_ms that the next read of the time replaces. */

/* {0} stands for a missing checkpoint. The hash also has the fields that batch.h names. */
struct link_checkpoint {
    uint64_t version; /* Each write sets a new value, which no other write of any process uses. */
    uint64_t batches;
    enum link_state state;
    /* A full destination has deleted keys outside a batch. It accepts only deletes, so the hash
     * shows that by lacking `state`. The copy is no longer a cut. */
    bool is_pruned;
    uint64_t delay_ms;   /* The option --delay, by which the destination judges the lag. */
    uint64_t gaps, lost; /* The recorded gaps in streams, and their entries. */

    /* Feeds. The times are those of the source's commit clock. A link of a pattern uses `position`
     * and `created_ms` for the feed of ended streams. */
    struct stream_id position; /* Reading continues after this entry. */
    uint64_t complete_ms;      /* The destination has all changes before this time. */
    uint64_t created_ms;       /* Identifies the feed; 0 if it is not known. */
    uint64_t cursor;           /* The SCAN cursor in the states DELETING and COPYING. */
    uint64_t ahead_ms;         /* No key at the destination is newer than this time or the cut. */
    /* The destination's time at the last comparison of all keys. A full destination removes it to
     * show that it has deleted keys that the source has. */
    uint64_t verified_ms;
    struct link_trim trim;
    struct stream_id trim_due; /* The feed may be trimmed up to this entry. */
};

/* Parses a reply of HGETALL. Returns false if the hash is not a checkpoint. */
bool link_checkpoint_parse(const struct client_reply *hash, struct link_checkpoint *c);
/* Adds a command for the fields that differ, other than `version` and `batches`. */
void link_checkpoint_put_changes(struct link_batch *b, struct bytes key,
                                 const struct link_checkpoint *old,
                                 const struct link_checkpoint *next);

/* ---- streams ---- */

/* The progress of one stream. {0} stands for a stream of which nothing was delivered. */
struct link_mark {
    struct stream_id position; /* Reading continues after this entry. */
    struct stream_id top;      /* The destination's last id. It differs only after a gap. */
    uint64_t entries;          /* The source's entries-added after it had added `position`. */
    uint64_t digest;           /* The hash of the entry at `position`; 0 if it is unknown. */
    uint64_t origin;           /* From link_origin. */
};

/* Returns a number that identifies a stream, given the field `origin` of XINFO STREAM or of an
 * event, or 0 if there is no such field. */
uint64_t link_origin(const struct client_reply *origin);

/* The digest with which 0.13 marks a stream that vanished with `entries` entries before its first
 * delivery. No entry has this digest, so no stream continues that mark. */
#define LINK_DIGEST_VANISHED 2

/* The checkpoint has the field "stream:KEY" with the text "top entries digest [position]",
 * "origin:KEY" with "origin missed", and "trim:KEY" with "id ms". These return false if the text is
 * malformed. */
bool link_mark_parse(struct bytes text, struct link_mark *m);
bool link_origin_parse(struct bytes text, uint64_t *origin, uint64_t *missed);
bool link_trim_parse(struct bytes text, struct link_trim *t);

/* The state of the source's stream, read in one transaction. {0} stands for a missing key. */
struct link_stream_view {
    uint64_t added, length;
    struct stream_id last, deleted; /* `last` may have been removed. */
    uint64_t anchor; /* The digest of the entry at the checkpoint's position, or 0 if it is gone. */
    uint64_t after;  /* The number of entries after that position. */
    uint64_t origin; /* From link_origin. */
};

enum link_verdict {
    LINK_CONTINUES,
    LINK_GAP,     /* The source has removed entries that the destination lacks. */
    LINK_REWOUND, /* The source lacks the last delivered entry, although it was not trimmed. */
    /* The source has removed the last delivered entry, which alone identifies its history. */
    LINK_UNPROVEN,
    LINK_REPLACED /* The source has another history. */
};
enum link_verdict link_stream_check(const struct link_mark *c, const struct link_stream_view *v);

/* Returns a hash of an entry's id and fields, which has 32 bits and is never 0. */
uint64_t link_entry_digest(const struct client_reply *entry);
/* Returns false unless `entry` is an array of an id and its fields. */
bool link_entry_id(const struct client_reply *entry, struct stream_id *id);
/* Appends the entry to the destination's stream, and advances the mark, except for its digest. The
 * entry keeps its id unless that is too low, which only a gap can cause. */
void link_batch_entry(struct link_batch *b, struct bytes key, const struct client_reply *entry,
                      struct stream_id id, struct link_mark *m);
void link_batch_mark(struct link_batch *b, struct bytes key, const struct link_mark *m);
/* Makes the mark agree with a source that does not continue it, so that no entry is sent twice.
 * Returns the number of entries that the destination may lack. */
uint64_t link_stream_skip(struct link_mark *m, const struct link_stream_view *v,
                          enum link_verdict verdict);

/* Returns the id before which the source may be trimmed once the destination has confirmed that it
 * is still at `position`, or zero. The delay counts from the delivery of an entry, because a
 * backlog is already old when it arrives. */
struct stream_id link_stream_plan_trim(struct link_trim *t, struct stream_id position,
                                       uint64_t now_ms, uint64_t delay_ms);

/* Returns the COUNT of the next read, so that its reply has about `bytes_aim` bytes. */
uint64_t link_read_count(uint64_t count, uint64_t entries, size_t bytes, size_t bytes_aim);

/* ---- clocks ---- */

#define LINK_SKEW_MS_MIN 5000 /* Clocks that may be closer than this count as equal. */

/* A side's time of day minus the link's monotonic time lay between these bounds. */
struct link_clock {
    int64_t low_ms, high_ms;
};

/* Returns the amount to add to the source's expiry times, so that keys have at least their
 * remaining lifetime at the destination. It is never negative, because a destination whose clock is
 * behind would lose such keys when that clock is set. */
int64_t link_clock_skew_ms(struct link_clock source, struct link_clock destination);
/* Returns the destination's expiry time for one of the source. */
uint64_t link_shift_expiry(uint64_t expire_ms, int64_t skew_ms);
/* Applies the skew to the expiry times of hash fields in a reply of DUMP. */
void link_shift_payload(struct buf *payload, int64_t skew_ms);

/* ---- feeds ---- */

#define LINK_NO_MARKER                                                                             \
    "the feed has no new marker, because its cluster has a full disk or an unavailable group; "    \
    "`synod doctor` there shows which"

enum link_entry_kind {
    LINK_ENTRY_UNKNOWN, /* Also the entry that ends an overflowed feed. A reader must not pass it.
                         */
    LINK_ENTRY_MARKER,
    LINK_ENTRY_FLUSH,
    LINK_ENTRY_KEY
};
/* Classifies an entry of a feed, and sets its id and time unless it is unknown. */
enum link_entry_kind link_entry_classify(const struct client_reply *entry, struct stream_id *id,
                                         uint64_t *time_ms);
/* Returns true if an event of a key has only the fields that all such events have, the `names`,
 * which end with NULL, and fields that begin with one of the `signs`. Any other field may describe
 * a change, so the reader must then read the key. */
bool link_event_has_only(const struct client_reply *fields, const char *const *names,
                         const char *signs);

/* The events that a link has read but not applied, in the feed's order. */
struct link_window {
    struct buf events;
    struct stream_id last; /* The last entry that was read. */
    uint64_t marker_ms;    /* The newest marker. It starts as the checkpoint's complete_ms. */
    uint64_t applied_ms;   /* Events before this time were applied earlier. */
    uint64_t ahead_ms;     /* Markers up to this time are not consistent cuts. */
    uint64_t db;
    uint64_t source_ms; /* The source's time of day at the last read. */
    int64_t skew_ms;    /* From link_clock_skew_ms. */
    bool has_skew;      /* link_window_set_skew was called. */
    bool full;          /* The next entry does not fit. */
};

void link_window_reset(struct link_window *w, const struct link_checkpoint *c, uint64_t db);
/* Adds the feed's next entry, or sets `full` if the window would exceed `bytes_max`. The first
 * event always fits. Returns false if the entry is unknown. */
bool link_window_add(struct link_window *w, const struct client_reply *entry, size_t bytes_max);

/* The changes that take the destination to its next checkpoint. {0} is empty. */
struct link_cut {
    struct link_batch batch;
    struct buf fetch; /* As blobs, the keys whose values the events do not have. */
    bool flushed;     /* A flush is due, so all keys must be deleted before the batch. */
    bool needs_copy;  /* The events cannot rebuild the keys after that flush. */
    bool divided;     /* The window is full and has no new marker, so this is no consistent cut. */
    struct link_checkpoint next;
};

/* Plans the step from checkpoint `c`. Each key gets only the commands for its final state. */
void link_window_plan(const struct link_window *w, const struct link_checkpoint *c,
                      struct link_cut *cut);
/* Makes later plans fetch these keys, an array that LINK_GUARD_HASH has returned. Returns false if
 * that changes nothing. */
bool link_window_refetch(struct link_window *w, const struct client_reply *keys);
/* Records the skew of a read whose entries have been added. If a clock was set since the previous
 * read, the skew of each event is unknown, so later plans fetch the keys that have expiry times. */
void link_window_set_skew(struct link_window *w, int64_t skew_ms);
/* Removes the events of a cut that was applied. */
void link_window_advance(struct link_window *w, const struct link_cut *cut);
void link_cut_clear(struct link_cut *cut); /* Also frees its memory. */

/* The state that a feed link finds when it connects. */
struct link_feed_view {
    uint64_t created_ms;
    struct stream_id last, trimmed; /* The feed's newest entry, and the newest that was removed. */
    bool readable;                  /* A read after the checkpoint's position gets no FEEDGAP. */
    /* This connection has seen the feed contain that position. The source's disks cannot have been
     * rolled back since, because that stops every node. */
    bool witnessed;
};
/* LINK_GAP means that the feed has only dropped old events, so a new copy loses nothing. */
enum link_verdict link_feed_check(const struct link_checkpoint *c, const struct link_feed_view *v);

#endif
