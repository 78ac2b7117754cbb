/* The fallback of `synod migrate` for a source that refuses PSYNC. The fallback empties synod,
 * copies every key with SCAN and DUMP, and then copies keys again as they change (scan_watch.h).
 *
 * The copying proceeds in rounds. A round copies all keys that changed before it began, and then
 * stores the checkpoint "scan" with the round's number as its offset. Every write is part of a
 * transaction that advances this checkpoint, so a write that was delayed, or that comes from a
 * second process, cannot replace a newer value.
 *
 * A one-time copy (--once) is the first copy alone, without notifications. It reports what it could
 * not copy exactly (scan_report.h), and ends follow mode itself. */
#ifndef SYNOD_TRANSFER_MIGRATE_SCAN_FOLLOW_H
#define SYNOD_TRANSFER_MIGRATE_SCAN_FOLLOW_H

#include "ext/transfer/migrate/control.h"
#include "ext/transfer/migrate/source.h"

/* Runs until follow mode ends, and returns the exit status. `at` is the address of a node of synod,
 * and `control` has the run of this process. */
int migrate_scan(const struct source *source, const char *at, struct control *control, bool once);

#endif
