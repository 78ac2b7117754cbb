/* The server's files and duties that concern who is let in (docs/how-to/secure.md): secrets, users,
 * the audit, certificates, its own rights. */
#ifndef SYNOD_CLI_SERVER_SECURITY_H
#define SYNOD_CLI_SERVER_SECURITY_H

#include "cli/server/config.h"
#include "node/node.h"

#define GUARD_ADDRESS (OPTION_ADDRESS_MAX + 16)

struct guard {
    const struct server_options *options;
    log_line_fn *log;
    struct buf secret, other_secret, audit_lines;
    char rescue[65];
    char bind_client[GUARD_ADDRESS], bind_tls[GUARD_ADDRESS], bind_peer[GUARD_ADDRESS],
        bind_http[GUARD_ADDRESS];
    struct host *host;
    char *tls[NODE_SETTINGS_MAX]; /* what CONFIG SET has changed, by tls_settings; else NULL */
    int audit_file;
    bool audit_fails;
    struct node_host_info said;
    int64_t warned_s;
};

/* Before anything is opened; `options` and `log` are set. EXIT_DONE, or EXIT_FAILED after a line.
 */
int guard_begin(struct guard *g);
/* Once the data directory is the host's: fills in its part of the node's configuration, `ctx` too.
 * False: `error` has a line. */
bool guard_open(struct guard *g, struct host *h, struct node_config *config, char *error,
                size_t error_size);
/* At the end of each turn, before anything is sent. */
void guard_turn(struct guard *g, struct node *n);
void guard_reopen(struct guard *g); /* SIGHUP */

#endif
