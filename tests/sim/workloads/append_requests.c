/* Draws the requests of the list-append workload and encodes them as commands. */
#include "sim/workloads/append_internal.h"
#include "base/array.h"

#define OTHER_DB     5 /* shared with the ledger workload, whose keys differ */
#define PIPELINE_MAX 5 /* transactions per pipeline, not counting those that go with a WATCH */
/* Only small WAL segments let a script exceed the size of a log entry at little cost. */
#define BALLAST_SEGMENT_MAX (256u << 10)

_Static_assert(OPS_MAX + 2 <= SIM_CLIENT_COMMANDS_MAX, "a transaction must fit into one request");
_Static_assert(PIPELINE_MAX + 8 <= SIM_PIPELINE_MAX,
               "a pipeline must fit with two SELECTs, WATCH, its read and EXEC, and three others");

static const char *const request_names[REQ_KINDS] = {"a list command",
                                                     "a read of several lists",
                                                     "a list transaction in MULTI",
                                                     "a list transaction in BEGIN",
                                                     "WATCH",
                                                     "SELECT",
                                                     "HELLO",
                                                     "AUTH",
                                                     "ACL SETUSER",
                                                     "SUBSCRIBE",
                                                     "SCRIPT KILL"};

/* The script performs the operations that ARGV lists as triples of verb, key and value. Its reply,
 * or its deliberate error, has one result for each operation, terminated by a semicolon. */
#define SCRIPT_BODY                                                                                \
    "local call, out = redis.call, '' "                                                            \
    "for i = 1, #ARGV, 3 do "                                                                      \
    "local verb, key, value = ARGV[i], ARGV[i + 1], ARGV[i + 2] "                                  \
    "if verb == 'GET' then out = out .. (call(verb, key) or '') "                                  \
    "elseif verb == 'LRANGE' then "                                                                \
    "for _, v in ipairs(call(verb, key, 0, -1)) do out = out .. v .. ',' end "                     \
    "elseif verb == 'start' then "                                                                 \
    "call('SET', key, '1,') call('SET', key .. 'x', 1, 'PX', value) "                              \
    "elseif verb == 'timer' then "                                                                 \
    "local set, live = call('GET', key), call('GET', key .. 'x') "                                 \
    "out = out .. (set and set .. (live and '' or '2,') or live and '0,' or '') "                  \
    "elseif verb == 'probe' then out = out .. (redis.pcall('GET', key) and 'denied' or '') "       \
    "elseif verb == 'sweep' then for j = 1, value do call('GET', key .. j) end "                   \
    "elseif verb == 'spin' then for j = 1, value do end "                                          \
    "elseif verb == 'ballast' then call('SET', key, string.rep('x', value), 'PX', 100) "           \
    "elseif verb == 'fail' then error('" LIST_FAILURE "' .. out) "                                 \
    "else call(verb, key, value) end "                                                             \
    "out = out .. ';' end return out"

/* A node remembers by its source whether a script spanned groups, so each way of declaring keys has
 * a source of its own. */
static const char *const scripts[] = {[DECLARES_ALL] = SCRIPT_BODY,
                                      [DECLARES_FIRST] = SCRIPT_BODY " ",
                                      [DECLARES_NONE] = SCRIPT_BODY "  "};

static uint32_t draw(struct append_workload *a, uint32_t min, uint32_t max)
{
    return (uint32_t)client_pool_draw(&a->pool, min, max);
}

static bool draw_feature(struct append_workload *a, enum list_feature feature)
{
    return draw(a, 0, 99) < a->percent[feature];
}

/* ---- drawing transactions ---- */

void append_begin_list(struct append_workload *a, uint32_t i)
{
    char prefix[SIM_KEY_MAX / 2];
    ARRAY_RESERVE(a->name, a->capacity, a->keys + 1);
    snprintf(prefix, sizeof prefix, "list%u", a->keys);
    sim_key_in_range(a->name[a->keys], prefix, i, a->lists);
    a->list[i] = (struct append_list){.key = a->keys++};
    SIM_COUNT(a->pool.s, lists);
}

static struct list_op draw_list_op(struct append_workload *a, bool append)
{
    uint32_t i = draw(a, 0, a->lists - 1);
    if (a->list[i].appends >= a->appends_max) append_begin_list(a, i);
    a->list[i].appends += append;
    return (struct list_op){append ? OP_APPEND : OP_READ, a->list[i].key, append ? ++a->value : 0};
}

static struct list_step *add_step(struct list_request *r, bool script)
{
    ASSERT(r->steps < OPS_MAX);
    r->step[r->steps] = (struct list_step){.first_op = r->ops, .script = script};
    return &r->step[r->steps++];
}

static void add_op(struct list_request *r, struct list_op op)
{
    ASSERT(r->ops < OPS_MAX);
    r->op[r->ops++] = op;
    r->step[r->steps - 1].ops++;
}

static void add_command(struct list_request *r, struct list_op op)
{
    add_step(r, false);
    add_op(r, op);
}

static void add_timer_op(struct append_workload *a, struct list_request *r)
{
    uint32_t round_ms = (uint32_t)(4 * a->pool.s->latency_ns / MILLISECOND);
    if (!a->timers || draw(a, 0, 3) == 0)
        add_op(r, (struct list_op){OP_TIMER_START, ++a->timers, draw(a, 1, 3 + 4 * round_ms)});
    else
        add_op(r, (struct list_op){OP_TIMER_READ, a->timers});
}

/* A log entry holds three quarters of a WAL segment. The ballast either exceeds that, or fits but
 * leaves no space for a second one. */
static void add_ballast(struct append_workload *a, struct list_request *r)
{
    uint32_t segment = (uint32_t)a->pool.s->knobs.wal_segment_bytes;
    if (segment > BALLAST_SEGMENT_MAX) return;
    r->oversized = draw(a, 0, 1);
    add_op(r, (struct list_op){OP_BALLAST, draw(a, 0, 9), segment / 10 * (r->oversized ? 8 : 4)});
}

/* Adds at most four operations besides those on lists. Only the transaction's first script gets
 * them. */
static void add_extra_ops(struct append_workload *a, struct list_request *r)
{
    if (r->kind != REQ_BEGIN && draw_feature(a, FEATURE_BALLAST))
        add_ballast(a, r);
    else if (draw_feature(a, FEATURE_SWEEP))
        add_op(r, (struct list_op){OP_SWEEP, .value = draw(a, 2, draw(a, 0, 3) ? 6 : 30)});
    else if (draw_feature(a, FEATURE_SPIN))
        add_op(r, (struct list_op){OP_SPIN, .value = draw(a, 1000, 60000)});
    if (draw_feature(a, FEATURE_USERS)) add_op(r, (struct list_op){OP_PROBE});
    if (!r->other_db && draw_feature(a, FEATURE_TIMER)) add_timer_op(a, r);
    if (draw_feature(a, FEATURE_PUBLISH)) add_op(r, (struct list_op){OP_PUBLISH, ++a->messages});
}

static void add_script(struct append_workload *a, struct list_request *r, uint32_t list_ops,
                       bool first)
{
    struct list_step *step = add_step(r, true);
    uint32_t extras_after = draw(a, 1, list_ops);
    step->declares = draw(a, 0, 1) ? DECLARES_ALL : draw(a, 0, 2) ? DECLARES_NONE : DECLARES_FIRST;
    step->fails = draw_feature(a, FEATURE_FAIL);
    for (uint32_t i = 1; i <= list_ops; i++) {
        add_op(r, draw_list_op(a, draw(a, 0, 1)));
        if (first && i == extras_after) add_extra_ops(a, r);
    }
}

/* Adds the commands of a MULTI or an interactive transaction. */
static void add_commands(struct append_workload *a, struct list_request *r)
{
    bool first_script = true;
    for (uint32_t left = draw(a, 1, 4), ops; left; left -= ops) {
        bool script = draw(a, 0, 1) && draw_feature(a, FEATURE_SCRIPT);
        ops = script ? draw(a, 1, left) : 1;
        if (script)
            add_script(a, r, ops, first_script);
        else
            add_command(r, draw_list_op(a, draw(a, 0, 1)));
        first_script &= !script;
    }
    if (draw_feature(a, FEATURE_PUBLISH) && r->kind == REQ_MULTI)
        add_command(r, (struct list_op){OP_PUBLISH, ++a->messages});
}

static void draw_reads(struct append_workload *a, struct list_request *r)
{
    r->kind = a->uses_redis_lists ? REQ_MULTI : REQ_MGET;
    for (uint32_t i = draw(a, 2, 4); i; i--) add_command(r, draw_list_op(a, false));
}

/* Draws any transaction that can be part of a pipeline. */
static void draw_transaction(struct append_workload *a, struct list_request *r)
{
    uint32_t roll = draw(a, 0, 99);
    if (roll < 18) {
        add_command(r, draw_list_op(a, roll % 2));
    } else if (roll < 33) {
        draw_reads(a, r);
    } else if (draw_feature(a, FEATURE_SCRIPT)) {
        add_script(a, r, draw(a, 1, 5), true);
    } else {
        r->kind = REQ_MULTI;
        add_commands(a, r);
    }
}

/* ---- encoding ---- */

struct op_words {
    const char *verb;
    char key[SIM_KEY_MAX], value[12];
};

/* The restricted user may access only keys that start with "list". */
static struct op_words words_of(const struct append_workload *a, const struct list_op *op)
{
    static const struct {
        const char *verb, *key;
    } others[] = {[OP_TIMER_START] = {"start", "list-timer"},
                  [OP_TIMER_READ] = {"timer", "list-timer"},
                  [OP_PROBE] = {"probe", "forbidden"},
                  [OP_SWEEP] = {"sweep", "list-absent"},
                  [OP_SPIN] = {"spin", "unused"},
                  [OP_BALLAST] = {"ballast", "list{ballast}"}};
    struct op_words w = {"PUBLISH", "lists"};
    bool comma = op->kind == OP_APPEND && !a->uses_redis_lists;
    snprintf(w.value, sizeof w.value, "%u%s", op->kind == OP_PUBLISH ? op->key : op->value,
             comma ? "," : "");
    if (op->kind == OP_READ) w.verb = a->uses_redis_lists ? "LRANGE" : "GET";
    if (op->kind == OP_APPEND) w.verb = a->uses_redis_lists ? "RPUSH" : "APPEND";
    if (op->kind <= OP_APPEND) memcpy(w.key, a->name[op->key], sizeof w.key);
    if (op->kind <= OP_PUBLISH) return w;
    w.verb = others[op->kind].verb;
    snprintf(w.key, sizeof w.key, "%s%u", others[op->kind].key, op->key);
    return w;
}

static void put_words(struct sim_client *c, const char *const *words, uint32_t count)
{
    sim_client_put_head(c, count);
    for (uint32_t i = 0; i < count; i++) sim_client_put_arg(c, words[i]);
    sim_client_put_end(c);
}

static void put_command(struct append_workload *a, struct sim_client *c, const struct list_op *op)
{
    struct op_words w = words_of(a, op);
    if (op->kind == OP_READ && a->uses_redis_lists)
        put_words(c, (const char *[]){w.verb, w.key, "0", "-1"}, 4);
    else
        sim_client_put(c, w.verb, w.key, op->kind == OP_READ ? NULL : w.value);
}

static void put_script(struct append_workload *a, struct sim_client *c,
                       const struct list_request *r, const struct list_step *step)
{
    const struct list_op *op = &r->op[step->first_op];
    struct op_words w[OPS_MAX];
    char count[12];
    const char *words[3 + 4 * OPS_MAX + 3] = {"EVAL_RO", scripts[step->declares], count};
    uint32_t at = 3;
    for (uint32_t i = 0; i < step->ops; i++) {
        enum list_op_kind kind = op[i].kind;
        bool declares = step->declares == DECLARES_FIRST ? i == 0 : step->declares == DECLARES_ALL;
        w[i] = words_of(a, &op[i]);
        if (declares && (kind <= OP_APPEND || kind == OP_BALLAST)) words[at++] = w[i].key;
        if (kind == OP_APPEND || kind == OP_PUBLISH || kind == OP_TIMER_START || kind == OP_BALLAST)
            words[0] = "EVAL";
    }
    snprintf(count, sizeof count, "%u", at - 3);
    for (uint32_t i = 0; i < step->ops; i++) {
        words[at++] = w[i].verb;
        words[at++] = w[i].key;
        words[at++] = w[i].value;
    }
    if (step->fails) {
        words[at++] = "fail";
        words[at++] = "";
        words[at++] = "";
    }
    put_words(c, words, at);
}

static void put_transaction(struct append_workload *a, struct sim_client *c,
                            const struct list_request *r)
{
    const char *age = a->client[c->id].age;
    if (r->kind == REQ_MGET) {
        const char *words[1 + OPS_MAX] = {"MGET"};
        for (uint32_t i = 0; i < r->ops; i++) words[1 + i] = a->name[r->op[i].key];
        return put_words(c, words, 1 + r->ops);
    }
    if (r->kind == REQ_MULTI) sim_client_put(c, "MULTI", NULL, NULL);
    if (r->kind == REQ_BEGIN) sim_client_put(c, "BEGIN", *age ? "RETRY" : NULL, *age ? age : NULL);
    for (const struct list_step *step = r->step; step < r->step + r->steps; step++)
        step->script ? put_script(a, c, r, step) : put_command(a, c, &r->op[step->first_op]);
    if (r->kind != REQ_COMMAND)
        sim_client_put(c, r->kind == REQ_MULTI ? "EXEC" : "COMMIT", NULL, NULL);
}

/* ---- pipelines ---- */

/* Adds a request to the client's pipeline. The caller then encodes its commands. */
static void add_request(struct append_workload *a, struct sim_client *c,
                        const struct list_request *r)
{
    if (c->request_name)
        sim_client_pipeline(c, request_names[r->kind]);
    else if (r->kind == REQ_BEGIN)
        sim_client_begin_interactive(c, request_names[r->kind]);
    else
        sim_client_begin(c, request_names[r->kind]);
    a->client[c->id].request[c->requests - 1] = *r;
}

static void send_transaction(struct append_workload *a, struct sim_client *c,
                             const struct list_request *r)
{
    add_request(a, c, r);
    put_transaction(a, c, r);
}

static void send_select(struct append_workload *a, struct sim_client *c, bool other_db)
{
    char db[12];
    snprintf(db, sizeof db, "%u", other_db ? OTHER_DB : a->pool.db);
    add_request(a, c, &(struct list_request){REQ_SELECT});
    sim_client_put(c, "SELECT", db, NULL);
}

static void send_hello(struct append_workload *a, struct sim_client *c, bool resp3)
{
    add_request(a, c, &(struct list_request){REQ_HELLO, .variant = resp3});
    sim_client_put(c, "HELLO", resp3 ? "3" : "2", NULL);
}

static void send_user_command(struct append_workload *a, struct sim_client *c)
{
    static const char *const limits[] = {"maxbytes=0", "maxbytes=1000", "maxbytes=100"};
    const char *const create[] = {
        "ACL", "SETUSER", "lists",
        "on",  "nopass",  "~list*",
        "&*",  "+@all",   limits[c->pool->s->options.seed % COUNT_OF(limits)]};
    bool restricted = draw(a, 0, 1);
    add_request(
        a, c,
        &(struct list_request){a->user_exists ? REQ_AUTH : REQ_CREATE_USER, .variant = restricted});
    if (a->user_exists)
        sim_client_put(c, "AUTH", restricted ? "lists" : "default", "any");
    else
        put_words(c, create, COUNT_OF(create));
}

/* May add a command that changes the connection or stops scripts. Returns true if it did. A
 * subscriber can change neither its user nor its protocol. */
static bool send_control(struct append_workload *a, struct sim_client *c)
{
    bool subscriber = a->client[c->id].connection.subscribed;
    if (draw_feature(a, FEATURE_KILL)) {
        add_request(a, c, &(struct list_request){REQ_KILL});
        sim_client_put(c, "SCRIPT", "KILL", NULL);
    } else if (!subscriber && draw_feature(a, FEATURE_HELLO)) {
        send_hello(a, c, draw(a, 0, 1));
    } else if (!subscriber && draw(a, 0, 4) == 0 && draw_feature(a, FEATURE_USERS)) {
        send_user_command(a, c);
    } else {
        return false;
    }
    return true;
}

/* Sends WATCH and a read of a list. Returns that read, which the EXEC repeats. */
static struct list_op send_watch(struct append_workload *a, struct sim_client *c, bool other_db)
{
    struct list_request read = {REQ_COMMAND, .other_db = other_db, .follows_watch = true};
    add_command(&read, draw_list_op(a, false));
    add_request(a, c, &(struct list_request){REQ_WATCH});
    sim_client_put(c, "WATCH", a->name[read.op[0].key], NULL);
    send_transaction(a, c, &read);
    return read.op[0];
}

/* Sends `count` transactions. While a key is watched they are scripts, because an EXEC would end
 * the watch. */
static void send_transactions(struct append_workload *a, struct sim_client *c, uint32_t count,
                              bool other_db, bool watching)
{
    for (; count; count--) {
        struct list_request r = {REQ_COMMAND, .other_db = other_db};
        watching ? add_script(a, &r, draw(a, 1, 3), true) : draw_transaction(a, &r);
        send_transaction(a, c, &r);
    }
}

static void send_watched(struct append_workload *a, struct sim_client *c, uint32_t between,
                         bool other_db)
{
    struct list_request exec = {REQ_MULTI, .other_db = other_db, .watched_exec = true};
    add_command(&exec, send_watch(a, c, other_db));
    send_transactions(a, c, between, other_db, true);
    add_commands(a, &exec);
    send_transaction(a, c, &exec);
}

/* Returns the approximate time of one step of a commit. */
static uint64_t round_ns(const struct append_workload *a)
{
    return 4 * (a->pool.s->latency_ns + a->pool.s->write_ns);
}

static void draw_gaps(struct append_workload *a, struct sim_client *c)
{
    uint64_t most = draw(a, 0, 1) ? round_ns(a) : 40 * MILLISECOND;
    for (uint32_t i = 1; i < c->requests; i++)
        c->request[i].gap_ns = client_pool_draw(&a->pool, 0, most);
}

/* Reads the lists that the pipeline's last request reads. A script without declared keys runs at
 * the coordinator even if they are all in one group. */
static void send_late_read(struct append_workload *a, struct sim_client *c)
{
    const struct list_request *last = &a->client[c->id].request[c->requests - 1];
    struct list_request r = {REQ_COMMAND, .late = true};
    add_step(&r, true)->declares = DECLARES_NONE;
    for (uint32_t i = 0; i < last->ops; i++)
        if (last->op[i].kind == OP_READ) add_op(&r, last->op[i]);
    if (!r.ops) return;
    send_transaction(a, c, &r);
    c->request[c->requests - 1].gap_ns = 4 * round_ns(a) + 100 * MILLISECOND;
}

/* A pipeline has three parts, each of which may be empty. The middle part may run in the second
 * database, and may be enclosed by WATCH and its EXEC. */
static void send_pipeline(struct append_workload *a, struct sim_client *c)
{
    uint32_t total = draw(a, 2, PIPELINE_MAX), before = draw(a, 0, total - 1),
             middle = draw(a, 0, total - before);
    bool other_db = draw_feature(a, FEATURE_SELECT);
    SIM_COUNT(a->pool.s, pipelines);
    send_transactions(a, c, before, false, false);
    (void)send_control(a, c);
    if (other_db) {
        SIM_COUNT(a->pool.s, pipelined_selects);
        send_select(a, c, true);
    }
    if (draw_feature(a, FEATURE_WATCH))
        send_watched(a, c, middle < 2 ? middle : 2, other_db);
    else
        send_transactions(a, c, middle, other_db, false);
    if (other_db) send_select(a, c, false);
    (void)send_control(a, c);
    send_transactions(a, c, total - before - middle, false, false);
    if (draw_feature(a, FEATURE_GAPS))
        draw_gaps(a, c);
    else if (draw_feature(a, FEATURE_LATE_READ))
        send_late_read(a, c);
}

static void send_interactive(struct append_workload *a, struct sim_client *c)
{
    struct list_request r = {REQ_BEGIN};
    bool idles = !a->pool.s->faults_ended && draw_feature(a, FEATURE_IDLE);
    if (idles) add_command(&r, draw_list_op(a, true));
    add_commands(a, &r);
    send_transaction(a, c, &r);
    SIM_COUNT(a->pool.s, lists_interactive);
    if (!idles) return;
    SIM_COUNT(a->pool.s, idle_writers);
    c->pause_after = 2;
    c->pause_ns = draw(a, 30, draw(a, 0, 1) ? 300 : 3000) * MILLISECOND;
}

/* ---- requests that must succeed after the faults ---- */

static void send_required(struct append_workload *a, struct sim_client *c, bool multi)
{
    struct list_request r = {multi ? REQ_MULTI : REQ_COMMAND};
    if (!multi) add_step(&r, true)->declares = DECLARES_NONE;
    for (uint32_t i = draw(a, 1, 3); i; i--)
        (multi ? add_command : add_op)(&r, draw_list_op(a, draw(a, 0, 1)));
    send_transaction(a, c, &r);
}

/* Assigns the next lists for the final reads to a client that has none. Returns false if none are
 * left. */
static bool assign_final_keys(struct append_workload *a, struct list_client *t)
{
    uint32_t left = a->keys - a->final_keys_assigned;
    if (t->final_key_count) return true;
    t->final_first_key = a->final_keys_assigned;
    t->final_key_count = left < OPS_MAX ? left : OPS_MAX;
    a->final_keys_assigned += t->final_key_count;
    return t->final_key_count;
}

static void send_final_read(struct append_workload *a, struct sim_client *c)
{
    const struct list_client *t = &a->client[c->id];
    struct list_request r = {a->uses_redis_lists ? REQ_MULTI : REQ_MGET,
                             .other_db = t->final_in_other_db, .final = true};
    for (uint32_t i = 0; i < t->final_key_count; i++)
        add_command(&r, (struct list_op){OP_READ, t->final_first_key + i});
    if (r.other_db) send_select(a, c, true);
    send_transaction(a, c, &r);
    if (r.other_db) send_select(a, c, false);
}

/* ---- choosing the next request ---- */

/* The result depends only on the time, so that all clients of a burst agree. */
static bool is_read_burst(const struct append_workload *a)
{
    uint64_t burst = io_now(a->pool.io) / a->pool.think_ns;
    return a->pool.in_bursts && hash_mix(burst) % 100 < a->percent[FEATURE_READ_BURST];
}

static void send_random(struct append_workload *a, struct sim_client *c)
{
    bool subscribes = c->id == LISTENER && a->percent[FEATURE_PUBLISH];
    if (subscribes && !a->client[c->id].connection.subscribed) {
        send_hello(a, c, true);
        add_request(a, c, &(struct list_request){REQ_SUBSCRIBE});
        sim_client_put(c, "SUBSCRIBE", "lists", NULL);
    } else if (is_read_burst(a)) {
        struct list_request r = {0};
        draw_reads(a, &r);
        send_transaction(a, c, &r);
    } else if (draw_feature(a, FEATURE_INTERACTIVE)) {
        send_interactive(a, c);
    } else if (draw_feature(a, FEATURE_PIPELINE)) {
        send_pipeline(a, c);
    } else if (!send_control(a, c)) {
        send_transactions(a, c, 1, false, false);
    }
    if (draw_feature(a, FEATURE_HANG_UP)) sim_client_hang_up_soon(c);
}

bool append_next_request(void *ctx, struct sim_client *c)
{
    struct append_workload *a = ctx;
    struct list_client *t = &a->client[c->id];
    if (a->final_reads ? !assign_final_keys(a, t) : a->quiet) return false;
    if (t->connection.id != c->connection_count)
        t->connection = (struct list_connection){c->connection_count};
    t->pipeline = ++a->time;
    if (a->final_reads)
        send_final_read(a, c);
    else if (t->multi_required || t->script_required)
        send_required(a, c, t->multi_required);
    else
        send_random(a, c);
    return true;
}
