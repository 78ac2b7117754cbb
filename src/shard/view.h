/* What a command sees and does: its own writes over a source (a group's pending writes over what is
 * applied). A command is a pure function over a view; it may be run again from the start after a
 * miss, so nothing leaves the view before the runner takes it.
 *
 * Reading a thing that is not in memory makes the view *missed*: the call says VIEW_MISS, the
 * command returns at once (what it returns does not matter), the runner fetches what `miss` names
 * and runs the command again.
 *
 * Values and keys returned are borrowed until the next write to this view or the end of the
 * command. now_ms and random are fixed for the evaluation.
 *
 * A view also *refuses*: when a command's effects or its reply grow beyond what an entry or a frame
 * may hold, or it reads or writes outside the group's slots. It then is missed as well, so that the
 * command returns at once; `refused` says why, and the runner answers an error instead of fetching.
 *
 * A view counts roughly how long its command computes, where the runner sets a bound (work_max):
 * beyond it the view refuses (VIEW_LONG), and the runner has the command done elsewhere.
 *
 * A command declares working memory whose size depends on its arguments or on stored data before it
 * allocates that memory (view_allocates). Beyond memory_max the view refuses.
 *
 * A script's commands may have keys that nobody named before it ran. Each is announced by
 * view_touch, so that the runner can look whether it is locked, or lock it.
 *
 * The source and `touch` have lasting state, so assertions in them are fatal even if the command's
 * own are contained (base/assert_scope.h). */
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
    VIEW_STORED_REPLY_TOO_LARGE, /* to be kept for a token (redis/command/idempotency.h) */
    VIEW_PATTERN_TOO_COSTLY,     /* view_meters.glob is exhausted */
    VIEW_SCRIPTS_TOO_LONG,       /* view_meters.script_ns is beyond its limit */
    VIEW_CROSS_GROUP,            /* a key outside [slot_lo, slot_hi), read or written */
    VIEW_RETRY_LATER, /* set by the shard: a split or its like is under way; again once it is
                         applied */
    VIEW_SEALED, /* set by the shard: the group is about to be taken over by its left neighbour */
    VIEW_LONG_RUNNING, /* it works for longer than work_max */
    VIEW_LOCKED, /* set by the runner: a transaction has a key that was touched; once it is free */
    VIEW_NO_RUN_IDS,     /* a collection needs a run id that the cluster's level does not allow */
    VIEW_NO_OBJIDS,      /* the group has used all object ids */
    VIEW_BLOCKS,         /* there is nothing for it yet: once one of its keys is written
                            (redis/command/blocking.h) */
    VIEW_MEMORY,         /* the command needs more working memory than memory_max */
    VIEW_INTERNAL_ERROR, /* a command failed an assertion; discard the view
                            (redis/command/contain.h) */
};

struct view;
struct effect;            /* shard/effects.h */
struct script_runner;     /* redis/command/script.h */
struct staged_string;     /* redis/encoding/string_value.h */
struct write_set_staging; /* redis/internal/write_set.h */
struct containment;       /* redis/command/contain.h */

typedef bool view_each(void *ctx, struct bytes key, struct bytes value);

/* Where a view reads what it has not written itself. get and range as layers.h (block = false
 * there). */
struct view_source {
    enum view_result (*get)(void *ctx, struct bytes key, struct bytes *value);
    /* Rising, or falling if reverse; stops when each returns false: FOUND; at the end: ABSENT. */
    enum view_result (*range)(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                              view_each *each, void *each_ctx);
    void *ctx;
};

/* A key that a script came to. False: it may not be used in this evaluation. */
typedef bool view_touch_fn(void *ctx, struct view *v, struct bytes key, bool writes);

struct view_write { /* offsets into effects */
    uint32_t key_at, key_size, value_at, value_size;
    bool deleted;
};

/* Work of one evaluation that must be bounded even when it cannot leave the event loop. */
struct view_meters {
    struct glob_meter glob; /* the patterns of its commands */
    uint64_t script_ns;     /* charged for the Lua code that it has run (script/engine.c) */
    int64_t audience_steps; /* of matching its messages against subscriptions
                               (redis/command/message.h) */
};

struct view {
    struct view_source source;
    int64_t now_ms;
    uint8_t
        db; /* the database that keys are of now (redis/command/database.h); 0 after view_begin */
    uint8_t databases;    /* how many there are; after view_begin, as many as can be */
    bool mixed;           /* at a leader: the group has had another database than 0, or a token */
    uint64_t dbs_written; /* a bit for each in which something was written */
    int64_t keys; /* live keys of the database in the group when the evaluation began (DBSIZE) */
    struct prng random;
    uint64_t objid_next;       /* next free object id */
    bool objids_exhausted;     /* set by the shard: an evaluation that takes an id is refused */
    uint64_t run_id_start;     /* for tests: a new collection numbers its runs above this */
    uint16_t slot_lo, slot_hi; /* slots [lo, hi) that this view covers (the group's) */
    struct bytes config;       /* the group's, for a split; empty after view_begin */
    size_t effects_max;        /* bytes; view_begin sets no bound (SIZE_MAX) */
    /* The runner's, for WATCH and EXEC, for transactions over groups and cuts; NULL after
     * view_begin. */
    struct watch *watch;
    struct lock_table *locks;
    struct freeze *freeze; /* of this leader, for a cut (txn/freeze.h) */
    uint32_t group;
    uint8_t cluster_version; /* of the cluster (ring/ring.h); after view_begin, any */
    uint64_t leadership;     /* this leader's, and no other's */
    const struct buf *reply; /* watched while the command reads: refused beyond reply_max bytes. */
    size_t reply_max;        /* NULL after view_begin: not watched */
    size_t reply_shortfall;  /* bytes that were refused by view_reply_takes or view_reply_grows */
    size_t memory, memory_max; /* bytes of working memory; view_begin sets no bound (SIZE_MAX) */
    struct script_runner *scripts; /* the runner's, for EVAL and its like; NULL after view_begin */
    struct staged_string
        *staged_value; /* what of the command is written already; NULL after view_begin */
    const struct write_set_staging
        *staged_write_set;               /* the same of effects that were made elsewhere */
    uint32_t hits, keys_absent, expired; /* keys that were found, not found, deleted as expired */
    uint64_t work, work_max;   /* ns, or so, that it has taken; and may (view_begin: any) */
    struct view_meters meters; /* zero after view_begin */
    view_touch_fn *touch;      /* the runner's; NULL after view_begin: any key will do */
    void *touch_ctx;
    struct containment *containment; /* NULL after view_begin: all assertions are fatal */
    const struct audience *audience; /* the runner's; NULL after view_begin: nobody listens */
    struct buf messages;     /* what is published once this is done (redis/command/message.h) */
    const struct user *user; /* who asks; NULL, as after view_begin: may do anything */
    bool reports_reads;      /* scripts do, by notices */
    bool interactive;        /* its commands come one by one: BEGIN */
    bool locking;            /* it is a transaction's LOCK, at a leader */
    bool at_coordinator;     /* its source is what groups have handed to a transaction */
    bool watches_unchanged;  /* what an EXEC watches was found unchanged */
    bool scripted;           /* a script calls the command */
    uint16_t events; /* of keys, that are among them (redis/command/notify.h); 0 after view_begin */
    struct buf event_facts; /* ... of the command that runs */
    uint32_t guesses; /* set by `touch` as it says no: so many more keys it would take on a guess */

    struct buf
        effects; /* encoded effects in order of calls (shard/effects.h): what the runner proposes */
    size_t overwritten;        /* bytes of effects that later ones made void, or so */
    struct view_write *writes; /* one a key, in order of first write */
    uint32_t write_count, write_capacity;
    uint32_t *index; /* hash of key -> write + 1; 0: free. Power of two */
    uint32_t index_mask;
    uint32_t *order;      /* writes sorted by key, made when a range is read */
    uint32_t order_count; /* how many of the writes `order` covers */
    bool wiped;           /* view_wipe was called: the source is hidden */
    bool structural;      /* view_split or its like was called: nothing else may be written */

    bool missed, miss_reverse;
    bool touch_denied;           /* missed, because of a key that was announced */
    uint8_t refused;             /* enum view_refusal */
    struct buf miss_lo, miss_hi; /* what to fetch: one key (miss_hi empty), or a range */
    struct buf locked; /* VIEW_LOCKED by view_refuse_locked: the lock item that the command needs */
};

void view_init(struct view *v); /* once; then view_begin for each run */
void view_deinit(struct view *v);
void view_begin(struct view *v, const struct view_source *source, int64_t now_ms,
                uint64_t random_seed, uint64_t objid_next, uint16_t slot_lo,
                uint16_t slot_hi); /* keys is 0; set it after */

void view_refuse(struct view *v, enum view_refusal why);
/* Refuses with VIEW_LOCKED, and records in v->locked which key the command must wait for. */
void view_refuse_locked(struct view *v, struct bytes key, bool writes);
/* Says that the command is about to compute for so long, beside what it reads. False: refused, or
 * it has missed already. */
bool view_work(struct view *v, uint64_t ns);
/* As glob_metered, with the view's meter. Refuses the view when that is exhausted. */
bool view_glob(struct view *v, struct bytes pattern, struct bytes text, bool nocase);
/* As view_work, before it appends so many bytes at once to `out`, which may be the reply. */
bool view_reply_reserve(struct view *v, const struct buf *out, size_t size);
/* The same before so many things are gathered and sorted. */
static inline bool view_sorts(struct view *v, uint64_t count)
{
    return view_work(v, count * 25 * (uint64_t)(64 - __builtin_clzll(count | 1)));
}
/* Declares `size` bytes of working memory before they are allocated. They count until view_frees,
 * or until the command ends (command_run). Returns false if the view has missed or refuses. */
bool view_allocates(struct view *v, size_t size);
static inline void view_frees(struct view *v, size_t size)
{
    v->memory -= size;
}
/* Asked before a string of `size` bytes is appended to `out`, which is the reply or a temporary
 * part of it. Returns false if the string must be left out, because the view refuses or has missed.
 * A reply of up to VIEW_REPLY_SLACK bytes is always written in full, so that the runner learns its
 * exact size if it did not fit. */
#define VIEW_REPLY_SLACK (64u << 10)
bool view_reply_grows(struct view *v, const struct buf *out, size_t size);
/* Who may answer in parts should do so now. */
static inline bool view_should_yield(const struct view *v)
{
    return v->work > v->work_max / 2;
}

enum view_result view_get(struct view *v, struct bytes key, struct bytes *value);
enum view_result view_range(struct view *v, struct bytes lo, struct bytes hi, bool reverse,
                            view_each *each, void *ctx);

/* All of [lo, hi) will be read: if it is a key of these that was missed, they are fetched together.
 */
void view_miss_all(struct view *v, struct bytes lo, struct bytes hi);

struct view_mark {
    size_t effects, messages; /* bytes of each */
    uint32_t expired;
};
static inline struct view_mark view_mark(const struct view *v)
{
    return (struct view_mark){v->effects.size, v->messages.size, v->expired};
}
/* Undoes what was written and published since, and that anything missed or
 * was refused. Only for what puts, deletes, trashes and counts. */
void view_rewind(struct view *v, struct view_mark to);

/* Whether no later effect of this view makes it void. */
bool view_is_last(const struct view *v, const struct effect *e);
/* Drops those that are void: a loop in a script writes the same rows again and again. Once the
 * command has ended: marks for view_rewind are void too. */
void view_compact(struct view *v);

/* Announces a user's key that was not among the request's own. False: missed, return at once. Who
 * knows several announces all of them before that: then they are locked together. */
bool view_touch(struct view *v, struct bytes key, bool writes);

/* What follows needs a transaction over groups. False: this is none, and refused to become one. */
bool view_require_coordinator(struct view *v);
bool view_has_written(const struct view *v, struct bytes key);
/* Does again below the prefix `to` what it has put and deleted below `from`, which is as long. */
void view_copy_writes(struct view *v, struct bytes from, struct bytes to);

void view_put(struct view *v, struct bytes key, struct bytes value);
/* Who is about to write so many bytes by many calls says so before. */
void view_reserve_effects(struct view *v, size_t bytes);
void view_del(struct view *v, struct bytes key);
/* All keys with this prefix are garbage, unreachable from now on (the elements of a collection that
 * was deleted). */
void view_trash(struct view *v, struct bytes prefix);
/* Everything in the group is gone, but for the rows of the map and of scripts, which are read first
 * (may miss) and put again. */
void view_wipe(struct view *v);
/* The slots from `at` on become group `group`, which nobody has used before. It must be the only
 * thing that this evaluation writes. Refused (foreign) unless slot_lo < at < slot_hi. */
void view_split(struct view *v, uint32_t group, uint16_t at);
/* The group is sealed: nothing is read or written until it is taken over, or opened again. Alone,
 * like a split; and the only thing that a task for sealed shards may do. */
void view_seal(struct view *v, bool on);
/* The group takes over its right neighbour `group`, which was sealed at position `sealed`. Alone.
 */
void view_merge(struct view *v, uint32_t group, uint64_t sealed);
/* Each replica keeps the state behind this entry for a cut, for ttl_ms; 0: it lets go of what
 * it keeps for it. */
void view_db_snapshot(struct view *v, uint64_t snapshot_id, uint64_t ttl_ms);
/* The number of the database's live keys in `slot` changed by delta (created +1, deleted -1). 0
 * says just that the database is written to. */
void view_count(struct view *v, uint16_t slot, int64_t delta);
/* Makes the group of `slot` permanently `mixed`, so that FLUSHDB deletes its keys one by one
 * instead of wiping it. Needs a cluster level that has numbered databases. */
void view_prevent_wipe(struct view *v, uint16_t slot);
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
