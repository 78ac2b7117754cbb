/* Finds, in constant space, the keys or clients that have the largest share of something, such as
 * commands or computing time, and names a client for each.
 *
 * The table uses the weighted form of Misra and Gries ("Finding repeated elements", 1982). It keeps
 * every subject with more than 1/17 of the total, and never overestimates a weight. The clients of
 * a subject vote as in Boyer and Moore ("MJRTY", 1991). The client with a majority of the weight
 * wins, and otherwise one of the recent ones.
 *
 * A zeroed struct is an empty table. Threading: event loop only. */
#ifndef SYNOD_EXT_INCIDENTS_SUSPECTS_H
#define SYNOD_EXT_INCIDENTS_SUSPECTS_H

#include "ext/incidents/incidents.h"

#define SUSPECTS_MAX 16

struct suspect {
    uint64_t subject, weight; /* another subject may take the entry while its weight is 0 */
    uint64_t winner, votes;
    uint32_t streak; /* for the caller; 0 for a new subject */
    /* The winner, and its command when it took the lead. */
    struct incident_client client;
    const struct command *command;
    struct incident_key key; /* with the client's database, also if the key is empty */
};

struct suspects {
    struct suspect suspect[SUSPECTS_MAX];
};

#define SUSPECT_FOR_EACH(t, s)                                                                     \
    for (struct suspect *s = (t)->suspect; s < (t)->suspect + SUSPECTS_MAX; s++)

/* Returns a hash of the client's user, host and library. */
uint64_t suspects_source(const struct client *c);
/* Returns a hash of those and of the client's name. The connections of a pool share it. */
uint64_t suspects_application(const struct client *c);

/* Adds a positive `weight` to a subject, which is any hash. `cmd` may be NULL and `key` empty. */
void suspects_add(struct suspects *t, uint64_t subject, uint64_t weight, const struct client *c,
                  const struct command *cmd, struct bytes key);
/* Divides all weights by 2 to the power of `halvings`, which is below 64. */
void suspects_decay(struct suspects *t, unsigned halvings);
/* Returns evidence with the suspect's client, key and weight. */
struct incident_evidence suspects_evidence(const struct suspect *s, enum incident_kind kind,
                                           enum incident_level level);

#endif
