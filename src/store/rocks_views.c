#include "store/rocks_views.h"

#include "base/assert.h"
#include "base/mem.h"

#include <pthread.h>

struct rocks_views {
    rocksdb_t *db;
    struct rocks_dead *dead;
    pthread_mutex_t lock; /* Protects the fields below, and the views' private fields. */
    struct list all;      /* Oldest first. */
    uint64_t created;
    struct rocks_view *current;
};

static struct rocks_view *view_new(struct rocks_views *v, const struct planes *planes,
                                   uint64_t version)
{
    struct rocks_view *view = mem_zalloc(sizeof *view);
    planes_copy(&view->planes, planes);
    view->planes.version = version;
    view->references = 1;
    pthread_mutex_lock(&v->lock);
    view->serial = ++v->created;
    list_push(&v->all, &view->link);
    pthread_mutex_unlock(&v->lock);
    return view;
}

struct rocks_views *rocks_views_new(rocksdb_t *db, struct rocks_dead *dead,
                                    const struct planes *planes)
{
    struct rocks_views *v = mem_alloc(sizeof *v);
    *v = (struct rocks_views){.db = db, .dead = dead};
    pthread_mutex_init(&v->lock, NULL);
    list_init(&v->all);
    v->current = view_new(v, planes, planes->version);
    return v;
}

void rocks_views_free(struct rocks_views *v)
{
    if (!v) return;
    (void)rocks_views_release(v, v->current);
    ASSERT(list_empty(&v->all));
    pthread_mutex_destroy(&v->lock);
    mem_free(v);
}

struct rocks_view *rocks_views_hold(struct rocks_views *v, struct rocks_view *view)
{
    pthread_mutex_lock(&v->lock);
    if (!view) view = v->current;
    view->references++;
    pthread_mutex_unlock(&v->lock);
    return view;
}

bool rocks_views_release(struct rocks_views *v, struct rocks_view *view)
{
    pthread_mutex_lock(&v->lock);
    bool last = --view->references == 0;
    if (last) list_remove(&view->link);
    pthread_mutex_unlock(&v->lock);
    if (!last) return false;
    if (view->snapshot) rocksdb_release_snapshot(v->db, view->snapshot);
    planes_deinit(&view->planes);
    mem_free(view);
    return true;
}

bool rocks_views_is_current(struct rocks_views *v, const struct rocks_view *view)
{
    pthread_mutex_lock(&v->lock);
    bool current = view == v->current;
    pthread_mutex_unlock(&v->lock);
    return current;
}

/* ---- changing the map ---- */

static void replace_current(struct rocks_views *v, struct rocks_view *take_view)
{
    pthread_mutex_lock(&v->lock);
    struct rocks_view *old = v->current;
    v->current = take_view;
    pthread_mutex_unlock(&v->lock);
    (void)rocks_views_release(v, old);
}

static struct rocks_view *copy_current(struct rocks_views *v)
{
    return view_new(v, &v->current->planes, v->current->planes.version);
}

struct rocks_view *rocks_views_fork(struct rocks_views *v)
{
    return view_new(v, &v->current->planes, v->current->planes.version + 1);
}

void rocks_views_freeze(struct rocks_views *v)
{
    struct rocks_view *frozen = copy_current(v);
    frozen->snapshot = rocksdb_create_snapshot(v->db);
    replace_current(v, frozen);
}

void rocks_views_publish(struct rocks_views *v, struct rocks_view *next)
{
    replace_current(v, next ? rocks_views_hold(v, next) : copy_current(v));
}

uint64_t rocks_views_renew(struct rocks_views *v)
{
    rocks_views_publish(v, NULL);
    return v->current->serial;
}

uint64_t rocks_views_oldest(struct rocks_views *v)
{
    pthread_mutex_lock(&v->lock);
    uint64_t serial = LIST_OF(v->all.next, struct rocks_view, link)->serial;
    pthread_mutex_unlock(&v->lock);
    return serial;
}

/* ---- removing garbage ---- */

static bool is_needed(struct rocks_views *v, const struct planes_garbage *garbage)
{
    bool needed = false;
    pthread_mutex_lock(&v->lock);
    LIST_FOR_EACH (struct rocks_view, view, &v->all, link)
        needed |= view->planes.version < garbage->since;
    pthread_mutex_unlock(&v->lock);
    return needed;
}

static void declare_dead(struct rocks_views *v, const struct planes *p)
{
    struct rocks_range *ranges = mem_alloc((p->garbage_count + 1) * sizeof *ranges);
    size_t count = 0;
    for (size_t i = 0; i < p->garbage_count; i++)
        if (!is_needed(v, &p->garbage[i])) ranges[count++] = p->garbage[i].range;
    rocks_dead_set(v->dead, ranges, count);
    mem_free(ranges);
}

static bool is_removed(struct rocks_views *v, const struct planes_garbage *garbage)
{
    return !is_needed(v, garbage) && rocks_is_vacant(v->db, &garbage->range);
}

bool rocks_views_purge(struct rocks_views *v)
{
    struct rocks_view *view = rocks_views_hold(v, NULL);
    const struct planes *p = &view->planes;
    bool removed = false;
    declare_dead(v, p);
    rocks_dead_delete_files(v->dead, v->db);
    for (size_t i = 0; i < p->garbage_count && !removed; i++)
        removed = is_removed(v, &p->garbage[i]);
    (void)rocks_views_release(v, view);
    return removed;
}

/* The range of a deleted collection stays empty, and would otherwise keep two spans for ever. */
static void join_empty_spans(struct rocks_views *v, struct planes *p, struct rocks_range garbage)
{
    struct engine_range keys = {planes_strip(rocks_bound_bytes(&garbage.lo)),
                                planes_strip(rocks_bound_bytes(&garbage.hi))};
    for (size_t span = planes_find_last(p, keys) + 1; span-- > planes_find(p, keys.lo);) {
        if (!planes_may_join(p, span)) continue;
        struct rocks_range range = planes_span_range(p, span);
        if (rocks_is_vacant(v->db, &range)) planes_join(p, span);
    }
}

void rocks_views_shrink(struct rocks_views *v, struct rocks_view *next)
{
    struct planes *p = &next->planes;
    for (size_t i = p->garbage_count; i--;) {
        struct planes_garbage garbage = p->garbage[i];
        if (!is_removed(v, &garbage)) continue;
        planes_forget(p, i);
        join_empty_spans(v, p, garbage.range);
    }
    /* The forgotten ranges can get new rows, which compactions must keep. */
    declare_dead(v, p);
}
