/* The helpers that all threads of a migration use. */
#include "ext/transfer/migrate/migration.h"

#include "cli/terminal.h"

#include <errno.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/eventfd.h>
#include <unistd.h>

#define LINE_BYTES_MAX 1536

void round_end(struct round *r, enum round_end reason)
{
    enum round_end running = ROUND_RUNNING;
    if (!atomic_compare_exchange_strong(&r->end, &running, reason) && reason == ROUND_FAILED)
        r->end = reason;
    (void)eventfd_write(r->stop_fd, 1);
}

bool round_sleep(const struct round *r, int ms)
{
    (void)poll(&(struct pollfd){.fd = r->stop_fd, .events = POLLIN}, 1, ms);
    return r->end == ROUND_RUNNING;
}

static void print_line(const char *subject, const char *format, va_list args)
{
    char line[LINE_BYTES_MAX];
    (void)vsnprintf(line, sizeof line, format, args);
    /* The line may quote the source, which is not trusted with the terminal. */
    terminal_clean_line(line);
    /* On a terminal, the line replaces the progress line. */
    fprintf(stderr, "%ssynod: %s%s%s\n", isatty(STDERR_FILENO) ? "\r\033[K" : "", subject,
            *subject ? ": " : "", line);
}

void migrate_log(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    print_line("", format, args);
    va_end(args);
}

void shard_master(struct migrate_shard *s, char address[OPTION_ADDRESS_MAX])
{
    pthread_mutex_lock(&s->round->lock);
    memcpy(address, s->master, OPTION_ADDRESS_MAX);
    pthread_mutex_unlock(&s->round->lock);
}

void shard_log(struct migrate_shard *s, const char *format, ...)
{
    char master[OPTION_ADDRESS_MAX];
    va_list args;
    shard_master(s, master);
    va_start(args, format);
    print_line(master, format, args);
    va_end(args);
}

bool shard_fail(struct migrate_shard *s, const char *format, ...)
{
    char master[OPTION_ADDRESS_MAX];
    va_list args;
    shard_master(s, master);
    va_start(args, format);
    print_line(master, format, args);
    va_end(args);
    round_end(s->round, ROUND_FAILED);
    return false;
}

bool shard_spool_failed(struct migrate_shard *s)
{
    bool is_full = errno == ENOSPC || errno == EDQUOT || errno == EFBIG;
    return shard_fail(s, "cannot use the spool in %s: %s; %s, then run the command again",
                      s->round->options->spool_dir, strerror(errno),
                      is_full ? "free space for the dump and --spool-max, or choose another "
                                "--spool-dir"
                              : "repair the directory or choose another --spool-dir");
}
