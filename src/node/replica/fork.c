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
    (void)snprintf(m.name, sizeof m.name, FORK_FILE_PREFIX "%u-%u", group, replica);
    return m;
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
    n->hooks.replica->slots_changed(n); /* the replica's splits no longer count for routing */
    node_send_state_now(n);
}

bool fork_is_marked(struct io *io, uint32_t group, uint16_t replica)
{
    struct io_file *file = nullptr;
    if (io_file_open(io, mark_of(group, replica).name, 0, &file)) return false;
    io_file_close(io, file);
    return true;
}

void fork_restore(struct group *g)
{
    if (fork_is_marked(g->node->io, g->id, g->replica))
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
