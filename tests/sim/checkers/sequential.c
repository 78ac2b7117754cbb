#include "sim/checkers/sequential.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "worker/restore_worker.h"
#include "rdb/read.h"
#include "redis/types/value_type.h"
#include "redis/command/scan_txn.h"
#include "redis/encoding/fields.h"
#include "redis/encoding/object.h"
#include "redis/protocol/reply_parse.h"
#include "redis/index/catalog.h"
#include "redis/internal/page.h"
#include "redis/types/dump.h"
#include "script/engine.h"
#include "shard/effects.h"
#include "shard/remote_rows.h"
#include "sim/extension.h"

#define DUMP_FOOTER_BYTES 10

struct row {
    struct buf key, value;
};

struct sequential {
    struct row *row; /* sorted by key */
    size_t count, capacity;
    uint64_t objid_next;
    struct colocation rules;
    struct script_engine *scripts;
    struct view view;
    struct remote_rows *pages; /* the pages of the transaction's key space scans and searches */
    /* If `indexed` is set, the view's own writes are the index rows of the committed documents. */
    struct view index;
    bool indexed;
};

/* ---- rows ---- */

static size_t lower_bound(const struct sequential *m, struct bytes key)
{
    size_t low = 0, high = m->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (bytes_compare(buf_bytes(&m->row[middle].key), key) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static bool has_prefix(const struct sequential *m, size_t at, struct bytes prefix)
{
    return at < m->count && m->row[at].key.size >= prefix.size &&
           memcmp(m->row[at].key.data, prefix.data, prefix.size) == 0;
}

static bool has_key(const struct sequential *m, size_t at, struct bytes key)
{
    return has_prefix(m, at, key) && m->row[at].key.size == key.size;
}

static void erase(struct sequential *m, size_t at)
{
    buf_deinit(&m->row[at].key);
    buf_deinit(&m->row[at].value);
    memmove(m->row + at, m->row + at + 1, (--m->count - at) * sizeof *m->row);
}

static void insert(struct sequential *m, size_t at, struct bytes key, struct bytes value)
{
    ARRAY_RESERVE(m->row, m->capacity, m->count + 1);
    memmove(m->row + at + 1, m->row + at, (m->count++ - at) * sizeof *m->row);
    m->row[at] = (struct row){buf_copy(key), buf_copy(value)};
}

static void erase_elements(struct sequential *m, uint16_t slot, uint64_t objid)
{
    SCOPED_BUF prefix = {0};
    keys_sub(&prefix, slot, objid, (struct bytes){0});
    size_t at = lower_bound(m, buf_bytes(&prefix));
    while (has_prefix(m, at, buf_bytes(&prefix))) erase(m, at);
}

void sequential_drop_indexes(struct sequential *m)
{
    size_t at = lower_bound(m, CATALOG_FIRST_KEY);
    struct buf empty = {0};
    if (!has_key(m, at, CATALOG_FIRST_KEY)) return;
    catalog_drop_all(buf_bytes(&m->row[at].value), &empty);
    buf_deinit(&m->row[at].value);
    m->row[at].value = empty;
    m->indexed = false;
}

/* The model is one group, so a clear has all slots. */
static void clear(struct sequential *m, uint64_t dbs)
{
    struct object o;
    if (dbs & 1) sequential_drop_indexes(m);
    for (size_t at = 0; at < m->count;) {
        struct bytes key = buf_bytes(&m->row[at].key);
        if (!(keys_database_bit(key) & dbs)) {
            at++;
            continue;
        }
        bool has_elements = object_decode(key, buf_bytes(&m->row[at].value), &o) && o.objid;
        erase(m, at);
        if (has_elements) {
            erase_elements(m, o.slot, o.objid);
            at = 0;
        }
    }
}

void sequential_commit(struct sequential *m)
{
    struct effect e;
    for (struct reader r = reader_of(buf_bytes(&m->view.effects)); effects_next(&r, &e) == 1;) {
        if (e.op == EFFECT_CLEAR) clear(m, e.dbs);
        if (e.op > EFFECT_TRASH) continue;
        size_t at = lower_bound(m, e.key);
        while ((e.op == EFFECT_TRASH ? has_prefix : has_key)(m, at, e.key)) erase(m, at);
        if (e.op == EFFECT_PUT) insert(m, at, e.key, e.value);
    }
    m->objid_next = m->view.objids.next;
    m->indexed = false;
}

void sequential_load_row(struct sequential *m, struct bytes key, struct bytes value)
{
    insert(m, lower_bound(m, key), key, value);
}

/* ---- the source of the views ---- */

static void view_open(struct sequential *m, struct view *v, uint8_t db, int64_t now_ms);

static bool build_scan_page(struct sequential *m, struct bytes key, struct buf *page)
{
    struct view v;
    view_init(&v);
    view_open(m, &v, page_of(key).db, 0); /* the transaction decides what has expired */
    for (size_t i = 0; i < m->count; i++) {
        struct bytes row = buf_bytes(&m->row[i].key);
        v.keys += keys_is_meta(row) && keys_meta_db(row) == v.db;
    }
    bool built = scan_page_type.build(&v, NULL, key, page);
    view_deinit(&v);
    return built;
}

static void derive_rows(struct view *v)
{
    EXTENSION_FOR_EACH (sim_extensions, x)
        if (x->derive_rows) x->derive_rows(v);
}

/* The model maintains no derived rows. It computes them again after each change. */
static bool build_search_page(struct sequential *m, struct bytes key, struct buf *page)
{
    if (!m->indexed) {
        view_open(m, &m->index, 0, 0);
        derive_rows(&m->index);
    }
    m->indexed = true;
    m->index.reply = page;
    m->index.reply_max = SIZE_MAX;
    return scatter_page_type.build(&m->index, &(struct lock_owner){0}, key, page);
}

/* Computes a page, as a leader does for a coordinator. */
static enum view_result get_page(struct sequential *m, struct bytes key, struct bytes *value)
{
    struct view_source pages = remote_rows_source(m->pages);
    if (pages.get(pages.ctx, key, value) == VIEW_FOUND) return VIEW_FOUND;
    SCOPED_BUF page = {0};
    bool built =
        (page_of(key).traits & PAGE_QUERIES ? build_search_page : build_scan_page)(m, key, &page);
    struct reader r = reader_of(buf_bytes(&page));
    built = built && remote_rows_add(m->pages, &r, false);
    ASSERT(built);
    return pages.get(pages.ctx, key, value);
}

static enum view_result source_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct sequential *m = ctx;
    if (page_of(key).type) return get_page(m, key, value);
    size_t at = lower_bound(m, key);
    if (!has_key(m, at, key)) return VIEW_ABSENT;
    *value = buf_bytes(&m->row[at].value);
    return VIEW_FOUND;
}

static enum view_result source_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                     view_each *each, void *each_ctx)
{
    const struct sequential *m = ctx;
    for (size_t from = lower_bound(m, lo), to = lower_bound(m, hi); from < to;) {
        const struct row *row = &m->row[reverse ? --to : from++];
        if (!each(each_ctx, buf_bytes(&row->key), buf_bytes(&row->value))) return VIEW_FOUND;
    }
    return VIEW_ABSENT;
}

static void view_open(struct sequential *m, struct view *v, uint8_t db, int64_t now_ms)
{
    view_begin(v, &(struct view_source){source_get, source_range, m}, now_ms, 0, m->objid_next, 0,
               SLOT_COUNT);
    v->colocation = &m->rules;
    v->db = db;
}

/* ---- commands ---- */

/* Converts a payload of RESTORE as a node does (node/frontend/restore.c). */
static void decode_payload(void *ctx, struct view *v, struct bytes payload, struct buf *out)
{
    char error[RDB_ERROR_MAX];
    (void)ctx;
    buf_u8(out, RESTORE_COMMANDS);
    bool good = rdb_payload_commands(payload, (struct rdb_options){view_unix_ms(v), true},
                                     RESTORE_WORKER_OUTPUT_MAX, out, error);
    ASSERT(good); /* the workload restores only what it has dumped */
}

struct view *sequential_begin(struct sequential *m, uint8_t db, const struct circumstances *at)
{
    struct view *v = &m->view;
    remote_rows_clear(m->pages);
    view_open(m, v, db, at->now_ms);
    v->wall_ms = at->wall_ms;
    v->may_lag = at->may_lag;
    circumstances_set_lost_keys(at, v);
    v->objids.run_id_start = at->run_id_start;
    v->random = at->random;
    v->eviction.full_dbs = at->full_dbs;
    v->cluster_version = at->cluster_version;
    v->follow.epoch = at->follow_epoch;
    v->scripts = script_engine_runner(m->scripts);
    v->at_coordinator = true;
    return v;
}

void sequential_run(struct sequential *m, const struct cmd_args *a, bool queued, struct buf *reply)
{
    const struct command *c = command_find(a, NULL);
    struct cmd_args resolved = {mem_dup(a->v, a->count * sizeof *a->v), a->count};
    SCOPED_BUF decoded = {0};
    if (c->kind == CMD_IS_RESTORE) {
        decode_payload(m, &m->view, a->v[3], &decoded);
        resolved.v[3] = buf_bytes(&decoded);
    }
    (queued ? command_run_inner : command_run)(c, &m->view, &resolved, &(struct reply){reply, 2});
    mem_free(resolved.v);
}

static enum view_result written_get(void *view, struct bytes key, struct bytes *value)
{
    return view_get(view, key, value);
}

static enum view_result written_range(void *view, struct bytes lo, struct bytes hi, bool reverse,
                                      view_each *each, void *each_ctx)
{
    return view_range(view, lo, hi, reverse, each, each_ctx);
}

bool sequential_agrees_after_commit(struct sequential *m, const struct cmd_args *search,
                                    struct bytes reply)
{
    struct view v;
    SCOPED_BUF again = {0};
    view_init(&v);
    view_open(m, &v, 0, m->view.now_ms);
    v.source = (struct view_source){written_get, written_range, &m->view};
    derive_rows(&v);
    command_run(command_find(search, NULL), &v, search, &(struct reply){&again, 2});
    bool agrees = bytes_equal(buf_bytes(&again), reply);
    view_deinit(&v);
    return agrees;
}

void sequential_expire(struct sequential *m, struct bytes key)
{
    struct object o;
    (void)object_get(&m->view, key, &o);
    for (size_t size = SIZE_MAX; size != m->view.effects.size;) {
        size = m->view.effects.size;
        fields_sweep(&m->view, key);
    }
}

uint64_t sequential_digest(struct bytes dump)
{
    return hash64(dump, 0) | 1;
}

/* Returns the text that a feed has as the value of an extension's type. */
static struct bytes description_of(struct view *v, const struct object *o, struct buf *storage)
{
    value_type_of(o->type)->put_items(v, o, &(struct value_items){storage, SIZE_MAX});
    struct reader r = reader_of(buf_bytes(storage));
    return reader_blob(&r);
}

uint64_t sequential_outline(struct bytes type, struct bytes string)
{
    if (bytes_equal(type, BYTES("none"))) return 0;
    if (!string.size || string.size > OUTLINE_STRING_MAX) string = BYTES("");
    return hash64(string, hash64(type, 0)) | 1;
}

/* Returns the text of a command's reply, which is stored in `reply`. */
static struct bytes read_key(struct view *v, const char *command, struct bytes key,
                             struct buf *reply)
{
    struct bytes args[] = {bytes_str(command), key};
    command_run(command_named(command), v, &(struct cmd_args){args, 2}, &(struct reply){reply, 2});
    return reply_parse(buf_bytes(reply)).bytes;
}

struct key_state sequential_key_state(struct sequential *m, uint8_t db, struct bytes key,
                                      struct buf *dump)
{
    struct key_state state = {0};
    struct view v;
    struct object o;
    SCOPED_BUF reply = {0};
    SCOPED_BUF type = {0};
    SCOPED_BUF string = {0};
    view_init(&v);
    view_open(m, &v, db, 0);
    (void)object_get(&v, key, &o);
    if (o.type != OBJECT_NONE) {
        state.expire_ms = o.expire_ms;
        state.first_expiry_ms = fields_next_expiry(&v, &o);
        state.fields_expire = state.first_expiry_ms != INT64_MAX;
        if (o.expire_ms >= 0 && o.expire_ms < state.first_expiry_ms)
            state.first_expiry_ms = o.expire_ms;
        state.expires = o.expire_ms >= 0 || state.fields_expire;
        struct bytes payload = read_key(&v, "dump", key, &reply), value = {0};
        payload.size -= payload.size < DUMP_FOOTER_BYTES ? 0 : DUMP_FOOTER_BYTES;
        if (o.type == OBJECT_STRING) value = read_key(&v, "get", key, &string);
        if (o.type == OBJECT_JSON) value = read_key(&v, "json.get", key, &string);
        if (object_type_is_extension(o.type)) value = description_of(&v, &o, &string);
        state.digest = sequential_digest(payload);
        state.outline = sequential_outline(read_key(&v, "type", key, &type), value);
        if (dump) buf_append_bytes(dump, payload);
    }
    view_deinit(&v);
    return state;
}

struct sequential *sequential_new(const struct colocation *rules)
{
    struct sequential *m = mem_zalloc(sizeof *m);
    if (rules) m->rules = *rules;
    m->objid_next = 1;
    m->scripts = script_engine_new(&(struct script_host){.decode_payload = decode_payload});
    m->pages = remote_rows_new();
    view_init(&m->view);
    view_init(&m->index);
    return m;
}

void sequential_free(struct sequential *m)
{
    while (m->count) erase(m, m->count - 1);
    mem_free(m->row);
    view_deinit(&m->view);
    view_deinit(&m->index);
    remote_rows_free(m->pages);
    script_engine_free(m->scripts);
    mem_free(m);
}

void circumstances_set_lost_keys(const struct circumstances *at, struct view *v)
{
    static const struct map some_groups;
    v->lost_groups = at->has_lost_keys ? &some_groups : NULL;
}
