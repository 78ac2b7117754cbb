/* Takes the place of the indexer in a program that has none (redis/index/indexer.h). Its writes,
 * flushes and splits would leave the rows of an index wrong without a trace, so the node stops
 * instead of leading a group that has indexes. As a follower, it keeps their rows intact. */
#include "node/core/feature.h"
#include "node/replica/leader_hooks.h"
#include "redis/index/catalog.h"
#include "shard/effects.h"
#include "redis/index/indexer.h"

static void check_catalog(struct group *g, struct bytes row)
{
    struct catalog c;
    if (catalog_decode(row, &c) && !c.entries.size) return;
    node_fatal(g->node,
               "cannot lead group %u: it has search indexes, and this build lacks the extension "
               "that maintains them; run a build that has it",
               g->id);
}

static bool term_begin(struct group *g)
{
    SCOPED_BUF key = {0};
    struct bytes row;
    if (indexer_get()) return true;
    keys_kind(&key, g->shard->slot_lo, KEYS_INDEX_CATALOG);
    enum engine_result result = layers_get(g->shard->layers, buf_bytes(&key), true, &row);
    if (result == ENGINE_FOUND) check_catalog(g, row);
    return result != ENGINE_E_IO;
}

/* A standby's step, or another node's transaction, may bring the first index. */
static void internal_command_ran(struct group *g, const struct command *cmd,
                                 const struct cmd_args *a)
{
    struct effect e;
    (void)cmd;
    (void)a;
    if (indexer_get()) return;
    for (struct reader r = reader_of(buf_bytes(&g->node->view.effects)); effects_next(&r, &e) == 1;)
        if (e.op == EFFECT_PUT && e.key.data[2] == KEYS_INDEX_CATALOG) check_catalog(g, e.value);
}

static const struct leader_hooks leader = {.term_begin = term_begin};

static const struct feature no_indexer_feature = {
    .leader = &leader,
    .internal_command_ran = internal_command_ran,
};
EXTENSION_ADD(features, no_indexer_feature);
