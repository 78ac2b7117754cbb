/* Converts between Lua values and the data of a job: input records (records.h), the values of pairs
 * (task_value.h), and text. Every function may raise a Lua error, and none has any state.
 *
 * Between map and reduce, a table keeps its exact contents, but not its metatable. Its encoding is
 * its kind, the length n of its array part (varint), the values of the keys 1 to n, the number of
 * other keys (varint), and then each of these with its value, in sorted order. Within a table, a
 * string is 's' and a blob, cjson.null is 'z', and an empty JSON array is '['. The keys are sorted
 * because the order of `pairs` differs between processes, and a retry must emit the same bytes. */
#ifndef SYNOD_FEATURES_JOBS_TASK_LUA_VALUE_H
#define SYNOD_FEATURES_JOBS_TASK_LUA_VALUE_H

#include "features/jobs/records.h"

#include <lua.h>

static inline void lua_push_bytes(lua_State *l, struct bytes b)
{
    lua_pushlstring(l, b.size ? (const char *)b.data : "", b.size);
}

/* Pushes the value of an input record, as map receives it:
 * - a string as a string, a list or set as an array, and a hash as a table of strings;
 * - a sorted set as a table from member to score;
 * - a stream as an array of {id = "1-0", fields = {name = value}};
 * - a JSON document decoded. A null member is left out, and any other null is cjson.null.
 * The function overwrites `scratch`. */
void lua_value_push_record(lua_State *l, const struct record *r, struct buf *scratch);

/* Appends the Lua value at the positive index `at` to the empty buffer `out`, as the value of a
 * pair. If `is_result` is set, a table becomes a string of JSON text with sorted names. Raises an
 * error if a table needs more than about `table_max` bytes. */
void lua_value_put(lua_State *l, int at, bool is_result, size_t table_max, struct buf *out);
/* Pushes a value that lua_value_put() encoded. `data` is not trusted. */
void lua_value_push(lua_State *l, struct bytes data);

/* Appends any value for a human reader, with tables in JSON notation. Stops soon after `out`
 * exceeds `max` bytes. A string outside a table has quotes only if `quoted` is set. */
void lua_value_show(lua_State *l, int at, bool quoted, size_t max, struct buf *out);

#endif
