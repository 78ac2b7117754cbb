/* Checks whether a node's files would work at its next start. `synod check` does that once, and a
 * running node repeats it whenever one of its files changes. */
#ifndef SYNOD_CLI_SERVER_START_CHECK_H
#define SYNOD_CLI_SERVER_START_CHECK_H

#include "cli/server/config.h"
#include "node/node.h"

/* Checks the secrets, certificates, users and master keys that the options name, and changes no
 * file. Skips the master keys of --encryption-key-command unless `runs_commands` is set. Blocks;
 * any thread may call it. Returns EXIT_DONE, or another status after printing an error. */
int start_check_files(const struct server_options *o, bool runs_commands);

/* Returns the id of the user who has created the node's data, or 0 for root and for no data. */
unsigned start_check_data_owner(const struct server_options *o);
/* Refuses to run as root on the data of another user, who could not read the new files. Returns
 * like start_check_files. */
int start_check_user(const struct server_options *o);

/* The repeated check. Set the first three fields, and zero the rest. */
struct start_watch {
    const struct server_options *options;
    log_line_fn *log;
    const char *certified_name; /* as in struct security */
    struct node *node;
    struct io_work work;
    bool is_running;
    uint64_t due_at;
    char problem[sizeof((struct node_host_info *)0)->start_problem]; /* empty: there is none */
    /* The following fields belong to a pool thread while is_running is set. */
    struct buf paths;     /* of the files that the last check read, each ending with a NUL */
    uint64_t fingerprint; /* of their sizes, inodes and times of change before that check */
    uint32_t rounds;      /* since that check */
    struct buf agreed;    /* the options for the next start (node/cluster/agreed_options.h) */
    char peer[OPTION_ADDRESS_MAX]; /* the peer address after the next start */
    bool has_agreed;               /* the last two are set */
    char error[sizeof((struct node_host_info *)0)->start_problem];
};

/* Looks at the files once a second, on a pool thread, and updates w->problem. Call it in each
 * iteration of the event loop. Returns the time at which it must be called again. */
uint64_t start_watch_tick(struct start_watch *w, struct io *io, struct node *n, uint64_t now);

#endif
