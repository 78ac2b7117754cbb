#include "sim/workloads/follow.h"

#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#include <stdarg.h>

#define DB            9 /* no other workload uses this database */
#define COUNTERS      8
#define STRINGS       6 /* the other counters are hash fields */
#define FINAL_BATCHES 3 /* must be applied after the faults */
/* A START without a reply may take effect until its deadline, and would undo an earlier STOP. The
 * STOP is therefore repeated until LATE_START_NS after the faults. */
#define LATE_START_NS    (12 * SECOND)
#define STOP_INTERVAL_NS SECOND

enum kind {
    START,
    TAKEOVER,
    STOP,
    REPEATED_STOP,
    STATUS,
    ATTACH,
    BATCH,
    FAILING_BATCH,
    WRITE,
    READ,
    COUNT_KEYS
};

/* The source's data after some number of batches. */
struct state {
    int64_t value[COUNTERS];
    bool expired[COUNTERS];
};

/* A batch increments two counters, and then changes the expiry of the second. */
struct batch {
    uint32_t counter[2];
    bool expires;
};

struct follow_client {
    enum kind sent;
    /* The workload's `applied` and `run` when the request was sent. */
    int64_t applied_before, run_before;
    uint32_t attached_connection; /* the connection_count of the connection that is attached */
    int64_t run, position;        /* of that connection; position is -1 if it must be read */
    bool must_start;
};

struct follow_workload {
    struct client_pool tools, others;
    struct follow_client tool[POOL_CLIENTS_MAX], other[POOL_CLIENTS_MAX];
    char key[COUNTERS][SIM_KEY_MAX], spare_key[COUNTERS][SIM_KEY_MAX];
    struct buf states;    /* a struct state for each batch that was sent, and for batch 0 */
    int64_t applied, run; /* the highest that any reply has shown */
    uint32_t starts_in_flight;
    uint64_t begin_at, end_at; /* of the migration */
    uint64_t started_at;       /* of the first reply to a START; 0 before it */
    uint64_t start_lost_at;    /* 0 if every START got its reply */
    uint64_t repeat_stop_at;
    int64_t stop_after; /* the last batch that is required; 0 before `end_at` */
    enum { FOLLOWING, STOP_SENT, STOPPED, POSITION_KNOWN, FINISHED } phase;
};

/* ---- the model ---- */

static struct batch batch_of(const struct follow_workload *w, int64_t number)
{
    uint64_t roll = hash_mix(w->tools.s->options.seed ^ hash_mix((uint64_t)number));
    uint32_t first = roll % COUNTERS;
    return (struct batch){{first, (uint32_t)(first + 1 + roll / 8 % (COUNTERS - 1)) % COUNTERS},
                          roll >> 32 & 1};
}

static int64_t last_sent(const struct follow_workload *w)
{
    return (int64_t)(w->states.size / sizeof(struct state)) - 1;
}

static struct state state_after(const struct follow_workload *w, int64_t number)
{
    struct state s;
    ASSERT(number <= last_sent(w));
    memcpy(&s, w->states.data + (size_t)number * sizeof s, sizeof s);
    return s;
}

static void model_extend(struct follow_workload *w)
{
    struct state s = state_after(w, last_sent(w));
    struct batch b = batch_of(w, last_sent(w) + 1);
    s.value[b.counter[0]]++, s.value[b.counter[1]]++;
    s.expired[b.counter[1]] = b.expires;
    buf_append(&w->states, &s, sizeof s);
}

/* Returns 0 for a counter that ordinary clients cannot see. */
static int64_t visible_value(struct state s, uint32_t counter)
{
    return s.expired[counter] ? 0 : s.value[counter];
}

/* ---- requests ---- */

/* Appends a command whose arguments are separated by single spaces. */
__attribute__((format(printf, 2, 3))) static void put(struct sim_client *c, const char *format, ...)
{
    char line[200];
    uint32_t words = 1;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(line, sizeof line, format, args);
    va_end(args);
    for (char *at = line; *at; at++)
        if (*at == ' ') *at = 0, words++;
    sim_client_put_head(c, words);
    for (const char *word = line; words--; word += strlen(word) + 1) sim_client_put_arg(c, word);
    sim_client_put_end(c);
}

static struct follow_client *client_of(struct follow_workload *w, const struct sim_client *c)
{
    return &(c->pool == &w->tools ? w->tool : w->other)[c->id];
}

static void begin(struct follow_workload *w, struct sim_client *c, enum kind kind, const char *name)
{
    struct follow_client *f = client_of(w, c);
    f->sent = kind, f->applied_before = w->applied, f->run_before = w->run;
    sim_client_begin(c, name);
}

static bool send_line(struct follow_workload *w, struct sim_client *c, enum kind kind,
                      const char *line)
{
    begin(w, c, kind, line);
    put(c, "%s", line);
    w->starts_in_flight += kind == START;
    return true;
}

static void put_batch(struct follow_workload *w, struct sim_client *c, int64_t number, bool fails)
{
    struct batch b = batch_of(w, number);
    const char *last = w->key[b.counter[1]];
    if (number > last_sent(w)) model_extend(w);
    begin(w, c, fails ? FAILING_BATCH : BATCH, "a batch of the migration");
    put(c, "MULTI");
    /* A precision of 0 prints the number 0 as the empty string, which means "no checkpoint". */
    put(c, "SYNOD FOLLOW ADVANCE source %.0lld %lld", (long long)number - 1, (long long)number);
    for (int i = 0; i < 2; i++)
        put(c, b.counter[i] < STRINGS ? "INCR %s" : "HINCRBY %s f 1", w->key[b.counter[i]]);
    if (b.counter[1] < STRINGS)
        put(c, b.expires ? "PEXPIREAT %s 1000" : "PERSIST %s", last);
    else
        put(c, b.expires ? "HPEXPIREAT %s 1000 FIELDS 1 f" : "HPERSIST %s FIELDS 1 f", last);
    if (fails) put(c, "LPOP %s", last);
    put(c, "EXEC");
    if (!w->stop_after && client_pool_draw(c->pool, 0, 9) == 0) sim_client_hang_up_soon(c);
}

/* The written keys have expired, so a write that arrives after the mode leaves nothing behind. */
static void put_write(struct follow_workload *w, struct sim_client *c)
{
    const char *a = w->spare_key[client_pool_draw(c->pool, 0, COUNTERS - 1)];
    const char *b = w->spare_key[client_pool_draw(c->pool, 0, COUNTERS - 1)];
    begin(w, c, WRITE, "a write without a checkpoint");
    switch (client_pool_draw(c->pool, 0, 2)) {
    case 0: return put(c, "SET %s 1 PXAT 1000", a);
    case 1: return put(c, "MSETEX 2 %s 1 %s 1 PXAT 1000", a, b);
    default: return put(c, "EVAL redis.call('set',ARGV[1],1,'PXAT',1000) 1 %s %s", a, b);
    }
}

static bool may_stop(const struct follow_workload *w)
{
    return w->stop_after && w->applied >= w->stop_after && !w->starts_in_flight;
}

static bool must_repeat_stop(const struct follow_workload *w, uint64_t now)
{
    return w->phase > STOPPED && w->start_lost_at && now >= w->repeat_stop_at &&
           (!w->tools.s->faults_ended || w->repeat_stop_at < w->start_lost_at + LATE_START_NS);
}

static bool next_for_tool(void *ctx, struct sim_client *c)
{
    struct follow_workload *w = ctx;
    struct follow_client *f = client_of(w, c);
    bool attached = f->attached_connection == c->connection_count;
    uint64_t roll = client_pool_draw(c->pool, 0, 99);
    uint64_t now = world_now(c->pool->s->w);
    if (now < w->begin_at) return false;
    if (now >= w->end_at && !w->stop_after) w->stop_after = w->applied + FINAL_BATCHES;
    if (c->id == 0 && must_repeat_stop(w, now))
        return send_line(w, c, REPEATED_STOP, "SYNOD FOLLOW STOP");
    if (w->phase == FOLLOWING && may_stop(w)) w->phase = STOP_SENT;
    if (w->phase == STOP_SENT && c->id == 0) return send_line(w, c, STOP, "SYNOD FOLLOW STOP");
    if (w->phase == STOPPED && c->id == 0) return send_line(w, c, STATUS, "SYNOD FOLLOW STATUS");
    if (w->phase == FINISHED || (w->phase != FOLLOWING && !attached)) return false;
    if (w->phase == FOLLOWING && f->must_start) return send_line(w, c, START, "SYNOD FOLLOW START");
    if (!attached) return send_line(w, c, ATTACH, "SYNOD FOLLOW ATTACH");
    if (f->position < 0) return send_line(w, c, STATUS, "SYNOD FOLLOW STATUS");
    if (roll == 0 && !w->stop_after) return send_line(w, c, TAKEOVER, "SYNOD FOLLOW TAKEOVER");
    roll < 10 ? put_write(w, c) : put_batch(w, c, f->position + 1, roll < 15);
    return true;
}

static bool next_for_other(void *ctx, struct sim_client *c)
{
    struct follow_workload *w = ctx;
    if (w->phase == POSITION_KNOWN) return send_line(w, c, COUNT_KEYS, "DBSIZE");
    if (w->phase != FOLLOWING || !w->run) return false;
    if (client_pool_draw(c->pool, 0, 1)) return put_write(w, c), true;
    if (client_pool_draw(c->pool, 0, 1)) { /* a follower can serve this one */
        begin(w, c, READ, "a read of the first counter");
        return put(c, "GET %s", w->key[0]), true;
    }
    begin(w, c, READ, "a read of all counters");
    put(c, "MULTI");
    for (uint32_t i = 0; i < COUNTERS; i++) put(c, i < STRINGS ? "GET %s" : "HGET %s f", w->key[i]);
    put(c, "EXEC");
    return true;
}

/* ---- replies ---- */

static void raise_to(int64_t *number, int64_t to)
{
    if (*number < to) *number = to;
}

/* Returns the number in a string, or 0 for nil. */
static int64_t number_in(struct parsed_reply text)
{
    int64_t number;
    return text.type == REPLY_TYPE_STRING && bytes_to_i64(text.bytes, &number) ? number : 0;
}

static void on_status(struct follow_workload *w, struct sim_client *c, struct bytes raw)
{
    struct follow_client *f = client_of(w, c);
    struct bytes item[6];
    struct parsed_reply source, field = {0};
    if (!reply_items(raw, item, 6)) return sim_client_fail_protocol(c, raw);
    struct parsed_reply sources = reply_parse(item[5]);
    if (reply_parse_next(&sources, &source) && reply_parse_next(&source, &field))
        (void)reply_parse_next(&source, &field);
    /* A START whose reply was lost has begun a new run after STOP, which has no checkpoints. */
    if (w->phase >= STOP_SENT && w->start_lost_at && reply_parse(item[3]).number > w->run) {
        if (w->phase == STOPPED) w->phase = FINISHED;
        return;
    }
    f->position = number_in(field);
    if (f->position < f->applied_before || f->position > last_sent(w))
        return sim_fail(c->pool->s, SIM_ATOMICITY,
                        "the checkpoint is %lld, although batch %lld was applied and %lld was the "
                        "last to be sent",
                        (long long)f->position, (long long)f->applied_before,
                        (long long)last_sent(w));
    raise_to(&w->applied, f->position);
    if (w->phase == STOPPED && c->id == 0) w->phase = POSITION_KNOWN;
}

static void check_may_write(struct follow_workload *w, struct sim_client *c)
{
    const struct follow_client *f = client_of(w, c);
    if (c->pool == &w->others ? w->phase == FOLLOWING : f->run < f->run_before)
        sim_fail(c->pool->s, SIM_ATOMICITY,
                 "%s %u has written during run %lld, which is not its own", c->pool->ops->label,
                 c->id, (long long)f->run_before);
}

static void on_batch(struct follow_workload *w, struct sim_client *c, struct bytes raw)
{
    struct follow_client *f = client_of(w, c);
    struct sim *s = c->pool->s;
    struct bytes item[5];
    int64_t number = f->position + 1;
    bool fails = f->sent == FAILING_BATCH;
    if (!reply_items(raw, item, 4 + fails)) return sim_client_fail_protocol(c, raw);
    if (fails != bytes_starts_with(item[0], "-ROLLEDBACK"))
        return sim_fail(s, SIM_ATOMICITY, "batch %lld was %srolled back", (long long)number,
                        fails ? "not " : "wrongly ");
    if (fails) return (void)SIM_COUNT(s, follow_rollbacks);
    for (int i = 0; i < 2; i++) {
        uint32_t counter = batch_of(w, number).counter[i];
        int64_t got = reply_parse(item[1 + i]).number;
        if (got != state_after(w, number).value[counter])
            return sim_fail(s, SIM_ATOMICITY, "batch %lld has raised %s to %lld instead of %lld",
                            (long long)number, w->key[counter], (long long)got,
                            (long long)state_after(w, number).value[counter]);
        s->result->cover.follow_late_writes += state_after(w, number - 1).expired[counter];
    }
    check_may_write(w, c);
    SIM_COUNT(s, follow_batches);
    raise_to(&w->applied, f->position = number);
}

static void on_read(struct follow_workload *w, struct sim_client *c, struct bytes raw)
{
    struct bytes item[COUNTERS] = {raw};
    int64_t from = client_of(w, c)->applied_before;
    uint32_t count = c->commands == 1 ? 1 : COUNTERS;
    if (count > 1 && !reply_items(raw, item, count)) return sim_client_fail_protocol(c, raw);
    for (int64_t number = from; number <= last_sent(w); number++) {
        uint32_t i = 0;
        while (i < count &&
               number_in(reply_parse(item[i])) == visible_value(state_after(w, number), i))
            i++;
        if (i == count) return (void)SIM_COUNT(c->pool->s, follow_reads);
    }
    sim_fail(c->pool->s, SIM_ATOMICITY, "a read matches none of the batches %lld to %lld: %.*s",
             (long long)from, (long long)last_sent(w), (int)raw.size, (const char *)raw.data);
}

/* DBSIZE includes expired keys until they are deleted, and it does not delete them itself. */
static void on_key_count(struct follow_workload *w, int64_t keys)
{
    for (uint32_t i = 0; i < COUNTERS; i++)
        keys -= visible_value(state_after(w, w->applied), i) > 0;
    if (!keys) w->phase = FINISHED;
}

static void on_error(struct follow_workload *w, struct sim_client *c, struct bytes text)
{
    struct follow_client *f = client_of(w, c);
    if (bytes_starts_with(text, "CHECKPOINT")) {
        SIM_COUNT(c->pool->s, follow_conflicts);
        f->position = -1;
    } else if (f->sent == ATTACH) { /* a START or TAKEOVER may have been interrupted */
        f->must_start = true;
    } else {
        SIM_COUNT(c->pool->s, follow_stale_writes);
        f->attached_connection = 0;
    }
}

/* After a lost reply, a client resends its batch without knowing whether it was applied. */
static void on_failure(struct follow_workload *w, struct sim_client *c, enum request_outcome how,
                       struct bytes text)
{
    const struct follow_client *f = client_of(w, c);
    struct sim *s = c->pool->s;
    if (how == SEEN_UNKNOWN && f->sent == START) w->start_lost_at = world_now(s->w);
    s->result->cover.follow_lost_replies += how == SEEN_UNKNOWN && f->sent == BATCH;
    if (!bytes_starts_with(text, "READONLY")) return;
    if (c->pool == &w->tools || f->sent != WRITE) return sim_client_fail_protocol(c, text);
    SIM_COUNT(s, follow_readonly);
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct follow_workload *w = ctx;
    struct follow_client *f = client_of(w, c);
    w->starts_in_flight -= f->sent == START;
    if (how != SEEN_DONE) return on_failure(w, c, how, raw);
    struct parsed_reply got = reply_parse(raw);
    if (got.type == REPLY_TYPE_ERROR) return on_error(w, c, got.bytes);
    if (f->sent == START && !w->started_at) w->started_at = world_now(c->pool->s->w);
    switch (f->sent) {
    case TAKEOVER: SIM_COUNT(c->pool->s, follow_takeovers); /* fall through */
    case START: raise_to(&w->run, got.number), f->must_start = false; break;
    case STOP: w->phase = STOPPED; break;
    case REPEATED_STOP: w->repeat_stop_at = world_now(c->pool->s->w) + STOP_INTERVAL_NS; break;
    case ATTACH: /* After STOP, the run would be that of a late START. */
        if (w->phase == FOLLOWING)
            f->run = got.number, f->attached_connection = c->connection_count;
        break;
    case STATUS: on_status(w, c, raw); break;
    case BATCH:
    case FAILING_BATCH: on_batch(w, c, raw); break;
    case WRITE: check_may_write(w, c); break;
    case READ: on_read(w, c, raw); break;
    case COUNT_KEYS: on_key_count(w, got.number); break;
    }
}

/* A node that has just started may not know the cluster version yet. */
static bool accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    (void)ctx, (void)c;
    return bytes_starts_with(text, "CHECKPOINT") || bytes_starts_with(text, "NOTFOLLOWING") ||
           bytes_starts_with(text, "ERR 'follow' is available once");
}

/* ---- setup and progress ---- */

static const struct client_ops tool_ops = {"migration client", 'F', next_for_tool, on_result,
                                           accepts_error};
static const struct client_ops other_ops = {"ordinary client", 'f', next_for_other, on_result,
                                            SIM_INDEX_READS(follow)};

struct follow_workload *follow_workload_new(struct sim *s, uint64_t fault_phase_ns)
{
    struct follow_workload *w = mem_zalloc(sizeof *w);
    for (uint32_t i = 0; i < COUNTERS; i++) {
        sim_key_in_range(w->key[i], "follow", i * 3 % COUNTERS, COUNTERS);
        sim_key_in_range(w->spare_key[i], "spare", i, COUNTERS);
    }
    buf_append(&w->states, &(struct state){0}, sizeof(struct state));
    w->tools = (struct client_pool){.ops = &tool_ops, .ctx = w, .db = DB, .count = 3};
    w->others = (struct client_pool){.ops = &other_ops, .ctx = w, .db = DB, .count = 2};
    prng_init(&w->tools.random, hash_mix(s->options.seed ^ 0x666f6c6c6f77));
    prng_init(&w->others.random, prng_u64(&w->tools.random));
    client_pool_start(&w->tools, s);
    client_pool_start(&w->others, s);
    w->end_at = fault_phase_ns;
    if (s->options.mode == SIM_FOLLOW) return w;
    w->begin_at = client_pool_draw(&w->tools, 0, fault_phase_ns / 2);
    w->end_at = w->begin_at + client_pool_draw(&w->tools, fault_phase_ns / 20, fault_phase_ns / 5);
    return w;
}

void follow_workload_free(struct follow_workload *w)
{
    if (!w) return;
    client_pool_deinit(&w->tools);
    client_pool_deinit(&w->others);
    buf_deinit(&w->states);
    mem_free(w);
}

/* A node that was paused receives a lost START only now. */
bool follow_workload_began_since(const struct follow_workload *w, uint64_t time)
{
    return w && (w->started_at ? w->started_at >= time : w->starts_in_flight > 0);
}

void follow_workload_finish(struct follow_workload *w)
{
    if (w->start_lost_at) w->start_lost_at = world_now(w->tools.s->w);
    client_pool_extend_timeout(&w->tools);
    client_pool_extend_timeout(&w->others);
}

bool follow_workload_is_finished(const struct follow_workload *w, char *missing, size_t size)
{
    static const char *const awaited[] = {"apply batches", "end the mode", "read the checkpoint",
                                          "see the expired keys deleted"};
    if (w->phase == FINISHED) return true;
    snprintf(missing, size, "the migration's clients cannot %s (batch %lld; last error: %s)",
             awaited[w->phase], (long long)w->applied, w->tools.client[0].last_error);
    return false;
}
