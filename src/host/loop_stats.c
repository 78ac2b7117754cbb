/* Measures how long event loop iterations take, and which activity took longest. This matters
 * because a stalled node replies neither to clients nor to peers, and its peers then elect new
 * leaders.
 *
 * Each iteration costs one extra clock read. Reading the thread's CPU time is a system call, so it
 * is sampled only after a long iteration and every 100 ms otherwise. The elapsed time of the short
 * iterations in between is subtracted, on the assumption that they ran without waiting. Activities
 * (io_set_activity) are timed with the coarse clock, which is nearly free and accurate to a few
 * milliseconds. */
#include "host/internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>

#define CPU_SAMPLE_INTERVAL_NS (100 * 1000000ull)
#define RECENT_NS              (60 * 1000000000ull)
#define WARN_MIN_NS            (50 * 1000000ull)
#define WARN_INTERVAL_NS       (1000 * 1000000ull)
#define RECORD_MIN_NS          (IO_STALL_NS / 2)

static uint64_t clock_ns(clockid_t clock)
{
    struct timespec t;
    (void)clock_gettime(clock, &t);
    return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

uint64_t loop_stats_cpu_ns(void)
{
    return clock_ns(CLOCK_THREAD_CPUTIME_ID);
}

/* ---- activities ---- */

static void activity_end(struct host_loop_stats *t, uint64_t now)
{
    if (now - t->activity_began_at < t->longest_activity_ns || !t->activity) return;
    t->longest_activity_ns = now - t->activity_began_at;
    t->longest_activity = t->activity;
    t->longest_group = t->activity_group;
}

void loop_stats_set_activity(struct io *io, const char *activity, uint32_t group)
{
    struct host_loop_stats *t = &host_of(io)->loop_stats;
    uint64_t now = clock_ns(CLOCK_MONOTONIC_COARSE);
    if (now != t->activity_began_at) activity_end(t, now);
    t->activity = activity;
    t->activity_group = group;
    t->activity_began_at = now;
}

/* ---- iterations ---- */

void loop_stats_begin(struct host *h, uint64_t now)
{
    struct host_loop_stats *t = &h->loop_stats;
    t->began_at = now;
    t->activity = t->longest_activity = NULL;
    t->longest_activity_ns = 0;
    t->activity_began_at = 0;
}

static void cpu_sample(struct host_loop_stats *t, uint64_t now)
{
    t->cpu_ns = loop_stats_cpu_ns();
    t->cpu_at = now;
    t->busy_since_cpu_ns = 0;
}

static void warn(struct host *h, const struct io_iteration *iteration)
{
    struct host_loop_stats *t = &h->loop_stats;
    char group[24] = "", more[64] = "";
    if (iteration->ended_at - t->warned_at < WARN_INTERVAL_NS && t->warned_at) {
        t->suppressed_warnings++;
        return;
    }
    if (iteration->group != UINT32_MAX)
        (void)snprintf(group, sizeof group, ", group %u", iteration->group);
    if (t->suppressed_warnings)
        (void)snprintf(more, sizeof more, "; %u more stalls since the last warning",
                       t->suppressed_warnings);
    host_log(h, LOG_LEVEL_WARN,
             "event loop stalled for %" PRIu64 " ms (%" PRIu64
             " ms of CPU time), delaying all clients of this node; check for slow commands or an "
             "overloaded machine; longest activity: %s%s%s",
             iteration->ns / 1000000, iteration->cpu_ns / 1000000, iteration->activity, group,
             more);
    t->warned_at = iteration->ended_at;
    t->suppressed_warnings = 0;
}

static void iteration_record(struct host *h, const struct io_iteration *iteration)
{
    struct host_loop_stats *t = &h->loop_stats;
    if (iteration->ns >= IO_STALL_NS) t->total.stall_count++;
    if (iteration->ns > t->total.longest.ns) t->total.longest = *iteration;
    if (iteration->cpu_ns > t->total.max_cpu.cpu_ns) t->total.max_cpu = *iteration;
    if (iteration->ended_at - t->minute_at > RECENT_NS) {
        t->previous_minute = iteration->ended_at - t->minute_at > 2 * RECENT_NS
                                 ? (struct io_iteration){0}
                                 : t->minute;
        t->minute = (struct io_iteration){0};
        t->minute_at = iteration->ended_at;
    }
    if (iteration->ns > t->minute.ns) t->minute = *iteration;
    if (iteration->ns >= WARN_MIN_NS) warn(h, iteration);
}

void loop_stats_end(struct host *h, uint64_t now)
{
    struct host_loop_stats *t = &h->loop_stats;
    uint64_t took = now - t->began_at, others = t->busy_since_cpu_ns, before = t->cpu_ns;
    t->busy_since_cpu_ns += took;
    t->busy_ns += took;
    if (took < RECORD_MIN_NS) {
        if (now - t->cpu_at > CPU_SAMPLE_INTERVAL_NS) cpu_sample(t, now);
        return;
    }
    activity_end(t, clock_ns(CLOCK_MONOTONIC_COARSE));
    cpu_sample(t, now);
    uint64_t used = t->cpu_ns - before;
    used = used > others ? used - others : 0;
    iteration_record(
        h, &(struct io_iteration){.ns = took,
                                  .cpu_ns = used < took ? used : took,
                                  .ended_at = now,
                                  .activity = t->longest_activity ? t->longest_activity
                                                                  : "network and file I/O",
                                  .group = t->longest_activity ? t->longest_group : UINT32_MAX});
}

void loop_stats_get(struct io *io, struct io_loop_stats *out)
{
    struct host_loop_stats *t = &host_of(io)->loop_stats;
    uint64_t now = host_now();
    if (!out) {
        t->total = (struct io_loop_stats){.stall_count = t->total.stall_count};
        t->minute = t->previous_minute = (struct io_iteration){0};
        return;
    }
    *out = t->total;
    out->cpu_ns = loop_stats_cpu_ns();
    out->busy_ns = t->busy_ns;
    if (now - t->minute_at <= 2 * RECENT_NS) out->longest_recent = t->minute;
    if (now - t->minute_at <= RECENT_NS && t->previous_minute.ns > out->longest_recent.ns)
        out->longest_recent = t->previous_minute;
}
