/* Writes keys into a cluster, each from the commands that make it, thousands of keys at once
 * through connections to all nodes, some of which may die meanwhile.
 *
 * What is sent of a key at once is a *step*: one command, or a transaction. A key has one step
 * under way; the next follows the answer. A step whose answer was lost is sent again, elsewhere:
 * that is right because it adds to a set, a hash or a sorted set what is there already, or it has a
 * token (IDEMPOTENT). So a small key appears whole or not at all; a large one grows. */
#ifndef SYNOD_CLI_DUMP_IMPORTER_H
#define SYNOD_CLI_DUMP_IMPORTER_H

#include "cli/options.h"
#include "rdb/read.h"

#define IMPORTER_ADDRESSES_MAX 16

struct importer;

struct importer_counts {
    uint64_t written[RDB_KINDS];
    uint64_t left; /* keys that were there already */
    uint64_t
        refused;    /* keys of which a step got an error that will not pass: `error` has the last */
    uint64_t again; /* steps sent again */
    uint64_t bytes; /* of requests answered */
    char error[256];
};

/* Addresses are copied. replace: keys that exist already. */
struct importer *importer_new(const char (*address)[OPTION_ADDRESS_MAX], unsigned addresses,
                              bool replace);
void importer_free(struct importer *i);

/* Takes the next command, or a key's end (rdb/read.h). Its database is one that the nodes have. */
void importer_take(struct importer *i, const struct rdb_command *c);
/* It has enough: run it before it takes more. */
bool importer_is_full(const struct importer *i);
/* Nothing is under way. */
bool importer_is_idle(const struct importer *i);
/* Sends and receives for a moment; waits for `fd` too (-1: none). False: nobody has answered for a
 * minute. */
bool importer_run(struct importer *i, int fd);
const struct importer_counts *importer_counts(const struct importer *i);

#endif
