/* The error codes that a node always counts by name. A script can reply with any other code, so
 * those get only the space that is left in INFO errorstats, and the history has no names for them.
 * Threading: constant. */
#ifndef SYNOD_NODE_FRONTEND_ERROR_CODES_H
#define SYNOD_NODE_FRONTEND_ERROR_CODES_H

#define ERROR_CODES 31

/* The first entry, "other", stands for all codes that are not listed. The history file stores the
 * positions, so add new codes at the end. */
extern const char *const error_codes[ERROR_CODES];

/* Returns the position of `name` in error_codes, or 0 if it is not listed. */
int error_code_index(const char *name);

#endif
