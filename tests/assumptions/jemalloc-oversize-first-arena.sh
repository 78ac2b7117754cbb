#!/bin/sh
# jemalloc 5.3.0: the option oversize_threshold:0, which turns the special treatment of allocations from 8 MiB on off, does not reach arena 0, the main
# thread's. opt.oversize_threshold says 0 and other threads' arenas obey, but arena 0 keeps 8 MiB: memory that is freed there in runs of that size still goes back
# to the kernel at once, and is faulted in again page by page. Writing arena.0.oversize_threshold by mallctl does what the option should.
#
# Output seen on 2026-12-25 (page faults of ten rounds of allocate, fill, free, in units of one round):
#   option 0, arena 0 has 8388608
#   main thread 10, another thread 1, main thread after mallctl 1
#
# Needs Debian 12's package archive and a C compiler; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
unpack libjemalloc2=5.3.0-1 libjemalloc-dev=5.3.0-1
lib=$(dirname "$(find "$here/root" -name libjemalloc.so.2)")

cat >main.c <<'END'
#include <jemalloc/jemalloc.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <unistd.h>

static void *rounds(void *faults)
{
    struct rusage before, after;
    long size = 9 << 20;
    getrusage(RUSAGE_SELF, &before);
    for (int i = 0; i < 10; i++) free(memset(malloc(size), 1, size));
    getrusage(RUSAGE_SELF, &after);
    *(long *)faults = ((after.ru_minflt - before.ru_minflt) * getpagesize() + size / 2) / size;
    return NULL;
}

int main(void)
{
    size_t option, first, never = -1, size = sizeof option;
    long faults[3];
    pthread_t other;
    prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0);
    mallctl("opt.oversize_threshold", &option, &size, NULL, 0);
    mallctl("arena.0.oversize_threshold", &first, &size, NULL, 0);
    rounds(&faults[0]);
    pthread_create(&other, NULL, rounds, &faults[1]);
    pthread_join(other, NULL);
    mallctl("arena.0.oversize_threshold", NULL, NULL, &never, size);
    rounds(&faults[2]);
    printf("option %zu, arena 0 has %zu\n", option, first);
    printf("main thread %ld, another thread %ld, main thread after mallctl %ld\n", faults[0], faults[1], faults[2]);
}
END
cc -O0 -fno-builtin -Iroot/usr/include main.c -L"$lib" -Wl,-rpath,"$lib" -ljemalloc -pthread
MALLOC_CONF=oversize_threshold:0,narenas:4 ./a.out | tee said
grep -qx 'option 0, arena 0 has 8388608' said
grep -qx 'main thread 10, another thread 1, main thread after mallctl 1' said
