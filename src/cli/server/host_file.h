/* The file of --host-file, in which a machine remembers its cluster outside the data directory. An
 * empty data directory then cannot be mistaken for a new installation:
 *
 * - The node joins through its seeds, but forms a new cluster only from restored data.
 * - If the data directory was on a volume that is not mounted now, the node does not start. It
 *   would otherwise fill another disk, and make the cluster retire the volume.
 *
 * A data directory with data always starts, and the file then follows it. The file has three lines:
 * `cluster ID`, `data DIRECTORY` and `volume MOUNT-POINT`.
 *
 * Threading: the functions block. */
#ifndef SYNOD_CLI_SERVER_HOST_FILE_H
#define SYNOD_CLI_SERVER_HOST_FILE_H

#include "cli/server/config.h"

/* As in deploy/synod.service. */
#define HOST_FILE_SERVICE_DIRECTORY "/var/lib/synod-host"
#define HOST_FILE_NAME              "cluster"

/* Sets *cluster to the recorded cluster, or to 0. Returns EXIT_DONE if the node may start, and
 * otherwise EXIT_FAILED after printing an error. Changes no file. */
int host_file_check(const struct server_options *o, uint64_t *cluster);
/* Records the cluster and the present volume durably. Returns 0 or a negative errno. */
int host_file_save(const struct server_options *o, uint64_t cluster);

#endif
