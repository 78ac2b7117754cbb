#include "cli/server/bugs.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/crash.h"

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

/* Logs at most one failure per second, because a client may repeat its command without end. */
static void report(void *ctx, const struct command *c, const struct assert_failure *failure)
{
    struct bugs *b = ctx;
    char name[COMMAND_NAME_MAX], frame[CRASH_FRAME_TEXT_SIZE], line[1024];
    int64_t now_s = time(NULL);
    if (atomic_exchange(&b->logged_at_s, now_s) == now_s) return;
    command_full_name(c, name);
    snprintf(line, sizeof line,
             "internal error %llu: command '%s' failed the assertion %s at %s:%d and changed "
             "nothing; this is a bug in synod %s, please report it with the backtrace below",
             (unsigned long long)b->containment.failures, name, failure->expression, failure->file,
             failure->line, SYNOD_VERSION);
    b->log(NULL, LOG_LEVEL_ERROR, line);
    for (int i = 0; i < failure->frame_count; i++) {
        crash_describe_frame(failure->frames[i], frame);
        snprintf(line, sizeof line, "  #%d %s", i, frame);
        b->log(NULL, LOG_LEVEL_ERROR, line);
    }
}

/* ---- injected faults ---- */

static void fault_assert(void)
{
    ASSERT(!"planted by --command-fault");
}

__attribute__((no_sanitize("undefined"))) static void fault_segfault(void)
{
    volatile char *volatile nowhere = NULL;
    *nowhere = 0;
}

static void fault_overflow(void)
{
    volatile char frame[512] = {1};
    if (frame[0]) fault_overflow();
    frame[1] = 0; /* Prevents a tail call. */
}

static void planted_fault(void *ctx, const struct command *c)
{
    const struct bugs *b = ctx;
    if (c == b->faulty) b->fault();
}

static bool plant(struct bugs *b, const char *text)
{
    static const struct {
        const char *prefix;
        void (*fault)(void);
    } faults[] = {
        {"assert:", fault_assert}, {"segfault:", fault_segfault}, {"overflow:", fault_overflow}};
    for (size_t i = 0; i < COUNT_OF(faults); i++) {
        if (!bytes_starts_with(bytes_str(text), faults[i].prefix)) continue;
        b->faulty = command_named(text + strlen(faults[i].prefix));
        b->fault = faults[i].fault;
        b->containment.planted_fault = planted_fault;
    }
    return b->faulty && b->faulty->fn;
}

bool bugs_init(struct bugs *b, const char *fault, bugs_log *log, char *error, size_t error_size)
{
    const char *fatal = getenv("SYNOD_FATAL_ASSERTIONS");
    *b = (struct bugs){.containment = {.report = report, .ctx = b}, .log = log};
    b->containment.enabled = !fatal || strcmp(fatal, "1") != 0;
    if (!fault || plant(b, fault)) return true;
    snprintf(error, error_size,
             "--command-fault takes assert:NAME, segfault:NAME or overflow:NAME, where NAME is a "
             "data command in lower case");
    return false;
}
