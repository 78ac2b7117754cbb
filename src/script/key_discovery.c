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
 * expensive than a restart. Its restarts together at most triple the commands that it executes. */
#include "script/internal.h"

#define SAMPLE_BYTES (16u << 10)
/* Discovery stops after this multiple of the average instructions per command without a new key. */
#define STEP_BUDGET_FACTOR 16
#define WAITS_MIN          4 /* A script that can pause does so this often before it guesses. */
#define WAIT_NS            1000000u /* The assumed cost of a pause, on a busy cluster. */

void key_discovery_begin(struct key_discovery *s)
{
    s->commands_before = s->active ? s->commands : 0;
    s->active = false;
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

void key_discovery_guess(struct script_engine *e, const struct command *c)
{
    struct key_discovery *s = &e->key_discovery;
    struct view *v = e->view;
    uint32_t i = sample_of(s, c);
    if (!v->miss.touch_denied || !v->miss.guesses || i == s->samples) return;
    if (!s->active && !restart_pays_off(e)) return;
    if (!s->active) s->step_budget = STEP_BUDGET_FACTOR * (e->steps + e->stride) / s->commands;
    if (!s->active || v->miss.guesses < s->guesses) s->step_deadline = e->steps + s->step_budget;
    s->active = true;
    s->guesses = v->miss.guesses;
    v->missed = v->miss.touch_denied = false; /* key_discovery_end() sets both flags again. */
    buf_append_bytes(&e->reply, buf_bytes(&s->sample[i].reply));
}

void key_discovery_end(const struct key_discovery *s, struct view *v)
{
    if (!s->active) return;
    v->missed = v->miss.touch_denied = true;
    v->refused = VIEW_ALLOWED;
}
