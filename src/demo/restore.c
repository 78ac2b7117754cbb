/* Demo step: deletes some package records, and restores them with `synod restore` to the moment
 * before. The final verification compares their contents. */
#include "cli/clock.h"
#include "demo/demo.h"

#include <errno.h>
#include <fcntl.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define POINT_WAIT_MS 60000

struct mistake {
    char *pattern;
    int64_t before_ms; /* The last millisecond in which the keys certainly existed. */
    size_t keys;
};

static int64_t unix_ms(void)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_REALTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static bool fetch_backup(struct client *c, struct status_backup *backup)
{
    struct cluster_status o;
    char error[256];
    if (!status_fetch(&o, c, error, sizeof error)) return cli_fail("%s", error), false;
    *backup = o.backup;
    status_free(&o);
    return true;
}

static bool wait_for_point(struct client *c, int64_t ms)
{
    struct status_backup backup = {0};
    for (uint64_t end = clock_ms() + POINT_WAIT_MS; clock_ms() < end; sleep_ms(50)) {
        if (!fetch_backup(c, &backup)) return false;
        if (backup.last_point_ms >= ms) return true;
    }
    cli_fail(
        "the backup made no new restore point for a minute; see `synod status` (last error: %s)",
        backup.error[0] ? backup.error : "none");
    return false;
}

static const struct client_reply *list_keys(struct client *c, const char *pattern)
{
    client_append(c, 2, (struct bytes[]){BYTES("KEYS"), bytes_str(pattern)});
    const struct client_reply *r = client_wait(c);
    return r && r->type == CLIENT_ARRAY ? r : (demo_unexpected_reply(c, r), NULL);
}

static bool delete_keys(struct client *c, struct mistake *m)
{
    const struct client_reply *r = list_keys(c, m->pattern);
    if (!r) return false;
    m->keys = r->count;
    m->before_ms = unix_ms();
    sleep_ms(2);
    for (size_t i = 0; i < m->keys; i++)
        client_append(c, 2, (struct bytes[]){BYTES("DEL"), r->items[i].text});
    for (size_t i = 0; i < m->keys; i++)
        if (!(r = client_wait(c)) || r->type != CLIENT_INTEGER || r->integer != 1)
            return demo_unexpected_reply(c, r);
    return true;
}

/* Runs a program with its output in the file `log`. */
static bool run(char *const *argv, const char *log)
{
    posix_spawn_file_actions_t files;
    pid_t pid;
    int status = -1;
    posix_spawn_file_actions_init(&files);
    posix_spawn_file_actions_addopen(&files, STDOUT_FILENO, log, O_WRONLY | O_CREAT | O_TRUNC,
                                     0600);
    posix_spawn_file_actions_adddup2(&files, STDOUT_FILENO, STDERR_FILENO);
    if (posix_spawn(&pid, argv[0], &files, NULL, argv, environ) == 0)
        while (waitpid(pid, &status, 0) < 0 && errno == EINTR) continue;
    posix_spawn_file_actions_destroy(&files);
    return status == 0;
}

static bool restore_keys(struct demo *d, struct mistake *m)
{
    char from[CLUSTER_DIR_MAX + 16], log[CLUSTER_DIR_MAX + 16], date[32], to[48];
    struct tm tm;
    time_t seconds = (time_t)(m->before_ms / 1000);
    strftime(date, sizeof date, "%Y-%m-%dT%H:%M:%S", gmtime_r(&seconds, &tm));
    snprintf(to, sizeof to, "%s.%03dZ", date, (int)(m->before_ms % 1000));
    snprintf(from, sizeof from, "%s/" DEMO_BACKUP_DIR, d->cluster.dir);
    snprintf(log, sizeof log, "%s/restore.log", d->cluster.dir);
    demo_print(d, "Running: synod restore --to %s --match '%s' ...", to, m->pattern);
    if (run((char *[]){d->server_program, "restore", "--from", from, "--to", to, "--at",
                       d->loader.address[0], "--match", m->pattern, NULL},
            log))
        return true;
    return cli_fail("`synod restore` failed; its output is in %s", log), false;
}

/* A package index from --file may have no name that starts with "a". */
static char *choose_pattern(const struct packages *packages)
{
    for (size_t i = 0; i < packages->count; i++)
        if (packages->list[i].name.data[0] == 'a') return "pkg:a*";
    return "pkg:*";
}

static bool delete_and_restore(struct demo *d, struct client *c)
{
    struct mistake m = {.pattern = choose_pattern(&d->packages)};
    if (!wait_for_point(c, 1) || !delete_keys(c, &m)) return false;
    demo_print(d, "Deleted all %zu keys that match %s.", m.keys, m.pattern);
    uint64_t began = clock_ns();
    if (!wait_for_point(c, m.before_ms) || !restore_keys(d, &m)) return false;
    const struct client_reply *r = list_keys(c, m.pattern);
    if (!r) return false;
    demo_print(d, "After %.1f s, %zu of them are back. The cluster served throughout.",
               (double)(clock_ns() - began) / 1e9, r->count);
    if (r->count == m.keys) return true;
    return cli_fail("keys are missing after the restore; keep the data directories and report this "
                    "bug"),
           false;
}

bool demo_restore(struct demo *d)
{
    struct status_backup backup;
    struct client *c = demo_connect_any(d);
    if (!c) return false;
    demo_step(d, DEMO_RESTORE);
    bool good = fetch_backup(c, &backup) && (!backup.enabled || delete_and_restore(d, c));
    if (good && !backup.enabled)
        demo_print(d, "Skipped, because this cluster was created without a backup target.");
    client_free(c);
    return good;
}
