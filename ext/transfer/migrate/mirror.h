/* A mirror is a Redis or Valkey server that `synod migrate` keeps equal to synod, so that the
 * application can switch back to it (ext/transfer/migration.md).
 *
 * The server's clients cannot write, because it has a fence (fence.h). The process keeps no state
 * of its own: the server has the checkpoint and the keys that need a new copy. After any failure,
 * mirror_resume continues from there.
 *
 * A function that returns false has set `failure` and sides->error. All calls block. */
#ifndef SYNOD_TRANSFER_MIGRATE_MIRROR_H
#define SYNOD_TRANSFER_MIGRATE_MIRROR_H

#include "ext/transfer/link/registration.h"
#include "ext/transfer/migrate/fence.h"
#include "ext/transfer/migrate/sides.h"

#define MIRROR_FEED "mirror"
/* The checkpoint in the server's database 0. Two more keys there begin with this name and ':'. */
#define MIRROR_KEY      "synod:mirror"
#define MIRROR_OWN_KEYS MIRROR_KEY " " MIRROR_KEY ":stale " MIRROR_KEY ":refused"
#define MIRROR_KEYS_MAX 1000 /* in one round of copies */

/* All fields are numbers, so that the text form is a list of them. */
struct mirror_checkpoint {
    uint64_t batches;
    uint64_t created_ms;       /* Identifies the feed. */
    struct stream_id position; /* Reading continues after this entry. */
    uint64_t complete_ms;      /* The server has all changes before this time of the feed. */
    uint64_t scan_dbs;         /* The bit set of the databases whose keys must still be listed. */
    uint64_t scan_db, scan_cursor;
    uint64_t evicted_keys, has_evicted; /* The server's counter, and 1 once that has risen. */
    struct fence_settings open;         /* The settings that the switch restores. */
    struct link_trim trim; /* By the process's clock. The text omits it while it is zero. */
};

enum mirror_failure {
    MIRROR_WAIT,  /* The cause may pass. */
    MIRROR_RIVAL, /* Another process has changed the checkpoint. */
    MIRROR_STOP,  /* Only an operator can help. */
    MIRROR_OVER   /* There is no mirror any more. */
};

/* The steps of a batch. A *stale* key waits for a copy. The server could not store a *refused* key,
 * and lacks it. Edits of both kinds of keys are skipped. */
enum mirror_step {
    MIRROR_REPLACE = 'r', /* Runs the commands. If one fails, the key is refused. */
    MIRROR_EDIT = 'e',    /* The same for an existing key. If that fails, the key is stale. */
    MIRROR_STALE = 's',
    MIRROR_REFUSE = 'x', /* The text is the cause. */
    MIRROR_RETRY = 'y',  /* Makes all refused keys stale. */
    MIRROR_FLUSH = 'f',  /* Empties the database. */
    MIRROR_FLUSH_ALL = 'a'
};

struct mirror_batch {
    struct buf steps; /* as arguments of the script */
    size_t count;
};

struct mirror {
    /* Set these, and leave the others 0. */
    struct sides *sides;
    bool recopy;       /* It replaces the keys of a server that has a checkpoint. */
    bool is_switching; /* It starts no copy, and prints no progress. */

    bool applies_at_once; /* Events do not wait for a marker. */
    enum mirror_failure failure;

    /* mirror_server.c */
    struct client *server; /* borrowed from `sides` */
    struct mirror_checkpoint checkpoint;
    bool has_checkpoint, has_committed;
    uint64_t stale, refused; /* The numbers of such keys after the last batch. */
    struct buf stale_sample; /* Some stale keys, each a blob "DB KEY". */
    struct buf stale_lines;  /* Lines about some of those, if it is switching. */
    struct buf refusals;     /* Lines about some refused keys. */

    /* mirror.c */
    struct mirror_reader *reader;
    struct registration registration;
    struct link_trim trim; /* The next one, even if the checkpoint cannot store it. */
};

bool mirror_fail(struct mirror *m, enum mirror_failure failure, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* ---- the server (mirror_server.c) ---- */

/* Connects, checks that the server can be a mirror, and reads the checkpoint if there is one. */
bool mirror_connect(struct mirror *m);
/* Returns the server's reply to a line of arguments, or NULL if it is an error. */
const struct client_reply *mirror_call(struct mirror *m, const char *line);
bool mirror_read_number(struct mirror *m, const char *info_command, const char *field, uint64_t *n);
/* Puts the fence up, and sets *before to the settings that it replaces. */
bool mirror_fence(struct mirror *m, struct fence_settings *before);
/* Fails if clients may have written to a server with a checkpoint. Otherwise it has a fence. */
bool mirror_check_fence(struct mirror *m);

/* Removes the database from the front of "DB KEY", and returns it. */
uint64_t mirror_take_database(struct bytes *name);
/* `length` is the key's length after an edit, as text, or empty. */
void mirror_batch_add(struct mirror_batch *b, enum mirror_step step, uint64_t db, struct bytes key,
                      struct bytes text, struct bytes length);
/* Applies the batch and stores `next` in one transaction, unless the checkpoint has changed. */
bool mirror_commit(struct mirror *m, const struct mirror_batch *b, struct mirror_checkpoint next);
/* Deletes the checkpoint and removes the fence, on the same condition. Sets *may_be_open once the
 * request is sent, unless the server rejects it. */
bool mirror_open_server(struct mirror *m, bool *may_be_open);

/* ---- following (mirror.c) ---- */

/* Drops the feed if it exists. */
bool mirror_drop_feed(struct mirror *m);
/* Creates the feed. Sets *created_ms to its identity. */
bool mirror_create_feed(struct mirror *m, uint64_t *created_ms);
/* Reads the time of the feed's clock. */
bool mirror_read_time(struct mirror *m, uint64_t *ms);

/* Records the checkpoint's position in synod, and trims the feed, if either is due. Fails only if
 * the connection does. */
bool mirror_acknowledge(struct mirror *m, struct client *synod, bool has_backlog);

/* Connects to both sides, and takes over from any other process. */
bool mirror_resume(struct mirror *m);
/* Makes some progress. Waits for at most about a second if there is nothing to do. */
bool mirror_advance(struct mirror *m);
static inline bool mirror_has_all_keys(const struct mirror *m)
{
    return !m->checkpoint.scan_dbs && !m->stale;
}
/* Frees everything but `sides`. */
void mirror_deinit(struct mirror *m);

/* ---- commands. They return the exit status. ---- */

/* Runs until the mirror ends. */
int migrate_mirror(const struct source *server, const char *at, bool recopy);
/* switch_back.c */
int migrate_switch_back(const struct source *server, const char *at, uint32_t timeout_ms,
                        bool force, bool without_synod);

#endif
