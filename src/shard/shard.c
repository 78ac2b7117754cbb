/* A group's replicated state on any replica: opens it, applies the chosen entries, and flushes it
 * (shard.h). */
#include "shard/shard_internal.h"
#include "base/advice.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "shard/follow_epoch.h"
#include "shard/key_layout.h"

#include <stdio.h>

/* ---- the applied record ---- */

/* Adds a record's key counts, which shard_record_decode has validated. */
static void counts_load(struct shard *s, const struct shard_record *r, struct reader counts)
{
    for (struct key_count c; shard_record_next_count(r, &counts, &c) == 1;) {
        key_counts_add(&s->key_counts, c, false);
        s->keys += c.keys;
    }
}

/* Adds a record's holes, which shard_record_decode has validated. */
static void holes_load(struct shard *s, const struct shard_record *r)
{
    struct range_set holes = {0};
    (void)range_set_decode(&holes, r->holes);
    layers_add_holes(s->layers, &holes);
    range_set_deinit(&holes);
    s->is_receiving |= r->is_receiving;
    if (r->holes.size) s->holes_written_ts = u64_max(s->holes_written_ts, r->commit_ts);
}

/* Appends the record, with the shard's holes and key counts in its slots. */
static void record_encode_with(const struct shard *s, struct shard_record r, struct buf *out)
{
    struct range_set holes = {0};
    SCOPED_BUF encoded = {0};
    range_set_add_all(&holes, layers_holes(s->layers));
    shard_clip_ranges(&holes, r.slot_lo, r.slot_hi);
    range_set_encode(&holes, &encoded);
    range_set_deinit(&holes);
    r.holes = buf_bytes(&encoded);
    r.is_receiving = s->is_receiving;
    shard_record_encode(&r, out);
    key_counts_encode(&s->key_counts, r.slot_lo, r.slot_hi, out);
}

static void record_encode(const struct shard *s, struct buf *out)
{
    struct shard_record r = {.group = s->group,
                             .state = s->state,
                             .replica = s->replica,
                             .slot_lo = s->slot_lo,
                             .slot_hi = s->slot_hi,
                             .applied = s->applied,
                             .last_valid = s->last_valid,
                             .now_ms = s->now_ms,
                             .commit_ts = s->commit_ts,
                             .follow_epoch = s->follow_epoch.applied,
                             .sealed = s->sealed,
                             .objid_base = s->objid_base,
                             .installed = s->installed,
                             .overlap = s->overlap,
                             .checksum = s->checksum,
                             .recovered_ms = s->recovered_ms,
                             .config_id = s->config_id,
                             .config = buf_bytes(&s->config)};
    record_encode_with(s, r, out);
}

void shard_set_step_check(struct shard *s, enum shard_step_check check)
{
    s->follow_epoch.check = check;
    s->follow_epoch.applied = follow_with_unchecked(s->follow_epoch.applied, check);
    s->follow_epoch.written = follow_with_unchecked(s->follow_epoch.written, check);
}

/* The log after the record may make the group a standby. */
static bool may_have_lost_steps(const struct shard_record *r)
{
    if (r->follow_epoch & FOLLOW_STANDBY) return follow_is_unchecked(r->follow_epoch);
    return r->recovered_ms;
}

/* ---- lifecycle ---- */

/* Reports the split children that a flush up to `position` has stored, in the order of their
 * splits. */
static void report_children(struct shard_owner *o, uint64_t position)
{
    while (o->child_count && o->children[0].position <= position) {
        struct split_child n = o->children[0];
        struct shard_record r;
        struct reader counts;
        memmove(o->children, o->children + 1, --o->child_count * sizeof n);
        bool good = shard_record_decode(n.group, buf_bytes(&n.record), &r, &counts);
        ASSERT(good);
        if (o->child_created) o->child_created(o->ctx, &o->shard, &r);
        buf_deinit(&n.record);
    }
}

/* A flush drops the overlap together with the last hole. */
static void reload_overlap(struct shard *s)
{
    struct shard_record r;
    struct reader counts;
    bool is_valid = shard_record_decode(s->group, layers_record(s->layers), &r, &counts);
    ASSERT(is_valid);
    s->flushed_overlap = r.overlap;
    s->overlap = u64_min(s->overlap, r.overlap);
}

static void shard_flush_ended(void *ctx, uint64_t position, int error)
{
    struct shard_owner *o = ctx;
    if (error == 0) {
        ASSERT(position >= o->shard.flushed);
        o->shard.flushed = position;
        if (o->shard.flushed_overlap) reload_overlap(&o->shard);
        report_children(o, position);
    }
    o->flushed(o->ctx, &o->shard, error);
}

static void shard_open_layers(struct shard *s, const struct shard_options *options,
                              struct bytes applied_key, struct bytes record)
{
    struct buf lo = {0}, hi = {0};
    keys_slot(&lo, s->slot_lo);
    keys_slot(&hi, s->slot_hi);
    s->layers = layers_new(&(struct layers_options){.io = options->io,
                                                    .engine = options->engine,
                                                    .cache = options->cache,
                                                    .lo = buf_bytes(&lo),
                                                    .hi = buf_bytes(&hi),
                                                    .scheme = options->scheme,
                                                    .applied_key = applied_key,
                                                    .record = record,
                                                    .flushed = shard_flush_ended,
                                                    .ctx = owner_of(s)});
    buf_deinit(&lo);
    buf_deinit(&hi);
}

/* Initializes the shard from its applied record, and allocates the per-slot state. */
static bool record_decode(struct shard *s, const struct shard_options *options, struct bytes key,
                          struct bytes in)
{
    struct shard_record r;
    struct reader counts;
    if (!shard_record_decode(s->group, in, &r, &counts) || r.state == SHARD_DEAD) return false;
    s->state = r.state;
    s->replica = r.replica;
    s->slot_lo = r.slot_lo;
    s->slot_hi = r.slot_hi;
    s->applied = s->flushed = r.applied;
    s->last_valid = r.last_valid;
    s->now_ms = r.now_ms;
    s->commit_ts = r.commit_ts;
    s->follow_epoch.applied = r.follow_epoch;
    shard_set_step_check(s, may_have_lost_steps(&r) ? SHARD_UNCHECKED : SHARD_CHECKED);
    s->sealed = r.sealed;
    s->objid_base = r.objid_base;
    s->installed = r.installed;
    s->overlap = s->flushed_overlap = r.overlap;
    s->checksum = r.checksum;
    s->recovered_ms = r.recovered_ms;
    s->config_id = r.config_id;
    buf_append_bytes(&s->config, r.config);
    s->key_counts = (struct key_counts){.slot_lo = s->slot_lo, .slot_hi = s->slot_hi};
    sweep_reset(s);
    counts_load(s, &r, counts);
    shard_open_layers(s, options, key, in);
    layers_set_applied(s->layers, s->applied);
    holes_load(s, &r);
    return true;
}

struct shard *shard_new(const struct shard_options *options, char *error, size_t error_size)
{
    struct shard_owner *o = mem_zalloc(sizeof *o);
    struct shard *s = &o->shard;
    struct buf key = {0}, record = {0};

    o->flushed = options->flushed;
    o->child_created = options->child_created;
    o->system = options->system;
    o->txn = options->txn;
    o->db_snapshot = options->db_snapshot;
    o->ctx = options->ctx;
    s->group = options->group;
    s->witness = options->witness;
    s->batch_max = options->batch_max ? options->batch_max : SHARD_BATCH_MAX;
    s->effects_max = options->effects_max ? options->effects_max : SHARD_EFFECTS_MAX;
    keys_applied(&key, s->group);
    enum engine_result r = engine_get(options->engine, buf_bytes(&key), true, &record);
    bool ok = r == ENGINE_FOUND && record_decode(s, options, buf_bytes(&key), buf_bytes(&record));
    if (r == ENGINE_ABSENT)
        snprintf(error, error_size, "cannot open group %u: this node's disk has no replica of it",
                 s->group);
    else if (!ok)
        snprintf(error, error_size,
                 "group %u: the replica metadata in the storage engine is unreadable or "
                 "damaged; " ADVICE_REJOIN,
                 s->group);
    buf_deinit(&key);
    buf_deinit(&record);
    if (ok) return s;
    shard_free(s);
    return NULL;
}

void shard_free(struct shard *s)
{
    if (!s) return;
    struct shard_owner *o = owner_of(s);
    for (uint32_t i = 0; i < o->child_count; i++) buf_deinit(&o->children[i].record);
    mem_free(o->children);
    buf_deinit(&o->txn_keys);
    layers_free(s->layers);
    buf_deinit(&s->batch);
    buf_deinit(&s->receipts);
    buf_deinit(&s->config);
    key_counts_deinit(&s->key_counts);
    sweep_deinit(&s->sweep);
    mem_free(s);
}

/* ---- applying ---- */

void shard_write_effect(struct shard *s, uint64_t position, const struct effect *e)
{
    switch (e->op) {
    case EFFECT_PUT:
        layers_put(s->layers, position, e->key, e->value);
        sweep_note_put(s, e->key);
        break;
    case EFFECT_DEL: layers_del(s->layers, position, e->key); break;
    case EFFECT_TRASH: layers_trash(s->layers, position, e->key); break;
    case EFFECT_CLEAR: layers_clear(s->layers, position, e->dbs); break;
    default: break;
    }
}

static void count_effect(struct shard *s, uint64_t position, const struct effect *e,
                         bool was_pending)
{
    if (e->op == EFFECT_CLEAR) {
        s->wiped = position;
        key_counts_wipe(&s->key_counts, e->dbs, was_pending);
        s->keys = 0;
        for (uint8_t db = 0; db < s->key_counts.dbs; db++) s->keys += s->key_counts.db[db].keys;
    } else if (e->op == EFFECT_COUNT && e->slot >= s->slot_lo && e->slot < s->slot_hi) {
        key_counts_add(&s->key_counts, effect_count_change(e), was_pending);
        s->keys += e->delta;
    }
}

static void raise_epoch(uint32_t *epoch, uint32_t to)
{
    if (*epoch < to) *epoch = to;
}

static void apply_mode(struct shard *s, uint64_t position, struct group_mode mode)
{
    uint64_t used = mode.objid_max >> 16;
    s->follow_epoch.applied = follow_with_unchecked(mode.follow_epoch, s->follow_epoch.check);
    if (s->objid_base + position < used) s->objid_base = used - position;
    if (s->now_ms < mode.now_ms) s->now_ms = mode.now_ms;
}

static bool structural_effect_valid(const struct shard *s, const struct effect *e)
{
    switch (e->op) {
    case EFFECT_SPLIT: return e->slot > s->slot_lo && e->slot < s->slot_hi && e->group != s->group;
    case EFFECT_MERGE: return s->slot_hi < SLOT_COUNT && e->group != s->group;
    default: return true;
    }
}

/* Validates a whole entry before any of it is applied. Every effect must decode and lie in the
 * group's slots. A split, seal or merge must be the only effect, and a sealed shard accepts only
 * SEAL. Sets *structural to the split, seal or merge, or its op to 0. */
static bool effects_valid(const struct shard *s, struct reader r, struct effect *structural)
{
    struct effect e;
    int more;
    uint64_t count = 0;
    structural->op = 0;
    while ((more = effects_next(&r, &e)) == 1) {
        count++;
        if (e.op <= EFFECT_TRASH && !key_is_ours(s, e.key)) return false;
        if (e.op == EFFECT_CLEAR && (e.slot != s->slot_lo || e.slot_hi != s->slot_hi)) return false;
        if (e.op == EFFECT_DISCARD && (e.slot < s->slot_lo || e.slot >= s->slot_hi)) return false;
        if (s->sealed && e.op != EFFECT_SEAL) return false;
        if (!effect_needs_own_entry(&e)) continue;
        if (!structural_effect_valid(s, &e)) return false;
        *structural = e;
    }
    return more == 0 && (!structural->op || count == 1);
}

static void txn_keys_update(struct buf *keys, struct bytes key, bool exists)
{
    size_t lo = 0, hi = keys->size / KEYS_TXN_BYTES;
    while (lo < hi) {
        size_t middle = lo + (hi - lo) / 2;
        if (memcmp(keys->data + middle * KEYS_TXN_BYTES, key.data, KEYS_TXN_BYTES) < 0)
            lo = middle + 1;
        else
            hi = middle;
    }
    size_t at = lo * KEYS_TXN_BYTES, after = keys->size - at;
    bool is_listed = after && memcmp(keys->data + at, key.data, KEYS_TXN_BYTES) == 0;
    if (exists && !is_listed) {
        buf_append_bytes(keys, key);
        memmove(keys->data + at + KEYS_TXN_BYTES, keys->data + at, after);
        memcpy(keys->data + at, key.data, KEYS_TXN_BYTES);
    } else if (!exists && is_listed) {
        memmove(keys->data + at, keys->data + at + KEYS_TXN_BYTES, after - KEYS_TXN_BYTES);
        keys->size -= KEYS_TXN_BYTES;
    }
}

/* Reports a change to a cluster map row or a transaction record to the owner's callbacks. */
static void report_internal_row(struct shard *s, const struct effect *e)
{
    struct shard_owner *o = owner_of(s);
    if (e->op != EFFECT_PUT && e->op != EFFECT_DEL) return;
    if (o->system && keys_is_system(e->key))
        o->system(o->ctx, s, keys_suffix(e->key, KEYS_SYSTEM_HEAD), e->value, e->op == EFFECT_DEL);
    if (e->key.size < KEYS_TXN_HEAD || e->key.data[2] != KEYS_TXN) return;
    if (o->txn_keys_known && e->key.size == KEYS_TXN_BYTES && be16_get(e->key.data) == s->slot_lo)
        txn_keys_update(&o->txn_keys, e->key, e->op == EFFECT_PUT);
    if (o->txn) o->txn(o->ctx, s, e->key, e->value, e->op == EFFECT_DEL);
}

/* Effects of an entry that are carried out after the applied position has advanced. */
struct deferred_effects {
    struct effect structural;  /* A split, seal or merge; op is 0 if there is none. */
    struct bytes db_snapshots; /* All effects, if one of them is a DB_SNAPSHOT; otherwise empty. */
};

static void report_db_snapshots(struct shard *s, struct bytes effects)
{
    struct shard_owner *o = owner_of(s);
    struct reader r = reader_of(effects);
    struct effect e;
    while (o->db_snapshot && effects_next(&r, &e) == 1)
        if (e.op == EFFECT_DB_SNAPSHOT) o->db_snapshot(o->ctx, s, &e);
}

static bool writes_to(const struct range_set *holes, const struct effect *e)
{
    if (e->op > EFFECT_TRASH) return e->op == EFFECT_CLEAR;
    uint32_t i = range_set_find(holes, e->key);
    if (i == holes->count) return false;
    struct bytes lo = range_set_at(holes, i).lo;
    if (e->op == EFFECT_TRASH && lo.size > e->key.size) lo.size = e->key.size;
    return bytes_compare(lo, e->key) <= 0;
}

static bool apply_value(struct shard *s, uint64_t position, struct bytes value, bool was_pending,
                        struct deferred_effects *after)
{
    struct entry_value entry;
    struct effect e;
    if (!entry_value_decode(value, &entry)) return false;
    struct reader r = reader_of(entry.effects);
    const struct range_set *holes = layers_holes(s->layers);

    if (!effects_valid(s, r, &after->structural)) return false;
    if (entry.now_ms > s->now_ms) s->now_ms = entry.now_ms;
    s->entry_ms = entry.now_ms;
    s->commit_ts = entry.commit_ts;
    while (effects_next(&r, &e) == 1) {
        if (e.op == EFFECT_FOLLOW) raise_epoch(&s->follow_epoch.applied, e.follow_epoch);
        if (e.op == EFFECT_MODE) apply_mode(s, position, effect_mode(&e));
        if (s->witness) continue;
        if (!was_pending) shard_write_effect(s, position, &e);
        if (e.op == EFFECT_DISCARD)
            layers_discard(s->layers, s->wiped = position, (struct engine_range){e.key, e.value});
        if (holes->count && writes_to(holes, &e)) s->holes_written_ts = s->commit_ts;
        count_effect(s, position, &e, was_pending);
        report_internal_row(s, &e);
        if (e.op == EFFECT_DB_SNAPSHOT) after->db_snapshots = entry.effects;
    }
    return true;
}

/* Creates the split child, which inherits the shard's data and key counts in its slots. */
static void child_add(struct shard *s, const struct shard_record *r)
{
    struct shard_owner *o = owner_of(s);
    struct buf at = {0}, key = {0};
    o->children = mem_realloc(o->children, (o->child_count + 1) * sizeof *o->children);
    struct split_child *n = &o->children[o->child_count++];
    *n = (struct split_child){.position = r->applied, .group = r->group};
    record_encode_with(s, *r, &n->record);
    keys_slot(&at, r->slot_lo);
    keys_applied(&key, r->group);
    layers_narrow(s->layers, buf_bytes(&at), buf_bytes(&key), buf_bytes(&n->record));
    buf_deinit(&at);
    buf_deinit(&key);
}

/* No writes are pending, because the leader evaluates none after a split. */
static void shard_split(struct shard *s, const struct paxos_entry *e, const struct effect *split)
{
    struct paxos_id id = {e->position, e->origin};
    struct shard_record r = {.group = split->group,
                             .state = SHARD_LIVE,
                             .replica = s->replica,
                             .slot_lo = split->slot,
                             .slot_hi = s->slot_hi,
                             .applied = e->position,
                             .last_valid = id,
                             .now_ms = s->now_ms,
                             .commit_ts = s->commit_ts,
                             .follow_epoch = s->follow_epoch.applied,
                             /* The child's log continues from this position. */
                             .objid_base = s->objid_base,
                             .checksum = s->checksum,
                             .recovered_ms = s->recovered_ms,
                             .config_id = id,
                             .config = split->value};
    ASSERT(s->applied == e->position && s->written_high <= s->applied);
    child_add(s, &r);
    s->keys -= key_counts_sum(&s->key_counts, r.slot_lo, r.slot_hi);
    key_counts_resize(&s->key_counts, split->slot);
    s->slot_hi = split->slot;
}

/* ---- merging the right-hand neighbour ---- */

/* Reads the neighbour's applied record from the engine into `value` and decodes it. Returns false
 * unless that replica is live, adjacent and sealed at the expected position. */
static bool neighbour_read(struct shard *s, const struct effect *e, struct buf *value,
                           struct shard_record *r, struct reader *counts)
{
    SCOPED_BUF key = {0};
    struct io *io;
    struct engine *engine;
    layers_get_backend(s->layers, &io, &engine);
    keys_applied(&key, e->group);
    enum engine_result result = engine_get(engine, buf_bytes(&key), true, value);
    return result == ENGINE_FOUND && shard_record_decode(e->group, buf_bytes(value), r, counts) &&
           r->state == SHARD_LIVE && r->slot_lo == s->slot_hi && r->sealed == e->sealed &&
           r->sealed > 0;
}

bool shard_value_merges(struct bytes value, uint32_t *group, uint64_t *sealed)
{
    struct entry_value entry;
    struct effect e;
    if (!entry_value_decode(value, &entry)) return false;
    struct reader in = reader_of(entry.effects);
    if (effects_next(&in, &e) != 1 || e.op != EFFECT_MERGE) return false;
    *group = e.group;
    *sealed = e.sealed;
    return true;
}

bool shard_merge_ready(struct shard *s, uint32_t group, uint64_t sealed)
{
    struct reader counts;
    struct effect e = {.group = group, .sealed = sealed};
    struct shard_record r;
    SCOPED_BUF record = {0};
    return !layers_has_wipe(s->layers) && neighbour_read(s, &e, &record, &r, &counts);
}

/* Extends the slot range with empty slots. */
static void slots_grow(struct shard *s, uint16_t slot_hi)
{
    size_t had = (size_t)(s->slot_hi - s->slot_lo);
    key_counts_resize(&s->key_counts, slot_hi);
    s->slot_hi = slot_hi;
    sweep_widen(s, had);
}

/* Raises the base so that the next object id is above those of the right neighbour. */
static void objids_merge(struct shard *s, const struct shard_record *right)
{
    uint64_t used = right->objid_base + right->sealed;
    uint64_t position = s->applied;
    if (s->objid_base + position < used) s->objid_base = used - position;
}

/* The epochs of a standby's groups differ only if one has lost steps. A merge must not hide it. */
static void epochs_merge(struct shard *s, const struct shard_record *right)
{
    uint32_t own = follow_with_unchecked(s->follow_epoch.applied, false);
    uint32_t other = follow_with_unchecked(right->follow_epoch, false);
    s->follow_epoch.applied = own > other ? own : other;
    s->follow_epoch.written = 0;
    if (own & other & FOLLOW_STANDBY && own != other) s->follow_epoch.applied |= FOLLOW_LOADING;
    shard_set_step_check(s, may_have_lost_steps(right) ? SHARD_UNCHECKED : s->follow_epoch.check);
}

/* All replicas read the same record, because a sealed group's state does not change. New object ids
 * continue above those of both groups. */
static bool shard_merge(struct shard *s, const struct effect *e)
{
    struct shard_record r;
    struct reader counts;
    struct buf value = {0}, key = {0}, hi = {0}, tombstone = {0};
    bool good = neighbour_read(s, e, &value, &r, &counts);
    if (good) {
        slots_grow(s, r.slot_hi);
        counts_load(s, &r, counts);
        objids_merge(s, &r);
        if (s->now_ms < r.now_ms) s->now_ms = r.now_ms;
        if (s->recovered_ms < r.recovered_ms) s->recovered_ms = r.recovered_ms;
        epochs_merge(s, &r);
        if (r.checksum.origin == STATE_CHECKSUM_BOOTSTRAP)
            s->checksum.sum += hash_mix(r.checksum.sum);
        holes_load(s, &r);
        r.state = SHARD_DEAD;
        shard_record_encode(&r, &tombstone);
        keys_applied(&key, e->group);
        keys_slot(&hi, s->slot_hi);
        layers_widen(s->layers, buf_bytes(&hi), buf_bytes(&key), buf_bytes(&tombstone));
    }
    buf_deinit(&value);
    buf_deinit(&key);
    buf_deinit(&hi);
    buf_deinit(&tombstone);
    return good;
}

/* ---- the state checksum ---- */

static void checksum_checkpoint(struct shard *s)
{
    uint64_t i = s->applied / SHARD_CHECKPOINT_INTERVAL % SHARD_CHECKPOINTS;
    if (s->applied % SHARD_CHECKPOINT_INTERVAL) return;
    s->checkpoint[i].position = s->applied;
    s->checkpoint[i].sum = s->checksum.sum;
}

bool shard_checksum_at(const struct shard *s, uint64_t position, uint64_t *sum)
{
    uint64_t i = position / SHARD_CHECKPOINT_INTERVAL % SHARD_CHECKPOINTS;
    bool now = position == s->applied;
    *sum = now ? s->checksum.sum : s->checkpoint[i].sum;
    return position && (now || s->checkpoint[i].position == position);
}

void shard_checksum_adopt(struct shard *s, uint64_t origin, uint64_t delta)
{
    s->checksum.origin = origin;
    s->checksum.sum += delta;
    for (int i = 0; i < SHARD_CHECKPOINTS; i++) s->checkpoint[i].sum += delta;
}

/* ---- applying an entry ---- */

/* A new replica is created with the configuration that added it. It ignores older configurations
 * while it catches up. */
static void apply_config(struct shard *s, const struct paxos_entry *e, struct bytes value)
{
    if (e->position <= s->config_id.position) return;
    s->config_id = (struct paxos_id){e->position, e->origin};
    buf_clear(&s->config);
    buf_append_bytes(&s->config, value);
}

bool shard_apply(struct shard *s, const struct paxos_entry *e, bool valid, struct bytes value,
                 bool was_pending)
{
    struct deferred_effects after = {0};
    const struct effect *structural = &after.structural;
    ASSERT(e->position == s->applied + 1 && s->state == SHARD_LIVE);
    ASSERT(!valid || e->kind == PAXOS_DATA || e->kind == PAXOS_CONFIG);

    if (valid && e->kind == PAXOS_CONFIG) {
        apply_config(s, e, value);
    } else if (valid) {
        if (!apply_value(s, e->position, value, was_pending, &after)) return false;
        s->last_valid = (struct paxos_id){e->position, e->origin};
        s->checksum.sum += hash_mix(e->hash ^ hash_mix(e->position));
    }
    s->applied = e->position;
    layers_set_applied(s->layers, s->applied);
    if (s->written_high < s->applied) s->written_high = s->applied;
    if (s->boundary <= s->applied) s->boundary = 0;
    if (s->pending_config <= s->applied) s->pending_config = 0;
    if (after.db_snapshots.size) report_db_snapshots(s, after.db_snapshots);
    if (structural->op == EFFECT_SPLIT) shard_split(s, e, structural);
    if (structural->op == EFFECT_SEAL) s->sealed = structural->sealed ? e->position : 0;
    bool good = structural->op != EFFECT_MERGE || shard_merge(s, structural);
    checksum_checkpoint(s);
    return good;
}

/* ---- flushing, internal rows and checks ---- */

bool shard_flush(struct shard *s)
{
    /* Such a shard may be closed at any time. */
    bool flushed_to_seal = s->sealed && s->flushed >= s->sealed;
    bool has_changed = s->applied != s->flushed || layers_has_unflushed_fill(s->layers) ||
                       s->overlap != s->flushed_overlap;
    if (layers_flushing(s->layers) || !has_changed || s->state != SHARD_LIVE || flushed_to_seal)
        return false;
    SCOPED_BUF record = {0};
    record_encode(s, &record);
    return layers_flush(s->layers, s->applied, buf_bytes(&record));
}

bool shard_has_unflushed_child(const struct shard *s)
{
    return layers_has_unflushed_split(s->layers);
}

struct row_walk {
    void (*each)(void *ctx, struct bytes key, struct bytes value);
    void *ctx;
    size_t head; /* Bytes to strip from the start of each key. */
};

static bool row_visit(void *ctx, struct bytes key, struct bytes value)
{
    struct row_walk *w = ctx;
    w->each(w->ctx, keys_suffix(key, w->head), value);
    return true;
}

static bool rows_of_kind(struct shard *s, uint16_t slot, uint8_t kind, struct row_walk *walk)
{
    struct buf lo = {0}, hi = {0};
    keys_kind(&lo, slot, kind);
    keys_kind(&hi, slot, kind + 1);
    enum engine_result result =
        layers_range_applied(s->layers, buf_bytes(&lo), buf_bytes(&hi), true, row_visit, walk);
    buf_deinit(&lo);
    buf_deinit(&hi);
    return result == ENGINE_ABSENT;
}

bool shard_system_each(struct shard *s,
                       void (*each)(void *ctx, struct bytes suffix, struct bytes value), void *ctx)
{
    struct row_walk walk = {each, ctx, KEYS_SYSTEM_HEAD};
    return s->slot_lo > 0 || rows_of_kind(s, 0, KEYS_SYSTEM, &walk);
}

static void add_txn_key(void *ctx, struct bytes key, struct bytes value)
{
    (void)value;
    if (key.size == KEYS_TXN_BYTES) buf_append_bytes(ctx, key);
}

bool shard_txns_each(struct shard *s, void (*each)(void *ctx, struct bytes key, struct bytes value),
                     void *ctx)
{
    struct shard_owner *o = owner_of(s);
    struct row_walk walk = {each, ctx};
    if (!o->txn_keys_known) {
        buf_clear(&o->txn_keys);
        o->txn_keys_known =
            rows_of_kind(s, s->slot_lo, KEYS_TXN, &(struct row_walk){add_txn_key, &o->txn_keys});
    }
    for (size_t at = 0; o->txn_keys_known && at < o->txn_keys.size; at += KEYS_TXN_BYTES) {
        uint8_t end[KEYS_TXN_BYTES + 1] = {0};
        memcpy(end, o->txn_keys.data + at, KEYS_TXN_BYTES);
        if (layers_range_applied(s->layers, bytes_of(end, KEYS_TXN_BYTES),
                                 bytes_of(end, sizeof end), true, row_visit,
                                 &walk) != ENGINE_ABSENT)
            return false;
    }
    return o->txn_keys_known;
}

struct bytes shard_txn_keys(struct shard *s)
{
    ASSERT(owner_of(s)->txn_keys_known);
    return buf_bytes(&owner_of(s)->txn_keys);
}

int64_t shard_slot_keys(const struct shard *s, uint16_t slot)
{
    return slot >= s->slot_lo && slot < s->slot_hi ? key_counts_sum(&s->key_counts, slot, slot + 1)
                                                   : 0;
}

/* Verifies the counts once per applied position, because checks are far more frequent than
 * entries. */
static void check_counts(struct shard *s)
{
    int64_t sum = 0;
    if (s->counts_checked_at == s->applied) return;
    for (uint8_t db = 0; db < s->key_counts.dbs; db++) sum += s->key_counts.db[db].keys;
    ASSERT(sum == s->keys && sum == key_counts_sum(&s->key_counts, s->slot_lo, s->slot_hi));
    s->counts_checked_at = s->applied;
}

void shard_check(struct shard *s)
{
    check_counts(s);
    ASSERT(s->keys >= 0);
    ASSERT(s->flushed <= s->applied);
    ASSERT(s->last_valid.position <= s->applied);
    ASSERT(s->written_high >= s->applied || s->next == 0);
    ASSERT(!s->witness || s->keys == 0);
    ASSERT(s->boundary == 0 || (s->boundary > s->applied && s->boundary <= s->next));
    layers_check(s->layers);
}
