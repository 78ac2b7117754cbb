/* The directory and the processes of a local test cluster. */
#include "cli/local/cluster.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "base/input.h"
#include "cli/client.h"
#include "cli/clock.h"
#include "cli/admin/status_parse.h"
#include "cli/local/process.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/close_range.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define PATH_BYTES   (CLUSTER_DIR_MAX + 64)
#define ARGS_MAX     64
#define DOWN_MS      10000
#define CONNECTED_MS 5000

struct args {
    char *v[ARGS_MAX + 1];
    int count;
};

/* Returns DIR/node2.pid for (2, ".pid"), and DIR/node2 for (2, ""). */
static const char *node_path(const struct cluster *c, unsigned n, const char *ending,
                             char out[PATH_BYTES])
{
    snprintf(out, PATH_BYTES, "%s/node%u%s", c->dir, n, ending);
    return out;
}

static unsigned http_port(const struct cluster *c, unsigned n)
{
    return c->port + n - 1 + 1000;
}

void cluster_print_console(const struct cluster *c)
{
    bool tls = c->extra.size && memmem(c->extra.data, c->extra.size, "tls-only yes", 12);
    printf("Web console: %s://127.0.0.1:%u/\n", tls ? "https" : "http",
           http_port(c, cluster_running(c, 0)));
}

void cluster_address(const struct cluster *c, unsigned n, char out[OPTION_ADDRESS_MAX])
{
    snprintf(out, OPTION_ADDRESS_MAX, "127.0.0.1:%u", c->port + n - 1);
}

struct bytes cluster_zone(const struct cluster *c, unsigned n)
{
    const char *at = c->zones;
    while (--n) at = strchr(at, ',') ? strchr(at, ',') + 1 : c->zones;
    return bytes_of(at, strcspn(at, ","));
}

/* ---- the directory ---- */

void cluster_close(struct cluster *c)
{
    buf_deinit(&c->extra);
}

static int conf_line(struct cluster *c, const char *path, int number, char *line)
{
    static const char *const names[] = {"nodes",  "added",  "removed", "port",
                                        "groups", "rtt-ms", "founded"};
    char *value = strchr(line, ' ');
    int64_t n = 0;
    size_t i = 0;
    if (*line == '#' || *line == 0) return EXIT_DONE;
    if (!value)
        return cli_fail("%s:%d: expected a name and a value; correct or delete this line", path,
                        number);

    struct bytes name = bytes_of(line, (size_t)(value - line));
    if (bytes_equal(name, BYTES("zones"))) {
        snprintf(c->zones, sizeof c->zones, "%s", value + 1);
        return EXIT_DONE;
    }
    while (i < COUNT_OF(names) && !bytes_equal(name, bytes_str(names[i]))) i++;
    if (i == COUNT_OF(names)) {
        buf_printf(&c->extra, "%s\n", line);
        return EXIT_DONE;
    }
    bool node = i == 0 || i == 1 || i == 2;
    if (!bytes_to_i64(bytes_str(value + 1), &n) || n < 1 || n > (node ? CLUSTER_NODES_MAX : 65535))
        return cli_fail("%s:%d: '%s' is not a number in the valid range; correct this line", path,
                        number, value + 1);
    switch (i) {
    case 0:
        c->initial_nodes = (unsigned)n;
        c->nodes += (unsigned)n;
        break;
    case 1: c->nodes += (unsigned)n; break;
    case 2: c->removed[n] = true; break;
    case 3: c->port = (unsigned)n; break;
    case 4: c->groups = (unsigned)n; break;
    case 5: c->rtt_ms = (unsigned)n; break;
    default: c->bootstrapped = true;
    }
    return EXIT_DONE;
}

int cluster_open(struct cluster *c, const char *dir, bool *found)
{
    char path[PATH_BYTES], whole[4096 + 1];
    SCOPED_BUF text = {0};
    *c = (struct cluster){0};
    if (found) *found = false;
    if (!realpath(dir, whole) || strlen(whole) >= CLUSTER_DIR_MAX) {
        if (found && errno == ENOENT) return EXIT_DONE;
        return cli_fail("no cluster in %s: %s; `synod cluster up` starts one", dir,
                        strerror(errno));
    }
    strcpy(c->dir, whole);
    snprintf(path, sizeof path, "%s/cluster.conf", c->dir);
    int result = input_read(path, 1 << 20, &text);
    if (result == -ENOENT && found) return EXIT_DONE;
    if (result)
        return cli_fail("no cluster in %s: %s; `synod cluster up` starts one", dir,
                        input_error(result));

    int status = EXIT_DONE, number = 1;
    for (char *rest = (char *)text.data; rest && status == EXIT_DONE; number++)
        status = conf_line(c, path, number, strsep(&rest, "\n"));
    if (status == EXIT_DONE &&
        (c->initial_nodes == 0 || c->nodes > CLUSTER_NODES_MAX || c->port == 0))
        status =
            cli_fail("%s lacks a valid nodes or port line; correct it, or use another --dir", path);
    if (status == EXIT_DONE && found) *found = true;
    (void)cluster_use_credentials(c);
    return status;
}

int cluster_create(struct cluster *c)
{
    char whole[4096 + 1];
    if (mkdir(c->dir, 0700) < 0 && errno != EEXIST)
        return cli_fail("cannot create the directory %s: %s", c->dir, strerror(errno));
    if (!realpath(c->dir, whole))
        return cli_fail("cannot resolve the path %s: %s", c->dir, strerror(errno));
    if (strlen(whole) >= CLUSTER_DIR_MAX)
        return cli_fail("the path %s is too long; use a shorter --dir", whole);
    strcpy(c->dir, whole);
    return cluster_save(c);
}

int cluster_save(const struct cluster *c)
{
    char path[PATH_BYTES], draft[PATH_BYTES + 8];
    snprintf(path, sizeof path, "%s/cluster.conf", c->dir);
    snprintf(draft, sizeof draft, "%s.new", path);
    FILE *out = fopen(draft, "we");
    if (!out) return cli_fail("cannot write %s: %s", draft, strerror(errno));
    fprintf(out, "# Written by `synod cluster`.\nnodes %u\nport %u\n", c->initial_nodes, c->port);
    if (c->groups) fprintf(out, "groups %u\n", c->groups);
    if (*c->zones) fprintf(out, "zones %s\n", c->zones);
    if (c->rtt_ms) fprintf(out, "rtt-ms %u\n", c->rtt_ms);
    if (c->nodes > c->initial_nodes) fprintf(out, "added %u\n", c->nodes - c->initial_nodes);
    for (unsigned n = 1; n <= c->nodes; n++)
        if (c->removed[n]) fprintf(out, "removed %u\n", n);
    if (c->bootstrapped) fprintf(out, "founded 1\n");
    if (c->extra.size) fwrite(c->extra.data, 1, c->extra.size, out);
    bool bad = ferror(out);
    if (fclose(out) != 0 || bad || rename(draft, path) < 0)
        return cli_fail("cannot write %s: %s", path, strerror(errno));
    return EXIT_DONE;
}

/* ---- starting ---- */

static void args_add(struct args *a, const char *text)
{
    ASSERT(a->count < ARGS_MAX);
    a->v[a->count++] = mem_strdup(text);
    a->v[a->count] = NULL;
}

static void args_free(struct args *a)
{
    for (int i = 0; i < a->count; i++) mem_free(a->v[i]);
}

/* Appends the saved server options. Omits --replicas for a joining node, which takes that setting
 * from the cluster. */
static void args_extra(struct args *a, const struct buf *extra, bool joins)
{
    char option[600];
    for (size_t at = 0; at < extra->size && a->count + 2 <= ARGS_MAX;) {
        const uint8_t *line = extra->data + at, *end = memchr(line, '\n', extra->size - at);
        size_t size = end ? (size_t)(end - line) : extra->size - at;
        const uint8_t *space = memchr(line, ' ', size);
        bool replicas = size > 9 && memcmp(line, "replicas ", 9) == 0;
        if (space && !(joins && replicas)) {
            snprintf(option, sizeof option, "--%.*s", (int)(space - line), (const char *)line);
            args_add(a, option);
            snprintf(option, sizeof option, "%.*s", (int)(line + size - space - 1),
                     (const char *)space + 1);
            args_add(a, option);
        }
        at += size + 1;
    }
}

static void args_initial_seeds(const struct cluster *c, struct args *a)
{
    char text[16];
    SCOPED_BUF peers = {0};
    for (unsigned i = 1; i <= c->initial_nodes; i++)
        buf_printf(&peers, "%s127.0.0.1:%u", i > 1 ? "," : "", c->port + i - 1 + 10000);
    buf_u8(&peers, 0);
    if (c->initial_nodes > 1) {
        args_add(a, "--seeds");
        args_add(a, (const char *)peers.data);
    }
    snprintf(text, sizeof text, "%u", c->groups);
    if (c->groups) {
        args_add(a, "--groups");
        args_add(a, text);
    }
}

/* A node delays the connections that it opens, also to nodes that are added after its start. */
static void args_zone(const struct cluster *c, unsigned n, struct args *a)
{
    struct bytes zone = cluster_zone(c, n);
    struct buf text = buf_copy(zone);
    buf_u8(&text, 0);
    if (zone.size) {
        args_add(a, "--zone");
        args_add(a, (const char *)text.data);
    }
    buf_clear(&text);
    buf_printf(&text, "delay-us=%u", c->rtt_ms * 500);
    for (unsigned i = 1; i <= CLUSTER_NODES_MAX && c->port + i - 1 + 10000 <= UINT16_MAX; i++)
        if (!bytes_equal(cluster_zone(c, i), zone))
            buf_printf(&text, ",delay-port=%u", c->port + i - 1 + 10000);
    buf_u8(&text, 0);
    if (c->rtt_ms) {
        args_add(a, "--fault");
        args_add(a, (const char *)text.data);
    }
    buf_deinit(&text);
}

bool cluster_joins(const struct cluster *c, unsigned n)
{
    char path[PATH_BYTES];
    if (n <= c->initial_nodes && !c->bootstrapped) return false;
    return access(node_path(c, n, "/identity", path), F_OK) < 0;
}

/* The usual Sentinel port may be in the kernel's range for outgoing connections, so a few others
 * are tried too. Few users need it, so a node starts without one if none is available. */
static void args_sentinel(const struct cluster *c, unsigned n, struct args *a)
{
    char text[16];
    unsigned usual = c->port + n - 1 + 20000;
    for (unsigned port = usual; port <= UINT16_MAX && port < usual + 1000; port += 101) {
        if (!local_port_probe(port)) continue;
        snprintf(text, sizeof text, "%u", port);
        args_add(a, "--sentinel-port");
        args_add(a, text);
        return;
    }
}

/* Builds the server's arguments for node n. If `via` is not 0, the node joins through that node. */
static void args_of_node(const struct cluster *c, unsigned n, unsigned via, struct args *a)
{
    char path[PATH_BYTES], text[OPTION_ADDRESS_MAX];
    *a = (struct args){0};
    args_add(a, "synod server");
    args_add(a, "--data");
    args_add(a, node_path(c, n, "", path));
    cluster_address(c, n, text);
    args_add(a, "--listen");
    args_add(a, text);
    snprintf(text, sizeof text, "127.0.0.1:%u", c->port + n - 1 + 10000);
    args_add(a, "--peer");
    args_add(a, text);
    snprintf(text, sizeof text, "127.0.0.1:%u", http_port(c, n));
    args_add(a, "--http");
    args_add(a, text);
    if (via) {
        snprintf(text, sizeof text, "127.0.0.1:%u", c->port + via - 1 + 10000);
        args_add(a, "--seeds");
        args_add(a, text);
        args_add(a, "--bootstrap=no");
    } else {
        args_initial_seeds(c, a);
    }
    args_sentinel(c, n, a);
    args_zone(c, n, a);
    args_extra(a, &c->extra, via != 0);
}

/* Runs in the child: detaches from the parent's session, descriptors and signal handlers, and
 * executes the server. */
static _Noreturn void node_exec(struct args *a, int log)
{
    setsid();
    int null = open("/dev/null", O_RDONLY);
    dup2(null, STDIN_FILENO);
    dup2(log, STDOUT_FILENO);
    dup2(log, STDERR_FILENO);
    /* execv closes them, including the pipe that the parent waits on. */
    (void)syscall(SYS_close_range, 3u, ~0u, CLOSE_RANGE_CLOEXEC);
    signal(SIGPIPE, SIG_DFL);
    signal(SIGINT, SIG_DFL);
    signal(SIGTERM, SIG_DFL);
    signal(SIGHUP, SIG_DFL);

    char *argv[ARGS_MAX + 2] = {"synod", "server"};
    memcpy(argv + 2, a->v + 1, (size_t)a->count * sizeof *argv); /* Includes the final NULL. */
    execv("/proc/self/exe", argv);
    dprintf(STDERR_FILENO, "synod: cannot run /proc/self/exe: %s\n", strerror(errno));
    _exit(EXIT_FAILED);
}

pid_t cluster_pid(const struct cluster *c, unsigned n)
{
    char path[PATH_BYTES];
    struct process p;
    if (!process_file_read(node_path(c, n, ".pid", path), &p)) return 0;
    return process_alive(&p, node_path(c, n, "", path)) ? p.pid : 0;
}

/* Forks and executes the server. Returns its pid, or -1. Waits until the child has called execv or
 * exited, so that /proc shows the server's arguments afterwards. */
static pid_t node_spawn(struct args *a, int log)
{
    int exec_pipe[2];
    char nothing;
    if (pipe2(exec_pipe, O_CLOEXEC) < 0) return -1;
    fflush(NULL);
    pid_t pid = fork();
    if (pid == 0) node_exec(a, log);
    close(exec_pipe[1]);
    while (pid > 0 && read(exec_pipe[0], &nothing, 1) < 0 && errno == EINTR) continue;
    close(exec_pipe[0]);
    return pid;
}

/* Returns the node through which node n should join, or 0 if n bootstraps the cluster. A node that
 * already is a member stays one. */
static unsigned join_via(const struct cluster *c, unsigned n)
{
    unsigned via = cluster_running(c, n);
    if (n <= c->initial_nodes && !c->bootstrapped) return 0;
    for (unsigned i = 1; i <= c->nodes && !via; i++)
        if (i != n && !c->removed[i]) via = i;
    return via;
}

int cluster_start(const struct cluster *c, unsigned n)
{
    char path[PATH_BYTES];
    struct process p = {0};
    if (cluster_pid(c, n)) return EXIT_DONE;
    unsigned via = join_via(c, n);

    node_path(c, n, ".log", path);
    int log = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (log < 0) return cli_fail("cannot write %s: %s", path, strerror(errno));
    struct args a;
    args_of_node(c, n, via, &a);
    pid_t pid = node_spawn(&a, log);
    args_free(&a);
    close(log);
    if (pid < 0) return cli_fail("cannot start a server process: %s", strerror(errno));

    /* The start time is set by fork, so it can be read at once. cluster_wait reports a child that
     * has already exited. */
    if (!process_identify(pid, &p)) p = (struct process){.pid = pid};
    int error = process_file_write(node_path(c, n, ".pid", path), &p);
    if (error == 0) return EXIT_DONE;
    kill(pid, SIGKILL);
    return cli_fail("cannot write %s: %s", path, strerror(-error));
}

/* ---- waiting ---- */

/* Prints the last lines of node n's log on stderr. */
static void log_tail_print(const struct cluster *c, unsigned n)
{
    char path[PATH_BYTES], text[2048];
    FILE *in = fopen(node_path(c, n, ".log", path), "re");
    if (!in) return;
    if (fseek(in, -(long)(sizeof text - 1), SEEK_END) < 0) rewind(in);
    size_t size = fread(text, 1, sizeof text - 1, in);
    fclose(in);
    text[size] = 0;

    char *at = text + size;
    for (int lines = 0; at > text && lines < 6; at--) lines += at[-1] == '\n';
    if (at > text) at++;
    fprintf(stderr, "%s%s", at, size && text[size - 1] == '\n' ? "" : "\n");
}

enum ready { READY_NO, READY_RESPONDS, READY_SERVES };

static enum ready node_ready(const struct cluster *c, unsigned n)
{
    char address[OPTION_ADDRESS_MAX], error[256];
    cluster_address(c, n, address);
    struct client *client = client_connect(address, 1000, error, sizeof error);
    if (!client) return READY_NO;

    enum ready ready = READY_NO;
    char own[40]; /* Compare process ids, because another cluster may be using the port. */
    size_t size = (size_t)snprintf(own, sizeof own, "process_id:%ld\r", (long)cluster_pid(c, n));
    const struct client_reply *r = client_call(client, "INFO server");
    bool ours = r && r->type == CLIENT_BULK && memmem(r->text.data, r->text.size, own, size);
    r = ours ? client_call_cluster(client, "INFO") : NULL;
    if (r && r->type == CLIENT_BULK) {
        static const char ok[] = "cluster_state:ok";
        ready =
            memmem(r->text.data, r->text.size, ok, sizeof ok - 1) ? READY_SERVES : READY_RESPONDS;
    }
    client_free(client);
    return ready;
}

/* Checks that the nodes from `first` to `last` are running. Reports the first one that is not, with
 * the end of its log. */
static int nodes_alive(const struct cluster *c, unsigned first, unsigned last)
{
    for (unsigned n = first; n <= last; n++) {
        if (c->removed[n] || cluster_pid(c, n)) continue;
        int status =
            cli_fail("node %u has exited; its log, %s/node%u.log, ends with:", n, c->dir, n);
        log_tail_print(c, n);
        return status;
    }
    return EXIT_DONE;
}

int cluster_wait(const struct cluster *c, unsigned n, bool any_state, uint32_t timeout_ms)
{
    uint64_t deadline = clock_ms() + timeout_ms;
    unsigned first = n ? n : 1, last = n ? n : c->nodes;
    enum ready enough = any_state ? READY_RESPONDS : READY_SERVES;

    for (unsigned i = first; i <= last;) {
        if (c->removed[i] || node_ready(c, i) >= enough) {
            i++;
            continue;
        }
        if (nodes_alive(c, first, last) != EXIT_DONE) return EXIT_FAILED;
        if (clock_ms() >= deadline)
            return cli_fail("node %u %s within %u s; see %s/node%u.log", i,
                            any_state ? "did not reply" : "did not see a leader for every group",
                            timeout_ms / 1000, c->dir, i);
        sleep_ms(20);
    }
    return nodes_alive(c, first, last); /* A node may have exited since it replied. */
}

unsigned cluster_running(const struct cluster *c, unsigned except)
{
    for (unsigned n = 1; n <= c->nodes; n++)
        if (n != except && !c->removed[n] && cluster_pid(c, n)) return n;
    return 0;
}

/* Returns true if the node `observer` reports the nodes from `first` to `last` as up. */
static bool nodes_are_up(const struct cluster *c, unsigned observer, unsigned first, unsigned last)
{
    char address[OPTION_ADDRESS_MAX], error[256];
    cluster_address(c, observer, address);
    struct client *client = client_connect(address, 1000, error, sizeof error);
    json_t *o = client ? status_fetch(client, error, sizeof error) : NULL;
    bool up = o;
    for (unsigned n = first; up && n <= last; n++) {
        cluster_address(c, n, address);
        up = c->removed[n] || status_is(status_find_node_at(o, address), "status", "up");
    }
    json_decref(o);
    client_free(client);
    return up;
}

void cluster_wait_connected(const struct cluster *c)
{
    uint64_t deadline = clock_ms() + CONNECTED_MS;
    for (unsigned n = 1; n <= c->nodes; n++)
        while (!c->removed[n] && clock_ms() < deadline && !nodes_are_up(c, n, 1, c->nodes))
            sleep_ms(20);
}

int cluster_wait_member(const struct cluster *c, unsigned n)
{
    uint64_t deadline = clock_ms() + CLUSTER_WAIT_MS;
    unsigned via = cluster_running(c, n);
    int status = cluster_wait(c, n, true, CLUSTER_WAIT_MS);
    while (status == EXIT_DONE && !(via && nodes_are_up(c, via, n, n))) {
        status = nodes_alive(c, n, n);
        if (status == EXIT_DONE && clock_ms() > deadline)
            status = cli_fail("node %u did not join the cluster within %d s; see %s/node%u.log", n,
                              CLUSTER_WAIT_MS / 1000, c->dir, n);
        sleep_ms(50);
    }
    return status;
}

int cluster_add(struct cluster *c, unsigned *n)
{
    if (!cluster_running(c, 0))
        return cli_fail("no node of %s is running; start the cluster with `synod cluster up` first",
                        c->dir);
    if (c->nodes == CLUSTER_NODES_MAX)
        return cli_fail(
            "%s has used all of its %d node numbers; create a new cluster with another --dir",
            c->dir, CLUSTER_NODES_MAX);
    *n = ++c->nodes;
    int status = cluster_save(c);
    if (status == EXIT_DONE) status = cluster_start(c, *n);
    if (status == EXIT_DONE) status = cluster_wait_member(c, *n);
    if (status != EXIT_DONE) (void)cluster_forget(c, *n);
    return status;
}

/* ---- signals ---- */

/* Returns a pidfd for node n and sets *pid, or returns -1 if the node is not running. */
static int node_open(const struct cluster *c, unsigned n, pid_t *pid)
{
    char path[PATH_BYTES];
    struct process p;
    if (!process_file_read(node_path(c, n, ".pid", path), &p)) return -1;
    *pid = p.pid;
    return process_open(&p, node_path(c, n, "", path));
}

int cluster_signal(const struct cluster *c, unsigned n, int signal)
{
    pid_t pid;
    int fd = node_open(c, n, &pid);
    if (fd < 0) return cli_fail("node %u is not running; `synod cluster start %u` starts it", n, n);

    int error = process_signal(fd, signal);
    bool exited =
        (signal != SIGKILL && signal != SIGTERM) || error || process_wait(fd, pid, DOWN_MS);
    close(fd);
    if (error)
        return cli_fail("cannot signal node %u (process %d): %s", n, (int)pid, strerror(-error));
    if (!exited)
        return cli_fail(
            "node %u (process %d) did not exit after the signal; check whether its disk is stuck",
            n, (int)pid);
    return EXIT_DONE;
}

int cluster_restart(const struct cluster *c)
{
    int status = cluster_wait(c, 0, false, CLUSTER_WAIT_MS);
    for (unsigned n = 1; n <= c->nodes && status == EXIT_DONE; n++) {
        if (c->removed[n]) continue;
        status = cluster_signal(c, n, SIGTERM);
        if (status == EXIT_DONE) status = cluster_start(c, n);
        if (status == EXIT_DONE) status = cluster_wait(c, 0, false, CLUSTER_WAIT_MS);
        /* A restarted node votes only once any lease from before the restart has expired. */
        sleep_ms(1000);
    }
    return status;
}

int cluster_down(const struct cluster *c)
{
    int fd[CLUSTER_NODES_MAX + 1], status = EXIT_DONE;
    pid_t pid[CLUSTER_NODES_MAX + 1];
    char path[PATH_BYTES];
    for (unsigned n = 1; n <= c->nodes; n++) {
        fd[n] = c->removed[n] ? -1 : node_open(c, n, &pid[n]);
        if (fd[n] < 0) continue;
        (void)process_signal(fd[n], SIGTERM);
        (void)process_signal(fd[n], SIGCONT); /* A paused process cannot handle SIGTERM. */
    }
    uint64_t deadline = clock_ms() + DOWN_MS;
    for (unsigned n = 1; n <= c->nodes; n++) {
        if (fd[n] < 0) continue;
        uint64_t now = clock_ms();
        if (!process_wait(fd[n], pid[n], now < deadline ? (uint32_t)(deadline - now) : 0)) {
            fprintf(stderr, "synod: node %u did not exit within %d s; killing it\n", n,
                    DOWN_MS / 1000);
            (void)process_signal(fd[n], SIGKILL);
            if (!process_wait(fd[n], pid[n], DOWN_MS))
                status = cli_fail("node %u (process %d) did not exit after SIGKILL; check whether "
                                  "its disk is stuck",
                                  n, (int)pid[n]);
        }
        close(fd[n]);
        if (status == EXIT_DONE) (void)unlink(node_path(c, n, ".pid", path));
    }
    return status;
}

int cluster_forget(struct cluster *c, unsigned n)
{
    pid_t pid;
    char path[PATH_BYTES];
    int fd = node_open(c, n, &pid);
    if (fd >= 0) {
        (void)process_signal(fd, SIGTERM);
        (void)process_signal(fd, SIGCONT);
        if (!process_wait(fd, pid, DOWN_MS)) (void)process_signal(fd, SIGKILL);
        (void)process_wait(fd, pid, DOWN_MS);
        close(fd);
    }
    (void)unlink(node_path(c, n, ".pid", path));
    c->removed[n] = true;
    return cluster_save(c);
}
