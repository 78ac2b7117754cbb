/* Keyspace notifications, as the Redis documentation of `notify-keyspace-events` describes them.
 *
 * While a command runs, the object layer records how each key changes. Afterwards these changes are
 * published as pub/sub messages (redis/command/message.h), with an event name derived from the
 * command's name. Commands therefore need almost no code for notifications, and a new command gets
 * its event automatically. */
#ifndef SYNOD_REDIS_COMMAND_NOTIFY_H
#define SYNOD_REDIS_COMMAND_NOTIFY_H

#include "redis/command/contain.h"
#include "redis/command/follow.h"
#include "redis/command/message.h"

/* The kinds of change to a key that are recorded while a command runs, and from which keyspace
 * notifications are generated. */
enum notify_change {
    EVENT_WROTE = 1 << 0,
    EVENT_NEW = 1 << 1,
    EVENT_DELETED = 1 << 2,
    EVENT_EXPIRES = 1 << 3,
    EVENT_PERSISTS = 1 << 4,
    EVENT_ABSENT = 1 << 5,   /* the key was looked up and not found */
    EVENT_TRIMMED = 1 << 6,  /* a stream was trimmed */
    EVENT_CONSUMER = 1 << 7, /* a consumer was added to a stream's consumer group */
    EVENT_RETYPED = 1 << 8,  /* a value of another type replaced the key's value */
    EVENT_ERASED = 1 << 9,   /* XDELEX or XACKDEL deleted a stream entry */
    EVENT_SILENT = 1 << 10,  /* the write changed only statistics, and has no event */
    /* These are recorded alone, with the name of a hash field in place of a key. */
    EVENT_FIELD_SET = 1 << 11,
    EVENT_FIELD_EXPIRES = 1 << 12,
    EVENT_FIELD_PERSISTS = 1 << 13,
    EVENT_FIELD_DELETED = 1 << 14,
};

/* Converts the letters of the `notify-keyspace-events` setting to a bit set of enabled event
 * classes. Returns false for an unknown letter. */
bool notify_parse_flags(struct bytes letters, uint32_t *events);
/* Appends the letters of `notify-keyspace-events` for a bit set. */
void notify_format_flags(uint32_t events, struct buf *out);

/* Returns false if the message is a keyspace notification about a key that the user may not
 * read. */
bool notify_may_receive(const struct user *u, const struct message *n);

/* Publishes the keyspace notification `name` for a key at once, if its event class is enabled and
 * it may have subscribers at the commit. `class` is a letter of `notify-keyspace-events`. */
void notify_publish(struct view *v, char class, const char *name, struct bytes key);
/* Publishes the notification `name` for a hash at once, and the subkey notifications for its
 * fields. `fields` holds their names, each preceded by its length. Does nothing if it is empty. */
void notify_publish_fields(struct view *v, const char *name, struct bytes key, struct bytes fields);
/* Records that the running command changed a key (a mask of enum notify_change), for the keyspace
 * notifications that follow. Prefer notify_record, which skips this when notifications are off. */
void notify_add(struct view *v, unsigned changes, struct bytes key);
/* Runs a command and, if it succeeds, publishes keyspace notifications for the keys that it
 * changed. */
void notify_run(const struct command *c, struct view *v, const struct cmd_args *a,
                struct reply *out);

static inline void notify_record(struct view *v, unsigned changes, struct bytes key)
{
    if (v->events) notify_add(v, changes, key);
}

/* Runs a command that a client or a script has issued. Also generates its keyspace notifications,
 * limits its reply size, and turns a failed assertion into an error reply
 * (redis/command/contain.h). Sets *out->failure, unless the view refuses the command. */
static inline void command_run(const struct command *c, struct view *v, const struct cmd_args *a,
                               struct reply *out)
{
    enum failure failure = FAILURE_NONE;
    struct reply limited = {out->out, out->version, v, &failure};
    size_t start = out->out->size;
    size_t memory = v->memory;
    const char *op = v->changes.op;
    if (!follow_admits(v, c, a)) return;
    if ((v->eviction.full_dbs | v->delayed_dbs) >> v->db & 1 && command_adds_data(c))
        return v->eviction.full_dbs >> v->db & 1 ? view_refuse(v, VIEW_DATA_LIMIT)
                                                 : view_refuse_delayed(v, v->db);
    v->changes.op = c->flags & CMD_INTERNAL ? NULL : c->parent ? c->parent : c->name;
    contain_run(notify_run, c, v, a, &limited);
    /* An error inside an array, as in the reply of EXEC, is no failure of the command. */
    if (failure && (out->out->size <= start || out->out->data[start] != '-'))
        failure = FAILURE_NONE;
    if (out->failure) *out->failure = failure;
    v->changes.op = op;
    v->memory = memory; /* a command frees its working memory before it returns */
}

/* Returns the setting for view.events that publishes only the `keymiss` events of `events`. */
uint32_t notify_only_misses(uint32_t events);

#endif
