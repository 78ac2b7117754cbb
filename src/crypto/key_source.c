#include "crypto/key_source.h"

#include "base/assert.h"
#include "base/mem.h"
#include "base/input.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define TIMEOUT_MS      30000
#define CANCEL_CHECK_MS 50

#define FAIL(...) (snprintf(error, error_size, __VA_ARGS__), false)

static void system_fill(void *ctx, void *out, size_t size)
{
    (void)ctx;
    for (size_t at = 0; at < size;) {
        ssize_t got = getrandom((uint8_t *)out + at, size - at, 0);
        ASSERT(got > 0 || errno == EINTR);
        if (got > 0) at += (size_t)got;
    }
}

struct crypto_random crypto_system_random(void)
{
    return (struct crypto_random){system_fill, NULL};
}

static int64_t monotonic_ms(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

static bool is_set(const atomic_bool *flag)
{
    return flag && atomic_load(flag);
}

/* Reads until the end of the input. Returns 0 or a negative errno. */
static int read_all(int fd, int64_t deadline_ms, const atomic_bool *cancelled,
                    struct secret_text *text)
{
    while (text->size < sizeof text->data) {
        if (is_set(cancelled)) return -ECANCELED;
        if (monotonic_ms() >= deadline_ms) return -ETIMEDOUT;
        int ready = poll(&(struct pollfd){fd, POLLIN}, 1, CANCEL_CHECK_MS);
        if (!ready) continue;
        ssize_t got =
            ready < 0 ? -1 : read(fd, text->data + text->size, sizeof text->data - text->size);
        if (got == 0) return 0;
        if (got < 0 && errno != EINTR && errno != EAGAIN) return -errno;
        if (got > 0) text->size += (size_t)got;
    }
    return -EFBIG;
}

int secret_file_read(const char *path, struct secret_text *text, uint32_t *mode)
{
    struct stat st = {0};
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    int failed = fd < 0 || fstat(fd, &st) != 0 ? -errno : 0;
    if (!failed) failed = read_all(fd, monotonic_ms() + TIMEOUT_MS, NULL, text);
    if (!failed) failed = input_clean(text->data, &text->size);
    if (fd >= 0) close(fd);
    if (mode) *mode = st.st_mode;
    return failed;
}

/* The file's group may read it, because Kubernetes gives a mounted secret to the pod's group. */
static bool read_key_file(const char *path, struct secret_text *text, char *error,
                          size_t error_size)
{
    uint32_t mode;
    int failed = secret_file_read(path, text, &mode);
    if (failed)
        return FAIL("cannot read the encryption key file %s: %s; check --encryption-key-file", path,
                    input_error(failed));
    if (mode & (S_IWGRP | S_IROTH | S_IWOTH))
        return FAIL("other users can access the encryption key file %s (mode %04o); restrict it "
                    "with chmod o-rwx",
                    path, mode & 07777);
    return true;
}

/* Starts the command in its own process group, so that a timeout can end its children too. Returns
 * 0 or a negative errno. */
static int spawn_shell(const struct secret_command *command, int output, pid_t *pid)
{
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    sigset_t none, all;
    sigemptyset(&none);
    sigfillset(&all);
    posix_spawn_file_actions_init(&files);
    posix_spawn_file_actions_adddup2(&files, output, STDOUT_FILENO);
    posix_spawn_file_actions_addopen(&files, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
    if (command->discards_stderr)
        posix_spawn_file_actions_addopen(&files, STDERR_FILENO, "/dev/null", O_WRONLY, 0);
    posix_spawn_file_actions_addclosefrom_np(&files, STDERR_FILENO + 1);
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setsigmask(&attributes, &none);
    posix_spawnattr_setsigdefault(&attributes, &all);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGMASK |
                                              POSIX_SPAWN_SETSIGDEF);
    char *argv[] = {"sh", "-c", (char *)command->line, NULL};
    int failed = posix_spawn(pid, "/bin/sh", &files, &attributes, argv, environ);
    posix_spawnattr_destroy(&attributes);
    posix_spawn_file_actions_destroy(&files);
    return -failed;
}

/* Waits for the process to exit, and kills it at the deadline. Returns 0 or a negative errno. */
static int reap(pid_t pid, int64_t deadline_ms, const atomic_bool *cancelled, int *status)
{
    do {
        pid_t ended = waitpid(pid, status, WNOHANG);
        if (ended) return ended < 0 ? -errno : 0;
        (void)poll(NULL, 0, 2);
    } while (monotonic_ms() < deadline_ms && !is_set(cancelled));
    kill(-pid, SIGKILL);
    while (waitpid(pid, status, 0) < 0 && errno == EINTR) continue;
    return -ETIMEDOUT;
}

bool secret_command_run(const struct secret_command *c, struct secret_text *text, char *error,
                        size_t error_size)
{
    int64_t deadline_ms = monotonic_ms() + c->timeout_ms;
    int ends[2], status = 0;
    pid_t pid;
    if (pipe2(ends, O_CLOEXEC) != 0)
        return FAIL("cannot run %s: %s; check the open-file limit", c->name, strerror(errno));
    int failed = spawn_shell(c, ends[1], &pid);
    close(ends[1]);
    if (!failed) {
        failed = read_all(ends[0], deadline_ms, c->cancelled, text);
        if (failed) kill(-pid, SIGKILL); /* the shell may have exited and left children */
        int not_reaped = reap(pid, deadline_ms, c->cancelled, &status);
        if (!failed) failed = not_reaped;
    }
    close(ends[0]);
    if (failed)
        return FAIL("%s failed: %s; it must print the keys and exit within %u s", c->name,
                    failed == -EFBIG ? "its output exceeds 64 KiB" : strerror(-failed),
                    c->timeout_ms / 1000);
    if (status)
        return FAIL("%s %s %d; run it by hand to find the cause", c->name,
                    WIFEXITED(status) ? "exited with status" : "was killed by signal",
                    WIFEXITED(status) ? WEXITSTATUS(status) : WTERMSIG(status));
    return !input_clean(text->data, &text->size) ||
           FAIL("%s printed UTF-16 or binary data; make it print UTF-8", c->name);
}

/* Both calls are needed. The kernel ignores the limit if core_pattern names a program, and resets
 * the flag in a child that executes another program. */
void key_source_forbid_core_dumps(void)
{
    (void)setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
    (void)prctl(PR_SET_DUMPABLE, 0, 0, 0, 0);
}

bool key_source_load(const struct key_source *source, struct master_keys **out, char *error,
                     size_t error_size)
{
    char why[160];
    *out = NULL;
    if (source->file && source->command)
        return FAIL("--encryption-key-file and --encryption-key-command exclude each other; pass "
                    "only one");
    if (!source->file && !source->command) return true;
    if (!source->allows_core_dumps) key_source_forbid_core_dumps();
    struct secret_command command = {"--encryption-key-command", source->command, TIMEOUT_MS};
    struct secret_text *text = mem_zalloc(sizeof *text);
    bool good = source->file ? read_key_file(source->file, text, error, error_size)
                             : secret_command_run(&command, text, error, error_size);
    if (good)
        *out = master_keys_parse(bytes_of(text->data, text->size), crypto_system_random(), why,
                                 sizeof why);
    if (good && !*out)
        good = FAIL("cannot use the encryption keys from %s: %s",
                    source->file ? source->file : "--encryption-key-command", why);
    crypto_erase(text, sizeof *text);
    mem_free(text);
    return good;
}
