/* Effects that were made elsewhere: by the coordinator of a transaction, or on another thread
 * (node/router/offload.c), while their keys were locked. Who makes them cannot know which ids its
 * new objects get: it counts them from MADE_OBJIDS on, and here they become the group's own. */
#ifndef SYNOD_REDIS_INTERNAL_WRITE_SET_H
#define SYNOD_REDIS_INTERNAL_WRITE_SET_H

#include "base/map.h"
#include "shard/view.h"

#define WRITE_SET_TEMP_ID_MIN (1ull << 63)

/* Are they nothing but puts, deletes, trash and counts? */
bool write_set_valid(struct bytes effects);
/* Does them in this view, but for what v->taken has. Unless all is of database 0 they begin with a
 * count for each database that they write to; the view is left in one of these. False: it missed.
 */
bool write_set_apply(struct view *v, struct bytes effects);
/* Returns true if made_take would need a new object id for these effects. */
bool write_set_needs_objids(struct bytes effects);

/* Nobody sees the rows of a new object before its key names it. So they are written ahead of the
 * other effects, some at a time, as the pieces of a long string are
 * (redis/encoding/string_value.h), and go by themselves if the rest never comes. {0}: nothing is
 * written yet. */
struct write_set_staging {
    size_t at;          /* so many bytes of the effects were looked at */
    struct map ids;     /* of the objects that are written ahead: as made -> the group's */
    struct buf markers; /* blobs: those that say that they are nobody's */
};

/* Writes the next `most` bytes of them, or so. If the evaluation fails, `a` is of no more use. */
void write_set_stage(struct view *v, struct write_set_staging *a, struct bytes effects,
                     size_t bytes_max);
void write_set_staging_deinit(struct write_set_staging *a);

#endif
