/* A naive model of the database at a restore point. It applies the entries that the simulator saw
 * (commit_log.h) to a sorted array of rows, from the beginning of the run. It uses neither the
 * archive nor the code that replays it, and it knows from the whole log which transactions had
 * prepared everywhere at the point. */
#ifndef SYNOD_SIM_CHECKERS_CUT_MODEL_H
#define SYNOD_SIM_CHECKERS_CUT_MODEL_H

#include "sim/checkers/commit_log.h"
#include "store/engine.h"

/* Returns true if `restored` has exactly the rows of the cut at the end of the millisecond
 * `point_ms`. Otherwise describes the first difference in `why`. The objects that transactions in
 * doubt create may have any unused ids. */
bool cut_model_matches(const struct commit_log *log, int64_t point_ms, struct engine *restored,
                       char *why, size_t why_size);

/* Returns true for a row that a standby shares with its primary, unless it is an element of a
 * hidden object. */
bool cut_model_is_data(struct bytes key);
/* Like cut_model_matches, for those rows only. `rows` has them as PUT effects, in ascending order.
 */
bool cut_model_matches_data(const struct commit_log *log, int64_t point_ms, struct bytes rows,
                            char *why, size_t why_size);
/* Appends those rows of a cut in that form. Objects of transactions in doubt keep temporary ids. */
void cut_model_put_data(const struct commit_log *log, int64_t point_ms, struct buf *rows);

#endif
