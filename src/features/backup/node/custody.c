/* Keeps foreign writers and foreign master keys out of the archive, by means of struct ring_custody
 * in the cluster map (src/features/backup/README.md#one-writer). A copy of the disks has a copy of
 * that record, which lacks every coordinator that has started since.
 *
 * Each change names the revision that it replaces. A decision from an outdated map therefore has no
 * effect, and is made again. */
#include "features/backup/node/coordinator.h"
#include "node/core/hosts.h"

#include "crypto/keyring.h"
#include "node/cluster/cluster.h"
#include "node/replica/replica.h"

#include <inttypes.h>
#include <stdio.h>

#define RETRY_MS 50
/* The times in the record and in the archive come from the clocks of different nodes. */
#define CLOCK_SKEW_MS_MAX 1000
/* The intervals between two attempts to pass the coordination to a node that has the key. */
#define HAND_OVER_INTERVALS 3

/* ---- changing the cluster map ---- */

static void on_map_reply(void *ctx, struct parsed_reply reply)
{
    struct node *n = ctx;
    if (!backup_of(n)) return;
    struct backup_coordinator *c = backup_of(n)->coordinator;
    if (c && c->record == RECORD_CONFIRMING)
        c->record = reply.number == 1 ? RECORD_CURRENT : RECORD_UNCONFIRMED;
    backup_of(n)->map_requested = false;
    backup_of(n)->map_request_at = n->now + RETRY_MS * MS;
    node_schedule_tick(n, 0);
}

/* Sends MAP `verb` `number` `last`, unless a request is in flight. `last` may be empty. */
static bool request(struct backup *b, const char *verb, uint64_t number, struct bytes last)
{
    char text[24];
    if (b->map_requested || !node_due(b->node, b->map_request_at)) return false;
    b->map_requested = true;
    (void)snprintf(text, sizeof text, "%" PRIu64, number);
    ring_send_command(b->node, (struct bytes[]){bytes_str(verb), bytes_str(text), last},
                      last.size ? 3 : 2, on_map_reply, b->node);
    return true;
}

static bool propose(struct backup *b, uint64_t id, struct ring_custody next)
{
    SCOPED_BUF record = {0};
    next.revision = b->node->ring.custody.revision + 1;
    ring_custody_encode(&next, &record);
    return request(b, "CUSTODY", id, buf_bytes(&record));
}

static uint64_t new_id(struct node *n)
{
    return io_random(n->io) >> 1 | 1;
}

/* Group 0 keeps the first id that it receives. */
void custody_request_id(struct backup *b)
{
    (void)request(b, "BACKUP", new_id(b->node), BYTES(""));
}

void custody_fork_tick(struct backup *b)
{
    struct node *n = b->node;
    if (!b->fork_from) return;
    if (b->fork_from == n->ring.backup_id) {
        propose(b, new_id(n), (struct ring_custody){.damage.count = n->ring.custody.damage.count});
        return;
    }
    node_log(n, LOG_LEVEL_WARN,
             "backup: continuing in the new folder %016" PRIx64 "; this cluster no longer prunes "
             "the folder %016" PRIx64,
             n->ring.backup_id, b->fork_from);
    b->fork_from = 0;
}

/* ---- writers ---- */

static const struct ring_writer *find_writer(const struct ring_custody *r, uint64_t owner)
{
    for (int i = 0; i < RING_CUSTODY_WRITERS; i++)
        if (r->writer[i].id == owner) return &r->writer[i];
    return NULL;
}

/* Adds the coordinator. Makes room by forgetting the oldest writer other than `kept`. */
static void add_writer(struct ring_custody *r, const struct backup_coordinator *c, uint64_t kept)
{
    size_t forgotten = RING_CUSTODY_WRITERS - 1;
    if (kept && r->writer[forgotten].id == kept) forgotten--;
    memmove(r->writer + 1, r->writer, forgotten * sizeof *r->writer);
    r->writer[0] = (struct ring_writer){c->owner, c->election.ballot};
}

/* Records where the terms of earlier writers ended. Only the first election after a term is of use,
 * because a copy's log may later be longer than the original's. The position is final once the
 * leader has a valid entry of its own. */
static void end_terms(struct ring_custody *r, const struct group *g, struct election e)
{
    if (g->shard->last_valid.origin != e.ballot) return;
    for (struct ring_writer *w = r->writer; w < r->writer + RING_CUSTODY_WRITERS; w++)
        if (w->id && w->ballot < e.ballot && !w->end_position) w->end_position = e.position;
}

/* Returns true if the archive has an entry of group 0 from the writer's term that this cluster
 * lacks. A copy of a running cluster knows the newest writer, but not what that has written since.
 */
static bool archive_is_ahead(const struct backup_coordinator *c, const struct ring_writer *w)
{
    struct catalog_span first = catalog_span_at(c->index.catalog, 0);
    uint64_t end_position = w->end_position ? w->end_position : c->election.position;
    return w->ballot < c->election.ballot && first.group == 0 && first.position > end_position &&
           first.origin <= w->ballot;
}

/* A deposed leader's map lacks its successor, which would look like a foreign writer. The record is
 * therefore written again unchanged, which succeeds only if it is not older than the catalog. */
static enum custody_verdict confirm_foreign(struct backup_coordinator *c)
{
    struct node *n = c->backup->node;
    if (c->fenced || c->record == RECORD_CURRENT) return CUSTODY_FOREIGN;
    if (propose(c->backup, n->ring.backup_id, n->ring.custody)) c->record = RECORD_CONFIRMING;
    return CUSTODY_WAIT;
}

/* The coordinator is recorded before it claims, so a crash in between locks nobody out. Its own
 * entry also proves that the map is newer than the election. */
enum custody_verdict custody_decide(struct backup_coordinator *c)
{
    struct node *n = c->backup->node;
    struct ring_custody next = n->ring.custody;
    uint64_t newest = catalog_status(c->index.catalog).owner;
    if (!find_writer(&next, c->owner)) {
        add_writer(&next, c, newest);
        propose(c->backup, n->ring.backup_id, next);
        return CUSTODY_WAIT;
    }
    if (!newest || newest == c->owner) return CUSTODY_OURS;
    const struct ring_writer *writer = find_writer(&next, newest);
    return writer && !archive_is_ahead(c, writer) ? CUSTODY_OURS : confirm_foreign(c);
}

/* A copy of the disks may run without a target until its log is longer than the original's. */
void custody_bystander_tick(struct backup *b)
{
    struct node *n = b->node;
    if (n->config.backup_store || !n->ring.custody.revision || !n->group_count ||
        !n->group[0]->leading)
        return;
    const struct group *g = n->group[0];
    struct ring_custody next = n->ring.custody;
    end_terms(&next, g, (struct election){g->leadership.ballot, g->shard->applied});
    if (memcmp(&next, &n->ring.custody, sizeof next) != 0) propose(b, n->ring.backup_id, next);
}

/* ---- master keys ---- */

static bool has_data(struct node *n, uint16_t id)
{
    return node_is_member(n, id) && !node_row(n, id)->witness &&
           node_row(n, id)->state != RING_NODE_DEAD;
}

/* Returns the id of a reachable node's current master key, or 0. */
static uint64_t key_of(struct node *n, uint16_t id)
{
    if (id != n->identity.node) return node_peer(n, id)->report.master_key_id;
    return n->config.keyring ? master_keys_current_id(keyring_master_keys(n->config.keyring)) : 0;
}

/* The current key that has the most hosts with data, if it has a majority of them. */
struct key_vote {
    uint64_t key;
    uint64_t votes, nodes; /* weights (core/hosts.h) */
};

/* Boyer and Moore's majority vote. An unreachable node abstains. */
static struct key_vote count_keys(struct node *n)
{
    struct key_vote v = {0};
    int64_t lead = 0;
    NODE_FOR_EACH (n, id) {
        if (!has_data(n, id) || !node_is_reachable(n, id)) continue;
        lead += (key_of(n, id) == v.key ? 1 : -1) * (int64_t)hosts_weight(n, id);
        if (lead >= 0) continue;
        v.key = key_of(n, id);
        lead = -lead;
    }
    NODE_FOR_EACH (n, id) {
        if (!has_data(n, id)) continue;
        v.nodes += hosts_weight(n, id);
        if (node_is_reachable(n, id) && key_of(n, id) == v.key) v.votes += hosts_weight(n, id);
    }
    return v;
}

bool custody_keys_agree(struct node *n)
{
    struct key_vote v = count_keys(n);
    return v.votes == v.nodes;
}

static void use_key(struct ring_custody *r, uint64_t id)
{
    size_t at = 0;
    while (at < RING_CUSTODY_KEYS - 1 && r->used[at].id != id) at++;
    if (!id || (r->used[at].id == id && !r->used[at].until_ms)) return;
    memmove(r->used + 1, r->used, at * sizeof *r->used);
    r->used[0] = (struct ring_used_key){id};
}

/* A majority chooses the first key. Only all nodes together replace it, and none can remove it. */
static void update_keys(struct backup_coordinator *c, struct ring_custody *r)
{
    struct node *n = c->backup->node;
    struct key_vote v = count_keys(n);
    bool is_unanimous = v.key && v.votes == v.nodes;
    if (is_unanimous || (!r->key && 2 * v.votes > v.nodes)) use_key(r, r->key = v.key);
    NODE_FOR_EACH (n, id)
        if (has_data(n, id) && node_is_reachable(n, id) &&
            assign_uploader(c, id)->report.can_upload)
            use_key(r, key_of(n, id));
    for (int i = 0; i < RING_CUSTODY_KEYS && is_unanimous; i++)
        if (r->used[i].id && r->used[i].id != r->key && !r->used[i].until_ms)
            r->used[i].until_ms = backup_now_ms(n);
}

void backup_put_keys(const struct node *n, struct buf *out)
{
    const struct backup_status *s = backup_status(n);
    const char *separator = "";
    for (int i = 0; i < RING_CUSTODY_KEYS && s->state != BACKUP_OFF; i++) {
        const struct ring_used_key *k = &n->ring.custody.used[i];
        if (!k->id || (k->until_ms && k->until_ms + CLOCK_SKEW_MS_MAX < s->oldest_ms)) continue;
        buf_printf(out, "%s%016" PRIx64, separator, k->id);
        separator = ",";
    }
}

/* Asks for another leader of group 0, so that one node without the key does not stop the backup.
 * Naming it in the map would end an operator's hold, so another node's hold avoids the map. */
static void hand_over(struct backup_coordinator *c)
{
    struct node *n = c->backup->node;
    struct group *g = n->group[0];
    bool keeps_hold =
        g->row.leader != n->identity.node && ring_leader_held_ms(&g->row, node_expiry_ms(n));
    const struct paxos_config *config = keeps_hold ? &g->config : &g->row.config;
    if (n->now < c->hand_over_at) return;
    for (int i = 0; i < config->count; i++) {
        uint16_t id = config->member[i].node;
        char text[8];
        if (config->member[i].role != PAXOS_VOTER || !has_data(n, id) ||
            !node_is_reachable(n, id) || key_of(n, id) != n->ring.custody.key)
            continue;
        (void)snprintf(text, sizeof text, "%u", id);
        if (keeps_hold) group_hand_over(g, config->member[i].replica);
        if (keeps_hold || request(c->backup, "LEADER", 0, bytes_str(text)))
            c->hand_over_at = n->now + backup_patience(n, HAND_OVER_INTERVALS);
        return;
    }
}

bool custody_tick(struct backup_coordinator *c)
{
    struct node *n = c->backup->node;
    const struct ring_custody *now = &n->ring.custody;
    struct ring_custody next = *now;
    if (now->damage.count > c->check.damage.count) c->check.damage = now->damage;
    next.damage = c->check.damage;
    if (c->check.has_progress) next.patrol = c->check.saved;
    end_terms(&next, n->group[0], c->election);
    update_keys(c, &next);
    if (memcmp(&next, now, sizeof next) != 0) propose(c->backup, n->ring.backup_id, next);
    if (next.key != now->key) return false;
    if (backup_has_key(n, now->key, NULL)) return true;
    hand_over(c);
    return false;
}
