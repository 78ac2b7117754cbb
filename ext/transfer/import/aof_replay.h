/* Converts append-only files into a dump, by replaying them in a temporary node.
 *
 * The commands of an AOF are those of a replication stream, and must run without expiry. The replay
 * therefore uses follow mode and the applier of `synod migrate` (ext/transfer/migration.md). A
 * key that the applier leaves stale is reported and deleted, so every key in the dump is exact. */
#ifndef SYNOD_TRANSFER_DUMP_AOF_REPLAY_H
#define SYNOD_TRANSFER_DUMP_AOF_REPLAY_H

#include "ext/transfer/import/aof.h"

enum aof_replay_result {
    AOF_REPLAY_COMPLETE,
    AOF_REPLAY_FAILED, /* An error was printed, and there is no dump. */
    AOF_REPLAY_PARTIAL /* The dump lacks some keys or indexes, which were named. */
};

/* Writes the dump to `dump_path`. `dir` is a private directory for the node's files. Blocks, and
 * prints its progress on standard error. The process must have only one thread. */
enum aof_replay_result aof_replay(const struct aof *aof, const char *dir, const char *dump_path);

#endif
