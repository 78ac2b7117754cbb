/* Makes a mirror the application's database. The command applies the feed itself, so it also works
 * if no --mirror runs. At most one side accepts writes at any time: follow mode stops those of
 * synod before the server's fence is removed, and ends again only if that fence certainly stands.
 */
#include "ext/transfer/migrate/mirror.h"

#include "base/date.h"
#include "features/backup/archive/index.h"
#include "base/array.h"
#include "cli/clock.h"
#include "ext/transfer/link/plan.h"
#include "ext/transfer/migrate/indexes.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define CLOCK_AHEAD_MAX_MS 10000
#define QUIET_MS           3000
#define RETRY_MS           20

struct switch_back {
    struct mirror mirror;
    uint32_t timeout_ms;
    bool force;
    bool has_stopped_synod;
    uint64_t expiries; /* The server's count of them at the start. */
    bool may_be_open;  /* The server may accept writes. */
};

/* Handles the failure in sides->error, which --force overrides. */
static bool forced(struct switch_back *b)
{
    if (b->force) migrate_log("warning: %s", b->mirror.sides->error);
    return b->force || mirror_fail(&b->mirror, MIRROR_STOP, "%s, or accept that with --force",
                                   b->mirror.sides->error);
}

/* While synod accepts writes, a large value may change faster than it is copied. */
static bool has_enough_keys(const struct mirror *m)
{
    return m->applies_at_once ? mirror_has_all_keys(m)
                              : !m->checkpoint.scan_dbs && m->stale <= MIRROR_KEYS_MAX;
}

/* Returns once the server has every change that was committed or prepared before the call. A
 * group's marker follows the events of all transactions that were prepared before it. */
static bool catch_up(struct switch_back *b)
{
    struct mirror *m = &b->mirror;
    uint64_t deadline_ms = clock_ms() + b->timeout_ms, goal_ms = 0;
    bool good = false;
    while (!good || m->checkpoint.complete_ms <= goal_ms || !has_enough_keys(m)) {
        if (sides_is_interrupted()) return mirror_fail(m, MIRROR_STOP, "interrupted by a signal");
        if (clock_ms() > deadline_ms)
            return good && mirror_fail(m, MIRROR_STOP,
                                       "the mirror %s; wait until --mirror reports a low lag, or "
                                       "raise --timeout",
                                       has_enough_keys(m) ? "lags" : "is incomplete");
        if (good)
            good = mirror_advance(m);
        else
            good = mirror_resume(m) && (goal_ms || mirror_read_time(m, &goal_ms));
        if (!good && m->failure >= MIRROR_STOP) return false;
        if (!good) sleep_ms(RETRY_MS);
    }
    return true;
}

/* ---- what the server lacks ---- */

static bool check_refused(struct switch_back *b)
{
    struct mirror *m = &b->mirror;
    if (!m->refused) return true;
    (void)fwrite(m->refusals.data, 1, m->refusals.size, stderr);
    mirror_fail(m, MIRROR_STOP,
                "the mirror lacks %" PRIu64 " keys that it cannot store; change or delete them",
                m->refused);
    return forced(b);
}

static bool check_evictions(struct switch_back *b)
{
    struct mirror *m = &b->mirror;
    if (!m->checkpoint.has_evicted) return true;
    mirror_fail(m, MIRROR_STOP,
                "the mirror has evicted keys; raise its maxmemory and run --mirror with --recopy");
    return forced(b);
}

static bool check_clock(struct switch_back *b)
{
    struct mirror *m = &b->mirror;
    uint64_t server_us, synod_ms;
    if (!mirror_read_number(m, "INFO server", "server_time_usec", &server_us) ||
        !mirror_read_time(m, &synod_ms))
        return false;
    if (server_us / 1000 <= synod_ms + CLOCK_AHEAD_MAX_MS) return true;
    mirror_fail(m, MIRROR_STOP,
                "the mirror's clock is %" PRIu64 " s ahead, so keys have expired early there; "
                "correct it and run --mirror with --recopy",
                (server_us / 1000 - synod_ms) / 1000);
    return forced(b);
}

static bool check_indexes(struct switch_back *b)
{
    uint64_t missing, extra;
    if (!indexes_compare(b->mirror.sides, &missing, &extra)) return false;
    if (!extra) return true;
    mirror_fail(&b->mirror, MIRROR_STOP,
                "the mirror lacks %" PRIu64 " search indexes; create them there after the switch",
                extra);
    return forced(b);
}

/* Returns an upper bound on the keys that have expired at the server since it started. */
static uint64_t count_expiries(struct mirror *m)
{
    static const char *const fields[] = {"expired_keys", "expired_subkeys", "expired_fields",
                                         "cmdstat_pexpireat", "cmdstat_hpexpireat"};
    const struct client_reply *r = mirror_call(m, "INFO stats commandstats");
    uint64_t sum = 0;
    for (size_t i = 0; r && i < COUNT_OF(fields); i++) {
        char text[32];
        source_copy_text(text, sizeof text, source_info_field(r->text, fields[i]));
        sum += strtoull(text + strcspn(text, "0123456789"), NULL, 10);
    }
    return sum;
}

/* Finds keys that were added or deleted behind the fence. A stopped synod still counts keys that
 * expire during the switch. */
static bool check_key_counts(struct switch_back *b)
{
    struct mirror *m = &b->mirror;
    uint64_t wanted = 1 + (m->refused > 0); /* the server's own keys */
    struct client *synod = sides_attach(m->sides, 0);
    for (unsigned db = 0; synod && db < m->sides->databases; db++) {
        client_appendf(synod, "SELECT %u", db);
        client_appendf(synod, "DBSIZE");
    }
    for (unsigned i = 0; synod && i < 2 * m->sides->databases; i++) {
        const struct client_reply *r = client_wait(synod);
        if (!r || r->type == CLIENT_ERROR)
            return source_call_failed(synod, r, "count synod's keys", m->sides->error);
        wanted += (uint64_t)r->integer;
    }
    if (!synod || !sides_read_info(m->sides, &m->sides->master[0])) return false;
    uint64_t keys = m->sides->master[0].info.keys + m->refused;
    if (keys <= wanted && wanted - keys <= count_expiries(m) - b->expiries) return true;
    mirror_fail(m, MIRROR_STOP,
                "the mirror has %" PRIu64 " keys %s than synod; run --mirror with --recopy",
                keys < wanted ? wanted - keys : keys - wanted, keys < wanted ? "fewer" : "more");
    return forced(b);
}

/* ---- functions, which no feed reports ---- */

static bool has_library(const struct bytes *list, size_t count, struct bytes name,
                        const struct bytes *code)
{
    for (size_t i = 0; i + 1 < count; i += 2)
        if (bytes_equal(list[i], name) && (!code || bytes_equal(list[i + 1], *code))) return true;
    return false;
}

/* A fence rejects FUNCTION when it is queued, so it is down for the length of this pipeline. */
static bool change_library(struct switch_back *b, struct bytes name, size_t argc,
                           const struct bytes *argv)
{
    struct mirror *m = &b->mirror;
    char cause[SOURCE_ERROR_MAX] = "";
    fence_append_write(m->server, (struct fence_settings){0, FENCE_LAG_S});
    client_append(m->server, argc, argv);
    fence_append_write(m->server, FENCE_UP);
    for (int i = 0; i < 3; i++) {
        const struct client_reply *r = client_wait(m->server);
        if (!r) return source_call_failed(m->server, r, "copy a function", m->sides->error);
        if (r->type == CLIENT_ERROR) source_copy_text(cause, sizeof cause, r->text);
    }
    if (!*cause) return true;
    mirror_fail(m, MIRROR_STOP, "the mirror cannot store the function library %.*s (%s); change it",
                (int)name.size, (const char *)name.data, cause);
    return forced(b);
}

static bool copy_functions(struct switch_back *b)
{
    struct sides *s = b->mirror.sides;
    struct key_list lists[2] = {0};
    size_t wanted_count, present_count;
    struct client *synod = sides_attach(s, 0);
    bool good = synod && sides_list_functions(s, synod, &lists[0]) &&
                sides_list_functions(s, b->mirror.server, &lists[1]);
    const struct bytes *wanted = key_list_array(&lists[0], &wanted_count),
                       *present = key_list_array(&lists[1], &present_count);
    for (size_t i = 0; good && i + 1 < present_count; i += 2)
        if (!has_library(wanted, wanted_count, present[i], NULL))
            good = change_library(b, present[i], 3,
                                  (struct bytes[]){BYTES("FUNCTION"), BYTES("DELETE"), present[i]});
    for (size_t i = 0; good && i + 1 < wanted_count; i += 2)
        if (!has_library(present, present_count, wanted[i], &wanted[i + 1]))
            good = change_library(b, wanted[i], 4,
                                  (struct bytes[]){BYTES("FUNCTION"), BYTES("LOAD"),
                                                   BYTES("REPLACE"), wanted[i + 1]});
    key_list_deinit(&lists[0]);
    key_list_deinit(&lists[1]);
    return good;
}

static bool check_own_keys(struct switch_back *b)
{
    struct sides *s = b->mirror.sides;
    const struct client_reply *r =
        sides_call(s, "SELECT 0") ? sides_call(s, "EXISTS " MIRROR_OWN_KEYS) : NULL;
    if (!r || !r->integer) return r != NULL;
    mirror_fail(&b->mirror, MIRROR_STOP,
                "the mirror cannot store keys of database 0 with these names: " MIRROR_OWN_KEYS
                "; rename them");
    return forced(b);
}

static bool check_complete(struct switch_back *b)
{
    return check_refused(b) && check_own_keys(b) && check_evictions(b) && check_clock(b) &&
           check_indexes(b) && copy_functions(b);
}

/* ---- the steps ---- */

/* Sentinel rewrites the servers' files at each failover, and so may have stored the fence. */
static void save_settings(const struct mirror *m, struct client *c)
{
    if (m->sides->layout.kind == SOURCE_SENTINEL) (void)client_call(c, "CONFIG REWRITE");
}

/* --promote has fenced the replicas too. */
static void open_replicas(struct mirror *m)
{
    SCOPED_BUF addresses = {0};
    char error[SOURCE_ERROR_MAX];
    fence_list_replicas(m->server, &addresses);
    for (size_t at = 0; at < addresses.size; at += OPTION_ADDRESS_MAX) {
        const char *address = (const char *)addresses.data + at;
        struct client *c = source_connect(m->sides->source, address, SOURCE_TIMEOUT_MS, error);
        struct fence_settings now;
        if (!c || !fence_read(c, &now) || (fence_is_up(now) && !fence_write(c, m->checkpoint.open)))
            migrate_log("warning: the replica %s may reject writes after a failover; send it "
                        "CONFIG SET min-replicas-to-write %" PRId64,
                        address, m->checkpoint.open.replicas);
        if (c) save_settings(m, c);
        client_free(c);
    }
    save_settings(m, m->server);
    if (m->sides->layout.kind != SOURCE_SENTINEL)
        puts("if you have run CONFIG REWRITE on the server during the trial, run it again now");
}

/* The note replaces the checkpoints that START deletes. Without it, a repeated forward migration
 * would take synod for a new cluster. */
static bool stop_synod(struct switch_back *b)
{
    struct sides *s = b->mirror.sides;
    b->mirror.applies_at_once = true;
    b->has_stopped_synod = !sides_is_following(s);
    if (!(sides_call(s, "SYNOD FOLLOW START") && sides_read_status(s) && sides_attach(s, 0) &&
          sides_call(s, "SYNOD FOLLOW NOTE " SIDES_SWITCH_NAME " begun")))
        return false;
    return catch_up(b) && (b->force || check_complete(b)) && check_key_counts(b);
}

/* A --mirror that has written in between has found nothing new. */
static bool open_server(struct switch_back *b)
{
    struct mirror *m = &b->mirror;
    while (!mirror_open_server(m, &b->may_be_open))
        if (m->failure != MIRROR_RIVAL || !catch_up(b)) return false;
    return true;
}

/* Another --switch-back may have been faster. */
static int give_up(struct switch_back *b)
{
    struct mirror *m = &b->mirror;
    char cause[SOURCE_ERROR_MAX];
    strcpy(cause, m->sides->error);
    if (b->may_be_open ||
        (mirror_connect(m) && !m->has_checkpoint && m->sides->master[0].info.keys))
        return cli_fail("%s; the server may already accept writes, so synod stays read-only; run "
                        "--switch-back again",
                        cause);
    if (!b->has_stopped_synod)
        return cli_fail("cannot switch back: %s. synod was read-only before, and stays so; if no "
                        "server has taken over, open it with `synod migrate --abandon`",
                        cause);
    sides_detach(m->sides);
    if (!sides_call(m->sides, "SYNOD FOLLOW STOP"))
        migrate_log("warning: synod may be read-only; run `synod migrate --abandon`");
    return cli_fail("cannot switch back: %s", cause);
}

static int switch_back(struct switch_back *b)
{
    struct mirror *m = &b->mirror;
    struct sides *s = m->sides;
    if (sides_is_following(s) && s->checkpoints)
        return cli_fail("cannot switch back: the migration to synod has not been promoted");
    if (!mirror_connect(m)) return cli_fail("cannot switch back: %s", s->error);
    if (sides_is_following(s) && !m->has_checkpoint)
        return cli_fail("synod is read-only, and %s is not a mirror; if that is the right server, "
                        "the switch is already complete",
                        s->source->name);
    /* Everything that can fail without a pause comes first. A killed switch has left one. */
    sides_block_signals();
    if (!sides_is_following(s)) b->expiries = count_expiries(m);
    if (!sides_is_following(s) && !(catch_up(b) && check_complete(b)))
        return cli_fail("cannot switch back: %s", s->error);
    uint64_t began_ms = clock_ms();
    if (!stop_synod(b) || !open_server(b)) return give_up(b);
    uint64_t stopped_ms = clock_ms() - began_ms;
    int64_t run = s->run;
    open_replicas(m);
    if (sides_read_status(s) && (!sides_is_following(s) || s->run != run))
        return cli_fail("%s accepts writes, but synod was reopened during the switch and may have "
                        "newer data; run --verify before you move any client",
                        s->master[0].address);
    if (!mirror_drop_feed(m)) migrate_log("warning: %s; drop the feed later", s->error);
    printf("switched back: %s accepts writes, and synod is read-only; writes were stopped for "
           "%" PRIu64 " ms\n",
           s->master[0].address, stopped_ms);
    return EXIT_DONE;
}

/* Fails if synod's feed still advances, at `at` or by a running --mirror. */
static bool check_lost(struct mirror *m, const char *at)
{
    char ignored[256];
    struct client *c = *at ? client_connect(at, SOURCE_TIMEOUT_MS, ignored, sizeof ignored) : NULL;
    const struct client_reply *r = c ? client_call(c, "FEED INFO " MIRROR_FEED) : NULL;
    bool runs = r && r->type == CLIENT_ARRAY && client_field(r, "lag-ms")->integer < QUIET_MS;
    uint64_t complete_ms = m->checkpoint.complete_ms;
    client_free(c);
    sleep_ms(QUIET_MS);
    return mirror_connect(m) &&
           ((!runs && m->checkpoint.complete_ms == complete_ms) ||
            mirror_fail(m, MIRROR_STOP,
                        "synod still runs; stop all its nodes, or omit --without-synod"));
}

static int switch_without_synod(struct switch_back *b, const char *at)
{
    struct mirror *m = &b->mirror;
    struct sides *s = m->sides;
    bool good = mirror_connect(m) && check_lost(m, at) &&
                (m->has_checkpoint ||
                 mirror_fail(m, MIRROR_STOP, "%s is not a mirror of synod", s->source->name)) &&
                mirror_check_fence(m) && mirror_commit(m, &(struct mirror_batch){0}, m->checkpoint);
    if (good && !mirror_has_all_keys(m)) {
        (void)fwrite(m->stale_lines.data, 1, m->stale_lines.size, stderr);
        mirror_fail(m, MIRROR_STOP,
                    "%s%" PRIu64
                    " keys of the mirror are missing or out of date; restore a backup instead",
                    m->checkpoint.scan_dbs ? "at least " : "", m->stale);
        good = forced(b);
    }
    if (!good || !check_refused(b) || !check_evictions(b) ||
        !mirror_open_server(m, &b->may_be_open))
        return cli_fail("cannot switch back: %s", s->error);
    open_replicas(m);
    char time[DATE_SIZE];
    printf("switched back: %s accepts writes. It has the writes up to %s; keep synod from "
           "restarting\n",
           s->master[0].address,
           m->checkpoint.complete_ms
               ? date_format((int64_t)m->checkpoint.complete_ms, DATE_EXACT, time)
               : "the promotion");
    return EXIT_DONE;
}

int migrate_switch_back(const struct source *server, const char *at, uint32_t timeout_ms,
                        bool force, bool without_synod)
{
    struct switch_back b = {.timeout_ms = timeout_ms, .force = force};
    b.mirror = (struct mirror){without_synod ? sides_new(server) : sides_open(server, at),
                               .is_switching = true};
    if (!b.mirror.sides) return EXIT_FAILED;
    int status = without_synod ? switch_without_synod(&b, at) : switch_back(&b);
    mirror_deinit(&b.mirror);
    sides_free(b.mirror.sides);
    return status;
}
