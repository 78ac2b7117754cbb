/* Derives the rows of search indexes from scratch, and compares those of the replicas with them. */
#ifndef SYNOD_EXT_SEARCH_TESTS_SIM_INDEX_ROWS_H
#define SYNOD_EXT_SEARCH_TESTS_SIM_INDEX_ROWS_H

#include "shard/view.h"
#include "sim/members.h"

/* Indexes the general workload's keys in the view's slots, for each index in its catalog. Writes
 * the rows under the index's id plus `id_offset`, which must have no rows yet. */
void index_rows_derive(struct view *v, uint32_t id_offset);

/* A sim_condition. Returns true if every replica has the same catalog without dropped indexes, has
 * finished its backfills, and has no rows of other indexes. Fails the run with SIM_DIVERGED if the
 * rows or counts of a finished index differ from those that follow from its documents. */
bool index_rows_are_final(struct sim *s, char *missing, size_t size);

#endif
