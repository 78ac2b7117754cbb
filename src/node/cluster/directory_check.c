#include "node/cluster/directory_check.h"

#include "base/advice.h"
#include "base/array.h"
#include "base/map.h"
#include "base/mem.h"
#include "node/wire/identity.h"
#include "shard/metadata.h"
#include "store/wal_end.h"
#include "store/wal_scan.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

/* Consecutive log positions. */
struct run {
    uint64_t first, last;
};

/* The state of one group in the engine and in the WAL. A replica id of 0 stands for none. */
struct group_facts {
    uint16_t stored_replica, logged_replica;
    uint8_t state;
    uint64_t applied, chosen;
    struct run *run; /* The stored replica's entries after `applied`, in any order. */
    size_t run_count, run_capacity;
};

struct facts {
    struct map groups;
    bool has_records, has_flushed;
};

static struct group_facts *facts_of(struct facts *f, uint32_t group)
{
    struct group_facts *g = map_get(&f->groups, group);
    if (!g) map_put(&f->groups, group, g = mem_zalloc(sizeof *g));
    return g;
}

static void facts_deinit(struct facts *f)
{
    uint64_t id;
    void *g;
    for (size_t at = 0; map_next(&f->groups, &at, &id, &g);) {
        mem_free(((struct group_facts *)g)->run);
        mem_free(g);
    }
    map_deinit(&f->groups);
}

static void note_stored(void *ctx, const struct shard_record *r)
{
    struct facts *f = ctx;
    *facts_of(f, r->group) = (struct group_facts){
        .stored_replica = r->replica, .state = r->state, .applied = r->applied};
    f->has_records = true;
    f->has_flushed |= r->last_valid.origin != 0;
}

static void note_position(struct group_facts *g, uint64_t position)
{
    if (g->run_count && position == g->run[g->run_count - 1].last + 1) {
        g->run[g->run_count - 1].last = position;
        return;
    }
    ARRAY_RESERVE(g->run, g->run_capacity, g->run_count + 1);
    g->run[g->run_count++] = (struct run){position, position};
}

static void note_logged(void *ctx, const struct wal_location *, uint64_t,
                        const struct wal_record *r)
{
    /* The backup keeps the logs of former replicas under ids that no group has. */
    if (r->type == WAL_MARKER || r->group > RING_GROUP_ID_MAX) return;
    struct group_facts *g = facts_of(ctx, r->group);
    if (r->type == WAL_DROP) g->logged_replica = 0;
    if (r->replica > g->logged_replica) g->logged_replica = r->replica;
    if (r->replica != g->stored_replica || g->state == SHARD_DEAD) return;
    g->chosen = u64_max(g->chosen, r->chosen);
    if (r->type == WAL_ENTRY && r->entry.position > g->applied) note_position(g, r->entry.position);
}

static int compare_runs(const void *x, const void *y)
{
    const struct run *a = x, *b = y;
    return (a->first > b->first) - (a->first < b->first);
}

/* Returns the first position that the replica has had, but that neither the engine nor the WAL has,
 * or 0. A replica that waits for a snapshot needs no entries up to its chosen position. */
static uint64_t first_lost(struct group_facts *g)
{
    uint64_t end = g->applied;
    if (g->run_count) qsort(g->run, g->run_count, sizeof *g->run, compare_runs);
    for (size_t i = 0; i < g->run_count; i++) {
        if (g->run[i].first > end + 1) return end + 1;
        end = u64_max(end, g->run[i].last);
    }
    return g->state == SHARD_LIVE && g->chosen > end ? end + 1 : 0;
}

/* The record of a later group at the same position replaces a tombstone (replica_lifecycle.c). */
static bool is_superseded(const struct facts *f, uint32_t group)
{
    uint64_t id;
    void *other;
    for (size_t at = 0; map_next(&f->groups, &at, &id, &other);)
        if (id > group && ring_group_position((uint32_t)id) == ring_group_position(group) &&
            ((struct group_facts *)other)->stored_replica)
            return true;
    return false;
}

static bool store_meets_log(struct facts *f, char *error, size_t error_size)
{
    uint64_t id;
    void *value;
    for (size_t at = 0; map_next(&f->groups, &at, &id, &value);) {
        struct group_facts *g = value;
        uint64_t lost = first_lost(g);
        char what[48] = "the replica";
        if (lost) (void)snprintf(what, sizeof what, "position %" PRIu64, lost);
        if (!lost && (g->logged_replica <= g->stored_replica || is_superseded(f, (uint32_t)id)))
            continue;
        (void)snprintf(error, error_size,
                       "the storage engine is damaged, or older than the write-ahead log: it lacks "
                       "%s of group %" PRIu64 "; " ADVICE_REJOIN,
                       what, id);
        return false;
    }
    return true;
}

/* A node creates its store, then its identity, its replicas and its WAL, and then takes part. Only
 * a node that has bootstrapped alone may count as a member before it has a WAL. */
static const char *find_missing_part(struct io *io, const struct facts *f, bool has_store,
                                     bool has_log)
{
    struct identity id;
    struct io_file *map = nullptr;
    enum identity_result result = identity_load(io, &id);
    if (result == IDENTITY_E_IO) return nullptr; /* node_new reports it */
    if (result != IDENTITY_FOUND && !has_log && !f->has_records) return nullptr;
    if (result == IDENTITY_NONE) return "the data directory has data but no identity file";
    if (result == IDENTITY_E_DAMAGED) return "the identity file is damaged";
    if (!id.node) return f->has_records ? "the identity file is older than the data" : nullptr;
    if (!has_store) return "the node's store is empty or missing";
    if (has_log || !id.bootstrapped) return nullptr;
    bool has_map = io_file_open(io, "ring", 0, &map) == 0;
    if (has_map) io_file_close(io, map);
    bool had_log = id.node_count != 1 || has_map || f->has_flushed || wal_end_load(io).lsn;
    return had_log ? "the write-ahead log is missing" : nullptr;
}

static enum directory_verdict check(struct io *io, struct keyring *keyring, struct facts *f,
                                    bool has_store, char *error, size_t error_size)
{
    struct scan scan;
    enum wal_open_result result =
        scan_run(&scan, io, keyring, &(struct scan_sink){.record = note_logged, .ctx = f});
    bool has_log = scan.count;
    if (result != WAL_OPENED) (void)snprintf(error, error_size, "%s", scan.message);
    scan_deinit(&scan);
    if (result != WAL_OPENED)
        return result == WAL_E_CORRUPT ? DIRECTORY_DAMAGED : DIRECTORY_UNAVAILABLE;
    const char *missing = find_missing_part(io, f, has_store, has_log);
    if (missing)
        (void)snprintf(error, error_size, "%s; put the files back, or " ADVICE_REJOIN, missing);
    return !missing && store_meets_log(f, error, error_size) ? DIRECTORY_SOUND : DIRECTORY_DAMAGED;
}

enum directory_verdict directory_check(struct io *io, struct keyring *keyring,
                                       struct engine *engine, char *error, size_t error_size)
{
    struct facts f = {};
    enum directory_verdict verdict =
        engine && !shard_list(engine, note_stored, &f, error, error_size)
            ? DIRECTORY_DAMAGED
            : check(io, keyring, &f, engine, error, error_size);
    facts_deinit(&f);
    return verdict;
}
