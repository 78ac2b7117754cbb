/* The two-phase commit commands that a participating group's leader evaluates; see participant.h.
 * G1 to G8 are the rules in docs/internals/two-phase-commit.md. */
#include "redis/internal/participant.h"
#include "redis/internal/staged_copy.h"
#include "base/array.h"
#include "base/assert.h"
#include "redis/command/database.h"
#include "redis/command/follow.h"
#include "redis/command/multi.h"
#include "redis/encoding/collection.h"
#include "redis/encoding/string_value.h"
#include "redis/command/idempotency.h"
#include "redis/command/tables.h"
#include "ring/slot.h"
#include "shard/effects.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"
#include "shard/remote_rows.h"

#define ERR_BAD                                                                                    \
    "ERR malformed internal two-phase commit request from another node; this is a bug in synod"
#define REPLY_BYTES_MAX (8u << 20) /* stop adding rows at this size; the last one may exceed it */
#define RECORD_SPARE    4096 /* bytes that a decision writes in addition to the prepared writes */
/* A batch gets the rows of values up to this size, until the reply has the second size. */
#define SMALL_VALUE_BYTES      (8u << 10)
#define LEAVES_REPLY_BYTES_MAX (256u << 10)

/* ---- encoding ---- */

void txn_put_id(struct buf *out, struct txn_id id)
{
    buf_u64(out, id.coordinator);
    buf_u64(out, id.seq);
}

bool txn_get_id(struct bytes in, struct txn_id *id)
{
    struct reader r = reader_of(in);
    id->coordinator = reader_u64(&r);
    id->seq = reader_u64(&r);
    return !r.bad && reader_remaining(&r) == 0;
}

bool txn_row_id(struct bytes key, struct txn_id *id)
{
    if (key.size != KEYS_TXN_HEAD + 16 || key.data[2] != KEYS_TXN) return false;
    id->coordinator = be64_get(key.data + KEYS_TXN_HEAD);
    id->seq = be64_get(key.data + KEYS_TXN_HEAD + 8);
    return true;
}

/* Returns 0 if the time is absent, or too large for a struct txn_answer. */
static int64_t time_get(struct reader *r)
{
    uint64_t ms = reader_u64(r);
    return ms < INT64_MAX / 4 ? (int64_t)ms : 0;
}

void txn_record_put(struct buf *out, const struct txn_record *r)
{
    buf_u8(out, r->state);
    buf_u64(out, r->start);
    buf_u32(out, r->primary);
    buf_varint(out, r->count);
    buf_append_bytes(out, r->groups);
    if (r->state == TXN_PREPARED) {
        buf_blob(out, r->items);
        buf_blob(out, r->effects);
    }
    if (r->time_ms) buf_u64(out, (uint64_t)r->time_ms);
}

bool txn_record_get(struct bytes in, struct txn_record *r)
{
    struct reader at = reader_of(in);
    *r = (struct txn_record){.state = reader_u8(&at)};
    r->start = reader_u64(&at);
    r->primary = reader_u32(&at);
    uint64_t count = reader_varint(&at);
    if (at.bad || count == 0 || count > SLOT_COUNT) return false;
    r->count = (uint32_t)count;
    r->groups = reader_take(&at, r->count * 4);
    if (r->state == TXN_PREPARED) {
        r->items = reader_blob(&at);
        r->effects = reader_blob(&at);
    } else if (r->state != TXN_DECIDED) {
        return false;
    }
    if (reader_remaining(&at)) r->time_ms = time_get(&at);
    return !at.bad && reader_remaining(&at) == 0 && locks_items_valid(r->items);
}

/* ---- arguments ---- */

static struct txn_id id_of(const struct cmd_args *a)
{
    struct txn_id id = {0};
    (void)txn_get_id(a->v[2], &id);
    return id;
}

static uint64_t number_of(struct bytes in)
{
    struct reader r = reader_of(in);
    return reader_u64(&r);
}

static struct lock_owner *owner_of(struct view *v, const struct cmd_args *a)
{
    struct txn_id id;
    return v->leader.locks && txn_get_id(a->v[2], &id) ? locks_find(v->leader.locks, id) : NULL;
}

/* G1: returns the transaction's lock owner if it is not yet prepared and has this token. No two
 * leader terms issue the same token. */
static struct lock_owner *open_owner(const struct lock_table *l, struct txn_id id, uint64_t token)
{
    struct lock_owner *o = l ? locks_find(l, id) : NULL;
    return o && o->state == LOCK_OPEN && o->token == token ? o : NULL;
}

static struct lock_owner *open_owner_of(struct view *v, const struct cmd_args *a)
{
    return open_owner(v->leader.locks, id_of(a), number_of(a->v[3]));
}

int64_t txn_log_time_ms(const struct command *c, const struct cmd_args *a)
{
    bool carries = c->fn == txn_release || c->fn == txn_prepare || c->fn == txn_apply;
    struct reader r = reader_of(a->v[a->count - 1]);
    return carries && a->count > (uint32_t)-c->arity ? time_get(&r) : 0;
}

struct bytes txn_uses(const struct command *c, const struct cmd_args *a)
{
    bool has_token =
        c->fn == txn_validate || c->fn == txn_release || c->fn == txn_prepare || c->fn == txn_apply;
    if (!has_token && c->fn != txn_finish) return (struct bytes){0};
    size_t at = has_token ? 8 : 16;
    return a->v[3].size > at ? keys_suffix(a->v[3], at) : (struct bytes){0};
}

static void row_key(const struct view *v, struct txn_id id, struct buf *out)
{
    keys_txn(out, v->slot_lo, id.coordinator, id.seq);
}

static void row_put(struct view *v, struct txn_id id, const struct txn_record *r)
{
    struct buf key = {0}, record = {0};
    row_key(v, id, &key);
    txn_record_put(&record, r);
    view_put(v, buf_bytes(&key), buf_bytes(&record));
    buf_deinit(&key);
    buf_deinit(&record);
}

static void row_del(struct view *v, struct txn_id id)
{
    SCOPED_BUF key = {0};
    row_key(v, id, &key);
    view_del(v, buf_bytes(&key));
}

/* G6: reads the transaction's row, so that the reply is delayed until the last write to that row is
 * chosen. Returns the record's time, which the copy in the lock table may lack. */
static int64_t depend_on_row(struct view *v, struct txn_id id)
{
    SCOPED_BUF key = {0};
    struct bytes record;
    struct txn_record r;
    row_key(v, id, &key);
    bool found = view_get(v, buf_bytes(&key), &record) == VIEW_FOUND && txn_record_get(record, &r);
    return found ? r.time_ms : 0;
}

int64_t txn_time_of_value(struct view *v, struct bytes row, int64_t now_ms)
{
    const struct lock_owner *o =
        locks_prepared_owner(v->leader.locks, keys_meta_db(row), keys_suffix(row, KEYS_META_HEAD));
    int64_t prepared_ms = o ? depend_on_row(v, o->id) : 0;
    return prepared_ms ? prepared_ms : now_ms;
}

static void reply_answer(struct reply *out, int value, int64_t time_ms)
{
    reply_i64(out, value > 0 ? value + 4 * time_ms : value);
}

/* ---- evaluation at the leader ---- */

struct reading {
    struct view *v;
    struct buf *out;
    bool failed, wants_leaves;
    struct buf meta; /* the storage key of the current item */
};

/* Lowers v->lifetime if the row is the meta row of a key. Returns false after a cache miss. */
static bool note_lifetime(struct view *v, struct bytes row)
{
    struct bytes value;
    struct object o;
    if (keys_is_meta(row) && view_get(v, row, &value) == VIEW_FOUND &&
        object_decode(row, value, &o))
        object_note_lifetime(v, &o);
    return !v->missed;
}

static void put_row(void *out, struct bytes key, struct bytes value)
{
    remote_rows_encode_one(key, value, out);
}

static void read_small_string(struct view *v, const struct object *o, struct buf *out)
{
    SCOPED_BUF key = {0};
    struct bytes chunk;
    string_value_first_row(o, &key);
    if (o->count <= SMALL_VALUE_BYTES && view_peek_source(v, buf_bytes(&key), &chunk) == VIEW_FOUND)
        put_row(out, buf_bytes(&key), chunk);
}

/* Saves a round trip for a string's chunk, and for each level of a collection's trees. The rows are
 * a guess, so none is read from disk. */
static void read_small_value(struct view *v, struct bytes meta, struct buf *out)
{
    struct bytes value;
    struct object o;
    struct collection c;
    if (out->size > LEAVES_REPLY_BYTES_MAX || view_get(v, meta, &value) != VIEW_FOUND ||
        !object_decode(meta, value, &o) || !o.objid || object_type_is_extension(o.type))
        return;
    if (!o.maps) return read_small_string(v, &o, out);
    if (!o.element_bytes || o.element_bytes + o.count > SMALL_VALUE_BYTES) return;
    collection_open(v, &o, &c);
    for (unsigned i = 0; i < COLLECTION_MAPS; i++)
        counted_map_each_cached_row(&c.map[i], put_row, out);
    collection_end(&c);
}

static void read_item(void *ctx, struct lock_item item)
{
    struct reading *r = ctx;
    struct bytes key = item.key;
    /* No lock of the request was taken if one of its keys is in another group. */
    uint16_t slot = item.mode >= LOCK_RECORD ? be16_get(key.data) : view_slot(r->v, key);
    if (slot < r->v->slot_lo || slot >= r->v->slot_hi) {
        view_refuse(r->v, VIEW_CROSS_GROUP);
        r->failed = true;
    }
    /* the coordinator requests the remaining rows later */
    if (r->failed || r->out->size > REPLY_BYTES_MAX) return;
    if (item.mode != LOCK_RECORD) {
        keys_meta(&r->meta, slot, item.db, key);
        key = buf_bytes(&r->meta);
    }
    r->failed =
        !remote_rows_encode(r->v, key, (struct bytes){0}, false, TXN_REPLY_ROWS_BYTES, r->out) ||
        !note_lifetime(r->v, key);
    if (r->wants_leaves && item.mode != LOCK_RECORD) read_small_value(r->v, key, r->out);
}

/* Reads the range or row that a LOCK names, and then its further rows. All that are missing are
 * loaded from disk together. Returns false after a cache miss. */
static bool read_rows(struct view *v, const struct lock_args *lock, struct buf *out)
{
    size_t bytes_max =
        TXN_REPLY_ROWS_BYTES < v->effects_max / 2 ? TXN_REPLY_ROWS_BYTES : v->effects_max / 2;
    struct reader more = reader_of(lock->more_rows);
    struct lookahead l = {0};
    if (remote_rows_encode(v, lock->lo, lock->hi, lock->reverse, bytes_max, out))
        (void)note_lifetime(v, lock->lo);
    for (uint32_t i = 0; i < LOOKAHEAD_ROWS_MAX && out->size < bytes_max; i++) {
        struct bytes row = reader_blob(&more), end = {0};
        if (!row.size) row = reader_blob(&more), end = reader_blob(&more);
        if (more.bad || lookahead_kind_of(row) == LOOKAHEAD_OTHER || !lookahead_continue(v, &l))
            break;
        if (remote_rows_encode(v, row, end, false, bytes_max - out->size, out))
            (void)note_lifetime(v, row);
    }
    lookahead_end(v, &l);
    return !v->missed;
}

/* The items of a LOCK, by what its reply says about them. */
struct lock_outcome {
    struct view *v;
    struct txn_id id;
    struct buf taken; /* the optional ones only */
    struct buf skipped, failed_watches;
};

static void check_watch(void *ctx, uint8_t db, struct bytes key, struct bytes watch)
{
    struct lock_outcome *s = ctx;
    (void)db, (void)key;
    if (!s->v->missed && !multi_watches_unchanged(s->v, watch))
        buf_append_bytes(&s->failed_watches, watch);
}

static void note_optional(void *ctx, struct lock_item item)
{
    struct lock_outcome *s = ctx;
    bool held = locks_has(s->v->leader.locks, s->id, item);
    locks_put_item(held ? &s->taken : &s->skipped, item.mode, item.db, item.key);
}

/* Appends everything that precedes the rows. Returns the optional items that were taken. */
static struct buf put_lock_head(struct view *v, const struct lock_owner *o,
                                const struct lock_args *lock, struct buf *out)
{
    struct lock_outcome s = {v, o->id};
    bool has_due = lock->page.traits & PAGE_BLOCKS_WRITERS &&
                   v->cluster_version >= TXN_LOCK_DUE_CLUSTER_VERSION;
    locks_items(lock->optional, note_optional, &s);
    multi_watched_each(lock->watches, check_watch, &s);
    buf_u64(out, o->token);
    buf_u64(out, (uint64_t)v->now_ms | (view_is_following(v) ? TXN_LOCK_FOLLOWING : 0) |
                     (v->follow.epoch & FOLLOW_STANDBY ? TXN_LOCK_STANDBY : 0) |
                     (has_due ? TXN_LOCK_DUE : 0) | (s.skipped.size ? TXN_LOCK_SKIPPED : 0) |
                     (s.failed_watches.size ? TXN_LOCK_WATCH_FAILED : 0));
    buf_u64(out, v->leader.locks->newest);
    if (has_due) buf_u64(out, v->lifetime.due_ms);
    if (s.skipped.size) buf_blob(out, buf_bytes(&s.skipped));
    if (s.failed_watches.size) buf_blob(out, buf_bytes(&s.failed_watches));
    buf_deinit(&s.skipped);
    buf_deinit(&s.failed_watches);
    return s.taken;
}

static void refuse_key_lock(void *view, struct lock_item item)
{
    if (item.mode != LOCK_RECORD) view_refuse(view, VIEW_LOADING);
}

static void reply_lost(const struct view *v, uint64_t token, struct reply *out)
{
    static const char *const causes[] = {
        [LOCK_LOSS_OTHER_TERM] = "a group of its keys has a new leader, or was split or merged",
        [LOCK_LOSS_UNRECORDED] = "it lost its locks in a group, whose leader has no record of why",
        [LOCK_LOSS_CONFLICT] = "it lost a lock conflict with an older transaction or command",
        [LOCK_LOSS_IDLE_READER] =
            "it was idle while a writer waited for a key that it had only read",
        [LOCK_LOSS_SEARCH] = "it conflicted with a search or KEYS that covers its keys",
        [LOCK_LOSS_SCAN] = "a scan of all keys found that data which it had read had expired",
        [LOCK_LOSS_FLUSH] = "a database that it had used was being flushed",
        [LOCK_LOSS_SNAPSHOT] = "a snapshot was created that it could no longer precede",
        [LOCK_LOSS_RESHAPE] = "a group of its keys was being split or merged",
        [LOCK_LOSS_SILENCE] = "a group's leader lost contact with the client's node",
    };
    const struct lock_table *l = v->leader.locks;
    reply_failf(out, FAILURE_TXNLOST, "%s; retry the transaction",
                causes[l ? locks_loss(l, token) : LOCK_LOSS_OTHER_TERM]);
}

static void reply_other_slots(struct reply *out)
{
    reply_failf(out, FAILURE_TXNLOST, "a group of its keys was merged; retry the transaction");
}

/* A page that takes no lock needs one that the transaction has held since its earlier request. */
static bool has_lock_for(const struct lock_owner *o, const struct lock_args *lock)
{
    if (!o || o->state != LOCK_OPEN || (lock->token && o->token != lock->token)) return false;
    return !(lock->page.traits & PAGE_NEEDS_LOCK) || (lock->token && o->searches);
}

void txn_lock(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct lock_owner *o = owner_of(v, a);
    struct lock_args lock = lock_args_decode(a);
    SCOPED_BUF payload = {0};
    struct reading r = {v, &payload, .wants_leaves = lock.purpose == LOCK_FOR_BATCH};
    if (!has_lock_for(o, &lock)) return reply_lost(v, lock.token, out);
    if (!locks_items_valid(lock.items) || !locks_items_valid(lock.optional))
        return reply_error(out, ERR_BAD);
    if (follow_is_loading(v)) (void)lock_args_each_item(&lock, refuse_key_lock, v);
    if (v->refused) return;
    if (!o->since_ms) o->since_ms = v->now_ms;
    v->locking = true;
    SCOPED_BUF taken = put_lock_head(v, o, &lock, &payload);
    if (v->missed) return;
    if (lock.page.type) {
        r.failed = !lock.page.type->build(v, o, lock.lo, &payload);
    } else if (lock.lo.size) {
        r.failed = !read_rows(v, &lock, &payload);
    } else {
        locks_items(lock.items, read_item, &r);
        locks_items(buf_bytes(&taken), read_item, &r);
    }
    if (v->lifetime.until_ms < o->live_until_ms) o->live_until_ms = v->lifetime.until_ms;
    if (!r.failed) reply_bulk(out, buf_bytes(&payload));
    buf_deinit(&r.meta);
}

void txn_validate(struct view *v, const struct cmd_args *a, struct reply *out)
{
    if (open_owner_of(v, a))
        reply_ok(out);
    else
        reply_lost(v, number_of(a->v[3]), out);
}

/* A missing owner may have been released by an earlier copy of this request, but it may also have
 * lost its locks. The two cannot be distinguished, so the transaction must abort. */
void txn_release(struct view *v, const struct cmd_args *a, struct reply *out)
{
    txn_validate(v, a, out);
}

static void txn_stage(struct view *v, const struct cmd_args *a, struct reply *out)
{
    if (!open_owner_of(v, a))
        reply_lost(v, number_of(a->v[3]), out);
    else if (!staged_copy_write_rows(v, a->v[4], a->v[5], a->v[6], out))
        reply_error(out, ERR_BAD);
}

static bool writes_only_job_rows(struct bytes effects)
{
    struct effect e;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;)
        if (e.op == EFFECT_CLEAR ||
            (e.op <= EFFECT_TRASH && (e.key.size < 3 || e.key.data[2] != KEYS_JOB)))
            return false;
    return true;
}

/* A group keeps its locks when it absorbs its neighbour, so its slots may have changed since the
 * coordinator read them. A commit cannot be refused, so the rows are checked too: those of a
 * standby's step have no locks of their own that would prove their group. */
static bool slots_fit(const struct view *v, struct bytes effects)
{
    struct effect e;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        if (e.op == EFFECT_CLEAR && (e.slot != v->slot_lo || e.slot_hi != v->slot_hi)) return false;
        if (v->follow.attached != FOLLOW_STANDBY || e.op > EFFECT_TRASH) continue;
        if (e.key.size < 2 || be16_get(e.key.data) < v->slot_lo ||
            be16_get(e.key.data) >= v->slot_hi)
            return false;
    }
    return true;
}

/* A coordinator that knew of follow mode would have rejected the write itself. The transaction is
 * retried, because it may have only deleted expired keys that it read. */
static bool follow_permits_commit(struct view *v, struct bytes effects)
{
    if (follow_may_write(v) || writes_only_job_rows(effects)) return true;
    view_refuse(v, v->follow.attached ? VIEW_NOT_FOLLOWING : VIEW_FOLLOW_BEGAN);
    return false;
}

void txn_apply(struct view *v, const struct cmd_args *a, struct reply *out)
{
    if (!open_owner_of(v, a)) {
        reply_lost(v, number_of(a->v[3]), out);
        return;
    }
    if (!write_set_valid(a->v[4])) return reply_error(out, ERR_BAD);
    if (!slots_fit(v, a->v[4])) return reply_other_slots(out);
    if (!follow_permits_commit(v, a->v[4])) return;
    (void)write_set_apply(v, a->v[4]);
    reply_ok(out);
}

static bool prepared_record_get(struct bytes in, struct txn_record *r)
{
    return txn_record_get(in, r) && r->state == TXN_PREPARED && write_set_valid(r->effects);
}

/* Decodes the record of a prepared or decided transaction. It was checked before it was stored. */
static struct txn_record record_of(const struct lock_owner *o)
{
    struct txn_record r;
    bool valid = o->state != LOCK_OPEN && txn_record_get(o->record, &r);
    ASSERT(valid && r.state == (o->state == LOCK_PREPARED ? TXN_PREPARED : TXN_DECIDED));
    return r;
}

void txn_prepare(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct txn_record r;
    const struct lock_owner *o = open_owner_of(v, a);
    /* A read may delete expired keys. The owner that it has passed must be able to abort it. */
    if (!o || locks_is_passing(v->leader.locks, o, NULL))
        return reply_lost(v, number_of(a->v[3]), out);
    if (!prepared_record_get(a->v[4], &r)) return reply_error(out, ERR_BAD);
    if (!slots_fit(v, r.effects)) return reply_other_slots(out);
    if (!follow_permits_commit(v, r.effects)) return;
    /* The commit cannot be refused, and also writes derived rows. The leader measures them
     * (txn_preview_commit), but a further change feed, for example, may begin meanwhile. A
     * standby derives no rows, and has to accept whatever its primary has written. */
    bool is_standby = v->follow.attached == FOLLOW_STANDBY;
    bool derives = v->changes.notes && !is_standby;
    size_t room = v->effects_max > RECORD_SPARE ? v->effects_max - RECORD_SPARE : 0;
    size_t record_max = derives ? room / 3 : room;
    if (a->v[4].size > record_max) {
        reply_failf(out, FAILURE_LIMIT,
                    "the command would write more than %zu KiB in one group, the limit for a "
                    "cross-group or BEGIN transaction%s; nothing was changed, do it in parts",
                    record_max >> 10,
                    derives ? " while a change feed or a search index exists" : "");
        return;
    }
    if (v->objids.exhausted && write_set_needs_objids(r.effects)) {
        v->refused = VIEW_NO_OBJIDS;
        return;
    }
    r.time_ms = v->leader.commit_ms;
    row_put(v, id_of(a), &r);
    reply_ok(out);
}

/* A prepared transaction must be able to commit, so it may use the reserve of object ids. The
 * leader that prepared it may have had a higher limit on writes than this one. */
static void commit_effects(struct view *v, struct txn_id id, struct bytes effects)
{
    view_lift_effects_max(v);
    v->changes.may_refuse = false;
    v->changes.txn[0] = id.coordinator;
    v->changes.txn[1] = id.seq;
    v->objids.exhausted = false;
    (void)write_set_apply(v, effects);
}

bool txn_preview_commit(const struct view *v, struct view *commit)
{
    struct effect e;
    struct txn_id id;
    struct txn_record r;
    for (struct reader at = reader_of(buf_bytes(&v->effects)); effects_next(&at, &e) == 1;) {
        if (e.op != EFFECT_PUT || !txn_row_id(e.key, &id) || !txn_record_get(e.value, &r) ||
            r.state != TXN_PREPARED)
            continue;
        view_init(commit);
        view_begin(commit, &v->source, v->now_ms, 0, v->objids.next, v->slot_lo, v->slot_hi);
        commit->effects_max = v->effects_max;
        commit->changes.notes = v->changes.notes;
        commit_effects(commit, id, r.effects);
        return true;
    }
    return false;
}

/* A group that prepared without a time may since have reported a marker above the commit time. Its
 * events therefore get the current time. */
static void commit_prepared(struct view *v, const struct lock_owner *o, int64_t prepared_ms,
                            int64_t commit_ms)
{
    v->changes.txn_ms = prepared_ms ? commit_ms : 0;
    commit_effects(v, o->id, record_of(o).effects);
}

/* A transaction can commit here only if it is prepared here, and only once. */
void txn_decide(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct lock_owner *o = owner_of(v, a);
    int64_t time_ms = depend_on_row(v, id_of(a));
    if (v->missed) return;
    if (o && o->state == LOCK_PREPARED) {
        struct reader given = reader_of(a->count > 3 ? a->v[3] : (struct bytes){0});
        struct txn_record decided = record_of(o);
        decided.state = TXN_DECIDED;
        decided.time_ms = time_get(&given);
        commit_prepared(v, o, time_ms, decided.time_ms);
        row_put(v, o->id, &decided);
        time_ms = decided.time_ms;
    }
    reply_answer(out, o && o->state != LOCK_OPEN, time_ms);
}

void txn_finish(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct lock_owner *o = owner_of(v, a);
    struct reader outcome = reader_of(a->v[3]);
    bool commit = reader_u64(&outcome) != 0;
    int64_t prepared_ms = depend_on_row(v, id_of(a));
    if (v->missed) return;
    if (o && o->state == LOCK_DECIDED) {
        reply_error(out, ERR_BAD);
        return;
    }
    if (o && o->state == LOCK_PREPARED) {
        if (commit) commit_prepared(v, o, prepared_ms, time_get(&outcome));
        row_del(v, o->id);
    }
    reply_ok(out);
}

/* G3: the reply 0 must stay true. An open transaction could still prepare, so txn_evaluated drops
 * its locks. */
void txn_prepared(struct view *v, const struct cmd_args *a, struct reply *out)
{
    const struct lock_owner *o = owner_of(v, a);
    int64_t time_ms = depend_on_row(v, id_of(a));
    if (v->missed) return;
    reply_answer(out, !o || o->state == LOCK_OPEN ? 0 : o->state == LOCK_PREPARED ? 2 : 1, time_ms);
}

/* Sent once some participant is known not to be prepared (G2). If the transaction has not committed
 * yet, this command aborts it. */
void txn_resolve(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct lock_owner *o = owner_of(v, a);
    int64_t time_ms = depend_on_row(v, id_of(a));
    if (v->missed) return;
    if (o && o->state == LOCK_PREPARED) row_del(v, o->id);
    reply_answer(out, !o ? -1 : o->state == LOCK_DECIDED, time_ms);
}

/* Returns the next transaction in `ids` that is decided here, or NULL at the end. */
static struct lock_owner *next_decided(const struct lock_table *l, struct reader *ids)
{
    while (l && reader_remaining(ids) >= 16) {
        struct txn_id id = {.coordinator = reader_u64(ids)};
        id.seq = reader_u64(ids);
        struct lock_owner *o = locks_find(l, id);
        if (o && o->state == LOCK_DECIDED) return o;
    }
    return NULL;
}

void txn_forget(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct reader ids = reader_of(a->v[2]);
    for (struct lock_owner *o; (o = next_decided(v->leader.locks, &ids));) row_del(v, o->id);
    reply_ok(out);
}

static void drop_decided(struct lock_table *l, const struct cmd_args *a)
{
    struct reader ids = reader_of(a->v[2]);
    for (struct lock_owner *o; (o = next_decided(l, &ids));) locks_drop(l, o);
}

void txn_state(struct view *v, const struct cmd_args *a, struct reply *out)
{
    const struct lock_owner *o = owner_of(v, a);
    SCOPED_BUF state = {0};
    struct txn_record r;
    (void)depend_on_row(v, id_of(a));
    if (v->missed) return;
    if (!o) {
        reply_nil(out);
        return;
    }
    buf_u8(&state, o->state);
    buf_u64(&state, o->start);
    if (o->state != LOCK_OPEN) {
        r = record_of(o);
        buf_u32(&state, r.primary);
        buf_append_bytes(&state, r.groups);
    }
    reply_bulk(out, buf_bytes(&state));
}

bool txn_state_get(struct bytes in, struct txn_state *s)
{
    struct reader r = reader_of(in);
    *s = (struct txn_state){.state = reader_u8(&r)};
    s->start = reader_u64(&r);
    if (r.bad || s->state > LOCK_DECIDED) return false;
    if (s->state == LOCK_OPEN) return reader_remaining(&r) == 0;
    s->primary = reader_u32(&r);
    s->groups = reader_take(&r, reader_remaining(&r));
    return !r.bad && s->groups.size % 4 == 0;
}

/* ---- lock handling before and after evaluation ---- */

static bool are_all_shared(struct bytes items)
{
    struct reader r = reader_of(items);
    for (struct lock_item i; locks_next_item(&r, &i);)
        if (i.mode != LOCK_SHARED) return false;
    return items.size > 0;
}

bool txn_lock_request(struct lock_table *l, const struct lock_args *lock, struct lock_request *out)
{
    *out = (struct lock_request){lock->id, lock->start, lock->items, .acquires = true};
    const struct lock_owner *o = locks_find(l, out->id);
    out->passes = lock->only_reads && l->slow_owners && are_all_shared(lock->items);
    if (out->start > l->newest) l->newest = out->start;
    if (o && o->state != LOCK_OPEN) return false;
    if (lock->token && (!o || o->token != lock->token)) return false;
    return locks_items_valid(out->items);
}

static bool lock_admits(struct lock_table *l, const struct cmd_args *a, uint64_t now)
{
    struct lock_request request;
    struct lock_args lock = lock_args_decode(a);
    if (!txn_lock_request(l, &lock, &request)) return true; /* txn_lock replies with the error */
    if (locks_take_request(l, request, now) == LOCKS_WAIT) return false;
    if (lock_is_interactive(&lock))
        locks_note_command(l, locks_find(l, request.id), request.items,
                           lock.purpose == LOCK_FOR_BEGIN_READ, now);
    return true;
}

struct lock_check {
    const struct lock_table *locks;
    enum lock_mode mode;
    bool blocked;
};

struct key_visit {
    lock_item_fn *each;
    void *ctx;
    enum lock_mode mode;
    uint8_t db; /* in which the next command runs */
};

static void visit_key(void *ctx, uint8_t db, struct bytes key)
{
    const struct key_visit *v = ctx;
    v->each(v->ctx, (struct lock_item){v->mode, db, key});
}

static void visit_command(void *ctx, const struct command *c, const struct cmd_args *a)
{
    struct key_visit *v = ctx;
    v->mode = txn_mode(c);
    database_keys(c, a, v->db, visit_key, v);
    v->db = database_after(c, a, v->db);
}

static void visit_watch(void *ctx, uint8_t db, struct bytes key, struct bytes watch)
{
    const struct key_visit *v = ctx;
    (void)watch;
    v->each(v->ctx, (struct lock_item){LOCK_SHARED, db, key});
}

void txn_keys(const struct command *c, const struct cmd_args *a, uint8_t db, lock_item_fn *each,
              void *ctx)
{
    struct key_visit v = {each, ctx, .db = db};
    struct cmd_args request;
    c = idempotency_unwrap(c, a, &request);
    if (c->fn != multi_exec) return visit_command(&v, c, &request);
    multi_commands(&request, visit_command, &v);
    multi_watched_each(request.v[2], visit_watch, &v);
}

struct listing {
    struct buf *items;
    enum lock_mode mode;
};

static void list_key(void *ctx, struct lock_item item)
{
    const struct listing *l = ctx;
    locks_put_item(l->items, l->mode, item.db, item.key);
}

void txn_items(const struct colocation *rules, const struct command *c, const struct cmd_args *a,
               uint8_t db, enum lock_mode mode, struct buf *items)
{
    SCOPED_BUF row = {0};
    if (!(c->flags & CMD_SYSTEM)) txn_keys(c, a, db, list_key, &(struct listing){items, mode});
    if (txn_row_key(rules, c, a, &row)) locks_put_item(items, LOCK_RECORD, 0, buf_bytes(&row));
}

static void check_key(void *ctx, struct lock_item item)
{
    struct lock_check *b = ctx;
    b->blocked |= locks_conflict(b->locks, item.db, item.key, b->mode);
}

bool txn_row_key(const struct colocation *rules, const struct command *c, const struct cmd_args *a,
                 struct buf *out)
{
    return idempotency_row_key(rules, c, a, out) || (c->row_key && c->row_key(a, out));
}

static bool row_is_locked(const struct colocation *rules, const struct lock_table *l,
                          const struct command *c, const struct cmd_args *a)
{
    SCOPED_BUF row = {0};
    return txn_row_key(rules, c, a, &row) && locks_conflict(l, 0, buf_bytes(&row), LOCK_RECORD);
}

bool txn_admits(const struct colocation *rules, struct lock_table *l, const struct command *c,
                const struct cmd_args *a, uint8_t db, uint64_t now)
{
    struct lock_check b = {l, txn_mode(c), false};
    struct cmd_args request;
    if (c->fn == txn_lock) return lock_admits(l, a, now);
    if (!l->owners || txn_is_group_command(c)) return true;
    if (!l->held && !l->scanners && c->first) return true;
    if (row_is_locked(rules, l, c, a)) return false;
    if (c->flags & CMD_SYSTEM || (c->kind == CMD_IS_FOLLOW_STEP && !c->first)) return true;
    if (c->kind == CMD_IS_CATALOG || c->kind == CMD_IS_BACKFILL) return true;
    const struct command *inner = idempotency_unwrap(c, a, &request);
    /* a write to all keys must wait for every transaction */
    if (inner->fn != multi_exec && !inner->first) return !(inner->flags & CMD_WRITE);
    txn_keys(c, a, db, check_key, &b);
    return !b.blocked;
}

struct blocking {
    const struct lock_table *locks;
    enum lock_waiter waiter;
    uint64_t start;
    struct lock_wait found;
};

static void note_item(void *ctx, struct lock_item item)
{
    struct blocking *b = ctx;
    if (item.mode < LOCK_GROUP)
        locks_note_wait(b->locks, item.db, item.key, b->waiter, b->start, &b->found);
}

struct lock_wait txn_blocking_key(const struct lock_table *l, const struct command *c,
                                  const struct cmd_args *a, uint8_t db)
{
    struct blocking b = {l, txn_mode(c) == LOCK_SHARED ? LOCK_WAITER_READ : LOCK_WAITER_WRITE};
    if (c->fn == txn_lock) {
        struct lock_args lock = lock_args_decode(a);
        /* A transaction that holds locks here can be wounded, and must learn that promptly. */
        if (locks_find(l, lock.id)) return b.found;
        b.waiter = lock.only_reads ? LOCK_WAITER_READ : LOCK_WAITER_TXN;
        b.start = lock.start;
        if (locks_items_valid(lock.items)) locks_items(lock.items, note_item, &b);
    } else if (!(c->flags & CMD_SYSTEM) && c->fanout == CMD_FANOUT_NONE) {
        txn_keys(c, a, db, note_item, &b);
    }
    return b.found;
}

struct lock_owner *txn_search_owner(const struct lock_table *l, const struct lock_args *lock)
{
    return lock->page.traits & PAGE_UNLOCKS ? open_owner(l, lock->id, lock->token) : NULL;
}

bool txn_end_search(struct lock_table *l, const struct lock_args *lock, int64_t live_until_ms)
{
    if (!(lock->page.traits & PAGE_NEEDS_LOCK)) return false;
    struct lock_owner *o = open_owner(l, lock->id, lock->token);
    uint32_t owners = l->owners;
    if (!o) return false;
    locks_end_search(l, o, live_until_ms);
    return l->owners < owners;
}

/* A scan has reported the data that expired before `time_ms` as gone. A transaction that has seen
 * such data alive could extend its life, and its locks would keep it visible to other scans. */
static void abort_revivers(struct lock_table *l, const struct lock_owner *scanner, int64_t time_ms)
{
    for (struct lock_owner *o = l->first, *next; o; o = next) {
        next = o->next;
        if (o == scanner || !locks_owner_uses(o, scanner->dbs.scanned)) continue;
        if (o->state == LOCK_OPEN && !o->committing && o->live_until_ms < time_ms)
            locks_abort(l, o, LOCK_LOSS_SCAN);
        else if (o->since_ms < time_ms && (o->since_ms || o->state != LOCK_OPEN))
            o->since_ms = time_ms;
    }
}

/* Changes the owner's state as the command requires. May free the owner. */
static void update_owner(struct lock_table *l, struct lock_owner *o, const struct command *c,
                         const struct cmd_args *a, bool wrote, uint64_t now)
{
    struct txn_record r;
    struct buf record = {0};
    bool commits = c->fn == txn_validate || c->fn == txn_prepare || c->fn == txn_apply;
    if (commits && open_owner(l, o->id, number_of(a->v[3]))) locks_abort_bypassing(l, o);
    if (o->dbs.scanned && txn_log_time_ms(c, a)) abort_revivers(l, o, txn_log_time_ms(c, a));
    if (c->fn == txn_stage) {
        o->at = now;
    } else if (c->fn == txn_lock) {
        struct lock_args lock = lock_args_decode(a);
        if (txn_search_owner(l, &lock)) locks_release_prefixes(l, o);
    } else if (c->fn == txn_validate) {
        if (open_owner(l, o->id, number_of(a->v[3]))) locks_mark_committing(o, now);
    } else if (c->fn == txn_prepare) {
        /* A PREPARE that was answered with an error has written no record, and is no vote. */
        if (wrote && open_owner(l, o->id, number_of(a->v[3])))
            locks_advance(l, o, LOCK_PREPARED, a->v[4], now);
    } else if (c->fn == txn_decide) {
        if (o->state != LOCK_PREPARED) return;
        r = record_of(o);
        r.state = TXN_DECIDED;
        txn_record_put(&record, &r);
        locks_advance(l, o, LOCK_DECIDED, buf_bytes(&record), now);
        buf_deinit(&record);
    } else if (c->fn == txn_apply || c->fn == txn_release) {
        if (o->state == LOCK_OPEN && o->token == number_of(a->v[3])) locks_drop(l, o);
    } else if (c->fn == txn_prepared) {
        if (o->state == LOCK_OPEN) locks_drop(l, o);
    } else if (c->fn == txn_finish || c->fn == txn_resolve) {
        if (o->state != LOCK_DECIDED) locks_drop(l, o);
    }
}

/* G7: a validation waits until everything that the transaction has read here is chosen. */
static uint64_t reply_position(struct lock_owner *o, const struct command *c, uint64_t position)
{
    if (c->fn != txn_lock && c->fn != txn_validate && c->fn != txn_release) return position;
    if (position > o->read_position) o->read_position = position;
    return c->fn == txn_lock ? 0 : o->read_position;
}

uint64_t txn_evaluated(struct lock_table *l, const struct command *c, const struct cmd_args *a,
                       bool wrote, uint64_t read_position, uint64_t now)
{
    struct txn_id id;
    if (c->fn == txn_forget) drop_decided(l, a);
    struct lock_owner *o = txn_get_id(a->v[2], &id) ? locks_find(l, id) : NULL;
    if (!o) return read_position;
    ASSERT((o->state == LOCK_OPEN) == !o->record.size);
    ASSERT(o->state != LOCK_DECIDED || (!o->locks && !o->dbs.used));
    uint64_t position = reply_position(o, c, read_position);
    update_owner(l, o, c, a, wrote, now);
    return position;
}

struct bytes txn_apply_effects(const struct lock_table *l, const struct command *c,
                               const struct cmd_args *a)
{
    bool applies = c->fn == txn_apply && open_owner(l, id_of(a), number_of(a->v[3]));
    return applies ? a->v[4] : (struct bytes){0};
}

struct bytes txn_processed_effects(const struct lock_table *l, const struct command *c,
                                   const struct cmd_args *a)
{
    struct txn_record r;
    if (c->fn == txn_prepare) return txn_record_get(a->v[4], &r) ? r.effects : (struct bytes){0};
    if (c->fn != txn_decide && c->fn != txn_finish) return txn_apply_effects(l, c, a);
    const struct lock_owner *o = locks_find(l, id_of(a));
    return o && o->state == LOCK_PREPARED ? record_of(o).effects : (struct bytes){0};
}

struct bytes txn_announced_effects(const struct command *c, const struct cmd_args *a,
                                   struct bytes effects)
{
    struct txn_record r;
    if (c->fn == txn_decide || c->fn == txn_finish) return (struct bytes){0};
    return c->fn == txn_prepare && effects.size && txn_record_get(a->v[4], &r) ? r.effects
                                                                               : effects;
}

bool txn_is_flush(const struct command *c, const struct cmd_args *a)
{
    struct txn_record r = {.effects = c->fn == txn_apply ? a->v[4] : (struct bytes){0}};
    struct effect e;
    if (c->fn == txn_prepare && !txn_record_get(a->v[4], &r)) return false;
    for (struct reader at = reader_of(r.effects); effects_next(&at, &e) == 1;)
        if (e.op == EFFECT_CLEAR) return true;
    return false;
}

#define TXN(name, arity, flags, fn, summary, ...)                                                  \
    {                                                                                              \
        name, "synod", arity, CMD_INTERNAL | CMD_NOSCRIPT | CMD_GROUP | (flags), 0, 0, 0,          \
            CMD_FANOUT_NONE, fn, "cluster", "synod 0.1", "O(N) for N keys", summary, "",           \
            __VA_ARGS__                                                                            \
    }

const struct command txn_commands[] = {
    TXN("apply", -5, CMD_WRITE | CMD_DENYOOM, txn_apply,
        "Commits a transaction that writes only to this group"),
    TXN("apply-free", -5, CMD_WRITE, txn_apply, "Like APPLY, but allowed on a full disk"),
    TXN("decide", -3, CMD_WRITE, txn_decide, "Commits a prepared transaction at its primary group"),
    TXN("finish", 4, CMD_WRITE, txn_finish,
        "Applies or discards the prepared writes of a transaction", .kind = CMD_IS_FINISH),
    TXN("forget", 3, CMD_WRITE, txn_forget, "Deletes decisions that all participants have received",
        .kind = CMD_IS_FORGET),
    TXN("holds", 4, CMD_READONLY, txn_validate, "Checks that a transaction still holds its locks",
        .kind = CMD_IS_HOLDS),
    TXN("lock", 10, CMD_READONLY, txn_lock, "Locks keys for a transaction and reads them",
        .kind = CMD_IS_LOCK),
    TXN("prepare", -5, CMD_WRITE | CMD_DENYOOM, txn_prepare,
        "Prepares this group's writes of a transaction"),
    TXN("prepare-free", -5, CMD_WRITE, txn_prepare, "Like PREPARE, but allowed on a full disk"),
    TXN("prepared", 3, CMD_READONLY, txn_prepared,
        "Returns whether a transaction is prepared, and prevents a later prepare if it is not"),
    TXN("release", -4, CMD_READONLY, txn_release,
        "Checks that a transaction still holds its locks, and releases them"),
    TXN("resolve", 3, CMD_WRITE, txn_resolve,
        "Returns the decision on a transaction, and aborts it if it is undecided",
        .kind = CMD_IS_RESOLVE),
    TXN("stage", 7, CMD_WRITE | CMD_DENYOOM, txn_stage,
        "Writes rows of a large copy before its transaction commits"),
    TXN("state", 3, CMD_READONLY, txn_state, "Returns the state of a transaction in this group",
        .kind = CMD_IS_STATE),
};
const size_t txn_command_count = COUNT_OF(txn_commands);
