/* JSONPath (RFC 9535), with RedisJSON's extensions and its legacy paths, which do not begin with $.
 *
 * A compiled path is constant, so several threads may use it at once. */
#ifndef SYNOD_JSON_PATH_H
#define SYNOD_JSON_PATH_H

#include "json/json.h"

struct jpath;

/* Compiles a path, and copies all that it needs from `text`. Returns NULL, and appends the cause to
 * `error`, if the path is invalid or too large. The caller frees the result with jpath_free. */
struct jpath *jpath_compile(struct bytes text, struct buf *error);
void jpath_free(struct jpath *p);

bool jpath_is_legacy(const struct jpath *p);
bool jpath_is_root(const struct jpath *p);
/* Returns true if the path has only single names and indexes, so that it has at most one match. */
bool jpath_is_singular(const struct jpath *p);
/* If the path ends with a single member name, sets *name to it and returns true. */
bool jpath_last_name(const struct jpath *p, struct bytes *name);

/* Receives a match, which is a part of the root's bytes. Its address therefore identifies the node.
 * Returns false to end the search. */
typedef bool jpath_each(void *ctx, struct bytes match);
/* Calls `each` for the matches in the order of the RFC. Returns false if the meter stopped the
 * search, or if a regular expression exceeded its limits. */
bool jpath_select(const struct jpath *p, struct bytes root, const struct jv_meter *meter,
                  jpath_each *each, void *ctx);
/* Like jpath_select, but ignores the last segment of a path for which jpath_last_name is true. */
bool jpath_select_parents(const struct jpath *p, struct bytes root, const struct jv_meter *meter,
                          jpath_each *each, void *ctx);

#endif
