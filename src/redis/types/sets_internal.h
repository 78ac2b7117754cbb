/* Private to the two files of the set commands. */
#ifndef SYNOD_REDIS_TYPES_SETS_INTERNAL_H
#define SYNOD_REDIS_TYPES_SETS_INTERNAL_H

#include "redis/command/command.h"
#include "redis/encoding/compact.h"

static inline bool set_get(struct view *v, struct bytes key, struct collection *c,
                           struct reply *out)
{
    return collection_get(v, key, OBJECT_SET, c, out);
}

#define STEP_MAX 8 /* over fewer entries, stepping is cheaper than a new search */

/* ---- sets.c ---- */

void set_reply_list(const struct compact_list *l, struct reply *out);

/* ---- set_algebra.c ---- */

void sets_sinter(struct view *v, const struct cmd_args *a, struct reply *out);
void sets_sunion(struct view *v, const struct cmd_args *a, struct reply *out);
void sets_sdiff(struct view *v, const struct cmd_args *a, struct reply *out);
void sets_sinterstore(struct view *v, const struct cmd_args *a, struct reply *out);
void sets_sunionstore(struct view *v, const struct cmd_args *a, struct reply *out);
void sets_sdiffstore(struct view *v, const struct cmd_args *a, struct reply *out);
void sets_sintercard(struct view *v, const struct cmd_args *a, struct reply *out);
void sets_sunioncard(struct view *v, const struct cmd_args *a, struct reply *out);
void sets_sdiffcard(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
