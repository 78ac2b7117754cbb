#include "sim/workloads/append.h"

#include "sim/workloads/client.h"
#include "sim/checkers/check_cycles.h"
#include "sim/workloads/reply.h"

#define LISTS_MAX 12 /* lists in use at the same time */
#define OPS_MAX   4  /* operations per transaction */
#define READS_MAX 12 /* keys per request in the final reads */
/* range of the number of appends after which a list is replaced by a new key */
#define APPENDS_MIN 6
#define APPENDS_MAX 40
#define DIGITS_MAX  9

_Static_assert(OPS_MAX + 2 <= SIM_CLIENT_COMMANDS_MAX && OPS_MAX <= READS_MAX,
               "a transaction must fit into one request");

enum request_kind { REQ_TRANSACTION, REQ_READS, REQ_APPEND, REQ_READ, REQ_LAST_READS };
static const char *const request_names[] = {"a list transaction", "a read of several lists",
                                            "an append", "a list", "the final read of the lists"};

struct list_client {
    enum request_kind kind;
    struct cycles_op op[READS_MAX];
    uint32_t ops;
    uint64_t call;
    char age[24]; /* argument for BEGIN RETRY from the last TXNABORT error, or empty */

    bool progress_required; /* the client must still commit a transaction */
    /* range of keys assigned to this client for the final reads */
    uint32_t final_first_key, final_key_count;
};

struct append_list {
    uint32_t key; /* key number in the history */
    uint32_t appends;
};

struct append_workload {
    struct client_pool pool; /* connection i belongs to client[i] */
    struct list_client client[POOL_CLIENTS_MAX];
    struct append_list list[LISTS_MAX];
    uint32_t lists, appends_max;
    char (*name)[SIM_KEY_MAX]; /* key names, indexed by key number */
    uint32_t keys, capacity;
    uint32_t value; /* the last value appended to any list */
    uint64_t time;  /* logical clock that advances with every request and reply */
    struct cycles_history *history;
    struct buf values; /* the list elements of all reads in the current reply */
    /* number of keys already assigned to a client for the final reads */
    uint32_t final_keys_assigned;
    bool quiet, final_reads;
    bool uses_redis_lists; /* true for Redis lists, false for strings extended by APPEND */
};

static uint64_t draw(struct append_workload *a, uint64_t min, uint64_t max)
{
    return client_pool_draw(&a->pool, min, max);
}

/* ---- lists ---- */

static void list_begin(struct append_workload *a, uint32_t i)
{
    char prefix[SIM_KEY_MAX / 2];
    if (a->keys == a->capacity) {
        a->capacity = a->capacity ? 2 * a->capacity : 64;
        a->name = mem_realloc(a->name, a->capacity * sizeof *a->name);
    }
    snprintf(prefix, sizeof prefix, "list%u", a->keys);
    sim_key_in_range(a->name[a->keys], prefix, i, a->lists);
    a->list[i] = (struct append_list){.key = a->keys++};
    SIM_COUNT(a->pool.s, lists);
}

static struct cycles_op op_draw(struct append_workload *a, bool append)
{
    uint32_t i = (uint32_t)draw(a, 0, a->lists - 1);
    if (a->list[i].appends >= a->appends_max) list_begin(a, i);
    struct cycles_op op = {.key = a->list[i].key, .append = append};
    if (append) {
        op.value = ++a->value;
        a->list[i].appends++;
    }
    return op;
}

/* ---- requests ---- */

static void put_op(struct append_workload *a, struct sim_client *c, const struct cycles_op *op)
{
    char value[12];
    snprintf(value, sizeof value, a->uses_redis_lists ? "%u" : "%u,", op->value);
    if (op->append) {
        sim_client_put(c, a->uses_redis_lists ? "RPUSH" : "APPEND", a->name[op->key], value);
    } else if (a->uses_redis_lists) {
        sim_client_put_head(c, 4);
        sim_client_put_arg(c, "LRANGE"), sim_client_put_arg(c, a->name[op->key]);
        sim_client_put_arg(c, "0"), sim_client_put_arg(c, "-1");
        sim_client_put_end(c);
    } else {
        sim_client_put(c, "GET", a->name[op->key], NULL);
    }
}

static void put_transaction(struct append_workload *a, struct sim_client *c, struct list_client *t)
{
    t->ops = (uint32_t)draw(a, 1, OPS_MAX);
    if (c->interactive && *t->age)
        sim_client_put(c, "BEGIN", "RETRY", t->age);
    else
        sim_client_put(c, c->interactive ? "BEGIN" : "MULTI", NULL, NULL);

    for (uint32_t i = 0; i < t->ops; i++) {
        t->op[i] = op_draw(a, draw(a, 0, 1));
        put_op(a, c, &t->op[i]);
    }
    sim_client_put(c, c->interactive ? "COMMIT" : "EXEC", NULL, NULL);
}

static void put_reads(struct append_workload *a, struct sim_client *c, struct list_client *t)
{
    bool last = t->kind == REQ_LAST_READS;
    t->ops = last ? t->final_key_count : (uint32_t)draw(a, 2, OPS_MAX);
    for (uint32_t i = 0; i < t->ops; i++)
        t->op[i] = last ? (struct cycles_op){.key = t->final_first_key + i} : op_draw(a, false);
    if (a->uses_redis_lists) {
        sim_client_put(c, "MULTI", NULL, NULL);
        for (uint32_t i = 0; i < t->ops; i++) put_op(a, c, &t->op[i]);
        sim_client_put(c, "EXEC", NULL, NULL);
        return;
    }
    sim_client_put_head(c, 1 + t->ops);
    sim_client_put_arg(c, "MGET");
    for (uint32_t i = 0; i < t->ops; i++) sim_client_put_arg(c, a->name[t->op[i].key]);
    sim_client_put_end(c);
}

/* Assigns the next keys for the final reads to a client that has none. Returns false if none are
 * left. */
static bool assign_final_keys(struct append_workload *a, struct list_client *t)
{
    if (t->final_key_count) return true;
    t->final_first_key = a->final_keys_assigned;
    t->final_key_count =
        a->keys - a->final_keys_assigned < READS_MAX ? a->keys - a->final_keys_assigned : READS_MAX;
    a->final_keys_assigned += t->final_key_count;
    return t->final_key_count;
}

static enum request_kind draw_request_kind(struct append_workload *a, const struct list_client *t)
{
    if (a->final_reads) return REQ_LAST_READS;
    if (t->progress_required) return REQ_TRANSACTION;
    uint64_t roll = draw(a, 0, 99);
    if (roll < 70) return REQ_TRANSACTION;
    if (roll < 82) return REQ_READS;
    return roll < 91 ? REQ_APPEND : REQ_READ;
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct append_workload *a = ctx;
    struct list_client *t = &a->client[c->id];
    if (a->final_reads ? !assign_final_keys(a, t) : a->quiet) return false;
    t->kind = draw_request_kind(a, t);
    t->call = ++a->time;
    bool opens = t->kind == REQ_TRANSACTION && draw(a, 0, 99) < 40;
    (opens ? sim_client_begin_interactive : sim_client_begin)(c, request_names[t->kind]);
    if (opens) SIM_COUNT(a->pool.s, lists_interactive);
    if (t->kind == REQ_TRANSACTION) {
        put_transaction(a, c, t);
    } else if (t->kind == REQ_APPEND || t->kind == REQ_READ) {
        t->ops = 1;
        t->op[0] = op_draw(a, t->kind == REQ_APPEND);
        put_op(a, c, &t->op[0]);
    } else {
        put_reads(a, c, t);
    }
    return true;
}

/* ---- replies ---- */

/* Parses a list such as "17,4," and appends its numbers to `out`. Returns false if the text is
 * malformed. */
static bool read_list(struct bytes text, struct buf *out, uint32_t *count)
{
    uint32_t value = 0, digits = 0;
    *count = 0;
    for (size_t i = 0; i < text.size; i++) {
        if (text.data[i] >= '0' && text.data[i] <= '9' && digits < DIGITS_MAX) {
            value = 10 * value + (uint32_t)(text.data[i] - '0');
            digits++;
        } else if (text.data[i] == ',' && digits) {
            buf_append(out, &value, sizeof value);
            value = digits = 0;
            ++*count;
        } else {
            return false;
        }
    }
    return digits == 0;
}

/* Parses an array reply of numbers and appends them to `out`. Returns false if it is malformed. */
static bool read_items(struct bytes raw, struct buf *out, uint32_t *count)
{
    struct parsed_reply v = reply_parse(raw);
    struct bytes item[APPENDS_MAX];
    if (v.type != REPLY_TYPE_ARRAY || v.number > APPENDS_MAX) return false;
    *count = (uint32_t)v.number;
    if (!reply_items(raw, item, *count)) return false;
    for (uint32_t i = 0; i < *count; i++) {
        int64_t number;
        if (!bytes_to_i64(reply_parse(item[i]).bytes, &number)) return false;
        uint32_t value = (uint32_t)number;
        buf_append(out, &value, sizeof value);
    }
    return true;
}

static bool parse_op_reply(struct append_workload *a, struct cycles_op *op, struct bytes raw)
{
    struct parsed_reply v = reply_parse(raw);
    if (op->append) return v.type == REPLY_TYPE_INTEGER;
    if (a->uses_redis_lists) return read_items(raw, &a->values, &op->count);
    if (v.type != REPLY_TYPE_NIL && !reply_is_text(v)) return false;
    return read_list(v.type == REPLY_TYPE_NIL ? (struct bytes){0} : v.bytes, &a->values,
                     &op->count);
}

static bool parse_replies(struct append_workload *a, struct list_client *t, struct bytes raw)
{
    struct bytes item[READS_MAX] = {raw};
    bool one = t->kind == REQ_APPEND || t->kind == REQ_READ;
    uint32_t at = 0;
    buf_clear(&a->values);
    if (!one && !reply_items(raw, item, t->ops)) return false;
    for (uint32_t i = 0; i < t->ops; i++)
        if (!parse_op_reply(a, &t->op[i], item[i])) return false;
    for (uint32_t i = 0; i < t->ops; at += t->op[i++].count)
        t->op[i].values =
            a->values.size ? (const uint32_t *)(const void *)a->values.data + at : NULL;
    return true;
}

static void record_transaction(struct append_workload *a, uint32_t id, enum cycles_outcome outcome)
{
    static const char *const outcomes[] = {"committed", "aborted", "unresolved"};
    const struct sim *s = a->pool.s;
    const struct list_client *t = &a->client[id];
    struct cycles_txn txn = {.client = id, .outcome = outcome, .call = t->call, .ret = ++a->time};
    txn.op = t->op, txn.ops = t->ops;
    uint32_t number = cycles_add(a->history, &txn);
    world_log(s->w, s->clients_host, "list client %u, node %u: T%u, %s, is %s", id,
              a->pool.client[id].node + 1, number, request_names[t->kind], outcomes[outcome]);
}

/* Extracts the transaction's age from a TXNABORT error. A transaction is guaranteed to win
 * eventually only if it retries with that age. */
static void note_age(struct list_client *t, struct bytes error)
{
    static const char advice[] = "BEGIN RETRY ";
    size_t digits = 0, at = 0;
    while (at < error.size &&
           !bytes_starts_with(bytes_of(error.data + at, error.size - at), advice))
        at++;
    for (at += sizeof advice - 1;
         at < error.size && error.data[at] != ' ' && digits + 1 < sizeof t->age; at++)
        t->age[digits++] = (char)error.data[at];
    t->age[digits] = 0;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct append_workload *a = ctx;
    struct list_client *t = &a->client[c->id];
    if (c->interactive) note_age(t, raw);
    if (how == OUTCOME_REJECTED) {
        SIM_COUNT(a->pool.s, lists_rejected);
        record_transaction(a, c->id, CYCLES_ABORTED);
    } else if (how == OUTCOME_UNKNOWN) {
        SIM_COUNT(a->pool.s, lists_unknown);
        record_transaction(a, c->id, CYCLES_UNKNOWN);
    } else if (!parse_replies(a, t, raw)) {
        sim_client_fail_protocol(c, raw);
    } else {
        SIM_COUNT(a->pool.s, lists_done);
        record_transaction(a, c->id, CYCLES_COMMITTED);
        if (t->kind == REQ_TRANSACTION) t->progress_required = false;
        if (t->kind == REQ_LAST_READS) t->final_key_count = 0;
    }
}

void append_check_history(struct append_workload *a)
{
    struct buf why = {0};
    if (!a) return;
    enum cycles_anomaly found = cycles_check(a->history, &why);
    if (found)
        sim_fail(a->pool.s, SIM_ISOLATION, "%s: %.*s", cycles_anomaly_name(found), (int)why.size,
                 (const char *)why.data);
    buf_deinit(&why);
}

/* ---- setup and final checks ---- */

static const struct client_ops ops_table = {"list client", 'L', next_request, on_result,
                                            .any_database = true};

struct append_workload *append_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6c69737473));
    if (prng_below(&random, 4)) return NULL;
    struct append_workload *a = mem_zalloc(sizeof *a);
    a->pool = (struct client_pool){.ops = &ops_table, .ctx = a, .random = random};
    a->pool.count = (uint32_t)draw(a, 2, POOL_CLIENTS_MAX);
    a->lists = (uint32_t)draw(a, 2, LISTS_MAX);
    a->appends_max = (uint32_t)draw(a, APPENDS_MIN, APPENDS_MAX);
    a->uses_redis_lists = draw(a, 0, 1);
    a->history = cycles_new();
    client_pool_start(&a->pool, s);
    for (uint32_t i = 0; i < a->lists; i++) list_begin(a, i);
    SIM_COUNT(s, list_runs);
    return a;
}

void append_free(struct append_workload *a)
{
    if (!a) return;
    client_pool_deinit(&a->pool);
    cycles_free(a->history);
    buf_deinit(&a->values);
    mem_free(a->name);
    mem_free(a);
}

void append_require_progress(struct append_workload *a)
{
    if (!a) return;
    for (uint32_t i = 0; i < a->pool.count; i++) a->client[i].progress_required = true;
    client_pool_extend_timeout(&a->pool);
}

void append_stop_requests(struct append_workload *a)
{
    if (a) a->quiet = true;
}

void append_require_final_reads(struct append_workload *a)
{
    if (!a) return;
    a->final_reads = true;
    io_wake(a->pool.io);
}

bool append_made_progress(const struct append_workload *a, char *missing, size_t size)
{
    for (uint32_t i = 0; a && i < a->pool.count; i++) {
        const struct list_client *t = &a->client[i];
        /* Its append in flight must enter the history, because other clients may have read it. */
        bool in_flight = a->pool.client[i].request_name;
        if (!t->progress_required && !(a->final_reads && (in_flight || t->final_key_count ||
                                                          a->final_keys_assigned < a->keys)))
            continue;
        snprintf(missing, size, "list client %u received no successful reply to %s %s", i,
                 request_names[t->progress_required ? REQ_TRANSACTION : REQ_LAST_READS],
                 a->pool.client[i].last_error);
        return false;
    }
    return true;
}
