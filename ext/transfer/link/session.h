/* A running link: its two connections, its copy of the checkpoint, and its log.
 *
 * A link keeps no state of its own. After any failure it closes both
 * connections, and continues from the destination's checkpoint. A function that returns false or
 * NULL has set `failure` and `error`. All calls block. */
#ifndef SYNOD_TRANSFER_LINK_SESSION_H
#define SYNOD_TRANSFER_LINK_SESSION_H

#include "base/key_table.h"
#include "base/log_level.h"
#include "ext/transfer/link/plan.h"
#include "ext/transfer/link/registration.h"
#include "ext/transfer/migrate/source.h"
#include "features/feeds/catalog.h"

/* An idle link writes its checkpoint this often, to show its lag and to notice lost writes. */
#define LINK_HEARTBEAT_MS 5000
/* The events between two markers may be as large as this many batches before they are divided. */
#define LINK_CUT_BATCHES 4

#define LINK_STREAMS_MAX 10000 /* The most streams that one pattern may match. */

#define LINK_ACCEPT_GAP "run this command once with --accept-gap, or always with --on-gap skip"

struct link_side {
    const char *role, *option; /* For messages, such as "source" and "from". */
    const char *user, *password_file, *cacert, *cert, *key;
    const char *password; /* used without a password_file; may be NULL */
    char address[SOURCE_HOSTS_MAX][OPTION_ADDRESS_MAX];
    unsigned addresses, current;
    char password_advice[80], tls_advice[160];
    struct client *client; /* NULL while disconnected. */
    struct link_clock clock;
    uint64_t clock_read_ms; /* The clock_ms() of that reading. */
};

enum link_failure {
    LINK_WAIT,    /* The cause may pass, so try again after a pause. */
    LINK_RESTART, /* The link has corrected something, and can continue at once. */
    LINK_RIVAL,   /* The checkpoint has changed. */
    LINK_STOP     /* Only an operator can help. */
};

struct link {
    const char *stream, *streams, *feed; /* Only one of them is not NULL. */
    const char *ends_feed;               /* For `streams`: the option, or own_ends_feed. */
    char own_ends_feed[FEED_NAME_MAX + 1];
    uint64_t db, batch_bytes_max, timeout_ms, trim_after_ms, delay_ms, verify_every_ms;
    bool replace, once, skips_gaps;
    struct link_side from, to;

    struct buf name;                   /* The checkpoint's key. */
    struct link_checkpoint checkpoint; /* As last read or written. */
    struct link_checkpoint written;    /* As last written by this process. */
    bool loaded;                       /* `checkpoint` was read on this connection. */
    uint64_t losses, lost_ms; /* How often it has vanished recently, and when it last did. */
    uint64_t first_version, versions; /* The range of versions that this process has used. */
    uint64_t commits, committed_ms;   /* This process's commits, and the last one's clock_ms(). */
    uint64_t advances;                /* The commits that did not leave the link where it was. */
    uint64_t batch_bytes, shrunk_ms;  /* The limit falls if the destination rejects a batch. */
    uint64_t read_count;
    size_t reply_bytes; /* The size of the last reply. */
    uint64_t goal_ms;   /* With `once`: the link is done when it has the feed before this time. */
    bool done;
    struct registration registration; /* For a feed, and for a pattern's feed of ended streams. */
    bool is_named;                    /* The checkpoint has the name of that registration. */
    struct buf upstream;              /* For a feed: the result of link_check_loops. */
    uint64_t loops_checked_ms;        /* The clock_ms() of that call, or 0. */
    bool upstream_has_changed;        /* Another call is due. */
    bool allows_oom;                  /* The batches only make values smaller. */
    bool is_rejected_as_full;         /* The last batch got -OOM from a full destination. */
    int64_t skew_ms; /* For a feed: link_clock_skew_ms at the last link_receive_skew. */
    bool is_full;    /* The destination has had no room, and the link has not advanced since. */
    /* The destination's first and last -OOM. A long time without one starts a new period. */
    uint64_t full_since_ms, full_ms;
    uint64_t prune_at_ms;    /* The earliest time of the next search for keys to delete. */
    bool item_is_refused;    /* The last batch had one large item, and got an error. */
    uint64_t refused_digest; /* Of the stream entry that was that item, or 0. */
    char subject[SOURCE_ERROR_MAX /
                 2]; /* For errors: the remedy if the batch's one item is too large. */

    enum link_failure failure;
    char error[SOURCE_ERROR_MAX];
    uint64_t outage_ms, remind_ms; /* When the failures began, or 0; when to log them again. */
    uint64_t log_debt_ms, lines_dropped;
};

/* Logs a line on stderr. After a burst, it drops all but one line per minute, except for errors. */
void link_log(struct link *l, enum log_level level, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
bool link_fail(struct link *l, enum link_failure failure, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Fails after the error or unexpected reply `r`, or after a broken connection if `r` is NULL.
 * `action` completes the words "cannot ...". */
bool link_reject(struct link *l, struct link_side *s, const struct client_reply *r,
                 const char *action);

/* Fails after an entry of a feed that is LINK_ENTRY_UNKNOWN. */
bool link_reject_entry(struct link *l, const struct client_reply *entry);

bool link_connect(struct link *l, struct link_side *s);
/* Appends a request to the side's pipeline. The arguments are struct bytes. */
#define LINK_SEND(s, ...)                                                                          \
    client_append((s)->client, sizeof((struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes),       \
                  (struct bytes[]){__VA_ARGS__})
/* Sends the pipeline and returns the next reply, which may be an error. The timeout applies only
 * while no data moves, so that a large batch can cross a thin link. */
const struct client_reply *link_receive(struct link *l, struct link_side *s, const char *action);
/* Like link_receive, but fails after an error reply. */
const struct client_reply *link_reply(struct link *l, struct link_side *s, const char *action);
/* Like link_receive, for the reply to a read of `count` entries from the source. Restarts with a
 * lower `read_count` if the reply is too large for the link or for the source. */
const struct client_reply *link_receive_entries(struct link *l, uint64_t count, const char *action);
/* Receives the source's reply to ROLE, and fails unless that cluster is the primary. The link would
 * otherwise report a retired cluster's last state as current. */
bool link_receive_role(struct link *l);
/* Receives the source's reply to TIME, which was not sent before clock_ms() was `sent_ms`, and sets
 * `skew_ms`. The destination must have no outstanding replies. */
bool link_receive_skew(struct link *l, uint64_t sent_ms);
/* Returns the destination's time of day. The clock of a site may be wrong. */
uint64_t link_destination_ms(const struct link *l);

/* Calls `each` with the name and the fields of every checkpoint that the side's user may read, and
 * whose link writes some keys that match `pattern`, until it returns false. */
typedef bool link_each_fn(void *ctx, struct bytes name, const struct client_reply *fields);
bool link_each_checkpoint(struct link *l, struct link_side *s, struct bytes pattern,
                          link_each_fn *each, void *ctx);
/* Fails if another link writes such keys at the destination. */
bool link_check_overlap(struct link *l, struct bytes pattern);
/* Reads the checkpoint `name` from the destination, and returns its fields. */
const struct client_reply *link_load(struct link *l);
/* Applies the batch and stores `next`, in one transaction, and empties the batch. If a guard
 * fails, the function succeeds without a change, and sets *guard to the script's reply. */
bool link_commit(struct link *l, struct link_batch *b, struct link_checkpoint next,
                 const struct client_reply **guard);
/* Stores the error in the checkpoint, until the next batch. The reply is "changed" if the
 * checkpoint is no longer the one that the link has read. */
const struct client_reply *link_store_error(struct link *l, const char *error);
bool link_heartbeat_is_due(const struct link *l);
/* Records the checkpoint's position at the source, and trims the feed if that is due. The source
 * must have no outstanding replies. */
bool link_acknowledge(struct link *l, bool has_backlog);

/* These run on a connected link until it fails or is done. */
bool link_run_stream(struct link *l);
bool link_run_feed(struct link *l);

/* ---- stream_ends.c ---- */

/* One connection's reading of the feed of ended streams. {0} is its initial state. */
struct link_ends {
    bool is_open;  /* Otherwise the link cannot learn of streams that end. */
    bool has_more; /* The feed probably has further entries. */
    uint64_t open_at_ms;
    /* By the source's commit clock: the time of the last read, and that before which the link has
     * read all events. */
    uint64_t now_ms, complete_ms;
    uint64_t flush_ms; /* The time of the last flush, which has an entry for each group. */
    const char *gap;   /* The cause of a gap in unknown streams, which the caller must record. */
};
#define LINK_ENDS_READ_MAX 500

/* Sets ends_feed, unless an option has. */
void link_ends_name(struct link *l);
/* Creates the feed if that is possible. Needs no destination. */
bool link_ends_prepare(struct link *l);
/* Calls `each` for up to LINK_ENDS_READ_MAX streams that have ended after `next`, and advances it.
 * The caller must commit `next` with the effects of these calls, or reset `e`. */
typedef void link_end_fn(void *ctx, struct bytes key, uint64_t origin, uint64_t added);
bool link_ends_read(struct link *l, struct link_ends *e, struct link_checkpoint *next,
                    link_end_fn *each, void *ctx);

/* ---- loops.c ---- */

/* Fails if some keys that match `pattern` reach the source from the destination, through any number
 * of links. Otherwise sets `upstream`, which the caller must store in the checkpoint's field of
 * that name. `created_ms` identifies the link's feed. */
bool link_check_loops(struct link *l, struct bytes pattern, uint64_t created_ms);
/* Sets upstream_has_changed if the feed's entry shows that the source's links have changed. */
void link_note_upstream(struct link *l, struct bytes pattern, const struct client_reply *entry);
bool link_loop_check_is_due(const struct link *l);

/* ---- feed_verify.c ---- */

/* Looks for keys that something else has changed at the destination. {0} is idle. */
struct link_verifier {
    uint8_t sides_left; /* 2 while it lists the destination's keys, and then 1 for the source's. */
    uint64_t cursor;
    struct buf suspects; /* For each key that differed, its name (blob) and the copy's digest:8. */
    uint64_t read_ms;    /* The source's time after it had read them. */
};
/* Adds the keys of `page`, which are blobs, to the suspects if the two sides differ. */
bool link_verify_page(struct link *l, struct link_verifier *v, struct bytes page);
/* Moves the suspects that no cut has changed since to `damaged`, as blobs, and drops the others. */
bool link_verify_suspects(struct link *l, struct link_verifier *v, struct buf *damaged);

#endif
