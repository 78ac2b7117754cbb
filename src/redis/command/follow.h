/* Follow mode: the state of a cluster that a live migration fills (ext/transfer/migration.md).
 *
 * While the mode is on, only connections that have attached to the migration may write, and nothing
 * expires or is evicted. Attached connections see expired keys and hash fields as present. For
 * other connections such data is hidden, but stays stored.
 *
 * Each group replicates a *follow epoch*, which only increases and is odd while the mode is on. A
 * leader therefore knows the mode from its own log. A run of the mode is one odd epoch. A write of
 * an attached connection carries the epoch of its run, and needs a group with exactly that epoch.
 *
 * A standby (features/backup/standby/state.h) uses the same mode. Its epochs have flags
 * (shard/follow_epoch.h). Its transactions carry FOLLOW_STANDBY in place of a run's epoch, and
 * replace the epoch of all groups at once.
 *
 * Group 0 chooses new epochs, and stores these rows under the prefix 0:2 KEYS_FOLLOW:
 *
 *   'e'       epoch:4, the last epoch that all groups were known to have
 *   'S'       the state of a standby. Its second byte is 0 while the cluster is an ordinary one.
 *   's' name  a source of the migration: its checkpoint (blob) and its note (blob)
 *
 * A source's row is protected by the lock of one of FOLLOW_LOCKS key names in slot 0. These keys
 * are never stored. They make the row part of ordinary routing, locking and two-phase commit.
 *
 * Internal subcommands of SYNOD. `locks` stands for all lock names, and numbers are decimal.
 *
 *   FOLLOW-SWITCH action locks   gives group 0 the epoch for an action such as START; returns it
 *   FOLLOW-GROUP slot epoch      gives the slot's group this epoch; replies with the group's end
 *   FOLLOW-SETTLE lock epoch     records that all groups have the epoch
 *   FOLLOW-STATUS locks          replies as SYNOD FOLLOW STATUS does
 *   FOLLOW-ADVANCE lock name old new
 *   FOLLOW-NOTE lock name text
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_REDIS_COMMAND_FOLLOW_H
#define SYNOD_REDIS_COMMAND_FOLLOW_H

#include "redis/command/command.h"
#include "shard/follow_epoch.h"

#define FOLLOW_ROW_STANDBY 'S'

#define FOLLOW_LOCKS       16
#define FOLLOW_SOURCES_MAX 256
/* Limits in bytes. */
#define FOLLOW_NAME_MAX       128
#define FOLLOW_CHECKPOINT_MAX (40 << 10)
#define FOLLOW_NOTE_MAX       (4 << 10)

#define ERR_ROLLED_BACK                                                                            \
    "ROLLEDBACK a command of this transaction failed; nothing was changed, and the checkpoint "    \
    "did not advance"

/* Returns the number of the run that is on in this epoch, or that ended last; 0 if none. */
static inline uint32_t follow_run(uint32_t epoch)
{
    return (epoch & ~FOLLOW_FLAGS) / 2 + epoch % 2;
}

/* Sets the group's epoch, and the epoch of the requester's run or 0. Call it after the view's data
 * limits are set: a migration ignores maxmemory, as a Redis replica does. */
static inline void follow_prepare_view(struct view *v, uint32_t epoch, uint32_t attached)
{
    v->follow = (struct view_follow){epoch, attached};
    if (attached) v->eviction.full_dbs = v->delayed_dbs = 0;
}

static inline bool follow_may_write(const struct view *v)
{
    if (!v->follow.attached) return !view_is_following(v);
    return v->follow.attached == v->follow.epoch || v->follow.attached == FOLLOW_STANDBY;
}

/* Returns true if the requester must not read keys now. */
static inline bool follow_is_loading(const struct view *v)
{
    return (v->follow.epoch & FOLLOW_LOADING || follow_is_unchecked(v->follow.epoch)) &&
           v->follow.attached != FOLLOW_STANDBY;
}

/* Returns true for a command that clients use to change keys or functions. A script or a
 * transaction is judged by the commands that it runs. */
bool follow_restricts(const struct command *c);
void follow_refuse(struct view *v);
/* Returns true for a stream command that names only feeds of one group. Its writes are the state of
 * consumer groups, which is not part of the migrating data. */
bool follow_exempts(const struct view *v, const struct command *c, const struct cmd_args *a);

/* The part of follow_admits for a requester that may not write. */
bool follow_admits_reader(struct view *v, const struct command *c, const struct cmd_args *a);
/* Call before a command runs. Returns false, and refuses the view, if the mode forbids it. */
static inline bool follow_admits(struct view *v, const struct command *c, const struct cmd_args *a)
{
    return follow_may_write(v) || follow_admits_reader(v, c, a);
}

/* Call after a request has been evaluated. Refuses the view if it has writes that the mode forbids,
 * such as those that another thread computed before the mode began. */
void follow_check_writes(struct view *v, const struct command *c, const struct cmd_args *a);

/* Call it before a client changes users, parameters or feeds in group 0, which a standby takes from
 * its primary. Returns false after a cache miss or an error reply. */
bool follow_admits_map_change(struct view *v, struct reply *out);

/* Writes the error for one of the mode's refusals (enum view_refusal). Returns false for another.
 */
bool follow_reply_refused(struct reply *out, uint8_t refusal);

/* An internal command that is ready to be sent or queued. `args` points into `v`. */
struct follow_step {
    struct cmd_args args;
    struct bytes v[3 + FOLLOW_LOCKS];
};

/* Returns the i-th lock name, which is a constant. */
struct bytes follow_lock(uint32_t i);
/* Converts SYNOD FOLLOW ADVANCE or NOTE to its internal command. `step` borrows the arguments.
 * Returns NULL after writing an error if they are invalid or name another action. */
const struct command *follow_step_parse(const struct cmd_args *a, struct follow_step *step,
                                        struct reply *out);
/* The reverse of follow_step_parse, which rewrites `a`. */
const struct command *follow_step_undo(const struct command *c, struct cmd_args *a);
/* Records that all groups have the epoch. The view must have slot 0. */
void follow_put_settled(struct view *v, uint32_t epoch);
/* Implements SYNOD FOLLOW-ADVANCE. */
void follow_advance(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
