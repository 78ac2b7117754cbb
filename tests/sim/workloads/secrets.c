#include "sim/workloads/secrets.h"

#include "base/array.h"
#include "node/core/core.h"
#include "sim/checkers/wal_contents.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#include <stdlib.h>

#define CLIENTS     4 /* the first one is the operator */
#define MARK        "SECRET~"
#define NAME_SIZE   32
#define POLL_NS     (10 * MILLISECOND)
#define LIFETIME_MS 200
/* The nodes' clocks are sampled only now and then. */
#define CLOCK_ERROR_MS 50
#define OPEN_MAX       8 /* secrets that one client has written and not deleted */

enum form {
    FORM_KEY,
    FORM_VALUE,
    FORM_EXPIRING,
    FORM_DOCUMENT,
    FORM_EXPIRING_FIELD,
    FORM_MEMBER,
    FORM_TWO_GROUPS,
    FORM_LONG,
    FORM_TOKEN,
    FORMS
};

struct secret {
    enum form form;
    /* No node's clock had passed this time when the deletion was acknowledged. 0 before that. */
    int64_t deleted_ms;
};

struct secrets {
    struct client_pool pool;
    bool is_alone; /* no other workload has feeds, indexes, jobs or tokens */
    bool has_feed, has_index, has_jobs, has_token, is_token_due, quiet;
    struct secret *secret;
    uint32_t count, capacity;
    struct writer {
        uint32_t open[OPEN_MAX], open_count;
        uint32_t current;
        bool deletes;
    } writer[CLIENTS];
    enum { TASK_FEED, TASK_INDEX, TASK_JOB, TASK_FORGET, TASK_ERASE, TASK_NONE } task;
    bool feed_exists, index_exists, job_may_exist;
    uint64_t task_at;
    int64_t clock_ms;   /* the latest time that any node's clock has shown */
    int64_t checked_ms; /* the cluster's time at the last search */
    int64_t last_request_ms;
    const struct member *searched;
    const char *file;
};

/* ---- writers ---- */

static void put_write(struct secrets *w, struct sim_client *c, uint32_t id)
{
    char text[NAME_SIZE], key[2 * NAME_SIZE], other[NAME_SIZE], padded[2000];
    snprintf(text, sizeof text, MARK "%u~", id);
    snprintf(key, sizeof key, "secret:%s", text);
    snprintf(other, sizeof other, "secret:of:%u", id);
    snprintf(padded, sizeof padded, "%s%*s", text, 1500, "x");
    sim_client_begin(c, "a secret's write");
    switch (w->secret[id].form) {
    case FORM_KEY: return SIM_PUT(c, "SET", key, text, "EX", "100000");
    case FORM_VALUE: return SIM_PUT(c, "SET", other, text);
    case FORM_EXPIRING: return SIM_PUT(c, "SET", key, text, "PX", "200");
    case FORM_DOCUMENT: return SIM_PUT(c, "HSET", key, "tag", text, "body", padded);
    case FORM_EXPIRING_FIELD:
        return SIM_PUT(c, "HSETEX", key, "EX", "100000", "FIELDS", "1", "f", "v");
    case FORM_MEMBER: return SIM_PUT(c, "ZADD", "secret:ranks", "0", padded);
    case FORM_TWO_GROUPS: return SIM_PUT(c, "MSET", other, text, "secret:shared", "x");
    case FORM_LONG: return SIM_PUT(c, "SETRANGE", other, "65000", padded);
    default: return SIM_PUT(c, "SET", other, text);
    }
}

/* A request with an unknown outcome may run much later, so only the first attempt may name the
 * secret in a way that is stored. */
static void put_deletion(struct secrets *w, struct sim_client *c, uint32_t id)
{
    char text[NAME_SIZE], key[2 * NAME_SIZE], other[NAME_SIZE], padded[2000];
    snprintf(text, sizeof text, MARK "%u~", id);
    snprintf(key, sizeof key, "secret:%s", text);
    snprintf(other, sizeof other, "secret:of:%u", id);
    snprintf(padded, sizeof padded, "%s%*s", text, 1500, "x");
    sim_client_begin(c, "a secret's deletion");
    switch (w->secret[id].form) {
    case FORM_VALUE: return SIM_PUT(c, "SET", other, "x", "PX", "500");
    case FORM_MEMBER: return SIM_PUT(c, "ZREM", "secret:ranks", padded);
    case FORM_TWO_GROUPS: return SIM_PUT(c, "DEL", other, "secret:shared");
    case FORM_LONG: return SIM_PUT(c, "DEL", other);
    case FORM_TOKEN: return SIM_PUT(c, "IDEMPOTENT", other, "GETDEL", other);
    default: return SIM_PUT(c, "DEL", key);
    }
}

static enum form draw_form(struct secrets *w)
{
    enum form form = (enum form)client_pool_draw(&w->pool, 0, FORM_TOKEN - 1);
    if (form == FORM_LONG && client_pool_draw(&w->pool, 0, 7)) form = FORM_KEY;
    /* A feed reports an expiry a moment after its time. */
    if (form == FORM_EXPIRING && (w->has_feed || !w->is_alone)) form = FORM_KEY;
    if (w->is_token_due) form = FORM_TOKEN;
    w->is_token_due = false;
    return form;
}

static bool next_write(struct secrets *w, struct sim_client *c)
{
    struct writer *x = &w->writer[c->id];
    if (w->quiet) return false;
    x->deletes = x->open_count > client_pool_draw(&w->pool, 0, OPEN_MAX - 1);
    if (x->deletes) {
        put_deletion(w, c, x->current = x->open[0]);
        return true;
    }
    ARRAY_RESERVE(w->secret, w->capacity, w->count + 1);
    w->secret[w->count] = (struct secret){draw_form(w)};
    put_write(w, c, x->current = w->count++);
    return true;
}

static void sample_clocks(struct secrets *w)
{
    for (uint32_t i = 0; i < w->pool.s->nodes; i++) {
        const struct node *n = w->pool.s->member[i].node;
        if (w->pool.s->member[i].state != MEMBER_UP) continue;
        int64_t ms = commit_clock_expiry_ms(&n->commit_clock, n->wall_ms, n->now);
        if (w->clock_ms < ms) w->clock_ms = ms;
    }
}

static void on_written(struct secrets *w, struct writer *x, bool is_done)
{
    struct secret *secret = &w->secret[x->current];
    if (!is_done) return;
    sample_clocks(w);
    if (x->deletes) {
        memmove(x->open, x->open + 1, --x->open_count * sizeof *x->open);
        secret->deleted_ms = w->clock_ms + CLOCK_ERROR_MS;
    } else if (secret->form == FORM_EXPIRING) {
        secret->deleted_ms = w->clock_ms + CLOCK_ERROR_MS + LIFETIME_MS;
    } else {
        x->open[x->open_count++] = x->current;
    }
}

/* ---- the operator ---- */

static bool next_task(struct secrets *w, struct sim_client *c)
{
    uint64_t now = world_now(w->pool.s->w), choice = client_pool_draw(&w->pool, 0, 7);
    if (w->quiet ? w->last_request_ms > 0 && !w->job_may_exist : now < w->task_at) return false;
    w->task = w->has_feed && !w->feed_exists                 ? TASK_FEED
              : w->has_index && !w->index_exists             ? TASK_INDEX
              : w->job_may_exist && (w->quiet || choice < 4) ? TASK_FORGET
              : w->has_jobs && !w->quiet && choice == 7      ? TASK_JOB
                                                             : TASK_ERASE;
    if (w->task >= TASK_JOB) w->task_at = now + client_pool_draw(&w->pool, 200, 3000) * MILLISECOND;
    w->job_may_exist |= w->task == TASK_JOB;
    w->is_token_due = w->has_token && choice == 6;
    sim_client_begin(c, "a request for an erasure");
    if (w->task == TASK_FEED)
        SIM_PUT(c, "FEED", "CREATE", "secrets", "MATCH", "secret:*");
    else if (w->task == TASK_INDEX)
        SIM_PUT(c, "FT.CREATE", "secrets", "PREFIX", "1", "secret:", "SCHEMA", "tag", "TAG",
                "CASESENSITIVE", "body", "TEXT");
    else if (w->task == TASK_JOB)
        SIM_PUT(c, "JOB", "SUBMIT", "secrets", "MAP", "GREP", MARK, "MATCH", "secret:*");
    else if (w->task == TASK_FORGET)
        SIM_PUT(c, "JOB", "FORGET", "secrets");
    else if (!w->quiet && choice == 2)
        SIM_PUT(c, "BGREWRITEAOF");
    else if (w->has_feed && (w->quiet || choice % 2))
        SIM_PUT(c, "SYNOD", "ERASE", "FEEDS");
    else
        SIM_PUT(c, "SYNOD", "ERASE");
    if (w->quiet && w->task == TASK_ERASE) w->task = TASK_NONE;
    return true;
}

static void on_task_done(struct secrets *w, struct bytes raw)
{
    struct parsed_reply reply = reply_parse(raw);
    bool has_failed = reply_is_error(raw);
    w->feed_exists |=
        w->task == TASK_FEED && (!has_failed || memmem(raw.data, raw.size, "exists", 6));
    w->index_exists |=
        w->task == TASK_INDEX && (!has_failed || memmem(raw.data, raw.size, "exists", 6));
    if (w->task == TASK_FORGET && (!has_failed || bytes_starts_with(raw, "-NOJOB")))
        w->job_may_exist = false;
    if (w->task == TASK_NONE && !has_failed) w->last_request_ms = reply.number;
}

static bool next_request(void *ctx, struct sim_client *c)
{
    return c->id ? next_write(ctx, c) : next_task(ctx, c);
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct secrets *w = ctx;
    if (c->id)
        on_written(w, &w->writer[c->id], how == SEEN_DONE && !reply_is_error(raw));
    else if (how == SEEN_DONE)
        on_task_done(w, raw);
}

/* The operator repeats requests whose outcome is unknown, and a long value may exceed the limits
 * of a run with short WAL segments. */
static bool accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    const struct secrets *w = ctx;
    (void)text;
    return !c->id || w->secret[w->writer[c->id].current].form == FORM_LONG;
}

static const struct client_ops ops = {"erasure client", 'Z', next_request, on_result,
                                      accepts_error};

/* ---- the search ---- */

static void search_bytes(void *ctx, struct bytes in)
{
    struct secrets *w = ctx;
    const uint8_t *end = in.data + in.size;
    for (const uint8_t *at = in.data;
         in.size && (at = memmem(at, (size_t)(end - at), MARK, strlen(MARK)));) {
        uint32_t id = 0;
        for (at += strlen(MARK); at < end && *at >= '0' && *at <= '9' && id < w->count; at++)
            id = 10 * id + (uint32_t)(*at - '0');
        if (at == end || *at != '~' || id >= w->count) continue;
        const struct secret *secret = &w->secret[id];
        if (secret->deleted_ms && secret->deleted_ms < w->checked_ms)
            return sim_fail(w->pool.s, SIM_ERASED,
                            "%s of node %u has secret %u of form %d, which was deleted %lld ms "
                            "before the time of the last erasure",
                            w->file, w->searched->id, id, secret->form,
                            (long long)(w->checked_ms - secret->deleted_ms));
    }
}

static void search_file(void *ctx, const char *name, struct bytes contents)
{
    struct secrets *w = ctx;
    SCOPED_BUF plain = {0};
    w->file = name;
    search_bytes(w, contents);
    wal_contents_decrypt(w->searched->config.keyring, contents, &plain);
    search_bytes(w, buf_bytes(&plain));
}

/* A disk that was rolled back or damaged no longer belongs to its member. */
static void search_members(struct secrets *w, const struct node *map)
{
    struct sim *s = w->pool.s;
    for (const struct member *m = s->member; m < s->member + s->nodes && !s->stop; m++) {
        if (!m->id || m->damaged || !node_is_member(map, m->id) ||
            node_row(map, m->id)->state == RING_NODE_JOINING)
            continue;
        w->searched = m;
        world_each_file(s->w, m->host, search_file, w);
        w->file = "the storage engine";
        engine_mem_each_stored(m->disk, search_bytes, w);
    }
    SIM_COUNT(s, erasures);
    if (!s->faults_ended) SIM_COUNT(s, erasures_during_faults);
    for (uint32_t i = 0; i < w->count; i++)
        s->result->cover.secrets_erased +=
            w->secret[i].deleted_ms && w->secret[i].deleted_ms < w->checked_ms;
}

static void poll(void *ctx)
{
    struct secrets *w = ctx;
    struct sim *s = w->pool.s;
    const struct node *map = members_newest_map(s);
    sample_clocks(w);
    world_after(s->w, POLL_NS, poll, w);
    if (!map || map->ring.erasure.erased_ms <= w->checked_ms) return;
    w->checked_ms = map->ring.erasure.erased_ms;
    world_log(s->w, s->clients_host, "erased before %lld", (long long)w->checked_ms);
    search_members(w, map);
}

/* ---- the workload ---- */

struct secrets *secrets_new(struct sim *s)
{
    struct secrets *w = mem_zalloc(sizeof *w);
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x736563726574));
    w->is_alone = s->options.mode == SIM_ERASURE;
    w->has_feed = w->is_alone && !prng_below(&random, 3);
    w->has_index = w->is_alone && !prng_below(&random, 2) && command_named("ft.create");
    w->has_jobs = w->is_alone && !prng_below(&random, 3);
    w->has_token = w->is_alone && !prng_below(&random, 4);
    if (w->has_token) sim_shorten_token_replies(s);
    if (w->is_alone && !prng_below(&random, 4))
        sim_add_setting(s, "deleted-data-max-age-seconds", "4");
    w->pool = (struct client_pool){.ops = &ops, .ctx = w, .random = random, .count = CLIENTS};
    client_pool_start(&w->pool, s);
    w->pool.think_ns += 20 * MILLISECOND;
    world_after(s->w, POLL_NS, poll, w);
    return w;
}

void secrets_free(struct secrets *w)
{
    if (!w) return;
    client_pool_deinit(&w->pool);
    mem_free(w->secret);
    mem_free(w);
}

void secrets_stop_requests(struct secrets *w)
{
    if (w) w->quiet = true;
}

static bool lacks_a_member(const struct sim *s, const struct node *map)
{
    NODE_FOR_EACH (map, id) {
        const struct member *m = s->member;
        while (m < s->member + s->nodes && (m->id != id || m->state != MEMBER_UP)) m++;
        if (node_is_member(map, id) && m == s->member + s->nodes) return true;
    }
    return false;
}

/* The tokens, feeds and snapshots of other workloads hold the time back. */
bool secrets_are_erased(struct sim *s, char *missing, size_t size)
{
    const struct secrets *w = s->secrets;
    const struct node *map = members_newest_map(s);
    if (!w || (map && lacks_a_member(s, map))) return true;
    snprintf(missing, size, "the last erasure was not requested");
    if (!map || w->last_request_ms <= 0) return false;
    const struct ring_erasure *e = &map->ring.erasure;
    snprintf(missing, size, "the erasure is in phase %d, and %lld ms short of the request",
             (int)e->phase, (long long)(e->requested_ms - e->erased_ms));
    if (!w->is_alone) return e->phase == ERASURE_IDLE;
    return e->erased_ms >= e->requested_ms && e->erased_ms <= w->checked_ms;
}
