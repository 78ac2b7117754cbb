/* Discovers several undeclared keys of a script in one run. A script cannot use a key before it is
 * locked. Stopping or pausing there would cost one round trip per undeclared key. Instead the run
 * continues, only to collect more keys, which are then locked together. Commands on locked keys
 * execute normally. Other commands receive a guess: the last real reply of the same command. (See
 * the reconnaissance queries in Thomson et al., "Calvin", 2012, section 3.2.1.)
 *
 * A wrong guess only locks a key unnecessarily, because the run always ends as a miss and its
 * writes and reply are discarded (INV-SCRIPT-4). The run stops when the view accepts no more keys,
 * or when it finds no new key for a while. The latter happens when each key depends on a value that
 * the script has not read yet.
 *
 * A script that can pause need not be discarded, so it guesses only when waiting has become more
 * expensive than a restart. Its restarts together at most triple the commands that it executes.
 *
 * Missing rows of large collections are discovered in the same way (shard/lookahead.h). That takes
 * one run for each level of their trees. These runs are exempt from the limit above while they save
 * more time in waits than they take. */
#include "script/internal.h"

#define SAMPLE_BYTES (16u << 10)
/* Discovery stops after this multiple of the average instructions per command without a new key. */
#define STEP_BUDGET_FACTOR 16
#define WAITS_MIN          4 /* A script that can pause does so this often before it guesses. */
#define WAIT_NS            1000000u /* The assumed cost of a pause, on a busy cluster. */
/* Many commands find their rows present, because they share them with earlier ones. */
#define ROW_STEP_BUDGET_FACTOR 64
#define ROW_SAVES_NS           100000 /* The assumed gain from fetching a row with others. */
#define RUNS_UNPAID            2
#define ROWS_FOUND_MIN         4

void key_discovery_begin(struct key_discovery *s)
{
    s->commands_before = s->active ? s->commands : 0;
    s->active = s->guessed_key = false;
    s->lookahead = (struct lookahead){0};
    s->samples = s->commands = s->waits = 0;
}

void key_discovery_deinit(struct key_discovery *s)
{
    for (uint32_t i = 0; i < KEY_DISCOVERY_SAMPLES; i++) buf_deinit(&s->sample[i].reply);
}

/* Returns the index of the command's sample, or s->samples if it has none. */
static uint32_t sample_of(const struct key_discovery *s, const struct command *c)
{
    uint32_t i = 0;
    while (i < s->samples && s->sample[i].command != c) i++;
    return i;
}

void key_discovery_record_reply(struct key_discovery *s, const struct command *c,
                                struct bytes reply)
{
    uint32_t i = sample_of(s, c);
    s->commands++;
    if (i == KEY_DISCOVERY_SAMPLES || reply.size > SAMPLE_BYTES) return;
    if (i == s->samples) s->sample[s->samples++].command = c;
    buf_clear(&s->sample[i].reply);
    buf_append_bytes(&s->sample[i].reply, reply);
}

static bool restart_pays_off(const struct script_engine *e)
{
    const struct key_discovery *s = &e->key_discovery;
    if (!e->view->miss.pause) return true;
    return s->waits >= WAITS_MIN && s->commands >= 2 * s->commands_before &&
           (uint64_t)s->waits * WAIT_NS >= engine_used_ns(e);
}

/* Call before each guess. `progress` is true if the command has revealed a new key or row. */
static void extend_deadline(struct script_engine *e, uint64_t factor, bool progress)
{
    struct key_discovery *s = &e->key_discovery;
    if (!s->active) s->step_budget = factor * (e->steps + e->stride) / s->commands;
    if (!s->active || progress) s->step_deadline = e->steps + s->step_budget;
    s->active = true;
}

void key_discovery_guess(struct script_engine *e, const struct command *c)
{
    struct key_discovery *s = &e->key_discovery;
    struct view *v = e->view;
    uint32_t i = sample_of(s, c);
    if (!v->miss.touch_denied || !v->miss.guesses || i == s->samples) return;
    if (!s->active && !restart_pays_off(e)) return;
    extend_deadline(e, STEP_BUDGET_FACTOR, !s->guessed_key || v->miss.guesses < s->guesses);
    s->guessed_key = true;
    s->guesses = v->miss.guesses;
    v->missed = v->miss.touch_denied = false; /* key_discovery_end() sets both flags again. */
    buf_append_bytes(&e->reply, buf_bytes(&s->sample[i].reply));
}

bool key_discovery_skip_rows(struct script_engine *e, const struct command *c,
                             struct view_mark start)
{
    struct key_discovery *s = &e->key_discovery;
    struct view *v = e->view;
    uint32_t i = sample_of(s, c);
    if (i == s->samples) return false;
    if (!s->active && !s->found_many_rows && !restart_pays_off(e)) return false;
    if (!lookahead_continue(v, &s->lookahead)) return false;
    view_rewind(v, start);
    extend_deadline(e, ROW_STEP_BUDGET_FACTOR, v->miss.ahead.count > s->rows);
    s->rows = v->miss.ahead.count;
    buf_clear(&e->reply);
    buf_append_bytes(&e->reply, buf_bytes(&s->sample[i].reply));
    return true;
}

/* The top levels of a tree have few rows, so the first runs may cost more than they save. */
static bool next_run_pays_off(struct script_engine *e, uint64_t rows)
{
    struct key_discovery *s = &e->key_discovery;
    int64_t used_ns = (int64_t)engine_used_ns(e);
    if (!s->found_many_rows) s->saved_ns = RUNS_UNPAID * used_ns;
    s->saved_ns += (int64_t)rows * ROW_SAVES_NS - used_ns;
    return s->saved_ns >= 0;
}

void key_discovery_end(struct script_engine *e)
{
    struct key_discovery *s = &e->key_discovery;
    struct view *v = e->view;
    uint64_t rows = s->lookahead.active && v->miss.pause ? v->miss.ahead.count : 0;
    s->found_many_rows = rows >= ROWS_FOUND_MIN && next_run_pays_off(e, rows);
    lookahead_end(v, &s->lookahead);
    if (!s->guessed_key) return;
    v->missed = v->miss.touch_denied = true;
    v->refused = VIEW_ALLOWED;
}
