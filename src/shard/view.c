#include "shard/view.h"
#include "shard/relative_ends.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/assert_scope.h"
#include "base/hash.h"
#include "base/mem.h"
#include "shard/effects.h"
#include "shard/key_layout.h"
#include "shard/lock_table.h"
#include "shard/lookahead.h"
#include "shard/shard.h"

#include <stdlib.h>

/* Including superseded writes, the effects may be this many times effects_max. */
#define EFFECTS_SPARE 4
#define INDEX_FROM    8          /* Up to this many writes are searched linearly. */
#define RESERVE_EVERY (1u << 20) /* bytes; see struct view_reservation */
#define ROW_NS        300
#define ROW_BYTES     4096 /* ROW_NS covers a row of up to this many bytes. */
#define BYTES_PER_NS  8    /* Bytes read per nanosecond. */
/* Cost per written byte, including its later processing in the event loop iteration. */
#define WRITE_NS        4
#define CLEAR_WRITE_NS  10          /* Cost of a clear for each earlier write. */
#define PRUNE_BYTES_MIN (64u << 10) /* view_prune waits for this many superseded bytes. */
#define COUNTS_MAX      16 /* The slots and databases whose counts are combined at a time. */

void view_init(struct view *v)
{
    *v = (struct view){0};
}

void view_deinit(struct view *v)
{
    buf_deinit(&v->effects);
    buf_deinit(&v->messages);
    buf_deinit(&v->event_facts);
    buf_deinit(&v->uses);
    buf_deinit(&v->changes.row);
    buf_deinit(&v->changes.value);
    buf_deinit(&v->miss.lo);
    buf_deinit(&v->miss.hi);
    buf_deinit(&v->miss.locked);
    buf_deinit(&v->miss.ahead.rows);
    buf_deinit(&v->miss.ahead.ranges);
    map_deinit(&v->miss.ahead.misses);
    mem_free(v->writes.item);
    mem_free(v->writes.index);
    mem_free(v->writes.order);
    buf_deinit(&v->writes.undo);
    *v = (struct view){0};
}

static void writes_clear(struct view *v)
{
    v->writes.count = v->writes.order_count = 0; /* The index is rebuilt on demand. */
    v->writes.undo.size = 0;
    v->writes.may_be_trashed = false;
}

int64_t view_unix_ms_at(int64_t now_ms, int64_t wall_ms)
{
    bool is_ahead = wall_ms > 0 && now_ms - wall_ms > VIEW_TIME_AHEAD_MS_MAX;
    return is_ahead ? wall_ms : now_ms;
}

void view_note_end(const struct view *v, struct bytes key, const struct bytes *field, int64_t ms,
                   bool is_relative)
{
    if (!v->relative_ends || ms < 0) return;
    uint64_t name =
        field ? relative_ends_field_name(v->db, key, *field) : relative_ends_key_name(v->db, key);
    if (is_relative)
        relative_ends_note(v->relative_ends, name, view_ttl_base_ms(v), ms);
    else
        relative_ends_note_absolute(v->relative_ends, name, ms);
}

/* During a move, new and moved times count from the time of day, and the others from now_ms. */
int64_t view_ttl_ms(const struct view *v, int64_t ms)
{
    int64_t base_ms = relative_ends_is_moving(v->relative_ends) ? view_ttl_base_ms(v) : v->now_ms;
    if (ms < base_ms) base_ms = v->now_ms;
    return ms > base_ms ? ms - base_ms : 0;
}

int64_t view_time_from_unix(const struct view *v, int64_t unix_ms)
{
    int64_t today_ms = view_unix_ms(v);
    if (unix_ms <= today_ms) return unix_ms;
    int64_t ahead_ms = v->now_ms - today_ms - (unix_ms - today_ms) / VIEW_CATCH_UP_DIVISOR;
    return ahead_ms > 0 ? unix_ms + ahead_ms : unix_ms;
}

void view_begin(struct view *v, const struct view_source *source, int64_t now_ms,
                uint64_t random_seed, uint64_t objid_next, uint16_t slot_lo, uint16_t slot_hi)
{
    v->source = *source;
    v->now_ms = now_ms;
    v->wall_ms = 0;
    v->may_lag = v->wall_may_lag = false;
    v->relative_ends = NULL;
    v->lifetime = (struct view_lifetime){.until_ms = INT64_MAX};
    v->keys = 0;
    v->db = 0;
    v->databases = KEYS_DATABASES;
    v->dbs_written = v->delayed_dbs = 0;
    prng_init(&v->random, random_seed);
    v->objids.next = objid_next;
    v->objids.exhausted = false;
    v->objids.run_id_start = 0;
    v->slot_lo = slot_lo;
    v->slot_hi = slot_hi;
    buf_clear(&v->effects);
    v->overwritten = v->added = 0;
    writes_clear(v);
    v->cleared_dbs = v->swapped_dbs = 0;
    v->structural = v->missed = v->miss.touch_denied = false;
    v->refused = VIEW_ALLOWED;
    v->effects_max = v->group_effects_max = SIZE_MAX;
    v->work = 0;
    v->meters = (struct view_meters){0};
    v->eviction = (struct view_eviction){0};
    v->changes.notes = v->changes.may_refuse = false;
    v->changes.op = NULL;
    v->changes.txn[0] = v->changes.txn[1] = 0;
    v->changes.txn_ms = 0;
    v->feed = (struct view_feed){0};
    v->index_state_cache = NULL;
    v->index_cache = NULL;
    v->features = NULL;
    v->lost_groups = NULL;
    v->follow = (struct view_follow){0};
    v->counts.hits = v->counts.keys_absent = v->counts.expired = 0;
    v->work_max = UINT64_MAX;
    v->reply = NULL;
    v->reply_shortfall = 0;
    v->memory = 0;
    v->memory_max = SIZE_MAX;
    v->reservation = (struct view_reservation){0};
    v->leader.watch = NULL;
    v->leader.locks = NULL;
    v->scripts = NULL;
    v->staged.value = NULL;
    v->staged.write_set = NULL;
    v->ends_transaction = v->watches_unchanged = v->begins_watch = false;
    v->touch = NULL;
    v->containment = NULL;
    v->audience = NULL;
    v->events = 0;
    v->scripted = v->at_coordinator = v->interactive = v->locking = v->reports_reads = false;
    v->at_follower = false;
    v->user = NULL;
    buf_clear(&v->event_facts);
    buf_clear(&v->messages);
    v->miss.guesses = 0;
    v->miss.pause = NULL;
    lookahead_enable(v, false);
    v->leader.freeze = NULL;
    v->leader.commit_ms = 0;
    v->cluster_version = UINT8_MAX;
    v->leader.config = (struct bytes){0};
}

/* ---- limits and refusals ---- */

void view_refuse(struct view *v, enum view_refusal why)
{
    if (!v->refused) v->refused = (uint8_t)why;
    v->missed = true;
}

void view_refuse_delayed(struct view *v, uint8_t db)
{
    if (!v->refused) v->delayed_dbs = 1ull << db;
    view_refuse(v, VIEW_DELAYED);
}

void view_refuse_locked(struct view *v, struct bytes key, bool writes)
{
    if (!v->refused) {
        buf_clear(&v->miss.locked);
        locks_put_item(&v->miss.locked, writes ? LOCK_EXCLUSIVE : LOCK_SHARED, v->db, key);
    }
    view_refuse(v, VIEW_LOCKED);
}

static bool is_outside_group(const struct view *v, struct bytes key)
{
    uint16_t slot = key.size >= 2 ? be16_get(key.data) : UINT16_MAX;
    return slot < v->slot_lo || slot >= v->slot_hi;
}

static bool may_write(struct view *v, struct bytes key, size_t value_size)
{
    ASSERT(!v->structural);
    v->dbs_written |= 1ull << v->db;
    if (is_outside_group(v, key))
        view_refuse(v, VIEW_CROSS_GROUP);
    else if (v->effects.size - v->overwritten + key.size + value_size > v->effects_max ||
             v->effects.size / EFFECTS_SPARE > v->effects_max)
        view_refuse(v, VIEW_EFFECTS_TOO_LARGE);
    else if (!v->missed)
        (void)view_work(v, WRITE_NS * value_size);
    return !v->refused;
}

static bool may_read(struct view *v, struct bytes key)
{
    if (is_outside_group(v, key)) view_refuse(v, VIEW_CROSS_GROUP);
    return !v->refused;
}

/* Checks the range [lo, hi). `hi` may be the end of the group's slots. */
static bool may_read_range(struct view *v, struct bytes lo, struct bytes hi)
{
    uint16_t end = hi.size >= 2 ? be16_get(hi.data) : UINT16_MAX;
    if (is_outside_group(v, lo) || end > v->slot_hi || (end == v->slot_hi && hi.size > 2))
        view_refuse(v, VIEW_CROSS_GROUP);
    return !v->refused;
}

bool view_work(struct view *v, uint64_t ns)
{
    v->work = ns < UINT64_MAX - v->work ? v->work + ns : UINT64_MAX;
    if (v->work > v->work_max || (v->reservation.cancelled && *v->reservation.cancelled))
        view_refuse(v, VIEW_LONG_RUNNING);
    if (v->miss.pause && v->work > v->miss.pause->yield_at) v->miss.pause->yield(v);
    return !v->missed;
}

bool view_glob(struct view *v, struct bytes pattern, struct bytes text, bool nocase)
{
    bool matches = glob_metered(&v->meters.glob, pattern, text, nocase);
    if (v->meters.glob.exhausted) view_refuse(v, VIEW_PATTERN_TOO_COSTLY);
    return matches;
}

bool view_reply_reserve(struct view *v, const struct buf *out, size_t size)
{
    if (out == v->reply && out->size + size > v->reply_max && !v->missed) {
        view_refuse(v, VIEW_REPLY_TOO_LARGE);
        v->reply_shortfall = size;
    }
    return !v->missed;
}

/* Renews the reservation after each RESERVE_EVERY bytes. `pending` bytes are about to be added to
 * the reply. */
static void note_growth(struct view *v, size_t size, size_t pending)
{
    struct view_reservation *r = &v->reservation;
    r->growth += size;
    if (r->growth < RESERVE_EVERY || !r->reserve || v->missed) return;
    r->growth = 0;
    size_t bytes = v->memory + v->effects.size + (v->reply ? v->reply->size : 0) + pending;
    if (!r->reserve(r->ctx, bytes)) view_refuse(v, VIEW_MEMORY);
}

bool view_allocates(struct view *v, size_t size)
{
    v->memory += size;
    /* After a cache miss, a command may compute meaningless sizes, and it runs again anyway. After
     * a denied key, it continues to announce more keys, and that must be bounded too. */
    if (v->memory > v->memory_max && (!v->missed || v->miss.touch_denied)) {
        view_refuse(v, VIEW_MEMORY);
        v->miss.touch_denied = false;
    }
    note_growth(v, size, 0);
    return !v->missed;
}

bool view_reply_grows(struct view *v, const struct buf *out, size_t size)
{
    if (out != v->reply) return view_allocates(v, size);
    size_t end = out->size + size;
    if (end <= VIEW_REPLY_SLACK) return true;
    if (end <= v->reply_max) {
        note_growth(v, size, size);
        return v->refused != VIEW_MEMORY;
    }
    if (!v->missed) view_refuse(v, VIEW_REPLY_TOO_LARGE);
    v->reply_shortfall += size;
    return false;
}

/* Charges for reading a value of `size` bytes and checks the size of the reply. Called for each
 * read, because reads take time and make replies grow. Returns true if the view has refused. */
static bool charge_read(struct view *v, size_t size)
{
    (void)view_work(v, ROW_NS + size / BYTES_PER_NS);
    note_growth(v, size, 0);
    if (v->reply && v->reply->size > v->reply_max) view_refuse(v, VIEW_REPLY_TOO_LARGE);
    return v->refused;
}

static struct bytes write_key(const struct view *v, const struct view_write *w)
{
    return bytes_of(v->effects.data + w->key_at, w->key_size);
}

static struct bytes write_value(const struct view *v, const struct view_write *w)
{
    return bytes_of(v->effects.data + w->value_at, w->value_size);
}

bool view_touch(struct view *v, struct bytes key, bool writes)
{
    if (v->missed && !v->miss.touch_denied) return false;
    struct assert_scope *scope = assert_suspend();
    bool allowed = !v->touch || v->touch(v->touch_ctx, v, key, writes);
    assert_resume(scope);
    if (allowed) return !v->missed;
    v->missed = true;
    v->miss.touch_denied = !v->refused;
    return false;
}

bool view_touch_in(struct view *v, uint8_t db, struct bytes key, bool writes)
{
    uint8_t own = v->db;
    v->db = db;
    bool allowed = view_touch(v, key, writes);
    v->db = own;
    return allowed;
}

bool view_require_coordinator(struct view *v)
{
    if (!v->at_coordinator) view_refuse(v, VIEW_CROSS_GROUP);
    return v->at_coordinator;
}

/* ---- the index of the view's writes ---- */

static uint32_t *index_slot(const struct view *v, struct bytes key)
{
    uint32_t i = (uint32_t)hash64_keyed(key, 0) & v->writes.index_mask;
    while (v->writes.index[i] &&
           !bytes_equal(write_key(v, &v->writes.item[v->writes.index[i] - 1]), key))
        i = (i + 1) & v->writes.index_mask;
    return &v->writes.index[i];
}

/* Rebuilds the index of all writes, in a hash table that is at most half full. */
static void index_make(struct view *v)
{
    uint32_t capacity = v->writes.index ? v->writes.index_mask + 1 : 64;
    while (capacity < 4 * v->writes.count) capacity *= 2;
    mem_free(v->writes.index);
    v->writes.index = mem_zalloc(capacity * sizeof *v->writes.index);
    v->writes.index_mask = capacity - 1;
    for (uint32_t i = 0; i < v->writes.count; i++)
        *index_slot(v, write_key(v, &v->writes.item[i])) = i + 1;
}

static struct view_write *write_find(const struct view *v, struct bytes key)
{
    if (v->writes.count > INDEX_FROM) {
        uint32_t i = *index_slot(v, key);
        return i ? &v->writes.item[i - 1] : NULL;
    }
    for (uint32_t i = 0; i < v->writes.count; i++)
        if (bytes_equal(write_key(v, &v->writes.item[i]), key)) return &v->writes.item[i];
    return NULL;
}

/* An element of view_writes.undo. */
struct replaced_write {
    uint32_t index; /* In view_writes.item. */
    uint32_t by_at; /* An offset within the effect that replaced it. */
    struct view_write old;
};

static void write_save(struct view *v, const struct view_write *old, uint32_t by_at)
{
    struct replaced_write undo = {(uint32_t)(old - v->writes.item), by_at, *old};
    buf_append(&v->writes.undo, &undo, sizeof undo);
}

static void write_add(struct view *v, const struct view_write *w)
{
    struct view_write *old = write_find(v, write_key(v, w));
    if (old) {
        write_save(v, old, w->key_at);
        if (!v->cleared_dbs) v->overwritten += old->key_size + old->value_size;
        *old = *w;
        return;
    }
    ARRAY_RESERVE(v->writes.item, v->writes.capacity, v->writes.count + 1);
    v->writes.item[v->writes.count++] = *w;
    if (v->writes.count <= INDEX_FROM) return;
    if (v->writes.count == INDEX_FROM + 1 || v->writes.count * 2 > v->writes.index_mask) {
        index_make(v);
    } else {
        *index_slot(v, write_key(v, w)) = v->writes.count;
    }
}

/* ---- writing ---- */

/* Reserves space for one more effect. Adjusts `key` and `value` if they point into the effects
 * buffer, which may move. */
static void effects_reserve(struct view *v, struct bytes *key, struct bytes *value)
{
    const uint8_t *was = v->effects.data;
    size_t had = v->effects.size;
    buf_reserve(&v->effects, key->size + value->size + 32);
    if (!was) return;
    if (key->data >= was && key->data < was + had) key->data = v->effects.data + (key->data - was);
    if (value->data >= was && value->data < was + had)
        value->data = v->effects.data + (value->data - was);
}

void view_reserve_effects(struct view *v, size_t bytes)
{
    if (bytes > v->work_max / WRITE_NS && !v->missed) view_refuse(v, VIEW_LONG_RUNNING);
    if (bytes <= v->effects_max && !v->refused) (void)buf_reserve(&v->effects, bytes);
}

void view_lift_effects_max(struct view *v)
{
    if (v->effects_max < SHARD_EFFECTS_MAX) v->effects_max = SHARD_EFFECTS_MAX;
}

void view_put(struct view *v, struct bytes key, struct bytes value)
{
    if (!may_write(v, key, value.size)) return;
    effects_reserve(v, &key, &value);
    effects_put(&v->effects, key, value);
    ASSERT(v->effects.size <= UINT32_MAX);

    struct view_write w = {.key_size = (uint32_t)key.size, .value_size = (uint32_t)value.size};
    w.value_at = (uint32_t)(v->effects.size - value.size);
    w.key_at = w.value_at - varint_size(value.size) - w.key_size;
    write_add(v, &w);
}

void view_del(struct view *v, struct bytes key)
{
    struct bytes none = {0};
    if (!may_write(v, key, 0)) return;
    effects_reserve(v, &key, &none);
    effects_del(&v->effects, key);
    ASSERT(v->effects.size <= UINT32_MAX);

    struct view_write w = {.key_size = (uint32_t)key.size, .deleted = true};
    w.key_at = (uint32_t)(v->effects.size - key.size);
    write_add(v, &w);
}

void view_note(struct view *v, struct bytes row, struct bytes value)
{
    if (row.size && !may_write(v, row, value.size)) return;
    effects_reserve(v, &row, &value);
    effects_note(&v->effects, row, value);
}

void view_trash(struct view *v, struct bytes prefix)
{
    if (may_write(v, prefix, 0)) effects_trash(&v->effects, prefix);
    v->writes.may_be_trashed |= v->writes.count > 2; /* more than a meta row and an expiry row */
}

void view_clear(struct view *v, uint16_t slot_lo, uint16_t slot_hi, uint64_t dbs)
{
    ASSERT(!v->structural);
    if (slot_lo < v->slot_lo || slot_hi > v->slot_hi) view_refuse(v, VIEW_CROSS_GROUP);
    if (v->effects.size > v->effects_max) view_refuse(v, VIEW_EFFECTS_TOO_LARGE);
    if (v->missed || !view_work(v, ROW_NS + (uint64_t)CLEAR_WRITE_NS * v->writes.count)) return;
    for (uint32_t i = 0; i < v->writes.count; i++) {
        struct view_write *w = &v->writes.item[i];
        if (w->deleted || !(keys_database_bit(write_key(v, w)) & dbs)) continue;
        uint16_t slot = be16_get(write_key(v, w).data);
        if (slot < slot_lo || slot >= slot_hi) continue;
        write_save(v, w, (uint32_t)v->effects.size);
        w->deleted = true;
    }
    effects_clear(&v->effects, slot_lo, slot_hi, dbs);
    v->cleared_dbs |= dbs;
    v->overwritten = 0;
}

void view_split(struct view *v, uint32_t group, uint16_t at)
{
    if (v->missed) return;
    ASSERT(v->effects.size == 0);
    if (at <= v->slot_lo || at >= v->slot_hi) {
        view_refuse(v, VIEW_CROSS_GROUP);
        return;
    }
    effects_split(&v->effects, group, at, v->leader.config);
    v->structural = true;
}

void view_seal(struct view *v, bool on)
{
    if (v->missed) return;
    ASSERT(v->effects.size == 0);
    effects_seal(&v->effects, on);
    v->structural = true;
}

void view_merge(struct view *v, uint32_t group, uint64_t sealed)
{
    if (v->missed) return;
    ASSERT(v->effects.size == 0);
    effects_merge(&v->effects, group, sealed);
    v->structural = true;
}

void view_db_snapshot(struct view *v, uint64_t snapshot_id, uint64_t ttl_ms, uint16_t extra_ms)
{
    if (v->missed) return;
    ASSERT(!v->structural);
    effects_db_snapshot(&v->effects, snapshot_id, ttl_ms, extra_ms);
}

void view_raise_follow_epoch(struct view *v, uint32_t epoch)
{
    if (v->missed) return;
    ASSERT(!v->structural);
    effects_follow(&v->effects, epoch);
}

void view_set_mode(struct view *v, const struct group_mode *mode)
{
    if (v->missed) return;
    ASSERT(!v->structural);
    effects_mode(&v->effects, *mode);
}

void view_count(struct view *v, struct key_count change)
{
    ASSERT(!v->structural);
    v->dbs_written |= 1ull << change.db;
    effects_count_change(&v->effects, change);
}

uint64_t view_new_objid(struct view *v)
{
    return v->objids.next++;
}

bool view_has_written(const struct view *v, struct bytes key)
{
    return write_find(v, key);
}

void view_copy_writes(struct view *v, struct bytes from, struct bytes to)
{
    ASSERT(from.size == to.size);
    for (uint32_t i = 0, count = v->writes.count; i < count; i++) {
        struct view_write w = v->writes.item[i];
        if (w.key_size < from.size || memcmp(write_key(v, &w).data, from.data, from.size) != 0)
            continue;
        struct buf key = buf_copy(write_key(v, &w));
        memcpy(key.data, to.data, to.size);
        w.deleted ? view_del(v, buf_bytes(&key)) : view_put(v, buf_bytes(&key), write_value(v, &w));
        buf_deinit(&key);
    }
}

/* ---- undoing ---- */

static void write_reindex(struct view *v, const struct effect *e)
{
    struct view_write w = {.key_at = (uint32_t)(e->key.data - v->effects.data),
                           .key_size = (uint32_t)e->key.size,
                           .deleted = e->op == EFFECT_DEL};
    if (e->op == EFFECT_PUT && e->value.size) {
        w.value_at = (uint32_t)(e->value.data - v->effects.data);
        w.value_size = (uint32_t)e->value.size;
    }
    if (e->op == EFFECT_PUT || e->op == EFFECT_DEL) write_add(v, &w);
}

/* Removes the writes at or after offset `from` of the effects from the index. The newest keys are
 * removed first, so no probe sequence of a remaining key passes through a freed bucket. */
static void writes_undo(struct view *v, size_t from)
{
    struct view_writes *w = &v->writes;
    for (struct replaced_write undo; w->undo.size; w->undo.size -= sizeof undo) {
        memcpy(&undo, w->undo.data + w->undo.size - sizeof undo, sizeof undo);
        if (undo.by_at < from) break;
        w->item[undo.index] = undo.old;
    }
    for (; w->count && w->item[w->count - 1].key_at >= from; w->count--)
        if (w->count > INDEX_FROM) *index_slot(v, write_key(v, &w->item[w->count - 1])) = 0;
    if (w->order_count > w->count) w->order_count = 0;
}

void view_rewind(struct view *v, struct view_mark to)
{
    ASSERT(to.effects <= v->effects.size && !v->structural);
    v->missed = v->miss.touch_denied = false;
    v->refused = VIEW_ALLOWED;
    v->messages.size = to.messages;
    v->counts.expired = to.expired;
    v->overwritten = to.overwritten;
    v->added = to.added;
    v->cleared_dbs = to.cleared_dbs;
    writes_undo(v, to.effects);
    v->effects.size = to.effects;
}

void view_restart(struct view *v, const struct view_restart *from)
{
    view_rewind(v, from->mark);
    v->counts = from->counts;
    v->uses.size = from->uses;
    v->random = from->random;
    v->objids.next = from->objid;
    v->db = from->db;
}

bool view_wait(struct view *v, const struct view_restart *from)
{
    if (!v->miss.pause || v->refused || v->miss.ahead.active) return false;
    if (v->work < v->miss.ahead.defer_until && !v->miss.touch_denied) return false;
    view_restart(v, from);
    v->miss.pause->wait(v);
    return !v->missed;
}

/* ---- net effects ---- */

struct compaction {
    const struct view *view;
    struct buf *out;
    struct map trashed; /* Maps the hash of an object's prefix to that prefix in the effects. */
    struct key_count count[COUNTS_MAX];
    uint32_t counts;
};

static uint64_t object_hash(struct bytes row)
{
    return hash64(bytes_of(row.data, KEYS_SUB_HEAD), 0);
}

static bool is_superseded(const struct compaction *c, const struct effect *e)
{
    if (e->op != EFFECT_PUT && e->op != EFFECT_DEL) return false;
    if (c->trashed.count && e->key.size >= KEYS_SUB_HEAD) {
        const uint8_t *prefix = map_get(&c->trashed, object_hash(e->key));
        if (prefix && prefix > e->key.data && !memcmp(prefix, e->key.data, KEYS_SUB_HEAD))
            return true;
    }
    return e->key.data != c->view->effects.data + write_find(c->view, e->key)->key_at;
}

static void counts_flush(struct compaction *c)
{
    for (uint32_t i = 0; i < c->counts; i++) effects_count_change(c->out, c->count[i]);
    c->counts = 0;
}

static void counts_add(struct compaction *c, struct key_count change)
{
    for (struct key_count *k = c->count; k < c->count + c->counts; k++) {
        if (k->slot != change.slot || k->db != change.db) continue;
        k->keys += change.keys;
        k->bytes += change.bytes;
        return;
    }
    if (c->counts == COUNTS_MAX) counts_flush(c);
    c->count[c->counts++] = change;
}

/* Appends the net effects after the offset `from` to c->out. */
static void put_net_effects(struct compaction *c, size_t from)
{
    struct reader r = reader_of(keys_suffix(buf_bytes(&c->view->effects), from));
    struct effect e;
    for (const uint8_t *at = r.at; effects_next(&r, &e) == 1; at = r.at) {
        if (e.op == EFFECT_COUNT)
            counts_add(c, effect_count_change(&e));
        else if (!is_superseded(c, &e))
            buf_append(c->out, at, (size_t)(r.at - at));
    }
    counts_flush(c);
}

static void writes_reindex(struct view *v, size_t from)
{
    struct reader r = reader_of(keys_suffix(buf_bytes(&v->effects), from));
    for (struct effect e; effects_next(&r, &e) == 1;) write_reindex(v, &e);
}

struct bytes view_net_effects(const struct view *v, struct buf *scratch)
{
    struct compaction c = {v, scratch};
    struct reader r = reader_of(buf_bytes(&v->effects));
    bool may_be_trashed = v->writes.may_be_trashed && !v->cleared_dbs;
    for (struct effect e; may_be_trashed && effects_next(&r, &e) == 1;)
        if (e.op == EFFECT_TRASH && e.key.size == KEYS_SUB_HEAD && e.key.data[2] == KEYS_SUB)
            map_put(&c.trashed, object_hash(e.key), (void *)(uintptr_t)e.key.data);
    if (!v->overwritten && !c.trashed.count) return buf_bytes(&v->effects);
    put_net_effects(&c, 0);
    map_deinit(&c.trashed);
    return buf_bytes(scratch);
}

void view_compact(struct view *v)
{
    struct buf net = {0};
    ASSERT(!v->missed);
    if (view_net_effects(v, &net).data == v->effects.data) return;
    buf_deinit(&v->effects);
    v->effects = net;
    v->overwritten = 0;
    writes_clear(v);
    writes_reindex(v, 0);
}

/* The rows of trashed objects stay, so that writes.count never falls
 * (redis/internal/staged_copy.c). */
void view_prune(struct view *v, struct view_mark from, size_t *kept_bytes)
{
    size_t size = v->effects.size - from.effects;
    if (v->missed || v->cleared_dbs || size < 2 * *kept_bytes ||
        v->overwritten < from.overwritten + u64_max(PRUNE_BYTES_MIN, size / 2))
        return;
    SCOPED_BUF net = {0};
    put_net_effects(&(struct compaction){v, &net}, from.effects);
    writes_undo(v, from.effects);
    v->overwritten = from.overwritten;
    v->effects.size = from.effects;
    buf_append_bytes(&v->effects, buf_bytes(&net));
    writes_reindex(v, from.effects);
    *kept_bytes = net.size;
}

/* ---- reading ---- */

static enum view_result view_miss(struct view *v, struct bytes lo, struct bytes hi, bool reverse)
{
    if (v->missed) return VIEW_MISS;
    v->missed = true;
    lookahead_note_miss(v, lo, hi);
    if (v->miss.ahead.active) return VIEW_MISS;
    v->miss.reverse = reverse;
    buf_clear(&v->miss.lo);
    buf_clear(&v->miss.hi);
    buf_append_bytes(&v->miss.lo, lo);
    buf_append_bytes(&v->miss.hi, hi);
    return VIEW_MISS;
}

void view_adopt_miss(struct view *v, const struct view *other)
{
    const struct view_miss *m = &other->miss;
    if (other->refused) return view_refuse(v, other->refused);
    if (other->missed) (void)view_miss(v, buf_bytes(&m->lo), buf_bytes(&m->hi), m->reverse);
}

void view_miss_all(struct view *v, struct bytes lo, struct bytes hi)
{
    struct bytes missed = buf_bytes(&v->miss.lo);
    if (!v->missed || v->refused || v->miss.ahead.active) return;
    if (bytes_compare(missed, lo) < 0 || bytes_compare(missed, hi) >= 0) return;
    v->missed = false;
    (void)view_miss(v, lo, hi, false);
}

static bool is_cleared(const struct view *v, struct bytes key)
{
    return v->cleared_dbs && keys_database_bit(key) & v->cleared_dbs;
}

static enum view_result read_source(struct view *v, struct bytes key, struct bytes *value)
{
    struct assert_scope *scope = assert_suspend();
    enum view_result r = v->source.get(v->source.ctx, key, value);
    assert_resume(scope);
    return r;
}

enum view_result view_peek_source(struct view *v, struct bytes key, struct bytes *value)
{
    return is_outside_group(v, key) ? VIEW_MISS : read_source(v, key, value);
}

enum view_result view_get(struct view *v, struct bytes key, struct bytes *value)
{
    const struct view_write *w = write_find(v, key);
    *value = (struct bytes){0};
    if (v->missed || charge_read(v, 0) || !may_read(v, key)) return VIEW_MISS;
    if (w) {
        if (w->deleted) return VIEW_ABSENT;
        *value = write_value(v, w);
        return VIEW_FOUND;
    }
    if (is_cleared(v, key)) return VIEW_ABSENT;
    enum view_result r = read_source(v, key, value);
    if (r == VIEW_MISS) return view_miss(v, key, (struct bytes){0}, false);
    /* Without this charge, a scan over large elements would stay on the event loop and hold them
     * all in memory. */
    if (r == VIEW_FOUND && value->size > ROW_BYTES && !view_work(v, value->size / BYTES_PER_NS)) {
        *value = (struct bytes){0};
        return VIEW_MISS;
    }
    return r;
}

static int order_compare(const void *a, const void *b, void *ctx)
{
    const struct view *v = ctx;
    return bytes_compare(write_key(v, &v->writes.item[*(const uint32_t *)a]),
                         write_key(v, &v->writes.item[*(const uint32_t *)b]));
}

/* Sorts only the new writes and merges them in, because a script may alternate between writes and
 * range reads. */
static void order_make(struct view *v)
{
    struct view_writes *w = &v->writes;
    uint32_t old = w->order_count, added = w->count - old;
    if (!added) return;
    w->order = mem_realloc(w->order, ((size_t)w->count + added) * sizeof *w->order);
    uint32_t *fresh = w->order + w->count;
    for (uint32_t i = 0; i < added; i++) fresh[i] = old + i;
    qsort_r(fresh, added, sizeof *fresh, order_compare, v);
    for (; added; added--) {
        uint32_t at = 0;
        for (uint32_t end = old; at < end;) {
            uint32_t middle = at + (end - at) / 2;
            if (order_compare(&w->order[middle], &fresh[added - 1], v) < 0)
                at = middle + 1;
            else
                end = middle;
        }
        memmove(w->order + at + added, w->order + at, (old - at) * sizeof *w->order);
        w->order[at + added - 1] = fresh[added - 1];
        old = at;
    }
    w->order_count = w->count;
}

/* Merges the view's own writes into the rows that the source yields. `at` moves through order[] in
 * the direction of the scan. */
struct merge {
    struct view *v;
    struct bytes lo, hi;
    bool reverse, stopped;
    int64_t at;
    view_each *each;
    void *ctx;
};

static const struct view_write *merge_peek(const struct merge *m)
{
    if (m->at < 0 || m->at >= (int64_t)m->v->writes.order_count) return NULL;
    const struct view_write *w = &m->v->writes.item[m->v->writes.order[m->at]];
    struct bytes key = write_key(m->v, w);
    bool inside = bytes_compare(key, m->lo) >= 0 && bytes_compare(key, m->hi) < 0;
    return inside ? w : NULL;
}

static bool merge_own(struct merge *m, const struct view_write *w)
{
    m->at += m->reverse ? -1 : 1;
    if (w->deleted) return true;
    m->stopped = charge_read(m->v, w->value_size) ||
                 !m->each(m->ctx, write_key(m->v, w), write_value(m->v, w));
    return !m->stopped;
}

static bool merge_source(void *ctx, struct bytes key, struct bytes value)
{
    struct merge *m = ctx;
    const struct view_write *w;
    while ((w = merge_peek(m))) {
        int c = bytes_compare(write_key(m->v, w), key);
        if (c == 0) return merge_own(m, w);
        if (m->reverse ? c < 0 : c > 0) break;
        if (!merge_own(m, w)) return false;
    }
    m->stopped =
        charge_read(m->v, value.size) || (!is_cleared(m->v, key) && !m->each(m->ctx, key, value));
    return !m->stopped;
}

/* The source calls the command back for each row. A failed assertion must not unwind past the
 * source, which holds iterators. It therefore stops the scan, and unwinding continues
 * afterwards. */
struct contained_walk {
    struct assert_scope *scope;
    struct merge *merge;
    struct bytes key, value;
    bool more, failed;
};

static void contained_row_run(void *ctx)
{
    struct contained_walk *w = ctx;
    w->more = merge_source(w->merge, w->key, w->value);
}

static bool contained_row(void *ctx, struct bytes key, struct bytes value)
{
    struct contained_walk *w = ctx;
    w->key = key;
    w->value = value;
    w->failed = w->failed || !assert_try_callback(w->scope, contained_row_run, w);
    return !w->failed && w->more;
}

static enum view_result source_walk(struct merge *m)
{
    const struct view_source *s = &m->v->source;
    struct contained_walk w = {assert_suspend(), m};
    if (!w.scope) return s->range(s->ctx, m->lo, m->hi, m->reverse, merge_source, m);
    enum view_result result = s->range(s->ctx, m->lo, m->hi, m->reverse, contained_row, &w);
    if (w.failed) assert_unwind(w.scope);
    assert_resume(w.scope);
    return result;
}

static int64_t order_first(const struct view *v, struct bytes lo, struct bytes hi, bool reverse)
{
    struct bytes bound = reverse ? hi : lo;
    uint32_t a = 0, b = v->writes.order_count; /* Find the first index with key >= bound. */
    while (a < b) {
        uint32_t mid = a + (b - a) / 2;
        if (bytes_compare(write_key(v, &v->writes.item[v->writes.order[mid]]), bound) < 0)
            a = mid + 1;
        else
            b = mid;
    }
    return reverse ? (int64_t)a - 1 : (int64_t)a;
}

static enum view_result walk(struct merge m, bool with_source)
{
    struct view *v = m.v;
    if (v->missed || !may_read_range(v, m.lo, m.hi)) return VIEW_MISS;
    if (v->writes.count) order_make(v);
    m.at = order_first(v, m.lo, m.hi, m.reverse);
    if (with_source && source_walk(&m) == VIEW_MISS) return view_miss(v, m.lo, m.hi, m.reverse);
    const struct view_write *w;
    while (!m.stopped && (w = merge_peek(&m))) (void)merge_own(&m, w);
    if (v->refused) return VIEW_MISS;
    return m.stopped ? VIEW_FOUND : VIEW_ABSENT;
}

enum view_result view_range(struct view *v, struct bytes lo, struct bytes hi, bool reverse,
                            view_each *each, void *ctx)
{
    return walk((struct merge){v, lo, hi, reverse, .each = each, .ctx = ctx}, true);
}

enum view_result view_range_written(struct view *v, struct bytes lo, struct bytes hi,
                                    view_each *each, void *ctx)
{
    return walk((struct merge){v, lo, hi, .each = each, .ctx = ctx}, false);
}
