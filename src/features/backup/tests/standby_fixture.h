/* For the tests of standbys: clusters that back up into one bucket, a workload of overlapping
 * transactions, and a comparison of rows with a fresh restore. */
#ifndef SYNOD_FEATURES_BACKUP_TESTS_STANDBY_FIXTURE_H
#define SYNOD_FEATURES_BACKUP_TESTS_STANDBY_FIXTURE_H

#include "node/cluster.h"

#include "features/backup/archive/catalog.h"
#include "object_store/object_memory.h"
#include "features/backup/archive/replay.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/core/settings.h"
#include "features/backup/node/backup.h"
#include "node/groups/groups.h"
#include "redis/encoding/object.h"
#include "features/backup/standby/state.h"
#include "ring/parameters.h"

#define INTERVAL_MS 100
#define ACCOUNTS    8
#define WRITERS     4

#define AWAIT(site, condition)                                                                     \
    for (int waited_ms = 0; !(condition); waited_ms += 2) {                                        \
        if (waited_ms > 30000) fail_msg("timed out: " #condition);                                 \
        cluster_run(&(site)->c, 2);                                                                \
    }

/* ---- clusters ---- */

struct site {
    struct cluster c;
    struct object_store *target, *source, *reader; /* for its backup, its applier, and the test */
    struct master_keys *keys;                      /* for the test */
    struct buf settings;
    struct client *client, *writer[WRITERS];
    struct prng random;
};

static inline struct object_store *open_source(void *site, const char *source, const char *endpoint,
                                               struct object_error *error)
{
    (void)source, (void)endpoint, (void)error;
    return ((struct site *)site)->source;
}

/* `beside` is NULL for the first cluster. */
static inline void site_prepare(struct site *s, struct object_bucket *bucket, struct site *beside,
                                uint32_t nodes, uint32_t groups)
{
    *s = (struct site){.target = object_memory_open(bucket),
                       .source = object_memory_open(bucket),
                       .reader = object_memory_open(bucket)};
    prng_init(&s->random, 1);
    parameters_append(&s->settings, BYTES("backup-point-interval-ms"), BYTES("100"));
    if (beside)
        cluster_prepare_beside(&s->c, &beside->c, nodes, groups, nodes);
    else
        cluster_prepare(&s->c, nodes, groups, nodes);
    for (uint32_t i = 0; i < nodes; i++) {
        struct node_config *config = &s->c.member[i].config;
        config->backup_store = s->target;
        config->standby = (struct node_standby_config){.open = open_source, .ctx = s};
        config->startup_settings = buf_bytes(&s->settings);
    }
}

static inline struct node *site_node(struct site *s)
{
    uint32_t i = 0;
    while (!s->c.member[i].node) i++;
    return s->c.member[i].node;
}

static inline void site_boot(struct site *s)
{
    for (uint32_t i = 0; i < s->c.nodes; i++) cluster_start(&s->c, i);
    cluster_settle(&s->c);
    s->client = client_open(&s->c, 0);
    AWAIT(s, site_node(s)->ring.epoch);
}

static inline void site_await_backup(struct site *s)
{
    AWAIT(s, backup_status(site_node(s))->state == BACKUP_RUNNING);
}

static inline void site_deinit(struct site *s)
{
    cluster_deinit(&s->c);
    object_store_close(s->target), object_store_close(s->source), object_store_close(s->reader);
    buf_deinit(&s->settings);
}

static inline struct archive site_archive(struct site *s)
{
    return (struct archive){
        .store = s->reader, .cluster = site_node(s)->ring.backup_id, .keys = s->keys};
}

static inline int64_t site_now_ms(struct site *s)
{
    return WORLD_EPOCH_MS + (int64_t)(world_now(s->c.w) / MILLISECOND);
}

/* Returns a time that has all acknowledged writes, once it is a restore point. */
static inline int64_t site_await_point(struct site *s)
{
    struct node *n = site_node(s);
    cluster_run(&s->c, 20);
    int64_t ms = commit_clock_now_ms(&n->commit_clock, site_now_ms(s), n->now);
    AWAIT(s, backup_status(site_node(s))->point_ms >= ms);
    return ms;
}

static inline void site_command(struct site *s, const char *line)
{
    struct buf storage = {0};
    client_sendf(s->client, "%s", line);
    struct bytes reply = client_reply(s->client, &storage);
    if (reply.data[0] == '-') fail_msg("%s: %.*s", line, (int)reply.size, reply.data);
    buf_deinit(&storage);
}

static inline void site_split(struct site *s)
{
    site_command(s, "SYNOD GROUP SPLIT 0");
}

/* ---- the workload ---- */

/* The accounts in database 0 always add up to 0. Each script is one cross-group transaction, and
 * its keys are k0 to k7. SETRANGE creates an object. */
static const char *const workload_scripts[] = {
    "r('incrby','a'..x,7) r('decrby','a'..y,7)",
    "r('incrby','a'..x,1) r('decrby','a'..y,1) r('setrange','big'..x,70000,y) r('del','big'..y)",
    "r('incrby','a'..x,2) r('decrby','a'..y,2) r('del','s'..x) for i=1,3 do "
    "r('sadd','s'..x,string.rep(i..y,1500)) end r('set','e'..y,x,'px',30)",
    "r('select',1) r('setrange','k'..x,70000,y) r('set','t'..y,x,'ex',1000)",
    /* Flushes, with writes before and after them. */
    "r('select',1) r('setrange','gone'..x,70000,y) r('set','t'..y,y,'ex',999) r('flushdb') "
    "r('setrange','k'..y,70000,x) r('set','t'..x,x)",
    "r('select',1) r('flushdb') r('select',0) r('move','big'..x,1) r('move','s'..y,1)",
    "r('select',1) r('move','k'..x,2) r('flushdb') r('set','t'..x,y) r('select',2) r('flushdb')",
};
#define WORKLOAD_PLAIN 4 /* the scripts before this one do not flush */
#define WORKLOAD_ALL   (sizeof workload_scripts / sizeof *workload_scripts)

/* Sends one request on each connection, at different times, and does not wait for the replies. */
static inline void workload_send(struct site *s, size_t scripts)
{
    for (uint32_t i = 0; i < WRITERS; i++) {
        int x = (int)prng_below(&s->random, ACCOUNTS), y = (int)prng_below(&s->random, ACCOUNTS);
        if (!s->writer[i]) s->writer[i] = client_open(&s->c, i % s->c.nodes);
        client_sendf(s->writer[i], "EVAL \"local r,x,y=redis.call,%d,%d %s\" 0", x, y,
                     workload_scripts[prng_below(&s->random, scripts)]);
        /* Single-group writes follow a flush in the groups that have finished it. */
        client_sendf(s->writer[i], "SELECT 1\r\nINCR n%d\r\nINCR n%d\r\nSELECT 0", x, y);
        cluster_run(&s->c, prng_below(&s->random, 3));
    }
}

static inline void workload_await(struct site *s)
{
    struct buf storage = {0};
    for (uint32_t i = 0; i < 5 * WRITERS; i++) {
        struct bytes reply = client_reply(s->writer[i / 5], &storage);
        if (reply.data[0] == '-') fail_msg("%.*s", (int)reply.size, reply.data);
    }
    buf_deinit(&storage);
}

static inline void workload_run(struct site *s, int rounds, size_t scripts)
{
    for (int i = 0; i < rounds; i++) workload_send(s, scripts), workload_await(s);
}

/* ---- comparing rows ---- */

/* Describes a cluster's rows in a way that does not depend on object ids. */
struct image {
    uint64_t sum, rows;
    uint64_t unowned_rows; /* elements of objects that no key refers to */
    uint64_t reserved_ids, objid_max;
    int64_t keys[KEYS_DATABASES], bytes[KEYS_DATABASES];
};

static inline bool image_collect(void *rows, struct bytes key, struct bytes value)
{
    bool is_index = key.data[2] == KEYS_INDEX || key.data[2] == KEYS_INDEX_CATALOG;
    if (key.data[2] == KEYS_SCRIPT || (key.data[2] >= KEYS_FEED_CATALOG && !is_index))
        buf_blob(rows, key), buf_blob(rows, value);
    return true;
}

static inline uint64_t image_object(uint16_t slot, uint64_t objid)
{
    return hash_mix(objid) ^ slot;
}

static inline void image_add_key(struct image *m, struct map *owners, struct bytes key,
                                 struct bytes value)
{
    struct object o;
    struct buf plain = {0};
    assert_true(object_decode(key, value, &o));
    object_encode(&plain, &o, o.objid != 0);
    m->sum += hash64(buf_bytes(&plain), hash64(key, 0));
    m->keys[keys_meta_db(key) % KEYS_DATABASES]++;
    m->bytes[keys_meta_db(key) % KEYS_DATABASES] += (int64_t)o.live_bytes;
    m->reserved_ids += o.objid >= STANDBY_OBJID_MIN;
    if (o.objid > m->objid_max) m->objid_max = o.objid;
    if (o.objid) {
        assert_null(map_get(owners, image_object(o.slot, o.objid)));
        map_put(owners, image_object(o.slot, o.objid), (void *)(uintptr_t)(hash64(key, 0) | 1));
    }
    buf_deinit(&plain);
}

/* Frees `rows`. */
static inline struct image image_of(struct buf *rows)
{
    struct image m = {0};
    struct map owners = {0};
    for (int pass = 0; pass < 2; pass++)
        for (struct reader r = reader_of(buf_bytes(rows)); reader_remaining(&r);) {
            struct bytes key = reader_blob(&r), value = reader_blob(&r);
            if (pass != (key.data[2] == KEYS_SUB)) continue;
            uint64_t owner =
                pass ? (uintptr_t)map_get(&owners,
                                          image_object(be16_get(key.data), be64_get(key.data + 3)))
                     : 1;
            *(owner ? &m.rows : &m.unowned_rows) += 1;
            if (keys_is_meta(key))
                image_add_key(&m, &owners, key, value);
            else if (owner)
                m.sum += hash64(value, hash64(keys_suffix(key, pass ? KEYS_SUB_HEAD : 0), owner));
        }
    map_deinit(&owners);
    buf_deinit(rows);
    return m;
}

static inline void engine_each(struct engine *e, struct bytes lo, struct bytes hi,
                               bool (*each)(void *ctx, struct bytes key, struct bytes value),
                               void *ctx)
{
    struct engine_iter *it;
    struct bytes key, value;
    assert_int_equal(engine_scan_new(e, NULL, lo, hi, &it), ENGINE_FOUND);
    while (engine_iter_next(e, it, &key, &value) == ENGINE_FOUND)
        assert_true(each(ctx, key, value));
    engine_iter_free(e, it);
}

static inline struct image image_of_engine(struct engine *e)
{
    struct buf rows = {0};
    engine_each(e, BYTES("\0\0"), BYTES("\xff"), image_collect, &rows);
    return image_of(&rows);
}

static inline struct image image_of_restore(const struct catalog *catalog, int64_t ms,
                                            struct replay_result *result)
{
    struct engine_mem_disk *disk = engine_mem_disk_new();
    struct engine *e = engine_mem_open(disk);
    if (!replay_run(&(struct replay_options){.catalog = catalog, .to_ms = ms, .engine = e}, result))
        fail_msg("%s", result->error);
    struct image m = image_of_engine(e);
    engine_close(e);
    engine_mem_disk_free(disk);
    return m;
}

static inline struct catalog *site_catalog(struct site *s)
{
    struct catalog *catalog;
    struct object_error error;
    struct archive archive = site_archive(s);
    if (catalog_load(&archive, &catalog, &error) != ARCHIVE_OK) fail_msg("%s", error.text);
    return catalog;
}

static inline void expect_same_image(const struct image *a, const struct image *b)
{
    assert_int_equal(a->rows, b->rows);
    assert_int_equal(a->sum, b->sum);
    for (int db = 0; db < KEYS_DATABASES; db++) {
        assert_int_equal(a->keys[db], b->keys[db]);
        assert_int_equal(a->bytes[db], b->bytes[db]);
    }
}

#endif
