/* Reads the replicas in the data directory of a stopped node, as input for a recovery (recovery.h).
 *
 * A replica has a *base*, which is its rows in the storage engine, and a *log* of valid entries.
 * The log may begin before the base. It includes the entries that the replica has accepted without
 * learning that they were chosen, because their clients may have a reply. A witness has only a log.
 *
 * Memory: about 100 bytes for each entry in the WAL. The values stay on disk.
 *
 * Threading: the functions block, and write nothing. One thread uses a survivor at a time. */
#ifndef SYNOD_EXT_RECOVER_SURVIVOR_H
#define SYNOD_EXT_RECOVER_SURVIVOR_H

#include "features/backup/archive/archive.h"
#include "shard/entry.h"
#include "shard/metadata.h"
#include "store/range_set.h"
#include "store/wal_scan.h"

struct survivor_entry {
    struct paxos_id id, base;
    uint64_t ts, lsn;
    struct wal_location location;
    bool is_data;
    uint16_t slot_lo, slot_hi; /* that it touches; set only if the records cannot be listed */
    struct {
        uint8_t op; /* EFFECT_SPLIT, EFFECT_MERGE or 0; the other fields are those of the effect */
        uint16_t slot;
        uint32_t group;
        uint64_t sealed;
    } change;
};

/* The result of reading a group's record. The replicas of an open survivor are READ or LOST. */
enum survivor_origin : uint8_t {
    RECORD_READ,
    RECORD_LOST, /* The base is taken to precede the log (lost_records.h). */
    RECORD_ABSENT,
    RECORD_OBSOLETE, /* The group exists or has existed, but has no complete replica here. */
};

struct survivor_replica {
    struct survivor *survivor;
    struct shard_record record; /* describes the base; `config` is empty */
    /* All valid entries with timestamps in (from_ts, end_ts], in order. The base has the first
     * `in_base` of them. */
    struct survivor_entry *log;
    size_t count, capacity, in_base;
    uint64_t from_ts, end_ts;
    uint64_t idle_until_ts;     /* the group had no entry in (end_ts, idle_until_ts] */
    uint64_t intact_ts;         /* of its newest entry before any damage in the WAL */
    uint64_t flushed_ts;        /* the WAL has freed the entries up to here; 0 if it is unknown */
    uint64_t chosen;            /* the highest position that the WAL records as chosen */
    uint64_t last_position;     /* of its base and of any entry in the WAL */
    uint64_t missing_position;  /* the highest up to `chosen` that the WAL lacks, or 0 */
    struct paxos_id snapshot;   /* the last valid entry of the newest snapshot in the WAL */
    struct paxos_id start, end; /* the entries at those timestamps, if they are known */
    struct paxos_id proposed;   /* its last own proposal in the WAL */
    /* struct paxos_config: the members of the base, and all later ones that the WAL has. */
    struct buf configs;
    struct range_set holes; /* the rows of the base that are out of date (store/layers.h) */
    bool is_whole;          /* the log begins with the group */
    bool has_changes;       /* a split or merge follows the base */
    bool is_behind;         /* the directory shows that the group had entries after end_ts */
    bool is_sole;           /* the group has had no other member since the base */
    bool is_forked;         /* the group has gone on with another history (node/replica/fork.h) */

    /* These stay zero if the records can be listed. */
    enum survivor_origin origin;
    uint64_t merged_ts;   /* of the last merge before which the log's slots are unknown */
    bool has_existed;     /* the WAL has a record of the group, or its merge */
    bool absorbs_unknown; /* the log has a merge with a group that has no readable record */
    bool may_have_gap;    /* the log may not continue the rows */
    bool is_unplaced;     /* the rows may be newer than the whole log, and so replace its writes */
};

struct survivor {
    /* The caller sets these, zeroes the rest, and keeps them valid until survivor_close. */
    const char *name; /* for messages */
    struct io *io;
    struct keyring *keyring;
    struct engine *engine;
    bool is_witness;
    uint16_t node;    /* 0 if it is unknown; survivor_open then takes it from a replica */
    struct bytes map; /* as from map_file_read; may be empty, and is needed only by survivor_open */
    bool may_have_forgotten; /* The directory was set back or is incomplete. */

    struct survivor_replica *replica; /* by ascending group id */
    uint32_t count, capacity;
    bool unreadable[ARCHIVE_SLOTS];
    uint32_t unreadable_count;
    bool log_is_damaged; /* a log ends at its first lost entry; scan.message describes the damage */
    bool cannot_list;    /* A scan of the records fails, so lost_records.h finds the replicas. */
    bool is_alone;       /* Then set if the map has no other node. */
    bool lacks_records;  /* Some record is lost, so only a salvage may use the survivor. */
    /* The timestamps of the node's own proposals: the newest one before any damage, the first one
     * after all damage (UINT64_MAX if there is none), and the newest one. */
    uint64_t before_damage_ts, after_damage_ts, proposed_ts;
    uint64_t next_lsn, after_damage_lsn;
    uint64_t unknown_records; /* lost ones, except the gaps between the proposals of one term */
    struct scan scan;
    struct buf record;
};

/* Reads the WAL and every row. Damaged rows, records or logs are no error. Returns false with a
 * message if the replicas cannot be listed, or a log file cannot be read. Call survivor_close in
 * any case. */
bool survivor_open(struct survivor *s, char *error, size_t error_size);
void survivor_close(struct survivor *s);

/* Makes the rows in the holes readable, although they may lack writes. Their slots still count as
 * incomplete, so a salvage checks their values (remnant.h). */
void survivor_admit_holes(struct survivor *s);

/* Returns true if the replica's base has all rows of the slot. */
bool survivor_has_rows(const struct survivor_replica *r, uint16_t slot);

/* The part of a log that covers one slot: its entries in (from_ts, to_ts]. */
struct survivor_span {
    uint64_t from_ts, to_ts;
    uint64_t idle_until_ts; /* the slot had no entry in (to_ts, idle_until_ts] */
    bool is_behind;         /* the slot may have had later entries */
};
/* Returns false if the replica never had the slot. */
bool survivor_span_of(const struct survivor_replica *r, uint16_t slot, struct survivor_span *out);
/* Returns true if the replica has the entry with this timestamp, and all later ones. */
bool survivor_continues(const struct survivor_replica *r, uint64_t ts);
/* Returns the timestamp of an entry of the log, or of the base's last one, and otherwise 0. */
[[nodiscard]] uint64_t survivor_ts_of(const struct survivor_replica *r, struct paxos_id id);

/* Reads the value of r->log[index], which is valid until the next read from that survivor. Returns
 * false with a message if the disk fails. */
bool survivor_read(const struct survivor_replica *r, size_t index, struct bytes *value, char *error,
                   size_t error_size);

#endif
