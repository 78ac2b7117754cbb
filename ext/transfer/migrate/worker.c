/* The worker thread brings a shard's spool into synod: first the dump, if there is one, and then
 * the stream. The checkpoint says "copying" from before the first write of a copy until after its
 * last, so an interrupted copy is always repeated. */
#include "ext/transfer/migrate/migration.h"

#include "cli/clock.h"

#include <stdio.h>

#define READ_BYTES (1u << 20)
#define IDLE_MS    100
#define WAIT_MS    20

/* ---- checkpoints ---- */

static const struct client_reply *check_reply(struct migrate_shard *s, const struct client_reply *r)
{
    if (!r || r->type != CLIENT_ERROR) return r;
    if (client_reply_code(r) == ERROR_NOTFOLLOWING)
        round_end(s->round, ROUND_RESTART);
    else
        (void)shard_fail(s, "synod rejected a command of the migration: %.*s", (int)r->text.size,
                         r->text.data);
    return NULL;
}

const struct client_reply *shard_write(struct migrate_shard *s, size_t argc,
                                       const struct bytes *argv)
{
    return check_reply(s, control_write(&s->control, argc, argv));
}

static void set_stored(struct migrate_shard *s, struct bytes stored)
{
    buf_clear(&s->stored);
    buf_append_bytes(&s->stored, stored);
}

/* Stores s->checkpoint in place of whatever this run has stored last. That is not known after a
 * lost reply, or if an applier was stopped with a batch in flight. */
static bool store_checkpoint(struct migrate_shard *s)
{
    SCOPED_BUF next = {0};
    struct control_status status;
    const struct client_reply *r;
    s->checkpoint.sequence++;
    checkpoint_encode(&s->checkpoint, &next);
    for (;;) {
        r = control_advance(&s->control, bytes_str(s->name), buf_bytes(&s->stored),
                            buf_bytes(&next));
        if (client_reply_code(r) != ERROR_CHECKPOINT) break;
        if (!control_status(&s->control, &status)) {
            if (!s->control.client.stopped) round_end(s->round, ROUND_FAILED);
            r = NULL;
            break;
        }
        set_stored(s, control_checkpoint(&status, s->name));
    }
    bool stored = check_reply(s, r) != NULL;
    if (stored) set_stored(s, buf_bytes(&next));
    return stored;
}

/* Keeps the replication id and the offset, because synod keeps the writes up to there for now. */
static bool store_copying(struct migrate_shard *s)
{
    s->checkpoint.phase = CHECKPOINT_COPYING;
    s->checkpoint.position = (struct applier_position){.offset = s->checkpoint.position.offset};
    s->stale_keys = 0;
    return store_checkpoint(s);
}

/* ---- the dump ---- */

/* Returns false if the worker cannot continue in this round. */
static bool copy_dump(struct migrate_shard *s, const struct spool_state *spool, bool needs_clear)
{
    struct checkpoint *c = &s->checkpoint;
    s->worker_state = WORKER_COPYING;
    c->position.offset = spool->applied;
    memcpy(c->replication_id, spool->replication_id, sizeof c->replication_id);
    if (!store_copying(s)) return false;
    enum copy_result result = copy_run(s, spool->generation, needs_clear, &c->position.stale);
    if (result == COPY_INTERRUPTED) return false;
    c->phase = CHECKPOINT_FOLLOWING;
    if (!store_checkpoint(s)) return false;
    spool_release(s->spool, spool->generation, spool->applied);
    return result == COPY_DONE;
}

/* ---- the stream ---- */

struct follow {
    struct migrate_shard *shard;
    uint64_t generation;
    struct applier *applier;
    char master[OPTION_ADDRESS_MAX]; /* As last given to the applier. */
};

static void encode(void *ctx, const struct applier_position *position, struct buf *out)
{
    struct checkpoint *c = &((struct follow *)ctx)->shard->checkpoint;
    c->sequence++;
    c->position = *position;
    checkpoint_encode(c, out);
}

static void report(void *ctx, const char *line)
{
    shard_log(((struct follow *)ctx)->shard, "warning: %s", line);
}

static bool should_stop(void *ctx)
{
    const struct follow *f = ctx;
    return f->shard->round->end != ROUND_RUNNING ||
           spool_state(f->shard->spool).generation != f->generation;
}

static void update_master(struct follow *f, const char *replication_id)
{
    char master[OPTION_ADDRESS_MAX], *known_id = f->shard->checkpoint.replication_id;
    shard_master(f->shard, master);
    if (strcmp(master, f->master) == 0 && strcmp(replication_id, known_id) == 0) return;
    memcpy(f->master, master, sizeof master);
    memcpy(known_id, replication_id, SOURCE_ID_MAX);
    applier_set_master(f->applier, f->master, known_id);
}

static enum applier_result apply_spool(struct follow *f)
{
    struct migrate_shard *s = f->shard;
    SCOPED_BUF chunk = {0};
    struct spool_state spool;
    enum applier_result result = APPLIER_OK;
    int64_t fed = applier_position(f->applier)->offset;
    while (result == APPLIER_OK) {
        if (!spool_read(s->spool, f->generation, READ_BYTES, IDLE_MS, &chunk, &spool))
            (void)shard_spool_failed(s);
        if (should_stop(f)) break;
        update_master(f, spool.replication_id);
        fed += (int64_t)chunk.size;
        if (chunk.size) result = applier_feed(f->applier, buf_bytes(&chunk));
        if (result == APPLIER_OK && fed == spool.end) result = applier_commit(f->applier);
        s->written_offset = applier_written_offset(f->applier);
        if (result == APPLIER_OK && fed == spool.end) s->drained_offset = fed;
        const struct applier_position *committed = applier_position(f->applier);
        spool_release(s->spool, f->generation, committed->offset);
        s->stale_keys = stale_keys_total(&committed->stale);
    }
    s->drained_offset = -1;
    return result;
}

/* Returns when the round has ended, or when the shard needs a new dump. */
static void follow_stream(struct migrate_shard *s, uint64_t generation)
{
    struct follow f = {.shard = s, .generation = generation};
    const char *at = control_live_address(&s->control);
    if (!at) return;
    const struct applier_options options = {.at = at,
                                            .run = s->control.run,
                                            .name = s->name,
                                            .checkpoint = buf_bytes(&s->stored),
                                            .position = &s->checkpoint.position,
                                            .source = s->round->source,
                                            .slots = s->round->is_cluster ? s->slots : NULL,
                                            .encode = encode,
                                            .report = report,
                                            .should_stop = should_stop,
                                            .ctx = &f};
    f.applier = applier_new(&options);
    s->stale_keys = stale_keys_total(&s->checkpoint.position.stale);
    if (s->stale_keys)
        shard_log(s, "warning: %llu keys differ from the source; the latest cause: %s",
                  (unsigned long long)s->stale_keys, s->checkpoint.position.stale.cause);
    s->worker_state = WORKER_FOLLOWING;
    switch (apply_spool(&f)) {
    case APPLIER_OK:
    case APPLIER_STOPPED: break;
    case APPLIER_NOT_FOLLOWING: round_end(s->round, ROUND_RESTART); break;
    case APPLIER_FENCED:
        shard_log(s, "warning: %s", applier_error(f.applier));
        round_end(s->round, ROUND_RESTART);
        break;
    case APPLIER_NEEDS_COPY:
        shard_log(s, "warning: %s; the data is copied again", applier_error(f.applier));
        s->needs_dump = true;
        break;
    case APPLIER_SLOTS_MOVED:
        shard_log(s, "%s", applier_error(f.applier));
        round_end(s->round, ROUND_SLOTS_MOVED);
        break;
    case APPLIER_FAILED: (void)shard_fail(s, "%s", applier_error(f.applier)); break;
    }
    set_stored(s, applier_checkpoint(f.applier));
    applier_free(f.applier);
}

void *shard_worker_main(void *shard)
{
    struct migrate_shard *s = shard;
    uint64_t finished = UINT64_MAX; /* A generation that is of no further use. */
    bool is_empty = s->starts_empty;
    if (is_empty && !store_copying(s)) return NULL;
    while (round_sleep(s->round, WAIT_MS)) {
        /* A dump that an earlier process has left is used only if the source can continue it. */
        bool has_linked = s->has_linked;
        struct spool_state spool = spool_state(s->spool);
        if (!spool.has_position || spool.generation == finished || (spool.has_dump && !has_linked))
            continue;
        if (spool.has_dump && !copy_dump(s, &spool, !is_empty)) break;
        is_empty = false;
        follow_stream(s, spool.generation);
        finished = spool.generation;
        s->worker_state = WORKER_WAITING;
        /* The data is now known to be outdated, which --promote must be able to see. */
        if (s->round->end != ROUND_RUNNING || !store_copying(s)) break;
    }
    s->worker_state = WORKER_NEEDS_ROUND;
    return NULL;
}
