/* The recent events of the cluster as this node saw them, for SYNOD EVENTS. The node keeps the last
 * EVENT_LOG_ENTRIES in memory, so they are available without a majority and lost at a restart.
 * The history feature copies them to an unencrypted file, so a text must contain no key, value,
 * secret or other input of a client.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_EVENT_LOG_H
#define SYNOD_NODE_CORE_EVENT_LOG_H

#include "node/node.h"
#include "redis/protocol/reply.h"

#define EVENT_LOG_ENTRIES 256
/* A node that ends on a fatal error, or restarts itself, cannot record an event any more. The
 * server leaves this file in the data directory for the next run. It holds the Unix time in ms, one
 * of the two kinds and the reason, separated by spaces. */
#define EVENT_LOG_EXIT_FILE "last-exit"
#define EVENT_LOG_FATAL     "fatal"
#define EVENT_LOG_RESTART   "restart"
/* Begins the reason for a restart that interrupts no service. */
#define EVENT_LOG_FOUNDING "no seed knew of a cluster"

struct logged_event {
    int64_t at_ms, group, node;
    const char *kind;
    char text[288];
};

/* Records an event. `kind` is a static string. `group` and `node` are ids, or -1 if the event
 * concerns no single group or node. A long text is shortened. */
void event_log_add(struct node *n, const char *kind, int64_t group, int64_t node,
                   const char *format, ...) __attribute__((format(printf, 5, 6)));
/* Writes a line to the server log, and records it as an event of no single group or node. */
void node_log_event(struct node *n, enum log_level level, const char *kind, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

/* A command that can destroy the contents of a database. */
struct flush_event {
    /* DELMATCH has two kinds, because applications often delete the keys with some prefix. */
    enum { FLUSH_CLEAR, FLUSH_SWAP, FLUSH_ANY_MATCH, FLUSH_PREFIX_MATCH } kind;
    uint64_t dbs;        /* a bit set of the databases; UINT64_MAX for FLUSHALL */
    int64_t point_ms;    /* the restore point just before the flush */
    bool is_certain;     /* otherwise the outcome is unknown */
    uint32_t user_id;    /* as in struct caller */
    const char *address; /* of the client, or NULL; only the server log gets it */
};

/* Records a flush as an event and in the server log. Each database and each user has its own rate
 * limit, so that a tenant can neither displace other events nor hide another database's flush.
 * FLUSH_PREFIX_MATCH has limits apart from the others. */
void event_log_flush(struct node *n, const struct flush_event *f);
/* Returns the id of the latest event, or 0. */
uint64_t event_log_last_id(const struct node *n);
/* Returns one of the latest EVENT_LOG_ENTRIES events. It is valid until the next one is added. */
const struct logged_event *event_log_get(const struct node *n, uint64_t id);
/* Writes the events whose id is above `after`, oldest first. Ids start at 1. */
void event_log_reply(const struct node *n, uint64_t after, struct reply *out);
void event_log_free(struct node *n);

#endif
