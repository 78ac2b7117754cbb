/* Keeps an ingestion from enclosing a running compaction.
 *
 * Since 7.10, RocksDB registers the files that an ingestion puts into one level as a compaction of
 * their whole range. It asserts that compactions do not overlap, and Debian builds it with
 * assertions. This module upholds that rule, which RocksDB's choice of levels does not.
 *
 * INV-GATE-1: an ingestion that could enclose a compaction begins with a *cover file*. That file
 * deletes the first and the last key of the batch, and the batch's own files overwrite both.
 * RocksDB places the cover above everything in its range, and the other files above the cover.
 *
 * A cover costs the batch the deep levels that it could have taken, so most ingestions must do
 * without. The *gate* is a lock that lets no compaction start between the check and the ingestion.
 * A running compaction does not hold the gate. With RocksDB before 7.10, there is no gate.
 *
 * Threading: any thread. A thread holds at most one gate. */
#ifndef SYNOD_STORE_ROCKS_GATE_H
#define SYNOD_STORE_ROCKS_GATE_H

#include <rocksdb/c.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

struct rocks_key {
    char *data;
    size_t size, capacity;
};

/* The first and the last stored key of a file. */
struct rocks_extent {
    struct rocks_key first, last;
};

/* Returns true if this version of RocksDB needs the gate. */
bool rocks_gate_is_needed(void);
/* Returns true if these files may be ingested without a cover file. The caller then ingests them
 * and calls rocks_gate_leave. */
bool rocks_gate_enter(rocksdb_t *db, const struct rocks_extent *files, size_t count);
/* Waits for running ingestions and keeps further ones out, until rocks_gate_leave. Call it before
 * you start a compaction or delete files. */
void rocks_gate_close(rocksdb_t *db);
/* Releases the gate if this thread holds it. A compaction calls it once it is registered. */
void rocks_gate_leave(void);

#ifdef __cplusplus
}

#include <rocksdb/env.h>

/* Returns an environment with a gate, which RocksDB's own compactions close when they start. */
std::unique_ptr<rocksdb::Env> rocks_gate_env(std::unique_ptr<rocksdb::Env> below);
#endif
#endif
