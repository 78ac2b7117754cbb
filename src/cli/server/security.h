/* The process-level part of the server's security (docs/how-to/secure.md): it reads the peer
 * secrets and the ACL file, writes the audit log, loads TLS certificates and drops privileges. Most
 * functions run on the event loop's thread. */
#ifndef SYNOD_CLI_SERVER_SECURITY_H
#define SYNOD_CLI_SERVER_SECURITY_H

#include "cli/server/audit_file.h"
#include "cli/server/config.h"
#include "cli/server/rescue_file.h"
#include "node/node.h"

#define SECURITY_ADDRESS_MAX (OPTION_ADDRESS_MAX + 16)

struct security {
    const struct server_options *options;
    log_line_fn *log;
    struct buf secret, other_secret;
    char rescue[RESCUE_PASSWORD_CHARS + 1];
    struct master_keys *master_keys; /* NULL if the node does not encrypt */
    char bind_client[SECURITY_ADDRESS_MAX], bind_tls[SECURITY_ADDRESS_MAX],
        bind_peer[SECURITY_ADDRESS_MAX], bind_http[SECURITY_ADDRESS_MAX];
    char bind_more[NODE_MORE_LISTENERS_MAX][SECURITY_ADDRESS_MAX];
    char bind_sentinel[NODE_MORE_LISTENERS_MAX][SECURITY_ADDRESS_MAX];
    struct host *host;
    /* The TLS settings that CONFIG SET has changed at run time, one string per setting in the order
     * of the table tls_settings; NULL for an unchanged setting. */
    char *tls[NODE_SETTINGS_MAX];
    struct audit_file audit;
    /* The node's advertised host, if its certificate covered that at startup; otherwise empty. */
    char certified_name[OPTION_ADDRESS_MAX];
    char key_id[HOST_KEY_ID_CHARS + 1]; /* of the certificate in use */
    int64_t warned_s;
    int64_t expiry_s;       /* host_tls_expiry_s */
    uint32_t tls_loads;     /* as in struct node_host_info */
    uint32_t tls_reported;  /* one more than tls_loads at the last update of that struct */
    uint64_t revoked_epoch; /* for access_list_revoked */
    bool has_read_users;    /* the node has read its ACL file at its start */
};

/* Any thread may call these five functions. */

/* Appends a file of at most 512 KiB to `text`. Returns 0 or a negative errno. */
int security_read_file(const char *path, struct buf *text);
/* The same for a file that people may have edited, as input_read does. */
int security_read_text(const char *path, struct buf *text);
/* Replaces a file atomically with one that only its owner can access. Returns like the above. */
int security_replace_file(const char *path, struct bytes text, bool durable);
/* Checks the secrets, the users, the TLS files and the protection of the peer port. Returns
 * EXIT_DONE, or EXIT_FAILED after printing an error. */
int security_check(const struct server_options *o);
/* Returns the value for node_config.tls_port_offset. */
int security_tls_port_offset(const struct server_options *o);

/* Switches to the operating system user `name`, unless it is NULL. Returns EXIT_DONE, or
 * EXIT_FAILED after printing an error. */
int security_switch_user(const char *name);
/* Generates a random password for the emergency user. Returns false on failure. */
bool security_new_rescue_password(char password[RESCUE_PASSWORD_CHARS + 1]);
/* Does the security setup at startup: switches to the operating system user given by --user, reads
 * the secrets that authenticate other nodes, and opens the audit log. In protected mode, also
 * restricts an unauthenticated node-to-node port to loopback. Set the fields `options` and `log`
 * first, and call this before opening the data directory. Returns EXIT_DONE, or EXIT_FAILED after
 * printing an error. */
int security_init(struct security *g);
/* Fills in the security settings, listening addresses and callback context of the node's
 * configuration, and loads the TLS certificate and key files. Call it once the process has locked
 * the data directory. On failure, returns false with a message in `error`. */
bool security_configure(struct security *g, struct host *h, struct node_config *config, char *error,
                        size_t error_size);
/* Prepares a host without a node to connect to peer ports. Reads the secret, and sets *psk if their
 * addresses need IO_PSK. Returns EXIT_DONE, or EXIT_FAILED after printing an error. */
int security_prepare_dialling(const struct server_options *o, struct host *h, struct buf *secret,
                              bool *psk);
/* Writes the rescue password to its file again, under the current master key. Returns false on
 * failure. */
bool security_save_rescue_password(struct security *g);
/* Writes buffered audit records, applies revocations, and warns if the certificate expires soon.
 * Call it at the end of each event loop iteration, before replies are sent. */
void security_end_iteration(struct security *g, struct node *n);
/* Reopens the audit log and reloads the TLS files, after SIGHUP. Failures are logged, and the old
 * files stay in use. */
void security_reload(struct security *g);

#endif
