/* Colocation rules put related keys into one hash slot although they have no hash tag. A rule is a
 * pattern for the start of a key, such as `bull:*:`. If a key without a hash tag matches a rule,
 * only the matched prefix is hashed: `bull:mail:17` and `bull:mail:wait` both get the slot of
 * `bull:mail:`. If several rules match, the longest prefix is hashed.
 *
 * In a pattern, `*` matches all bytes up to the first occurrence of the pattern's next character,
 * so matching never backtracks. Every other character matches itself.
 *
 * A cluster's rules are fixed when it is bootstrapped, because a change would move stored keys to
 * other slots. The functions are pure and may be called from any thread. */
#ifndef SYNOD_RING_COLOCATION_H
#define SYNOD_RING_COLOCATION_H

#include "ring/slot.h"

#define COLOCATION_RULES_MAX  16
#define COLOCATION_TEXT_BYTES 256 /* for all patterns, their separators and a final NUL */

/* The rules of a new cluster cover Bull and BullMQ, bee-queue, and Dramatiq. Dramatiq's rule has no
 * colon, because its script declares the key `dramatiq` and uses keys that start with
 * `dramatiq:`. */
#define COLOCATION_DEFAULT "bq:*:,bull:*:,dramatiq"

/* A set of rules. A zeroed struct is the empty set. */
struct colocation {
    /* For each byte value: 1 plus the index of the first pattern that starts with it, or 0. Most
     * keys therefore need one lookup. */
    uint8_t first_rule[256];
    uint8_t count, offset[COLOCATION_RULES_MAX]; /* where each pattern starts in `text` */
    char text[COLOCATION_TEXT_BYTES];            /* the patterns, sorted and separated by commas */
};

/* Changes *rules as the comma-separated items of `edits` specify, in order: `PATTERN` adds a rule,
 * `-PATTERN` removes one, and `none` removes all. Removing a default rule that is absent is not an
 * error. On failure returns false, leaves *rules unchanged, and writes one line to `error`. */
bool colocation_edit(struct colocation *rules, struct bytes edits, char *error, size_t error_size);
/* Sets *rules to the default rules, changed by `edits` unless that is NULL. Fails like
 * colocation_edit. */
bool colocation_init(struct colocation *rules, const char *edits, char *error, size_t error_size);
/* Sets *rules from a copy of colocation.text. Returns false if `text` cannot be such a copy. */
bool colocation_decode(struct bytes text, struct colocation *rules);

/* Returns the patterns for display, or "none". The string is borrowed from `rules`. */
static inline const char *colocation_name(const struct colocation *rules)
{
    return rules->text[0] ? rules->text : "none";
}

/* For colocation_slot only: returns the part of `key` that is hashed. Some pattern must start with
 * the first byte of the key. */
struct bytes colocation_hashed_part(const struct colocation *rules, struct bytes key);

/* Returns the hash slot of `key` under `rules`, which may be NULL for no rules. */
static inline uint16_t colocation_slot(const struct colocation *rules, struct bytes key)
{
    if (rules && key.size && rules->first_rule[key.data[0]])
        key = colocation_hashed_part(rules, key);
    return slot_of(key);
}

#endif
