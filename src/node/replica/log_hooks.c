/* Calls the features that read the committed log (log_hooks.h). */
#include "node/replica/log_hooks.h"
#include "node/core/feature.h"

void log_hooks_applying(struct group *g, const struct paxos_entry *e)
{
    FEATURE_FOR_EACH (g->node, f)
        if (f->log && f->log->applying) f->log->applying(g, e);
}

uint64_t log_hooks_needed(const struct group *g)
{
    uint64_t lowest = UINT64_MAX;
    FEATURE_FOR_EACH (g->node, f) {
        uint64_t needed = f->log && f->log->needed ? f->log->needed(g) : UINT64_MAX;
        if (needed < lowest) lowest = needed;
    }
    return lowest;
}

void log_hooks_replica_stopping(struct group *g)
{
    FEATURE_FOR_EACH (g->node, f)
        if (f->log && f->log->replica_stopping) f->log->replica_stopping(g);
}

bool log_hooks_save_log(const struct group *g)
{
    FEATURE_FOR_EACH (g->node, f)
        if (f->log && f->log->save_log) return f->log->save_log(g);
    return false;
}

void log_hooks_recovered(struct node *n, const struct wal_record *r)
{
    FEATURE_FOR_EACH (n, f)
        if (f->log && f->log->recovered) f->log->recovered(n, r);
}

bool log_hooks_keeps_log(const struct node *n, uint32_t group)
{
    FEATURE_FOR_EACH (n, f)
        if (f->log && f->log->keeps_log) return f->log->keeps_log(n, group);
    return false;
}

bool log_hooks_drop_log(struct group *g, bool may_wait)
{
    FEATURE_FOR_EACH (g->node, f)
        if (f->log && f->log->drop_log) return f->log->drop_log(g, may_wait);
    return false;
}
