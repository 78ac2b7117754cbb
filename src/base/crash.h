/* Crash reports. A fatal signal, including the abort after a failed assertion and a stack overflow,
 * writes the version, the running command and a backtrace to standard error. The process then dies
 * of that signal, so core dumps and exit statuses are unchanged.
 *
 * A report contains names of commands and functions, and never keys, values or other arguments.
 *
 * Threading: the handlers are process-wide; notes and signal stacks belong to their thread. */
#ifndef SYNOD_BASE_CRASH_H
#define SYNOD_BASE_CRASH_H

#include <signal.h>
#include <stddef.h>

/* Installs the fatal-signal handlers and calls crash_thread_begin. Call it once, before other
 * threads start. */
void crash_install(void);
/* Gives the calling thread a separate stack for the fatal-signal handler, so that a stack overflow
 * still produces a crash report. Pass the result to crash_thread_end before the thread exits. */
void *crash_thread_begin(void);
void crash_thread_end(void *stack);
/* Removes the fatal signals from a set of signals to block, because the kernel kills the process
 * without running the handler if a fault signal is blocked. */
void crash_signals_remove(sigset_t *mask);

/* Records which Redis command a thread is running, for the crash report. These records live on the
 * stack and may nest. */
struct crash_note {
    /* The name of the running command and, for a subcommand, of its parent (such as CONFIG for
     * CONFIG GET). Both are static strings and may be NULL. */
    const char *command, *container;
    /* Optional callback that the signal handler calls after writing the crash report, if this
     * thread crashes. */
    void (*on_crash)(void *ctx);
    void *ctx;
    struct crash_note *outer;
};

extern _Thread_local struct crash_note *crash_note_current;

static inline void crash_note_push(struct crash_note *note)
{
    note->outer = crash_note_current;
    crash_note_current = note;
}

static inline void crash_note_pop(const struct crash_note *note)
{
    crash_note_current = note->outer;
}

#define CRASH_FRAMES_MAX      48
#define CRASH_FRAME_TEXT_SIZE 200

/* Describes an address from backtrace(3) as "function (file+0xoffset)". The offset suits addr2line.
 * The function is "?" if the file has no symbol for it. Does not allocate. */
void crash_describe_frame(const void *address, char out[CRASH_FRAME_TEXT_SIZE]);

#endif
