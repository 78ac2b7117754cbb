/* Iteration over the key space: SCAN, KEYS, RANDOMKEY, CLUSTER COUNTKEYSINSLOT and CLUSTER
 * GETKEYSINSLOT. Also parses the options that SCAN shares with HSCAN.
 *
 * Keys are stored in the order (slot, upper 48 bits of the key's hash, key). This order never
 * changes and is the same on every replica. A cursor is a position in that order: slot << 39 |
 * upper 39 bits of the hash. The server therefore keeps no state for a scan. Cursors are below
 * 2^53, for clients that store numbers as doubles (node-redis 4). Cursor 0 is the first position,
 * so it is never needed as a continuation and can also mean that the scan is complete.
 *
 * The hash is public, so a client can craft any number of keys with one cursor. A key's *position*,
 * which is its 48 bits of hash and its name, tells them apart. A node ends its request to a group
 * with `FROM position`, which is empty at the start of a cursor, to let the group stop at one. */
#ifndef SYNOD_REDIS_COMMAND_SCAN_H
#define SYNOD_REDIS_COMMAND_SCAN_H

#include "redis/encoding/object.h"
#include "ring/slot.h"

#define SCAN_HASH_BITS   39
#define SCAN_CURSOR_BITS 53

/* The most keys that a group visits for one request. The client's node serves a larger COUNT in
 * several steps (node/router/fanout.c). */
#define SCAN_STEP_KEYS_MAX 10000

/* Parses a SCAN cursor. Any number of up to SCAN_CURSOR_BITS bits is valid, even one that SCAN
 * never returned; the scan continues after that position. A larger number is an error, because the
 * scan would end too early. Returns false after writing an error. */
bool scan_cursor_parse(struct bytes text, uint64_t *cursor, struct reply *out);

struct scan_options {
    uint64_t count; /* number of keys or fields to visit; at least 1 */
    struct bytes pattern;
    bool has_pattern;
    bool has_type;
    /* The type of SCAN's TYPE option. OBJECT_NONE stands for an unknown type name, which matches no
     * key. */
    uint8_t type;
    bool no_values;     /* NOVALUES of HSCAN, or NOSCORES of ZSCAN */
    bool with_sizes;    /* WITHSIZES of SCAN */
    uint64_t bytes_min; /* MINSIZE of SCAN, in live bytes */
};

/* Parses the options of a SCAN-like command, starting at argument `at`. `of` is the type whose
 * elements are scanned, or OBJECT_NONE for keys. TYPE, MINSIZE and WITHSIZES are allowed only for
 * keys, and NOVALUES only for hashes. Returns false after writing an error. */
bool scan_options_parse(struct scan_options *s, const struct cmd_args *a, uint32_t at, uint8_t of,
                        struct reply *out);
/* Returns true if the scan has no MATCH pattern or `name` matches it. The worst-case cost of
 * matching counts toward the CPU limit beyond which a command is restarted on a worker thread. A
 * command that cannot leave the event loop, such as a script, has its matching steps capped
 * instead. */
static inline bool scan_matches(struct view *v, const struct scan_options *s, struct bytes name)
{
    if (!s->has_pattern) return true;
    if (!view_work(v, s->pattern.size * name.size)) return false;
    return v->work_max == UINT64_MAX ? view_glob(v, s->pattern, name, false)
                                     : bytes_glob(s->pattern, name, false);
}
/* Returns true if the key passes the options TYPE and MINSIZE. */
static inline bool scan_selects(const struct scan_options *s, const struct object *o)
{
    return (!s->has_type || o->type == s->type) && o->live_bytes >= s->bytes_min;
}
/* Writes one element of a page of SCAN: the key's name, or with WITHSIZES an array of its name,
 * type, live bytes and slot. */
void scan_reply_key(struct reply *out, const struct scan_options *s, const struct object *o);
/* Writes the reply of a SCAN-like command: the cursor, and an array of the `count` elements that
 * are already encoded in `items`. */
void scan_reply(struct reply *out, uint64_t cursor, size_t count, struct buf *items);

/* Returns the SCAN cursor at which a hash slot starts. For SLOT_COUNT, returns the end of the key
 * space. */
static inline uint64_t scan_slot_cursor(uint16_t slot)
{
    return (uint64_t)slot << SCAN_HASH_BITS;
}

/* A callback that receives one key of a scan and its cursor, and returns false to stop. For an
 * expired key, o->type is OBJECT_NONE; a scan does not delete such keys. */
typedef bool scan_each(void *ctx, uint64_t cursor, const struct object *o);

/* Visits the keys in SCAN order, from cursor `from` to the end of hash slot `slot_end` - 1, until
 * `each` returns false. `each` must not write any data. Returns false if data must first be loaded
 * from disk. The cost is the keys visited, plus one seek for each slot that holds collections,
 * expiry times or keys of other databases. */
bool scan_slots(struct view *v, uint64_t from, uint16_t slot_end, scan_each *each, void *ctx);
/* Like scan_slots, but also stops between two keys once the view's work exceeds `work_ns`. Only
 * then does it set *rest, to the cursor at which to continue, which is greater than `from`. */
bool scan_slots_within(struct view *v, uint64_t from, uint16_t slot_end, scan_each *each, void *ctx,
                       uint64_t work_ns, uint64_t *rest);

/* Returns a bit set of the numbered databases that have keys in hash slots [slot, slot_end). The
 * result is invalid if data must first be loaded from disk. Costs one or two seeks for each slot
 * and database that has keys. */
uint64_t scan_databases(struct view *v, uint16_t slot, uint16_t slot_end);

/* Returns true if the ACL user of the running command may read every key of the selected
 * database. */
bool scan_reads_all(const struct view *v);

void scan_cmd_scan(struct view *v, const struct cmd_args *a, struct reply *out);
/* Return the number of the group's keys that the user may read, unless the view has a miss. The
 * first also appends those that are live and match `pattern` to `items`, and counts only them. */
uint64_t scan_list_keys(struct view *v, struct bytes pattern, struct reply *items);
uint64_t scan_count_keys(struct view *v);
void scan_cmd_dbsize(struct view *v, const struct cmd_args *a, struct reply *out);
void scan_cmd_keys(struct view *v, const struct cmd_args *a, struct reply *out);
void scan_cmd_randomkey(struct view *v, const struct cmd_args *a, struct reply *out);
void scan_cmd_countkeysinslot(struct view *v, const struct cmd_args *a, struct reply *out);
void scan_cmd_getkeysinslot(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
