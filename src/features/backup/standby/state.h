/* The replicated state of a standby, and the commands that change it
 * (src/features/backup/standby/README.md).
 *
 * The applier (features/backup/standby/applier.h) changes data and state in *steps*. A step is one
 * transaction, and commits only if the state still has the stamp that its sender has read. Other
 * modules only record a *request* in the state, which the applier then carries out.
 *
 * Group 0 stores these rows under the prefix 0:2 KEYS_FOLLOW. Numbers in keys are big-endian.
 *
 *   'B' part:4            effects of an oversized batch that have yet to be applied
 *   'M' type:1            the primary's users or parameters (ring/ring.h), until they are adopted
 *   'S'                   the state
 *   'T' key:19 chunk:2    a transaction row of the primary
 * (features/backup/standby/standby_batch.h)
 *
 * Internal subcommands of SYNOD. `lock` is follow_lock(0), and numbers are decimal. All but
 * the last three reply with the encoded state.
 *
 *   STANDBY-STATE lock
 *   STANDBY-REQUEST lock PAUSE | FOLLOW archive point_ms source endpoint | END min_ms objid_max
 *   STANDBY-STEP[-FREE] lock stamp state effects now_ms
 *       Must run at a coordinator, with the follow epoch FOLLOW_STANDBY. Unless now_ms is empty,
 *       it locks all groups and sets their mode. If the new state has a higher next_part, it also
 *       applies and deletes the old state's next part.
 *   STANDBY-ADOPT lock
 *       Moves the 'M' rows into the cluster map.
 *   STANDBY-WIPE key epoch
 *       Deletes some of the primary's rows from the storage key `key` on, in that key's group. The
 *       group must be loading and have this follow epoch. Replies with the next key.
 *   STANDBY-COMPARE lock
 *       Runs like a step, but writes nothing. Replies 1 if all groups have the same steps, or 0.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_FEATURES_BACKUP_STANDBY_STATE_H
#define SYNOD_FEATURES_BACKUP_STANDBY_STATE_H

#include "redis/command/follow.h"

#define STANDBY_SOURCE_MAX   1024 /* bytes, with the NUL */
#define STANDBY_ENDPOINT_MAX 256

enum standby_row {
    STANDBY_ROW_PART = 'B',
    STANDBY_ROW_MAP = 'M',
    STANDBY_ROW_STATE = FOLLOW_ROW_STANDBY,
    STANDBY_ROW_TXN = 'T',
};
#define STANDBY_ROW_HEAD 4 /* bytes of a key up to and including its enum standby_row */

/* The numbers are stored. */
enum standby_phase {
    STANDBY_NONE, /* an ordinary cluster, also after a promotion */
    STANDBY_FOLLOWING,
    STANDBY_ENDING, /* no more log is applied; the next phase is STANDBY_NONE */
    STANDBY_PAUSING,
    STANDBY_PAUSED, /* the cluster rejects writes, has no prepared one, and follows nothing */
};

/* Times are Unix ms. {0} is the state of a cluster that has never been a standby. */
struct standby_state {
    uint8_t phase;       /* enum standby_phase */
    bool loading;        /* the data is not at point_ms yet, and reads get LOADING */
    bool reloading;      /* the data is being replaced, and must never be promoted */
    bool had_lost_steps; /* in STANDBY_ENDING: the groups' catalogs of indexes may differ */
    /* The archive that is followed, or that was followed last, and the applied restore point. */
    uint64_t archive;
    char source[STANDBY_SOURCE_MAX], endpoint[STANDBY_ENDPOINT_MAX];
    int64_t point_ms;
    /* point_ms, or the standby's clock at that step if that was earlier. The lag is measured from
     * this time, so that it also grows after the primary's clocks were ahead. It is at most the
     * primary's own fresh_ms, if that is a standby too. */
    int64_t fresh_ms;
    bool end_requested; /* following ends once point_ms has reached end_ms */
    int64_t end_ms;
    /* Set on entering STANDBY_PAUSED or STANDBY_NONE: a restore point of this cluster's own archive
     * that has all writes so far and none of the later ones. */
    int64_t own_ms;
    uint64_t objid_max; /* at least every object id of this cluster and of its primary */

    /* The remaining fields are private to the applier. */
    uint64_t stamp;               /* differs after every change */
    uint64_t index;               /* no earlier index has log after point_ms; 0 if unknown */
    uint64_t reserved_next;       /* the next unused id from STANDBY_OBJID_MIN on, or 0 */
    int64_t fresh_ms_max;         /* standby_state_fresh_ms of the primary */
    uint32_t next_part, part_end; /* the 'B' rows that exist */
};

/* Returns true if some groups have lost steps that others have. The data then matches no restore
 * point, and is not readable. */
static inline bool standby_has_lost_steps(const struct standby_state *s)
{
    return s->phase == STANDBY_FOLLOWING && !s->point_ms;
}

void standby_state_encode(const struct standby_state *s, struct buf *out);
/* Empty bytes decode as {0}. Returns false if the input is malformed. */
bool standby_state_decode(struct bytes in, struct standby_state *s);
/* Reads the state in a view that has slot 0. Returns false after a cache miss or an error reply. */
bool standby_state_read(struct view *v, struct standby_state *s, struct reply *out);
/* Returns the time as of which a cluster that rejects writes has all writes, or 0 for a primary. */
int64_t standby_state_fresh_ms(const struct standby_state *s);

/* Replaces `out` with the start of a row's key. */
void standby_row_key(struct buf *out, enum standby_row row);
void standby_part_key(struct buf *out, uint32_t part);
/* Returns the enum standby_row of a storage key, and another value for any other key. */
uint8_t standby_row_of(struct bytes key);

/* Repeating a request is harmless. */
struct standby_request {
    enum standby_action {
        /* Rejects writes from now on, and sets own_ms and objid_max. */
        STANDBY_PAUSE,
        /* Makes a paused cluster follow an archive. Its data must equal the restore point `ms`. */
        STANDBY_FOLLOW,
        /* Makes the cluster an ordinary one, once it has applied the restore point `ms`. If the
         * primary will follow this cluster, objid_max must be that of the paused primary. */
        STANDBY_END,
    } action;
    int64_t ms;
    uint64_t archive, objid_max;
    struct bytes source, endpoint;
};
/* Records a request. The command must run at the leader of group 0, and have the key
 * follow_lock(0). Returns false, having written nothing, after a cache miss or an error reply. */
bool standby_request_apply(struct view *v, const struct standby_request *r, struct reply *out);

/* Implements SYNOD STANDBY-REQUEST. */
void standby_request(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
