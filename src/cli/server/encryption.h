/* The process-level part of encryption at rest (docs/how-to/encryption.md): it obtains the master
 * keys at startup, and again after SIGHUP. All functions run on the event loop's thread. */
#ifndef SYNOD_CLI_SERVER_ENCRYPTION_H
#define SYNOD_CLI_SERVER_ENCRYPTION_H

#include "crypto/key_source.h"
#include "crypto/keyring.h"
#include "node/node.h"

struct encryption {
    const struct key_source *source;
    log_line_fn *log;
    struct io *io;
    struct keyring *keyring; /* NULL if the node does not encrypt */
    bool reloading, reload_again, reload_failed;
    struct io_work work;
    /* The result of a reload, which belongs to a pool thread while `reloading` is set. */
    enum log_level result_level;
    char result[640];
};

/* Reads the master keys and opens e->keyring. Set the fields `source` and `log` first, and call
 * this before anything else uses the data directory. Returns false with a message on failure. A
 * missing or wrong key changes nothing on disk. */
bool encryption_open(struct encryption *e, struct io *io, char *error, size_t error_size);
/* Starts reading the master keys again on a pool thread, and rotates to the first one. Logs the
 * result. After a failure, the previous keys stay in use. */
void encryption_reload(struct encryption *e);

#endif
