#include "redis/command/elements.h"
#include "base/array.h"
#include "shard/lookahead.h"

#include <string.h>

#define HEAD_ARGS_MAX    10 /* the name, the key and the options */
#define ELEMENT_ARGS_MAX 3

static bool is_flag(struct bytes word)
{
    static const char *const flags[] = {"nx", "xx", "gt", "lt", "ch"};
    for (size_t i = 0; i < COUNT_OF(flags); i++)
        if (bytes_equal_nocase(word, flags[i])) return true;
    return false;
}

/* Returns the index of the first element, or a number that is at least a->count. */
static uint32_t first_element(const struct cmd_elements *s, const struct cmd_args *a)
{
    uint32_t at = s->first;
    while (s->has_flags && at < a->count && is_flag(a->v[at])) at++;
    while (s->counter && at < a->count && !bytes_equal_nocase(a->v[at], s->counter)) at++;
    return s->counter ? at + 2 : at;
}

/* An option after the elements is run as an element too, and only causes an error reply. */
void elements_look_ahead(const struct command *c, struct view *v, const struct cmd_args *a,
                         struct view_mark start)
{
    const struct cmd_elements *s = &c->elements;
    if (v->miss.ahead.missed_kind != LOOKAHEAD_ELEMENTS || !s->step) return;
    uint32_t head = first_element(s, a);
    if (head >= a->count || head > HEAD_ARGS_MAX) return;

    struct bytes arg[HEAD_ARGS_MAX + ELEMENT_ARGS_MAX];
    struct cmd_args one = {arg, head + s->step};
    struct lookahead l = {0};
    struct buf reply = {0};
    size_t memory = v->memory;
    memcpy(arg, a->v, head * sizeof *arg);
    if (s->counter) arg[head - 1] = BYTES("1");
    for (uint32_t i = head; i + s->step <= a->count && lookahead_continue(v, &l); i += s->step) {
        view_rewind(v, start);
        memcpy(arg + head, a->v + i, s->step * sizeof *arg);
        c->fn(v, &one, &(struct reply){&reply, 2});
        buf_clear(&reply);
        v->memory = memory;
    }
    lookahead_end(v, &l);
    buf_deinit(&reply);
}
