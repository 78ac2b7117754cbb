/* The round trips of a pipeline do not grow with its length, unless a command blocks or scans.
 *
 * Three nodes are RTT_MS apart, so the time of a pipeline counts its round trips. A pipeline has
 * OPERATIONS operations, on keys of different slots. One round trip for each would be far above
 * the limit. ROUND_TRIPS_VERBOSE in the environment prints each count. */
#include "cluster.h"
#include "sample_requests.h"

#include "base/array.h"
#include "redis/command/blocking.h"
#include "redis/command/multi.h"

#define RTT_MS          20
#define OPERATIONS      60
#define ROUND_TRIPS_MAX 20
#define TRIES_MAX       50 /* to generate a request that succeeds */
#define ARGS_MAX        64

struct rig {
    struct cluster cluster;
    struct client *user, *admin;
    struct buf reply;
    uint32_t serial, failures;
};

/* Sends the commands and reads their replies. Returns the number of errors. */
static uint32_t exchange(struct rig *r, struct client *k, struct buf *commands)
{
    uint32_t errors = 0;
    buf_printf(commands, "ECHO last-reply\r\n");
    client_send(k, buf_bytes(commands));
    buf_clear(commands);
    while (!bytes_equal(client_reply(k, &r->reply), BYTES("$10\r\nlast-reply\r\n")))
        errors += reply_is_error(buf_bytes(&r->reply));
    return errors;
}

static void call(struct rig *r, struct client *k, const char *lines)
{
    SCOPED_BUF text = {0};
    buf_printf(&text, "%s\r\n", lines);
    if (exchange(r, k, &text)) fail_msg("%s failed", lines);
}

static void rig_init(struct rig *r, uint32_t groups)
{
    *r = (struct rig){0};
    cluster_init_zones(&r->cluster, "a,b,c", groups, 3, RTT_MS);
    cluster_run(&r->cluster, 2000); /* the cluster map has the zones */
    r->user = client_open(&r->cluster, 1);
    r->admin = client_open(&r->cluster, 0);
    call(r, r->admin, "SYNOD SET leader-zones a"); /* otherwise the leaders would follow the user */
    for (uint32_t g = 0, waits = 0; g < groups; g++)
        for (; cluster_leader(&r->cluster, g) != 0; cluster_run(&r->cluster, 500))
            assert_true(++waits < 100);
}

static void rig_deinit(struct rig *r)
{
    buf_deinit(&r->reply);
    cluster_deinit(&r->cluster);
    assert_int_equal(r->failures, 0);
}

/* Returns the number of errors. */
static uint32_t measure(struct rig *r, struct buf *pipeline, const char *name, const char *form)
{
    cluster_run(&r->cluster, 5 * RTT_MS); /* earlier transactions have released their locks */
    uint64_t began = world_now(r->cluster.w);
    uint32_t errors = exchange(r, r->user, pipeline);
    unsigned count = (unsigned)((world_now(r->cluster.w) - began) / MILLISECOND / RTT_MS);
    r->failures += count > ROUND_TRIPS_MAX;
    if (count > ROUND_TRIPS_MAX || getenv("ROUND_TRIPS_VERBOSE"))
        print_message("%u round trips: %s, %s\n", count, name, form);
    return errors;
}

/* ---- every command on keys ---- */

enum form { PLAIN, IN_MULTI, IN_SCRIPT, WITH_TOKEN, FORMS };
static const char *const form_names[] = {"plain", "in MULTI", "in a script", "with a token"};

static bool is_on_keys(const struct command *c)
{
    return c->first && multi_accepts(c) && !(c->flags & (CMD_SCRIPT | CMD_PUBLISH | CMD_NOBEGIN));
}

/* docs/concepts/replication.md lists the commands that share no commit. */
static bool applies(const struct command *c, const struct cmd_args *a, enum form form)
{
    if (!strcmp(c->name, "pfdebug")) return false; /* its replies exceed the limit of one batch */
    if (form == IN_MULTI) return true;
    if (form == IN_SCRIPT) return !(c->flags & CMD_NOSCRIPT) && c->kind != CMD_IS_RESTORE;
    return !blocking_timeout(c, a, &(uint64_t){0}) && strcmp(c->name, "freq") != 0 &&
           strcmp(c->name, "idletime") != 0 && (form == PLAIN || c->flags & CMD_WRITE);
}

/* A request whose keys have a new hash tag. */
struct operation {
    uint32_t tag, keys;
    struct cmd_args args;
    struct bytes arg[ARGS_MAX];
    char key[ARGS_MAX][48];
    struct buf *set_up;
};

static void replace_key(void *ctx, struct bytes key)
{
    struct operation *o = ctx;
    char name[32], *own = o->key[o->keys++];
    size_t at = key.data[0] == '{' ? strlen("{a}") : 0;
    snprintf(name, sizeof name, "%.*s", (int)(key.size - at), key.data + at);
    snprintf(own, sizeof *o->key, "{%u}%s", o->tag, name);
    for (uint32_t i = 0; i < o->args.count; i++)
        if (o->arg[i].data == key.data) o->arg[i] = bytes_str(own);
    buf_printf(o->set_up, "COPY {a}%.*s%d %s\r\n", (int)strcspn(name, "0123456789"), name,
               o->tag % 2 ? 200 : 8, own);
}

/* A script declares only its first key. */
static void put_operation(struct rig *r, const struct cmd_args *a, enum form form,
                          struct buf *set_up, struct buf *out)
{
    struct operation o = {++r->serial, .args = {o.arg, a->count}, .set_up = set_up};
    char prefix[128] = "";
    memcpy(o.arg, a->v, a->count * sizeof *a->v);
    (void)command_keys(command_find(a, NULL), a, replace_key, &o);
    if (form == IN_SCRIPT)
        snprintf(prefix, sizeof prefix, "EVAL return(redis.call(unpack(ARGV))) 1 %s", o.key[0]);
    if (form == WITH_TOKEN) snprintf(prefix, sizeof prefix, "IDEMPOTENT t%u", o.tag);
    if (form == IN_MULTI) buf_printf(out, "MULTI\r\n");
    put_request(out, prefix, &o.args);
    if (form == IN_MULTI) buf_printf(out, "EXEC\r\n");
}

/* Returns a request for g->next that succeeds, or else the last one that was well-formed. */
static struct cmd_args sample_request(struct rig *r, struct grammar *g, struct prng *random)
{
    SCOPED_BUF text = {0};
    uint8_t choices[512];
    for (int i = 0;; i++) {
        for (size_t k = 0; k < sizeof choices; k++) choices[k] = (uint8_t)prng_u64(random);
        g->choices = reader_of(bytes_of(choices, sizeof choices));
        struct cmd_args a = grammar_request(g);
        assert_true(i < 10 * TRIES_MAX);
        if (command_find(&a, NULL) != g->next || !command_arity_fits(g->next, &a) ||
            a.count > ARGS_MAX)
            continue;
        bool is_plain = applies(g->next, &a, PLAIN);
        if (!is_plain && g->next->blocks_on && !g->next->timeout) continue; /* XREAD BLOCK */
        put_operation(r, &a, is_plain ? PLAIN : IN_MULTI, &text, &text);
        if (!exchange(r, r->admin, &text) || i >= TRIES_MAX) return a;
    }
}

static void check_all_commands(enum form form)
{
    static const char *const types[] = {"hash", "list", "set", "sorted-set", "stream"};
    SCOPED_BUF set_up = {0}, pipeline = {0};
    struct rig r;
    struct grammar g;
    struct prng random;
    uint32_t successes = 0, total = 0;
    rig_init(&r, 8);
    prng_init(&random, form);
    grammar_init(&g, (struct bytes){0}, is_on_keys);
    g.tame = true;
    for (uint32_t i = 0; i < g.rows; i++) {
        g.next = g.row[i];
        g.group = types[prng_below(&random, COUNT_OF(types))];
        if (i % 16 == 0) call(&r, r.admin, "FLUSHALL"), call(&r, r.admin, store_templates);
        struct cmd_args a = sample_request(&r, &g, &random);
        if (!applies(g.next, &a, form)) continue;
        for (int k = 0; k < OPERATIONS; k++) put_operation(&r, &a, form, &set_up, &pipeline);
        assert_int_equal(exchange(&r, r.admin, &set_up), 0);
        successes += measure(&r, &pipeline, g.next->name, form_names[form]) < OPERATIONS;
        total++;
    }
    assert_true(total > 100 && successes > total * 9 / 10);
    grammar_deinit(&g);
    rig_deinit(&r);
}

TEST(every_command_shares_its_commit, VERIFY)
{
    check_all_commands(PLAIN);
}

TEST(every_command_in_multi_shares_its_commit, VERIFY)
{
    check_all_commands(IN_MULTI);
}

TEST(every_command_in_a_script_shares_its_commit, VERIFY)
{
    check_all_commands(IN_SCRIPT);
}

TEST(every_write_with_a_token_shares_its_commit, VERIFY)
{
    check_all_commands(WITH_TOKEN);
}

/* ---- the commands that clients mix in ---- */

#define FILL(command) "EVAL \"for i=1,1500 do redis.call(" command ") end\" 1 "

/* In `prepare` and `operation`, # is the number of the operation, and ; ends a command. */
static const struct mixture {
    const char *operation, *once, *prepare;
    bool has_workers;
} mixtures[] = {
    {"SET k# 1;PING;ECHO x;TIME;UNWATCH;CLIENT ID;CLIENT SETNAME n;CLIENT GETNAME"},
    {"SELECT 1;SET k# 1;SELECT 2;GET k#"},
    {"SET k# 1;MULTI;PING;INCR k#;EXEC;MULTI;DISCARD"},
    {"CLIENT REPLY SKIP;SET k# 1"},
    {"SET k# 1;PUBLISH news #"},
    {"SET k# 1;SPUBLISH news #"},
    {"MULTI;SET k# 1;PUBLISH news #;EXEC"},
    {"MULTI;SET k# 1;PUBLISH news #;EXEC;GET k#;PUBLISH news #"},
    {"IDEMPOTENT # EVAL \"redis.call('publish','news',redis.call('incr',KEYS[1]))\" 1 k#"},
    {"MULTI;INCR k#;IDEMPOTENT # EXEC;GET k#"},
    {"SET k# 1", "CONFIG SET notify-keyspace-events KEA"},
    {"SET k# 1;PUBLISH news #", "CONFIG SET notify-keyspace-events KEA"},
    {"GET k#;SET k# 1", "HELLO 3\r\nCLIENT TRACKING ON"},
    {"CLIENT CACHING YES;MULTI;PTTL k#;GET k#;EXEC", "HELLO 3\r\nCLIENT TRACKING ON OPTIN"},
    {"EVAL \"return redis.call('get',KEYS[1])\" 1 k#", "HELLO 3\r\nCLIENT TRACKING ON"},
    {"SET k# 1;GET a#;GET b#", "READONLY"},
    {"FCALL f 1 k#", "FUNCTION LOAD \"#!lua name=l\\nredis.register_function('f',function(k) "
                     "return redis.call('incr',k[1]) end)\""},
    {"RESTORE k# 0 \"\\x00\\xc0\\n\\t\\x00\\xbem\\x06\\x89Z(\\x00\\n\""},
    {"EVAL \"local k='job'..redis.call('incr',KEYS[1]) redis.call('exists',k) "
     "redis.call('hset',k,1,1)\" 1 id"},
    {"EVAL \"redis.call('zpopmin',KEYS[1]) redis.call('zadd',KEYS[1],700,'x')\" 1 k#",
     .prepare = FILL("'zadd',KEYS[1],i,i") "k#"},
    {"MULTI;HINCRBY k# 7 1;EXPIRE k# 99;EXEC", .prepare = FILL("'hset',KEYS[1],i,i") "k#"},
    {"RENAME k# other#",
     .prepare = "EVAL \"for i=1,200 do redis.call('sadd',KEYS[1],i) end\" 1 k#"},
    {"GETBIT k# 7", .prepare = "SETBIT k# 1000000 1"},
    {"SET k# 1;RPOP list 20", FILL("'rpush',KEYS[1],string.rep('x',30)") "list"},
    {"SET k# 1;LPUSH jobs #", .has_workers = true},
    {"LPUSH jobs #;EXPIRE jobs 99;GET k#", .has_workers = true},
    {"MULTI;SADD queues jobs;LPUSH jobs #;EXEC", .has_workers = true},
    {"EVAL \"redis.call('lpush',KEYS[1],#)\" 1 jobs", .has_workers = true},
};

static void expand(struct buf *out, const char *operation)
{
    for (int i = 0; operation && i < OPERATIONS; i++) {
        for (const char *p = operation; *p; p++)
            *p == '#'   ? buf_printf(out, "%d", i)
            : *p == ';' ? buf_printf(out, "\r\n")
                        : buf_u8(out, (uint8_t)*p);
        buf_printf(out, "\r\n");
    }
}

TEST(subscribers_tracking_workers_and_commands_without_keys_add_no_round_trips, VERIFY)
{
    uint32_t failures = 0;
    for (size_t i = 0; i < 2 * COUNT_OF(mixtures); i++) {
        const struct mixture *m = &mixtures[i / 2];
        SCOPED_BUF text = {0};
        struct rig r;
        rig_init(&r, i % 2 ? 8 : 1);
        for (uint32_t node = 0; node < 3; node++)
            client_sendf(client_open(&r.cluster, node), "PSUBSCRIBE *\r\nSSUBSCRIBE news");
        for (uint32_t k = 0; m->has_workers && k < OPERATIONS; k++)
            client_sendf(client_open(&r.cluster, k % 3), "BRPOP jobs 0");
        if (m->once) call(&r, r.user, m->once);
        expand(&text, m->prepare);
        assert_int_equal(exchange(&r, r.admin, &text), 0);
        expand(&text, m->operation);
        if (measure(&r, &text, m->operation, i % 2 ? "8 groups" : "1 group"))
            fail_msg("%s failed", m->operation);
        failures += r.failures;
        r.failures = 0;
        rig_deinit(&r);
    }
    assert_int_equal(failures, 0);
}
