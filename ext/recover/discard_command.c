/* SYNOD DISCARD PLAN|APPLY start end: one step of `synod repair --accept-loss` (README.md).
 *
 * A step covers the first slots in [start, end) that have lost keys, in one group that this node
 * leads. The reply is nil if there are none. Otherwise it has the step's first slot, the slot after
 * its last one, the time that a restore point needs to have the keys, the number of lost keys with
 * an unknown name, and the database and the name of each other one (discard.named). APPLY proposes
 * the step, and does not wait for the result. Repeating it is harmless. */
#include "base/array.h"
#include "ext/recover/discard.h"
#include "node/core/event_log.h"
#include "node/core/feature.h"
#include "node/frontend/server_commands.h"
#include "node/groups/repair.h"
#include "node/replica/background.h"
#include "node/replica/replica.h"
#include "redis/command/tables.h"
#include "features/feeds/catalog.h"
#include "redis/internal/participant.h"
#include "shard/effects.h"

#include <inttypes.h>

#define STEP_ROWS            20000 /* A step takes no further slot after it has read this many rows. */
#define STEP_SLOTS           256
#define EMPTY_SLOTS_PER_SLOT 4 /* by the number of reads */

struct step {
    struct group *group;
    struct discard discard;
    uint16_t first, next, end;
    bool applies, is_computed;
    const char *refusal;
};

static bool is_prepared_in(const struct group *g, uint16_t slot)
{
    struct txn_record record;
    struct effect e;
    for (const struct lock_owner *o = g->locks.first; o; o = o->next) {
        if (o->state != LOCK_PREPARED || !txn_record_get(o->record, &record)) continue;
        for (struct reader r = reader_of(record.effects); effects_next(&r, &e) == 1;)
            if (e.op == EFFECT_CLEAR || (e.op <= EFFECT_TRASH && be16_get(e.key.data) == slot))
                return true;
    }
    return false;
}

static bool is_quiet(const struct group *g, uint16_t slot)
{
    SCOPED_BUF lo = {0}, hi = {0};
    keys_slot(&lo, slot), keys_slot(&hi, slot + 1);
    return !is_prepared_in(g, slot) &&
           !layers_has_pending(g->shard->layers,
                               (struct engine_range){buf_bytes(&lo), buf_bytes(&hi)});
}

/* Returns why the group cannot give up any keys, or NULL. */
static const char *refusal_of(const struct step *s, struct view *v)
{
    struct feed_catalog feeds;
    SCOPED_BUF lo = {0}, hi = {0};
    keys_slot(&lo, v->slot_lo), keys_kind(&hi, v->slot_lo, KEYS_FEED_CATALOG);
    if (range_set_overlaps(s->discard.lost, (struct engine_range){buf_bytes(&lo), buf_bytes(&hi)}))
        return "the cluster map or the group's transactions may be among them; run `synod "
               "repair --from TARGET`, or without a backup `synod recover --salvage`";
    if (shard_is_following(s->group->shard))
        return "the cluster follows another one; create the standby or the migration again";
    if (!feed_catalog_get(v, &feeds)) return NULL;
    for (uint32_t i = 0; i < feeds.count; i++)
        if (feeds.feed[i].state != FEED_DROPPING)
            return "a change feed could not report their loss; drop the feeds, and create them "
                   "again afterwards";
    return NULL;
}

static bool step_is_full(const struct step *s, const struct view *v)
{
    uint32_t empty = s->discard.empty_slots;
    uint32_t slots = (uint32_t)(s->next - s->first) - empty + empty / EMPTY_SLOTS_PER_SLOT;
    return s->next == s->end || slots >= STEP_SLOTS || s->discard.rows_read > STEP_ROWS ||
           v->effects.size > v->effects_max / 16;
}

static void step_run(void *ctx, struct view *v)
{
    struct step *s = ctx;
    s->refusal = refusal_of(s, v);
    while (!s->refusal && !v->missed && !step_is_full(s, v) &&
           discard_is_needed(&s->discard, s->next) && is_quiet(s->group, s->next))
        if (!discard_slot(&s->discard, v, s->next++))
            s->refusal = "other rows of their slot are unreadable too; retry after the scrub";
    if (s->discard.has_unknown_type)
        s->refusal = "this build lacks the extension for a value in their slot; use a full build";
    if (v->refused && !s->refusal)
        s->refusal = "the changes to their slot exceed a log entry; delete some of its other keys";
    s->is_computed = !s->refusal && !v->missed && s->next > s->first;
    if (s->is_computed && s->applies)
        v->structural = true;
    else
        view_refuse(v, VIEW_RETRY_LATER);
}

/* Returns the number of keys in a list like discard.named, and adds them to a reply if given. */
static uint64_t put_names(struct bytes named, struct reply *out)
{
    uint64_t count = 0;
    for (struct reader r = reader_of(named); reader_remaining(&r); count++) {
        uint8_t db = reader_u8(&r);
        struct bytes name = reader_blob(&r);
        if (out) reply_i64(out, db), reply_bulk(out, name);
    }
    return count;
}

static void step_reply(const struct step *s, struct reply *out)
{
    const struct discard *d = &s->discard;
    uint64_t named = put_names(buf_bytes(&d->named), NULL);
    if (s->applies)
        node_log_event(s->group->node, LOG_LEVEL_WARN, "disk",
                       "group %u: an operator gives up %" PRIu64
                       " unreadable keys of the slots %u-%u",
                       s->group->id, named + d->unnamed, s->first, s->next - 1);
    reply_array(out, 4 + 2 * named);
    reply_i64(out, s->first);
    reply_i64(out, s->next);
    reply_i64(out, commit_ts_ms(repair_lost_ts(s->group)));
    reply_i64(out, (int64_t)d->unnamed);
    (void)put_names(buf_bytes(&d->named), out);
}

static void step_take(struct step *s, struct reply *out)
{
    struct group *g = s->group;
    enum shard_result result = SHARD_REFUSED;
    if (group_accepts_commands(g) && group_can_write(g) && repair_prepare_loss(g))
        result = replica_write(
            g, &(struct leader_write){step_run, s, .block = true, .admitted = true}, NULL);
    if (result == SHARD_FAILED)
        s->refusal = "a catalog of the group is among them; run `synod repair --from TARGET`, or "
                     "without a backup `synod recover --salvage`";
    if (s->discard.oversized.size)
        reply_failf(out, FAILURE_UNSAFE_CHANGE,
                    "group %u cannot give up its unreadable keys: the elements of '%.*s' are "
                    "readable, but too many to store again in one step; copy them to another key "
                    "(ZRANGE or ZSCAN, HSCAN, XRANGE), delete this one, and repeat the command",
                    g->id, (int)u64_min(s->discard.oversized.size, 100),
                    (const char *)s->discard.oversized.data);
    else if (s->refusal)
        reply_failf(out, FAILURE_UNSAFE_CHANGE, "group %u cannot give up its unreadable keys: %s",
                    g->id, s->refusal);
    else if (s->is_computed && (result == SHARD_DONE || !s->applies))
        step_reply(s, out);
    else
        reply_failf(
            out, FAILURE_TRYAGAIN,
            "group %u is still comparing its replicas, or slot %u is being written; if this "
            "persists, pause the writes",
            g->id, s->first);
    buf_deinit(&s->discard.named), buf_deinit(&s->discard.oversized);
}

/* Returns the group's first slot in [start, end) that has lost keys, or `end`. */
static uint16_t first_lost_slot(struct group *g, uint16_t first, uint16_t end)
{
    struct discard d = {g->shard, g->leading ? repair_lost(g) : NULL};
    for (uint32_t i = 0; d.lost && i < d.lost->count; i++) {
        struct engine_range r = range_set_at(d.lost, i);
        for (uint16_t slot = (uint16_t)u64_max(first, be16_get(r.lo.data));
             slot < end && slot <= be16_get(r.hi.data); slot++)
            if (discard_is_needed(&d, slot)) return slot;
    }
    return end;
}

static void local_discard(struct local_context *l)
{
    int64_t first, end;
    struct step s = {.applies = arg_is(l, 2, "apply")};
    if (!(s.applies || arg_is(l, 2, "plan")) || !bytes_to_i64(l->a->v[3], &first) ||
        !bytes_to_i64(l->a->v[4], &end) || first < 0 || first > end || end > SLOT_COUNT)
        return reply_error(l->out, "ERR the arguments are invalid; use `synod repair`");
    s.first = s.end = (uint16_t)end;
    for (uint32_t i = 0; i < l->n->group_count; i++) {
        uint16_t slot = first_lost_slot(l->n->group[i], (uint16_t)first, s.first);
        if (slot < s.first) s.group = l->n->group[i], s.first = s.next = slot;
    }
    if (!s.group) return reply_nil(l->out);
    s.discard = (struct discard){s.group->shard, repair_lost(s.group)};
    step_take(&s, l->out);
}

static const struct command command_row[] = {
    LOCAL_SUBCOMMAND("discard", "synod", 5, CMD_ADMIN | CMD_NOMULTI | CMD_NOSCRIPT | CMD_NOBEGIN,
                     "cluster", "synod 1.0", "O(N) where N is the number of keys in the slots",
                     "Gives up unreadable keys for `synod repair`",
                     "<PLAN | APPLY> start-slot end-slot", .traits = CMD_CHANGES_NODE),
};
static const size_t command_count = COUNT_OF(command_row);
static const struct command_rows discard_commands = {command_row, &command_count};
EXTENSION_ADD(commands, discard_commands);

static const struct local_handler handlers[] = {{"synod|discard", local_discard}, {0}};
static const struct feature discard_feature = {.commands = handlers};
EXTENSION_ADD(features, discard_feature);
