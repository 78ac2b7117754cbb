#include "sim/workloads/queue.h"

#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define QUEUES_MAX 3
#define AHEAD_MAX  50 /* jobs that surely wait; then one a second is given */
#define GIVER      0  /* caller */

enum job { JOB_GIVEN = 1, JOB_TAKEN = 2 };

struct queues {
    struct callers callers;
    char key[QUEUES_MAX][CALLER_KEY_MAX];
    uint32_t keys;
    struct buf job; /* enum job of each */
    uint64_t given_at;
    uint32_t taken;
    uint32_t doubts; /* takers that got no answer */
    bool wants[CALLERS_MAX];
    bool gives; /* the last job is not surely given yet */
    bool quiet, empty;
    bool sure[CALLERS_MAX]; /* nothing was given any more when it asked, and it asked for all */
};

static uint64_t draw(struct queues *q, uint64_t min, uint64_t max)
{
    return callers_draw(&q->callers, min, max);
}

/* ---- requests ---- */

static bool give(struct queues *q, struct caller *c)
{
    char token[40], number[24];
    if (!q->gives) {
        uint64_t now = world_now(q->callers.s->w);
        bool ahead = q->job.size > q->taken + q->doubts + AHEAD_MAX;
        if (q->quiet || (ahead && now < q->given_at + SECOND))
            return false; /* takers may wait at the empty queue */
        q->given_at = now;
        buf_u8(&q->job, 0);
        q->gives = true;
    }
    snprintf(number, sizeof number, "%zu", q->job.size - 1);
    snprintf(token, sizeof token, "give:%s", number);
    caller_begin(c, "to give a job");
    caller_put_head(c, 5);
    caller_put_word(c, "IDEMPOTENT"), caller_put_word(c, token), caller_put_word(c, "LPUSH");
    caller_put_word(c, q->key[(q->job.size - 1) % q->keys]), caller_put_word(c, number);
    caller_put_end(c);
    return true;
}

static bool take(struct queues *q, struct caller *c)
{
    static const char *const seconds[] = {"0.01", "0.2", "1", "0"};
    uint32_t keys = q->quiet ? q->keys : (uint32_t)draw(q, 1, q->keys);
    const char *timeout = seconds[q->quiet ? 0 : draw(q, 0, 3)];
    bool many = draw(q, 0, 3) == 0;
    if (q->empty) return false;
    q->sure[c->id] = q->quiet && !q->gives;
    caller_begin(c, "for a job");
    if (!q->quiet && draw(q, 0, 4) == 0) { /* mostly a transaction over groups */
        const char *const words[] = {"BLMOVE", q->key[keys - 1], "taken", "RIGHT", "LEFT", timeout};
        caller_put_head(c, 6);
        for (int i = 0; i < 6; i++) caller_put_word(c, words[i]);
        caller_put_end(c);
        return true;
    }
    caller_put_head(c, keys + (many ? 4 : 2));
    caller_put_word(c, many ? "BLMPOP" : draw(q, 0, 1) ? "BLPOP" : "BRPOP");
    if (many)
        caller_put_word(c, timeout), caller_put_word(c, keys == 1 ? "1" : keys == 2 ? "2" : "3");
    for (uint32_t i = 0; i < keys; i++) caller_put_word(c, q->key[i]);
    caller_put_word(c, many ? "LEFT" : timeout);
    caller_put_end(c);
    return true;
}

static bool queues_ask(void *ctx, struct caller *c)
{
    return c->id == GIVER ? give(ctx, c) : take(ctx, c);
}

/* ---- answers ---- */

/* job, [key, job] or [key, [job]] */
static bool read_job(struct bytes whole, int64_t *job)
{
    struct bytes item[2], one;
    if (reply_read(whole).kind == REPLY_TEXT) return bytes_to_i64(reply_read(whole).text, job);
    if (!reply_items(whole, item, 2)) return false;
    if (reply_read(item[1]).kind == REPLY_MANY) {
        if (!reply_items(item[1], &one, 1)) return false;
        item[1] = one;
    }
    return bytes_to_i64(reply_read(item[1]).text, job);
}

static void taken(struct queues *q, struct caller *c, struct bytes whole)
{
    int64_t job;
    if (reply_read(whole).kind == REPLY_NIL) {
        q->empty |= q->sure[c->id];
    } else if (!read_job(whole, &job) || job < 0 || (size_t)job >= q->job.size) {
        caller_strange(c, whole);
    } else if (q->job.data[job] & JOB_TAKEN) {
        sim_fail(q->callers.s, SIM_ATOMICITY, "taker %u got job %lld, which was taken before",
                 c->id, (long long)job);
    } else {
        q->job.data[job] |= JOB_TAKEN;
        q->taken++;
        q->wants[c->id] = false;
        SIM_COUNT(q->callers.s, queue_taken);
    }
}

/* Who waits is told of no change of leaders. */
static void refused(struct queues *q, const struct caller *c)
{
    static const char *const words[] = {"TRYAGAIN", "TXNABORT", "TXNLOST", "UNKNOWN"};
    for (size_t i = 0; i < sizeof words / sizeof *words; i++)
        if (strncmp(c->said, words[i], strlen(words[i])) == 0)
            sim_fail(q->callers.s, SIM_ATOMICITY, "taker %u was told '%s'", c->id, c->said);
}

static void queues_ended(void *ctx, struct caller *c, enum caller_outcome how, struct bytes whole)
{
    struct queues *q = ctx;
    if (c->id == GIVER) {
        if (how != CALLER_DONE) return; /* the same again */
        q->job.data[q->job.size - 1] |= JOB_GIVEN;
        q->gives = false;
        SIM_COUNT(q->callers.s, queue_given);
    } else if (how == CALLER_DONE) {
        taken(q, c, whole);
    } else if (how == CALLER_UNKNOWN) {
        q->doubts++;
        SIM_COUNT(q->callers.s, queue_unsure);
    } else {
        refused(q, c);
    }
}

void queues_judge(struct queues *q)
{
    uint32_t lost = 0;
    for (size_t i = 0; q && i < q->job.size; i++) lost += q->job.data[i] == JOB_GIVEN;
    if (q) q->callers.s->result->cover.queue_lost += lost;
    if (q && lost > q->doubts)
        sim_fail(q->callers.s, SIM_ATOMICITY, "of %zu jobs %u are lost, but only %u answers",
                 q->job.size, lost, q->doubts);
}

/* ---- life ---- */

static const struct caller_owner queues_owner = {"taker", 'Q', queues_ask, queues_ended,
                                                 .anywhere = true};

struct queues *queues_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x7175657565));
    if (prng_below(&random, 3)) return NULL;
    struct queues *q = mem_zalloc(sizeof *q);
    q->callers = (struct callers){.owner = &queues_owner, .ctx = q, .random = random};
    q->callers.count = (uint32_t)draw(q, 3, CALLERS_MAX);
    q->keys = (uint32_t)draw(q, 1, QUEUES_MAX);
    for (uint32_t i = 0; i < q->keys; i++) caller_key(q->key[i], "queue", i, q->keys);
    callers_start(&q->callers, s);
    SIM_COUNT(s, queues);
    return q;
}

void queues_free(struct queues *q)
{
    if (!q) return;
    callers_deinit(&q->callers);
    buf_deinit(&q->job);
    mem_free(q);
}

void queues_demand(struct queues *q)
{
    if (!q) return;
    for (uint32_t i = GIVER + 1; i < q->callers.count; i++) q->wants[i] = true;
    callers_wait_long(&q->callers);
}

void queues_quiet(struct queues *q)
{
    if (q) q->quiet = true;
}

bool queues_satisfied(const struct queues *q, char *missing, size_t size)
{
    for (uint32_t i = GIVER; q && i < q->callers.count; i++) {
        if (!q->wants[i] && (!q->quiet || q->empty)) continue;
        snprintf(missing, size, "taker %u got no job, or not all are taken: %s", i,
                 q->callers.caller[i].said);
        return false;
    }
    return true;
}
