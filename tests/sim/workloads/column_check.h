/* Reads the keys of one type in a split of a snapshot twice, with WITHVALUES and then with COLUMNS
 * in small batches, and compares the two. The requests may go to different nodes. */
#ifndef SYNOD_SIM_WORKLOADS_COLUMN_CHECK_H
#define SYNOD_SIM_WORKLOADS_COLUMN_CHECK_H

#include "base/buf.h"

#define COLUMN_CHECK_WORDS_MAX 12 /* with the NULL at their end */

struct column_check {
    uint8_t type; /* enum object_type */
    bool reads_columns;
    char cursor[64], count[8];
    uint64_t digest[2], rows;
};

void column_check_begin(struct column_check *k, uint8_t type, uint64_t random);
/* Stores the arguments of the next SNAPSHOT SCAN from its cursor on. They borrow from `k`. */
void column_check_words(const struct column_check *k, const char *word[COLUMN_CHECK_WORDS_MAX]);

enum column_verdict { COLUMNS_PENDING, COLUMNS_EQUAL, COLUMNS_WRONG };
/* Takes the reply to that request, which must not be an error. */
enum column_verdict column_check_take(struct column_check *k, struct bytes raw);

#endif
