/* The in-memory object store. A bucket is an array of objects, sorted by name. */
#include "object_store/object_memory.h"

#include "base/array.h"
#include "base/mem.h"
#include "base/prng.h"

#include <pthread.h>
#include <stdio.h>

enum {
    LATE_CHANGES_MAX = 8,
    LATE_ARRIVAL_PPM = 100000, /* the chance per call that a delayed change takes effect */
};

enum change_kind { CHANGE_PUT, CHANGE_PUT_IF_ABSENT, CHANGE_DELETE };

struct object {
    char *name;
    struct buf data;
};

struct late_change {
    enum change_kind kind;
    struct object object;
};

struct object_bucket {
    pthread_mutex_t mutex; /* also protects the faults of the bucket's stores */
    struct prng prng;
    struct object *objects;
    size_t count, capacity;
    struct late_change late[LATE_CHANGES_MAX];
    size_t late_count;
    struct object_bucket_stats stats;
};

struct memory_store {
    struct object_store store;
    struct object_bucket *bucket;
    struct object_faults faults;
    uint64_t calls; /* since the faults were set */
};

static struct object object_new(const char *name, struct bytes data)
{
    return (struct object){mem_strdup(name), buf_copy(data)};
}

static void object_deinit(struct object *object)
{
    mem_free(object->name);
    buf_deinit(&object->data);
}

/* Returns the index of the first object whose name is not less than `name`. */
static size_t lower_bound(const struct object_bucket *b, const char *name)
{
    size_t low = 0, high = b->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (strcmp(b->objects[middle].name, name) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static bool is_at(const struct object_bucket *b, size_t at, const char *name)
{
    return at < b->count && strcmp(b->objects[at].name, name) == 0;
}

static enum object_status apply(struct object_bucket *b, enum change_kind kind, const char *name,
                                struct bytes data)
{
    size_t at = lower_bound(b, name);
    if (is_at(b, at, name)) {
        if (kind == CHANGE_PUT_IF_ABSENT) return OBJECT_EXISTS;
        b->stats.bytes -= b->objects[at].data.size;
        object_deinit(&b->objects[at]);
        memmove(&b->objects[at], &b->objects[at + 1], (--b->count - at) * sizeof *b->objects);
    }
    if (kind == CHANGE_DELETE) return OBJECT_DONE;
    ARRAY_RESERVE(b->objects, b->capacity, b->count + 1);
    memmove(&b->objects[at + 1], &b->objects[at], (b->count++ - at) * sizeof *b->objects);
    b->objects[at] = object_new(name, data);
    b->stats.bytes += data.size;
    b->stats.put_bytes += data.size;
    return OBJECT_DONE;
}

static void apply_one_late_change(struct object_bucket *b)
{
    struct late_change *late = &b->late[prng_below(&b->prng, b->late_count)];
    apply(b, late->kind, late->object.name, buf_bytes(&late->object.data));
    object_deinit(&late->object);
    *late = b->late[--b->late_count];
}

static enum object_status inject(struct object_bucket *b, const char *cause,
                                 struct object_error *error)
{
    b->stats.faults++;
    return object_fail(error, "%s (injected fault)", cause);
}

/* Locks the bucket and counts the call. Returns OBJECT_FAILED if the call is to fail without
 * effect. The caller unlocks the bucket in either case. */
static enum object_status begin_call(struct memory_store *m, uint64_t *counter,
                                     struct object_error *error)
{
    struct object_bucket *b = m->bucket;
    pthread_mutex_lock(&b->mutex);
    ++*counter;
    if (b->late_count && prng_chance(&b->prng, LATE_ARRIVAL_PPM)) apply_one_late_change(b);
    if (++m->calls == m->faults.unreachable_from_call) m->faults.unreachable = true;
    if (m->faults.unreachable) return inject(b, "the store is unreachable", error);
    if (prng_chance(&b->prng, m->faults.fail_ppm)) return inject(b, "the request failed", error);
    return OBJECT_DONE;
}

static enum object_status change(struct object_store *store, enum change_kind kind,
                                 const char *name, struct bytes data, struct object_error *error)
{
    struct memory_store *m = (struct memory_store *)store;
    struct object_bucket *b = m->bucket;
    enum object_status result =
        begin_call(m, kind == CHANGE_DELETE ? &b->stats.deletes : &b->stats.puts, error);
    if (result == OBJECT_DONE && m->faults.put_bytes_max && data.size > m->faults.put_bytes_max)
        result = inject(b, "the store is full", error);
    if (result == OBJECT_DONE && b->late_count < LATE_CHANGES_MAX &&
        prng_chance(&b->prng, m->faults.late_ppm)) {
        b->late[b->late_count++] = (struct late_change){kind, object_new(name, data)};
        result = inject(b, "the request timed out", error);
    } else if (result == OBJECT_DONE) {
        result = apply(b, kind, name, data);
        if (prng_chance(&b->prng, m->faults.lost_reply_ppm))
            result = inject(b, "the reply was lost", error);
    }
    pthread_mutex_unlock(&b->mutex);
    return result;
}

static enum object_status memory_put(struct object_store *store, const char *name,
                                     struct bytes data, bool if_absent, struct object_error *error)
{
    return change(store, if_absent ? CHANGE_PUT_IF_ABSENT : CHANGE_PUT, name, data, error);
}

static enum object_status memory_remove(struct object_store *store, const char *name,
                                        struct object_error *error)
{
    return change(store, CHANGE_DELETE, name, (struct bytes){0}, error);
}

static enum object_status memory_get(struct object_store *store, const char *name, size_t size_max,
                                     struct buf *out, struct object_error *error)
{
    struct memory_store *m = (struct memory_store *)store;
    struct object_bucket *b = m->bucket;
    enum object_status result = begin_call(m, &b->stats.gets, error);
    if (result == OBJECT_DONE) {
        size_t at = lower_bound(b, name);
        if (!is_at(b, at, name))
            result = OBJECT_NOT_FOUND;
        else if (b->objects[at].data.size > size_max)
            result = OBJECT_TOO_LARGE;
        else
            buf_append_bytes(out, buf_bytes(&b->objects[at].data));
        b->stats.get_bytes += out->size;
    }
    pthread_mutex_unlock(&b->mutex);
    return result;
}

/* Appends the listing's entries to `out`, each as a size and a NUL-terminated name. Returns their
 * number. */
static size_t collect(const struct object_bucket *b, const struct object_listing *listing,
                      struct buf *out)
{
    size_t count = 0, prefix_size = strlen(listing->prefix);
    char name[OBJECT_NAME_MAX], previous[OBJECT_NAME_MAX] = "";
    for (size_t at = lower_bound(b, listing->prefix); at < b->count; at++) {
        const struct object *object = &b->objects[at];
        if (strncmp(object->name, listing->prefix, prefix_size) != 0) break;
        snprintf(name, sizeof name, "%s", object->name);
        char *slash = strchr(name + prefix_size, '/');
        if (slash) slash[1] = 0;
        if (strcmp(name, previous) == 0 || !object_listing_includes(listing, name)) continue;
        memcpy(previous, name, sizeof name);
        buf_varint(out, slash ? 0 : object->data.size);
        buf_blob(out, bytes_of(name, strlen(name) + 1));
        count++;
    }
    return count;
}

static enum object_status memory_list(struct object_store *store,
                                      const struct object_listing *listing,
                                      struct object_error *error)
{
    struct memory_store *m = (struct memory_store *)store;
    struct object_bucket *b = m->bucket;
    SCOPED_BUF entries = {0};
    enum object_status result = begin_call(m, &b->stats.lists, error);
    size_t count = m->faults.unreachable ? 0 : collect(b, listing, &entries);
    if (result != OBJECT_DONE) count = prng_below(&b->prng, count);
    pthread_mutex_unlock(&b->mutex);

    struct reader r = count ? reader_of(buf_bytes(&entries)) : (struct reader){0};
    for (size_t i = 0; i < count; i++) {
        struct object_entry entry = {.size = reader_varint(&r)};
        entry.name = (const char *)reader_blob(&r).data;
        if (!listing->each(listing->ctx, &entry)) break;
    }
    return result;
}

static void memory_close(struct object_store *store)
{
    mem_free(store);
}

struct object_store *object_memory_open(struct object_bucket *bucket)
{
    static const struct object_store_ops ops = {memory_put, memory_get, memory_list, memory_remove,
                                                memory_close};
    struct memory_store *m = mem_zalloc(sizeof *m);
    m->store.ops = &ops;
    m->store.location = "memory";
    m->bucket = bucket;
    return &m->store;
}

void object_memory_set_faults(struct object_store *store, struct object_faults faults)
{
    struct memory_store *m = (struct memory_store *)store;
    pthread_mutex_lock(&m->bucket->mutex);
    m->faults = faults;
    m->calls = 0;
    pthread_mutex_unlock(&m->bucket->mutex);
}

struct object_bucket *object_bucket_new(uint64_t seed)
{
    struct object_bucket *b = mem_zalloc(sizeof *b);
    pthread_mutex_init(&b->mutex, NULL);
    prng_init(&b->prng, seed);
    return b;
}

void object_bucket_free(struct object_bucket *b)
{
    if (!b) return;
    for (size_t i = 0; i < b->count; i++) object_deinit(&b->objects[i]);
    for (size_t i = 0; i < b->late_count; i++) object_deinit(&b->late[i].object);
    pthread_mutex_destroy(&b->mutex);
    mem_free(b->objects);
    mem_free(b);
}

struct object_bucket_stats object_bucket_stats(struct object_bucket *b)
{
    pthread_mutex_lock(&b->mutex);
    struct object_bucket_stats stats = b->stats;
    stats.objects = b->count;
    pthread_mutex_unlock(&b->mutex);
    return stats;
}
