#include "features/backup/standby/standby_batch.h"

#include "features/backup/archive/value_check.h"
#include "base/mem.h"
#include "redis/encoding/object.h"
#include "redis/index/catalog_row.h"
#include "ring/ring.h"
#include "shard/effects.h"
#include "shard/entry.h"
#include "shard/key_layout.h"

#include <stdarg.h>
#include <stdio.h>

/* A stored transaction row is its first reserved id:8 and its value, in chunks of this size. */
#define CHUNK_BYTES (64u << 10)
#define TXN_KEY_END (STANDBY_ROW_HEAD + REPLAY_TXN_KEY_BYTES)
/* Reserved ids also grow with the restore point, so that a cluster which descends from a standby
 * never chooses one that its rows already have. */
#define RESERVED_PER_MS_BITS 12
#define RESERVED_MS_MAX      ((1ll << 43) - (1ll << 40))

/* The effects between two flushes, in the order in which the flushes first appear in the log. */
struct segment {
    struct buf effects;
    uint64_t cleared_dbs; /* of the flush that ends the segment; 0 in the last one */
    uint8_t cleared_slots[SLOT_COUNT / 8]; /* the bit set of the slots that have had that flush */
};

struct standby_builder {
    struct standby_limits limits;
    struct replay_txns txns;
    struct view view; /* scratch space for a write set */
    bool primary_is_loading;
    bool is_replay; /* the batch goes into one storage engine, which can clear any slots */
    struct ring_settings inherited; /* as in the last STANDBY_ROW_MAP */
    char error[400];
    struct buf load_key, load_value;

    struct standby_batch batch; /* its effects are only the stored transaction rows so far */
    struct segment *segment;
    uint32_t segments;
    /* By slot: the first segment whose flush it has not had, and the one after its latest flush.
     * They differ only while it has had the flushes of different databases in another order. */
    uint32_t segment_of[SLOT_COUNT], segment_after[SLOT_COUNT];
    size_t bytes;
};

/* Effects, and the slots for which they count. */
struct source {
    struct bytes effects;
    uint16_t slot_lo, slot_hi;
    /* The CLEARs in the first this many bytes belong to a write set that was applied before. */
    size_t repeated_bytes;
};

/* ---- errors ---- */

/* Keeps the first error. */
__attribute__((format(printf, 2, 3))) static void fail(struct standby_builder *b,
                                                       const char *format, ...)
{
    va_list args;
    va_start(args, format);
    if (!b->error[0]) (void)vsnprintf(b->error, sizeof b->error, format, args);
    va_end(args);
}

static void fail_malformed(struct standby_builder *b, const char *subject)
{
    fail(b, "the backup has %s that this release cannot decode; upgrade the standby", subject);
}

static void fail_partial_flush(struct standby_builder *b)
{
    fail(b, "the primary has flushed only some slots; make a new standby with `synod restore "
            "--standby`");
}

const char *standby_builder_error(const struct standby_builder *b)
{
    return b->error;
}

/* ---- segments ---- */

static bool has_cleared(const struct segment *s, uint16_t slot)
{
    return s->cleared_slots[slot / 8] >> slot % 8 & 1;
}

/* Returns the databases whose flush would undo the effect. */
static uint64_t dbs_of(const struct effect *e)
{
    if (e->op == EFFECT_COUNT) return 1ull << e->db;
    return e->key.data[2] == KEYS_INDEX_CATALOG ? 1 : keys_database_bit(e->key);
}

/* Returns the first segment that follows the slot's flushes of the effect's database. */
static struct segment *segment_for(struct standby_builder *b, uint16_t slot, const struct effect *e)
{
    uint32_t at = b->segment_after[slot];
    for (; at > b->segment_of[slot]; at--) {
        const struct segment *before = &b->segment[at - 1];
        if (has_cleared(before, slot) && before->cleared_dbs & dbs_of(e)) break;
    }
    return &b->segment[at];
}

static void put_effect(struct standby_builder *b, uint16_t slot, const struct effect *e)
{
    struct buf *out = &segment_for(b, slot, e)->effects;
    size_t before = out->size;
    if (e->op == EFFECT_PUT) effects_put(out, e->key, e->value);
    if (e->op == EFFECT_DEL) effects_del(out, e->key);
    if (e->op == EFFECT_TRASH) effects_trash(out, e->key);
    if (e->op == EFFECT_COUNT) effects_count_change(out, effect_count_change(e));
    b->bytes += out->size - before;
}

static void put_trash(struct standby_builder *b, uint16_t slot, uint64_t objid)
{
    SCOPED_BUF prefix = {0};
    keys_sub(&prefix, slot, objid, (struct bytes){0});
    put_effect(b, slot, &(struct effect){EFFECT_TRASH, .key = buf_bytes(&prefix)});
}

static void add_segment(struct standby_builder *b)
{
    b->segment = mem_realloc(b->segment, (b->segments + 1) * sizeof *b->segment);
    b->segment[b->segments++] = (struct segment){0};
}

/* All slots have the flushes of one database in the same order, because those exclude each other.
 * Flushes of different databases can commit at the same time, and then in any order. */
static void clear_slot(struct standby_builder *b, uint16_t slot, uint64_t dbs)
{
    uint32_t at = b->segment_of[slot];
    for (; at + 1 < b->segments; at++)
        if (!has_cleared(&b->segment[at], slot) && b->segment[at].cleared_dbs & dbs) break;
    if (at + 1 == b->segments) {
        b->segment[at].cleared_dbs = dbs;
        add_segment(b);
    }
    if (b->segment[at].cleared_dbs != dbs) fail_partial_flush(b);
    b->segment[at].cleared_slots[slot / 8] |= (uint8_t)(1u << slot % 8);
    if (b->segment_after[slot] <= at) b->segment_after[slot] = at + 1;
    while (has_cleared(&b->segment[b->segment_of[slot]], slot)) b->segment_of[slot]++;
}

static void put_clear(struct standby_builder *b, uint16_t lo, uint16_t hi, uint64_t dbs)
{
    if (b->is_replay) return effects_clear(&b->segment[0].effects, lo, hi, dbs);
    for (uint16_t slot = lo; slot < hi; slot++) clear_slot(b, slot, dbs);
}

static bool take_batch(struct standby_builder *b, struct standby_batch *out)
{
    for (uint16_t slot = 0; b->segments > 1 && slot < SLOT_COUNT; slot++) {
        if (b->segment_of[slot] + 1 != b->segments) fail_partial_flush(b);
        b->segment_of[slot] = b->segment_after[slot] = 0;
    }
    *out = b->batch;
    for (struct segment *s = b->segment; s < b->segment + b->segments; s++) {
        buf_append_bytes(&out->effects, buf_bytes(&s->effects));
        if (s->cleared_dbs) effects_clear(&out->effects, 0, SLOT_COUNT, s->cleared_dbs);
        buf_deinit(&s->effects);
    }
    b->batch = (struct standby_batch){.reserved_next = out->reserved_next,
                                      .fresh_ms_max = out->fresh_ms_max};
    b->segments = 0;
    b->bytes = 0;
    add_segment(b);
    return !b->error[0];
}

/* ---- rows ---- */

/* Most changes of the settings row concern only the primary. */
static bool changes_inherited(struct standby_builder *b, const struct ring_settings *s)
{
    struct ring_settings before;
    memcpy(&before, &b->inherited, sizeof before);
    ring_settings_inherit(&b->inherited, s);
    return memcmp(&before, &b->inherited, sizeof before) != 0;
}

static void take_map_row(struct standby_builder *b, const struct effect *e)
{
    struct bytes suffix = keys_suffix(e->key, KEYS_SYSTEM_HEAD);
    SCOPED_BUF key = {0};
    struct ring_row row;
    uint8_t type = suffix.size ? suffix.data[0] : 0;
    ring_row_key(&key, type, 0);
    bool is_kept = type == RING_ROW_USERS || type == RING_ROW_PARAMETERS;
    if (!bytes_equal(buf_bytes(&key), suffix) || (!is_kept && type != RING_ROW_SETTINGS)) {
        /* The standby has its own nodes, groups and snapshots. */
    } else if (!ring_row_decode(e->value, &row) || row.type != type) {
        fail_malformed(b, "a cluster map");
    } else if (!is_kept && row.settings.cluster_version > b->limits.cluster_version) {
        fail(b,
             "the primary has reached cluster version %u; upgrade all nodes of the standby, and "
             "run `synod upgrade finish` there",
             row.settings.cluster_version);
    } else if (is_kept || changes_inherited(b, &row.settings)) {
        standby_row_key(&key, STANDBY_ROW_MAP);
        buf_u8(&key, type);
        put_effect(b, 0, &(struct effect){EFFECT_PUT, .key = buf_bytes(&key), .value = e->value});
        b->batch.changes_map = true;
    }
}

static void check_key(struct standby_builder *b, const struct effect *e)
{
    char name[VALUE_NAME_MAX];
    if (value_check(NULL, e->key, e->value) != VALUE_VALID)
        fail(b, "the backup has a malformed value for %s; make a new standby from a later time",
             value_name(e->key, name));
    else if (keys_meta_db(e->key) >= b->limits.databases)
        fail(b, "the primary has keys in database %u; restart the standby with --databases %u",
             keys_meta_db(e->key), keys_meta_db(e->key) + 1u);
}

/* Appends the key prefixes of the elements of the feeds' streams that the effects write. Every
 * write to a stream also writes its meta row. */
static void find_feed_streams(struct bytes effects, struct buf *prefixes)
{
    SCOPED_BUF prefix = {0};
    struct effect e;
    struct object o;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        if (e.op != EFFECT_PUT || !keys_is_hidden_meta(e.key) || !object_decode(e.key, e.value, &o))
            continue;
        keys_sub(&prefix, o.slot, o.objid, (struct bytes){0});
        if (!prefixes->size || !memmem(prefixes->data, prefixes->size, prefix.data, prefix.size))
            buf_append_bytes(prefixes, buf_bytes(&prefix));
    }
}

static bool is_feed_row(struct bytes key, const struct buf *streams)
{
    for (size_t at = 0; at < streams->size && key.size >= KEYS_SUB_HEAD; at += KEYS_SUB_HEAD)
        if (memcmp(streams->data + at, key.data, KEYS_SUB_HEAD) == 0) return true;
    return keys_is_hidden_meta(key) ||
           (key.data[2] >= KEYS_FEED_CATALOG && key.data[2] <= KEYS_FEED_PROGRESS);
}

/* Keeps the rows that a restore keeps. */
static void take_row(struct standby_builder *b, const struct effect *e, const struct buf *streams)
{
    struct standby_state state;
    uint8_t kind = e->key.data[2];
    bool puts = e->op == EFFECT_PUT;
    if (kind == KEYS_SYSTEM && puts) take_map_row(b, e);
    if (puts && standby_row_of(e->key) == STANDBY_ROW_STATE &&
        standby_state_decode(e->value, &state)) {
        b->primary_is_loading = state.loading || standby_has_lost_steps(&state);
        b->batch.fresh_ms_max = standby_state_fresh_ms(&state);
        if (state.reloading)
            fail(b, "the primary is a standby that has reloaded its data; run `synod backup "
                    "create` there");
    }
    if (kind < KEYS_FEED_CATALOG && kind != KEYS_SCRIPT) return;
    if (kind == KEYS_SCRIPT) b->batch.changes_map = true;
    if (kind == KEYS_INDEX) return;
    if (kind == KEYS_INDEX_CATALOG && !bytes_equal(e->key, CATALOG_FIRST_KEY)) return;
    if (kind == KEYS_INDEX_CATALOG && !catalog_row_is_valid(e->value))
        return fail_malformed(b, "a catalog of indexes");
    if ((puts || !keys_is_meta(e->key)) &&
        !replay_note_objid(e->key, e->value, &b->batch.objid_max))
        return fail_malformed(b, "a key");
    if (is_feed_row(e->key, streams)) return;
    if (puts && keys_is_meta(e->key)) check_key(b, e);
    put_effect(b, be16_get(e->key.data), e);
}

/* ---- effects that were applied before ---- */

/* Sets last[db] to the offset just after the last repeated CLEAR of that database, or to 0. */
static void find_repeated_clears(const struct source *s, size_t last[KEYS_DATABASES])
{
    struct effect e;
    struct reader r = reader_of(bytes_of(s->effects.data, s->repeated_bytes));
    memset(last, 0, KEYS_DATABASES * sizeof *last);
    while (effects_next(&r, &e) == 1)
        for (uint64_t dbs = e.op == EFFECT_CLEAR ? e.dbs : 0; dbs; dbs &= dbs - 1)
            last[__builtin_ctzll(dbs)] = (size_t)(r.at - s->effects.data);
}

/* The databases are empty already, except for the rows that the same write set puts. Repeating the
 * CLEAR would delete the later writes of the primary's other groups. This function therefore
 * deletes only the rows in `written`, which precede the CLEAR. */
static void repeat_clear(struct standby_builder *b, struct view *written, uint64_t dbs)
{
    struct object o;
    for (uint32_t i = 0; i < written->writes.count; i++) {
        const struct view_write *w = &written->writes.item[i];
        struct bytes key = bytes_of(written->effects.data + w->key_at, w->key_size);
        if (w->deleted || !(keys_database_bit(key) & dbs)) continue;
        put_effect(b, be16_get(key.data), &(struct effect){EFFECT_DEL, .key = key});
        if (object_decode(key, bytes_of(written->effects.data + w->value_at, w->value_size), &o) &&
            o.objid)
            put_trash(b, o.slot, o.objid);
    }
    view_clear(written, 0, SLOT_COUNT, dbs);
}

static void begin_view(struct view *v, uint64_t objid_next)
{
    view_begin(v, &(struct view_source){0}, 0, 0, objid_next, 0, SLOT_COUNT);
}

/* Returns the slot of a PUT, DEL, TRASH or COUNT that the source covers, and otherwise -1. */
static int covered_slot(struct standby_builder *b, const struct source *s, const struct effect *e)
{
    if (e->op > EFFECT_TRASH && e->op != EFFECT_COUNT) return -1;
    if (e->op != EFFECT_COUNT && (e->key.size < 3 || be16_get(e->key.data) >= SLOT_COUNT)) {
        fail_malformed(b, "a row");
        return -1;
    }
    uint16_t slot = e->op == EFFECT_COUNT ? e->slot : be16_get(e->key.data);
    return slot >= s->slot_lo && slot < s->slot_hi ? slot : -1;
}

static void take_effects(struct standby_builder *b, const struct source *s)
{
    size_t cleared_until[KEYS_DATABASES];
    SCOPED_BUF streams = {0};
    struct view written = {0};
    struct effect e;
    find_feed_streams(s->effects, &streams);
    find_repeated_clears(s, cleared_until);
    if (s->repeated_bytes) {
        view_init(&written);
        begin_view(&written, 0);
    }
    for (struct reader r = reader_of(s->effects); !b->error[0] && effects_next(&r, &e) == 1;) {
        size_t at = (size_t)(r.at - s->effects.data);
        bool repeated = at <= s->repeated_bytes;
        int slot = covered_slot(b, s, &e);
        if (e.op == EFFECT_DISCARD)
            fail(b, "the primary has given up unreadable keys; create the standby again");
        if (e.op == EFFECT_CLEAR && repeated) repeat_clear(b, &written, e.dbs);
        if (e.op == EFFECT_CLEAR && !repeated)
            put_clear(b, e.slot > s->slot_lo ? e.slot : s->slot_lo,
                      e.slot_hi < s->slot_hi ? e.slot_hi : s->slot_hi, e.dbs);
        if (slot < 0) continue;
        if (e.op != EFFECT_COUNT) take_row(b, &e, &streams);
        if (e.op == EFFECT_COUNT && at > cleared_until[e.db]) put_effect(b, (uint16_t)slot, &e);
        if (repeated && e.op <= EFFECT_DEL && keys_database_bit(e.key))
            e.op == EFFECT_PUT ? view_put(&written, e.key, e.value) : view_del(&written, e.key);
    }
    view_deinit(&written);
}

/* ---- transactions in doubt ---- */

/* Returns the write set with ids from objid_first on for its new objects. The result is valid until
 * the next call, and b->view.objids.next is the next free id. */
static struct source bind_write_set(struct standby_builder *b, const struct replay_txn *t,
                                    uint64_t objid_first)
{
    begin_view(&b->view, objid_first);
    if (!write_set_apply(&b->view, t->record.effects)) fail_malformed(b, "a transaction record");
    return (struct source){buf_bytes(&b->view.effects), 0, SLOT_COUNT};
}

/* Prepares for the second application of a write set. Its rows can simply be written again. Its
 * counts are taken back, and its new objects are deleted, because they will have other ids. */
static void undo(struct standby_builder *b, const struct replay_txn *t)
{
    size_t cleared_until[KEYS_DATABASES];
    struct source s = bind_write_set(b, t, t->objid_first);
    struct map trashed = {0};
    struct effect e;
    s.repeated_bytes = s.effects.size;
    find_repeated_clears(&s, cleared_until);
    for (struct reader r = reader_of(s.effects); effects_next(&r, &e) == 1;) {
        if (e.op == EFFECT_COUNT && (size_t)(r.at - s.effects.data) > cleared_until[e.db]) {
            e.delta = -e.delta;
            e.bytes = -e.bytes;
            put_effect(b, e.slot, &e);
        }
        if (e.op != EFFECT_PUT || e.key.size < KEYS_SUB_HEAD || e.key.data[2] != KEYS_SUB) continue;
        uint64_t id = be64_get(e.key.data + 3), number = id - t->objid_first;
        uint16_t slot = be16_get(e.key.data);
        if (id < t->objid_first || id >= b->view.objids.next ||
            map_get(&trashed, number << 16 | slot))
            continue;
        map_put(&trashed, number << 16 | slot, b);
        put_trash(b, slot, id);
    }
    map_deinit(&trashed);
}

static bool has_clear(struct bytes effects)
{
    struct effect e;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;)
        if (e.op == EFFECT_CLEAR) return true;
    return false;
}

/* Writes or deletes the standby's copy of a transaction row. */
static void store(struct standby_builder *b, const struct replay_txn *t, bool deletes)
{
    struct buf key = {0}, value = {0};
    buf_u64(&value, t->objid_first);
    buf_append_bytes(&value, t->value);
    for (size_t at = 0; at < value.size; at += CHUNK_BYTES) {
        size_t size = value.size - at < CHUNK_BYTES ? value.size - at : CHUNK_BYTES;
        standby_row_key(&key, STANDBY_ROW_TXN);
        buf_append_bytes(&key, t->key);
        be16_put(buf_reserve(&key, 2), (uint16_t)(at / CHUNK_BYTES));
        key.size += 2;
        deletes ? effects_del(&b->batch.effects, buf_bytes(&key))
                : effects_put(&b->batch.effects, buf_bytes(&key), bytes_of(value.data + at, size));
    }
    buf_deinit(&key);
    buf_deinit(&value);
}

/* Follows the transaction rows of an entry, and undoes the write sets that it commits again. The
 * writes of a commit precede the change of its row. */
static void take_txn_rows(struct standby_builder *b, struct source *s)
{
    struct reader r = reader_of(s->effects);
    struct effect e;
    int more;
    while ((more = effects_next(&r, &e)) == 1) {
        if (e.op > EFFECT_DEL || covered_slot(b, s, &e) < 0 || e.key.data[2] != KEYS_TXN) continue;
        const struct replay_txn *old = replay_txns_find(&b->txns, e.key);
        if (old && old->stored) store(b, old, true);
        if (old && old->applied) undo(b, old);
        if (old && old->applied && has_clear(old->record.effects))
            s->repeated_bytes = (size_t)(r.at - s->effects.data);
        if (e.op == EFFECT_DEL)
            replay_txns_del(&b->txns, e.key);
        else if (!replay_txns_put(&b->txns, e.key, e.value))
            fail_malformed(b, "a transaction record");
    }
    if (more) fail_malformed(b, "a log entry");
}

bool standby_builder_add(struct standby_builder *b, const struct log_entry *entry)
{
    struct entry_value v;
    if (!entry_value_decode(entry->value, &v)) {
        fail_malformed(b, "a log entry");
        return false;
    }
    struct source s = {v.effects, entry->slot_lo, entry->slot_hi};
    if (b->batch.now_ms < v.now_ms) b->batch.now_ms = v.now_ms;
    take_txn_rows(b, &s);
    take_effects(b, &s);
    return !b->error[0];
}

void standby_builder_add_row(struct standby_builder *b, struct bytes key, struct bytes value)
{
    struct effect e = {EFFECT_PUT, .key = key, .value = value};
    struct object o;
    if (standby_row_of(key) == STANDBY_ROW_TXN) put_effect(b, 0, &e);
    if (!standby_row_of(key)) take_row(b, &e, &(struct buf){0});
    if (keys_is_meta(key) && object_decode(key, value, &o) && !o.hidden)
        put_effect(b, o.slot,
                   &(struct effect){EFFECT_COUNT, .slot = o.slot, .db = keys_meta_db(key),
                                    .delta = 1, .bytes = (int64_t)o.live_bytes});
}

static bool is_due(const struct replay_txn *t)
{
    return t->commits && t->record.state == TXN_PREPARED;
}

bool standby_builder_end(struct standby_builder *b, int64_t point_ms, struct standby_batch *out)
{
    size_t count;
    struct replay_txn **txn = replay_txns_decide(&b->txns, &count);
    uint64_t *next = &b->batch.reserved_next;
    uint64_t ms = (uint64_t)(point_ms < RESERVED_MS_MAX ? point_ms : RESERVED_MS_MAX);
    if (*next < STANDBY_OBJID_MIN + (ms << RESERVED_PER_MS_BITS))
        *next = STANDBY_OBJID_MIN + (ms << RESERVED_PER_MS_BITS);
    for (size_t i = 0; i < count; i++) {
        struct replay_txn *t = txn[i];
        if (!t->stored) {
            (void)bind_write_set(b, t, t->objid_first = *next);
            *next = b->view.objids.next;
            store(b, t, false);
            t->stored = true;
        }
        if (t->applied || !is_due(t)) continue;
        struct source s = bind_write_set(b, t, t->objid_first);
        take_effects(b, &s);
        t->applied = true;
    }
    mem_free(txn);
    return take_batch(b, out);
}

bool standby_builder_settle(struct standby_builder *b, uint64_t objid_max,
                            struct standby_batch *out)
{
    size_t count;
    struct replay_txn **txn = replay_txns_decide(&b->txns, &count);
    for (size_t i = 0; i < count; i++) {
        const struct replay_txn *t = txn[i];
        store(b, t, true);
        if (!t->applied || !write_set_needs_objids(t->record.effects)) continue;
        undo(b, t);
        struct source s = bind_write_set(b, t, objid_max + 1);
        s.repeated_bytes = s.effects.size;
        objid_max = b->view.objids.next - 1;
        take_effects(b, &s);
    }
    mem_free(txn);
    return take_batch(b, out);
}

/* ---- lifecycle ---- */

static void load_txn(struct standby_builder *b)
{
    struct bytes key = buf_bytes(&b->load_key);
    struct reader r = reader_of(buf_bytes(&b->load_value));
    uint64_t objid_first = reader_u64(&r);
    if (r.bad || !replay_txns_put(&b->txns, key, reader_take(&r, reader_remaining(&r))))
        return fail_malformed(b, "a transaction record");
    struct replay_txn *t = replay_txns_find(&b->txns, key);
    t->stored = true;
    t->objid_first = objid_first;
    buf_deinit(&b->load_key);
    buf_deinit(&b->load_value);
}

/* A transaction that commits at one restore point also commits at all later ones. The rule
 * therefore tells which write sets the last batch had applied. */
bool standby_builder_load(struct standby_builder *b, struct bytes key, struct bytes value)
{
    size_t count;
    struct bytes txn_key = {0};
    if (key.size > TXN_KEY_END)
        txn_key = bytes_of(key.data + STANDBY_ROW_HEAD, REPLAY_TXN_KEY_BYTES);
    if (b->load_key.size && !bytes_equal(buf_bytes(&b->load_key), txn_key)) load_txn(b);
    if (!b->load_key.size) buf_append_bytes(&b->load_key, txn_key);
    buf_append_bytes(&b->load_value, value);
    if (key.size) return !b->error[0];
    struct replay_txn **txn = replay_txns_decide(&b->txns, &count);
    for (size_t i = 0; i < count; i++) txn[i]->applied = is_due(txn[i]);
    mem_free(txn);
    return !b->error[0];
}

void standby_builder_take_txns(struct standby_builder *b, struct replay_txns *txns)
{
    replay_txns_deinit(&b->txns);
    b->txns = *txns;
    b->is_replay = true;
    *txns = (struct replay_txns){0};
}

size_t standby_builder_bytes(const struct standby_builder *b)
{
    return b->bytes + b->batch.effects.size;
}

bool standby_builder_may_end(const struct standby_builder *b)
{
    return !b->primary_is_loading;
}

struct standby_builder *standby_builder_new(struct standby_limits limits,
                                            const struct standby_state *from)
{
    struct standby_builder *b = mem_zalloc(sizeof *b);
    b->limits = limits;
    b->batch.reserved_next = from->reserved_next;
    b->batch.fresh_ms_max = from->fresh_ms_max;
    view_init(&b->view);
    add_segment(b);
    return b;
}

void standby_builder_free(struct standby_builder *b)
{
    if (!b) return;
    for (uint32_t i = 0; i < b->segments; i++) buf_deinit(&b->segment[i].effects);
    buf_deinit(&b->batch.effects);
    buf_deinit(&b->load_key);
    buf_deinit(&b->load_value);
    replay_txns_deinit(&b->txns);
    view_deinit(&b->view);
    mem_free(b->segment);
    mem_free(b);
}
