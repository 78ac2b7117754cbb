/* Remedies for the Lua errors that the typical mistakes in a job cause. The module has no state. */
#ifndef SYNOD_FEATURES_JOBS_TASK_LUA_ADVICE_H
#define SYNOD_FEATURES_JOBS_TASK_LUA_ADVICE_H

#include <stdbool.h>

/* Returns a constant text with the likely remedy for the Lua error `message`, or "". `record_type`
 * is the enum record_type of the key if the error occurred in map, and otherwise RECORD_TYPES.
 * `has_values` is true if it occurred in combine or reduce. */
const char *lua_advice(const char *message, unsigned record_type, bool has_values);

#endif
