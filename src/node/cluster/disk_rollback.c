/* Disks that go back in time, and other losses of memory (docs/internals/paxos.md, P20). Each node has on
 * disk the last life of every other that it speaks to, before it does; so it knows one that has
 * forgotten it, and refuses it. Who is refused takes part no more. Where its groups go on without
 * it, its data is set aside and an empty node joins in its place. */
#include "node/cluster/cluster.h"
#include "base/mem.h"
#include "base/mutant.h"

#include <stdio.h>

#define PAST   "PAST "   /* begins the refusal of such a node, */
#define SPARED "SPARED " /* and of one whose groups go on without it */

/* Does it remember all that this node ever got from it? Of its last life its log says so: a copy
 * may have been made in the midst of it. */
bool past_is(const struct node *n, const struct peer *p, const struct wire_hello *h)
{
    if (!h->lives.id[0]) return true;
    if (MUTANT(MUTANT_LOST_DISK_REJOIN)) return false;
    enum identity_word w = identity_judge(n->identity.known[p->id], h->incarnation, h->lives.id);
    return w == IDENTITY_PAST || (w == IDENTITY_LATER && h->log_end < p->synced);
}

/* ---- writing down whom one met ---- */

struct noting {
    struct io_work work;
    struct node *node;
    struct io *io;
    struct identity identity;
    int error;
};

static void note_start(struct node *n);

static void note_run(void *ctx)
{
    struct noting *w = ctx;
    w->error = identity_save(w->io, &w->identity);
}

static void note_done(void *ctx)
{
    struct noting *w = ctx;
    struct node *n = w->node;
    int error = w->error;
    node_begin(n);
    past_free(n);
    if (error)
        node_fatal(n, "cannot save the identity file: %s; the node stops", strerror(-error));
    else if (n->note_more)
        note_start(n);
    else
        peers_noted(n);
}

static void note_start(struct node *n)
{
    struct noting *w = n->noting = mem_alloc(sizeof *w);
    *w = (struct noting){.work = {.run = note_run, .done = note_done, .ctx = w},
                         .node = n,
                         .io = n->io,
                         .identity = n->identity};
    n->identity.sequence++; /* as the copy's will be */
    n->note_more = false;
    io_work(n->io, &w->work);
}

void past_free(struct node *n)
{
    mem_free(n->noting);
    n->noting = NULL;
}

bool past_is_noted(const struct node *n)
{
    return !n->noting;
}

void past_note(struct node *n, const struct peer *p, const struct wire_hello *h, uint64_t disk)
{
    struct identity *id = &n->identity;
    struct life *known = &id->known[p->id];
    bool new_disk = p->id <= id->node_count && disk != h->disk; /* of others, the map says it */
    if (!new_disk && known->id == h->lives.id[0]) return;
    if (new_disk) id->disks[p->id] = h->disk;
    *known = (struct life){h->incarnation, h->lives.id[0]};
    if (n->noting)
        n->note_more = true;
    else
        note_start(n);
}

/* ---- refusing ---- */

/* Every group that it has a vote in is led by somebody else who lives, as far as is known here. */
static bool is_spared(struct node *n, uint16_t id)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        uint16_t leader = availability_serving_node(g);
        if (g->row.state != RING_GROUP_SERVING || paxos_config_member(&g->row.config, id) < 0)
            continue;
        if (!leader || leader == id) return false;
    }
    return n->taking_part && n->ring.epoch;
}

void past_refuse(struct node *n, struct io_conn *c, struct peer *p)
{
    char text[200];
    bool spared = is_spared(n, p->id);
    snprintf(
        text, sizeof text,
        "%snode %u has forgotten what it said: its disk was set back to a copy, or lost writes",
        spared ? SPARED : PAST, p->id);
    wire_put_text(io_conn_out(c), WIRE_REFUSE, text);
    peer_warn(p,
              spared ? "refused: its disk went back in time; it is to join anew"
                     : "refused: its disk went back in time, and groups that it is in have no "
                       "leader now: bring their other nodes back",
              c->peer);
}

/* ---- being refused ---- */

/* The others that it knows, as --join has it. */
static void list_peers(const struct node *n, char *out, size_t size)
{
    size_t at = 0;
    out[0] = 0;
    for (uint16_t i = 1; i <= n->node_max; i++) {
        const struct peer *p = n->peers[i];
        size_t more = p ? strlen(p->address) : 0;
        if (!more || ring_heir(n, i) || at + more + 2 > size) continue;
        at += (size_t)snprintf(out + at, size - at, "%s%s", at ? "," : "", p->address);
    }
}

/* What it promised and accepted is gone, so it may vote no more, from now on and after a restart.
 */
static void end(struct node *n, struct peer *p, const char *text, bool spared)
{
    struct identity *id = &n->identity;
    if (n->noting) return; /* it is told again */
    if (id->past && !spared) {
        peer_warn(p, text, p->address);
        return;
    }
    id->past = true;
    if (spared) list_peers(n, id->join, sizeof id->join);
    int error = identity_save(n->io, id);
    if (error)
        node_fatal(n, "cannot save the identity file: %s; the node stops", strerror(-error));
    else
        node_again(n,
                   spared
                       ? "node %u says: %s. The data is set aside; an empty node joins in its place"
                       : "node %u says: %s. This node starts again, and waits for its groups",
                   p->id, text);
}

/* An earlier start with --found left an identity that the cluster refuses, and this start has
 * --join. The identity never took part, so it has promised nothing and can be set aside. It is kept
 * until a refusal proves it useless, because a new cluster cannot start without it. */
static void join_instead(struct node *n)
{
    struct identity *id = &n->identity;
    if (n->noting) return; /* the next connection is refused too */
    id->past = true;
    snprintf(id->join, sizeof id->join, "%s", n->config.join);
    int error = identity_save(n->io, id);
    if (error)
        node_fatal(n, "cannot save the identity file: %s; the node stops", strerror(-error));
    else
        node_again(n,
                   "the cluster refuses this data directory as node %u, and it holds no data; it "
                   "is set aside, and this node restarts to join through %s",
                   id->node, id->join);
}

bool past_refused(struct node *n, struct peer *p, const char *text)
{
    if (n->identity.node_count && !n->identity.founded && n->config.join) {
        join_instead(n);
        return true;
    }
    bool spared = strncmp(text, SPARED, strlen(SPARED)) == 0;
    if (!spared && strncmp(text, PAST, strlen(PAST)) != 0) return false;
    end(n, p, text + strlen(spared ? SPARED : PAST), spared);
    return true;
}
