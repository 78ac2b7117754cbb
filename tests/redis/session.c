#include "redis/session.h"
#include "base/mem.h"
#include "redis/command/notify.h"
#include "redis/heap.h"
#include "redis/command/multi.h"
#include "redis/command/scan_txn.h"
#include "redis/world.h"
#include "script/engine.h"
#include "shard/key_layout.h"

#define READ_NS     300ull /* the least that a view charges for a read */
#define STOPS_MAX   400
#define STOPS_EVERY 4 /* requests */

/* A node's limits, scaled down, so that a request of a few KiB can reach them. */
#define LIMIT (256u << 10)
static const struct world_limits usual = {LIMIT, LIMIT, LIMIT, .work_ns = 50 * 1000000};
#define SCRIPT_LIMIT (4 * LIMIT)
/* The bound is generous because buffers grow by doubling, a view may hold four times its effects,
 * and a script has its own reply buffer. A request that ignores its limits exceeds it many times
 * over. */
#define PEAK_MAX (16 * LIMIT)

#define BATCH_MAX 4

struct session {
    struct grammar grammar;
    struct world world;
    struct session_stats *stats;
    struct buf payload, reply, other_reply;
    bool trace;
};

bool session_takes(const struct command *c)
{
    if (!c->fn) return c->parent && strcmp(c->parent, "command") == 0;
    /* A node rewrites these before they are evaluated; tests/node/test_commands.c covers them. */
    if (c->kind == CMD_IS_EVALSHA || c->kind == CMD_IS_FCALL || c->kind == CMD_IS_SCRIPT_EXISTS)
        return false;
    return !(c->flags & (CMD_SYSTEM | CMD_GROUP)) || strcmp(c->group, "scripting") == 0;
}

static struct cmd_args next_request(struct session *s)
{
    s->grammar.now_ms = s->world.now_ms;
    struct cmd_args a = grammar_request(&s->grammar);
    if (s->trace) grammar_print(&a);
    if (a.count > 3 && bytes_equal(a.v[0], BYTES("restore")))
        a.v[3] = world_restore_payload(&s->world, a.v[3], &s->payload);
    return a;
}

/* Returns limits of which one is low enough to interrupt many commands, at a random point. */
static struct world_limits tight_limits(struct grammar *g)
{
    struct world_limits l = usual;
    uint32_t low = 1 + grammar_choose(g, 1u << (1 + grammar_choose(g, 15)));
    switch (grammar_choose(g, 4)) {
    case 0: l.reply = low; break;
    case 1: l.effects = low; break;
    case 2: l.memory = low; break;
    default: l.work_ns = 10 * (uint64_t)low;
    }
    return l;
}

/* A scan ends its page early under tight limits. A script's command is among its arguments. */
static bool names_a_scan(const struct cmd_args *a)
{
    for (uint32_t i = 0; i < a->count; i++)
        if (a->v[i].size <= 5 && bytes_glob(BYTES("*scan"), a->v[i], true)) return true;
    return false;
}

/* Any read can be the one that exceeds the CPU limit, even of a row that was just read. */
static void stop_at_each_read(struct session *s, const struct cmd_args *a, uint64_t work_ns)
{
    struct world_limits l = usual;
    for (l.work_ns = 1; l.work_ns < u64_min(work_ns, STOPS_MAX * READ_NS); l.work_ns += READ_NS)
        (void)world_try(&s->world, a, l, &s->other_reply);
}

static void check_limits(struct session *s, const struct command *c, const struct cmd_args *a)
{
    buf_deinit(&s->reply);
    heap_mark();
    bool done = world_try(&s->world, a, usual, &s->reply);
    size_t peak = heap_peak(), *most = &s->stats->peak_bytes[command_index(c)];
    if (peak > *most) *most = peak;
    if (peak > PEAK_MAX) {
        grammar_print(a);
        fail_msg("this request had a peak allocation of %zu bytes", peak);
    }
    if (s->stats->requests % STOPS_EVERY == 0) stop_at_each_read(s, a, s->world.view.work);
    if (!world_try(&s->world, a, tight_limits(&s->grammar), &s->other_reply)) {
        s->stats->interrupted++;
    } else if (done && !(c->flags & CMD_SCANS_KEYSPACE) && !names_a_scan(a) &&
               !bytes_equal(buf_bytes(&s->reply), buf_bytes(&s->other_reply))) {
        grammar_print(a);
        fail_msg("this request returns a different reply under tight limits");
    }
}

static struct bytes run(struct session *s, const struct cmd_args *a)
{
    const struct command *c = command_find(a, NULL);
    if (!c || !command_arity_fits(c, a)) return world_run_raw(&s->world, a->v, a->count);
    if (c->fn) check_limits(s, c, a);
    struct bytes reply = world_run_raw(&s->world, a->v, a->count);
    s->stats->succeeded[command_index(c)] += reply.data[0] != '-';
    return reply;
}

/* Runs a transaction in the form in which a node sends it to a leader (redis/command/multi.h). */
static void run_transaction(struct session *s)
{
    struct buf item[BATCH_MAX] = {0};
    struct bytes v[3 + BATCH_MAX] = {BYTES("synod"), BYTES("exec"), BYTES("")};
    uint32_t count = 1 + grammar_choose(&s->grammar, BATCH_MAX);
    if (s->trace) fprintf(stderr, "the next %u requests form a transaction\n", count);
    for (uint32_t i = 0; i < count; i++) {
        struct cmd_args a = next_request(s);
        multi_put_command(&item[i], &a);
        v[3 + i] = buf_bytes(&item[i]);
    }
    (void)run(s, &(struct cmd_args){v, 3 + count});
    for (uint32_t i = 0; i < count; i++) buf_deinit(&item[i]);
}

static void step(struct session *s)
{
    struct grammar *g = &s->grammar;
    if (grammar_one_in(g, 16)) s->world.now_ms += 1 << grammar_choose(g, 18);
    s->world.version = grammar_one_in(g, 2) ? 3 : 2;
    s->stats->requests++;
    if (grammar_one_in(g, 12)) return run_transaction(s);
    struct cmd_args a = next_request(s);
    grammar_note_reply(g, run(s, &a));
}

/* Random requests hardly ever build trees of several levels with expiring or pending elements. */
static void add_deep_keys(struct world *w)
{
    static const char script[] =
        "redis.call('xgroup','create',KEYS[5],'m0',0,'mkstream') "
        "for i=1,200 do local m='m'..i "
        "redis.call('hsetex',KEYS[1],'px',i*i*9,'fields',1,m,i) redis.call('rpush',KEYS[2],m) "
        "redis.call('sadd',KEYS[3],m) redis.call('zadd',KEYS[4],i%7,m) "
        "redis.call('xadd',KEYS[5],i..'-1','m1',i) "
        "redis.call('xreadgroup','group','m0','m'..i%2,'streams',KEYS[5],'>') end";
    static const uint32_t hash_list_set_zset_stream[] = {9, 12, 15, 18, 24};
    struct buf key[5] = {0};
    struct bytes v[3 + 5] = {BYTES("eval"), bytes_str(script), BYTES("5")};
    for (int i = 0; i < 5; i++) {
        grammar_key(hash_list_set_zset_stream[i], &key[i]);
        v[3 + i] = buf_bytes(&key[i]);
    }
    assert_string_equal(world_run_args(w, v, 3 + 5), "nil");
    for (int i = 0; i < 5; i++) buf_deinit(&key[i]);
}

void session_run(struct bytes choices, struct session_stats *stats)
{
    struct session s = {.stats = stats, .trace = getenv("FUZZ_TRACE")};
    struct script_engine *engine = script_engine_new(&(struct script_host){0});
    script_engine_limits(engine)->memory = SCRIPT_LIMIT;
    grammar_init(&s.grammar, choices, session_takes);
    world_init(&s.world);
    s.world.scripts = script_engine_runner(engine);
    if (choices.size && choices.data[0] % 3 == 0)
        EXTENSION_FOR_EACH (session_setups, setup) setup->add_data(&s.world);
    if (choices.size && choices.data[0] % 4 == 1) add_deep_keys(&s.world);
    s.world.limits = usual;
    if (grammar_one_in(&s.grammar, 4))
        assert_true(notify_parse_flags(BYTES("KEA"), &s.world.events));
    while (reader_remaining(&s.grammar.choices) && !s.grammar.choices.bad) step(&s);
    buf_deinit(&s.payload), buf_deinit(&s.reply), buf_deinit(&s.other_reply);
    world_deinit(&s.world);
    grammar_deinit(&s.grammar);
    script_engine_free(engine);
}
