/* Encodes and decodes the rows of the cluster map. A row is a version byte, a type byte, and then
 * the fields as LEB128 numbers and blobs in the order in which this file writes them
 * (docs/internals/formats.md). */
#include "ring/ring.h"
#include "base/array.h"
#include "ring/parameters.h"
#include "ring/upgrade.h"

#include <string.h>

#define ROW_VERSION 2

/* Flags of a node's row. */
enum { NODE_DRAINED = 1, NODE_WITNESS = 2, NODE_LANE = 4 };

/* Flags of the settings row. Each announces an optional record. */
enum {
    SETTINGS_ZONES = 1,
    SETTINGS_CODE = 2,
    SETTINGS_ERASURE = 4,
    SETTINGS_TRIAL = 8,
    SETTINGS_SLOTS = 16
};

static void put_be(struct buf *out, uint64_t v, int size)
{
    for (int i = size; i-- > 0;) buf_u8(out, (uint8_t)(v >> 8 * i));
}

void ring_row_key(struct buf *out, uint8_t type, uint32_t id)
{
    buf_clear(out);
    buf_u8(out, type);
    if (type == RING_ROW_GROUP) id = ring_group_position(id);
    if (type == RING_ROW_NODE) id = node_position((uint16_t)id);
    if (type != RING_ROW_SETTINGS) put_be(out, id, 4);
}

uint64_t ring_row_epoch(const struct ring_row *row)
{
    if (row->type == RING_ROW_COLOCATION) return 1; /* the epoch of the first map */
    if (row->type == RING_ROW_PARAMETERS) return row->parameters.epoch;
    return row->type == RING_ROW_SETTINGS ? row->settings.epoch
           : row->type == RING_ROW_NODE   ? row->node.epoch
           : row->type == RING_ROW_USERS  ? row->users.epoch
                                          : row->group.epoch;
}

static void layout_put(const struct ring_layout *l, struct buf *out)
{
    buf_u8(out, l->automatic);
    buf_varint(out, l->goal);
    buf_varint(out, (uint64_t)l->changed_ms);
    buf_u8(out, l->merged);
    buf_varint(out, l->busy_percent);
    buf_varint(out, l->period_ms);
    buf_varint(out, l->split_bytes);
}

void ring_trial_encode(const struct ring_trial *t, struct buf *out)
{
    buf_varint(out, t->state);
    buf_varint(out, t->groups);
    buf_varint(out, t->cost_ns);
    buf_varint(out, t->traffic.nodes);
    buf_varint(out, t->traffic.spread_percent);
    buf_varint(out, t->traffic.write_percent);
    buf_varint(out, t->traffic.entry_percent);
}

void ring_trial_decode(struct reader *r, struct ring_trial *t)
{
    t->state = (uint8_t)reader_bounded(r, RING_TRIAL_FAILED);
    t->groups = (uint32_t)reader_bounded(r, RING_GROUPS_MAX);
    t->cost_ns = reader_varint(r);
    t->traffic.nodes = (uint16_t)reader_bounded(r, NODE_POSITIONS);
    t->traffic.spread_percent = (uint8_t)reader_bounded(r, 100);
    t->traffic.write_percent = (uint8_t)reader_bounded(r, 100);
    t->traffic.entry_percent = (uint8_t)reader_bounded(r, 100);
}

static void zones_put(const struct ring_zones *z, struct buf *out)
{
    buf_u8(out, z->survive_node ? 2 : z->survive_zone);
    buf_u8(out, z->listed);
    buf_varint(out, (uint64_t)z->moved_ms);
    for (int i = 0; i < RING_LEADER_ZONES_MAX; i++) buf_blob(out, bytes_str(z->leaders[i]));
}

void ring_custody_encode(const struct ring_custody *c, struct buf *out)
{
    buf_varint(out, c->revision);
    for (int i = 0; i < RING_CUSTODY_WRITERS; i++) {
        buf_varint(out, c->writer[i].id);
        buf_varint(out, c->writer[i].ballot);
        buf_varint(out, c->writer[i].end_position);
    }
    buf_varint(out, c->key);
    for (int i = 0; i < RING_CUSTODY_KEYS; i++) {
        buf_varint(out, c->used[i].id);
        buf_varint(out, (uint64_t)c->used[i].until_ms);
    }
    buf_varint(out, c->damage.count);
    buf_varint(out, c->damage.streak);
    buf_varint(out, (uint64_t)c->damage.found_ms);
    buf_varint(out, c->patrol.full);
    buf_varint(out, c->patrol.index);
    buf_varint(out, c->patrol.object);
    buf_varint(out, c->patrol.last_index);
    buf_varint(out, (uint64_t)c->patrol.began_ms);
    buf_varint(out, (uint64_t)c->patrol.checked_ms);
    buf_varint(out, (uint64_t)c->patrol.since_ms);
}

void ring_custody_decode(struct reader *r, struct ring_custody *c)
{
    c->revision = reader_bounded(r, INT64_MAX);
    for (int i = 0; i < RING_CUSTODY_WRITERS; i++) {
        c->writer[i].id = reader_varint(r);
        c->writer[i].ballot = reader_varint(r);
        c->writer[i].end_position = reader_varint(r);
    }
    c->key = reader_varint(r);
    for (int i = 0; i < RING_CUSTODY_KEYS; i++) {
        c->used[i].id = reader_varint(r);
        c->used[i].until_ms = (int64_t)reader_bounded(r, INT64_MAX / 2);
    }
    c->damage.count = reader_bounded(r, INT64_MAX);
    c->damage.streak = reader_bounded(r, INT64_MAX);
    c->damage.found_ms = (int64_t)reader_bounded(r, INT64_MAX / 2);
    c->patrol.full = reader_bounded(r, INT64_MAX);
    c->patrol.index = reader_bounded(r, INT64_MAX);
    c->patrol.object = reader_bounded(r, UINT32_MAX);
    c->patrol.last_index = reader_bounded(r, INT64_MAX);
    c->patrol.began_ms = (int64_t)reader_bounded(r, INT64_MAX / 2);
    c->patrol.checked_ms = (int64_t)reader_bounded(r, INT64_MAX / 2);
    c->patrol.since_ms = (int64_t)reader_bounded(r, INT64_MAX / 2);
    r->bad |= !c->revision;
}

void ring_erasure_encode(const struct ring_erasure *e, struct buf *out)
{
    uint64_t words[sizeof *e / sizeof(uint64_t)];
    memcpy(words, e, sizeof words);
    for (size_t i = 0; i < COUNT_OF(words); i++) buf_varint(out, words[i]);
}

void ring_erasure_decode(struct reader *r, struct ring_erasure *e)
{
    uint64_t words[sizeof *e / sizeof(uint64_t)];
    for (size_t i = 0; i < COUNT_OF(words); i++) words[i] = reader_bounded(r, INT64_MAX);
    memcpy(e, words, sizeof words);
    int64_t times = e->erased_ms | e->since_ms | e->requested_ms | e->began_ms | e->horizon_ms;
    r->bad |= !e->revision || e->phase > ERASURE_FILES || e->request > ERASURE_WITH_FEEDS ||
              times > INT64_MAX / 4;
}

static void settings_put(const struct ring_settings *s, struct buf *out)
{
    buf_u64(out, s->cluster);
    buf_varint(out, s->epoch);
    buf_varint(out, s->replicas);
    buf_varint(out, s->next_group);
    buf_varint(out, s->next_node);
    buf_varint(out, s->dead_node_timeout_ms);
    buf_varint(out, s->moves_max);
    if (!s->cluster_version) return;
    buf_u8(out, s->cluster_version);
    bool has_zones = s->zones.survive_zone || s->zones.survive_node || s->zones.leaders[0][0];
    bool has_code = s->library_changes || s->script_flushes;
    buf_u16(out, (s->shows_slots ? SETTINGS_SLOTS : 0) | (has_zones ? SETTINGS_ZONES : 0) |
                     (has_code ? SETTINGS_CODE : 0) | (s->erasure.revision ? SETTINGS_ERASURE : 0) |
                     (s->layout.trial.state ? SETTINGS_TRIAL : 0));
    layout_put(&s->layout, out);
    if (has_zones) zones_put(&s->zones, out);
    if (has_code) {
        buf_varint(out, s->library_changes);
        buf_varint(out, s->script_flushes);
    }
    if (s->erasure.revision) ring_erasure_encode(&s->erasure, out);
    if (s->layout.trial.state) ring_trial_encode(&s->layout.trial, out);
    if (s->sentinel.epoch || s->backup_id || s->has_feeds) {
        buf_varint(out, s->sentinel.master);
        buf_varint(out, s->sentinel.epoch);
    }
    if (s->backup_id || s->has_feeds) buf_u64(out, s->backup_id);
    if (s->has_feeds || s->custody.revision) buf_u8(out, s->has_feeds);
    if (s->custody.revision) ring_custody_encode(&s->custody, out);
}

void ring_lane_encode(const struct ring_lane *l, struct buf *out)
{
    buf_u64(out, l->host);
    buf_u8(out, l->index);
    buf_u8(out, l->surplus);
    buf_u16(out, l->shared_port);
}

void ring_lane_decode(struct reader *r, struct ring_lane *l)
{
    l->host = reader_u64(r);
    l->index = reader_u8(r);
    uint8_t surplus = reader_u8(r);
    l->surplus = surplus;
    l->shared_port = reader_u16(r);
    r->bad |= !l->host || l->index >= RING_LANES_MAX || surplus > (l->index > 0);
}

static void node_put(const struct ring_node *n, struct buf *out)
{
    buf_varint(out, n->id);
    buf_u8(out, n->state);
    buf_u8(out, (uint8_t)((n->drained ? NODE_DRAINED : 0) | (n->witness ? NODE_WITNESS : 0) |
                          (n->lane.host ? NODE_LANE : 0)));
    buf_varint(out, n->capacity);
    buf_u64(out, n->disk);
    buf_varint(out, n->epoch);
    buf_varint(out, (uint64_t)n->since_ms);
    buf_blob(out, bytes_str(n->peer));
    buf_blob(out, bytes_str(n->client));
    buf_blob(out, bytes_str(n->http));
    buf_blob(out, bytes_str(n->zone));
    if (n->lane.host) ring_lane_encode(&n->lane, out);
}

static bool has_hold(const struct ring_group *g)
{
    return g->hold.moving_to || g->hold.replicas_until_ms || g->hold.leader_until_ms;
}

static void group_put(const struct ring_group *g, struct buf *out)
{
    buf_varint(out, g->id);
    buf_u8(out, g->state);
    buf_varint(out, g->epoch);
    buf_varint(out, g->slot_lo);
    buf_varint(out, g->slot_hi);
    buf_varint(out, g->config_position);
    buf_varint(out, g->config.next_replica);
    buf_u8(out, g->config.count);
    for (int i = 0; i < g->config.count; i++) {
        buf_varint(out, g->config.member[i].replica);
        buf_varint(out, g->config.member[i].node);
        buf_u8(out, g->config.member[i].role);
    }
    buf_u8(out, g->target_count);
    for (int i = 0; i < g->target_count; i++) buf_varint(out, g->target[i]);
    buf_varint(out, g->leader);
    buf_varint(out, g->split_id);
    buf_varint(out, g->split_at);
    buf_varint(out, g->merge_id);
    buf_u8(out, g->merging);
    buf_varint(out, g->sealed);
    if (!has_hold(g)) return;
    buf_varint(out, g->hold.moving_to);
    buf_varint(out, (uint64_t)g->hold.replicas_until_ms);
    buf_varint(out, (uint64_t)g->hold.leader_until_ms);
}

void ring_row_encode(const struct ring_row *row, struct buf *out)
{
    buf_u8(out, ROW_VERSION);
    buf_u8(out, row->type);
    switch (row->type) {
    case RING_ROW_SETTINGS: settings_put(&row->settings, out); break;
    case RING_ROW_NODE: node_put(&row->node, out); break;
    case RING_ROW_USERS:
        buf_varint(out, row->users.epoch);
        buf_blob(out, row->users.list);
        break;
    case RING_ROW_PARAMETERS:
        buf_varint(out, row->parameters.epoch);
        buf_blob(out, row->parameters.list);
        break;
    case RING_ROW_COLOCATION: buf_blob(out, bytes_str(row->colocation.text)); break;
    default: group_put(&row->group, out);
    }
}

static void text_get(struct reader *r, char *to, size_t size)
{
    struct bytes b = reader_blob(r);
    if (b.size >= size || (b.size && memchr(b.data, 0, b.size))) r->bad = true;
    if (!r->bad && b.size) memcpy(to, b.data, b.size);
}

static void layout_get(struct reader *r, struct ring_layout *l)
{
    l->automatic = reader_u8(r) != 0;
    l->goal = (uint32_t)reader_bounded(r, RING_GROUPS_MAX);
    l->changed_ms = (int64_t)reader_bounded(r, INT64_MAX);
    l->merged = reader_u8(r) != 0;
    l->busy_percent = (uint8_t)reader_bounded(r, 100);
    l->period_ms = (uint32_t)reader_bounded(r, UINT32_MAX);
    l->split_bytes = reader_varint(r);
}

static void zones_get(struct reader *r, struct ring_zones *z)
{
    uint64_t survive = reader_bounded(r, 2);
    z->survive_zone = survive == 1;
    z->survive_node = survive == 2;
    z->listed = reader_bounded(r, 1);
    z->moved_ms = (int64_t)reader_bounded(r, INT64_MAX / 2);
    for (int i = 0; i < RING_LEADER_ZONES_MAX; i++) text_get(r, z->leaders[i], RING_ZONE_BYTES);
    r->bad |= !z->leaders[0][0] && (z->listed || !survive);
}

static void settings_get(struct reader *r, struct ring_settings *s)
{
    s->cluster = reader_u64(r);
    s->epoch = reader_varint(r);
    s->replicas = (uint32_t)reader_bounded(r, PAXOS_MEMBERS_MAX);
    s->next_group = (uint32_t)reader_bounded(r, RING_GROUPS_MAX);
    s->next_node = (uint16_t)reader_bounded(r, NODE_ID_MAX + 1);
    s->dead_node_timeout_ms = (uint32_t)reader_bounded(r, UINT32_MAX);
    s->moves_max = (uint32_t)reader_bounded(r, RING_GROUPS_MAX);
    if (!reader_remaining(r)) return;
    s->cluster_version = reader_u8(r);
    /* The rest has an unknown format. The caller rejects the version with an error of its own. */
    if (!upgrade_can_read(s->cluster_version)) return (void)reader_take(r, reader_remaining(r));
    uint16_t flags = reader_u16(r);
    s->shows_slots = flags & SETTINGS_SLOTS || upgrade_shows_slots(s->cluster_version);
    layout_get(r, &s->layout);
    if (flags & SETTINGS_ZONES) zones_get(r, &s->zones);
    if (flags & SETTINGS_CODE) {
        s->library_changes = reader_varint(r);
        s->script_flushes = reader_varint(r);
    }
    if (flags & SETTINGS_ERASURE) ring_erasure_decode(r, &s->erasure);
    if (flags & SETTINGS_TRIAL) ring_trial_decode(r, &s->layout.trial);
    r->bad |= flags & SETTINGS_TRIAL && !s->layout.trial.state;
    if (!reader_remaining(r)) return;
    s->sentinel.master = (uint16_t)reader_bounded(r, NODE_ID_MAX);
    s->sentinel.epoch = reader_bounded(r, INT64_MAX);
    if (reader_remaining(r)) {
        s->backup_id = reader_u64(r);
        if (reader_remaining(r)) {
            s->has_feeds = reader_bounded(r, 1);
            if (reader_remaining(r)) ring_custody_decode(r, &s->custody);
            r->bad |= !s->has_feeds && !s->custody.revision;
        }
        r->bad |= !s->backup_id && (!s->has_feeds || s->custody.revision);
    }
    r->bad |= !s->sentinel.epoch && !s->backup_id && !s->has_feeds;
}

static void node_get(struct reader *r, struct ring_node *n)
{
    n->id = (uint16_t)reader_bounded(r, NODE_ID_MAX);
    n->state = reader_u8(r);
    uint8_t flags = reader_u8(r);
    n->drained = flags & NODE_DRAINED;
    n->witness = flags & NODE_WITNESS;
    n->capacity = (uint32_t)reader_bounded(r, 1000000);
    n->disk = reader_u64(r);
    n->epoch = reader_varint(r);
    n->since_ms = (int64_t)reader_varint(r);
    text_get(r, n->peer, sizeof n->peer);
    text_get(r, n->client, sizeof n->client);
    text_get(r, n->http, sizeof n->http);
    text_get(r, n->zone, sizeof n->zone);
    n->lane = (struct ring_lane){0};
    if (flags & NODE_LANE) ring_lane_decode(r, &n->lane);
    if (n->id == 0 || n->state > RING_NODE_REMOVED ||
        flags > (NODE_DRAINED | NODE_WITNESS | NODE_LANE))
        r->bad = true;
}

static void group_get(struct reader *r, struct ring_group *g)
{
    g->id = (uint32_t)reader_bounded(r, RING_GROUP_ID_MAX);
    g->state = reader_u8(r);
    g->epoch = reader_varint(r);
    g->slot_lo = (uint16_t)reader_bounded(r, SLOT_COUNT);
    g->slot_hi = (uint16_t)reader_bounded(r, SLOT_COUNT);
    g->config_position = reader_varint(r);
    g->config.next_replica = (uint16_t)reader_bounded(r, UINT16_MAX);
    g->config.count = reader_u8(r);
    if (g->config.count > PAXOS_MEMBERS_MAX) r->bad = true;
    for (int i = 0; i < g->config.count && !r->bad; i++) {
        g->config.member[i].replica = (uint16_t)reader_bounded(r, UINT16_MAX);
        g->config.member[i].node = (uint16_t)reader_bounded(r, NODE_ID_MAX);
        g->config.member[i].role = reader_u8(r);
    }
    g->target_count = reader_u8(r);
    if (g->target_count > PAXOS_MEMBERS_MAX) r->bad = true;
    for (int i = 0; i < g->target_count && !r->bad; i++)
        g->target[i] = (uint16_t)reader_bounded(r, NODE_ID_MAX);
    g->leader = (uint16_t)reader_bounded(r, NODE_ID_MAX);
    g->split_id = (uint32_t)reader_bounded(r, RING_GROUP_ID_MAX);
    g->split_at = (uint16_t)reader_bounded(r, SLOT_COUNT);
    g->merge_id = (uint32_t)reader_bounded(r, RING_GROUP_ID_MAX);
    g->merging = reader_u8(r) != 0;
    g->sealed = reader_varint(r);
    if (g->state > RING_GROUP_SERVING || g->slot_lo > g->slot_hi) r->bad = true;
    if (!reader_remaining(r)) return;
    g->hold.moving_to = (uint16_t)reader_bounded(r, NODE_ID_MAX);
    g->hold.replicas_until_ms = (int64_t)reader_bounded(r, INT64_MAX / 2);
    g->hold.leader_until_ms = (int64_t)reader_bounded(r, INT64_MAX / 2);
    r->bad |= !has_hold(g);
}

bool ring_row_decode(struct bytes in, struct ring_row *row)
{
    struct reader r = reader_of(in);
    memset(row, 0, sizeof *row);
    uint8_t version = reader_u8(&r);
    row->type = reader_u8(&r);
    if (r.bad || version != ROW_VERSION) return false;
    switch (row->type) {
    case RING_ROW_SETTINGS: settings_get(&r, &row->settings); break;
    case RING_ROW_NODE: node_get(&r, &row->node); break;
    case RING_ROW_GROUP: group_get(&r, &row->group); break;
    case RING_ROW_USERS:
        row->users.epoch = reader_varint(&r);
        row->users.list = reader_blob(&r);
        break;
    case RING_ROW_PARAMETERS:
        row->parameters.epoch = reader_varint(&r);
        row->parameters.list = reader_blob(&r);
        if (row->parameters.list.size > PARAMETERS_BYTES_MAX) return false;
        break;
    case RING_ROW_COLOCATION:
        if (!colocation_decode(reader_blob(&r), &row->colocation)) return false;
        break;
    default: return false;
    }
    return !r.bad && reader_remaining(&r) == 0;
}

void ring_settings_inherit(struct ring_settings *to, const struct ring_settings *origin)
{
    to->dead_node_timeout_ms = origin->dead_node_timeout_ms;
    to->moves_max = origin->moves_max;
    to->shows_slots |= origin->shows_slots;
    to->layout.busy_percent = origin->layout.busy_percent;
    to->layout.period_ms = origin->layout.period_ms;
    to->layout.split_bytes = origin->layout.split_bytes;
    to->zones.survive_node |= origin->zones.survive_node && !to->zones.survive_zone;
}
