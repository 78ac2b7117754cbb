/* The process-level part of encryption at rest (docs/how-to/encryption.md): it obtains the master
 * keys at startup, and again after SIGHUP. All functions run on the event loop's thread. */
#ifndef SYNOD_CLI_SERVER_ENCRYPTION_H
#define SYNOD_CLI_SERVER_ENCRYPTION_H

#include "cli/server/security.h"
#include "crypto/key_source.h"
#include "crypto/keyring.h"
#include "node/node.h"

struct encryption {
    const struct server_options *options;
    log_line_fn *log;
    struct security *security; /* owns the rescue password, which a master key encrypts */
    struct io *io;
    struct keyring *keyring; /* NULL if the node does not encrypt */
    bool reloading, reload_again, reload_failed;
    bool has_stale_quarantine; /* Some quarantine needs another master key. */
    uint32_t plaintext_quarantines;
    uint64_t recount_at;
    struct io_work work;
    /* The result of a reload, which belongs to a pool thread while `reloading` is set. */
    enum : uint8_t { RELOAD_COMPLETE, RELOAD_PARTIAL, RELOAD_FAILED } outcome;
    char result[1152];
};

/* Reads the master keys and opens e->keyring. Set the fields up to `security` first, and call
 * this before anything else uses the data directory. Returns false with a message on failure. A
 * missing or wrong key changes nothing on disk. */
bool encryption_open(struct encryption *e, struct io *io, char *error, size_t error_size);
/* Gives the current master key to the quarantines (quarantine.h), and warns about those with
 * unencrypted data. Call it once at startup, after any new quarantine was created. */
void encryption_check_quarantines(struct encryption *e);
/* Starts reading the master keys again on a pool thread, and rotates to the first one. Logs the
 * result. If the node's own rotation fails, the previous keys stay in use. */
void encryption_reload(struct encryption *e);
/* Updates the node's report of failed reloads and unencrypted quarantines. Call it in each
 * iteration of the event loop. */
void encryption_report(struct encryption *e, struct node *n, uint64_t now);

#endif
