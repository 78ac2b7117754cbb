#include "base/fiber.h"
#include "base/assert.h"
#include "base/assert_scope.h"
#include "base/crash.h"
#include "base/mem.h"

#include <stdint.h>
#include <sys/mman.h>
#include <ucontext.h>

#ifndef __has_feature
#define __has_feature(name) 0
#endif
#if defined(__SANITIZE_ADDRESS__) || __has_feature(address_sanitizer)
#define WITH_ASAN
#include <sanitizer/asan_interface.h>
#endif
#if defined(__SANITIZE_THREAD__) || __has_feature(thread_sanitizer)
#define WITH_TSAN
#include <sanitizer/tsan_interface.h>
#endif

#define GUARD_BYTES (256u << 10) /* larger than any stack frame */

/* One side of a switch: the fiber, or the code that resumes it. */
struct context {
    ucontext_t registers;
    const void *stack; /* the lowest address, for AddressSanitizer */
    size_t stack_bytes;
    void *tsan;
};

struct fiber {
    struct context own, caller;
    uint8_t *mapping;      /* the guard region, then the stack */
    void (*fn)(void *ctx); /* NULL while the fiber is idle */
    void *ctx;
};

#ifdef WITH_ASAN
/* AddressSanitizer replaces swapcontext with a version that prints a warning and forgets the state
 * of the stack, so this build uses the two halves of that function. */
static void jump(struct context *from, struct context *to)
{
    volatile bool returned = false;
    void *fake_stack = NULL;
    __sanitizer_start_switch_fiber(&fake_stack, to->stack, to->stack_bytes);
    (void)getcontext(&from->registers);
    if (!returned) {
        returned = true;
        (void)setcontext(&to->registers);
    }
    __sanitizer_finish_switch_fiber(fake_stack, &to->stack, &to->stack_bytes);
}
#else
static void jump(struct context *from, struct context *to)
{
#ifdef WITH_TSAN
    from->tsan = __tsan_get_current_fiber();
    __tsan_switch_to_fiber(to->tsan, 0);
#endif
    (void)swapcontext(&from->registers, &to->registers);
}
#endif

/* The assertion scope and the crash notes point into the stack that is being left. */
static void switch_to(struct context *from, struct context *to)
{
    struct assert_scope *scope = assert_suspend();
    struct crash_note *notes = crash_note_current;
    crash_note_current = NULL;
    jump(from, to);
    crash_note_current = notes;
    assert_resume(scope);
}

/* Never returns, so that the fiber can be reused. makecontext passes only arguments of type int. */
static void fiber_main(unsigned high, unsigned low)
{
    struct fiber *f = (struct fiber *)(uintptr_t)((uint64_t)high << 32 | low);
#ifdef WITH_ASAN
    __sanitizer_finish_switch_fiber(NULL, &f->caller.stack, &f->caller.stack_bytes);
#endif
    for (;;) {
        f->fn(f->ctx);
        f->fn = NULL;
        fiber_suspend(f);
    }
}

static void context_init(struct fiber *f)
{
    ucontext_t *registers = &f->own.registers;
    (void)getcontext(registers);
    f->own.stack = registers->uc_stack.ss_sp = f->mapping + GUARD_BYTES;
    f->own.stack_bytes = registers->uc_stack.ss_size = FIBER_STACK_BYTES;
    makecontext(registers, (void (*)(void))fiber_main, 2, (unsigned)((uint64_t)(uintptr_t)f >> 32),
                (unsigned)(uintptr_t)f);
#ifdef WITH_TSAN
    f->own.tsan = __tsan_create_fiber(0);
#endif
}

struct fiber *fiber_new(void)
{
    uint8_t *mapping = mmap(NULL, GUARD_BYTES + FIBER_STACK_BYTES, PROT_NONE,
                            MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_STACK, -1, 0);
    if (mapping == MAP_FAILED) return NULL;
    if (mprotect(mapping + GUARD_BYTES, FIBER_STACK_BYTES, PROT_READ | PROT_WRITE)) {
        (void)munmap(mapping, GUARD_BYTES + FIBER_STACK_BYTES);
        return NULL;
    }
    /* A huge page would make every fiber use 2 MiB. */
    (void)madvise(mapping + GUARD_BYTES, FIBER_STACK_BYTES, MADV_NOHUGEPAGE);
    struct fiber *f = mem_zalloc(sizeof *f);
    f->mapping = mapping;
    context_init(f);
    return f;
}

void fiber_free(struct fiber *f)
{
    ASSERT(!f->fn);
#ifdef WITH_ASAN /* the frames of fiber_main have left marks that a later mapping would inherit */
    __asan_unpoison_memory_region(f->own.stack, f->own.stack_bytes);
#endif
#ifdef WITH_TSAN
    __tsan_destroy_fiber(f->own.tsan);
#endif
    (void)munmap(f->mapping, GUARD_BYTES + FIBER_STACK_BYTES);
    mem_free(f);
}

void fiber_start(struct fiber *f, void (*fn)(void *ctx), void *ctx)
{
    ASSERT(!f->fn);
    f->fn = fn;
    f->ctx = ctx;
}

bool fiber_resume(struct fiber *f)
{
    ASSERT(f->fn);
    switch_to(&f->caller, &f->own);
    return !f->fn;
}

void fiber_suspend(struct fiber *f)
{
    switch_to(&f->own, &f->caller);
}
