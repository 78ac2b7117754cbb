/* An LD_PRELOAD library that lets a test shift one process's wall clock. The file named by
 * SYNOD_TEST_CLOCK holds one int64: nanoseconds to add to CLOCK_REALTIME. The file is
 * memory-mapped, so a change takes effect immediately. */
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timex.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *offset;
static int (*read_true_clock)(clockid_t, struct timespec *); /* much cheaper than a system call */

__attribute__((constructor)) static void clock_open(void)
{
    const char *path = getenv("SYNOD_TEST_CLOCK");
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *map = fd < 0 ? MAP_FAILED : mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, fd, 0);
    if (map == MAP_FAILED)
        abort(); /* a test that shifts the clock must not silently run on the real one */
    offset = map;
    close(fd);
    *(void **)&read_true_clock = dlsym(RTLD_NEXT, "clock_gettime");
}

static void add_ns(struct timespec *t, int64_t ns)
{
    ns += (int64_t)t->tv_sec * 1000000000 + t->tv_nsec;
    *t = (struct timespec){ns / 1000000000, ns % 1000000000};
}

static int clock_read(clockid_t id, struct timespec *t)
{
    int result = read_true_clock ? read_true_clock(id, t) : (int)syscall(SYS_clock_gettime, id, t);
    if (result != 0 || !offset || (id != CLOCK_REALTIME && id != CLOCK_REALTIME_COARSE))
        return result;
    add_ns(t, *offset);
    return 0;
}

int clock_gettime(clockid_t id, struct timespec *t)
{
    return clock_read(id, t);
}

/* The kernel compares deadlines with the true clock, so RocksDB's timers would spin on a clock that
 * is behind. A condition variable does not reveal its clock; it is the one nearer to `deadline`. */
int pthread_cond_timedwait(pthread_cond_t *restrict cond, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict deadline)
{
    struct timespec at = *deadline, wall, monotonic;
    if (clock_read(CLOCK_REALTIME, &wall) || clock_read(CLOCK_MONOTONIC, &monotonic)) abort();
    if (labs(at.tv_sec - monotonic.tv_sec) <= labs(at.tv_sec - wall.tv_sec))
        return pthread_cond_clockwait(cond, mutex, CLOCK_MONOTONIC, &at);
    add_ns(&at, offset ? -*offset : 0);
    return pthread_cond_clockwait(cond, mutex, CLOCK_REALTIME, &at);
}

int gettimeofday(struct timeval *restrict tv, void *restrict zone)
{
    struct timespec t;
    (void)zone;
    if (clock_read(CLOCK_REALTIME, &t) != 0) return -1;
    tv->tv_sec = t.tv_sec;
    tv->tv_usec = t.tv_nsec / 1000;
    return 0;
}

/* A shifted clock is one that no time service has synchronized. */
int adjtimex(struct timex *t)
{
    if (t->modes) abort();
    t->status = *offset ? STA_UNSYNC : 0;
    return *offset ? TIME_ERROR : TIME_OK;
}

time_t time(time_t *out)
{
    struct timespec t;
    if (clock_read(CLOCK_REALTIME, &t) != 0) return (time_t)-1;
    if (out) *out = t.tv_sec;
    return t.tv_sec;
}
