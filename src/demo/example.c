/* Locates the examples and the server program. */
#include "demo/example.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

static bool is_readable(const char *directory, const char *name, char path[EXAMPLE_PATH_MAX])
{
    int size = snprintf(path, EXAMPLE_PATH_MAX, "%s/%s", directory, name);
    return size > 0 && size < EXAMPLE_PATH_MAX && access(path, R_OK) == 0;
}

bool path_beside_program(const char *name, char path[EXAMPLE_PATH_MAX])
{
    char directory[PATH_MAX + 1];
    ssize_t size = readlink("/proc/self/exe", directory, PATH_MAX);
    if (size <= 0) return false;
    directory[size] = 0;
    char *slash = strrchr(directory, '/');
    if (!slash) return false;
    *slash = 0;
    return is_readable(directory, name, path);
}

bool example_find(const char *name, char path[EXAMPLE_PATH_MAX])
{
    char directory[EXAMPLE_PATH_MAX];
    if (is_readable("examples", name, path)) return true;
    return path_beside_program("../examples", directory) && is_readable(directory, name, path);
}
