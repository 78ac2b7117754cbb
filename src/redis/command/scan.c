#include "redis/command/scan.h"
#include "redis/command/scan_moment.h"
#include "shard/lock_table.h"
#include "redis/acl/user.h"
#include "redis/types/value_type.h"

#include "base/assert.h"
#include "base/assert_scope.h"
#include "ring/slot.h"
#include "shard/key_layout.h"

#define HASH48_MASK (((uint64_t)1 << 48) - 1)
#define HASH_REST   (48 - SCAN_HASH_BITS) /* bits of the stored hash that a cursor omits */
#define HASH_MASK   (((uint64_t)1 << SCAN_HASH_BITS) - 1)
#define SEEK_NS     5000 /* opens an iterator over the memtables and the storage engine */
/* A range of a scan includes gaps of up to this many empty slots, which saves seeks. */
#define GAP_SLOTS_MAX 16
#define RUN_SLOTS_MAX 1024         /* bounds the search for the end of a range */
#define STEP_BYTES    (256u << 10) /* of the keys in one group's part of a SCAN page */
#define POSITION_AT   3            /* in the key of a meta row, after the slot and the kind */
#define CURSOR_END    ((uint64_t)SLOT_COUNT << SCAN_HASH_BITS)

_Static_assert(CURSOR_END == (uint64_t)1 << SCAN_CURSOR_BITS,
               "cursors cover exactly the key space");

/* ---- options and replies ---- */

bool scan_cursor_parse(struct bytes text, uint64_t *cursor, struct reply *out)
{
    uint64_t v = 0;
    bool fits = text.size > 0;
    for (size_t i = 0; fits && i < text.size; i++) {
        unsigned digit = (unsigned)text.data[i] - '0';
        v = v * 10 + digit;
        fits = digit <= 9 && v >> SCAN_CURSOR_BITS == 0;
    }
    if (!fits) {
        reply_error(out, "ERR invalid cursor");
        return false;
    }
    *cursor = v;
    return true;
}

bool scan_options_parse(struct scan_options *s, const struct cmd_args *a, uint32_t at, uint8_t of,
                        struct reply *out)
{
    *s = (struct scan_options){.count = 10};
    for (uint32_t i = at; i < a->count; i++) {
        bool more = i + 1 < a->count;
        int64_t count;
        if (more && bytes_equal_nocase(a->v[i], "count")) {
            if (!bytes_to_i64(a->v[++i], &count)) {
                reply_error(out, ERR_NOT_INTEGER);
                return false;
            }
            if (count < 1) {
                reply_error(out, ERR_SYNTAX);
                return false;
            }
            s->count = (uint64_t)count;
        } else if (more && bytes_equal_nocase(a->v[i], "match")) {
            s->pattern = a->v[++i];
            s->has_pattern = true;
        } else if (more && !of && bytes_equal_nocase(a->v[i], "type")) {
            s->type = value_type_named(a->v[++i]); /* as in Redis, an unknown type matches no key */
            s->has_type = true;
        } else if (more && !of && bytes_equal_nocase(a->v[i], "minsize")) {
            if (!bytes_to_i64(a->v[++i], &count) || count < 0) {
                reply_error(out, "ERR MINSIZE must be a number of bytes");
                return false;
            }
            s->bytes_min = (uint64_t)count;
        } else if (!of && bytes_equal_nocase(a->v[i], "withsizes")) {
            s->with_sizes = true;
        } else if (bytes_equal_nocase(a->v[i], "novalues")) {
            if (of != OBJECT_HASH) {
                reply_error(out, "ERR NOVALUES option can only be used in HSCAN");
                return false;
            }
            s->no_values = true;
        } else if (of == OBJECT_ZSET && bytes_equal_nocase(a->v[i], "noscores")) {
            s->no_values = true;
        } else {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
    }
    return true;
}

void scan_reply_key(struct reply *out, const struct scan_options *s, const struct object *o)
{
    if (!s->with_sizes) return reply_bulk(out, o->key);
    reply_array(out, 4);
    reply_bulk(out, o->key);
    reply_bulk_str(out, value_type_of(o->type)->name);
    reply_i64(out, (int64_t)o->live_bytes);
    reply_i64(out, o->slot);
}

void scan_reply(struct reply *out, uint64_t cursor, size_t count, struct buf *items)
{
    ASSERT(cursor >> SCAN_CURSOR_BITS <= 1); /* 1 for a bookmark (node/router/fanout.c) */
    reply_array(out, 2);
    reply_bulk_i64(out, (int64_t)cursor);
    reply_array(out, count);
    reply_append_part(out, items);
}

/* ---- iteration ---- */

struct walk {
    struct view *view;
    scan_each *each;
    void *ctx;
    /* the cursor to seek to, after reaching a row that is not a key's meta record */
    uint64_t jump;
    bool stopped;
    /* The position (scan.h) of the current key, and the one at which the first range begins. */
    struct bytes position, first_position;
};

/* Returns true if a transaction has read this expired key while it was still live. That transaction
 * may yet extend its life, so a scan still lists the key. A command that names the key waits for
 * the transaction instead. A follower does not know the locks, and leaves the scan to the
 * leader. */
static bool is_read_locked(struct view *v, const struct object *o)
{
    if (v->at_follower) view_refuse(v, VIEW_RETRY_LATER);
    struct assert_scope *scope = assert_suspend(); /* assertions in the lock table are fatal */
    bool held = v->leader.locks && !v->locking &&
                locks_read_by(v->leader.locks, v->db, o->key, o->expire_ms);
    assert_resume(scope);
    return held;
}

/* Within a slot, the meta records of one database are adjacent. On any other row, the scan seeks to
 * the meta records of this slot, or to those of the next slot if it has already passed them. */
static bool walk_record(void *ctx, struct bytes key, struct bytes value)
{
    struct walk *w = ctx;
    struct object o;
    ASSERT(key.size >= 3);
    uint16_t slot = be16_get(key.data);
    uint8_t kind = keys_meta_kind(w->view->db);

    if (key.data[2] != kind) {
        w->jump = scan_slot_cursor((uint16_t)(slot + (key.data[2] > kind)));
        return false;
    }
    ASSERT(key.size >= KEYS_META_HEAD);
    if (!object_decode(key, value, &o)) return true;
    if (w->view->user && !user_may_read(w->view->user, w->view->db, o.key))
        o = (struct object){0}; /* a key that the user may not read only counts as visited */

    if (o.expire_ms >= 0 && o.expire_ms < view_expiry_ms(w->view) && !is_read_locked(w->view, &o))
        o.type = OBJECT_NONE;
    uint64_t cursor = scan_slot_cursor(slot) | (be64_get(key.data + 1) & HASH48_MASK) >> HASH_REST;
    w->position = keys_suffix(key, POSITION_AT);
    w->stopped = !w->each(w->ctx, cursor, &o);
    return !w->stopped;
}

/* Advances *from to the next slot that may have keys, and returns the end of the run of such slots.
 * The slots between the runs may hold any amount of other databases and of deleted keys. */
static uint16_t next_run(const struct view *v, uint64_t *from, uint16_t slot_end)
{
    const struct view_source *source = &v->source;
    const uint8_t *slots;
    if (!source->occupied || v->dbs_written >> v->db & 1 ||
        !source->occupied(source->ctx, v->db, &slots))
        return slot_end;
    uint16_t first = slots ? (uint16_t)(*from >> SCAN_HASH_BITS) : slot_end;
    while (first < slot_end && !slots[first - v->slot_lo]) first++;
    if (*from < scan_slot_cursor(first)) *from = scan_slot_cursor(first);
    uint16_t end = first;
    for (uint16_t slot = first;
         slot < slot_end && slot <= end + GAP_SLOTS_MAX && slot < first + RUN_SLOTS_MAX; slot++)
        if (slots[slot - v->slot_lo]) end = slot + 1;
    return end;
}

/* Reads from the cursor up to the end of a slot, or to the first row that is no meta record. */
static enum view_result walk_range(struct walk *w, uint64_t from, uint16_t slot_end)
{
    struct view *v = w->view;
    SCOPED_BUF lo = {0}, hi = {0};
    keys_meta_from(&lo, (uint16_t)(from >> SCAN_HASH_BITS), v->db, (from & HASH_MASK) << HASH_REST);
    if (w->first_position.size) {
        buf_truncate(&lo, POSITION_AT);
        buf_append_bytes(&lo, w->first_position);
    }
    keys_slot(&hi, slot_end);
    w->jump = scan_slot_cursor(slot_end);
    return v->cleared_dbs >> v->db & 1
               ? view_range_written(v, buf_bytes(&lo), buf_bytes(&hi), walk_record, w)
               : view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, walk_record, w);
}

static bool walk_slots(struct walk *w, uint64_t from, uint16_t slot_end, uint64_t work_ns,
                       uint64_t *rest)
{
    struct view *v = w->view;
    uint64_t first = from;
    uint16_t run_end = 0;
    ASSERT(slot_end <= SLOT_COUNT);
    while (from < scan_slot_cursor(slot_end)) {
        if (from >= scan_slot_cursor(run_end)) run_end = next_run(v, &from, slot_end);
        if (from >= scan_slot_cursor(slot_end)) break;
        if (from != first) w->first_position = (struct bytes){0};
        if (walk_range(w, from, run_end) == VIEW_MISS || w->stopped) break;
        ASSERT(w->jump > from);
        from = w->jump;
        if (from >= scan_slot_cursor(slot_end) || !view_work(v, SEEK_NS)) break;
        if (v->work <= work_ns) continue;
        *rest = from;
        break;
    }
    return !v->missed;
}

bool scan_slots_within(struct view *v, uint64_t from, uint16_t slot_end, scan_each *each, void *ctx,
                       uint64_t work_ns, uint64_t *rest)
{
    return walk_slots(&(struct walk){v, each, ctx}, from, slot_end, work_ns, rest);
}

bool scan_slots(struct view *v, uint64_t from, uint16_t slot_end, scan_each *each, void *ctx)
{
    return scan_slots_within(v, from, slot_end, each, ctx, UINT64_MAX, &from);
}

struct row_head {
    uint16_t slot;
    uint8_t kind;
};

static bool take_head(void *ctx, struct bytes key, struct bytes value)
{
    (void)value;
    *(struct row_head *)ctx = (struct row_head){be16_get(key.data), key.data[2]};
    return false;
}

uint64_t scan_databases(struct view *v, uint16_t slot, uint16_t slot_end)
{
    struct buf lo = {0}, hi = {0};
    struct row_head row;
    uint64_t dbs = 0;
    keys_slot(&lo, slot);
    keys_slot(&hi, slot_end);
    while (view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, take_head, &row) == VIEW_FOUND) {
        uint8_t db = row.kind > KEYS_DB_META ? row.kind - KEYS_DB_META : 0;
        if (row.kind == keys_meta_kind(db) && db != KEYS_HIDDEN_DB) dbs |= 1ull << db;
        keys_kind(&lo, row.slot, keys_meta_kind(row.kind < KEYS_META ? 0 : db + 1));
    }
    buf_deinit(&lo);
    buf_deinit(&hi);
    return dbs;
}

/* Returns true if the slot belongs to this group. The node routes these commands by slot, and the
 * slot may have moved since. The client must then retry, because an empty reply would be mistaken
 * for an empty slot. */
static bool slot_is_here(const struct view *v, uint64_t slot, struct reply *out)
{
    if (slot >= v->slot_lo && slot < v->slot_hi) return true;
    reply_failf(out, FAILURE_TRYAGAIN,
                "slot %llu moved to another group while the command was in flight; send it again",
                (unsigned long long)slot);
    return false;
}

/* Returns true if a reply may name the key. A key that the user may not read has no name. */
static bool is_listed(struct view *v, const struct object *o)
{
    bool expired = o->type == OBJECT_NONE && o->key.data;
    if (expired) view_note_kept(v, o->expire_ms);
    return o->type != OBJECT_NONE;
}

/* ---- SCAN ---- */

struct scan {
    struct view *view;
    const struct scan_options *options;
    struct reply items;
    size_t count;
    uint64_t visited, cursor; /* the cursor is that of the last key visited */
    uint64_t next;            /* cursor of the first key not visited */
    struct walk walk;
    bool may_divide;     /* the request has the option FROM */
    struct buf position; /* of the first key not visited, if the last one has its cursor too */
};

/* A cursor cannot point between keys that have the same one, so COUNT does not separate them. */
static bool scan_one(void *ctx, uint64_t cursor, const struct object *o)
{
    struct scan *s = ctx;
    bool is_full = s->items.out->size >= STEP_BYTES || view_should_yield(s->view);
    bool enough = s->visited >= s->options->count || (s->visited && is_full);
    bool divides =
        s->may_divide && cursor == s->cursor && (is_full || s->visited >= SCAN_STEP_KEYS_MAX);
    if (enough && (cursor != s->cursor || divides)) {
        if (divides) buf_append_bytes(&s->position, s->walk.position);
        s->next = cursor;
        return false;
    }
    s->visited++;
    s->cursor = cursor;
    bool wanted = is_listed(s->view, o) && scan_selects(s->options, o);
    if (wanted && scan_matches(s->view, s->options, o->key)) {
        scan_reply_key(&s->items, s->options, o);
        s->count++;
    }
    return true;
}

/* SCAN cursor [MATCH pattern] [COUNT n] [TYPE type]: computes this group's part of a page. The
 * client's node assembles the page from consecutive groups (node/router/fanout.c). Visits up to
 * COUNT keys, whether they match or not, and more only if their hashes are equal. The reply holds
 * the next cursor, the number of keys visited, and the matching keys. With FROM (scan.h), a
 * position may precede the keys. */
void scan_cmd_scan(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct scan_options options;
    SCOPED_BUF items = {0};
    uint64_t cursor;
    bool has_from = a->count > 3 && bytes_equal(a->v[a->count - 2], BYTES("FROM"));
    struct cmd_args others = {a->v, a->count - (has_from ? 2 : 0)};

    if (!scan_cursor_parse(a->v[1], &cursor, out) ||
        !scan_options_parse(&options, &others, 2, OBJECT_NONE, out) ||
        !slot_is_here(v, cursor >> SCAN_HASH_BITS, out))
        return;

    options.count = u64_min(options.count, SCAN_STEP_KEYS_MAX);
    struct scan s = {v, &options, reply_part(out, &items), .next = scan_slot_cursor(v->slot_hi)};
    s.walk = (struct walk){v, scan_one, &s};
    s.may_divide = has_from;
    if (has_from) s.walk.first_position = a->v[a->count - 1];
    if (walk_slots(&s.walk, cursor, v->slot_hi, UINT64_MAX, &cursor)) {
        ASSERT(s.next > cursor || s.position.size);
        reply_array(out, s.position.size ? 4 : 3);
        reply_i64(out, s.next == CURSOR_END ? 0 : (int64_t)s.next);
        reply_i64(out, (int64_t)s.visited);
        if (s.position.size) reply_bulk(out, buf_bytes(&s.position));
        reply_array(out, s.count);
        reply_append_part(out, &items);
    }
    buf_deinit(&s.position);
}

/* ---- KEYS and the slot commands ---- */

struct listing {
    struct view *view;
    struct scan_options options; /* only the pattern is used */
    struct reply items;
    size_t count, limit;
    bool all; /* include expired keys */
};

static bool list_one(void *ctx, uint64_t cursor, const struct object *o)
{
    struct listing *l = ctx;
    (void)cursor;
    if (l->count == l->limit) return false;
    if ((l->all ? o->key.data != NULL : is_listed(l->view, o)) &&
        scan_matches(l->view, &l->options, o->key)) {
        if (l->view->lifetime.tracked && o->expire_ms >= l->view->now_ms)
            view_note_lifetime(l->view, o->expire_ms);
        reply_bulk(&l->items, o->key);
        l->count++;
    }
    return true;
}

static void list_reply(struct view *v, struct listing *l, uint16_t slot, uint16_t slot_end,
                       struct reply *out)
{
    SCOPED_BUF items = {0};
    l->view = v;
    l->items = reply_part(out, &items);
    if (scan_slots(v, scan_slot_cursor(slot), slot_end, list_one, l)) {
        reply_array(out, l->count);
        reply_append_part(out, &items);
    }
}

uint64_t scan_list_keys(struct view *v, struct bytes pattern, struct reply *items)
{
    struct listing l = {v, {.pattern = pattern, .has_pattern = true}, *items, .limit = SIZE_MAX};
    (void)scan_slots(v, scan_slot_cursor(v->slot_lo), v->slot_hi, list_one, &l);
    return l.count;
}

/* KEYS pattern: replies with the matching keys of this group. */
void scan_cmd_keys(struct view *v, const struct cmd_args *a, struct reply *out)
{
    if (v->ends_transaction) return scan_moment_run(v, &a->v[1], out);
    struct listing l = {.options = {.pattern = a->v[1], .has_pattern = true}, .limit = SIZE_MAX};
    list_reply(v, &l, v->slot_lo, v->slot_hi, out);
}

static bool parse_slot(struct bytes text, uint16_t *slot, struct reply *out)
{
    int64_t n;
    if (!bytes_to_i64(text, &n) || n < 0 || n >= SLOT_COUNT) {
        reply_error(out, "ERR Invalid or out of range slot");
        return false;
    }
    *slot = (uint16_t)n;
    return true;
}

static bool count_one(void *ctx, uint64_t cursor, const struct object *o)
{
    (void)cursor;
    *(int64_t *)ctx += o->key.data != NULL;
    return true;
}

bool scan_reads_all(const struct view *v)
{
    const struct user *u = v->user;
    return !u ||
           (u->selector->all_keys_access & ACL_ACCESS_READ && u->selector->databases >> v->db & 1);
}

uint64_t scan_count_keys(struct view *v)
{
    int64_t count = 0;
    if (scan_reads_all(v)) return (uint64_t)view_keys(v);
    (void)scan_slots(v, scan_slot_cursor(v->slot_lo), v->slot_hi, count_one, &count);
    return (uint64_t)count;
}

void scan_cmd_dbsize(struct view *v, const struct cmd_args *a, struct reply *out)
{
    (void)a;
    if (v->ends_transaction) return scan_moment_run(v, NULL, out);
    uint64_t count = scan_count_keys(v);
    if (!v->missed) reply_i64(out, (int64_t)count);
}

/* CLUSTER COUNTKEYSINSLOT slot. As in DBSIZE, expired keys count until they are deleted. */
void scan_cmd_countkeysinslot(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint16_t slot;
    int64_t count = 0;
    if (!parse_slot(a->v[2], &slot, out) || !slot_is_here(v, slot, out)) return;
    if (scan_slots(v, scan_slot_cursor(slot), (uint16_t)(slot + 1), count_one, &count))
        reply_i64(out, count);
}

/* CLUSTER GETKEYSINSLOT slot count. Lists the same keys that COUNTKEYSINSLOT counts. */
void scan_cmd_getkeysinslot(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint16_t slot;
    int64_t limit;
    if (!parse_slot(a->v[2], &slot, out)) return;
    if (!bytes_to_i64(a->v[3], &limit)) return reply_error(out, ERR_NOT_INTEGER);
    if (limit < 0) return reply_error(out, "ERR Invalid number of keys");
    if (!slot_is_here(v, slot, out)) return;

    struct listing l = {.limit = (size_t)limit, .all = true};
    list_reply(v, &l, slot, (uint16_t)(slot + 1), out);
}

/* ---- RANDOMKEY ---- */

#define SAMPLE 16 /* keys to choose from; this evens out the gaps between hashes */

struct sample {
    struct view *view;
    struct buf chosen;
    uint64_t end; /* stop at this cursor */
    uint32_t seen;
};

/* Reservoir sampling of one key: the n-th key replaces the choice with probability 1/n. */
static bool sample_one(void *ctx, uint64_t cursor, const struct object *o)
{
    struct sample *s = ctx;
    if (cursor >= s->end || s->seen == SAMPLE) return false;
    if (!is_listed(s->view, o)) return true;
    s->seen++;
    if (prng_below(&s->view->random, s->seen) == 0) {
        buf_clear(&s->chosen);
        buf_append_bytes(&s->chosen, o->key);
    }
    return s->seen < SAMPLE;
}

/* RANDOMKEY: picks one of the SAMPLE keys that follow a random cursor, wrapping around at the end
 * of the group. Replies nil if the group has no key. */
void scan_cmd_randomkey(struct view *v, const struct cmd_args *a, struct reply *out)
{
    (void)a;
    uint64_t lo = scan_slot_cursor(v->slot_lo), hi = scan_slot_cursor(v->slot_hi);
    uint64_t from = lo + prng_below(&v->random, hi - lo);
    struct sample s = {.view = v, .end = hi};

    bool ok = scan_slots(v, from, v->slot_hi, sample_one, &s);
    s.end = from;
    ok = ok && scan_slots(v, lo, v->slot_hi, sample_one, &s);
    if (!ok) {
        /* cache miss: the command will run again */
    } else if (s.seen) {
        reply_bulk(out, buf_bytes(&s.chosen));
    } else {
        reply_nil(out);
    }
    buf_deinit(&s.chosen);
}
