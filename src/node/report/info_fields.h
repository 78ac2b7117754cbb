/* The catalog of INFO fields and Prometheus metrics: names, types, units and descriptions.
 * INFO takes the order of its sections from this table, /metrics its names and HELP lines,
 * and docs/reference/metrics.md is generated from it.
 *
 * Every field that INFO prints and every metric needs a row; tests/real/users.py checks that. The
 * table is constant, so any thread may read it. */
#ifndef SYNOD_NODE_REPORT_INFO_FIELDS_H
#define SYNOD_NODE_REPORT_INFO_FIELDS_H

#include "base/bytes.h"
#include "base/extension.h"

enum info_type {
    INFO_END,     /* the row that ends the table */
    INFO_SECTION, /* a heading; the rows up to the next heading belong to its section */
    INFO_TEXT,    /* a string, an identifier or a list of name=value pairs */
    INFO_COUNTER,
    INFO_GAUGE,
    INFO_HISTOGRAM
};

enum info_unit { INFO_NO_UNIT, INFO_BYTES, INFO_SECONDS, INFO_MS, INFO_US, INFO_PPM };

struct info_field {
    /* The field's name in INFO output, in which <...> stands for a variable part. NULL if the value
     * appears only as a Prometheus metric. */
    const char *name;
    enum info_type type;
    enum info_unit unit; /* of the value in INFO */
    /* The help text of the INFO field and its metric. The text must not name the unit, because the
     * Prometheus metric converts the value to seconds or to a ratio. */
    const char *description;
    const char *metric; /* name in /metrics, or NULL */
    const char *labels; /* of the metric, separated by commas; NULL: none */
    bool adds_up;       /* INFO shows the sum of this gauge over the lanes of a host */
};
extern const struct info_field info_fields[]; /* the rows of the core */

/* The rows of a feature or an extension: whole sections, or further rows for a section. */
struct info_rows {
    const char *before;           /* the name of the heading or field that follows them */
    const struct info_field *row; /* ends with {0} */
};
EXTENSION_LIST(info_rows, struct info_rows);

/* Returns the rows of the core, the features and the extensions in their order, and then NULL. */
const struct info_field *const *info_catalog(void);
/* Iterates the new variable `f` over the whole catalog. */
#define INFO_FIELD_FOR_EACH(f)                                                                     \
    for (const struct info_field *const *f##_at = info_catalog(), *f; (f = *f##_at); f##_at++)

/* Returns the row of an INFO field, or NULL. A name with a variable part does not match. */
const struct info_field *info_field_named(struct bytes name);

struct info_unit_names {
    const char *in_info, *in_metric; /* empty for a plain number */
    /* an exponent suffix, appended to a number from INFO to convert it to the metric's unit */
    const char *exponent;
};
extern const struct info_unit_names info_units[]; /* indexed by enum info_unit */
extern const char *const info_type_names[];       /* indexed by enum info_type, from INFO_TEXT on */

struct buf;
/* Appends the HELP and TYPE lines of the row's metric. */
void info_put_metric_head(const struct info_field *f, struct buf *out);

#endif
