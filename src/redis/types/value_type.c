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
_Static_assert(COUNT_OF(rows) == OBJECT_TYPES, "each object type needs a row");

const struct value_type *value_type_of(uint8_t type)
{
    ASSERT(type < OBJECT_TYPES);
    return rows[type];
}

uint8_t value_type_named(struct bytes name)
{
    for (uint8_t type = OBJECT_NONE + 1; type < OBJECT_TYPES; type++)
        if (bytes_equal_nocase(name, rows[type]->name)) return type;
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
