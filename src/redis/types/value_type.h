/* The table of data types. Code that handles keys of any type, such as TYPE, DUMP, snapshots, jobs
 * and feeds, looks up the key's row instead of comparing its type. The file with a type's commands
 * defines its row. docs/internals/recipes.md lists the steps for adding a type.
 *
 * The rows are constant, so any thread may use them. Their functions only read from the view, and
 * may leave it with a cache miss, after which the caller discards their results. */
#ifndef SYNOD_REDIS_TYPES_VALUE_TYPE_H
#define SYNOD_REDIS_TYPES_VALUE_TYPE_H

#include "base/extension.h"
#include "redis/types/record_type.h"
#include "redis/encoding/object.h"

/* The meaning of a value's *items*, the byte strings that represent it in snapshots and jobs. */
enum value_shape {
    VALUE_WHOLE = 1, /* a single item with the whole value, which feeds also report */
    VALUE_ELEMENTS,  /* one item for each element */
    VALUE_FIELDS,    /* alternately a name and a value */
    VALUE_SCORED,    /* alternately a member and its score, an IEEE double */
    VALUE_ENTRIES    /* alternately an id as text, and that entry's names and values as blobs */
};

/* Receives the items of one value. */
struct value_items {
    struct buf *out; /* each item is appended as a blob */
    size_t end;      /* the value is too large if `out` grows beyond this size */
    uint64_t count;
    bool too_large; /* the items are incomplete */
    /* For a part of a collection (value_put_part): its start, and its most elements unless 0. */
    uint64_t from, elements_max;
    uint64_t elements, next; /* for the type's function */
};

/* Appends the only or last item of an element. Returns false once the value is too large. */
static inline bool value_items_put(struct value_items *to, struct bytes item)
{
    buf_blob(to->out, item);
    to->count++;
    to->next = to->from + ++to->elements;
    to->too_large |= to->out->size > to->end || to->elements == to->elements_max;
    return !to->too_large;
}

static inline bool value_items_put_pair(struct value_items *to, struct bytes first,
                                        struct bytes second)
{
    buf_blob(to->out, first);
    to->count++;
    return value_items_put(to, second);
}

struct dump_part;

struct value_type {
    const char *name; /* as in TYPE and SCAN */
    enum value_shape shape;
    enum record_type record_type; /* the form in which jobs receive the value */

    uint8_t maps;     /* the number of its counted maps (redis/encoding/collection.h) */
    bool is_sequence; /* the entries of its maps have positions, but no ordered keys */
    bool keeps_empty; /* the key still exists when its first map is empty */

    /* Returns the name of the encoding that Redis would use, for OBJECT ENCODING. */
    const char *(*encoding)(struct view *v, const struct object *o);
    /* Implements dump_put (dump.h). The part is complete once `out` holds `end` bytes. */
    bool (*dump)(struct view *v, const struct object *o, struct dump_part *part, size_t end,
                 struct buf *out);
    /* Appends the value's items, until they are too large. A collection starts at to->from, and
     * leaves the position of its next element in to->next. */
    void (*put_items)(struct view *v, const struct object *o, struct value_items *to);
    /* Returns true if the type's commands can safely read this entry of the map with the number
     * `map`. The entry comes from a backup and is not trusted. NULL if the type has no maps. */
    bool (*entry_is_valid)(unsigned map, struct bytes key, struct bytes value);
    /* The same for a value that is stored like a string. NULL if all bytes are valid. */
    bool (*bytes_are_valid)(struct bytes value);

    /* The remaining fields are only for the types of extensions. Such a value is an object with
     * `maps`, an object id, a count of 1, its size in element_bytes, and at least one inline byte.
     * The type stores any rows under that id, and the core copies, moves and deletes them unread.
     * entry_is_valid checks each row, and bytes_are_valid checks the inline bytes. */
    uint8_t number; /* its enum object_type */
    /* Appends the commands that create the value to a redo log, as redo_put_value does
     * (features/feeds/redo.h), but without the deletion and the expiry. */
    uint64_t (*put_commands)(struct view *v, const struct object *o, uint64_t from,
                             size_t bytes_max, struct buf *log);
    /* The rows' names are big-endian numbers of 4 bytes. Returns a number above all of them. */
    uint64_t (*rows_end)(struct view *v, const struct object *o);
};
/* A build without the extension keeps its values, and refuses to read them (VIEW_UNKNOWN_TYPE). */
EXTENSION_LIST(value_types, struct value_type);

extern const struct value_type string_type, hash_type, list_type, set_type, zset_type, stream_type,
    json_document_type;

/* Returns the row of an enum object_type. The row of OBJECT_NONE has only its name, "none". */
const struct value_type *value_type_of(uint8_t type);
/* Returns the enum object_type with this name, ignoring case, or OBJECT_NONE if there is none. */
uint8_t value_type_named(struct bytes name);

/* Appends the items of a collection from to->from, which is 0 or an earlier result, until a limit
 * of `to` is reached. Returns the start of the next part, which may be empty, or 0 at the end. */
static inline uint64_t value_put_part(struct view *v, const struct object *o,
                                      struct value_items *to)
{
    value_type_of(o->type)->put_items(v, o, to);
    return to->too_large ? to->next : 0;
}

/* Returns the number of pairs of blobs in `blobs`, or UINT64_MAX if it contains anything else. */
uint64_t value_count_pairs(struct bytes blobs);

/* Redis's default limits for its listpack encoding. They do not affect storage. */
#define LISTPACK_MEMBERS 128 /* of a set or a sorted set */
#define LISTPACK_VALUE   64  /* bytes of a member, or of a hash field's name or value */

#endif
