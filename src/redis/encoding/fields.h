/* Access to the fields of a Redis hash, independent of its storage format. There are two formats.
 *
 * A small hash is *packed*. Its fields are stored in o->string of its meta record
 * (redis/encoding/object.h), as alternating name and value blobs in the order of insertion.
 *
 * When the fields exceed FIELDS_PACKED_MAX bytes, or a field gets an expiry, the hash moves to two
 * counted maps (redis/encoding/collection.h):
 *
 *   map 0  hash64(name, 0):8 big-endian, name -> tag (LEB128), value
 *          The tag is the expiry in Unix milliseconds, or 0 for none. In a numbered hash, it is
 *          twice the expiry plus 1, or else twice the serial number (redis/encoding/compact.h). A
 *          field that was added while the hash was too large has the serial number 0.
 *   map 1  expiry:8 big-endian, the field's key in map 0 -> empty
 *          This map has only the fields that expire.
 *
 * An expired field is invisible to all commands. A command that opens a hash with expired fields
 * deletes some of them, so that a later leader with a slower clock cannot expose them again. An
 * expiry index row (KEYS_FIELD_EXPIRY) makes background expiry delete the rest.
 *
 * Field names have the same length limit as keys. */
#ifndef SYNOD_REDIS_ENCODING_FIELDS_H
#define SYNOD_REDIS_ENCODING_FIELDS_H

#include "redis/encoding/compact.h"

#define FIELDS_PACKED_MAX 1024

static inline bool fields_packed(const struct object *o)
{
    return o->type == OBJECT_HASH && !o->maps;
}

/* Looks up the hash at `key`, and fills in `o` for the functions that access its fields. A missing
 * key is not an error. Returns false after a WRONGTYPE reply, or if data must first be loaded from
 * disk. */
bool fields_open(struct view *v, struct bytes key, struct object *o, struct reply *out);
/* The second half of fields_open, for a command that accepts any type and has looked up `o` itself.
 * Deletes expired fields, or waits for a transaction that may extend their life, and updates `o`.
 * Returns false if the command must stop. */
bool fields_drop_expired(struct view *v, struct bytes key, struct object *o);

/* Sets *count to the number of unexpired fields of a hash. Returns false if data must first be
 * loaded from disk. */
bool fields_count(struct view *v, const struct object *o, uint64_t *count);
/* Looks up a field of a hash. The returned value is valid until the command next writes any
 * data. */
enum view_result fields_get(struct view *v, const struct object *o, struct bytes name,
                            struct bytes *value);
/* Looks up a field as it is stored, even if it has expired. Sets *expire_ms as fields_expiry does.
 */
enum view_result fields_get_stored(struct view *v, const struct object *o, struct bytes name,
                                   struct bytes *value, int64_t *expire_ms);
/* Looks up a field's expiry, in Unix milliseconds. Sets *expire_ms to -1 if the field does not
 * expire. */
enum view_result fields_expiry(struct view *v, const struct object *o, struct bytes name,
                               int64_t *expire_ms);

/* Each field of a hash has a *scan position* below 2^53 (fields_scan_position), at which a read in
 * parts can resume. fields_each visits the fields in position order, starting at position `from`,
 * until the callback returns false. The callback must not write any data. fields_each returns false
 * if data must first be loaded from disk.
 *
 * All fields of a compact hash have the position 0, and are visited in Redis's order. If `from` is
 * above 0, the read began before the hash became compact, and visits the remaining fields. */
typedef bool fields_visit(void *ctx, struct bytes name, struct bytes value);
bool fields_each(struct view *v, const struct object *o, uint64_t from, fields_visit *each,
                 void *ctx);
uint64_t fields_scan_position(const struct object *o, struct bytes name);
/* The same for a hash that is not packed, as if it were not compact either. */
bool fields_each_by_hash(struct view *v, const struct object *o, uint64_t from, fields_visit *each,
                         void *ctx);
uint64_t fields_hash_position(struct bytes name);
/* Visits the field of a hash that has the 0-based `rank` in its map. Returns false if data must
 * first be loaded from disk, or if the field can be reached only by a linear scan; use fields_each
 * in that case. */
bool fields_at(struct view *v, const struct object *o, uint64_t rank, fields_visit *each,
               void *ctx);

/* ---- writing ---- */

/* One command's changes to one hash. Call fields_begin, make the changes, and then always call
 * fields_end, even if a step failed because data was not in memory. The names and values passed in
 * must not point into the view (the command's buffer of reads and writes). */
struct fields_edit {
    struct view *v;
    /* The hash's metadata: `o` is current unless the fields are stored in B+ trees, and `original`
     * is from before the edit. */
    struct object o, original;
    bool changed;
    bool only_deletes;
    uint8_t active_pack;
    /* Two buffers for the encoded fields of a small hash. Each change copies the fields from one
     * buffer to the other, and o.string points to the latest copy. */
    uint8_t pack[2][FIELDS_PACKED_MAX + 16];
    struct collection maps; /* used only if the hash is stored in B+ trees */
    uint64_t due_ms;        /* earliest field expiry before the edit; UINT64_MAX if none */
    struct buf key, value;
    struct buf noted; /* the names of the changed fields as blobs, for change feeds */
};
void fields_begin(struct fields_edit *e, struct view *v, const struct object *o);
/* Sets `n` fields from alternating names and values in `pairs`, and clears their expiry. If a name
 * occurs twice, the last value wins. Creates the hash if necessary. Sets *added to the number of
 * new fields. Returns false if data must first be loaded from disk. */
bool fields_put_all(struct fields_edit *e, const struct bytes *pairs, uint32_t n, uint64_t *added);
/* Sets one field of a hash and keeps the field's expiry. */
void fields_put(struct fields_edit *e, struct bytes name, struct bytes value);
/* Looks up a field's value and expiry (-1 for none), including the changes made by this edit. The
 * value is borrowed until the next change. */
enum view_result fields_edit_get(struct fields_edit *e, struct bytes name, struct bytes *value,
                                 int64_t *expire_ms);
/* Deletes a field. Sets *value to its old value, which is valid until the next change. */
enum view_result fields_delete(struct fields_edit *e, struct bytes name, struct bytes *value);
/* Sets the expiry of an existing field, in Unix milliseconds. -1 removes the expiry. */
void fields_expire(struct fields_edit *e, struct bytes name, int64_t expire_ms);
/* Finishes editing a hash: adds the changes to the command's writes and frees the edit state. A
 * hash with no fields left is deleted. */
void fields_end(struct fields_edit *e);

/* Stores a new hash at the key of `to`, replacing any value there. `blobs` holds the fields as
 * alternating length-prefixed names and values, at least one pair. `from` supplies the key's expiry
 * time. */
void fields_write(struct view *v, struct bytes blobs, const struct object *from,
                  const struct object *to);

/* ---- field expiry ---- */

/* Returns true if `o` is a hash in which some field has an expiry. Reads no rows. */
bool fields_may_expire(struct view *v, const struct object *o);
/* Returns the earliest expiry time among the unexpired fields of `o`, in Unix ms, or INT64_MAX if
 * there is none. `o` may be of any type. May leave the view with a miss. */
int64_t fields_next_expiry(struct view *v, const struct object *o);

/* Deletes a bounded number of the expired fields of the hash at `key`, if it has any. */
void fields_sweep(struct view *v, struct bytes key);
/* Background expiry of hash fields: deletes a bounded number of expired fields of one hash. `row`
 * is the hash's entry in the index of expiry times, and is due. Replaces that entry with one for
 * the next field to expire, if any. Returns true if more fields have already expired. */
bool fields_sweep_row(struct view *v, struct bytes row);
/* Moves a bounded number of the expiry times of the hash `o`, for which fields_may_expire holds, as
 * the view's move requires (shard/relative_ends.h). `below` is the progress, and empty at first.
 * Returns true if no field remains. */
[[nodiscard]] bool fields_move_expiry(struct view *v, const struct object *o, struct buf *below);
/* Adds the hash at `key` to the index of expiry times, so that its expiring fields are deleted in
 * the background. Call this when a whole hash is placed under a new key, as in COPY and RENAME. */
void fields_index(struct view *v, struct bytes key);
/* Has the same purpose as fields_index, but reads no rows. Its index row is due at once, and
 * background expiry replaces it with the exact one. `o` may be of any type. */
void fields_index_now(struct view *v, const struct object *o);

#endif
