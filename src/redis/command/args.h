/* Arguments that commands of several types share. */
#ifndef SYNOD_REDIS_COMMAND_ARGS_H
#define SYNOD_REDIS_COMMAND_ARGS_H

#include "redis/command/command.h"

/* Places `start` and `stop`, which counts; from the end if they are negative. */
struct args_range {
    int64_t start, stop;
    uint64_t from, count; /* args_cut_range: what of it is there */
};
bool args_parse_range(const struct bytes start_stop[2], struct args_range *r, struct reply *out);
void args_clamp_range(struct args_range *r, uint64_t size);

/* How many random items: different ones, or -count that may repeat. Then the reply is as long as
 * the client says, so both have limits. False: answered. */
#define ARGS_RANDOM_MAX   (1 << 20)
#define ARGS_RANDOM_BYTES (64u << 20)
#define ERR_RANDOM_BYTES  "ERR the reply would be longer than the limit of 64 MiB"
bool args_parse_random(struct bytes text, int64_t *count, struct reply *out);

/* How long a command may wait, in seconds. False: answered. */
bool args_check_timeout(struct bytes seconds, struct reply *out);

/* numkeys key [key ...] <FIRST|SECOND> [COUNT count], from argument `at` on: LMPOP, ZMPOP; with
 * at > 1 argument 1 says how long to wait. False: answered. */
struct args_mpop {
    const struct bytes *keys;
    uint32_t key_count;
    bool second; /* of the two words, which are in lower case */
    uint64_t count;
};
bool args_parse_mpop(const struct cmd_args *a, uint32_t at, const char *const keywords[2],
                     struct args_mpop *m, struct reply *out);

#endif
