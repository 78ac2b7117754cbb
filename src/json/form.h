/* Details of the binary form (json.h) and of numbers as text. Private to src/json. The functions
 * have no state. */
#ifndef SYNOD_JSON_FORM_H
#define SYNOD_JSON_FORM_H

#include "json/json.h"

#define TAG_UNSIGNED    0x10
#define TAG_WIDTH_SHIFT 4
#define TAG_UNIFORM     0x40

/* Sets *out to the double nearest to digits * 10^exponent. Returns false if the exponent is too far
 * from 0 for this method, which is several times faster than strtod. */
bool number_from_decimal(uint64_t digits, int64_t exponent, double *out);

/* Writes the shortest text that parses back to the finite `v`, in the layout of RedisJSON: 100.0,
 * 0.00001, 1e-6, 1e16. Returns its length, and adds the estimated CPU time to *ns. */
#define NUMBER_TEXT_MAX 32
size_t number_format(char text[NUMBER_TEXT_MAX], double v, uint64_t *ns);

#endif
