/* A client: its connection, and the line in which its answers wait. */
#ifndef SYNOD_NODE_ROUTER_CLIENT_QUEUE_H
#define SYNOD_NODE_ROUTER_CLIENT_QUEUE_H

#include "node/groups/groups.h"
#include "redis/protocol/resp.h"

struct queued_reply { /* one a command, in order */
    struct reply_barrier barrier;
    uint32_t size; /* bytes that are next in client->held: its reply, unless it has a request */
    bool silent;   /* CLIENT REPLY OFF or SKIP */
    uint64_t began;
    const struct command *command; /* NULL: there is no such */
    uint32_t args_size; /* its words, next in client->said: as SLOWLOG shows them, or all of */
    uint32_t user_id;
    uint8_t version, db;
    int16_t slot;
    const struct command
        *evaluated_command; /* what was evaluated at once, and may have to be again; or NULL */
    struct request *request;
};

/* SKIP_NEXT: CLIENT REPLY SKIP itself is being answered (with nothing). */
enum client_reply_mode {
    CLIENT_REPLY_ON,
    CLIENT_REPLY_OFF,
    CLIENT_REPLY_SKIP_NEXT,
    CLIENT_REPLY_SKIP
};

/* When its node goes away (shutdown.c). ALONE: it wants no address. */
enum client_handoff {
    CLIENT_HANDOFF_OFF,
    CLIENT_HANDOFF_ON,
    CLIENT_HANDOFF_NO_ADDRESS,
    CLIENT_HANDOFF_SENT
};

/* What a READONLY client may have seen of a group, or written there (client.c). */
struct read_floor {
    uint64_t position;        /* a replica that has applied that has all of it; */
    uint64_t after_reply_seq; /* ... once the answers before this one have left */
};

struct client {
    struct list link;    /* node->clients */
    struct list waiting; /* node->waiting while it has answers, unless is_dormant (client.c) */
    struct node *node;
    struct io_conn *conn;
    uint64_t id;
    uint8_t version;
    uint8_t db; /* SELECT */
    struct resp_args args;
    struct queued_reply *replies; /* ring */
    uint32_t reply_head, reply_count, reply_capacity;
    uint64_t reply_seq;   /* of answers[head] */
    struct buf reply_buf; /* replies of evaluated answers, in order, from held_at on */
    size_t reply_buf_at;
    uint32_t request_count;           /* answers with a request */
    size_t request_bytes;             /* of arguments that these requests hold */
    size_t reserved_bytes;            /* of their replies: what they may be at most, or are */
    size_t reply_expected;            /* bytes, of the next of their replies, by those that came */
    uint64_t request_epoch;           /* leader_epoch when the oldest of them was made */
    struct request *pipeline_blocker; /* nothing is parsed before it is done */
    bool paused, closing;             /* closing: after the answers left */
    bool in_doubt;                    /* it is closed in the place of its next answer */
    size_t unread_bytes;              /* bytes that waited for it to read, at the last look */
    uint64_t progress_at;             /* when it was last seen that it reads, or need not */
    uint8_t reply_mode, handoff;
    bool readonly, no_evict, no_touch;
    struct user *user;        /* of node->access */
    uint32_t user_id;         /* users_ticket */
    bool authenticated;       /* it has shown that it is that */
    bool needs_auth;          /* ... or must yet */
    const char *close_reason; /* why it gets nothing more, and is closed soon; NULL: it is not */
    struct list monitor;      /* in node->access.monitors, or alone */
    bool deferred;            /* its next command waits for a later look: CLIENT PAUSE, limits */
    bool fenced;              /* ... or for all its answers to leave */
    bool expects_to_block;    /* it waited for a key, and will most likely again (blocked.c) */
    uint32_t lag_max_ms;      /* READONLY: how stale a read may be */
    struct read_floor *read_floors; /* [group]; NULL: it never said READONLY */
    uint32_t read_floor_count;
    bool stalled;           /* its next command waits for code that group 0 may have (script.c), */
    uint64_t stalled_since; /* since then; 0: it does not, nor did */
    bool script_fetched, script_failed; /* ... and the answer to that has come; it was none */
    bool stalled_for_functions;
    struct restore_task *restore;  /* RESTORE: its payload is being read (restore.c) */
    struct subscriber *subscriber; /* its subscriptions (pubsub_bus.h); NULL: none */
    struct tracker *tracker;       /* CLIENT TRACKING (tracking.c); NULL: off */
    uint64_t pushes_after;
    struct multi *multi;     /* MULTI and WATCH (multi.c); NULL: neither */
    struct session *session; /* BEGIN (txn_interactive.c); NULL: none */
    uint64_t *written;       /* bit per group: written to since the last WAIT; NULL: none */
    uint32_t written_words;
    char name[64], lib_name[64], lib_version[32];
    uint64_t created_at, active_at;
    int64_t created_ms;
    const struct command *last_command; /* NULL: none, or no such */
    struct buf args_buf; /* blobs: words of the commands under way, from said_at on */
    size_t args_buf_at;
    uint64_t terms_ended; /* as the node had it when its answers were last looked at */
    uint64_t commands, in_bytes;
};

/* ---- client_queue.c ---- */
void client_resume_pipeline(struct client *c);
void client_update_pause(struct client *c); /* or goes on, if it may */
struct request *
client_queue_request(struct client *c); /* adds an answer that waits for the returned request */
void client_queue_reply(struct client *c, struct reply_barrier barrier,
                        size_t reply_start); /* the reply was appended to c->held */
/* The same for a command that was evaluated here, for this slot (-1: none). */
void client_queue_evaluated(struct client *c, struct reply_barrier barrier, size_t reply_start,
                            const struct command *cmd, const struct cmd_args *a, int32_t slot);
/* Those of them whose leadership has ended become requests: what was not done is sent again. */
void client_requeue_lost(struct client *c);
/* Appends the words of its first answer as SLOWLOG shows them: blobs. */
void client_put_slowlog_args(const struct client *c, struct buf *out);
/* The i-th of those that have not left. */
static inline struct queued_reply *client_reply_at(const struct client *c, uint32_t i)
{
    return &c->replies[(c->reply_head + i) & (c->reply_capacity - 1)];
}
/* What it has not asked for leaves at once, or behind the answers before `pushes_after`. */
void client_push(struct client *c, struct bytes push);
void client_charge_bytes(struct client *c, struct request *r, size_t bytes);
/* Its reply takes so much of what the client may have waiting. */
void client_reserve_reply(struct request *r, size_t bytes);
/* It is this client that others wait for: what is there for it is not read, or under way. */
bool client_is_slow_reader(const struct client *c);
/* Its turn has come: all before it was answered, and read. */
bool client_is_next_reply(const struct client *c, const struct request *r);
/* May what waited here be evaluated now? Else its reply would pile up behind others. */
bool client_can_take_reply(const struct client *c, const struct request *r);
void client_note_write(struct client *c, uint32_t group);
/* READONLY: what it sees from now on never goes back, not behind its own writes either. */
void client_set_readonly(struct client *c);
void client_raise_read_floor(struct client *c, uint32_t group, uint64_t visible_position);
/* Its last answer, which has not left yet, is of this group. */
void client_note_pending_group(struct client *c, uint32_t group);
/* Has the replica here all that it may have seen? */
bool client_may_follower_read(struct client *c, const struct group *g);
/* Its time begins now: what it waited before does not count (SLOWLOG). */
void client_restart_timing(struct client *c, const struct request *r);
size_t client_in_flight(
    const struct client *c); /* bytes of commands under way, and of replies that have not left */
bool client_reply_buffer_full(const struct client *c);
bool client_must_pause(const struct client *c);
/* Of its first answer; NULL: that has none. */
const struct request *client_first_request(const struct client *c);

/* ---- route.c ---- */
/* A script came to keys of other groups, or (false) did not though it might have: the next time it
 * begins as a transaction, or does not. */
void script_note_cross_group(struct node *n, const struct command *cmd, const struct cmd_args *a,
                             bool cross_group);
bool script_known_cross_group(struct node *n, const struct command *cmd, const struct cmd_args *a);
#define SLOT_CROSS_GROUP (-2) /* of a command whose keys are of several groups */
/* The group of a command's keys; or answers the error and returns NULL. Keys of several
 * groups: NULL, no answer, and *slot is SLOT_SEVERAL. */
struct group *route_group(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          int32_t *slot, struct reply *out);
/* The slot of its first key, or that it names; -1: none. */
int32_t route_slot(struct node *n, const struct command *cmd, const struct cmd_args *a);
/* The one group of all its keys, and the slot of the first; else NULL. */
struct group *route_keys(struct node *n, const struct command *cmd, const struct cmd_args *a,
                         uint16_t *slot);

#endif
