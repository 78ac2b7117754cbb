#include "ext/transfer/migrate/copy_backoff.h"

#define PAUSE_MS_MIN 1000
#define PAUSE_MS_MAX (5 * 60 * 1000)
#define CALM_MS      (15 * 60 * 1000)

uint64_t copy_backoff_wait_ms(struct copy_backoff *b, uint64_t now_ms)
{
    if (!b->due_ms) {
        if (now_ms - b->began_ms >= CALM_MS) *b = (struct copy_backoff){0};
        b->due_ms = now_ms + b->next_pause_ms;
    }
    return b->due_ms > now_ms ? b->due_ms - now_ms : 0;
}

void copy_backoff_begin(struct copy_backoff *b, uint64_t now_ms)
{
    if (b->began_ms) b->next_pause_ms = b->next_pause_ms ? 2 * b->next_pause_ms : PAUSE_MS_MIN;
    if (b->next_pause_ms > PAUSE_MS_MAX) b->next_pause_ms = PAUSE_MS_MAX;
    b->began_ms = now_ms;
    b->due_ms = 0;
}
