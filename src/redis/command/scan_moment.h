/* KEYS and DBSIZE as transactions of their own, so that they show one moment of several groups.
 *
 * Like a search (redis/index/scatter.h), they make the writers of their database wait until every
 * group has counted its keys or pinned its state. The groups then list their keys in parallel.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_REDIS_COMMAND_SCAN_MOMENT_H
#define SYNOD_REDIS_COMMAND_SCAN_MOMENT_H

#include "redis/command/command.h"

constexpr uint8_t SCAN_MOMENT_CLUSTER_VERSION = 28;

[[nodiscard]] static inline bool scan_moment_accepts(const struct command *c)
{
    return c->flags & CMD_SCANS_KEYSPACE &&
           (c->fanout == CMD_FANOUT_SUM || c->fanout == CMD_FANOUT_CONCAT);
}

/* Runs KEYS, or DBSIZE if `pattern` is nullptr, at a coordinator. No other command may follow in
 * its transaction. */
void scan_moment_run(struct view *v, const struct bytes *pattern, struct reply *out);

#endif
