/* The parts of src/base that call the C library: assertions, memory allocation and tracing. */
#include "base/assert.h"
#include "base/assert_scope.h"
#include "base/mem.h"
#include "base/trace.h"

#include <execinfo.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

static _Thread_local struct trace *trace_current;

void trace_use(struct trace *t)
{
    trace_current = t;
}

void trace_line(const char *format, ...)
{
    struct trace *t = trace_current;
    if (!t) return;

    char *line = t->line[t->count++ % TRACE_LINES];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(line, TRACE_LINE_BYTES, format, args);
    va_end(args);
    if (t->sink) t->sink(t->sink_ctx, line);
}

static void trace_print(const struct trace *t)
{
    uint64_t first = t->count > TRACE_LINES ? t->count - TRACE_LINES : 0;
    for (uint64_t i = first; i < t->count; i++) fprintf(stderr, "  %s\n", t->line[i % TRACE_LINES]);
}

struct assert_scope {
    sigjmp_buf exit;
    struct assert_failure *failure;
};

_Thread_local struct assert_scope *assert_scope_current;

bool assert_try(void (*fn)(void *ctx), void *ctx, struct assert_failure *failure)
{
    struct assert_scope scope, *outer = assert_scope_current;
    scope.failure = failure;
    if (sigsetjmp(scope.exit, 0)) {
        assert_scope_current = outer;
        return false;
    }
    assert_scope_current = &scope;
    fn(ctx);
    assert_scope_current = outer;
    return true;
}

bool assert_try_callback(struct assert_scope *scope, void (*fn)(void *ctx), void *ctx)
{
    return assert_try(fn, ctx, scope->failure);
}

_Noreturn void assert_unwind(struct assert_scope *scope)
{
    siglongjmp(scope->exit, 1);
}

_Noreturn void assert_fail(const char *expression, const char *file, int line)
{
    struct assert_scope *scope = assert_suspend();
    if (scope) {
        *scope->failure = (struct assert_failure){expression, file, line};
        scope->failure->frame_count = backtrace(scope->failure->frames, ASSERT_FRAMES_MAX);
        assert_unwind(scope);
    }
    fprintf(stderr,
            "synod: assertion failed: %s at %s:%d (this is a bug in synod; please report it with "
            "these lines)\n",
            expression, file, line);
    if (trace_current) trace_print(trace_current);
    abort();
}

#define HUGE_PAGE                 ((uintptr_t)2 << 20)
#define HUGE_PAGE_ALLOC_BYTES_MIN (256u << 10)

/* Requests transparent huge pages for a large allocation, because the first page fault on a page
 * costs more than copying the page. The kernel may ignore the request. */
static void advise_huge_pages(const void *p, size_t size)
{
    uintptr_t lo = (uintptr_t)p & ~(HUGE_PAGE - 1),
              hi = ((uintptr_t)p + size + HUGE_PAGE - 1) & ~(HUGE_PAGE - 1);
    (void)madvise((void *)lo, hi - lo, MADV_HUGEPAGE);
}

static _Atomic uint64_t allocated_total;

uint64_t mem_allocated_total(void)
{
    return atomic_load_explicit(&allocated_total, memory_order_relaxed);
}

static void *mem_check(void *p, size_t size)
{
    if (size >= MEM_COUNTED_BYTES_MIN)
        atomic_fetch_add_explicit(&allocated_total, size, memory_order_relaxed);
    if (p && size >= HUGE_PAGE_ALLOC_BYTES_MIN) advise_huge_pages(p, size);
    if (p || size == 0) return p;
    fprintf(stderr,
            "synod: out of memory: cannot allocate %zu bytes; add memory to this machine or lower "
            "--memory\n",
            size);
    abort();
}

void *mem_alloc(size_t size)
{
    return mem_check(malloc(size), size);
}

void *mem_zalloc(size_t size)
{
    return mem_check(calloc(1, size), size);
}

void *mem_realloc(void *old, size_t size)
{
    /* jemalloc's malloc has a fast path, which realloc lacks. */
    return mem_check(old ? realloc(old, size) : malloc(size), size);
}

void *mem_dup(const void *data, size_t size)
{
    void *copy = mem_alloc(size ? size : 1);
    if (size) memcpy(copy, data, size);
    return copy;
}

char *mem_strdup(const char *text)
{
    return mem_dup(text, strlen(text) + 1);
}

void mem_free(void *p)
{
    if (p) free(p); /* jemalloc handles NULL on its slow path */
}
