/* The internal commands that create database snapshots and manage their metadata; see
 * db_snapshot.h. */
#include "redis/internal/db_snapshot.h"
#include "paxos/msg.h"
#include "base/array.h"
#include "base/assert.h"
#include "redis/internal/cluster_map_rows.h"
#include "redis/internal/participant.h"
#include "redis/command/follow.h"
#include "redis/command/tables.h"
#include "shard/key_layout.h"

#define ROW_VERSION               3
#define ROW_VERSION_WITH_OWNER    4
#define PART_BYTES                (16 + 2 * PAXOS_MEMBERS_MAX)
#define ROW_VERSION_WITHOUT_NODES 2
#define PART_BYTES_WITHOUT_NODES  16
#define ROW_HEAD                  35 /* bytes before the count of parts */
#define YIELDS_MAX                3  /* attempts between two snapshots */
#define ERR_BAD                   "ERR malformed internal snapshot request from another node; this is a bug in synod"

/* ---- encoding ---- */

static uint64_t number_of(struct bytes in)
{
    struct reader r = reader_of(in);
    return reader_u64(&r);
}

void db_snapshot_txn_put(void *ctx, struct bytes key, struct bytes value)
{
    struct buf *rows = ctx;
    struct txn_id id;
    struct txn_record r;
    bool valid = txn_row_id(key, &id) && txn_record_get(value, &r);
    ASSERT(valid);
    buf_u64(rows, id.coordinator);
    buf_u64(rows, id.seq);
    buf_u8(rows, r.state == TXN_DECIDED);
    buf_varint(rows, r.count);
    buf_append_bytes(rows, r.groups);
}

bool db_snapshot_txn_next(struct reader *r, struct db_snapshot_txn_row *row)
{
    if (!reader_remaining(r)) return false;
    *row = (struct db_snapshot_txn_row){.coordinator = reader_u64(r)};
    row->seq = reader_u64(r);
    row->decided = reader_u8(r) != 0;
    uint64_t writers = reader_varint(r);
    r->bad |= writers > SLOT_COUNT;
    row->writers = r->bad ? 0 : (uint32_t)writers;
    row->groups = reader_take(r, (size_t)4 * row->writers).data;
    return !r->bad;
}

void db_snapshot_part_put(struct buf *out, const struct db_snapshot_meta_part *p)
{
    buf_u32(out, p->group);
    buf_u16(out, p->slot_lo);
    buf_u16(out, p->slot_hi);
    buf_u64(out, p->position);
    for (int k = 0; k < PAXOS_MEMBERS_MAX; k++) buf_u16(out, p->node[k]);
}

struct db_snapshot_meta_part db_snapshot_part_get(const struct db_snapshot_meta *s, uint32_t i)
{
    ASSERT(i < s->parts);
    size_t size = s->part.size / s->parts;
    struct reader r = reader_of(bytes_of(s->part.data + i * size, size));
    struct db_snapshot_meta_part p = {.group = reader_u32(&r)};
    p.slot_lo = reader_u16(&r);
    p.slot_hi = reader_u16(&r);
    p.position = reader_u64(&r);
    for (int k = 0; k < PAXOS_MEMBERS_MAX && reader_remaining(&r); k++) p.node[k] = reader_u16(&r);
    return p;
}

void db_snapshot_meta_put(struct buf *out, const struct db_snapshot_meta *s)
{
    bool has_nodes = s->part.size == s->parts * PART_BYTES;
    buf_u8(out, s->owner    ? ROW_VERSION_WITH_OWNER
                : has_nodes ? ROW_VERSION
                            : ROW_VERSION_WITHOUT_NODES);
    buf_u64(out, s->id);
    buf_u64(out, s->created_ms);
    buf_u64(out, s->expires_ms);
    buf_u64(out, s->freeze_ns);
    buf_u16(out, s->node);
    buf_u64(out, s->job);
    if (s->owner) buf_u32(out, s->owner);
    buf_varint(out, s->parts);
    buf_append_bytes(out, s->part);
    buf_append_bytes(out, s->committed_txns);
}

bool db_snapshot_meta_get(struct bytes in, struct db_snapshot_meta *s)
{
    struct reader r = reader_of(in);
    uint8_t version = reader_u8(&r);
    *s = (struct db_snapshot_meta){.id = reader_u64(&r)};
    s->created_ms = reader_u64(&r);
    s->expires_ms = reader_u64(&r);
    s->freeze_ns = reader_u64(&r);
    s->node = reader_u16(&r);
    s->job = reader_u64(&r);
    if (version == ROW_VERSION_WITH_OWNER) s->owner = reader_u32(&r);
    uint64_t parts = reader_varint(&r);
    bool is_known = version >= ROW_VERSION_WITHOUT_NODES && version <= ROW_VERSION_WITH_OWNER;
    if (r.bad || !is_known || !parts || parts > SLOT_COUNT) return false;
    s->parts = (uint32_t)parts;
    s->part =
        reader_take(&r, parts * (version >= ROW_VERSION ? PART_BYTES : PART_BYTES_WITHOUT_NODES));
    s->committed_txns = reader_take(&r, reader_remaining(&r));
    return !r.bad && s->committed_txns.size % DB_SNAPSHOT_TXN_ID_BYTES == 0;
}

void db_snapshot_name_put(char name[DB_SNAPSHOT_NAME_BYTES + 1], uint64_t id)
{
    for (int i = 0; i < DB_SNAPSHOT_NAME_BYTES; i++)
        name[i] = "0123456789abcdef"[id >> (60 - 4 * i) & 15];
    name[DB_SNAPSHOT_NAME_BYTES] = 0;
}

bool db_snapshot_name_get(struct bytes name, uint64_t *id)
{
    return bytes_to_hex64(name, id) && *id != 0;
}

/* ---- commands at a group's leader ----
 *
 * These commands change the freeze state directly. That is safe, because running one again has no
 * further effect. */

static const char *const freeze_errors[] = {
    [FREEZE_BUSY] = "another snapshot is being created; retry shortly",
    [FREEZE_COOLING_DOWN] = "a group was frozen for a snapshot a moment ago, and must "
                            "serve clients before the next freeze; retry shortly",
    [FREEZE_SLOTS_CHANGING] = "a group is about to split, merge or change its members, so "
                              "it cannot be frozen for a snapshot; retry shortly",
    [FREEZE_ALREADY_ENDED] = "this snapshot attempt was already aborted",
};

static bool parse_id(struct view *v, const struct cmd_args *a, uint64_t *id, struct reply *out)
{
    *id = number_of(a->v[2]);
    if (v->leader.freeze && *id) return true;
    reply_error(out, ERR_BAD);
    return false;
}

void db_snapshot_cmd_freeze(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t id, extra_ms = a->count > 3 ? number_of(a->v[3]) : 0;
    if (!parse_id(v, a, &id, out)) return;
    if (extra_ms > FREEZE_EXTRA_MAX_MS) return reply_error(out, ERR_BAD);
    enum freeze_result result = freeze_reserve(v->leader.freeze, id, (uint16_t)extra_ms);
    if (result != FREEZE_GRANTED) {
        reply_failf(out, result == FREEZE_ALREADY_ENDED ? FAILURE_CUTLOST : FAILURE_TRYAGAIN, "%s",
                    freeze_errors[result]);
        return;
    }
    SCOPED_BUF b = {0};
    buf_u64(&b, v->leader.leadership);
    buf_u16(&b, v->slot_lo);
    buf_u16(&b, v->slot_hi);
    struct paxos_config config;
    if (paxos_config_decode(v->leader.config, &config))
        for (int i = 0; i < config.count; i++) buf_u16(&b, config.member[i].node);
    reply_bulk(out, buf_bytes(&b));
}

#define TEXT_LOST                                                                                  \
    "the group is no longer frozen for this snapshot attempt, so the attempt must be "             \
    "repeated"

/* Returns true if the transaction has read a key or field that the snapshot would omit as expired.
 * The transaction may extend its life, so it must not commit after the snapshot. */
static bool may_revive(const struct lock_owner *o, int64_t now_ms)
{
    return o->live_until_ms < now_ms;
}

/* A series of snapshots would abort each retry of a slow transaction, so an attempt yields to one
 * that is older than the previous snapshot. The limit is for clients that claim such an age. */
static bool yields_to_old_transaction(struct lock_table *l)
{
    for (const struct lock_owner *o = l->first; o; o = o->next)
        if (o->state == LOCK_OPEN && o->committing && o->start < l->snapshot.newer_start)
            return l->snapshot.yields++ < YIELDS_MAX;
    return false;
}

/* Like any reader, the snapshot must not be ordered before a validated transaction (G8), nor before
 * one that may revive expired data. It cannot wait, so those transactions lose their locks. Returns
 * false, changing nothing, if one that may revive data is already prepared. */
static bool order_transactions(struct lock_table *l, int64_t now_ms)
{
    for (const struct lock_owner *o = l->first; o; o = o->next)
        if (o->state == LOCK_PREPARED && may_revive(o, now_ms)) return false;
    for (struct lock_owner *o = l->first, *next; o; o = next) {
        bool validated = o->committing;
        next = o->next;
        o->snapshot_ms = now_ms;
        if (o->state == LOCK_OPEN && (validated || may_revive(o, now_ms)))
            locks_abort(l, o, LOCK_LOSS_SNAPSHOT);
    }
    return true;
}

static bool is_same_term(const struct view *v, const struct cmd_args *a)
{
    return v->leader.leadership == number_of(a->v[3]);
}

void db_snapshot_cmd_snap(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t id, ttl_ms = number_of(a->v[4]);
    if (!parse_id(v, a, &id, out)) return;
    struct freeze *h = v->leader.freeze;
    if (!freeze_is_reserved(h, h->now) || h->snapshot_id != id || !is_same_term(v, a)) {
        reply_failf(out, FAILURE_CUTLOST, TEXT_LOST);
        return;
    }
    if (follow_is_loading(v)) return view_refuse(v, VIEW_LOADING);
    struct lock_table *l = v->leader.locks;
    if (l && (yields_to_old_transaction(l) || !order_transactions(l, v->now_ms))) {
        reply_failf(out, FAILURE_TRYAGAIN,
                    "a transaction that is committing must precede the snapshot; retry shortly");
        return;
    }
    freeze_begin(h);
    view_db_snapshot(v, id, ttl_ms, h->extra_ms);
    reply_ok(out);
}

void db_snapshot_cmd_resume(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t id;
    if (!parse_id(v, a, &id, out)) return;
    struct freeze *h = v->leader.freeze;
    enum freeze_verdict verdict = is_same_term(v, a) ? freeze_resume(h, id) : FREEZE_INTERRUPTED;
    if (verdict == FREEZE_UNDECIDED) return view_refuse(v, VIEW_RETRY_LATER);
    if (verdict == FREEZE_CONFIRMED) {
        SCOPED_BUF b = {0};
        struct lock_table *l = v->leader.locks;
        if (l) l->snapshot = (struct lock_snapshot){l->newest + 1};
        buf_u64(&b, h->position);
        buf_u64(&b, h->last_ns);
        buf_append_bytes(&b, h->rows);
        reply_bulk(out, buf_bytes(&b));
    } else {
        reply_failf(out, FAILURE_CUTLOST, TEXT_LOST);
    }
    freeze_end(h, id, h->now);
}

void db_snapshot_cmd_letgo(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t id;
    if (!parse_id(v, a, &id, out)) return;
    if (number_of(a->v[3]) && !v->leader.freeze->slots_changing) view_db_snapshot(v, id, 0, 0);
    freeze_end(v->leader.freeze, id, v->leader.freeze->now);
    reply_ok(out);
}

/* The node that leads the group then runs the attempt (node/db_snapshot/db_snapshot_attempt.c). */
void db_snapshot_cmd_attempt(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t ttl_ms = number_of(a->v[2]);
    if (ttl_ms && ttl_ms <= DB_SNAPSHOT_TTL_MAX_MS)
        view_refuse(v, VIEW_CROSS_GROUP);
    else
        reply_error(out, ERR_BAD);
}

/* ---- snapshot metadata in group 0 ---- */

static void row_key(struct buf *out, uint64_t id)
{
    uint8_t suffix[9] = {'c'};
    be64_put(suffix + 1, id);
    keys_system(out, bytes_of(suffix, sizeof suffix));
}

struct listing {
    struct buf rows;    /* the rows that have not expired, each preceded by its length */
    struct buf expired; /* the ids of the expired snapshots, 8 bytes each */
    uint64_t count;
    uint64_t now_ms;
};

static bool list_row(void *ctx, struct bytes key, struct bytes value)
{
    struct listing *l = ctx;
    struct db_snapshot_meta s;
    (void)key;
    if (!db_snapshot_meta_get(value, &s)) return true;
    if (s.expires_ms < l->now_ms) {
        buf_u64(&l->expired, s.id);
        return true;
    }
    buf_blob(&l->rows, value);
    l->count++;
    return true;
}

/* Reads all metadata rows. Returns false after a cache miss. */
static bool list_rows(struct view *v, struct listing *l)
{
    struct buf lo = {0}, hi = {0};
    *l = (struct listing){.now_ms = (uint64_t)v->now_ms};
    keys_system(&lo, BYTES("c"));
    keys_system(&hi, BYTES("d"));
    (void)view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, list_row, l);
    buf_deinit(&lo);
    buf_deinit(&hi);
    return !v->missed;
}

void db_snapshot_each(struct view *v, void (*each)(void *ctx, const struct db_snapshot_meta *s),
                      void *ctx)
{
    struct listing l;
    struct db_snapshot_meta s;
    (void)list_rows(v, &l);
    for (struct reader r = reader_of(buf_bytes(&l.rows)); reader_remaining(&r);)
        if (db_snapshot_meta_get(reader_blob(&r), &s)) each(ctx, &s);
    buf_deinit(&l.rows);
    buf_deinit(&l.expired);
}

static void row_delete(struct view *v, uint64_t id)
{
    SCOPED_BUF key = {0};
    row_key(&key, id);
    view_del(v, buf_bytes(&key));
}

/* Returns the optional last argument `i`, which names the user that may change only its own rows.
 */
static uint32_t owner_at(const struct cmd_args *a, uint32_t i)
{
    return i < a->count ? (uint32_t)number_of(a->v[i]) : 0;
}

static bool may_change(const struct db_snapshot_meta *s, uint32_t owner)
{
    return !owner || s->owner == owner;
}

/* Returns false after writing an error if `owner`, which may be 0, cannot add another snapshot. */
static bool has_room(const struct listing *l, uint32_t owner, struct reply *out)
{
    struct db_snapshot_meta s;
    uint32_t owned = 0, own = 0;
    for (struct reader r = reader_of(buf_bytes(&l->rows)); owner && reader_remaining(&r);) {
        if (!db_snapshot_meta_get(reader_blob(&r), &s)) continue;
        owned += s.owner != 0;
        own += s.owner == owner;
    }
    if (own >= DB_SNAPSHOTS_PER_OWNER_MAX || owned >= DB_SNAPSHOTS_OWNED_MAX)
        reply_failf(out, FAILURE_LIMIT,
                    "users that may not read all keys can have %d snapshots each, and %d together; "
                    "remove one with SNAPSHOT DROP",
                    DB_SNAPSHOTS_PER_OWNER_MAX, DB_SNAPSHOTS_OWNED_MAX);
    else if (l->count >= DB_SNAPSHOTS_MAX)
        reply_failf(out, FAILURE_LIMIT,
                    "there are %d snapshots, which is the limit; remove one with SNAPSHOT DROP",
                    DB_SNAPSHOTS_MAX);
    else
        return true;
    return false;
}

void db_snapshot_reply_too_old(struct reply *out)
{
    reply_failf(out, FAILURE_LIMIT,
                "the snapshot of a user that may not read all keys lasts at most %d seconds from "
                "its creation; use a shorter TTL, or create a new snapshot",
                (int)(DB_SNAPSHOT_OWNED_AGE_MAX_MS / 1000));
}

static void snapshot_put(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct db_snapshot_meta s;
    struct listing l;
    if (a->count < 4 || !db_snapshot_meta_get(a->v[3], &s) ||
        s.expires_ms > DB_SNAPSHOT_TTL_MAX_MS) {
        reply_error(out, ERR_BAD);
        return;
    }
    s.owner = owner_at(a, 4);
    if (list_rows(v, &l) && has_room(&l, s.owner, out)) {
        struct buf key = {0}, row = {0};
        struct reader expired = reader_of(buf_bytes(&l.expired));
        while (reader_remaining(&expired)) row_delete(v, reader_u64(&expired));
        row_key(&key, s.id);
        s.created_ms = l.now_ms;
        s.expires_ms += l.now_ms;
        db_snapshot_meta_put(&row, &s);
        view_put(v, buf_bytes(&key), buf_bytes(&row));
        buf_deinit(&key);
        buf_deinit(&row);
        reply_ok(out);
    }
    buf_deinit(&l.rows);
    buf_deinit(&l.expired);
}

static void snapshot_list(struct view *v, struct reply *out)
{
    struct listing l;
    if (list_rows(v, &l)) {
        struct reader r = reader_of(buf_bytes(&l.rows));
        reply_array(out, l.count);
        while (reader_remaining(&r)) reply_bulk(out, reader_blob(&r));
    }
    buf_deinit(&l.rows);
    buf_deinit(&l.expired);
}

static bool is_orphan(struct view *v, const struct db_snapshot_meta *s)
{
    EXTENSION_FOR_EACH (snapshot_owners, owner)
        if (owner->has_abandoned(v, s)) return true;
    return false;
}

static void snapshot_orphans(struct view *v, struct reply *out)
{
    struct listing l;
    struct buf cuts = {0};
    if (list_rows(v, &l)) {
        struct reader r = reader_of(buf_bytes(&l.rows));
        struct db_snapshot_meta s;
        while (reader_remaining(&r))
            if (db_snapshot_meta_get(reader_blob(&r), &s) && is_orphan(v, &s)) buf_u64(&cuts, s.id);
        if (!v->missed) reply_bulk(out, buf_bytes(&cuts));
    }
    buf_deinit(&l.rows);
    buf_deinit(&l.expired);
    buf_deinit(&cuts);
}

static void snapshot_leases(struct view *v, struct reply *out)
{
    struct listing l;
    struct buf leases = {0};
    if (list_rows(v, &l)) {
        struct db_snapshot_meta s;
        for (struct reader r = reader_of(buf_bytes(&l.rows)); reader_remaining(&r);) {
            if (!db_snapshot_meta_get(reader_blob(&r), &s)) continue;
            buf_u64(&leases, s.id);
            buf_u64(&leases, s.expires_ms - l.now_ms);
        }
        reply_bulk(out, buf_bytes(&leases));
    }
    buf_deinit(&l.rows);
    buf_deinit(&l.expired);
    buf_deinit(&leases);
}

/* A renewal never shortens the lease, so a late or repeated one is harmless. It never revives an
 * expired snapshot, because replicas may have released their state. */
static void snapshot_renew(struct view *v, const struct cmd_args *a, struct reply *out)
{
    if (a->count < 5 || number_of(a->v[4]) > DB_SNAPSHOT_TTL_MAX_MS) {
        reply_error(out, ERR_BAD);
        return;
    }
    struct buf key = {0}, row = {0};
    struct bytes value;
    struct db_snapshot_meta s;
    uint64_t now_ms = (uint64_t)v->now_ms, until_ms = now_ms + number_of(a->v[4]);
    row_key(&key, number_of(a->v[3]));
    enum view_result found = view_get(v, buf_bytes(&key), &value);
    uint32_t owner = owner_at(a, 5);
    bool exists = found == VIEW_FOUND && db_snapshot_meta_get(value, &s) &&
                  s.expires_ms >= now_ms && may_change(&s, owner);
    if (exists && owner && until_ms > s.created_ms + DB_SNAPSHOT_OWNED_AGE_MAX_MS) {
        db_snapshot_reply_too_old(out);
    } else if (exists) {
        if (s.expires_ms < until_ms) s.expires_ms = until_ms;
        db_snapshot_meta_put(&row, &s);
        view_put(v, buf_bytes(&key), buf_bytes(&row));
        reply_bulk(out, buf_bytes(&row));
    } else if (found != VIEW_MISS) {
        reply_nil(out);
    }
    buf_deinit(&key);
    buf_deinit(&row);
}

/* GET and DROP: replies with the metadata row, or nil. DROP also deletes it. */
static void snapshot_one(struct view *v, const struct cmd_args *a, bool drop, struct reply *out)
{
    SCOPED_BUF key = {0};
    struct bytes value;
    struct db_snapshot_meta s;
    uint64_t id = a->count > 3 ? number_of(a->v[3]) : 0;
    row_key(&key, id);
    enum view_result found = view_get(v, buf_bytes(&key), &value);
    bool exists = found == VIEW_FOUND && db_snapshot_meta_get(value, &s) &&
                  (drop ? may_change(&s, owner_at(a, 4)) : s.expires_ms >= (uint64_t)v->now_ms);
    if (exists)
        reply_bulk(out, value);
    else if (found != VIEW_MISS)
        reply_nil(out);
    if (exists && drop) view_del(v, buf_bytes(&key));
}

static void cmd_snapshot(struct view *v, const struct cmd_args *a, struct reply *out)
{
    if (arg_is(a, 2, "put"))
        snapshot_put(v, a, out);
    else if (arg_is(a, 2, "list"))
        snapshot_list(v, out);
    else if (arg_is(a, 2, "orphans"))
        snapshot_orphans(v, out);
    else if (arg_is(a, 2, "leases"))
        snapshot_leases(v, out);
    else if (arg_is(a, 2, "renew"))
        snapshot_renew(v, a, out);
    else if (arg_is(a, 2, "get") || arg_is(a, 2, "drop"))
        snapshot_one(v, a, arg_is(a, 2, "drop"), out);
    else
        reply_error(out, ERR_BAD);
}

#define INTERNAL_ROW(name, arity, flags, fn, summary)                                              \
    {                                                                                              \
        name, "synod", arity, CMD_INTERNAL | CMD_NOSCRIPT | CMD_GROUP | (flags), 0, 0, 0,          \
            CMD_FANOUT_NONE, fn, "cluster", "synod 0.1", "O(1)", summary, ""                       \
    }

const struct command db_snapshot_commands[] = {
    INTERNAL_ROW("freeze", -3, CMD_READONLY, db_snapshot_cmd_freeze,
                 "Reserves a group for a database snapshot"),
    INTERNAL_ROW("letgo", 4, CMD_WRITE, db_snapshot_cmd_letgo,
                 "Aborts a snapshot attempt, or releases the state of a dropped snapshot"),
    INTERNAL_ROW("resume", 4, CMD_READONLY, db_snapshot_cmd_resume,
                 "Ends the freeze of a group, and reports whether it was uninterrupted"),
    INTERNAL_ROW("snap", 5, CMD_WRITE, db_snapshot_cmd_snap,
                 "Freezes a group, and makes each replica retain its state for a snapshot"),
    INTERNAL_ROW("snapshot", -3, CMD_WRITE, cmd_snapshot,
                 "Changes snapshot metadata: PUT, RENEW, DROP"),
    INTERNAL_ROW("snapshot-attempt", 4, CMD_READONLY, db_snapshot_cmd_attempt,
                 "Makes this leader coordinate one attempt to take a snapshot"),
    INTERNAL_ROW("snapshot-read", -3, CMD_READONLY, cmd_snapshot,
                 "Reads snapshot metadata: GET, LIST, LEASES, ORPHANS"),
};
const size_t db_snapshot_command_count = COUNT_OF(db_snapshot_commands);
