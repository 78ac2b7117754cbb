/* Keyspace notifications, as the Redis documentation of `notify-keyspace-events` describes them.
 *
 * While a command runs, the object layer records how each key changes. Afterwards these changes are
 * published as pub/sub messages (redis/command/message.h), with an event name derived from the
 * command's name. Commands therefore need almost no code for notifications, and a new command gets
 * its event automatically. */
#ifndef SYNOD_REDIS_COMMAND_NOTIFY_H
#define SYNOD_REDIS_COMMAND_NOTIFY_H

#include "redis/command/contain.h"
#include "redis/command/message.h"

/* The changes to a key that are recorded while a command runs. */
enum notify_change {
    EVENT_WROTE = 1 << 0,
    EVENT_NEW = 1 << 1,
    EVENT_DELETED = 1 << 2,
    EVENT_EXPIRES = 1 << 3,
    EVENT_PERSISTS = 1 << 4,
    EVENT_ABSENT = 1 << 5,   /* the key was looked up and not found */
    EVENT_TRIMMED = 1 << 6,  /* a stream was trimmed */
    EVENT_CONSUMER = 1 << 7, /* a consumer was added to a stream's consumer group */
};

/* Converts the letters of `notify-keyspace-events` to the bit set that view.events holds. Returns
 * false for an unknown letter. */
bool notify_parse_flags(struct bytes letters, uint16_t *events);
/* Appends the letters of `notify-keyspace-events` for a bit set. */
void notify_format_flags(uint16_t events, struct buf *out);

/* Returns false if the message is a keyspace notification about a key that the user may not
 * read. */
bool notify_may_receive(const struct user *u, const struct message *n);

/* Publishes the event `name` for a key at once, if its class is enabled and it has subscribers.
 * `class` is a letter of `notify-keyspace-events`. */
void notify_publish(struct view *v, char class, const char *name, struct bytes key);
/* Records changes (enum notify_change) to a key. Use notify_record, which skips this when
 * notifications are off. */
void notify_add(struct view *v, unsigned changes, struct bytes key);
/* Runs a command, and publishes the events for its recorded changes if it succeeds. */
void notify_run(const struct command *c, struct view *v, const struct cmd_args *a,
                struct reply *out);

static inline void notify_record(struct view *v, unsigned changes, struct bytes key)
{
    if (v->events) notify_add(v, changes, key);
}

/* Runs a command that a client or a script has issued. Adds keyspace notifications, the limit on
 * reply size, and containment of failed assertions (redis/command/contain.h). */
static inline void command_run(const struct command *c, struct view *v, const struct cmd_args *a,
                               struct reply *out)
{
    struct reply limited = {out->out, out->version, v};
    size_t memory = v->memory;
    contain_run(notify_run, c, v, a, &limited);
    v->memory = memory; /* a command frees its working memory before it returns */
}

#endif
