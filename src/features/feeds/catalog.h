/* The catalog: the definitions of all change feeds (src/features/feeds/README.md).
 *
 * Each group stores a copy in its first slot, so a leader knows the feeds from its own log and not
 * from a cluster map that may be stale. The row in slot 0 is the original. Its version is the map
 * epoch of its last change. Copies are installed in ascending slot order.
 *
 * INV-FEED-1: no group has a newer catalog than the group to its left. A merged group can therefore
 * keep the left catalog.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_FEATURES_FEEDS_CATALOG_H
#define SYNOD_FEATURES_FEEDS_CATALOG_H

#include "redis/command/command.h"
#include "shard/key_layout.h"

#define FEEDS_MAX        16
#define FEED_NAME_MAX    64  /* bytes */
#define FEED_PATTERN_MAX 256 /* bytes */

#define ERR_FEED_UNKNOWN "NOFEED there is no such feed; FEED LIST shows all feeds"

enum feed_state {
    FEED_CREATING, /* groups record its events, but some may not have the definition yet */
    FEED_ACTIVE,
    FEED_DROPPING, /* groups delete its outbox rows */
};

/* The progress of the scan for a feed's initial data. */
struct feed_scan {
    uint8_t db; /* KEYS_DATABASES if the scan has ended or the feed has none */
    uint64_t cursor;
    uint64_t used_dbs; /* the bit set of the databases in which a visited group had keys */
    int64_t newest_ms; /* no event of the scan so far has a later time */
};

struct feed {
    uint64_t id; /* the catalog's version at its creation */
    int64_t created_ms;
    uint8_t state;
    bool snapshot;    /* it starts with the current data */
    bool commands;    /* its events have commands instead of values (redo.h) */
    bool stream_ends; /* it reports only the streams that have left their keys, and flushes */
    struct bytes name, pattern;
    uint64_t databases;              /* a bit set */
    uint64_t max_entries, max_bytes; /* the stream's retention */
    uint64_t value_bytes_max;        /* a larger value is left out of its event */
    uint64_t backlog_bytes_max;      /* of each group's outbox */
    struct feed_scan scan;
};

struct feed_catalog {
    uint64_t version; /* 0 if there has never been a feed */
    bool settled;     /* in the original: all groups and streams reflect this version */
    uint32_t count;
    struct feed feed[FEEDS_MAX];
};

static inline bool feed_is_scanning(const struct feed *f)
{
    return f->scan.db < KEYS_DATABASES;
}

void feed_catalog_encode(const struct feed_catalog *c, struct buf *out);
/* Returns false if `in` is malformed. The names and patterns point into `in`. */
bool feed_catalog_decode(struct bytes in, struct feed_catalog *c);
/* Reads the catalog of the view's group, which is borrowed until the next write. Returns false
 * after a cache miss. */
bool feed_catalog_get(struct view *v, struct feed_catalog *c);
void feed_catalog_put(struct view *v, uint16_t slot, const struct feed_catalog *c);
/* Copies the group's catalog to `slot`, unless that slot has it. A split at `slot` must follow an
 * evaluation in which this function wrote nothing. */
void feed_catalog_copy(struct view *v, uint16_t slot);

/* These functions return NULL if there is no such feed. */
struct feed *feed_catalog_find(struct feed_catalog *c, uint64_t id);
struct feed *feed_catalog_find_name(struct feed_catalog *c, struct bytes name);

/* Parses `name MATCH pattern [options]` from argument `at` on. `f` borrows the arguments. Returns
 * false after writing an error. */
bool feed_parse(const struct cmd_args *a, uint32_t at, uint8_t databases, struct feed *f,
                struct reply *out);
bool feed_has_same_options(const struct feed *a, const struct feed *b);
/* Replaces the contents of `out` with the key of the stream of the feed `name`. */
void feed_stream_key(struct buf *out, struct bytes name);

#endif
