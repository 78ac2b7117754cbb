/* A client connection (struct client) and its reply queue. Commands may finish in any order, but
 * their replies leave in command order, so each command has one entry in the queue. Threading:
 * event loop only. */
#ifndef SYNOD_NODE_ROUTER_CLIENT_QUEUE_H
#define SYNOD_NODE_ROUTER_CLIENT_QUEUE_H

#include "node/groups/groups.h"
#include "node/router/client_wait.h"
#include "node/router/deadline.h"
#include "redis/protocol/resp.h"
#include "txn/order.h"

struct queued_reply { /* one per command, in command order */
    struct reply_barrier barrier;
    uint32_t size;        /* size of its reply in client->replies.buf; unused if it has a request */
    bool silent;          /* CLIENT REPLY OFF or SKIP */
    bool is_muted;        /* `evaluated_command` is a muted script (struct publisher) */
    enum failure failure; /* of its reply in client->replies.buf */
    uint64_t began;
    const struct command *command; /* as the client sent it; NULL if it was not admitted */
    /* The command for statistics, which is without TRACE or IDEMPOTENT; NULL if it is unknown. */
    const struct command *counted;
    /* The bytes that it has in the client's argument buffer. The first `logged_size` of them are
     * the client's arguments, shortened for SLOWLOG. The rest are those of `evaluated_command`. The
     * first part is omitted if it follows from the second, or if the buffer is full. */
    uint32_t args_size, logged_size;
    uint32_t request_bytes; /* the size of the command as the client sent it */
    uint32_t compute_ns;    /* the time spent on it before it was queued; a request has the rest */
    struct caller caller;
    int16_t slot;
    uint16_t waited_ms; /* the part of its deadline that had passed at `began` */
    /* The command, if this node executed it immediately as its group's leader; otherwise NULL. It
     * is kept so that it can be resent if the leader changes before its result is committed. */
    const struct command *evaluated_command;
    struct request *request;
};

/* The client's CLIENT REPLY mode, which can suppress replies. SKIP_NEXT means that the CLIENT REPLY
 * SKIP command itself is being processed, which gets no reply either. */
enum client_reply_mode {
    CLIENT_REPLY_ON,
    CLIENT_REPLY_OFF,
    CLIENT_REPLY_SKIP_NEXT,
    CLIENT_REPLY_SKIP
};

/* Whether the client wants a notification when this node shuts down (shutdown.c). ON includes
 * another node's address to reconnect to, NO_ADDRESS omits it, and SENT means that the client has
 * been notified. */
enum client_handoff {
    CLIENT_HANDOFF_OFF,
    CLIENT_HANDOFF_ON,
    CLIENT_HANDOFF_NO_ADDRESS,
    CLIENT_HANDOFF_SENT
};

/* For a READONLY client and one group: how far a follower must have caught up, so that the client
 * never reads older data than it has already read or written. */
struct read_floor {
    uint32_t group;
    uint64_t position; /* a follower must have applied this log position */
    /* The sequence number that follows the client's latest command for this group. Follower reads
     * wait until all earlier replies are sent, because only then is the required log index
     * known. */
    uint64_t after_reply_seq;
};

/* The messages that a client's unfinished commands publish (publish_order.c). */
struct client_publishing {
    struct publisher publisher;     /* the place of the latest command that may publish */
    struct message_receipt receipt; /* for the messages that this node has sent for the client */
    bool never_mutes;               /* a leader has sent one of its muted scripts back */
};

/* A client's queue of replies, with one entry for each command (client_queue.c). frontend/client.c
 * sends and removes the entries. */
struct client_replies {
    struct queued_reply *item; /* ring buffer */
    uint32_t head, count, capacity;
    uint64_t seq;   /* sequence number of item[head] */
    struct buf buf; /* encoded replies of evaluated commands, in order, from buf_at */
    size_t buf_at;
    /* arguments of the client's unfinished commands, length-prefixed, from offset args_buf_at */
    struct buf args_buf;
    size_t args_buf_at;
    uint32_t request_bytes;        /* the size of the command that is being dispatched */
    const struct command *counted; /* for that command's entry */
    uint64_t compute_ns;           /* the time spent on evaluating that command so far */
    enum failure failure;          /* of the latest error that was written for that command */
    /* the node's count of ended leader terms when this client's replies were last checked */
    uint64_t terms_ended;
    uint64_t advanced_at; /* when an entry was last removed, or a fan-out last finished a step */
    struct client_publishing publishing;
};

/* Counts and memory totals for those commands of a client that could not complete at once, because
 * they must wait or were forwarded to another node (client_queue.c). */
struct client_requests {
    uint32_t count; /* queued replies that have a request */
    size_t bytes;   /* bytes of arguments that those requests hold */
    /* The bytes of the client's output limit that are reserved for replies to its unfinished
     * requests: each reply's maximum size, or its actual size once known. */
    size_t reserved_bytes;
    size_t reply_expected; /* expected size of their next reply, from earlier ones */
    uint64_t progress_at;  /* when the oldest unfinished request was last executed */
    uint64_t finished_end; /* the requests before this number have finished (timeout.c) */
    uint64_t began_at;     /* since when the next command has waited for the cluster, or 0 */
    uint64_t deferred_at, deferred_seq; /* credit_note_deferred */
    uint64_t rejected_end;       /* earlier commands fail with OOM if a leader returns them */
    uint64_t batched_writes_end; /* follows the latest write that may share a commit */
    uint64_t held_since; /* when the next command first had to wait for its dispatch; 0: not yet */
    bool abandoned;      /* the client has timed out, so none of its writes may start (abandon.c) */
};

/* State for detecting a client that has stopped reading its replies (frontend/client.c). */
struct client_output {
    size_t unread_bytes;      /* output that it had not read at the last check */
    uint64_t progress_at;     /* when it last read output, or had none to read */
    uint64_t lags_since;      /* frontend/push.h; 0 if it does not lag */
    struct held_pushes *held; /* messages that wait for replies (frontend/push.c); NULL: none */
};

/* The limits on how stale the data may be when a READONLY client reads from follower replicas
 * (client_queue.c). */
struct client_follower_reads {
    struct read_floor *floors; /* by group id; NULL: it never sent READONLY */
    uint32_t floor_count;
    uint32_t lag_max_ms;      /* READONLY: staleness limit for follower reads */
    uint32_t user_lag_max_ms; /* the ACL rule maxlag, as it was last applied */
    bool has_maxlag;          /* the limit is no default, so it also applies to a standby's lag */
    bool has_own_maxlag;      /* the client has chosen it */
};

/* A client's linearizable reads at followers (frontend/follower_reads.h). */
struct client_read_index {
    /* The first `covered_end` bytes of the connection had arrived before the round with the number
     * `round_min` was sent. If that number is 0, their commands are forwarded. */
    uint64_t covered_end, round_min;
    uint64_t covered_epoch; /* node.leader_epoch when they were set */
    struct list link;       /* in the list of the round or the fetch for which it waits */
    bool repeats;           /* its next command has been dispatched before, and had to wait */
    bool had_unknown;       /* it has received an UNKNOWN error */
    uint8_t attempts;       /* how often that command has been dispatched again */
    /* After reads over groups have waited in vain, this many become transactions at once. */
    uint8_t cut_skips, cut_failures;
    struct read_cut *cut; /* owned; the instant of its current reads over groups, or NULL */
    uint64_t relays_from; /* no read is relayed before client.commands has this value */
};

enum script_fetch { SCRIPT_FETCH_UNFINISHED, SCRIPT_FETCH_DONE, SCRIPT_FETCH_FAILED };

/* The state of a client whose next command waits while its Lua script or function is fetched from
 * group 0, which stores all scripts (frontend/script.c). */
struct client_script_wait {
    uint64_t since; /* when the wait for script code began; 0: it has not waited */
    uint8_t fetch;  /* enum script_fetch */
};

/* The groups that the client has written to since its last WAIT (client_queue.c). */
struct client_written {
    uint64_t *bits; /* one bit for each group; NULL: none */
    uint32_t words;
};

/* The description that a client gives of itself (frontend/client_admin.c). */
struct client_labels {
    struct buf name, lib_name, lib_version; /* printable ASCII; empty if not set */
    bool follows_redirects;                 /* CLIENT CAPA redirect */
    bool wants_cluster;                     /* CLIENT CAPA cluster */
    bool on_lane_port;                      /* it addresses one lane, and not the host */
    bool on_sentinel_port;                  /* it sees the node as a Redis Sentinel */
    bool is_unlogged;              /* COMMANDLOG omits its commands; no command may set this */
    uint8_t feature[FEATURES_MAX]; /* a byte for each feature (core/feature.h) */
};

struct client {
    struct list link;    /* node->clients.all */
    struct list waiting; /* in node->clients.with_replies, unless is_dormant (client.c) */
    struct node *node;
    struct io_conn *conn;
    uint64_t id;
    uint8_t version;
    uint8_t db;            /* SELECT */
    struct resp_args args; /* of the current command, or the parser's state for an incomplete one */
    struct resp_skip rejected; /* the rest of a command that was rejected before it had arrived */
    struct window *window;     /* while its input is being dispatched (window.h); otherwise NULL */
    struct client_replies replies;
    struct client_requests requests;
    struct order order;   /* has one command for each entry of `replies` */
    bool paused, closing; /* closing: close once all replies are sent */
    bool in_doubt;        /* close the connection instead of sending the next reply */
    struct client_output output;
    uint8_t reply_mode, handoff, waiver, own_waiver; /* see order_waiver.h for the last two */
    bool readonly, no_evict, no_touch;
    struct user *user;          /* points into node->access */
    uint32_t follow_epoch;      /* set by SYNOD FOLLOW ATTACH; 0 for an ordinary connection */
    uint32_t user_id;           /* from users_request_id */
    bool authenticated;         /* it has authenticated as `user` */
    bool needs_auth;            /* it must authenticate before it may run commands */
    struct client_login *login; /* frontend/login.h; NULL if its login never ends */
    uint8_t reserved;           /* enum reserved_state (frontend/reserved.h); 0 within maxclients */
    /* If not NULL, the reason why the client's connection is about to be closed. The client then
     * gets no more output. */
    const char *close_reason;
    struct list monitor; /* in node->access.monitors, or unlinked */
    /* True if the client's last blocking command, such as BLPOP, found no data and had to wait, so
     * its next one probably will too (blocked.c). */
    bool expects_to_block;
    struct client_follower_reads follower_reads;
    struct client_read_index read_index;
    uint8_t wait; /* enum client_wait; only client_wait.c changes it */
    struct client_script_wait script_wait;
    struct restore_task *restore;  /* RESTORE payload that is being parsed (restore.c) */
    struct subscriber *subscriber; /* its subscriptions (pubsub_bus.h); NULL: none */
    struct tracker *tracker;       /* CLIENT TRACKING (tracking.c); NULL: off */
    uint64_t pushes_after;
    struct multi *multi;       /* MULTI and WATCH (multi.c); NULL: neither */
    uint64_t watched_exec_end; /* follows the number of its latest EXEC with watched keys */
    uint32_t watch_count;      /* of its watched keys; a key counts each time it is named */
    /* the commands that an EXEC runs after its commit (multi_tail.h); NULL: none */
    struct multi_tail *exec_tail;
    struct session *session; /* BEGIN (txn_interactive.c); NULL: none */
    struct client_written written;
    struct client_last_keyed { /* its latest command with keys (route.c) */
        uint64_t end;          /* follows that command's number */
        int32_t slot;
        bool more_input, mixes_slots; /* `mixes_slots`: its pipeline has used several slots */
    } last_keyed;
    struct client_labels labels;
    uint64_t created_at, active_at;
    int64_t created_ms;
    const struct command *last_command; /* NULL: none, or unknown command */
    uint64_t commands, in_bytes;
    struct {                 /* frontend/wind_down.h */
        uint64_t seen_end;   /* an offset among all bytes of the connection */
        uint64_t arrived_at; /* when it was reached */
        /* Follows the number of the first command in its current pipeline that may write; or 0. */
        uint64_t first_write_end;
        uint64_t part_start; /* `in_bytes` when input last found the connection idle */
        bool pipelines;      /* more input has once followed a command that may write */
        bool winds_down;     /* because the node stops */
        bool is_first;       /* the next command or transaction has found the connection idle */
    } input;
};

/* Returns the settings under which the client's next command runs. */
static inline struct caller client_caller(const struct client *c)
{
    return (struct caller){c->user_id, c->follow_epoch, c->db,
                           c->version, c->no_touch,     .order = c->waiver};
}

/* ---- client_queue.c ---- */
/* Returns a writer for the reply of the command that is being dispatched. */
static inline struct reply client_reply_writer(struct client *c)
{
    return (struct reply){&c->replies.buf, c->version, .failure = &c->replies.failure};
}
/* Returns the facts on which the effect of a command's failure on its pipeline depends
 * (txn/order.h). `cmd` is NULL for an unknown command. */
static inline uint32_t client_failure_facts(const struct client *c, const struct command *cmd)
{
    if (!cmd) return 0;
    bool writes = cmd->flags & CMD_WRITE && !c->session;
    return (writes ? ORDER_WRITES : 0) | (cmd->flags & CMD_ADMIN ? ORDER_ADMIN : 0);
}
/* Creates a request object for the client's current command, which cannot complete at once, and
 * reserves its place in the client's ordered queue of replies. */
struct request *client_queue_request(struct client *c);
/* Adds a finished reply, already written to the client's reply buffer at offset `reply_start`, to
 * the client's reply queue. The reply is sent once `barrier` is ready, that is, once the data that
 * the command wrote or read is committed. */
void client_queue_reply(struct client *c, struct reply_barrier barrier, size_t reply_start);
/* Queues the reply to a command that this node executed as its group's leader. The reply is sent
 * once the data that the command wrote or read is committed (`barrier`). Also saves the command, so
 * that it can be resent if this node stops being the leader first. `slot` is the command's hash
 * slot, or -1. */
void client_queue_evaluated(struct client *c, struct reply_barrier barrier, size_t reply_start,
                            const struct command *cmd, const struct cmd_args *a, int32_t slot);
/* Handles the client's commands that this node executed as a group's leader, but whose replies were
 * still unsent when its term as leader ended. Turns them into requests, so that those that did not
 * take effect are resent to the new leader. */
void client_requeue_lost(struct client *c);
/* Appends the arguments of the client's oldest queued command to `out` as length-prefixed strings,
 * shortened as SLOWLOG shows them. */
void client_put_slowlog_args(const struct client *c, struct buf *out);
/* Returns entry `i` of the client's queue of unsent replies; 0 is the oldest. */
static inline struct queued_reply *client_reply_at(const struct client *c, uint32_t i)
{
    return &c->replies.item[(c->replies.head + i) & (c->replies.capacity - 1)];
}
/* Returns the request of the command with this sequence number, or NULL if it has none. */
static inline struct request *client_request_at(const struct client *c, uint64_t seq)
{
    return client_reply_at(c, (uint32_t)(seq - c->replies.seq))->request;
}
/* Sends an out-of-band message, such as a pub/sub message, to the client. The message is sent at
 * once, unless replies that must precede it (those numbered below c->pushes_after) are still
 * unsent; it is then queued. */
void client_push(struct client *c, struct bytes push);
void client_charge_bytes(struct client *c, struct request *r, size_t bytes);
/* Sets how many bytes of its client's output limit are reserved for the request's reply. */
void client_reserve_reply(struct request *r, size_t bytes);
/* Returns true if the reply to request `r` is the next one due to the client, and the client's
 * socket has no large backlog of unread output. */
bool client_is_next_reply(const struct client *c, const struct request *r);
/* Returns true if the connections of the client's user have more than its `maxbytes` in flight
 * (frontend/user_memory.h). The client's commands and large replies must then wait. */
bool client_is_throttled(const struct client *c);
/* Records that a running request holds `bytes` for its reply, if its user has `maxbytes`. */
void client_charge_reply(struct request *r, size_t bytes);
/* Returns true if a running request must fail with FAILURE_MEMORY_BUDGET and TEXT_OVERDRAWN,
 * because of the other replies of its user (frontend/user_memory.h). */
bool client_is_overdrawn(const struct request *r);
#define TEXT_OVERDRAWN                                                                             \
    "this node is short of memory, and the user's pending replies far exceed its maxbytes; "       \
    "nothing was changed. Read them, and send fewer large commands at once"
/* Returns true if the client has room for the reply to its waiting request `r`, so that the request
 * may be executed now. Returns false if the reply would only add to a full output buffer. */
bool client_can_take_reply(const struct client *c, const struct request *r);
void client_note_write(struct client *c, uint32_t group);
/* Enables follower reads (READONLY). From now on the client's reads are monotonic and include its
 * own writes. */
void client_set_readonly(struct client *c);
void client_raise_read_floor(struct client *c, uint32_t group, uint64_t visible_position);
/* Records that the client's newest command was sent to this group. Until that command's reply is
 * sent, the client's reads in this group are not served by a follower, which might not have its
 * result yet. */
void client_note_pending_group(struct client *c, uint32_t group);
/* Returns true if the local replica of `g` has applied everything that this READONLY client may
 * have read or written. */
bool client_may_follower_read(struct client *c, const struct group *g);
/* Restarts the SLOWLOG timer of a blocking command, such as BLPOP, so that the time it spent
 * waiting for data does not count as execution time. */
void client_restart_timing(struct client *c, const struct request *r);
/* Returns the deadline with which the entry's command was dispatched. */
static inline struct deadline client_reply_deadline(const struct queued_reply *a)
{
    return deadline_start(a->began - a->waited_ms * MS);
}

/* ---- client_wait.c ---- */
/* Pauses or resumes reading from the client's socket, according to whether the client must
 * currently wait (backpressure). */
void client_update_pause(struct client *c);
/* Returns the request that will supply the client's next reply, or NULL if no reply is queued or
 * the next one does not depend on a request. */
const struct request *client_first_request(const struct client *c);
/* Returns true if the client itself is the reason why its requests are delayed: it is not reading
 * its output, or its oldest request waits for the transfer of a large reply. */
bool client_is_slow_reader(const struct client *c);
/* Returns the newest request that holds up the client's later commands, or NULL. */
struct request *client_holding_request(const struct client *c);
/* Returns the bytes held for the client's unfinished commands and unsent replies. */
size_t client_in_flight(const struct client *c);
/* Returns true if the client's buffered and reserved replies exceed the limit. */
bool client_reply_buffer_full(const struct client *c);

/* Keeps the client's next reads from being relayed to followers, because a change of route makes a
 * pipeline wait. */
static inline void client_pause_relays(struct client *c)
{
    c->read_index.relays_from = c->commands + (c->node->config.loop_seems_busy ? 2 : 128);
}

/* ---- publish_order.c ---- */
/* Returns true if the command may publish a message. Subscribers do not matter, because this node
 * may not know them yet. */
bool publish_order_applies(const struct command *cmd, const struct cmd_args *a);
/* Returns true if the command may cause a keyspace event. */
bool publish_order_may_notify(const struct node *n, const struct command *cmd);
/* Returns the sender (txn/order.h) of a command that may publish, if it starts in `group`. */
uint32_t publish_order_sender(const struct client *c, const struct command *cmd,
                              const struct cmd_args *a, uint32_t group);
/* Call when a command with this place, which may be NULL, has returned from its leader to become a
 * transaction. Returns true if it was muted. The client's scripts are then no longer muted. */
bool publish_order_note_return(struct client *c, const struct publisher *place);
/* Call before the client's command starts in `group`, which may also be an ORDER_SENDER constant,
 * and before it is added to the reply queue. */
void publish_order_enter(struct client *c, const struct command *cmd, const struct cmd_args *a,
                         uint32_t group);
/* Returns the place of the client's command with the reply number `seq` if that was the last one to
 * enter and may publish, and otherwise NULL. */
static inline const struct publisher *publish_order_place(const struct client *c, uint64_t seq)
{
    return c->order.publishing.end == seq + 1 ? &c->replies.publishing.publisher : NULL;
}
/* Publishes the messages that travelled with the client's next replies. Returns true if all
 * messages that this node has published for the client are confirmed. */
bool publish_order_may_reply(struct client *c);
/* Publishes the messages of a closed connection's finished commands, up to the first unfinished
 * command that may publish. */
void publish_order_client_gone(struct client *c);

/* ---- route.c ---- */
/* Records whether this script accessed keys of several groups. If it did, its next run starts as a
 * cross-group transaction. */
void script_note_cross_group(struct node *n, const struct command *cmd, const struct cmd_args *a,
                             bool cross_group);
bool script_known_cross_group(struct node *n, const struct command *cmd, const struct cmd_args *a);
#define SLOT_CROSS_GROUP (-2) /* the command needs a cross-group transaction */
/* Returns the group that owns the command's keys, and sets *slot to the first key's slot (-1: no
 * keys). For invalid arguments, writes an error to `out` and returns NULL. If the command needs a
 * cross-group transaction, returns NULL without a reply and sets *slot to SLOT_CROSS_GROUP. Counts
 * the command in the statistics from which the number of groups is chosen. */
struct group *route_group(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          int32_t *slot, struct reply *out);
/* Returns true if the command's keys are in several slots, or route_group would report
 * SLOT_CROSS_GROUP. Does not count the command. */
bool route_is_multi_slot(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Returns the slot of the command's first key, or the slot that it names explicitly; -1 if there is
 * none. */
int32_t route_slot(struct node *n, const struct command *cmd, const struct cmd_args *a);
/* Returns the group that owns all keys of the command, and sets *slot to the first key's slot.
 * Returns NULL if there are no keys or they span groups. */
struct group *route_keys(struct node *n, const struct command *cmd, const struct cmd_args *a,
                         uint16_t *slot);
/* Returns true if the command may access keys that it does not name, in any group: it is or
 * contains a script, or a SORT with a pattern. */
bool route_has_undeclared_keys(const struct command *cmd, const struct cmd_args *a);
/* Returns true if a colocation rule gives one of the command's keys another slot than the one that
 * a Redis Cluster client computes. */
bool route_has_colocated_key(const struct node *n, const struct command *cmd,
                             const struct cmd_args *a);

#endif
