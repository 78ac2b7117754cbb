/* A mark, its dismissal, a claim and a hold are envelopes (index.h) with fixed names, so that a
 * reader needs no listing. Their body is successor:8, serial:8. */
#include "features/backup/standby/retirement.h"

#include "features/backup/archive/index.h"
#include "base/hash.h"

#include <inttypes.h>

#define FOLDER_RETIRED   "retired"
#define NUMBER_MARK      1
#define NUMBER_DISMISSAL 2
#define NUMBER_HOLD      3
#define NUMBER_CLAIM_MIN 4 /* plus a hash of the mark that the claim succeeds */

/* The caller frees *x, whatever the result. */
static enum archive_result read_newest_index(const struct archive *a, struct index *x,
                                             struct object_error *error)
{
    struct catalog *catalog;
    *x = (struct index){0};
    enum archive_result result = catalog_load(a, &catalog, error);
    if (result != ARCHIVE_OK) return result;
    uint64_t last = catalog_status(catalog).last_index;
    catalog_free(catalog);
    if (last) return index_read(a, last, x, error);
    return archive_error(error, ARCHIVE_REFUSED, "%s has no backup %016" PRIx64,
                         object_store_location(a->store), a->cluster);
}

static enum archive_result write_record(const struct archive *a, uint64_t number,
                                        struct retirement mark, struct object_error *error)
{
    char name[OBJECT_NAME_MAX];
    SCOPED_BUF raw = {0};
    struct index x;
    enum archive_result result = read_newest_index(a, &x, error);
    envelope_begin(&raw, FOLDER_RETIRED, a->cluster, number);
    buf_u64(&raw, mark.successor);
    buf_u64(&raw, mark.serial);
    envelope_end(&raw);
    if (result == ARCHIVE_OK && x.signature.since)
        result = envelope_sign(a, x.signature, &raw, error);
    archive_name(a->cluster, FOLDER_RETIRED, number, name);
    if (result == ARCHIVE_OK) {
        enum object_status status =
            (number >= NUMBER_CLAIM_MIN ? object_store_put_if_absent
                                        : object_store_put)(a->store, name, buf_bytes(&raw), error);
        if (status != OBJECT_DONE && status != OBJECT_EXISTS) result = ARCHIVE_FAILED;
    }
    index_deinit(&x);
    return result;
}

enum archive_result retirement_mark(const struct archive *a, struct retirement mark,
                                    struct object_error *error)
{
    return write_record(a, NUMBER_MARK, mark, error);
}

enum archive_result retirement_dismiss(const struct archive *a, struct retirement mark,
                                       struct object_error *error)
{
    return write_record(a, NUMBER_DISMISSAL, mark, error);
}

static enum archive_result read_record(const struct archive *a, uint64_t number,
                                       struct retirement *mark, struct object_error *error)
{
    SCOPED_BUF raw = {0};
    struct reader body;
    struct signature signature;
    enum archive_result result =
        envelope_read(a, FOLDER_RETIRED, number, &raw, &body, &signature, error);
    *mark = (struct retirement){0};
    if (result == ARCHIVE_OK && reader_remaining(&body) == 16 && (!a->keys || signature.checked)) {
        mark->successor = reader_u64(&body);
        mark->serial = reader_u64(&body);
    }
    return result == ARCHIVE_FAILED ? result : ARCHIVE_OK;
}

enum archive_result retirement_find(const struct archive *a, struct retirement *mark,
                                    struct object_error *error)
{
    struct retirement dismissed;
    enum archive_result result = read_record(a, NUMBER_MARK, mark, error);
    if (!mark->successor) return result;
    result = read_record(a, NUMBER_DISMISSAL, &dismissed, error);
    if (result != ARCHIVE_OK || memcmp(mark, &dismissed, sizeof *mark) == 0)
        *mark = (struct retirement){0};
    return result;
}

static bool is_rival(struct retirement other, struct retirement own, uint64_t overridden)
{
    return other.successor && other.successor != own.successor && other.successor != overridden;
}

/* Clusters that have read the same mark compete for the same claim. */
enum archive_result retirement_claim(const struct archive *a, struct retirement mark,
                                     uint64_t overridden, struct retirement *rival,
                                     struct object_error *error)
{
    struct retirement last, dismissed;
    enum archive_result result = read_record(a, NUMBER_MARK, &last, error);
    if (result == ARCHIVE_OK) result = read_record(a, NUMBER_DISMISSAL, &dismissed, error);
    *rival = (struct retirement){0};
    if (result != ARCHIVE_OK || memcmp(&last, &mark, sizeof mark) == 0) return result;
    if (memcmp(&last, &dismissed, sizeof last) == 0 || !is_rival(last, mark, overridden)) {
        uint64_t number =
            NUMBER_CLAIM_MIN + (hash_mix(last.successor ^ hash_mix(last.serial)) >> 2);
        result = write_record(a, number, mark, error);
        if (result == ARCHIVE_OK) result = read_record(a, number, &last, error);
    }
    if (result == ARCHIVE_OK && is_rival(last, mark, overridden)) *rival = last;
    return result;
}

enum archive_result retirement_record_hold(const struct archive *a, struct retirement hold,
                                           struct object_error *error)
{
    return write_record(a, NUMBER_HOLD, hold, error);
}

enum archive_result retirement_find_hold(const struct archive *a, struct retirement *hold,
                                         struct object_error *error)
{
    return read_record(a, NUMBER_HOLD, hold, error);
}

enum archive_result retirement_check_successor(const struct archive *a, struct object_error *error)
{
    struct index x;
    enum archive_result result = read_newest_index(a, &x, error);
    struct signature signature = x.signature;
    index_deinit(&x);
    if (result != ARCHIVE_OK || signature.checked) return result;
    if (signature.since)
        return archive_error(error, ARCHIVE_NO_KEY,
                             "it needs master key %016" PRIx64 ", which this cluster lacks",
                             signature.key);
    return a->keys ? archive_error(error, ARCHIVE_REFUSED,
                                   "it is not encrypted, although this cluster has a master key")
                   : ARCHIVE_OK;
}
