/* Unsafe recovery: a group that has permanently lost its majority continues from one surviving
 * replica. An operator must request it, because no node can know that the others will never return.
 * It is the last resort for data that fits on no host, which `synod recover` needs.
 *
 * The survivor's record gets a configuration that contains only the survivor, as if an entry with a
 * far higher ballot had set it. At its next start the survivor is a quorum by itself, so it chooses
 * every entry that it had accepted, acknowledged or not (docs/internals/paxos.md, P4). The votes of
 * the other replicas no longer count (P16), and replica ids that they may have issued are skipped.
 *
 * The skipped ids make that configuration supersede the one in the cluster map. New replicas are
 * then created, and the old members drop their data. If they still run, the survivor takes no
 * entry, snapshot or removal from them. */
#include "base/mem.h"
#include "node/cluster/unsafe_recovery.h"
#include "node/replica/fork.h"
#include "node/cluster/cluster.h"
#include "store/wal_scan.h"

#include <errno.h>
#include <stdio.h>

#define ROUNDS_ABOVE (1u << 20) /* more ballot rounds than the lost majority can have used */
/* replica ids that the lost majority may have issued */
#define IDS_ABOVE RING_REPLICA_IDS_SKIPPED

struct survivors {
    struct node_surviving_replica *list;
    uint32_t count;
};

static void add_record(void *ctx, const struct shard_record *r)
{
    struct survivors *s = ctx;
    struct node_surviving_replica one = {.group = r->group,
                                         .replica = r->replica,
                                         .slot_lo = r->slot_lo,
                                         .slot_hi = r->slot_hi,
                                         .applied = r->applied,
                                         .last = r->applied,
                                         .at_ms = r->now_ms,
                                         .recovered_ms = r->recovered_ms};
    if (r->state != SHARD_LIVE || !paxos_config_decode(r->config, &one.config)) return;
    s->list = mem_realloc(s->list, (s->count + 1) * sizeof *s->list);
    s->list[s->count++] = one;
}

/* Returns the timestamp in a DATA entry (shard/shard.h), or 0 for any other entry. */
static int64_t time_of(const struct wal_record *r)
{
    struct reader in = reader_of(r->value);
    (void)reader_u8(&in);
    int64_t ms = (int64_t)reader_u64(&in);
    return r->entry.kind == PAXOS_DATA && !in.bad ? ms : 0;
}

static void add_wal_record(void *ctx, const struct wal_location *place, uint64_t lsn,
                           const struct wal_record *r)
{
    struct survivors *s = ctx;
    uint32_t a = 0, b = s->count;
    (void)place;
    (void)lsn;
    while (a < b) {
        uint32_t mid = a + (b - a) / 2;
        if (s->list[mid].group < r->group)
            a = mid + 1;
        else
            b = mid;
    }
    struct node_surviving_replica *one = a < s->count ? &s->list[a] : NULL;
    if (!one || one->group != r->group || one->replica != r->replica) return;
    if (r->promised > one->ballot) one->ballot = r->promised;
    if (r->type != WAL_ENTRY) return;
    if (r->entry.ballot > one->ballot) one->ballot = r->entry.ballot;
    if (r->entry.position > one->last) one->last = r->entry.position;
    if (time_of(r) > one->at_ms) one->at_ms = time_of(r);
}

bool node_surviving_replicas(struct io *io, struct keyring *keyring, struct engine *e,
                             struct node_surviving_replica **out, uint32_t *count, char *error,
                             size_t error_size)
{
    struct survivors s = {0};
    struct scan_sink sink = {.record = add_wal_record, .ctx = &s};
    struct scan scan;
    bool good = shard_list(e, add_record, &s, error, error_size);
    if (good) {
        good = scan_run(&scan, io, keyring, &sink) == WAL_OPENED;
        if (!good) snprintf(error, error_size, "%s", scan.message);
        scan_deinit(&scan);
    }
    if (!good) mem_free(s.list);
    *out = good ? s.list : NULL;
    *count = good ? s.count : 0;
    return good;
}

int node_unsafe_recover(struct io *io, struct engine *e, const struct node_surviving_replica *s,
                        int64_t now_ms)
{
    struct identity id;
    SCOPED_BUF config = {0};
    uint64_t round = paxos_ballot_round(s->ballot) + ROUNDS_ABOVE;
    struct paxos_id by = {s->applied, paxos_ballot_make(round, s->replica)};
    struct paxos_config alone = {.count = 1, .next_replica = s->config.next_replica};
    if (identity_load(io, &id) != IDENTITY_FOUND || s->replica == 0) return -ENOENT;
    if (id.witness) return -ENODATA; /* a witness has no data to continue from */
    if (alone.next_replica > UINT16_MAX - IDS_ABOVE) return -ERANGE;
    alone.next_replica = (uint16_t)(alone.next_replica + IDS_ABOVE);
    alone.member[0] =
        (struct paxos_member){.replica = s->replica, .node = id.node, .role = PAXOS_VOTER};
    paxos_config_encode(&alone, &config);
    int error = shard_recover(e, s->group, by, buf_bytes(&config), now_ms);
    if (!error) error = fork_forget(io, s->group, s->replica);
    if (error || !id.rolled_back) return error;
    identity_forget_rejections(&id); /* the peers that detected the rollback are lost */
    return identity_save(io, &id);
}
