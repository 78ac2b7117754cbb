/* Counts the job state that remains on a node, so that tests and the simulator can check
 * for leaks. */
#include "features/jobs/node/jobs.h"
#include "shard/key_layout.h"
#include "shard/shard.h"
#include "store/layers.h"

static bool count_row(void *ctx, struct bytes key, struct bytes value)
{
    uint32_t *rows = ctx;
    (void)value;
    *rows +=
        /* A staged piece has an 's' row and a 't' row (features/jobs/job.h). Count only the
         * latter. */
        key.data[KEYS_SYSTEM_HEAD] != 's';
    return true;
}

void node_jobs(struct node *n, struct node_jobs *out)
{
    struct tasks_load load = tasks_load(n);
    struct buf lo = {0}, hi = {0};
    *out = (struct node_jobs){.attempts = load.running + load.waiting, .bytes = load.output_bytes};
    if (!n->group_count || !n->group[0]->shard || n->identity.witness) return;
    keys_kind(&lo, 0, KEYS_JOB);
    keys_kind(&hi, 0, KEYS_JOB + 1);
    (void)layers_range_applied(n->group[0]->shard->layers, buf_bytes(&lo), buf_bytes(&hi), true,
                               count_row, &out->rows);
    buf_deinit(&lo), buf_deinit(&hi);
}
