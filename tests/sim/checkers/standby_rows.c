/* Compares the rows of a standby, or of a promoted cluster, with the model of its source (rules S1
 * and S2 of sim/standby.h). */
#include "node/core/core.h"
#include "node/groups/groups.h"
#include "redis/encoding/object.h"
#include "redis/internal/participant.h"
#include "features/backup/standby/state.h"
#include "shard/effects.h"
#include "sim/checkers/cut_model.h"
#include "sim/standby.h"

#include <inttypes.h>

struct survey {
    struct map objects; /* for each object that a row refers to: whether clients can see it */
    struct buf rows;    /* the data rows, as PUT effects */
    uint64_t orphans;   /* element rows that are not garbage, although no row refers to them */
    struct standby_state state;
    bool in_step;
};

static uint64_t object_key(struct bytes row, uint64_t objid)
{
    return hash_mix(objid) + be16_get(row.data);
}

static bool note_owner(void *ctx, struct bytes key, struct bytes value)
{
    struct survey *v = ctx;
    struct object o = {0};
    struct txn_record record;
    if (key.data[2] == KEYS_STAGED) o.objid = be64_get(key.data + KEYS_EXPIRY_HEAD);
    if (keys_is_meta(key)) (void)object_decode(key, value, &o);
    if (o.objid) map_put(&v->objects, object_key(key, o.objid), o.hidden ? (void *)&v->rows : v);
    if (key.data[2] == KEYS_TXN && txn_record_get(value, &record) && record.state == TXN_PREPARED)
        v->in_step = true;
    if (standby_row_of(key) == STANDBY_ROW_STATE) (void)standby_state_decode(value, &v->state);
    v->in_step |= v->state.loading || v->state.reloading;
    return !v->in_step;
}

static void add_row(void *ctx, struct bytes key, struct bytes value)
{
    struct survey *v = ctx;
    const void *owner = v;
    if (key.data[2] == KEYS_SUB)
        owner = map_get(&v->objects, object_key(key, be64_get(key.data + 3)));
    v->orphans += !owner;
    if (owner == v && cut_model_is_data(key)) effects_put(&v->rows, key, value);
}

static void survey_replica(struct survey *v, struct member *m, uint32_t id)
{
    struct shard *shard = group_find(m->node, id)->shard;
    struct buf lo = {0}, hi = {0};
    char why[160];
    keys_slot(&lo, shard->slot_lo);
    keys_slot(&hi, shard->slot_hi);
    world_enter(m->s->w, m->host);
    (void)layers_range_applied(shard->layers, buf_bytes(&lo), buf_bytes(&hi), true, note_owner, v);
    if (!v->in_step) {
        (void)layers_each_live(shard->layers, add_row, v);
        if (v->orphans)
            sim_fail(m->s, SIM_STANDBY_STATE,
                     "node %u, group %u: %" PRIu64 " element rows belong to no key", m->host + 1,
                     id, v->orphans);
        if (!node_counts_match_data(m->node, id, why, sizeof why))
            sim_fail(m->s, SIM_STANDBY_STATE, "node %u, group %u: %s", m->host + 1, id, why);
    }
    world_leave(m->s->w, m->host);
    buf_deinit(&lo);
    buf_deinit(&hi);
}

/* Surveys a replica that begins at `slot` and has applied every entry of its group. Returns the end
 * of its slots, or 0 if there is no such replica. */
static uint16_t survey_group(struct survey *v, struct sim *s, uint16_t slot)
{
    struct node_group_view view;
    for (struct member *m = s->member; m < s->member + s->nodes; m++) {
        if (m->state != MEMBER_UP || m->damaged || m->store_corrupt || m->config.witness) continue;
        for (uint32_t g = 0; g < s->groups; g++) {
            if (!member_group(m, g, &view) || view.slot_lo != slot || view.slot_hi <= slot ||
                view.installing || view.applied != s->agreement.log[g].last ||
                !members_newest_config(s, g, NULL))
                continue;
            survey_replica(v, m, s->group_id[g]);
            return v->in_step ? 0 : view.slot_hi;
        }
    }
    return 0;
}

int64_t standby_rows_check(struct sim *standby, const struct sim *source)
{
    struct survey v = {0};
    char why[300];
    uint16_t slot = 0;
    do slot = survey_group(&v, standby, slot);
    while (slot && slot < SLOT_COUNT);
    int64_t point_ms = slot ? v.state.point_ms : 0;
    if (point_ms &&
        !cut_model_matches_data(source->commit_log, point_ms, buf_bytes(&v.rows), why, sizeof why))
        sim_fail(standby, SIM_STANDBY_STATE, "at the restore point %" PRId64 ", %s", point_ms, why);
    standby->result->cover.standby_comparisons += point_ms != 0;
    map_deinit(&v.objects);
    buf_deinit(&v.rows);
    return point_ms;
}

void standby_rows_check_promoted(struct sim *promoted, int64_t first_ms, const struct sim *old,
                                 int64_t point_ms)
{
    SCOPED_BUF rows = {0};
    char why[300];
    cut_model_put_data(promoted->commit_log, first_ms, &rows);
    if (!cut_model_matches_data(old->commit_log, point_ms, buf_bytes(&rows), why, sizeof why))
        sim_fail(promoted, SIM_STANDBY_STATE,
                 "the promoted cluster should have the old primary's rows of %" PRId64 ", but %s",
                 point_ms, why);
}
