#include "base/assert.h"
#include "base/mem.h"
#include "redis/encoding/object.h"
#include "redis/protocol/reply_parse.h"
#include "script/internal.h"

#define STRIDE_MAX 200u /* The maximum number of instructions between two checks of the limits. */
#define STRIDE_MIN 4u
/* The bytes that may be processed between two checks, if every instruction processes the largest
 * value. */
#define STRIDE_BYTES (32u << 20)
#define PARSE_BYTES  1024u /* The bytes of source that are parsed between two checks. */
/* The bytes of garbage that may accumulate before a full collection follows a run. */
#define GARBAGE_MAX (8u << 20)

/* All scripts of one command together may take this multiple of limits.time_ns. */
#define SHARED_TIME_LIMITS 2
/* For each byte of source, this much of a run's time is not charged to the shared limit. */
#define FREE_NS_PER_BYTE    32
#define SIBLING_CACHE_BYTES (1u << 20)

/* ---- memory ---- */

/* Checks the limits more often after a large allocation, because one instruction can take time
 * proportional to the size of its operand. */
static void shorten_stride(struct script_engine *e, size_t size)
{
    e->stride = size < STRIDE_BYTES / STRIDE_MIN ? (uint32_t)(STRIDE_BYTES / size) : STRIDE_MIN;
    e->check_at = 0;
    engine_watch(e, e->running);
}

static void *allocate(void *ctx, void *old, size_t had, size_t wanted)
{
    struct script_engine *e = ctx;
    if (!old) had = 0;
    if (wanted == 0) {
        mem_free(old);
        e->used -= had;
        return NULL;
    }
    if (wanted > had && !e->unbounded) {
        if (e->used + (wanted - had) > e->used_max) {
            e->codec.out_of_memory = true;
            return NULL;
        }
        if (wanted * e->stride > STRIDE_BYTES && e->stride > STRIDE_MIN) shorten_stride(e, wanted);
    }
    void *p = mem_realloc(old, wanted);
    e->used += wanted - had;
    return p;
}

/* ---- limits ---- */

static uint64_t steps_to_ns(uint64_t steps)
{
    return steps * 1000 / SCRIPT_STEPS_PER_US;
}

static const struct view_pause *pause_of(const struct script_engine *e)
{
    return e->view ? e->view->miss.pause : NULL;
}

/* Returns the host's clock without the pauses of the evaluation. */
static uint64_t running_ns(const struct script_engine *e)
{
    return e->host.now ? e->host.now(e->host.ctx) - engine_paused_ns(e) : 0;
}

/* Returns the clock to which the time limit applies; `now` is running_ns. The CPU time is measured
 * at each pause and estimated in between, so it may step back a little. */
static uint64_t limit_clock(const struct script_engine *e, uint64_t now)
{
    const struct view_pause *p = pause_of(e);
    return p ? p->cpu_ns + e->view->work - p->cpu_at_work : now;
}

static uint64_t used_ns(const struct script_engine *e, uint64_t now)
{
    uint64_t clock = limit_clock(e, now);
    return clock > e->time.began ? clock - e->time.began : 0;
}

uint64_t engine_used_ns(const struct script_engine *e)
{
    return used_ns(e, running_ns(e));
}

/* Code that cannot pause has a lower limit. */
static uint64_t time_limit_ns(const struct script_engine *e)
{
    bool capped = !pause_of(e) && e->limits.time_ns > SCRIPT_BLOCKING_NS;
    return capped ? SCRIPT_BLOCKING_NS : e->limits.time_ns;
}

static void time_begin(struct script_engine *e)
{
    uint64_t now = running_ns(e), work = e->view ? e->view->work : 0;
    uint64_t steps_max = pause_of(e) ? UINT64_MAX : SCRIPT_BLOCKING_NS / 1000 * SCRIPT_STEPS_PER_US;
    e->time =
        (struct run_time){.limit_ns = time_limit_ns(e),
                          .limit_steps = e->limits.steps < steps_max ? e->limits.steps : steps_max,
                          .began = limit_clock(e, now),
                          .charged_at = now,
                          .charged_work = work};
}

/* Adds the run's latest work to its view, which may yield or refuse. The work is estimated from the
 * instructions, or is the elapsed time that no command has charged, whichever is larger. Returns
 * false if the run must stop. */
static bool charge_view(struct script_engine *e, uint64_t now)
{
    struct run_time *t = &e->time;
    uint64_t ns = steps_to_ns(e->steps - t->charged_steps), elapsed = now - t->charged_at,
             by_commands = e->view->work - t->charged_work;
    if (elapsed > by_commands + ns) ns = elapsed - by_commands;
    bool may_go_on = view_work(e->view, ns);
    t->charged_steps = e->steps;
    t->charged_at = now;
    t->charged_work = e->view->work;
    return may_go_on;
}

/* Adds `steps` to the run's instruction count. Returns false, with the reason in e->stop_reason, if
 * the run must stop. */
static bool charge_steps(struct script_engine *e, uint64_t steps)
{
    e->steps += steps;
    if (e->stop_reason || e->steps < e->check_at) return !e->stop_reason;
    e->check_at = e->steps + e->stride;
    uint64_t now = running_ns(e);
    if (e->view && !charge_view(e, now))
        e->stop_reason = STOP_VIEW;
    else if (e->steps > e->time.limit_steps ||
             (e->key_discovery.active && e->steps > e->key_discovery.step_deadline))
        e->stop_reason = STOP_STEPS;
    else if (used_ns(e, now) > e->time.limit_ns)
        e->stop_reason = STOP_TIME;
    return !e->stop_reason;
}

int engine_stop(struct script_engine *e, lua_State *L, enum stop_reason why)
{
    e->stop_reason = (uint8_t)why;
    lua_pushliteral(L, "the run has ended");
    return lua_error(L);
}

void engine_charge(struct script_engine *e, lua_State *L, uint64_t steps)
{
    if (!charge_steps(e, steps)) (void)engine_stop(e, L, e->stop_reason);
}

static void count_hook(lua_State *L, lua_Debug *ar)
{
    struct script_engine *e = engine_of(L);
    (void)ar;
    engine_charge(e, L, e->stride);
}

void engine_watch(struct script_engine *e, lua_State *L)
{
    e->running = L;
    (void)lua_sethook(L, count_hook, LUA_MASKCOUNT, (int)e->stride);
}

/* ---- compiling ---- */

static const char *next_text(lua_State *L, void *ctx, size_t *size)
{
    struct reader *text = ctx;
    *size = reader_remaining(text) < PARSE_BYTES ? reader_remaining(text) : PARSE_BYTES;
    if (!*size || !charge_steps(engine_of(L), *size)) return NULL;
    return (const char *)reader_take(text, *size).data;
}

bool engine_compile(struct script_engine *e, lua_State *L, struct bytes text, const char *name)
{
    struct reader r = reader_of(text);
    /* Lua also recognizes bytecode by this first byte. */
    if (text.size && text.data[0] == LUA_SIGNATURE[0]) {
        lua_pushliteral(L, "bytecode is not loaded; pass Lua source text");
        return false;
    }
    /* Lua's parser does not protect the chunk name from the garbage collector. Strings are
     * interned, so this copy on the stack does. */
    lua_pushstring(L, name);
    bool ok = lua_load(L, next_text, &r, name) == 0;
    lua_remove(L, -2);
    /* Stop here if a limit cut the source short, because the compiled code would be incomplete. */
    engine_charge(e, L, 1);
    return ok;
}

/* ---- Lua state ---- */

static int make_sandbox(lua_State *L)
{
    sandbox_make(engine_of(L), L);
    return 0;
}

bool engine_open(struct script_engine *e)
{
    if (e->lua) return true;
    if (e->host.disabled) return false;
    e->unbounded = true;
    e->lua = lua_newstate(allocate, e);
    if (!e->lua) return false;
    if (lua_cpcall(e->lua, make_sandbox, NULL) != 0) {
        lua_close(e->lua);
        e->lua = NULL;
        return false;
    }
    lua_settop(e->lua, 0);
    (void)lua_gc(e->lua, LUA_GCCOLLECT, 0);
    e->used_after_gc = e->used;
    return true;
}

/* Writes the error for a failure of engine_open(). */
static void reply_not_open(const struct script_engine *e, struct reply *out)
{
    if (e->host.disabled) return reply_fail(out, FAILURE_SCRIPTING_DISABLED);
    reply_failf(out, FAILURE_UNAVAILABLE,
                "cannot create a Lua state on this node, so it cannot run scripts; check its Lua "
                "5.1 library");
}

struct codec *codec_of(lua_State *L)
{
    return &engine_of(L)->codec;
}

static void charge_codec(void *e, lua_State *L, uint64_t steps)
{
    engine_charge(e, L, steps);
}

/* Resets the per-run state and calls `fn` under the limits. On failure, returns false with the
 * error on top of the stack. */
static bool run_bounded(struct script_engine *e, lua_CFunction fn)
{
    e->stop_reason = STOP_NONE;
    e->refusal = FAILURE_NONE;
    e->loading = false;
    e->version = 2;
    e->steps = 0;
    e->check_at = e->stride = STRIDE_MAX;
    time_begin(e);
    e->random = RANDOM_UNSEEDED;
    e->used_max = e->used + e->limits.memory;
    e->codec = (struct codec){
        .text = &e->text, .memory_max = e->limits.memory, .charge = charge_codec, .ctx = e};
    json_begin(&e->codec.json);
    key_discovery_begin(&e->key_discovery);
    engine_watch(e, e->lua);
    e->unbounded = false;
    bool ok = lua_cpcall(e->lua, fn, NULL) == 0;
    e->unbounded = true; /* An allocation failure outside protected mode would be fatal. */
    return ok;
}

/* Loaded libraries stay only while the Lua state is below half of one run's limit. */
static void collect_garbage(struct script_engine *e)
{
    (void)lua_gc(e->lua, LUA_GCCOLLECT, 0);
    bool dropped = false;
    LIST_FOR_EACH (struct chunk, c, &e->chunks, used) {
        if (e->used <= e->limits.memory / 2) break;
        dropped |= c->library.ref != LUA_NOREF;
        library_state_drop(e, &c->library);
    }
    if (dropped) (void)lua_gc(e->lua, LUA_GCCOLLECT, 0);
    e->used_after_gc = e->used;
}

static void run_end(struct script_engine *e)
{
    lua_settop(e->lua, 0);
    /* A table that has failed to grow may be damaged. */
    if (e->library && e->codec.out_of_memory) library_state_drop(e, e->library);
    e->library = NULL;
    if (e->used > e->used_after_gc + GARBAGE_MAX) collect_garbage(e);
    if (e->reply.capacity > GARBAGE_MAX) buf_deinit(&e->reply);
    if (e->text.capacity > GARBAGE_MAX) buf_deinit(&e->text);
}

/* ---- time limit shared by the scripts of one EXEC or the libraries of one FUNCTION RESTORE
 * ---- */

/* Returns false, and fails the whole command, if its scripts have used up their shared time. */
static bool shared_time_left(const struct script_engine *e, struct view *v)
{
    if (v->meters.script_ns <= SHARED_TIME_LIMITS * time_limit_ns(e)) return true;
    view_refuse(v, VIEW_SCRIPTS_TOO_LONG);
    return false;
}

/* Charges the finished run to the shared limit. Instructions count as well as elapsed time, because
 * the clock stands still in the simulator. The free allowance grows with the source size, which the
 * request size bounds. This lets job-queue libraries send thousands of short calls of a long script
 * in one EXEC. */
static void shared_time_charge(const struct script_engine *e, struct view *v, struct bytes code,
                               uint64_t now)
{
    uint64_t ns = steps_to_ns(e->steps), elapsed_ns = used_ns(e, now);
    uint64_t free_ns = FREE_NS_PER_BYTE * code.size;
    if (elapsed_ns > ns) ns = elapsed_ns;
    if (ns > free_ns) v->meters.script_ns += ns - free_ns;
}

/* ---- errors ---- */

/* Formats the error on top of the stack as the text of an error reply. The error is a string or a
 * Redis-style table {err, source, line}. */
static void error_text(lua_State *L, const char *name, struct buf *text)
{
    size_t size = 0;
    const char *err = NULL;
    bool table = lua_istable(L, -1);
    if (table) {
        lua_pushliteral(L, "err");
        lua_rawget(L, -2);
    }
    if (lua_type(L, -1) == LUA_TSTRING) err = lua_tolstring(L, -1, &size);
    if (!err) {
        err = "ERR unknown error";
        size = strlen(err);
    }
    if (!table && strncmp(err, "ERR ", 4) != 0) buf_append_bytes(text, BYTES("ERR "));
    buf_append(text, err, size);
    if (table) lua_pop(L, 1);
    if (!table || !name) return;
    lua_pushliteral(L, "source");
    lua_rawget(L, -2);
    lua_pushliteral(L, "line");
    lua_rawget(L, -3);
    buf_printf(text, " script: %s", name);
    if (lua_isstring(L, -2) && lua_isnumber(L, -1))
        buf_printf(text, ", on %s:%d", lua_tostring(L, -2), (int)lua_tonumber(L, -1));
    buf_u8(text, '.');
    lua_pop(L, 2);
}

static void limit_text(const struct script_engine *e, struct buf *text)
{
    if (e->loading)
        buf_printf(
            text,
            "ERR FUNCTION LOAD timeout: a library may only register functions as it is loaded");
    else if (e->stop_reason == STOP_TIME)
        buf_printf(text,
                   "ERR the script ran for more than %llu ms and was stopped; nothing was changed. "
                   "Do less work per call; lua-time-limit sets the limit",
                   (unsigned long long)(e->time.limit_ns / 1000000));
    else
        buf_printf(
            text,
            "ERR the script ran for more than %llu million instructions and was stopped; nothing "
            "was changed. Do less work per call; lua-time-limit sets the limit",
            (unsigned long long)(e->time.limit_steps / 1000000));
}

/* Writes an error reply, which must be a single line. */
static void reply_text(struct reply *out, struct buf *text)
{
    for (size_t i = 0; i < text->size; i++)
        if (text->data[i] == '\r' || text->data[i] == '\n' || text->data[i] == 0)
            text->data[i] = ' ';
    buf_u8(text, 0);
    reply_error(out, (const char *)text->data);
}

bool engine_protected(struct script_engine *e, lua_CFunction fn, struct buf *error)
{
    if (!engine_open(e)) {
        SCOPED_BUF reply = {0};
        reply_not_open(e, &(struct reply){&reply, 2});
        buf_append_bytes(error, reply_parse(buf_bytes(&reply)).bytes);
        return false;
    }
    bool ok = run_bounded(e, fn);
    if (!ok && e->stop_reason)
        limit_text(e, error);
    else if (!ok)
        error_text(e->lua, NULL, error);
    run_end(e);
    return ok;
}

/* ---- running a script ---- */

void engine_check_data_limit(struct script_engine *e, lua_State *L, unsigned flags)
{
    struct view *v = e->view;
    if (flags & (SCRIPT_NO_WRITES | SCRIPT_ALLOW_OOM)) v->eviction.full_dbs = 0;
    if (!(v->eviction.full_dbs >> v->db & 1)) return;
    view_refuse(v, VIEW_DATA_LIMIT);
    (void)engine_stop(e, L, STOP_VIEW);
}

/* Pushes the function to call and its arguments, and returns the number of arguments. */
static int push_script(struct script_engine *e, lua_State *L)
{
    const struct script_call *call = e->call;
    struct chunk *c = chunk_of(e, CHUNK_SCRIPT, call->code);
    sandbox_begin(e, L, &call->keys, &call->args);
    if (!chunk_push(e, L, c)) return lua_error(L);
    bool only_reads = (c->flags & SCRIPT_NO_WRITES) != 0;
    if (c->declared && e->read_only && !only_reads) {
        lua_pushliteral(L, SCRIPT_ERR_WRITES);
        return lua_error(L);
    }
    e->read_only |= only_reads;
    if (c->declared) engine_check_data_limit(e, L, c->flags);
    return 0;
}

static int push_function(struct script_engine *e, lua_State *L)
{
    library_push(e, L);
    sandbox_push_list(L, &e->call->keys);
    sandbox_push_list(L, &e->call->args);
    return 2;
}

static void put_name(struct script_engine *e, char name[SCRIPT_NAME_MAX + 1])
{
    const struct script_call *call = e->call;
    struct bytes is = call->function;
    if (!is.data) is = bytes_of(chunk_of(e, CHUNK_SCRIPT, call->code)->sha, SHA1_HEX);
    size_t size = is.size < SCRIPT_NAME_MAX ? is.size : SCRIPT_NAME_MAX;
    memcpy(name, is.data, size);
    name[size] = 0;
}

static int run_protected(lua_State *L)
{
    struct script_engine *e = engine_of(L);
    lua_settop(L, 0);
    lua_rawgeti(L, LUA_REGISTRYINDEX, e->handler);
    int args = e->call->function.data ? push_function(e, L) : push_script(e, L);
    if (lua_pcall(L, args, 1, 1) == 0) {
        library_state_end_call(e, L);
        convert_to_reply(e, L, lua_gettop(L));
        return 0;
    }
    if (e->stop_reason) return lua_error(L);
    char name[SCRIPT_NAME_MAX + 1];
    put_name(e, name);
    buf_clear(&e->text);
    error_text(L, name, &e->text);
    lua_pushnil(L); /* A nil error value signals that the message is in e->text. */
    return lua_error(L);
}

static void undo_writes(struct view *v, struct view_mark mark)
{
    if (!object_rewind_except_expiry(v, mark)) v->missed = true;
}

static void run_failed(struct script_engine *e, struct view_mark mark, size_t before)
{
    SCOPED_BUF text = {0};
    /* An error that the script raised may reveal what it read. */
    e->stop_reason ? view_rewind(e->view, mark) : undo_writes(e->view, mark);
    e->out->out->size = before;
    if (e->stop_reason)
        limit_text(e, &text);
    else if (lua_isnil(e->lua, -1))
        buf_append_bytes(&text, buf_bytes(&e->text));
    else
        error_text(e->lua, NULL, &text);
    reply_text(e->out, &text);
}

/* Returns why a script has failed, whatever the text of its error is. */
static enum failure failure_of(const struct script_engine *e)
{
    if (e->stop_reason) return FAILURE_LIMIT;
    return e->refusal ? e->refusal : e->codec.out_of_memory ? FAILURE_LIMIT : FAILURE_OWN;
}

/* The script's reply starts at the offset `before`. A script that has caught a refusal and returns
 * an error is refused too, so it must not keep the writes that it has made until then (G5). */
static void report_outcome(struct script_engine *e, bool returned, struct view_mark mark,
                           size_t before)
{
    const struct buf *reply = e->out->out;
    bool failed = reply_is_error(bytes_of(reply->data + before, reply->size - before));
    enum failure why = failed ? failure_of(e) : FAILURE_NONE;
    if (returned && failed && why != FAILURE_OWN) undo_writes(e->view, mark);
    if (e->out->failure) *e->out->failure = why;
}

static void run_call(struct script_engine *e)
{
    struct view *v = e->view;
    struct view_mark mark = view_mark(v);
    size_t before = e->out->out->size;
    e->out_max = v->reply ? v->reply_max : before + OUTPUT_MAX;
    e->start = mark;
    e->kept_bytes = 0;
    e->read_only = e->call->read_only;
    bool ok = run_bounded(e, run_protected);
    key_discovery_end(e);
    ASSERT(e->stop_reason != STOP_VIEW || v->missed);
    if (!ok && !v->missed) run_failed(e, mark, before);
    if (!v->missed) report_outcome(e, ok, mark, before);
    run_end(e);
    if (e->calls.size && !v->missed && !v->miss.ahead.active)
        e->host.report_calls(e->host.ctx, buf_bytes(&e->calls));
    buf_deinit(&e->calls);
    if (v->missed) return;
    uint64_t now = running_ns(e);
    shared_time_charge(e, v, e->call->code, now);
    (void)charge_view(e, now);
}

static void engine_run(struct script_runner *r, struct view *v, const struct script_call *call,
                       struct reply *out)
{
    struct script_engine *e = (struct script_engine *)r;
    if (call->code.size > SCRIPT_CODE_MAX) {
        reply_failf(
            out, FAILURE_LIMIT,
            "the script is too large: a script has at most %u KiB; pass data in ARGV instead",
            SCRIPT_CODE_MAX >> 10);
        return;
    }
    if (!engine_open(e)) {
        reply_not_open(e, out);
        return;
    }
    e->view = v;
    e->call = call;
    e->out = out;
    if (shared_time_left(e, v)) run_call(e);
    e->view = NULL;
    e->call = NULL;
    e->out = NULL;
}

/* ---- validation without running ---- */

static int compile_protected(lua_State *L)
{
    struct script_engine *e = engine_of(L);
    if (!chunk_push(e, L, chunk_of(e, CHUNK_SCRIPT, e->call->code))) return lua_error(L);
    return 0;
}

static bool engine_compiles(struct script_runner *r, struct bytes code, struct buf *error)
{
    struct script_engine *e = (struct script_engine *)r;
    struct script_call call = {.code = code};
    e->call = &call;
    bool ok = engine_protected(e, compile_protected, error);
    e->call = NULL;
    return ok;
}

static bool engine_describes(struct script_runner *r, struct view *v, struct bytes code,
                             struct buf *functions, struct buf *error)
{
    struct script_engine *e = (struct script_engine *)r;
    if (!shared_time_left(e, v)) return false;
    bool ok = library_describe(r, code, functions, error);
    if (ok) shared_time_charge(e, v, code, running_ns(e));
    return ok;
}

/* ---- lifecycle ---- */

struct script_engine *script_engine_new(const struct script_host *host)
{
    struct script_engine *e = mem_zalloc(sizeof *e);
    e->runner = (struct script_runner){engine_run, engine_compiles, engine_describes};
    e->host = *host;
    e->limits = (struct script_limits){SCRIPT_TIME_NS, SCRIPT_STEPS, SCRIPT_MEMORY, SCRIPT_CACHE,
                                       SCRIPT_COUNT};
    chunks_init(e);
    return e;
}

struct script_engine *script_engine_new_sibling(const struct script_engine *e)
{
    struct script_engine *sibling = script_engine_new(&e->host);
    sibling->limits.cache_bytes = SIBLING_CACHE_BYTES;
    return sibling;
}

void script_engine_copy_limits(struct script_engine *to, const struct script_engine *from)
{
    to->limits.time_ns = from->limits.time_ns;
    to->limits.steps = from->limits.steps;
    to->limits.memory = from->limits.memory;
}

void script_engine_free(struct script_engine *e)
{
    chunks_clear(e);
    if (e->lua) lua_close(e->lua);
    map_deinit(&e->by_hash);
    map_deinit(&e->by_sha);
    buf_deinit(&e->reply);
    buf_deinit(&e->text);
    key_discovery_deinit(&e->key_discovery);
    mem_free(e->args);
    mem_free(e);
}

struct script_runner *script_engine_runner(struct script_engine *e)
{
    return &e->runner;
}

struct script_limits *script_engine_limits(struct script_engine *e)
{
    return &e->limits;
}

size_t script_engine_memory(const struct script_engine *e)
{
    return e->used;
}
