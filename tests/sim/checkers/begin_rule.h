/* Checks the rule for BEGIN (guarantees G3, G5 and G11) from what clients see: their replies, and a
 * final read. It uses neither the nodes' reports nor the sequential model.
 *
 * Transactions append unique entries to a few lists, so a list shows which commands were applied.
 * RPUSH replies with the entry's position, so the list also shows whether that reply was true. A
 * violation of these rules is SIM_ATOMICITY:
 *
 * R1. If COMMIT replied OK, the server rejected none of the commands, and each entry is at the
 *     position that its RPUSH reported.
 * R2. If COMMIT got no conclusive reply, either R1 holds or none of the entries exists.
 * R3. Otherwise none of the entries exists. That includes a COMMIT that replied REPEATED, a BEGIN
 *     that was rejected, and a write whose client timed out while it waited for a lock.
 * R4. An entry that the client has undone never exists, and no entry exists twice.
 * R5. At most one attempt with a token is applied, and exactly one if some COMMIT replied REPEATED.
 *     Once the applied attempt has received OK, no later one does.
 *
 * An *attempt* is one sending of a transaction. A single write counts as a transaction. */
#ifndef SYNOD_SIM_CHECKERS_BEGIN_RULE_H
#define SYNOD_SIM_CHECKERS_BEGIN_RULE_H

#include "sim/members.h"

#define BEGIN_APPENDS_MAX  5
#define BEGIN_ENTRY_DIGITS 7 /* an entry is a decimal number of this width */

enum begin_end { BEGIN_END_DISCARDED, BEGIN_END_OK, BEGIN_END_REPEATED, BEGIN_END_UNKNOWN };

struct begin_append {
    uint32_t list;
    bool undone;      /* by ROLLBACK TO, or because its transaction was left without an end */
    int64_t reported; /* the reply of RPUSH; 0: none */
    int64_t found;    /* the entry's position in the final read, from 1; 0: absent */
};

struct begin_attempt {
    uint32_t first; /* the number of the first attempt with the same token, or its own */
    enum begin_end end;
    bool refused; /* the server has rejected BEGIN, or a valid command after it */
    struct begin_append append[BEGIN_APPENDS_MAX];
    uint32_t appends;
};

/* Returns the entry that an attempt appends with its command number `index`. */
static inline uint32_t begin_entry(uint32_t attempt, uint32_t index)
{
    return attempt * BEGIN_APPENDS_MAX + index;
}

/* Checks `count` attempts against the final contents of the lists. Each list is the concatenation
 * of its entries. All lists must have been read at one instant, after the last reply. */
void begin_rule_check(struct sim *s, struct begin_attempt *attempt, uint32_t count,
                      const struct bytes *list, uint32_t lists);

#endif
