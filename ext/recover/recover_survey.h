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
    struct probes *probes;
    bool skips_unreadable_lanes;
};

/* Locks and reads a host's data directory with its lanes. `host` is the one that has locked the
 * directory already, or NULL. A directory that was never a member adds nothing. */
int recover_survey_add(struct recover_survey *s, const char *dir, struct host *host);
void recover_survey_deinit(struct recover_survey *s);

/* Fails if a directory from recover_survey_add without a `host` is damaged although there are other
 * survivors, because it may be a copy that was interrupted. */
int recover_survey_check_copies(const struct recover_survey *s);

/* Fails if a survivor lacks its records, and so suits only a salvage. */
int recover_survey_check_records(const struct recover_survey *s);
/* Returns true if the map proves that the only survivor was the cluster's only node. */
bool recover_survey_is_alone(const struct recover_survey *s);

/* Probes the peer addresses of the members and the seeds. Fails if a new cluster runs at one. */
int recover_survey_probe(struct recover_survey *s);
/* The next two functions use the answers. This one tells whether every group has a majority. */
enum recover_majority : uint8_t { MAJORITY_LOST, MAJORITY_WITH_RUNNING_NODES, MAJORITY_ON_DISKS };
enum recover_majority recover_survey_majority(const struct recover_survey *s);
/* Fails if a member of the cluster still runs. */
int recover_survey_check_stopped(const struct recover_survey *s);
/* Prints the survivors with their damage, and the nodes that are taken for lost. */
void recover_survey_print(const struct recover_survey *s);

/* Creates the storage engine of a recovery in `dir`. */
struct engine *recover_open_engine(const char *dir, struct keyring *keyring, char *error,
                                   size_t error_size);

#endif
