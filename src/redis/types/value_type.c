#include "redis/types/value_type.h"

#include "base/array.h"
#include "base/assert.h"

static const struct value_type no_type = {.name = "none"};

static const struct value_type *const rows[] = {
    [OBJECT_NONE] = &no_type,       [OBJECT_STRING] = &string_type,
    [OBJECT_HASH] = &hash_type,     [OBJECT_LIST] = &list_type,
    [OBJECT_SET] = &set_type,       [OBJECT_ZSET] = &zset_type,
    [OBJECT_STREAM] = &stream_type, [OBJECT_JSON] = &json_document_type,
};
_Static_assert(COUNT_OF(rows) == OBJECT_BLOOM, "each object type of the core needs a row");

/* ---- a type whose extension is absent ---- */

static const char *unknown_encoding(struct view *v, const struct object *o)
{
    (void)v, (void)o;
    return "raw";
}

static bool unknown_dump(struct view *v, const struct object *o, struct dump_part *part, size_t end,
                         struct buf *out)
{
    (void)o, (void)part, (void)end, (void)out;
    return view_refuse(v, VIEW_UNKNOWN_TYPE), false;
}

static void unknown_put_items(struct view *v, const struct object *o, struct value_items *to)
{
    (void)v, (void)o;
    (void)value_items_put(to, BYTES(""));
}

static uint64_t unknown_put_commands(struct view *v, const struct object *o, uint64_t from,
                                     size_t bytes_max, struct buf *log)
{
    (void)o, (void)from, (void)bytes_max, (void)log;
    return view_refuse(v, VIEW_UNKNOWN_TYPE), 0;
}

static const struct value_type unknown_type = {.name = "unknown",
                                               .shape = VALUE_WHOLE,
                                               .record_type = RECORD_MODULE,
                                               .encoding = unknown_encoding,
                                               .dump = unknown_dump,
                                               .put_items = unknown_put_items,
                                               .put_commands = unknown_put_commands};

/* ---- lookups ---- */

const struct value_type *value_type_of(uint8_t type)
{
    ASSERT(type < OBJECT_TYPES);
    if (!object_type_is_extension(type)) return rows[type];
    EXTENSION_FOR_EACH (value_types, row)
        if (row->number == type) return row;
    return &unknown_type;
}

uint8_t value_type_named(struct bytes name)
{
    for (uint8_t type = OBJECT_NONE + 1; type < OBJECT_TYPES; type++)
        if (bytes_equal_nocase(name, value_type_of(type)->name)) return type;
    return OBJECT_NONE;
}

uint64_t value_count_pairs(struct bytes blobs)
{
    uint64_t count = 0;
    struct reader r = reader_of(blobs);
    for (; !r.bad && reader_remaining(&r); count++) {
        (void)reader_blob(&r);
        (void)reader_blob(&r);
    }
    return r.bad ? UINT64_MAX : count;
}
