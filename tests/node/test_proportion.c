/* An operation costs what it reads or changes. This test runs every command of the command table,
 * and the HTTP requests, beside N and beside 16 N unrelated keys. It counts the rows that the node
 * visits in its memtables and its storage engine, in total and in its longest event loop step.
 *
 * A count may at most double. A command whose complexity in the table has the words "reads all
 * keys" may read more in total, but not in one step. Requests are generated from the commands'
 * syntax (sim/workloads/grammar.h), so a new command needs no change here.
 *
 * The bytes that the node logs must not grow either. A second part enlarges the values that small
 * commands name. A third part compares the log through a follower and through the leader. */
#include "cluster.h"
#include "internal_requests.h"

#include "base/array.h"
#include "base/mem.h"
#include "base/prng.h"
#include "node/core/core.h"
#include "sim/workloads/grammar.h"
#include "store/layers.h"
#include "store/memtable.h"
#include "node/core/feature.h"

#include <strings.h>

#define OK            "+OK\r\n"
#define KEYS_SMALL    1024
#define FACTOR        16
#define VARIANTS      4    /* requests per command */
#define ROWS_NOISE    32   /* smaller counts are rounded up to this */
#define LOG_BYTES_MAX 5000 /* of a small change */
/* A command that reads all keys may use the event loop for one time slice. */
#define SLICE_ROWS_MAX 16384
#define OTHER_DB       3
#define REPLY_WAIT_MS  200  /* blocking commands never reply */
#define AFTERMATH_MS   30   /* work that follows the reply counts too */
#define INFO_CACHE_MS  5100 /* INFO samples the keys at most this often */
#define SNAPSHOT_ID    "????????????????"
#define READS_ALL      "reads all keys"

/* ---- counting rows ---- */

struct cost {
    uint64_t rows, step_rows, log_bytes;
};

/* Global, because the linker's wrappers have no context. */
static struct {
    struct world *world; /* NULL while nothing is counted */
    struct cost cost;
    uint64_t step, rows_in_step;
    struct engine_ops real, counting;
} meter;

static void count_row(void)
{
    if (!meter.world) return;
    meter.cost.rows++;
    if (world_runs_work(meter.world, 0)) return;
    uint64_t step = world_counts(meter.world)->events;
    meter.rows_in_step = step == meter.step ? meter.rows_in_step + 1 : 1;
    meter.step = step;
    if (meter.rows_in_step > meter.cost.step_rows) meter.cost.step_rows = meter.rows_in_step;
}

#define COUNT_CALLS(type, name, parameters, arguments)                                             \
    type __real_##name parameters;                                                                 \
    type __wrap_##name parameters;                                                                 \
    type __wrap_##name parameters                                                                  \
    {                                                                                              \
        count_row();                                                                               \
        return __real_##name arguments;                                                            \
    }
/* clang-format off */
COUNT_CALLS(enum memtable_result, memtable_next,
            (struct memtable_cursor *c, struct bytes *key, struct bytes *value), (c, key, value))
COUNT_CALLS(enum memtable_result, memtable_prev,
            (struct memtable_cursor *c, struct bytes *key, struct bytes *value), (c, key, value))
COUNT_CALLS(enum memtable_result, memtable_get,
            (const struct memtable *t, struct bytes key, struct bytes *value, uint64_t *position),
            (t, key, value, position))
/* This includes the rows that a cache serves. */
COUNT_CALLS(enum view_result, view_get,
            (struct view *v, struct bytes key, struct bytes *value), (v, key, value))
/* A flush calls this for each row that it visits. */
COUNT_CALLS(uint64_t, keys_database_bit, (struct bytes row), (row))
/* clang-format on */

/* This estimate runs on a timer, whatever the clients do. */
uint64_t __wrap_layers_shadow_estimate(struct layers_shadow *h, uint64_t stride);
uint64_t __wrap_layers_shadow_estimate(struct layers_shadow *h, uint64_t stride)
{
    (void)h;
    (void)stride;
    return 0;
}

static enum engine_result counting_get(struct engine *e, struct bytes key, bool block,
                                       struct buf *value)
{
    count_row();
    return meter.real.get(e, key, block, value);
}

static enum engine_result counting_get_at(struct engine *e, const struct engine_snapshot *at,
                                          struct bytes key, struct buf *value)
{
    count_row();
    return meter.real.get_at(e, at, key, value);
}

static enum engine_result counting_iter_next(struct engine_iter *it, struct bytes *key,
                                             struct bytes *value)
{
    count_row();
    return meter.real.iter_next(it, key, value);
}

static void count_rows_of(struct engine *e)
{
    meter.real = meter.counting = *e->ops;
    meter.counting.get = counting_get;
    meter.counting.get_at = counting_get_at;
    meter.counting.iter_next = counting_iter_next;
    e->ops = &meter.counting;
}

/* ---- the node under test ---- */

enum unrelated_state { LIVE, DELETED, FLUSHED };

struct fixture {
    struct cluster c;
    int db; /* of the unrelated keys */
    int keys;
    enum unrelated_state state;
    struct buf health; /* the replies to the probe while the fixture is intact */
};

static void run_for(struct fixture *f, uint64_t ms)
{
    world_run(f->c.w, world_now(f->c.w) + ms * MILLISECOND, NULL);
}

/* The harness has a fixed number of clients, so each use reuses the first one. */
static struct client *connect_to(struct fixture *f, const char *address)
{
    assert_int_equal(f->c.clients, 0);
    return client_open_at(&f->c, address);
}

static void disconnect(struct fixture *f, struct client *k)
{
    client_close(k);
    run_for(f, 1);
    buf_deinit(&k->got);
    *k = (struct client){0};
    f->c.clients = 0;
}

static void must(struct client *k, const char *line)
{
    SCOPED_BUF reply = {0};
    client_sendf(k, "%s", line);
    if (client_reply(k, &reply).data[0] == '-')
        fail_msg("%s: %.*s", line, (int)reply.size, (const char *)reply.data);
}

/* Runs the Lua code for each unrelated key. */
static void for_unrelated_keys(struct fixture *f, struct client *k, const char *code)
{
    char line[400];
    for (int first = 0; first < f->keys; first += 256) {
        snprintf(
            line, sizeof line,
            "EVAL \"redis.call('select', %d) for i = %d, %d do local k = 'other:' .. i %s end\" 0",
            f->db, first, first + 255, code);
        must(k, line);
    }
}

/* Resets the keys that the requests name. */
static void set_related_data(struct fixture *f)
{
    struct client *k = connect_to(f, f->c.member[0].listen);
    static const char *const lines[] = {
        "DEL {a}string0 {a}bits0 {a}hll0 {a}hash0 {a}list0 {a}set0 {a}zset0 {a}geo0 {a}stream0 "
        "{a}json0 {a}string1 string2",
        "MSET {a}string0 1 {a}string1 m1 string2 3",
        "SETBIT {a}bits0 100 1",
        "PFADD {a}hll0 m0 m1",
        "HSET {a}hash0 m0 m1 m1 m0 m2 3",
        "RPUSH {a}list0 1 2 3 4 5 6 7 8 9",
        "SADD {a}set0 m0 m1 m2 3 4 5",
        "ZADD {a}zset0 0 m0 1 m1 2 m2",
        "GEOADD {a}geo0 1 1 m0 2 2 m1",
        "XADD {a}stream0 1-1 m0 1",
        "XGROUP CREATE {a}stream0 m0 0",
        "XREADGROUP GROUP m0 m0 STREAMS {a}stream0 >",
        "JSON.SET {a}json0 $ '{\"a\":[1],\"n\":1,\"s\":\"x\",\"t\":true,\"o\":{}}'",
    };
    for (size_t i = 0; i < COUNT_OF(lines); i++) must(k, lines[i]);
    disconnect(f, k);
}

/* Returns replies that change if a command has changed the set-up, or has stopped the node. */
static void probe(struct fixture *f, struct buf *out)
{
    struct client *k = connect_to(f, f->c.member[0].listen);
    client_sendf(
        k, "SELECT %d\r\nEXISTS other:0\r\nSELECT 0\r\nSET probe 1 GET\r\nFT._LIST\r\nFCALL f 0",
        f->db);
    run_for(f, 10);
    buf_append_bytes(out, buf_bytes(&k->got));
    buf_u32(out, f->c.member[0].node ? node_group_count(f->c.member[0].node) : 0);
    disconnect(f, k);
}

static void restart_from_copy(struct fixture *f)
{
    if (f->c.member[0].node) cluster_kill(&f->c, 0);
    cluster_restore_disk(&f->c, 0);
    cluster_start(&f->c, 0);
    count_rows_of(f->c.member[0].engine);
    run_for(f, 2000);
}

static void fixture_init(struct fixture *f)
{
    cluster_prepare(&f->c, 1, 2, 1);
    f->c.member[0].config.bind.http = "10.0.0.1:8000";
    f->c.member[0].may_exit = true;
    cluster_start(&f->c, 0);
    cluster_settle(&f->c);
    struct client *k = connect_to(f, f->c.member[0].listen);
    if (HAS_SEARCH) must(k, "FT.CREATE m0 PREFIX 1 {a}hash SCHEMA m0 TAG m1 TEXT");
    must(k, "FEED CREATE m1 MATCH {a}string* DB 0");
    must(k, "FUNCTION LOAD \"#!lua name=lib\\nredis.register_function{function_name='f',"
            "callback=function() return 1 end,flags={'no-writes'}}\"");
    must(k, "SET probe 1");
    for_unrelated_keys(f, k,
                       "if i % 8 == 1 then redis.call('hset', k, 'f', ('x'):rep(1100)) "
                       "elseif i % 2 == 1 then redis.call('set', k, i, 'ex', 100000) "
                       "else redis.call('set', k, i) end");
    run_for(f, 1000); /* a flush that is already running would miss the last keys */
    internal_flush_memtables(f->c.member[0].node);
    run_for(f, 1000);
    if (f->state == DELETED) for_unrelated_keys(f, k, "redis.call('del', k)");
    if (f->state == FLUSHED) for_unrelated_keys(f, k, "if i == 0 then redis.call('flushdb') end");
    disconnect(f, k);
    cluster_copy_disk(&f->c, 0);
    restart_from_copy(f);
    probe(f, &f->health);
}

/* ---- the requests ---- */

struct sample {
    struct buf request; /* RESP, or HTTP */
    char name[64];
    bool reads_all, is_http, resets_data;
    bool succeeded;
    struct cost cost[2]; /* beside N and 16 N keys */
};

struct samples {
    struct sample *item;
    size_t count, capacity;
};

static struct sample *add_sample(struct samples *all, const char *name)
{
    ARRAY_RESERVE(all->item, all->capacity, all->count + 1);
    struct sample *s = &all->item[all->count++];
    *s = (struct sample){0};
    snprintf(s->name, sizeof s->name, "%.*s", (int)strcspn(name, "\r"), name);
    return s;
}

static bool is_runnable(const struct command *c)
{
    return !(c->flags & CMD_CONTAINER);
}

/* The first variant has only the required arguments. */
static void add_commands(struct samples *all)
{
    struct grammar g;
    struct prng random;
    uint8_t choices[256];
    prng_init(&random, 1);
    grammar_init(&g, (struct bytes){0}, is_runnable);
    g.tame = g.documents = true;
    g.now_ms = WORLD_EPOCH_MS;
    for (uint32_t i = 0; i < g.rows * VARIANTS; i++) {
        char name[COMMAND_NAME_MAX];
        for (size_t j = 0; j < sizeof choices; j++) choices[j] = (uint8_t)prng_u64(&random);
        g.choices = reader_of(bytes_of(choices, i % VARIANTS ? sizeof choices : 0));
        g.next = g.row[i / VARIANTS];
        g.group = g.next->group;
        struct cmd_args a = grammar_request(&g);
        command_full_name(g.next, name);
        struct sample *s = add_sample(all, name);
        s->resets_data = i % VARIANTS == 0 && g.next->first;
        s->reads_all = strstr(g.next->complexity, READS_ALL);
        struct reply out = {&s->request, 2};
        reply_array(&out, a.count);
        for (uint32_t j = 0; j < a.count; j++) reply_bulk(&out, a.v[j]);
    }
    grammar_deinit(&g);
}

static void add_other_requests(struct samples *all)
{
    static const char *const lines[] = {
        "INFO everything",
        "SCAN 0 COUNT 10",
        "SELECT 7\r\nSET only 1\r\nRANDOMKEY\r\nSCAN 0\r\nKEYS *\r\nDBSIZE",
        "SELECT 7\r\nMULTI\r\nRANDOMKEY\r\nSCAN 0\r\nKEYS *\r\nDBSIZE\r\nEXEC",
        "SELECT 7\r\nDELMATCH *",
        "SWAPDB 7 8",
        "MULTI\r\nDBSIZE\r\nMSET a 1 b 2\r\nEXEC",
        "BEGIN\r\nINCR a\r\nINCR b\r\nCOMMIT",
        "FT.SEARCH m0 *",
        "SORT {a}list0 BY {a}string* GET # STORE string2",
        "SNAPSHOT SCAN " SNAPSHOT_ID " 0-8191 0 COUNT 10",
        "SELECT 7\r\nSNAPSHOT SCAN " SNAPSHOT_ID " 0-8191 0 WITHVALUES",
    };
    static const char *const paths[] = {"/metrics",   "/healthz",      "/readyz", "/primary",
                                        "/caught-up", "/safe-to-stop", "/"};
    for (size_t i = 0; i < COUNT_OF(lines); i++)
        buf_printf(&add_sample(all, lines[i])->request, "%s\r\n", lines[i]);
    for (size_t i = 0; i < COUNT_OF(paths); i++) {
        struct sample *s = add_sample(all, paths[i]);
        s->is_http = true;
        buf_printf(&s->request, "GET %s HTTP/1.1\r\nHost: 10.0.0.1\r\n\r\n", paths[i]);
    }
    bool has_console = false;
    EXTENSION_FOR_EACH (features, feature) has_console |= feature->http != NULL;
    if (has_console) add_sample(all, "the console")->is_http = true; /* see put_console_request */
}

static void put_post(struct buf *out, const char *path, const char *token, const char *body)
{
    buf_printf(out,
               "POST %s HTTP/1.1\r\nHost: 10.0.0.1\r\nContent-Type: application/json\r\n"
               "Authorization: Bearer %s\r\nContent-Length: %zu\r\n\r\n%s",
               path, token, strlen(body), body);
}

/* The console's pages send commands of the table. This is what they poll. */
static void put_console_request(struct fixture *f, struct buf *out)
{
    char token[200] = "";
    struct client *k = connect_to(f, f->c.member[0].config.bind.http);
    put_post(out, "/api/login", "none", "{}");
    client_send(k, buf_bytes(out));
    run_for(f, 50);
    buf_u8(&k->got, 0);
    const char *field = strstr((const char *)k->got.data, "\"token\":\"");
    assert_true(field && sscanf(field, "\"token\":\"%199[^\"]", token) == 1);
    disconnect(f, k);
    buf_clear(out);
    put_post(out, "/api/commands", token,
             "{\"commands\":[[\"SYNOD\",\"STATUS\"],[\"INFO\",\"everything\"],[\"DBSIZE\"],"
             "[\"SYNOD\",\"HISTORY\"],[\"SYNOD\",\"EVENTS\"],[\"SCAN\",\"0\"],[\"JOB\",\"LIST\"],"
             "[\"FEED\",\"LIST\"],[\"TXN\",\"LIST\"],[\"SNAPSHOT\",\"LIST\"]]}");
}

/* Replaces SNAPSHOT_ID by the id of a new snapshot, which has been opened once. */
static void put_snapshot_request(struct fixture *f, const struct sample *s, size_t id_at,
                                 struct buf *out)
{
    SCOPED_BUF reply = {0};
    char line[100];
    struct client *k = connect_to(f, f->c.member[0].listen);
    client_sendf(k, "SNAPSHOT CREATE TTL 2");
    const char *id = (const char *)client_reply(k, &reply).data + strlen("$16\r\n");
    buf_append_bytes(out, buf_bytes(&s->request));
    memcpy(out->data + id_at, id, strlen(SNAPSHOT_ID));
    snprintf(line, sizeof line, "SNAPSHOT SCAN %.16s 0-8191 0 COUNT 1", id);
    must(k, line);
    run_for(f, 500); /* for a flush that the snapshot has started */
    disconnect(f, k);
}

static void put_request(struct fixture *f, const struct sample *s, struct buf *out)
{
    if (!s->request.size) return put_console_request(f, out);
    const uint8_t *id = memmem(s->request.data, s->request.size, SNAPSHOT_ID, strlen(SNAPSHOT_ID));
    if (id) return put_snapshot_request(f, s, (size_t)(id - s->request.data), out);
    buf_append_bytes(out, buf_bytes(&s->request));
}

static uint64_t logged_bytes(const struct member *m)
{
    struct wal_stats stats;
    wal_stats(m->node->wal, &stats);
    return stats.bytes;
}

static struct cost measure(struct fixture *f, struct sample *s)
{
    SCOPED_BUF request = {0};
    const struct member *m = &f->c.member[0];
    bool samples_keys = s->is_http || strncasecmp(s->name, "info", 4) == 0;
    if (samples_keys) run_for(f, INFO_CACHE_MS);
    put_request(f, s, &request);
    struct client *k = connect_to(f, s->is_http ? m->config.bind.http : m->listen);
    meter.world = f->c.w;
    meter.cost = (struct cost){0};
    uint64_t logged = logged_bytes(m);
    client_send(k, buf_bytes(&request));
    for (int ms = 0; ms < REPLY_WAIT_MS && !k->got.size; ms++) run_for(f, 1);
    run_for(f, samples_keys ? 20 * AFTERMATH_MS : AFTERMATH_MS);
    meter.world = NULL;
    if (m->node) meter.cost.log_bytes = logged_bytes(m) - logged;
    if (!s->request.size) assert_true(bytes_starts_with(buf_bytes(&k->got), "HTTP/1.1 200"));
    s->succeeded = s->is_http ? bytes_starts_with(buf_bytes(&k->got), "HTTP/1.1 ")
                              : k->got.size && k->got.data[0] != '-';
    disconnect(f, k);
    return meter.cost;
}

/* The work of a command that reads all keys may continue in the background. */
static void measure_all(struct fixture *f, struct samples *all, int size)
{
    fixture_init(f);
    for (struct sample *s = all->item; s < all->item + all->count; s++) {
        SCOPED_BUF health = {0};
        if (s->resets_data) set_related_data(f);
        s->cost[size] = measure(f, s);
        probe(f, &health);
        if ((s->reads_all && s->succeeded) ||
            !bytes_equal(buf_bytes(&health), buf_bytes(&f->health)))
            restart_from_copy(f);
    }
    buf_deinit(&f->health);
    cluster_deinit(&f->c);
}

/* ---- the verdict ---- */

static bool grows(uint64_t small, uint64_t large)
{
    return large > 2 * (small > ROWS_NOISE ? small : ROWS_NOISE);
}

static bool is_in_proportion(const struct sample *s)
{
    const struct cost *small = &s->cost[0], *large = &s->cost[1];
    bool step_grows = grows(small->step_rows, large->step_rows);
    if (s->reads_all) return !step_grows || large->step_rows <= SLICE_ROWS_MAX;
    bool log_grows = large->log_bytes > 2 * small->log_bytes && large->log_bytes > LOG_BYTES_MAX;
    return !step_grows && !log_grows && !grows(small->rows, large->rows);
}

static void report(const struct sample *s)
{
    print_message(
        "%s: %llu -> %llu rows, %llu -> %llu in one step, %llu -> %llu log bytes: ", s->name,
        (unsigned long long)s->cost[0].rows, (unsigned long long)s->cost[1].rows,
        (unsigned long long)s->cost[0].step_rows, (unsigned long long)s->cost[1].step_rows,
        (unsigned long long)s->cost[0].log_bytes, (unsigned long long)s->cost[1].log_bytes);
    for (size_t i = 0; i < s->request.size && i < 200; i++)
        putchar(s->request.data[i] < ' ' ? ' ' : s->request.data[i]);
    putchar('\n');
}

static void expect_proportion(int db, enum unrelated_state state)
{
    struct samples all = {0};
    size_t failed = 0, succeeded = 0;
    uint64_t rows_max = 0;
    add_other_requests(&all);
    add_commands(&all);
    for (int size = 0; size < 2; size++)
        measure_all(&(struct fixture){.db = db,
                                      .keys = size ? FACTOR * KEYS_SMALL : KEYS_SMALL,
                                      .state = state},
                    &all, size);
    for (struct sample *s = all.item; s < all.item + all.count; s++) {
        if (!is_in_proportion(s)) report(s);
        failed += !is_in_proportion(s);
        succeeded += s->succeeded;
        if (s->cost[1].rows > rows_max) rows_max = s->cost[1].rows;
        if (s->is_http && !s->succeeded) fail_msg("%s has failed", s->name);
        buf_deinit(&s->request);
    }
    mem_free(all.item);
    assert_int_equal(failed, 0);
    /* The requests do real work, and the meter sees it: a digest reads every row. */
    assert_true(succeeded > all.count / 2);
    assert_true(state == FLUSHED || rows_max >= FACTOR * KEYS_SMALL);
}

TEST(live_keys_in_the_same_database_make_no_request_dearer, CI)
{
    expect_proportion(0, LIVE);
}

TEST(live_keys_in_another_database_make_no_request_dearer, VERIFY)
{
    expect_proportion(OTHER_DB, LIVE);
}

TEST(deleted_keys_in_the_same_database_make_no_request_dearer, VERIFY)
{
    expect_proportion(0, DELETED);
}

TEST(deleted_keys_in_another_database_make_no_request_dearer, VERIFY)
{
    expect_proportion(OTHER_DB, DELETED);
}

TEST(a_flushed_database_makes_no_request_dearer, VERIFY)
{
    expect_proportion(OTHER_DB, FLUSHED);
}

/* ---- the command's own value ---- */

/* `fill` is Lua code that adds element `i` to the key v. `lines` has commands that each concern a
 * few elements, separated by semicolons. They run in order. */
struct own_value {
    const char *fill, *lines;
    bool is_read_whole; /* only the log bytes are checked */
};

#define EXPIRY_LINES                                                                               \
    "EXPIRE v 9000;TTL v;PERSIST v;TYPE v;OBJECT ENCODING v;MEMORY USAGE v;RENAME v {v}2;RENAME "  \
    "{v}2 v;DEL v"
#define FILL_STREAM                                                                                \
    "c('xadd', 'v', i + 1, 'f', i) if i == 0 then c('xgroup', 'create', 'v', 'g', 0) end "

static const struct own_value own_values[] = {
    {"c('hset', 'v', i, i)",
     "HSET v a 1;HGET v 7;HMGET v 7 8;HDEL v 9;HINCRBY v 7 1;HLEN v;HRANDFIELD v 3;HRANDFIELD v -3;"
     "HSCAN v 0;HEXPIRE v 9000 FIELDS 1 7;HGETDEL v FIELDS 1 8;HPERSIST v FIELDS 1 7"},
    {"c('hsetex', 'v', 'ex', 9000 + i, 'fields', 1, i, i)",
     "HSET v 0 1;HLEN v;HDEL v 1;HTTL v FIELDS 1 7;HGETEX v EX 99 FIELDS 1 7;HPERSIST v FIELDS 1 7;"
     "HRANDFIELD v 3;HSCAN v 0;HPEXPIRE v 1 FIELDS 1 8;HLEN v"},
    {"c('rpush', 'v', i)",
     "LPUSH v a;RPUSH v z;LINDEX v 500;LSET v 500 x;LRANGE v -3 -1;LPOS v z RANK -1;LPOS v y "
     "MAXLEN 9;"
     "LREM v -1 z;LREM v 1 a;LINSERT v AFTER 3 x;LPOP v 2;RPOP v;LMOVE v v LEFT RIGHT;LTRIM v 1 -2;"
     "LMPOP 1 v RIGHT;BLPOP v 1;SORT v BY nosort LIMIT 0 3"},
    {"c('sadd', 'v', i) c('sadd', '{v}s', i % 3)",
     "SADD v a;SREM v 9;SMISMEMBER v 7 8;SCARD v;SPOP v 2;SRANDMEMBER v 3;SSCAN v 0;SMOVE v {v}s 7;"
     "SINTER v {v}s;SDIFF {v}s v;SINTERCARD 2 v v LIMIT 3;SINTERSTORE {v}t v {v}s;"
     "SUNIONCARD 2 v {v}s LIMIT 3;SDIFFCARD 2 v {v}s LIMIT 3"},
    {"c('zadd', 'v', i, i) c('zadd', '{v}z', 1, i % 3)",
     "ZADD v 5 a;ZINCRBY v 500 7;ZREM v 9;ZRANK v 500;ZCOUNT v -inf inf;ZRANGE v 0 3 REV;ZPOPMIN v;"
     "ZPOPMAX v 2;ZRANGE v 0 inf BYSCORE LIMIT 900 3;ZRANDMEMBER v 3;ZSCAN v 0;ZINTER 2 v {v}z;"
     "ZDIFF 2 {v}z v;ZINTERCARD 2 v v LIMIT 3;ZREMRANGEBYSCORE v 20 21;ZREMRANGEBYRANK v 0 1;"
     "ZRANGESTORE {v}t v 0 3;ZLEXCOUNT v - +;SORT v BY nosort LIMIT 0 3"},
    {"c('geoadd', 'v', i / 100, 0, i)",
     "GEOADD v 1 1 a;GEODIST v 7 8;GEOSEARCH v FROMMEMBER 7 BYRADIUS 2 km;"
     "GEOSEARCH v FROMMEMBER 7 BYRADIUS 20000 km COUNT 3 ANY"},
    {FILL_STREAM "c('xreadgroup', 'group', 'g', 'c', 'streams', 'v', '>')",
     "XADD v ACKED MAXLEN ~ 9 * f 1;XADD v ACKED MAXLEN 9 * f 1;XTRIM v MINID 99999 ACKED;"
     "XACK v g 500;XTRIM v MAXLEN 9 ACKED;XTRIM v MINID 2 DELREF;XTRIM v MINID 3;XPENDING v g;"
     "XPENDING v g - + 3 c;XCLAIM v g d 0 7;XAUTOCLAIM v g d 0 0 COUNT 2;XAUTOCLAIM v g d 9999999 "
     "0 COUNT 1;"
     "XREADGROUP GROUP g d STREAMS v >;XREADGROUP GROUP g c COUNT 2 STREAMS v 0;XDEL v 1000;"
     "XADD v ACKED MAXLEN ~ 9 * f 1;XACKDEL v g ACKED IDS 1 20;XDELEX v DELREF IDS 1 21;"
     "XNACK v g FAIL IDS 1 22;XINFO STREAM v;XINFO GROUPS v;XINFO CONSUMERS v g;XREVRANGE v + - "
     "COUNT 2;"
     "XGROUP DELCONSUMER v g d;XGROUP CREATE v h 0;XTRIM v MAXLEN 9 ACKED;XGROUP DESTROY v h"},
    {FILL_STREAM "c('xreadgroup', 'group', 'g', i, 'streams', 'v', '>')",
     "XADD v ACKED MAXLEN ~ 9 * f 1;XREADGROUP GROUP g 7 STREAMS v >;XACK v g 8;XINFO GROUPS v;"
     "XPENDING v g - + 3;XGROUP DELCONSUMER v g 9"},
    {"c('xadd', 'v', 'idmp', i, i, '*', 'f', i)", "XADD v IDMP 7 7 * f 1;XADD v IDMPAUTO p * f 1"},
    {"if i == 0 then c('json.set', 'v', '$', '{}') c('json.set', 'v', '$.a', '[]') c('json.set', "
     "'v', '$.n', 1) end "
     "if i % 64 == 0 then c('json.arrappend', 'v', '$.a', cjson.encode(('x'):rep(999))) end",
     "JSON.NUMINCRBY v $.n 1;JSON.GET v $.n;JSON.ARRAPPEND v $.a 1;JSON.ARRLEN v $.a", true},
    {"if i == 0 then c('set', 'v', '') end if i % 1024 == 0 then c('set', 'v', ('x'):rep(100 * (i "
     "+ 1024))) c('setbit', 'v', 0, 1) end",
     "SETBIT v 70000 1;GETBIT v 9;SETRANGE v 50000 y;GETRANGE v 9 12;APPEND v y;STRLEN v;"
     "BITFIELD v INCRBY u8 800 1;BITCOUNT v 0 9;BITPOS v 1"},
};

static void add_lines(struct samples *all, const char *lines)
{
    for (int size; *lines; lines += size + (lines[size] == ';')) {
        size = (int)strcspn(lines, ";");
        buf_printf(&add_sample(all, "own value")->request, "%.*s\r\n", size, lines);
    }
}

static void measure_own_value(const struct own_value *value, struct samples *all, int size)
{
    struct fixture f = {.keys = size ? FACTOR * KEYS_SMALL : KEYS_SMALL};
    char code[300];
    cluster_init_large(&f.c, 1, 1, 1);
    count_rows_of(f.c.member[0].engine);
    snprintf(code, sizeof code, "local c = redis.call %s", value->fill);
    struct client *k = connect_to(&f, f.c.member[0].listen);
    for_unrelated_keys(&f, k, code);
    disconnect(&f, k);
    run_for(&f, 1000);
    internal_flush_memtables(f.c.member[0].node);
    run_for(&f, 1000);
    for (struct sample *s = all->item; s < all->item + all->count; s++)
        s->cost[size] = measure(&f, s);
    cluster_deinit(&f.c);
}

/* The larger value's trees are deeper, so its rows may grow up to fourfold. */
TEST(a_larger_value_makes_no_small_command_dearer, VERIFY)
{
    size_t failed = 0, writes = 0;
    for (size_t i = 0; i < COUNT_OF(own_values); i++) {
        struct samples all = {0};
        add_lines(&all, own_values[i].lines);
        add_lines(&all, EXPIRY_LINES);
        for (int size = 0; size < 2; size++) measure_own_value(&own_values[i], &all, size);
        for (struct sample *s = all.item; s < all.item + all.count; s++) {
            bool is_good =
                s->succeeded &&
                (own_values[i].is_read_whole || !grows(2 * s->cost[0].rows, s->cost[1].rows)) &&
                s->cost[0].log_bytes <= LOG_BYTES_MAX && s->cost[1].log_bytes <= LOG_BYTES_MAX;
            if (!is_good) print_message("value %zu, ", i), report(s);
            failed += !is_good;
            writes += s->cost[1].log_bytes > 0;
            buf_deinit(&s->request);
        }
        mem_free(all.item);
    }
    assert_int_equal(failed, 0);
    assert_true(writes > COUNT_OF(own_values));
}

/* ---- other cases ---- */

/* The leader counts the keys of a slot only when it applies their entry. In an ordered pipeline,
 * the scan waits for that. */
TEST(a_scan_finds_a_key_whose_write_is_still_pending)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, cluster_leader(&c, 0));
    client_check(k, "CONFIG SET ordered-pipelines no", OK);
    client_check(k, "SET a 1\r\nKEYS *\r\nDEL a\r\nSET b 1\r\nRANDOMKEY",
                 OK "*1\r\n$1\r\na\r\n:1\r\n" OK "$1\r\nb\r\n");
    uint32_t leader = cluster_leader(&c, 0);
    struct client *other = client_open(&c, leader);
    for (uint32_t i = 1; i < 3; i++) world_block(c.w, (leader + i) % 3, leader, true);
    client_sendf(k, "RENAME b c");
    cluster_run(&c, 5);
    client_sendf(other, "KEYS *");
    cluster_run(&c, 5);
    cluster_isolate(&c, leader, false);
    client_expect(other, "*1\r\n$1\r\nc\r\n");
    cluster_deinit(&c);
}

TEST(a_digest_keeps_its_place_in_a_pipeline)
{
    struct cluster c;
    struct buf digest[3] = {0};
    cluster_init(&c, 1, 3, 1);
    struct client *k = client_open(&c, 0), *leaving = client_open(&c, 0);
    client_sendf(leaving, "DEBUG DIGEST");
    client_sendf(k, "DEBUG DIGEST\r\nSETRANGE a 500000 x\r\nDEBUG DIGEST\r\nDEL a\r\nSET b 1\r\n"
                    "FLUSHALL\r\nMULTI\r\nDEBUG DIGEST\r\nEXEC");
    cluster_run(&c, 1);
    client_close(leaving);
    (void)client_reply(k, &digest[0]);
    client_expect(k, ":500001\r\n");
    (void)client_reply(k, &digest[1]);
    client_expect(k, ":1\r\n" OK OK OK QUEUED "*1\r\n");
    assert_int_equal(client_reply(k, &digest[2]).data[0], '+');
    assert_false(bytes_equal(buf_bytes(&digest[0]), buf_bytes(&digest[1])));
    cluster_run(&c, 3000);
    uint64_t position, sum, rows;
    char line[100];
    assert_true(node_digest(c.member[0].node, 2, &position, &sum, &rows));
    snprintf(line, sizeof line, "\r\n2 %llu %016llx %llu\n\r\n", (unsigned long long)position,
             (unsigned long long)sum, (unsigned long long)rows);
    client_sendf(k, "SYNOD DIGEST 2");
    (void)client_reply(k, &digest[2]);
    assert_non_null(memmem(digest[2].data, digest[2].size, line, strlen(line)));
    for (int i = 0; i < 3; i++) buf_deinit(&digest[i]);
    cluster_deinit(&c);
}

/* Returns the cost of a command after a restart, when every row must be read from the disk. */
static struct cost cold_cost(struct fixture *f, const char *line)
{
    struct sample s = {0};
    buf_printf(&s.request, "%s\r\n", line);
    restart_from_copy(f);
    engine_mem_set_miss(f->c.member[0].engine, 1000000, 1);
    struct cost cost = measure(f, &s);
    assert_true(s.succeeded);
    buf_deinit(&s.request);
    return cost;
}

TEST(a_scan_of_cold_data_loads_little_more_than_it_needs, CI)
{
    struct fixture f = {.keys = 4 * FACTOR * KEYS_SMALL};
    fixture_init(&f);
    uint64_t all_rows = cold_cost(&f, "DEBUG DIGEST").rows;
    assert_in_range(cold_cost(&f, "RANDOMKEY").rows, 1, all_rows / 8);
    assert_in_range(cold_cost(&f, "KEYS nothing").rows, 1, 2 * all_rows);
    buf_deinit(&f.health);
    cluster_deinit(&f.c);
}

TEST(a_bulk_delete_and_the_next_search_seldom_restart_on_a_cold_index)
{
    if (!HAS_SEARCH) skip();
    struct fixture f = {.keys = KEYS_SMALL};
    SCOPED_BUF line = {0};
    cluster_init_large(&f.c, 1, 1, 1);
    struct client *k = connect_to(&f, f.c.member[0].listen);
    must(k, "FT.CREATE ix SCHEMA t TEXT");
    for_unrelated_keys(&f, k, "redis.call('hset', k, 't', 'word')");
    run_for(&f, 2000);
    struct node *n = f.c.member[0].node;
    internal_flush_memtables(n);
    run_for(&f, 2000);
    engine_mem_set_miss(f.c.member[0].engine, 1000000, 1);
    buf_printf(&line, "DEL");
    for (int i = 0; i < 200; i++) buf_printf(&line, " other:%d", i);
    buf_printf(&line, "\r\n");
    uint64_t misses = n->stats.misses;
    client_send(k, buf_bytes(&line));
    client_expect(k, ":200\r\n");
    client_check(k, "FT.SEARCH ix word LIMIT 0 0", "*1\r\n:824\r\n");
    assert_in_range(n->stats.misses - misses, 1, 8);
    cluster_deinit(&f.c);
}

/* ---- the log through a follower ---- */

/* Returns the bytes that all nodes log for pipelines of ten times `reads` GETs and one `write`. */
static uint64_t pipeline_log_bytes(struct cluster *c, uint32_t node, int reads, const char *write)
{
    SCOPED_BUF pipeline = {0}, reply = {0};
    struct client *k = client_open(c, node);
    uint64_t bytes = 0;
    int count = 10 * (reads + 1);
    for (int i = 1; i <= count; i++)
        buf_printf(&pipeline, "%s\r\n", i % (reads + 1) ? "GET page" : write);
    for (uint32_t i = 0; i < c->nodes; i++) bytes -= logged_bytes(&c->member[i]);
    for (int round = 0; round < 20; round++) {
        client_send(k, buf_bytes(&pipeline));
        for (int i = 0; i < count; i++) assert_int_not_equal(client_reply(k, &reply).data[0], '-');
    }
    cluster_run(c, AFTERMATH_MS);
    for (uint32_t i = 0; i < c->nodes; i++) bytes += logged_bytes(&c->member[i]);
    return bytes;
}

TEST(a_pipeline_logs_at_most_twice_as_much_through_a_follower_as_through_the_leader)
{
    static const struct {
        int page_bytes, reads;
        const char *write;
    } loads[] = {{1000, 9, "INCR views"},
                 {10, 19, "INCR views"},
                 {1000, 0, "GETEX page EX 1000"},
                 {1000, 0, "EVAL \"redis.call('incr','n') return redis.call('get','page')\" 1 n"}};
    struct cluster c;
    SCOPED_BUF reply = {0};
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 1500);
    uint32_t leader = cluster_leader(&c, 0), follower = cluster_other(&c, 0);
    struct client *k = client_open(&c, leader);
    for (size_t i = 0; i < COUNT_OF(loads); i++) {
        client_sendf(k, FILL_STRING "page %d", loads[i].page_bytes);
        (void)client_reply(k, &reply);
        cluster_run(&c, AFTERMATH_MS);
        uint64_t direct = pipeline_log_bytes(&c, leader, loads[i].reads, loads[i].write);
        assert_in_range(pipeline_log_bytes(&c, follower, loads[i].reads, loads[i].write), 1,
                        2 * direct);
    }
    cluster_deinit(&c);
}
