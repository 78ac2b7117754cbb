/* The two sides of a migration as --verify, --promote and the SCAN fallback see them: one plain
 * connection to each master of the source, and one connection to synod that fails over between
 * nodes. Single-threaded; calls block. A function that returns false or NULL has written a message
 * to `error`. */
#ifndef SYNOD_TRANSFER_MIGRATE_SIDES_H
#define SYNOD_TRANSFER_MIGRATE_SIDES_H

#include "ext/transfer/migrate/control.h"

#define SIDES_TIMEOUT_MS  30000         /* The longest wait for one reply. */
#define SIDES_SWITCH_NAME "switch-back" /* The source whose note --switch-back leaves in synod. */
#define SIDES_DATABASES   64
#define EXIT_INCOMPLETE   3 /* The exit status if some keys could not be compared or copied. */

struct source_master {
    const char *address;
    struct client *client;   /* NULL if the master is unreachable. */
    struct source_info info; /* As of the last sides_read_info(). */
};

/* Allocate with sides_open(). */
struct sides {
    const struct source *source;
    struct source_layout layout;
    struct source_master master[SOURCE_SHARDS_MAX]; /* Parallel to layout.shard. */
    /* The sum of the masters' identities, followed by a hash of their slots, in the form of a
     * replication id. The checkpoint of the SCAN fallback names its source by it. */
    char fingerprint[SOURCE_ID_MAX];

    const char *at;
    struct retry_client synod;
    unsigned databases; /* The number of databases that synod has. */
    /* The result of the last sides_read_status(). */
    enum control_state state;
    int64_t run;
    struct checkpoint *checkpoint;
    size_t checkpoints;
    bool has_switch_note;

    char error[SOURCE_ERROR_MAX];
};

/* Connects to synod and reads the status of follow mode. Returns NULL after printing an error. */
struct sides *sides_open(const struct source *source, const char *at);
/* Returns sides without synod, for the functions that concern only the source. */
struct sides *sides_new(const struct source *source);
void sides_free(struct sides *s);

/* Blocks SIGINT, SIGTERM and SIGHUP, so that a command can undo its steps when one is pending. */
void sides_block_signals(void);
bool sides_is_interrupted(void);

/* ---- the source ---- */

/* Discovers the masters and connects to them, in place of any earlier connections. After a failure,
 * the reachable masters are still connected. */
bool sides_connect_source(struct sides *s);
/* Returns a hash that identifies a server's process, or 0 if the server reports no run id. */
uint64_t sides_identity(const struct source_info *info);
/* Returns true if `fingerprint` belongs to masters whose identities add up to `identity`. Those
 * masters have not restarted or been replaced since. */
bool sides_has_identity(const char *fingerprint, uint64_t identity);
/* Updates m->info. Fails if the server is no longer a master. */
bool sides_read_info(struct sides *s, struct source_master *m);
/* Discovers the masters again, and fails unless they and their slots are unchanged. */
bool sides_check_layout(struct sides *s);
/* Selects a database on `c`, which may belong to either side. Sets *exists to false, and succeeds,
 * if the server has no such database. */
bool sides_select(struct sides *s, struct client *c, unsigned db, bool *exists);

/* ---- synod ---- */

/* Sends a line of space-separated arguments that is safe to repeat, on any node. An error reply is
 * a failure. */
const struct client_reply *sides_call(struct sides *s, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Returns a working connection for pipelining. If follow mode is on, the connection is attached, so
 * it sees expired data and may write. `run` is the run to attach to, or 0 for the current one. */
struct client *sides_attach(struct sides *s, int64_t run);
/* Closes that connection after a failure, so that the next use tries another node. */
void sides_detach(struct sides *s);

/* Fails if the data of any database exceeds its maxmemory, which follow mode does not enforce. */
bool sides_check_maxmemory(struct sides *s);

bool sides_read_status(struct sides *s);
static inline bool sides_is_scanning(const struct sides *s)
{
    return s->checkpoints == 1 && s->checkpoint[0].phase == CHECKPOINT_SCAN;
}
/* The state is "starting" for a moment whenever the migration restarts. */
static inline bool sides_is_following(const struct sides *s)
{
    return s->state == CONTROL_ON || s->state == CONTROL_STARTING;
}
/* Waits until synod has every write that the reachable masters had made at their last
 * sides_read_info(), and no key is waiting to be fetched again. Fails after timeout_ms, or when a
 * blocked SIGINT, SIGTERM or SIGHUP is pending. */
bool sides_wait_caught_up(struct sides *s, uint64_t timeout_ms);

/* ---- lists of keys ---- */

/* {0} is empty. */
struct key_list {
    struct buf names; /* Blobs. */
    struct buf vector;
};

static inline void key_list_add(struct key_list *l, struct bytes key)
{
    buf_blob(&l->names, key);
}
/* Returns the keys as an array, which is valid until the list changes. */
struct bytes *key_list_array(struct key_list *l, size_t *count);
void key_list_deinit(struct key_list *l);

#define SCAN_CURSOR_MAX 32
/* Replaces *keys with the next page of SCAN. The cursor is "0" at the start and at the end. */
bool sides_scan(struct sides *s, struct client *c, char cursor[SCAN_CURSOR_MAX],
                struct key_list *keys);
/* Replaces *libraries with the name and the code of each function library, alternating. */
bool sides_list_functions(struct sides *s, struct client *c, struct key_list *libraries);

#endif
