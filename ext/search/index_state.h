/* Reads the counts of an index, or some of its keys, from all groups, for the commands of manage.h.
 * Functions return false after a cache miss or a refusal. One thread uses a state at a time. */
#ifndef SYNOD_EXT_SEARCH_INDEX_STATE_H
#define SYNOD_EXT_SEARCH_INDEX_STATE_H

#include "ext/search/catalog_access.h"
#include "ext/search/rows.h"

/* The numbers are sent between nodes. */
enum state_request {
    STATE_COUNTS,   /* `blobs` gets the key and the cause of one failure */
    STATE_KEYS,     /* `blobs` gets the keys of some documents */
    STATE_PROGRESS, /* only counts.slots_pending is exact */
};

/* {0} is ready for index_state_open. */
struct index_state {
    struct catalog_entry entry; /* its bytes must not be used */
    struct schema *schema;
    struct doc_set changed; /* by the running transaction; STATE_COUNTS leaves them out */
    struct index_counts counts;
    bool is_new; /* the running transaction has created the index, so it must not wait for it */
    struct buf blobs; /* up to about 200 KiB */
};
void index_state_deinit(struct view *v, struct index_state *s);

/* Finds the index that the command `a` names first. Also returns false after an error reply, which
 * is `unknown` if there is no such index. */
bool index_state_open(struct view *v, const struct cmd_args *a, const char *unknown,
                      enum catalog_access access, struct index_state *s, struct reply *out);
/* Sets s->counts and s->blobs. Unless `locks` is set, the groups answer at different times, and
 * only s->entry.id is needed. */
bool index_state_read(struct view *v, struct index_state *s, enum state_request kind, bool locks);

#endif
