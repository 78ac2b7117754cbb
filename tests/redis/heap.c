#include "redis/heap.h"

#include <malloc.h>
#include <stdint.h>

void *__real_mem_alloc(size_t size), *__wrap_mem_alloc(size_t size);
void *__real_mem_zalloc(size_t size), *__wrap_mem_zalloc(size_t size);
void *__real_mem_realloc(void *old, size_t size), *__wrap_mem_realloc(void *old, size_t size);
void *__real_mem_dup(const void *data, size_t size), *__wrap_mem_dup(const void *data, size_t size);
void __real_mem_free(void *p), __wrap_mem_free(void *p);

static int64_t live, peak; /* In bytes, relative to the last heap_mark. */

void heap_mark(void)
{
    live = peak = 0;
}

size_t heap_peak(void)
{
    return (size_t)peak;
}

static void *counted(void *p)
{
    live += (int64_t)malloc_usable_size(p);
    if (live > peak) peak = live;
    return p;
}

void *__wrap_mem_alloc(size_t size)
{
    return counted(__real_mem_alloc(size));
}

void *__wrap_mem_zalloc(size_t size)
{
    return counted(__real_mem_zalloc(size));
}

void *__wrap_mem_realloc(void *old, size_t size)
{
    live -= (int64_t)malloc_usable_size(old);
    return counted(__real_mem_realloc(old, size));
}

void *__wrap_mem_dup(const void *data, size_t size)
{
    return counted(__real_mem_dup(data, size));
}

void __wrap_mem_free(void *p)
{
    live -= (int64_t)malloc_usable_size(p);
    __real_mem_free(p);
}
