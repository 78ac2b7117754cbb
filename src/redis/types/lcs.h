/* Implements LCS key1 key2 [LEN] [IDX] [MINMATCHLEN len] [WITHMATCHLEN], the longest common
 * subsequence of two strings. Its command table row is in strings.c. */
#ifndef SYNOD_REDIS_TYPES_LCS_H
#define SYNOD_REDIS_TYPES_LCS_H

#include "redis/command/command.h"

void lcs_command(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
