/* Adds copies of machines to a cluster of three nodes (cluster.h). Each function returns the number
 * of the new host, which is not started yet. */
#ifndef SYNOD_TESTS_NODE_COPIES_H
#define SYNOD_TESTS_NODE_COPIES_H

#include "cluster.h"

/* A twin has the configuration of node `of`, and an empty disk. */
static inline uint32_t add_twin(struct cluster *c, uint32_t of)
{
    static char bound[CLUSTER_MAX][2][32];
    uint32_t i = c->nodes;
    struct member *m = &c->member[i];
    cluster_prepare_join(c, i, (of + 1) % 3, false);
    memcpy(bound[i][0], m->listen, sizeof m->listen);
    memcpy(bound[i][1], m->peer, sizeof m->peer);
    m->config.bind = (struct node_bind){.client = bound[i][0], .peer = bound[i][1]};
    m->config.peer = c->member[of].peer;
    m->may_exit = true;
    return i;
}

static inline uint32_t add_clone(struct cluster *c, uint32_t of)
{
    uint32_t i = add_twin(c, of);
    struct member *m = &c->member[i];
    m->config.seeds.list = NULL;
    m->copy = world_copy_disk(c->w, of);
    m->disk_copy = engine_mem_disk_copy(c->member[of].disk);
    cluster_restore_disk(c, i);
    return i;
}

#endif
