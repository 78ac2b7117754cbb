/* A view is the interface through which a command reads and writes data. It buffers the command's
 * writes as effects (shard/effects.h) and overlays them on a source, usually the group's pending
 * writes over its applied state. A command is a pure function of its view. Nothing takes effect
 * until the *runner*, the code that evaluates the command, takes the effects, so a command can
 * always be restarted. now_ms and the random seed are fixed for an evaluation.
 *
 * Cache misses. A read of data that is not in memory returns VIEW_MISS and sets `missed`. The
 * command must then return immediately, and its reply is ignored. The runner fetches the keys in
 * miss.lo and miss.hi and runs the command again. Before it returns, the command may look for
 * further missing rows, which the runner then fetches at the same time (shard/lookahead.h).
 *
 * Refusals. A view refuses a command that accesses keys outside the group's slots, or whose effects
 * or reply outgrow a log entry or a network frame. A refusal also sets `missed`, so the command
 * returns in the same way. The runner finds the reason in `refused` and handles it instead of
 * fetching.
 *
 * Limits. A view estimates the command's CPU time. Beyond work_max it refuses with
 * VIEW_LONG_RUNNING, and the runner moves the command to another thread. A command must declare
 * working memory that depends on its arguments or on stored data before allocating it
 * (view_allocates). Beyond memory_max the view refuses.
 *
 * Pausing. A runner that gives an evaluation a stack of its own sets miss.pause. The evaluation
 * then waits for missing data and repeats only its current command (view_wait), and it lets the
 * event loop run at intervals instead of being refused.
 *
 * Scripts may use keys that were not declared in advance. Each is announced through view_touch, so
 * that the runner can check or acquire its lock.
 *
 * The source and the `touch` callback have state that outlives the view. Failed assertions in them
 * are therefore fatal, even if those in the command are contained (base/assert_scope.h).
 *
 * Returned keys and values are borrowed until the next write to the view or the end of the command.
 * One thread uses a view at a time. */
#ifndef SYNOD_SHARD_VIEW_H
#define SYNOD_SHARD_VIEW_H

#include "base/buf.h"
#include "base/glob.h"
#include "base/map.h"
#include "base/prng.h"
#include "ring/colocation.h"
#include "shard/key_counts.h"

enum view_result { VIEW_FOUND, VIEW_ABSENT, VIEW_MISS };

enum view_refusal {
    VIEW_ALLOWED,
    VIEW_EFFECTS_TOO_LARGE,
    VIEW_REPLY_TOO_LARGE,
    VIEW_EVENTS_TOO_LARGE,   /* A keyspace event does not fit into `messages`. */
    VIEW_PATTERN_TOO_COSTLY, /* Glob matching has exhausted view_meters.glob. */
    VIEW_DOCUMENT_TOO_LARGE, /* A search index cannot hold a document that the command wrote. */
    VIEW_STRING_TOO_LARGE,   /* The command needs the whole of a string above 32 MiB. */
    VIEW_UNKNOWN_TYPE,       /* This build lacks the extension that reads the key's type. */
    VIEW_SCRIPTS_TOO_LONG,   /* view_meters.script_ns has exceeded its limit. */
    VIEW_CROSS_GROUP,        /* The command accessed a key outside the slots [slot_lo, slot_hi). */
    /* The command was rejected because its group is being split or merged. Retry once that change
     * is applied. */
    VIEW_RETRY_LATER,
    /* The command was rejected because its group has stopped serving in order to be merged into the
     * group with the preceding hash slots. */
    VIEW_SEALED,
    VIEW_LONG_RUNNING, /* The command's estimated CPU time exceeds work_max. */
    /* The command was rejected because a transaction has locked one of its keys. Retry once the key
     * is free. */
    VIEW_LOCKED,
    VIEW_NO_OBJIDS, /* The group has used up all object ids. */
    /* A blocking command found no data. Retry when one of its keys is written
     * (redis/command/blocking.h). */
    VIEW_BLOCKS,
    VIEW_DATA_LIMIT,    /* The command may add data to a database that is full (maxmemory). */
    VIEW_DELAYED,       /* The command may add data to one of view.delayed_dbs. Retry later. */
    VIEW_DISK_FULL,     /* A script adds data, and the disks are nearly full. */
    VIEW_LOG_FULL,      /* The disks have no space to log a script's deletes, or expired data. */
    VIEW_TOKEN_LIMIT,   /* There is no room for another idempotency token. */
    VIEW_TOKEN_EXPIRED, /* The request has arrived after the end of its token's lifetime. */
    VIEW_MEMORY,        /* The command needs more working memory than memory_max. */
    /* The command was aborted because it failed an assertion. Discard its buffered writes and other
     * state (redis/command/contain.h). */
    VIEW_INTERNAL_ERROR,
    /* The command needs derived data that is still being built. Retry later, without locks.
     * miss.locked has the text of a TRYAGAIN error, as a C string, for a client that times out. */
    VIEW_NOT_READY,
    /* The remaining refusals belong to follow mode (redis/command/follow.h). */
    VIEW_FOLLOWING,          /* Only the migration may write. */
    VIEW_NOT_FOLLOWING,      /* The migration whose connection sent the write has ended. */
    VIEW_FOLLOW_BEGAN,       /* The mode began after the transaction had locked its keys. */
    VIEW_CHECKPOINT_DIFFERS, /* SYNOD FOLLOW ADVANCE did not find the expected checkpoint. */
    VIEW_TOO_MANY_SOURCES,
    VIEW_STANDBY, /* Only the applier of a standby may write. */
    VIEW_LOADING, /* The standby's data is between two restore points. */
};

struct view;
struct effect;            /* shard/effects.h */
struct group_mode;        /* shard/effects.h */
struct script_runner;     /* redis/command/script.h */
struct staged_string;     /* redis/encoding/string_value.h */
struct write_set_staging; /* redis/internal/write_set.h */
struct containment;       /* redis/command/contain.h */

typedef bool view_each(void *ctx, struct bytes key, struct bytes value);

/* The data that a command reads when it has not written the key itself. `get` reads one key and
 * `range` reads a key range. Neither waits for the disk: they return VIEW_MISS if the data is not
 * in memory. */
struct view_source {
    enum view_result (*get)(void *ctx, struct bytes key, struct bytes *value);
    /* Calls `each` for the keys in [lo, hi) in ascending order, or descending if `reverse` is set.
     * Returns VIEW_FOUND if `each` stopped the scan by returning false, and VIEW_ABSENT at the end
     * of the range. */
    enum view_result (*range)(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                              view_each *each, void *each_ctx);
    void *ctx;
    /* Sets *slots to one byte for each of the view's slots, which is 0 only if the slot has no key
     * of database `db`, or to NULL if none has. Returns false if that is not known. The function
     * may be NULL. */
    bool (*occupied)(void *ctx, uint8_t db, const uint8_t **slots);
    void (*release)(void *ctx); /* Implements view_release_rows. It may be NULL. */
};

/* A callback that checks each key that a script is about to use. Returns false if the script may
 * not use the key in this run, for example because the key is not locked yet. */
typedef bool view_touch_fn(void *ctx, struct view *v, struct bytes key, bool writes);

/* A command's latest buffered write of one key, as offsets into the command's buffer of encoded
 * writes. */
struct view_write {
    uint32_t key_at, key_size, value_at, value_size;
    bool deleted;
};

/* Counters that limit the CPU work of one command, even when it cannot be moved from the event loop
 * to another thread. */
struct view_meters {
    struct glob_meter glob; /* Work spent on matching glob patterns. */
    uint64_t script_ns;     /* Time charged for running Lua code (script/engine.c). */
    /* The work, in steps, that the command has spent on matching its Pub/Sub messages against
     * subscriptions (redis/command/message.h). */
    int64_t audience_steps;
};

/* The state of the group's leader that a command may access. It is set only when the command runs
 * at the leader. */
struct view_leader {
    /* The group's encoded membership (its list of replicas), which a command needs to split the
     * group in two; empty by default. */
    struct bytes config;
    /* The leader's state for WATCH, cross-group transactions and database snapshots. These pointers
     * are NULL unless the caller sets them before it runs the command. */
    struct watch *watch;
    struct lock_table *locks;
    struct freeze *freeze; /* This leader's reply freeze for a database snapshot (txn/freeze.h). */
    uint64_t leadership;   /* Uniquely identifies the current leader term. */
    uint32_t group;
    /* The Unix time of the commit clock (node/core/commit_clock.h), for the commands that need it:
     * PREPARE and those of change feeds. */
    int64_t commit_ms;
};

/* Data of a command that was replicated in pieces before the command runs, because it is too large
 * for one log entry. */
struct view_staged {
    /* The pieces of a long string value that were replicated before the command runs; NULL by
     * default. */
    struct staged_string *value;
    /* The records that were replicated in advance for a large set of writes that a transaction
     * coordinator or worker thread computed; NULL by default. */
    const struct write_set_staging *write_set;
};

/* Keyspace statistics of one run of a command: hits, misses and expired keys. */
struct view_counts {
    /* Counts of keys found, not found, and deleted because they had expired. */
    uint32_t hits, keys_absent, expired;
};

/* The keys that the running command has written, with indexes that let it read its own writes by
 * key or by range. */
struct view_writes {
    struct view_write *item; /* One element per written key, in order of first write. */
    uint32_t count, capacity;
    /* Hash table over the keys that the command has written. A bucket holds the write's array index
     * plus 1, or 0 if it is free. The size is a power of two. */
    uint32_t *index;
    uint32_t *order; /* Indexes of `item` sorted by key, built when a range is read. */
    uint32_t index_mask;
    uint32_t order_count; /* The number of writes that `order` covers. */
    struct buf undo;      /* The elements of `item` that later writes replaced, for view_rewind. */
    bool may_be_trashed;  /* A prefix was trashed after rows had been written. */
};

/* The runner's interface for an evaluation that can pause. A pause may end with the view
 * refused, if the evaluation is abandoned. */
struct view_pause {
    void (*wait)(struct view *v);  /* Returns once the missed locks or rows have arrived. */
    void (*yield)(struct view *v); /* Returns once other work has had its turn. */
    /* `sleep` returns once other code on the event loop has called `wake`, or earlier. */
    void (*sleep)(struct view *v);
    void (*wake)(struct view_pause *p);
    uint64_t yield_at;  /* view_work calls `yield` when view.work exceeds this. */
    uint64_t paused_ns; /* The total duration of the pauses so far. */
    /* The evaluation had used cpu_ns of CPU time when view.work was cpu_at_work. */
    uint64_t cpu_ns, cpu_at_work;
};

/* The rows that an evaluation will probably miss after its first miss (shard/lookahead.h). */
struct view_ahead {
    bool enabled; /* The runner fetches these rows. False after view_begin. */
    bool active;  /* The evaluation continues after a miss, and its result will be discarded. */
    uint8_t missed_kind; /* The enum lookahead_kind of the latest miss. */
    uint32_t repeats;    /* How often the row of the latest miss has been missed. */
    /* While view.work is below this, view_wait leaves the wait for a row to an enclosing command,
     * which looks ahead first. */
    uint64_t defer_until;
    uint32_t count;
    struct buf rows;   /* Storage keys as blobs. The first miss is not among them. */
    struct buf ranges; /* Only at a coordinator: two blobs for each. `count` covers both lists. */
    struct map misses; /* Maps the hash of a storage key to the number of its misses. */
};

/* The data that must be loaded after a cache miss before the command can run again. */
struct view_miss {
    /* The keys to load after a cache miss: the range [lo, hi), or the single key `lo` if `hi` is
     * empty. */
    struct buf lo, hi;
    /* After a script was stopped at a key that is not locked yet: how many more of its keys the
     * caller is willing to lock speculatively before it reruns the script. */
    uint32_t guesses;
    bool reverse;
    bool touch_denied;        /* view.missed is set only because `touch` denied a key. */
    struct buf locked;        /* After view_refuse_locked: the lock item that the command needs. */
    struct view_pause *pause; /* NULL after view_begin: the evaluation cannot wait for the data. */
    struct view_ahead ahead;
};

/* The allocator of the unique ids that a command gives to new collections and long strings. */
struct view_objids {
    uint64_t next; /* The next unused object id. */
    /* The group has run out of ids for new collections and long strings, so a command that needs
     * one is rejected. */
    bool exhausted;
    /* For tests of large ids: a new collection starts the ids of its stored chunks of elements
     * (runs) above this value. */
    uint64_t run_id_start;
};

/* The requests for which a user may store another idempotency token. */
enum token_room { TOKEN_ROOM_ALL, TOKEN_ROOM_DELETES, TOKEN_ROOM_NONE };

/* The state of data limits and eviction (features/eviction/data_limit.c). Zero after
 * view_begin. */
struct view_eviction {
    uint64_t full_dbs; /* The bit set of the databases that accept no more data. */
    uint64_t lfu_dbs;  /* The bit set of the databases with an LFU policy. */
    /* Records the keys that the command uses. NULL if the table is on another node or thread. */
    struct access_table *access;
    bool logs_uses;     /* Without a table, the uses are appended to view.uses. */
    bool no_touch;      /* Looking up a key does not count as a use. */
    uint8_t token_room; /* enum token_room */
};

/* The state of follow mode (redis/command/follow.h). Zero after view_begin. */
struct view_follow {
    uint32_t epoch;    /* The group's follow epoch, which is odd while the mode is on. */
    uint32_t attached; /* For a command of a migration, the epoch of its run; otherwise 0. */
};

/* The state for notes about changed keys (redis/encoding/change.h). view_begin resets it. */
struct view_changes {
    bool notes;            /* Every change of a key must have a note. */
    bool may_refuse;       /* The evaluation can be refused or repeated for its derived rows. */
    uint64_t txn[2];       /* The id of the prepared transaction that commits; otherwise zero. */
    int64_t txn_ms;        /* Its commit time, which all its groups share; 0 if it has none. */
    const char *op;        /* The name of the running operation; NULL if it is unknown. */
    struct buf row, value; /* Scratch space for one note. */
};

/* The leader's state for the commands of change feeds. Zero after view_begin. */
struct view_feed {
    bool deletes_dropped; /* The leader is still deleting the events of a dropped feed. */
    uint64_t used_dbs;    /* For FEED-SCAN: the set of databases that have keys. */
};

/* Records for how long the stored data that a transaction has read stays live. Locks do not stop
 * that data from expiring. */
struct view_lifetime {
    bool tracked;     /* Set by the runner; false after view_begin. */
    int64_t until_ms; /* The earliest expiry time of the live keys and fields; else INT64_MAX. */
    /* The evaluation has found a key or field expired and could not delete it. It is set even if
     * `tracked` is not. */
    bool kept_expired;
    bool must_keep; /* Expired data may not be deleted now. Set by the runner. */
    /* That data stays expired only if its group's log reaches this time (view_note_kept); or 0. */
    int64_t log_ms;
    /* For a search: nothing that it can read expires before this time. Set by the runner. */
    uint64_t due_ms;
};

/* Lets the runner account for the memory of a long command while it grows, and stop it. */
struct view_reservation {
    /* Is called with the bytes that the command's buffers are about to hold. Returns false if the
     * command must stop, which then ends with VIEW_MEMORY. May be NULL. */
    bool (*reserve)(void *ctx, size_t bytes);
    void *ctx;
    /* Another thread sets this to end the command with VIEW_LONG_RUNNING. May be NULL. */
    const _Atomic bool *cancelled;
    size_t growth; /* Bytes that the command has declared or read since the last call. */
};

struct view {
    struct view_source source;
    int64_t now_ms;
    int64_t wall_ms; /* The node's time of day (node/core/clock.h); 0 after view_begin. */
    /* now_ms may be far behind the time of day, because the node doubts wall_ms, or because the
     * group's time stands still until a database snapshot is proposed. */
    bool may_lag;
    bool wall_may_lag; /* Recent measurements of other clocks do not confirm wall_ms. */
    struct relative_ends *relative_ends; /* NULL after view_begin, and once the clock is set. */
    struct view_lifetime lifetime;
    uint8_t db; /* The selected Redis database (redis/command/database.h); 0 after view_begin. */
    uint8_t databases;    /* The number of databases; the maximum after view_begin. */
    uint64_t dbs_written; /* A bit for each database that the evaluation has written to. */
    /* Back-pressure: a bit for each database to which the evaluation may not add data yet. After
     * VIEW_DELAYED, only the bit of the database that caused the refusal is set. */
    uint64_t delayed_dbs;
    /* The group's number of keys in the selected database when the command began, for DBSIZE. */
    int64_t keys;
    struct prng random;
    struct view_objids objids;
    /* The cluster's rules for mapping keys to hash slots. NULL, the default, means no rules.
     * view_begin keeps this field. */
    const struct colocation *colocation;
    /* The ids of the groups with keys that no replica can read (node/groups/lost_keys.h), or NULL
     * if there are none. Only the event loop may look into the map. */
    const struct map *lost_groups;
    uint16_t slot_lo, slot_hi; /* The hash slots [slot_lo, slot_hi) that the command may access. */
    struct view_leader leader;
    size_t effects_max;       /* Limit on the bytes of effects; SIZE_MAX after view_begin. */
    size_t group_effects_max; /* Likewise for one group; at a coordinator, it is the lower one. */
    uint8_t cluster_version;  /* The cluster version (ring/ring.h); the maximum after view_begin. */
    /* The command's reply buffer, whose size is checked against the reply limit on each read of
     * data. NULL, the default, disables the check. */
    const struct buf *reply;
    size_t reply_max;       /* The view refuses once the reply exceeds this many bytes. */
    size_t reply_shortfall; /* Reply bytes that view_reply_reserve or view_reply_grows rejected. */
    /* The working memory that the command has declared, and the limit at which it is aborted, in
     * bytes. There is no limit by default. */
    size_t memory, memory_max;
    struct view_reservation reservation; /* Zero after view_begin. */
    /* The Lua engine that runs EVAL and FCALL for this command; NULL by default. */
    struct script_runner *scripts;
    struct view_staged staged;
    struct view_counts counts;
    struct view_eviction eviction;
    struct buf uses; /* A log (shard/access_table.h). The runner that sets logs_uses empties it. */
    struct view_changes changes;
    struct view_feed feed;
    /* The indexer's caches (redis/index/indexer.h), or NULL, as after view_begin. The first is
     * valid only for the state that this view reads, and the second for any state. */
    void *index_state_cache, *index_cache;
    /* The private states of the node's features (node/core/feature.h), for a cache that is valid
     * for any state of the data. NULL unless the command runs at a replica, on the event loop. */
    void *const *features;
    struct view_follow follow;
    /* The command's estimated CPU time so far, and the limit beyond which it is restarted on
     * another thread, in nanoseconds. There is no limit by default. */
    uint64_t work, work_max;
    struct view_meters meters; /* Zero after view_begin. */
    view_touch_fn *touch;      /* Set by the runner; NULL after view_begin, which allows any key. */
    void *touch_ctx;
    struct containment *containment; /* NULL after view_begin, which makes all assertions fatal. */
    /* The Pub/Sub subscriptions against which the command's messages are matched. NULL, the
     * default, means no subscribers. */
    const struct audience *audience;
    /* Pub/Sub messages to publish when the command completes (redis/command/message.h). */
    struct buf messages;
    /* The ACL user who sent the command. NULL, the default, permits everything. */
    const struct user *user;
    /* If true, a script reports the keys that it reads along with its reply, so that they can be
     * tracked for client-side caching. */
    bool reports_reads;
    bool interactive; /* The command is part of an interactive transaction (BEGIN). */
    bool at_follower; /* The command is a READONLY read, and does not see the leader's locks. */
    bool locking;     /* The evaluation is a transaction's LOCK request at a leader. */
    /* The command runs at the coordinator of a cross-group transaction, on data fetched from the
     * participating groups. */
    bool at_coordinator;
    bool ends_transaction;  /* At a coordinator: no command follows the running one. */
    bool watches_unchanged; /* The keys that an EXEC watches were found unchanged. */
    bool begins_watch;      /* The command is WATCH, which reports its own changes to the table. */
    bool scripted;          /* A script is calling the command. */
    /* The enabled classes of keyspace notifications, as a bit mask (redis/command/notify.h); none
     * by default. */
    uint32_t events;
    /* The running command's key accesses, from which its keyspace notifications are derived. */
    struct buf event_facts;
    struct view_miss miss;

    /* The command's encoded writes in the order made (shard/effects.h). The leader replicates them
     * in a log entry once the command has finished. */
    struct buf effects;
    /* Approximate bytes of the command's buffered writes that its own later writes to the same keys
     * have made redundant. It is 0 after view_clear, because the writes before a clear decide which
     * elements it deletes. */
    size_t overwritten;
    /* In a script or MULTI: the bytes of effects from commands that may add data (CMD_DENYOOM). */
    size_t added;
    struct view_writes writes;
    uint64_t cleared_dbs; /* The bit set of the databases whose source rows view_clear hides. */
    uint64_t swapped_dbs; /* The bit set of the databases whose keys SWAPDB has moved. */
    bool structural; /* The effects are a split, seal or merge, so nothing else may be written. */

    bool missed;
    uint8_t refused; /* enum view_refusal */
};

void view_init(struct view *v); /* Call once, and then call view_begin for each evaluation. */
void view_deinit(struct view *v);
/* Resets the view (a command's private buffer of reads and writes) for the next command. Sets the
 * key count for DBSIZE to 0; the caller sets it afterwards. */
void view_begin(struct view *v, const struct view_source *source, int64_t now_ms,
                uint64_t random_seed, uint64_t objid_next, uint16_t slot_lo, uint16_t slot_hi);

/* Aborts the running command, which must then return as after a cache miss. Records the reason
 * unless an earlier one is recorded. */
void view_refuse(struct view *v, enum view_refusal why);
/* Aborts the running command because database `db`, one of v->delayed_dbs, accepts no data yet. */
void view_refuse_delayed(struct view *v, uint8_t db);
/* Passes the cache miss or refusal of a temporary view with the same source on to `v`. */
void view_adopt_miss(struct view *v, const struct view *other);
/* Aborts the running command because a transaction has locked `key`, and records the key, so that
 * the caller can wait for the lock and retry. */
void view_refuse_locked(struct view *v, struct bytes key, bool writes);
/* Adds `ns` nanoseconds to the command's estimated CPU time, for a computation that it is about to
 * do. Returns false if the command must stop, because it exceeds its CPU limit or has already had a
 * cache miss. */
bool view_work(struct view *v, uint64_t ns);
/* Matches `text` against a glob pattern and charges the work to the running command. Aborts the
 * command if it has exhausted its budget for pattern matching. */
bool view_glob(struct view *v, struct bytes pattern, struct bytes text, bool nocase);
/* Call before a command appends `size` bytes at once to the buffer `out`. If `out` is the command's
 * reply and would exceed the reply size limit, aborts the command. Returns false if the command
 * must stop. */
bool view_reply_reserve(struct view *v, const struct buf *out, size_t size);
/* Adds the estimated time of collecting and sorting `count` items to the command's CPU time.
 * Returns false if the command must stop, for example because it exceeds its CPU limit. */
static inline bool view_sorts(struct view *v, uint64_t count)
{
    return view_work(v, count * 25 * (uint64_t)(64 - __builtin_clzll(count | 1)));
}
/* Declares `size` bytes of working memory before they are allocated. They count towards the
 * command's limit until view_frees, or until the command ends (command_run). Returns false if the
 * command must stop, because it exceeds the limit or has had a cache miss. */
bool view_allocates(struct view *v, size_t size);
static inline void view_frees(struct view *v, size_t size)
{
    v->memory -= size;
}
/* Call view_reply_grows before a command appends a string of `size` bytes to `out`, which is its
 * reply or a temporary part of it. It returns false if the string must be left out, because a size
 * limit is exceeded or the command is already aborted. A reply of up to VIEW_REPLY_SLACK bytes is
 * always written in full, so that the node learns its exact size if it exceeds the limit. */
#define VIEW_REPLY_SLACK (64u << 10)
bool view_reply_grows(struct view *v, const struct buf *out, size_t size);
/* Returns true once the command has used half of its CPU limit. A command that can return a partial
 * result, such as SCAN, should do so now. */
static inline bool view_should_yield(const struct view *v)
{
    return v->work > v->work_max / 2;
}

/* Reads the value stored under a storage engine key, including the command's own writes. On a cache
 * miss (VIEW_MISS), the command must return immediately and is run again later. */
enum view_result view_get(struct view *v, struct bytes key, struct bytes *value);
/* Like view_get, but ignores the command's own writes, and does not ask for a missing row: after
 * VIEW_MISS, the command continues. */
enum view_result view_peek_source(struct view *v, struct bytes key, struct bytes *value);
/* Calls `each` for the stored records with keys in [lo, hi), including the command's own writes.
 * Returns VIEW_FOUND if `each` stopped the scan by returning false, and VIEW_ABSENT at the end of
 * the range. On a cache miss (VIEW_MISS), the command must return immediately and is run again
 * later. */
enum view_result view_range(struct view *v, struct bytes lo, struct bytes hi, bool reverse,
                            view_each *each, void *ctx);

/* Declares that the command no longer uses any value that view_get has returned. A command that
 * reads many keys calls it between them, so that the source need not keep them all. */
static inline void view_release_rows(struct view *v)
{
    if (v->source.release) v->source.release(v->source.ctx);
}

/* Like view_range in ascending order, but visits only the command's own writes. */
enum view_result view_range_written(struct view *v, struct bytes lo, struct bytes hi,
                                    view_each *each, void *ctx);

/* Call after a cache miss if the command will read all of [lo, hi). If the missed key is in that
 * range, the whole range is fetched at once. */
void view_miss_all(struct view *v, struct bytes lo, struct bytes hi);

struct view_mark {
    size_t effects, messages; /* The sizes of the view's two buffers, in bytes. */
    uint32_t expired;
    size_t overwritten, added;
    uint64_t cleared_dbs;
};
static inline struct view_mark view_mark(const struct view *v)
{
    return (struct view_mark){v->effects.size, v->messages.size, v->counts.expired,
                              v->overwritten,  v->added,         v->cleared_dbs};
}
/* Rolls the running command back to a savepoint from view_mark. Undoes its later writes and Pub/Sub
 * messages, and clears any cache miss or abort. Not allowed after the command has begun a split or
 * merge of the group. Takes time in proportion to the undone writes. */
void view_rewind(struct view *v, struct view_mark to);

/* A savepoint from which a command can be repeated with the same random numbers and object ids.
 * Its hits, misses and logged uses then count only once. */
struct view_restart {
    struct view_mark mark;
    struct view_counts counts;
    size_t uses;
    struct prng random;
    uint64_t objid;
    uint8_t db;
};
static inline struct view_restart view_restart_point(const struct view *v)
{
    return (struct view_restart){view_mark(v), v->counts,      v->uses.size,
                                 v->random,    v->objids.next, v->db};
}
void view_restart(struct view *v, const struct view_restart *from);
/* Call after a command has missed. If the evaluation can pause, undoes the command, waits for the
 * missing locks or rows, and returns true; the caller then discards the command's reply and repeats
 * the command. Otherwise returns false, and the caller must return as after any miss. */
bool view_wait(struct view *v, const struct view_restart *from);

/* Returns the command's net effects: without the writes that later writes or view_trash supersede,
 * and with combined counts. The result points into the view or into `scratch`. */
struct bytes view_net_effects(const struct view *v, struct buf *scratch);
/* Replaces the command's effects with its net effects. Call only after the command has ended,
 * because it invalidates savepoints from view_mark. */
void view_compact(struct view *v);

/* Keeps the memory of a loop in proportion to the rows that it writes, however often it writes
 * each. Call view_prune between the loop's steps, with *kept_bytes starting at 0. Now and then, it
 * removes the superseded writes after `from`, which invalidates all later savepoints. */
void view_prune(struct view *v, struct view_mark from, size_t *kept_bytes);

/* Reports that the command is about to use a Redis key that it did not declare in its arguments, so
 * that the node can check or acquire the key's lock. Returns false if the command must return and
 * be run again. A command that knows several such keys should report them all before returning, so
 * that they are locked together. */
bool view_touch(struct view *v, struct bytes key, bool writes);
/* Like view_touch, for a key of database `db` instead of v->db. */
bool view_touch_in(struct view *v, uint8_t db, struct bytes key, bool writes);

/* Declares that the command must run as a cross-group transaction. Returns true if it is already
 * running at a transaction's coordinator. Otherwise aborts the command, so that it is retried as
 * such a transaction. */
bool view_require_coordinator(struct view *v);
bool view_has_written(const struct view *v, struct bytes key);
/* Repeats the command's buffered puts and deletes of storage keys with the prefix `from` under the
 * prefix `to`. Both prefixes must have the same length. */
void view_copy_writes(struct view *v, struct bytes from, struct bytes to);

/* Buffers a command's write of a value under a storage engine key, copying both. Aborts the command
 * if the key is outside the group's hash slots or the command's writes become too large. */
void view_put(struct view *v, struct bytes key, struct bytes value);
/* Call before a command writes about `bytes` bytes in many small writes. Preallocates its write
 * buffer, or aborts the command early if the writes would exceed its CPU limit. */
void view_reserve_effects(struct view *v, size_t bytes);
/* Raises effects_max to the highest limit that any node has. Call it for writes that another leader
 * has accepted, and that the client cannot make smaller. Every node can store such a log entry,
 * even if it exceeds the node's WAL segments. */
void view_lift_effects_max(struct view *v);
void view_del(struct view *v, struct bytes key);
/* Adds a note about the key whose meta row is `row`, which may be empty (redis/encoding/change.h).
 */
void view_note(struct view *v, struct bytes row, struct bytes value);
/* Marks all stored records with this key prefix as garbage, such as the elements of a deleted
 * collection. They must not be accessed again, and a later memtable flush deletes them. */
void view_trash(struct view *v, struct bytes prefix);
/* Deletes the keys of a bit set of databases, with their elements, in the group that has the slots
 * [slot_lo, slot_hi). Reads nothing. A view that spans several groups must clear each of them
 * before its next read. */
void view_clear(struct view *v, uint16_t slot_lo, uint16_t slot_hi, uint64_t dbs);
/* Splits the replication group in two: the hash slots from `at` on become the new group `group`,
 * whose id must never have been used. This must be the command's only write. Aborts the command
 * with VIEW_CROSS_GROUP unless `at` leaves both groups at least one slot. */
void view_split(struct view *v, uint32_t group, uint16_t at);
/* Seals the group (stops its reads and writes) before it is merged into another, or resumes it if
 * `on` is false. This must be the command's only write, and it is the only write allowed on a
 * sealed group. */
void view_seal(struct view *v, bool on);
/* Merges `group`, which owns the hash slots that follow this group's, into this group. `sealed` is
 * the position in that group's log at which it stopped serving. This must be the command's only
 * write. */
void view_merge(struct view *v, uint32_t group, uint64_t sealed);
/* Makes each replica keep its state as of this command's log entry readable for ttl_ms, as part of
 * the cluster-wide database snapshot snapshot_id. A ttl_ms of 0 releases that state. extra_ms
 * is as in struct effect. */
void view_db_snapshot(struct view *v, uint64_t snapshot_id, uint64_t ttl_ms, uint16_t extra_ms);
/* Raises the group's follow epoch to `epoch`, unless it is already higher. */
void view_raise_follow_epoch(struct view *v, uint32_t epoch);
/* Sets the mode of the group that has mode->slot. */
void view_set_mode(struct view *v, const struct group_mode *mode);
/* Records a change in a slot's keys (+1 for a created key, -1 for a deleted one) and live bytes. A
 * change of nothing only marks the database as written. */
void view_count(struct view *v, struct key_count change);
/* Returns an unused id for a new collection or long string. The id is part of the storage keys of
 * all its elements or pieces. */
uint64_t view_new_objid(struct view *v);

/* Returns a number that clients cannot know, without changing the view's random numbers. */
static inline uint64_t view_hash_seed(const struct view *v)
{
    struct prng random = v->random;
    return prng_u64(&random);
}

/* Returns the hash slot of a Redis key in this cluster. */
static inline uint16_t view_slot(const struct view *v, struct bytes key)
{
    return colocation_slot(v->colocation, key);
}
/* Returns the time with which expiry times are compared. Nothing has expired for a migration,
 * because only its source decides when data expires. */
static inline int64_t view_expiry_ms(const struct view *v)
{
    return v->follow.attached ? 0 : v->now_ms;
}
/* A group's time, now_ms, never goes back, because expired keys must stay expired. After the clocks
 * were ahead, it loses one part in this many until the time of day has caught up. */
#define VIEW_CATCH_UP_DIVISOR 16
/* Good clocks never differ by this much, so a group's time that is further ahead of the node's time
 * shows that the clocks were wrong. */
#define VIEW_TIME_AHEAD_MS_MAX 3000
/* Returns the time of day as clients know it. That is now_ms, unless now_ms is more than
 * VIEW_TIME_AHEAD_MS_MAX ahead of the node's time. */
int64_t view_unix_ms_at(int64_t now_ms, int64_t wall_ms);
static inline int64_t view_unix_ms(const struct view *v)
{
    return view_unix_ms_at(v->now_ms, v->wall_ms);
}
/* Returns the time from which a new relative expiry time counts. If the group's time lags, it jumps
 * ahead once the clock is confirmed, and that must not end the lifetime. */
static inline int64_t view_ttl_base_ms(const struct view *v)
{
    return v->may_lag && v->wall_ms > v->now_ms ? v->wall_ms : v->now_ms;
}
/* Call it when an expiry time `ms` that a client has given is stored for `key` in the selected
 * database, or for its `field` if that is not nullptr (shard/relative_ends.h). */
void view_note_end(const struct view *v, struct bytes key, const struct bytes *field, int64_t ms,
                   bool is_relative);
/* Returns the remaining lifetime of data that expires at `ms`, which is at least 0. */
int64_t view_ttl_ms(const struct view *v, int64_t ms);
/* Converts a client's absolute expiry time to the time that the group will have at that moment. The
 * result is `unix_ms` unless the group's time is ahead, and is never lower. */
int64_t view_time_from_unix(const struct view *v, int64_t unix_ms);
/* Records that the evaluation has read data that is live until Unix time `ms`. */
static inline void view_note_lifetime(struct view *v, int64_t ms)
{
    if (ms < v->lifetime.until_ms) v->lifetime.until_ms = ms;
}
static inline bool view_is_following(const struct view *v)
{
    return v->follow.epoch % 2;
}
/* Records that the reply treats stored data as expired without deleting it. `expire_ms` is the last
 * millisecond in which the data was live. The caller of the evaluation then logs a later time, so
 * that no leader with a slower clock shows the data again. A migration's source may revive data. */
static inline void view_note_kept(struct view *v, int64_t expire_ms)
{
    v->lifetime.kept_expired = true;
    if (!view_is_following(v) && expire_ms >= v->lifetime.log_ms)
        v->lifetime.log_ms = expire_ms + 1;
}
static inline int64_t view_keys(const struct view *v)
{
    return v->keys;
}
static inline bool view_wrote(const struct view *v)
{
    return v->effects.size > 0;
}

#endif
