/* Reads the copy of the cluster map that a stopped node has saved (map_sync.c). It blocks. */
#ifndef SYNOD_NODE_CLUSTER_MAP_FILE_H
#define SYNOD_NODE_CLUSTER_MAP_FILE_H

#include "base/io.h"

struct keyring;

/* Appends the encoded rows (ring_row_decode) to `rows`, each as a blob. Appends nothing if the file
 * is missing, damaged or not of this cluster. `keyring` is NULL if the node does not encrypt. */
void map_file_read(struct io *io, struct keyring *keyring, uint64_t cluster, struct buf *rows);
/* Returns the id of the cluster whose map the file has, or 0 if it is missing or damaged. */
uint64_t map_file_cluster(struct io *io, struct keyring *keyring);
/* Returns false with a message if the file shows a cluster version that this release cannot read.
 * Call it before anything writes to the data directory. */
bool map_file_check_version(struct io *io, struct keyring *keyring, char *error, size_t error_size);

#endif
