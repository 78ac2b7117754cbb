/* The feature's table. Follows each group's catalog, prepares splits and merges, and removes
 * dropped indexes. */
#include "ext/search/node/search.h"
#include "base/assert.h"
#include "base/mem.h"
#include "ext/search/manage.h"
#include "ext/search/node/config.h"
#include "ext/search/node/cursors.h"
#include "ext/search/search.h"
#include "node/coordinator/coordinator.h"
#include "node/replica/background.h"
#include "redis/internal/participant.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

#include <inttypes.h>

#define PURGE_RETRY_NS (500 * MS)
#define DRAIN_NS       (200 * MS) /* longer than the interval between calls of before_split */

/* ---- the catalog ---- */

static void free_indexes(struct search_group *s)
{
    for (uint32_t i = 0; i < s->count; i++) {
        schema_free(s->index[i].schema);
        buf_deinit(&s->index[i].clean_from);
        buf_deinit(&s->index[i].anchors);
    }
    mem_free(s->index);
}

static void close_group(struct group *g)
{
    struct search_group *s = search_group_of(g);
    if (!s) return;
    backfill_stop(s);
    code_cache_close(s->codes);
    list_remove(&s->link);
    free_indexes(s);
    buf_deinit(&s->prefixes);
    mem_free(s);
    g->feature[FEATURE_SEARCH] = NULL;
}

/* Takes the state from the previous catalog if it can. */
static struct search_index load_index(struct search_group *s, const struct catalog_entry *e)
{
    struct search_index x = {e->id, .dropped_ms = e->dropped_ms, .owner = e->owner};
    SCOPED_BUF error = {0};
    struct search_index *old = search_find_index(s, e->id);
    if (old && old->schema && bytes_equal(old->schema->definition, e->definition)) {
        x = *old;
        x.dropped_ms = e->dropped_ms;
        x.owner = e->owner;
        *old = (struct search_index){e->id};
        return x;
    }
    if ((x.schema = schema_parse(e->definition, &error))) {
        x.fingerprint = (uint32_t)schema_fingerprint(x.schema);
        x.unfinished = x.backfilling = true;
    } else
        node_log(s->group->node, LOG_LEVEL_ERROR,
                 "group %u: this node cannot maintain the search index %.*s, so its searches will "
                 "fail: %.*s",
                 s->group->id, (int)e->name.size, (const char *)e->name.data, (int)error.size,
                 (const char *)error.data);
    return x;
}

static void set_catalog(struct group *g, struct bytes row)
{
    struct search_group *s = search_group_of(g);
    struct catalog c;
    struct catalog_entry e;
    struct buf indexes = {0};
    bool valid = catalog_decode(row, &c);
    ASSERT(valid);
    leader_hooks_select(g, FEATURE_SEARCH, c.entries.size ? LEADER_DERIVE : LEADER_IGNORE);
    if (!c.entries.size) return close_group(g);
    if (!s) {
        s = g->feature[FEATURE_SEARCH] = mem_zalloc(sizeof *s);
        s->group = g;
        s->codes = code_cache_open(search_node_of(g->node)->codes, g);
        list_init(&s->busy);
        list_push(&search_node_of(g->node)->groups, &s->link);
    }
    for (struct reader r = reader_of(c.entries); catalog_next(&r, &e);) {
        struct search_index x = load_index(s, &e);
        buf_append(&indexes, &x, sizeof x);
    }
    free_indexes(s);
    s->index = (struct search_index *)indexes.data;
    s->count = (uint32_t)(indexes.size / sizeof *s->index);
    search_sort_prefixes(s);
    usage_recount(s, false);
    backfill_restart(s, NULL);
    group_mark_active(g);
}

static bool term_begin(struct group *g)
{
    SCOPED_BUF key = {0};
    struct bytes row;
    keys_kind(&key, g->shard->slot_lo, KEYS_INDEX_CATALOG);
    enum engine_result result = layers_get(g->shard->layers, buf_bytes(&key), true, &row);
    if (result == ENGINE_FOUND) set_catalog(g, row);
    return result != ENGINE_E_IO;
}

static void follow_catalog(struct group *g, struct bytes effects)
{
    struct effect e, last = {0};
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;)
        if ((e.op == EFFECT_PUT || e.op == EFFECT_DEL) && e.key.data[2] == KEYS_INDEX_CATALOG &&
            be16_get(e.key.data) == g->shard->slot_lo)
            last = e;
    if (last.op) set_catalog(g, last.op == EFFECT_PUT ? last.value : (struct bytes){0});
}

/* The first index arrives with the commit of a transaction, which is an internal command. */
static void internal_command_ran(struct group *g, const struct command *cmd,
                                 const struct cmd_args *a)
{
    (void)cmd;
    (void)a;
    if (!search_group_of(g)) follow_catalog(g, buf_bytes(&g->node->view.effects));
}

static void written(struct group *g, struct bytes effects)
{
    usage_written(search_group_of(g), effects);
    backfill_written(search_group_of(g), effects);
    code_cache_written(search_group_of(g)->codes, effects);
    follow_catalog(g, effects);
}

static uint64_t derived_bytes(const struct group *g)
{
    return search_group_of(g)->row_bytes;
}

/* ---- splits and merges ---- */

struct reshape {
    struct search_group *group;
    uint16_t at; /* 0 for a merge */
    bool ready;
};

/* Also overwrites a copy that an earlier merge has left. */
static void copy_catalog(struct view *v, uint16_t at)
{
    struct buf from = {0}, to = {0}, copy = {0};
    struct bytes row;
    keys_kind(&from, v->slot_lo, KEYS_INDEX_CATALOG);
    keys_kind(&to, at, KEYS_INDEX_CATALOG);
    (void)view_get(v, buf_bytes(&from), &row);
    buf_append_bytes(&copy, row);
    if (view_get(v, buf_bytes(&to), &row) != VIEW_MISS && !bytes_equal(row, buf_bytes(&copy)))
        view_put(v, buf_bytes(&to), buf_bytes(&copy));
    buf_deinit(&from);
    buf_deinit(&to);
    buf_deinit(&copy);
}

/* A merge needs the state rows, because they lead to the anchors of the other group. */
static void prepare_reshape(void *ctx, struct view *v)
{
    struct reshape *r = ctx;
    struct search_group *s = r->group;
    if (r->at && (r->at <= v->slot_lo || r->at >= v->slot_hi)) return;
    view_lift_effects_max(v);
    if (r->at) copy_catalog(v, r->at);
    for (uint32_t i = 0; s && i < s->count && !v->missed; i++) {
        struct search_index *x = &s->index[i];
        struct index_rows *rows = search_rows(s->group->node, x, v);
        size_t before = v->effects.size;
        bool may_wait = x->schema && !search_is_loading(s->group);
        enum split_readiness readiness = r->at ? anchors_prepare_split(rows, r->at, may_wait)
                                         : anchors_begin(rows, ANCHOR_NO_BLOCKS)
                                             ? SPLIT_READY
                                             : SPLIT_AWAITS_PAGES;
        r->ready &= readiness == SPLIT_READY;
        x->delays_split = readiness == SPLIT_AWAITS_EMPTY_QUEUE;
        if (x->delays_split) s->draining_until = s->group->node->now + DRAIN_NS;
        if (v->effects.size > before) backfill_restart(s, x);
    }
}

static bool before_split(struct group *g, uint16_t at)
{
    struct reshape r = {search_group_of(g), at, true};
    struct leader_write w = {prepare_reshape, &r, .block = true, .admitted = true};
    return replica_write(g, &w, NULL) == SHARD_DONE && r.ready && !view_wrote(&g->node->view);
}

static bool before_merge(struct group *g)
{
    return !search_group_of(g) || before_split(g, 0);
}

static void reshaped(struct group *g)
{
    struct search_group *s = search_group_of(g);
    code_cache_clear(s->codes);
    usage_recount(s, true);
    for (uint32_t i = 0; i < s->count; i++) backfill_restart(s, &s->index[i]);
}

/* ---- dropped indexes ---- */

static void on_purged(void *ctx, struct parsed_reply result)
{
    struct node *n = ctx;
    (void)result;
    search_node_of(n)->purging = false;
    search_node_of(n)->purge_at = n->now + PURGE_RETRY_NS;
}

/* The leader of slot 0 removes dropped indexes. Follow mode permits no such transaction. */
static void tick(struct group *g)
{
    struct node *n = g->node;
    struct search_node *t = search_node_of(n);
    const struct search_group *s = search_group_of(g);
    int64_t oldest_ms = INT64_MAX;
    if (g->shard->slot_lo || shard_is_following(g->shard)) return;
    for (const struct search_index *x = s->index; x < s->index + s->count; x++)
        if (x->dropped_ms && x->dropped_ms < oldest_ms) oldest_ms = x->dropped_ms;
    if (oldest_ms == INT64_MAX) return;
    int64_t kept_ms =
        n->config.search_revival_ms ? n->config.search_revival_ms : CATALOG_REVIVAL_MS;
    int64_t purge_ms = group_time_ms(g) - kept_ms;
    if (t->purging || oldest_ms > purge_ms || n->now < t->purge_at)
        return (void)group_due(g, n->now + PURGE_RETRY_NS);
    char text[REPLY_I64_MAX];
    struct bytes arg = bytes_of(text, reply_format_i64(text, purge_ms));
    t->purging = true;
    txn_run(n,
            &(struct router_command){"synod|ft-purge", &arg, 1, on_purged, n, .unordered = true});
    (void)group_due(g, n->now + PURGE_RETRY_NS);
}

/* ---- the caches ---- */

static void prepare_view(const struct group *g, const struct command *cmd, struct view *v)
{
    search_group_of(g)->commits = cmd->fn == txn_prepare || cmd->fn == txn_apply;
    v->index_cache = search_node_of(g->node)->postings;
    code_cache_prepare_view(search_group_of(g)->codes, v);
}

static struct leader_hold *pin_view(struct group *g, const struct command *cmd, struct view *v)
{
    bool may_search = cmd->fanout == CMD_FANOUT_SCATTER || cmd->kind == CMD_IS_LOCK;
    v->index_cache = search_node_of(g->node)->postings;
    return may_search ? code_cache_pin_view(search_group_of(g)->codes, v) : NULL;
}

static void node_tick(struct node *n)
{
    cursors_tick(n);
    code_caches_tick(search_node_of(n)->codes);
}

/* ---- clients ---- */

/* Returns true if search-max-search-results permits a LIMIT or MAX that needs its permission. */
static bool lifts_limit(const struct node *n, const struct cmd_args *a)
{
    int64_t number, greatest = 0;
    for (uint32_t i = 3; i < a->count; i++) {
        bool is_limit = bytes_equal_nocase(a->v[i], "limit");
        if (!is_limit && !bytes_equal_nocase(a->v[i], "max")) continue;
        for (uint32_t k = i + 1; k < a->count && k <= i + 1 + is_limit; k++)
            if (bytes_to_i64(a->v[k], &number) && number > greatest) greatest = number;
    }
    return greatest > SEARCH_LIMIT_MAX && (uint64_t)greatest <= search_config_results_max(n);
}

/* Adds the options that follow from the client and the settings, before all others. valkey-glide
 * parses only the replies of valkey-search, and relies on its default dialect. */
static bool add_options(const struct client *c, const struct command *cmd, const struct cmd_args *a,
                        struct cmd_args *out)
{
    struct bytes added[2];
    uint32_t at = cmd->fn == ft_info ? 2 : cmd->fn == ft_search || cmd->fn == ft_aggregate ? 3 : 0;
    uint32_t count = 0;
    if (at && bytes_starts_with(buf_bytes(&c->labels.lib_name), "Glide"))
        added[count++] = BYTES(SEARCH_VALKEY_OPTION);
    if (at == 3 && lifts_limit(c->node, a)) added[count++] = BYTES(SEARCH_UNLIMITED_OPTION);
    if (!count) return false;
    *out = (struct cmd_args){mem_alloc((a->count + count) * sizeof *a->v), a->count + count};
    for (uint32_t i = 0; i < a->count; i++) out->v[i < at ? i : i + count] = a->v[i];
    memcpy(out->v + at, added, count * sizeof *added);
    return true;
}

/* ---- the table ---- */

static void put_info(struct node *n, uint8_t db, struct fields *out)
{
    const struct search_node *t = search_node_of(n);
    uint32_t indexes = 0, backfills = 0;
    uint64_t row_bytes = 0, queue_bytes = 0;
    (void)db;
    LIST_FOR_EACH (const struct search_group, s, &t->groups, link) {
        if (s->count > indexes) indexes = s->count;
        for (uint32_t i = 0; i < s->count; i++) backfills += s->index[i].unfinished;
        row_bytes += s->row_bytes;
        for (uint32_t i = 0; i < s->count; i++) queue_bytes += s->index[i].queue_bytes;
    }
    fields_u64(out, "search_indexes", indexes);
    fields_u64(out, "search_backfills", backfills);
    fields_u64(out, "search_documents_backfilled", t->documents_backfilled);
    fields_u64(out, "search_backfill_restarts", t->restarts);
    fields_u64(out, "search_documents_deferred", t->documents_deferred);
    fields_u64(out, "search_queue_bytes", queue_bytes);
    fields_u64(out, "search_index_bytes", row_bytes);
    code_caches_put_info(t->codes, out);
}

static void search_init(struct node *n)
{
    struct search_node *t = n->feature[FEATURE_SEARCH] = mem_zalloc(sizeof *t);
    list_init(&t->groups);
    list_init(&t->busy);
    list_init(&t->cursors);
    t->codes = code_caches_new(n);
    t->postings = posting_cache_new(n->config.budget_bytes);
}

static void search_free(struct node *n)
{
    struct search_node *t = search_node_of(n);
    while (!list_empty(&t->groups))
        close_group(LIST_OF(t->groups.next, struct search_group, link)->group);
    cursors_free(n);
    code_caches_free(t->codes);
    posting_cache_free(t->postings);
    record_parts_deinit(&t->parts);
    rows_close(&t->rows);
    buf_deinit(&t->changed);
    buf_deinit(&t->sorted);
    buf_deinit(&t->concerned);
    mem_free(t);
}

static const struct leader_hooks leader = {
    .term_begin = term_begin,
    .term_end = close_group,
    .before_split = before_split,
    .before_merge = before_merge,
    .tick = tick,
    .reshaped = reshaped,
    .delays_lock = search_delays_lock,
    .prepare_view = prepare_view,
    .pin_view = pin_view,
    .written = written,
    .derived_bytes = derived_bytes,
    .derive = search_derive,
};

static const struct scatter_hooks scatter = {add_options, cursors_are_requested, cursors_on_reply};

static const struct local_handler commands[] = {
    {"ft.config", search_config_command}, {"ft.cursor", cursors_command}, {0}};

static const struct feature_info info[] = {{"Search", put_info}, {0}};

const struct feature search_feature = {
    .init = search_init,
    .free = search_free,
    .tick = node_tick,
    .end_iteration = backfill_end_iteration,
    .commands = commands,
    .info = info,
    .leader = &leader,
    .scatter = &scatter,
    .internal_command_ran = internal_command_ran,
    .on_notice = cursors_on_call,
    .users_changed = cursors_on_users_changed,
};
EXTENSION_ADD(features, search_feature);
