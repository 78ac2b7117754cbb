/* Keyspace notifications, as Redis's documentation of `notify-keyspace-events` has them. Objects
 * note what becomes of keys while a command runs; afterwards that is told, in the command's name,
 * as notices (redis/command/message.h). So commands know next to nothing of it, and a new one has
 * its event by itself. */
#ifndef SYNOD_REDIS_COMMAND_NOTIFY_H
#define SYNOD_REDIS_COMMAND_NOTIFY_H

#include "redis/command/contain.h"
#include "redis/command/message.h"

enum notify_change {
    EVENT_WROTE = 1 << 0,
    EVENT_NEW = 1 << 1,
    EVENT_DELETED = 1 << 2,
    EVENT_EXPIRES = 1 << 3,
    EVENT_PERSISTS = 1 << 4,
    EVENT_ABSENT = 1 << 5,   /* it was looked for */
    EVENT_TRIMMED = 1 << 6,  /* a stream */
    EVENT_CONSUMER = 1 << 7, /* ... has a new one */
};

/* The setting's letters as bits, which a view has in `events`. False: there is no such letter. */
bool notify_parse_flags(struct bytes letters, uint16_t *events);
void notify_format_flags(uint16_t events, struct buf *out);

/* False: it tells of a key that this user may not read. */
bool notify_may_receive(const struct user *u, const struct message *n);

/* Tells of one at once, if its class, a letter, is on and somebody listens. */
void notify_publish(struct view *v, char class, const char *name, struct bytes key);
void notify_add(struct view *v, unsigned changes, struct bytes key);
void notify_run(const struct command *c, struct view *v, const struct cmd_args *a,
                struct reply *out);

static inline void notify_record(struct view *v, unsigned changes, struct bytes key)
{
    if (v->events) notify_add(v, changes, key);
}

/* How a command that a client or a script has named is run. */
static inline void command_run(const struct command *c, struct view *v, const struct cmd_args *a,
                               struct reply *out)
{
    struct reply limited = {out->out, out->version, v};
    size_t memory = v->memory;
    contain_run(notify_run, c, v, a, &limited);
    v->memory = memory; /* a command frees its working memory before it returns */
}

#endif
