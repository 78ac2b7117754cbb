#include "ext/search/tests/sim/index_rows.h"

#include "node/core/core.h"
#include "node/groups/groups.h"
#include "ext/search/anchor.h"
#include "ext/search/catalog_access.h"
#include "ext/search/tests/sim/search_sim.h"
#include "shard/key_layout.h"
#include "sim/checkers/serial_history.h"
#include "sim/workloads/grammar.h"

#define DERIVED_IDS (1u << 30)

void index_rows_derive(struct view *v, uint32_t id_offset)
{
    struct buf entries = {0}, key = {0};
    struct record_parts parts = {0};
    struct catalog c;
    struct catalog_entry e;
    struct index_rows rows;
    struct object o;
    if (catalog_read_local(v, &c)) entries = buf_copy(c.entries);
    for (struct reader r = reader_of(buf_bytes(&entries)); catalog_next(&r, &e);) {
        if (e.dropped_ms) continue;
        struct schema *s = catalog_schema(v, &e);
        (void)(rows_open(&rows, v, s, e.id + id_offset) && anchors_mark_ready(&rows));
        for (uint32_t i = 0; i < GRAMMAR_KEYS_MAX; i++, buf_clear(&key)) {
            grammar_key(i, &key);
            uint16_t slot = view_slot(v, buf_bytes(&key));
            if (slot < v->slot_lo || slot >= v->slot_hi || !schema_covers(s, buf_bytes(&key)))
                continue;
            (void)object_get_stored(v, 0, buf_bytes(&key), &o);
            (void)rows_refresh(&rows, &o, &parts);
        }
        rows_close(&rows);
        schema_free(s);
    }
    ASSERT(!v->missed);
    record_parts_deinit(&parts);
    buf_deinit(&entries), buf_deinit(&key);
}

/* ---- the replicas ---- */

struct audit {
    struct sim *s;
    struct catalog catalog;
    struct map digests; /* for each id: a sum of hashes of its rows, apart from their anchors */
    const char *unfinished;
    uint64_t work_left; /* slots and deferred keys */
};

static void load_row(void *model, struct bytes key, struct bytes value)
{
    sequential_load_row(model, key, value);
}

static bool digest_row(void *ctx, struct bytes key, struct bytes value)
{
    struct audit *a = ctx;
    if (key.data[2] != KEYS_INDEX) return true;
    uint32_t id = (uint32_t)be16_get(key.data + 3) << 16 | be16_get(key.data + 5);
    uintptr_t sum = (uintptr_t)map_get(&a->digests, id);
    if (!catalog_find_id(&a->catalog, id % DERIVED_IDS, &(struct catalog_entry){0}))
        a->unfinished = "has rows of a dropped index";
    if (key.data[ROW_HEAD - 1] != ROW_STATE)
        map_put(&a->digests, id,
                (void *)(sum + hash64(value, hash64(keys_suffix(key, ROW_HEAD - 1), 0))));
    return true;
}

static struct index_counts counts_of(struct view *v, const struct catalog_entry *e, uint32_t id)
{
    struct index_rows rows;
    struct schema *s = catalog_schema(v, e);
    (void)rows_open(&rows, v, s, id);
    struct index_counts counts = rows.counts;
    rows_close(&rows);
    schema_free(s);
    return counts;
}

static void audit_index(struct audit *a, struct view *v, const struct catalog_entry *e)
{
    struct index_counts has = counts_of(v, e, e->id), due = counts_of(v, e, e->id + DERIVED_IDS);
    bool same_rows = map_get(&a->digests, e->id) == map_get(&a->digests, e->id + DERIVED_IDS);
    if (e->dropped_ms) a->unfinished = "still has a dropped index";
    if (has.slots_pending) a->unfinished = "has not finished a backfill";
    if (has.deferred) a->unfinished = "has deferred documents";
    a->work_left += has.slots_pending + has.deferred;
    if (a->unfinished) return;
    search_counters(a->s)[SEARCH_ROWS_COMPARED] += due.documents;
    if (!same_rows || has.documents != due.documents || has.words != due.words ||
        has.failures != due.failures || has.expiring != due.expiring || has.bytes != due.bytes ||
        has.checksum != due.checksum)
        sim_fail(a->s, SIM_DIVERGED,
                 "the %s of the index %.*s in the slots [%u, %u) do not follow from the documents",
                 same_rows ? "counts" : "rows", (int)e->name.size, (const char *)e->name.data,
                 v->slot_lo, v->slot_hi);
}

/* Returns what is unfinished, or NULL. Sets *catalog to a nonzero hash of the replica's catalog,
 * and s->work_left to its backlog. */
static const char *audit_replica(struct member *m, uint32_t group, uint64_t *catalog)
{
    struct shard *shard = group_find(m->node, group)->shard;
    struct sequential *copy = sequential_new(&m->s->serial->rules);
    struct audit a = {m->s};
    struct catalog_entry e;
    world_enter(m->s->w, m->host);
    (void)layers_each_live(shard->layers, load_row, copy);
    world_leave(m->s->w, m->host);
    struct view *v = sequential_begin(copy, 0, &(struct circumstances){0});
    v->slot_lo = shard->slot_lo, v->slot_hi = shard->slot_hi;
    index_rows_derive(v, DERIVED_IDS);
    (void)catalog_read_local(v, &a.catalog);
    uint8_t lo[2], hi[2];
    be16_put(lo, v->slot_lo), be16_put(hi, v->slot_hi);
    (void)view_range(v, bytes_of(lo, 2), bytes_of(hi, 2), false, digest_row, &a);
    for (struct reader r = reader_of(a.catalog.entries); catalog_next(&r, &e);)
        audit_index(&a, v, &e);
    *catalog = hash64(a.catalog.entries, 0) | 1;
    m->s->work_left = a.work_left;
    map_deinit(&a.digests);
    sequential_free(copy);
    return a.unfinished;
}

bool index_rows_are_final(struct sim *s, char *missing, size_t size)
{
    struct node_group_view view;
    uint64_t first = 0, catalog;
    for (struct member *m = s->member; s->serial && m < s->member + s->nodes; m++) {
        if (m->state != MEMBER_UP || m->damaged || m->config.witness) continue;
        for (uint32_t g = 0; g < s->groups; g++) {
            if (!member_group(m, g, &view) || view.installing) continue;
            const char *unfinished = audit_replica(m, s->group_id[g], &catalog);
            if (first && catalog != first) unfinished = "has another catalog of indexes";
            first = catalog;
            if (!unfinished) continue;
            /* The replicas that have not been audited weigh more than any backlog of this one. */
            s->work_left += (uint64_t)((s->nodes - m->host) * SIM_GROUPS_MAX - g) << 32;
            snprintf(missing, size, "node %u, group %u %s", m->host + 1, s->group_id[g],
                     unfinished);
            return false;
        }
    }
    return true;
}
