/* The progress line. A terminal gets one line that is redrawn. A file or pipe gets a line when the
 * situation changes, and otherwise every ten seconds. */
#include "ext/transfer/migrate/migration.h"

#include "cli/clock.h"

#include <stdio.h>
#include <unistd.h>

#define TERMINAL_MS 1000
#define CHANGE_MS   500
#define FILE_MS     10000

struct totals {
    unsigned following, copying, disconnected, full; /* Numbers of shards. */
    uint64_t dump_bytes, dump_bytes_copied, keys, stream_bytes, lag_bytes, stale_keys;
};

static struct totals add_up(struct round *r)
{
    struct totals t = {0};
    for (struct migrate_shard *s = r->shard; s < r->shard + r->shards; s++) {
        struct spool_state spool = spool_state(s->spool);
        enum worker_state worker = s->worker_state;
        enum link_state link = s->link_state;
        t.following += worker == WORKER_FOLLOWING && spool.has_position && !spool.has_dump;
        t.copying += worker == WORKER_COPYING || worker == WORKER_NEEDS_ROUND;
        t.disconnected += link == LINK_DOWN || (link == LINK_RECEIVING_DUMP && spool.has_position);
        t.full += link == LINK_SPOOL_FULL;
        t.dump_bytes += s->dump_bytes;
        t.dump_bytes_copied += s->dump_bytes_copied;
        t.keys += s->keys_copied;
        t.stale_keys += s->stale_keys;
        t.stream_bytes += s->stream_bytes;
        t.lag_bytes += (uint64_t)(spool.end - spool.applied);
    }
    return t;
}

static void describe(const struct totals *t, unsigned shards, double bytes_per_second,
                     struct buf *out)
{
    if (t->following == shards && !t->disconnected)
        buf_printf(out, "following: lag %s%llu bytes, receiving %.2f MB/s", t->full ? "over " : "",
                   (unsigned long long)t->lag_bytes, bytes_per_second / 1e6);
    else if (t->following == shards)
        buf_printf(out, "reconnecting: lag unknown, %llu bytes spooled",
                   (unsigned long long)t->lag_bytes);
    else if (t->copying)
        buf_printf(out, "copying: %.0f%% of %.1f MB, %llu keys, %llu bytes of new writes spooled",
                   100.0 * (double)t->dump_bytes_copied / (double)(t->dump_bytes + 1),
                   (double)t->dump_bytes / 1e6, (unsigned long long)t->keys,
                   (unsigned long long)t->lag_bytes);
    else if (t->disconnected == shards)
        buf_printf(out, "connecting to the source");
    else
        buf_printf(out, "receiving the dump: %.1f MB", (double)t->dump_bytes / 1e6);
    if (t->disconnected && shards > 1)
        buf_printf(out, ", %u of %u shards disconnected", t->disconnected, shards);
    if (t->stale_keys) buf_printf(out, ", %llu keys differ", (unsigned long long)t->stale_keys);
}

void migrate_report(struct migrate_report *report, struct round *r)
{
    struct totals t = add_up(r);
    SCOPED_BUF line = {0};
    bool terminal = isatty(STDOUT_FILENO);
    bool settled = t.lag_bytes == 0 && t.stream_bytes == report->seen_bytes;
    unsigned situation = 1u | (t.following == r->shards) << 1 | (t.copying > 0) << 2 |
                         (t.disconnected > 0) << 3 | (t.stale_keys > 0) << 4 | settled << 5;
    /* A lag that begins is not worth a line of its own, but one that ends is. */
    bool changed = (situation | (report->situation & 1u << 5)) != report->situation;
    uint64_t now = clock_ms(), elapsed_ms = now - report->printed_ms;
    report->seen_bytes = t.stream_bytes;
    if (elapsed_ms < (changed ? CHANGE_MS : terminal ? TERMINAL_MS : FILE_MS)) return;
    describe(&t, r->shards,
             (double)(t.stream_bytes - report->printed_bytes) * 1000 / (double)elapsed_ms, &line);
    printf(terminal ? "\r\033[K%.*s" : "%.*s\n", (int)line.size, line.data);
    (void)fflush(stdout);
    report->printed_ms = now;
    report->printed_bytes = t.stream_bytes;
    report->situation = situation;
}
