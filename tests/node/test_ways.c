/* A command has the same effects in every way in which it can run (node/replica/site.h).
 *
 * The grammar of the command table generates requests for every command on keys: plain, in MULTI,
 * and called by a script. Each request first runs on a leader's event loop, and then in each other
 * way that applies to it, on the same data and at the same time of day. Its reply, outcome, data,
 * keyspace events, counters, statistics and uses of keys must be equal. A way must also really be
 * taken, at least once for each command. `differences` lists what is intended to differ.
 *
 * WAYS_SEED in the environment chooses other requests. */
#include "cluster.h"
#include "internal_requests.h"
#include "sample_requests.h"

#include "base/array.h"
#include "base/mem.h"
#include "node/core/clock.h"
#include "node/frontend/way.h"
#include "node/replica/replica.h"
#include "redis/command/blocking.h"
#include "redis/command/multi.h"
#include "shard/key_layout.h"
#include "sim/workloads/grammar.h"

#define SAMPLES     3     /* requests of each command that succeed */
#define ERRORS_MAX  1     /* further requests of each command, which fail */
#define TRIES_MAX   200   /* to find those */
#define STEP_MS     10000 /* from the time of day of one request to that of the next */
#define KEY_AGE_MS  1000  /* at the time of the request */
#define REPORT_MS   60    /* until a follower has reported its reads, and the sweep its keys */
#define ALL_PRESENT 1     /* a seed that gives every key a small value */
#define KEYS_MAX    16
#define REPORTS_MAX 40

/* The connections use database 6, and the grammar also names database 7. */
static const char *const databases[] = {"6", "7"};
/* These keys never exist. With two groups, each is in another group. */
#define PAD_1 "b"
#define PAD_2 "a"
/* These reads of both groups always find their keys. */
#define READ_1 "STRLEN {b}pad"
#define READ_2 "STRLEN {a}pad"

enum form { PLAIN, IN_MULTI, IN_SCRIPT, FORMS };

enum aspect { REPLY, OUTCOME, DATA, EVENTS, COUNTERS, STATISTICS, USED_KEYS, USE_COUNTS, ASPECTS };
static const char *const aspect_names[] = {"reply",    "outcome",    "data",      "events",
                                           "counters", "statistics", "used keys", "counts of uses"};

/* ---- the ways ---- */

enum trait {
    AT_FOLLOWER = 1 << 0, /* the client is connected to a follower */
    TWO_GROUPS = 1 << 1,
    SLOW = 1 << 2, /* no command may run for long on the event loop */
    PIPELINED = 1 << 3,
    AFTER_BEGIN = 1 << 4,
    READONLY = 1 << 5,
    READ_INDEX = 1 << 6,
    BEHIND_READS = 1 << 7,
    NO_REPLICA = 1 << 8,
    WITH_TOKEN = 1 << 9,
    TRACED = 1 << 10,
    /* These follow from the others. */
    AWAY_FROM_TABLE = TWO_GROUPS | SLOW | AFTER_BEGIN | READONLY,
};

static bool any_command(const struct command *c)
{
    (void)c;
    return true;
}

static bool is_simple_read(const struct command *c)
{
    return c->flags & CMD_READONLY && !c->blocks_on && !(c->flags & CMD_UNDECLARED_KEYS);
}

static bool is_stale_read(const struct command *c)
{
    return is_simple_read(c) && !command_has(c, CMD_READS_USES);
}

static bool is_index_read(const struct command *c)
{
    return is_simple_read(c) && !c->parent;
}

static bool is_not_simple_read(const struct command *c)
{
    return !is_simple_read(c);
}

/* RESTORE waits until its payload is decoded. Two subcommands need the leader's table of uses. */
static bool is_batchable(const struct command *c)
{
    return !c->timeout && c->kind != CMD_IS_RESTORE && strcmp(c->name, "freq") != 0 &&
           strcmp(c->name, "idletime") != 0;
}

static bool is_write(const struct command *c)
{
    return c->flags & CMD_WRITE;
}

#define NO_CHOICE  WAYS /* a command after BEGIN always runs in its transaction */
#define NO_COUNTER COUNTERS_COUNT

static const struct setup {
    const char *name;
    enum way way;
    enum form form;
    uint32_t traits;
    bool (*applies)(const struct command *c);
    enum internal_counter evidence; /* rises if a request has also finished in this way */
} setups[] = {
    {"forwarded to the leader", WAY_FORWARD, PLAIN, AT_FOLLOWER, any_command, COUNTER_FORWARDED},
    {"READONLY at a follower", WAY_STALE_READ, PLAIN, AT_FOLLOWER | READONLY, is_stale_read,
     COUNTER_STALE_READS},
    {"by a read index", WAY_READ_INDEX, PLAIN, AT_FOLLOWER | READ_INDEX, is_index_read,
     COUNTER_INDEX_READS},
    {"at a cut", WAY_CUT, PLAIN, TWO_GROUPS | READ_INDEX | BEHIND_READS, is_index_read,
     COUNTER_INDEX_READS},
    {"relayed", WAY_RELAY, PLAIN, AT_FOLLOWER | READ_INDEX | NO_REPLICA, is_index_read,
     COUNTER_INDEX_READS},
    {"with a token", WAY_TOKEN, PLAIN, WITH_TOKEN, is_write, NO_COUNTER},
    {"traced", WAY_TRACE, PLAIN, TRACED, any_command, NO_COUNTER},
    {"offloaded as a read", WAY_LEADER, PLAIN, SLOW, is_simple_read, COUNTER_OFFLOADED},
    {"offloaded as a write", WAY_LEADER, PLAIN, SLOW, is_not_simple_read, COUNTER_OFFLOADED},
    {"in a batch", WAY_BATCH, PLAIN, TWO_GROUPS | PIPELINED, is_batchable, COUNTER_BATCHED},
    {"after BEGIN", NO_CHOICE, PLAIN, TWO_GROUPS | AFTER_BEGIN, any_command, COUNTER_COMMITTED},
    {"after BEGIN, on a thread", NO_CHOICE, PLAIN, TWO_GROUPS | AFTER_BEGIN | SLOW, any_command,
     COUNTER_OFFLOADED},
    {"MULTI, offloaded", WAY_LEADER, IN_MULTI, SLOW, any_command, COUNTER_OFFLOADED},
    {"MULTI at a coordinator", WAY_TRANSACTION, IN_MULTI, TWO_GROUPS, any_command,
     COUNTER_COMMITTED},
    {"MULTI on a coordinator's thread", WAY_TRANSACTION, IN_MULTI, TWO_GROUPS | SLOW, any_command,
     COUNTER_OFFLOADED},
    {"script on a leader's fiber", WAY_LEADER, IN_SCRIPT, SLOW, any_command, COUNTER_FIBERS},
    {"script at a coordinator", WAY_TRANSACTION, IN_SCRIPT, TWO_GROUPS, any_command,
     COUNTER_COMMITTED},
    {"script on a coordinator's fiber", WAY_TRANSACTION, IN_SCRIPT, TWO_GROUPS | SLOW, any_command,
     COUNTER_FIBERS},
};

/* test_way_choice.c has an example of every way, also of those that are exempt here. */
TEST(every_way_that_evaluates_a_command_is_compared)
{
    uint32_t rejects = 1u << WAY_REDIRECT | 1u << WAY_DISK_FULL;
    uint32_t only_delays = 1u << WAY_REPORT_FIRST | 1u << WAY_AWAIT | 1u << WAY_QUEUE;
    uint32_t covered = rejects | only_delays;
    for (size_t i = 0; i < COUNT_OF(setups); i++) covered |= 1u << setups[i].way;
    for (int way = 0; way < WAYS; way++)
        if (!(covered >> way & 1)) fail_msg("way %d needs a row in `setups`", way);
}

#define ONLY(aspect) (1u << (aspect))

/* The intended differences. */
static const struct difference {
    const char *commands; /* separated and surrounded by spaces; NULL: all */
    uint32_t traits;      /* it concerns the ways with one of these; 0: all ways */
    uint32_t aspects;
} differences[] = {
    /* These commands choose at random. */
    {" spop ", 0, ONLY(REPLY) | ONLY(DATA) | ONLY(COUNTERS)},
    {" srandmember hrandfield zrandmember ", 0, ONLY(REPLY) | ONLY(COUNTERS)},
    /* The reply of GETREG exceeds the 64 KiB that a token can store. */
    {" pfdebug ", WITH_TOKEN, ~0u},
    /* The reply has an internal id. */
    {" debug|object ", 0, ONLY(REPLY) | ONLY(COUNTERS)},
    /* Only the leader's event loop can read the table of uses (docs/reference/compatibility.md). */
    {" object|freq ", AWAY_FROM_TABLE, ONLY(REPLY) | ONLY(COUNTERS)},
    /* The follower records the uses in its own table, and the leader gets only later hints. */
    {NULL, READONLY, ONLY(USED_KEYS) | ONLY(USE_COUNTS)},
    /* A leader records a use at once. A run that it repeats has counted too, whether it was too
     * slow or its reply was too large for another node's credit. */
    {NULL, SLOW | AT_FOLLOWER, ONLY(USE_COUNTS)},
};

static bool is_intended(const struct setup *w, const struct command *c, enum aspect aspect)
{
    char name[COMMAND_NAME_MAX], word[COMMAND_NAME_MAX + 2];
    command_full_name(c, name);
    snprintf(word, sizeof word, " %s ", name);
    for (const struct difference *d = differences; d < differences + COUNT_OF(differences); d++)
        if (d->aspects & ONLY(aspect) && (!d->traits || d->traits & w->traits) &&
            (!d->commands || strstr(d->commands, word)))
            return true;
    return false;
}

/* ---- a cluster whose time of day stands still during each step ---- */

struct rig {
    struct cluster cluster;
    uint32_t node; /* to which the clients are connected */
    struct client *admin, *subscriber, *user[2];
    struct buf reply;
};

/* The node calls this for each error that it sends to a client, and so reveals the outcome. */
static enum failure last_failure;
bool __real_failure_closes_connection(enum failure why);
bool __wrap_failure_closes_connection(enum failure why);
bool __wrap_failure_closes_connection(enum failure why)
{
    last_failure = why;
    return __real_failure_closes_connection(why);
}

/* The test sets the time of day of all nodes and groups, which stands still in between. */
static int64_t held_ms;
int64_t __real_clock_read(struct clock *c, int64_t boot_ms, int64_t wall_ms);
int64_t __wrap_clock_read(struct clock *c, int64_t boot_ms, int64_t wall_ms);
int64_t __wrap_clock_read(struct clock *c, int64_t boot_ms, int64_t wall_ms)
{
    int64_t real_ms = __real_clock_read(c, boot_ms, wall_ms);
    return held_ms ? held_ms : real_ms;
}

int64_t __real_group_time_ms(struct group *g);
int64_t __wrap_group_time_ms(struct group *g);
int64_t __wrap_group_time_ms(struct group *g)
{
    return held_ms ? held_ms : __real_group_time_ms(g);
}

/* The detector of growing queues would read the keys too. */
void __wrap_queue_growth_check(void *detector);
void __wrap_queue_growth_check(void *detector)
{
    (void)detector;
}

/* Returns the time of day at which the request of this step runs. */
static int64_t time_of_step(uint32_t step)
{
    return WORLD_EPOCH_MS + (int64_t)(step + 10) * STEP_MS;
}

static struct bytes receive(struct rig *r, struct client *c)
{
    return client_reply(c, &r->reply);
}

/* Sends the words of `prefix` and then the arguments as one command. */
static void send_request(struct client *c, const char *prefix, const struct cmd_args *a)
{
    SCOPED_BUF request = {0};
    put_request(&request, prefix, a);
    client_send(c, buf_bytes(&request));
}

static struct bytes call(struct rig *r, struct client *c, const char *line)
{
    client_sendf(c, "%s", line);
    return receive(r, c);
}

static struct bytes call_on(struct rig *r, const char *prefix, struct bytes key)
{
    send_request(r->admin, prefix, &(struct cmd_args){&key, 1});
    return receive(r, r->admin);
}

static void configure(struct rig *r, struct client *c, const char *line)
{
    client_sendf(c, "%s", line);
    struct bytes reply = client_reply(c, &r->reply);
    if (reply_is_error(reply)) fail_msg("%s: %.*s", line, (int)reply.size, reply.data);
}

/* Copies a template to the key, unless ARGV[2] is 0, and uses the key once. */
static const char *const copy_template =
    "if(ARGV[2]~='0')then\tredis.call('select',5)"
    "redis.call('copy',ARGV[1]..ARGV[2],KEYS[1],'db',6)redis.call('select',6)"
    "redis.call('touch',KEYS[1])if(ARGV[3]~='0')then\tredis.call('pexpire',KEYS[1],ARGV[3])"
    "end\tend";

static void rig_init(struct rig *r, uint32_t traits)
{
    struct cluster *c = &r->cluster;
    *r = (struct rig){0};
    held_ms = 0;
    cluster_init(c, traits & AT_FOLLOWER ? 3 : 1, traits & TWO_GROUPS ? 2 : 1, 0);
    r->node = cluster_other(c, 0);
    if (traits & NO_REPLICA) {
        configure(r, client_open(c, 0), "SYNOD SET moves-max 0");
        cluster_join(c, r->node = 3, 0);
        cluster_run(c, 3000);
        internal_set_busy(c->member[3].node);
    }
    r->admin = client_open(c, r->node);
    r->subscriber = client_open(c, r->node);
    configure(r, r->admin,
              "CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0 lfu-decay-time 0 "
              "notify-keyspace-events KAmnoc");
    configure(r, r->admin,
              traits & READ_INDEX ? "CONFIG SET read-index yes" : "CONFIG SET read-index no");
    configure(r, r->admin, "HOTKEYS START METRICS 1 NET");
    configure(r, r->subscriber, "PSUBSCRIBE __keyspace@[^5]*");
    for (int i = 0; i < 2; i++) {
        r->user[i] = client_open(c, r->node);
        configure(r, r->user[i], "SELECT 6");
        if (traits & READONLY) configure(r, r->user[i], "READONLY");
    }
    configure(r, r->user[1], "HELLO 3");
    configure(r, r->user[1], "CLIENT NO-TOUCH ON");
    held_ms = time_of_step(0);
    (void)call(r, r->admin, "SELECT 5");
    assert_false(reply_is_error(call(r, r->admin, store_templates)));
    (void)call(r, r->admin, "SELECT 6");
    configure(r, r->admin, "MSET {a}pad 1 {b}pad 1");
    for (int i = 0; i < 2; i++) /* a first read is neither relayed nor served at a cut */
        configure(r, r->user[i], "MGET {a}pad {b}pad");
}

static void rig_deinit(struct rig *r)
{
    buf_deinit(&r->reply);
    cluster_deinit(&r->cluster);
}

static uint64_t counter(struct rig *r, enum internal_counter which)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < r->cluster.nodes; i++)
        sum += internal_counter(r->cluster.member[i].node, which);
    return sum;
}

/* ---- one request ---- */

struct effects {
    struct buf of[ASPECTS];
};

struct sample {
    const struct command *command;
    struct cmd_args args;
    uint32_t step;
    uint32_t keys;
    struct bytes key[KEYS_MAX];
    uint64_t seed;           /* chooses the values of the keys, and the connection */
    struct effects expected; /* at the leader */
};

static void effects_deinit(struct effects *e)
{
    for (int i = 0; i < ASPECTS; i++) buf_deinit(&e->of[i]);
}

/* Most keys get a value of the type in their name. Some are absent, and some have an expiry time,
 * which may pass before the request. */
static void create_keys(struct rig *r, const struct sample *s)
{
    static const char *const sizes[] = {"0", "8", "8", "200"};
    static const char *const ttls_ms[] = {"0", "0", "0", "0", "0", "5000", "5000", "1"};
    struct prng random;
    bool plain = s->seed == ALL_PRESENT;
    prng_init(&random, s->seed);
    for (uint32_t i = 0; i < s->keys; i++) {
        SCOPED_BUF template = {0};
        const char *name = (const char *)s->key[i].data;
        name += name[0] == '{' ? strlen("{a}") : 0;
        buf_printf(&template, "{a}%.*s", (int)strcspn(name, "0123456789"), name);
        struct bytes arg[] = {
            bytes_str(copy_template),
            BYTES("1"),
            s->key[i],
            buf_bytes(&template),
            bytes_str(plain ? "8" : sizes[prng_below(&random, COUNT_OF(sizes))]),
            bytes_str(plain ? "0" : ttls_ms[prng_below(&random, COUNT_OF(ttls_ms))])};
        send_request(r->admin, "EVAL", &(struct cmd_args){arg, COUNT_OF(arg)});
        struct bytes reply = receive(r, r->admin);
        if (reply_is_error(reply) && !strstr((const char *)reply.data, "no such key"))
            fail_msg("%.*s", (int)reply.size, reply.data);
    }
}

/* Returns once the subscriber has all earlier events, and a follower all earlier writes. */
static void take_events(struct rig *r, struct buf *out)
{
    SCOPED_BUF expired = {0};
    (void)call(r, r->admin,
               "EVAL \"redis.call('publish','__keyspace@end','end')\" 2 " PAD_1 " " PAD_2);
    for (;;) {
        struct bytes event = receive(r, r->subscriber);
        if (memmem(event.data, event.size, "\nend\r", 5)) break;
        /* The leader's own sweep may find an expired key first. COUNTER_EXPIRED counts both. */
        bool expires = memmem(event.data, event.size, "\nexpired\r", 9);
        if (out && expires) buf_append_bytes(&expired, BYTES("expired "));
        if (out && !expires) buf_append_bytes(out, event);
    }
    if (out) buf_append_bytes(out, buf_bytes(&expired));
}

/* The command's own reply is the last element of that of TRACE. */
static struct bytes without_trace(const struct buf *reply)
{
    struct parsed_reply all = reply_parse(buf_bytes(reply)), line;
    if (all.type != REPLY_TYPE_ARRAY) return buf_bytes(reply);
    for (int64_t lines = all.number - 1; lines > 0; lines--)
        assert_true(reply_parse_next(&all, &line));
    return all.bytes;
}

/* A pipeline begins with two commands that change nothing, so that it forms a batch. */
static void run_request(struct rig *r, const struct sample *s, enum form form, uint32_t traits,
                        struct effects *e)
{
    struct client *c = r->user[s->seed % 4 == 0];
    SCOPED_BUF request = {0};
    uint32_t replies = 1;
    if (traits & PIPELINED) buf_printf(&request, "DEL " PAD_1 "\r\nDEL " PAD_2 "\r\n");
    if (traits & BEHIND_READS) buf_printf(&request, READ_1 "\r\n" READ_2 "\r\n");
    if (traits & (PIPELINED | BEHIND_READS)) replies += 2;
    char wrapper[32] = "";
    if (traits & WITH_TOKEN) snprintf(wrapper, sizeof wrapper, "IDEMPOTENT %u", s->step);
    if (traits & TRACED) strcpy(wrapper, "TRACE");
    if (form == IN_MULTI) buf_printf(&request, "MULTI\r\nDEL " PAD_1 " " PAD_2 "\r\n");
    put_request(&request,
                form == IN_SCRIPT ? "EVAL return(redis.call(unpack(ARGV))) 2 " PAD_1 " " PAD_2
                                  : wrapper,
                &s->args);
    if (form == IN_MULTI) buf_printf(&request, "EXEC\r\n");
    if (form == IN_MULTI) replies += 3;

    if (traits & AFTER_BEGIN) (void)call(r, c, "BEGIN");
    if (traits & SLOW) internal_set_inline_ns(r->cluster.member[r->node].node, 1);
    last_failure = FAILURE_NONE;
    client_send(c, buf_bytes(&request));
    while (replies--) (void)receive(r, c);
    internal_set_inline_ns(r->cluster.member[r->node].node, 10 * MILLISECOND);
    buf_append_bytes(&e->of[REPLY],
                     traits & TRACED ? without_trace(&r->reply) : buf_bytes(&r->reply));
    buf_printf(&e->of[OUTCOME], "outcome %d, reason %d", failure_outcome(last_failure),
               last_failure);
    if (traits & AFTER_BEGIN) (void)call(r, c, "COMMIT");
}

/* Records and then deletes the keys. A key that the request has not used has the frequency 6. */
static void take_keys(struct rig *r, const struct sample *s, struct effects *e)
{
    for (size_t db = COUNT_OF(databases); db--;) {
        (void)call_on(r, "SELECT", bytes_str(databases[db]));
        for (uint32_t i = 0; i < s->keys; i++) {
            struct parsed_reply uses = reply_parse(call_on(r, "OBJECT FREQ", s->key[i]));
            if (uses.type == REPLY_TYPE_NIL) continue;
            assert_int_equal(uses.type, REPLY_TYPE_INTEGER);
            buf_printf(&e->of[USE_COUNTS], "key %u: %d, ", i, (int)uses.number);
            buf_printf(&e->of[USED_KEYS], "key %u: %d, ", i, (uses.number > 6) - (uses.number < 6));
            buf_append_bytes(&e->of[DATA], call_on(r, "PEXPIRETIME", s->key[i]));
            buf_append_bytes(&e->of[DATA], call_on(r, "DUMP", s->key[i]));
        }
        if (!db) take_events(r, &e->of[EVENTS]);
        for (uint32_t i = 0; i < s->keys; i++) (void)call_on(r, "DEL", s->key[i]);
    }
}

/* The other ways run the commands that fill a pipeline afterwards, so that all count the same. */
static void run_padding(struct rig *r, uint32_t traits)
{
    if (!(traits & PIPELINED))
        configure(r, r->admin, "DEL " PAD_1), configure(r, r->admin, "DEL " PAD_2);
    if (!(traits & BEHIND_READS)) configure(r, r->admin, READ_1), configure(r, r->admin, READ_2);
}

static void put_statistics(struct internal_calls before, struct internal_calls after,
                           uint32_t traits, struct buf *out)
{
    int commits = traits & AFTER_BEGIN ? 1 : 0;
    assert_true(after.calls > before.calls);
    buf_printf(out, "%d calls, %d failed; a load of %d commands with %d errors",
               (int)(after.calls - before.calls), (int)(after.failed - before.failed),
               (int)(after.load - before.load) - commits,
               (int)(after.load_errors - before.load_errors));
}

/* Returns true if the request has taken the way of `w`. */
static bool observe(struct rig *r, const struct sample *s, const struct setup *w, struct effects *e)
{
    struct node *n = r->cluster.member[r->node].node;
    const struct command *counted = w->form == IN_SCRIPT ? command_named("eval") : s->command;
    uint32_t traits = w->traits;
    uint64_t before[COUNTERS_COUNT];
    held_ms = time_of_step(s->step) - KEY_AGE_MS;
    create_keys(r, s);
    take_events(r, NULL);
    uint64_t expired = counter(r, COUNTER_EXPIRED);
    held_ms += KEY_AGE_MS;
    if (traits & AT_FOLLOWER) { /* a follower has the time of its last entry */
        (void)call(r, r->admin, "SELECT 5");
        (void)call(r, r->admin, "INCR " PAD_1);
        (void)call(r, r->admin, "SELECT 6");
        cluster_run(&r->cluster, traits & READONLY ? 25 : 2); /* its messages are lazy */
    }
    for (int i = 0; i < COUNTERS_COUNT; i++) before[i] = counter(r, i);

    struct internal_calls calls = internal_calls(n, counted);
    internal_end_back_off(n);
    (void)internal_take_ways(n);
    run_request(r, s, w->form, traits, e);
    bool taken = (w->way == NO_CHOICE || internal_take_ways(n) == 1u << w->way) &&
                 (w->evidence == NO_COUNTER || counter(r, w->evidence) > before[w->evidence]);
    run_padding(r, traits);
    put_statistics(calls, internal_calls(n, counted), traits, &e->of[STATISTICS]);
    buf_printf(&e->of[COUNTERS], "%d hits, %d misses, %d bytes for HOTKEYS, ",
               (int)(counter(r, COUNTER_HITS) - before[COUNTER_HITS]),
               (int)(counter(r, COUNTER_MISSES) - before[COUNTER_MISSES]),
               (int)(counter(r, COUNTER_HOT_BYTES) - before[COUNTER_HOT_BYTES]));
    if (traits & READ_INDEX) cluster_run(&r->cluster, REPORT_MS);
    take_keys(r, s, e);
    cluster_run(&r->cluster, REPORT_MS);
    buf_printf(&e->of[COUNTERS], "%d expired", (int)(counter(r, COUNTER_EXPIRED) - expired));
    return taken;
}

/* ---- all requests ---- */

struct samples {
    struct sample *item;
    uint32_t count, capacity;
    uint32_t steps;
};

/* The grammar's scripts would only call other commands again, and FEED COPY needs a feed. */
static bool is_on_keys(const struct command *c)
{
    return c->first && multi_accepts(c) && !(c->flags & (CMD_SCRIPT | CMD_PUBLISH | CMD_NOBEGIN));
}

static void add_key(void *ctx, struct bytes key)
{
    struct sample *s = ctx;
    for (uint32_t i = 0; i < s->keys; i++)
        if (bytes_equal(s->key[i], key)) return;
    assert_true(s->keys < KEYS_MAX);
    s->key[s->keys++] = key;
}

static void sample_deinit(struct sample *s)
{
    for (uint32_t i = 0; i < s->args.count; i++) mem_free((void *)s->args.v[i].data);
    mem_free(s->args.v);
    effects_deinit(&s->expected);
}

/* Runs a request at the leader, and appends it to `all` with its effects. */
static struct sample *add_sample(struct samples *all, struct rig *r, enum form form,
                                 const struct cmd_args *a, uint64_t seed)
{
    ARRAY_RESERVE(all->item, all->capacity, all->count + 1);
    struct sample *s = &all->item[all->count++];
    *s = (struct sample){command_find(a, NULL),
                         {mem_alloc(a->count * sizeof *a->v), a->count},
                         ++all->steps,
                         .seed = seed};
    for (uint32_t i = 0; i < a->count; i++) {
        char *copy = mem_zalloc(a->v[i].size + 1);
        s->args.v[i] = bytes_of(memcpy(copy, a->v[i].data, a->v[i].size), a->v[i].size);
    }
    (void)command_keys(s->command, &s->args, add_key, s);
    /* A script can wait for the decoder of RESTORE only at a coordinator. */
    struct setup leaves = {.way = NO_CHOICE, .form = form, .evidence = COUNTER_COMMITTED};
    bool has_left = observe(r, s, &leaves, &s->expected);
    assert_true(!has_left || (form == IN_SCRIPT && s->command->kind == CMD_IS_RESTORE));

    return s;
}

/* Returns false if the request is for another command, or would block. */
static bool is_usable(const struct command *c, enum form form, const struct cmd_args *a)
{
    uint64_t timeout_ms;
    return command_find(a, NULL) == c && command_arity_fits(c, a) &&
           (form != PLAIN || !blocking_timeout(c, a, &timeout_ms));
}

static bool has_failed(const struct sample *s, enum form form)
{
    return reply_is_error(keys_suffix(buf_bytes(&s->expected.of[REPLY]),
                                      form == IN_MULTI ? strlen("*2\r\n:0\r\n") : 0));
}

static void sample_command_of(struct samples *all, struct rig *r, enum form form, struct grammar *g,
                              struct prng *random)
{
    uint8_t choices[512];
    uint32_t good = 0, errors = 0;
    for (int i = 0; i < TRIES_MAX && good < SAMPLES; i++) {
        for (size_t k = 0; k < sizeof choices; k++) choices[k] = (uint8_t)prng_u64(random);
        g->choices = reader_of(bytes_of(choices, sizeof choices));
        g->now_ms = time_of_step(all->steps + 1);
        struct cmd_args a = grammar_request(g);
        if (!is_usable(g->next, form, &a)) continue;
        struct sample *s = add_sample(all, r, form, &a, good ? prng_u64(random) : ALL_PRESENT);
        if (!has_failed(s, form))
            good++;
        else if (++errors > ERRORS_MAX)
            sample_deinit(&all->item[--all->count]);
    }
}

static void sample_all(struct samples *all, enum form form)
{
    static const char *const types[] = {"string", "hash", "list", "set", "sorted-set", "stream"};
    struct rig r;
    struct grammar g;
    struct prng random;
    prng_init(&random, getenv("WAYS_SEED") ? strtoull(getenv("WAYS_SEED"), NULL, 10) : 1);
    rig_init(&r, 0);
    grammar_init(&g, (struct bytes){0}, is_on_keys);
    g.tame = true;
    for (uint32_t i = 0; i < g.rows; i++) {
        g.next = g.row[i];
        g.group = types[prng_below(&random, COUNT_OF(types))];
        if (form != IN_SCRIPT || !(g.next->flags & CMD_NOSCRIPT))
            sample_command_of(all, &r, form, &g, &random);
    }
    /* The grammar's tame requests reach no limit. */
    struct bytes too_large[] = {BYTES("setrange"), BYTES("{a}string0"), BYTES("900000000"),
                                BYTES("x")};
    struct sample *s = add_sample(all, &r, form, &(struct cmd_args){too_large, 4}, 1);
    assert_true(has_failed(s, form));
    if (form != IN_MULTI) assert_int_equal(failure_outcome(last_failure), OUTCOME_REFUSED);
    grammar_deinit(&g);
    rig_deinit(&r);
}

static void print_effect(const char *title, const struct buf *b)
{
    fprintf(stderr, "  %s: ", title);
    for (size_t i = 0; i < b->size && i < 400; i++)
        fputc(b->data[i] >= ' ' && b->data[i] < 127 ? b->data[i] : '.', stderr);
    fputc('\n', stderr);
}

static void compare(const struct setup *w, const struct sample *s, const struct effects *got,
                    uint32_t *problems)
{
    for (int i = 0; i < ASPECTS; i++) {
        if (bytes_equal(buf_bytes(&got->of[i]), buf_bytes(&s->expected.of[i])) ||
            is_intended(w, s->command, i) || ++*problems > REPORTS_MAX)
            continue;
        fprintf(stderr, "%s: different %s for ", w->name, aspect_names[i]);
        grammar_print(&s->args);
        print_effect("at the leader", &s->expected.of[i]);
        print_effect("in this way  ", &got->of[i]);
    }
}

/* Returns the number of problems. The samples of one command are adjacent. */
static uint32_t check_way(const struct setup *w, const struct samples *all)
{
    struct rig r;
    uint32_t problems = 0, commands = 0;
    bool taken = false;
    rig_init(&r, w->traits);
    for (const struct sample *s = all->item, *end = s + all->count; s < end; s++) {
        struct effects got = {0};
        if (!w->applies(s->command)) continue;
        /* Such a command fails off the leader's event loop (test_eviction.c). */
        if (command_has(s->command, CMD_READS_USES) && w->traits & (SLOW | TWO_GROUPS)) continue;
        taken |= observe(&r, s, w, &got);
        /* A command that aborts its transaction has no reply of its own to count, and its
         * COMMIT fails too. */
        for (int i = COUNTERS; i <= STATISTICS && s + 1 == end && w->traits & AFTER_BEGIN; i++) {
            buf_clear(&got.of[i]);
            buf_append_bytes(&got.of[i], buf_bytes(&s->expected.of[i]));
        }
        compare(w, s, &got, &problems);
        effects_deinit(&got);
        /* The last sample is refused, which may happen before the way is chosen. */
        if (s + 1 == end || s[1].command == s->command) continue;
        if (!taken) fprintf(stderr, "%s: no %s took this way\n", w->name, s->command->name);
        problems += !taken;
        commands++;
        taken = false;
    }
    print_message("%s: %u commands, %u problems\n", w->name, commands, problems);
    assert_true(commands > 50);
    rig_deinit(&r);
    return problems;
}

static void check_form(enum form form)
{
    struct samples all = {0};
    uint32_t problems = 0;
    sample_all(&all, form);
    for (const struct setup *w = setups; w < setups + COUNT_OF(setups); w++)
        if (w->form == form) problems += check_way(w, &all);
    for (uint32_t i = 0; i < all.count; i++) sample_deinit(&all.item[i]);
    mem_free(all.item);
    assert_int_equal(problems, 0);
}

TEST(a_command_has_the_same_effects_in_every_way, VERIFY)
{
    check_form(PLAIN);
}

TEST(a_command_in_multi_has_the_same_effects_in_every_way, VERIFY)
{
    check_form(IN_MULTI);
}

TEST(a_command_in_a_script_has_the_same_effects_in_every_way, VERIFY)
{
    check_form(IN_SCRIPT);
}
