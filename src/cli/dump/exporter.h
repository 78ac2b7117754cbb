/* Reads a snapshot by its splits, several at once, each from a node that has it, into a dump. A
 * node that dies costs the answer that was on its way: the same is asked of the next one. What is
 * too large for an answer comes in parts; meanwhile nobody else writes to the file. */
#ifndef SYNOD_CLI_DUMP_EXPORTER_H
#define SYNOD_CLI_DUMP_EXPORTER_H

#include "cli/client.h"
#include "cli/dump/dump_file.h"
#include "cli/options.h"

#define EXPORTER_READERS 6
#define EXPORTER_HOLDERS 8

struct export_split {
    char range[16];
    char address[EXPORTER_HOLDERS][OPTION_ADDRESS_MAX]; /* who has it */
    unsigned addresses;
};

struct export_reader {
    struct export_split *split; /* NULL: nothing to do */
    struct client *client;
    unsigned holder;  /* of split->address */
    uint64_t dbs;     /* a bit for each that is left to read, the lowest first; 0: not known yet */
    uint8_t selected; /* by the connection */
    char cursor[24];
    struct buf large; /* blob and LEB128: key, when it expires plus one; of what comes in parts */
    int64_t from;     /* of the first of these */
    bool asked;
    uint64_t asked_ms, connect_at_ms;
};

struct exporter {
    struct dump_file file;
    char snapshot[17];
    struct export_split *split;
    size_t splits, next, done;
    struct export_reader reader[EXPORTER_READERS];
    struct export_reader *pen; /* who is in the midst of a value */
    uint64_t progress_ms;
    char error[256]; /* the last one, which another node made good */
};

/* Takes what SNAPSHOT SPLITS answered. False: it is not that. */
bool exporter_splits(struct exporter *x, const struct client_reply *r);
/* Reads for a moment; also returns once stop_fd can be read. False after a line on stderr. */
bool exporter_run(struct exporter *x, int stop_fd);
static inline bool exporter_is_done(const struct exporter *x)
{
    return x->done == x->splits;
}
void exporter_deinit(struct exporter *x);

#endif
