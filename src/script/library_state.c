/* Keeps a library loaded, and still gives each call the variables that the top-level code has left
 * (INV-SCRIPT-1).
 *
 * An *object* is a table or a function. The globals are read-only, so a call can change only the
 * objects that its function *reaches* through upvalues, keys, values and metatables. These are
 * saved before the function's first call. If a call may have changed them, the library's next call
 * restores them first. Objects that cannot be saved or restored cause the library to be loaded
 * again.
 *
 * An object's *copy* is a list of its upvalues, or of its metatable and then its keys and values in
 * the order of `next`. A function's *reach* is a list of objects. Both have a head: */
#include "script/internal.h"
#include "base/hash.h"

#include <math.h>

enum { LIST_END = 1, LIST_WRITES /* the code may change an object */, LIST_FIRST };

/* The fields of the table behind library_state.ref. */
enum {
    STATE_FUNCTIONS = 1,
    STATE_COPIES,  /* by object */
    STATE_REACHES, /* by registered function */
    STATE_LATEST,  /* the reach of the latest call */
};

#define SCRATCH_LINE "--synod-scratch-variables"

#define MEMORY_PER_VALUE 256 /* one value may be saved for this many bytes of the memory limit */
#define OBJECT_VALUES    12  /* a copy's own size, measured in values */
#define VALUE_STEPS      10
#define ADDED_KEYS_MAX   1000 /* in one table */
#define RELOADS          32   /* calls of a function until the next attempt to save it */

static int list_end(lua_State *L, int list)
{
    lua_rawgeti(L, list, LIST_END);
    int end = (int)lua_tointeger(L, -1);
    lua_pop(L, 1);
    return end;
}

static bool list_writes(lua_State *L, int list)
{
    lua_rawgeti(L, list, LIST_WRITES);
    bool writes = lua_toboolean(L, -1);
    lua_pop(L, 1);
    return writes;
}

static void list_set_head(lua_State *L, int list, int end, bool writes)
{
    lua_pushinteger(L, end), lua_rawseti(L, list, LIST_END);
    lua_pushboolean(L, writes), lua_rawseti(L, list, LIST_WRITES);
}

/* Pushes a field of the state, and returns its stack index. */
static int push_field(lua_State *L, const struct library_state *s, int field)
{
    lua_rawgeti(L, LUA_REGISTRYINDEX, s->ref);
    lua_rawgeti(L, -1, field);
    lua_remove(L, -2);
    return lua_gettop(L);
}

/* Pushes table[key], and returns true unless it is nil. Both are absolute stack indexes. */
static bool push_entry(lua_State *L, int table, int key)
{
    lua_pushvalue(L, key), lua_rawget(L, table);
    return !lua_isnil(L, -1);
}

/* Sets table[key] to the value on top of the stack, which stays there. The memory limit is
 * suspended, because a Lua table that fails to grow can lose its contents. */
static void set_entry(lua_State *L, int table, int key)
{
    engine_of(L)->unbounded = true;
    lua_pushvalue(L, key), lua_pushvalue(L, -2), lua_rawset(L, table);
    engine_of(L)->unbounded = false;
}

void library_state_drop(struct script_engine *e, struct library_state *s)
{
    if (s->ref != LUA_NOREF) luaL_unref(e->lua, LUA_REGISTRYINDEX, s->ref);
    s->ref = LUA_NOREF;
}

/* Only this function's calls skip the attempt, because the check for counters needs the copies. */
static void give_up(struct script_engine *e, struct library_state *s)
{
    library_state_drop(e, s);
    s->reloads = RELOADS;
    s->unsaved = hash64_keyed(e->call->function, 0);
}

/* ---- saving ---- */

struct saver {
    lua_State *L;
    struct library_state *state;
    int copies, reach, seen; /* stack indexes */
    int end;                 /* of the reach */
};

static bool spend(struct saver *w, size_t values)
{
    engine_charge(engine_of(w->L), w->L, values * VALUE_STEPS);
    return (w->state->room -= (int64_t)values) >= 0;
}

static void copy_table(struct saver *w, int table, int copy)
{
    lua_State *L = w->L;
    int end = LIST_FIRST + 1;
    if (lua_getmetatable(L, table)) lua_rawseti(L, copy, LIST_FIRST);
    for (lua_pushnil(L); spend(w, 2) && lua_next(L, table); end += 2) {
        lua_pushvalue(L, -2), lua_rawseti(L, copy, end);
        lua_rawseti(L, copy, end + 1);
    }
    list_set_head(L, copy, end, false);
}

/* A guard has one upvalue. C functions with more, such as the iterator of gmatch, change them. */
static void copy_function(struct saver *w, int function, int copy)
{
    lua_State *L = w->L;
    struct buf *dump = &engine_of(L)->text;
    int count = 0;
    while (lua_getupvalue(L, function, count + 1)) lua_rawseti(L, copy, LIST_FIRST + count++);
    buf_clear(dump);
    lua_pushvalue(L, function);
    bool writes = lua_iscfunction(L, -1) ? count > 1 : bytecode_may_write(L, dump);
    list_set_head(L, copy, LIST_FIRST + count, writes);
    (void)spend(w, (size_t)count + dump->size / 64);
}

/* Pushes the copy of the object on top of the stack, and returns its stack index. */
static int push_copy(struct saver *w)
{
    lua_State *L = w->L;
    int object = lua_gettop(L), copy = object + 1;
    if (push_entry(L, w->copies, object)) return copy;
    lua_pop(L, 1);
    lua_createtable(L, LIST_FIRST, 0);
    (lua_istable(L, object) ? copy_table : copy_function)(w, object, copy);
    lua_settop(L, copy);
    if (spend(w, OBJECT_VALUES)) set_entry(L, w->copies, object);
    return copy;
}

/* Pops a value, and adds it to the reach if it is a new object. A coroutine cannot be saved. */
static void add_to_reach(struct saver *w)
{
    lua_State *L = w->L;
    int value = lua_gettop(L), type = lua_type(L, value);
    if (type == LUA_TTHREAD) w->state->room = -1;
    if ((type == LUA_TFUNCTION || (type == LUA_TTABLE && !sandbox_push_hidden(L, value))) &&
        !push_entry(L, w->seen, value) && spend(w, 1)) {
        lua_pushvalue(L, value);
        set_entry(L, w->seen, value);
        lua_rawseti(L, w->reach, w->end++);
    }
    lua_settop(L, value - 1);
}

/* Saves the objects that a function reaches, and pushes its reach. Returns false on failure. */
static bool push_reach(lua_State *L, struct library_state *s, int function)
{
    int copies = push_field(L, s, STATE_COPIES);
    struct saver w = {L, s, copies, copies + 1, copies + 2, LIST_FIRST};
    bool writes = false;
    lua_createtable(L, LIST_FIRST, 0);
    lua_newtable(L);
    lua_pushvalue(L, function), add_to_reach(&w);
    for (int at = LIST_FIRST; at < w.end && s->room >= 0; at++, lua_settop(L, w.seen)) {
        lua_rawgeti(L, w.reach, at);
        int copy = push_copy(&w);
        writes |= list_writes(L, copy);
        for (int i = LIST_FIRST, end = list_end(L, copy); i < end; i++) {
            engine_charge(engine_of(L), L, VALUE_STEPS);
            lua_rawgeti(L, copy, i), add_to_reach(&w);
        }
    }
    list_set_head(L, w.reach, w.end, writes);
    lua_settop(L, w.reach);
    return s->room >= 0;
}

/* ---- restoring ---- */

/* Lua allows a traversal to change and remove keys. Returns false if keys are missing or have
 * another order. */
static bool restore_table(lua_State *L, int table, int copy)
{
    struct script_engine *e = engine_of(L);
    int at = LIST_FIRST + 1, added = 0, key = lua_gettop(L) + 1;
    lua_rawgeti(L, copy, LIST_FIRST);
    (void)lua_setmetatable(L, table);
    for (lua_pushnil(L); lua_next(L, table); lua_settop(L, key)) {
        engine_charge(e, L, 2 * VALUE_STEPS);
        lua_rawgeti(L, copy, at);
        if (lua_rawequal(L, key, -1)) {
            lua_rawgeti(L, copy, at + 1);
            at += 2;
        } else {
            if (++added > ADDED_KEYS_MAX) return false;
            lua_pushvalue(L, key), lua_pushnil(L);
        }
        lua_rawset(L, table);
    }
    return at == list_end(L, copy);
}

static bool restore_function(lua_State *L, int function, int copy)
{
    int end = list_end(L, copy);
    engine_charge(engine_of(L), L, (uint64_t)end * VALUE_STEPS);
    for (int at = LIST_FIRST; at < end; at++) {
        lua_rawgeti(L, copy, at);
        (void)lua_setupvalue(L, function, at - LIST_FIRST + 1);
    }
    return true;
}

/* If a limit stops this function, the next call repeats it. */
static bool restore(lua_State *L, struct library_state *s)
{
    int copies = push_field(L, s, STATE_COPIES), reach = push_field(L, s, STATE_LATEST);
    int object = reach + 1;
    bool restored = true;
    for (int at = LIST_FIRST, end = list_end(L, reach); restored && at < end; at++) {
        lua_rawgeti(L, reach, at);
        restored =
            push_entry(L, copies, object) &&
            (lua_istable(L, object) ? restore_table : restore_function)(L, object, object + 1);
        lua_settop(L, reach);
    }
    lua_settop(L, copies - 1);
    return restored;
}

/* ---- state that a later call would miss ---- */

/* Pops the saved value and the present one. Returns true if they differ. */
static bool pop_changed(lua_State *L)
{
    bool are_nan = true;
    for (int at = -2; at < 0; at++)
        are_nan &= lua_type(L, at) == LUA_TNUMBER && isnan(lua_tonumber(L, at));
    bool is_changed = !are_nan && !lua_rawequal(L, -1, -2);
    lua_pop(L, 2);
    return is_changed;
}

/* The next functions describe a change, or return nullptr. They may leave values on the stack. */
static const char *describe_field(lua_State *L, int key)
{
    if (lua_type(L, key) != LUA_TSTRING) return "an item in a table";
    return lua_pushfstring(L, "the field '%s' in a table", lua_tostring(L, key));
}

static const char *added_field(lua_State *L, int table, int copy)
{
    int saved = lua_gettop(L) + 1;
    lua_newtable(L);
    for (int at = LIST_FIRST + 1, end = list_end(L, copy); at < end; at += 2) {
        lua_rawgeti(L, copy, at), lua_pushboolean(L, true);
        lua_rawset(L, saved);
    }
    for (lua_pushnil(L); lua_next(L, table); lua_settop(L, saved + 1))
        if (!push_entry(L, saved, saved + 1)) return describe_field(L, saved + 1);
    return nullptr;
}

static const char *changed_field(lua_State *L, int table, int copy)
{
    int added = 0;
    if (!lua_getmetatable(L, table)) lua_pushnil(L);
    lua_rawgeti(L, copy, LIST_FIRST);
    if (pop_changed(L)) return "a metatable";
    for (int at = LIST_FIRST + 1, end = list_end(L, copy); at < end; at += 2, added--) {
        lua_rawgeti(L, copy, at);
        (void)push_entry(L, table, lua_gettop(L));
        lua_rawgeti(L, copy, at + 1);
        if (pop_changed(L)) return describe_field(L, lua_gettop(L));
        lua_pop(L, 1);
    }
    for (lua_pushnil(L); lua_next(L, table); lua_pop(L, 1)) added++;
    return added ? added_field(L, table, copy) : nullptr;
}

static const char *changed_upvalue(lua_State *L, int function, int copy)
{
    for (int at = LIST_FIRST, end = list_end(L, copy); at < end; at++) {
        const char *name = lua_getupvalue(L, function, at - LIST_FIRST + 1);
        lua_rawgeti(L, copy, at);
        if (pop_changed(L))
            return *name ? lua_pushfstring(L, "the variable '%s'", name) : "an iterator";
    }
    return nullptr;
}

/* No value shows whether it is state or a cache, so only the library's author can permit it. */
void library_state_end_call(struct script_engine *e, lua_State *L)
{
    const struct library_state *s = e->library;
    if (!s || !s->changed || s->ref == LUA_NOREF || s->is_scratch) return;
    luaL_checkstack(L, LUA_MINSTACK, "checking a library");
    int copies = push_field(L, e->library, STATE_COPIES);
    int reach = push_field(L, e->library, STATE_LATEST), object = reach + 1;
    for (int at = LIST_FIRST, end = list_end(L, reach); at < end; at++, lua_settop(L, reach)) {
        lua_rawgeti(L, reach, at);
        if (!push_entry(L, copies, object)) continue;
        const char *name =
            (lua_istable(L, object) ? changed_field : changed_upvalue)(L, object, object + 1);
        if (!name) continue;
        lua_pushfstring(L,
                        "ERR the function changed %s of its library, which synod resets for every "
                        "call; nothing was changed. Keep such state in a key. If it is only a "
                        "cache, add the line " SCRATCH_LINE " to the library",
                        name);
        (void)lua_error(L);
    }
    lua_settop(L, copies - 1);
}

/* ---- calls ---- */

static int64_t room_of(const struct script_engine *e)
{
    return (int64_t)(e->limits.memory / MEMORY_PER_VALUE);
}

void library_state_read_code(struct library_state *s, struct bytes code)
{
    s->is_scratch = false;
    while (code.size && !s->is_scratch) {
        struct bytes line = bytes_cut(&code, "\n");
        s->is_scratch = bytes_equal(bytes_cut(&line, " \t\r"), BYTES(SCRATCH_LINE));
    }
}

static void refuse_unchecked(lua_State *L, const struct library_state *s)
{
    if (s->is_scratch) return;
    lua_pushliteral(L,
                    "ERR the function's library has a coroutine or too many values to be checked "
                    "for changes, which synod would undo; if no call relies on an earlier one, "
                    "add the line " SCRATCH_LINE " to the library");
    (void)lua_error(L);
}

void library_state_keep(struct script_engine *e, lua_State *L, struct library_state *s)
{
    if (s->reloads && s->unsaved == hash64_keyed(e->call->function, 0) && --s->reloads) return;
    lua_createtable(L, STATE_LATEST, 0);
    lua_pushvalue(L, -2), lua_rawseti(L, -2, STATE_FUNCTIONS);
    lua_newtable(L), lua_rawseti(L, -2, STATE_COPIES);
    lua_newtable(L), lua_rawseti(L, -2, STATE_REACHES);
    e->unbounded = true;
    *s = (struct library_state){luaL_ref(L, LUA_REGISTRYINDEX), .reloads = s->reloads,
                                .unsaved = s->unsaved,          .room = room_of(e),
                                .json = e->codec.json,          .stride = e->stride,
                                .version = e->version,          .is_scratch = s->is_scratch};
    e->unbounded = false;
}

bool library_state_reuse(struct script_engine *e, lua_State *L, struct library_state *s)
{
    if (s->ref != LUA_NOREF && s->changed && !restore(L, s)) library_state_drop(e, s);
    if (s->ref == LUA_NOREF) return false;
    s->changed = false;
    e->codec.json = s->json;
    e->version = s->version;
    e->stride = s->stride; /* the library's large values make instructions slow */
    e->check_at = 0;
    engine_watch(e, L);
    (void)push_field(L, s, STATE_FUNCTIONS);
    return true;
}

bool library_state_begin_call(struct script_engine *e, lua_State *L, struct library_state *s)
{
    if (s->ref == LUA_NOREF) return refuse_unchecked(L, s), true;
    luaL_checkstack(L, LUA_MINSTACK, "saving a library");
    int function = lua_gettop(L), reaches = push_field(L, s, STATE_REACHES);
    bool shares_room = s->room < room_of(e);
    if (push_entry(L, reaches, function) || push_reach(L, s, function)) {
        set_entry(L, reaches, function);
        s->changed = list_writes(L, -1);
        lua_rawgeti(L, LUA_REGISTRYINDEX, s->ref);
        lua_insert(L, -2), lua_rawseti(L, -2, STATE_LATEST);
        e->library = s;
    } else if (shares_room && !s->is_scratch) {
        library_state_drop(e, s);
        return false;
    } else {
        give_up(e, s);
        refuse_unchecked(L, s);
    }
    lua_settop(L, function);
    return true;
}

void library_state_note_write(lua_State *L)
{
    struct library_state *s = engine_of(L)->library;
    if (!s || s->changed || !lua_istable(L, 1)) return;
    s->changed = push_entry(L, push_field(L, s, STATE_COPIES), 1);
    lua_pop(L, 2);
}
