/* Prints JSON objects as the rows of a table. A column is as wide as its widest cell. Texts are
 * aligned to the left, and everything else to the right. A missing field is shown as "-". */
#ifndef SYNOD_CLI_TABLE_H
#define SYNOD_CLI_TABLE_H

#include <jansson.h>
#include <stdint.h>
#include <stdio.h>

enum column_kind : uint8_t {
    COLUMN_TEXT,
    COLUMN_NUMBER,   /* or a word in its place */
    COLUMN_SIZE,     /* bytes */
    COLUMN_DURATION, /* seconds */
};

struct column {
    const char *title, *field;
    enum column_kind kind;
    int width_min; /* keeps the layout steady while the numbers grow */
};

/* `columns` ends with an entry without a title. `rows` is an array of objects. */
void table_print(FILE *out, const struct column *columns, const json_t *rows);

#endif
