/* Measures the cost per key of the memtable, the storage layers and RocksDB. Prints figures and
 * asserts nothing.
 *
 *   bench_store [DIR]
 *
 * DIR holds RocksDB's files during the run. The default is a new directory under /tmp. */
#include "base/prng.h"
#include "shard/key_layout.h"
#include "shard/snapshot.h"
#include "store/layers.h"
#include "store/memtable.h"

#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { KEYS = 200000, KEY_SIZE = 20, VALUE_SIZE = 100 };

static uint64_t now_ns(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

static uint64_t cpu_now_ns(void)
{
    struct timespec t;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
    return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

static void report(const char *what, uint64_t since, uint64_t count)
{
    printf("%-52s %8.0f ns\n", what, (double)(now_ns() - since) / (double)count);
}

/* Returns keys in the shard's layout: slot, kind, 48 bits of hash, then the key's text. */
static uint8_t (*make_keys(uint64_t seed))[KEY_SIZE]
{
    uint8_t(*key)[KEY_SIZE] = malloc((size_t)KEYS * KEY_SIZE);
    struct prng r;
    prng_init(&r, seed);
    for (int i = 0; i < KEYS; i++) {
        char text[16];
        uint64_t hash = prng_u64(&r);
        be16_put(key[i], (uint16_t)(hash % 1024));
        key[i][2] = 'm';
        memcpy(key[i] + 3, &hash, 6);
        (void)snprintf(text, sizeof text, "k%010d", i);
        memcpy(key[i] + 9, text, 11);
    }
    return key;
}

static void bench_memtable(uint8_t (*key)[KEY_SIZE], const unsigned *order)
{
    uint8_t value[VALUE_SIZE] = {0};
    struct bytes v = bytes_of(value, VALUE_SIZE);
    struct memtable *t = memtable_new(0);
    uint64_t start = now_ns(), sum = 0, position = 0;
    for (int i = 0; i < KEYS; i++) {
        memtable_put(t, ++position, bytes_of(key[i], KEY_SIZE), v);
        memtable_set_applied(t, position);
    }
    report("memtable: put of a new key", start, KEYS);
    printf("%-52s %8.1f bytes\n", "memtable: overhead per key",
           (double)memtable_bytes(t) / KEYS - KEY_SIZE - VALUE_SIZE);
    start = now_ns();
    for (int i = 0; i < KEYS; i++) {
        memtable_put(t, ++position, bytes_of(key[order[i]], KEY_SIZE), v);
        memtable_set_applied(t, position);
    }
    report("memtable: put over an applied key, random order", start, KEYS);
    start = now_ns();
    for (int i = 0; i < KEYS; i++) {
        struct bytes found;
        if (memtable_get(t, bytes_of(key[order[i]], KEY_SIZE), &found, NULL) == MEMTABLE_VALUE)
            sum += found.data[0];
    }
    report("memtable: get, random order", start, KEYS);
    struct memtable_cursor c;
    struct bytes k, found;
    start = now_ns();
    memtable_seek(t, (struct bytes){0}, UINT64_MAX, &c);
    while (memtable_next(&c, &k, &found) != MEMTABLE_NONE) sum += k.data[0];
    report("memtable: next", start, KEYS);
    start = now_ns();
    memtable_free(t);
    report("memtable: free, per key", start, KEYS);
    if (sum == 1) printf("\n"); /* stops the compiler from removing the reads */
}

struct bench_io {
    struct io io;
    struct io_work *work;
};

static void bench_work(struct io *io, struct io_work *w)
{
    ((struct bench_io *)io)->work = w;
}

static void bench_flushed(void *ctx, uint64_t position, int error)
{
    (void)ctx, (void)position;
    if (error) printf("flush failed: %d\n", error);
}

static void flush(struct bench_io *io, struct layers *s, uint64_t position, const char *what)
{
    struct timespec a, b;
    uint64_t start = now_ns();
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &a);
    if (!layers_flush(s, position, BYTES("record"))) return;
    io->work->run(io->work->ctx);
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &b);
    io->work->done(io->work->ctx);
    report(what, start, KEYS);
    printf("%-52s %8.0f ns\n", "  of which CPU",
           ((double)(b.tv_sec - a.tv_sec) * 1e9 + (double)(b.tv_nsec - a.tv_nsec)) / KEYS);
}

static void bench_gets(struct layers *s, uint8_t (*key)[KEY_SIZE], const unsigned *order,
                       struct value_cache *cache, int count, const char *what)
{
    uint64_t start = now_ns(), misses = 0;
    for (int i = 0; i < count; i++) {
        struct bytes value;
        misses += layers_get(s, bytes_of(key[order[i]], KEY_SIZE), false, &value) != ENGINE_FOUND;
        if (i % 64 == 0) value_cache_end_iteration(cache);
    }
    report(what, start, (uint64_t)count);
    if (misses) printf("  (%llu cache misses)\n", (unsigned long long)misses);
}

static long resident_kb(void)
{
    long pages = 0, all = 0;
    FILE *f = fopen("/proc/self/statm", "r");
    if (f && fscanf(f, "%ld %ld", &all, &pages) != 2) pages = 0;
    if (f) fclose(f);
    return pages * (sysconf(_SC_PAGESIZE) / 1024);
}

static void bench_layers(const char *dir, uint8_t (*key)[KEY_SIZE], const unsigned *order)
{
    char error[256];
    long before = resident_kb();
    struct engine *e =
        engine_rocks_open(&(struct engine_rocks_options){.path = dir, .cache_bytes = 256u << 20},
                          error, sizeof error);
    if (!e) {
        printf("%s\n", error);
        return;
    }
    printf("%-52s %8ld KiB\n", "rocks: memory of an empty open store", resident_kb() - before);
    static const struct io_ops ops = {.work = bench_work};
    struct bench_io io = {.io = {.ops = &ops}};
    struct value_cache *cache = value_cache_new(64u << 20), *none = value_cache_new(0);
    struct layers_options o = {.io = &io.io,
                               .engine = e,
                               .cache = cache,
                               .lo = BYTES("\0"),
                               .hi = BYTES("\x40"),
                               .applied_key = BYTES("\xff\xff\1"),
                               .flushed = bench_flushed};
    struct layers *s = layers_new(&o);
    uint8_t value[VALUE_SIZE];
    struct bytes v = bytes_of(value, VALUE_SIZE);
    struct prng r;
    prng_init(&r, 3);
    uint64_t position = 0, start, digest, keys;
    for (int round = 0; round < 3; round++) {
        start = now_ns();
        for (int i = 0; i < KEYS; i++) {
            for (int j = 0; j < VALUE_SIZE; j += 4)
                memcpy(value + j, &(uint32_t){(uint32_t)prng_u64(&r)}, 4);
            layers_put(s, ++position, bytes_of(key[i], KEY_SIZE), v);
            layers_set_applied(s, position);
        }
        if (round == 0) report("layers: put (including value generation)", start, KEYS);
        flush(&io, s, position,
              round ? "layers: flush over existing keys, per key"
                    : "layers: flush of new keys, per key");
    }
    start = now_ns();
    (void)layers_digest(s, &digest, &keys); /* warms the block cache, too */
    report("layers: digest, per key (sequential engine read)", start, keys);
    o.cache = none;
    struct layers *bare = layers_new(&o);
    bench_gets(bare, key, order, none, KEYS, "rocks: warm get, random order");
    bench_gets(s, key, order, cache, KEYS, "layers: get, filling the value cache");
    bench_gets(s, key, order, cache, KEYS, "layers: get from the value cache");
    start = now_ns();
    layers_wipe(s, ++position);
    flush(&io, s, position, "layers: flush of a wipe, per wiped key");
    start = now_ns();
    (void)layers_digest(s, &digest, &keys);
    report("layers: scan after a wipe, per wiped key", start, KEYS);
    layers_free(bare);
    layers_free(s);
    value_cache_free(cache);
    value_cache_free(none);
    e->ops->close(e);
}

/* ---- snapshot transfer between two stores ---- */

struct transfer {
    struct bench_io io;
    struct engine *from, *to;
    struct bytes chunk;
    int error;
    uint64_t out_ns, in_ns, out_cpu_ns, in_cpu_ns;
};

static void transfer_done(void *ctx, int error)
{
    ((struct transfer *)ctx)->error = error;
}

static void transfer_chunk(void *ctx, struct bytes chunk, int error)
{
    struct transfer *t = ctx;
    t->chunk = chunk;
    t->error = error;
}

static void transfer_flushed(void *ctx, struct shard *s, int error)
{
    (void)ctx, (void)s;
    if (error) printf("flush failed: %d\n", error);
}

/* Runs the background work that was submitted last, and adds its wall time and CPU time to `ns` and
 * `cpu_ns`. */
static void transfer_work(struct transfer *t, uint64_t *ns, uint64_t *cpu_ns)
{
    uint64_t start = now_ns(), cpu = cpu_now_ns();
    struct io_work *w = t->io.work;
    w->run(w->ctx);
    w->done(w->ctx);
    *ns += now_ns() - start;
    *cpu_ns += cpu_now_ns() - cpu;
}

static struct shard *transfer_shard(struct transfer *t, struct engine *e)
{
    char error[256];
    struct shard_record_update record = {
        .record = {.state = SHARD_LIVE, .replica = 1, .slot_hi = SLOT_COUNT}};
    (void)shard_write_records_now(e, &record, 1);
    struct shard *s = shard_new(
        &(struct shard_options){.io = &t->io.io, .engine = e, .flushed = transfer_flushed}, error,
        sizeof error);
    if (!s) printf("%s\n", error);
    return s;
}

/* Writes about `total` bytes as values of `size` bytes. Half of each value is compressible. */
static void transfer_fill(struct transfer *t, struct shard *s, uint64_t total, size_t size)
{
    struct prng r;
    struct buf key = {0};
    uint8_t *value = calloc(1, size);
    uint64_t position = 0, ns = 0;
    prng_init(&r, 5);
    for (uint64_t done = 0; done < total; done += size + KEY_SIZE) {
        char name[16];
        for (size_t i = 0; i + 8 <= size / 2; i += 8)
            memcpy(value + i, &(uint64_t){prng_u64(&r)}, 8);
        (void)snprintf(name, sizeof name, "k%010u", (unsigned)position);
        keys_meta(&key, (uint16_t)prng_below(&r, SLOT_COUNT), 0, bytes_str(name));
        layers_put(s->layers, ++position, buf_bytes(&key), bytes_of(value, size));
        layers_set_applied(s->layers, position);
        s->applied = position;
        if (layers_memtable_bytes(s->layers) > 64u << 20 && shard_flush(s))
            transfer_work(t, &ns, &ns);
    }
    if (shard_flush(s)) transfer_work(t, &ns, &ns);
    buf_deinit(&key);
    free(value);
}

static uint64_t transfer_run(struct transfer *t, struct snapshot_out *o)
{
    uint64_t bytes = 0;
    struct snapshot_in *in =
        snapshot_in_new(&(struct snapshot_in_options){.io = &t->io.io,
                                                      .engine = t->to,
                                                      .replica = 1,
                                                      .header = snapshot_out_header(o),
                                                      .begun = transfer_done,
                                                      .ctx = t});
    transfer_work(t, &t->in_ns, &t->in_cpu_ns);
    while (!t->error && !snapshot_out_ended(o)) {
        snapshot_out_next(o, transfer_chunk, t);
        transfer_work(t, &t->out_ns, &t->out_cpu_ns);
        bytes += t->chunk.size;
        snapshot_in_chunk(in, buf_copy(t->chunk), transfer_done, t);
        transfer_work(t, &t->in_ns, &t->in_cpu_ns);
    }
    snapshot_in_finish(in, transfer_done, t);
    transfer_work(t, &t->in_ns, &t->in_cpu_ns);
    if (t->error) printf("the install failed: %d\n", t->error);
    snapshot_in_free(in);
    return bytes;
}

static void bench_install(const char *dir, uint64_t total, size_t size)
{
    static const struct io_ops ops = {.work = bench_work};
    struct transfer t = {.io = {.io = {.ops = &ops}}};
    char path[300], error[256];
    (void)snprintf(path, sizeof path, "%s/from-%zu", dir, size);
    t.from =
        engine_rocks_open(&(struct engine_rocks_options){.path = path, .cache_bytes = 256u << 20},
                          error, sizeof error);
    (void)snprintf(path, sizeof path, "%s/to-%zu", dir, size);
    t.to =
        engine_rocks_open(&(struct engine_rocks_options){.path = path, .cache_bytes = 256u << 20},
                          error, sizeof error);
    if (!t.from || !t.to) {
        printf("%s\n", error);
        return;
    }
    struct shard *s = transfer_shard(&t, t.from), *old = transfer_shard(&t, t.to);
    transfer_fill(&t, s, total, size);
    shard_free(old);
    struct snapshot_out *o = snapshot_out_new(s);
    uint64_t bytes = transfer_run(&t, o);
    printf(
        "snapshot of %llu MB, values of %zu bytes: read %.0f MB/s (%.0f per CPU second), install "
        "%.0f MB/s (%.0f per CPU second)\n",
        (unsigned long long)(bytes / 1000000), size, (double)bytes * 1e3 / (double)t.out_ns,
        (double)bytes * 1e3 / (double)t.out_cpu_ns, (double)bytes * 1e3 / (double)t.in_ns,
        (double)bytes * 1e3 / (double)t.in_cpu_ns);
    snapshot_out_free(o);
    shard_free(s);
    engine_close(t.from);
    engine_close(t.to);
}

static int remove_one(const char *path, const struct stat *st, int type, struct FTW *at)
{
    (void)st, (void)type, (void)at;
    return remove(path);
}

int main(int argc, char **argv)
{
    char temporary[] = "/tmp/synod-bench-XXXXXX";
    const char *dir = argc > 1 ? argv[1] : mkdtemp(temporary);
    uint8_t(*key)[KEY_SIZE] = make_keys(1);
    unsigned *order = malloc(KEYS * sizeof *order);
    struct prng r;
    prng_init(&r, 2);
    for (unsigned i = 0; i < KEYS; i++) order[i] = (unsigned)prng_below(&r, KEYS);
    bench_memtable(key, order);
    bench_layers(dir, key, order);
    bench_install(dir, 1000000000, 100);
    bench_install(dir, 1000000000, 1000);
    if (argc == 1) (void)nftw(dir, remove_one, 16, FTW_DEPTH | FTW_PHYS);
    free(key);
    free(order);
    return 0;
}
