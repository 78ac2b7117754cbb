#include "features/jobs/task/lua_task.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "features/jobs/task/lua_advice.h"
#include "features/jobs/task/lua_sandbox.h"
#include "features/jobs/task/lua_value.h"
#include "features/jobs/task/task_value.h"

#include <lauxlib.h>
#include <lua.h>
#include <math.h>
#include <stdarg.h>
#include <stdio.h>

enum phase { IDLE, MAPPING, COMBINING, REDUCING };

struct lua_task {
    struct lua_task_options o;
    struct lua_heap heap;
    lua_State *l;
    struct sorter *sorter;
    /* Lua registry references; LUA_NOREF if the function is not defined. */
    int map, combine, reduce, emit;
    int type[RECORD_TYPES]; /* Registry references to the names of the record types. */
    uint8_t combine_op, reduce_op;
    enum phase phase;
    /* The current key, for error messages and to check the key that combine emits. */
    struct bytes key;
    bool has_key;
    /* The sorted run that receives the output of combine. If NULL, that output goes to the task's
     * output. */
    struct sorter_run *run;
    uint32_t partition;
    struct groups *groups; /* The iterator that the Lua function `values` reads from. */
    /* Sequence number of the current key. A `values` function kept from an earlier key returns
     * nothing. */
    uint64_t group;
    /* Encoding buffers. Combine uses the second one, because it can run inside an emit call of
     * map. */
    struct buf value[2];
    struct buf line;     /* A line of the log or the trace. */
    struct buf document; /* The JSON document that map is about to receive. */
    uint8_t record_type; /* The type of the key that map is working on. */
    bool has_emitted[REDUCING + 1], has_returned[REDUCING + 1]; /* By phase; see call_emitting(). */
    bool values_ended; /* A `for` loop has read the last value of the current key. */
    bool failed;
    char where[48]; /* The end of an error message. */
    char error[LUA_TASK_ERROR_MAX];
};

static const char *const phase_names[] = {"loading the Lua source", "map", "combine", "reduce"};

/* Fails the task and returns false. Only the first error message is kept. */
static bool fail(struct lua_task *t, const char *format, ...)
{
    va_list args;
    if (t->failed) return false;
    t->failed = true;
    va_start(args, format);
    (void)vsnprintf(t->error, sizeof t->error, format, args);
    va_end(args);
    return false;
}

static bool fail_sorter(struct lua_task *t)
{
    return fail(t, "%s%s", sorter_error(t->sorter), t->where);
}

/* Fails the task with a message such as "map failed at key 'k': map:3: ... (task 1, attempt 2)". */
static bool fail_in(struct lua_task *t, const char *function, const char *text)
{
    char key[80] = "";
    if (t->has_key) {
        int shown = t->key.size > 40 ? 40 : (int)t->key.size;
        (void)snprintf(key, sizeof key, " at key '%.*s%s'", shown, (const char *)t->key.data,
                       shown < (int)t->key.size ? "..." : "");
    }
    const char *advice =
        lua_advice(text, t->phase == MAPPING && t->has_key ? t->record_type : RECORD_TYPES,
                   t->phase >= COMBINING);
    return fail(t, "%s failed%s: %.300s%s%s%s", function, key, text, *advice ? "; " : "", advice,
                t->where);
}

/* Fails the task with the Lua error on top of the stack. */
static bool fail_lua(struct lua_task *t, lua_State *l, const char *function)
{
    const char *text = lua_tostring(l, -1);
    (void)fail_in(t, function, text ? text : "the code raised an error value that is not a string");
    lua_pop(l, 1);
    return false;
}

/* ---- the log and the trace ---- */

static struct lua_task *task_of(lua_State *l)
{
    return lua_touserdata(l, lua_upvalueindex(1));
}

/* Appends the `count` values on top of the stack to t->line. Only a trace quotes strings. */
static void line_put_values(struct lua_task *t, lua_State *l, int count, bool traced)
{
    int first = lua_gettop(l) - count + 1;
    for (int at = first; at < first + count && t->line.size <= LUA_TASK_LINE_MAX; at++) {
        if (at > first) buf_append_bytes(&t->line, traced ? BYTES(", ") : BYTES(" "));
        lua_value_show(l, at, traced, LUA_TASK_LINE_MAX, &t->line);
    }
    if (t->line.size <= LUA_TASK_LINE_MAX) return;
    buf_truncate(&t->line, LUA_TASK_LINE_MAX - 3);
    buf_append_bytes(&t->line, BYTES("..."));
}

static int log_line(lua_State *l)
{
    struct lua_task *t = task_of(l);
    if (!t->o.log) return 0;
    buf_clear(&t->line);
    line_put_values(t, l, lua_gettop(l), false);
    if (!t->o.log(t->o.ctx, buf_bytes(&t->line))) t->o.log = NULL;
    return 0;
}

/* Traces the `count` values on top of the stack, between two texts. */
static void trace(struct lua_task *t, lua_State *l, const char *before, int count,
                  const char *after)
{
    if (!t->o.trace) return;
    buf_clear(&t->line);
    buf_append_bytes(&t->line, bytes_str(before));
    line_put_values(t, l, count, true);
    buf_append_bytes(&t->line, bytes_str(after));
    t->o.trace(t->o.ctx, buf_bytes(&t->line));
}

/* ---- values ---- */

static struct buf *value_buffer(struct lua_task *t)
{
    struct buf *b = &t->value[t->phase == COMBINING];
    buf_clear(b);
    return b;
}

static struct bytes take_value(struct lua_task *t, lua_State *l, int at)
{
    struct buf *to = value_buffer(t);
    /* Lua's allocator does not count the buffer, and a table can refer to one string many times. */
    size_t table_max = t->heap.max / 2 < SORTER_VALUE_MAX ? t->heap.max / 2 : SORTER_VALUE_MAX;
    if (lua_isnil(l, at)) luaL_error(l, "emit was given a nil for a value");
    lua_value_put(l, at, t->phase == REDUCING, table_max, to);
    return buf_bytes(to);
}

/* Lua prints only 14 digits of a number, which would merge the keys of different large integers. */
static void keep_all_digits(lua_State *l, int at)
{
    char text[24];
    double n = lua_type(l, at) == LUA_TNUMBER ? lua_tonumber(l, at) : 0;
    if (n != floor(n) || fabs(n) < 1e14 || fabs(n) > 0x1p64) return;
    (void)snprintf(text, sizeof text, "%.0f", n);
    lua_pushstring(l, text);
    lua_replace(l, at);
}

static struct bytes take_key(lua_State *l, int at)
{
    size_t size;
    int type = lua_type(l, at);
    if (type != LUA_TSTRING && type != LUA_TNUMBER)
        luaL_error(l, "emit was given a %s for a key; use a string or number",
                   lua_islightuserdata(l, at) ? "null" : luaL_typename(l, at));
    const char *text = lua_tolstring(l, at, &size);
    if (size > SORTER_KEY_MAX)
        luaL_error(l, "emit was given a key of %d bytes; the limit is 65536 bytes", (int)size);
    return bytes_of(text, size);
}

static bool send(struct lua_task *t, uint32_t partition, struct bytes key, struct bytes value)
{
    char error[LUA_TASK_ERROR_MAX] = "";
    if (t->o.out(t->o.ctx, partition, key, value, error)) return true;
    return fail(t, "%s%s", error, t->where);
}

static bool put(struct lua_task *t, struct bytes key, struct bytes value)
{
    if (t->phase == REDUCING) return send(t, 0, key, value);
    if (t->phase == COMBINING) {
        if (!t->run) return send(t, t->partition, key, value);
        sorter_write(t->run, t->partition, key, value);
        return true;
    }
    uint32_t partition = (uint32_t)(hash64(key, 0) % t->o.partitions);
    return sorter_add(t->sorter, partition, key, value) || fail_sorter(t);
}

/* Fatal errors also set t->failed, so that user code cannot catch them with pcall and continue. */
static int emit(lua_State *l)
{
    struct lua_task *t = task_of(l);
    if (t->failed) return luaL_error(l, "the task has already failed");
    if (t->phase == IDLE)
        return luaL_error(l, "emit may only be called from map, combine, reduce or task");
    if (lua_gettop(l) < 2)
        return luaL_error(l, "emit takes a key and a value; write emit(key, value)");
    if (lua_gettop(l) > 2)
        trace(t, l, "  (emit ignores ", lua_gettop(l) - 2,
              "; to emit several values, use a table)");
    lua_settop(l, 2);
    trace(t, l, "  emit(", 2, ")");
    t->has_emitted[t->phase] = true;
    keep_all_digits(l, 1);
    struct bytes key = take_key(l, 1), value = take_value(t, l, 2);
    if (t->phase == COMBINING && !bytes_equal(key, t->key))
        return luaL_error(l, "combine may only emit the key that it was called with");
    return put(t, key, value) ? 0 : luaL_error(l, "the task has failed");
}

/* ---- calls into Lua ---- */

static void push_ref(lua_State *l, int ref)
{
    lua_rawgeti(l, LUA_REGISTRYINDEX, ref);
}

static int next_value(lua_State *l)
{
    struct lua_task *t = task_of(l);
    struct bytes value;
    if (lua_tonumber(l, lua_upvalueindex(2)) != (lua_Number)t->group) return 0;
    /* Only a `for` loop passes arguments to its iterator. */
    if (t->values_ended && lua_gettop(l))
        return luaL_error(l, "the values of a key can be read only once; compute everything in one "
                             "loop");
    int r = groups_value(t->groups, &value);
    if (r < 0) {
        fail_sorter(t);
        return luaL_error(l, "the task has failed");
    }
    t->values_ended |= !r && lua_gettop(l);
    if (!r) return 0;
    lua_value_push(l, value);
    trace(t, l, "  value ", 1, "");
    return 1;
}

static bool call(struct lua_task *t, lua_State *l, int args, const char *function)
{
    if (lua_pcall(l, args, 0, 0)) return fail_lua(t, l, function);
    return !t->failed;
}

/* Arguments for calling f(key, values, emit) under lua_cpcall(), which is needed because pushing
 * the arguments can run out of memory. */
struct group_call {
    struct lua_task *t;
    int function;
};

/* Calls the function below its `args` arguments. A function that returns its result instead of
 * emitting it would silently produce nothing, so the log gets a warning. It is not an error,
 * because correct code also returns values, as in `return text:gsub("%w+", emit_word)`. */
static void call_emitting(struct lua_task *t, lua_State *l, int args)
{
    const struct bytes warning = BYTES("the function returned a value but emitted nothing; to "
                                       "produce output, call emit(key, value)");
    lua_call(l, args, 2);
    if (t->has_emitted[t->phase] || t->has_returned[t->phase]) return;
    bool scalar = t->phase != MAPPING && lua_isstring(l, -2);
    if (!scalar && !lua_istable(l, -2) && (!lua_isstring(l, -2) || lua_isnil(l, -1))) return;
    if (lua_type(l, -1) == LUA_TNUMBER && lua_tonumber(l, -1) == 0)
        return; /* gsub without a match */
    t->has_returned[t->phase] = true;
    if (t->o.log && !t->o.log(t->o.ctx, warning)) t->o.log = NULL;
}

static int group_protected(lua_State *l)
{
    struct group_call *c = lua_touserdata(l, 1);
    push_ref(l, c->function);
    lua_pushlstring(l, (const char *)c->t->key.data, c->t->key.size);
    trace(c->t, l, c->t->phase == REDUCING ? "reduce(" : "combine(", 1, ")");
    lua_pushlightuserdata(l, c->t);
    lua_pushnumber(l, (lua_Number)c->t->group);
    lua_pushcclosure(l, next_value, 2);
    push_ref(l, c->t->emit);
    call_emitting(c->t, l, 3);
    return 0;
}

static bool group_in_lua(struct lua_task *t, int function, const char *name)
{
    struct group_call c = {t, function};
    t->group++;
    t->values_ended = false;
    if (lua_cpcall(t->l, group_protected, &c)) return fail_lua(t, t->l, name);
    return !t->failed;
}

/* Implements the SUM, COUNT, MIN and MAX clauses in C. Counts that were already combined must be
 * summed, not counted again, which is why COMBINE does not offer COUNT. */
static bool group_in_c(struct lua_task *t, uint8_t op, const char *name)
{
    struct bytes data;
    struct task_value v;
    double sum = 0;
    uint64_t n = 0;
    int r;
    while ((r = groups_value(t->groups, &data)) > 0) {
        bool number = task_value_get(data, &v) && v.kind == TASK_NUMBER;
        if (v.kind == TASK_TABLE && op != JOB_OP_COUNT)
            return fail_in(t, name, "SUM, MIN and MAX cannot add up tables; define a Lua function");
        if (!number && op != JOB_OP_COUNT) {
            return fail_in(
                t, name,
                op == JOB_OP_SUM
                    ? "SUM requires numbers; convert the emitted values with tonumber()"
                    : "MIN and MAX require numbers; convert the emitted values with tonumber()");
        }
        if (op == JOB_OP_COUNT)
            sum += 1;
        else if (op == JOB_OP_SUM)
            sum += v.number;
        else
            sum = !n ? v.number : op == JOB_OP_MIN ? fmin(sum, v.number) : fmax(sum, v.number);
        n++;
    }
    if (r < 0) return fail_sorter(t);
    struct buf *to = value_buffer(t);
    task_value_put_number(to, sum);
    return put(t, t->key, buf_bytes(to));
}

static bool group(struct lua_task *t, struct groups *g, struct bytes key)
{
    bool reduces = t->phase == REDUCING;
    uint8_t op = reduces ? t->reduce_op : t->combine_op;
    t->groups = g;
    t->key = key;
    t->has_key = true;
    return op ? group_in_c(t, op, reduces ? "reduce" : "combine")
              : group_in_lua(t, reduces ? t->reduce : t->combine, reduces ? "reduce" : "combine");
}

/* The sorter's combine callback. It runs when the sorter spills during a map call, and during the
 * final merge. */
static bool combine_run(void *ctx, struct groups *g, uint32_t partition, struct bytes key,
                        struct sorter_run *out)
{
    struct lua_task *t = ctx;
    struct lua_task was = {.phase = t->phase, .key = t->key, .has_key = t->has_key};
    t->phase = COMBINING;
    t->run = out;
    t->partition = partition;
    bool good = group(t, g, key);
    t->run = NULL;
    t->phase = was.phase;
    t->key = was.key;
    t->has_key = was.has_key;
    return good;
}

/* ---- input ---- */

struct map_call {
    struct lua_task *t;
    const struct record *r;
};

static int map_protected(lua_State *l)
{
    struct map_call *c = lua_touserdata(l, 1);
    const struct record *r = c->r;
    push_ref(l, c->t->map);
    lua_pushlstring(l, (const char *)r->key.data, r->key.size);
    lua_value_push_record(l, r, &c->t->document);
    trace(c->t, l, "map(", 2, ")");
    push_ref(l, c->t->emit);
    push_ref(l, c->t->type[r->type]);
    call_emitting(c->t, l, 4);
    return 0;
}

bool lua_task_record(struct lua_task *t, const struct record *r)
{
    struct map_call c = {t, r};
    if (t->failed) return false;
    t->phase = MAPPING;
    t->key = r->key;
    t->record_type = r->type;
    t->has_key = true;
    if (lua_cpcall(t->l, map_protected, &c)) fail_lua(t, t->l, "map");
    t->phase = IDLE;
    t->has_key = false;
    return !t->failed;
}

struct task_call {
    struct lua_task *t;
    uint32_t count;
};

static int task_protected(lua_State *l)
{
    struct task_call *c = lua_touserdata(l, 1);
    push_ref(l, c->t->map);
    lua_pushnumber(l, c->t->o.task);
    lua_pushnumber(l, c->count);
    trace(c->t, l, "task(", 2, ")");
    push_ref(l, c->t->emit);
    call_emitting(c->t, l, 3);
    return 0;
}

bool lua_task_number(struct lua_task *t, uint32_t count)
{
    struct task_call c = {t, count};
    if (t->failed) return false;
    t->phase = MAPPING;
    if (lua_cpcall(t->l, task_protected, &c)) fail_lua(t, t->l, "task");
    t->phase = IDLE;
    return !t->failed;
}

bool lua_task_pair(struct lua_task *t, struct bytes key, struct bytes value)
{
    struct task_value v;
    if (t->failed) return false;
    if (key.size > SORTER_KEY_MAX || value.size > SORTER_VALUE_MAX || !task_value_get(value, &v))
        return fail(
            t,
            "received a corrupt pair from another task (task %u, attempt %u); submit the job again",
            t->o.task, t->o.attempt);
    return sorter_add(t->sorter, 0, key, value) || fail_sorter(t);
}

static bool forward_values(struct lua_task *t, struct groups *g, struct bytes key)
{
    struct bytes value;
    int r;
    while ((r = groups_value(g, &value)) > 0)
        if (!send(t, t->partition, key, value)) return false;
    return r < 0 ? fail_sorter(t) : true;
}

static bool walk(struct lua_task *t, struct groups *g)
{
    struct bytes key;
    int r;
    bool unchanged = t->phase == COMBINING && !t->combine_op && t->combine == LUA_NOREF;
    while ((r = groups_next(g, &t->partition, &key)) > 0)
        if (!(unchanged ? forward_values(t, g, key) : group(t, g, key))) return false;
    return r < 0 ? fail_sorter(t) : true;
}

/* With REPLACE, a result that is empty by mistake would delete all keys with the prefix. */
static bool check_returns(struct lua_task *t)
{
    for (enum phase p = MAPPING; p <= REDUCING && t->o.spec->replace; p++)
        if (t->has_returned[p] && !t->has_emitted[p])
            return fail(t,
                        "%s returned a value but emitted nothing, so REPLACE could delete the "
                        "earlier result; call emit(key, value), and return nothing%s",
                        phase_names[p], t->where);
    return true;
}

bool lua_task_end(struct lua_task *t)
{
    if (t->failed) return false;
    struct groups *g = sorter_groups(t->sorter);
    if (!g) return fail_sorter(t);
    t->phase = t->o.reduces ? REDUCING : COMBINING;
    bool good = walk(t, g) && check_returns(t);
    t->phase = IDLE;
    t->has_key = false;
    return good;
}

/* ---- initialization ---- */

static bool run_source(struct lua_task *t, struct bytes source, const char *name)
{
    if (!source.size) return true;
    if (lua_sandbox_load(t->l, source, name)) return fail_lua(t, t->l, phase_names[IDLE]);
    return call(t, t->l, 0, phase_names[IDLE]);
}

/* Returns a registry reference to the global function `name`, or LUA_NOREF if it is not defined. */
static int function(struct lua_task *t, const char *name)
{
    lua_getglobal(t->l, name);
    if (lua_isfunction(t->l, -1)) return luaL_ref(t->l, LUA_REGISTRYINDEX);
    lua_pop(t->l, 1);
    return LUA_NOREF;
}

static bool take_functions(struct lua_task *t)
{
    const struct job_spec *s = t->o.spec;
    bool tasks = s->kind == JOB_KIND_TASKS;
    const char *name = tasks ? "task" : "map";
    t->map = function(t, name);
    t->combine = function(t, "combine");
    t->reduce = function(t, "reduce");
    t->combine_op = s->combine.size ? JOB_OP_NONE : s->combine_op;
    t->reduce_op = s->reduce.size ? JOB_OP_NONE : s->reduce_op;
    if (!t->o.reduces && t->map == LUA_NOREF)
        return fail(t,
                    "the Lua source defines no function %s; define it without `local`, as "
                    "function %s(%s, emit)",
                    name, name, tasks ? "i, n" : "key, value");
    if (!t->reduce_op && t->reduce == LUA_NOREF)
        return fail(t, "the Lua source defines no function reduce; define it without `local`, as "
                       "function reduce(key, values, emit), or add REDUCE SUM (--reduce sum)");
    if (s->combine.size && t->combine == LUA_NOREF)
        return fail(t, "the Lua source of COMBINE defines no function combine; define it as a "
                       "global function");
    return true;
}

static void seed(struct lua_task *t)
{
    lua_getglobal(t->l, "math");
    lua_getfield(t->l, -1, "randomseed");
    lua_pushnumber(t->l, t->o.task);
    lua_call(t->l, 1, 0);
    lua_pop(t->l, 1);
}

static void set_globals(struct lua_task *t, lua_State *l)
{
    const struct job_spec *s = t->o.spec;
    push_ref(l, t->emit), lua_setglobal(l, "emit");
    lua_pushlightuserdata(l, t);
    lua_pushcclosure(l, log_line, 1);
    lua_pushvalue(l, -1), lua_setglobal(l, "print");
    lua_setglobal(l, "log");
    lua_createtable(l, 0, s->arguments);
    for (const struct job_argument *a = s->argument; a < s->argument + s->arguments; a++) {
        lua_push_bytes(l, a->name), lua_push_bytes(l, a->value);
        lua_rawset(l, -3);
    }
    lua_setglobal(l, "ARGS");
}

static int prepare(lua_State *l)
{
    char name[64];
    struct lua_task *t = lua_touserdata(l, 1);
    const struct job_spec *s = t->o.spec;
    lua_pushlightuserdata(l, t);
    lua_pushcclosure(l, emit, 1);
    t->emit = luaL_ref(l, LUA_REGISTRYINDEX);
    for (unsigned i = 0; i < RECORD_TYPES; i++) {
        lua_pushstring(l, record_kind_name(i));
        t->type[i] = luaL_ref(l, LUA_REGISTRYINDEX);
    }
    seed(t);
    set_globals(t, l);
    const char *unnamed = s->kind == JOB_KIND_TASKS ? "task" : "map";
    (void)snprintf(name, sizeof name, "=%s", t->o.source_name ? t->o.source_name : unnamed);
    if (run_source(t, s->map, name) && run_source(t, s->combine, "=combine") &&
        run_source(t, s->reduce, "=reduce"))
        (void)take_functions(t);
    return 0;
}

struct lua_task *lua_task_new(const struct lua_task_options *o)
{
    struct lua_task *t = mem_zalloc(sizeof *t);
    ASSERT(o->spec->kind != JOB_KIND_QUERY && (o->reduces || o->partitions));
    t->o = *o;
    if (!o->trace)
        (void)snprintf(t->where, sizeof t->where, " (task %u, attempt %u)", o->task, o->attempt);
    t->map = t->combine = t->reduce = LUA_NOREF;
    t->heap.max = o->memory_max / 2;
    t->l = lua_sandbox_new(&t->heap);
    if (!t->l) {
        fail(t, "cannot create a Lua state; raise LIMITS MEMORY");
        return t;
    }
    if (lua_cpcall(t->l, prepare, t)) fail_lua(t, t->l, phase_names[IDLE]);
    bool combines = !o->reduces && (t->combine_op || t->combine != LUA_NOREF);
    t->sorter = sorter_new(&(struct sorter_options){.memory_max = o->memory_max / 2,
                                                    .spill_fd = o->spill_fd,
                                                    .spill_max = o->spill_max,
                                                    .combine = combines ? combine_run : NULL,
                                                    .ctx = t});
    return t;
}

void lua_task_free(struct lua_task *t)
{
    if (!t) return;
    if (t->l) lua_sandbox_close(t->l, &t->heap);
    sorter_free(t->sorter);
    buf_deinit(&t->value[0]);
    buf_deinit(&t->value[1]);
    buf_deinit(&t->line), buf_deinit(&t->document), buf_deinit(&t->heap.scratch);
    mem_free(t);
}

const char *lua_task_error(const struct lua_task *t)
{
    return t->failed ? t->error : NULL;
}

uint64_t lua_task_spilled(const struct lua_task *t)
{
    return t->sorter ? sorter_spilled(t->sorter) : 0;
}
