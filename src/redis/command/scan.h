/* Walking the key space: SCAN, KEYS, RANDOMKEY, CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT, and the
 * options that SCAN shares with HSCAN.
 *
 * Meta records stand in the order (slot, upper 48 bits of the key's hash, key), the same on every
 * replica and for ever. A *place* in it is slot << 39 | upper 39 bits of the hash: it is what SCAN
 * hands out as its cursor, says where to go on, and needs no memory of the walk. Cursors are below
 * 2^53, for clients that keep numbers as doubles (node-redis 4). Cursor 0 is the start; place 0 is
 * never handed out as "go on here", since it is the first. */
#ifndef SYNOD_REDIS_COMMAND_SCAN_H
#define SYNOD_REDIS_COMMAND_SCAN_H

#include "redis/encoding/object.h"
#include "ring/slot.h"

#define SCAN_HASH_BITS   39
#define SCAN_CURSOR_BITS 53

#define SCAN_COUNT_MAX                                                                             \
    10000 /* a larger COUNT (it is a hint) is cut to this, so that one call cannot hold the        \
             reactor */

/* Any number of SCAN_CURSOR_BITS: one that was never handed out finds what is behind it. A larger
 * one is an error, for a walk that goes on with it would end too early. False: answered. */
bool scan_cursor_parse(struct bytes text, uint64_t *cursor, struct reply *out);

struct scan_options {
    uint64_t count; /* keys or fields to look at, at least 1 */
    struct bytes pattern;
    bool has_pattern;
    bool has_type;
    uint8_t type;   /* OBJECT_NONE with has_type: a type that no key has */
    bool no_values; /* HSCAN */
};

/* Parses the options from argument `at` on. `of`: the type whose elements are scanned; OBJECT_NONE:
 * keys are. TYPE is for keys, NOVALUES for hashes. False: answered. */
bool scan_options_parse(struct scan_options *s, const struct cmd_args *a, uint32_t at, uint8_t of,
                        struct reply *out);
/* Returns true if the name matches the pattern, if there is one. The worst case is charged to the
 * view, which sends a long command to another thread. A view without such a bound, as that of a
 * script, stays on the event loop and is metered instead. */
static inline bool scan_matches(struct view *v, const struct scan_options *s, struct bytes name)
{
    if (!s->has_pattern) return true;
    if (!view_work(v, s->pattern.size * name.size)) return false;
    return v->work_max == UINT64_MAX ? view_glob(v, s->pattern, name, false)
                                     : bytes_glob(s->pattern, name, false);
}
/* [cursor, [count items, written already into `items`]] */
void scan_reply(struct reply *out, uint64_t cursor, size_t count, struct buf *items);

/* The first place of a slot, which may be SLOT_COUNT: the end. */
static inline uint64_t scan_slot_cursor(uint16_t slot)
{
    return (uint64_t)slot << SCAN_HASH_BITS;
}

/* One key of a walk; o->type is OBJECT_NONE if it is expired (a walk passes over such a key, it
 * does not delete it). */
typedef bool scan_each(void *ctx, uint64_t cursor, const struct object *o);

/* Visits the keys from place `from` up to the end of slot `slot_end` - 1, in order, until `each`
 * returns false. False: the view missed. `each` may not write to the view. Work: the keys visited,
 * and one seek for each slot that holds collections, expiries or keys of other databases. */
bool scan_slots(struct view *v, uint64_t from, uint16_t slot_end, scan_each *each, void *ctx);

/* The databases that have keys in these slots, a bit for each; of no use if the view missed. Work:
 * a seek or two for each slot and database with keys. */
uint64_t scan_databases(struct view *v, uint16_t slot, uint16_t slot_end);

bool scan_reads_all(const struct view *v); /* its user may, in its database */

void scan_cmd_scan(struct view *v, const struct cmd_args *a, struct reply *out);
void scan_cmd_dbsize(struct view *v, const struct cmd_args *a, struct reply *out);
void scan_cmd_expiry_sample(struct view *v, const struct cmd_args *a, struct reply *out);
void scan_cmd_keys(struct view *v, const struct cmd_args *a, struct reply *out);
void scan_cmd_randomkey(struct view *v, const struct cmd_args *a, struct reply *out);
void scan_cmd_countkeysinslot(struct view *v, const struct cmd_args *a, struct reply *out);
void scan_cmd_getkeysinslot(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
