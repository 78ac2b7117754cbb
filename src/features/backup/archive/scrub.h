/* Reads an archive back in small steps, to find objects that are missing, altered or encrypted with
 * an unknown key. Unlike verify.h, it decodes no records: an object with the SHA-256 that its index
 * names is the one that was uploaded.
 *
 * Threading: the functions block on the store, and keep no state of their own. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_SCRUB_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_SCRUB_H

#include "features/backup/archive/damage.h"

/* The least that a request adds to scrub.cost_bytes. */
#define SCRUB_REQUEST_BYTES (64u << 10)

struct scrub {
    /* The next data object to check, by its place in an index. */
    uint64_t index;
    uint32_t object;
    uint8_t previous[ARCHIVE_SHA256_BYTES]; /* of the index before it; zeros if unknown */
    uint64_t last_index, signed_since;      /* as in struct catalog_status */
    /* A larger object is not downloaded. Only its presence and its size are checked. */
    uint64_t download_bytes_max;
    bool allows_unknown_keys;
    uint64_t cost_bytes; /* of the last step */
};

/* Sets *start to the first index that a restore from `full` needs. `first_index` is that of
 * catalog_status. */
enum archive_result scrub_find_start(const struct archive *a, uint64_t first_index,
                                     const struct catalog_full *full, uint64_t *start,
                                     struct object_error *error);

/* Checks indexes and their objects until the cost reaches `budget_bytes`, and then returns
 * ARCHIVE_OK. Returns ARCHIVE_END once it has passed last_index. After an error, `s` points to the
 * object or index that has caused it. */
enum archive_result scrub_step(const struct archive *a, struct scrub *s, uint64_t budget_bytes,
                               struct object_error *error);

/* Adds to `marks` the restore points that need the damaged object at which `s` has stopped while it
 * read `full`. The contents of a damaged index are unknown, so it marks `full` and all older ones.
 * Returns ARCHIVE_OK, or ARCHIVE_FAILED if it must be repeated. */
[[nodiscard]] enum archive_result scrub_mark_damage(const struct archive *a, struct scrub s,
                                                    uint64_t full, struct archive_damage *marks,
                                                    struct object_error *error);

#endif
