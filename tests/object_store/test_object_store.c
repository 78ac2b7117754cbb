/* The contract of object_store/object_store.h, which every store must keep.
 *
 * The variable OBJECT_STORE selects the store: memory (the default), directory or s3://BUCKET.
 *
 * An S3 server is given by the AWS variables (tests/real/object_stores.py). Each test has a new,
 * empty store. */
#include "test.h"

#include "object_store/object_memory.h"
#include "object_store/target.h"
#include "base/prng.h"

#include <ftw.h>
#include <pthread.h>
#include <unistd.h>

struct fixture {
    struct object_bucket *bucket;
    char target[200];
    struct object_store *store;
    struct object_error error;
    struct buf data;
};

static struct fixture f;

#define EXPECT_STATUS(call, expected)                                                              \
    do {                                                                                           \
        enum object_status status_ = (call);                                                       \
        if (status_ != (expected)) fail_msg("%s returned %d: %s", #call, status_, f.error.text);   \
    } while (0)

static struct object_store *open_store(void)
{
    struct object_store *store = f.bucket
                                     ? object_memory_open(f.bucket)
                                     : target_open(&(struct target_options){f.target}, &f.error);
    if (!store) fail_msg("%s", f.error.text);
    return store;
}

static int set_up(void **state)
{
    static int number;
    (void)state;
    const char *kind = getenv("OBJECT_STORE") ? getenv("OBJECT_STORE") : "memory";
    f = (struct fixture){0};
    if (strcmp(kind, "memory") == 0) {
        f.bucket = object_bucket_new(1);
    } else if (strcmp(kind, "directory") == 0) {
        strcpy(f.target, "/tmp/synod-object-store-XXXXXX");
        assert_non_null(mkdtemp(f.target));
    } else { /* Each prefix is shorter than the last: t0 must not see the objects of t00. */
        snprintf(f.target, sizeof f.target, "%s/run%d/t%0*d", kind, getpid(), 20 - number++, 0);
    }
    f.store = open_store();
    return 0;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    (void)st, (void)type, (void)walk;
    return remove(path);
}

static int tear_down(void **state)
{
    (void)state;
    object_store_close(f.store);
    if (f.bucket) object_bucket_free(f.bucket);
    buf_deinit(&f.data);
    return *f.target == '/' ? nftw(f.target, remove_entry, 8, FTW_DEPTH | FTW_PHYS) : 0;
}

#define STORE_TEST(name, ...) TEST_WITH(name, set_up, tear_down, __VA_ARGS__)

static void put(const char *name, const char *text)
{
    EXPECT_STATUS(object_store_put(f.store, name, bytes_str(text), &f.error), OBJECT_DONE);
}

static enum object_status create(const char *name, const char *text)
{
    return object_store_put_if_absent(f.store, name, bytes_str(text), &f.error);
}

static enum object_status get(const char *name, size_t size_max)
{
    return object_store_get(f.store, name, size_max, &f.data, &f.error);
}

static void expect_object(const char *name, const char *text)
{
    EXPECT_STATUS(get(name, 100), OBJECT_DONE);
    EXPECT_BYTES(buf_bytes(&f.data), text);
}

struct listed {
    struct buf objects, folders;
    size_t left;
    bool deletes;
};

static bool note_entry(void *ctx, const struct object_entry *e)
{
    struct listed *l = ctx;
    if (e->name[strlen(e->name) - 1] == '/')
        buf_printf(&l->folders, "%s ", e->name);
    else
        buf_printf(&l->objects, "%s:%d ", e->name, (int)e->size);
    if (l->deletes) EXPECT_STATUS(object_store_delete(f.store, e->name, &f.error), OBJECT_DONE);
    return --l->left != 0;
}

/* `expected` has "name:size " for each object, and then "name " for each folder. */
static void expect_listed(const char *prefix, const char *after, struct listed l,
                          const char *expected)
{
    struct object_listing listing = {prefix, after, note_entry, &l};
    EXPECT_STATUS(object_store_list(f.store, &listing, &f.error), OBJECT_DONE);
    buf_append_bytes(&l.objects, buf_bytes(&l.folders));
    EXPECT_BYTES(buf_bytes(&l.objects), expected);
    buf_deinit(&l.objects);
    buf_deinit(&l.folders);
}

static void expect_listing(const char *prefix, const char *after, const char *expected)
{
    expect_listed(prefix, after, (struct listed){0}, expected);
}

STORE_TEST(objects_of_any_size_come_back_unchanged)
{
    static const size_t sizes[] = {0, 1, 1 << 20, (9 << 20) + 1};
    struct prng prng;
    struct buf written = {0};
    prng_init(&prng, 1);
    for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++) {
        while (written.size < sizes[i]) buf_u64(&written, prng_u64(&prng));
        struct bytes data = bytes_of(written.data, sizes[i]);
        EXPECT_STATUS(object_store_put(f.store, "a/b.c/D-e_f", data, &f.error), OBJECT_DONE);
        EXPECT_STATUS(get("a/b.c/D-e_f", sizes[i]), OBJECT_DONE);
        assert_true(bytes_equal(buf_bytes(&f.data), data));
    }
    buf_deinit(&written);
}

STORE_TEST(a_missing_object_is_named_in_the_error)
{
    put("a/1", "one");
    expect_object("a/1", "one");
    EXPECT_STATUS(get("a/2", 100), OBJECT_NOT_FOUND);
    assert_int_equal(f.data.size, 0);
    assert_non_null(strstr(f.error.text, "a/2"));
    EXPECT_STATUS(get("b/c/1", 0), OBJECT_NOT_FOUND);
}

STORE_TEST(a_listing_of_one_name_has_that_object_or_nothing)
{
    static const char *const cases[][2] = {{"a/1", "a/1:3 "}, {"a/2", ""}, {"b/1", ""}};
    put("a/1", "one");
    put("a/3", "three");
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct listed l = {0};
        struct object_listing listing = {cases[i][0], .each = note_entry, .ctx = &l,
                                         .is_one = true};
        EXPECT_STATUS(object_store_list(f.store, &listing, &f.error), OBJECT_DONE);
        EXPECT_BYTES(buf_bytes(&l.objects), cases[i][1]);
        buf_deinit(&l.objects);
    }
}

STORE_TEST(a_get_stops_at_the_size_limit)
{
    put("a", "12345");
    EXPECT_STATUS(get("a", 4), OBJECT_TOO_LARGE);
    assert_int_equal(f.data.size, 0);
    expect_object("a", "12345");
}

STORE_TEST(put_if_absent_keeps_the_first_object_and_can_be_repeated)
{
    EXPECT_STATUS(create("a/1", "first"), OBJECT_DONE);
    EXPECT_STATUS(create("a/1", "first"), OBJECT_DONE);
    EXPECT_STATUS(create("a/1", "other"), OBJECT_EXISTS);
    EXPECT_STATUS(create("a/1", "firs"), OBJECT_EXISTS);
    EXPECT_STATUS(create("a/1", "first!"), OBJECT_EXISTS);
    expect_object("a/1", "first");
    expect_listing("", NULL, "a/ ");
}

STORE_TEST(a_deleted_name_is_free_and_can_be_deleted_again)
{
    put("a/b/1", "one");
    for (int i = 0; i < 2; i++)
        EXPECT_STATUS(object_store_delete(f.store, "a/b/1", &f.error), OBJECT_DONE);
    EXPECT_STATUS(get("a/b/1", 100), OBJECT_NOT_FOUND);
    expect_listing("a/b/", NULL, "");
    EXPECT_STATUS(create("a/b/1", "two"), OBJECT_DONE);
    expect_object("a/b/1", "two");
}

enum { RACERS = 8, RACES = 10 };

struct racer {
    pthread_t thread;
    pthread_barrier_t *start;
    struct object_store *store;
    char identity[2];
    enum object_status status[RACES];
};

static void *race(void *ctx)
{
    struct racer *r = ctx;
    struct object_error error;
    for (int i = 0; i < RACES; i++) {
        char name[] = {'r', '/', (char)('0' + i), 0};
        pthread_barrier_wait(r->start);
        r->status[i] = object_store_put_if_absent(r->store, name, bytes_str(r->identity), &error);
    }
    return NULL;
}

STORE_TEST(exactly_one_of_many_writers_creates_a_name)
{
    struct racer racers[RACERS];
    struct object_store *stores[] = {f.store, open_store()};
    pthread_barrier_t start;
    pthread_barrier_init(&start, NULL, RACERS);
    for (int i = 0; i < RACERS; i++) {
        racers[i] = (struct racer){.start = &start, stores[i % 2], {(char)('a' + i)}};
        assert_int_equal(pthread_create(&racers[i].thread, NULL, race, &racers[i]), 0);
    }
    for (int i = 0; i < RACERS; i++) pthread_join(racers[i].thread, NULL);
    pthread_barrier_destroy(&start);
    object_store_close(stores[1]);

    for (int round = 0; round < RACES; round++) {
        EXPECT_STATUS(get((char[]){'r', '/', (char)('0' + round), 0}, 1), OBJECT_DONE);
        for (int i = 0; i < RACERS; i++)
            assert_int_equal(racers[i].status[round],
                             f.data.data[0] == 'a' + i ? OBJECT_DONE : OBJECT_EXISTS);
    }
}

STORE_TEST(a_listing_covers_one_folder_in_byte_order)
{
    static const char *const names[] = {"a/2", "a/10", "a/1", "a/B", "a/s/1", "a/s/2", "ab/1", "z"};
    expect_listing("", NULL, "");
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) put(names[i], names[i]);
    expect_listing("", NULL, "z:1 a/ ab/ ");
    expect_listing("a", NULL, "a/ ab/ ");
    expect_listing("a/", NULL, "a/1:3 a/10:4 a/2:3 a/B:3 a/s/ ");
    expect_listing("a/1", NULL, "a/1:3 a/10:4 ");
    expect_listing("missing/", NULL, "");
}

STORE_TEST(a_listing_starts_after_any_name_and_can_end_early)
{
    static const char *const names[] = {"a/10", "a/11", "a/20", "a/21", "a/s/1"};
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) put(names[i], "");
    expect_listing("a/", "a/11", "a/20:0 a/21:0 ");
    expect_listing("a/", "a/2", "a/20:0 a/21:0 ");
    expect_listing("a/", "a/z", "");
    expect_listing("a/2", "a/10", "a/20:0 a/21:0 ");
    expect_listing("a/1", "a/20", "");
    expect_listed("a/", "a/0", (struct listed){.left = 2}, "a/10:0 a/11:0 ");
}

/* An S3 server sends 1000 names in a page. The sweep deletes objects while it lists them. */
STORE_TEST(a_long_listing_is_complete_while_its_objects_are_deleted)
{
    struct buf expected = {0};
    for (int i = 0; i < (*f.target == 's' ? 1100 : 30); i++) {
        char name[32];
        snprintf(name, sizeof name, "a/%04d", i);
        put(name, "x");
        buf_printf(&expected, "%s:1 ", name);
    }
    buf_u8(&expected, 0);
    expect_listing("a/", "a/0000", (const char *)expected.data + strlen("a/0000:1 "));
    expect_listed("a/", NULL, (struct listed){.deletes = true}, (const char *)expected.data);
    expect_listing("a/", NULL, "");
    buf_deinit(&expected);
}

STORE_TEST(names_cannot_leave_the_target)
{
    static const char *const names[] = {"", "/a", "a/", "a//b", "../a", "a/../b", ".tmp", "a?b"};
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        EXPECT_STATUS(create(names[i], "x"), OBJECT_FAILED);
        EXPECT_STATUS(get(names[i], 100), OBJECT_FAILED);
        EXPECT_STATUS(object_store_delete(f.store, names[i], &f.error), OBJECT_FAILED);
    }
    expect_listing("", NULL, "");
}

STORE_TEST(a_cancelled_store_changes_nothing)
{
    struct object_store *other = open_store();
    put("a", "old");
    object_store_cancel(other);
    EXPECT_STATUS(object_store_put(other, "a", BYTES("new"), &f.error), OBJECT_CANCELLED);
    EXPECT_STATUS(object_store_delete(other, "a", &f.error), OBJECT_CANCELLED);
    object_store_close(other);
    expect_object("a", "old");
}
