#include "redis/encoding/object.h"
#include "redis/encoding/fields.h"
#include "redis/encoding/string_value.h"
#include "base/assert.h"
#include "base/assert_scope.h"
#include "ring/slot.h"
#include "shard/effects.h"
#include "shard/key_layout.h"
#include "shard/lock_table.h"
#include "redis/encoding/change.h"
#include "redis/internal/write_set.h"
#include "store/clear.h"

#define FLAG_EXPIRES  1
#define FLAG_PACKED   2
#define FLAG_LONG     4
#define FLAG_MAPS     8
#define FLAG_SIZED    16
#define FLAG_PAGED    32
#define FLAG_NUMBERED 64
#define FLAGS         127

/* The assumed size of an element of a collection that has no element_bytes. */
#define ELEMENT_BYTES_GUESS 64

/* Beyond this many bytes of effects, a key is named by its meta row instead of an optional note. */
#define NOTED_EFFECTS_MAX (32u << 10)

/* A temporary buffer that uses the stack if the data fits, as most keys and values do. `size_max`
 * is an upper bound on the bytes that will be written. */
struct scratch {
    struct buf buf;
    uint8_t stack[512];
};

static struct buf *scratch_init(struct scratch *s, size_t size_max)
{
    s->buf = (struct buf){0};
    if (size_max <= sizeof s->stack)
        s->buf = (struct buf){s->stack, 0, sizeof s->stack};
    else
        (void)buf_reserve(&s->buf, size_max);
    return &s->buf;
}

static void scratch_deinit(struct scratch *s, size_t size_max)
{
    ASSERT(s->buf.size <= size_max);
    if (s->buf.data != s->stack) buf_deinit(&s->buf);
}

/* ---- meta record encoding ---- */

static uint64_t le64_get(const uint8_t *p)
{
    uint64_t v = 0;
    for (int i = 0; i < 8; i++) v |= (uint64_t)p[i] << 8 * i;
    return v;
}

/* For a short string, the result equals MEMORY USAGE. */
static inline uint64_t live_bytes_of(const struct object *o)
{
    uint64_t bytes = KEYS_META_HEAD + o->key.size + 2 + OBJECT_ROW_OVERHEAD;
    if (o->expire_ms >= 0) bytes += 8 + KEYS_EXPIRY_HEAD + o->key.size + OBJECT_ROW_OVERHEAD;
    if (!o->objid) return bytes + o->string.size;
    if (object_type_is_bytes(o->type)) return bytes + o->count;
    return bytes + (o->element_bytes ? o->element_bytes : o->count * ELEMENT_BYTES_GUESS);
}

static inline bool decode_fields(struct bytes value, struct object *o)
{
    if (value.size < 2 || value.data[1] > FLAGS) return false;
    const uint8_t *p = value.data + 2, *end = value.data + value.size;

    o->type = value.data[0];
    if (o->type >= OBJECT_TYPES) return false;
    o->maps = (o->type >= OBJECT_LIST && o->type != OBJECT_JSON) || value.data[1] & FLAG_MAPS;
    o->paged = value.data[1] & FLAG_PAGED;
    o->numbered = value.data[1] & FLAG_NUMBERED;
    if (o->paged && !(value.data[1] & FLAG_LONG)) return false;
    o->expire_ms = -1;
    o->string = (struct bytes){0};
    o->objid = o->count = o->element_bytes = 0;
    if (value.data[1] & FLAG_EXPIRES) {
        if (end - p < 8) return false;
        o->expire_ms = (int64_t)le64_get(p);
        if (o->expire_ms < 0) return false;
        p += 8;
    }
    if (value.data[1] & FLAG_PACKED) {
        struct reader r = {p, end, false};
        o->count = reader_varint(&r);
        o->string = bytes_of(r.at, reader_remaining(&r));
        return o->type >= OBJECT_HASH && o->type <= OBJECT_STREAM && !r.bad && o->count != 0;
    }
    if (o->maps) {
        struct reader r = {p, end, false};
        o->objid = reader_u64(&r);
        o->count = reader_varint(&r);
        if (value.data[1] & FLAG_SIZED) o->element_bytes = reader_varint(&r);
        o->string = bytes_of(r.at, reader_remaining(&r));
        return !r.bad && o->objid != 0 && o->count != 0 && !object_type_is_bytes(o->type);
    }
    if (!object_type_is_bytes(o->type)) return false;
    if (!(value.data[1] & FLAG_LONG)) {
        o->string = bytes_of(p, (size_t)(end - p));
        return o->string.size <= STRING_VALUE_CHUNK;
    }
    if (end - p != 16) return false;
    o->objid = le64_get(p);
    o->count = le64_get(p + 8);
    return o->objid != 0 && o->count != 0;
}

static bool decode_value(struct bytes value, struct object *o)
{
    if (!decode_fields(value, o)) return false;
    o->live_bytes = live_bytes_of(o);
    return true;
}

bool object_decode(struct bytes meta_key, struct bytes meta_value, struct object *o)
{
    if (!keys_is_meta(meta_key)) return false;
    o->slot = be16_get(meta_key.data);
    o->key = keys_suffix(meta_key, KEYS_META_HEAD);
    o->hidden = keys_is_hidden_meta(meta_key);
    return o->slot < SLOT_COUNT && decode_value(meta_value, o);
}

static void encode_value(struct buf *out, const struct object *o)
{
    bool is_string = object_type_is_bytes(o->type), packed = !is_string && o->objid == 0;
    bool sized = !is_string && !packed && o->maps && o->element_bytes;
    buf_u8(out, o->type);
    buf_u8(out, (o->expire_ms >= 0 ? FLAG_EXPIRES : 0) | (packed ? FLAG_PACKED : 0) |
                    (is_string && o->objid ? FLAG_LONG | (o->paged ? FLAG_PAGED : 0) : 0) |
                    (sized ? FLAG_SIZED : 0) | (o->maps && o->numbered ? FLAG_NUMBERED : 0) |
                    (o->type == OBJECT_HASH && o->maps ? FLAG_MAPS : 0));
    if (o->expire_ms >= 0) buf_u64(out, (uint64_t)o->expire_ms);
    if (is_string && !o->objid) {
        buf_append_bytes(out, o->string);
    } else if (packed) {
        buf_varint(out, o->count);
        buf_append_bytes(out, o->string);
    } else if (o->maps) {
        buf_u64(out, o->objid);
        buf_varint(out, o->count);
        if (sized) buf_varint(out, o->element_bytes);
        buf_append_bytes(out, o->string);
    } else {
        buf_u64(out, o->objid);
        buf_u64(out, o->count);
    }
}

bool object_decode_value(struct bytes meta_value, struct object *o)
{
    return decode_value(meta_value, o);
}

void object_encode(struct buf *out, const struct object *o, uint64_t objid)
{
    struct object other = *o;
    other.objid = objid;
    encode_value(out, &other);
}

static bool owns_elements(struct bytes key, struct bytes value, uint8_t prefix[CLEAR_PREFIX_BYTES])
{
    _Static_assert(CLEAR_PREFIX_BYTES == KEYS_SUB_HEAD, "an owned prefix is that of an object");
    struct object o;
    bool staged = key.size == KEYS_EXPIRY_HEAD + 8 && key.data[2] == KEYS_STAGED;
    if (staged)
        o.objid = be64_get(key.data + KEYS_EXPIRY_HEAD);
    else if (!object_decode(key, value, &o) || !o.objid)
        return false;
    memcpy(prefix, key.data, CLEAR_SLOT_BYTES);
    prefix[2] = KEYS_SUB;
    be64_put(prefix + 3, o.objid);
    return true;
}

const struct clear_scheme object_clear_scheme = {keys_database_bit, owns_elements, KEYS_SUB};

/* ---- reading ---- */

static void expire(struct view *v, const struct object *o)
{
    size_t facts = v->event_facts.size;
    const char *op = v->changes.op;
    v->changes.op = CHANGE_OP_EXPIRED;
    object_delete(v, o);
    v->changes.op = op;
    v->counts.expired++;
    v->event_facts.size = facts; /* do not attribute these keyspace events to the command */
    notify_publish(v, 'x', "expired", o->key);
}

bool object_may_expire(struct view *v, struct bytes key, int64_t ms)
{
    if (v->at_follower) {
        view_refuse(v, VIEW_RETRY_LATER);
        return false;
    }
    struct assert_scope *scope = assert_suspend(); /* assertions in the lock table are fatal */
    bool locked = v->leader.locks && locks_conflict(v->leader.locks, v->db, key, LOCK_EXCLUSIVE);
    bool read_while_live = locked && !v->locking && locks_read_by(v->leader.locks, v->db, key, ms);
    assert_resume(scope);
    if (read_while_live) view_refuse_locked(v, key, true);
    bool kept = locked || v->lifetime.must_keep;
    if (kept) view_note_kept(v, ms < v->now_ms ? ms : v->now_ms - 1);
    return !kept && !view_is_following(v);
}

void object_note_lifetime(struct view *v, const struct object *o)
{
    if (v->follow.attached || (o->expire_ms >= 0 && o->expire_ms < v->now_ms)) return;
    if (o->expire_ms >= 0) view_note_lifetime(v, o->expire_ms);
    view_note_lifetime(v, fields_next_expiry(v, o));
}

static inline void note_use(struct view *v, struct bytes meta)
{
    if (v->eviction.access)
        access_touch(v->eviction.access, meta, v->now_ms);
    else if (v->eviction.logs_uses)
        access_log_touch(&v->uses, meta);
}

static inline void reset_uses(struct view *v, struct bytes meta, int64_t idle_ms, uint8_t frequency)
{
    if (v->eviction.access)
        access_set(v->eviction.access, meta, v->now_ms - idle_ms, frequency);
    else if (v->eviction.logs_uses)
        access_log_set(&v->uses, meta, idle_ms, frequency);
}

enum object_result object_get(struct view *v, struct bytes key, struct object *o)
{
    struct scratch s;
    struct bytes value;
    size_t size = KEYS_META_HEAD + key.size;

    *o = (struct object){.slot = view_slot(v, key), .key = key, .expire_ms = -1};
    struct buf *meta = scratch_init(&s, size);
    keys_meta(meta, o->slot, v->db, key);
    enum view_result r = view_get(v, buf_bytes(meta), &value);
    if (r == VIEW_FOUND && !v->eviction.no_touch) note_use(v, buf_bytes(meta));
    bool tracked = v->lifetime.tracked && !view_has_written(v, buf_bytes(meta));
    scratch_deinit(&s, size);

    if (r == VIEW_MISS) return OBJECT_MISSED;
    v->counts.keys_absent += r == VIEW_ABSENT;
    if (r == VIEW_ABSENT) {
        notify_record(v, EVENT_ABSENT, key);
        return OBJECT_OK;
    }
    bool valid = decode_value(value, o);
    ASSERT(valid); /* the storage engine verifies checksums, so the record is intact */
    if (tracked) object_note_lifetime(v, o);
    if (tracked && v->missed) return OBJECT_MISSED;
    bool live = o->expire_ms < 0 || view_expiry_ms(v) <= o->expire_ms;
    v->counts.hits += live;
    if (live) return OBJECT_OK;
    v->counts.keys_absent++;
    if (object_may_expire(v, key, o->expire_ms))
        expire(v, o);
    else if (v->missed)
        return OBJECT_MISSED;
    notify_record(v, EVENT_ABSENT, key);
    *o = (struct object){.slot = o->slot, .key = key, .expire_ms = -1};
    return OBJECT_OK;
}

enum object_result object_get_stored(struct view *v, uint8_t db, struct bytes key, struct object *o)
{
    SCOPED_BUF meta = {0};
    struct bytes value;
    *o = (struct object){
        .hidden = db == KEYS_HIDDEN_DB, .slot = view_slot(v, key), .key = key, .expire_ms = -1};
    keys_meta(&meta, o->slot, db, key);
    enum view_result r = view_get(v, buf_bytes(&meta), &value);
    bool valid = r != VIEW_FOUND || decode_value(value, o);
    ASSERT(valid);
    return r == VIEW_MISS ? OBJECT_MISSED : OBJECT_OK;
}

enum object_result object_get_hidden(struct view *v, struct bytes key, struct object *o)
{
    return object_get_stored(v, KEYS_HIDDEN_DB, key, o);
}

enum object_result object_peek(struct view *v, struct bytes key, struct object *o)
{
    bool no_touch = v->eviction.no_touch;
    v->eviction.no_touch = true;
    enum object_result result = object_get(v, key, o);
    v->eviction.no_touch = no_touch;
    return result;
}

/* Unless the nodes share their accesses, a leader knows nothing about the time before its term. */
struct access_info object_access(const struct view *v, const struct object *o)
{
    const struct access_table *t = v->eviction.access;
    struct buf meta = {0};
    if (!t) return (struct access_info){0};
    keys_meta(&meta, o->slot, v->db, o->key);
    struct access_info info = access_lookup(t, buf_bytes(&meta), v->now_ms);
    buf_deinit(&meta);
    int64_t led_ms = v->now_ms > t->leading_since_ms ? v->now_ms - t->leading_since_ms : 0;
    bool complete = t->shared_dbs >> v->db & 1;
    if (!complete && info.idle_ms > led_ms) info.idle_ms = led_ms;
    return info;
}

void object_set_access(struct view *v, const struct object *o, int64_t idle_ms, uint8_t frequency)
{
    SCOPED_BUF meta = {0};
    keys_meta(&meta, o->slot, v->db, o->key);
    reset_uses(v, buf_bytes(&meta), idle_ms, frequency);
}

/* Deletes the key of a meta row if it has expired, or else its expired fields. Returns false after
 * a cache miss. */
static bool expire_again(struct view *v, struct bytes row)
{
    struct view_mark before = view_mark(v);
    struct bytes key = keys_suffix(row, KEYS_META_HEAD);
    struct object o;
    v->db = keys_meta_db(row);
    if (object_get(v, key, &o) == OBJECT_OK) (void)fields_drop_expired(v, key, &o);
    bool cached = !v->missed || v->refused;
    if (v->missed) view_rewind(v, before);
    return cached;
}

bool object_rewind_except_expiry(struct view *v, struct view_mark to)
{
    if (v->effects.size == to.effects) {
        view_rewind(v, to);
        return true;
    }
    struct reader r =
        reader_of(bytes_of(v->effects.data + to.effects, v->effects.size - to.effects));
    SCOPED_BUF written = {0};
    struct effect e;
    struct view_counts counts = v->counts;
    uint8_t db = v->db;
    size_t facts = v->event_facts.size;
    while (effects_next(&r, &e) == 1)
        if ((e.op == EFFECT_DEL || e.op == EFFECT_PUT) && keys_is_meta(e.key) &&
            !keys_is_hidden_meta(e.key))
            buf_blob(&written, e.key);
    view_rewind(v, to);
    bool cached = true;
    for (r = reader_of(buf_bytes(&written)); reader_remaining(&r);)
        cached &= expire_again(v, reader_blob(&r));
    v->db = db;
    v->event_facts.size = facts;
    v->counts.hits = counts.hits;
    v->counts.keys_absent = counts.keys_absent;
    return cached;
}

enum object_result object_get_in(struct view *v, uint8_t db, struct bytes key, struct object *o)
{
    uint8_t own = v->db;
    v->db = db;
    enum object_result result = object_get(v, key, o);
    v->db = own;
    return result;
}

enum object_result object_get_typed(struct view *v, struct bytes key, uint8_t type,
                                    struct object *o, struct reply *out)
{
    if (object_get(v, key, o) == OBJECT_MISSED) return OBJECT_MISSED;
    if (o->type == OBJECT_NONE || o->type == type) return OBJECT_OK;
    reply_fail(out, FAILURE_WRONGTYPE);
    return OBJECT_MISSED;
}

/* ---- writing ---- */

static uint8_t database_of(const struct view *v, const struct object *o)
{
    return o->hidden ? KEYS_HIDDEN_DB : v->db;
}

/* Moves the key's row in the expiry index from `from_ms` to `to_ms`. -1 means no row. */
static void index_expiry(struct view *v, const struct object *o, int64_t from_ms, int64_t to_ms)
{
    struct scratch s;
    size_t size = KEYS_DB_EXPIRY_HEAD + o->key.size;

    if (from_ms == to_ms) return;
    struct buf *record = scratch_init(&s, size);
    if (from_ms >= 0) {
        keys_expiry(record, o->slot, v->db, (uint64_t)from_ms, o->key);
        view_del(v, buf_bytes(record));
    }
    if (to_ms >= 0) {
        keys_expiry(record, o->slot, v->db, (uint64_t)to_ms, o->key);
        view_put(v, buf_bytes(record), (struct bytes){0});
    }
    scratch_deinit(&s, size);
}

static void trash_elements(struct view *v, const struct object *o)
{
    struct scratch s;
    if (o->objid == 0) return;
    struct buf *prefix = scratch_init(&s, KEYS_SUB_HEAD);
    keys_sub(prefix, o->slot, o->objid, (struct bytes){0});
    view_trash(v, buf_bytes(prefix));
    scratch_deinit(&s, KEYS_SUB_HEAD);
}

/* Records that the key `was` now has `live_bytes`; 0 means that it is deleted. */
static void count_change(struct view *v, const struct object *was, uint64_t live_bytes)
{
    bool existed = was->type != OBJECT_NONE;
    int64_t keys = (live_bytes > 0) - existed;
    int64_t bytes = (int64_t)(live_bytes - (existed ? was->live_bytes : 0));
    if ((keys || bytes) && !was->hidden)
        view_count(v, (struct key_count){was->slot, v->db, keys, bytes});
}

/* Replaces the meta record of `original` with that of `o`, and sets o->live_bytes. The value is
 * encoded into a temporary buffer first, because o->string may be borrowed from the view. */
static void put_meta(struct view *v, const struct object *original, struct object *o)
{
    struct scratch s, t;
    size_t key_size = KEYS_META_HEAD + o->key.size, value_size = 2 + 8 + 28 + o->string.size;
    struct buf *key = scratch_init(&s, key_size), *value = scratch_init(&t, value_size);

    ASSERT((object_type_is_bytes(o->type) && !o->objid) ||
           (o->count > 0 && (o->objid == 0 || o->maps) == (o->string.size > 0)));
    ASSERT(o->expire_ms >= -1);
    keys_meta(key, o->slot, database_of(v, o), o->key);
    encode_value(value, o);
    view_put(v, buf_bytes(key), buf_bytes(value));
    uint64_t live_bytes = live_bytes_of(o);
    count_change(v, original, live_bytes);
    o->live_bytes = live_bytes;
    if (original->type == OBJECT_NONE && !o->hidden)
        reset_uses(v, buf_bytes(key), 0, ACCESS_FREQUENCY_NEW);
    scratch_deinit(&t, value_size);
    scratch_deinit(&s, key_size);
}

static inline void note_put(struct view *v, const struct object *original, uint8_t type,
                            int64_t expire_ms)
{
    if (!v->events) return;
    bool expires = expire_ms >= 0 && expire_ms != original->expire_ms;
    notify_add(v,
               EVENT_WROTE |
                   (!original->type          ? EVENT_NEW
                    : original->type != type ? EVENT_RETYPED
                                             : 0) |
                   (expires ? EVENT_EXPIRES : 0),
               original->key);
}

void object_put_bytes(struct view *v, const struct object *o, uint8_t type, struct bytes value,
                      int64_t expire_ms)
{
    struct object n = *o;
    n.type = type;
    n.string = value;
    n.expire_ms = expire_ms;
    n.objid = n.count = 0;

    note_put(v, o, type, expire_ms);
    put_meta(v, o, &n); /* must come first: a write invalidates a borrowed `value` */
    index_expiry(v, o, o->expire_ms, expire_ms);
    trash_elements(v, o);
    change_describe(v, o, CHANGE_REPLACED);
}

void object_put_string(struct view *v, const struct object *o, struct bytes value,
                       int64_t expire_ms)
{
    object_put_bytes(v, o, OBJECT_STRING, value, expire_ms);
}

bool object_is_written(struct view *v, const struct object *o)
{
    keys_meta(&v->changes.row, o->slot, database_of(v, o), o->key);
    return view_has_written(v, buf_bytes(&v->changes.row));
}

/* A note is cheaper than the meta row, because it stays out of the log. But a write set has either
 * all notes or none (change_describe_write_set), and a script's loop would add notes without end.
 * A standby gets only the log, and must know which documents to index again. */
void object_note_elements(struct view *v, const struct object *original, struct object *o)
{
    bool is_write_set = v->objids.next >= WRITE_SET_TEMP_ID_MIN;
    bool takes_note = v->changes.notes || (!is_write_set && v->effects.size <= NOTED_EFFECTS_MAX);
    bool is_document = (o->type == OBJECT_HASH || o->type == OBJECT_JSON);
    bool puts = (is_document || !takes_note) && !object_is_written(v, o);
    if (puts) put_meta(v, original, o);
    if (v->changes.notes || (takes_note && !puts))
        change_note_key(v, original, CHANGE_EDITED, (struct bytes){0});
}

void object_put_collection(struct view *v, const struct object *original, struct object *o)
{
    ASSERT(o->type != OBJECT_NONE && (!object_type_is_bytes(o->type) || o->objid) &&
           o->slot == original->slot);
    note_put(v, original, o->type, o->expire_ms);
    if (o->count == 0) {
        struct object bare = *original;
        bare.objid = 0; /* the caller has already deleted the element rows */
        object_delete(v, &bare);
        return;
    }
    bool same = original->type == o->type && original->objid == o->objid &&
                original->count == o->count && original->expire_ms == o->expire_ms;
    bool in_place = original->type == o->type && original->objid == o->objid;
    if (same && o->objid && !o->maps) return object_note_elements(v, original, o);
    put_meta(v, original, o); /* must come first: a write invalidates borrowed packed data */
    if (original->objid != o->objid) trash_elements(v, original);
    index_expiry(v, original, original->expire_ms, o->expire_ms);
    change_describe(v, original, in_place ? CHANGE_EDITED : CHANGE_REPLACED);
}

void object_relocate(struct view *v, struct object *o, bool paged)
{
    const struct object original = *o;
    o->count = string_value_size(o);
    o->objid = view_new_objid(v);
    o->paged = paged;
    o->string = (struct bytes){0};
    put_meta(v, &original, o);
    trash_elements(v, &original);
}

void object_set_expiry(struct view *v, struct object *o, int64_t expire_ms)
{
    int64_t was_ms = o->expire_ms;
    ASSERT(o->type != OBJECT_NONE);
    notify_record(v, expire_ms < 0 ? EVENT_PERSISTS : EVENT_EXPIRES, o->key);
    if (object_type_is_bytes(o->type)) string_value_detach(v, o, expire_ms);
    o->expire_ms = expire_ms;
    put_meta(v, o, o);
    index_expiry(v, o, was_ms, expire_ms);
    change_describe(v, o, CHANGE_EDITED);
}

void object_delete(struct view *v, const struct object *o)
{
    struct scratch s;
    size_t size = KEYS_META_HEAD + o->key.size;

    if (o->type == OBJECT_NONE) return;
    struct buf *meta = scratch_init(&s, size);
    keys_meta(meta, o->slot, database_of(v, o), o->key);
    view_del(v, buf_bytes(meta));
    scratch_deinit(&s, size);
    index_expiry(v, o, o->expire_ms, -1);
    trash_elements(v, o);
    count_change(v, o, 0);
    change_describe(v, o, CHANGE_REPLACED);
    notify_record(v, EVENT_DELETED, o->key);
}
