/* Test fixture: a WAL on a fake disk, with the records that it replayed and the results that it
 * reported. */
#ifndef SYNOD_LOG_RIG_H
#define SYNOD_LOG_RIG_H

#include <setjmp.h>

#include "fake_io.h"
#include "store/wal.h"
#include "store/wal_internal.h"

struct rig_record {
    struct wal_record r; /* The fixture owns the copy in r.value. */
};

struct rig {
    struct fake_io f;
    struct wal *l;
    struct wal_options options; /* The fixture owns the keyring. */
    struct rig_record *replayed;
    uint32_t replayed_count;
    uint64_t synced; /* The last LSN reported as durable. */
    char error[512];
    char fatal[256];
    jmp_buf on_fatal;
    bool expects_fatal;
};

void rig_init(struct rig *g, uint64_t seed, uint64_t segment_bytes);
void rig_deinit(struct rig *g);
enum wal_open_result rig_open(struct rig *g);
/* Opens the WAL and fails the test on an error. */
void rig_start(struct rig *g);
/* Simulates a crash. The i-th write in flight reaches the disk if bit i of `landing` is set. */
void rig_crash(struct rig *g, uint64_t landing);
/* Runs event loop iterations and completes I/O until no operation is in flight. */
void rig_settle(struct rig *g);

struct wal_record rig_entry(uint32_t group, uint64_t position, uint64_t round, struct bytes value);
uint64_t rig_append_entry(struct rig *g, uint32_t group, uint64_t position, uint64_t round,
                          const char *value);
uint64_t rig_append_promise(struct rig *g, uint32_t group, uint64_t round);
/* Reads an entry with wal_read and returns its value as text, or "-" if it cannot be read. The
 * result is valid until the next call. */
const char *rig_read(struct rig *g, uint32_t group, uint64_t position);
/* Returns the round of the group's highest replayed promise record. Ignores the ballots of
 * entries. */
uint64_t rig_replayed_promise(const struct rig *g, uint32_t group);
/* Returns the last entry replayed at a position, or NULL. */
const struct wal_record *rig_replayed_entry(const struct rig *g, uint32_t group, uint64_t position);

#endif
