#include "node/router/window.h"
#include "base/array.h"
#include "base/mem.h"

struct entry {
    const struct command *command;
    uint32_t first_arg, arg_count;
    size_t end;
    struct buf text; /* the unquoted arguments of an inline command */
};

struct window_ahead {
    struct resp_args parser;
    struct entry *entry; /* those before `head` have had their turn */
    uint32_t head, count, capacity;
    struct bytes *arg; /* of all entries */
    uint32_t arg_count, arg_capacity;
};

/* *command is a likely result on entry, because most clients repeat the same command. */
static inline int64_t parse(struct resp_args *args, struct bytes input,
                            const struct command **command)
{
    const struct command *last = *command;
    int64_t size = resp_parse(args, input);
    if (size <= 0 || !args->count) return size;
    bool is_plain = last && !last->parent && !(last->flags & CMD_CONTAINER);
    if (!is_plain || !bytes_equal_nocase(args->v[0], last->name))
        *command = command_find(&(struct cmd_args){args->v, args->count}, NULL);
    return size;
}

/* ---- upcoming commands ---- */

static void clear(struct window_ahead *a)
{
    for (uint32_t i = a->head; i < a->count; i++)
        if (a->entry[i].text.data) buf_deinit(&a->entry[i].text);
    a->head = a->count = a->arg_count = 0;
}

static bool add_entry(struct window *w)
{
    struct window_ahead *a = w->ahead;
    const struct command *command = a->count ? a->entry[a->count - 1].command : w->command;
    size_t at = a->count ? a->entry[a->count - 1].end : w->end;
    size_t end =
        w->input.size - w->end < WINDOW_BYTES_MAX ? w->input.size : w->end + WINDOW_BYTES_MAX;
    resp_reset(&a->parser);
    int64_t size = parse(&a->parser, bytes_of(w->input.data + at, end - at), &command);
    uint32_t count = a->parser.count;
    if (size <= 0 || !count) return false;
    ARRAY_RESERVE(a->entry, a->capacity, a->count + 1);
    ARRAY_RESERVE(a->arg, a->arg_capacity, a->arg_count + count);
    a->entry[a->count++] =
        (struct entry){command, a->arg_count, count, at + (size_t)size, a->parser.scratch};
    a->parser.scratch = (struct buf){0};
    memcpy(a->arg + a->arg_count, a->parser.v, count * sizeof *a->arg);
    a->arg_count += count;
    return true;
}

bool window_peek(const struct client *c, uint32_t index, struct upcoming *out)
{
    struct window *w = c->window;
    if (!window_has_more(c) || index >= WINDOW_COMMANDS_MAX) return false;
    if (!w->ahead) w->ahead = mem_zalloc(sizeof *w->ahead);
    struct window_ahead *a = w->ahead;
    while (a->head + index >= a->count) {
        if (a->count && a->entry[a->count - 1].end == w->input.size) return false;
        if (a->head) clear(a); /* so that the limits also bound the memory */
        if (!add_entry(w)) return false;
    }
    const struct entry *e = &a->entry[a->head + index];
    *out =
        (struct upcoming){e->command, {a->arg + e->first_arg, e->arg_count}, c->in_bytes + e->end};
    if (e->command && !command_arity_fits(e->command, &out->args)) out->command = NULL;
    return true;
}

const struct group *window_group(const struct client *c, const struct upcoming *u)
{
    return u->command ? route_keys(c->node, u->command, &u->args, &(uint16_t){0}) : NULL;
}

/* ---- the current command ---- */

static __attribute__((noinline)) int64_t take_entry(struct window *w, struct resp_args *args)
{
    const struct entry *e = &w->ahead->entry[w->ahead->head++];
    ARRAY_RESERVE(args->v, args->capacity, e->arg_count);
    memcpy(args->v, w->ahead->arg + e->first_arg, e->arg_count * sizeof *args->v);
    args->count = e->arg_count;
    if (e->text.data) {
        buf_deinit(&args->scratch);
        args->scratch = e->text;
    }
    w->command = e->command;
    w->end = e->end;
    return (int64_t)(w->end - w->at);
}

int64_t window_next(struct client *c)
{
    struct window *w = c->window;
    if (w->ahead && w->ahead->head < w->ahead->count) return take_entry(w, &c->args);
    w->command = c->last_command;
    int64_t size =
        parse(&c->args, bytes_of(w->input.data + w->at, w->input.size - w->at), &w->command);
    if (size > 0) w->end += (size_t)size;
    return size;
}

void window_finish(struct client *c, bool consumed)
{
    struct window *w = c->window;
    resp_reset(&c->args);
    if (consumed) {
        w->at = w->end;
    } else {
        w->end = w->at;
        if (w->ahead) clear(w->ahead);
    }
}

void window_close(struct client *c)
{
    struct window_ahead *a = c->window->ahead;
    c->window = NULL;
    if (!a) return;
    clear(a);
    resp_args_deinit(&a->parser);
    mem_free(a->entry);
    mem_free(a->arg);
    mem_free(a);
}
