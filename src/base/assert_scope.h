/* Scopes in which a failed ASSERT returns to the caller instead of ending the process.
 *
 * A scope is only for code whose whole state its caller can discard (redis/command/contain.h). The
 * failure unwinds by longjmp, so memory that the abandoned functions owned is leaked. Calls from a
 * scope into code with lasting state must be enclosed in assert_suspend and assert_resume, which
 * keeps assertions there fatal.
 *
 * Threading: a scope belongs to the thread that entered it. */
#ifndef SYNOD_BASE_ASSERT_SCOPE_H
#define SYNOD_BASE_ASSERT_SCOPE_H

#include <stdbool.h>
#include <stddef.h>

#define ASSERT_FRAMES_MAX 24

struct assert_failure {
    const char *expression, *file; /* static strings */
    int line, frame_count;
    void *frames[ASSERT_FRAMES_MAX]; /* return addresses from backtrace(3) */
};

struct assert_scope;
/* The calling thread's innermost assertion scope (a region that catches failed assertions, like a
 * try block), or NULL if a failed assertion is fatal. */
extern _Thread_local struct assert_scope *assert_scope_current;

/* Calls fn(ctx) and catches any failed assertion in it, like a try block. Returns false, with
 * *failure filled, if an assertion failed. */
bool assert_try(void (*fn)(void *ctx), void *ctx, struct assert_failure *failure);

/* Temporarily stops catching failed assertions, so that they are fatal again. Returns the scope
 * (try block) that was catching them, or NULL if there was none; pass the result to
 * assert_resume. */
static inline struct assert_scope *assert_suspend(void)
{
    struct assert_scope *scope = assert_scope_current;
    assert_scope_current = NULL;
    return scope;
}

static inline void assert_resume(struct assert_scope *scope)
{
    assert_scope_current = scope;
}

/* Runs a callback with failed assertions caught again, from code in which assert_suspend has made
 * them fatal. If an assertion fails in the callback, returns false, so that the functions in
 * between can return normally. The caller must then pass the failure on with assert_unwind. */
bool assert_try_callback(struct assert_scope *scope, void (*fn)(void *ctx), void *ctx);
/* Passes a caught assertion failure on, like a rethrow: jumps back to the assert_try call that
 * created `scope`, which then returns false. */
_Noreturn void assert_unwind(struct assert_scope *scope);

#endif
