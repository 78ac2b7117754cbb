/* Checks the list of changed keys (redis/encoding/change.h) after each evaluation at a leader.
 *
 * K1. Every written element row belongs to a key in the list, or to a staged object.
 * K2. A leader fails an EXEC only if a watched key has changed or may have expired since the WATCH,
 *     or if the group's leader or slot range has changed (guarantee G3).
 *
 * The opposite of K2, that EXEC fails after a change, is rule M4 of serial_history.h. */
#ifndef SYNOD_SIM_CHECKERS_CHANGED_KEYS_H
#define SYNOD_SIM_CHECKERS_CHANGED_KEYS_H

#include "base/map.h"

struct sim;
struct node_evaluation;

/* {0} is the initial state. The keys of the maps are hashes. */
struct changed_keys {
    uintptr_t clock;
    struct map owners;    /* the set of objects, and of pairs of an object and its meta row */
    struct map staged;    /* the set of pairs of a term and an object that no key refers to yet */
    struct map issued;    /* from an entry of a WATCH reply to the time of its last issue */
    struct map changed;   /* from a term, alone or with a watched key, to its last change */
    struct map range_end; /* from a term to the end of its group's slot range */
    struct map expiry_ms; /* from a term and a key to the key's expiry time, if that is known */
};

void changed_keys_check(struct sim *s, struct changed_keys *k, const struct node_evaluation *e);
void changed_keys_deinit(struct changed_keys *k);

#endif
