/* An external merge sort in bounded memory (Knuth, TAOCP 3, section 5.4). The caller adds any
 * number of (partition, key, value) pairs in any order, and then iterates over the groups of equal
 * keys, sorted by partition and key. The values of a key keep their insertion order.
 *
 * When memory is full, the pairs are sorted, passed through the optional combine callback, and
 * written to the spill file (spill_file.h) as a sorted run. At the end all runs are merged, 64 at a
 * time. A run stores each pair as partition, key size and value size (varints), followed by the key
 * and the value. Only one thread may use a sorter. */
#ifndef SYNOD_FEATURES_JOBS_TASK_SORTER_H
#define SYNOD_FEATURES_JOBS_TASK_SORTER_H

#include "base/buf.h"

#define SORTER_KEY_MAX   (64u << 10)
#define SORTER_VALUE_MAX (64u << 20)
#define SORTER_ERROR_MAX 200

struct sorter;
struct groups; /* An iterator over the sorted pairs, grouped by key. */
struct sorter_run;

/* Optional callback that shrinks the data before it is spilled to disk. It is called for each key,
 * reads the key's values with groups_value(), and writes their replacement with sorter_write().
 * Returning false aborts the sort, and the callback must then record its own error message. */
typedef bool sorter_combine(void *ctx, struct groups *g, uint32_t partition, struct bytes key,
                            struct sorter_run *out);

struct sorter_options {
    /* Approximate limit in bytes on the pairs kept in memory. Values below 1 MiB are raised to 1
     * MiB. */
    size_t memory_max;
    /* The temporary file for sorted data that does not fit in memory. It must be readable, writable
     * and used only by the sorter. If -1, the sort fails when memory is full. */
    int spill_fd;
    uint64_t spill_max;      /* Limit on the total bytes written to the spill file. */
    sorter_combine *combine; /* May be NULL. */
    void *ctx;
};

struct sorter *sorter_new(const struct sorter_options *o);
void sorter_free(struct sorter *s);

/* Adds a copy of one pair. The key and value must not exceed SORTER_KEY_MAX and SORTER_VALUE_MAX.
 * Returns false if spilling to disk fails; sorter_error() then has the reason, and the sorter is
 * unusable. */
bool sorter_add(struct sorter *s, uint32_t partition, struct bytes key, struct bytes value);
void sorter_write(struct sorter_run *out, uint32_t partition, struct bytes key, struct bytes value);
/* Ends the input and returns an iterator over all pairs in sorted order. The sorter owns the
 * iterator. Returns NULL on error; see sorter_error(). */
struct groups *sorter_groups(struct sorter *s);

/* Advances to the next distinct key, skipping any unread values of the current key. Returns 1 and
 * sets `partition` and `key`, which is valid until the next groups_next(). Returns 0 at the end, or
 * -1 if reading the spill file fails (see sorter_error()). */
int groups_next(struct groups *g, uint32_t *partition, struct bytes *key);
/* Reads the next value of the current key. Returns 1 and sets `value`, which is valid until the
 * next call. Returns 0 after the key's last value, or -1 if reading the spill file fails. */
int groups_value(struct groups *g, struct bytes *value);

const char *sorter_error(const struct sorter *s);
/* Returns the number of bytes written to the spill file. */
uint64_t sorter_spilled(const struct sorter *s);

#endif
