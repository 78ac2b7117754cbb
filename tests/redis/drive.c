/* The driver that differential.py and matrix.py compare with redis-server. It reads requests from
 * standard input, runs them in the test fixture (world.h) with its injected cache misses and
 * invariant checks, and writes the raw replies to standard output. It uses the real clock. HELLO 2
 * and HELLO 3 select the RESP version.
 *
 * An error that is not the command's own (base/outcome.h) has the type byte '!' instead of '-'.
 *
 * Two extra commands help to set up keys. The prefix UNCHECKED runs a request once, without the
 * fixture's checks. BACKDATE key sets the key's expiry in the past without deleting the key.
 *
 * NOTIFY classes enables keyspace events, like the setting notify-keyspace-events. EVENTS returns
 * the events of the previous request, each as [channel, message]. CHANGED key returns 1 if the
 * previous request would make an EXEC fail that watches the key in database 0. */
#include "redis/world.h"
#include "redis/command/notify.h"
#include "redis/command/multi.h"
#include "script/engine.h"
#include "shard/watch.h"

#include <time.h>
#include <unistd.h>

static int64_t wall_ms(void)
{
    struct timespec t;
    (void)clock_gettime(CLOCK_REALTIME, &t);
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

static bool write_all(struct bytes s)
{
    while (s.size > 0) {
        ssize_t n = write(STDOUT_FILENO, s.data, s.size);
        if (n <= 0) return false;
        s.data += n;
        s.size -= (size_t)n;
    }
    return true;
}

/* Replaces a function's name with its code, as a node does before evaluation
 * (node/frontend/script.c). */
static void resolve_function(struct world *w, struct bytes *name)
{
    static struct buf text;
    struct script_library l;
    struct script_function f;
    struct buf head = {0};
    script_row_key(&head, 'f', (struct bytes){0});
    for (size_t i = 0; i < w->count; i++) {
        struct bytes key = buf_bytes(&w->rows[i].key);
        if (key.size < head.size || memcmp(key.data, head.data, head.size) != 0) continue;
        if (!script_library_get(buf_bytes(&w->rows[i].value), &l)) continue;
        struct reader r = reader_of(l.functions);
        for (uint64_t n = reader_varint(&r); n && script_function_get(&r, &f); n--) {
            if (!bytes_equal(f.name, *name)) continue;
            buf_clear(&text);
            script_put_function(&text, f.name, l.code);
            *name = buf_bytes(&text);
            break;
        }
    }
    buf_deinit(&head);
}

static void resolve(struct world *w, struct script_engine *e, struct resp_args *args)
{
    struct bytes body, *v = args->v;
    static struct buf payload;
    if (args->count < 2) return;
    if (args->count > 3 && bytes_equal_nocase(v[0], "restore"))
        v[3] = world_restore_payload(w, v[3], &payload);
    bool reads = bytes_equal_nocase(v[0], "evalsha_ro");
    if ((reads || bytes_equal_nocase(v[0], "evalsha")) && script_engine_body(e, v[1], &body)) {
        v[0] = reads ? BYTES("EVAL_RO") : BYTES("EVAL");
        v[1] = body;
    }
    if (bytes_equal_nocase(v[0], "fcall") || bytes_equal_nocase(v[0], "fcall_ro"))
        resolve_function(w, &v[1]);
    if (!bytes_equal_nocase(v[0], "script")) return;
    bool known =
        args->count == 2 || bytes_equal_nocase(v[2], "sync") || bytes_equal_nocase(v[2], "async");
    if (bytes_equal_nocase(v[1], "flush") && known) script_engine_cache_clear(e);
    for (uint32_t i = 2; i < args->count && bytes_equal_nocase(v[1], "exists"); i++)
        v[i] = script_engine_body(e, v[i], &body) ? BYTES("+") : BYTES("-");
}

static struct bytes backdate(struct world *w, struct bytes key)
{
    w->now_ms -= 60000; /* The next request resets the clock. */
    return world_run_raw(w, (struct bytes[]){BYTES("pexpire"), key, BYTES("1")}, 3);
}

static struct bytes events(struct world *w)
{
    struct reply out = {&w->text, 2};
    struct message m;
    size_t count = 0;
    buf_clear(&w->text);
    for (struct reader r = reader_of(buf_bytes(&w->messages)); message_next(&r, &m); count++) {
        reply_array(&out, 2);
        reply_bulk(&out, m.channel);
        reply_bulk(&out, m.payload);
    }
    size_t end = w->text.size;
    reply_array(&out, count);
    reply_move_header(&out, end, 0);
    return buf_bytes(&w->text);
}

static struct bytes changed(const struct world *w, struct bytes key)
{
    struct watch watch = {0};
    uint64_t version = watch_begin(&watch, 0, 0, key, false);
    if (w->wrote) multi_report_changes(&watch, buf_bytes(&w->effects), false);
    bool same = watch_version(&watch, 0, key) == version;
    watch_clear(&watch);
    return same ? BYTES(":0\r\n") : BYTES(":1\r\n");
}

static struct bytes run(struct world *w, struct script_engine *e, struct resp_args *args)
{
    if (args->count == 2 && bytes_equal_nocase(args->v[0], "hello")) {
        w->version = (uint8_t)(args->v[1].data[0] - '0');
        return BYTES("+OK\r\n");
    }
    if (args->count == 2 && bytes_equal_nocase(args->v[0], "notify"))
        return notify_parse_flags(args->v[1], &w->events) ? BYTES("+OK\r\n") : BYTES("-ERR\r\n");
    if (bytes_equal_nocase(args->v[0], "events")) return events(w);
    if (args->count == 2 && bytes_equal_nocase(args->v[0], "changed"))
        return changed(w, args->v[1]);
    w->unchecked = args->count > 1 && bytes_equal_nocase(args->v[0], "unchecked");
    struct resp_args rest = {.v = args->v + w->unchecked, .count = args->count - w->unchecked};
    if (rest.count == 2 && bytes_equal_nocase(rest.v[0], "backdate")) return backdate(w, rest.v[1]);
    resolve(w, e, &rest);
    struct bytes reply = world_run_raw(w, rest.v, rest.count);
    if (failure_outcome(w->failure) < OUTCOME_REFUSED) return reply;
    buf_clear(&w->text);
    buf_append_bytes(&w->text, reply);
    w->text.data[0] = '!';
    return buf_bytes(&w->text);
}

/* Runs and removes every complete request in `in`. Returns false after a protocol or write
 * error. */
static bool run_all(struct world *w, struct script_engine *e, struct resp_args *args,
                    struct buf *in)
{
    int64_t size;
    while ((size = resp_parse(args, buf_bytes(in))) > 0) {
        w->now_ms = wall_ms();
        if (args->count && !write_all(run(w, e, args))) return false;
        buf_drop_front(in, (size_t)size);
    }
    if (size == 0) return true;
    struct buf error = {0};
    buf_printf(&error, "-ERR %s\r\n", args->error);
    (void)write_all(buf_bytes(&error));
    buf_deinit(&error);
    return false;
}

int main(void)
{
    struct world w;
    struct resp_args args = {0};
    struct buf in = {0};
    ssize_t n;
    bool ok = true;

    world_init(&w);
    struct script_engine *e = script_engine_new(&(struct script_host){0});
    w.scripts = script_engine_runner(e);
    while (ok && (n = read(STDIN_FILENO, buf_reserve(&in, 65536), 65536)) > 0) {
        in.size += (size_t)n;
        ok = run_all(&w, e, &args, &in);
    }
    buf_deinit(&in);
    resp_args_deinit(&args);
    world_deinit(&w);
    script_engine_free(e);
    return 0;
}
