/* Emulates a slow disk for bench/scale, through LD_PRELOAD. While the file that SLOW_FLAG names
 * exists, each read of a block takes 50 ms. That is long enough to count the reads that a request
 * waits for, even on a busy machine. */
#include <dlfcn.h>
#include <stdlib.h>
#include <unistd.h>

enum { DELAY_US = 50000, BLOCK_BYTES_MAX = 65536 };

static ssize_t (*real_pread)(int, void *, size_t, off64_t);
static const char *flag;

__attribute__((constructor)) static void initialize(void)
{
    real_pread = (ssize_t(*)(int, void *, size_t, off64_t))dlsym(RTLD_NEXT, "pread64");
    flag = getenv("SLOW_FLAG");
}

ssize_t pread64(int fd, void *data, size_t size, off64_t offset)
{
    if (real_pread == NULL) initialize();
    if (flag != NULL && offset > 0 && size <= BLOCK_BYTES_MAX && access(flag, F_OK) == 0)
        usleep(DELAY_US);
    return real_pread(fd, data, size, offset);
}

ssize_t pread(int fd, void *data, size_t size, off_t offset)
{
    return pread64(fd, data, size, offset);
}
