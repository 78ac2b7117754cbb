/* The cache is direct-mapped. A filter's pages take consecutive places, so they do not displace
 * each other. The places are allocated in blocks when they are first used. */
#include "ext/bloom/cache.h"

#include "base/hash.h"
#include "base/mem.h"
#include "node/core/feature.h"
#include "node/core/memory_budget.h"
#include "node/report/info_fields.h"

#define BLOCK_PAGES     256u
#define BUDGET_DIVISOR  8           /* the cache takes at most 1/8 of the node's memory budget */
#define BYTES_DEFAULT   (32u << 20) /* without a budget */
#define BLOCKS_PER_TICK 64          /* the growth between two checks of the budget */
#define FILTERS_MAX     16384
#define IDLE_NS         (60000 * MS) /* an unused cache is freed after one to two such periods */
#define TAG_PAGE_BITS   28           /* the lower bits of a tag; a generation has the others */

struct block {
    uint64_t tag[BLOCK_PAGES]; /* 0 for a free place */
    uint8_t page[BLOCK_PAGES][BLOOM_PAGE];
};

struct bloom_cached {
    struct cache *cache;
    uint64_t objid, version;
    uint16_t slot;
    uint64_t first_tag; /* of page 0; each version that is not reached by an add gets a new one */
    uint64_t first_place, pages;
};

struct cache {
    struct block **block; /* NULL until the first use */
    uint64_t places;      /* a power of two, of at least BLOCK_PAGES */
    uint64_t blocks, blocks_allowed, next_place, generations;
    struct map filters; /* by filter_hash */
    uint64_t idle_at;
    bool is_used; /* since the last check for idleness */
};

EXTENSION_DECLARE(features, bloom_feature);
#define FEATURE_BLOOM FEATURE_ID(bloom_feature)

static void forget_filters(struct cache *c)
{
    uint64_t key;
    void *filter;
    for (size_t at = 0; map_next(&c->filters, &at, &key, &filter);) mem_free(filter);
    map_deinit(&c->filters);
}

static void clear(struct cache *c)
{
    for (uint64_t i = 0; c->block && i < c->places / BLOCK_PAGES; i++) mem_free(c->block[i]);
    mem_free(c->block);
    forget_filters(c);
    *c = (struct cache){.places = c->places, .blocks_allowed = BLOCKS_PER_TICK};
}

/* ---- commands ---- */

/* Other commands run during a pause, and could change the cache. */
static struct cache *cache_of(const struct view *v)
{
    return v->features && !v->miss.pause ? v->features[FEATURE_BLOOM] : NULL;
}

static uint64_t filter_hash(const struct object *o)
{
    return hash_mix(o->objid) + o->slot;
}

static bool has_version(const struct bloom_cached *f, const struct object *o, uint64_t version)
{
    return f && f->version == version && f->objid == o->objid && f->slot == o->slot;
}

struct bloom_cached *bloom_cache_open(struct view *v, const struct object *o, uint64_t version)
{
    struct cache *c = cache_of(v);
    if (!c) return NULL;
    c->is_used = true;
    struct bloom_cached *f = map_get(&c->filters, filter_hash(o));
    if (has_version(f, o, version)) return f;

    if (c->generations == UINT64_MAX >> TAG_PAGE_BITS) clear(c), f = NULL;
    if (!c->block) c->block = mem_zalloc(c->places / BLOCK_PAGES * sizeof *c->block);
    if (!f && c->filters.count == FILTERS_MAX) forget_filters(c);
    if (!f) map_put(&c->filters, filter_hash(o), f = mem_zalloc(sizeof *f));
    uint64_t pages = o->element_bytes / BLOOM_PAGE + 1;
    if (pages > f->pages) f->first_place = c->next_place, f->pages = pages, c->next_place += pages;
    *f = (struct bloom_cached){
        c, o->objid, version, o->slot, ++c->generations << TAG_PAGE_BITS, f->first_place, f->pages};
    return f;
}

static uint64_t place_of(const struct bloom_cached *f, uint64_t page)
{
    return (f->first_place + page) & (f->cache->places - 1);
}

static uint8_t *find_page(const struct bloom_cached *f, uint64_t page)
{
    uint64_t place = place_of(f, page), at = place % BLOCK_PAGES;
    struct block *b = f->cache->block[place / BLOCK_PAGES];
    return b && b->tag[at] == f->first_tag + page ? b->page[at] : NULL;
}

const uint8_t *bloom_cache_get(const struct bloom_cached *f, uint64_t page)
{
    return find_page(f, page);
}

void bloom_cache_put(struct bloom_cached *f, uint64_t page, const uint8_t bytes[BLOOM_PAGE])
{
    struct cache *c = f->cache;
    uint64_t place = place_of(f, page), at = place % BLOCK_PAGES;
    struct block **b = &c->block[place / BLOCK_PAGES];
    if (!*b && c->blocks >= c->blocks_allowed) return;
    if (!*b) *b = mem_zalloc(sizeof **b), c->blocks++;
    (*b)->tag[at] = f->first_tag + page;
    memcpy((*b)->page[at], bytes, BLOOM_PAGE);
}

void bloom_cache_advance(struct view *v, const struct object *o, uint64_t from, uint64_t to,
                         struct bytes bits)
{
    struct cache *c = cache_of(v);
    struct bloom_cached *f = c ? map_get(&c->filters, filter_hash(o)) : NULL;
    if (!has_version(f, o, from)) return;
    for (struct reader r = reader_of(bits); reader_remaining(&r);) {
        uint64_t bit = reader_u64(&r), byte = bit / 8;
        uint8_t *page = find_page(f, byte / BLOOM_PAGE);
        if (page) page[byte % BLOOM_PAGE] |= (uint8_t)(1 << bit % 8);
    }
    f->version = to;
}

/* ---- the feature ---- */

static uint64_t places_for(const struct node *n)
{
    uint64_t budget = n->config.budget_bytes;
    uint64_t blocks = (budget ? budget / BUDGET_DIVISOR : BYTES_DEFAULT) / sizeof(struct block);
    return (uint64_t)BLOCK_PAGES << (63 - __builtin_clzll(blocks | 1));
}

static void init(struct node *n)
{
    struct cache *c = n->feature[FEATURE_BLOOM] = mem_zalloc(sizeof *c);
    c->places = places_for(n);
    clear(c);
}

static void free_cache(struct node *n)
{
    clear(n->feature[FEATURE_BLOOM]);
    mem_free(n->feature[FEATURE_BLOOM]);
}

static void tick(struct node *n)
{
    struct cache *c = n->feature[FEATURE_BLOOM];
    bool is_idle = false;
    if (c->block && node_every(n, &c->idle_at, IDLE_NS)) is_idle = !c->is_used, c->is_used = false;
    if (is_idle || c->places != places_for(n) || (c->blocks && !budget_available(n))) {
        clear(c);
        c->places = places_for(n);
    }
    if (!c->block) return;
    bool has_room = budget_has(n, n->config.budget_bytes / BUDGET_DIVISOR);
    c->blocks_allowed = c->blocks + (has_room ? BLOCKS_PER_TICK : 0);
}

static void put_info(struct node *n, uint8_t db, struct fields *out)
{
    const struct cache *c = n->feature[FEATURE_BLOOM];
    (void)db;
    fields_u64(out, "bloom_cache_bytes", c->blocks * sizeof(struct block));
}

static const struct info_field fields[] = {{"bloom_cache_bytes", INFO_GAUGE, INFO_BYTES,
                                            "Memory for the cached pages of Bloom filters.",
                                            .metric = "synod_bloom_cache_bytes", .adds_up = true},
                                           {0}};
static const struct info_rows bloom_info = {"Persistence", fields};
EXTENSION_ADD(info_rows, bloom_info);

static const struct feature_info info[] = {{"Memory", put_info}, {0}};
static const struct feature bloom_feature = {
    .init = init, .free = free_cache, .tick = tick, .info = info};
EXTENSION_ADD(features, bloom_feature);
