/* Parses and formats numbers with units, such as "2gb" and "250ms", for options and settings.
 *
 * Sizes use b, kb, mb, gb and tb, which are powers of 1024; k, ki or kib, and so on, mean the
 * same. Durations use ms, s, m (or min), h and d. Case is ignored, but a duration in M is refused,
 * because systemd means months by it. The functions are pure. */
#ifndef SYNOD_BASE_QUANTITY_H
#define SYNOD_BASE_QUANTITY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* The unit in which a value is stored. A size without a suffix is taken to be in this unit. A
 * duration other than 0 needs a suffix. */
enum quantity_unit {
    QUANTITY_COUNT, /* A plain integer, which accepts no suffix. */
    QUANTITY_BYTES,
    QUANTITY_MIB,
    QUANTITY_MILLISECONDS,
    QUANTITY_SECONDS,
    /* Durations that may well be months, such as a retention. They refuse m too, because backup
     * tools mean months by it. */
    QUANTITY_LONG_MILLISECONDS,
    QUANTITY_LONG_SECONDS,
};

#define QUANTITY_TEXT_SIZE  32
#define QUANTITY_ERROR_SIZE 96

/* Converts `text` to a whole number of `unit`, at most INT64_MAX. A decimal fraction such as
 * "1.5gb" is accepted if the result is whole. On failure, returns false, leaves *out unchanged and
 * writes the reason to `error`. */
bool quantity_parse(const char *text, enum quantity_unit unit, uint64_t *out,
                    char error[QUANTITY_ERROR_SIZE]);

/* Formats `value` with the largest suffix that represents it exactly, and returns `out`. */
const char *quantity_format(uint64_t value, enum quantity_unit unit, char out[QUANTITY_TEXT_SIZE]);

/* Returns the unit of a size without a suffix, such as "MiB". Returns NULL for other quantities. */
const char *quantity_bare_unit(enum quantity_unit unit);

/* Round a size or a duration for a report, as in "1.5 GB" and "20m". Both return `out`. */
const char *quantity_size_text(int64_t bytes, char out[16]);
const char *quantity_time_text(int64_t seconds, char out[24]);

#endif
