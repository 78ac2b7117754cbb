#include "cli/server/redis_files.h"
#include "base/mem.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define LINE_SIZE (PATH_MAX + 512)

static void warn_unwritable(log_line_fn *log, const char *directive, const char *path)
{
    char line[LINE_SIZE];
    snprintf(line, sizeof line,
             "cannot write the %s %s: %s; continuing without it; correct the path or its "
             "permissions",
             directive, path, strerror(errno));
    log(NULL, LOG_LEVEL_WARN, line);
}

/* Returns true if standard output now goes to the log file. */
static bool redirect_log(const char *path, log_line_fn *log)
{
    int file = open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    if (file < 0) return warn_unwritable(log, "logfile", path), false;
    fflush(stdout);
    dup2(file, STDOUT_FILENO);
    close(file);
    return true;
}

static bool exists(const char *dir, const char *name, char path[PATH_MAX])
{
    struct stat st;
    snprintf(path, PATH_MAX, "%s/%s", dir, name);
    return stat(path, &st) == 0 && st.st_size > 0;
}

/* Returns true and sets `path` if the directory holds a dump or an append-only file. The latter
 * comes first, because it is the more recent. */
static bool find_redis_data(const struct server_options *o, char path[PATH_MAX])
{
    const struct redis_options *r = &o->redis;
    const char *dir = r->dir ? r->dir : o->data_dir;
    return exists(dir, r->aof_dir_name ? r->aof_dir_name : "appendonlydir", path) ||
           exists(dir, r->aof_name ? r->aof_name : "appendonly.aof", path) ||
           exists(dir, r->dump_name ? r->dump_name : "dump.rdb", path);
}

static int check_redis_data(const struct server_options *o, log_line_fn *log)
{
    char path[PATH_MAX], identity[PATH_MAX], line[LINE_SIZE];
    bool may_found = !o->never_bootstrap && !exists(o->data_dir, "identity", identity);
    if (may_found && o->redis.is_cluster_enabled && o->redis.has_cluster_options && !o->seed_count)
        return cli_fail("the options are those of a Redis Cluster member, but without --seeds each "
                        "member would serve a separate database; give all nodes the same --seeds, "
                        "or only its own peer address to a single node");
    if (!find_redis_data(o, path)) return EXIT_DONE;
    if (o->redis.replaces_redis && may_found)
        return cli_fail("%s holds Redis data, which synod does not load at startup, so this node "
                        "would serve an empty database; move Redis's files out of that "
                        "directory, start the node, and run `synod import` on that data",
                        path);
    snprintf(line, sizeof line,
             "%s holds Redis data, which synod does not load at startup; use `synod import` if "
             "the cluster needs it, and move it away to end this warning",
             path);
    log(NULL, LOG_LEVEL_WARN, line);
    return EXIT_DONE;
}

int redis_files_check_dir(const struct server_options *o)
{
    if (!o->redis.replaces_redis || access(o->redis.dir, F_OK) == 0) return EXIT_DONE;
    return cli_fail("dir '%s' does not exist; mount its volume, correct the path, or create it for "
                    "a new database",
                    o->redis.dir);
}

int redis_files_open(const struct server_options *o, log_line_fn *log)
{
    const struct redis_options *r = &o->redis;
    if (redis_files_check_dir(o) != EXIT_DONE) return EXIT_FAILED;
    bool redirected = r->log_file && redirect_log(r->log_file, log);
    char *lines = r->warning ? mem_strdup(r->warning) : NULL;
    for (char *rest = lines, *line; (line = strsep(&rest, "\n"));) {
        log(NULL, LOG_LEVEL_WARN, line);
        /* The operator who tries a redis.conf for the first time is not watching its log file. */
        if (redirected) fprintf(stderr, "synod: %s\n", line);
    }
    mem_free(lines);
    return check_redis_data(o, log);
}

static int open_socket_to_others(const struct redis_options *r)
{
    const struct group *group = r->socket_group ? getgrnam(r->socket_group) : NULL;
    if (r->socket_group && !group)
        return cli_fail("unixsocketgroup: this machine has no group '%s'", r->socket_group);
    if ((group && chown(r->socket, (uid_t)-1, group->gr_gid)) || chmod(r->socket, r->socket_mode))
        return cli_fail("cannot set the group and mode of the Unix socket %s: %s", r->socket,
                        strerror(errno));
    return EXIT_DONE;
}

int redis_files_publish(const struct server_options *o, log_line_fn *log)
{
    const struct redis_options *r = &o->redis;
    if (r->socket && open_socket_to_others(r) != EXIT_DONE) return EXIT_FAILED;
    if (!r->pid_file) return EXIT_DONE;
    int file = open(r->pid_file, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0644);
    if (file < 0 || fchmod(file, 0644) || dprintf(file, "%d\n", (int)getpid()) < 0)
        warn_unwritable(log, "pidfile", r->pid_file);
    if (file >= 0) close(file);
    return EXIT_DONE;
}

void redis_files_remove(const struct server_options *o)
{
    if (o->redis.socket) (void)unlink(o->redis.socket);
    if (o->redis.pid_file) (void)unlink(o->redis.pid_file);
}
