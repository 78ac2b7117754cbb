/* A client: its connection, and the line in which its answers wait. */
#ifndef SYNOD_NODE_ROUTER_CLIENT_QUEUE_H
#define SYNOD_NODE_ROUTER_CLIENT_QUEUE_H

#include "node/groups/groups.h"
#include "redis/protocol/resp.h"

struct answer { /* one a command, in order */
    struct hold hold;
    uint32_t size; /* bytes that are next in client->held: its reply, unless it has a request */
    bool silent;   /* CLIENT REPLY OFF or SKIP */
    uint64_t began;
    const struct command *command; /* NULL: there is no such */
    uint32_t said_size; /* its words, next in client->said: as SLOWLOG shows them, or all of */
    uint32_t ticket;
    uint8_t version, db;
    int16_t slot;
    const struct command *ran; /* what was evaluated at once, and may have to be again; or NULL */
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
enum client_moves { CLIENT_STAYS, CLIENT_MOVES, CLIENT_MOVES_ALONE, CLIENT_TOLD };

/* What a READONLY client may have seen of a group, or written there (client.c). */
struct seen {
    uint64_t upto;  /* a replica that has applied that has all of it; */
    uint64_t asked; /* ... once the answers before this one have left */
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
    struct answer *answers; /* ring */
    uint32_t answer_head, answer_count, answer_capacity;
    uint64_t answer_seq; /* of answers[head] */
    struct buf held;     /* replies of evaluated answers, in order, from held_at on */
    size_t held_at;
    uint32_t async;          /* answers with a request */
    size_t async_bytes;      /* of arguments that these requests hold */
    size_t reserved;         /* of their replies: what they may be at most, or are */
    size_t reply_expected;   /* bytes, of the next of their replies, by those that came */
    uint64_t async_epoch;    /* leader_epoch when the oldest of them was made */
    struct request *barrier; /* nothing is parsed before it is done */
    bool paused, closing;    /* closing: after the answers left */
    bool in_doubt;           /* it is closed in the place of its next answer */
    size_t unread;           /* bytes that waited for it to read, at the last look */
    uint64_t moved_at;       /* when it was last seen that it reads, or need not */
    uint8_t reply_mode, moves;
    bool readonly, no_evict, no_touch;
    struct user *user;   /* of node->access */
    uint32_t ticket;     /* users_ticket */
    bool known;          /* it has shown that it is that */
    bool stranger;       /* ... or must yet */
    const char *cut_off; /* why it gets nothing more, and is closed soon; NULL: it is not */
    struct list monitor; /* in node->access.monitors, or alone */
    bool held_back;      /* its next command waits for a later look: CLIENT PAUSE, limits */
    bool fenced;         /* ... or for all its answers to leave */
    bool idles;          /* it waited for a key, and will most likely again (blocked.c) */
    uint32_t lag_max_ms; /* READONLY: how stale a read may be */
    struct seen *seen;   /* [group]; NULL: it never said READONLY */
    uint32_t seen_groups;
    bool stalled;           /* its next command waits for code that group 0 may have (script.c), */
    uint64_t stalled_since; /* since then; 0: it does not, nor did */
    bool script_asked, script_failed; /* ... and the answer to that has come; it was none */
    bool stalled_for_functions;
    struct undumping *undumping; /* RESTORE: its payload is being read (restore.c) */
    struct listener *listener;   /* its subscriptions (pubsub_bus.h); NULL: none */
    struct tracker *tracker;     /* CLIENT TRACKING (tracking.c); NULL: off */
    uint64_t pushes_after;
    struct multi *multi;     /* MULTI and WATCH (multi.c); NULL: neither */
    struct session *session; /* BEGIN (txn_interactive.c); NULL: none */
    uint64_t *written;       /* bit per group: written to since the last WAIT; NULL: none */
    uint32_t written_words;
    char name[64], lib_name[64], lib_version[32];
    uint64_t created_at, active_at;
    int64_t created_ms;
    const struct command *last_command; /* NULL: none, or no such */
    struct buf said; /* blobs: words of the commands under way, from said_at on */
    size_t said_at;
    uint64_t eras_ended; /* as the node had it when its answers were last looked at */
    uint64_t commands, in_bytes;
};

/* ---- client_queue.c ---- */
void client_unblock(struct client *c);
void client_pause(struct client *c); /* or goes on, if it may */
struct request *
client_request(struct client *c); /* adds an answer that waits for the returned request */
void client_answer(struct client *c, struct hold hold,
                   size_t held_before); /* the reply was appended to c->held */
/* The same for a command that was evaluated here, for this slot (-1: none). */
void client_answer_ran(struct client *c, struct hold hold, size_t held_before,
                       const struct command *cmd, const struct cmd_args *a, int32_t slot);
/* Those of them whose leadership has ended become requests: what was not done is sent again. */
void client_rescue(struct client *c);
/* Appends the words of its first answer as SLOWLOG shows them: blobs. */
void client_put_words(const struct client *c, struct buf *out);
/* The i-th of those that have not left. */
static inline struct answer *client_answer_at(const struct client *c, uint32_t i)
{
    return &c->answers[(c->answer_head + i) & (c->answer_capacity - 1)];
}
/* What it has not asked for leaves at once, or behind the answers before `pushes_after`. */
void client_tell(struct client *c, struct bytes push);
void client_hold_bytes(struct client *c, struct request *r, size_t bytes);
/* Its reply takes so much of what the client may have waiting. */
void client_reserve(struct request *r, size_t bytes);
/* It is this client that others wait for: what is there for it is not read, or under way. */
bool client_lags(const struct client *c);
/* Its turn has come: all before it was answered, and read. */
bool client_awaits(const struct client *c, const struct request *r);
/* May what waited here be evaluated now? Else its reply would pile up behind others. */
bool client_takes(const struct client *c, const struct request *r);
void client_wrote(struct client *c, uint32_t group);
/* READONLY: what it sees from now on never goes back, not behind its own writes either. */
void client_reads_only(struct client *c);
void client_saw(struct client *c, uint32_t group, uint64_t upto);
/* Its last answer, which has not left yet, is of this group. */
void client_asked(struct client *c, uint32_t group);
/* Has the replica here all that it may have seen? */
bool client_may_read(struct client *c, const struct group *g);
/* Its time begins now: what it waited before does not count (SLOWLOG). */
void client_begins_again(struct client *c, const struct request *r);
size_t client_in_flight(
    const struct client *c); /* bytes of commands under way, and of replies that have not left */
bool client_has_enough(const struct client *c);
bool client_must_pause(const struct client *c);
/* Of its first answer; NULL: that has none. */
const struct request *client_first_request(const struct client *c);

/* ---- route.c ---- */
/* A script came to keys of other groups, or (false) did not though it might have: the next time it
 * begins as a transaction, or does not. */
void script_note_abroad(struct node *n, const struct command *cmd, const struct cmd_args *a,
                        bool abroad);
bool script_goes_abroad(struct node *n, const struct command *cmd, const struct cmd_args *a);
#define SLOT_SEVERAL (-2) /* of a command whose keys are of several groups */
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
