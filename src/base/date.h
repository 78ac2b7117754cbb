/* Formats points in time. Threading: any thread. */
#ifndef SYNOD_BASE_DATE_H
#define SYNOD_BASE_DATE_H

#include <stddef.h>
#include <stdint.h>

constexpr size_t DATE_SIZE = 48;

enum date_style : uint8_t {
    DATE_EXACT, /* 2027-01-08T09:30:00.250Z, which `synod restore --to` accepts */
    DATE_UTC,   /* 2027-01-08 09:30:00 */
    DATE_LOCAL, /* the same in this machine's time zone */
};

/* Formats a Unix time in milliseconds, and returns `out`. */
const char *date_format(int64_t ms, enum date_style style, char out[static DATE_SIZE]);

#endif
