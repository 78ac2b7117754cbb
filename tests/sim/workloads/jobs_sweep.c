/* The final cleanup of the job workload. It cancels the running jobs and forgets all jobs.
 * Afterwards nothing may remain except the output keys of jobs that succeeded. */
#include "sim/workloads/jobs_internal.h"
#include "sim/workloads/general.h"
#include "features/jobs/node/jobs.h"

#define TTL_JOBS (600 * 1000) /* in ms; a snapshot with a longer TTL was created by a job */

void job_workload_start_cleanup(struct job_workload *k)
{
    if (!k) return;
    k->cleaning = true;
    k->client[0].next = REQ_LIST;
}

static void put_args(struct sim_client *c, const char *a, const char *b, const char *name)
{
    sim_client_put_head(c, 2 + (name != NULL));
    sim_client_put_arg(c, a), sim_client_put_arg(c, b);
    if (name) sim_client_put_arg(c, name);
    sim_client_put_end(c);
}

void job_cleanup_next_request(struct job_workload *k, struct sim_client *c)
{
    sim_client_begin(c, "the final job cleanup");
    switch (k->client[0].next) {
    case REQ_LIST: put_args(c, "JOB", "LIST", NULL); break;
    case REQ_END_CANCEL: put_args(c, "JOB", "CANCEL", k->name); break;
    case REQ_HISTORY: put_args(c, "JOB", "HISTORY", NULL); break;
    case REQ_END_FORGET: put_args(c, "JOB", "FORGET", k->name); break;
    case REQ_TIME: sim_client_put(c, "TIME", NULL, NULL); break;
    case REQ_SNAPSHOTS: put_args(c, "SNAPSHOT", "LIST", NULL); break;
    default: put_args(c, "KEYS", "into:*", NULL);
    }
}

/* ---- parsing lists of maps ---- */

/* Returns the value of field `name` in a map reply with `pairs` fields, or an error view if it is
 * missing. */
static struct parsed_reply value_of(struct bytes map, uint32_t pairs, const char *name)
{
    struct bytes item[40];
    ASSERT(2 * pairs <= 40);
    if (reply_items(map, item, 2 * pairs))
        for (uint32_t i = 0; i < pairs; i++)
            if (bytes_equal(reply_parse(item[2 * i]).bytes, bytes_str(name)))
                return reply_parse(item[2 * i + 1]);
    return (struct parsed_reply){.type = REPLY_TYPE_ERROR};
}

/* Returns the items of an array reply and stores their number in *count. The caller frees the
 * result. Returns NULL if the reply is not an array. */
static struct bytes *items_of(struct bytes raw, uint32_t *count)
{
    struct parsed_reply v = reply_parse(raw);
    if (v.type != REPLY_TYPE_ARRAY) return NULL;
    struct bytes *item = mem_alloc((size_t)(v.number + 1) * sizeof *item);
    (void)reply_items(raw, item, (uint32_t)v.number);
    *count = (uint32_t)v.number;
    return item;
}

/* Processes a list of jobs. If it is not empty, remembers the first job's name and continues with
 * `then`. Otherwise continues with `otherwise`. */
static bool take_jobs(struct job_workload *k, struct bytes raw, enum job_request_kind then,
                      enum job_request_kind otherwise)
{
    uint32_t count;
    struct bytes *item = items_of(raw, &count);
    if (!item) return false;
    if (count) {
        struct bytes name = value_of(item[0], 11, "name").bytes;
        snprintf(k->name, sizeof k->name, "%.*s", (int)name.size, (const char *)name.data);
    }
    k->client[0].next = count ? then : otherwise;
    mem_free(item);
    return true;
}

static bool take_time(struct job_workload *k, const struct sim_client *c, struct bytes raw)
{
    struct bytes part[2];
    int64_t s;
    if (!reply_items(raw, part, 2) || !bytes_to_i64(reply_parse(part[0]).bytes, &s)) return false;
    k->wall_ms = s * 1000;
    k->wall_node = c->node;
    k->client[0].next = REQ_SNAPSHOTS;
    return true;
}

/* Counts the snapshots that jobs have left behind. A node reports the remaining TTL by its own wall
 * clock, which may be far off, so TIME must come from the same node. */
static bool take_snapshots(struct job_workload *k, const struct sim_client *c, struct bytes raw)
{
    uint32_t count;
    struct bytes *item = items_of(raw, &count);
    if (!item) return false;
    k->leaks = 0;
    for (uint32_t i = 0; i < count; i++) {
        /* 0 if it has expired by that clock */
        int64_t left = value_of(item[i], 9, "ttl-ms").number;
        k->leaks +=
            left && k->wall_ms + left - value_of(item[i], 9, "created-ms").number > TTL_JOBS;
    }
    mem_free(item);
    k->client[0].next = c->node == k->wall_node && !k->leaks ? REQ_PUBLISHED : REQ_TIME;
    return true;
}

/* ---- output keys ---- */

static struct job_output_keys *output_of(struct job_workload *k, struct bytes key)
{
    for (uint32_t i = 0; i < k->outputs; i++) {
        size_t size = strlen(k->output[i].prefix);
        if (key.size > size && memcmp(key.data, k->output[i].prefix, size) == 0)
            return &k->output[i];
    }
    return NULL;
}

static void check_key(struct job_workload *k, struct bytes key)
{
    char why[200];
    struct job_output_keys *b = output_of(k, key);
    size_t prefix = b ? strlen(b->prefix) : 0;
    struct bytes rest = bytes_of(key.data + prefix, key.size - prefix);
    if (b && b->stale_may_exist && bytes_equal(rest, BYTES(STALE_KEY))) return;
    if (b) b->found++;
    if (b && b->may_exist && (!b->known || jobs_rows_find(&b->rows, rest))) return;
    snprintf(why, sizeof why, "the key %.*s exists, but no successful job produced it",
             (int)key.size, (const char *)key.data);
    job_workload_fail(k, b ? b->prefix : "none", why);
}

static bool is_named_again(const struct bytes *item, uint32_t i)
{
    for (uint32_t j = 0; j < i; j++)
        if (bytes_equal(item[j], item[i])) return true;
    return false;
}

static bool take_published(struct job_workload *k, struct bytes raw)
{
    char why[200];
    uint32_t count;
    struct bytes *item = items_of(raw, &count);
    if (!item) return false;
    for (uint32_t i = 0; i < k->outputs; i++) k->output[i].found = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (is_named_again(item, i)) job_workload_fail(k, "none", "KEYS returned a key twice");
        check_key(k, reply_parse(item[i]).bytes);
    }
    for (uint32_t i = 0; i < k->outputs; i++) {
        const struct job_output_keys *b = &k->output[i];
        bool all = b->found == b->rows.count;
        bool must_exist = b->must_exist && !general_flushes_all(k->pool.s->general);
        if (!b->known || all || (!must_exist && !b->found)) continue;
        snprintf(why, sizeof why, "only %u of %u output keys exist", b->found, b->rows.count);
        job_workload_fail(k, b->prefix, why);
    }
    mem_free(item);
    k->client[0].next = REQ_NO_MORE;
    k->cleaned = true;
    return true;
}

void job_cleanup_on_reply(struct job_workload *k, struct sim_client *c, struct bytes raw)
{
    bool good = true;
    switch (k->client[0].next) {
    case REQ_LIST: good = take_jobs(k, raw, REQ_END_CANCEL, REQ_HISTORY); break;
    case REQ_END_CANCEL: k->client[0].next = REQ_LIST; break;
    case REQ_HISTORY: good = take_jobs(k, raw, REQ_END_FORGET, REQ_TIME); break;
    case REQ_END_FORGET: k->client[0].next = REQ_HISTORY; break;
    case REQ_TIME: good = take_time(k, c, raw); break;
    case REQ_SNAPSHOTS: good = take_snapshots(k, c, raw); break;
    default: good = take_published(k, raw);
    }
    if (!good) sim_client_fail_protocol(c, raw);
}

/* ---- leftovers on nodes ---- */

bool job_workload_is_clean(struct job_workload *k, char *missing, size_t size)
{
    struct node_jobs left;
    if (!k) return true;
    if (!k->cleaned && k->leaks) {
        snprintf(missing, size, "%u snapshots created by jobs still exist", k->leaks);
        return false;
    }
    if (!k->cleaned) {
        snprintf(missing, size,
                 "the job cleanup has not finished: client 0 is at request kind %d, job %s: %s",
                 (int)k->client[0].next, k->name, k->pool.client[0].last_error);
        return false;
    }
    for (uint32_t i = 0; i < k->pool.s->nodes; i++) {
        const struct member *m = &k->pool.s->member[i];
        if (m->state != MEMBER_UP || m->damaged) continue;
        node_jobs(m->node, &left);
        if (!left.rows && !left.attempts && !left.bytes) continue;
        snprintf(missing, size,
                 "node %u still has %u job rows, %u task attempts and %u bytes of job output",
                 i + 1, left.rows, left.attempts, (unsigned)left.bytes);
        /* A delayed SUBMIT may have arrived after the cleanup, so repeat the
         * cleanup. */
        if (k->any_submit_unresolved) {
            k->cleaned = false;
            k->client[0].next = REQ_LIST;
        }
        return false;
    }
    return true;
}
