/* Generates the general workload's commands for a run with search: writes of
 * documents whose fields the indexes declare, changes of the indexes, and searches. */
#ifndef SYNOD_EXT_SEARCH_TESTS_SIM_DOCUMENTS_H
#define SYNOD_EXT_SEARCH_TESTS_SIM_DOCUMENTS_H

#include "sim/checkers/serial_history.h"

/* Appends a command to the request, or a script that calls it. */
void documents_add_command(struct prng *random, struct serial_request *r);

#endif
