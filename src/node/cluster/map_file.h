/* Reads the copy of the cluster map that a stopped node has saved (map_sync.c). It blocks. */
#ifndef SYNOD_NODE_CLUSTER_MAP_FILE_H
#define SYNOD_NODE_CLUSTER_MAP_FILE_H

#include "base/io.h"

struct keyring;

/* Appends the encoded rows (ring_row_decode) to `rows`, each as a blob. Appends nothing if the file
 * is missing, damaged or not of this cluster. `keyring` is NULL if the node does not encrypt. */
void map_file_read(struct io *io, struct keyring *keyring, uint64_t cluster, struct buf *rows);

#endif
