/* The fields of a hash, however they are stored.
 *
 * A small hash is *packed*: its fields lie in its meta record (redis/encoding/object.h), o->string,
 * as blobs name, value, ..., in the order of their names. Once they would take more than
 * FIELDS_PACKED_MAX bytes, or one of them expires, they lie in counted maps
 * (redis/encoding/collection.h):
 *
 *   0   hash64(name, 0):8 big-endian, name -> when it expires, ms since 1970 (LEB128; 0: never),
 *       then the value's bytes
 *   1   of those that expire: ms:8 big-endian, and the field's key in map 0 -> nothing
 *
 * In versions before, the fields of a larger hash were rows, 's' objid name -> value
 * (shard/key_layout.h). Such a hash stays so, and is read and changed as it is, until a field of it
 * is to expire.
 *
 * A field whose time is over is there for nobody. Whoever meets one deletes some of them, so that
 * no later leader with a slower clock shows them again; a row (KEYS_FIELDS) has the rest deleted.
 *
 * A field's name is part of an engine key, or was, and so has the limit of keys. */
#ifndef SYNOD_REDIS_ENCODING_FIELDS_H
#define SYNOD_REDIS_ENCODING_FIELDS_H

#include "redis/encoding/collection.h"

#define FIELDS_PACKED_MAX 1024

static inline bool fields_packed(const struct object *o)
{
    return o->type == OBJECT_HASH && !o->maps && o->objid == 0;
}

/* Looks up a hash, or none. False: answered (WRONGTYPE) or missed. Below, o is what it gave. */
bool fields_open(struct view *v, struct bytes key, struct object *o, struct reply *out);

bool fields_count(struct view *v, const struct object *o, uint64_t *count); /* false: missed */
/* The value is borrowed as view_get's. */
enum view_result fields_get(struct view *v, const struct object *o, struct bytes name,
                            struct bytes *value);
/* -1: never. */
enum view_result fields_expiry(struct view *v, const struct object *o, struct bytes name,
                               int64_t *expire_ms);

/* Visits fields in the order of their *places*, numbers below 2^53, from a place on, until `each`
 * returns false. `each` may not write to the view. False: the view missed. */
typedef bool fields_visit(void *ctx, struct bytes name, struct bytes value);
bool fields_each(struct view *v, const struct object *o, uint64_t from, fields_visit *each,
                 void *ctx);
uint64_t fields_scan_position(const struct object *o, struct bytes name);
/* The one of this rank in that order, where that costs no walk. False: it would, or missed. */
bool fields_at(struct view *v, const struct object *o, uint64_t rank, fields_visit *each,
               void *ctx);

/* ---- writing ---- */

/* One command's changes to one hash: begin, changes, end (also after a miss). Names and values
 * given are not the view's. */
struct fields_edit {
    struct view *v;
    struct object o, original; /* o: packed, or rows; as it now stands */
    bool changed;
    uint8_t active_pack;
    uint8_t pack[2][FIELDS_PACKED_MAX + 16]; /* o.string lies in one of them once it changed */
    struct collection maps;                  /* if o.maps */
    uint64_t due_ms;                         /* when the first field expired; UINT64_MAX: none */
    struct buf key, value;
};
void fields_begin(struct fields_edit *e, struct view *v, const struct object *o);
/* n pairs name, value; one whose name comes twice gets its last value. They do not expire. *added:
 * how many are new. False: the view missed. Creates the hash if there is none. */
bool fields_put_all(struct fields_edit *e, const struct bytes *pairs, uint32_t n, uint64_t *added);
/* One, of which fields_get has said whether it is there; it expires when it did. */
void fields_put(struct fields_edit *e, struct bytes name, struct bytes value, bool existed);
/* As fields_get and fields_expiry, with what was changed here; borrowed until the next change. */
enum view_result fields_edit_get(struct fields_edit *e, struct bytes name, struct bytes *value,
                                 int64_t *expire_ms);
/* *value: what it was, until the next change. */
enum view_result fields_delete(struct fields_edit *e, struct bytes name, struct bytes *value);
/* -1: never. Of a field that is there. */
void fields_expire(struct fields_edit *e, struct bytes name, int64_t expire_ms);
void fields_end(struct fields_edit *e); /* a hash without fields goes with the last one */

/* A hash of these fields (blobs as if packed, `from->count` of them) and of from's expiry under the
 * key of `to`, which it replaces. */
void fields_write(struct view *v, struct bytes blobs, const struct object *from,
                  const struct object *to);

/* ---- expiring ---- */

/* Deletes some of the key's fields whose time is over, if there are. */
void fields_sweep(struct view *v, struct bytes key);
/* The same for an index row that is due, which is replaced by a row for the next field, if there is
 * one. Returns true if more fields are due already. */
bool fields_sweep_row(struct view *v, struct bytes row);
/* The hash came under its key by other ways than an edit: makes the row. */
void fields_index(struct view *v, struct bytes key);

#endif
