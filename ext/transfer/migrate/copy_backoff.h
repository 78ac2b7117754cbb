/* Spaces out the full copies of one source. Each copy makes the source fork or scan, and empties
 * synod, so a cause that recurs must not repeat it at full speed. The first two copies begin at
 * once. The pause before each further one doubles, from 1 s to 5 minutes, until no copy has been
 * needed for 15 minutes. Times are from clock_ms(). One thread at a time may use a struct. */
#ifndef SYNOD_TRANSFER_MIGRATE_COPY_BACKOFF_H
#define SYNOD_TRANSFER_MIGRATE_COPY_BACKOFF_H

#include <stdint.h>

/* Start with {0}. */
struct copy_backoff {
    uint64_t next_pause_ms;
    uint64_t began_ms; /* The start of the last copy, or 0. */
    uint64_t due_ms;   /* The end of the current pause, or 0. */
};

/* Call when a copy is needed, and again after waiting. Returns the time that remains to wait. */
uint64_t copy_backoff_wait_ms(struct copy_backoff *b, uint64_t now_ms);
/* Records that a copy has begun. */
void copy_backoff_begin(struct copy_backoff *b, uint64_t now_ms);

#endif
