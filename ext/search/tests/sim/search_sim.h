/* Search in the simulator (sim/extension.h): the feature and the mode `search`. */
#ifndef SYNOD_EXT_SEARCH_TESTS_SIM_SEARCH_SIM_H
#define SYNOD_EXT_SEARCH_TESTS_SIM_SEARCH_SIM_H

#include "sim/checkers/serial_history.h"
#include "sim/extension.h"

/* The counters of the searches that the checkers have confirmed. */
enum search_counter {
    SEARCH_CHECKED,
    SEARCH_MATCHES,
    SEARCH_NEIGHBOURS,
    SEARCH_OWN_WRITES,
    SEARCH_INEXACT,
    SEARCH_SCATTERED,
    SEARCH_ALLOWED,
    SEARCH_DENIED,
    SEARCH_ROWS_COMPARED,
    SEARCH_ALTERED,
    SEARCH_BY_ALIAS,
    SEARCH_HYBRID,
    SEARCH_COUNTERS
};
uint64_t *search_counters(struct sim *s);

/* Rule M11 of serial_history.h. The step's `note` is a struct scan_query. */
serial_checker search_check_step;

/* The hooks of the workload in guest.c. */
void *guest_new(struct sim *s);
void guest_stop(void *guest);
void guest_free(void *guest);

#endif
