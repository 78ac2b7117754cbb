/* How long turns take, and what they did. A node that computes for long answers nobody meanwhile,
 * its peers included, who then elect others.
 *
 * The clock is read once more a turn. The thread's processor time costs a system call, so it is
 * read only behind a long turn, and now and then before one: what turns in between took by the
 * clock is subtracted, for a short one takes as much of the processor. What the client says it does
 * (io_doing) is timed by the coarse clock, which costs next to nothing and is right to some
 * milliseconds. */
#include "host/internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>

#define CPU_EVERY  (100 * 1000000ull)
#define LATELY     (60 * 1000000000ull)
#define WARN_FROM  (50 * 1000000ull)
#define WARN_EVERY (1000 * 1000000ull)
#define NOTED_FROM (IO_TURN_LONG / 2)

static uint64_t clock_ns(clockid_t clock)
{
    struct timespec t;
    (void)clock_gettime(clock, &t);
    return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

/* ---- parts of a turn ---- */

static void part_end(struct host_turns *t, uint64_t now)
{
    if (now - t->part_began < t->part_ns || !t->part) return;
    t->part_ns = now - t->part_began;
    t->longest_part = t->part;
    t->longest_group = t->part_group;
}

void turns_doing(struct io *io, const char *what, uint32_t group)
{
    struct host_turns *t = &host_of(io)->turns;
    uint64_t now = clock_ns(CLOCK_MONOTONIC_COARSE);
    if (now != t->part_began) part_end(t, now);
    t->part = what;
    t->part_group = group;
    t->part_began = now;
}

/* ---- whole ones ---- */

void turns_begin(struct host *h, uint64_t now)
{
    struct host_turns *t = &h->turns;
    t->began = now;
    t->part = t->longest_part = NULL;
    t->part_ns = 0;
    t->part_began = 0;
}

static void cpu_look(struct host_turns *t, uint64_t now)
{
    t->cpu_ns = clock_ns(CLOCK_THREAD_CPUTIME_ID);
    t->cpu_at = now;
    t->since_cpu = 0;
}

static void warn(struct host *h, const struct io_turn *turn)
{
    struct host_turns *t = &h->turns;
    char group[24] = "", more[64] = "";
    if (turn->ended - t->warned_at < WARN_EVERY && t->warned_at) {
        t->unsaid++;
        return;
    }
    if (turn->group != UINT32_MAX) (void)snprintf(group, sizeof group, ", group %u", turn->group);
    if (t->unsaid)
        (void)snprintf(more, sizeof more, "; %u more since the last such line", t->unsaid);
    host_log(h, LOG_LEVEL_WARN,
             "a turn took %" PRIu64 " ms, %" PRIu64 " ms of the processor: %s%s%s",
             turn->ns / 1000000, turn->cpu_ns / 1000000, turn->what, group, more);
    t->warned_at = turn->ended;
    t->unsaid = 0;
}

static void turn_note(struct host *h, const struct io_turn *turn)
{
    struct host_turns *t = &h->turns;
    if (turn->ns >= IO_TURN_LONG) t->sum.count++;
    if (turn->ns > t->sum.longest.ns) t->sum.longest = *turn;
    if (turn->ended - t->minute_at > LATELY) {
        t->minute_before =
            turn->ended - t->minute_at > 2 * LATELY ? (struct io_turn){0} : t->minute;
        t->minute = (struct io_turn){0};
        t->minute_at = turn->ended;
    }
    if (turn->ns > t->minute.ns) t->minute = *turn;
    if (turn->ns >= WARN_FROM) warn(h, turn);
}

void turns_end(struct host *h, uint64_t now)
{
    struct host_turns *t = &h->turns;
    uint64_t took = now - t->began, others = t->since_cpu, before = t->cpu_ns;
    t->since_cpu += took;
    if (took < NOTED_FROM) {
        if (now - t->cpu_at > CPU_EVERY) cpu_look(t, now);
        return;
    }
    part_end(t, clock_ns(CLOCK_MONOTONIC_COARSE));
    cpu_look(t, now);
    uint64_t used = t->cpu_ns - before;
    used = used > others ? used - others : 0;
    turn_note(h, &(struct io_turn){.ns = took,
                                   .cpu_ns = used < took ? used : took,
                                   .ended = now,
                                   .what = t->longest_part ? t->longest_part : "the host",
                                   .group = t->longest_part ? t->longest_group : UINT32_MAX});
}

void turns_get(struct io *io, struct io_turns *out)
{
    struct host_turns *t = &host_of(io)->turns;
    uint64_t now = host_now();
    if (!out) {
        t->sum = (struct io_turns){0};
        t->minute = t->minute_before = (struct io_turn){0};
        return;
    }
    *out = t->sum;
    if (now - t->minute_at <= 2 * LATELY) out->lately = t->minute;
    if (now - t->minute_at <= LATELY && t->minute_before.ns > out->lately.ns)
        out->lately = t->minute_before;
}
