#include "ext/transfer/migrate/checkpoint.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>

#define LINE_BYTES_MAX 224

static const char *const phase_name[] = {[CHECKPOINT_COPYING] = "copying",
                                         [CHECKPOINT_FOLLOWING] = "following",
                                         [CHECKPOINT_SCAN] = "scan"};

bool checkpoint_is_replication_id(struct bytes text)
{
    for (size_t i = 0; i < text.size; i++)
        if (!isxdigit(text.data[i])) return false;
    return text.size == SOURCE_ID_MAX - 1;
}

/* After a failover, or a restart from a dump, a master reports the id of its former stream and the
 * first offset of that stream that it lacks. */
bool checkpoint_is_kept_by(const struct source_info *master, const char *replication_id,
                           int64_t offset)
{
    if (!*replication_id) return true;
    if (strcmp(replication_id, master->replication_id) == 0) return offset <= master->offset;
    return strcmp(replication_id, master->previous_id) == 0 && offset < master->previous_end;
}

void checkpoint_encode(const struct checkpoint *c, struct buf *out)
{
    if (c->phase == CHECKPOINT_NONE) return;
    buf_printf(out,
               "v1 %s url=%016" PRIx64 " owner=%016" PRIx64 " sequence=%" PRIu64
               " replid=%s offset=%" PRId64 " database=%" PRIu64,
               phase_name[c->phase], c->url_hash, c->owner, c->sequence,
               c->replication_id[0] ? c->replication_id : "-", c->position.offset,
               c->position.database);
    if (stale_keys_total(&c->position.stale) == 0) return;
    buf_u8(out, '\n');
    stale_keys_encode(&c->position.stale, out);
}

bool checkpoint_decode(struct checkpoint *c, struct bytes in)
{
    char line[LINE_BYTES_MAX], phase[10];
    int used = 0;
    *c = (struct checkpoint){0};
    if (in.size == 0) return true;
    const uint8_t *newline = memchr(in.data, '\n', in.size);
    size_t size = newline ? (size_t)(newline - in.data) : in.size;
    if (size >= sizeof line) return false;
    memcpy(line, in.data, size);
    line[size] = 0;
    if (sscanf(line,
               "v1 %9s url=%" SCNx64 " owner=%" SCNx64 " sequence=%" SCNu64
               " replid=%40s offset=%" SCNd64 " database=%" SCNu64 "%n",
               phase, &c->url_hash, &c->owner, &c->sequence, c->replication_id, &c->position.offset,
               &c->position.database, &used) != 7)
        return false;
    if (!checkpoint_is_replication_id(bytes_str(c->replication_id))) c->replication_id[0] = 0;
    for (int p = CHECKPOINT_COPYING; p <= CHECKPOINT_SCAN; p++)
        if (strcmp(phase, phase_name[p]) == 0) c->phase = (enum checkpoint_phase)p;
    if (c->phase == CHECKPOINT_NONE || (size_t)used != size || c->position.offset < 0) return false;
    return !newline ||
           stale_keys_decode(&c->position.stale, bytes_of(newline + 1, in.size - size - 1));
}
