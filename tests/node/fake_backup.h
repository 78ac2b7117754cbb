/* Plays the part of `synod repair --from` for a simulated node. */
#ifndef SYNOD_TESTS_NODE_FAKE_BACKUP_H
#define SYNOD_TESTS_NODE_FAKE_BACKUP_H

#include "base/assert.h"
#include "node/groups/groups.h"
#include "node/groups/repair.h"
#include "store/engine_mem.h"

/* Answers the node's waiting request, if there is one, with the rows of `disk`. Its corrupt rows
 * count as intact. `ts` is the commit timestamp of that state. Call it within the node's host. */
static inline void fake_backup_answer(struct node *n, struct engine_mem_disk *disk, uint64_t ts)
{
    SCOPED_BUF request = {};
    SCOPED_BUF answer = {};
    struct diff_message m;
    node_begin_event(n);
    (void)repair_poll_backup(n, &request);
    if (!diff_message_decode(buf_bytes(&request), &m) || m.position > ts) return;
    struct engine_mem_disk *copy = engine_mem_disk_copy(disk);
    struct engine *e = engine_mem_open(copy);
    struct layers *layers = layers_new(
        &(struct layers_options){.engine = e, .hi = BYTES("\xff"), .applied_key = BYTES("\xff")});
    struct layers_rows *rows = layers_rows_new(layers);
    bool is_read = diff_answer(rows, &m.request, 4000, &answer);
    layers_rows_free(rows);
    layers_free(layers);
    engine_close(e);
    engine_mem_disk_free(copy);
    m = (struct diff_message){
        DIFF_ANSWER, m.group, {.seed = m.request.seed}, ts, .answer = buf_bytes(&answer)};
    bool is_taken = repair_on_message(n, REPAIR_BACKUP, group_find(n, m.group), &m);
    ASSERT(is_read && is_taken);
}

#endif
