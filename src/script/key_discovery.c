/* A run that comes to a key that is not locked is lost. If it ended there, a script would take a
 * round trip and a run for each key that it has not declared. So it goes on as a *scout*, only to
 * announce more keys, which are then locked together: commands over locked keys are done, the
 * others are answered what the same command was answered last. (Reconnaissance queries: Thomson et
 * al., "Calvin", 2012, section 3.2.1.)
 *
 * A wrong guess locks a key in vain, and nothing else: however a scout ends, its view has missed,
 * so nothing of it is kept or told (INV-SCRIPT-4). It ends when the view wants no more keys, and
 * when it finds none for a while, as one does whose keys follow from the values that it lacks. */
#include "script/internal.h"

#define SAMPLE_BYTES       (16u << 10)
#define STEP_BUDGET_FACTOR 16 /* times the steps between two commands so far, without a new key */

void key_discovery_begin(struct key_discovery *s)
{
    s->active = false;
    s->samples = s->commands = 0;
}

void key_discovery_deinit(struct key_discovery *s)
{
    for (uint32_t i = 0; i < KEY_DISCOVERY_SAMPLES; i++) buf_deinit(&s->sample[i].reply);
}

/* s->samples: there is none. */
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

bool key_discovery_guess(struct script_engine *e, const struct command *c)
{
    struct key_discovery *s = &e->key_discovery;
    struct view *v = e->view;
    uint32_t i = sample_of(s, c);
    if (!v->touch_denied || !v->guesses || i == s->samples) return false;
    if (!s->active) s->step_budget = STEP_BUDGET_FACTOR * (e->steps + e->stride) / s->commands;
    if (!s->active || v->guesses < s->guesses) s->step_deadline = e->steps + s->step_budget;
    s->active = true;
    s->guesses = v->guesses;
    v->missed = v->touch_denied = false; /* until scout_end */
    buf_append_bytes(&e->reply, buf_bytes(&s->sample[i].reply));
    return true;
}

void key_discovery_end(const struct key_discovery *s, struct view *v)
{
    if (!s->active) return;
    v->missed = v->touch_denied = true;
    v->refused = VIEW_ALLOWED;
}
