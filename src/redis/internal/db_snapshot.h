/* The internal commands and stored metadata of database snapshots (docs/internals/snapshots.md). A
 * database snapshot is a consistent set of log positions, one per group.
 *
 * To create one, a coordinator reserves every group, has each freeze and append a SNAP entry to its
 * log, and resumes them. A frozen leader withholds its replies to clients. Numbers in arguments are
 * 8 bytes, little-endian. In the formats, name:N is a field of N bytes, and `leadership` identifies
 * the leader's current term.
 *
 * Subcommands of SYNOD at a group's leader:
 * - SNAPSHOT-ATTEMPT ttl_ms job: makes the leader's node coordinate one attempt. Replies with the
 *   snapshot's metadata row, which the sender must PUT.
 * - FREEZE id [extra_ms]: reserves the group (txn/freeze.h). Replies with a bulk string:
 *   leadership:8 slot_lo:2 slot_hi:2, and node:2 for each member of the group.
 * - SNAP id leadership ttl_ms: starts the freeze and appends a SNAP entry to the log, if the group
 *   is still reserved. Replies once the entry is proposed. Each replica retains its state at that
 *   entry.
 * - RESUME id leadership: ends the freeze. If it was never interrupted, waits until the SNAP entry
 *   is applied, and replies with a bulk string: its position:8, frozen_ns:8, transactions.
 * - LETGO id kept: ends the freeze, and rejects later freezes for this id. If `kept` is 1, the
 *   replicas also release their retained state.
 *
 * `transactions` lists each transaction that is prepared or decided in the group at that position:
 * who:8 seq:8 decided:1, the number of writing groups (LEB128), and group:4 for each.
 *
 * Subcommands of SYNOD at group 0, which stores one metadata row per snapshot:
 * - SNAPSHOT PUT row: stores a row. Its expires_ms is a duration and its created_ms is ignored;
 *   group 0 sets both from its own clock.
 * - SNAPSHOT DROP id and SNAPSHOT-READ GET id: reply with the row, or nil.
 * - SNAPSHOT-READ LIST: replies with all rows that have not expired.
 * - SNAPSHOT-READ ORPHANS: replies with id:8 of each snapshot that was created for a job which will
 *   never use it again.
 * - SNAPSHOT RENEW id ttl_ms: replies with the row, or nil if the snapshot has expired or was
 *   dropped.
 * - SNAPSHOT-READ LEASES: replies with id:8 remaining_ms:8 for each live snapshot.
 *
 * For a user that may not read all keys, PUT, DROP and RENEW have the user's id as a further
 * argument. That user owns the row that it PUTs, and cannot change other rows.
 *
 * The metadata row is version:1 (3), id:8, created_ms:8, expires_ms:8, freeze_ns:8 (the longest
 * freeze of any group), node:2 (the coordinator), job:8 (the owning job, or 0 for a user's
 * snapshot), owner:4 (only in version 4, which is used for rows with an owner) and the number of
 * parts (LEB128). Each part follows as group:4 slot_lo:2 slot_hi:2 position:8 and seven times
 * node:2, which version 2 lacks. The row ends with who:8 seq:8 of each transaction whose prepared
 * records count as committed in the snapshot. */
#ifndef SYNOD_REDIS_INTERNAL_DB_SNAPSHOT_H
#define SYNOD_REDIS_INTERNAL_DB_SNAPSHOT_H

#include "paxos/paxos.h"
#include "redis/command/command.h"
#include "txn/db_snapshot.h"
#include "txn/freeze.h"

#define DB_SNAPSHOTS_MAX       32
#define DB_SNAPSHOT_TTL_MAX_MS (24 * 3600 * 1000ull)
/* The limits of snapshots with an owner. They leave room for exports, jobs and other owners, and
 * bound the time for which an owner keeps overwritten values on disk and delays an erasure. */
#define DB_SNAPSHOTS_OWNED_MAX       16
#define DB_SNAPSHOTS_PER_OWNER_MAX   8
#define DB_SNAPSHOT_OWNED_AGE_MAX_MS (4 * 3600 * 1000ull)
/* While a database snapshot is created, each replication group reports its prepared and decided
 * two-phase commit transactions. The attempt fails if one group's list exceeds this many bytes. */
#define DB_SNAPSHOT_TXN_BYTES_MAX (1u << 20)

cmd_fn db_snapshot_cmd_freeze, db_snapshot_cmd_snap, db_snapshot_cmd_resume, db_snapshot_cmd_letgo,
    db_snapshot_cmd_attempt;
/* Returns true for the internal commands that create a database snapshot: FREEZE, SNAP, RESUME and
 * LETGO. Leaders withhold other replies while a snapshot is created, but never the replies to these
 * commands. */
static inline bool db_snapshot_is_freeze_command(const struct command *c)
{
    return c->fn == db_snapshot_cmd_freeze || c->fn == db_snapshot_cmd_snap ||
           c->fn == db_snapshot_cmd_resume || c->fn == db_snapshot_cmd_letgo;
}

/* Appends one stored two-phase commit record to the list of prepared and decided transactions that
 * a leader reports while a database snapshot is created. A callback for shard_txns_each. The
 * output list, `rows`, is a struct buf. */
void db_snapshot_txn_put(void *rows, struct bytes key, struct bytes value);
/* Decodes the next entry in the list of prepared and decided transactions that a leader reports
 * while a database snapshot is created. The caller sets row->group. Returns false at the end, or
 * with r->bad set if the input is malformed. */
bool db_snapshot_txn_next(struct reader *r, struct db_snapshot_txn_row *row);

/* The metadata of a database snapshot: its id, creation and expiry times, the log index of each
 * replication group, and the transactions that count as committed in it. */
struct db_snapshot_meta {
    uint64_t id, created_ms, expires_ms, freeze_ns;
    uint16_t node;
    uint64_t job;   /* the job that created the snapshot for its own use; 0 if none */
    uint32_t owner; /* the id of the user that created it, if that may not read all keys; else 0 */
    uint32_t parts;
    struct bytes part; /* the encoded parts; see db_snapshot_part_get */
    /* The ids of the prepared transactions that count as committed in the snapshot,
     * DB_SNAPSHOT_TXN_ID_BYTES bytes each. */
    struct bytes committed_txns;
};
#define DB_SNAPSHOT_TXN_ID_BYTES 16
/* One replication group's part of a database snapshot: its hash slots [slot_lo, slot_hi), and the
 * log index at which its state was captured. */
struct db_snapshot_meta_part {
    uint32_t group;
    uint16_t slot_lo, slot_hi;
    uint64_t position;
    /* The group's members at that position, followed by zeroes. All are 0 in version 2. */
    uint16_t node[PAXOS_MEMBERS_MAX];
};
void db_snapshot_part_put(struct buf *out, const struct db_snapshot_meta_part *p);
struct db_snapshot_meta_part db_snapshot_part_get(const struct db_snapshot_meta *s, uint32_t i);
void db_snapshot_meta_put(struct buf *out, const struct db_snapshot_meta *s);
/* Decodes the stored metadata of a database snapshot; the fields point into `in`. Returns false if
 * it is malformed. */
bool db_snapshot_meta_get(struct bytes in, struct db_snapshot_meta *s);

/* Writes the error for a lease that would exceed DB_SNAPSHOT_OWNED_AGE_MAX_MS. */
void db_snapshot_reply_too_old(struct reply *out);

/* Calls `each` for the snapshots that have not expired. Only for a view of group 0. */
void db_snapshot_each(struct view *v, void (*each)(void *ctx, const struct db_snapshot_meta *s),
                      void *ctx);

/* The length of a snapshot id as users see it, in hexadecimal digits. */
#define DB_SNAPSHOT_NAME_BYTES 16
void db_snapshot_name_put(char name[DB_SNAPSHOT_NAME_BYTES + 1], uint64_t id);
/* Parses a database snapshot's id from the 16 hexadecimal digits that users see. Returns false if
 * it is invalid or 0. */
bool db_snapshot_name_get(struct bytes name, uint64_t *id);

/* Makes a snapshot consistent across replication groups. Some two-phase commit transactions count
 * as committed in the snapshot, but were only prepared in this group when its state was captured.
 * This function applies their writes to `v`, the reader's private overlay on that state.
 * `committed_txns` lists their ids. Returns false if data must first be loaded from disk. */
bool db_snapshot_apply_prepared(struct view *v, struct bytes committed_txns);

/* ---- reading the keys of a snapshot ---- */

/* Refines a cursor, for a read that may stop inside a value. All zeros is the cursor itself. */
struct db_snapshot_place {
    uint64_t skipped; /* the keys with that cursor that are complete */
    uint64_t from;    /* the position in the next key's value */
};

struct object;
/* Reads the part of a value that starts at *from, and sets *from to the start of the next part, or
 * to 0 after the last. Returns false to end the batch. */
typedef bool db_snapshot_visit(void *ctx, struct view *v, const struct object *o, uint64_t *from);

struct db_snapshot_read_options {
    uint64_t count;   /* number of keys to visit */
    size_t bytes_max; /* stop once the records reach this size; the last one may exceed it */
    size_t value_max; /* a value with more bytes ends the read with DB_SNAPSHOT_READ_TOO_LARGE */
    bool no_values;
    /* Return values in the Redis dump format. If a value is too large, return only its key. */
    bool dumps;
    uint8_t dump_target; /* An enum rdb_target (rdb/format.h). */
    /* Returns true for the keys to include. NULL includes all keys. */
    bool (*filter)(void *ctx, struct bytes key, uint8_t type);
    void *ctx;
    /* The keys that `filter` rejects are secret. They do not count toward `count`, and the cursor
     * never stops at one. */
    bool hides_rejected;
    /* If not NULL, it receives the keys instead of `records`, and the read advances *place too. */
    db_snapshot_visit *visit;
    void *visit_ctx;
    struct db_snapshot_place *place;
    const size_t *held_bytes; /* with `visit`: the view's memory, which bytes_max then limits */
};
enum db_snapshot_read_result {
    DB_SNAPSHOT_READ_OK,
    DB_SNAPSHOT_READ_TOO_LARGE,
    DB_SNAPSHOT_READ_MISSED
};
/* Reads a batch of keys from a database snapshot. Appends one record per key, from *cursor to the
 * end of hash slot `slot_end` - 1 or until a limit in `options` is reached. Sets *cursor to the
 * continuation, or to DB_SNAPSHOT_CURSOR_END. Keys with the same cursor (redis/command/scan.h) are
 * returned by the same call, unless there is a `place`.
 *
 * A record is the type (1 byte), the key as a blob (a length followed by the bytes), and the value
 * unless no_values is set. The value is its number of items (LEB128), followed by one blob per item
 * (redis/types/value_type.h). The number is omitted for the shape VALUE_WHOLE. */
enum db_snapshot_read_result db_snapshot_read(struct view *v, uint64_t *cursor, uint16_t slot_end,
                                              const struct db_snapshot_read_options *options,
                                              struct buf *records);
#define DB_SNAPSHOT_CURSOR_END UINT64_MAX
/* One key and its value, as read from a database snapshot. A string's bytes are in `value`; for a
 * collection, `items` is the number of its encoded items. */
struct db_snapshot_record {
    uint8_t type; /* enum object_type */
    struct bytes key, value;
    uint64_t items;
    struct reader item; /* read the items with reader_blob */
};
/* Decodes the next key and value from a batch that was read from a database snapshot; the fields
 * point into the reader's buffer. Returns false at the end, or if the input is malformed. */
bool db_snapshot_record_next(struct reader *r, bool no_values, struct db_snapshot_record *out);

/* One key read from a database snapshot, with its value in the Redis dump format. It is encoded as
 * the length-prefixed key, the expiry time plus one (LEB128; 0 for none), and the length-prefixed
 * type and value (redis/types/dump.h). The last is empty if the value is too large; read it in
 * parts with db_snapshot_read_part. */
struct db_snapshot_dump {
    struct bytes key, dump;
    int64_t expire_ms; /* -1 if the key does not expire */
};
bool db_snapshot_dump_next(struct reader *r, struct db_snapshot_dump *out);
/* Selects one part of a large value that is serialized in several parts (redis/types/dump.h). */
struct dump_part;
/* Appends one part of a key's value in the dump format, and sets part->next to the start of the
 * next part. Appends nothing if the key does not exist. */
enum db_snapshot_read_result db_snapshot_read_part(struct view *v, struct bytes key,
                                                   struct dump_part *part, struct buf *out);

/* A feature that creates snapshots for its own work, for SNAPSHOT-READ ORPHANS. */
struct snapshot_owner {
    /* Returns true if the snapshot is the feature's, and will never be used again. The view is that
     * of group 0. The result is ignored after a cache miss. */
    bool (*has_abandoned)(struct view *v, const struct db_snapshot_meta *s);
};
EXTENSION_LIST(snapshot_owners, struct snapshot_owner);

#endif
