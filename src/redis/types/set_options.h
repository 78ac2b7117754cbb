/* The options that commands on strings share: conditions, times to live, bounds. */
#ifndef SYNOD_REDIS_TYPES_SET_OPTIONS_H
#define SYNOD_REDIS_TYPES_SET_OPTIONS_H

#include "redis/encoding/object.h"

enum set_option {
    SET_NX = 1 << 0,
    SET_XX = 1 << 1,
    SET_IFEQ = 1 << 2,
    SET_IFNE = 1 << 3,
    SET_IFDEQ = 1 << 4, /* of the value's digest (DIGEST) */
    SET_IFDNE = 1 << 5,
    SET_GET = 1 << 6,
    SET_KEEPTTL = 1 << 7,
    SET_PERSIST = 1 << 8,
    SET_EX = 1 << 9,
    SET_PX = 1 << 10,
    SET_EXAT = 1 << 11,
    SET_PXAT = 1 << 12,
    SET_ENX = 1 << 13, /* the time to live only where there is none */
    SET_BYINT = 1 << 14,
    SET_BYFLOAT = 1 << 15,
    SET_LBOUND = 1 << 16,
    SET_UBOUND = 1 << 17,
    SET_SATURATE = 1 << 18,
    SET_NO_REPEATS = 1 << 19, /* no option of the command's own: none may stand twice */
};
#define SET_TIMES      (SET_EX | SET_PX | SET_EXAT | SET_PXAT)
#define SET_COMPARES   (SET_IFEQ | SET_IFNE | SET_IFDEQ | SET_IFDNE)
#define SET_CONDITIONS (SET_NX | SET_XX | SET_COMPARES)

struct set_options {
    uint32_t given;       /* enum set_option */
    struct bytes time;    /* of EX, PX, EXAT or PXAT */
    struct bytes compare; /* of IFEQ or IFNE */
    uint64_t digest;      /* of IFDEQ or IFDNE */
    struct bytes by, lower, upper;
};

/* The arguments from `from` on, which may be of the `allowed` ones. False: the error is written. */
bool set_options_parse(const struct cmd_args *a, uint32_t from, uint32_t allowed,
                       struct set_options *o, struct reply *out);
/* The time that was given as milliseconds since 1970; false: the error, which names the command, is
 * written. */
bool set_options_expiry(const struct view *v, const struct set_options *o, const char *command,
                        int64_t *ms, struct reply *out);
/* Do the conditions hold for the key? It is a string or absent if it is compared. False: the view
 * missed. */
bool set_options_check(struct view *v, const struct object *o, const struct set_options *opt,
                       bool *satisfied);

#endif
