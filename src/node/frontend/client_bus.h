/* Commands that concern the clients of all nodes.
 *
 * A connection exists only on the node that accepted it. A command such as CLIENT KILL therefore
 * becomes a call: the caller's node runs it on its own clients, sends it to every reachable node,
 * and adds up the results. No leader or majority is involved, so an operator can use these commands
 * during an outage. A node that is unreachable, or does not answer within two seconds, is left out
 * of the result, which records that.
 *
 *   client_bus.c          calls and notices between nodes
 *   client_frames.c       passes each received message to its handler
 *   client_filter.c       the filters of CLIENT LIST and CLIENT KILL
 *   client_admin.c        CLIENT LIST, KILL, UNBLOCK, PAUSE and UNPAUSE
 *   tracking_redirect.c   cache invalidations for a client of another node
 *   monitor.c             MONITOR
 *   hotkeys_command.c     HOTKEYS
 *   gather.c              SYNOD GATHER
 *   lane_repeat.c         CONFIG SET and the like on a host with several lanes
 *
 * A feature receives its own notices and calls through its table (core/feature.h).
 *
 * Threading: everything runs on the event loop. */
#ifndef SYNOD_NODE_FRONTEND_CLIENT_BUS_H
#define SYNOD_NODE_FRONTEND_CLIENT_BUS_H

#include "node/frontend/server_commands.h"

/* A call is not answered with more text than this, by one node or by all together. */
#define CLIENT_CALL_TEXT_MAX (32u << 20)

/* The first byte of a WIRE_CLIENTS frame (docs/internals/formats.md). */
enum client_message {
    CLIENT_MESSAGE_ANSWER,
    /* Calls, which are answered. */
    CLIENT_CALL_LIST,
    CLIENT_CALL_KILL,
    CLIENT_CALL_UNBLOCK,
    CLIENT_CALL_PAUSE,
    CLIENT_CALL_UNPAUSE,
    CLIENT_CALL_REDIRECT,
    CLIENT_CALL_MONITOR,
    /* Notices, which are not answered. */
    CLIENT_NOTICE_INVALIDATE,
    CLIENT_NOTICE_REDIRECT_GONE,
    CLIENT_NOTICE_MONITOR_LINE,
    CLIENT_NOTICE_MONITORING,
    /* Further calls. */
    CLIENT_CALL_HOTKEYS,
    CLIENT_CALL_GATHER,
    /* Further notices. */
    CLIENT_NOTICE_DUMP_READ,
    CLIENT_NOTICE_DUMP_REPLY,
    CLIENT_NOTICE_HISTORY_QUERY,
    CLIENT_NOTICE_HISTORY_REPLY,
    /* Calls among the lanes of a host. */
    CLIENT_CALL_LANE_REPORT,
    CLIENT_CALL_LANE_REPEAT,
    CLIENT_CALL_CURSOR,        /* of an extension */
    CLIENT_NOTICE_LOCK_HOLDER, /* of an extension */
    CLIENT_MESSAGES
};

/* Why a result lacks its text. */
enum client_call_failure { CLIENT_CALL_OK, CLIENT_CALL_BUSY, CLIENT_CALL_TOO_LARGE };

/* The result of a call on one node, or the sum of several. */
struct client_result {
    uint64_t count;      /* clients that the call found */
    uint16_t node;       /* a node whose count is not 0 */
    uint16_t unanswered; /* a node that was sent the call, and may run it at any time; or 0 */
    uint16_t unreached;  /* a node that was not sent the call, and is not known to be dead; or 0 */
    bool unawaited;      /* other nodes run the call, but the reply cannot wait for them */
    enum client_call_failure failure;
    struct buf text;
};

struct client_call_type {
    enum client_message message;
    uint32_t args_min;
    /* True if the call concerns all clients. With --redirect moved it then stays on the caller's
     * node, because cluster clients send such a command to each node themselves. Any other call
     * concerns one client, and ends once a node has found it. */
    bool per_node;
    /* Runs the call on this node's clients for a client of node `from`. If that is another node,
     * l->c is NULL and l->out is discarded. Returns false after writing an error to l->out. */
    bool (*run)(struct local_context *l, uint16_t from, struct client_result *result);
    /* Writes the reply to l->out, on the caller's node. l->a is the client's command. `r` is the
     * request that has waited for other nodes, or NULL. Returns false if the function has passed
     * `r` to another module, which completes it. */
    bool (*reply)(struct local_context *l, const struct client_result *sum, struct request *r);
    bool ignores_redirect; /* the call goes to all nodes even with --redirect moved */
    bool stays_on_host;    /* the call goes only to the other lanes of this host */
};
extern const struct client_call_type client_call_list, client_call_kill, client_call_unblock,
    client_call_pause, client_call_unpause, client_call_redirect, client_call_monitor,
    client_call_hotkeys, client_call_gather, client_call_lane_repeat;

struct client_bus {
    struct list calls; /* calls that wait for answers, oldest first */
    uint64_t last_call_id;
    /* This node's clients that receive invalidations from other nodes, by id. */
    struct map listeners;
    uint64_t listeners_flush_at;
    /* By node id: the time until which that node is sent the lines of MONITOR. */
    uint64_t monitored_until[NODE_POSITIONS + 1];
    uint64_t monitoring_at;  /* when to tell the other nodes again that this one has monitors */
    struct buf script_lines; /* MONITOR lines of the scripts that ended in this loop iteration */
    struct buf lines;        /* MONITOR lines that this node's monitors have not been sent yet */
};

/* ---- client_bus.c ---- */
void client_bus_init(struct node *n);
/* Call it before the node's requests are freed. */
void client_bus_free(struct node *n);
/* Runs a call with the arguments `a` on all nodes, and replies to the command of `l`. If the
 * reply cannot wait (local_may_wait), so the other nodes run the call but the reply covers only
 * this node. */
void client_bus_call(struct local_context *l, const struct client_call_type *type,
                     const struct cmd_args *a);
/* Starts a call for which no command waits. The caller polls client_bus_result, which returns NULL
 * while answers are outstanding, and must free the call with client_bus_forget at any time. */
struct client_call *client_bus_ask(struct node *n, const struct client_call_type *type,
                                   const struct cmd_args *a);
const struct client_result *client_bus_result(const struct client_call *call);
void client_bus_forget(struct client_call *call);
/* Returns true if node `to` is connected and has sent something within the last two seconds. */
bool client_bus_reaches(const struct node *n, uint16_t to);
/* Sends a notice whose payload is `head` followed by `body`. Returns false, and drops the notice,
 * if node `to` is unreachable or too much data is already queued for it. Frames for one node arrive
 * in order, unless the connection is lost. */
bool client_bus_notify(struct node *n, uint16_t to, enum client_message type, struct bytes head,
                       struct bytes body);
/* The `reply` function of a call whose reply is OK. */
bool client_call_reply_ok(struct local_context *l, const struct client_result *sum,
                          struct request *r);
/* The functions named *_on_* handle a message from a peer. They read its payload from `r`, and set
 * r->bad if it is malformed. */
void client_bus_on_call(struct peer *p, const struct client_call_type *type, struct reader *r);
void client_bus_on_answer(struct peer *p, struct reader *r);
/* Periodic work: ends the calls that wait for lost nodes. */
void client_bus_tick(struct node *n);

/* ---- client_frames.c ---- */
/* Handles a WIRE_CLIENTS frame. Returns false if the frame is malformed. */
bool client_frame_receive(struct peer *p, struct bytes payload);

/* ---- gather.c ---- */
/* A report that SYNOD GATHER collects from all nodes. An array of these ends with {0}. */
struct gather_report {
    const char *name;
    const char *commands[4]; /* the user must also have the right to run these */
    void (*put)(struct node *n, struct reply *out);
    bool has_findings; /* so the user also needs the `findings_command` of each feature */
};

/* ---- lane_repeat.c ---- */
/* Returns true if the command addresses all lanes of this host. On a lane's own port it addresses
 * only that lane, because cluster clients send such a command to every node. */
static inline bool lanes_are_addressed(const struct local_context *l)
{
    return l->c && l->n->config.lanes.self.host && !l->c->labels.on_lane_port &&
           !l->c->labels.on_sentinel_port;
}
/* Replies OK to a command that has changed this node, such as CONFIG RESETSTAT. If it addresses all
 * lanes, first runs it on the others, where l->c is NULL. */
void lanes_repeat(struct local_context *l);

/* ---- tracking_redirect.c ---- */
/* Sends the keys in the tracker's batch to its redirect target on another node. Returns false if
 * the target has disconnected or its node is unreachable. */
bool redirect_send(struct tracker *t);
void redirect_on_invalidate(struct peer *p, struct reader *r);
void redirect_on_gone(struct peer *p, struct reader *r);
/* Periodic work: flushes the caches of listeners while invalidations may not arrive. */
void redirect_tick(struct node *n);

/* ---- monitor.c ---- */
void monitor_on_line(struct node *n, struct bytes line);
void monitor_on_monitoring(struct node *n, uint16_t from);
/* Periodic work: announces this node's monitors, and forgets those of silent nodes. */
void monitor_tick(struct node *n);
/* Sends the lines of this loop iteration. */
void monitor_end_iteration(struct node *n);

#endif
