/* The calls from a group's leader to the features that work with its keys, such as change feeds
 * (core/feature.h, docs/internals/leader-hooks.md). Every hook is optional.
 *
 * Most hooks are called only in the groups in which the feature has asked for them with
 * leader_hooks_select. A command in a group without such a feature therefore tests one word.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_LEADER_HOOKS_H
#define SYNOD_NODE_REPLICA_LEADER_HOOKS_H

#include "node/replica/group.h"

enum derive_mode {
    /* A command. The feature may refuse the view, and a read may report a cache miss. */
    DERIVE_MAY_REFUSE,
    /* The same, but the view holds the writes of a transaction that is being prepared, and is then
     * discarded. The transaction is refused if its derived rows would not fit at the commit. */
    DERIVE_PREVIEW,
    /* A prepared transaction's commit, or a leader's own write. Reads wait for the disk. A feature
     * whose rows do not fit must record in a few small rows that its data is incomplete. */
    DERIVE_MUST_SUCCEED,
};

/* State of a feature that a pool thread reads. The feature embeds this in a struct of its own. */
struct leader_hold {
    /* Called on the event loop once the thread has ended, possibly after the end of the term. */
    void (*release)(struct leader_hold *h);
    struct leader_hold *next; /* for the core */
};

struct leader_hooks {
    /* ---- called in every group ---- */

    /* This node is about to lead. The applied state can be read, but nothing can be written yet.
     * Returns false if the storage engine failed, and the term then does not begin. */
    bool (*term_begin)(struct group *g);
    /* Also called if the term did not begin, possibly without a call of term_begin. It is not
     * called when the node is freed. */
    void (*term_end)(struct group *g);
    /* Called repeatedly before a split at slot `at`. Returns false to postpone the split. */
    bool (*before_split)(struct group *g, uint16_t at);
    /* The same, before this group absorbs the next one. */
    bool (*before_merge)(struct group *g);

    /* ---- called with LEADER_OBSERVE or LEADER_DERIVE ---- */

    /* Called within 10 ms of any event in the group, such as an applied entry. Use group_due to be
     * called at a certain time. */
    void (*tick)(struct group *g);
    /* A split or a merge was applied. Running background reads will end with READ_STALE. */
    void (*reshaped)(struct group *g);
    /* Back-pressure: returns true if the command must wait. It is retried at the group's next tick,
     * or after group_signal with WAIT_APPLY. `cmd` is NULL for a leader's own change of keys.
     * `holds_locks` is true for a command that returns from a pool thread with its result. */
    bool (*delays)(struct group *g, const struct command *cmd, bool holds_locks);
    /* The same for a cross-group transaction, before it locks this key to write it. Readers wait
     * for a transaction that is delayed later, at its commit. It is retried at the group's next
     * tick, or after group_signal with WAIT_LOCK. */
    bool (*delays_lock)(struct group *g, uint8_t db, struct bytes key);
    /* Gives a command that is about to run the feature's state at the leader. */
    void (*prepare_view)(const struct group *g, const struct command *cmd, struct view *v);
    /* The same for a read that moves to a pool thread, when the applied state is pinned for it. The
     * feature's state must appear as of g->shard->applied until the result, which may be NULL, is
     * released. */
    struct leader_hold *(*pin_view)(struct group *g, const struct command *cmd, struct view *v);
    /* The effects of a command or of a leader's own write have joined the batch. They include the
     * derived rows. The hook must not evaluate anything. */
    void (*written)(struct group *g, struct bytes effects);

    /* Returns the size of the feature's rows that count towards the maxmemory of database 0. */
    uint64_t (*derived_bytes)(const struct group *g);

    /* ---- called with LEADER_DERIVE ---- */

    /* Adds rows of at most `room_bytes` to an evaluation that has written, and so to the same log
     * entry. v->effects has a note for each change (redis/encoding/change.h). v->source has the old
     * state, and `v` the new one. A row belongs in the slot of its key, so that splits, merges and
     * backups carry it. The hook may raise v->effects_max.
     *
     * The evaluation can still be discarded, for example because a later feature refuses it. State
     * in memory must therefore follow the rows in `written`, not here. */
    void (*derive)(struct group *g, struct view *v, enum derive_mode mode, size_t room_bytes);
};

enum leader_interest { LEADER_IGNORE, LEADER_OBSERVE, LEADER_DERIVE };

/* Selects the hooks that the feature `id` receives in this group. Call it during a term or in
 * term_begin, but not from `derive`. Every term starts with LEADER_IGNORE. */
void leader_hooks_select(struct group *g, unsigned id, enum leader_interest interest);

/* ---- for the core: each function calls one hook of all features that it concerns ---- */

/* After a failure, the caller must call leader_hooks_term_end. */
bool leader_hooks_term_begin(struct group *g);
void leader_hooks_term_end(struct group *g);
bool leader_hooks_before_split(struct group *g, uint16_t at);
bool leader_hooks_before_merge(struct group *g);
void leader_hooks_tick(struct group *g);
void leader_hooks_reshaped(struct group *g);
bool leader_hooks_delay(struct group *g, const struct command *cmd, bool holds_locks);
bool leader_hooks_delay_lock(struct group *g, uint8_t db, struct bytes key);
void leader_hooks_prepare_view(const struct group *g, const struct command *cmd, struct view *v);
/* Returns a list, possibly NULL, for leader_holds_release. */
struct leader_hold *leader_hooks_pin_view(struct group *g, const struct command *cmd,
                                          struct view *v);
void leader_holds_release(struct leader_hold *list);
uint64_t leader_hooks_derived_bytes(const struct group *g);
void leader_hooks_written(struct group *g, struct bytes effects);

/* Returns false if the selected hooks have nothing to call. */
static inline bool leader_hooks_any(const struct group *g)
{
    return g->leadership.observing_features;
}

#endif
