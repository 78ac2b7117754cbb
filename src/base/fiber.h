/* A fiber runs a function on a stack of its own, so that the function can stop in the middle and
 * continue later. Control passes only at fiber_resume and fiber_suspend, on one thread, so a
 * program that uses fibers stays deterministic.
 *
 * Each fiber has its own assertion scope (base/assert_scope.h) and crash notes (base/crash.h). A
 * stack overflow hits a guard region and produces a crash report.
 *
 * Threading: a fiber belongs to the thread that created it. */
#ifndef SYNOD_BASE_FIBER_H
#define SYNOD_BASE_FIBER_H

#include <stdbool.h>

/* As large as the usual stack of a main thread. Only the pages that are used take memory. */
#define FIBER_STACK_BYTES (8u << 20)

struct fiber;

/* Returns an idle fiber, or NULL if the kernel cannot map its stack. */
struct fiber *fiber_new(void);
/* The fiber must be idle: a suspended function would leak everything that it owns. */
void fiber_free(struct fiber *f);
/* Makes the next fiber_resume of an idle fiber call fn(ctx). */
void fiber_start(struct fiber *f, void (*fn)(void *ctx), void *ctx);
/* Runs the fiber until its function suspends or returns. Returns true if the function has returned;
 * the fiber is then idle and can be started again. */
bool fiber_resume(struct fiber *f);
/* Called by the fiber's function. Returns at the next fiber_resume. */
void fiber_suspend(struct fiber *f);

#endif
