/* The report of a one-time copy (scan_follow.h): one line on standard output for each key that was
 * skipped or may have been altered, and for anything else that the copy may lack. This module also
 * holds what the copy must know about Kvrocks. Single-threaded; calls block. A function that
 * returns false has written a message to sides->error. */
#ifndef SYNOD_TRANSFER_MIGRATE_SCAN_REPORT_H
#define SYNOD_TRANSFER_MIGRATE_SCAN_REPORT_H

#include "ext/transfer/migrate/sides.h"

/* Initialize with {.sides = ...}. */
struct scan_report {
    struct sides *sides;
    uint64_t skipped, suspect; /* Numbers of keys. */
    uint64_t gaps;             /* The findings that name no key. */
    uint64_t changes[SOURCE_SHARDS_MAX];
    struct buf last_key; /* The end of the previous page of SCAN. */
};

/* Call before the first key is read, once the source is connected. */
bool scan_report_begin(struct scan_report *r);
/* Checks a page of SCAN before its keys are copied. No reply may be outstanding at the master. */
bool scan_report_page(struct scan_report *r, struct source_master *m, struct key_list *page,
                      bool is_first);
void scan_report_skip(struct scan_report *r, unsigned db, struct bytes key, const char *cause);
/* Call after the last key was read. Fails if the source's masters or slots have changed. */
bool scan_report_end(struct scan_report *r);
/* Prints the totals. Returns EXIT_DONE if nothing was reported, and otherwise EXIT_INCOMPLETE. */
int scan_report_summarize(const struct scan_report *r, uint64_t keys_copied);
void scan_report_deinit(struct scan_report *r);

#endif
