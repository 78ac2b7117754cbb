/* An in-memory struct io with only file operations, for the WAL tests. The test decides when and in
 * which order operations complete. A simulated crash keeps completed writes and any subset of the
 * blocks or sectors of the writes in flight. Tests can also flip bits, fill the disk and fail
 * writes. */
#ifndef SYNOD_FAKE_IO_H
#define SYNOD_FAKE_IO_H

#include "base/io.h"
#include "base/list.h"
#include "base/prng.h"

#define FAKE_FILES_MAX 64

struct fake_file {
    char name[48];
    uint8_t *data;
    uint64_t size;
};

struct fake_io {
    struct io io; /* Must be the first field. */
    struct prng random;
    struct fake_file file[FAKE_FILES_MAX];
    uint32_t file_count;
    struct list ops; /* Operations in flight. */
    uint32_t op_count;
    struct list handles; /* Open file handles. */
    uint64_t now;
    int64_t free_bytes; /* Bytes available for new files; INT64_MAX for no limit. */
    int fail_writes;    /* If nonzero, writes fail with this errno. */
    uint32_t
        failing_read; /* If nonzero, the blocking read with this number fails, counting from 1. */
    /* The file operations with the numbers in [fail_from, fail_end) fail with this errno and have
     * no effect. Appends to the log are not counted, because their failure is fatal. */
    uint32_t operations, fail_from, fail_end;
    int failure;
    bool fails_late; /* A failed rename or deletion does take effect, as when its fsync fails. */
    bool discard_writes; /* Skips copying the data, for benchmarks. */
    uint32_t opened;     /* Number of open handles. */
    uint64_t writes, write_bytes;
};

void fake_init(struct fake_io *f, uint64_t seed);
void fake_deinit(struct fake_io *f);
/* Completes up to `count` operations, oldest first or in random order. Returns the number
 * completed. */
uint32_t fake_run(struct fake_io *f, uint32_t count, bool shuffled);
/* Completes the i-th operation in flight, where 0 is the oldest. */
void fake_run_one(struct fake_io *f, uint32_t i);
/* Simulates a power failure, which discards open handles and operations in flight. Each block or
 * sector of a write in flight reaches the disk with a probability of `ppm` per million. */
void fake_crash(struct fake_io *f, uint32_t ppm);
/* Like fake_crash, but the i-th write in flight reaches the disk completely if bit i of the mask is
 * set, and not at all otherwise. */
void fake_crash_landing(struct fake_io *f, uint64_t write_mask);
struct fake_file *fake_find(struct fake_io *f, const char *name);
void fake_flip(struct fake_io *f, const char *name, uint64_t byte);
#endif
