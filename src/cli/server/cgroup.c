#include "cli/server/cgroup.h"

#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define LINE_BYTES_MAX (2 * PATH_MAX + 1024)

struct hierarchy {
    const char *filesystem; /* The filesystem type in mountinfo. */
    const char *controller; /* The name in /proc/self/cgroup; empty in version 2. */
    const char *files[3];   /* The files that hold a limit; ends with NULL. */
};

static const struct hierarchy hierarchies[] = {{"cgroup2", "", {"memory.max", "memory.high"}},
                                               {"cgroup", "memory", {"memory.limit_in_bytes"}}};

static FILE *open_in(const char *directory, const char *name)
{
    char path[PATH_MAX];
    int size = snprintf(path, sizeof path, "%s/%s", directory, name);
    return size < (int)sizeof path ? fopen(path, "re") : NULL;
}

/* Returns true if the comma-separated list contains the word. Modifies the list. */
static bool list_has(char *list, const char *word)
{
    for (const char *item; (item = strsep(&list, ","));)
        if (strcmp(item, word) == 0) return true;
    return false;
}

/* Finds the process's group in lines of the form "4:cpu,memory:/path". */
static bool find_group(const char *proc, const struct hierarchy *h, char group[PATH_MAX])
{
    char line[LINE_BYTES_MAX];
    bool found = false;
    FILE *f = open_in(proc, "cgroup");
    while (f && !found && fgets(line, sizeof line, f)) {
        char *rest = line;
        (void)strsep(&rest, ":");
        char *controllers = strsep(&rest, ":");
        found = rest && list_has(controllers, h->controller);
        if (found) snprintf(group, PATH_MAX, "%.*s", (int)strcspn(rest, "\n"), rest);
    }
    if (f) fclose(f);
    return found;
}

/* Decodes a path of mountinfo in place; a space or a backslash is written there as \ooo. */
static char *unescape(char *path)
{
    char *to = path;
    for (const char *at = path; *at; to++) {
        bool octal = *at == '\\' && strspn(at + 1, "01234567") >= 3;
        *to = (char)(octal ? (at[1] - '0') << 6 | (at[2] - '0') << 3 | (at[3] - '0') : *at);
        at += octal ? 4 : 1;
    }
    *to = 0;
    return path;
}

/* Returns the smallest limit in the directory mount_point + below and in its parents up to the
 * mount point. The word "max" in a file means no limit. */
static uint64_t limit_upward(const struct hierarchy *h, const char *mount_point, const char *below)
{
    char directory[2 * PATH_MAX];
    uint64_t least = UINT64_MAX;
    snprintf(directory, sizeof directory, "%s%s", mount_point, below);
    for (;;) {
        for (const char *const *name = h->files; *name; name++) {
            unsigned long long limit;
            FILE *f = open_in(directory, *name);
            if (f && fscanf(f, "%llu", &limit) == 1 && limit < least) least = limit;
            if (f) fclose(f);
        }
        char *slash = strrchr(directory, '/');
        if (!slash || (size_t)(slash - directory) < strlen(mount_point)) return least;
        *slash = 0;
    }
}

/* Returns the limit that one line of mountinfo leads to: "id parent device ROOT MOUNT-POINT ... -
 * TYPE source OPTIONS". A container may see only the part of the hierarchy below ROOT. */
static uint64_t limit_of_mount(char *line, const struct hierarchy *h, const char *group)
{
    char *tail = strstr(line, " - "), *head[5], *kind[3];
    if (!tail) return UINT64_MAX;
    *tail = 0;
    tail += strlen(" - ");
    for (int i = 0; i < 5; i++) head[i] = strsep(&line, " ");
    for (int i = 0; i < 3; i++) kind[i] = strsep(&tail, " \n");
    if (!head[4] || !kind[2] || strcmp(kind[0], h->filesystem) != 0) return UINT64_MAX;
    if (*h->controller && !list_has(kind[2], h->controller)) return UINT64_MAX;
    const char *root = unescape(head[3]);
    size_t size = strcmp(root, "/") == 0 ? 0 : strlen(root);
    if (strncmp(group, root, size) != 0 || (group[size] && group[size] != '/')) return UINT64_MAX;
    return limit_upward(h, unescape(head[4]), group + size);
}

uint64_t cgroup_memory_limit(const char *proc)
{
    char group[PATH_MAX], line[LINE_BYTES_MAX];
    uint64_t least = UINT64_MAX;
    for (size_t i = 0; i < sizeof hierarchies / sizeof *hierarchies; i++) {
        FILE *f = find_group(proc, &hierarchies[i], group) ? open_in(proc, "mountinfo") : NULL;
        while (f && fgets(line, sizeof line, f)) {
            uint64_t limit = limit_of_mount(line, &hierarchies[i], group);
            if (limit < least) least = limit;
        }
        if (f) fclose(f);
    }
    return least;
}
