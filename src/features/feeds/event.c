#include "features/feeds/event.h"
#include "base/assert.h"
#include "redis/encoding/fields.h"
#include "redis/encoding/stream_rows.h"
#include "features/feeds/redo.h"
#include "redis/types/expiry_time.h"
#include "redis/types/value_type.h"
#include "shard/effects.h"

#include <stdlib.h>

#define FEED_OF_COPY UINT64_MAX /* in the note of FEED COPY, which names no feed */

/* A packed hash is reported whole if it is this short, or if it may expire at a lagging mirror. */
#define WHOLE_HASH_BYTES  64
#define WHOLE_HASH_TTL_MS 60000

/* ---- outbox rows ---- */

void feed_event_key_encode(const struct feed_event_key *k, uint8_t out[FEED_EVENT_KEY_SIZE])
{
    be16_put(out, k->slot);
    out[2] = KEYS_FEED_EVENT;
    be64_put(out + 3, k->feed);
    be64_put(out + 11, k->position.entry);
    be16_put(out + 19, (uint16_t)(k->position.index >> 16));
    be16_put(out + 21, (uint16_t)k->position.index);
}

bool feed_event_key_decode(struct bytes key, struct feed_event_key *k)
{
    if (key.size != FEED_EVENT_KEY_SIZE || key.data[2] != KEYS_FEED_EVENT) return false;
    k->slot = be16_get(key.data);
    k->feed = be64_get(key.data + 3);
    k->position.entry = be64_get(key.data + 11);
    k->position.index = (uint32_t)be16_get(key.data + 19) << 16 | be16_get(key.data + 21);
    return true;
}

bool feed_event_decode(struct bytes value, struct feed_event *e)
{
    struct reader r = reader_of(value);
    *e = (struct feed_event){.kind = (uint8_t)reader_bounded(&r, FEED_EVENT_NO_CUT)};
    e->time_ms = (int64_t)reader_u64(&r);
    if (e->kind == FEED_EVENT_PARTIAL) {
        e->row = reader_blob(&r);
        e->rest.objid = reader_varint(&r);
        e->rest.position = reader_varint(&r);
        e->rest.time_ms = e->time_ms;
    }
    if (e->kind == FEED_EVENT_NO_CUT) e->rest.written_ms = (int64_t)reader_varint(&r);
    e->fields = reader_take(&r, reader_remaining(&r));
    return !r.bad;
}

struct bytes feed_event_key_name(const struct feed_event *e)
{
    struct reader r = reader_of(e->fields);
    for (int i = 0; i < 5; i++) (void)reader_blob(&r); /* see event_begin */
    return reader_blob(&r);
}

static void add_row(struct feed_builder *b, uint64_t feed, uint16_t slot,
                    const struct feed_event *e)
{
    uint8_t key[FEED_EVENT_KEY_SIZE];
    feed_event_key_encode(&(struct feed_event_key){feed, b->next, slot}, key);
    b->next.index++;
    buf_clear(&b->value);
    buf_u8(&b->value, e->kind);
    buf_u64(&b->value, (uint64_t)e->time_ms);
    if (e->kind == FEED_EVENT_PARTIAL) {
        buf_blob(&b->value, e->row);
        buf_varint(&b->value, e->rest.objid);
        buf_varint(&b->value, e->rest.position);
    }
    if (e->kind == FEED_EVENT_NO_CUT) buf_varint(&b->value, (uint64_t)e->rest.written_ms);
    buf_append_bytes(&b->value, e->fields);
    buf_blob(&b->rows, bytes_of(key, sizeof key));
    buf_blob(&b->rows, buf_bytes(&b->value));
}

void feed_builder_overflow(struct feed_builder *b, const struct view *v, uint64_t feed)
{
    add_row(b, feed, v->slot_lo, &(struct feed_event){FEED_EVENT_OVERFLOW, b->time_ms});
}

/* ---- the fields of one event ---- */

struct feed_note {
    uint8_t kind;
    struct bytes row, op;
    struct bytes fields;        /* the names of fields, or a redo log */
    uint64_t feed;              /* CHANGE_REQUESTED */
    struct feed_hash_rest rest; /* CHANGE_REQUESTED */
};

/* The change of one key, as one feed reports it. */
struct change {
    struct feed_builder *builder;
    struct view *view;
    struct view *before; /* the state before the transaction, if a feed has STREAMENDS */
    const struct feed *feed;
    struct bytes row, op;
    uint8_t db;
    struct object object; /* the key's final state */
    int64_t time_ms;      /* of the event */
    int64_t now_ms;       /* the group's time for expiry */
    int64_t expire_ms;    /* the key's expiry time as clients know it */
    const struct feed_note *notes, *notes_end;
    bool replaced;
    bool may_end_stream;
    bool may_share_origin;      /* the key may have received another stream with the same origin */
    uint64_t entries_undone;    /* the XADDs of the transaction whose stream it has then removed */
    int64_t unnamed_edits;      /* the edits of a packed hash that have no note with their fields */
    bool undescribed;           /* no redo log describes some change */
    bool fields_expire;         /* the key is a hash in which some field has an expiry time */
    struct feed_hash_rest rest; /* the objid is 0 unless a further event must follow */
    size_t bytes_max;           /* of all rows of the evaluation */
};

static void put_pair(struct buf *out, const char *name, struct bytes value)
{
    buf_blob(out, bytes_str(name));
    buf_blob(out, value);
}

static void put_number(struct buf *out, const char *name, int64_t number)
{
    char text[REPLY_I64_MAX];
    put_pair(out, name, bytes_of(text, reply_format_i64(text, number)));
}

static void append_number(struct buf *out, uint64_t number)
{
    out->size += reply_format_i64((char *)buf_reserve(out, REPLY_I64_MAX), (int64_t)number);
}

static void append_position(struct buf *out, struct feed_position p)
{
    append_number(out, p.entry);
    buf_u8(out, '-');
    append_number(out, p.index);
}

/* Appends the fields that place an event in the history. */
static void put_commit(struct feed_builder *b, int64_t time_ms)
{
    buf_clear(&b->string);
    append_position(&b->string, b->next);
    put_pair(&b->fields, "pos", buf_bytes(&b->string));
    put_number(&b->fields, "time", time_ms);
    put_pair(&b->fields, "txn", buf_bytes(&b->txn));
}

static void event_begin(const struct change *c)
{
    struct feed_builder *b = c->builder;
    struct buf *out = &b->fields;
    buf_clear(out);
    put_pair(out, "op", c->op);
    put_number(out, "db", c->db);
    put_pair(out, "key", c->object.key);
    put_pair(out, "type", bytes_str(value_type_of(c->object.type)->name));
    put_commit(b, c->time_ms);
    put_number(out, "slot", c->object.slot);
    if (c->object.expire_ms >= 0) put_number(out, "expire", c->expire_ms);
}

static void event_end(const struct change *c)
{
    struct feed_event e = {c->rest.objid ? FEED_EVENT_PARTIAL : FEED_EVENT_WHOLE, c->time_ms,
                           c->row, c->rest, buf_bytes(&c->builder->fields)};
    add_row(c->builder, c->feed->id, c->object.slot, &e);
}

static void put_whole_value(const struct change *c)
{
    struct buf *out = &c->builder->fields;
    size_t start = out->size;
    buf_blob(out, BYTES("value"));
    struct value_items to = {out, out->size + c->feed->value_bytes_max};
    value_type_of(c->object.type)->put_items(c->view, &c->object, &to);
    if (!to.too_large) return;
    out->size = start;
    put_pair(out, "omitted", BYTES("1"));
}

static void put_field_name(struct buf *out, char sign, struct bytes name)
{
    buf_varint(out, name.size + 1);
    buf_u8(out, (uint8_t)sign);
    buf_append_bytes(out, name);
}

static void put_field_expiry(const struct change *c, struct bytes borrowed_name)
{
    SCOPED_BUF name = buf_copy(borrowed_name);
    char text[REPLY_I64_MAX];
    int64_t ms;
    if (fields_expiry(c->view, &c->object, buf_bytes(&name), &ms) != VIEW_FOUND || ms < 0) return;
    ms = expiry_time_to_unix_at(c->now_ms, c->builder->wall_ms, ms);
    put_field_name(&c->builder->fields, '@', buf_bytes(&name));
    buf_blob(&c->builder->fields, bytes_of(text, reply_format_i64(text, ms)));
}

/* `value` is NULL for a deleted field. */
static void put_field(const struct change *c, struct bytes name, const struct bytes *value)
{
    struct buf *out = &c->builder->fields;
    bool fits = value && value->size <= c->feed->value_bytes_max;
    put_field_name(out, fits ? '+' : value ? '?' : '-', name);
    buf_blob(out, fits ? *value : (struct bytes){0});
    if (value && c->fields_expire) put_field_expiry(c, name);
}

static bool event_is_full(const struct change *c)
{
    return c->builder->fields.size - c->object.key.size > c->builder->fields_max;
}

struct field_walk {
    struct change *change;
    uint64_t last_position;
    bool any;
};

/* Fields with the same scan position must be in the same event. */
static bool walk_field(void *ctx, struct bytes name, struct bytes value)
{
    struct field_walk *w = ctx;
    struct change *c = w->change;
    uint64_t position = fields_scan_position(&c->object, name);
    if (w->any && position != w->last_position && event_is_full(c)) {
        c->rest = (struct feed_hash_rest){c->object.objid, position};
        return false;
    }
    w->any = true;
    w->last_position = position;
    put_field(c, name, &value);
    return true;
}

static void put_fields_from(struct change *c, uint64_t position, const char *mode)
{
    put_pair(&c->builder->fields, "fields", bytes_str(mode));
    (void)fields_each(c->view, &c->object, position, walk_field, &(struct field_walk){c});
}

static void put_changed_fields(struct change *c)
{
    struct feed_builder *b = c->builder;
    struct reader r = reader_of(buf_bytes(&b->names));
    put_pair(&b->fields, "fields", BYTES("changed"));
    while (reader_remaining(&r) && !r.bad && !c->view->missed && b->rows.size <= c->bytes_max) {
        struct bytes name = reader_blob(&r), value;
        bool exists = fields_get(c->view, &c->object, name, &value) == VIEW_FOUND;
        put_field(c, name, exists ? &value : NULL);
        if (!reader_remaining(&r) || !event_is_full(c)) continue;
        event_end(c);
        event_begin(c);
        put_pair(&b->fields, "fields", BYTES("changed"));
    }
}

/* Returns true if a field of a compact hash was deleted and added again. It has then moved to the
 * end, which a list of the changed fields cannot express. */
static bool has_moved_field(const struct change *c)
{
    struct bytes value;
    if (!compact_fits(&c->object)) return false;
    for (const struct feed_note *n = c->notes; n + 1 < c->notes_end; n++) {
        if (n->kind != CHANGE_FIELDS_DELETED) continue;
        for (struct reader r = reader_of(n->fields); reader_remaining(&r) && !r.bad;)
            if (fields_get(c->view, &c->object, reader_blob(&r), &value) == VIEW_FOUND) return true;
    }
    return false;
}

/* ---- events with commands ---- */

/* Reports a redo log in as many events as its size needs, or only its absence if it is too large.
 */
static void report_redo(struct change *c, struct bytes log, bool is_whole, size_t bytes_max)
{
    struct feed_builder *b = c->builder;
    struct reader r = reader_of(log);
    bool has_length = !is_whole && !c->fields_expire && c->object.type < OBJECT_JSON;
    for (size_t end = b->rows.size + bytes_max; reader_remaining(&r) || !log.size;
         is_whole = false) {
        event_begin(c);
        if (!log.size || r.bad || b->rows.size > end)
            return put_pair(&b->fields, "omitted", BYTES("1")), event_end(c);
        if (is_whole) put_pair(&b->fields, "replaces", BYTES("1"));
        buf_clear(&b->string);
        redo_encode(&r, c->object.key, b->fields_max, &b->string);
        put_pair(&b->fields, "commands", buf_bytes(&b->string));
        if (has_length && !reader_remaining(&r))
            put_number(&b->fields, "length",
                       (int64_t)c->object.count - value_type_of(c->object.type)->keeps_empty);
        event_end(c);
    }
}

static bool is_edit_of_packed_hash(const struct change *c)
{
    const struct object *o = &c->object;
    return o->type == OBJECT_HASH && !o->maps && !c->unnamed_edits &&
           o->string.size > WHOLE_HASH_BYTES + c->builder->names.size &&
           (o->expire_ms < 0 || o->expire_ms - c->now_ms > WHOLE_HASH_TTL_MS);
}

/* Repeats the edits of a hash in their order, so that the copy has its fields in the same order.
 * Returns true if they delete a field. The copy may then be empty for a moment, and lose its
 * expiry. */
static bool redo_field_edits(const struct change *c, const struct redo_source *source, size_t room,
                             struct buf *log)
{
    bool deletes = false;
    for (const struct feed_note *n = c->notes; n < c->notes_end; n++) {
        if (n->kind == CHANGE_FIELDS) redo_put_fields(source, n->fields, room, log);
        if (n->kind != CHANGE_FIELDS_DELETED) continue;
        deletes = true;
        for (struct reader r = reader_of(n->fields);
             reader_remaining(&r) && !r.bad && log->size <= room;)
            redo_add(log, "HDEL", 1, (struct bytes[]){reader_blob(&r)});
    }
    return deletes;
}

/* Commands take at most a part of the room for derived rows, so that they cannot make a write fail.
 * A consumer gets an omitted value with FEED COPY. */
static void report_commands(struct change *c)
{
    struct feed_builder *b = c->builder;
    struct redo_source source = {c->view, &c->object, c->now_ms, b->wall_ms};
    size_t room = c->bytes_max / 4 > b->rows.size ? c->bytes_max / 4 - b->rows.size : 0;
    bool is_whole =
             c->replaced || c->undescribed || !(c->object.objid || is_edit_of_packed_hash(c)),
         fits;
    SCOPED_BUF log = {0};
    if (is_whole) {
        size_t most = room < c->feed->value_bytes_max ? room : c->feed->value_bytes_max;
        fits = !c->object.type || (c->object.live_bytes <= most + c->object.key.size && most);
        fits = fits && !redo_put_value(&source, 0, most, &log);
    } else {
        buf_append_bytes(&log, buf_bytes(&b->redo));
        bool deletes = redo_field_edits(c, &source, room, &log);
        if (c->object.objid || (deletes && c->object.expire_ms >= 0))
            redo_put_expiry(&source, &log);
        fits = true;
    }
    fits = fits && (log.size <= room || !c->object.type);
    report_redo(c, fits ? buf_bytes(&log) : BYTES(""), is_whole, room);
}

static void report_copy(struct change *c, uint64_t token)
{
    if (!c->feed->commands) return;
    event_begin(c);
    put_number(&c->builder->fields, "token", (int64_t)token);
    event_end(c);
}

static void report(struct change *c)
{
    c->rest = (struct feed_hash_rest){0};
    if (c->feed->commands) return report_commands(c);
    event_begin(c);
    if (value_type_of(c->object.type)->shape == VALUE_WHOLE)
        put_whole_value(c);
    else if (c->object.type == OBJECT_HASH &&
             (c->replaced || !c->object.objid || has_moved_field(c)))
        put_fields_from(c, 0, "all");
    else if (c->object.type == OBJECT_HASH)
        put_changed_fields(c);
    event_end(c);
}

/* A hash that was deleted or replaced since has an event of its own. */
static void report_rest(struct change *c, struct feed_hash_rest rest)
{
    if (rest.written_ms)
        add_row(c->builder, c->feed->id, c->object.slot,
                &(struct feed_event){FEED_EVENT_NO_CUT, c->time_ms, .rest = rest});
    if (c->object.type != OBJECT_HASH || c->object.objid != rest.objid) return;
    event_begin(c);
    put_fields_from(c, rest.position, "changed");
    event_end(c);
}

/* ---- the ends of streams ---- */

#define ORIGIN_OF_UNDONE 1 /* of a stream that only one transaction has had; no other has it */

struct stream_summary {
    bool exists;
    uint64_t origin, added;
};

/* Reads the stream at the change's key as `v` stores it. */
static struct stream_summary summarize_stream(const struct change *c, struct view *v)
{
    struct object o = {.slot = c->object.slot, .key = c->object.key, .expire_ms = -1};
    struct bytes value;
    struct stream s;
    if (view_get(v, c->row, &value) != VIEW_FOUND || !object_decode_value(value, &o) ||
        o.type != OBJECT_STREAM)
        return (struct stream_summary){0};
    stream_open(v, &o, &s);
    struct stream_summary summary = {s.exists, s.origin, s.added};
    stream_end(&s);
    return summary;
}

static void report_stream_end(struct change *c)
{
    if (!c->may_end_stream) return;
    struct stream_summary old = summarize_stream(c, c->before);
    view_adopt_miss(c->view, c->before);
    if (!old.exists && !c->entries_undone) return;
    if (!old.exists) old.origin = ORIGIN_OF_UNDONE;
    struct stream_summary now = summarize_stream(c, c->view);
    if (now.exists && now.origin == old.origin && now.added >= old.added && !c->may_share_origin)
        return;
    c->rest = (struct feed_hash_rest){0};
    event_begin(c);
    put_number(&c->builder->fields, "origin", (int64_t)old.origin);
    put_number(&c->builder->fields, "entries-added", (int64_t)(old.added + c->entries_undone));
    event_end(c);
}

/* ---- from notes to changes ---- */

static void note_request(struct view *v, struct bytes row, const char *op, uint64_t feed,
                         struct feed_hash_rest rest)
{
    SCOPED_BUF detail = {0};
    buf_varint(&detail, feed);
    buf_varint(&detail, rest.objid);
    buf_varint(&detail, rest.position);
    buf_varint(&detail, (uint64_t)rest.time_ms);
    buf_varint(&detail, (uint64_t)rest.written_ms);
    change_note_row(v, row, CHANGE_REQUESTED, op, buf_bytes(&detail));
}

void feed_note_snapshot(struct view *v, struct bytes row, uint64_t feed, struct feed_hash_rest rest)
{
    note_request(v, row, "snapshot", feed, rest);
}

void feed_note_copy(struct view *v, const struct object *o, uint64_t token)
{
    SCOPED_BUF row = {0};
    keys_meta(&row, o->slot, v->db, o->key);
    note_request(v, buf_bytes(&row), "copy", FEED_OF_COPY,
                 (struct feed_hash_rest){.position = token});
}

/* Returns false unless the effect is a valid note about a key of a database. */
static bool feed_note_decode(const struct effect *e, struct feed_note *n)
{
    struct key_change c;
    if (e->op != EFFECT_NOTE || !change_decode(e, &c) || c.db == KEYS_HIDDEN_DB) return false;
    struct reader r = reader_of(c.detail);
    *n = (struct feed_note){c.kind, c.row, c.op};
    if (c.kind == CHANGE_REQUESTED) {
        n->feed = reader_varint(&r);
        n->rest.objid = reader_varint(&r);
        n->rest.position = reader_varint(&r);
        n->rest.time_ms = (int64_t)reader_varint(&r);
        n->rest.written_ms = (int64_t)reader_varint(&r);
    }
    n->fields = reader_take(&r, reader_remaining(&r));
    return !r.bad;
}

static bool feed_matches(const struct feed *f, const struct change *c)
{
    return f->databases >> c->db & 1 && bytes_glob(f->pattern, c->object.key, false);
}

/* Reads the key's stored state, even if it has expired. Its deletion will be an event. */
static bool change_open(struct change *c, const struct feed_note *note)
{
    struct bytes value;
    c->row = note->row;
    c->op = note->op;
    c->db = keys_meta_db(note->row);
    c->object = (struct object){.slot = be16_get(note->row.data),
                                .key = keys_suffix(note->row, KEYS_META_HEAD),
                                .expire_ms = -1};
    enum view_result found = view_get(c->view, note->row, &value);
    bool valid = found != VIEW_FOUND || object_decode_value(value, &c->object);
    ASSERT(valid);
    c->expire_ms = expiry_time_to_unix_at(c->now_ms, c->builder->wall_ms, c->object.expire_ms);
    c->fields_expire = fields_may_expire(c->view, &c->object);
    return found != VIEW_MISS;
}

/* A command that finds its key expired deletes it first, which is an event of its own. */
static void report_expiry(struct change c)
{
    c.op = BYTES(CHANGE_OP_EXPIRED);
    c.object = (struct object){.slot = c.object.slot, .key = c.object.key, .expire_ms = -1};
    report(&c);
}

/* The kind of a note does not suffice. A stream's own commands, which begin with X, replace it
 * when its encoding changes, and COPY edits one packed stream into another. */
static bool may_end_stream(const struct feed_note *n)
{
    if (n->kind > CHANGE_REPLACED || bytes_starts_with(n->op, "x")) return false;
    return n->kind == CHANGE_REPLACED ||
           !(bytes_glob(BYTES("*expire*"), n->op, false) || bytes_equal(n->op, BYTES("persist")));
}

/* A copy has the origin of its source, and all streams of the oldest formats have the
 * origin 0. Equal origins therefore prove nothing after a command that moves values between keys.
 */
static bool moves_value(struct bytes op)
{
    return bytes_starts_with(op, "rename") || bytes_equal(op, BYTES("copy")) ||
           bytes_equal(op, BYTES("move")) || bytes_equal(op, BYTES("swapdb"));
}

static void look_for_stream_end(struct change *c, const struct feed_note *first,
                                const struct feed_note *end)
{
    uint64_t added = 0;
    for (const struct feed_note *n = first; n < end; n++) {
        added += n->kind <= CHANGE_REPLACED && bytes_equal(n->op, BYTES("xadd"));
        if (may_end_stream(n)) c->may_end_stream = true, c->entries_undone = added;
        c->may_share_origin |= moves_value(n->op);
    }
}

/* Reports the notes [first, end), which concern one key. */
static void report_notes(struct change c, const struct feed_note *first,
                         const struct feed_note *end)
{
    struct feed_builder *b = c.builder;
    bool is_copy = first->feed == FEED_OF_COPY;
    c.notes = first;
    c.notes_end = end;
    if (c.before) look_for_stream_end(&c, first, end);
    buf_clear(&b->names);
    buf_clear(&b->redo);
    for (const struct feed_note *n = first; n < end; n++) {
        c.replaced |= n->kind == CHANGE_REPLACED || n->kind == CHANGE_REQUESTED;
        c.unnamed_edits += (n->kind == CHANGE_EDITED) - (n->kind == CHANGE_FIELDS) -
                           (n->kind == CHANGE_FIELDS_DELETED);
        c.undescribed |= n->kind == CHANGE_REDO && !n->fields.size;
        buf_append_bytes(n->kind == CHANGE_REDO ? &b->redo : &b->names, n->fields);
    }
    b->has_changes |= !first->feed || is_copy;
    if (first->feed && !is_copy) c.time_ms = first->rest.time_ms;
    if (!change_open(&c, end - 1)) return;
    for (uint32_t i = 0; i < b->feeds; i++) {
        c.feed = b->feed[i];
        if (!feed_matches(c.feed, &c)) continue;
        if (is_copy) report_copy(&c, first->rest.position);
        if (first->feed && first->feed != c.feed->id) continue;
        if (c.feed->stream_ends) {
            report_stream_end(&c);
            continue;
        }
        if (end - first > 1 && bytes_equal(first->op, BYTES(CHANGE_OP_EXPIRED))) report_expiry(c);
        first->rest.objid ? report_rest(&c, first->rest) : report(&c);
    }
}

/* Sorts by key. The notes of one key keep their order, which is that of their addresses. */
static int note_compare(const void *x, const void *y)
{
    const struct feed_note *a = x, *b = y;
    int order = bytes_compare(a->row, b->row);
    return order ? order : (a->row.data > b->row.data) - (a->row.data < b->row.data);
}

static void name_transaction(struct feed_builder *b, const struct view *v, uint8_t member)
{
    buf_clear(&b->txn);
    if (v->changes.txn[0] || v->changes.txn[1]) {
        buf_printf(&b->txn, "t%llx-%llu-%u", (unsigned long long)v->changes.txn[0],
                   (unsigned long long)v->changes.txn[1], member);
        return;
    }
    buf_u8(&b->txn, 'g');
    append_number(&b->txn, b->group);
    buf_u8(&b->txn, '-');
    append_position(&b->txn, b->next);
}

/* `db` is -1 for all databases. */
static void report_flush(struct feed_builder *b, const struct view *v, uint64_t feed, int db)
{
    buf_clear(&b->fields);
    put_pair(&b->fields, "op", db < 0 ? BYTES("flushall") : BYTES("flushdb"));
    if (db >= 0) put_number(&b->fields, "db", db);
    put_number(&b->fields, "first-slot", v->slot_lo);
    put_number(&b->fields, "last-slot", v->slot_hi - 1);
    put_commit(b, b->time_ms);
    add_row(b, feed, v->slot_lo,
            &(struct feed_event){FEED_EVENT_FLUSH, b->time_ms, .fields = buf_bytes(&b->fields)});
    b->has_changes = true;
}

static void report_flushes(struct feed_builder *b, const struct view *v)
{
    bool all = b->cleared_dbs == UINT64_MAX;
    for (uint32_t i = 0; b->cleared_dbs && i < b->feeds; i++) {
        if (all) report_flush(b, v, b->feed[i]->id, -1);
        for (uint64_t dbs = all ? 0 : b->cleared_dbs & b->feed[i]->databases; dbs; dbs &= dbs - 1)
            report_flush(b, v, b->feed[i]->id, __builtin_ctzll(dbs));
    }
    b->cleared_dbs = 0;
}

/* Adds an effect to the current transaction. A flush makes the notes before it obsolete. */
static void collect(struct feed_builder *b, const struct effect *e)
{
    struct feed_note note, *all = (void *)b->notes.data;
    size_t kept = 0;
    if (feed_note_decode(e, &note)) buf_append(&b->notes, &note, sizeof note);
    if (e->op != EFFECT_CLEAR) return;
    b->cleared_dbs |= e->dbs;
    for (size_t i = 0; i < b->notes.size / sizeof note; i++)
        if (!(keys_database_bit(all[i].row) & e->dbs)) all[kept++] = all[i];
    b->notes.size = kept * sizeof note;
}

/* Reports and removes the collected notes of one transaction. `v` has the state after it. */
static void report_transaction(struct feed_builder *b, struct view *v, struct view *before,
                               uint8_t member, size_t bytes_max)
{
    struct change c = {
        b, v, before, .time_ms = b->time_ms, .now_ms = v->now_ms, .bytes_max = bytes_max};
    if (!b->notes.size && !b->cleared_dbs) return;
    name_transaction(b, v, member);
    report_flushes(b, v);
    if (!b->notes.size) return;
    struct feed_note *first = (void *)b->notes.data, *end = first + b->notes.size / sizeof *first;
    if (end - first > 1) qsort(first, (size_t)(end - first), sizeof *first, note_compare);
    v->now_ms = 0; /* expired fields are reported until they are deleted */
    for (struct feed_note *next; first < end && !v->missed && b->rows.size <= bytes_max;
         first = next) {
        next = first + 1;
        while (next < end && !first->feed && bytes_equal(next->row, first->row)) next++;
        report_notes(c, first, next);
    }
    v->now_ms = c.now_ms;
    buf_clear(&b->notes);
}

/* Opens a view of the state before the evaluation `v`. */
static void open_past(struct view *past, const struct view *v)
{
    view_init(past);
    view_begin(past, &v->source, v->now_ms, 0, 1, v->slot_lo, v->slot_hi);
}

static void repeat_write(struct view *past, const struct effect *e)
{
    if (e->op == EFFECT_CLEAR) view_clear(past, e->slot, e->slot_hi, e->dbs);
    if (e->op == EFFECT_PUT) view_put(past, e->key, e->value);
    if (e->op == EFFECT_DEL) view_del(past, e->key);
}

/* Repeats the writes of a batch on another view, to see the state after each member. `before`
 * follows one member behind. */
static void report_batch(struct feed_builder *b, struct view *v, struct view *before,
                         size_t bytes_max)
{
    struct view past;
    struct effect e;
    struct reader behind = reader_of(buf_bytes(&v->effects));
    uint8_t member = 0;
    open_past(&past, v);
    memcpy(past.changes.txn, v->changes.txn, sizeof past.changes.txn);
    buf_clear(&b->notes);
    b->cleared_dbs = 0;
    for (struct reader r = behind; effects_next(&r, &e) == 1;) {
        repeat_write(&past, &e);
        collect(b, &e);
        if (!change_boundary_member(&e)) continue;
        report_transaction(b, &past, before, member, bytes_max);
        member = change_boundary_member(&e);
        while (before && effects_next(&behind, &e) == 1 && !change_boundary_member(&e))
            repeat_write(before, &e);
    }
    report_transaction(b, &past, before, member, bytes_max);
    view_adopt_miss(v, &past);
    view_deinit(&past);
}

static void report_effects(struct feed_builder *b, struct view *v, struct view *before,
                           size_t bytes_max)
{
    struct effect e;
    for (struct reader r = reader_of(buf_bytes(&v->effects)); effects_next(&r, &e) == 1;) {
        if (change_boundary_member(&e)) return report_batch(b, v, before, bytes_max);
        collect(b, &e);
    }
    report_transaction(b, v, before, 0, bytes_max);
}

void feed_builder_run(struct feed_builder *b, struct view *v, size_t bytes_max)
{
    struct view before;
    bool needs_before = false;
    buf_clear(&b->rows);
    buf_clear(&b->notes);
    b->fields_max = feed_event_fields_max(v);
    b->has_changes = false;
    for (uint32_t i = 0; i < b->feeds; i++) needs_before |= b->feed[i]->stream_ends;
    if (needs_before) open_past(&before, v);
    report_effects(b, v, needs_before ? &before : NULL, bytes_max);
    if (needs_before) view_deinit(&before);
}

void feed_builder_deinit(struct feed_builder *b)
{
    buf_deinit(&b->rows);
    buf_deinit(&b->notes);
    buf_deinit(&b->names);
    buf_deinit(&b->fields);
    buf_deinit(&b->value);
    buf_deinit(&b->string);
    buf_deinit(&b->txn);
    buf_deinit(&b->redo);
}
