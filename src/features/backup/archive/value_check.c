#include "features/backup/archive/value_check.h"

#include "redis/encoding/fields.h"
#include "redis/encoding/string_value.h"
#include "redis/types/value_type.h"
#include "rdb/format.h"
#include "shard/key_layout.h"

#include <stdio.h>

#define NAME_BYTES_MAX 64 /* of a key in a message */

struct walk {
    struct engine *engine;
    bool unreadable;
    struct object o;
    unsigned map; /* the number of the map that is being checked */
    bool has_last;
    struct buf last_key;
    struct map inner_runs; /* those visited; shared runs could make the walk exponentially long */
};

/* ---- counted maps ---- */

static bool is_in_order(struct walk *w, struct bytes key)
{
    if (value_type_of(w->o.type)->is_sequence) return true;
    bool ascends = !w->has_last || bytes_compare(buf_bytes(&w->last_key), key) < 0;
    w->has_last = true;
    buf_clear(&w->last_key);
    buf_append_bytes(&w->last_key, key);
    return ascends;
}

static bool run_is_valid(struct walk *w, struct bytes run, unsigned depth, uint64_t count);

static bool child_is_valid(struct walk *w, uint64_t id, unsigned depth, uint64_t count)
{
    if (!id || !count || !w->o.objid) return false;
    if (!w->engine) return true;
    if (depth && map_get(&w->inner_runs, id)) return false;
    if (depth) map_put(&w->inner_runs, id, w);
    struct buf key = {0}, run = {0};
    counted_map_row_key(&key, w->o.slot, w->o.objid, id);
    enum engine_result found = engine_get(w->engine, buf_bytes(&key), true, &run);
    w->unreadable = found != ENGINE_FOUND && found != ENGINE_ABSENT;
    bool valid = found == ENGINE_FOUND && run_is_valid(w, buf_bytes(&run), depth, count);
    buf_deinit(&key), buf_deinit(&run);
    return valid;
}

/* `depth` is the number of levels below the run, and `count` the number of entries there. */
static bool run_is_valid(struct walk *w, struct bytes run, unsigned depth, uint64_t count)
{
    for (struct reader r = reader_of(run); reader_remaining(&r);) {
        struct bytes key = reader_blob(&r);
        struct bytes value = reader_blob(&r);
        struct reader child = reader_of(value);
        uint64_t id = depth ? reader_varint(&child) : 0;
        uint64_t entries = depth ? reader_varint(&child) : 1;
        if (r.bad || child.bad || entries > count) return false;
        count -= entries;
        if (depth ? !child_is_valid(w, id, depth - 1, entries)
                  : !value_type_of(w->o.type)->entry_is_valid(w->map, key, value) ||
                        !is_in_order(w, key))
            return false;
    }
    return count == 0;
}

static bool maps_are_valid(struct walk *w)
{
    const struct value_type *type = value_type_of(w->o.type);
    struct reader heads = reader_of(w->o.string);
    (void)reader_varint(&heads);
    for (w->map = 0; w->map < type->maps; w->map++) {
        struct counted_map m;
        w->has_last = false;
        if (!counted_map_decode(&m, NULL, &heads) || !run_is_valid(w, m.root, m.depth, m.count))
            return false;
        if (w->map == 0 && m.count + type->keeps_empty != w->o.count) return false;
    }
    return w->map && !reader_remaining(&heads);
}

/* ---- values ---- */

/* Returns false if the chunk leaves a gap, which only a string may have, or exceeds the limit. */
static bool append_chunk(struct buf *whole, struct bytes key, struct bytes chunk, size_t each)
{
    const uint8_t *number = key.data + KEYS_SUB_HEAD;
    uint64_t at = ((uint64_t)be16_get(number) << 16 | be16_get(number + 2)) * each;
    if (at != whole->size || at >= COMMAND_VALUE_MAX) return false;
    buf_append_bytes(whole, chunk);
    return true;
}

static enum engine_result open_rows(const struct walk *w, struct engine_iter **it)
{
    SCOPED_BUF lo = {0};
    SCOPED_BUF hi = {0};
    keys_sub(&lo, w->o.slot, w->o.objid, (struct bytes){0});
    keys_sub(&hi, w->o.slot, w->o.objid + 1, (struct bytes){0});
    return engine_iter_new(w->engine, buf_bytes(&lo), buf_bytes(&hi), false, true, it);
}

/* Checks the chunks of a long string. */
static bool chunks_are_valid(struct walk *w)
{
    bool (*bytes_are_valid)(struct bytes) = value_type_of(w->o.type)->bytes_are_valid;
    SCOPED_BUF whole = {0};
    struct engine_iter *it = NULL;
    struct bytes key, value;
    size_t each = string_value_chunk_bytes(&w->o);
    bool valid = true;
    enum engine_result result = open_rows(w, &it);
    while (valid && result == ENGINE_FOUND &&
           (result = engine_iter_next(w->engine, it, &key, &value)) == ENGINE_FOUND) {
        valid = key.size == KEYS_SUB_HEAD + 4 && value.size <= each;
        if (valid && bytes_are_valid) valid = append_chunk(&whole, key, value, each);
    }
    if (it) engine_iter_free(w->engine, it);
    if (valid && bytes_are_valid)
        valid = whole.size == w->o.count && bytes_are_valid(buf_bytes(&whole));
    w->unreadable = result != ENGINE_FOUND && result != ENGINE_ABSENT;
    return valid && !w->unreadable;
}

/* Checks a value of an extension's type, unless this build lacks the extension. */
static bool rows_are_valid(struct walk *w)
{
    const struct value_type *type = value_type_of(w->o.type);
    if (!type->entry_is_valid) return true;
    if (!type->bytes_are_valid(w->o.string)) return false;
    if (!w->engine) return true;
    struct engine_iter *it = NULL;
    struct bytes key, value;
    enum engine_result result = open_rows(w, &it);
    bool valid = true;
    while (valid && result == ENGINE_FOUND &&
           (result = engine_iter_next(w->engine, it, &key, &value)) == ENGINE_FOUND)
        valid = type->entry_is_valid(0, keys_suffix(key, KEYS_SUB_HEAD), value);
    if (it) engine_iter_free(w->engine, it);
    w->unreadable = result != ENGINE_FOUND && result != ENGINE_ABSENT;
    return valid && !w->unreadable;
}

static bool object_is_valid(struct walk *w)
{
    const struct object *o = &w->o;
    if (o->objid == UINT64_MAX) return false;
    if (object_type_is_extension(o->type)) return rows_are_valid(w);
    if (o->maps) return maps_are_valid(w);
    bool (*bytes_are_valid)(struct bytes) = value_type_of(o->type)->bytes_are_valid;
    if (!o->objid && object_type_is_bytes(o->type))
        return !bytes_are_valid || bytes_are_valid(o->string);
    if (!o->objid)
        return o->string.size <= FIELDS_PACKED_MAX && value_count_pairs(o->string) == o->count;
    if (o->count > RDB_STRING_MAX) return false;
    return !w->engine || chunks_are_valid(w);
}

enum value_verdict value_check(struct engine *engine, struct bytes meta_key,
                               struct bytes meta_value)
{
    struct walk w = {.engine = engine};
    bool valid = object_decode(meta_key, meta_value, &w.o) && object_is_valid(&w);
    buf_deinit(&w.last_key);
    map_deinit(&w.inner_runs);
    return valid ? VALUE_VALID : w.unreadable ? VALUE_UNREADABLE : VALUE_MALFORMED;
}

const char *value_name(struct bytes meta_key, char out[VALUE_NAME_MAX])
{
    struct bytes key = keys_suffix(meta_key, KEYS_META_HEAD);
    int size = snprintf(out, VALUE_NAME_MAX, "the key \"");
    for (size_t i = 0; i < key.size && i < NAME_BYTES_MAX; i++) {
        uint8_t c = key.data[i];
        bool plain = c >= ' ' && c <= '~' && c != '"' && c != '\\';
        size += snprintf(out + size, VALUE_NAME_MAX - size, plain ? "%c" : "\\x%02x", c);
    }
    snprintf(out + size, VALUE_NAME_MAX - size, "%s\" in database %u",
             key.size > NAME_BYTES_MAX ? "..." : "", keys_meta_db(meta_key));
    return out;
}
