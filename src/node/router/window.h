/* The window of parsed commands over a client's input. Only this module parses that input.
 *
 * The *current* command is the one that is being dispatched; its arguments are in client.args. Any
 * module may look at the *upcoming* commands behind it, to batch or prefetch. They are parsed on
 * demand, and are kept until their own turn. They have not passed admission.
 *
 * A window lasts for one delivery of input, because the buffer may move afterwards. A command that
 * must wait stays in the input, and is parsed again. Threading: event loop only. */
#ifndef SYNOD_NODE_ROUTER_WINDOW_H
#define SYNOD_NODE_ROUTER_WINDOW_H

#include "node/router/client_queue.h"

/* Limits of the upcoming commands. */
#define WINDOW_COMMANDS_MAX 1024u
#define WINDOW_BYTES_MAX    (256u << 10)

/* Set `input`, and leave the rest zero. Offsets are relative to `input`. */
struct window {
    struct bytes input;
    size_t at, end;                /* of the current command; equal if there is none */
    const struct command *command; /* the current one; NULL if it is unknown */
    struct window_ahead *ahead;    /* owned; NULL until the first window_peek */
};

struct upcoming {
    const struct command *command; /* NULL if it is unknown, or has a wrong arity */
    struct cmd_args args;          /* valid until the next call of this module */
    uint64_t end;                  /* its end among all bytes of the connection */
};

/* Makes the next command of c->window the current one. The result is that of resp_parse. */
int64_t window_next(struct client *c);
/* Ends the turn of the current command. Unless it is `consumed`, it becomes the next one again. */
void window_finish(struct client *c, bool consumed);
/* Frees the upcoming commands, and detaches the window from the client. */
void window_close(struct client *c);

/* Gets an upcoming command; `index` 0 is the next one. Returns false if it is incomplete or beyond
 * the limits, or if it or an earlier one is empty or malformed. */
bool window_peek(const struct client *c, uint32_t index, struct upcoming *out);
/* Returns the group that has all keys of an upcoming command, or NULL if there is none. */
const struct group *window_group(const struct client *c, const struct upcoming *u);

/* Return the end of the current command, and of the input that has arrived, among all bytes of the
 * connection. */
static inline uint64_t window_command_end(const struct client *c)
{
    return c->in_bytes + c->window->end;
}
static inline uint64_t window_input_end(const struct client *c)
{
    return c->in_bytes + c->window->input.size;
}
/* Returns true if further input follows the current command. */
static inline bool window_has_more(const struct client *c)
{
    return c->window && c->window->end < c->window->input.size;
}

#endif
