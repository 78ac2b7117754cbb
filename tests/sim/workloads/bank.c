#include "sim/workloads/bank.h"

#include "sim/checkers/bank_check.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#include <inttypes.h>

/* number of values that an audit reads */
#define VALUES_MAX   (BANK_ACCOUNTS_MAX + 2 * BANK_CLIENTS_MAX)
#define PIPELINE_MAX 4

/* The script runs the commands that ARGV lists as triples of name, key and argument. */
#define SCRIPT                                                                                     \
    "local out = {} for i = 1, #ARGV, 3 do "                                                       \
    "out[#out + 1] = redis.call(ARGV[i], ARGV[i + 1], ARGV[i + 2]) end return out"

_Static_assert(BANK_CLIENTS_MAX <= POOL_CLIENTS_MAX,
               "the pool must have a connection for each bank client");
_Static_assert(VALUES_MAX + 2 <= SIM_CLIENT_COMMANDS_MAX,
               "an audit in MULTI must fit into one request");

enum request_kind {
    REQ_TRANSFER,
    REQ_FAILING_TRANSFER, /* a script that fails after some of its writes */
    REQ_AUDIT,            /* one MGET */
    REQ_AUDIT_MULTI,      /* MULTI, one GET per key, EXEC */
    REQ_PAIR_WRITE,
    REQ_PAIR_READ,
};
static const char *const request_names[] = {
    "a transfer",        "a failing transfer",  "an audit",
    "an audit in MULTI", "a write of the pair", "a read of the pair"};

/* A request in flight, and the bounds that the checker supplied when it was sent. */
struct bank_request {
    enum request_kind kind;
    uint32_t order[VALUES_MAX]; /* item i of the reply is value number order[i] */
    uint32_t values;
    uint32_t number; /* serial number of a transfer, or the value written to the pair */
    uint64_t since;  /* result of bank_pair_read_sent, for a read of the pair */
    struct bank_audit audit;
};

struct bank_client {
    struct bank_request request[PIPELINE_MAX]; /* parallel to sim_client.request */
    struct bank_audit pipeline; /* the counters that the pipeline's replies have returned */
    /* requests that must still succeed after the fault phase */
    bool transfer_required, audit_required;
};

struct bank {
    struct client_pool pool; /* connection i belongs to client[i] */
    struct bank_checker checker;
    struct bank_client client[BANK_CLIENTS_MAX];
    uint32_t accounts;
    uint32_t pipeline_percent, script_percent, hang_up_percent;
    char account[BANK_ACCOUNTS_MAX][SIM_KEY_MAX], counter[BANK_CLIENTS_MAX][SIM_KEY_MAX],
        last[BANK_CLIENTS_MAX][SIM_KEY_MAX], pair[2][SIM_KEY_MAX];
    bool quiet;
};

static uint64_t draw(struct bank *b, uint64_t min, uint64_t max)
{
    return client_pool_draw(&b->pool, min, max);
}

static void report_verdict(struct bank *b, struct sim_client *c, bool right)
{
    if (!right)
        sim_fail(b->pool.s, SIM_ATOMICITY, "bank client %u, node %u, %s: %s", c->id, c->node + 1,
                 c->request_name, b->checker.why);
}

/* ---- requests ---- */

/* Returns the request that is being built. */
static struct bank_request *newest_request(struct bank *b, const struct sim_client *c)
{
    return &b->client[c->id].request[c->requests - 1];
}

static void order_draw(struct bank *b, struct bank_request *t, uint32_t values)
{
    t->values = values;
    for (uint32_t i = 0; i < values; i++) {
        uint32_t j = (uint32_t)draw(b, 0, i);
        t->order[i] = t->order[j];
        t->order[j] = i;
    }
}

/* Sends the four commands of a transfer as a script. `fails` replaces the argument of one increment
 * by a word, which raises an error. */
static void put_script(struct bank *b, struct sim_client *c, const char *command[4][3], bool fails)
{
    const struct bank_request *t = newest_request(b, c);
    bool declares = draw(b, 0, 1);
    if (fails) command[draw(b, 2, 3)][2] = "invalid";
    sim_client_put_head(c, 3 + 4 * declares + 4 * 3);
    sim_client_put_arg(c, "EVAL"), sim_client_put_arg(c, SCRIPT);
    sim_client_put_arg(c, declares ? "4" : "0");
    for (uint32_t i = 0; declares && i < 4; i++) sim_client_put_arg(c, command[i][1]);
    for (uint32_t i = 0; i < 4 * 3; i++) sim_client_put_arg(c, command[t->order[i / 3]][i % 3]);
    sim_client_put_end(c);
}

/* Builds a transfer from four commands in random order: an increment of the client's counter,
 * GETSET of its key `last`, and one change to each account. */
static void put_transfer(struct bank *b, struct sim_client *c)
{
    struct bank_request *t = newest_request(b, c);
    uint32_t low = (uint32_t)draw(b, 0, b->accounts - 2),
             high = (uint32_t)draw(b, low + 1, b->accounts - 1);
    uint32_t from = c->id % 2 ? high : low, to = c->id % 2 ? low : high;
    char amount[24], serial[24];
    t->number = bank_transfer_sent(&b->checker, c->id);
    snprintf(amount, sizeof amount, "%" PRId64, bank_amount(from, to));
    snprintf(serial, sizeof serial, "%u", t->number);
    order_draw(b, t, 4);
    const char *command[4][3] = {{"INCRBY", b->counter[c->id], "1"},
                                 {"GETSET", b->last[c->id], serial},
                                 {"DECRBY", b->account[from], amount},
                                 {"INCRBY", b->account[to], amount}};
    bool fails = t->kind == REQ_FAILING_TRANSFER;
    /* A failing transfer must have no effect, even if its reply is lost. */
    if (fails) report_verdict(b, c, bank_transfer_rejected(&b->checker, c->id, t->number));
    if (fails || draw(b, 0, 99) < b->script_percent) return put_script(b, c, command, fails);
    sim_client_put(c, "MULTI", NULL, NULL);
    for (uint32_t i = 0; i < t->values; i++) {
        const char *const *words = command[t->order[i]];
        sim_client_put(c, words[0], words[1], words[2]);
    }
    sim_client_put(c, "EXEC", NULL, NULL);
}

/* Returns the i-th key of an audit: first the accounts, then the counters, then the last serial
 * numbers. */
static const char *audit_key(const struct bank *b, uint32_t i)
{
    if (i < b->accounts) return b->account[i];
    i -= b->accounts;
    return i < b->pool.count ? b->counter[i] : b->last[i - b->pool.count];
}

static int64_t *audit_value(const struct bank *b, struct bank_view *v, uint32_t i)
{
    if (i < b->accounts) return &v->account[i];
    i -= b->accounts;
    return i < b->pool.count ? &v->counter[i] : &v->last[i - b->pool.count];
}

static void put_audit(struct bank *b, struct sim_client *c, bool multi)
{
    struct bank_request *t = newest_request(b, c);
    t->audit = bank_audit_sent(&b->checker);
    order_draw(b, t, b->accounts + 2 * b->pool.count);
    if (!multi) sim_client_put_head(c, 1 + t->values), sim_client_put_arg(c, "MGET");
    if (multi) sim_client_put(c, "MULTI", NULL, NULL);
    for (uint32_t i = 0; i < t->values; i++) {
        if (multi)
            sim_client_put(c, "GET", audit_key(b, t->order[i]), NULL);
        else
            sim_client_put_arg(c, audit_key(b, t->order[i]));
    }
    if (multi)
        sim_client_put(c, "EXEC", NULL, NULL);
    else
        sim_client_put_end(c);
}

static void put_pair(struct bank *b, struct sim_client *c, bool write)
{
    struct bank_request *t = newest_request(b, c);
    char value[24];
    uint32_t first = (uint32_t)draw(b, 0, 1);
    t->values = 2;
    if (write)
        t->number = bank_pair_sent(&b->checker);
    else
        t->since = bank_pair_read_sent(&b->checker);
    snprintf(value, sizeof value, "%u", t->number);
    sim_client_put_head(c, write ? 5 : 3);
    sim_client_put_arg(c, write ? "MSET" : "MGET");
    for (uint32_t i = 0; i < 2; i++) {
        t->order[i] = first ^ i;
        sim_client_put_arg(c, b->pair[t->order[i]]);
        if (write) sim_client_put_arg(c, value);
    }
    sim_client_put_end(c);
}

static enum request_kind draw_request_kind(struct bank *b, const struct bank_client *t)
{
    if (t->transfer_required) return REQ_TRANSFER;
    if (t->audit_required) return REQ_AUDIT;
    uint64_t roll = draw(b, 0, 99);
    if (roll < 10 && b->script_percent) return REQ_FAILING_TRANSFER;
    if (roll < 60) return REQ_TRANSFER;
    if (roll < 85) return REQ_AUDIT;
    if (roll < 95) return REQ_AUDIT_MULTI;
    return roll < 98 ? REQ_PAIR_WRITE : REQ_PAIR_READ;
}

static void put_request(struct bank *b, struct sim_client *c, enum request_kind kind)
{
    (c->request_name ? sim_client_pipeline : sim_client_begin)(c, request_names[kind]);
    newest_request(b, c)->kind = kind;
    switch (kind) {
    case REQ_TRANSFER:
    case REQ_FAILING_TRANSFER: put_transfer(b, c); break;
    case REQ_AUDIT: put_audit(b, c, false); break;
    case REQ_AUDIT_MULTI: put_audit(b, c, true); break;
    default: put_pair(b, c, kind == REQ_PAIR_WRITE); break;
    }
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct bank *b = ctx;
    struct bank_client *t = &b->client[c->id];
    if (b->quiet) return false;
    bool required = t->transfer_required || t->audit_required;
    bool pipelines = !required && draw(b, 0, 99) < b->pipeline_percent;
    t->pipeline = (struct bank_audit){0};
    if (pipelines) SIM_COUNT(b->pool.s, pipelines);
    for (uint64_t i = pipelines ? draw(b, 2, PIPELINE_MAX) : 1; i; i--)
        put_request(b, c, draw_request_kind(b, t));
    if (!required && draw(b, 0, 99) < b->hang_up_percent) sim_client_hang_up_soon(c);
    return true;
}

/* ---- replies ---- */

static void on_rejected(struct bank *b, struct sim_client *c)
{
    const struct bank_request *t = &b->client[c->id].request[c->current];
    SIM_COUNT(b->pool.s, bank_rejected);
    if (t->kind == REQ_TRANSFER)
        report_verdict(b, c, bank_transfer_rejected(&b->checker, c->id, t->number));
    else if (t->kind == REQ_PAIR_WRITE)
        report_verdict(b, c, bank_pair_rejected(&b->checker, t->number));
}

/* Parses a reply as a number; nil counts as 0. Returns false if it is not a number. */
static bool item_number(struct bytes item, int64_t *number)
{
    struct parsed_reply v = reply_parse(item);
    *number = v.type == REPLY_TYPE_INTEGER ? v.number : 0;
    return v.type == REPLY_TYPE_NIL || v.type == REPLY_TYPE_INTEGER ||
           (reply_is_text(v) && bytes_to_i64(v.bytes, number));
}

/* Parses an array reply and undoes the random order of the request. Returns false if the reply is
 * malformed. */
static bool parse_values(const struct bank_request *t, struct bytes raw, int64_t value[VALUES_MAX])
{
    struct bytes item[VALUES_MAX];
    if (!reply_items(raw, item, t->values)) return false;
    for (uint32_t i = 0; i < t->values; i++)
        if (!item_number(item[i], &value[t->order[i]])) return false;
    return true;
}

static bool check_transfer(struct bank *b, const struct sim_client *c,
                           const int64_t value[VALUES_MAX])
{
    struct bank_client *client = &b->client[c->id];
    uint32_t serial = client->request[c->current].number;
    return bank_transfer_done(&b->checker, c->id, serial, value[0], value[1]) &&
           bank_pipeline_saw(&b->checker, &client->pipeline, c->id, value[0], true);
}

static bool check_audit(struct bank *b, const struct sim_client *c, const int64_t value[VALUES_MAX])
{
    struct bank_client *client = &b->client[c->id];
    const struct bank_request *t = &client->request[c->current];
    struct bank_view view = {0};
    for (uint32_t i = 0; i < t->values; i++) *audit_value(b, &view, i) = value[i];
    bool right = bank_audit_done(&b->checker, &t->audit, &view);
    for (uint32_t i = 0; right && i < b->pool.count; i++)
        right = bank_pipeline_saw(&b->checker, &client->pipeline, i, view.counter[i], false);
    return right;
}

static void on_done(struct bank *b, struct sim_client *c, struct bytes raw)
{
    struct bank_request *t = &b->client[c->id].request[c->current];
    int64_t value[VALUES_MAX] = {0};
    struct parsed_reply v = reply_parse(raw);
    bool ok = reply_is_text(v) && bytes_equal(v.bytes, BYTES("OK"));
    if (t->kind == REQ_FAILING_TRANSFER) {
        SIM_COUNT(b->pool.s, scripts_failed);
        if (v.type != REPLY_TYPE_ERROR) sim_client_fail_protocol(c, raw);
        return;
    }
    if (t->kind == REQ_PAIR_WRITE ? !ok : !parse_values(t, raw, value)) {
        sim_client_fail_protocol(c, raw);
        return;
    }
    switch (t->kind) {
    case REQ_TRANSFER:
        SIM_COUNT(b->pool.s, transfers);
        report_verdict(b, c, check_transfer(b, c, value));
        break;
    case REQ_PAIR_WRITE:
        SIM_COUNT(b->pool.s, pairs);
        bank_pair_done(&b->checker, t->number);
        break;
    case REQ_PAIR_READ:
        SIM_COUNT(b->pool.s, pairs);
        report_verdict(b, c, bank_pair_read(&b->checker, t->since, value[0], value[1]));
        break;
    default:
        SIM_COUNT(b->pool.s, audits);
        report_verdict(b, c, check_audit(b, c, value));
        break;
    }
    if (t->kind == REQ_TRANSFER) b->client[c->id].transfer_required = false;
    if (t->kind == REQ_AUDIT) b->client[c->id].audit_required = false;
}

static void on_unknown(struct bank *b, const struct sim_client *c)
{
    const struct sim *s = b->pool.s;
    const struct bank_request *t = &b->client[c->id].request[c->current];
    SIM_COUNT(s, bank_unknown);
    if (t->kind == REQ_TRANSFER || t->kind == REQ_PAIR_WRITE)
        world_log(s->w, s->clients_host,
                  "bank client %u, node %u: unknown outcome of %s, number %u", c->id, c->node + 1,
                  c->request_name, t->number);
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct bank *b = ctx;
    if (how == SEEN_DONE)
        on_done(b, c, raw);
    else if (how == SEEN_REJECTED)
        on_rejected(b, c);
    else
        on_unknown(b, c);
}

static bool accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    const struct bank *b = ctx;
    return b->client[c->id].request[c->current].kind == REQ_FAILING_TRANSFER &&
           reply_find(text, "not an integer").data;
}

/* ---- setup and progress ---- */

static const struct client_ops ops_table = {"bank client", 'B',           next_request,
                                            on_result,     accepts_error, SIM_INDEX_READS(bank)};

static void keys_choose(struct bank *b)
{
    uint32_t clients = b->pool.count;
    for (uint32_t i = 0; i < b->accounts; i++)
        sim_key_in_range(b->account[i], "acct", i, b->accounts);
    for (uint32_t i = 0; i < clients; i++) {
        sim_key_in_range(b->counter[i], "teller", i, clients);
        sim_key_in_range(b->last[i], "last", clients - 1 - i, clients);
    }
    for (uint32_t i = 0; i < 2; i++) sim_key_in_range(b->pair[i], "pair", i, 2);
}

struct bank *bank_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x62616e6b));
    if (prng_below(&random, 2)) return NULL;
    struct bank *b = mem_zalloc(sizeof *b);
    b->pool = (struct client_pool){.ops = &ops_table, .ctx = b, .random = random};
    b->pool.count = (uint32_t)draw(b, 3, BANK_CLIENTS_MAX);
    b->pool.in_bursts = draw(b, 0, 1);
    /* with few accounts, all transfers conflict */
    b->accounts = (uint32_t)(draw(b, 0, 2) ? draw(b, 6, BANK_ACCOUNTS_MAX) : draw(b, 2, 3));
    b->pipeline_percent = draw(b, 0, 2) ? (uint32_t)draw(b, 10, 80) : 0;
    b->script_percent = draw(b, 0, 1) ? (uint32_t)draw(b, 10, 60) : 0;
    b->hang_up_percent = draw(b, 0, 2) ? 0 : (uint32_t)draw(b, 1, 10);
    client_pool_start(&b->pool, s);
    keys_choose(b);
    bank_checker_init(&b->checker, b->pool.count, b->accounts);
    SIM_COUNT(s, bank_runs);
    return b;
}

void bank_free(struct bank *b)
{
    if (!b) return;
    client_pool_deinit(&b->pool);
    bank_checker_deinit(&b->checker);
    mem_free(b);
}

void bank_require_progress(struct bank *b)
{
    if (!b) return;
    for (uint32_t i = 0; i < b->pool.count; i++)
        b->client[i].transfer_required = b->client[i].audit_required = true;
    client_pool_extend_timeout(&b->pool);
}

bool bank_made_progress(const struct bank *b, char *missing, size_t size)
{
    bool done = true;
    for (uint32_t i = 0; b && i < b->pool.count; i++) {
        const struct bank_client *t = &b->client[i];
        if (!t->transfer_required && !t->audit_required) continue;
        done = false;
        if (!sim_client_waits_longest(&b->pool.client[i])) continue;
        snprintf(missing, size, "bank client %u received no successful reply to %s %s", i,
                 request_names[t->transfer_required ? REQ_TRANSFER : REQ_AUDIT],
                 b->pool.client[i].last_error);
    }
    return done;
}

void bank_stop_requests(struct bank *b)
{
    if (b) b->quiet = true;
}

/* ---- checking snapshots ---- */

struct bank_snapshot_check {
    struct bank_audit audit;
    uint64_t pair_since;
    /* transfers that each client had sent when the snapshot's reply arrived */
    uint32_t sent[BANK_CLIENTS_MAX];
    struct bank_view view;
    int64_t pair[2];
    bool found[VALUES_MAX], pair_found[2];
};

struct bank_snapshot_check *bank_snapshot_new(void)
{
    return mem_zalloc(sizeof(struct bank_snapshot_check));
}

void bank_snapshot_free(struct bank_snapshot_check *c)
{
    mem_free(c);
}

void bank_snapshot_sent(struct bank *b, struct bank_snapshot_check *c)
{
    *c = (struct bank_snapshot_check){0};
    if (!b) return;
    c->audit = bank_audit_sent(&b->checker);
    c->pair_since = bank_pair_read_sent(&b->checker);
}

void bank_snapshot_replied(const struct bank *b, struct bank_snapshot_check *c)
{
    for (uint32_t t = 0; b && t < b->pool.count; t++) c->sent[t] = b->checker.client[t].sent;
}

static bool take_once(bool *found, int64_t *to, struct bytes value)
{
    bool before = *found;
    *found = true;
    (void)bytes_to_i64(value, to);
    return !before;
}

bool bank_snapshot_add(const struct bank *b, struct bank_snapshot_check *c, struct bytes key,
                       struct bytes value)
{
    uint32_t values = b ? b->accounts + 2 * b->pool.count : 0;
    for (uint32_t i = 0; i < values; i++)
        if (bytes_equal(key, bytes_str(audit_key(b, i))))
            return take_once(&c->found[i], audit_value(b, &c->view, i), value);
    for (uint32_t i = 0; b && i < 2; i++)
        if (bytes_equal(key, bytes_str(b->pair[i])))
            return take_once(&c->pair_found[i], &c->pair[i], value);
    return true;
}

bool bank_snapshot_verify(struct bank *b, struct bank_snapshot_check *c, char *why, size_t size)
{
    if (!b) return true;
    for (uint32_t t = 0; t < b->pool.count; t++) {
        if (c->view.counter[t] <= c->sent[t]) continue;
        snprintf(why, size,
                 "the snapshot has %" PRId64
                 " transfers of bank client %u, which had sent only %u when the reply arrived",
                 c->view.counter[t], t, c->sent[t]);
        return false;
    }
    if (bank_audit_done(&b->checker, &c->audit, &c->view) &&
        bank_pair_read(&b->checker, c->pair_since, c->pair[0], c->pair[1]))
        return true;
    snprintf(why, size, "%s", b->checker.why);
    return false;
}
