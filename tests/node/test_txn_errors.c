/* Repeats a transaction, and each time disturbs another of the requests between its coordinator and
 * the groups, or another of its checks for memory. The transaction must stay atomic, its reply must
 * be true, and it must leave no locks or records behind. */
#define client node_client /* cluster.h also defines a struct client */
#include "node/coordinator/state/transaction.h"
#undef client
#include "cluster.h"
#include "internal_requests.h"

#include "base/array.h"
#include "base/fiber.h"
#include "base/mem.h"
#include "node/core/core.h"
#include "node/router/router.h"
#include "redis/internal/participant.h"

#define OK     "+OK\r\n"
#define SPIN   "for i = 1, 100000 do end " /* gives a script its own stack */
#define GROUPS 4

struct fault {
    enum {
        NOT_RUN,
        REPLY_LOST,
        REPLY_CUT,
        REPLY_FLAGGED,
        REPLY_NIL,
        NEW_ROUTES,
        HANG_UP,
        OVERDUE,
        NEARLY_DUE,
        ABANDONED,
        OUT_OF_FETCHES,
        NO_MEMORY
    } kind;
    enum failure failure;
    uint64_t lasts_ms; /* 0: it strikes once */
    bool only_reads;   /* only requests that lock or copy rows can fail like this */
    size_t cut_bytes;
    const char *skipped; /* the list that follows the flag, with its size */
};

static const struct fault faults[] = {
    {NOT_RUN, FAILURE_READ_ERROR},
    {HANG_UP},
    {NEW_ROUTES},
    {REPLY_CUT, .only_reads = true, .cut_bytes = SIZE_MAX},
    {NOT_RUN, FAILURE_TIMEOUT_LOCKED},
    {REPLY_LOST, FAILURE_LEADER_LOST},
    {REPLY_CUT, .only_reads = true, .cut_bytes = 1},
    {NOT_RUN, FAILURE_LEADER_LOST},
    {NOT_RUN, FAILURE_OWN, .only_reads = true},
    {REPLY_FLAGGED, .only_reads = true},
    {REPLY_FLAGGED, .only_reads = true, .skipped = "\x7f"},
    {REPLY_FLAGGED, .only_reads = true, .skipped = "\4\1\1\1z"}, /* a key in database 1 */
    {REPLY_NIL, .only_reads = true},
    {NO_MEMORY},
    {OVERDUE},
    {ABANDONED},
    {OUT_OF_FETCHES, .only_reads = true},
    {NOT_RUN, FAILURE_READ_ERROR, .lasts_ms = 30},
    {REPLY_LOST, FAILURE_LEADER_LOST, .lasts_ms = 30},
    {NOT_RUN, FAILURE_NO_LEADER, .lasts_ms = 25000},
    {REPLY_LOST, FAILURE_TIMEOUT_WRITE, .lasts_ms = 11000},
};
/* A costly transaction meets only the first faults. */
enum { TWO_FAULTS = 2, FEW_FAULTS = 6, BRIEF_FAULTS = 19, ALL_FAULTS = COUNT_OF(faults) };

static struct {
    struct cluster c;
    const struct fault *fault;
    int countdown; /* negative once the fault has struck */
    int relays;    /* disturbed requests whose replies have not arrived yet */
    uint64_t ends_at;
    bool hangs_up, lacks_stacks, spares_recovery;
    const char *only; /* if set, only this request is disturbed */
    char commit[60];  /* a COMMIT with a token that no earlier run has used */
} rig;

static bool strikes(void)
{
    uint64_t now = world_now(rig.c.w);
    if (rig.countdown-- != 0) return now < rig.ends_at;
    rig.ends_at = now + rig.fault->lasts_ms * MILLISECOND;
    return true;
}

struct relay {
    struct router_command command;
    const struct fault *fault;
    struct node *node;
};

/* Routes every slot to another group, as if the cluster map had changed. */
static void rotate_routes(struct node *n, uint32_t by)
{
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        n->slot_group[slot] = (n->slot_group[slot] + by) % GROUPS;
}

static void set_deadline(struct transaction *t, uint64_t at)
{
    t->expires_at = at;
    if (t->r) t->r->deadline = deadline_fixed(at);
}

static void relay_reply(void *ctx, struct parsed_reply result)
{
    struct relay r = *(struct relay *)ctx;
    enum failure why = r.fault->failure;
    SCOPED_BUF text = {0};
    mem_free(ctx);
    rig.relays--;
    if (why) {
        buf_printf(&text, "%s %s", error_code_name(failure_code(why)),
                   why == FAILURE_OWN ? "planted" : failure_text(why));
        result = reply_of_failure(why, buf_bytes(&text));
    } else if (r.fault->kind == REPLY_NIL) {
        result = (struct parsed_reply){.type = REPLY_TYPE_NIL};
    } else if (r.fault->kind == REPLY_FLAGGED && !result.failure) {
        buf_append_bytes(&text, result.bytes);
        text.data[15] |= TXN_LOCK_SKIPPED >> 56; /* announces a list that is not there */
        if (r.fault->skipped) text.size = 24, buf_append_bytes(&text, bytes_str(r.fault->skipped));
        result.bytes = buf_bytes(&text);
    } else if (!result.failure) {
        result.bytes.size -= u64_min(result.bytes.size, r.fault->cut_bytes);
    }
    LIST_FOR_EACH (struct transaction, t, &r.node->coordinator.txns, link) {
        if (r.fault->kind == OVERDUE)
            set_deadline(t, r.node->now - 1), transaction_tick_at(t, r.node->now);
        if (r.fault->kind == NEARLY_DUE) set_deadline(t, r.node->now + 500 * MS);
        if (r.fault->kind == ABANDONED && t->r && t->r->node_client) t->r->abandoned = true;
        if (r.fault->kind == OUT_OF_FETCHES) t->fetches = 1000000;
    }
    if (r.fault->kind == NEW_ROUTES) rotate_routes(r.node, 2);
    r.command.done(r.command.ctx, result);
    if (r.fault->kind == NEW_ROUTES) rotate_routes(r.node, GROUPS - 2);
}

static bool is_exposed(const struct router_command *c)
{
    static const char *const names[] = {"synod|lock",    "synod|stage",   "synod|holds",
                                        "synod|release", "synod|prepare", "synod|apply",
                                        "synod|resolve", "synod|decide",  "synod|finish"};
    if (!rig.fault || rig.fault->kind == NO_MEMORY || !c->done) return false;
    if (rig.spares_recovery && !c->visible_position) return false; /* only coordinators set it */
    if (rig.only) return strcmp(c->name, rig.only) == 0;
    for (size_t i = 0; i < (rig.fault->only_reads ? 2 : COUNT_OF(names)); i++)
        if (bytes_starts_with(bytes_str(c->name), names[i])) return true;
    return false;
}

__typeof__(router_send) __real_router_send, __wrap_router_send;
struct request *__wrap_router_send(struct node *n, uint32_t group, const struct router_command *c)
{
    if (!is_exposed(c) || !strikes()) return __real_router_send(n, group, c);
    rig.hangs_up = rig.fault->kind == HANG_UP;
    struct router_command sent = *c;
    rig.relays++;
    sent.done = relay_reply;
    sent.ctx = mem_dup(&(struct relay){*c, rig.fault, n}, sizeof(struct relay));
    if (rig.fault->kind != NOT_RUN) return __real_router_send(n, group, &sent);
    sent.name = "synod|state", sent.count = 1; /* takes a round trip, and changes nothing */
    (void)__real_router_send(n, group, &sent);
    return NULL;
}

bool __real_budget_has(struct node *n, uint64_t bytes);
__typeof__(__real_budget_has) __wrap_budget_has;
bool __wrap_budget_has(struct node *n, uint64_t bytes)
{
    return !(rig.fault && rig.fault->kind == NO_MEMORY && strikes()) && __real_budget_has(n, bytes);
}

__typeof__(fiber_new) __real_fiber_new, __wrap_fiber_new;
struct fiber *__wrap_fiber_new(void)
{
    return rig.lacks_stacks ? NULL : __real_fiber_new();
}

/* `probe` has the reply `before` after `reset`, and `after` once all `steps` have taken effect. */
struct workload {
    const char *reset, *probe, *before, *after, *steps[6];
    bool is_partial; /* an unknown outcome may leave a state between the two */
};

static enum outcome run_steps(const struct workload *w, struct client *k)
{
    SCOPED_BUF reply = {0};
    for (const char *const *step = w->steps; *step; step++) {
        client_sendf(k, "%s", *step);
        for (int ms = 0; k->conn && !k->got.size; ms += 5) {
            assert_true(ms < 40000);
            world_run(rig.c.w, world_now(rig.c.w) + 5 * MILLISECOND, &rig.hangs_up);
            if (rig.hangs_up) return OUTCOME_UNKNOWN;
        }
        if (!k->got.size) return OUTCOME_UNKNOWN;
        struct bytes got = client_reply(k, &reply);
        if (bytes_starts_with(got, "-UNKNOWN")) return OUTCOME_UNKNOWN;
        if (reply_is_error(got)) return OUTCOME_DROPPED;
    }
    return bytes_starts_with(bytes_str(w->steps[0]), "TRACE") ? OUTCOME_UNKNOWN : OUTCOME_DONE;
}

static void await_no_transactions(void)
{
    for (uint32_t group = 0, ms = 0; group < GROUPS; group++)
        while (internal_txn_count(rig.c.member[cluster_leader(&rig.c, group)].node, group)) {
            assert_true((ms += 100) < 60000);
            cluster_run(&rig.c, 100);
        }
}

/* Returns false if the transaction has ended before the fault. */
static bool run_once(const struct workload *w, struct client *observer, const struct fault *f,
                     int nth)
{
    SCOPED_BUF reply = {0};
    client_sendf(observer, "%s", w->reset);
    assert_false(reply_is_error(client_reply(observer, &reply)));
    cluster_run(&rig.c, 20);
    struct client *k = client_open(&rig.c, (uint32_t)nth % 3);
    rig.fault = f, rig.countdown = nth, rig.ends_at = 0, rig.hangs_up = false;
    (void)snprintf(rig.commit, sizeof rig.commit, "IDEMPOTENT %td.%d COMMIT", f - faults, nth);
    enum outcome outcome = run_steps(w, k);
    world_enter(rig.c.w, CLIENT_HOST);
    if (k->conn) world_close_with_reset(k->conn);
    world_leave(rig.c.w, CLIENT_HOST);
    cluster_run(&rig.c, 100);
    await_no_transactions();
    rig.fault = NULL;
    buf_deinit(&k->got);
    rig.c.clients--;

    client_sendf(observer, "%s", w->probe);
    struct bytes got = client_reply(observer, &reply);
    bool before = bytes_equal(got, bytes_str(w->before)),
         after = bytes_equal(got, bytes_str(w->after));
    bool is_true = outcome == OUTCOME_DONE || rig.countdown >= 0 ? after
                   : outcome == OUTCOME_DROPPED                  ? before
                                                                 : before || after || w->is_partial;
    if (!is_true)
        fail_msg("fault %td at %d has the outcome %d, but leaves %.*s", f - faults, nth, outcome,
                 (int)got.size, (const char *)got.data);
    return rig.countdown < 0;
}

static struct client *rig_init(void)
{
    memset(&rig, 0, sizeof rig);
    cluster_init_large(&rig.c, 3, GROUPS, 3);
    for (uint32_t i = 0; i < 3; i++) rig.c.member[i].node->config.inline_write_ns = 100000;
    return client_open(&rig.c, 0);
}

static void disturb_each_step(int fault_count, struct workload w)
{
    struct client *observer = rig_init();
    for (const struct fault *f = faults; f < faults + fault_count; f++) {
        int nth = 0;
        while (run_once(&w, observer, f, nth)) nth++;
        assert_true(nth > 0);
    }
    cluster_deinit(&rig.c);
}

/* The keys a, b and c are in three groups. */
#define INCREMENTS(x, y)                                                                           \
    "MSET " x " 0 " y " 0", "MGET " x " " y, "*2\r\n$1\r\n0\r\n$1\r\n0\r\n",                       \
        "*2\r\n$1\r\n1\r\n$1\r\n1\r\n"
#define SCRIPT(x, y) "redis.call('incr', '" x "') return redis.call('incr', '" y "')\" "

TEST(a_command_over_two_groups_is_atomic, VERIFY)
{
    disturb_each_step(ALL_FAULTS, (struct workload){INCREMENTS("a", "b"), {"MSET a 1 b 1"}});
}

TEST(a_traced_command_is_atomic, CI)
{
    disturb_each_step(ALL_FAULTS - 1,
                      (struct workload){INCREMENTS("a", "b"), {"TRACE MSET a 1 b 1"}});
}

TEST(a_script_that_discovers_its_keys_is_atomic, CI)
{
    disturb_each_step(
        BRIEF_FAULTS,
        (struct workload){INCREMENTS("a", "b"),
                          {"EVAL \"" SPIN "redis.call('get', 'c') " SCRIPT("a", "b") "0"}});
}

TEST(a_long_script_at_its_leader_is_atomic, CI)
{
    disturb_each_step(BRIEF_FAULTS, (struct workload){INCREMENTS("a", "{a}2"),
                                                      {"EVAL \"" SPIN SCRIPT("a", "{a}2") "1 a"}});
}

TEST(an_interactive_transaction_is_atomic, CI)
{
    disturb_each_step(
        ALL_FAULTS, (struct workload){INCREMENTS("a", "b"),
                                      {"BEGIN", "INCR a",
                                       "EVAL \"return redis.call('incr', 'b')\" 2 b c", "COMMIT"}});
}

TEST(a_commit_with_a_token_is_atomic, CI)
{
    disturb_each_step(BRIEF_FAULTS, (struct workload){INCREMENTS("a", "b"),
                                                      {"BEGIN", "MSET a 1 b 1", rig.commit}});
}

TEST(an_offloaded_transaction_is_atomic, CI)
{
    disturb_each_step(BRIEF_FAULTS,
                      (struct workload){"EVAL \"for i = redis.call('scard', 'a') + 1, 1000 do "
                                        "redis.call('sadd', 'a', 'm' .. i) end "
                                        "redis.call('del', 'b')\" 2 a b",
                                        "SINTERCARD 2 b b",
                                        ":0\r\n",
                                        ":1000\r\n",
                                        {"SUNIONSTORE b a"}});
}

TEST(a_transaction_that_scans_the_keyspace_is_atomic, CI)
{
    disturb_each_step(
        BRIEF_FAULTS,
        (struct workload){INCREMENTS("a", "b"),
                          {"EVAL \"redis.call('keys', '*') " SCRIPT("a", "b") "2 a b"}});
}

TEST(a_transaction_that_publishes_is_atomic, CI)
{
    disturb_each_step(
        BRIEF_FAULTS,
        (struct workload){INCREMENTS("a", "b"),
                          {"EVAL \"redis.call('publish', 'news', 'x') " SCRIPT("a", "b") "2 a b"}});
}

TEST(a_command_that_fetches_the_rows_of_a_large_collection_is_atomic, CI)
{
    disturb_each_step(
        BRIEF_FAULTS,
        (struct workload){
            "EVAL \"for i = redis.call('llen', 'a') + 1, 300 do redis.call('rpush', "
            "'a', ('x'):rep(500)) end redis.call('del', 'b')\" 2 a b",
            "EVAL \"return {redis.call('llen', 'a'), redis.call('llen', 'b')}\" 2 a b",
            "*2\r\n:300\r\n:0\r\n",
            "*2\r\n:299\r\n:1\r\n",
            {"LMOVE a b RIGHT LEFT"}});
}

TEST(a_flush_is_atomic, CI)
{
    disturb_each_step(
        BRIEF_FAULTS,
        (struct workload){"MSET a 1 b 1", "EXISTS a b", ":2\r\n", ":0\r\n", {"FLUSHALL"}});
}

/* The hash is larger than STAGED_COPY_BYTES_MIN. */
#define COPIES                                                                                     \
    "EVAL \"for i = redis.call('hlen', 'a') + 1, 34 do redis.call('hset', 'a', i, "                \
    "('x'):rep(64000)) end redis.call('del', 'b')\" 2 a b",                                        \
        "EVAL \"local n = 0 for i = 1, 34 do n = n + redis.call('hstrlen', 'b', i) end return "    \
        "n\" 1 b",                                                                                 \
        ":0\r\n", ":2176000\r\n"

TEST(a_staged_copy_is_atomic, VERIFY)
{
    disturb_each_step(FEW_FAULTS, (struct workload){COPIES, {"COPY a b"}});
}

TEST(a_staged_copy_in_an_interactive_transaction_is_atomic, CI)
{
    disturb_each_step(FEW_FAULTS, (struct workload){COPIES, {"BEGIN", "COPY a b", "COMMIT"}});
}

TEST(a_command_of_several_transactions_does_not_deny_the_work_of_the_first, VERIFY)
{
    if (!HAS_SEARCH) skip();
    disturb_each_step(
        TWO_FAULTS,
        (struct workload){"EVAL \"redis.pcall('ft.create', 'ix', 'schema', 'n', 'numeric') for i = "
                          "1, 1100 do redis.call('hset', '{a}' .. i, 'n', i) end\" 0",
                          "DBSIZE",
                          ":1100\r\n",
                          ":0\r\n",
                          {"FT.DROPINDEX ix DD"},
                          .is_partial = true});
}

static void expect_like(struct client *k, const char *line, const char *pattern)
{
    SCOPED_BUF reply = {0};
    client_sendf(k, "%s", line);
    if (!bytes_glob(bytes_str(pattern), client_reply(k, &reply), false))
        fail_msg("%s: %.*s", line, (int)reply.size, (const char *)reply.data);
}

TEST(a_script_that_gets_no_stack_fails_without_effect)
{
    struct client *k = rig_init();
    rig.lacks_stacks = true;
    client_sendf(k, "EVAL \"redis.call('set', 'a', 1) for i = 1, 200 do if redis.call('incr', 'k' "
                    ".. i) ~= 1 then return end end " SPIN "\" 2 a b");
    cluster_run(&rig.c, 10500);
    assert_true(!k->conn || bytes_starts_with(buf_bytes(&k->got), "-TRYAGAIN"));
    client_check(client_open(&rig.c, 1), "DBSIZE", ":0\r\n");
    await_no_transactions();
    cluster_deinit(&rig.c);
}

/* Writes the command that shows the only transaction. */
static void put_status_command(struct client *k, char status[60])
{
    SCOPED_BUF reply = {0};
    strcpy(status, "TXN STATUS ");
    client_sendf(k, "TXN LIST");
    (void)client_reply(k, &reply);
    buf_u8(&reply, 0);
    assert_int_equal(sscanf(strstr((char *)reply.data, "\nid\r"), "\nid\r\n$%*u\r\n%39[0-9.]",
                            status + strlen(status)),
                     1);
}

/* Only the second FINISH and all later ones fail. */
TEST(the_status_of_a_partly_finished_transaction_names_the_finished_group)
{
    static const struct fault outage = {NOT_RUN, FAILURE_NO_LEADER, .lasts_ms = 6000};
    char status[60];
    struct client *k = rig_init();
    rig.fault = &outage, rig.only = "synod|finish", rig.countdown = 1;
    client_check(k, "MSET a 1 b 1 c 1", OK);
    cluster_run(&rig.c, 4000);
    put_status_command(k, status);
    expect_like(k, status, "*committed*finished*");
    await_no_transactions();
    client_check(k, "EXISTS a b c", ":3\r\n");
    cluster_deinit(&rig.c);
}

/* The coordinator loses both votes, and recovery commits the transaction meanwhile. */
TEST(an_error_in_reply_to_a_query_for_the_outcome_is_no_abort)
{
    static const struct fault silence = {REPLY_LOST, FAILURE_LEADER_LOST, .lasts_ms = 9000};
    static const struct fault unreadable = {NOT_RUN, FAILURE_READ_ERROR};
    struct client *k = rig_init(), *observer = client_open(&rig.c, 1);
    rig.fault = &silence, rig.spares_recovery = true, rig.countdown = 2; /* after the locks */
    client_sendf(k, "MSET a 1 b 1");
    cluster_run(&rig.c, 7000);
    client_check(observer, "GET a", "$1\r\n1\r\n");
    assert_int_equal(k->got.size, 0);
    rig.fault = &unreadable;
    client_expect(k, "-UNKNOWN");
    client_check(observer, "GET b", "$1\r\n1\r\n");
    cluster_deinit(&rig.c);
}

/* A small node's limits are 8 MiB for a reply, and 16 MiB for the rows of a transaction. */
TEST(a_transaction_whose_reply_or_search_is_too_large_fails_without_effect, CI)
{
    struct client *k = rig_init();
    if (HAS_SEARCH) client_check(k, "FT.CREATE ix SCHEMA n NUMERIC", OK);
    for (const char *key = "abcd"; *key; key++) {
        client_sendf(
            k, "EVAL \"return redis.call('hset', KEYS[1], 'n', 1, 'v', ('x'):rep(45e5))\" 1 %c",
            *key);
        client_expect(k, ":2\r\n");
    }
    rig.c.member[0].node->config.budget_bytes = NODE_SMALL_BUDGET - 1;
    client_check(k, "MULTI\r\nDEL c\r\nHGET a v\r\nHGET b v", OK QUEUED QUEUED QUEUED);
    expect_like(k, "EXEC", "-*reply*");
    if (HAS_SEARCH) expect_like(k, "FT.AGGREGATE ix * LOAD 1 @v", "-*too large to be merged*");
    await_no_transactions();
    client_check(k, "DBSIZE", ":4\r\n");
    cluster_deinit(&rig.c);
}

/* Memory is short only while an offloaded command has reserved some. */
static uint64_t resident_bytes(void *member, uint64_t bytes_max)
{
    return ((struct member *)member)->node->memory.reserved_bytes ? bytes_max + 1 : 0;
}

TEST(an_offloaded_transaction_that_gets_no_working_memory_fails_without_effect)
{
    struct client *k = rig_init();
    struct node_config *config = &rig.c.member[0].node->config;
    client_check(k, FILL_STRING "a 2000\r\n" FILL_STRING "b 2000", ":2000\r\n:2000\r\n");
    config->budget_bytes = 1 << 30, config->callbacks.resident_bytes = resident_bytes;
    client_check(k, "MULTI\r\nSET c 1\r\nLCS a b IDX", OK QUEUED QUEUED);
    expect_like(k, "EXEC", "-*OOM*");
    await_no_transactions();
    client_check(k, "EXISTS c", ":0\r\n");
    cluster_deinit(&rig.c);
}

#define DOCUMENTS                                                                                  \
    "EVAL \"for i = 1, 3000 do redis.call('hset', '{a}' .. i, 'n', i) end return 1\" 1 a"

TEST(a_search_whose_index_is_not_ready_by_its_deadline_names_that_cause)
{
    if (!HAS_SEARCH) skip();
    static const struct fault late = {NEARLY_DUE, .lasts_ms = 1000};
    struct client *k = rig_init();
    client_check(k, DOCUMENTS "\r\nFT.CREATE ix SCHEMA n NUMERIC", ":1\r\n" OK);
    rig.fault = &late;
    expect_like(k, "FT.SEARCH ix * LIMIT 0 0", "-TRYAGAIN the index 'ix' is still being built*");
    rig.fault = NULL;
    /* A late reply to the first search would also shorten the deadline of the second. */
    for (int ms = 0; rig.relays; cluster_run(&rig.c, 1)) assert_true(ms++ < 1000);
    client_check(k, "FT.SEARCH ix * LIMIT 0 0", "*1\r\n:3000\r\n");
    cluster_deinit(&rig.c);
}

TEST(an_abandoned_command_of_several_transactions_stops_and_can_be_repeated, CI)
{
    if (!HAS_SEARCH) skip();
    static const struct fault gone = {ABANDONED};
    struct client *k = rig_init();
    client_check(k, "FT.CREATE ix SCHEMA n NUMERIC\r\n" DOCUMENTS, OK ":1\r\n");
    cluster_run(&rig.c, 1000);
    rig.fault = &gone, rig.only = "synod|apply-free";
    client_check(client_open(&rig.c, 0), "FT.DROPINDEX ix DD",
                 "-UNKNOWN the command has done only a part of its work; send it again\r\n");
    await_no_transactions();
    client_check(k, "FT.DROPINDEX ix DD\r\nDBSIZE", OK ":0\r\n");
    cluster_deinit(&rig.c);
}

TEST(a_command_that_would_compute_for_too_long_is_rejected)
{
    struct client *k = rig_init();
    client_check(k, "EVAL \"return redis.call('sadd', 'a', ('x'):rep(60000))\" 1 a", ":1\r\n");
    SCOPED_BUF scan = {0};
    buf_printf(&scan,
               "*5\r\n$5\r\nSSCAN\r\n$1\r\na\r\n$1\r\n0\r\n$5\r\nMATCH\r\n$200000\r\n%0200000d", 0);
    client_send(k, buf_bytes(&scan)); /* expect_like adds the final CRLF */
    expect_like(k, "", "-ERR the command would compute for more than 10 s*");
    cluster_deinit(&rig.c);
}

/* ---- batches ---- */

/* Sends four requests on one connection or on four. The third needs a further round of locks.
 * Returns false if all have ended before the fault. */
static bool run_batch(struct client *observer, int connections, const struct fault *f, int nth)
{
    SCOPED_BUF reply = {0};
    struct client *k[4];
    int done = 0, dropped = 0;
    client_check(observer, "MSET a 0 b 0", OK);
    for (int i = 0; i < 4; i++) k[i] = i < connections ? client_open(&rig.c, 1) : k[0];
    cluster_run(&rig.c, 20);
    rig.fault = f, rig.countdown = nth, rig.ends_at = 0;
    for (int i = 0; i < 4; i++)
        client_sendf(k[i], "EVAL \"redis.call('get', '%c') " SCRIPT("a", "b") "2 a b", "aaca"[i]);
    cluster_run(&rig.c, 1000);
    await_no_transactions();
    rig.fault = NULL;
    for (int i = 0; i < 4; i++) {
        if (!k[i]->conn && !k[i]->got.size) continue;
        struct bytes got = client_reply(k[i], &reply);
        done += !reply_is_error(got);
        dropped += reply_is_error(got) && !bytes_starts_with(got, "-UNKNOWN");
    }
    for (int i = 0; i < connections; i++) client_close(k[i]), buf_deinit(&k[i]->got);
    rig.c.clients -= (uint32_t)connections;
    client_sendf(observer, "EVAL \"local a, b = unpack(redis.call('mget', 'a', 'b')) "
                           "return a == b and a + 0 or 99\" 2 a b");
    assert_in_range(reply_parse(client_reply(observer, &reply)).number, done, 4 - dropped);
    assert_true(done == 4 || rig.countdown < 0);
    return rig.countdown < 0;
}

TEST(each_member_of_a_batch_runs_at_most_once_and_gets_a_true_reply, CI)
{
    struct client *observer = rig_init();
    for (const struct fault *f = faults; f < faults + BRIEF_FAULTS; f++)
        for (int connections = 1; connections <= 4 && f->kind != HANG_UP; connections += 3)
            for (int nth = 0; run_batch(observer, connections, f, nth);) nth++;
    assert_true(rig.c.member[1].node->coordinator.batches.committed > 0);
    cluster_deinit(&rig.c);
}

/* ---- recovery ---- */

/* The coordinator's requests from the one with the number `nth` on do not reach their groups. */
static void strand_transaction(uint32_t coordinator, int nth)
{
    static const struct fault mute = {NOT_RUN, FAILURE_LEADER_LOST, .lasts_ms = 60000};
    rig.fault = &mute, rig.countdown = nth, rig.ends_at = 0;
    client_sendf(client_open(&rig.c, coordinator), "MSET a 1 b 1");
    cluster_run(&rig.c, 20);
}

/* The requests are two LOCKs, two PREPAREs, a DECIDE and a FINISH. */
TEST(recovery_commits_exactly_the_fully_prepared_transactions_whichever_request_fails, CI)
{
    static const struct fault lost[] = {{NOT_RUN, FAILURE_READ_ERROR},
                                        {REPLY_LOST, FAILURE_LEADER_LOST}};
    for (int sent = 3; sent <= 5; sent++)
        for (int round = 0; round == 0 || rig.countdown < 0; round++) {
            memset(&rig, 0, sizeof rig);
            cluster_init(&rig.c, 3, GROUPS, 3);
            strand_transaction(1, sent);
            cluster_kill(&rig.c, 1);
            rig.fault = &lost[round % 2], rig.countdown = round / 2, rig.ends_at = 0;
            cluster_settle(&rig.c);
            await_no_transactions();
            rig.fault = NULL;
            client_check(client_open(&rig.c, 0), "EXISTS a b", sent > 3 ? ":2\r\n" : ":0\r\n");
            assert_true(round > 0 || rig.countdown < 0);
            cluster_deinit(&rig.c);
        }
}

TEST(the_status_of_a_transaction_reports_its_lost_coordinator, CI)
{
    static const char *const notes[] = {"*is lost; the locks are being released*", "*in doubt*",
                                        "*in doubt*", "*committed; the coordinator is lost*"};
    for (int sent = 2; sent <= 5; sent++) {
        char status[60];
        struct client *k = rig_init();
        cluster_resign(&rig.c, 1);
        cluster_run(&rig.c, 200);
        strand_transaction(1, sent);
        put_status_command(k, status);
        cluster_kill(&rig.c, 1);
        cluster_run(&rig.c, 20);
        expect_like(k, status, notes[sent - 2]);
        cluster_deinit(&rig.c);
    }
}

TEST(a_transaction_that_stays_prepared_is_in_doubt_although_its_coordinator_is_up)
{
    (void)rig_init();
    strand_transaction(1, 4);
    cluster_run(&rig.c, 4000);
    expect_like(client_open(&rig.c, cluster_leader(&rig.c, 0)), "SYNOD STATUS", "*in doubt*");
    cluster_deinit(&rig.c);
}

TEST(a_leader_releases_the_locks_of_a_coordinator_that_is_up_but_silent_for_too_long, CI)
{
    struct client *observer = rig_init(), *k = client_open(&rig.c, 1);
    cluster_run(&rig.c, 100000);
    client_check(k, "BEGIN\r\nSET b 1", OK OK);
    struct group *g = group_find(rig.c.member[cluster_leader(&rig.c, 0)].node, 0);
    g->locks.first->at -= 100000 * MS;
    cluster_run(&rig.c, 500);
    assert_int_equal(internal_txn_count(g->node, 0), 0);
    expect_like(k, "COMMIT", "-TXNABORT*");
    client_check(observer, "EXISTS b", ":0\r\n");
    cluster_deinit(&rig.c);
}
