/* Opens the indexes of the catalog (redis/index/catalog.h), and checks a user's access to them. The
 * functions have no state, so any thread may call them. */
#ifndef SYNOD_EXT_SEARCH_CATALOG_ACCESS_H
#define SYNOD_EXT_SEARCH_CATALOG_ACCESS_H

#include "ext/search/schema.h"
#include "redis/index/catalog.h"

/* Returns the schema of an entry, which the caller frees with schema_free. Returns NULL after a
 * refusal of the view. */
struct schema *catalog_schema(struct view *v, const struct catalog_entry *e);
/* Combines catalog_read, catalog_find and catalog_schema. If the result is NULL and v->missed is
 * not set, the index does not exist. */
struct schema *catalog_open(struct view *v, struct bytes name, uint32_t *id);

enum catalog_access { CATALOG_READS, CATALOG_WRITES, CATALOG_DELETES };
/* Returns true if one selector of v->user allows the command `a`, and this access to every key that
 * begins with one of the index's prefixes. CATALOG_DELETES needs DEL or UNLINK, DELMATCH for an
 * empty prefix, and CATALOG_WRITES. Otherwise writes a NOPERM error, unless `out` is NULL. */
bool catalog_permits(struct view *v, const struct cmd_args *a, const struct schema *s,
                     enum catalog_access access, struct reply *out);
/* Returns true if v->user may give an index or an alias this unused name. Otherwise writes a NOPERM
 * error, unless the view has missed. A name belongs to the users of search who may write the key
 * `name`, or all keys `name:*`. If all of them may write every key, the name is free, except while
 * a dropped index has it that v->user may not change. */
bool catalog_permits_name(struct view *v, const struct cmd_args *a, struct bytes name,
                          struct reply *out);

#endif
