#include "redis/command/scan_txn.h"
#include "redis/command/database.h"
#include "redis/command/scan.h"
#include "redis/acl/user.h"
#include "redis/encoding/fields.h"
#include "redis/internal/page.h"
#include "redis/index/catalog.h"
#include "shard/effects.h"
#include "shard/remote_rows.h"

#define PAGE_HEAD    12   /* bytes of its key before the pattern */
#define PAGE_KEYS    1000 /* matching keys per page; few enough for Lua's unpack */
#define PAGE_RECORDS 5000 /* the same for SWAPDB, because each further page costs a round trip */
#define PAGE_BYTES   (1u << 20)
#define PAGE_NS      4000000
#define PAGE_NS_MAX  8000000    /* a page ends here even if the next key is still far away */
#define WORK_MAX     100000000  /* nanoseconds for one page, with any pattern */
#define FOUND_MAX    (8u << 20) /* bytes of pages that one command may read */
#define SWAP_MAX     20000      /* keys per SWAPDB, during which both databases accept no writes */
#define TEXT_MANY                                                                                  \
    "the command covers too many keys to run inside a script or transaction; nothing was "         \
    "changed; send it as a separate command"
#define TEXT_COUNT                                                                                 \
    "a page of SCAN inside a script or transaction is limited to 8 MiB; nothing was changed; "     \
    "lower COUNT and follow the cursor"
#define TEXT_SWAP_SIZE                                                                             \
    "SWAPDB rewrites every key in one transaction, so it is limited to 20,000 keys and "           \
    "8 MiB of names and small values; nothing was changed; let clients SELECT the other "          \
    "database, or use MOVE"
#define TYPE_HAS_RECORD 0x40 /* in a page: the key ends with its meta record */
#define TYPE_HAS_BYTES  0x80 /* in a page, always: the key's live bytes follow its object id */
#define CURSOR_END      scan_slot_cursor(SLOT_COUNT)

/* A list of keys in the encoding of a page, and the progress of the scan that collects them. */
struct found {
    struct view *view;
    struct scan_options options;
    struct buf keys;
    uint64_t count, visited;
    uint64_t last, next; /* cursors of the last key visited, and of the next page */
    bool records;        /* the keys come with their meta records */
    uint8_t clears;      /* for a flush, the flags of its pages */
};

static void put_record(struct buf *out, const struct object *o)
{
    SCOPED_BUF record = {0};
    object_encode(&record, o, o->objid);
    buf_blob(out, buf_bytes(&record));
}

static void found_add(struct found *f, const struct object *o)
{
    bool has_record = f->records && o->type != OBJECT_NONE;
    buf_blob(&f->keys, o->key);
    buf_u8(&f->keys, o->type | TYPE_HAS_BYTES | (has_record ? TYPE_HAS_RECORD : 0));
    buf_u64(&f->keys, (uint64_t)o->expire_ms);
    buf_u64(&f->keys, o->objid);
    buf_varint(&f->keys, o->live_bytes);
    if (has_record) put_record(&f->keys, o);
    f->count++;
}

static bool found_next(const struct view *v, struct reader *r, struct object *o)
{
    if (!reader_remaining(r)) return false;
    *o = (struct object){.key = reader_blob(r)};
    o->type = reader_u8(r);
    o->expire_ms = (int64_t)reader_u64(r);
    o->objid = reader_u64(r);
    o->live_bytes = reader_varint(r);
    o->type &= (uint8_t)~TYPE_HAS_BYTES;
    if (o->type & TYPE_HAS_RECORD && !object_decode_value(reader_blob(r), o)) return false;
    o->slot = view_slot(v, o->key);
    return !r->bad;
}

/* The leader has judged the key at the time of its page, which may precede the transaction's. */
static bool is_live(const struct view *v, const struct object *o)
{
    return o->type != OBJECT_NONE && (o->expire_ms < 0 || o->expire_ms >= view_expiry_ms(v));
}

static bool add_if_matching(void *ctx, uint64_t cursor, const struct object *o)
{
    struct found *f = ctx;
    if (cursor >= f->next) return false;
    if (!scan_matches(f->view, &f->options, o->key)) return true;
    if (f->view->locking && o->expire_ms >= f->view->now_ms)
        view_note_lifetime(f->view, o->expire_ms);
    found_add(f, o);
    return true;
}

/* ---- the type of page ---- */

static bool page_decode(struct bytes key, struct page_request *out)
{
    if (key.size < PAGE_HEAD || key.data[2] != KEYS_PAGE) return false;
    out->traits = PAGE_SCANS | (be64_get(key.data + 4) ? 0 : PAGE_STARTS_SCAN);
    out->db = key.data[3] & (KEYS_DATABASES - 1);
    if (key.data[3] & SCAN_TXN_PAGE_CLEARS)
        out->cleared_dbs = key.data[3] & SCAN_TXN_PAGE_ALL ? UINT64_MAX : 1ull << out->db;
    return true;
}

static void page_key_at(struct buf *out, struct bytes key, uint16_t slot)
{
    keys_kind(out, slot, KEYS_PAGE);
    buf_u8(out, key.data[3]);
    buf_u64(out, scan_slot_cursor(slot));
    buf_append_bytes(out, keys_suffix(key, PAGE_HEAD));
}

static void page_put_lock(struct buf *items, struct bytes key)
{
    struct page_request page = page_of(key);
    if (page.cleared_dbs)
        locks_put_clear(items, be16_get(key.data), page.cleared_dbs);
    else
        locks_put_item(items, LOCK_GROUP, page.db, bytes_of(key.data, 2));
}

static bool fill_page(void *ctx, uint64_t cursor, const struct object *o)
{
    struct found *f = ctx;
    uint64_t keys_max = f->records ? PAGE_RECORDS : PAGE_KEYS;
    bool full = f->count >= keys_max || f->keys.size > PAGE_BYTES || f->view->work > PAGE_NS;
    if (full && f->visited && cursor != f->last) {
        f->next = cursor;
        return false;
    }
    f->last = cursor;
    f->visited++;
    return add_if_matching(f, cursor, o);
}

static bool page_build(struct view *v, struct lock_owner *o, struct bytes key, struct buf *out)
{
    (void)o;
    struct reader r = reader_of(keys_suffix(key, 4));
    struct found f = {v, .next = scan_slot_cursor(v->slot_hi)};
    struct buf page = {0};
    uint64_t cursor = reader_u64(&r);
    bool counts = !reader_remaining(&r);
    f.options = (struct scan_options){.pattern = reader_blob(&r), .has_pattern = true};
    f.records = reader_remaining(&r) > 0;
    v->work_max = WORK_MAX;
    uint64_t page_ns = PAGE_NS_MAX;
    /* A count covers the whole group, so the group must start where the previous page ended. */
    uint64_t first = scan_slot_cursor(v->slot_lo);
    if (counts ? cursor != first : cursor < first || cursor >= f.next) {
        view_refuse(v, VIEW_CROSS_GROUP);
        return false;
    }
    if (counts || scan_slots_within(v, cursor, v->slot_hi, fill_page, &f, page_ns, &f.next)) {
        buf_u64(&page, f.next);
        buf_u64(&page, counts ? (uint64_t)view_keys(v) : f.visited);
        buf_append_bytes(&page, buf_bytes(&f.keys));
        if (key.data[3] & SCAN_TXN_PAGE_CLEARS) {
            buf_u32(&page, v->follow.epoch);
            buf_u64(&page, v->objids.next);
        }
        remote_rows_encode_one(key, buf_bytes(&page), out);
    }
    buf_deinit(&page);
    buf_deinit(&f.keys);
    return !v->missed;
}

const struct page_type scan_page_type = {page_decode, page_key_at, page_put_lock, page_build};

/* ---- at the coordinator ---- */

static bool is_cleared(const struct view *v)
{
    return v->cleared_dbs >> v->db & 1;
}

static enum view_result no_rows(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                view_each *each, void *each_ctx)
{
    (void)ctx;
    (void)lo;
    (void)hi;
    (void)reverse;
    (void)each;
    (void)each_ctx;
    return VIEW_ABSENT;
}

/* Adds the keys between cursors `from` and f->next that the transaction itself has written. */
static void add_own_writes(struct found *f, uint64_t from)
{
    struct view *v = f->view;
    struct view_source source = v->source;
    const struct user *user = v->user;
    uint64_t work_max = v->work_max;
    v->source.range = no_rows;
    v->user = NULL;
    v->work_max = v->work + WORK_MAX;
    (void)scan_slots(v, from, (uint16_t)(((f->next - 1) >> SCAN_HASH_BITS) + 1), add_if_matching,
                     f);
    v->source = source;
    v->user = user;
    v->work_max = work_max;
}

/* Sets `keys` to the keys of the page at f->next, and advances f->next. Returns false at the end of
 * the key space or after a cache miss. */
static bool open_page(struct found *f, struct reader *keys)
{
    struct buf key = {0};
    struct bytes page;
    uint64_t from = f->next;
    if (from >= CURSOR_END) return false;
    if (is_cleared(f->view) && !f->clears) { /* only the transaction's own keys remain */
        *keys = reader_of((struct bytes){0});
        f->next = CURSOR_END;
        return true;
    }
    keys_kind(&key, (uint16_t)(from >> SCAN_HASH_BITS), KEYS_PAGE);
    buf_u8(&key, f->clears | f->view->db);
    buf_u64(&key, from);
    if (f->options.has_pattern) buf_blob(&key, f->options.pattern);
    if (f->records) buf_u8(&key, 1);
    (void)view_get(f->view, buf_bytes(&key), &page);
    buf_deinit(&key);
    *keys = reader_of(page);
    f->next = reader_u64(keys);
    f->visited += reader_u64(keys);
    return f->next > from && f->next <= CURSOR_END;
}

/* Like open_page, but adds the keys to `f`, taking the transaction's own writes into account. */
static bool read_page(struct found *f)
{
    struct view *v = f->view;
    SCOPED_BUF key = {0};
    struct reader r;
    uint64_t from = f->next;
    if (!open_page(f, &r)) return false;
    for (struct object o; found_next(v, &r, &o);) {
        keys_meta(&key, o.slot, v->db, o.key);
        if (!view_has_written(v, buf_bytes(&key))) found_add(f, &o);
    }
    if (f->options.has_pattern) add_own_writes(f, from);
    return !v->missed;
}

/* Fetches the pages of the view's database without decoding them, and adds to *bytes and *keys.
 * Starts at f->next, and stops at a cache miss, or once *bytes exceeds FOUND_MAX or *keys exceeds
 * keys_max. */
static void skim_all(const struct found *f, size_t *bytes, uint64_t *keys, uint64_t keys_max)
{
    struct found skim = {f->view, f->options, .next = f->next, .records = f->records};
    for (struct reader r; *bytes <= FOUND_MAX && *keys <= keys_max && open_page(&skim, &r);) {
        *bytes += reader_remaining(&r);
        *keys += skim.visited;
        skim.visited = 0;
    }
}

/* Reads all pages. Each missing page restarts the evaluation, so the keys are decoded only once all
 * pages have arrived. Returns false after a cache miss, or after writing an error. */
static bool read_all(struct found *f, struct reply *out)
{
    size_t size = f->keys.size;
    f->next = 0;
    skim_all(f, &size, &(uint64_t){0}, UINT64_MAX);
    if (size > FOUND_MAX) {
        reply_failf(out, FAILURE_LIMIT, f->records ? TEXT_SWAP_SIZE : TEXT_MANY);
        return false;
    }
    while (!f->view->missed && read_page(f)) continue;
    return !f->view->missed;
}

/* Returns the number of collected keys that are live, selected and readable by the user.
 * Appends those with an index in [from, to) to the reply. */
static size_t reply_visible(const struct found *f, size_t from, size_t to, struct reply *out)
{
    struct view *v = f->view;
    size_t count = 0;
    struct reader r = reader_of(buf_bytes(&f->keys));
    for (struct object o; !v->missed && found_next(v, &r, &o);) {
        if (!is_live(v, &o)) {
            view_note_kept(v, o.expire_ms);
            continue;
        }
        if (!scan_selects(&f->options, &o)) continue;
        if (v->user && !user_may_read(v->user, v->db, o.key)) continue;
        if (count >= from && count < to) scan_reply_key(out, &f->options, &o);
        count++;
    }
    return count;
}

static void reply_all_visible(const struct found *f, struct reply *out)
{
    reply_array(out, reply_visible(f, 0, 0, out));
    (void)reply_visible(f, 0, SIZE_MAX, out);
}

static void keys(struct found *f, struct bytes pattern, struct reply *out)
{
    f->options.pattern = pattern;
    if (read_all(f, out)) reply_all_visible(f, out);
}

static void scan(struct found *f, const struct cmd_args *a, struct reply *out)
{
    struct scan_options *o = &f->options;
    if (!scan_cursor_parse(a->v[1], &f->next, out) ||
        !scan_options_parse(o, a, 2, OBJECT_NONE, out))
        return;
    if (!o->has_pattern) {
        o->pattern = BYTES("*");
        o->has_pattern = true;
    }
    size_t size = 0;
    skim_all(f, &size, &(uint64_t){0}, o->count);
    if (size > FOUND_MAX) return reply_failf(out, FAILURE_LIMIT, TEXT_COUNT);
    while (!f->view->missed && f->visited <= o->count && read_page(f)) continue;
    reply_array(out, 2);
    reply_bulk_i64(out, (int64_t)(f->next % CURSOR_END));
    reply_all_visible(f, out);
}

static void dbsize(struct found *f, struct reply *out)
{
    struct view *v = f->view;
    f->options.has_pattern = !scan_reads_all(v);
    if (!read_all(f, out)) return;
    if (f->options.has_pattern) return reply_i64(out, (int64_t)reply_visible(f, 0, 0, out));
    int64_t count = (int64_t)f->visited;
    struct reader r = reader_of(buf_bytes(&v->effects));
    for (struct effect e; effects_next(&r, &e) == 1;) {
        if (e.op == EFFECT_COUNT && e.db == v->db) count += e.delta;
        if (e.op == EFFECT_CLEAR && e.dbs >> v->db & 1) count = 0;
    }
    reply_i64(out, count);
}

/* Picks a key from the first non-empty page, searching from a random cursor to the end and then
 * from the start. */
static void randomkey(struct found *f, struct reply *out)
{
    struct prng *random = &f->view->random;
    for (int round = 0; round < 2; round++) {
        f->next = round ? 0 : prng_below(random, CURSOR_END);
        for (; read_page(f); buf_clear(&f->keys)) {
            size_t count = reply_visible(f, 0, 0, out), at = count ? prng_below(random, count) : 0;
            if (reply_visible(f, at, at + 1, out)) return;
        }
    }
    reply_nil(out);
}

/* Each key leaves one of the databases and enters the other. */
static void lock_found(const struct found *f, const uint8_t db[2])
{
    struct reader r = reader_of(buf_bytes(&f->keys));
    for (struct object o; found_next(f->view, &r, &o);) {
        (void)view_touch_in(f->view, db[0], o.key, true);
        (void)view_touch_in(f->view, db[1], o.key, true);
    }
}

static uint64_t flushed_databases(const struct view *v, bool all)
{
    return all ? UINT64_MAX : 1ull << v->db;
}

/* The first pass locks all groups, so the second one has no cache miss. */
static void flush(struct found *f, bool all, struct reply *out)
{
    struct view *v = f->view;
    struct reader none;
    f->clears = SCAN_TXN_PAGE_CLEARS | (all ? SCAN_TXN_PAGE_ALL : 0);
    f->options.has_pattern = false;
    while (open_page(f, &none)) continue;
    f->next = 0;
    for (uint64_t from = 0; !v->missed && open_page(f, &none); from = f->next)
        view_clear(v, (uint16_t)(from >> SCAN_HASH_BITS), (uint16_t)(f->next >> SCAN_HASH_BITS),
                   flushed_databases(v, all));
    if (flushed_databases(v, all) & 1) catalog_flush_written(v);
    reply_ok(out);
}

bool scan_txn_lock_groups(struct view *v, struct buf *groups)
{
    struct found f = {v, .clears = SCAN_TXN_PAGE_CLEARS | SCAN_TXN_PAGE_ALL};
    struct reader rest;
    for (uint64_t from = 0; open_page(&f, &rest); from = f.next) {
        struct locked_group g = {(uint16_t)(from >> SCAN_HASH_BITS),
                                 (uint16_t)(f.next >> SCAN_HASH_BITS), reader_u32(&rest)};
        g.objid_next = reader_u64(&rest);
        buf_append(groups, &g, sizeof g);
    }
    return !v->missed;
}

/* The node sends every flush to a coordinator. Any other view clears just its own slots. */
static void flush_command(const char *name, struct view *v, const struct cmd_args *a,
                          struct reply *out)
{
    const struct command *c = command_named(name);
    if (v->at_coordinator) return scan_txn_run(c, v, a, out);
    if (!database_flush_parse(a, out)) return;
    view_clear(v, v->slot_lo, v->slot_hi, flushed_databases(v, c->fanout == CMD_FANOUT_OK));
    reply_ok(out);
}

void scan_txn_flushall(struct view *v, const struct cmd_args *a, struct reply *out)
{
    flush_command("flushall", v, a, out);
}

void scan_txn_flushdb(struct view *v, const struct cmd_args *a, struct reply *out)
{
    flush_command("flushdb", v, a, out);
}

/* Puts a key that is absent from the view's database there. The key keeps its element rows, which
 * name no database. */
static void attach(struct view *v, struct object *o)
{
    const struct object absent = {.slot = o->slot, .key = o->key, .expire_ms = -1};
    if (object_type_is_bytes(o->type) && !o->objid)
        return object_put_bytes(v, &absent, o->type, o->string, o->expire_ms);
    object_put_collection(v, &absent, o);
    fields_index_now(v, o);
}

/* The first `in_first` keys of `f` belong to db[0], and the others to db[1]. */
static void exchange(struct found *f, const uint8_t db[2], uint64_t in_first)
{
    struct view *v = f->view;
    struct object o;
    struct reader r = reader_of(buf_bytes(&f->keys));
    for (uint64_t i = 0; !v->missed && found_next(v, &r, &o); i++) {
        v->db = db[i >= in_first];
        if (is_live(v, &o)) o.objid = 0; /* keeps object_delete from discarding the element rows */
        if (!o.type) o.type = OBJECT_STRING; /* the key has expired but is still stored */
        object_delete(v, &o);
    }
    r = reader_of(buf_bytes(&f->keys));
    for (uint64_t i = 0; !v->missed && found_next(v, &r, &o); i++) {
        v->db = db[i < in_first];
        if (is_live(v, &o)) attach(v, &o);
    }
}

static bool parse_swap(const struct view *v, const struct cmd_args *a, uint8_t db[2],
                       struct reply *out)
{
    int64_t n;
    if (!bytes_to_i64(a->v[1], &n)) {
        reply_error(out, "ERR invalid first DB index");
        return false;
    }
    if (!bytes_to_i64(a->v[2], &n)) {
        reply_error(out, "ERR invalid second DB index");
        return false;
    }
    return database_parse(a->v[1], v->databases, &db[0], out) &&
           database_parse(a->v[2], v->databases, &db[1], out);
}

static void swap(struct found *f, const struct cmd_args *a, struct reply *out)
{
    struct view *v = f->view;
    uint8_t db[2];
    if (!parse_swap(v, a, db, out)) return;
    if (db[0] == db[1]) return reply_ok(out);
    if (db[0] > db[1]) { /* so that swaps of the same databases queue for the same lock */
        uint8_t higher = db[0];
        db[0] = db[1];
        db[1] = higher;
    }
    size_t bytes = 0;
    uint64_t keys = 0;
    f->records = true;
    for (int i = 0; i < 2 && !v->missed; i++) {
        v->db = db[i];
        skim_all(f, &bytes, &keys, SWAP_MAX);
    }
    if (v->missed) return;
    if (keys > SWAP_MAX || bytes > FOUND_MAX)
        return reply_failf(out, FAILURE_LIMIT, TEXT_SWAP_SIZE);
    v->db = db[0];
    if (!read_all(f, out)) return;
    uint64_t in_first = f->count;
    v->db = db[1];
    if (!read_all(f, out)) return;
    if (f->count > SWAP_MAX) return reply_failf(out, FAILURE_LIMIT, TEXT_SWAP_SIZE);
    lock_found(f, db);
    exchange(f, db, in_first);
    if (f->count) v->swapped_dbs |= 1ull << db[0] | 1ull << db[1];
    buf_clear(&v->event_facts); /* as in Redis, a swap emits no keyspace notifications */
    reply_ok(out);
}

void scan_txn_swapdb(struct view *v, const struct cmd_args *a, struct reply *out)
{
    scan_txn_run(command_named("swapdb"), v, a, out);
}

void scan_txn_run(const struct command *c, struct view *v, const struct cmd_args *a,
                  struct reply *out)
{
    struct found f = {v, .options = {.pattern = BYTES("*"), .has_pattern = true}};
    uint8_t db = v->db;
    if (!view_require_coordinator(v)) return;
    if (v->interactive)
        return reply_errorf(out,
                            "ERR '%s' is not allowed between BEGIN and COMMIT, because it would "
                            "block all writers until this client commits; use MULTI or a script",
                            c->name);
    if (c->fanout == CMD_FANOUT_SCATTER) return command_run(c, v, a, out);
    v->changes.op = c->name;
    switch (c->fanout) {
    case CMD_FANOUT_CONCAT: keys(&f, a->v[1], out); break;
    case CMD_FANOUT_CURSOR: scan(&f, a, out); break;
    case CMD_FANOUT_SUM: dbsize(&f, out); break;
    case CMD_FANOUT_ANY: randomkey(&f, out); break;
    case CMD_FANOUT_SWAP: swap(&f, a, out); break;
    default:
        if (database_flush_parse(a, out)) flush(&f, c->fanout == CMD_FANOUT_OK, out);
    }
    v->db = db;
    buf_deinit(&f.keys);
}
