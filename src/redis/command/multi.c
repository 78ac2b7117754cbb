#include "redis/command/multi.h"
#include "redis/acl/users.h"
#include "redis/command/scan_txn.h"
#include "redis/command/database.h"
#include "redis/encoding/change.h"
#include "redis/encoding/fields.h"
#include "redis/protocol/resp.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"
#include "shard/watch.h"

#define ERR_BAD_ITEM                                                                               \
    "ERR malformed internal SYNOD EXEC request from another node; this is a bug in synod"

#define ROUND_TRIP_NS      200000u /* the assumed cost of waiting for a row */
#define LOOKAHEAD_GAIN_MIN 8u      /* rows */
#define ITEM_ROUND_TRIPS   8u      /* a lookahead abandons an item that costs more than this */

/* ---- encoding ---- */

void multi_put_command(struct buf *out, const struct cmd_args *a)
{
    buf_u8(out, MULTI_COMMAND);
    buf_varint(out, a->count);
    for (uint32_t i = 0; i < a->count; i++) buf_blob(out, a->v[i]);
}

bool multi_get_command(struct bytes item, struct cmd_args *a, struct buf *storage)
{
    struct reader r = reader_of(item);
    bool is = reader_u8(&r) == MULTI_COMMAND;
    uint64_t count = reader_varint(&r);
    if (!is || r.bad || count == 0 || count > RESP_ARGS_MAX || count > reader_remaining(&r))
        return false;
    buf_clear(storage);
    struct bytes *v = (struct bytes *)(void *)buf_reserve(storage, (size_t)count * sizeof *v);
    for (uint64_t i = 0; i < count; i++) v[i] = reader_blob(&r);
    *a = (struct cmd_args){v, (uint32_t)count};
    return !r.bad && reader_remaining(&r) == 0;
}

struct watched {
    uint32_t group;
    uint64_t leadership, version;
    bool existed;
    uint8_t db;
    struct bytes key;
};

static void watched_put(struct buf *out, const struct watched *w)
{
    buf_u32(out, w->group);
    buf_u64(out, w->leadership);
    buf_u64(out, w->version);
    buf_u8(out, (uint8_t)(w->db << 1 | w->existed));
    buf_blob(out, w->key);
}

/* Reads the next watched key. Returns 1 on success, 0 at the end, or -1 if the input is
 * malformed. */
static int watched_next(struct reader *r, struct watched *w)
{
    if (!reader_remaining(r)) return 0;
    w->group = reader_u32(r);
    w->leadership = reader_u64(r);
    w->version = reader_u64(r);
    uint8_t both = reader_u8(r);
    w->db = both >> 1;
    w->existed = both & 1;
    w->key = reader_blob(r);
    return r->bad || w->db >= KEYS_DATABASES ? -1 : 1;
}

bool multi_watched_keys(struct bytes watches, void (*each)(void *ctx, struct bytes key), void *ctx)
{
    struct reader r = reader_of(watches);
    struct watched w;
    int more;
    while ((more = watched_next(&r, &w)) == 1) each(ctx, w.key);
    return more == 0;
}

void multi_watched_each(struct bytes watches,
                        void (*each)(void *ctx, uint8_t db, struct bytes key, struct bytes watch),
                        void *ctx)
{
    struct reader r = reader_of(watches);
    struct watched w;
    const uint8_t *at = r.at;
    for (; watched_next(&r, &w) == 1; at = r.at)
        each(ctx, w.db, w.key, bytes_of(at, (size_t)(r.at - at)));
}

void multi_commands(const struct cmd_args *a, multi_each *each, void *ctx)
{
    SCOPED_BUF storage = {0};
    struct cmd_args inner;
    for (uint32_t i = 3; i < a->count; i++) {
        const struct command *c =
            multi_get_command(a->v[i], &inner, &storage) ? command_find(&inner, NULL) : NULL;
        if (c) each(ctx, c, &inner);
    }
}

struct keys_of {
    void (*each)(void *ctx, struct bytes key);
    void *ctx;
};

static void keys_of_command(void *ctx, const struct command *c, const struct cmd_args *a)
{
    const struct keys_of *keys = ctx;
    (void)command_keys(c, a, keys->each, keys->ctx);
}

void multi_keys(const struct cmd_args *a, void (*each)(void *ctx, struct bytes key), void *ctx)
{
    struct keys_of keys = {each, ctx};
    multi_commands(a, keys_of_command, &keys);
}

bool multi_accepts(const struct command *c)
{
    if (c->kind == CMD_IS_FOLLOW_STEP) return true;
    return c->fn && (c->first || c->flags & CMD_PUBLISH) &&
           !(c->flags & (CMD_SYSTEM | CMD_INTERNAL));
}

/* ---- WATCH ---- */

static bool is_live(const struct view *v, const struct object *o)
{
    return o->type != OBJECT_NONE && (o->expire_ms < 0 || view_expiry_ms(v) <= o->expire_ms);
}

/* Detects the changes that no effect names: a flush, and the expiry of data that is still stored.
 * Also returns false after a cache miss. */
static bool has_lost_nothing(struct view *v, const struct watched *w)
{
    struct object o;
    uint64_t live_fields;
    if (!w->existed) return true;
    if (object_get_stored(v, w->db, w->key, &o) == OBJECT_MISSED || !is_live(v, &o)) return false;
    if (v->lifetime.tracked) object_note_lifetime(v, &o);
    if (o.type != OBJECT_HASH) return !v->missed;
    return fields_count(v, &o, &live_fields) && live_fields == o.count;
}

bool multi_watches_unchanged(struct view *v, struct bytes watches)
{
    struct reader r = reader_of(watches);
    struct watched w;
    int more;
    while ((more = watched_next(&r, &w)) == 1) {
        bool same =
            v->leader.watch && w.group == v->leader.group && w.leadership == v->leader.leadership &&
            watch_version(v->leader.watch, w.db, w.key) == (w.version & ~MULTI_VERSION_EXPIRES);
        if (!same || !has_lost_nothing(v, &w)) return false;
    }
    return more == 0;
}

/* Locks keep the watched keys from being written after the leaders have checked them. They do not
 * stop the clock, and the transaction runs at a later time than those checks. */
static bool watches_still_live(struct view *v, struct bytes watches)
{
    struct watched w;
    for (struct reader r = reader_of(watches); watched_next(&r, &w) == 1;)
        if (w.version & MULTI_VERSION_EXPIRES && !has_lost_nothing(v, &w)) return false;
    return true;
}

/* A flush changes only the keys that existed, so has_lost_nothing detects it instead. A hidden
 * object has the same name in every database. */
void multi_report_changes(struct watch *watch, struct bytes effects, bool are_merged)
{
    struct key_change c;
    for (struct changes list = changes_of(effects); watch_any(watch) && changes_next(&list, &c);) {
        if (c.kind == CHANGE_WIPED) continue;
        bool only_deleted = c.kind == CHANGE_DELETED && !are_merged;
        if (c.db != KEYS_HIDDEN_DB) watch_written(watch, c.db, c.key, only_deleted);
        for (uint8_t db = 0; c.db == KEYS_HIDDEN_DB && db < KEYS_DATABASES; db++)
            watch_written(watch, db, c.key, false);
    }
}

static void begin_watch(struct view *v, struct bytes key, struct buf *out)
{
    struct watched w = {v->leader.group, v->leader.leadership, .db = v->db, .key = key};
    struct object o;
    if (object_get_stored(v, v->db, key, &o) == OBJECT_MISSED) return;
    w.existed = is_live(v, &o);
    if (v->leader.watch)
        w.version = watch_begin(v->leader.watch, v->user ? v->user->id : 0, v->db, key,
                                o.type != OBJECT_NONE && !w.existed);
    if (o.expire_ms >= 0 || fields_may_expire(v, &o)) w.version |= MULTI_VERSION_EXPIRES;
    watched_put(out, &w);
}

/* Data that has already expired is deleted first. That is a change for earlier watchers only. If
 * this evaluation is discarded, they lose nothing, because the data has expired for them too. */
void multi_watch(struct view *v, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF one = {0};
    struct object o;
    for (uint32_t i = 2; i < a->count; i++)
        if (object_get(v, a->v[i], &o) == OBJECT_MISSED || !fields_drop_expired(v, a->v[i], &o))
            return;
    if (v->leader.watch) multi_report_changes(v->leader.watch, buf_bytes(&v->effects), false);
    v->begins_watch = true;
    reply_array(out, a->count - 2);
    for (uint32_t i = 2; i < a->count && !v->missed; i++) {
        buf_clear(&one);
        begin_watch(v, a->v[i], &one);
        reply_bulk(out, buf_bytes(&one));
    }
}

/* ---- EXEC ---- */

/* The client's node has already checked that the database exists. */
static void run_select(struct view *v, const struct cmd_args *a, struct reply *out)
{
    if (database_parse(a->v[1], KEYS_DATABASES, &v->db, out)) reply_ok(out);
}

/* Appends the item's reply. Returns its command, or NULL if it has none. */
static const struct command *run_encoded(struct view *v, struct bytes item, struct buf *storage,
                                         struct reply *out)
{
    struct cmd_args inner;
    if (item.size && item.data[0] == MULTI_REPLY) {
        buf_append(out->out, item.data + 1, item.size - 1);
        return NULL;
    }
    const struct command *c =
        multi_get_command(item, &inner, storage) ? command_find(&inner, NULL) : NULL;
    if (!c || !(multi_accepts(c) || scan_txn_accepts(c) || c->kind == CMD_IS_SELECT))
        reply_error(out, ERR_BAD_ITEM);
    else if (command_check_arity(c, &inner, out))
        c->fn ? command_run_inner(c, v, &inner, out) : run_select(v, &inner, out);
    return c;
}

/* Lists the rows that the items after `missed` lack. `start` is the state before that item. Stops
 * once the search for one more row has cost more than a round trip. For an evaluation that cannot
 * pause, a round trip also costs the work that has been done so far. A long item is cut short,
 * because it would run in every round, and a script may never end without the skipped writes. */
static void look_ahead(struct view *v, const struct cmd_args *a, uint32_t missed,
                       const struct view_restart *start, struct buf *storage)
{
    struct lookahead l = {0};
    struct buf reply = {0};
    struct view_mark mark = start->mark;
    uint64_t patience = ROUND_TRIP_NS + (v->miss.pause ? 0 : v->work), found_at = v->work;
    uint64_t work_max = v->work_max;
    uint32_t found = v->miss.ahead.count;
    for (uint32_t i = missed + 1; i < a->count && v->work - found_at <= patience; i++) {
        bool undo = v->missed;
        if (!lookahead_continue(v, &l)) break;
        if (undo) view_rewind(v, mark);
        mark = view_mark(v);
        uint64_t item_max = v->work + ITEM_ROUND_TRIPS * patience;
        if (item_max < work_max) v->work_max = item_max;
        (void)run_encoded(v, a->v[i], storage, &(struct reply){&reply, 2});
        v->work_max = work_max;
        buf_clear(&reply);
        if (v->miss.ahead.count > found) {
            found = v->miss.ahead.count;
            found_at = v->work;
        }
    }
    if (l.active && v->refused != VIEW_INTERNAL_ERROR) view_rewind(v, start->mark);
    lookahead_end(v, &l);
    buf_deinit(&reply);
}

/* Runs item `i`, and repeats it after each miss for as long as the evaluation can wait. A script
 * would wait for its rows by itself, and so hide the miss from the lookahead. It may do that only
 * if it has run for long, or if looking ahead has found too little to be worth repeating it. */
static const struct command *run_item(struct view *v, const struct cmd_args *a, uint32_t i,
                                      struct buf *storage, struct reply *out)
{
    struct view_restart start = view_restart_point(v);
    size_t before = out->out->size;
    bool defers = v->miss.ahead.enabled && a->count - i > LOOKAHEAD_GAIN_MIN;
    for (;; out->out->size = before) {
        v->miss.ahead.defer_until = defers ? v->work + ROUND_TRIP_NS : 0;
        const struct command *c = run_encoded(v, a->v[i], storage, out);
        v->miss.ahead.defer_until = 0;
        if (!v->missed) return c;
        look_ahead(v, a, i, &start, storage);
        defers &= v->miss.ahead.count >= LOOKAHEAD_GAIN_MIN;
        if (!view_wait(v, &start)) return c;
    }
}

/* Replaces the reply in the bytes [from, to) of `out` with an error. */
static void replace_reply(struct reply *out, size_t from, size_t to, const char *error)
{
    struct buf later = buf_copy(bytes_of(out->out->data + to, out->out->size - to));
    buf_truncate(out->out, from);
    reply_error(out, error);
    buf_append_bytes(out->out, buf_bytes(&later));
    buf_deinit(&later);
}

/* A checkpoint must not advance past a failed command, because the failure would go unnoticed if
 * the reply were lost. Such a transaction is therefore undone. */
static void run_items(struct view *v, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF storage = {0};
    struct view_mark start = view_mark(v);
    size_t advance_from = 0, advance_to = 0; /* the reply of the first ADVANCE */
    size_t kept_bytes = 0;
    bool failed = false;
    reply_array(out, a->count - 3);
    for (uint32_t i = 3; i < a->count && !v->missed; i++) {
        size_t from = out->out->size;
        view_prune(v, start, &kept_bytes);
        const struct command *c = run_item(v, a, i, &storage, out);
        failed |= out->out->size > from && out->out->data[from] == '-';
        if (c && c->fn == follow_advance && !advance_to) {
            advance_from = from;
            advance_to = out->out->size;
        }
    }
    if (!failed || !advance_to || v->missed) return;
    view_rewind(v, start);
    replace_reply(out, advance_from, advance_to, ERR_ROLLED_BACK);
}

void multi_exec(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t work_max = v->work_max;
    /* watches cannot be checked on another thread, so do not offload yet */
    v->work_max = UINT64_MAX;
    bool unchanged =
        v->watches_unchanged ? watches_still_live(v, a->v[2]) : multi_watches_unchanged(v, a->v[2]);
    v->watches_unchanged |= unchanged;
    v->work_max = work_max;
    if (unchanged)
        run_items(v, a, out);
    else if (!v->missed)
        reply_nil_array(out);
}
