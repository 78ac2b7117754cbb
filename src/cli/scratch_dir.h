/* A private temporary directory that is deleted when the process ends, even by SIGKILL. A child
 * process waits for that and deletes the directory. */
#ifndef SYNOD_CLI_SCRATCH_DIR_H
#define SYNOD_CLI_SCRATCH_DIR_H

#include <stdbool.h>

struct scratch_dir {
    char path[4000];
    int pid, fd; /* The child, and the pipe whose end it waits for. */
};

/* Creates the directory in $TMPDIR or /var/tmp. Returns false after printing an error. */
bool scratch_dir_create(struct scratch_dir *d);
/* Deletes the directory and its contents. */
void scratch_dir_remove(struct scratch_dir *d);

#endif
