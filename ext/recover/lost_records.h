/* Describes the replicas of a survivor whose records (shard/metadata.h) cannot be listed.
 *
 * A point read through the store returns the newest record of a group or fails, so damage costs
 * only the records that it touches. The map and the WAL name the groups. The rows of a replica
 * without a record are at an unknown position, so its base is placed before its whole log. Effects
 * replace whole rows, so a log that goes at least as far as the rows leads to its own last state.
 *
 * INV-LOST-RECORDS-1: a log is applied over such rows only if the WAL proves that it reaches them.
 * Otherwise the replica is *unplaced*, and its rows are applied over the log.
 *
 * Only survivor.c calls the lost_records functions, in the order of their declarations. */
#ifndef SYNOD_EXT_RECOVER_LOST_RECORDS_H
#define SYNOD_EXT_RECOVER_LOST_RECORDS_H

#include "ext/recover/survivor.h"

/* Replaces the survivor's replicas by those of the map's groups. */
void lost_records_list(struct survivor *s);
/* Call it for each record of the WAL. Adds the record's group if the map lacks it. */
void lost_records_note_logged(struct survivor *s, const struct wal_record *w);
/* Sets the slots of `e` to those that the effects touch. */
void lost_records_note_slots(struct survivor_entry *e, struct bytes effects);
/* Call it after the scan of the WAL. */
void lost_records_note_merges(struct survivor *s);
/* Sets the base of a replica without a record. Its log must have one entry for each position. */
void lost_records_place_base(struct survivor_replica *r);
/* Call it once all logs are chains. Removes the groups that have no rows here. */
void lost_records_assign_slots(struct survivor *s);

/* ---- from survivor.c ---- */

/* Inserts a replica, which moves the others. Copies the bytes of the record. */
struct survivor_replica *survivor_add(struct survivor *s, const struct shard_record *record);
struct survivor_replica *survivor_find(const struct survivor *s, uint32_t group);
void survivor_replica_deinit(struct survivor_replica *r);

#endif
