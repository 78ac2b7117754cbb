/* The record from which an interrupted replay continues (replay.md#continuing). It is a row of the
 * engine that receives the replay, so it is as durable as the rows, and encrypted like them.
 *
 * Threading: the functions block on the engine. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_REPLAY_PROGRESS_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_REPLAY_PROGRESS_H

#include "features/backup/archive/plan.h"
#include "store/engine.h"

/* {0} is the beginning. */
struct replay_progress {
    uint64_t full;    /* with which the plan starts */
    int64_t to_ms;    /* The engine has no later entry. */
    uint64_t steps;   /* of the plan that the engine has */
    uint64_t hash;    /* of the options and those steps, or of the finished replay's options */
    bool is_finished; /* The engine has all its rows. */
    struct buf state; /* whatever else the replay has in memory after those steps */
};

/* Returns false if the engine has no intact record. The caller frees p->state in any case. */
[[nodiscard]] bool replay_progress_read(struct engine *e, struct replay_progress *p);
/* Stores the record, or deletes it if `p` is NULL. Returns 0 or a negative errno. */
[[nodiscard]] int replay_progress_write(struct engine *e, const struct replay_progress *p);
/* Counts a step. */
void replay_progress_add(struct replay_progress *p, const struct plan_step *step);

#endif
