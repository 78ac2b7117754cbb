/* Pins replica states for database snapshots.
 *
 * A state is pinned when the snapshot's SNAP entry is applied, even if the snapshot is later
 * aborted. A snapshot exists only if group 0 has a row for it, so readers check that row first. A
 * pin ends when it expires, when the snapshot is dropped, or when the node stops. It outlives its
 * replica, because the group's new members lack it. A restarted node that replays the SNAP entry
 * pins the state again.
 *
 * The row in group 0 decides how long a
 * state is kept (db_snapshot/snapshot_lease.c). The pin's own deadline then matters only while
 * group 0 cannot be reached. */
#include "node/replica/replica.h"
#include "base/mem.h"
#include "redis/internal/db_snapshot.h"
#include "shard/effects.h"

/* A pin outlives its lease by this much, so that the node learns of a last-moment renewal even if
 * group 0 has a failover just then. */
#define PIN_GRACE_MS 20000
/* A coordinator writes the snapshot's row within this time of the SNAP entry, or never. */
#define PIN_LISTED_WITHIN_MS 30000
#define SMALL_DB_DIVISOR     16

struct pin *pin_find(const struct group *g, uint64_t snapshot_id)
{
    LIST_FOR_EACH (struct pin, p, &g->pins, link)
        if (p->snapshot_id == snapshot_id && !p->dropped) return p;
    return NULL;
}

void pin_end(struct pin *p)
{
    list_remove(&p->link);
    p->group->node->replicas.pin_count--;
    layers_pin_free(p->state);
    occupancy_deinit(&p->occupancy);
    buf_deinit(&p->transactions);
    mem_free(p);
}

static void pin_release(struct pin *p)
{
    p->dropped = true;
    if (!p->readers) pin_end(p);
}

/* The leader records the prepared transactions for the coordinator, and fails the attempt if it
 * cannot. `pinned` is false if the replica has too many pins. */
static void note_snapped(struct group *g, uint64_t snapshot_id, bool pinned)
{
    struct shard *s = g->shard;
    if (g->freeze.snapshot_id != snapshot_id || g->freeze.position) return;
    buf_clear(&g->freeze_rows);
    if (pinned && shard_txns_each(s, db_snapshot_txn_put, &g->freeze_rows) &&
        g->freeze_rows.size <= DB_SNAPSHOT_TXN_BYTES_MAX)
        freeze_on_snap_applied(&g->freeze, snapshot_id, s->applied, buf_bytes(&g->freeze_rows));
    else
        freeze_end(&g->freeze, snapshot_id, g->node->now);
}

/* A follower suspends READONLY reads for as long as its leader may be frozen. */
static void suspend_follower_reads(struct group *g, uint16_t extra_ms)
{
    uint64_t until = g->node->now + freeze_limit_ns(extra_ms);
    g->follower.index_min = g->shard->applied;
    if (!g->leading && g->follower.reads_after < until) g->follower.reads_after = until;
}

static uint32_t pin_count(const struct group *g)
{
    uint32_t count = 0;
    for (const struct list *l = g->pins.next; l != &g->pins; l = l->next) count++;
    return count;
}

static uint64_t find_small_dbs(const struct key_counts *counts)
{
    int64_t all = 0;
    uint64_t dbs = 0;
    for (uint8_t db = 0; db < counts->dbs; db++) all += counts->db[db].bytes;
    for (uint8_t db = 0; db < counts->dbs; db++)
        if (counts->db[db].bytes < all / SMALL_DB_DIVISOR || !counts->db[db].keys)
            dbs |= 1ull << db;
    return dbs;
}

static void pin_add(struct group *g, const struct effect *e)
{
    struct node *n = g->node;
    struct shard *s = g->shard;
    struct pin *p = mem_zalloc(sizeof *p);
    *p = (struct pin){.group = g,
                      .snapshot_id = e->snapshot_id,
                      .position = s->applied,
                      .slot_lo = s->slot_lo,
                      .slot_hi = s->slot_hi,
                      .now_ms = s->entry_ms,
                      .wall_ms = n->wall_ms,
                      .state = layers_pin_new(s->layers),
                      .small_dbs = find_small_dbs(&s->key_counts)};
    for (int i = 0; i < g->config.count; i++) {
        const struct peer *other = node_peer(n, g->config.member[i].node);
        if (other && g->config.member[i].role == PAXOS_VOTER)
            p->others[i] = (struct pin_holder){other->id, other->incarnation};
    }
    occupancy_copy(&p->occupancy, &s->key_counts, UINT64_MAX);
    uint64_t ttl_ms = e->ttl_ms < DB_SNAPSHOT_TTL_MAX_MS ? e->ttl_ms : DB_SNAPSHOT_TTL_MAX_MS;
    /* The TTL starts when the row is written, up to six round trips later. */
    uint64_t start = io_now(n->io) + 3 * MS * e->extra_ms;
    p->expires_at = start + (ttl_ms + PIN_GRACE_MS) * MS;
    p->listed_by = start + (ttl_ms < PIN_LISTED_WITHIN_MS ? ttl_ms : PIN_LISTED_WITHIN_MS) * MS;
    list_push(&g->pins, &p->link);
    n->replicas.pin_count++;
    trace_line("group %u: pinned position %llu for database snapshot %016llx", g->id,
               (unsigned long long)p->position, (unsigned long long)p->snapshot_id);
}

void pin_on_snap_applied(void *ctx, struct shard *s, const struct effect *e)
{
    struct group *g = ctx;
    struct pin *p = pin_find(g, e->snapshot_id);
    if (p && !e->ttl_ms) pin_release(p);
    if (p || !e->ttl_ms) return;
    bool is_usable = g->leading || !layers_holes(s->layers)->count;
    bool pins = is_usable && pin_count(g) < 2 * DB_SNAPSHOTS_MAX;
    if (pins) pin_add(g, e);
    suspend_follower_reads(g, e->extra_ms);
    note_snapped(g, e->snapshot_id, pins);
}

void pins_tick(struct group *g)
{
    LIST_FOR_EACH_SAFE (struct pin, p, &g->pins, link)
        if (!p->dropped && group_due(g, p->expires_at)) pin_release(p);
}

static bool lease_find(struct bytes leases, uint64_t snapshot_id, uint64_t *remaining_ms)
{
    for (struct reader r = reader_of(leases); reader_remaining(&r) >= 16;) {
        bool found = reader_u64(&r) == snapshot_id;
        *remaining_ms = reader_u64(&r);
        if (found) return true;
    }
    return false;
}

void pins_apply_leases(struct group *g, struct bytes leases, uint64_t requested_at)
{
    struct list *next;
    for (struct list *l = g->pins.next; l != &g->pins; l = next) {
        struct pin *p = LIST_OF(l, struct pin, link);
        uint64_t remaining_ms;
        next = l->next;
        if (p->dropped) continue;
        if (lease_find(leases, p->snapshot_id, &remaining_ms)) {
            if (remaining_ms > DB_SNAPSHOT_TTL_MAX_MS) remaining_ms = DB_SNAPSHOT_TTL_MAX_MS;
            uint64_t until = g->node->now + (remaining_ms + PIN_GRACE_MS) * MS;
            if (p->expires_at < until) p->expires_at = until;
            p->listed_by = 0;
        } else if (requested_at >= p->listed_by) {
            pin_release(p);
        }
    }
}

void pins_drop(struct group *g)
{
    LIST_FOR_EACH_SAFE (struct pin, pin, &g->pins, link) pin_release(pin);
}

void pins_free(struct group *g)
{
    while (!list_empty(&g->pins)) pin_end(LIST_OF(g->pins.next, struct pin, link));
}
