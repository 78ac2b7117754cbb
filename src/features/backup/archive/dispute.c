/* The dispute is one object with a fixed name. Its text is for an operator who finds it. */
#include "features/backup/archive/dispute.h"

#include "features/backup/archive/index.h"

#define FOLDER_DISPUTE "dispute"
#define DISPUTE_NUMBER 1

enum archive_result dispute_open(const struct archive *a, struct object_error *error)
{
    char name[OBJECT_NAME_MAX];
    archive_name(a->cluster, FOLDER_DISPUTE, DISPUTE_NUMBER, name);
    enum object_status put =
        object_store_put_if_absent(a->store, name, BYTES(DISPUTE_TEXT "\n"), error);
    return put == OBJECT_DONE || put == OBJECT_EXISTS ? ARCHIVE_OK : ARCHIVE_FAILED;
}

enum archive_result dispute_resolve(const struct archive *a, struct object_error *error)
{
    char name[OBJECT_NAME_MAX];
    archive_name(a->cluster, FOLDER_DISPUTE, DISPUTE_NUMBER, name);
    return object_store_delete(a->store, name, error) == OBJECT_DONE ? ARCHIVE_OK : ARCHIVE_FAILED;
}

static bool note_dispute(void *ctx, uint64_t number, const struct object_entry *entry)
{
    (void)entry;
    *(bool *)ctx = number == DISPUTE_NUMBER;
    return false;
}

enum archive_result dispute_check(const struct archive *a, struct object_error *error)
{
    bool disputed = false;
    enum archive_result result =
        archive_list(a, FOLDER_DISPUTE, DISPUTE_NUMBER, note_dispute, &disputed, error);
    if (result != ARCHIVE_OK || !disputed) return result;
    return archive_error(error, ARCHIVE_REFUSED, DISPUTE_TEXT);
}
