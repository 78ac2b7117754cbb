/* Stores the scripts of SCRIPT LOAD in group 0 (script.h). The first SCRIPT_ROWS_MAX bytes stay
 * until SCRIPT FLUSH. Later scripts are *evictable*, and have as many bytes again. They join their
 * user's queue, and the user with the most bytes loses its oldest script first. A program that
 * generates scripts thus evicts its own. These rows describe the queues:
 *
 *   'u' user:4               bytes:8, and the numbers [first:8, end:8) that may be in the queue
 *   'q' user:4 number:8      sha:40, bytes:8; the number is big-endian
 *   'r' sha:40               user:4, number:8
 *
 * The functions have no state. They return false after a cache miss. */
#ifndef SYNOD_REDIS_COMMAND_SCRIPT_STORE_H
#define SYNOD_REDIS_COMMAND_SCRIPT_STORE_H

#include "redis/command/script.h"

/* Stores a script of at most SCRIPT_CODE_MAX bytes, or moves it to the end of its queue. */
bool script_store_add(struct view *v, struct bytes sha, struct bytes body);
bool script_store_clear(struct view *v);

#endif
