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

#define SAMPLE_BYTES (16u << 10)
#define PATIENCE     16 /* times the steps between two commands so far, without a new key */

void scout_begin(struct scout *s)
{
    s->on = false;
    s->samples = s->commands = 0;
}

void scout_deinit(struct scout *s)
{
    for (uint32_t i = 0; i < SCOUT_SAMPLES; i++) buf_deinit(&s->sample[i].reply);
}

/* s->samples: there is none. */
static uint32_t sample_of(const struct scout *s, const struct command *c)
{
    uint32_t i = 0;
    while (i < s->samples && s->sample[i].command != c) i++;
    return i;
}

void scout_note(struct scout *s, const struct command *c, struct bytes reply)
{
    uint32_t i = sample_of(s, c);
    s->commands++;
    if (i == SCOUT_SAMPLES || reply.size > SAMPLE_BYTES) return;
    if (i == s->samples) s->sample[s->samples++].command = c;
    buf_clear(&s->sample[i].reply);
    buf_append_bytes(&s->sample[i].reply, reply);
}

bool scout_guess(struct script_engine *e, const struct command *c)
{
    struct scout *s = &e->scout;
    struct view *v = e->view;
    uint32_t i = sample_of(s, c);
    if (!v->untouched || !v->guesses || i == s->samples) return false;
    if (!s->on) s->patience = PATIENCE * (e->steps + e->stride) / s->commands;
    if (!s->on || v->guesses < s->guesses) s->until = e->steps + s->patience;
    s->on = true;
    s->guesses = v->guesses;
    v->missed = v->untouched = false; /* until scout_end */
    buf_append_bytes(&e->reply, buf_bytes(&s->sample[i].reply));
    return true;
}

void scout_end(const struct scout *s, struct view *v)
{
    if (!s->on) return;
    v->missed = v->untouched = true;
    v->refused = VIEW_ALLOWED;
}
