/* Confines the calling process with resource limits and a seccomp filter. Afterwards the process
 * can only compute, and read and write the descriptors that it already has. Any attempt to open a
 * file or socket, or to start a process, kills it with SIGSYS. The confinement applies to the whole
 * process and cannot be undone. */
#ifndef SYNOD_WORKER_WORKER_SANDBOX_H
#define SYNOD_WORKER_WORKER_SANDBOX_H

#include <stdbool.h>
#include <stdint.h>

struct worker_limits {
    uint64_t memory; /* Bytes of address space allowed in addition to the current mappings. */
    /* CPU time limit, rounded up to whole seconds. Exceeding it raises SIGXCPU. */
    uint64_t cpu_ms;
    uint64_t file; /* Maximum size of any file that the process writes, in bytes. */
};

/* Applies the limits and installs the seccomp filter. On failure, returns false, sets errno, and
 * points `*step` at the name of the step that failed. */
bool worker_sandbox(const struct worker_limits *limits, const char **step);

#endif
