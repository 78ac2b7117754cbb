#include "features/jobs/task/lua_value.h"
#include "base/array.h"
#include "features/jobs/task/sorter.h"
#include "features/jobs/task/task_value.h"
#include "json/json.h"
#include "script/codec.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#define NESTING_MAX  200     /* of emitted tables; more than JSON_DEPTH_MAX */
#define PRESIZED_MAX 1000000 /* A larger table grows while it is filled. */
#define STACK_SLOTS  6       /* the most that one level of nesting uses */

enum { NESTED_NULL = 'z', NESTED_EMPTY_ARRAY = '[' };

static int presized(uint64_t count)
{
    return count > PRESIZED_MAX ? PRESIZED_MAX : (int)count;
}

static void push_empty_array(lua_State *l)
{
    lua_newtable(l);
    if (luaL_newmetatable(l, JSON_ARRAY_MARK)) {
        lua_pushboolean(l, true);
        lua_setfield(l, -2, JSON_ARRAY_MARK);
    }
    (void)lua_setmetatable(l, -2);
}

/* ---- input records ---- */

static void push_document(lua_State *l, struct bytes value)
{
    enum jv_type type = jv_type_of(value);
    uint32_t count = jv_is_container(value) ? jv_count(value) : 0;
    switch (type) {
    case JV_NULL: lua_pushlightuserdata(l, NULL); return;
    case JV_FALSE:
    case JV_TRUE: lua_pushboolean(l, type == JV_TRUE); return;
    case JV_INTEGER:
    case JV_DOUBLE: lua_pushnumber(l, jv_number(value)); return;
    case JV_STRING: lua_push_bytes(l, jv_string(value)); return;
    case JV_ARRAY:
    case JV_OBJECT: break;
    }
    luaL_checkstack(l, STACK_SLOTS, "JSON document");
    if (type == JV_ARRAY && !count) return push_empty_array(l);
    lua_createtable(l, type == JV_ARRAY ? presized(count) : 0,
                    type == JV_OBJECT ? presized(count) : 0);
    for (uint32_t i = 0; i < count; i++) {
        struct bytes child = jv_at(value, i);
        if (type == JV_ARRAY) {
            push_document(l, child);
            lua_rawseti(l, -2, (int)i + 1);
        } else if (jv_type_of(child) != JV_NULL) {
            lua_push_bytes(l, jv_name_at(value, i));
            push_document(l, child);
            lua_rawset(l, -3);
        }
    }
}

static void push_entry(lua_State *l, const struct record_item *entry)
{
    lua_createtable(l, 0, 2);
    lua_push_bytes(l, entry->name);
    lua_setfield(l, -2, "id");
    lua_value_push_record(l, &(struct record){.type = RECORD_HASH, .rest = entry->value}, NULL);
    lua_setfield(l, -2, "fields");
}

static void push_collection(lua_State *l, const struct record *r)
{
    struct record_item item;
    struct reader at = record_items(r);
    bool array = r->type != RECORD_HASH && r->type != RECORD_ZSET;
    int n = 0;
    lua_createtable(l, array ? presized(r->count) : 0, array ? 0 : presized(r->count));
    while (record_item(r, &at, &item)) {
        if (!array) lua_push_bytes(l, item.name);
        if (r->type == RECORD_ZSET)
            lua_pushnumber(l, item.score);
        else if (r->type == RECORD_STREAM)
            push_entry(l, &item);
        else
            lua_push_bytes(l, item.value);
        if (array)
            lua_rawseti(l, -2, ++n);
        else
            lua_rawset(l, -3);
    }
    if (at.bad) luaL_error(l, "the input record is corrupt");
}

void lua_value_push_record(lua_State *l, const struct record *r, struct buf *scratch)
{
    SCOPED_BUF error = {0};
    if (r->type == RECORD_STRING || r->type == RECORD_MODULE) return lua_push_bytes(l, r->rest);
    if (r->type != RECORD_JSON) return push_collection(l, r);
    buf_clear(scratch);
    bool valid = jv_parse(r->rest, NULL, scratch, &error);
    if (!valid) luaL_error(l, "the input record is corrupt");
    push_document(l, buf_bytes(scratch));
}

/* ---- the keys of a table ---- */

struct table_key {
    struct bytes name; /* `data` is NULL for a number. The table keeps the string alive. */
    double number;
};

/* The keys 1 to `length`, and `count` others in sorted order. */
struct table_keys {
    uint32_t length, count;
    struct table_key *other, few[8];
};

static int compare_keys(const void *a, const void *b)
{
    const struct table_key *x = a, *y = b;
    if (x->name.data && y->name.data) return bytes_compare(x->name, y->name);
    if (x->name.data || y->name.data) return x->name.data ? 1 : -1;
    return (x->number > y->number) - (x->number < y->number);
}

/* Stores up to `capacity` keys outside the array part of the table on top of the stack, and counts
 * them all. Returns false if it has ignored a key that is neither a string nor a number. */
static bool collect_keys(lua_State *l, struct table_keys *k, uint32_t capacity)
{
    bool all = true;
    k->count = 0;
    for (lua_pushnil(l); lua_next(l, -2); lua_pop(l, 1)) {
        struct table_key key = {0};
        if (lua_type(l, -2) == LUA_TSTRING) {
            key.name.data = (const uint8_t *)lua_tolstring(l, -2, &key.name.size);
        } else if (lua_type(l, -2) == LUA_TNUMBER) {
            double n = key.number = lua_tonumber(l, -2);
            if (n >= 1 && n <= k->length && n == floor(n)) continue;
        } else {
            all = false;
            continue;
        }
        if (k->count < capacity) k->other[k->count] = key;
        k->count++;
    }
    return all;
}

/* Lists the keys of the table on top of the stack, with the result of collect_keys(). Pushes one
 * value that owns the list's memory, so that a Lua error cannot leak it, and then the table again.
 */
static bool push_keys(lua_State *l, struct table_keys *k)
{
    luaL_checkstack(l, STACK_SLOTS, "nested tables");
    for (k->length = 0;; k->length++) {
        lua_rawgeti(l, -1, (int)k->length + 1);
        bool ended = lua_isnil(l, -1);
        lua_pop(l, 1);
        if (ended) break;
    }
    k->other = k->few;
    bool all = collect_keys(l, k, COUNT_OF(k->few));
    if (k->count <= COUNT_OF(k->few))
        lua_pushnil(l);
    else
        k->other = lua_newuserdata(l, k->count * sizeof *k->other);
    lua_pushvalue(l, -2);
    if (k->other != k->few) (void)collect_keys(l, k, k->count);
    qsort(k->other, k->count, sizeof *k->other, compare_keys);
    return all;
}

static void push_key(lua_State *l, const struct table_key *key)
{
    key->name.data ? lua_push_bytes(l, key->name) : lua_pushnumber(l, key->number);
}

static bool is_empty_array(lua_State *l, const struct table_keys *k)
{
    if (k->length || k->count || !luaL_getmetafield(l, -1, JSON_ARRAY_MARK)) return false;
    lua_pop(l, 1);
    return true;
}

/* ---- encoding ---- */

struct writer {
    lua_State *l;
    struct buf *out;
    size_t max;
    bool lenient; /* Writes something for every value, and raises no error about it. */
};

/* Returns true if `size` more bytes fit at this depth. */
static bool has_room(struct writer *w, size_t size, int depth)
{
    if (depth <= NESTING_MAX && w->out->size + size <= w->max) return true;
    if (w->lenient) return false;
    if (depth > NESTING_MAX)
        luaL_error(w->l, "emit was given a table that contains itself or has more than %d levels",
                   NESTING_MAX);
    return luaL_error(
        w->l,
        "emit was given a table of more than %d MiB; emit it in parts (the limit is a "
        "quarter of LIMITS MEMORY, and at most 64 MiB)",
        (int)(w->max >> 20));
}

static void reject_type(lua_State *l)
{
    luaL_error(l, "emit was given a %s for a value; use a string, number, boolean or table",
               luaL_typename(l, -1));
}

static void reject_key(lua_State *l)
{
    luaL_error(l, "emit was given a table with a key that is not a string or number");
}

static struct bytes string_at(lua_State *l, int at)
{
    struct bytes s;
    s.data = (const uint8_t *)lua_tolstring(l, at, &s.size);
    return s;
}

static bool is_null(lua_State *l)
{
    return lua_islightuserdata(l, -1) && !lua_touserdata(l, -1);
}

static void put_nested(struct writer *w, int depth);

static void put_table(struct writer *w, int depth)
{
    lua_State *l = w->l;
    struct table_keys k;
    (void)has_room(w, 0, depth);
    if (!push_keys(l, &k)) reject_key(l);
    if (is_empty_array(l, &k)) {
        buf_u8(w->out, NESTED_EMPTY_ARRAY);
        return lua_pop(l, 2);
    }
    buf_u8(w->out, TASK_TABLE);
    buf_varint(w->out, k.length);
    for (uint32_t i = 1; i <= k.length; i++) {
        lua_rawgeti(l, -1, (int)i);
        put_nested(w, depth);
        lua_pop(l, 1);
    }
    buf_varint(w->out, k.count);
    for (uint32_t i = 0; i < k.count; i++) {
        push_key(l, &k.other[i]);
        put_nested(w, depth);
        lua_rawget(l, -2);
        put_nested(w, depth);
        lua_pop(l, 1);
    }
    lua_pop(l, 2);
}

/* Encodes the value on top of the stack. */
static void put_nested(struct writer *w, int depth)
{
    lua_State *l = w->l;
    int type = lua_type(l, -1);
    /* The margin covers this value's head, and the counts that follow in the enclosing tables. */
    (void)has_room(w, 16 + 5 * (size_t)depth + (type == LUA_TSTRING ? lua_objlen(l, -1) : 0),
                   depth);
    switch (type) {
    case LUA_TNUMBER: task_value_put_number(w->out, lua_tonumber(l, -1)); break;
    case LUA_TBOOLEAN: buf_u8(w->out, lua_toboolean(l, -1) ? TASK_TRUE : TASK_FALSE); break;
    case LUA_TSTRING:
        buf_u8(w->out, TASK_STRING);
        buf_blob(w->out, string_at(l, -1));
        break;
    case LUA_TTABLE: put_table(w, depth + 1); break;
    default: is_null(l) ? buf_u8(w->out, NESTED_NULL) : reject_type(l);
    }
}

/* ---- JSON text ---- */

static void json_string(struct writer *w, struct bytes s)
{
    if (!has_room(w, s.size, 0) && s.size > w->max) s.size = w->max;
    size_t valid = jv_utf8_prefix(s);
    if (valid < s.size && !w->lenient)
        luaL_error(w->l, "reduce emits a table as JSON, but a string in it is not UTF-8; emit "
                         "cmsgpack.pack(table) instead");
    buf_u8(w->out, '"');
    for (size_t i = 0; i < s.size && has_room(w, 0, 0); i++) {
        uint8_t c = s.data[i];
        if (c == '"' || c == '\\' || c == '\n') {
            buf_u8(w->out, '\\');
            buf_u8(w->out, c == '\n' ? 'n' : c);
        } else if (c < ' ' || (i >= valid && c > '~'))
            buf_printf(w->out, c < ' ' ? "\\u%04x" : "\\x%02x", c);
        else
            buf_u8(w->out, c);
    }
    buf_u8(w->out, '"');
}

/* Writes the shortest text that parses back to the number. */
static void json_number(struct writer *w, double n)
{
    char text[40];
    if (!isfinite(n) && !w->lenient)
        luaL_error(w->l, "reduce emits a table as JSON, but a number in it is NaN or infinite; "
                         "check for a division by zero");
    if (n == floor(n) && fabs(n) < 1e17) return buf_printf(w->out, "%.0f", n);
    for (int digits = 15; digits <= 17; digits++) {
        (void)snprintf(text, sizeof text, "%.*g", digits, n);
        if (strtod(text, NULL) == n) break;
    }
    buf_append_bytes(w->out, bytes_str(text));
}

static void json_value(struct writer *w, int depth);

/* A table is an array if its keys are exactly 1 to n, and otherwise an object. */
static void json_table(struct writer *w, int depth)
{
    lua_State *l = w->l;
    struct table_keys k;
    if (!push_keys(l, &k) && !w->lenient) reject_key(l);
    bool array = (k.length && !k.count) || is_empty_array(l, &k);
    buf_u8(w->out, array ? '[' : '{');
    for (uint32_t i = 0; i < k.length + k.count && has_room(w, 0, depth); i++) {
        struct table_key key =
            i < k.length ? (struct table_key){.number = i + 1} : k.other[i - k.length];
        if (i) buf_u8(w->out, ',');
        if (key.name.data)
            json_string(w, key.name);
        else if (!array) {
            buf_u8(w->out, '"');
            json_number(w, key.number);
            buf_u8(w->out, '"');
        }
        if (!array) buf_u8(w->out, ':');
        push_key(l, &key);
        lua_rawget(l, -2);
        json_value(w, depth);
        lua_pop(l, 1);
    }
    buf_u8(w->out, array ? ']' : '}');
    lua_pop(l, 2);
}

/* Writes the value on top of the stack. */
static void json_value(struct writer *w, int depth)
{
    lua_State *l = w->l;
    switch (lua_type(l, -1)) {
    case LUA_TNUMBER: json_number(w, lua_tonumber(l, -1)); break;
    case LUA_TBOOLEAN: buf_printf(w->out, lua_toboolean(l, -1) ? "true" : "false"); break;
    case LUA_TSTRING: json_string(w, string_at(l, -1)); break;
    case LUA_TTABLE: json_table(w, depth + 1); break;
    default:
        if (!is_null(l) && !w->lenient) reject_type(l);
        buf_printf(w->out, "%s", is_null(l) ? "null" : luaL_typename(l, -1));
    }
}

void lua_value_put(lua_State *l, int at, bool is_result, size_t table_max, struct buf *out)
{
    struct writer w = {l, out, table_max, false};
    lua_pushvalue(l, at);
    if (lua_type(l, -1) == LUA_TSTRING) {
        struct bytes s = string_at(l, -1);
        if (s.size >= SORTER_VALUE_MAX)
            luaL_error(l, "emit was given a value of %d MiB; the limit is 64 MiB",
                       (int)(s.size >> 20));
        task_value_put_string(out, TASK_STRING, s);
    } else if (!lua_istable(l, -1) && !is_null(l)) {
        put_nested(&w, 0);
    } else {
        buf_u8(out, is_result ? TASK_STRING : TASK_TABLE);
        is_result ? json_value(&w, 0) : put_nested(&w, 0);
        (void)has_room(&w, 0, 0);
    }
    lua_pop(l, 1);
}

void lua_value_show(lua_State *l, int at, bool quoted, size_t max, struct buf *out)
{
    lua_pushvalue(l, at);
    if (quoted || lua_type(l, -1) != LUA_TSTRING) {
        json_value(&(struct writer){l, out, max, true}, 0);
    } else {
        struct bytes s = string_at(l, -1);
        buf_append_bytes(out, bytes_of(s.data, s.size > max ? max + 1 : s.size));
    }
    lua_pop(l, 1);
}

/* ---- decoding ---- */

static void reject_corrupt(lua_State *l)
{
    luaL_error(l, "received a corrupt value from another task");
}

/* A number from another process must not reach LuaJIT as an arbitrary NaN, because LuaJIT stores
 * its other types in the bits of NaNs. */
static void push_number(lua_State *l, double n)
{
    lua_pushnumber(l, isnan(n) ? NAN : n);
}

static void push_nested(lua_State *l, struct reader *r, int depth);

static void push_table(lua_State *l, struct reader *r, int depth)
{
    uint64_t length = reader_bounded(r, reader_remaining(r));
    if (r->bad || depth > NESTING_MAX) reject_corrupt(l);
    luaL_checkstack(l, STACK_SLOTS, "nested tables");
    lua_createtable(l, presized(length), 0);
    for (uint64_t i = 1; i <= length; i++) {
        push_nested(l, r, depth);
        lua_rawseti(l, -2, (int)i);
    }
    for (uint64_t count = reader_varint(r); count; count--) {
        push_nested(l, r, depth);
        push_nested(l, r, depth);
        lua_rawset(l, -3);
    }
}

static void push_nested(lua_State *l, struct reader *r, int depth)
{
    uint64_t bits;
    double number;
    switch (reader_u8(r)) {
    case TASK_NUMBER:
        bits = reader_u64(r);
        memcpy(&number, &bits, sizeof number);
        push_number(l, number);
        break;
    case TASK_TRUE: lua_pushboolean(l, true); break;
    case TASK_FALSE: lua_pushboolean(l, false); break;
    case TASK_STRING: lua_push_bytes(l, reader_blob(r)); break;
    case TASK_TABLE: push_table(l, r, depth + 1); break;
    case NESTED_NULL: lua_pushlightuserdata(l, NULL); break;
    case NESTED_EMPTY_ARRAY: push_empty_array(l); break;
    default: r->bad = true;
    }
    if (r->bad) reject_corrupt(l);
}

void lua_value_push(lua_State *l, struct bytes data)
{
    struct task_value v;
    if (!task_value_get(data, &v)) reject_corrupt(l);
    struct reader nested = reader_of(v.bytes);
    if (v.kind == TASK_NUMBER)
        push_number(l, v.number);
    else if (v.kind == TASK_TRUE || v.kind == TASK_FALSE)
        lua_pushboolean(l, v.kind == TASK_TRUE);
    else if (v.kind == TASK_TABLE)
        push_nested(l, &nested, 0);
    else
        lua_push_bytes(l, v.bytes);
}
