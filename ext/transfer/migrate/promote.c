/* CLIENT PAUSE alone cannot end a migration: when the pause ends, the source executes and
 * acknowledges the writes that waited, and synod never receives them. So the pause only covers the
 * wait for the lag, and ends by itself if this process dies. Before synod opens, each server is
 * fenced: min-replicas-to-write is raised until every write fails with NOREPLICAS. Replicas are
 * fenced too, because a failover would otherwise produce a writable master. The offsets are read
 * again after the fence, so nothing depends on the pause having lasted. */
#include "ext/transfer/migrate/promote.h"

#include "base/mem.h"
#include "cli/clock.h"
#include "ext/transfer/migrate/indexes.h"
#include "ext/transfer/migrate/key_copy.h"
#include "ext/transfer/migrate/migration.h"
#include "ext/transfer/migrate/mirror.h"
#include "ext/transfer/migrate/verify.h"

#include <stdio.h>

#define LONG_PAUSE_H 24 /* The pause that replaces the fence where CONFIG is refused. */
#define QUIET_MS     2000
#define LISTED_KEYS  10

struct fence {
    char address[OPTION_ADDRESS_MAX];
    struct fence_settings open; /* The settings to restore. */
};

struct promotion {
    struct sides *sides;
    uint32_t timeout_ms;
    bool force, reversible;
    struct mirror mirror;
    uint64_t feed_created_ms;
    bool has_all_masters;
    bool paused[SOURCE_SHARDS_MAX];
    bool stays_paused[SOURCE_SHARDS_MAX];
    /* As in fence_list_replicas. It only grows, because a promoted replica leaves its master. */
    struct buf replicas;
    struct buf fences; /* An array of struct fence. */
};

static void warn(const char *message)
{
    migrate_log("warning: %s", message);
}

/* Handles the failure in sides->error, which --force overrides. */
static bool forced(struct promotion *p, const char *consequence)
{
    char cause[SOURCE_ERROR_MAX], *error = p->sides->error;
    strcpy(cause, error);
    source_fail(error, p->force ? "%s; %s" : "%s; with --force, %s", cause, consequence);
    if (p->force) warn(error);
    return p->force;
}

/* ---- the state of the migration ---- */

static bool check_complete(struct sides *s)
{
    bool complete = s->checkpoints > 0;
    for (size_t i = 0; i < s->checkpoints; i++)
        complete &= s->checkpoint[i].phase != CHECKPOINT_COPYING;
    return complete || source_fail(s->error, "the copy of the source is incomplete; wait until "
                                             "synod migrate prints \"following\", or if the source "
                                             "is lost, keep what synod has with --abandon");
}

static bool check_no_failures(struct promotion *p)
{
    struct sides *s = p->sides;
    char name[KEY_COPY_NAME_MAX];
    const char *cause = NULL;
    uint64_t total = 0, listed = 0;
    for (size_t i = 0; i < s->checkpoints; i++) {
        const struct stale_keys *stale = &s->checkpoint[i].position.stale;
        struct stale_key key;
        for (size_t at = 0; listed < LISTED_KEYS && stale_keys_next(stale, &at, &key); listed++)
            (void)fprintf(stderr, "not migrated: database %llu, key %s\n",
                          (unsigned long long)key.database, key_copy_name(key.name, name));
        if (stale_keys_total(stale)) cause = stale->cause;
        total += stale_keys_total(stale);
    }
    if (!total) return true;
    source_fail(
        s->error,
        "%llu keys or commands could not be migrated (the latest: %s); delete or change "
        "those keys at the source, and if this error remains, restart the migration with --recopy",
        (unsigned long long)total, cause);
    return forced(p, "they stay missing or out of date");
}

static bool check_indexes(struct promotion *p)
{
    uint64_t missing, extra;
    if (!indexes_compare(p->sides, &missing, &extra)) return false;
    if (!missing) return true;
    source_fail(p->sides->error,
                "synod lacks %llu indexes of the source, and the migration's log has the causes; "
                "at the source, drop them or create them without the unsupported options",
                (unsigned long long)missing);
    return forced(p, "you must create them in synod after the promotion");
}

static bool catch_up(struct promotion *p)
{
    struct sides *s = p->sides;
    for (unsigned i = 0; i < s->layout.shards; i++)
        if (s->master[i].client && !sides_read_info(s, &s->master[i])) return false;
    /* The SCAN fallback makes no progress while any master is unreachable. */
    if (!p->has_all_masters && sides_is_scanning(s)) return true;
    return sides_wait_caught_up(s, p->timeout_ms);
}

/* The migration may still be applying its spool of a master that has died. */
static bool wait_for_spool(struct promotion *p)
{
    struct sides *s = p->sides;
    uint64_t began_ms = clock_ms(), changed_ms = began_ms, last = 0;
    while (clock_ms() - changed_ms < QUIET_MS) {
        uint64_t sum = 0;
        if (!sides_read_status(s)) return false;
        for (size_t i = 0; i < s->checkpoints; i++)
            sum += (uint64_t)s->checkpoint[i].position.offset;
        if (sum != last) changed_ms = clock_ms();
        last = sum;
        if (changed_ms - began_ms > p->timeout_ms)
            return source_fail(s->error, "the migration is still applying writes; check that this "
                                         "machine can reach the source, or raise --timeout");
        sleep_ms(50);
    }
    return true;
}

/* ---- stopping the source's writes ---- */

static bool is_ok(const struct client_reply *r)
{
    return client_reply_is(r, CLIENT_STATUS, "OK");
}

static bool fence_server(struct promotion *p, struct client *c, const char *address)
{
    struct fence f;
    strcpy(f.address, address);
    if (!fence_read(c, &f.open)) return false;
    if (f.open.replicas == FENCE_REPLICAS) f.open.replicas = 0; /* An earlier one was killed. */
    bool fenced = fence_write(c, FENCE_UP);
    /* If the reply was lost, the command may have taken effect. */
    if (fenced || *client_error(c)) buf_append(&p->fences, &f, sizeof f);
    return fenced;
}

static bool fence_replica(struct promotion *p, const char *address)
{
    struct sides *s = p->sides;
    struct source_info info = {0};
    struct client *c = source_connect(s->source, address, SOURCE_TIMEOUT_MS, s->error);
    bool fenced = c && fence_server(p, c, address);
    if (c) (void)source_read_info(c, &info, s->error);
    client_free(c);
    if (info.is_master)
        return source_fail(s->error, "the source is failing over to %s; try again", address);
    if (fenced) return true;
    source_fail(s->error,
                "cannot configure the replica %s, which will accept writes if it becomes "
                "a master; shut it down",
                address);
    return warn(s->error), true;
}

static bool fence_shard(struct promotion *p, unsigned i)
{
    struct source_master *m = &p->sides->master[i];
    if (fence_server(p, m->client, m->address))
        return fence_list_replicas(m->client, &p->replicas), true;
    const struct client_reply *r =
        client_call(m->client, "CLIENT PAUSE %d WRITE", LONG_PAUSE_H * 3600 * 1000);
    if (!r) return source_call_failed(m->client, r, "stop the source's writes", p->sides->error);
    if (is_ok(r)) return p->paused[i] = p->stays_paused[i] = true;
    source_fail(p->sides->error,
                "%s refuses both CONFIG SET and CLIENT PAUSE, so you must stop "
                "its clients yourself",
                m->address);
    return forced(p, "any later write to it is lost");
}

static void pause_source(struct promotion *p)
{
    for (unsigned i = 0; i < p->sides->layout.shards; i++) {
        struct client *c = p->sides->master[i].client;
        if (c) p->paused[i] = is_ok(client_call(c, "CLIENT PAUSE %u WRITE", p->timeout_ms));
    }
}

static bool fence_source(struct promotion *p)
{
    for (unsigned i = 0; i < p->sides->layout.shards; i++)
        if (p->sides->master[i].client && !fence_shard(p, i)) return false;
    for (size_t at = 0; at < p->replicas.size; at += OPTION_ADDRESS_MAX)
        if (!fence_replica(p, (const char *)p->replicas.data + at)) return false;
    return true;
}

/* This function and the next use new connections, because a failure may have broken the old. */
static void unfence_source(struct promotion *p)
{
    char error[SOURCE_ERROR_MAX];
    const struct fence *f = (const struct fence *)p->fences.data;
    for (size_t n = p->fences.size / sizeof *f; n; n--, f++) {
        struct client *c = source_connect(p->sides->source, f->address, SOURCE_TIMEOUT_MS, error);
        if (!c || !fence_write(c, f->open)) {
            source_fail(error,
                        "%s may still refuse writes; send it CONFIG SET "
                        "min-replicas-to-write %lld",
                        f->address, (long long)f->open.replicas);
            warn(error);
        }
        client_free(c);
    }
}

static void unpause_source(struct promotion *p, bool promoted)
{
    char error[SOURCE_ERROR_MAX];
    for (unsigned i = 0; i < p->sides->layout.shards; i++) {
        const char *address = p->sides->master[i].address;
        if (!p->paused[i] || (promoted && p->stays_paused[i])) continue;
        struct client *c = source_connect(p->sides->source, address, SOURCE_TIMEOUT_MS, error);
        if (!c || !is_ok(client_call(c, "CLIENT UNPAUSE"))) {
            source_fail(error, "%s may still be paused; send it CLIENT UNPAUSE", address);
            warn(error);
        }
        client_free(c);
    }
}

/* ---- the way back ---- */

static bool check_reversible(struct promotion *p)
{
    if (!p->reversible) return true;
    return mirror_connect(&p->mirror) && mirror_drop_feed(&p->mirror) &&
           (!p->mirror.has_checkpoint ||
            source_fail(p->sides->error, "the source has the key " MIRROR_KEY "; delete it"));
}

/* Both sides are equal and unchanging now, so the feed gets exactly what the source will lack. */
static bool record_changes(struct promotion *p)
{
    if (!p->reversible) return true;
    if (p->stays_paused[0])
        return source_fail(p->sides->error, "the source refuses CONFIG SET; omit --reversible");
    return mirror_create_feed(&p->mirror, &p->feed_created_ms);
}

/* The checkpoint comes last, because the running migration would copy it. */
static int make_mirror(struct promotion *p)
{
    struct mirror *m = &p->mirror;
    struct mirror_checkpoint first = {.created_ms = p->feed_created_ms};
    if (!p->reversible) return EXIT_DONE;
    bool good = mirror_connect(m) && mirror_fence(m, &first.open) &&
                mirror_read_number(m, "INFO stats", "evicted_keys", &first.evicted_keys);
    first.open = ((const struct fence *)p->fences.data)->open;
    if (!good || !mirror_commit(m, &(struct mirror_batch){0}, first))
        return cli_fail("%s; for a way back, empty the source and run --mirror", p->sides->error);
    /* synod then warns if --mirror is never started. */
    if (p->sides->synod.client) (void)mirror_acknowledge(m, p->sides->synod.client, false);
    printf("to keep the source current, run this command with --mirror in place of --promote "
           "--reversible\n");
    return EXIT_DONE;
}

/* ---- the steps ---- */

/* With a mistyped URL, --force would otherwise take a running source for a lost one. */
static bool check_url(struct sides *s)
{
    char cause[SOURCE_ERROR_MAX];
    for (unsigned i = 0; i < s->layout.shards; i++)
        if (s->master[i].client) return true; /* Its replication id will identify the source. */
    strcpy(cause, s->error);
    return s->checkpoint[0].url_hash == s->source->url_hash ||
           source_fail(s->error, "%s; the migration was started with another URL, so use that one",
                       cause);
}

/* Does everything that needs no pause, so that the pause is short and a refusal costs nothing. */
static bool prepare(struct promotion *p)
{
    struct sides *s = p->sides;
    if (!check_complete(s) || !check_reversible(p)) return false;
    p->has_all_masters = sides_connect_source(s);
    if (!check_url(s)) return false;
    if (!p->has_all_masters &&
        !forced(p, "writes that synod has not received from an unreachable master are lost, and "
                   "you must keep that master from restarting"))
        return false;
    if (p->has_all_masters && !sides_is_scanning(s) && s->checkpoints != s->layout.shards)
        return source_fail(s->error, "the source has %u masters, but synod has a copy of %zu",
                           s->layout.shards, s->checkpoints);
    for (unsigned i = 0; i < s->layout.shards; i++)
        if (s->master[i].client) fence_list_replicas(s->master[i].client, &p->replicas);
    return catch_up(p) && (p->force || (check_no_failures(p) && check_indexes(p))) &&
           (sides_check_maxmemory(s) || forced(p, "synod evicts keys or rejects writes"));
}

/* Notifications can miss a change, so a copy by SCAN is compared with the source. That may take
 * long, and the preparation is therefore repeated. */
static bool check_scanned_copy(struct promotion *p, const char *at)
{
    if (p->force || !sides_is_scanning(p->sides)) return true;
    if (migrate_verify(p->sides->source, at, p->timeout_ms, false) != EXIT_FAILED)
        return prepare(p);
    return source_fail(p->sides->error, "the copy has failed the comparison with the source; run "
                                        "--verify --repair, or skip the comparison with --force");
}

static bool stop_source(struct promotion *p)
{
    struct sides *s = p->sides;
    pause_source(p);
    return catch_up(p) && fence_source(p) && catch_up(p) &&
           (p->has_all_masters ? sides_check_layout(s) : wait_for_spool(p)) &&
           sides_read_status(s) && check_complete(s) && check_no_failures(p) && check_indexes(p) &&
           record_changes(p);
}

static void print_source_state(const struct promotion *p)
{
    const struct fence *f = (const struct fence *)p->fences.data;
    for (size_t n = p->fences.size / sizeof *f; n; n--, f++)
        printf("%s refuses writes until it restarts; to undo that, send it CONFIG SET "
               "min-replicas-to-write %lld\n",
               f->address, (long long)f->open.replicas);
    for (unsigned i = 0; i < p->sides->layout.shards; i++)
        if (p->stays_paused[i])
            printf("%s refuses CONFIG SET, so its writes are only paused, for %d hours or until a "
                   "failover or CLIENT UNPAUSE; move its clients before then\n",
                   p->sides->master[i].address, LONG_PAUSE_H);
    (void)fflush(stdout);
}

/* From here on the source stays fenced, because synod may be accepting writes. */
static int open_synod(struct sides *s)
{
    if (!sides_call(s, "SYNOD FOLLOW STOP") || !sides_read_status(s))
        return cli_fail("%s; synod may already accept writes, so the source stays closed; run "
                        "--promote again",
                        s->error);
    if (!check_complete(s))
        return cli_fail("the migration began a new copy during the promotion, so synod is "
                        "incomplete; reopen the source and migrate again");
    return EXIT_DONE;
}

/* Another --promote that failed, or a restart, may have lifted a fence before synod opened. */
static int check_fences(const struct promotion *p)
{
    char error[SOURCE_ERROR_MAX];
    int status = EXIT_DONE;
    const struct fence *f = (const struct fence *)p->fences.data;
    for (size_t n = p->fences.size / sizeof *f; n; n--, f++) {
        struct client *c = source_connect(p->sides->source, f->address, SOURCE_TIMEOUT_MS, error);
        struct fence_settings now;
        if (c && fence_read(c, &now) && !fence_is_up(now)) {
            (void)fence_write(c, FENCE_UP);
            status = cli_fail("synod accepts writes, but %s was reopened during the promotion and "
                              "may have newer data; run --verify before you move any client",
                              f->address);
        }
        client_free(c);
    }
    return status;
}

/* Reopens the source, unless another --promote was faster. --abandon leaves no checkpoints. */
static int give_up(struct promotion *p)
{
    struct sides *s = p->sides;
    char cause[SOURCE_ERROR_MAX];
    strcpy(cause, s->error);
    if (p->fences.size) (void)sides_read_status(s);
    bool promoted = !sides_is_following(s) && s->checkpoints;
    if (promoted) warn("another --promote has opened synod, so the source stays closed");
    if (!promoted) unfence_source(p);
    unpause_source(p, promoted);
    if (!promoted && p->reversible) (void)mirror_drop_feed(&p->mirror);
    return cli_fail("cannot promote: %s", cause);
}

static int promote(struct promotion *p, const char *at)
{
    struct sides *s = p->sides;
    if (!prepare(p) || !check_scanned_copy(p, at)) return cli_fail("cannot promote: %s", s->error);

    /* A signal now makes the waits fail, so that the source is reopened. */
    sides_block_signals();
    uint64_t began_ms = clock_ms();
    if (!stop_source(p)) return give_up(p);
    if (!p->reversible) print_source_state(p);
    int status = open_synod(s);
    unpause_source(p, true);
    uint64_t stopped_ms = clock_ms() - began_ms;
    if (status == EXIT_DONE) status = check_fences(p);
    if (status == EXIT_DONE)
        printf("promoted: synod accepts writes; writes were stopped for %llu ms\n",
               (unsigned long long)stopped_ms);
    return status == EXIT_DONE ? make_mirror(p) : status;
}

int migrate_promote(const struct source *source, const char *at, uint32_t timeout_ms, bool force,
                    bool reversible)
{
    struct promotion p = {.sides = sides_open(source, at),
                          .timeout_ms = timeout_ms,
                          .force = force,
                          .reversible = reversible};
    if (!p.sides) return EXIT_FAILED;
    p.mirror.sides = p.sides;
    int status;
    if (p.sides->has_switch_note)
        status = cli_fail("cannot promote: no migration is running, because synod was promoted "
                          "before and has seen a --switch-back");
    else if (sides_is_following(p.sides))
        status = promote(&p, at);
    else if (!check_complete(p.sides))
        status = cli_fail("cannot promote: synod has no complete copy of a source; run synod "
                          "migrate first");
    else if ((status = open_synod(p.sides)) == EXIT_DONE)
        printf("the migration has already ended, and synod accepts writes\n");
    buf_deinit(&p.fences), buf_deinit(&p.replicas);
    mirror_deinit(&p.mirror);
    sides_free(p.sides);
    return status;
}
