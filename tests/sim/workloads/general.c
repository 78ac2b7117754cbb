#include "sim/workloads/general.h"

#include "base/array.h"
#include "redis/command/multi.h"
#include "redis/command/scan_txn.h"
#include "sim/extension.h"
#include "sim/regions.h"
#include "sim/standby.h"
#include "sim/checkers/commit_log.h"
#include "sim/checkers/serial_history.h"
#include "sim/workloads/feed.h"
#include "sim/workloads/follow.h"
#include "sim/workloads/general_copies.h"
#include "sim/workloads/general_retries.h"
#include "sim/workloads/grammar.h"
#include "sim/workloads/overload.h"
#include "sim/faults/wrong_clocks.h"
#include "sim/workloads/reply.h"

#define CHOICE_BYTES         512 /* random bytes for one command */
#define SHORT_PIPELINE_MAX   16
#define TOKENS_KEPT          8    /* recent requests with a token, which may be repeated */
#define DEADLINE_MS_MAX      2000 /* so that many repetitions arrive after their token has expired */
#define DUMP_BYTES_MAX       4096
#define LIMIT_BYTES          "20000"      /* maxmemory, in runs with eviction */
#define DOCUMENT_LIMIT_BYTES "4000"       /* the same in runs with an extension's commands */
#define HEALTHY_WAIT_MAX     (8 * SECOND) /* for one reply in a run without faults */
/* Reads a key in the selected database and in SERIAL_OTHER_DB. */
#define FINAL_READ                                                                                 \
    "local r = {} for i = 1, 2 do r[i] = {redis.call('dump', KEYS[1]), "                           \
    "redis.call('pexpiretime', KEYS[1])} redis.call('select', 7) end return r"

/* Most runs concentrate on one kind of request, because a uniform mix rarely repeats any kind often
 * enough for races (swarm testing). */
enum focus {
    FOCUS_NONE,
    FOCUS_EXPIRY,    /* expiry times of a few keys, with many interactive transactions */
    FOCUS_KEYSPACE,  /* commands that visit every group */
    FOCUS_PIPELINES, /* long pipelines of commands with several keys */
    FOCUS_SIZE,      /* large values for several keys */
    FOCUSES
};

/* The requests of a client's current pipeline. NULL stands for CONFIG SET. */
struct pipeline {
    struct serial_request *request[SIM_PIPELINE_MAX];
    struct serial_attempt *attempt[SIM_PIPELINE_MAX];
    uint64_t began_at;
    uint32_t final_read; /* the index of the key plus 1, if the request is a final read */
    bool halted;         /* an allowed failure makes the node reject the later requests */
};

struct general {
    bool flushes_all; /* the clients also send FLUSHALL */
    struct client_pool pool;
    struct serial_history *history;
    struct general_copies *copies;
    void *extension[SIM_FEATURES_MAX]; /* the workload of each sim_extension, or NULL */
    struct general_retries *retries;
    struct grammar grammar;
    struct pipeline pipeline[POOL_CLIENTS_MAX];
    struct serial_request *with_token[TOKENS_KEPT];
    struct serial_request *aging; /* is repeated once its long reply may have been dropped */
    uint64_t aging_until;
    const char *policy; /* the eviction policy that has yet to be set, or NULL */
    bool quiet, final;
    bool only_reads;          /* the current pipeline has only reads, which may share a cut */
    uint32_t backlog;         /* see general_backlog */
    uint64_t unread, reading; /* bit sets of the keys whose final read is due, and is open */
    /* Each run has its own mix. These are the chances in percent. */
    uint32_t pipelines, multis, begins, tokens, deadlines, documents, collections;
    enum focus focus;
};

static uint32_t draw(struct general *w, uint32_t min, uint32_t max)
{
    return (uint32_t)client_pool_draw(&w->pool, min, max);
}

static bool chance(struct general *w, uint32_t percent)
{
    return draw(w, 0, 99) < percent;
}

static uint32_t key_count(const struct general *w)
{
    return w->documents ? GRAMMAR_KEYS_MAX : GRAMMAR_KEYS;
}

/* ---- commands ---- */

/* The omitted commands describe one leader's memory or the stored form of a value. The grammar adds
 * scripts by itself, and an extension adds its scatter commands. */
static bool is_data_command(const struct command *c)
{
    static const char *const omitted[] = {"object|idletime", "object|freq", "debug|object",
                                          "memory|usage"};
    for (size_t i = 0; i < COUNT_OF(omitted); i++)
        if (c == command_named(omitted[i])) return false;
    return (multi_accepts(c) || scan_txn_accepts(c)) && c->fanout != CMD_FANOUT_SCATTER &&
           !(c->flags & (CMD_SCRIPT | CMD_LOCAL | CMD_GROUP));
}

static void note_key(void *ctx, struct bytes key)
{
    (void)key;
    *(bool *)ctx = true;
}

static bool declares_key(const struct serial_request *r)
{
    bool any = false;
    for (const struct serial_step *s = r->step; s < r->step + r->steps; s++)
        (void)command_keys(s->command, &s->args, note_key, &any);
    return any;
}

/* The queue workload covers commands that really block. Inside a transaction, the model cannot
 * predict RANDOMKEY, the end of a cursor's page, or the order of KEYS after a write, which depend
 * on the layout and the load. */
static bool suits(struct general *w, const struct serial_request *r, const struct cmd_args *a)
{
    enum serial_kind kind = r->kind;
    const struct command *c = command_find(a, NULL), *inner = w->grammar.command;
    bool any, alone = kind == SERIAL_SINGLE && c == inner;
    if (w->only_reads && !(alone && c->flags & CMD_READONLY && c->first && !c->parent))
        return false;
    if (!command_arity_fits(c, a) || (c->first && !command_keys(c, a, note_key, &any)))
        return false;
    for (uint32_t i = 1; c->blocks_on && kind != SERIAL_MULTI && i < a->count; i++)
        if (c->timeout || bytes_equal(a->v[i], BYTES("BLOCK"))) return false;
    if (inner->fanout && inner->flags & CMD_WRITE && w->focus != FOCUS_KEYSPACE && !chance(w, 10))
        return false;
    if (inner->fanout == CMD_FANOUT_OK && !w->flushes_all) return false;
    if (inner->flags & CMD_PUBLISH && !r->steps) return false; /* alone, it reaches no leader */
    if ((c->fanout && kind == SERIAL_BEGIN) || (!alone && !is_data_command(inner))) return false;
    if (inner->fanout == CMD_FANOUT_CONCAT && r->writes) return false;
    return alone || (!strstr(inner->syntax, "cursor") && inner->fanout != CMD_FANOUT_ANY);
}

/* Returns a command of the run's focus, or NULL to let the grammar choose. */
static const struct command *draw_focused(struct general *w)
{
    static const struct {
        uint32_t percent;
        const char *name[8];
    } focuses[FOCUSES] = {
        [FOCUS_EXPIRY] = {90,
                          {"psetex", "get", "pexpire", "hset", "hpexpire", "hpersist", "hgetall",
                           "dump"}},
        [FOCUS_KEYSPACE] = {60,
                            {"mset", "flushdb", "flushdb", "delmatch", "keys", "dbsize",
                             "randomkey", "swapdb"}},
        [FOCUS_PIPELINES] = {50,
                             {"mset", "mset", "mget", "del", "rename", "incr", "append", "sort"}},
        [FOCUS_SIZE] = {50, {"mset", "mset", "mset", "mset", "set", "rpush", "copy", "del"}},
    };
    if (w->only_reads) {
        if (!chance(w, 30)) return NULL;
        w->grammar.group = "string";
        return command_named(chance(w, 50) ? "mget" : "exists");
    }
    if (w->focus == FOCUS_KEYSPACE && w->pool.s->faults_ended) return NULL;
    if (!chance(w, focuses[w->focus].percent)) return NULL;
    w->grammar.group = w->focus == FOCUS_EXPIRY && chance(w, 50) ? "hash" : "string";
    const struct command *c = command_named(focuses[w->focus].name[draw(w, 0, 7)]);
    bool all = c->fanout == CMD_FANOUT_FLUSH && w->flushes_all && chance(w, 50);
    return all ? command_named("flushall") : c;
}

static void add_command(struct general *w, struct serial_request *r)
{
    uint64_t choices[CHOICE_BYTES / sizeof(uint64_t)];
    struct cmd_args a;
    if (w->documents && chance(w, w->documents))
        return w->pool.s->general_extension->add_command(&w->pool.random, r);
    if (w->documents) w->grammar.group = chance(w, 50) ? "hash" : "json";
    do {
        for (size_t i = 0; i < COUNT_OF(choices); i++) choices[i] = prng_u64(&w->pool.random);
        w->grammar.choices = reader_of(bytes_of(choices, sizeof choices));
        w->grammar.now_ms = commit_log_true_ms(w->pool.s);
        w->grammar.next = draw_focused(w);
        bool is_large = w->collections && chance(w, w->collections);
        a = (is_large ? grammar_large_request : grammar_request)(&w->grammar);
    } while (!suits(w, r, &a));
    serial_disguise_name(&w->pool.random, &w->grammar.word[0]);
    serial_request_add(r, &a);
}

static void add_words(struct serial_request *r, const char *name, const char *a, const char *b)
{
    struct bytes v[] = {bytes_str(name), bytes_str(a), bytes_str(b ? b : "")};
    serial_request_add(r, &(struct cmd_args){v, b ? 3 : 2});
}

/* ---- requests ---- */

static void add_interactive(struct general *w, struct serial_request *r)
{
    bool saved = false;
    for (uint32_t left = draw(w, 1, 3); left; left--) {
        if (!saved && chance(w, 15)) {
            add_words(r, "SAVEPOINT", "s", NULL);
            saved = true;
        }
        add_command(w, r);
        if (saved && chance(w, 40)) add_words(r, "ROLLBACK", "TO", "s");
    }
}

/* Returns true if the command, sent alone, may run group by group. */
static bool has_steps(const struct command *c)
{
    return c->fanout && c->fanout != CMD_FANOUT_SCATTER && !scan_txn_is_required(c);
}

static struct serial_request *request_generate(struct general *w, enum serial_kind kind)
{
    for (;;) {
        struct serial_request *r = serial_request_new(w->history, kind);
        if (kind == SERIAL_BEGIN) add_interactive(w, r);
        for (uint32_t n = kind == SERIAL_MULTI ? draw(w, 1, 4) : kind == SERIAL_SINGLE; n; n--)
            add_command(w, r);
        if (kind == SERIAL_SINGLE && has_steps(r->step[0].command)) r->kind = SERIAL_KEYSPACE;
        r->has_token =
            r->writes && (kind == SERIAL_BEGIN || declares_key(r)) && chance(w, w->tokens);
        if (r->has_token && chance(w, w->deadlines))
            r->deadline_ms = WORLD_EPOCH_MS + (int64_t)(world_now(w->pool.s->w) / MILLISECOND) +
                             draw(w, 1, DEADLINE_MS_MAX);
        if (serial_request_register(w->history, r)) return r;
    }
}

/* Returns a request with a token that is not in flight, or a new request. */
static struct serial_request *request_choose(struct general *w, enum serial_kind kind)
{
    bool has_aged = w->aging && w->aging->kind == kind && world_now(w->pool.s->w) > w->aging_until;
    struct serial_request **kept =
        has_aged ? &w->aging : &w->with_token[draw(w, 0, TOKENS_KEPT - 1)];
    struct serial_request *r = *kept;
    if (!r || r->kind != kind || !chance(w, 50)) return request_generate(w, kind);
    *kept = NULL; /* on_result may keep it again */
    SIM_COUNT(w->pool.s, general_repeats);
    return r;
}

static struct serial_request *watch_generate(struct general *w)
{
    struct serial_request *r = serial_request_new(w->history, SERIAL_WATCH);
    struct buf key[3] = {0};
    struct bytes v[4] = {BYTES("WATCH")};
    uint32_t count = draw(w, 1, 3);
    for (uint32_t i = 0; i < count; i++) {
        grammar_key(draw(w, 0, key_count(w) - 1), &key[i]);
        v[1 + i] = buf_bytes(&key[i]);
    }
    serial_request_add(r, &(struct cmd_args){v, 1 + count});
    for (uint32_t i = 0; i < count; i++) buf_deinit(&key[i]);
    return r;
}

/* ---- sending ---- */

/* `tokened` is the request whose token precedes the command, or NULL. */
static void put_command(struct sim_client *c, const struct cmd_args *a,
                        const struct serial_request *tokened)
{
    char token[24];
    sim_client_put_head(c, a->count + (!tokened ? 0 : tokened->deadline_ms ? 4 : 2));
    if (tokened) {
        snprintf(token, sizeof token, "general%u", tokened->id);
        sim_client_put_arg(c, "IDEMPOTENT");
        sim_client_put_arg(c, token);
    }
    if (tokened && tokened->deadline_ms) {
        snprintf(token, sizeof token, "%lld", (long long)tokened->deadline_ms);
        sim_client_put_arg(c, "PXAT");
        sim_client_put_arg(c, token);
    }
    for (uint32_t i = 0; i < a->count; i++) reply_bulk(&(struct reply){&c->text, 2}, a->v[i]);
    sim_client_put_end(c);
}

static void put_request(struct general *w, struct sim_client *c, struct serial_request *r)
{
    const char *name = r->kind == SERIAL_MULTI ? "MULTI" : r->kind == SERIAL_BEGIN ? "BEGIN" : NULL;
    const struct serial_request *tokened = r->has_token ? r : NULL;
    (c->request_name           ? sim_client_pipeline
     : r->kind == SERIAL_BEGIN ? sim_client_begin_interactive
                               : sim_client_begin)(c, name ? name : r->step[0].command->name);
    w->pipeline[c->id].request[c->requests - 1] = r;
    w->pipeline[c->id].attempt[c->requests - 1] = NULL;
    c->request[c->requests - 1].has_steps = r->kind == SERIAL_KEYSPACE;
    if (!name) return put_command(c, &r->step[0].args, tokened);
    struct bytes end = r->kind == SERIAL_MULTI ? BYTES("EXEC") : BYTES("COMMIT");
    sim_client_put(c, name, NULL, NULL);
    for (uint32_t i = 0; i < r->steps; i++) put_command(c, &r->step[i].args, NULL);
    put_command(c, &(struct cmd_args){&end, 1}, tokened);
}

static void put_pipeline(struct general *w, struct sim_client *c)
{
    uint32_t longest = w->focus == FOCUS_PIPELINES ? SIM_PIPELINE_MAX : SHORT_PIPELINE_MAX;
    uint32_t length = chance(w, w->pipelines) ? draw(w, 2, longest - 1) : 1;
    do {
        bool multi = chance(w, w->multis), watches = multi && chance(w, 40);
        if (watches) put_request(w, c, watch_generate(w));
        put_request(w, c, request_choose(w, multi ? SERIAL_MULTI : SERIAL_SINGLE));
        if (watches && length == 1) c->request[1].gap_ns = draw(w, 1, 100) * MILLISECOND;
    } while (c->requests < length);
    if (!w->pool.s->fault_free && chance(w, 1)) sim_client_hang_up_soon(c);
}

static void put_reads(struct general *w, struct sim_client *c)
{
    w->only_reads = true;
    for (uint32_t left = draw(w, 1, 6); left; left--)
        put_request(w, c, request_generate(w, SERIAL_SINGLE));
    w->only_reads = false;
}

static void put_interactive(struct general *w, struct sim_client *c)
{
    struct serial_request *r = request_choose(w, SERIAL_BEGIN);
    put_request(w, c, r);
    if (!w->pool.s->fault_free && chance(w, 5)) sim_client_hang_up_soon(c);
    if (!chance(w, 40)) return;
    c->pause_after = draw(w, 1, r->steps + 1);
    c->pause_ns = draw(w, 1, 300) * MILLISECOND;
}

static bool put_final_read(struct general *w, struct sim_client *c)
{
    uint64_t due = w->unread & ~w->reading;
    if (!due) return false;
    uint32_t index = (uint32_t)__builtin_ctzll(due);
    struct serial_request *r = serial_request_new(w->history, SERIAL_SINGLE);
    struct buf key = {0}, id = {0};
    grammar_key(index, &key);
    buf_printf(&id, "%u", r->id);
    struct bytes v[] = {BYTES("EVAL"), BYTES(FINAL_READ), BYTES("1"), buf_bytes(&key),
                        buf_bytes(&id)};
    serial_request_add(r, &(struct cmd_args){v, 5});
    bool unique = serial_request_register(w->history, r);
    ASSERT(unique);
    put_request(w, c, r);
    w->reading |= 1ull << index;
    w->pipeline[c->id].final_read = index + 1;
    buf_deinit(&key);
    buf_deinit(&id);
    return true;
}

static void put_limit(struct general *w, struct sim_client *c)
{
    struct bytes v[] = {BYTES("CONFIG"),
                        BYTES("SET"),
                        w->history->db ? BYTES("maxmemory-db6") : BYTES("maxmemory-db0"),
                        w->documents ? BYTES(DOCUMENT_LIMIT_BYTES) : BYTES(LIMIT_BYTES),
                        w->history->db ? BYTES("maxmemory-policy-db6")
                                       : BYTES("maxmemory-policy-db0"),
                        bytes_str(w->policy)};
    sim_client_begin(c, "CONFIG SET");
    put_command(c, &(struct cmd_args){v, 6}, NULL);
    w->pipeline[c->id].request[0] = NULL;
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct general *w = ctx;
    w->pipeline[c->id].final_read = 0;
    w->pipeline[c->id].halted = false;
    w->pipeline[c->id].began_at = world_now(w->pool.s->w);
    if (w->quiet) return put_final_read(w, c);
    if (sim_omits_request(w->pool.s)) return false;
    if (w->policy && c->id == 0)
        put_limit(w, c);
    else if (!w->documents && chance(w, 20))
        put_reads(w, c);
    else
        chance(w, w->begins) ? put_interactive(w, c) : put_pipeline(w, c);
    return true;
}

static void on_send(void *ctx, struct sim_client *c, uint32_t index)
{
    struct general *w = ctx;
    struct pipeline *p = &w->pipeline[c->id];
    if (p->request[index] && !p->attempt[index])
        p->attempt[index] = serial_attempt_begin(w->history, p->request[index],
                                                 index ? p->attempt[index - 1] : NULL);
}

/* ---- replies ---- */

/* A healthy cluster causes no error when it changes its layout. Only BEGIN and WATCH may have to
 * retry, and a pipelined script with undeclared keys unless pipelines are ordered (G6). */
static void check_healthy(struct general *w, const struct sim_client *c,
                          const struct serial_request *r, enum request_outcome how,
                          struct bytes raw)
{
    struct sim *s = w->pool.s;
    SCOPED_BUF text = {0};
    if (s->overload || !sim_expects_health(s, c->node, w->pipeline[c->id].began_at)) return;
    if (r->kind == SERIAL_WATCH && how == SEEN_REJECTED && raw.size) return;
    bool retries = bytes_starts_with(raw, "TRYAGAIN") || bytes_starts_with(raw, "CLUSTERDOWN") ||
                   (bytes_starts_with(raw, "TXNABORT") && r->kind != SERIAL_BEGIN);
    struct pipeline *p = &w->pipeline[c->id];
    if (p->halted && bytes_starts_with(raw, "TRYAGAIN this command was pipelined behind")) return;
    if (p->halted && r->kind == SERIAL_BEGIN) return;
    /* A queue limit of a few ms is an overload even without the overload workload. */
    if (overload_queue_ms(s) && bytes_starts_with(raw, "TRYAGAIN overloaded")) {
        p->halted = true;
        return;
    }
    /* A migration may begin between two steps of a command that visits one group after another. */
    if (how == SEEN_UNKNOWN && r->kind == SERIAL_KEYSPACE &&
        follow_workload_began_since(s->follow, p->began_at) &&
        strstr(c->first_error, "A step failed with: READONLY this cluster is following"))
        return;
    SIM_COUNT(s, general_healthy);
    if (how == SEEN_DONE || (how == SEEN_REJECTED && raw.size && !retries)) return;
    serial_request_print(r, &text);
    sim_fail(s, SIM_LIVENESS, "node %u failed a request in a run without faults (%.*s): %.*s",
             c->node + 1, raw.size ? (int)raw.size : 22,
             raw.size ? (const char *)raw.data : "no reply, or \"UNKNOWN\"", (int)text.size,
             (const char *)text.data);
}

/* A standby's groups take over the time of its primary, and so the error of the primary's clocks.
 */
static int64_t deadline_tolerance_ms(const struct sim *s)
{
    int64_t own_ms = wrong_clocks_tolerance_ms(s->wrong_clocks);
    const struct sim *other = sim_may_be_standby(s) ? s->standby->site[!s->site] : NULL;
    if (!other || (!s->site && !s->standby->changes)) return own_ms;
    int64_t other_ms = wrong_clocks_tolerance_ms(other->wrong_clocks);
    return own_ms > other_ms ? own_ms : other_ms;
}

static void on_token_result(struct general *w, struct serial_request *r, struct bytes raw)
{
    struct sim *s = w->pool.s;
    bool is_refused = bytes_starts_with(raw, "OOM idempotency tokens");
    bool is_late = bytes_starts_with(raw, "ERR the idempotency token has expired");
    int64_t now_ms = WORLD_EPOCH_MS + (int64_t)(world_now(s->w) / MILLISECOND);
    if (is_late && (!r->deadline_ms || now_ms + deadline_tolerance_ms(s) < r->deadline_ms))
        sim_fail(s, SIM_MODEL, "the token general%u has expired early", r->id);
    if (is_refused && !w->history->limits_tokens)
        sim_fail(s, SIM_MODEL, "the token general%u was refused far below the limit", r->id);
    s->result->cover.tokens_refused += is_refused;
    s->result->cover.tokens_expired += is_late;
    s->result->cover.token_replies_dropped += bytes_starts_with(raw, "-APPLIED");
    if (!w->aging && !r->deadline_ms && r->kind != SERIAL_BEGIN && raw.size > 64 &&
        (raw.data[0] == '*' || raw.data[0] == '$')) {
        w->aging = r;
        w->aging_until = world_now(s->w) + draw(w, 300, 3000) * MILLISECOND;
    } else if (chance(w, 70)) {
        w->with_token[r->id % TOKENS_KEPT] = r;
    }
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct general *w = ctx;
    struct pipeline *p = &w->pipeline[c->id];
    struct serial_request *r = p->request[c->current];
    struct buf error = {0};
    bool succeeded = how == SEEN_DONE && !reply_is_error(raw);
    if (!r) return succeeded ? (void)(w->policy = NULL) : (void)0;
    check_healthy(w, c, r, how, raw);
    on_send(w, c, c->current); /* the connection may have closed before the request was sent */
    if (how == SEEN_REJECTED && raw.size) reply_relay(&(struct reply){&error, 2}, FAILURE_OWN, raw);
    /* The run may end between such a reply and the decision of its transaction. A read shares that
     * decision if it is in a batch with writes. */
    bool needs_decision = r->writes || (r->txn && r->txn->wrote);
    bool is_late = w->final && !p->final_read && needs_decision && how == SEEN_DONE;
    serial_attempt_end(w->history, p->attempt[c->current], is_late ? SEEN_UNKNOWN : how,
                       error.size ? buf_bytes(&error) : raw);
    buf_deinit(&error);
    p->attempt[c->current]->reply_offset = c->reply_offset;
    p->attempt[c->current]->received_at =
        raw.size ? world_peer_written_at_read(c->conn) : UINT64_MAX;
    if (r->has_token) on_token_result(w, r, raw);
    w->backlog -= w->backlog && !p->final_read && how == SEEN_DONE;
    if (p->final_read) w->reading &= ~(1ull << (p->final_read - 1));
    if (p->final_read && succeeded) w->unread &= ~(1ull << (p->final_read - 1));
    if (succeeded && r->step[0].command == command_named("dump") && raw.size < DUMP_BYTES_MAX) {
        w->grammar.command = r->step[0].command;
        grammar_note_reply(&w->grammar, raw);
    }
    w->pool.s->result->cover.general_done += how == SEEN_DONE;
    w->pool.s->result->cover.general_rejected += how == SEEN_REJECTED;
    w->pool.s->result->cover.general_unknown += how == SEEN_UNKNOWN;
}

/* The model decides whether an error is the right reply. */
static bool accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    (void)ctx;
    (void)c;
    (void)text;
    return true;
}

/* ---- setup and progress ---- */

static const struct client_ops ops_table = {
    "general client",        'G', next_request, on_result, accepts_error, .on_send = on_send,
    SIM_INDEX_READS(general)};

/* FLUSHALL deletes the keys of the other workloads too. Those of the optional features allow for
 * that (general_flushes_all), except the migration, which must be the only writer. */
static bool may_flush_all(const struct sim *s)
{
    return sim_omits_workloads(s) && !s->follow;
}

static void count_flush_all(struct sim *s)
{
    struct sim_cover *cover = &s->result->cover;
    cover->flushall_with_backup = s->backup != NULL;
    cover->flushall_with_snapshots = s->snapshots != NULL;
    cover->flushall_with_jobs = s->jobs != NULL;
    cover->flushall_with_eviction = s->caches != NULL;
}

bool general_flushes_all(const struct general *w)
{
    return w && w->flushes_all;
}

/* Tokens expire like keys, so short lifetimes need good clocks (G15). The other workloads with
 * tokens expect no refusals and no dropped replies. */
static void choose_token_rules(struct general *w, struct sim *s)
{
    w->deadlines = !wrong_clocks_may_occur(s) ? draw(w, 0, 90) : 0;
    if (!sim_omits_workloads(s) || s->feeds) return;
    sim_shorten_token_replies(s);
    w->history->limits_tokens = chance(w, 25);
    if (w->history->limits_tokens)
        sim_add_setting(s, "token-max-bytes", chance(w, 50) ? "20000" : "80000");
}

struct general *general_new(struct sim *s)
{
    static const char *const policies[] = {"allkeys-lru", "allkeys-random", "volatile-lfu"};
    struct general *w = mem_zalloc(sizeof *w);
    w->history = s->serial = serial_history_new(s);
    w->pool = (struct client_pool){.ops = &ops_table, .ctx = w, .db = SIM_GENERAL_DB};
    prng_init(&w->pool.random, hash_mix(s->options.seed ^ 0x67656e6572616c));
    w->pool.count = draw(w, 3, POOL_CLIENTS_MAX);
    w->pool.shares_nodes = chance(w, 30);
    w->pipelines = draw(w, 0, 40);
    w->multis = draw(w, 5, 40);
    w->begins = draw(w, 0, 30);
    w->tokens = draw(w, 5, 40);
    choose_token_rules(w, s);
    w->focus = draw(w, 0, FOCUSES - 1);
    world_log(s->w, s->clients_host, "general workload: focus %d", w->focus);
    if (w->focus == FOCUS_NONE || w->focus == FOCUS_SIZE) w->collections = draw(w, 0, 40);
    if (w->focus == FOCUS_EXPIRY) w->begins += 30;
    if (w->focus == FOCUS_PIPELINES) {
        w->pipelines += 30;
        w->multis /= 4;
    }
    w->flushes_all = w->focus == FOCUS_KEYSPACE && may_flush_all(s);
    if (w->flushes_all) count_flush_all(s);
    if (s->caches) w->policy = policies[draw(w, 0, 2)];
    grammar_init(&w->grammar, (struct bytes){0}, is_data_command);
    if (s->general_extension) {
        w->documents = draw(w, 70, 95);
        w->multis += 10;
    }
    w->grammar.tame = true;
    w->grammar.documents = w->documents;
    w->grammar.narrow = w->focus == FOCUS_EXPIRY;
    w->grammar.large_values = w->focus == FOCUS_SIZE;
    client_pool_start(&w->pool, s);
    for (uint32_t i = 0; sim_omits_workloads(s) && i < w->pool.count; i++)
        w->pool.client[i].patient |= chance(w, 50);
    if (s->standby) w->pool.think_ns += 40 * MILLISECOND; /* as in registers_new */
    /* One more attempt at a transaction over all keys takes about ten round trips. */
    uint64_t distance_ns = s->regions ? 10 * s->regions->rtt_max_ns : 0;
    if (s->fault_free) w->pool.timeout_ns = HEALTHY_WAIT_MAX + distance_ns;
    w->copies = general_copies_new(w->history);
    for (size_t i = 0; i < EXTENSION_COUNT(sim_extensions); i++) {
        const struct sim_extension *x = EXTENSION_AT(sim_extensions, i);
        if (x->workload_new && sim_has_extension(s, x)) w->extension[i] = x->workload_new(s);
    }
    if (!w->flushes_all && !feeds_flush_all(s->feeds) && !s->standby)
        w->retries = general_retries_new(s);
    return w;
}

void general_free(struct general *w)
{
    if (!w) return;
    client_pool_deinit(&w->pool);
    general_copies_free(w->copies);
    for (size_t i = 0; i < EXTENSION_COUNT(sim_extensions); i++)
        if (w->extension[i]) EXTENSION_AT(sim_extensions, i)->workload_free(w->extension[i]);
    general_retries_free(w->retries);
    grammar_deinit(&w->grammar);
    serial_history_free(w->history);
    mem_free(w);
}

bool general_is_drained(const struct general *w, char *missing, size_t size)
{
    bool done = true;
    for (uint32_t i = 0; w && w->quiet && i < w->pool.count; i++) {
        const struct sim_client *c = &w->pool.client[i];
        if (!c->request_name) continue;
        done = false;
        if (sim_client_waits_longest(c))
            snprintf(missing, size, "general client %u received no successful reply %s", i,
                     c->last_error);
    }
    return done;
}

void general_stop_requests(struct general *w)
{
    if (!w) return;
    w->quiet = true;
    w->backlog = client_pool_open_requests(&w->pool);
    general_copies_stop_requests(w->copies);
    for (size_t i = 0; i < EXTENSION_COUNT(sim_extensions); i++)
        if (w->extension[i]) EXTENSION_AT(sim_extensions, i)->workload_stop(w->extension[i]);
    general_retries_stop_requests(w->retries);
    client_pool_extend_timeout(&w->pool);
}

void general_require_final_reads(struct general *w)
{
    if (w) {
        w->final = true;
        w->unread = (1ull << key_count(w)) - 1;
    }
}

bool general_needs_calm(const struct general *w)
{
    for (uint32_t i = 0; w && w->pool.s->fault_free && i < w->pool.count; i++)
        if (w->pool.client[i].request_name &&
            world_now(w->pool.s->w) > w->pipeline[i].began_at + HEALTHY_WAIT_MAX / 2)
            return true;
    return false;
}

uint32_t general_backlog(const struct general *w)
{
    return w ? w->backlog + (uint32_t)__builtin_popcountll(w->unread) : 0;
}

bool general_made_progress(const struct general *w, char *missing, size_t size)
{
    if (w && w->final && !general_retries_finish(w->retries)) {
        snprintf(missing, size, "the retrying clients have not read their lists");
        return false;
    }
    if (!w || !w->final || (!w->unread && general_copies_drain(w->copies))) return true;
    snprintf(missing, size, "the general workload has not read its feed, or %d keys",
             __builtin_popcountll(w->unread));
    return false;
}
