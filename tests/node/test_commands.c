/* Sends random requests from the grammar of the command table (redis/grammar.h) to a simulated
 * cluster. This covers code that the single-view fuzzer cannot reach: node-local commands,
 * cross-group transactions and scripts, and evaluation on another thread.
 *
 * FUZZ_SEED and FUZZ_SEEDS in the environment choose other seeds, and FUZZ_TRACE prints the
 * requests. */
#include "cluster.h"

#include "base/prng.h"
#include "sim/workloads/grammar.h"
#include "redis/protocol/reply_parse.h"

#define SEEDS            40
#define CHOICE_BYTES     8000
#define REPLY_TIMEOUT_MS 200 /* then the request counts as blocked, and its client disconnects */

static unsigned long setting(const char *name, unsigned long otherwise)
{
    return getenv(name) ? strtoul(getenv(name), NULL, 10) : otherwise;
}

/* Selects all commands except those that stop or reconfigure the cluster. */
static bool is_fuzzed(const struct command *c)
{
    static const char *const left_out[] = {"shutdown",    "client|pause", "debug|sleep",
                                           "synod|group", "synod|node",   "synod|set",
                                           "synod|follow"};
    char name[COMMAND_NAME_MAX];
    command_full_name(c, name);
    for (size_t i = 0; i < sizeof left_out / sizeof *left_out; i++)
        if (strcmp(name, left_out[i]) == 0) return false;
    return true;
}

struct fuzz {
    struct cluster cluster;
    struct grammar grammar;
    struct client *client;
    uint64_t requests, replied, succeeded;
};

static void reconnect(struct fuzz *f)
{
    if (f->client && f->client->conn) client_close(f->client);
    f->client = client_open(&f->cluster, grammar_choose(&f->grammar, f->cluster.nodes));
}

static void send_request(struct client *client, const struct cmd_args *a)
{
    struct buf request = {0};
    struct reply out = {&request, 2};
    reply_array(&out, a->count);
    for (uint32_t i = 0; i < a->count; i++) reply_bulk(&out, a->v[i]);
    client_send(client, buf_bytes(&request));
    buf_deinit(&request);
    if (getenv("FUZZ_TRACE")) grammar_print(a);
}

/* Sends a request and waits for its reply. Returns false if no reply arrives. */
static bool exchange(struct fuzz *f, const struct cmd_args *a)
{
    struct client *client = f->client;
    int64_t size = 0;
    buf_clear(&client->got);
    send_request(client, a);
    f->requests++;
    for (int ms = 0; ms < REPLY_TIMEOUT_MS && !size && client->conn; ms += 2) {
        cluster_run(&f->cluster, 2);
        size = reply_parse_size(buf_bytes(&client->got));
    }
    if (size <= 0) return false;
    f->replied++;
    f->succeeded += client->got.data[0] != '-';
    grammar_note_reply(&f->grammar, bytes_of(client->got.data, (size_t)size));
    return true;
}

static bool exchange_random(struct fuzz *f)
{
    struct cmd_args a = grammar_request(&f->grammar);
    return exchange(f, &a);
}

static bool exchange_word(struct fuzz *f, const char *word)
{
    return exchange(f, &(struct cmd_args){(struct bytes[]){bytes_str(word)}, 1});
}

/* Sends one request, or a few in a MULTI or BEGIN transaction. */
static bool step(struct fuzz *f)
{
    if (!grammar_one_in(&f->grammar, 8)) return exchange_random(f);
    bool interactive = grammar_one_in(&f->grammar, 2);
    bool open = exchange_word(f, interactive ? "begin" : "multi");
    for (uint32_t n = 1 + grammar_choose(&f->grammar, 4); open && n; n--) open = exchange_random(f);
    return open && exchange_word(f, interactive ? "commit" : "exec");
}

/* Lowers the offload thresholds, so that most commands on large keys run on another thread. */
static void offload_early(struct cluster *c)
{
    for (uint32_t i = 0; i < c->nodes; i++) {
        c->member[i].config.inline_read_ns = c->member[i].config.inline_write_ns = 3000;
        cluster_kill(c, i);
        cluster_start(c, i);
    }
    cluster_settle(c);
}

static void run_seed(struct fuzz *f, uint64_t seed)
{
    uint8_t choices[CHOICE_BYTES];
    struct prng random;
    prng_init(&random, seed);
    for (size_t i = 0; i < sizeof choices; i++) choices[i] = (uint8_t)prng_u64(&random);
    if (getenv("FUZZ_SEED")) fprintf(stderr, "seed %llu\n", (unsigned long long)seed);
    cluster_init(&f->cluster, 3, 4, 3);
    if (seed % 2 == 0) offload_early(&f->cluster);
    grammar_init(&f->grammar, bytes_of(choices, sizeof choices), is_fuzzed);
    f->client = NULL;
    reconnect(f);
    while (!f->grammar.choices.bad && f->cluster.clients < CLIENTS_MAX - 2) {
        f->grammar.now_ms = io_wall_ms(world_io(f->cluster.w, 0));
        if (!step(f) || grammar_one_in(&f->grammar, 16)) reconnect(f);
    }
    reconnect(f);
    client_check(f->client, "mset a 1 b 2 c 3 d 4", "+OK\r\n");
    grammar_deinit(&f->grammar);
    cluster_deinit(&f->cluster);
}

TEST(random_requests_leave_the_cluster_serving, CI)
{
    static struct fuzz f;
    unsigned long first = setting("FUZZ_SEED", 1),
                  seeds = setting("FUZZ_SEEDS", test_rounds(SEEDS));
    for (unsigned long seed = first; seed < first + seeds; seed++) run_seed(&f, seed);
    print_message("%llu requests, %llu replies, %llu without an error\n",
                  (unsigned long long)f.requests, (unsigned long long)f.replied,
                  (unsigned long long)f.succeeded);
    assert_true(f.succeeded > f.requests / 3);
}

static void expect_error(struct client *client, const char *start)
{
    struct buf storage = {0};
    struct bytes reply = client_reply(client, &storage);
    EXPECT_BYTES(bytes_of(reply.data, reply.size < strlen(start) ? reply.size : strlen(start)),
                 start);
    buf_deinit(&storage);
}

TEST(client_list_shows_a_client_once_however_often_it_is_named)
{
    static struct bytes v[40000] = {0};
    struct cluster c;
    struct buf id = {0};
    cluster_init(&c, 1, 1, 1);
    struct client *client = client_open(&c, 0);
    client_sendf(client, "client id");
    struct bytes reply = client_reply(client, &id);
    v[0] = BYTES("client"), v[1] = BYTES("list"), v[2] = BYTES("id");
    for (size_t i = 3; i < sizeof v / sizeof *v; i++)
        v[i] = bytes_of(reply.data + 1, reply.size - 3);
    send_request(client, &(struct cmd_args){v, sizeof v / sizeof *v});
    assert_in_range(client_reply(client, &id).size, 100, 1000);
    buf_deinit(&id);
    cluster_deinit(&c);
}

TEST(the_node_local_replies_in_a_transaction_are_bounded)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *client = client_open(&c, 0);
    client_check(client, "set here 1", "+OK\r\n");
    client_check(client, "multi", "+OK\r\n");
    client_check(client, "del here", QUEUED);
    client_check(client, "select 1", QUEUED);
    for (int i = 0; i < 200; i++) client_check(client, "command docs", QUEUED);
    client_sendf(client, "exec");
    expect_error(client, "-EXECABORT Transaction discarded because the replies");
    client_check(client, "exists here", ":1\r\n");
    cluster_deinit(&c);
}

TEST(an_offloaded_scan_of_a_huge_list_is_rejected_at_the_memory_limit, CI)
{
    static uint8_t item[4 << 20];
    struct cluster c;
    cluster_init_large(&c, 1, 1, 1);
    struct client *client = client_open(&c, 0);
    struct buf storage = {0};
    struct bytes push[] = {BYTES("rpush"), BYTES("l"), bytes_of(item, sizeof item)};
    for (int i = 0; i < 34; i++) {
        send_request(client, &(struct cmd_args){push, 3});
        assert_int_equal(client_reply(client, &storage).data[0], ':');
    }
    client_sendf(client, "lpos l nothing");
    expect_error(client, "-ERR the command needs more than 128 MiB of working memory");
    client_check(client, "lpos l nothing maxlen 10", "$-1\r\n");
    buf_deinit(&storage);
    cluster_deinit(&c);
}
