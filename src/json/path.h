/* JSONPath (RFC 9535), with RedisJSON's extensions and its legacy paths, which do not begin with $.
 *
 * A compiled path is constant, so several threads may use it at once. */
#ifndef SYNOD_JSON_PATH_H
#define SYNOD_JSON_PATH_H

#include "json/json.h"

#define JPATH_BYTES_MAX   (16 << 10)
#define JPATH_NESTING_MAX 32 /* of filters, parentheses and function calls */
#define JPATH_REGEXES_MAX 16
/* The limit on the estimated CPU time of one search: a fixed part, and a part for each byte of the
 * document. Without it, a path such as $..*..*..*..*..* could occupy a thread for years. */
#define JPATH_WORK_NS_MAX      250000000
#define JPATH_WORK_NS_PER_BYTE 1000
/* The error for a search that failed although its meter did not stop it. */
#define JPATH_TOO_COSTLY                                                                           \
    "the path exceeds the limit on its work or on a regular expression; simplify the path"
/* A caller that compiles many paths charges this time and memory for each byte of their text. */
#define JPATH_COMPILE_NS_PER_BYTE    50
#define JPATH_COMPILE_BYTES_PER_BYTE 128

struct jpath;

/* Compiles a path, and copies all that it needs from `text`. Returns NULL, and appends the cause to
 * `error`, if the path is invalid or too large. *exceeds_limit is true in the second case; the
 * pointer may be NULL. The caller frees the result with jpath_free. */
struct jpath *jpath_compile(struct bytes text, struct buf *error, bool *exceeds_limit);
void jpath_free(struct jpath *p); /* accepts NULL */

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
 * search, or if the search exceeded its own limits (JPATH_TOO_COSTLY). */
bool jpath_select(const struct jpath *p, struct bytes root, const struct jv_meter *meter,
                  jpath_each *each, void *ctx);
/* Like jpath_select, but ignores the last segment of a path for which jpath_last_name is true. */
bool jpath_select_parents(const struct jpath *p, struct bytes root, const struct jv_meter *meter,
                          jpath_each *each, void *ctx);

#endif
