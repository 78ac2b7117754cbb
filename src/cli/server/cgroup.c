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
    uint64_t (*limit)(const char *directory); /* Reads one group's limit; UINT64_MAX for none. */
};

static FILE *open_in(const char *directory, const char *name)
{
    char path[PATH_MAX];
    int size = snprintf(path, sizeof path, "%s/%s", directory, name);
    return size < (int)sizeof path ? fopen(path, "re") : NULL;
}

/* Reads the first two numbers of a file. A number that is missing, "max" or -1 is UINT64_MAX. */
static uint64_t read_number(const char *directory, const char *name, uint64_t *second)
{
    unsigned long long numbers[2] = {UINT64_MAX, UINT64_MAX};
    FILE *f = open_in(directory, name);
    if (f && fscanf(f, "%llu %llu", &numbers[0], &numbers[1]) < 1) numbers[0] = UINT64_MAX;
    if (f) fclose(f);
    if (second) *second = numbers[1];
    return numbers[0];
}

static uint64_t memory_v2(const char *directory)
{
    uint64_t max = read_number(directory, "memory.max", NULL);
    uint64_t high = read_number(directory, "memory.high", NULL);
    return max < high ? max : high;
}

static uint64_t memory_v1(const char *directory)
{
    return read_number(directory, "memory.limit_in_bytes", NULL);
}

static uint64_t cpus_of(uint64_t quota_us, uint64_t period_us)
{
    bool limited = quota_us != UINT64_MAX && period_us && period_us != UINT64_MAX;
    return limited ? quota_us / period_us : UINT64_MAX;
}

static uint64_t cpu_v2(const char *directory)
{
    uint64_t period_us, quota_us = read_number(directory, "cpu.max", &period_us);
    return cpus_of(quota_us, period_us);
}

static uint64_t cpu_v1(const char *directory)
{
    return cpus_of(read_number(directory, "cpu.cfs_quota_us", NULL),
                   read_number(directory, "cpu.cfs_period_us", NULL));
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
 * mount point. */
static uint64_t limit_upward(const struct hierarchy *h, const char *mount_point, const char *below)
{
    char directory[2 * PATH_MAX];
    uint64_t least = UINT64_MAX;
    snprintf(directory, sizeof directory, "%s%s", mount_point, below);
    for (;;) {
        uint64_t limit = h->limit(directory);
        if (limit < least) least = limit;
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

static uint64_t least_limit(const char *proc, const struct hierarchy hierarchies[2])
{
    char group[PATH_MAX], line[LINE_BYTES_MAX];
    uint64_t least = UINT64_MAX;
    for (size_t i = 0; i < 2; i++) {
        FILE *f = find_group(proc, &hierarchies[i], group) ? open_in(proc, "mountinfo") : NULL;
        while (f && fgets(line, sizeof line, f)) {
            uint64_t limit = limit_of_mount(line, &hierarchies[i], group);
            if (limit < least) least = limit;
        }
        if (f) fclose(f);
    }
    return least;
}

uint64_t cgroup_memory_limit(const char *proc)
{
    return least_limit(
        proc, (struct hierarchy[]){{"cgroup2", "", memory_v2}, {"cgroup", "memory", memory_v1}});
}

uint64_t cgroup_cpu_limit(const char *proc)
{
    return least_limit(proc,
                       (struct hierarchy[]){{"cgroup2", "", cpu_v2}, {"cgroup", "cpu", cpu_v1}});
}
