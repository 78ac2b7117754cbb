#include "redis/command/contain.h"
#include "base/crash.h"
#include "redis/command/elements.h"

#define NOT_DATA_COMMAND (CMD_INTERNAL | CMD_SYSTEM | CMD_GROUP | CMD_SCRIPT)

struct invocation {
    command_runner *run;
    const struct command *command;
    struct view *view;
    const struct cmd_args *args;
    struct reply *out;
};

static void run_with_many_args(const struct invocation *i)
{
    struct view_mark start = view_mark(i->view);
    i->run(i->command, i->view, i->args, i->out);
    if (i->view->missed) elements_look_ahead(i->command, i->view, i->args, start);
}

static void invoke(void *ctx)
{
    const struct invocation *i = ctx;
    const struct containment *containment = i->view->containment;
    if (i->args->count < ELEMENTS_ARGS_MIN)
        i->run(i->command, i->view, i->args, i->out);
    else
        run_with_many_args(i);
    if (containment && containment->planted_fault && !i->view->missed)
        containment->planted_fault(containment->ctx, i->command);
}

static void invoke_contained(struct invocation *i)
{
    struct view *v = i->view;
    struct assert_failure failure;
    size_t reply_size = i->out->out->size;
    if (assert_try(invoke, i, &failure)) return;
    i->out->out->size = reply_size;
    v->refused = VIEW_INTERNAL_ERROR; /* overrides an earlier rejection, which would be retried */
    v->missed = true;
    v->miss.touch_denied = false;
    v->containment->failures++;
    v->containment->report(v->containment->ctx, i->command, &failure);
}

void contain_run(command_runner *run, const struct command *c, struct view *v,
                 const struct cmd_args *a, struct reply *out)
{
    struct invocation i = {run, c, v, a, out};
    struct crash_note note = {c->name, c->parent};
    bool contained = v->containment && v->containment->enabled && !(c->flags & NOT_DATA_COMMAND);
    crash_note_push(&note);
    contained ? invoke_contained(&i) : invoke(&i);
    crash_note_pop(&note);
}
