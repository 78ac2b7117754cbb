/* An ordered list of named and typed values, in which modules report their statistics. The text of
 * INFO, the metrics and the findings of `synod doctor` are all computed from such a list.
 *
 * A zeroed struct is an empty list. The functions copy names and texts. Threading: plain data. */
#ifndef SYNOD_BASE_FIELDS_H
#define SYNOD_BASE_FIELDS_H

#include "base/buf.h"

enum field_kind {
    FIELD_IS_HEADING, /* starts a section, and has no value */
    FIELD_IS_TEXT,
    FIELD_IS_SIGNED,
    FIELD_IS_UNSIGNED,
    FIELD_IS_MILLIONTHS, /* an unsigned number that is shown with six decimals */
    FIELD_IS_HUNDREDTHS, /* likewise with two decimals, and followed by the unit in `text` */
    FIELD_IS_SIZE,       /* bytes, which are shown like "1.50K", as in Redis */
    FIELD_IS_RECORD,     /* `text` has encoded fields, which are shown like "keys=3,expires=0" */
};

/* One element of a list. It is valid until the list next changes. */
struct field {
    enum field_kind kind;
    struct bytes name;
    uint64_t number; /* 0 for a text */
    struct bytes text;
};

struct fields {
    struct buf encoded; /* only for this program */
};

static inline void fields_deinit(struct fields *f)
{
    buf_deinit(&f->encoded);
}
#define SCOPED_FIELDS __attribute__((cleanup(fields_deinit))) struct fields

struct field_name {
    char text[128];
};
/* Formats a name that has a variable part, such as "db3". */
struct field_name field_name(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* Each of these appends one field. */
void fields_add(struct fields *f, const struct field *field);
void fields_heading(struct fields *f, const char *name);
void fields_i64(struct fields *f, const char *name, int64_t value);
void fields_u64(struct fields *f, const char *name, uint64_t value);
void fields_millionths(struct fields *f, const char *name, uint64_t value);
void fields_hundredths(struct fields *f, const char *name, double value, const char *unit);
void fields_size(struct fields *f, const char *name, uint64_t bytes);
void fields_record(struct fields *f, const char *name, const struct fields *members);
void fields_bytes(struct fields *f, const char *name, struct bytes text);
void fields_text(struct fields *f, const char *name, const char *text);
void fields_printf(struct fields *f, const char *name, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Reads the next field from a reader of `encoded`. Returns false at the end. */
bool fields_next(struct reader *encoded, struct field *out);
/* Finds the first field with this name that is not a heading. */
bool fields_find(const struct fields *f, const char *name, struct field *out);
/* Returns the value of an integer field, or 0 if it is absent or above INT64_MAX. */
int64_t fields_integer(const struct fields *f, const char *name);

/* Appends a field's value as text. */
void field_put_value(const struct field *field, struct buf *out);
/* Appends the list in the format of INFO: "# Heading" and "name:value" lines. */
void fields_put_text(const struct fields *f, struct buf *out);

#endif
