/* Parses Debian's package index, which is the demo's data set. The input is the output of
 * `apt-cache dumpavail`, or a file in that format.
 *
 * A record is a paragraph of "Name: value" lines. A line that starts with a space or tab continues
 * the previous value and is kept verbatim, including its newline. If a package has several records,
 * the last one is used. The module has no global state and no locking. */
#ifndef SYNOD_DEMO_PACKAGES_H
#define SYNOD_DEMO_PACKAGES_H

#include "base/buf.h"

#define PACKAGE_FIELDS_MAX 64 /* further fields of a record are ignored */

struct package {
    struct bytes name;
    struct bytes record; /* the whole paragraph */
};

struct packages {
    struct buf text; /* the input; all names and records point into it */
    struct package *list;
    size_t count;
};

struct package_field {
    struct bytes name, value;
};

/* Reads and indexes the Debian package records in `file`. If `file` is NULL, uses the output of
 * apt-cache, or the bundled sample if apt-cache has no records. Sets *source to a description of
 * the input, which the caller must not free. Returns false, with a one-line reason in `error`, if
 * there are no records. On success, the caller frees *p with packages_deinit. */
bool packages_read(struct packages *p, const char *file, const char **source, char *error,
                   size_t error_size);
/* Parses the text of a Debian package index, which the caller has put in p->text, and builds the
 * list of package records in p->list. */
void packages_index(struct packages *p);
void packages_deinit(struct packages *p);

/* Splits one package's record into its "Name: value" fields and returns their number. The fields
 * point into `record`. If a name occurs twice, the later value is used. */
size_t package_fields(struct bytes record, struct package_field out[PACKAGE_FIELDS_MAX]);

/* Returns the value of a package's field, or `otherwise` if it has no such field. */
struct bytes package_value(const struct package *p, const char *name, const char *otherwise);

/* Hashes one field. The sum of these hashes is a checksum of a record that does not depend on the
 * order of its fields. */
uint64_t package_field_digest(struct bytes name, struct bytes value);

#endif
