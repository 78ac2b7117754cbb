/* Parses and evaluates the options shared by string commands such as SET, GETEX and INCREX:
 * conditions, expiry times and bounds. */
#ifndef SYNOD_REDIS_TYPES_SET_OPTIONS_H
#define SYNOD_REDIS_TYPES_SET_OPTIONS_H

#include "redis/encoding/object.h"

enum set_option {
    SET_NX = 1 << 0,
    SET_XX = 1 << 1,
    SET_IFEQ = 1 << 2,
    SET_IFNE = 1 << 3,
    SET_IFDEQ = 1 << 4, /* compares the value's hash, as returned by DIGEST */
    SET_IFDNE = 1 << 5,
    SET_GET = 1 << 6,
    SET_KEEPTTL = 1 << 7,
    SET_PERSIST = 1 << 8,
    SET_EX = 1 << 9,
    SET_PX = 1 << 10,
    SET_EXAT = 1 << 11,
    SET_PXAT = 1 << 12,
    SET_ENX = 1 << 13, /* sets the expiry only if the key has none */
    SET_BYINT = 1 << 14,
    SET_BYFLOAT = 1 << 15,
    SET_LBOUND = 1 << 16,
    SET_UBOUND = 1 << 17,
    SET_SATURATE = 1 << 18,
    /* Not an option that clients send. A command adds this flag to its mask of allowed options to
     * make a repeated option a syntax error. */
    SET_NO_REPEATS = 1 << 19,
};
#define SET_TIMES      (SET_EX | SET_PX | SET_EXAT | SET_PXAT)
#define SET_COMPARES   (SET_IFEQ | SET_IFNE | SET_IFDEQ | SET_IFDNE)
#define SET_CONDITIONS (SET_NX | SET_XX | SET_COMPARES)

struct set_options {
    uint32_t given;       /* mask of enum set_option */
    struct bytes time;    /* argument of EX, PX, EXAT or PXAT */
    struct bytes compare; /* argument of IFEQ or IFNE */
    uint64_t digest;      /* argument of IFDEQ or IFDNE */
    struct bytes by, lower, upper;
};

/* Parses the options of SET or a similar command (NX, EX and so on), from argument `from` to the
 * end. `allowed` is the mask of options that the command accepts. Returns false after an error
 * reply. */
bool set_options_parse(const struct cmd_args *a, uint32_t from, uint32_t allowed,
                       struct set_options *o, struct reply *out);
/* Converts the EX, PX, EXAT or PXAT option to Unix milliseconds. If the time is invalid, writes an
 * error reply that names `command` and returns false. */
bool set_options_expiry(const struct view *v, const struct set_options *o, const char *command,
                        int64_t *ms, struct reply *out);
/* Call it when the result `ms` of set_options_expiry is stored for `key` (view_note_end). */
void set_options_note_end(const struct view *v, const struct set_options *o, struct bytes key,
                          int64_t ms);
/* Sets *satisfied to whether the key `o` meets the condition of a SET-like command (NX, XX, IFEQ
 * and so on). For an IF* comparison the key must be a string or absent. Returns false if data must
 * first be loaded from disk. */
bool set_options_check(struct view *v, const struct object *o, const struct set_options *opt,
                       bool *satisfied);

#endif
