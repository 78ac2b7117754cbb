/* The position of one source shard's migration, as stored in synod by SYNOD FOLLOW ADVANCE. The
 * stored form is one line of text, so that SYNOD FOLLOW STATUS is readable:
 *
 *     v1 following owner=5f0c2a9e41d7b388 sequence=912 replid=8d1f... offset=70211 database=0
 *
 * Every stored checkpoint differs from all earlier ones, because `sequence` grows. */
#ifndef SYNOD_CLI_MIGRATE_CHECKPOINT_H
#define SYNOD_CLI_MIGRATE_CHECKPOINT_H

#include "base/bytes.h"

#define REPLID_SIZE         40
#define CHECKPOINT_TEXT_MAX 192

enum checkpoint_phase {
    CHECKPOINT_NONE,      /* Nothing is stored. The text is empty. */
    CHECKPOINT_COPYING,   /* The shard's data in synod is incomplete. */
    CHECKPOINT_FOLLOWING, /* synod has the shard's data as of `replid` and `offset`. */
    CHECKPOINT_SCANNING,  /* The SCAN fallback has finished a copy; there is no offset. */
};

struct checkpoint {
    enum checkpoint_phase phase;
    uint64_t owner; /* The random id of the process that stored the checkpoint. */
    uint64_t sequence;
    char replid[REPLID_SIZE + 1]; /* The source's replication id, or "". */
    /* The source's master_repl_offset after the last applied command. That command is never inside
     * a source transaction. */
    uint64_t offset;
    uint64_t database; /* The database that the stream has selected at `offset`. */
};

/* Writes the stored form to `text` and returns it. */
struct bytes checkpoint_format(const struct checkpoint *c, char text[CHECKPOINT_TEXT_MAX]);
/* Returns false unless `text` is exactly what checkpoint_format writes. */
bool checkpoint_parse(struct bytes text, struct checkpoint *c);
/* Returns true if `text` is a replication id: 40 hexadecimal digits. */
bool checkpoint_is_replid(struct bytes text);

#endif
