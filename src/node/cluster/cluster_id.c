/* Derives the id of a new cluster from its initial nodes and any restored rows, so that each node
 * computes the same id. */
#include "node/cluster/cluster.h"
#include "base/hash.h"

uint64_t cluster_id_of_addresses(const struct identity *id)
{
    uint64_t h = 0x73796e6f64u ^ id->restored;
    for (int i = 1; i <= id->node_count; i++) h = hash64(bytes_str(id->address[i]), h);
    return h;
}

/* Covers everything on which the initial nodes must agree. Because it includes their disks, a
 * second cluster with the same names gets another id, and the two reject each other. */
uint64_t cluster_id_of_seeds(const struct identity *id)
{
    uint64_t h = hash64(bytes_str(id->colocation.text), cluster_id_of_addresses(id));
    for (int i = 1; i <= id->node_count; i++) h = hash_mix(h ^ id->disks[i]);
    return hash_mix(h ^ ((uint64_t)id->groups << 32 | id->replicas)) | 1;
}

bool bootstrap_was_seeded(const struct identity *id)
{
    return id->node_count && id->cluster == cluster_id_of_seeds(id);
}
