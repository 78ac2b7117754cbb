/* A view is the interface through which a command reads and writes data. It buffers the command's
 * writes as effects (shard/effects.h) and overlays them on a source, usually the group's pending
 * writes over its applied state. A command is a pure function of its view. Nothing takes effect
 * until the *runner*, the code that evaluates the command, takes the effects, so a command can
 * always be restarted. now_ms and the random seed are fixed for an evaluation.
 *
 * Cache misses. A read of data that is not in memory returns VIEW_MISS and sets `missed`. The
 * command must then return immediately, and its reply is ignored. The runner fetches the keys in
 * miss.lo and miss.hi and runs the command again.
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
#include "base/prng.h"

enum view_result { VIEW_FOUND, VIEW_ABSENT, VIEW_MISS };

enum view_refusal {
    VIEW_ALLOWED,
    VIEW_EFFECTS_TOO_LARGE,
    VIEW_REPLY_TOO_LARGE,
    /* The reply is too large to store for an idempotency token (redis/command/idempotency.h). */
    VIEW_STORED_REPLY_TOO_LARGE,
    VIEW_PATTERN_TOO_COSTLY, /* Glob matching has exhausted view_meters.glob. */
    VIEW_SCRIPTS_TOO_LONG,   /* view_meters.script_ns has exceeded its limit. */
    VIEW_CROSS_GROUP,        /* The command accessed a key outside the slots [slot_lo, slot_hi). */
    /* Set by the shard: a split, seal or merge is in progress. Retry once it is applied. */
    VIEW_RETRY_LATER,
    /* Set by the shard: the group is about to be merged into its left-hand neighbour. */
    VIEW_SEALED,
    VIEW_LONG_RUNNING, /* The command's estimated CPU time exceeds work_max. */
    /* Set by the runner: a transaction has locked a key of the command. Retry once it is free. */
    VIEW_LOCKED,
    /* A collection needs an id for one of its rows that is too large for the current cluster
     * version. */
    VIEW_NO_RUN_IDS,
    VIEW_NO_OBJIDS, /* The group has used up all object ids. */
    /* A blocking command found no data. Retry when one of its keys is written
     * (redis/command/blocking.h). */
    VIEW_BLOCKS,
    VIEW_MEMORY, /* The command needs more working memory than memory_max. */
    /* The command failed an assertion. Discard the view (redis/command/contain.h). */
    VIEW_INTERNAL_ERROR,
};

struct view;
struct effect;            /* shard/effects.h */
struct script_runner;     /* redis/command/script.h */
struct staged_string;     /* redis/encoding/string_value.h */
struct write_set_staging; /* redis/internal/write_set.h */
struct containment;       /* redis/command/contain.h */

typedef bool view_each(void *ctx, struct bytes key, struct bytes value);

/* The data below a view's own writes. `get` and `range` behave like layers_get and layers_range
 * (store/layers.h) with block = false: they return VIEW_MISS if the data is not in memory. */
struct view_source {
    enum view_result (*get)(void *ctx, struct bytes key, struct bytes *value);
    /* Visits [lo, hi) in ascending order, or descending if `reverse` is set. Returns VIEW_FOUND if
     * `each` stopped the scan by returning false, and VIEW_ABSENT at the end of the range. */
    enum view_result (*range)(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                              view_each *each, void *each_ctx);
    void *ctx;
};

/* The runner's callback for a key that a script is about to use. Returns false if the key may not
 * be used in this evaluation, for example because it is not locked yet. */
typedef bool view_touch_fn(void *ctx, struct view *v, struct bytes key, bool writes);

struct view_write { /* The latest write of one key, as offsets into `effects`. */
    uint32_t key_at, key_size, value_at, value_size;
    bool deleted;
};

/* Counters that bound the work of one evaluation, even when it cannot be moved off the event
 * loop. */
struct view_meters {
    struct glob_meter glob; /* Work spent on matching glob patterns. */
    uint64_t script_ns;     /* Time charged for running Lua code (script/engine.c). */
    /* Steps spent on matching published messages against subscriptions
     * (redis/command/message.h). */
    int64_t audience_steps;
};

/* The state of the group's leader, which the runner sets when it evaluates a command there. */
struct view_leader {
    /* The group's encoded membership, needed for a split; empty after view_begin. */
    struct bytes config;
    /* The leader's state for WATCH, cross-group transactions and database snapshots. The runner
     * sets these pointers; they are NULL after view_begin. */
    struct watch *watch;
    struct lock_table *locks;
    struct freeze *freeze; /* This leader's reply freeze for a database snapshot (txn/freeze.h). */
    uint64_t leadership;   /* Uniquely identifies the current leader term. */
    uint32_t group;
};

/* Data that was written to the log before the command, because it is too large for one entry. */
struct view_staged {
    /* The parts of a long string that were written before the command; NULL after view_begin. */
    struct staged_string *value;
    /* The rows that were already written for a write set computed elsewhere; NULL after
     * view_begin. */
    const struct write_set_staging *write_set;
};

/* Key statistics of one evaluation. */
struct view_counts {
    /* Counts of keys found, not found, and deleted because they had expired. */
    uint32_t hits, keys_absent, expired;
};

/* The keys that the evaluation has written, with indexes for lookups and range reads. */
struct view_writes {
    struct view_write *item; /* One element per written key, in order of first write. */
    uint32_t count, capacity;
    /* Hash table from a key to its index in `item` plus 1; 0 marks a free bucket. The size is a
     * power of two. */
    uint32_t *index;
    uint32_t *order; /* Indexes of `item` sorted by key, built when a range is read. */
    uint32_t index_mask;
    uint32_t order_count; /* The number of writes that `order` covers. */
};

/* The data that the evaluation needs before it can be repeated.  */
struct view_miss {
    /* The data to fetch after a miss: the range [lo, hi), or one key if `hi` is
     * empty. */
    struct buf lo, hi;
    /* Set by `touch` when it denies a key: how many more keys the runner would lock
     * speculatively. */
    uint32_t guesses;
    bool reverse;
    bool touch_denied; /* view.missed is set only because `touch` denied a key. */
};

/* The allocation of object ids. */
struct view_objids {
    uint64_t next; /* The next unused object id. */
    /* Set by the shard: an evaluation that takes an object id is refused. */
    bool exhausted;
};

struct view {
    struct view_source source;
    int64_t now_ms;
    uint8_t db; /* The selected Redis database (redis/command/database.h); 0 after view_begin. */
    uint8_t databases; /* The number of databases; the maximum after view_begin. */
    /* At a leader: the group has held a database other than 0 or an idempotency token, so FLUSHDB
     * must not wipe it. */
    bool mixed;
    uint64_t dbs_written; /* A bit for each database that the evaluation has written to. */
    /* The group's number of keys in the database when the evaluation began (DBSIZE). */
    int64_t keys;
    struct prng random;
    struct view_objids objids;
    /* For tests: a new collection numbers its rows (runs) above this value. */
    uint64_t run_id_start;
    uint16_t slot_lo, slot_hi; /* The hash slots [slot_lo, slot_hi) that the command may access. */
    struct view_leader leader;
    size_t effects_max;      /* Limit on the bytes of effects; SIZE_MAX after view_begin. */
    uint8_t cluster_version; /* The cluster version (ring/ring.h); the maximum after view_begin. */
    /* The reply buffer, whose size is checked on each read. NULL after view_begin, which disables
     * the check. */
    const struct buf *reply;
    size_t reply_max;       /* The view refuses once the reply exceeds this many bytes. */
    size_t reply_shortfall; /* Reply bytes that view_reply_reserve or view_reply_grows rejected. */
    /* Declared working memory and its limit, in bytes. view_begin sets no limit. */
    size_t memory, memory_max;
    /* The runner's script engine, for EVAL and FCALL; NULL after view_begin. */
    struct script_runner *scripts;
    struct view_staged staged;
    struct view_counts counts;
    /* Estimated CPU time so far and its limit, in nanoseconds. view_begin sets no limit. */
    uint64_t work, work_max;
    struct view_meters meters; /* Zero after view_begin. */
    view_touch_fn *touch;      /* Set by the runner; NULL after view_begin, which allows any key. */
    void *touch_ctx;
    struct containment *containment; /* NULL after view_begin, which makes all assertions fatal. */
    /* The Pub/Sub subscriptions, set by the runner. NULL after view_begin, which means no
     * subscribers. */
    const struct audience *audience;
    /* Pub/Sub messages to publish when the command completes (redis/command/message.h). */
    struct buf messages;
    /* The requesting ACL user. NULL after view_begin, which permits everything. */
    const struct user *user;
    /* Scripts report the keys that they read in `messages`, for client-side caching. */
    bool reports_reads;
    bool interactive; /* The command is part of an interactive transaction (BEGIN). */
    bool locking;     /* The evaluation is a transaction's LOCK request at a leader. */
    /* The evaluation runs at a transaction coordinator, on rows fetched from the groups. */
    bool at_coordinator;
    bool watches_unchanged; /* The keys that an EXEC watches were found unchanged. */
    bool scripted;          /* A script is calling the command. */
    /* The enabled classes of keyspace notifications (redis/command/notify.h); 0 after
     * view_begin. */
    uint16_t events;
    /* The running command's key accesses, from which its keyspace notifications are derived. */
    struct buf event_facts;
    struct view_miss miss;

    /* The encoded effects in call order (shard/effects.h), which the runner proposes. */
    struct buf effects;
    /* Approximate bytes of effects that later writes to the same keys have superseded. */
    size_t overwritten;
    struct view_writes writes;
    bool wiped;      /* view_wipe was called, so the source is hidden. */
    bool structural; /* The effects are a split, seal or merge, so nothing else may be written. */

    bool missed;
    uint8_t refused;   /* enum view_refusal */
    struct buf locked; /* After view_refuse_locked: the lock item that the command needs. */
};

void view_init(struct view *v); /* Call once, and then call view_begin for each evaluation. */
void view_deinit(struct view *v);
/* Resets the view for a new evaluation. Sets `keys` to 0; the caller sets it afterwards. */
void view_begin(struct view *v, const struct view_source *source, int64_t now_ms,
                uint64_t random_seed, uint64_t objid_next, uint16_t slot_lo, uint16_t slot_hi);

/* Aborts the evaluation: sets `missed`, and records the reason unless an earlier one is
 * recorded. */
void view_refuse(struct view *v, enum view_refusal why);
/* Aborts the evaluation with VIEW_LOCKED, and records in v->locked the key whose lock the command
 * must wait for. */
void view_refuse_locked(struct view *v, struct bytes key, bool writes);
/* Charges `ns` nanoseconds for a computation that the command is about to do, in addition to its
 * reads. Returns false if the command must stop, because it exceeds its CPU limit or has already
 * had a cache miss. */
bool view_work(struct view *v, uint64_t ns);
/* Matches `text` against a glob pattern and charges the work to the view. Aborts the evaluation
 * with VIEW_PATTERN_TOO_COSTLY if the matching budget is exhausted. */
bool view_glob(struct view *v, struct bytes pattern, struct bytes text, bool nocase);
/* Call before appending `size` bytes at once to `out`. If `out` is the reply and would exceed its
 * limit, aborts the evaluation. Returns false if the command must stop. */
bool view_reply_reserve(struct view *v, const struct buf *out, size_t size);
/* Charges the estimated CPU time of collecting and sorting `count` items, as view_work does. */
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
/* Call view_reply_grows before appending a string of `size` bytes to `out`, which is the reply or a
 * temporary part of it. It returns false if the string must be left out, because a size limit is
 * exceeded or the evaluation is already aborted. A reply of up to VIEW_REPLY_SLACK bytes is always
 * written in full, so that the runner learns its exact size if it does not fit. */
#define VIEW_REPLY_SLACK (64u << 10)
bool view_reply_grows(struct view *v, const struct buf *out, size_t size);
/* Returns true once the command has used half of its CPU limit. A command that can return a partial
 * result, such as SCAN, should do so now. */
static inline bool view_should_yield(const struct view *v)
{
    return v->work > v->work_max / 2;
}

/* Reads the row with an engine key, including the command's own writes. On VIEW_MISS, the command
 * must return immediately. */
enum view_result view_get(struct view *v, struct bytes key, struct bytes *value);
/* Calls `each` for the rows in [lo, hi), including the command's own writes. Returns VIEW_FOUND if
 * `each` stopped the scan by returning false, and VIEW_ABSENT at the end of the range. On
 * VIEW_MISS, the command must return immediately. */
enum view_result view_range(struct view *v, struct bytes lo, struct bytes hi, bool reverse,
                            view_each *each, void *ctx);

/* Call after a cache miss if the command will read all of [lo, hi). If the missed key is in that
 * range, the whole range is fetched at once. */
void view_miss_all(struct view *v, struct bytes lo, struct bytes hi);

struct view_mark {
    size_t effects, messages; /* The sizes of the view's two buffers, in bytes. */
    uint32_t expired;
};
static inline struct view_mark view_mark(const struct view *v)
{
    return (struct view_mark){v->effects.size, v->messages.size, v->counts.expired};
}
/* Rolls the view back to a savepoint from view_mark. Undoes the later writes and Pub/Sub messages,
 * and clears any cache miss or refusal. Not allowed after a wipe, split, seal or merge. */
void view_rewind(struct view *v, struct view_mark to);

/* Returns true unless a later write to the same key in this view supersedes the effect `e`. */
bool view_is_last(const struct view *v, const struct effect *e);
/* Removes the effects that later writes to the same keys supersede, because a loop in a script may
 * write the same rows many times. Call only after the command has ended, because it invalidates
 * savepoints from view_mark. */
void view_compact(struct view *v);

/* Announces a user key that the request did not declare, so that the runner can check or acquire
 * its lock. Returns false if the command must return and be run again. A command that knows several
 * such keys should announce them all before returning, so that they are locked together. */
bool view_touch(struct view *v, struct bytes key, bool writes);

/* Declares that the command must run as a cross-group transaction. Returns true if it is running at
 * a coordinator. Otherwise aborts the evaluation with VIEW_CROSS_GROUP, so that it is retried as a
 * transaction. */
bool view_require_coordinator(struct view *v);
bool view_has_written(const struct view *v, struct bytes key);
/* Repeats this view's puts and deletes of keys with the prefix `from` under the prefix `to`. Both
 * prefixes must have the same length. */
void view_copy_writes(struct view *v, struct bytes from, struct bytes to);

/* Buffers a write of the row with an engine key, copying the key and value. Aborts the evaluation
 * if the key is outside the group's slots or the effects become too large. */
void view_put(struct view *v, struct bytes key, struct bytes value);
/* Call before writing about `bytes` bytes in many calls. Preallocates the effects buffer, or aborts
 * the evaluation early if the writes would exceed the CPU limit. */
void view_reserve_effects(struct view *v, size_t bytes);
void view_del(struct view *v, struct bytes key);
/* Marks all rows with this key prefix as garbage, such as the elements of a deleted collection.
 * They must not be accessed again, and a later flush deletes them. */
void view_trash(struct view *v, struct bytes prefix);
/* Deletes all data of the group (FLUSHALL), except for the cluster map and the scripts. Those rows
 * are read first, which may cause a cache miss, and are written again. */
void view_wipe(struct view *v);
/* Splits the group: the slots from `at` on become the new group `group`, whose id must never have
 * been used. This must be the evaluation's only write. Aborts with VIEW_CROSS_GROUP unless slot_lo
 * < at < slot_hi. */
void view_split(struct view *v, uint32_t group, uint16_t at);
/* Seals the group before a merge, or unseals it if `on` is false. A sealed group serves no reads or
 * writes. This must be the evaluation's only write, and it is the only write allowed on a sealed
 * group. */
void view_seal(struct view *v, bool on);
/* Merges the right-hand neighbour `group`, which was sealed at its log position `sealed`, into this
 * group. This must be the evaluation's only write. */
void view_merge(struct view *v, uint32_t group, uint64_t sealed);
/* Makes each replica pin its state as of this log entry for ttl_ms, as part of the database
 * snapshot snapshot_id. A ttl_ms of 0 releases the pin. */
void view_db_snapshot(struct view *v, uint64_t snapshot_id, uint64_t ttl_ms);
/* Records that the selected database's key count in `slot` changed by `delta`: +1 for a created key
 * and -1 for a deleted one. A delta of 0 only marks the database as written. */
void view_count(struct view *v, uint16_t slot, int64_t delta);
/* Permanently marks the group that owns `slot` as `mixed`, so that FLUSHDB deletes its keys one by
 * one instead of wiping the group. Requires a cluster version that supports numbered databases. */
void view_prevent_wipe(struct view *v, uint16_t slot);
/* Returns an unused object id, which identifies the rows of a new collection or long string. */
uint64_t view_new_objid(struct view *v);

static inline int64_t view_keys(const struct view *v)
{
    return v->keys;
}
static inline bool view_wrote(const struct view *v)
{
    return v->effects.size > 0;
}

#endif
