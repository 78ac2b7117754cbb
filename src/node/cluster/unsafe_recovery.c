/* A group whose majority is gone for good goes on with what one survivor has: by an operator's
 * word, for nobody else can know that the others never come back.
 *
 * The survivor's record gets a configuration of itself alone, as if an entry born at a ballot far
 * above all had set it. At its next start it asks a quorum of this configuration, which is itself,
 * and so chooses all that it had accepted (docs/internals/paxos.md, P4), acknowledged or not. The
 * others' votes count no more (P16), and replica ids that they may have given out are not used
 * again. Its first configuration entry overtakes the cluster map (reconcile.c), which makes the
 * others drop what they have, should they come back, and new replicas be made. */
#include "base/mem.h"
#include "node/cluster/cluster.h"
#include "store/wal_scan.h"

#include <errno.h>
#include <stdio.h>

#define ROUNDS_ABOVE (1u << 20)               /* than any that the lost majority can have come to */
#define IDS_ABOVE    RING_REPLICA_IDS_SKIPPED /* replica ids that it may have given out */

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

/* The time that a DATA entry names (shard/shard.h); 0: none. */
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
    (void)place, (void)lsn;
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

bool node_surviving_replicas(struct io *io, struct engine *e, struct node_surviving_replica **out,
                             uint32_t *count, char *error, size_t error_size)
{
    struct survivors s = {0};
    struct scan_sink sink = {.record = add_wal_record, .ctx = &s};
    struct scan scan;
    bool good = shard_list(e, add_record, &s, error, error_size);
    if (good) {
        good = scan_run(&scan, io, &sink) == WAL_OPENED;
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
    struct buf config = {0};
    uint64_t round = paxos_ballot_round(s->ballot) + ROUNDS_ABOVE;
    struct paxos_id by = {s->applied, paxos_ballot_make(round, s->replica)};
    struct paxos_config alone = {.count = 1, .next_replica = s->config.next_replica};
    if (identity_load(io, &id) != IDENTITY_FOUND || s->replica == 0) return -ENOENT;
    if (id.witness) return -ENODATA; /* it has votes, and nothing to go on with */
    if (alone.next_replica > UINT16_MAX - IDS_ABOVE) return -ERANGE;
    alone.next_replica = (uint16_t)(alone.next_replica + IDS_ABOVE);
    alone.member[0] =
        (struct paxos_member){.replica = s->replica, .node = id.node, .role = PAXOS_VOTER};
    paxos_config_encode(&alone, &config);
    int error = shard_recover(e, s->group, by, buf_bytes(&config), now_ms);
    buf_deinit(&config);
    if (error || !id.rolled_back) return error;
    identity_forget_peers(&id); /* who knew better is gone */
    return identity_save(io, &id);
}
