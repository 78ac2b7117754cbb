#include "node/replica/hot_session.h"
#include "base/hash.h"
#include "base/mem.h"
#include "redis/command/idempotency.h"
#include "redis/command/multi.h"

#define KEYS_PER_COMMAND_MAX 1024 /* further keys are ignored, to bound the work */

static void read_process_cpu(const struct node *n, uint64_t us[2])
{
    struct node_process_usage u = node_process_usage(&n->config.callbacks);
    us[0] = u.cpu_user_us;
    us[1] = u.cpu_system_us;
}

void hot_session_process_cpu(const struct hot_session *s, uint64_t us[2])
{
    memcpy(us, s->cpu_stopped, sizeof s->cpu_stopped);
    if (s->active) read_process_cpu(s->node, us);
    for (int i = 0; i < 2; i++) us[i] -= s->cpu_started[i];
}

bool hot_session_stop(struct node *n)
{
    struct hot_session *s = n->replicas.hot_session;
    if (!hot_session_is_active(n)) return false;
    s->active = false;
    s->stopped_at = n->now;
    read_process_cpu(n, s->cpu_stopped);
    timer_cancel(&n->timers, &s->end);
    return true;
}

static void on_end(struct timer *timer)
{
    (void)hot_session_stop(LIST_OF(timer, struct hot_session, end)->node);
}

void hot_session_free(struct node *n)
{
    struct hot_session *s = n->replicas.hot_session;
    if (!s) return;
    timer_cancel(&n->timers, &s->end);
    for (int m = 0; m < HOT_METRICS; m++)
        for (int i = 0; i < HOT_COUNTERS; i++) buf_deinit(&s->counter[m][i].name);
    mem_free(s);
    n->replicas.hot_session = NULL;
}

void hot_session_start(struct node *n, const struct hot_options *options)
{
    hot_session_free(n);
    struct hot_session *s = n->replicas.hot_session = mem_zalloc(sizeof *s);
    s->node = n;
    s->options = *options;
    s->active = true;
    s->end.fire = on_end;
    s->started_ms = n->wall_ms;
    s->started_at = n->now;
    read_process_cpu(n, s->cpu_started);
    if (options->duration_ms) timer_set(&n->timers, &s->end, n->now + options->duration_ms * MS);
}

/* ---- charging ---- */

/* A key without a counter takes over the lightest one. */
static void add_cost(struct hot_counter *all, struct bytes key, uint64_t hash, uint64_t cost)
{
    struct hot_counter *c = all, *lightest = all;
    for (; c < all + HOT_COUNTERS && (c->hash != hash || !c->weight); c++)
        if (c->weight < lightest->weight) lightest = c;
    if (c == all + HOT_COUNTERS) {
        c = lightest;
        c->hash = hash;
        c->cost = 0;
        buf_clear(&c->name);
        buf_append(&c->name, key.data, key.size < HOT_NAME_MAX ? key.size : HOT_NAME_MAX);
    }
    c->weight += cost;
    c->cost += cost;
}

struct charge {
    struct hot_session *session;
    uint64_t keys, charged_keys;
    uint64_t cost[HOT_METRICS];
    bool selected; /* some key is in a selected slot */
};

static bool is_selected(const struct hot_session *s, struct bytes key)
{
    return !s->options.has_slots || hot_slot_is_selected(&s->options, node_slot(s->node, key));
}

static void count_key(void *ctx, struct bytes key)
{
    struct charge *c = ctx;
    c->keys++;
    c->selected = c->selected || is_selected(c->session, key);
}

static void charge_key(void *ctx, struct bytes key)
{
    struct charge *c = ctx;
    struct hot_session *s = c->session;
    if (c->charged_keys++ >= KEYS_PER_COMMAND_MAX || !is_selected(s, key)) return;
    uint64_t hash = hash64_keyed(key, 0);
    for (int m = 0; m < HOT_METRICS; m++) {
        uint64_t share = c->cost[m] / c->keys;
        if (s->options.tracks[m]) add_cost(s->counter[m], key, hash, share ? share : 1);
    }
}

static void each_key(const struct command *cmd, const struct cmd_args *a,
                     void (*each)(void *ctx, struct bytes key), struct charge *c)
{
    cmd->kind == CMD_IS_BATCH ? multi_keys(a, each, c) : (void)command_keys(cmd, a, each, c);
}

/* Returns the size of a RESP header such as "$12\r\n". */
static uint64_t header_bytes(uint64_t number)
{
    uint64_t bytes = 4;
    for (; number >= 10; number /= 10) bytes++;
    return bytes;
}

static void add_request_bytes(void *ctx, const struct command *cmd, const struct cmd_args *a)
{
    uint64_t *bytes = ctx;
    (void)cmd;
    *bytes += header_bytes(a->count);
    for (uint32_t i = 0; i < a->count; i++) *bytes += header_bytes(a->v[i].size) + a->v[i].size + 2;
}

void hot_session_charge(struct node *n, const struct command *cmd, const struct cmd_args *a,
                        uint64_t cpu_ns, size_t reply_bytes)
{
    struct hot_session *s = n->replicas.hot_session;
    struct cmd_args request;
    if (!hot_session_is_active(n)) return;
    cmd = idempotency_unwrap(cmd, a, &request);
    bool batch = cmd->kind == CMD_IS_BATCH;
    if (cmd->flags & CMD_INTERNAL && !batch) return;
    struct charge c = {s, .cost = {[HOT_CPU] = cpu_ns, [HOT_NET] = reply_bytes},
                       .selected = !s->options.has_slots};
    batch ? multi_commands(&request, add_request_bytes, &c.cost[HOT_NET])
          : add_request_bytes(&c.cost[HOT_NET], cmd, &request);
    each_key(cmd, &request, count_key, &c);
    bool sampled = c.selected && prng_below(&n->random, s->options.sample_ratio) == 0;
    for (int m = 0; m < HOT_METRICS; m++) {
        s->total[HOT_ALL][m] += c.cost[m];
        if (c.selected) s->total[HOT_SELECTED][m] += c.cost[m];
        if (sampled) s->total[HOT_SAMPLED][m] += c.cost[m];
    }
    if (sampled) each_key(cmd, &request, charge_key, &c);
}
