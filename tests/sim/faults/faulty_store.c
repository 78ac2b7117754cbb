#include "sim/faults/faulty_store.h"

#include "object_store/object_memory.h"
#include "sim/members.h"

#include <inttypes.h>

struct connection {
    struct object_store base; /* must be the first field */
    struct object_store *inner;
    struct faulty_store *owner;
    uint32_t host;
    uint64_t delay_max_ns; /* of one call */
    uint64_t disturbed_until;
};

struct faulty_store {
    struct sim *s;
    struct prng random;
    struct object_bucket *bucket;
    struct object_store *reliable;
    struct connection connection[SIM_NODES_MAX];
    uint64_t delay_max_ns; /* of one call, without faults */
    bool owns_bucket, healed;
};

static uint64_t draw(struct faulty_store *f, uint64_t min, uint64_t max)
{
    return min + prng_below(&f->random, max - min + 1);
}

/* ---- calls ---- */

/* Delays the completion of the pool work that makes the call. Returns the store to call. */
static struct object_store *begin_call(struct object_store *store)
{
    struct connection *c = (struct connection *)store;
    world_delay_work(c->owner->s->w, c->host, draw(c->owner, 0, c->delay_max_ns));
    return c->inner;
}

static enum object_status slow_put(struct object_store *store, const char *name, struct bytes data,
                                   bool if_absent, struct object_error *error)
{
    struct connection *c = (struct connection *)store;
    struct object_store *inner = begin_call(store);
    enum object_status status = inner->ops->put(inner, name, data, if_absent, error);
    world_log(c->owner->s->w, c->host, "store: put %s, %zu bytes: status %d", name, data.size,
              status);
    return status;
}

static enum object_status slow_get(struct object_store *store, const char *name, size_t size_max,
                                   struct buf *out, struct object_error *error)
{
    struct object_store *inner = begin_call(store);
    return inner->ops->get(inner, name, size_max, out, error);
}

static enum object_status slow_list(struct object_store *store,
                                    const struct object_listing *listing,
                                    struct object_error *error)
{
    struct object_store *inner = begin_call(store);
    return inner->ops->list(inner, listing, error);
}

static enum object_status slow_remove(struct object_store *store, const char *name,
                                      struct object_error *error)
{
    struct object_store *inner = begin_call(store);
    return inner->ops->remove(inner, name, error);
}

/* ---- the schedule ---- */

static void set_faults(struct connection *c, struct object_faults faults, uint64_t delay_max_ns)
{
    object_memory_set_faults(c->inner, faults);
    c->delay_max_ns = delay_max_ns;
}

static void end_faults(struct faulty_store *f)
{
    for (struct connection *c = f->connection; c < f->connection + f->s->nodes; c++) {
        /* A node reads its role with a few calls in a row. */
        if (c->disturbed_until == UINT64_MAX)
            c->disturbed_until = world_now(f->s->w) + 3 * c->delay_max_ns;
        set_faults(c, (struct object_faults){0}, f->delay_max_ns);
    }
}

bool faulty_store_is_disturbed(const struct object_store *store)
{
    const struct connection *c = (const struct connection *)store;
    return world_now(c->owner->s->w) < c->disturbed_until;
}

static void begin_fault(void *ctx);

static void end_fault(void *ctx)
{
    struct faulty_store *f = ctx;
    if (f->healed) return;
    world_log(f->s->w, f->s->clients_host, "store: the fault ends");
    end_faults(f);
    world_after(f->s->w, draw(f, 500, 6000) * MILLISECOND, begin_fault, f);
}

static void begin_fault(void *ctx)
{
    static const char *const names[] = {"unreachable", "about to fail", "slow", "unreliable"};
    struct faulty_store *f = ctx;
    struct sim *s = f->s;
    if (f->healed) return;
    uint64_t kind = draw(f, 0, 3), delay_max_ns = f->delay_max_ns;
    struct object_faults faults = {.unreachable = kind == 0};
    if (kind == 1) faults.unreachable_from_call = draw(f, 1, 12);
    if (kind == 2) delay_max_ns = draw(f, 50, 1500) * MILLISECOND;
    if (kind == 3) {
        faults.fail_ppm = (uint32_t)draw(f, 0, 200000);
        faults.lost_reply_ppm = (uint32_t)draw(f, 0, 300000);
        faults.late_ppm = (uint32_t)draw(f, 0, 300000);
    }
    s->result->cover.store_outages += kind < 2;
    s->result->cover.store_slow += kind == 2;
    s->result->cover.store_unreliable += kind == 3;
    bool everywhere = draw(f, 0, 2);
    uint64_t host = draw(f, 0, s->nodes - 1);
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (!everywhere && i != host) continue;
        world_log(s->w, i, "store: %s", names[kind]);
        set_faults(&f->connection[i], faults, delay_max_ns);
        f->connection[i].disturbed_until = UINT64_MAX;
    }
    world_after(s->w, draw(f, 100, draw(f, 0, 3) ? 2000 : 8000) * MILLISECOND, end_fault, f);
}

void faulty_store_heal(struct faulty_store *f)
{
    f->healed = true;
    end_faults(f);
}

/* ---- lasting faults ---- */

struct victim {
    struct faulty_store *f;
    uint64_t seen, odds_max;
    char name[OBJECT_NAME_MAX];
};

/* Reservoir sampling. With a low odds_max it prefers the newest objects. */
static bool consider(void *ctx, const struct object_entry *entry)
{
    struct victim *v = ctx;
    if (v->seen < v->odds_max) v->seen++;
    if (draw(v->f, 1, v->seen) == 1) snprintf(v->name, sizeof v->name, "%s", entry->name);
    return true;
}

bool faulty_store_damage(struct faulty_store *f, uint64_t cluster)
{
    static const char *const folders[] = {"data", "data", "data", "index", "index", "checkpoint"};
    static const char *const verbs[] = {"loses", "truncates", "alters"};
    char prefix[OBJECT_NAME_MAX];
    struct object_error error;
    SCOPED_BUF data = {0};
    struct victim v = {.f = f, .odds_max = draw(f, 0, 1) ? 4 : UINT64_MAX};
    snprintf(prefix, sizeof prefix, "%016" PRIx64 "/%s/", cluster, folders[draw(f, 0, 5)]);
    struct object_listing listing = {.prefix = prefix, .each = consider, .ctx = &v};
    if (object_store_list(f->reliable, &listing, &error) != OBJECT_DONE || !v.seen) return false;
    enum object_status status = object_store_get(f->reliable, v.name, SIZE_MAX, &data, &error);
    ASSERT(status == OBJECT_DONE);
    uint64_t kind = data.size ? draw(f, 0, 2) : 0;
    if (kind == 1) data.size = draw(f, 0, data.size - 1);
    if (kind == 2) data.data[draw(f, 0, data.size - 1)] ^= (uint8_t)draw(f, 1, 255);
    status = kind ? object_store_put(f->reliable, v.name, buf_bytes(&data), &error)
                  : object_store_delete(f->reliable, v.name, &error);
    ASSERT(status == OBJECT_DONE);
    world_log(f->s->w, f->s->clients_host, "store: %s %s", verbs[kind], v.name);
    SIM_COUNT(f->s, store_damage);
    return true;
}

uint64_t faulty_store_intrude(struct faulty_store *f, const struct archive *archive)
{
    struct catalog *catalog;
    struct object_error error;
    uint64_t index = 0;
    if (catalog_load(archive, &catalog, &error) == ARCHIVE_OK &&
        catalog_claim(catalog, prng_u64(&f->random) | 1, 0, &error) == ARCHIVE_OK)
        index = catalog_status(catalog).last_index;
    catalog_free(catalog);
    world_log(f->s->w, f->s->clients_host, "store: another writer claims index %" PRIu64, index);
    SIM_COUNT(f->s, store_intruder);
    return index;
}

/* ---- setup ---- */

struct faulty_store *faulty_store_new(struct sim *s, struct faulty_store *other, uint64_t seed)
{
    static const struct object_store_ops ops = {slow_put, slow_get, slow_list, slow_remove};
    struct faulty_store *f = mem_zalloc(sizeof *f);
    f->s = s;
    prng_init(&f->random, seed);
    f->owns_bucket = !other;
    f->bucket = other ? other->bucket : object_bucket_new(hash_mix(seed));
    f->reliable = object_memory_open(f->bucket);
    f->delay_max_ns = draw(f, 0, 1) * draw(f, 1, 30) * MILLISECOND;
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct connection *c = &f->connection[i];
        c->base.ops = &ops;
        c->base.location = "memory";
        c->inner = object_memory_open(f->bucket);
        c->owner = f;
        c->host = i;
        s->member[i].config.backup_store = &c->base;
    }
    end_faults(f);
    if (!s->fault_free && draw(f, 0, 3))
        world_after(s->w, draw(f, 0, 6000) * MILLISECOND, begin_fault, f);
    return f;
}

void faulty_store_free(struct faulty_store *f)
{
    if (!f) return;
    for (uint32_t i = 0; i < SIM_NODES_MAX; i++) object_store_close(f->connection[i].inner);
    object_store_close(f->reliable);
    if (f->owns_bucket) object_bucket_free(f->bucket);
    mem_free(f);
}

struct object_store *faulty_store_reliable(struct faulty_store *f)
{
    return f->reliable;
}
