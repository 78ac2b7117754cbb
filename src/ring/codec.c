/* Encodes and decodes the rows of the cluster map. A row is a version byte, a type byte, and then
 * the fields as LEB128 numbers and blobs in the order in which this file writes them
 * (docs/internals/formats.md). */
#include "ring/ring.h"
#include "base/array.h"
#include "base/codec.h"
#include "ring/parameters.h"
#include "ring/upgrade.h"

#include <string.h>

#define ROW_VERSION 2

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

static void layout_codec(struct codec *c, struct ring_layout *l)
{
    codec_u8(c, &l->automatic, UINT8_MAX);
    codec_varint(c, &l->goal, RING_GROUPS_MAX);
    codec_time(c, &l->changed_ms, INT64_MAX);
    codec_u8(c, &l->merged, UINT8_MAX);
    codec_varint(c, &l->busy_percent, 100);
    codec_varint(c, &l->period_ms, UINT32_MAX);
    codec_varint(c, &l->split_bytes, UINT64_MAX);
}

static void trial_codec(struct codec *c, struct ring_trial *t)
{
    codec_varint(c, &t->state, RING_TRIAL_FAILED);
    codec_varint(c, &t->groups, RING_GROUPS_MAX);
    codec_varint(c, &t->cost_ns, UINT64_MAX);
    codec_varint(c, &t->traffic.nodes, NODE_POSITIONS);
    codec_gauge(c, &t->traffic.spread_percent, 100);
    codec_gauge(c, &t->traffic.write_percent, 100);
    codec_gauge(c, &t->traffic.entry_percent, 100);
}

void ring_trial_encode(const struct ring_trial *t, struct buf *out)
{
    CODEC_WRITE(trial_codec, t, out);
}

void ring_trial_decode(struct reader *r, struct ring_trial *t)
{
    CODEC_READ(trial_codec, t, r);
}

static void zones_codec(struct codec *c, struct ring_zones *z)
{
    uint64_t survive = codec_value(c, CODEC_VARINT, z->survive_node ? 2 : z->survive_zone, 2);
    if (c->in) z->survive_zone = survive == 1, z->survive_node = survive == 2;
    codec_varint(c, &z->listed, 1);
    codec_time(c, &z->moved_ms, INT64_MAX / 2);
    for (int i = 0; i < RING_LEADER_ZONES_MAX; i++) codec_text(c, z->leaders[i], RING_ZONE_BYTES);
    codec_require(c, z->leaders[0][0] || (survive && !z->listed));
}

static void custody_codec(struct codec *c, struct ring_custody *custody)
{
    codec_varint(c, &custody->revision, INT64_MAX);
    for (int i = 0; i < RING_CUSTODY_WRITERS; i++) {
        codec_varint(c, &custody->writer[i].id, UINT64_MAX);
        codec_varint(c, &custody->writer[i].ballot, UINT64_MAX);
        codec_varint(c, &custody->writer[i].end_position, UINT64_MAX);
    }
    codec_varint(c, &custody->key, UINT64_MAX);
    for (int i = 0; i < RING_CUSTODY_KEYS; i++) {
        codec_varint(c, &custody->used[i].id, UINT64_MAX);
        codec_time(c, &custody->used[i].until_ms, INT64_MAX / 2);
    }
    codec_varint(c, &custody->damage.count, INT64_MAX);
    codec_varint(c, &custody->damage.streak, INT64_MAX);
    codec_time(c, &custody->damage.found_ms, INT64_MAX / 2);
    codec_varint(c, &custody->patrol.full, INT64_MAX);
    codec_varint(c, &custody->patrol.index, INT64_MAX);
    codec_varint(c, &custody->patrol.object, UINT32_MAX);
    codec_varint(c, &custody->patrol.last_index, INT64_MAX);
    codec_time(c, &custody->patrol.began_ms, INT64_MAX / 2);
    codec_time(c, &custody->patrol.checked_ms, INT64_MAX / 2);
    codec_time(c, &custody->patrol.since_ms, INT64_MAX / 2);
    codec_require(c, custody->revision);
}

void ring_custody_encode(const struct ring_custody *c, struct buf *out)
{
    CODEC_WRITE(custody_codec, c, out);
}

void ring_custody_decode(struct reader *r, struct ring_custody *c)
{
    CODEC_READ(custody_codec, c, r);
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

/* Each part is present only if it or a later one is needed. */
static void settings_tail_codec(struct codec *c, struct ring_settings *s)
{
    if (!codec_more(c, s->sentinel.epoch || s->backup_id || s->has_feeds)) return;
    codec_varint(c, &s->sentinel.master, NODE_ID_MAX);
    codec_varint(c, &s->sentinel.epoch, INT64_MAX);
    if (!codec_more(c, s->backup_id || s->has_feeds)) return codec_require(c, s->sentinel.epoch);
    codec_u64(c, &s->backup_id);
    if (!codec_more(c, s->has_feeds || s->custody.revision)) return codec_require(c, s->backup_id);
    codec_varint(c, &s->has_feeds, 1);
    if (!codec_more(c, s->custody.revision)) return codec_require(c, s->has_feeds);
    custody_codec(c, &s->custody);
    codec_require(c, s->backup_id);
}

static void settings_codec(struct codec *c, struct ring_settings *s)
{
    codec_u64(c, &s->cluster);
    codec_varint(c, &s->epoch, UINT64_MAX);
    codec_varint(c, &s->replicas, PAXOS_MEMBERS_MAX);
    codec_varint(c, &s->next_group, RING_GROUPS_MAX);
    codec_varint(c, &s->next_node, NODE_ID_MAX + 1);
    codec_varint(c, &s->dead_node_timeout_ms, UINT32_MAX);
    codec_varint(c, &s->moves_max, RING_GROUPS_MAX);
    if (!codec_more(c, s->cluster_version)) return;
    codec_u8(c, &s->cluster_version, UINT8_MAX);
    /* The rest has an unknown format. The caller rejects the version with an error of its own. */
    if (c->in && !upgrade_can_read(s->cluster_version))
        return codec_rest(c, &(struct bytes){0}, SIZE_MAX);
    bool has_zones = s->zones.survive_zone || s->zones.survive_node || s->zones.leaders[0][0];
    bool has_code = s->library_changes || s->script_flushes;
    bool has_erasure = s->erasure.revision, has_trial = s->layout.trial.state;
    codec_flags(c, CODEC_U16, UINT16_MAX, &has_zones, &has_code, &has_erasure, &has_trial,
                &s->shows_slots);
    if (c->in) s->shows_slots |= upgrade_shows_slots(s->cluster_version);
    layout_codec(c, &s->layout);
    if (has_zones) zones_codec(c, &s->zones);
    if (has_code) {
        codec_varint(c, &s->library_changes, UINT64_MAX);
        codec_varint(c, &s->script_flushes, UINT64_MAX);
    }
    if (has_erasure)
        c->in ? ring_erasure_decode(c->in, &s->erasure) : ring_erasure_encode(&s->erasure, c->out);
    if (has_trial) trial_codec(c, &s->layout.trial);
    codec_require(c, !has_trial || s->layout.trial.state);
    settings_tail_codec(c, s);
}

static void lane_codec(struct codec *c, struct ring_lane *l)
{
    codec_u64(c, &l->host);
    codec_u8(c, &l->index, RING_LANES_MAX - 1);
    codec_u8(c, &l->surplus, l->index > 0);
    codec_u16(c, &l->shared_port, UINT16_MAX);
    codec_require(c, l->host);
}

void ring_lane_encode(const struct ring_lane *l, struct buf *out)
{
    CODEC_WRITE(lane_codec, l, out);
}

void ring_lane_decode(struct reader *r, struct ring_lane *l)
{
    CODEC_READ(lane_codec, l, r);
}

static void node_codec(struct codec *c, struct ring_node *n)
{
    bool has_lane = n->lane.host;
    codec_varint(c, &n->id, NODE_ID_MAX);
    codec_u8(c, &n->state, RING_NODE_REMOVED);
    codec_flags(c, CODEC_U8, 0b111, &n->drained, &n->witness, &has_lane);
    codec_varint(c, &n->capacity, 1000000);
    codec_u64(c, &n->disk);
    codec_varint(c, &n->epoch, UINT64_MAX);
    codec_varint(c, &n->since_ms, UINT64_MAX);
    codec_text(c, n->peer, sizeof n->peer);
    codec_text(c, n->client, sizeof n->client);
    codec_text(c, n->http, sizeof n->http);
    codec_text(c, n->zone, sizeof n->zone);
    if (has_lane) lane_codec(c, &n->lane);
    codec_require(c, n->id);
}

static bool has_hold(const struct ring_group *g)
{
    return g->hold.moving_to || g->hold.replicas_until_ms || g->hold.leader_until_ms;
}

static void group_codec(struct codec *c, struct ring_group *g)
{
    codec_varint(c, &g->id, RING_GROUP_ID_MAX);
    codec_u8(c, &g->state, RING_GROUP_SERVING);
    codec_varint(c, &g->epoch, UINT64_MAX);
    codec_varint(c, &g->slot_lo, SLOT_COUNT);
    codec_varint(c, &g->slot_hi, SLOT_COUNT);
    codec_require(c, g->slot_lo <= g->slot_hi);
    codec_varint(c, &g->config_position, UINT64_MAX);
    codec_varint(c, &g->config.next_replica, UINT16_MAX);
    codec_u8(c, &g->config.count, PAXOS_MEMBERS_MAX);
    for (int i = 0; i < g->config.count; i++) {
        codec_varint(c, &g->config.member[i].replica, UINT16_MAX);
        codec_varint(c, &g->config.member[i].node, NODE_ID_MAX);
        codec_u8(c, &g->config.member[i].role, UINT8_MAX);
    }
    codec_u8(c, &g->target_count, PAXOS_MEMBERS_MAX);
    for (int i = 0; i < g->target_count; i++) codec_varint(c, &g->target[i], NODE_ID_MAX);
    codec_varint(c, &g->leader, NODE_ID_MAX);
    codec_varint(c, &g->split_id, RING_GROUP_ID_MAX);
    codec_varint(c, &g->split_at, SLOT_COUNT);
    codec_varint(c, &g->merge_id, RING_GROUP_ID_MAX);
    codec_u8(c, &g->merging, UINT8_MAX);
    codec_varint(c, &g->sealed, UINT64_MAX);
    if (!codec_more(c, has_hold(g))) return;
    codec_varint(c, &g->hold.moving_to, NODE_ID_MAX);
    codec_time(c, &g->hold.replicas_until_ms, INT64_MAX / 2);
    codec_time(c, &g->hold.leader_until_ms, INT64_MAX / 2);
    codec_require(c, has_hold(g));
}

static void row_codec(struct codec *c, struct ring_row *row)
{
    codec_version(c, ROW_VERSION);
    codec_u8(c, &row->type, UINT8_MAX);
    switch (row->type) {
    case RING_ROW_SETTINGS: settings_codec(c, &row->settings); break;
    case RING_ROW_NODE: node_codec(c, &row->node); break;
    case RING_ROW_GROUP: group_codec(c, &row->group); break;
    case RING_ROW_USERS:
        codec_varint(c, &row->users.epoch, UINT64_MAX);
        codec_blob(c, &row->users.list, SIZE_MAX);
        break;
    case RING_ROW_PARAMETERS:
        codec_varint(c, &row->parameters.epoch, UINT64_MAX);
        codec_blob(c, &row->parameters.list, PARAMETERS_BYTES_MAX);
        break;
    case RING_ROW_COLOCATION:
        if (c->out) return buf_blob(c->out, bytes_str(row->colocation.text));
        codec_require(c, colocation_decode(reader_blob(c->in), &row->colocation));
        break;
    default: codec_require(c, false);
    }
    codec_end(c);
}

void ring_row_encode(const struct ring_row *row, struct buf *out)
{
    CODEC_WRITE(row_codec, row, out);
}

bool ring_row_decode(struct bytes in, struct ring_row *row)
{
    return CODEC_DECODE(row_codec, row, in);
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
