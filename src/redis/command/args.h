/* Parsers for arguments that commands of several data types share. A parser that returns false has
 * written an error reply to `out`. */
#ifndef SYNOD_REDIS_COMMAND_ARGS_H
#define SYNOD_REDIS_COMMAND_ARGS_H

#include "redis/command/command.h"

/* A range of indexes as in LRANGE. Both `start` and `stop` are inclusive, and a negative index
 * counts from the end. */
struct args_range {
    int64_t start, stop;
    uint64_t from, count; /* set by args_clamp_range: the part of the range that exists */
};
bool args_parse_range(const struct bytes start_stop[2], struct args_range *r, struct reply *out);
/* Sets r->from and r->count to the part of the range that lies inside a collection of `size`
 * items. */
void args_clamp_range(struct args_range *r, uint64_t size);

/* Limits for SRANDMEMBER and similar commands. A positive count selects distinct items. A negative
 * count allows repeats, so the client controls the length of the reply; therefore both the count
 * and the bytes of the reply are limited. */
#define ARGS_RANDOM_MAX   (1 << 20)
#define ARGS_RANDOM_BYTES (64u << 20)
#define TEXT_RANDOM_BYTES "the reply would be longer than the limit of 64 MiB; request fewer items"
/* Parses the count of SRANDMEMBER and similar commands. Returns false after writing an error. */
bool args_parse_random(struct bytes text, int64_t *count, struct reply *out);

/* Checks the timeout of a blocking command, given in seconds. Returns false after writing an
 * error. */
bool args_check_timeout(struct bytes seconds, struct reply *out);

/* The parsed arguments of LMPOP, ZMPOP and their blocking forms: numkeys key [key ...]
 * <FIRST|SECOND> [COUNT count]. */
struct args_mpop {
    const struct bytes *keys;
    uint32_t key_count;
    /* The second direction was given: RIGHT instead of LEFT, or MAX instead of MIN. */
    bool second;
    uint64_t count;
};
/* Parses the arguments of LMPOP, ZMPOP or their blocking forms, starting with numkeys at index
 * `at`. `keywords` holds the two directions in lower case, such as "left" and "right". If `at` is
 * above 1, argument 1 is checked as a timeout. Returns false after writing an error. */
bool args_parse_mpop(const struct cmd_args *a, uint32_t at, const char *const keywords[2],
                     struct args_mpop *m, struct reply *out);

#endif
