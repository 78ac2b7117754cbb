/* Assertions, enabled in every build.
 *
 * Use ASSERT only for conditions that a bug in synod could break. Bad input from a peer, a client
 * or a disk must produce a named error instead. Pure layers (code without I/O) may use ASSERT:
 * assert_fail is the only non-returning function that they may call. */
#ifndef SYNOD_BASE_ASSERT_H
#define SYNOD_BASE_ASSERT_H

/* Handles a failed assertion: prints the expression, its location and the thread's recent trace
 * events (base/trace.h), then aborts the process. In code that runs under assert_try
 * (base/assert_scope.h), returns to that call by longjmp instead. */
_Noreturn void assert_fail(const char *expression, const char *file, int line);

#define ASSERT(expression)                                                                         \
    (__builtin_expect(!(expression), 0) ? assert_fail(#expression, __FILE__, __LINE__) : (void)0)

#endif
