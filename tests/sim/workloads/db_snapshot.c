#include "sim/workloads/db_snapshot.h"

#include "sim/workloads/bank.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"
#include "sim/workloads/general.h"

#include <inttypes.h>
#include <stdlib.h>

#define CHAINS 2

#define READS_MAX 40 /* attempts to read one split of a snapshot */

enum request_kind {
    REQ_CREATE,
    REQ_SPLITS,
    REQ_SCAN,
    REQ_DROP,
    REQ_ADD,
    REQ_FOLLOW,
    REQ_READ,
    REQ_COPY
};
static const char *const request_names[] = {"a snapshot",    "SNAPSHOT SPLITS",   "SNAPSHOT SCAN",
                                            "SNAPSHOT DROP", "an increment of x", "a write of y",
                                            "a read of x",   "a write of z"};

/* The keys of one causal chain and its client's knowledge of their values. */
struct causal_chain {
    char x[SIM_KEY_MAX], y[SIM_KEY_MAX], z[SIM_KEY_MAX];
    int64_t x_acked, x_sent; /* lower and upper bound on the value of x */
    int64_t next_y, next_z;  /* values to write next to y and z; 0 if there is none */
    uint8_t kind;
};

struct chain_values { /* A chain's values in the snapshot; -1 means that the key is missing. */
    int64_t x, y, z;
};

struct snapshot_workload {
    /* client 0 creates snapshots, and each other client writes one chain */
    struct client_pool pool;
    struct causal_chain chain[CHAINS];
    bool quiet, progress_required;
    /* State of the current snapshot. */
    enum request_kind next;
    char id[20], cursor[24];
    struct reply_split split[REPLY_SPLITS_MAX];
    uint32_t splits, at, tries;
    struct bank_snapshot_check *bank;
    int64_t floor[CHAINS], ceiling[CHAINS];
    struct chain_values found[CHAINS];
};

static uint64_t draw(struct snapshot_workload *k, uint64_t min, uint64_t max)
{
    return client_pool_draw(&k->pool, min, max);
}

/* ---- requests ---- */

static void put_create(struct snapshot_workload *k, struct sim_client *c)
{
    k->at = k->splits = k->tries = 0;
    snprintf(k->cursor, sizeof k->cursor, "0");
    bank_snapshot_sent(k->pool.s->bank, k->bank);
    for (uint32_t i = 0; i < CHAINS; i++) {
        k->floor[i] = k->chain[i].x_acked;
        k->found[i] = (struct chain_values){-1, -1, -1};
    }
    sim_client_put_head(c, 4);
    sim_client_put_arg(c, "SNAPSHOT");
    sim_client_put_arg(c, "CREATE");
    sim_client_put_arg(c, "TTL");
    sim_client_put_arg(c, "20");
    sim_client_put_end(c);
}

static void put_subcommand(struct snapshot_workload *k, struct sim_client *c,
                           const char *subcommand)
{
    sim_client_put_head(c, k->next == REQ_DROP ? 3 : k->next == REQ_SPLITS ? 4 : 8);
    sim_client_put_arg(c, "SNAPSHOT");
    sim_client_put_arg(c, subcommand);
    sim_client_put_arg(c, k->id);
    if (k->next == REQ_SPLITS) sim_client_put_arg(c, "9");
    if (k->next == REQ_SCAN) {
        sim_client_put_arg(c, sim_client_aim(c, &k->split[k->at]));
        sim_client_put_arg(c, k->cursor);
        sim_client_put_arg(c, "COUNT");
        sim_client_put_arg(c, "50");
        sim_client_put_arg(c, "WITHVALUES");
    }
    sim_client_put_end(c);
}

static void put_snapshot_request(struct snapshot_workload *k, struct sim_client *c)
{
    static const char *const word[] = {"", "SPLITS", "SCAN", "DROP"};
    sim_client_begin(c, request_names[k->next]);
    if (k->next == REQ_CREATE)
        put_create(k, c);
    else
        put_subcommand(k, c, word[k->next]);
}

static void put_chain_request(struct snapshot_workload *k, struct sim_client *c)
{
    struct causal_chain *h = &k->chain[c->id - 1];
    char value[24];
    h->kind = h->next_y ? REQ_FOLLOW : h->next_z ? REQ_COPY : draw(k, 0, 2) ? REQ_ADD : REQ_READ;
    snprintf(value, sizeof value, "%" PRId64, h->next_y ? h->next_y : h->next_z);
    sim_client_begin(c, request_names[h->kind]);
    switch (h->kind) {
    case REQ_ADD:
        h->x_sent++;
        sim_client_put(c, "INCR", h->x, NULL);
        break;
    case REQ_READ: sim_client_put(c, "GET", h->x, NULL); break;
    case REQ_FOLLOW: sim_client_put(c, "SET", h->y, value); break;
    default: sim_client_put(c, "SET", h->z, value);
    }
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct snapshot_workload *k = ctx;
    if (k->quiet) return false;
    if (c->id && general_flushes_all(k->pool.s->general)) return false; /* it would reset a chain */
    if (c->id == 0)
        put_snapshot_request(k, c);
    else
        put_chain_request(k, c);
    return true;
}

/* ---- reading and checking a snapshot ---- */

static bool text_is(struct bytes t, const char *word)
{
    return bytes_equal(t, bytes_str(word));
}

static void report_violation(struct snapshot_workload *k, const char *problem)
{
    sim_fail(k->pool.s, SIM_ATOMICITY, "snapshot %s: %s", k->id, problem);
}

static void check_snapshot(struct snapshot_workload *k)
{
    char why[400];
    SIM_COUNT(k->pool.s, db_snapshots_read);
    for (uint32_t i = 0; i < CHAINS; i++) {
        struct chain_values *f = &k->found[i];
        int64_t x = f->x < 0 ? 0 : f->x;
        if (f->y > x || f->z > x) {
            snprintf(why, sizeof why,
                     "chain %u: x is %" PRId64 ", but the causally later keys are y = %" PRId64
                     " and z = %" PRId64,
                     i, x, f->y, f->z);
            report_violation(k, why);
        }
        if (x < k->floor[i] || x > k->ceiling[i]) {
            snprintf(why, sizeof why,
                     "chain %u: x is %" PRId64 ", but must be between %" PRId64
                     " (acknowledged before the request) and %" PRId64 " (sent before the reply)",
                     i, x, k->floor[i], k->ceiling[i]);
            report_violation(k, why);
        }
    }
    if (!bank_snapshot_verify(k->pool.s->bank, k->bank, why, sizeof why)) report_violation(k, why);
    k->progress_required = false;
    k->next = REQ_DROP;
}

static bool take_number(struct snapshot_workload *k, int64_t *to, struct bytes value)
{
    if (*to >= 0) {
        report_violation(k, "a key appears twice");
        return false;
    }
    return bytes_to_i64(value, to);
}

static void take_record(struct snapshot_workload *k, struct bytes key, struct bytes value)
{
    for (uint32_t i = 0; i < CHAINS; i++) {
        const struct causal_chain *h = &k->chain[i];
        if (text_is(key, h->x)) (void)take_number(k, &k->found[i].x, value);
        if (text_is(key, h->y)) (void)take_number(k, &k->found[i].y, value);
        if (text_is(key, h->z)) (void)take_number(k, &k->found[i].z, value);
    }
    if (!bank_snapshot_add(k->pool.s->bank, k->bank, key, value))
        report_violation(k, "a key appears twice");
}

/* Processes a SNAPSHOT SCAN reply, [cursor, [key, type, value, ...]]. Returns false if it is
 * malformed. */
static bool take_scan(struct snapshot_workload *k, struct bytes raw)
{
    struct bytes part[2];
    if (!reply_items(raw, part, 2)) return false;
    struct parsed_reply cursor = reply_parse(part[0]), many = reply_parse(part[1]);
    if (!reply_is_text(cursor) || many.type != REPLY_TYPE_ARRAY || many.number % 3) return false;
    struct bytes *item = mem_alloc((size_t)(many.number + 1) * sizeof *item);
    (void)reply_items(part[1], item, (uint32_t)many.number);
    for (int64_t i = 0; i < many.number; i += 3) {
        struct parsed_reply value = reply_parse(item[i + 2]);
        if (reply_is_text(value)) take_record(k, reply_parse(item[i]).bytes, value.bytes);
    }
    mem_free(item);
    snprintf(k->cursor, sizeof k->cursor, "%.*s", (int)cursor.bytes.size,
             (const char *)cursor.bytes.data);
    if (text_is(cursor.bytes, "0")) {
        k->at++;
        k->tries = 0;
    }
    if (k->at == k->splits) check_snapshot(k);
    return true;
}

static bool take_splits(struct snapshot_workload *k, struct bytes raw)
{
    k->splits = reply_splits(raw, k->split);
    if (!k->splits) return false;
    k->next = REQ_SCAN;
    return true;
}

static bool take_created(struct snapshot_workload *k, struct bytes raw)
{
    struct parsed_reply v = reply_parse(raw);
    if (!reply_is_text(v) || v.bytes.size != 16) return false;
    SIM_COUNT(k->pool.s, db_snapshots);
    snprintf(k->id, sizeof k->id, "%.*s", (int)v.bytes.size, (const char *)v.bytes.data);
    bank_snapshot_replied(k->pool.s->bank, k->bank);
    for (uint32_t i = 0; i < CHAINS; i++) k->ceiling[i] = k->chain[i].x_sent;
    k->next = REQ_SPLITS;
    return true;
}

static void snapshot_request_done(struct snapshot_workload *k, struct sim_client *c,
                                  struct bytes raw)
{
    bool good = true;
    switch (k->next) {
    case REQ_CREATE: good = take_created(k, raw); break;
    case REQ_SPLITS: good = take_splits(k, raw); break;
    case REQ_SCAN: good = take_scan(k, raw); break;
    default: k->next = REQ_CREATE;
    }
    if (!good) sim_client_fail_protocol(c, raw);
}

/* Switches nodes after a failure, because another node may have the snapshot. */
static void snapshot_request_failed(struct snapshot_workload *k, struct sim_client *c)
{
    c->switch_node = true;
    if (k->next != REQ_CREATE && k->next != REQ_DROP && ++k->tries < READS_MAX) return;
    if (k->next == REQ_CREATE)
        SIM_COUNT(k->pool.s, db_snapshots_failed);
    else
        SIM_COUNT(k->pool.s, db_snapshots_unread);
    k->next = REQ_CREATE;
}

/* ---- causal chains ---- */

static void chain_done(struct snapshot_workload *k, struct sim_client *c, struct bytes raw)
{
    struct causal_chain *h = &k->chain[c->id - 1];
    struct parsed_reply v = reply_parse(raw);
    int64_t number = v.type == REPLY_TYPE_INTEGER ? v.number : 0;
    if (reply_is_text(v) && h->kind == REQ_READ && !bytes_to_i64(v.bytes, &number)) {
        sim_client_fail_protocol(c, raw);
        return;
    }
    SIM_COUNT(k->pool.s, causal_chain_ops);
    switch (h->kind) {
    case REQ_ADD: h->x_acked = h->next_y = number; break;
    case REQ_READ: h->next_z = number; break;
    case REQ_FOLLOW: h->next_y = 0; break;
    default: h->next_z = 0;
    }
}

/* A snapshot's row lists the transactions that still have records, with 16 bytes for each. A few
 * thousand exceed the simulator's smallest log entries, and the snapshot then fails. */
static bool accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    const struct snapshot_workload *k = ctx;
    return c->id == 0 && k->next == REQ_CREATE && reply_find(text, "would write more than").data;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct snapshot_workload *k = ctx;
    if (c->id == 0 && how == SEEN_DONE && !bytes_starts_with(raw, "-"))
        snapshot_request_done(k, c, raw);
    else if (c->id == 0)
        snapshot_request_failed(k, c);
    else if (how == SEEN_DONE)
        chain_done(k, c, raw);
    else
        k->chain[c->id - 1].next_y = k->chain[c->id - 1].next_z = 0;
}

/* ---- setup and progress ---- */

static const struct client_ops ops_table = {
    "snapshot client",         'C', next_request, on_result, .accepts_error = accepts_error,
    SIM_INDEX_READS(snapshots)};

struct snapshot_workload *snapshot_workload_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x63757473));
    struct snapshot_workload *k = mem_zalloc(sizeof *k);
    k->pool = (struct client_pool){.ops = &ops_table, .ctx = k, .random = random};
    k->pool.count = 1 + CHAINS;
    k->bank = bank_snapshot_new();
    client_pool_start(&k->pool, s);
    for (uint32_t i = 0; i < CHAINS;
         /* Places y and z in other slot ranges than x, so that they tend to be in other groups. */
         i++) {
        struct causal_chain *h = &k->chain[i];
        char name[8];
        snprintf(name, sizeof name, "x%u", i);
        sim_key_in_range(h->x, name, i ? 3 : 0, 4);
        name[0] = 'y';
        sim_key_in_range(h->y, name, i ? 0 : 2, 4);
        name[0] = 'z';
        sim_key_in_range(h->z, name, 1, 4);
    }
    SIM_COUNT(s, db_snapshot_runs);
    return k;
}

void snapshot_workload_free(struct snapshot_workload *k)
{
    if (!k) return;
    client_pool_deinit(&k->pool);
    bank_snapshot_free(k->bank);
    mem_free(k);
}

void snapshot_workload_require_progress(struct snapshot_workload *k)
{
    if (!k) return;
    k->progress_required = true;
    client_pool_extend_timeout(&k->pool);
}

bool snapshot_workload_made_progress(const struct snapshot_workload *k, char *missing, size_t size)
{
    if (!k || !k->progress_required) return true;
    snprintf(missing, size, "no snapshot was created and read; the last request was %s: %s",
             request_names[k->next], k->pool.client[0].last_error);
    return false;
}

uint32_t snapshot_workload_unread_splits(const struct snapshot_workload *k)
{
    return k && k->next == REQ_SCAN ? k->splits - k->at : REPLY_SPLITS_MAX;
}

void snapshot_workload_stop_requests(struct snapshot_workload *k)
{
    if (k) k->quiet = true;
}
