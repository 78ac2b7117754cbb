/* The handler runs in a process whose heap may be damaged, so it does not allocate or use stdio
 * streams. dladdr and backtrace take a lock of the dynamic loader; SIGALRM ends the process if the
 * report hangs for that or any other reason. */
#include "base/crash.h"
#include "base/array.h"
#include "base/mem.h"

#include <dlfcn.h>
#include <execinfo.h>
#include <fcntl.h>
#include <link.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#define SIGNAL_STACK_BYTES (128u << 10)
#define REPORT_TIMEOUT_S   5

static const int fatal_signals[] = {SIGSEGV, SIGBUS, SIGILL, SIGFPE, SIGABRT, SIGTRAP, SIGSYS};

_Thread_local struct crash_note *crash_note_current;

/* ---- symbol lookup ---- */

/* `image` is the running program's own file, so its tables are trusted. */
static void symbol_find(const char *image, uintptr_t offset, char *name, size_t name_size)
{
    const ElfW(Ehdr) *header = (const void *)image;
    const ElfW(Shdr) *sections = (const void *)(image + header->e_shoff);
    for (const ElfW(Shdr) *table = sections; table < sections + header->e_shnum; table++) {
        if (table->sh_type != SHT_SYMTAB) continue;
        const ElfW(Sym) *symbols = (const void *)(image + table->sh_offset);
        const char *names = image + sections[table->sh_link].sh_offset;
        for (const ElfW(Sym) *s = symbols; s < symbols + table->sh_size / sizeof *s; s++)
            if (ELF64_ST_TYPE(s->st_info) == STT_FUNC && offset - s->st_value < s->st_size)
                (void)snprintf(name, name_size, "%s", names + s->st_name);
    }
}

/* Looks up a function in the executable's symbol table. dladdr cannot do this, because it finds
 * only exported functions and the program exports none. */
static void program_symbol(uintptr_t offset, char *name, size_t name_size)
{
    struct stat file;
    int fd = open("/proc/self/exe", O_RDONLY | O_CLOEXEC);
    if (fd < 0) return;
    size_t size = fstat(fd, &file) == 0 ? (size_t)file.st_size : 0;
    void *image = mmap(NULL, size, PROT_READ, MAP_PRIVATE, fd, 0);
    close(fd);
    if (image == MAP_FAILED) return;
    symbol_find(image, offset, name, name_size);
    (void)munmap(image, size);
}

void crash_describe_frame(const void *address, char out[CRASH_FRAME_TEXT_SIZE])
{
    const char *call = (const char *)address - 1; /* a return address points past its call */
    char name[100] = "?";
    struct link_map *object;
    Dl_info info, program;
    if (!dladdr1(call, &info, (void **)&object, RTLD_DL_LINKMAP)) {
        (void)snprintf(out, CRASH_FRAME_TEXT_SIZE, "? (%p)", address);
        return;
    }
    uintptr_t offset = (uintptr_t)call - object->l_addr;
    if (info.dli_sname)
        (void)snprintf(name, sizeof name, "%s", info.dli_sname);
    else if (dladdr((void *)getauxval(AT_ENTRY), &program) && program.dli_fbase == info.dli_fbase)
        program_symbol(offset, name, sizeof name);
    const char *slash = strrchr(info.dli_fname, '/');
    (void)snprintf(out, CRASH_FRAME_TEXT_SIZE, "%s (%.60s+0x%zx)", name,
                   slash ? slash + 1 : info.dli_fname, (size_t)offset);
}

/* ---- the report ---- */

__attribute__((format(printf, 1, 2))) static void report_line(const char *format, ...)
{
    char line[CRASH_FRAME_TEXT_SIZE + 100];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(line, sizeof line - 1, format, args);
    va_end(args);
    ssize_t written = write(STDERR_FILENO, line, strlen(strcat(line, "\n")));
    (void)written; /* there is no other place for the report */
}

/* Prints the innermost command first, then the script or EXEC that called it. */
static void report_commands(void)
{
    const char *last = NULL;
    for (const struct crash_note *note = crash_note_current; note; note = note->outer) {
        if (!note->command || note->command == last) continue;
        report_line("%s: %s%s%s", last ? "called from" : "command",
                    note->container ? note->container : "", note->container ? "|" : "",
                    note->command);
        last = note->command;
    }
    if (!last) report_line("command: none");
}

static void report(int number)
{
    void *frames[CRASH_FRAMES_MAX];
    char text[CRASH_FRAME_TEXT_SIZE];
    report_line("=== synod crash report: this is a bug; please report it with these lines ===");
    report_line("version: %s", SYNOD_VERSION);
    report_line("signal: SIG%s, in %s", sigabbrev_np(number),
                gettid() == getpid() ? "the event loop" : "a background thread");
    report_commands();
    for (int i = 0, count = backtrace(frames, CRASH_FRAMES_MAX); i < count; i++) {
        crash_describe_frame(frames[i], text);
        report_line("  #%d %s", i, text);
    }
    report_line("=== end of the crash report ===");
}

static void on_fatal_signal(int number)
{
    static atomic_flag reporting = ATOMIC_FLAG_INIT;
    /* The thread that crashed first ends the process, or its SIGALRM does. */
    if (atomic_flag_test_and_set(&reporting))
        for (;;) pause();
    alarm(REPORT_TIMEOUT_S);
    report(number);
    for (const struct crash_note *note = crash_note_current; note; note = note->outer)
        if (note->on_crash) note->on_crash(note->ctx);
    signal(number, SIG_DFL);
    raise(number); /* delivered on return, so a core dump shows the original frame */
}

/* ---- installation ---- */

void *crash_thread_begin(void)
{
    stack_t stack;
    if (sigaltstack(NULL, &stack) != 0 || !(stack.ss_flags & SS_DISABLE))
        return NULL; /* a sanitizer has installed its own */
    stack = (stack_t){.ss_sp = mem_alloc(SIGNAL_STACK_BYTES), .ss_size = SIGNAL_STACK_BYTES};
    (void)sigaltstack(&stack, NULL);
    return stack.ss_sp;
}

void crash_thread_end(void *stack)
{
    if (stack) (void)sigaltstack(&(stack_t){.ss_flags = SS_DISABLE}, NULL);
    mem_free(stack);
}

void crash_signals_remove(sigset_t *mask)
{
    for (size_t i = 0; i < COUNT_OF(fatal_signals); i++) sigdelset(mask, fatal_signals[i]);
}

void crash_install(void)
{
    /* With all signals except SIGALRM blocked, a fault in the handler ends the process at once. */
    struct sigaction action = {.sa_handler = on_fatal_signal, .sa_flags = SA_ONSTACK};
    void *frame;
    sigfillset(&action.sa_mask);
    sigdelset(&action.sa_mask, SIGALRM);
    (void)backtrace(&frame, 1); /* the first call loads a library, which allocates */
    (void)crash_thread_begin();
    for (size_t i = 0; i < COUNT_OF(fatal_signals); i++)
        (void)sigaction(fatal_signals[i], &action, NULL);
}
