/* A node on a full disk keeps working by overwriting files that it has allocated before (G8). This
 * module arranges for that on btrfs, and finds the file systems on which it may fail.
 *
 * Threading: the function blocks, and keeps no state. */
#ifndef SYNOD_CLI_SERVER_FILE_SYSTEM_H
#define SYNOD_CLI_SERVER_FILE_SYSTEM_H

#include "node/host_info.h"

/* On btrfs, turns off copy-on-write for the files that are created in the data directory from now
 * on. Then describes the risk that remains, also after a failure. */
[[nodiscard]] struct node_overwrite_risk file_system_prepare(const char *path);

#endif
