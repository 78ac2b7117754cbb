/* Checks that the identity file, the write-ahead log (WAL) and the storage engine of a stopped node
 * belong together, before anything writes to them.
 *
 * The WAL keeps every entry that the engine lacks, and a replica writes to the WAL only after its
 * record is in the engine. An engine that has lost its latest batches therefore leaves a gap before
 * the WAL's entries, or lacks a replica that the WAL has. If the check finds neither, the WAL can
 * replace every flush that the engine has lost.
 *
 * Threading: the functions block, and change no file. */
#ifndef SYNOD_NODE_CLUSTER_DIRECTORY_CHECK_H
#define SYNOD_NODE_CLUSTER_DIRECTORY_CHECK_H

#include "base/io.h"

struct engine;
struct keyring;

enum directory_verdict : uint8_t {
    DIRECTORY_SOUND, /* This includes an empty directory. */
    DIRECTORY_DAMAGED,
    DIRECTORY_UNAVAILABLE, /* A file cannot be read, or needs another key or release. */
};

/* Reads the whole WAL. `engine` is nullptr if the directory has no store, and `keyring` if the node
 * does not encrypt. Unless the directory is sound, writes the cause and the remedy to `error`. */
[[nodiscard]] enum directory_verdict directory_check(struct io *io, struct keyring *keyring,
                                                     struct engine *engine, char *error,
                                                     size_t error_size);

#endif
