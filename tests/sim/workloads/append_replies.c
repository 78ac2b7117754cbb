/* Checks the replies of the list-append workload and records its transactions in the history. */
#include "sim/workloads/append_internal.h"
#include "sim/workloads/reply.h"

#define DIGITS_MAX 9

/* The history's key is an object's number times SPACES, plus one of these. */
enum key_space { SPACE_LISTS, SPACE_OTHER_LISTS, SPACE_MESSAGES, SPACE_TIMERS, SPACES };
/* the values that the history appends to a message or a timer */
enum { STARTED = 1, EXPIRED = 2 };

/* The result of one operation. */
struct op_result {
    bool undone; /* the operation's script failed or was stopped */
    bool known;  /* the reply contained the result */
    uint32_t count, values[APPENDS_MAX];
};

/* ---- parsing ---- */

/* Parses a list such as "17,4,". Returns false if the text is malformed. */
static bool read_list(struct bytes text, struct op_result *out)
{
    uint32_t value = 0, digits = 0;
    for (size_t i = 0; i < text.size; i++) {
        if (text.data[i] >= '0' && text.data[i] <= '9' && digits < DIGITS_MAX) {
            value = 10 * value + (uint32_t)(text.data[i] - '0');
            digits++;
        } else if (text.data[i] == ',' && digits && out->count < APPENDS_MAX) {
            out->values[out->count++] = value;
            value = digits = 0;
        } else {
            return false;
        }
    }
    return digits == 0;
}

/* Parses an array reply of numbers. Returns false if it is malformed. */
static bool read_items(struct bytes raw, struct op_result *out)
{
    struct parsed_reply v = reply_parse(raw);
    struct bytes item[APPENDS_MAX];
    if (v.type != REPLY_TYPE_ARRAY || v.number > APPENDS_MAX) return false;
    out->count = (uint32_t)v.number;
    if (!reply_items(raw, item, out->count)) return false;
    for (uint32_t i = 0; i < out->count; i++) {
        int64_t number;
        if (!bytes_to_i64(reply_parse(item[i]).bytes, &number)) return false;
        out->values[i] = (uint32_t)number;
    }
    return true;
}

/* A nil must be in the connection's version of the protocol. */
static bool parse_command(struct append_workload *a, struct sim_client *c, const struct list_op *op,
                          struct bytes raw, struct op_result *out)
{
    struct parsed_reply v = reply_parse(raw);
    out->known = true;
    if (op->kind != OP_READ) return v.type == REPLY_TYPE_INTEGER;
    if (a->uses_redis_lists) return read_items(raw, out);
    if (v.type == REPLY_TYPE_NIL) return (raw.data[0] == '_') == a->client[c->id].connection.resp3;
    return reply_is_text(v) && read_list(v.bytes, out);
}

static void check_probe(struct append_workload *a, struct sim_client *c, bool denied)
{
    struct sim *s = a->pool.s;
    denied ? SIM_COUNT(s, probes_denied) : SIM_COUNT(s, probes_allowed);
    if (denied != a->client[c->id].connection.restricted)
        sim_fail(s, SIM_PROTOCOL, "list client %u, node %u: a script of the %s user was %s access",
                 c->id, c->node + 1, denied ? "default" : "restricted",
                 denied ? "denied" : "granted");
}

/* Parses a script's results, each of which ends with a semicolon. */
static bool parse_results(struct append_workload *a, struct sim_client *c, const struct list_op *op,
                          uint32_t ops, struct bytes text, struct op_result *out)
{
    for (uint32_t i = 0; i < ops; i++) {
        struct bytes rest = reply_find(text, ";");
        if (!rest.data) return false;
        struct bytes result = bytes_of(text.data, text.size - rest.size - 1);
        text = rest;
        out[i].known = true;
        if (op[i].kind == OP_PROBE)
            check_probe(a, c, result.size);
        else if (!read_list(result, &out[i]))
            return false;
        if (op[i].kind == OP_TIMER_READ && out[i].count == EXPIRED)
            SIM_COUNT(a->pool.s, expiries_seen);
    }
    return true;
}

static bool parse_script(struct append_workload *a, struct sim_client *c,
                         const struct list_request *r, const struct list_step *step,
                         struct bytes raw, struct op_result *out)
{
    struct sim *s = a->pool.s;
    struct parsed_reply v = reply_parse(raw);
    bool failed = v.type == REPLY_TYPE_ERROR;
    for (uint32_t i = 0; i < step->ops; i++) out[i].undone = failed;
    if (failed && sim_error_stops_script(v.bytes)) return SIM_COUNT(s, scripts_stopped), true;
    if (failed != step->fails || (!failed && !reply_is_text(v))) return false;
    SIM_COUNT(s, scripts);
    if (failed) SIM_COUNT(s, scripts_failed);
    if (step->declares != DECLARES_ALL) SIM_COUNT(s, scripts_undeclared);
    if (r->kind == REQ_MULTI) SIM_COUNT(s, scripts_in_multi);
    return parse_results(a, c, &r->op[step->first_op], step->ops,
                         failed ? reply_find(v.bytes, LIST_FAILURE) : v.bytes, out);
}

static bool parse_transaction(struct append_workload *a, struct sim_client *c,
                              const struct list_request *r, struct bytes raw,
                              struct op_result out[OPS_MAX])
{
    struct bytes item[OPS_MAX] = {raw};
    if (r->kind != REQ_COMMAND && !reply_items(raw, item, r->steps)) return false;
    for (uint32_t i = 0; i < r->steps; i++) {
        const struct list_step *step = &r->step[i];
        uint32_t first = step->first_op;
        if (step->script ? !parse_script(a, c, r, step, item[i], &out[first])
                         : !parse_command(a, c, &r->op[first], item[i], &out[first]))
            return false;
    }
    return true;
}

/* ---- recording ---- */

/* Translates an operation for the history. Returns false if the history does not track it. */
static bool history_op(const struct list_request *r, const struct list_op *op,
                       struct cycles_op *out)
{
    enum key_space space = r->other_db ? SPACE_OTHER_LISTS : SPACE_LISTS;
    if (op->kind == OP_PUBLISH) space = SPACE_MESSAGES;
    if (op->kind == OP_TIMER_START || op->kind == OP_TIMER_READ) space = SPACE_TIMERS;
    *out = (struct cycles_op){.key = op->key * SPACES + space,
                              .append = op->kind != OP_READ && op->kind != OP_TIMER_READ,
                              .value = op->kind == OP_APPEND ? op->value : STARTED};
    return op->kind <= OP_TIMER_READ;
}

static void record_expiry(struct append_workload *a, const struct cycles_txn *start, uint32_t key)
{
    struct cycles_op op = {.key = key, .append = true, .value = EXPIRED};
    (void)cycles_add(a->history,
                     &(struct cycles_txn){start->client, CYCLES_UNKNOWN, start->call, 0, &op, 1});
}

static bool appends_to(const struct cycles_op *op, uint32_t ops, uint32_t key)
{
    for (uint32_t i = 0; i < ops; i++)
        if (op[i].append && op[i].key == key) return true;
    return false;
}

/* Records the request as a transaction with the given outcome. The appends of its failed scripts
 * form a second, aborted transaction. A failed script's reads stay in the first one, because they
 * must be consistent too, unless they may include an append that was undone. */
static void record(struct append_workload *a, const struct sim_client *c,
                   enum cycles_outcome outcome, const struct op_result result[OPS_MAX])
{
    static const char *const outcomes[] = {"committed", "aborted", "unresolved"};
    const struct list_client *t = &a->client[c->id];
    const struct list_request *r = &t->request[c->current];
    struct cycles_op kept[OPS_MAX], undone[OPS_MAX], op;
    struct cycles_txn txn = {c->id, outcome, r->call, ++a->time, kept, 0, t->pipeline};
    struct cycles_txn aborted = {c->id, CYCLES_ABORTED, r->call, a->time, undone};
    for (const struct list_step *step = r->step; step < r->step + r->steps; step++) {
        uint32_t from = aborted.ops;
        for (uint32_t i = step->first_op; i < step->first_op + step->ops; i++) {
            if (!history_op(r, &r->op[i], &op)) continue;
            if (r->op[i].kind == OP_TIMER_START) record_expiry(a, &txn, op.key);
            op.values = result[i].values, op.count = result[i].count;
            op.optional = outcome == CYCLES_UNKNOWN && step->script && r->steps > 1;
            if (op.append && (step->fails || result[i].undone))
                undone[aborted.ops++] = op;
            else if (op.append ||
                     (result[i].known && !appends_to(undone + from, aborted.ops - from, op.key)))
                kept[txn.ops++] = op;
        }
    }
    uint32_t number = cycles_add(a->history, &txn);
    if (aborted.ops) (void)cycles_add(a->history, &aborted);
    world_log(a->pool.s->w, a->pool.s->clients_host, "list client %u, node %u: T%u, %s, is %s",
              c->id, c->node + 1, number, c->request_name, outcomes[outcome]);
}

void append_on_send(void *ctx, struct sim_client *c, uint32_t index)
{
    struct append_workload *a = ctx;
    a->client[c->id].request[index].call = ++a->time;
}

bool append_on_push(void *ctx, struct sim_client *c, struct bytes raw)
{
    static const uint32_t published[] = {STARTED};
    struct append_workload *a = ctx;
    struct bytes item[3];
    int64_t number;
    if (!reply_items(raw, item, 3) || !bytes_equal(reply_parse(item[0]).bytes, BYTES("message")) ||
        !bytes_to_i64(reply_parse(item[2]).bytes, &number) || number < 1 || number > a->messages)
        return false;
    struct cycles_op op = {(uint32_t)number * SPACES + SPACE_MESSAGES, .values = published,
                           .count = 1};
    uint64_t now = ++a->time;
    (void)cycles_add(a->history, &(struct cycles_txn){c->id, CYCLES_COMMITTED, now, now, &op, 1});
    SIM_COUNT(a->pool.s, list_messages);
    return true;
}

/* ---- outcomes ---- */

/* Extracts the transaction's age from a TXNABORT error. A transaction is guaranteed to win
 * eventually only if it retries with that age. */
static void note_age(struct list_client *t, struct bytes error)
{
    struct bytes age = reply_find(error, "BEGIN RETRY ");
    size_t digits = 0;
    for (; digits < age.size && age.data[digits] != ' ' && digits + 1 < sizeof t->age; digits++)
        t->age[digits] = (char)age.data[digits];
    t->age[digits] = 0;
}

/* An EXEC that commits must find the watched list as the read after WATCH did. */
static void check_watch(struct append_workload *a, struct sim_client *c,
                        const struct list_request *r, uint32_t length)
{
    struct list_connection *connection = &a->client[c->id].connection;
    if (r->follows_watch && connection->watching) connection->watched_length = length;
    if (!r->watched_exec || connection->watched_length < 0) return;
    SIM_COUNT(a->pool.s, list_watches);
    if (connection->watched_length != length)
        sim_fail(a->pool.s, SIM_ISOLATION,
                 "list client %u, node %u: EXEC committed although the watched list %s grew from "
                 "%lld to %u elements",
                 c->id, c->node + 1, a->name[r->op[0].key], (long long)connection->watched_length,
                 length);
}

static bool reads_list(const struct list_request *r, uint32_t key)
{
    for (uint32_t i = 0; i < r->ops; i++)
        if (r->op[i].kind == OP_READ && r->op[i].key == key) return true;
    return false;
}

/* Lets the other clients send the reads that were waiting for an append of `committed`. */
static void release_late_reads(struct append_workload *a, const struct list_request *committed)
{
    for (struct sim_client *c = a->pool.client; c < a->pool.client + a->pool.count; c++) {
        if (!c->gap_ends_at) continue;
        const struct list_request *r = &a->client[c->id].request[c->requests - 1];
        if (!r->late || committed == &a->client[c->id].request[c->current]) continue;
        for (const struct list_op *op = committed->op; op < committed->op + committed->ops; op++)
            if (op->kind == OP_APPEND && reads_list(r, op->key))
                c->gap_ends_at = io_now(a->pool.io);
    }
}

static void note_progress(struct append_workload *a, struct list_client *t,
                          const struct list_request *r)
{
    if (r->kind == REQ_MULTI) t->multi_required = false;
    if (r->kind == REQ_COMMAND && r->step[0].script) t->script_required = false;
    if (!r->final) return;
    t->final_in_other_db = !r->other_db && a->percent[FEATURE_SELECT];
    if (!t->final_in_other_db) t->final_key_count = 0;
}

/* While a change feed exists, a prepared transaction may fill only a third of a log entry. Every
 * ballast exceeds that. */
static bool is_size_error(const struct list_request *r, struct bytes text)
{
    bool has_ballast = false;
    for (uint32_t i = 0; i < r->ops; i++) has_ballast |= r->op[i].kind == OP_BALLAST;
    if (has_ballast && reply_find(text, "while a change feed or a search index exists").data)
        return true;
    return r->oversized && reply_find(text, "would write").data;
}

static void on_transaction_result(struct append_workload *a, struct sim_client *c,
                                  enum request_outcome how, struct bytes raw)
{
    struct sim *s = a->pool.s;
    struct list_client *t = &a->client[c->id];
    const struct list_request *r = &t->request[c->current];
    struct op_result result[OPS_MAX] = {0};
    if (c->interactive) note_age(t, raw);
    if (how == SEEN_UNKNOWN) {
        SIM_COUNT(s, lists_unknown);
        record(a, c, CYCLES_UNKNOWN, result);
    } else if (how == SEEN_REJECTED) {
        sim_error_stops_script(raw) ? SIM_COUNT(s, scripts_stopped) : SIM_COUNT(s, lists_rejected);
        record(a, c, CYCLES_ABORTED, result);
    } else if (reply_is_error(raw) && is_size_error(r, raw)) {
        SIM_COUNT(s, oversized);
        record(a, c, CYCLES_ABORTED, result);
    } else if (r->watched_exec && reply_parse(raw).type == REPLY_TYPE_NIL) {
        SIM_COUNT(s, list_watch_aborts);
        record(a, c, CYCLES_ABORTED, result);
    } else if (!parse_transaction(a, c, r, raw, result)) {
        sim_client_fail_protocol(c, raw);
    } else {
        SIM_COUNT(s, lists_done);
        record(a, c, CYCLES_COMMITTED, result);
        check_watch(a, c, r, result[0].count);
        release_late_reads(a, r);
        note_progress(a, t, r);
    }
}

void append_on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct append_workload *a = ctx;
    struct list_connection *connection = &a->client[c->id].connection;
    const struct list_request *r = &a->client[c->id].request[c->current];
    bool done = how == SEEN_DONE && !reply_is_error(raw);
    switch (r->kind) {
    case REQ_WATCH: connection->watching = done, connection->watched_length = -1; break;
    case REQ_SELECT:
        /* The rest of the pipeline would run in the wrong database. */
        if (reply_is_error(raw)) sim_client_fail_protocol(c, raw);
        break;
    case REQ_HELLO: connection->resp3 = done ? r->variant : connection->resp3; break;
    case REQ_AUTH: connection->restricted = done ? r->variant : connection->restricted; break;
    case REQ_CREATE_USER: a->user_exists |= done; break;
    case REQ_SUBSCRIBE: connection->subscribed = done; break;
    case REQ_KILL: a->pool.s->result->cover.script_kills += done; break;
    default: on_transaction_result(a, c, how, raw);
    }
}

bool append_accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    const struct append_workload *a = ctx;
    const struct list_request *r = &a->client[c->id].request[c->current];
    /* A node may not have learned of the new user yet. */
    if (r->kind == REQ_AUTH)
        return bytes_starts_with(text, "WRONGPASS") || bytes_starts_with(text, "ERR too many");
    if (r->kind == REQ_KILL) return bytes_starts_with(text, "NOTBUSY");
    return r->kind <= REQ_BEGIN && (reply_find(text, LIST_FAILURE).data || is_size_error(r, text));
}
