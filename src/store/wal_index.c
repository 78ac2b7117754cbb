/* The in-memory index of the WAL. For each group, it holds the location of the latest record of
 * each log position, and the highest promise (L3 in wal_internal.h).
 *
 * Positions are stored in sorted pages of 16. Almost every append goes to the last page, a gap
 * after a snapshot needs no memory, and an idle group has one page. */
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "store/wal_internal.h"

struct wal_group *index_group(struct wal *l, uint32_t id)
{
    if (l->group_cache && l->group_cache->id == id) return l->group_cache;
    struct wal_group *g = map_get(&l->groups, id);
    if (g) l->group_cache = g;
    return g;
}

/* ---- runs: counts of live entries per segment ---- */

static uint32_t run_find(const struct wal_group *g, uint64_t sequence)
{
    for (uint32_t i = g->run_count; i-- > 0;)
        if (g->run[i].sequence == sequence) return i;
    return g->run_count;
}

static void run_add(struct wal *l, struct wal_group *g, const struct wal_location *p,
                    uint64_t position)
{
    uint64_t sequence = wal_location_sequence(l, p);
    struct index_run *last = g->run_count ? &g->run[g->run_count - 1] : NULL;
    if (!last || last->sequence != sequence) {
        ASSERT(!last || last->sequence < sequence);
        ARRAY_RESERVE(g->run, g->run_capacity, g->run_count + 1);
        last = &g->run[g->run_count++];
        *last = (struct index_run){.sequence = sequence};
    }
    if (position > last->last) last->last = position;
    last->live++;
    last->bytes += p->size;
    wal_segment_of(l, sequence)->live++;
}

/* Removes an entry from the counts. `replaced` is true if the record that was just appended
 * supersedes it, and false if the entry is simply no longer needed. */
static void run_remove(struct wal *l, struct wal_group *g, const struct wal_location *p,
                       bool replaced)
{
    uint64_t sequence = wal_location_sequence(l, p);
    uint32_t i = run_find(g, sequence);
    ASSERT(i < g->run_count && g->run[i].live > 0);
    struct wal_segment *s = wal_segment_of(l, sequence);
    ASSERT(s->live > 0);
    s->live--;
    if (replaced) s->superseded_lsn = l->appended;
    g->run[i].live--;
    g->run[i].bytes -= p->size;
    if (g->run[i].live) return;
    memmove(&g->run[i], &g->run[i + 1], (g->run_count - i - 1) * sizeof *g->run);
    g->run_count--;
}

/* ---- pages ---- */

/* Returns the index of the first page whose number is at least `number`. */
static uint32_t page_lower(const struct wal_group *g, uint64_t number)
{
    uint32_t low = 0, high = g->page_count;
    if (high && g->page[high - 1]->number < number) return high;
    if (high && g->page[high - 1]->number == number) return high - 1;
    while (low < high) {
        uint32_t mid = low + (high - low) / 2;
        if (g->page[mid]->number < number)
            low = mid + 1;
        else
            high = mid;
    }
    return low;
}

static struct index_page *page_get(struct wal *l, struct wal_group *g, uint64_t number)
{
    uint32_t i = page_lower(g, number);
    if (i < g->page_count && g->page[i]->number == number) return g->page[i];
    ARRAY_RESERVE(g->page, g->page_capacity, g->page_count + 1);
    memmove(&g->page[i + 1], &g->page[i], (g->page_count - i) * sizeof(struct index_page *));
    g->page_count++;
    l->page_count++;
    g->page[i] = mem_zalloc(sizeof *g->page[i]);
    g->page[i]->number = number;
    return g->page[i];
}

const struct wal_location *index_find(const struct wal_group *g, uint64_t position)
{
    uint32_t i = page_lower(g, position / INDEX_PAGE);
    if (position < g->floor || i == g->page_count || g->page[i]->number != position / INDEX_PAGE)
        return NULL;
    const struct wal_location *p = &g->page[i]->location[position % INDEX_PAGE];
    return p->size ? p : NULL;
}

uint64_t index_first(const struct wal_group *g)
{
    for (uint32_t i = 0; i < g->page_count; i++)
        for (uint32_t k = 0; g->page[i]->live && k < INDEX_PAGE; k++)
            if (g->page[i]->location[k].size) return g->page[i]->number * INDEX_PAGE + k;
    return 0;
}

uint64_t index_first_in(const struct wal_group *g, uint64_t sequence)
{
    for (uint32_t i = 0; i < g->page_count; i++) {
        const struct index_page *page = g->page[i];
        for (uint32_t k = 0; k < INDEX_PAGE; k++)
            if (page->location[k].size && page->location[k].segment_tag == (uint32_t)sequence)
                return page->number * INDEX_PAGE + k;
    }
    return 0;
}

static void forget_below(struct wal *l, struct wal_group *g, struct index_page *p, uint64_t floor)
{
    uint64_t from = p->number * INDEX_PAGE;
    for (uint32_t k = 0; k < INDEX_PAGE && from + k < floor; k++) {
        if (!p->location[k].size) continue;
        run_remove(l, g, &p->location[k], false);
        p->location[k] = (struct wal_location){0};
        p->live--;
    }
}

void index_set_floor(struct wal *l, struct wal_group *g, uint64_t floor)
{
    if (floor <= g->floor) return;
    g->floor = floor;
    retained_trim(l, g);
    uint32_t freed = 0;
    while (freed < g->page_count && g->page[freed]->number * INDEX_PAGE < floor) {
        forget_below(l, g, g->page[freed], floor);
        if (g->page[freed]->live) break;
        mem_free(g->page[freed++]);
    }
    if (!freed) return;
    memmove(g->page, g->page + freed, (g->page_count - freed) * sizeof(struct index_page *));
    g->page_count -= freed;
    l->page_count -= freed;
}

void index_forget_oldest(struct wal *l, struct wal_group *g)
{
    uint64_t sequence = l->segment[0]->sequence;
    uint32_t kept = 0;
    for (uint32_t i = 0; i < g->page_count; i++) {
        struct index_page *p = g->page[i];
        for (uint32_t k = 0; k < INDEX_PAGE && g->run_count && g->run[0].sequence == sequence;
             k++) {
            if (!p->location[k].size || p->location[k].segment_tag != (uint32_t)sequence) continue;
            run_remove(l, g, &p->location[k], false);
            p->location[k] = (struct wal_location){0};
            p->live--;
        }
        if (p->live)
            g->page[kept++] = p;
        else
            mem_free(p);
    }
    l->page_count -= g->page_count - kept;
    g->page_count = kept;
}

/* ---- records ---- */

static struct wal_group *group_get(struct wal *l, uint32_t id)
{
    struct wal_group *g = index_group(l, id);
    if (g) return g;
    g = mem_zalloc(sizeof *g);
    g->id = id;
    map_put(&l->groups, id, g);
    return l->group_cache = g;
}

static void promise_remove(struct wal *l, const struct wal_group *g)
{
    if (!g->promise_sequence) return;
    struct wal_segment *s = wal_segment_of(l, g->promise_sequence);
    ASSERT(s->promises > 0);
    s->promises--;
    s->superseded_lsn = l->appended;
}

static void note_promise(struct wal *l, struct wal_group *g, paxos_ballot ballot, uint64_t sequence)
{
    if (ballot < g->promised) return;
    g->promised = ballot;
    if (g->promise_sequence == sequence) return;
    promise_remove(l, g);
    g->promise_sequence = sequence;
    wal_segment_of(l, sequence)->promises++;
}

static void note_entry(struct wal *l, struct wal_group *g, uint64_t position,
                       const struct wal_location *location)
{
    if (position < g->floor) return;
    struct index_page *p = page_get(l, g, position / INDEX_PAGE);
    struct wal_location *at = &p->location[position % INDEX_PAGE];
    if (at->size)
        run_remove(l, g, at, true);
    else
        p->live++;
    *at = *location;
    run_add(l, g, at, position);
}

void index_record(struct wal *l, const struct wal_record *r, const struct wal_location *location)
{
    if (r->type == WAL_MARKER) return;
    if (r->type == WAL_DROP) {
        index_drop(l, r->group);
        return;
    }
    struct wal_group *g = group_get(l, r->group);
    uint64_t sequence = wal_location_sequence(l, location);
    g->replica = r->replica;
    if (r->chosen > g->chosen) g->chosen = r->chosen;
    if (r->type == WAL_PROMISE) note_promise(l, g, r->promised, sequence);
    if (r->type == WAL_ENTRY) {
        note_promise(l, g, r->entry.ballot, sequence);
        note_entry(l, g, r->entry.position, location);
    }
    /* A group that has only a chosen position must also survive segment recycling
     * (wal_has_group). */
    if (!g->promise_sequence) note_promise(l, g, 0, sequence);
}

static void group_free(struct wal_group *g)
{
    for (uint32_t i = 0; i < g->page_count; i++) mem_free(g->page[i]);
    mem_free(g->page);
    mem_free(g->run);
    mem_free(g->retained);
    mem_free(g);
}

void index_drop(struct wal *l, uint32_t id)
{
    struct wal_group *g = map_remove(&l->groups, id);
    if (!g) return;
    for (uint32_t i = 0; i < g->run_count; i++)
        wal_segment_of(l, g->run[i].sequence)->superseded_lsn = l->appended;
    index_set_floor(l, g, UINT64_MAX);
    promise_remove(l, g);
    l->group_cache = NULL;
    group_free(g);
}

void wal_index_deinit(struct wal *l)
{
    size_t at = 0;
    uint64_t id;
    void *g;
    while (map_next(&l->groups, &at, &id, &g)) group_free(g);
    map_deinit(&l->groups);
    l->group_cache = NULL;
}

static void group_check(const struct wal *l, const struct wal_group *g, uint64_t *live)
{
    uint64_t locations = 0, runs = 0;
    for (uint32_t i = 0; i < g->page_count; i++) {
        const struct index_page *p = g->page[i];
        uint32_t here = 0;
        ASSERT(i == 0 || g->page[i - 1]->number < p->number);
        for (uint32_t k = 0; k < INDEX_PAGE; k++) {
            if (!p->location[k].size) continue;
            here++;
            ASSERT(p->number * INDEX_PAGE + k >= g->floor);
            live[wal_location_sequence(l, &p->location[k]) - l->segment[0]->sequence]++;
        }
        ASSERT(here == p->live);
        locations += here;
    }
    for (uint32_t i = 0; i < g->run_count; i++) runs += g->run[i].live;
    ASSERT(locations == runs);
}

void index_check(const struct wal *l)
{
    uint64_t *live = mem_zalloc(l->segment_count * sizeof *live),
             *promises = mem_zalloc(l->segment_count * sizeof *live);
    size_t at = 0;
    uint64_t id;
    void *g;
    while (map_next(&l->groups, &at, &id, &g)) {
        group_check(l, g, live);
        promises[((struct wal_group *)g)->promise_sequence - l->segment[0]->sequence]++;
    }
    for (uint32_t i = 0; i < l->segment_count; i++) {
        ASSERT(l->segment[i]->live == live[i]);
        ASSERT(l->segment[i]->promises == promises[i]);
    }
    mem_free(live);
    mem_free(promises);
}
