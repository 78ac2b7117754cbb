/* Opens the storage engine of a data directory that may be damaged.
 *
 * INV-OPEN-1: a store is opened for writing only after it was read and compared with the log
 * (node/cluster/directory_check.h), and is created only for a new node. A refused start therefore
 * changes no data file, however often it is repeated.
 *
 * Threading: the functions block. `io` holds the lock of the directory. */
#ifndef SYNOD_CLI_SERVER_STORE_OPEN_H
#define SYNOD_CLI_SERVER_STORE_OPEN_H

#include "base/log_level.h"
#include "node/cluster/directory_check.h"
#include "store/engine.h"

struct store_opening {
    struct engine *engine; /* nullptr after a failure; the caller closes it */
    /* Whether a node can start on the directory. If it cannot, `error` has the cause and the
     * remedy. */
    enum directory_verdict verdict;
};

/* Opens the store in the data directory `dir` for writing, if the directory is sound. Replaces the
 * path and the functions of rows in `options`. */
[[nodiscard]] struct store_opening store_open(struct io *io, const char *dir,
                                              struct engine_rocks_options options, log_line_fn *log,
                                              char *error, size_t error_size);
/* Opens the newest state of the store that can be read, even in a damaged directory. Changes no
 * file. */
[[nodiscard]] struct store_opening
store_read(struct io *io, const char *dir, struct keyring *keyring, char *error, size_t error_size);

#endif
