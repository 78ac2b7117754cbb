/* The table through which an extension takes part in the simulator (docs/internals/extensions.md).
 * Each table adds an optional feature of a run, and a mode whose runs all have it (SIM_EXTENSION).
 *
 * The first three fields are required. Unless noted, a hook is called only in the runs that have
 * the feature. The general workload (workloads/general.h) calls those of the workload and model. */
#ifndef SYNOD_SIM_EXTENSION_H
#define SYNOD_SIM_EXTENSION_H

#include "base/extension.h"
#include "sim/run.h"

struct serial_request; /* checkers/serial_history.h */
struct view;

struct sim_extension {
    const char *name;      /* of the feature and the mode */
    const char *mode_help; /* completes "like general, with short runs that all have" */
    uint32_t one_in;       /* the feature occurs in one of this many runs */
    /* The core's feature before which it is drawn, which changes the meaning of all seeds. With 0,
     * it is drawn last. */
    enum sim_feature drawn_before;
    const char *const *counters; /* the names of its coverage counters, followed by NULL */

    /* Draws the nodes' settings from s->random. */
    void (*configure)(struct sim *s, struct node_config *c);

    /* Clients of its own. They must begin no request after workload_stop. */
    void *(*workload_new)(struct sim *s);
    void (*workload_stop)(void *workload);
    void (*workload_free)(void *workload);

    /* Appends a command to a request of the general workload, whose replies are compared with the
     * sequential model. The step may get a checker of its own. The workload then uses database 0,
     * and takes most commands from this hook. A run has at most one extension with it. */
    void (*add_command)(struct prng *random, struct serial_request *r);
    /* Writes the derived rows of the model's keys to the view, for the pages of a scatter command
     * (redis/index/scatter.h). It is called in any run that needs such a page. */
    void (*derive_rows)(struct view *v);

    /* Must become true once the faults have ended and the general workload is idle. */
    sim_condition *is_final;
};
EXTENSION_LIST(sim_extensions, struct sim_extension);

/* Returns true if the run has the extension's feature. */
bool sim_has_extension(const struct sim *s, const struct sim_extension *x);
/* Returns the run's counters of the extension, in the order of their names. */
uint64_t *sim_extension_counters(struct sim *s, const struct sim_extension *x);
/* Returns the name of sim_cover.extension[index], or NULL after the last. */
const char *sim_extension_counter_name(size_t index);

#endif
