#include "sim/workloads/general_retries.h"

#include "redis/command/idempotency.h"
#include "redis/protocol/failure.h"
#include "sim/checkers/begin_rule.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define CLIENTS  3
#define OPEN_DB  8
#define TIGHT_DB 15 /* in runs with eviction, this database is full from time to time */
#define KEYS     4  /* in each database; the last one is only for the long transaction */
#define LISTS    (2 * KEYS)
#define HELD     (KEYS - 1)
#define NONE     UINT32_MAX

#define HOLD_NS     (3200 * MILLISECOND)
#define TIMEOUT_NS  (2000 * MILLISECOND) /* of the write that waits for the long transaction */
#define NOTICE_NS   (500 * MILLISECOND)  /* for a close to reach the leader */
#define LONG_NAME   "a-name-of-more-than-64-bytes-exceeds-the-limit-that-savepoints-have"
#define OWN_TEXT    " says the script"
#define OWN_ERROR   "return redis.error_reply(ARGV[1] .. '" OWN_TEXT "')"
#define HIDES_LIMIT "redis.pcall('setbit', KEYS[1], 5e9, 1) return redis.error_reply('ERR hidden')"
#define FINAL_READ                                                                                 \
    "local r = {} for _, db in ipairs(ARGV) do redis.call('select', db) for _, k in ipairs(KEYS) " \
    "do r[#r + 1] = table.concat(redis.call('lrange', k, 0, -1)) end end return r"

/* A role tells the client how to read the reply to one command of its pipeline. The values below
 * ROLE_IGNORED are indexes of the attempt's appends. */
enum role {
    ROLE_IGNORED = BEGIN_APPENDS_MAX,
    ROLE_REQUIRED,  /* an error is a rejection by the server */
    ROLE_OWN_ERROR, /* a script that returns an error with one of the server's codes */
    ROLE_PING,
    ROLE_COMMIT,
    ROLE_SINGLE_WRITE,
    ROLE_FINAL_READ,
};

struct retrier {
    uint32_t attempt; /* the latest one */
    bool resends;     /* the next attempt repeats its token */
    bool is_clean;    /* the server has rejected nothing in the current transaction's pipeline */
    uint8_t role[SIM_PIPELINE_MAX];
};

/* The transaction that holds a lock for long, and the write that waits for it. */
struct hold {
    uint64_t due_at;
    uint32_t holder, waiter; /* attempts, or NONE */
    bool locked;             /* the holder has its lock, and has not sent COMMIT */
    bool healthy;            /* no fault can delay the close of the waiter's connection */
    uint64_t write_sent_at, write_closed_at, commit_sent_at;
};

struct general_retries {
    struct client_pool pool;
    struct retrier client[CLIENTS];
    char key[KEYS][SIM_KEY_MAX];
    struct buf attempts; /* an array of struct begin_attempt */
    struct hold hold;
    bool quiet, final, checked;
};

static uint32_t draw(struct general_retries *w, uint32_t min, uint32_t max)
{
    return (uint32_t)client_pool_draw(&w->pool, min, max);
}

static bool chance(struct general_retries *w, uint32_t percent)
{
    return draw(w, 0, 99) < percent;
}

static uint32_t attempt_count(const struct general_retries *w)
{
    return (uint32_t)(w->attempts.size / sizeof(struct begin_attempt));
}

static struct begin_attempt *attempt_at(struct general_retries *w, uint32_t number)
{
    return (struct begin_attempt *)(void *)w->attempts.data + number;
}

static struct begin_attempt *attempt_of(struct general_retries *w, const struct sim_client *c)
{
    return attempt_at(w, w->client[c->id].attempt);
}

static struct begin_attempt *attempt_new(struct general_retries *w, const struct sim_client *c)
{
    struct begin_attempt a = {.first = attempt_count(w)};
    w->client[c->id].attempt = a.first;
    w->client[c->id].resends = false;
    buf_append(&w->attempts, &a, sizeof a);
    return attempt_of(w, c);
}

/* ---- requests ---- */

/* Each command is a request of its own, so that on_result sees every reply. */
static void start_command(struct general_retries *w, struct sim_client *c, uint8_t role,
                          const char *name)
{
    (c->request_name ? sim_client_pipeline : sim_client_begin)(c, name);
    w->client[c->id].role[c->requests - 1] = role;
}

static void put(struct general_retries *w, struct sim_client *c, uint8_t role, const char *name,
                const char *a, const char *b)
{
    start_command(w, c, role, name);
    sim_client_put(c, name, a, b);
}

static void put_select(struct general_retries *w, struct sim_client *c, uint32_t db)
{
    char text[12];
    snprintf(text, sizeof text, "%u", db);
    put(w, c, ROLE_IGNORED, "SELECT", text, NULL);
}

/* Leaves OPEN_DB selected. */
static void put_append(struct general_retries *w, struct sim_client *c, uint32_t list, bool undone)
{
    struct begin_attempt *a = attempt_of(w, c);
    char entry[16];
    ASSERT(a->appends < BEGIN_APPENDS_MAX);
    snprintf(entry, sizeof entry, "%0*u", BEGIN_ENTRY_DIGITS,
             begin_entry(w->client[c->id].attempt, a->appends));
    if (list >= KEYS) put_select(w, c, TIGHT_DB);
    put(w, c, (uint8_t)a->appends, "RPUSH", w->key[list % KEYS], entry);
    if (list >= KEYS) put_select(w, c, OPEN_DB);
    a->append[a->appends++] = (struct begin_append){list, undone};
}

static uint32_t draw_list(struct general_retries *w)
{
    uint32_t key = draw(w, 0, HELD - 1);
    return chance(w, 30) ? KEYS + key : key;
}

/* The error's code is that of any row in the table of failures. */
static void put_own_error(struct general_retries *w, struct sim_client *c)
{
    enum failure like = draw(w, FAILURE_WRONGTYPE, FAILURE_COUNT - 1);
    start_command(w, c, ROLE_OWN_ERROR, "EVAL");
    c->request[c->requests - 1].has_script = true;
    c->request[c->requests - 1].own_error_end = OWN_TEXT;
    SIM_PUT(c, "EVAL", OWN_ERROR, "1", w->key[draw(w, 0, HELD - 1)],
            error_code_name(failure_code(like)));
}

/* A limit rejects a valid command, either directly or in a script that catches the error. */
static void put_limit_exceeded(struct general_retries *w, struct sim_client *c)
{
    start_command(w, c, ROLE_REQUIRED, "SETBIT");
    c->request[c->requests - 1].has_script = true;
    if (chance(w, 50))
        SIM_PUT(c, "SETBIT", w->key[0], "5000000000", "1");
    else
        SIM_PUT(c, "EVAL", HIDES_LIMIT, "1", w->key[0]);
}

/* Adds commands whose failure must, or must not, abort the transaction. */
static void put_trouble(struct general_retries *w, struct sim_client *c)
{
    switch (draw(w, 0, 13)) {
    case 0: return put(w, c, ROLE_REQUIRED, "SAVEPOINT", LONG_NAME, NULL);
    case 1: return put(w, c, ROLE_IGNORED, "LPOP", w->key[0], "not-a-number");
    case 2:
    case 3:
        put(w, c, ROLE_REQUIRED, "SAVEPOINT", "s", NULL);
        put_append(w, c, draw_list(w), true);
        return put(w, c, ROLE_REQUIRED, "ROLLBACK", "TO", "s");
    case 4: return put_limit_exceeded(w, c);
    case 5:
    case 6: return put_own_error(w, c);
    }
}

static void put_end(struct general_retries *w, struct sim_client *c, bool has_token)
{
    char token[24];
    snprintf(token, sizeof token, "retry%u", attempt_of(w, c)->first);
    if (chance(w, 10)) put(w, c, ROLE_PING, "PING", NULL, NULL);
    if (chance(w, 5))
        c->switch_node = true; /* closes the connection in the middle of the transaction */
    else if (chance(w, 5))
        put(w, c, ROLE_IGNORED, "ROLLBACK", NULL, NULL);
    else if (has_token)
        put(w, c, ROLE_COMMIT, "IDEMPOTENT", token, "COMMIT");
    else
        put(w, c, ROLE_COMMIT, "COMMIT", NULL, NULL);
}

/* All attempts with one token begin with the same keys (G11). A third of the transactions begin
 * with two keys, in any order. `first` is the number of the first attempt. */
static void put_first_command(struct general_retries *w, struct sim_client *c, uint32_t first,
                              bool writes)
{
    if (first % 3 == 0) {
        uint32_t flip = draw(w, 0, 1);
        put(w, c, ROLE_REQUIRED, "EXISTS", w->key[(first + flip) % HELD],
            w->key[(first + 1 - flip) % HELD]);
    } else if (writes) {
        put_append(w, c, first % HELD, false);
    } else {
        put(w, c, ROLE_REQUIRED, "LLEN", w->key[first % HELD], NULL);
    }
}

static void put_transaction(struct general_retries *w, struct sim_client *c)
{
    struct retrier *me = &w->client[c->id];
    uint32_t first = me->resends ? attempt_of(w, c)->first : attempt_count(w);
    bool has_token = me->resends || chance(w, 60);
    attempt_new(w, c)->first = first;
    me->resends = has_token;
    me->is_clean = true;
    if (chance(w, 25)) put_own_error(w, c);      /* it must not halt the pipeline */
    if (first != me->attempt && chance(w, 10)) { /* a repetition that decides not to write */
        put(w, c, ROLE_REQUIRED, "BEGIN", NULL, NULL);
        put_first_command(w, c, first, false);
        return put_end(w, c, true);
    }
    if (chance(w, 4)) { /* the previous user of a pooled connection has left a transaction open */
        put(w, c, ROLE_IGNORED, "BEGIN", NULL, NULL);
        put_append(w, c, draw_list(w), true);
    }
    put(w, c, ROLE_REQUIRED, "BEGIN", "TIMEOUT", chance(w, 4) ? "0" : chance(w, 5) ? "2" : "5000");
    put_first_command(w, c, first, true);
    put_trouble(w, c);
    for (uint32_t left = draw(w, 1, 2); left; left--) put_append(w, c, draw_list(w), false);
    put_end(w, c, has_token);
    if (chance(w, 10)) sim_client_hang_up_soon(c);
}

static void put_hold(struct general_retries *w, struct sim_client *c)
{
    w->hold.holder = attempt_new(w, c)->first;
    put(w, c, ROLE_REQUIRED, "BEGIN", NULL, NULL);
    put_append(w, c, HELD, false);
    put(w, c, ROLE_COMMIT, "COMMIT", NULL, NULL);
    c->request[c->requests - 1].gap_ns = HOLD_NS;
}

static void put_waiting_write(struct general_retries *w, struct sim_client *c)
{
    struct sim *s = w->pool.s;
    w->hold.waiter = attempt_new(w, c)->first;
    w->hold.write_sent_at = io_now(w->pool.io);
    w->hold.healthy = !s->regions && sim_expects_health(s, c->node, world_now(s->w));
    put_append(w, c, HELD, false);
    w->client[c->id].role[0] = ROLE_SINGLE_WRITE;
    c->hang_up_ns = TIMEOUT_NS;
}

static void put_limit(struct general_retries *w, struct sim_client *c)
{
    char name[24];
    snprintf(name, sizeof name, "maxmemory-db%u", TIGHT_DB);
    start_command(w, c, ROLE_IGNORED, "CONFIG SET");
    sim_client_put_head(c, 4);
    sim_client_put_arg(c, "CONFIG");
    sim_client_put_arg(c, "SET");
    sim_client_put_arg(c, name);
    sim_client_put_arg(c, chance(w, 50) ? "1" : "0");
    sim_client_put_end(c);
}

static bool put_final_read(struct general_retries *w, struct sim_client *c)
{
    const uint32_t db[] = {OPEN_DB, TIGHT_DB};
    char number[12];
    for (uint32_t i = 0; i < CLIENTS; i++)
        if (w->pool.client[i].request_name) return false;
    start_command(w, c, ROLE_FINAL_READ, "the final read");
    sim_client_put_head(c, 3 + KEYS + 2);
    sim_client_put_arg(c, "EVAL_RO");
    sim_client_put_arg(c, FINAL_READ);
    snprintf(number, sizeof number, "%u", KEYS);
    sim_client_put_arg(c, number);
    for (uint32_t i = 0; i < KEYS; i++) sim_client_put_arg(c, w->key[i]);
    for (uint32_t i = 0; i < 2; i++) {
        snprintf(number, sizeof number, "%u", db[i]);
        sim_client_put_arg(c, number);
    }
    sim_client_put_end(c);
    return true;
}

/* In a run without faults, the long transaction waits until the cluster has formed. */
static bool is_hold_due(const struct general_retries *w, const struct sim_client *c)
{
    const struct sim *s = w->pool.s;
    if (w->hold.holder != NONE || s->faults_ended) return false;
    if (s->fault_free) return sim_expects_health(s, c->node, world_now(s->w));
    return world_now(s->w) >= w->hold.due_at;
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct general_retries *w = ctx;
    w->client[c->id].is_clean = false;
    if (w->quiet) return w->final && !w->checked && put_final_read(w, c);
    if (is_hold_due(w, c))
        put_hold(w, c);
    else if (w->hold.locked && w->hold.waiter == NONE)
        put_waiting_write(w, c);
    else if (w->pool.s->caches && chance(w, 5))
        put_limit(w, c);
    else
        put_transaction(w, c);
    return true;
}

static void on_send(void *ctx, struct sim_client *c, uint32_t index)
{
    struct general_retries *w = ctx;
    const struct retrier *me = &w->client[c->id];
    if (me->role[index] != ROLE_COMMIT || me->attempt != w->hold.holder) return;
    w->hold.locked = false;
    w->hold.commit_sent_at = io_now(w->pool.io);
}

/* ---- replies ---- */

/* The holder's COMMIT proves that it had the lock all the time, so the write was still waiting when
 * its client timed out. */
static void require_write_rejected(struct general_retries *w)
{
    const struct hold *h = &w->hold;
    if (!h->healthy || h->write_closed_at < h->write_sent_at + TIMEOUT_NS ||
        h->commit_sent_at < h->write_closed_at + NOTICE_NS ||
        attempt_at(w, h->holder)->end != BEGIN_END_OK ||
        attempt_at(w, h->waiter)->end != BEGIN_END_UNKNOWN)
        return;
    attempt_at(w, h->waiter)->end = BEGIN_END_DISCARDED;
    SIM_COUNT(w->pool.s, retries_timed_out);
}

static void on_final_read(struct general_retries *w, struct sim_client *c, struct bytes raw)
{
    struct bytes list[LISTS];
    if (!reply_items(raw, list, LISTS)) return sim_client_fail_protocol(c, raw);
    for (uint32_t i = 0; i < LISTS; i++) list[i] = reply_parse(list[i]).bytes;
    require_write_rejected(w);
    begin_rule_check(w->pool.s, attempt_at(w, 0), attempt_count(w), list, LISTS);
    w->checked = true;
}

static void on_commit(struct general_retries *w, struct sim_client *c, enum request_outcome how,
                      struct bytes raw)
{
    struct begin_attempt *a = attempt_of(w, c);
    struct sim_cover *cover = &w->pool.s->result->cover;
    if (how == SEEN_UNKNOWN)
        a->end = BEGIN_END_UNKNOWN;
    else if (bytes_equal(raw, BYTES("+OK\r\n")))
        a->end = BEGIN_END_OK;
    else if (bytes_equal(raw, BYTES("+" IDEMPOTENCY_REPEATED "\r\n")))
        a->end = BEGIN_END_REPEATED;
    else if (how == SEEN_DONE && !reply_is_error(raw))
        sim_client_fail_protocol(c, raw);
    if (a->end == BEGIN_END_OK || a->end == BEGIN_END_REPEATED)
        w->client[c->id].resends &= chance(w, 25);
    cover->retries_committed += a->end == BEGIN_END_OK;
    cover->retries_repeated += a->end == BEGIN_END_REPEATED;
    cover->retries_unknown += a->end == BEGIN_END_UNKNOWN;
    cover->retries_refused += a->refused;
}

/* The text of a script's own error must neither halt the pipeline nor abort the transaction. */
static void check_own_errors(struct general_retries *w, struct sim_client *c,
                             enum request_outcome how, struct bytes raw)
{
    struct retrier *me = &w->client[c->id];
    bool is_own = how == SEEN_DONE && reply_find(raw, OWN_TEXT).data;
    bool is_halted = reply_find(raw, "pipelined behind a write").data;
    if (how == SEEN_REJECTED && (reply_find(raw, OWN_TEXT).data || (is_halted && me->is_clean)))
        sim_fail(w->pool.s, SIM_ATOMICITY,
                 "a script's own error has made the server reject another command: %.*s",
                 (int)raw.size, (const char *)raw.data);
    if (is_own) SIM_COUNT(w->pool.s, retries_own_errors);
    me->is_clean &= how == SEEN_DONE;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct general_retries *w = ctx;
    uint8_t role = w->client[c->id].role[c->current];
    bool succeeded = how == SEEN_DONE && !reply_is_error(raw);
    check_own_errors(w, c, how, raw);
    if (role == ROLE_IGNORED || role == ROLE_OWN_ERROR) return;
    if (role == ROLE_FINAL_READ) return succeeded ? on_final_read(w, c, raw) : (void)0;
    if (role == ROLE_COMMIT) return on_commit(w, c, how, raw);
    struct begin_attempt *a = attempt_of(w, c);
    if (role == ROLE_PING && succeeded && a->refused)
        sim_fail(w->pool.s, SIM_ATOMICITY, "PING succeeded after a rejection inside BEGIN");
    if (role == ROLE_PING) return;
    if (role == ROLE_SINGLE_WRITE) {
        a->end = succeeded ? BEGIN_END_OK : how == SEEN_UNKNOWN ? BEGIN_END_UNKNOWN : a->end;
        w->hold.write_closed_at = io_now(w->pool.io);
        return;
    }
    /* An append that is undone may belong to an earlier transaction, which has already ended. */
    bool is_foreign = role == 0 && a->append[0].undone;
    a->refused |= raw.size && !succeeded && !is_foreign;
    if (bytes_starts_with(raw, "OOM")) SIM_COUNT(w->pool.s, retries_oom);
    if (!succeeded || role == ROLE_REQUIRED) return;
    a->append[role].reported = reply_parse(raw).number;
    w->hold.locked |= w->client[c->id].attempt == w->hold.holder && !w->hold.commit_sent_at;
}

/* The checker decides whether the transaction has handled an error correctly. */
static bool accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    (void)ctx;
    (void)c;
    return bytes_starts_with(text, "ERR");
}

/* ---- setup and progress ---- */

static const struct client_ops ops_table = {"retrying client", 'Y',           next_request,
                                            on_result,         accepts_error, .on_send = on_send};

struct general_retries *general_retries_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x72657472696573));
    if (!sim_omits_workloads(s) && prng_below(&random, 2)) return NULL;
    struct general_retries *w = mem_zalloc(sizeof *w);
    w->pool = (struct client_pool){
        .ops = &ops_table, .ctx = w, .random = random, .count = CLIENTS, .db = OPEN_DB};
    for (uint32_t i = 0; i < KEYS; i++) sim_key_in_range(w->key[i], "retried", i, KEYS);
    w->hold = (struct hold){.holder = NONE, .waiter = NONE};
    w->hold.due_at = (uint64_t)draw(w, 2, 30) * SECOND;
    client_pool_start(&w->pool, s);
    SIM_COUNT(s, retries_runs);
    return w;
}

void general_retries_free(struct general_retries *w)
{
    if (!w) return;
    client_pool_deinit(&w->pool);
    buf_deinit(&w->attempts);
    mem_free(w);
}

void general_retries_stop_requests(struct general_retries *w)
{
    if (!w) return;
    w->quiet = true;
    client_pool_extend_timeout(&w->pool);
}

bool general_retries_finish(struct general_retries *w)
{
    if (w) w->final = true;
    return !w || w->checked;
}
