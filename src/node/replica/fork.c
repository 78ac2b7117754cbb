#include "node/replica/fork.h"
#include "base/mem.h"
#include "node/core/event_log.h"

#include <errno.h>
#include <stdio.h>

struct mark {
    char name[32];
};

static struct mark mark_of(uint32_t group, uint16_t replica)
{
    struct mark m;
    (void)snprintf(m.name, sizeof m.name, "forked-%u-%u", group, replica);
    return m;
}

/* Its node reports a suspect replica without an id. */
bool group_member_is_forked(struct group *g, uint16_t node)
{
    if (node == g->node->identity.node) return group_is_forked(g);
    const struct group_peer *gp = g->px ? group_peer(g, node) : nullptr;
    return gp && gp->suspect && !gp->replica;
}

/* Without the file, as on a full disk, the replica finds the difference again after a restart. */
void fork_on_halted(struct group *g)
{
    struct node *n = g->node;
    struct io_file *file = nullptr;
    g->broken = true;
    rebuild_reset(g);
    g->rebuild.suspect = REPLICA_LOST;
    g->rebuild.reason = mem_strdup("this replica has writes that the group has lost");
    g->leader_hint = 0;
    if (!io_file_open(n->io, mark_of(g->id, g->replica).name, IO_BLOCK, &file))
        io_file_close(n->io, file);
    group_notify_checker(g, NODE_REPLICA_DIVERGED);
    node_log_event(n, LOG_LEVEL_ERROR, "disk",
                   "group %u: this node has applied writes that the other replicas have lost, so "
                   "its replica stops and keeps its data; run `synod doctor`",
                   g->id);
    node_send_state_now(n);
}

void fork_restore(struct group *g)
{
    struct io_file *file = nullptr;
    if (io_file_open(g->node->io, mark_of(g->id, g->replica).name, 0, &file)) return;
    io_file_close(g->node->io, file);
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_FORKED});
}

bool fork_outlasts(const struct group *g, const struct paxos_config *members)
{
    return group_is_forked(g) &&
           members->next_replica - g->config.next_replica < RING_REPLICA_IDS_SKIPPED / 2;
}

int fork_forget(struct io *io, uint32_t group, uint16_t replica)
{
    int error = io_file_remove(io, mark_of(group, replica).name);
    return error == -ENOENT ? 0 : error;
}
