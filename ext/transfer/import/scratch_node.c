#include "ext/transfer/import/scratch_node.h"

#include "cli/client.h"
#include "cli/clock.h"
#include "cli/local/process.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/wait.h>
#include <unistd.h>

#define START_MS     60000
#define SECRET_BYTES 16

/* Removes the variables that are options of a server or credentials for another cluster. */
static void clear_environment(void)
{
    char name[256];
    for (size_t i = 0; environ[i];) {
        snprintf(name, sizeof name, "%.*s", (int)strcspn(environ[i], "="), environ[i]);
        bool removed = !strncmp(name, "SYNOD_", 6) && getenv(name) && unsetenv(name) == 0;
        i += !removed;
    }
    unsetenv("NOTIFY_SOCKET");
}

static bool create_secret(const char *path, char text[2 * SECRET_BYTES + 1])
{
    uint8_t random[SECRET_BYTES];
    if (getrandom(random, sizeof random, 0) != sizeof random) return false;
    for (size_t i = 0; i < sizeof random; i++) snprintf(text + 2 * i, 3, "%02x", random[i]);
    FILE *f = fopen(path, "we");
    return f && (fputs(text, f) >= 0) + (fclose(f) == 0) == 2;
}

/* The server needs room for a default HTTP port 1000 above its client port. */
static unsigned free_port(unsigned other_than)
{
    for (int attempt = 0; attempt < 100; attempt++) {
        unsigned port = local_port_probe(0);
        if (port != other_than && port <= UINT16_MAX - 1000) return port;
    }
    return 0;
}

static _Noreturn void exec_server(const struct scratch_node *n, const char *dir, const char *secret,
                                  unsigned peer_port)
{
    char data[4096], peer[32];
    snprintf(data, sizeof data, "%s/node", dir);
    snprintf(peer, sizeof peer, "127.0.0.1:%u", peer_port);
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    /* The export runs on the node's idle threads, which busy processes of one session starve. */
    (void)setsid();
    int log = open(n->log, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    dup2(log, STDOUT_FILENO), dup2(log, STDERR_FILENO);
    setenv("SYNOD_REQUIREPASS", getenv("SYNOD_PASSWORD"), 1);
    execl("/proc/self/exe", "synod", "server", "--data", data, "--listen", n->address, "--peer",
          peer, "--secret-file", secret, "--databases", "64", "--groups", "1", (char *)NULL);
    fprintf(stderr, "cannot run this program again: %s\n", strerror(errno));
    _exit(EXIT_FAILED);
}

static bool replies(const struct scratch_node *n)
{
    char error[256];
    struct client *c = client_connect(n->address, START_MS, error, sizeof error);
    const struct client_reply *r = c ? client_call(c, "DBSIZE") : NULL;
    bool good = r && r->type == CLIENT_INTEGER;
    client_free(c);
    return good;
}

bool scratch_node_start(struct scratch_node *n, const char *dir)
{
    char secret[4096], password[2 * SECRET_BYTES + 1];
    unsigned port = free_port(0), peer_port = free_port(port);
    *n = (struct scratch_node){0};
    snprintf(n->address, sizeof n->address, "127.0.0.1:%u", port);
    snprintf(n->log, sizeof n->log, "%s/log", dir);
    snprintf(secret, sizeof secret, "%s/secret", dir);
    clear_environment();
    bool ready = port && peer_port && create_secret(secret, password) &&
                 setenv("SYNOD_PASSWORD", password, 1) == 0;
    int pid = ready ? fork() : -1;
    if (pid == 0) exec_server(n, dir, secret, peer_port);
    if (pid < 0)
        return (void)cli_fail("cannot start a temporary node on 127.0.0.1 in %s: %s", dir,
                              strerror(errno)),
               false;
    n->pid = pid;
    for (uint64_t began_ms = clock_ms(); clock_ms() - began_ms < START_MS; sleep_ms(20)) {
        if (!scratch_node_is_running(n)) return false;
        if (replies(n)) return true;
    }
    return (void)cli_fail("the temporary node did not start in 60 s; check the disk of %s", dir),
           false;
}

bool scratch_node_is_running(struct scratch_node *n)
{
    char line[512] = "";
    if (!n->pid || waitpid(n->pid, NULL, WNOHANG) != n->pid) return n->pid != 0;
    n->pid = 0;
    FILE *f = fopen(n->log, "re");
    while (f && fgets(line, sizeof line, f)) continue;
    if (f) fclose(f);
    (void)cli_fail(
        "the temporary node has exited; check the memory, and the space in --spool-dir, $TMPDIR or "
        "/var/tmp (its last log line: %.*s)",
        (int)strcspn(line, "\n"), line);
    return false;
}

void scratch_node_stop(struct scratch_node *n)
{
    if (!n->pid) return;
    kill(n->pid, SIGKILL);
    while (waitpid(n->pid, NULL, 0) < 0 && errno == EINTR) continue;
    n->pid = 0;
}
