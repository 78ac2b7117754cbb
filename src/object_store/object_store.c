/* The part that all object stores share: name validation, cancellation, error texts, and the
 * comparison that makes put-if-absent repeatable. */
#include "object_store/object_store.h"

#include <stdarg.h>
#include <stdio.h>

enum object_status object_fail(struct object_error *error, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    vsnprintf(error->text, sizeof error->text, format, args);
    va_end(args);
    return OBJECT_FAILED;
}

/* Returns true if a valid name can begin with `text`. */
static bool prefix_is_valid(const char *text)
{
    if (strlen(text) >= OBJECT_NAME_MAX) return false;
    for (char previous = '/'; *text; previous = *text++) {
        uint8_t c = bytes_lower((uint8_t)*text);
        bool plain = (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '-' || c == '_';
        if (!plain && (previous == '/' || (c != '/' && c != '.'))) return false;
    }
    return true;
}

bool object_name_is_valid(const char *name)
{
    return *name && prefix_is_valid(name) && name[strlen(name) - 1] != '/';
}

bool object_listing_includes(const struct object_listing *listing, const char *name)
{
    if (!bytes_starts_with(bytes_str(name), listing->prefix)) return false;
    return !listing->after || (name[strlen(name) - 1] != '/' && strcmp(name, listing->after) > 0);
}

/* A name can come from a stored index, so an invalid one is an error and not an assertion. */
static enum object_status admit(struct object_store *store, bool valid, struct object_error *error)
{
    if (atomic_load(&store->cancelled)) return OBJECT_CANCELLED;
    return valid ? OBJECT_DONE : object_fail(error, "the name is not a valid object name");
}

/* Completes the error text of a call, and returns `result`. */
static enum object_status describe(const struct object_store *store, const char *verb,
                                   const char *name, enum object_status result,
                                   struct object_error *error)
{
    static const char *const causes[] = {
        [OBJECT_NOT_FOUND] = "the object does not exist",
        [OBJECT_EXISTS] = "another writer has created the object",
        [OBJECT_TOO_LARGE] = "the object is larger than expected",
        [OBJECT_CANCELLED] = "the operation was cancelled",
    };
    if (result == OBJECT_DONE) return result;
    struct object_error full;
    object_fail(&full, "cannot %s %s/%s: %s", verb, store->location, name,
                result == OBJECT_FAILED ? error->text : causes[result]);
    *error = full;
    return result;
}

enum object_status object_store_put(struct object_store *store, const char *name, struct bytes data,
                                    struct object_error *error)
{
    enum object_status result = admit(store, object_name_is_valid(name), error);
    if (result == OBJECT_DONE) result = store->ops->put(store, name, data, false, error);
    return describe(store, "write", name, result, error);
}

/* Returns OBJECT_DONE if the existing object equals `data`, and OBJECT_EXISTS if it differs. */
static enum object_status compare_existing(struct object_store *store, const char *name,
                                           struct bytes data, struct object_error *error)
{
    SCOPED_BUF existing = {0};
    enum object_status result = store->ops->get(store, name, data.size, &existing, error);
    if (result == OBJECT_DONE && !bytes_equal(buf_bytes(&existing), data)) result = OBJECT_EXISTS;
    if (result == OBJECT_NOT_FOUND)
        return object_fail(error, "the name was taken, but the object could not be read; retry");
    return result == OBJECT_TOO_LARGE ? OBJECT_EXISTS : result;
}

enum object_status object_store_put_if_absent(struct object_store *store, const char *name,
                                              struct bytes data, struct object_error *error)
{
    enum object_status result = admit(store, object_name_is_valid(name), error);
    if (result == OBJECT_DONE) result = store->ops->put(store, name, data, true, error);
    if (result == OBJECT_EXISTS) result = compare_existing(store, name, data, error);
    return describe(store, "create", name, result, error);
}

enum object_status object_store_get(struct object_store *store, const char *name, size_t size_max,
                                    struct buf *out, struct object_error *error)
{
    buf_clear(out);
    enum object_status result = admit(store, object_name_is_valid(name), error);
    if (result == OBJECT_DONE) result = store->ops->get(store, name, size_max, out, error);
    if (result != OBJECT_DONE) buf_clear(out);
    return describe(store, "read", name, result, error);
}

enum object_status object_store_list(struct object_store *store,
                                     const struct object_listing *listing,
                                     struct object_error *error)
{
    bool valid =
        prefix_is_valid(listing->prefix) && (!listing->after || prefix_is_valid(listing->after));
    enum object_status result = admit(store, valid, error);
    if (result == OBJECT_DONE) result = store->ops->list(store, listing, error);
    return describe(store, "list", listing->prefix, result, error);
}

enum object_versions object_store_versions(const struct object_store *store)
{
    return store->versions;
}

enum object_status object_store_delete(struct object_store *store, const char *name,
                                       struct object_error *error)
{
    enum object_status result = admit(store, object_name_is_valid(name), error);
    if (result == OBJECT_DONE) result = store->ops->remove(store, name, error);
    return describe(store, "delete", name, result, error);
}

void object_store_cancel(struct object_store *store)
{
    atomic_store(&store->cancelled, true);
}

const char *object_store_location(const struct object_store *store)
{
    return store->location;
}

void object_store_close(struct object_store *store)
{
    if (store) store->ops->close(store);
}
