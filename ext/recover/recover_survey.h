/* What is left of a cluster, as `synod recover` finds it: the data directories of stopped nodes,
 * their newest cluster map, and the nodes that still run. The functions block. Those that return
 * int return an exit status, after printing any error. */
#ifndef SYNOD_EXT_RECOVER_RECOVER_SURVEY_H
#define SYNOD_EXT_RECOVER_RECOVER_SURVEY_H

#include "ext/recover/survivor.h"
#include "cli/server/config.h"

/* Set `options`, and zero the rest. */
struct recover_survey {
    const struct server_options *options;
    struct survivor **survivors; /* one for each lane that has been a member */
    size_t count, capacity;
    uint64_t cluster; /* 0 without survivors */
    struct buf map;   /* as from map_file_read; empty if no survivor has a map */
    struct ring_settings settings;
};

/* Locks and reads a host's data directory with its lanes. `host` is the one that has locked the
 * directory already, or NULL. A directory that was never a member adds nothing. */
int recover_survey_add(struct recover_survey *s, const char *dir, struct host *host);
void recover_survey_deinit(struct recover_survey *s);

/* Fails if a member of the cluster still answers at its peer address. Unless `accepts_majority` is
 * set, also fails if the intact survivors could continue without a recovery. */
int recover_survey_check(const struct recover_survey *s, bool accepts_majority);
/* Prints the survivors with their damage, and the nodes that are taken for lost. */
void recover_survey_print(const struct recover_survey *s);

/* Creates the storage engine of a recovery in `dir`. */
struct engine *recover_open_engine(const char *dir, struct keyring *keyring, char *error,
                                   size_t error_size);

#endif
