#include "cli/server/command_line.h"
#include "base/array.h"
#include "base/bytes.h"
#include "base/mem.h"

#include <string.h>
#include <unistd.h>

/* Two copies of the arguments, with their secrets. `original` stays unchanged for a restart, while
 * the option parser reorders and edits `in_use`. Both last as long as the process. */
static char **original, **in_use;

/* Copies the pointers and their strings into one allocation, so that no string is leaked when the
 * caller overwrites its pointer. */
static char **copy_of(int argc, char **argv)
{
    size_t size = (size_t)(argc + 1) * sizeof *argv;
    for (int i = 0; i < argc; i++) size += strlen(argv[i]) + 1;
    char **copy = mem_zalloc(size), *next = (char *)(copy + argc + 1);
    for (int i = 0; i < argc; i++) next = stpcpy(copy[i] = next, argv[i]) + 1;
    return copy;
}

/* Some are directives of Redis, which the server accepts and ignores. */
static bool is_secret(struct bytes option)
{
    static const char *const names[] = {"--requirepass",       "--acl-users",
                                        "--masterauth",        "--primaryauth",
                                        "--tls-key-file-pass", "--tls-client-key-file-pass"};
    for (size_t i = 0; i < COUNT_OF(names); i++)
        if (bytes_equal_nocase(option, names[i])) return true;
    return false;
}

char **command_line_hide_secrets(int argc, char **argv)
{
    original = copy_of(argc, argv), in_use = copy_of(argc, argv);
    for (int i = 1; i < argc; i++) {
        size_t size = strcspn(argv[i], "=");
        if (!is_secret(bytes_of(argv[i], size))) continue;
        char *value = argv[i][size] ? argv[i] + size + 1 : argv[i + 1];
        if (value) memset(value, '*', strlen(value));
    }
    return in_use;
}

void command_line_execute_again(void)
{
    if (original) (void)execv("/proc/self/exe", original);
}
