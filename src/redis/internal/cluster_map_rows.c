#include "redis/internal/cluster_map_rows.h"
#include "shard/key_layout.h"

#define TEXT_NO_MAP                                                                                \
    "the cluster is still bootstrapping and has no cluster map yet; retry once all "               \
    "initial nodes are running"

enum row_found map_get_row(struct view *v, uint8_t type, uint32_t id, struct ring_row *row)
{
    struct buf suffix = {0}, key = {0};
    struct bytes value;
    ring_row_key(&suffix, type, id);
    keys_system(&key, buf_bytes(&suffix));
    enum view_result found = view_get(v, buf_bytes(&key), &value);
    buf_deinit(&suffix);
    buf_deinit(&key);
    if (found == VIEW_MISS) return ROW_MISS;
    return found == VIEW_FOUND && ring_row_decode(value, row) && row->type == type ? ROW_FOUND
                                                                                   : ROW_ABSENT;
}

void map_put_row(struct map_change *c, struct ring_row *row)
{
    struct buf suffix = {0}, key = {0}, value = {0};
    uint32_t id = row->type == RING_ROW_NODE    ? row->node.id
                  : row->type == RING_ROW_GROUP ? row->group.id
                                                : 0;
    if (!c->changed) c->settings.epoch++; /* one new epoch for all rows that the command writes */
    c->changed = true;
    if (row->type == RING_ROW_NODE) row->node.epoch = c->settings.epoch;
    if (row->type == RING_ROW_GROUP) row->group.epoch = c->settings.epoch;
    if (row->type == RING_ROW_USERS) row->users.epoch = c->settings.epoch;
    if (row->type == RING_ROW_PARAMETERS) row->parameters.epoch = c->settings.epoch;
    ring_row_key(&suffix, row->type, id);
    keys_system(&key, buf_bytes(&suffix));
    ring_row_encode(row, &value);
    view_put(c->v, buf_bytes(&key), buf_bytes(&value));
    buf_deinit(&suffix);
    buf_deinit(&key);
    buf_deinit(&value);
}

void map_put_node(struct map_change *c, const struct ring_node *n)
{
    struct ring_row row = {.type = RING_ROW_NODE, .node = *n};
    map_put_row(c, &row);
}

void map_put_group(struct map_change *c, const struct ring_group *g)
{
    struct ring_row row = {.type = RING_ROW_GROUP, .group = *g};
    map_put_row(c, &row);
}

bool map_change_begin(struct map_change *c, struct view *v, struct reply *out)
{
    struct ring_row row;
    *c = (struct map_change){.v = v, .out = out};
    switch (map_get_row(v, RING_ROW_SETTINGS, 0, &row)) {
    case ROW_FOUND: c->settings = row.settings; return true;
    case ROW_ABSENT: reply_failf(out, FAILURE_TRYAGAIN, TEXT_NO_MAP); return false;
    case ROW_MISS: break;
    }
    return false;
}

void map_change_end(struct map_change *c)
{
    if (!c->changed) return;
    struct ring_row row = {.type = RING_ROW_SETTINGS, .settings = c->settings};
    map_put_row(c, &row);
}

void map_settings_changed(struct map_change *c)
{
    c->settings.epoch++;
    c->changed = true;
    map_change_end(c);
    reply_ok(c->out);
}

void map_change_end_with_epoch(struct map_change *c)
{
    map_change_end(c);
    reply_array(c->out, 2);
    reply_i64(c->out, (int64_t)c->settings.epoch);
}

bool map_note_code_change(struct view *v, enum map_code code)
{
    struct ring_row row;
    enum row_found found = map_get_row(v, RING_ROW_SETTINGS, 0, &row);
    if (found != ROW_FOUND) return found == ROW_ABSENT;
    if (code == MAP_LIBRARIES)
        row.settings.library_changes++;
    else
        row.settings.script_flushes++;
    row.settings.epoch++;
    map_put_row(&(struct map_change){.v = v, .changed = true}, &row);
    return true;
}

bool map_get_node(struct map_change *c, int64_t id, struct ring_node *n)
{
    struct ring_row row;
    enum row_found found = id > 0 && id <= NODE_ID_MAX
                               ? map_get_row(c->v, RING_ROW_NODE, (uint32_t)id, &row)
                               : ROW_ABSENT;
    if (found == ROW_MISS) return false;
    if (found == ROW_ABSENT || row.node.id != id) {
        reply_errorf(c->out, "ERR there is no node %lld; run `synod node list` to see the node ids",
                     (long long)id);
        return false;
    }
    *n = row.node;
    return true;
}

bool map_get_group(struct map_change *c, int64_t id, struct ring_group *g)
{
    struct ring_row row;
    enum row_found found = id >= 0 && id <= RING_GROUP_ID_MAX
                               ? map_get_row(c->v, RING_ROW_GROUP, (uint32_t)id, &row)
                               : ROW_ABSENT;
    if (found == ROW_MISS) return false;
    if (found == ROW_ABSENT || row.group.state == RING_GROUP_FREE || row.group.id != id) {
        reply_errorf(c->out,
                     "ERR there is no group %lld; run `synod group list` to see the group ids",
                     (long long)id);
        return false;
    }
    *g = row.group;
    return true;
}

static bool walk_row(void *ctx, struct bytes key, struct bytes value)
{
    struct map_visitor *w = ctx;
    struct ring_row row;
    (void)key;
    if (!ring_row_decode(value, &row)) return true;
    if (row.type == RING_ROW_NODE && w->node) w->node(w->ctx, &row.node);
    if (row.type == RING_ROW_GROUP && w->group) w->group(w->ctx, &row.group);
    return true;
}

bool map_visit(struct view *v, struct map_visitor *w)
{
    struct buf lo = {0}, hi = {0};
    keys_kind(&lo, 0, KEYS_SYSTEM);
    keys_kind(&hi, 0, KEYS_SYSTEM + 1);
    enum view_result r = view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, walk_row, w);
    buf_deinit(&lo);
    buf_deinit(&hi);
    return r != VIEW_MISS;
}

static void find_free_position(void *ctx, const struct ring_group *g)
{
    uint32_t *id = ctx;
    bool vacant = ring_is_merged_away(g) && g->id <= RING_GROUP_ID_MAX - RING_GROUPS_MAX;
    if (vacant && (!*id || g->id + RING_GROUPS_MAX < *id)) *id = g->id + RING_GROUPS_MAX;
}

bool map_new_group_id(struct map_change *c, uint32_t *id)
{
    *id = 0;
    if (!map_visit(c->v, &(struct map_visitor){.group = find_free_position, .ctx = id}))
        return false;
    if (!*id && c->settings.next_group < RING_GROUPS_MAX) *id = c->settings.next_group++;
    if (*id) return true;
    reply_errorf(c->out,
                 "ERR cannot split, because all %d group positions are in use; merge two "
                 "groups first",
                 RING_GROUPS_MAX);
    return false;
}

bool arg_is(const struct cmd_args *a, uint32_t i, const char *word)
{
    return i < a->count && bytes_equal_nocase(a->v[i], word);
}

bool arg_i64(struct map_change *c, const struct cmd_args *a, uint32_t i, int64_t *v)
{
    if (i < a->count && bytes_to_i64(a->v[i], v)) return true;
    reply_error(c->out, i < a->count ? ERR_NOT_INTEGER : ERR_SYNTAX);
    return false;
}

bool map_check_group_idle(struct map_change *c, const struct ring_group *g)
{
    if (!ring_group_is_changing(g)) return true;
    reply_failf(c->out, FAILURE_TRYAGAIN,
                "group %u is already being moved, split or merged; retry when that has finished",
                g->id);
    return false;
}

bool map_check_hold_is_known(struct map_change *c, const struct ring_group *g,
                             const struct cmd_args *a, uint32_t i)
{
    int64_t epoch;
    if (i >= a->count) return true;
    if (!arg_i64(c, a, i, &epoch)) return false;
    if (g->epoch <= (uint64_t)epoch || !ring_group_is_held(g, c->v->now_ms)) return true;
    reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                "group %u is held, and has changed since the plan was made; plan again", g->id);
    return false;
}
