#include "sim/workloads/jobs_internal.h"
#include "base/array.h"
#include "node/core/core.h"
#include "features/jobs/node/jobs.h"
#include "sim/checkers/commit_log.h"
#include "sim/faults/wrong_clocks.h"

#include <inttypes.h>
#include <stdlib.h>

#define READS_MAX 40

static const char *const request_names[] = {
    [REQ_CREATE] = "SNAPSHOT CREATE",
    [REQ_SPLITS] = "SNAPSHOT SPLITS",
    [REQ_SCAN] = "SNAPSHOT SCAN",
    [REQ_STALE] = "a write under a job's prefix",
    [REQ_SUBMIT] = "a job",
    [REQ_WAIT] = "JOB WAIT",
    [REQ_CANCEL] = "JOB CANCEL",
    [REQ_RESULT] = "a job's result",
    [REQ_RESULT_AGAIN] = "a second JOB RESULT",
    [REQ_PAGE] = "a page of a job's result",
    [REQ_KEYS] = "a read of a job's output keys",
    [REQ_FORGET] = "JOB FORGET",
    [REQ_DROP] = "SNAPSHOT DROP",
    [REQ_DUPLICATE_SUBMIT] = "a duplicate JOB SUBMIT",
    [REQ_LIST] = "JOB LIST",
    [REQ_END_CANCEL] = "the final JOB CANCEL",
    [REQ_HISTORY] = "JOB HISTORY",
    [REQ_END_FORGET] = "the final JOB FORGET",
    [REQ_TIME] = "TIME",
    [REQ_SNAPSHOTS] = "SNAPSHOT LIST",
    [REQ_PUBLISHED] = "a listing of all output keys",
};

void job_workload_fail(struct job_workload *k, const char *name, const char *problem)
{
    sim_fail(k->pool.s, SIM_ATOMICITY, "job %s: %s", name, problem);
}

uint32_t job_workload_into_keys_max(const struct sim *s)
{
    static const uint32_t limit[] = {2, 8, 1000};
    return limit[hash_mix(s->options.seed ^ 0x696e746f) % 3];
}

void job_workload_lower_limits(const struct sim *s, struct node *n)
{
    jobs_state_of(n)->into_keys_max = job_workload_into_keys_max(s);
    if (s->options.seed % 2) jobs_state_of(n)->stage_bytes_max = 100;
}

bool job_workload_may_lose(const struct job_workload *k, const struct tracked_job *e)
{
    const struct sim *s = k->pool.s;
    return s->secrets && !wrong_clocks_are_outvoted(s->wrong_clocks) &&
           map_get(&s->commit_log->ended_jobs, strtoull(e->id, NULL, 16));
}

bool job_error_is_removal(struct bytes text)
{
    return bytes_starts_with(text, "NOJOB") ||
           bytes_starts_with(text, "ERR the job's result is no longer stored");
}

/* ---- expected output keys ---- */

void job_workload_record_output(struct job_workload *k, struct tracked_job *e)
{
    struct job_output_keys *b = NULL;
    if (!e->into) return;
    for (uint32_t i = 0; i < k->outputs && !b; i++)
        if (strcmp(k->output[i].prefix, e->prefix) == 0) b = &k->output[i];
    if (!b) {
        ARRAY_RESERVE(k->output, k->outputs_capacity, k->outputs + 1);
        b = &k->output[k->outputs++];
        *b = (struct job_output_keys){0};
        memcpy(b->prefix, e->prefix, sizeof b->prefix);
    }
    b->must_exist = e->state == TRACKED_DONE;
    b->may_exist = b->must_exist || e->state == TRACKED_RUNNING || e->submit_unresolved;
    b->stale_may_exist =
        e->stale == STALE_UNKNOWN || (e->stale == STALE_WRITTEN && !(e->replace && b->must_exist));
    if (!e->known || b->known) return;
    b->known = true;
    for (uint32_t i = 0; i < e->expected.count; i++)
        (void)jobs_rows_add(&b->rows, bytes_str(e->expected.row[i].key),
                            bytes_str(e->expected.row[i].value));
}

/* ---- rounds ---- */

static void tracked_job_reset(struct tracked_job *e)
{
    struct bank_snapshot_check *bank = e->bank;
    jobs_rows_deinit(&e->expected);
    buf_deinit(&e->result);
    buf_deinit(&e->cursor);
    jobs_rows_deinit(&e->rows);
    *e = (struct tracked_job){.bank = bank};
}

static void draw_plan(struct job_workload *k, uint8_t db, struct tracked_job *e)
{
    static const enum jobs_kind own[] = {JOBS_BANK, JOBS_BANK, JOBS_SUM, JOBS_TASKS, JOBS_WORDS};
    struct jobs_plan *p = &e->plan;
    p->kind = e->uses_client_snapshot ? (enum jobs_kind)job_workload_draw(k, 0, JOBS_KINDS - 2)
                                      : own[job_workload_draw(k, 0, COUNT_OF(own) - 1)];
    if (db) p->kind = job_workload_draw(k, 0, 2) ? JOBS_TABLES : JOBS_PATH;
    p->db = db;
    p->tasks = (uint32_t)job_workload_draw(k, 1, 7);
    p->failing_letter = "acrhlx"[job_workload_draw(k, 0, 5)];
    bool lua = e->uses_client_snapshot ? p->kind >= JOBS_WORDS : p->kind == JOBS_TASKS;
    e->into = lua && !db && job_workload_draw(k, 0, 2);
    if (e->into) {
        e->type = (enum job_into)job_workload_draw(
            k, JOB_INTO_STRING, e->uses_client_snapshot ? JOB_INTO_HASH : JOB_INTO_JSON);
        if (e->type == JOB_INTO_HASH) p->kind = JOBS_TABLES;
        p->repeats_key = p->kind == JOBS_TASKS && p->tasks % 3 == 1;
        e->replace = job_workload_draw(k, 0, 2);
        e->stale = job_workload_draw(k, 0, 3) ? STALE_PLANNED : STALE_NONE;
    }
    e->cancel_after = job_workload_draw(k, 0, 4) ? 0 : (uint32_t)job_workload_draw(k, 1, 8);
}

/* Plans the job that follows the fault phase. It must succeed, because nothing interferes with
 * it. */
static void draw_last(struct tracked_job *e)
{
    e->after_faults = true;
    e->plan.kind = JOBS_BANK;
    e->plan.tasks = 5;
}

static void round_begin(struct job_workload *k, struct job_client *w)
{
    bool given = !k->quiet && job_workload_draw(k, 0, 1);
    w->jobs = k->quiet ? 1 : (uint32_t)job_workload_draw(k, 1, ROUND_JOBS_MAX);
    w->at = w->splits = w->split_at = w->tries = 0;
    w->drops_early = given && job_workload_draw(k, 0, 7) == 0;
    /* The general workload's database has keys of every type. */
    w->db = given && !job_workload_draw(k, 0, 2) ? SIM_GENERAL_DB : 0;
    w->dropped = w->read = false;
    buf_clear(&w->records.blobs);
    for (uint32_t i = 0; i < w->jobs; i++) {
        struct tracked_job *e = &w->job[i];
        tracked_job_reset(e);
        e->uses_client_snapshot = given;
        if (k->quiet)
            draw_last(e);
        else
            draw_plan(k, w->db, e);
        snprintf(e->name, sizeof e->name, "job%u", ++k->serial);
        snprintf(e->prefix, sizeof e->prefix, "into:%u:", k->serial);
    }
    w->next = given ? REQ_CREATE : REQ_SUBMIT;
}

/* ---- requests ---- */

static void put_submit(struct job_workload *k, struct sim_client *c, const struct job_client *of,
                       struct tracked_job *e)
{
    static const char *const type_names[JOB_INTO_TYPES] = {NULL, "STRING", "JSON", "HASH"};
    const char *word[JOBS_ARGS_MAX];
    uint32_t count = jobs_plan_args(&e->plan, word);
    bool given = e->uses_client_snapshot && e->plan.kind != JOBS_TASKS;
    if (!e->sent) bank_snapshot_sent(k->pool.s->bank, e->bank);
    e->sent = true;
    sim_client_put_head(c, 3 + count + 4 * e->into + e->replace + 2 * given);
    sim_client_put_arg(c, "JOB");
    sim_client_put_arg(c, "SUBMIT");
    sim_client_put_arg(c, e->name);
    for (uint32_t i = 0; i < count; i++) sim_client_put_arg(c, word[i]);
    if (e->into) {
        sim_client_put_arg(c, "INTO");
        sim_client_put_arg(c, e->prefix);
        sim_client_put_arg(c, "AS");
        sim_client_put_arg(c, type_names[e->type]);
        if (e->replace) sim_client_put_arg(c, "REPLACE");
    }
    if (given) {
        sim_client_put_arg(c, "SNAPSHOT");
        sim_client_put_arg(c, of->id);
    }
    sim_client_put_end(c);
}

static void put_snapshot(struct job_client *w, struct sim_client *c)
{
    static const char *const word[] = {
        [REQ_CREATE] = "CREATE", [REQ_SPLITS] = "SPLITS", [REQ_SCAN] = "SCAN", [REQ_DROP] = "DROP"};
    char db[4];
    snprintf(db, sizeof db, "%u", w->db);
    if (w->db && w->next == REQ_SCAN) sim_client_put(c, "SELECT", db, NULL);
    sim_client_put_head(c, w->next == REQ_SCAN ? 8 : w->next == REQ_DROP ? 3 : 4);
    sim_client_put_arg(c, "SNAPSHOT");
    sim_client_put_arg(c, word[w->next]);
    sim_client_put_arg(c, w->next == REQ_CREATE ? "TTL" : w->id);
    if (w->next == REQ_CREATE) sim_client_put_arg(c, "90");
    if (w->next == REQ_SPLITS) sim_client_put_arg(c, "9");
    if (w->next == REQ_SCAN) {
        sim_client_put_arg(c, sim_client_aim(c, &w->split[w->split_at]));
        sim_client_put_arg(c, w->cursor);
        sim_client_put_arg(c, "COUNT");
        sim_client_put_arg(c, "50");
        sim_client_put_arg(c, "WITHVALUES");
    }
    sim_client_put_end(c);
}

static void put_stale(struct sim_client *c, const struct tracked_job *e)
{
    char key[sizeof e->prefix + sizeof STALE_KEY];
    snprintf(key, sizeof key, "%s" STALE_KEY, e->prefix);
    if (e->type == JOB_INTO_STRING) SIM_PUT(c, "SET", key, "1");
    if (e->type == JOB_INTO_JSON) SIM_PUT(c, "JSON.SET", key, "$", "1");
    if (e->type == JOB_INTO_HASH) SIM_PUT(c, "HSET", key, "size", "1");
}

/* Atomically reads the expected output keys, and then the stale key. The reply is an array with the
 * text of each key, or for hashes with its field `size`. */
static void put_keys(struct sim_client *c, const struct tracked_job *e)
{
    char key[sizeof e->prefix + JOBS_TEXT_MAX];
    bool hashes = e->type == JOB_INTO_HASH, documents = e->type == JOB_INTO_JSON;
    if (hashes) {
        SIM_PUT(c, "MULTI");
    } else {
        sim_client_put_head(c, 2 + e->expected.count + documents);
        sim_client_put_arg(c, documents ? "JSON.MGET" : "MGET");
    }
    for (uint32_t i = 0; i <= e->expected.count; i++) {
        snprintf(key, sizeof key, "%s%s", e->prefix,
                 i < e->expected.count ? e->expected.row[i].key : STALE_KEY);
        hashes ? SIM_PUT(c, "HGET", key, "size") : sim_client_put_arg(c, key);
    }
    if (documents) sim_client_put_arg(c, ".");
    hashes ? SIM_PUT(c, "EXEC") : sim_client_put_end(c);
}

static void put_job(struct job_workload *k, struct sim_client *c, enum job_request_kind kind,
                    const char *name)
{
    static const char *const word[] = {[REQ_WAIT] = "WAIT",
                                       [REQ_CANCEL] = "CANCEL",
                                       [REQ_RESULT] = "RESULT",
                                       [REQ_RESULT_AGAIN] = "RESULT",
                                       [REQ_FORGET] = "FORGET"};
    char ms[12];
    snprintf(ms, sizeof ms, "%u", (unsigned)job_workload_draw(k, 20, 150));
    sim_client_put_head(c, kind == REQ_WAIT ? 4 : 3);
    sim_client_put_arg(c, "JOB");
    sim_client_put_arg(c, word[kind]);
    sim_client_put_arg(c, name);
    if (kind == REQ_WAIT) sim_client_put_arg(c, ms);
    sim_client_put_end(c);
}

static void put_page(struct job_workload *k, struct sim_client *c, const struct tracked_job *e)
{
    char count[12];
    snprintf(count, sizeof count, "%u", (unsigned)job_workload_draw(k, 1, 2 + e->rows.count / 2));
    const char *word[] = {"JOB",   "RESULT", e->name, "CURSOR", (const char *)e->cursor.data,
                          "COUNT", count};
    sim_client_put_head(c, 7);
    for (int i = 0; i < 7; i++) sim_client_put_arg(c, word[i]);
    sim_client_put_end(c);
}

static void put_round_request(struct job_workload *k, struct job_client *w, struct sim_client *c)
{
    struct tracked_job *e = &w->job[w->at];
    if (w->next == REQ_SUBMIT && e->stale == STALE_PLANNED) w->next = REQ_STALE;
    sim_client_begin(c, request_names[w->next]);
    switch (w->next) {
    case REQ_CREATE:
    case REQ_SPLITS:
    case REQ_SCAN:
    case REQ_DROP: put_snapshot(w, c); break;
    case REQ_STALE: put_stale(c, e); break;
    case REQ_SUBMIT: put_submit(k, c, w, e); break;
    case REQ_DUPLICATE_SUBMIT: put_submit(k, c, &k->client[!c->id], w->duplicate); break;
    case REQ_PAGE: put_page(k, c, e); break;
    case REQ_KEYS: put_keys(c, e); break;
    default:
        if (w->next == REQ_CANCEL) e->cancelled = true;
        put_job(k, c, w->next, e->name);
    }
}

/* Sometimes picks a running job of the other client to submit a second time. The other client does
 * not forget that job until the duplicate request has ended. */
static struct tracked_job *pick_job_to_duplicate(struct job_workload *k,
                                                 const struct job_client *other)
{
    bool has = other->next == REQ_SUBMIT || other->next == REQ_WAIT || other->next == REQ_CANCEL;
    struct tracked_job *e = has ? (struct tracked_job *)&other->job[other->at] : NULL;
    return e && e->sent && e->state == TRACKED_RUNNING && job_workload_draw(k, 0, 3) == 0 ? e
                                                                                          : NULL;
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct job_workload *k = ctx;
    struct job_client *w = &k->client[c->id];
    if (k->cleaning) {
        if (c->id == 0 && !k->cleaned) job_cleanup_next_request(k, c);
        return c->request_name != NULL;
    }
    if (w->next == REQ_NOTHING) {
        w->duplicate = k->quiet ? NULL : pick_job_to_duplicate(k, &k->client[!c->id]);
        if (w->duplicate) {
            w->next = REQ_DUPLICATE_SUBMIT;
            w->duplicate->duplicate_submits++;
        } else if (!k->quiet || w->progress_required) {
            round_begin(k, w);
        } else {
            return false;
        }
    }
    if (w->next == REQ_FORGET && w->job[w->at].duplicate_submits) return false;
    put_round_request(k, w, c);
    return true;
}

/* ---- replies ---- */

/* Handles a rejected request or an unknown outcome. Most requests are retried on a new connection.
 * A snapshot that stays unreadable is skipped. */
static void on_failure(struct job_workload *k, struct job_client *w, struct sim_client *c,
                       enum request_outcome how)
{
    struct tracked_job *e = &w->job[w->at];
    c->switch_node = true;
    switch (w->next) {
    case REQ_CREATE: w->next = k->quiet ? REQ_NOTHING : REQ_CREATE; break;
    case REQ_SPLITS:
    case REQ_SCAN:
        if (++w->tries < READS_MAX) break;
        SIM_COUNT(k->pool.s, jobs_unread);
        job_client_scan_ended(w, false);
        break;
    case REQ_STALE:
        e->stale = how == SEEN_UNKNOWN ? STALE_UNKNOWN : STALE_NONE;
        w->next = REQ_SUBMIT;
        break;
    case REQ_SUBMIT:
        e->submit_unresolved |= how == SEEN_UNKNOWN;
        k->any_submit_unresolved |= how == SEEN_UNKNOWN;
        break;
    case REQ_DUPLICATE_SUBMIT:
        job_client_duplicate_ended(w, how);
        k->any_submit_unresolved |= how == SEEN_UNKNOWN;
        break;
    case REQ_DROP: job_client_snapshot_dropped(w); break;
    default: break;
    }
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct job_workload *k = ctx;
    if (k->cleaning && how == SEEN_DONE)
        job_cleanup_on_reply(k, c, raw);
    else if (k->cleaning)
        c->switch_node = true;
    else if (how == SEEN_DONE)
        job_client_on_reply(k, &k->client[c->id], c, raw);
    else
        on_failure(k, &k->client[c->id], c, how);
}

/* Returns true for errors that are valid results of the current request. */
static bool accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    struct job_workload *k = ctx;
    const struct job_client *w = &k->client[c->id];
    enum job_request_kind kind = w->next;
    struct {
        enum job_request_kind of;
        const char *text;
    } may[] = {
        {REQ_CANCEL, "ERR the job has ended"},
        {REQ_RESULT, "JOBFAILED"},
        {REQ_FORGET, "NOJOB"},
        {REQ_END_CANCEL, "ERR the job has ended"},
        {REQ_END_CANCEL, "NOJOB"},
        {REQ_END_FORGET, "NOJOB"},
        {REQ_END_FORGET, "JOBRUNS"},
    };
    if (kind == REQ_FORGET && w->job[w->at].submit_unresolved && bytes_starts_with(text, "JOBRUNS"))
        return true; /* A delayed SUBMIT recreated the job after it was forgotten. */
    if (job_error_is_removal(text) && w->at < w->jobs && job_workload_may_lose(k, &w->job[w->at]))
        return true;
    for (size_t i = 0; i < COUNT_OF(may); i++)
        if (may[i].of == kind && bytes_starts_with(text, may[i].text)) return true;
    return false;
}

/* ---- setup and progress ---- */

static const struct client_ops ops_table = {"job client", 'J', next_request, on_result,
                                            accepts_error};

struct job_workload *job_workload_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6a6f6273));
    struct job_workload *k = mem_zalloc(sizeof *k);
    k->pool = (struct client_pool){.ops = &ops_table, .ctx = k, .random = random};
    k->pool.count = JOB_CLIENTS;
    for (uint32_t i = 0; i < JOB_CLIENTS; i++)
        for (uint32_t j = 0; j < ROUND_JOBS_MAX; j++)
            k->client[i].job[j].bank = bank_snapshot_new();
    client_pool_start(&k->pool, s);
    SIM_COUNT(s, job_runs);
    return k;
}

void job_workload_free(struct job_workload *k)
{
    if (!k) return;
    client_pool_deinit(&k->pool);
    for (uint32_t i = 0; i < JOB_CLIENTS; i++) {
        for (uint32_t j = 0; j < ROUND_JOBS_MAX; j++) {
            tracked_job_reset(&k->client[i].job[j]);
            bank_snapshot_free(k->client[i].job[j].bank);
        }
        buf_deinit(&k->client[i].records.blobs);
    }
    for (uint32_t i = 0; i < k->outputs; i++) jobs_rows_deinit(&k->output[i].rows);
    mem_free(k->output);
    mem_free(k);
}

void job_workload_require_progress(struct job_workload *k)
{
    if (!k) return;
    k->quiet = true;
    for (uint32_t i = 0; i < JOB_CLIENTS; i++) k->client[i].progress_required = true;
    client_pool_extend_timeout(&k->pool);
}

bool job_workload_made_progress(const struct job_workload *k, char *missing, size_t size)
{
    for (uint32_t i = 0; k && i < JOB_CLIENTS; i++) {
        const struct job_client *w = &k->client[i];
        if (w->next == REQ_NOTHING && !w->progress_required) continue;
        snprintf(missing, size, "job client %u is stuck at %s, job %s: %s", i,
                 request_names[w->next] ? request_names[w->next] : "nothing", w->job[w->at].name,
                 k->pool.client[i].last_error);
        return false;
    }
    return true;
}
