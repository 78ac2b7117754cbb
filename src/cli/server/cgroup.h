/* The memory and CPU limits that Linux control groups set for this process (cgroups(7)). */
#ifndef SYNOD_CLI_SERVER_CGROUP_H
#define SYNOD_CLI_SERVER_CGROUP_H

#include <stdint.h>

/* Returns the smallest memory limit, in bytes, of the process's control group and of its visible
 * ancestors: memory.max and memory.high in cgroup version 2, memory.limit_in_bytes in version 1.
 * Returns UINT64_MAX if no limit can be read. `proc` is "/proc/self", or in a test another
 * directory with the files `cgroup` and `mountinfo`. Blocks on file I/O. */
uint64_t cgroup_memory_limit(const char *proc);
/* Like cgroup_memory_limit, for the CPU quota in whole CPUs, rounded down: cpu.max in version 2,
 * cpu.cfs_quota_us and cpu.cfs_period_us in version 1. */
uint64_t cgroup_cpu_limit(const char *proc);

#endif
