/* The main thread of a migration runs the rounds (migration.h). During a round it prints the
 * progress and waits for signals, while two more threads watch the source's layout and synod's
 * follow mode. */
#include "ext/transfer/migrate/migration.h"

#include "base/hash.h"
#include "base/mem.h"
#include "cli/clock.h"
#include "ext/transfer/import/plaintext.h"
#include "ext/transfer/migrate/scan_follow.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <sys/eventfd.h>
#include <sys/signalfd.h>
#include <sys/timerfd.h>
#include <unistd.h>

#define TICK_MS   100
#define WATCH_MS  500
#define REOPEN_S  5    /* Limits how long an exit waits for synod. */
#define SETTLE_MS 5000 /* A resharding has ended once no slot has moved for this long. */

struct supervisor {
    const struct migrate_options *options;
    const struct source *source;
    int signal_fd; /* Never read, so it stays readable after SIGINT or SIGTERM. */
    int spool_directory;
    bool is_over; /* Follow mode has ended. */
    struct control control;
    struct control signal_control; /* For exit_on_signal. */
    struct source_layout layout;   /* The layout of the current round. */
    struct migrate_report report;
    struct copy_backoff backoff[SOURCE_SHARDS_MAX];
    struct round round;
};

/* Returns false as soon as there is a signal. */
static bool sleep_unless_signalled(const struct supervisor *v, int ms)
{
    return poll(&(struct pollfd){.fd = v->signal_fd, .events = POLLIN}, 1, ms) <= 0;
}

/* ---- watching ---- */

static bool same_slots(const struct source_layout *a, const struct source_layout *b)
{
    return a->shards == b->shards && memcmp(a->owner, b->owner, sizeof a->owner) == 0;
}

static void publish_masters(struct round *r, const struct source_layout *layout)
{
    pthread_mutex_lock(&r->lock);
    for (unsigned i = 0; i < r->shards; i++) {
        char *master = r->shard[i].master;
        if (strcmp(master, layout->shard[i].address) == 0) continue;
        if (*master)
            migrate_log("the source has failed over from %s to %s", master,
                        layout->shard[i].address);
        memcpy(master, layout->shard[i].address, OPTION_ADDRESS_MAX);
    }
    pthread_mutex_unlock(&r->lock);
}

static void *watch_source(void *supervisor)
{
    struct supervisor *v = supervisor;
    struct source_layout *latest = mem_dup(&v->layout, sizeof v->layout);
    char error[SOURCE_ERROR_MAX];
    bool failing = false;
    while (round_sleep(&v->round, WATCH_MS)) {
        bool found = source_discover(v->source, latest, error);
        if (!found && !failing) migrate_log("warning: cannot find the source's masters: %s", error);
        failing = !found;
        if (!found) continue;
        if (same_slots(latest, &v->layout))
            publish_masters(&v->round, latest);
        else
            round_end(&v->round, ROUND_SLOTS_MOVED);
        v->layout = *latest;
    }
    mem_free(latest);
    return NULL;
}

/* Ends the round when another process ends the run, even if the workers have nothing to write. */
static void *watch_synod(void *supervisor)
{
    struct supervisor *v = supervisor;
    struct control *c = mem_alloc(sizeof *c);
    struct control_status status;
    control_clone(c, &v->control, v->round.stop_fd);
    while (round_sleep(&v->round, WATCH_MS) && control_status(c, &status))
        if (status.state != CONTROL_ON || status.run != c->run) break;
    round_end(&v->round, ROUND_RESTART);
    control_close(c);
    mem_free(c);
    return NULL;
}

/* Returns true if a worker waits for a new round, and no other shard would lose work by it. */
static bool is_new_round_due(const struct round *r)
{
    bool needed = false;
    for (const struct migrate_shard *s = r->shard; s < r->shard + r->shards; s++) {
        if (s->link_state == LINK_RECEIVING_DUMP || s->worker_state == WORKER_COPYING) return false;
        needed |= s->worker_state == WORKER_NEEDS_ROUND;
    }
    return needed;
}

/* ---- one round ---- */

/* A shard of a cluster is named after its slots, which a failover does not change. */
static void create_shards(struct supervisor *v)
{
    struct round *r = &v->round;
    uint64_t owner = hash_mix(clock_ns() ^ (uint64_t)v->control.run << 48);
    r->is_cluster = v->layout.kind == SOURCE_CLUSTER;
    r->shards = v->layout.shards;
    r->shard = mem_zalloc(r->shards * sizeof *r->shard);
    for (unsigned i = 0; i < r->shards; i++) {
        struct migrate_shard *s = &r->shard[i];
        s->round = r;
        s->backoff = &v->backoff[i];
        s->checkpoint.owner = owner;
        s->drained_offset = -1;
        for (unsigned slot = 0; slot < SOURCE_SLOTS; slot++)
            s->slots[slot] = v->layout.owner[slot] == i;
        if (r->is_cluster)
            (void)snprintf(s->name, sizeof s->name, "slots-%u-%016llx",
                           v->layout.shard[i].first_slot,
                           (unsigned long long)hash64(bytes_of(s->slots, sizeof s->slots), 0));
        else
            strcpy(s->name, "source");
    }
    publish_masters(r, &v->layout);
}

static void free_shards(struct round *r)
{
    for (struct migrate_shard *s = r->shard; s < r->shard + r->shards; s++) {
        if (s->needs_dump) (void)spool_reset(s->spool);
        spool_close(s->spool);
        control_close(&s->control), control_close(&s->link_control);
        buf_deinit(&s->stored);
    }
    mem_free(r->shard);
    r->shard = NULL, r->shards = 0;
}

static bool clear_spools(const struct supervisor *v)
{
    if (spool_directory_clear(v->spool_directory)) return true;
    (void)cli_fail("cannot delete the spool's files in %s: %s", v->options->spool_dir,
                   strerror(errno));
    return false;
}

/* Returns true if synod has a usable checkpoint for each shard, and no others. */
static bool load_checkpoints(struct round *r, const struct control_status *status)
{
    for (struct migrate_shard *s = r->shard; s < r->shard + r->shards; s++) {
        struct bytes stored = control_checkpoint(status, s->name);
        uint64_t owner = s->checkpoint.owner;
        bool usable = checkpoint_decode(&s->checkpoint, stored) && stored.size;
        s->checkpoint.owner = owner;
        buf_append_bytes(&s->stored, stored);
        if (!usable) return false;
    }
    return status->count == r->shards;
}

/* Continues from the checkpoints if they fit the source, and otherwise starts from nothing. */
static bool prepare_shards(struct supervisor *v)
{
    struct round *r = &v->round;
    struct control_status status;
    create_shards(v);
    if (!control_status(&v->control, &status)) return false;
    if (!load_checkpoints(r, &status)) {
        free_shards(r);
        if (!follow_mode_start_over(&v->control) || !clear_spools(v)) return false;
        create_shards(v);
    }
    for (struct migrate_shard *s = r->shard; s < r->shard + r->shards; s++) {
        control_clone(&s->control, &v->control, r->stop_fd);
        control_clone(&s->link_control, &v->control, r->stop_fd);
        s->checkpoint.url_hash = v->source->url_hash;
        s->starts_empty = s->checkpoint.phase == CHECKPOINT_NONE;
        strcpy(s->first_position.replication_id, s->checkpoint.replication_id);
        s->first_position.offset = s->checkpoint.position.offset;
        s->spool = spool_open(v->spool_directory, s->name, &s->checkpoint);
        if (!s->spool) return shard_spool_failed(s);
    }
    return true;
}

static void start_thread(pthread_t *thread, void *(*run)(void *), void *argument)
{
    int error = pthread_create(thread, NULL, run, argument);
    /* Exiting at any moment is safe, because the checkpoints are in synod. */
    if (error)
        _exit(cli_fail("cannot start a thread: %s; raise the limit on processes", strerror(error)));
}

/* The fallback would discard the data and weaken the guarantees, so a migration that has used PSYNC
 * does not switch by itself. */
static bool may_fall_back(const struct round *r)
{
    for (const struct migrate_shard *s = r->shard; s < r->shard + r->shards; s++) {
        if (s->checkpoint.phase != CHECKPOINT_FOLLOWING) continue;
        (void)cli_fail(
            "the source no longer accepts PSYNC; allow it again or give its new name with "
            "--psync-command, or start over with --scan");
        return false;
    }
    return true;
}

/* Unless the migration ends with this round, also begins the run of the next one. */
static void run_threads(struct supervisor *v)
{
    struct round *r = &v->round;
    pthread_t source_watcher, synod_watcher;
    for (struct migrate_shard *s = r->shard; s < r->shard + r->shards; s++) {
        start_thread(&s->link_thread, link_main, s);
        start_thread(&s->worker_thread, shard_worker_main, s);
    }
    start_thread(&source_watcher, watch_source, v);
    start_thread(&synod_watcher, watch_synod, v);
    while (r->end == ROUND_RUNNING) {
        if (!sleep_unless_signalled(v, TICK_MS)) round_end(r, ROUND_SIGNALLED);
        if (is_new_round_due(r)) round_end(r, ROUND_RESTART);
        if (r->end == ROUND_RUNNING) migrate_report(&v->report, r);
    }
    pthread_join(source_watcher, NULL), pthread_join(synod_watcher, NULL);
    for (unsigned i = 0; i < r->shards; i++) pthread_join(r->shard[i].worker_thread, NULL);
    if (r->end == ROUND_PSYNC_REFUSED && !may_fall_back(r)) round_end(r, ROUND_FAILED);
    if (r->end != ROUND_SIGNALLED && r->end != ROUND_FAILED &&
        !follow_mode_renew(&v->control, &v->is_over))
        round_end(r, ROUND_FAILED);
    r->unlinking = true;
    for (unsigned i = 0; i < r->shards; i++) pthread_join(r->shard[i].link_thread, NULL);
}

static enum round_end run_round(struct supervisor *v)
{
    struct round *r = &v->round;
    *r = (struct round){.options = v->options,
                        .source = v->source,
                        .stop_fd = eventfd(0, EFD_CLOEXEC),
                        .lock = PTHREAD_MUTEX_INITIALIZER};
    if (r->stop_fd < 0)
        return (void)cli_fail("cannot create an eventfd: %s", strerror(errno)), ROUND_FAILED;
    if (prepare_shards(v))
        run_threads(v);
    else
        r->end = ROUND_FAILED;
    free_shards(r);
    (void)close(r->stop_fd);
    return r->end;
}

/* ---- between rounds ---- */

/* Returns true if no master is importing or exporting a slot, as CLUSTER NODES shows in brackets.
 */
static bool slots_are_closed(const struct supervisor *v)
{
    bool closed = true;
    for (unsigned i = 0; closed && i < v->layout.shards; i++) {
        char error[SOURCE_ERROR_MAX];
        struct client *c =
            source_connect(v->source, v->layout.shard[i].address, SOURCE_TIMEOUT_MS, error);
        const struct client_reply *r = c ? client_call(c, "CLUSTER NODES") : NULL;
        closed = r && !(r->text.size && memmem(r->text.data, r->text.size, " [", 2));
        client_free(c);
    }
    return closed;
}

static bool wait_for_resharding(struct supervisor *v)
{
    struct source_layout *before = mem_alloc(sizeof *before);
    char error[SOURCE_ERROR_MAX];
    uint64_t moved_ms = clock_ms(), warned_ms = moved_ms;
    migrate_log(
        "warning: slots are moving inside the source cluster; all data is copied again once "
        "no slot has been open or has moved for %d s",
        SETTLE_MS / 1000);
    while (clock_ms() - moved_ms < SETTLE_MS && sleep_unless_signalled(v, WATCH_MS)) {
        *before = v->layout;
        bool found = source_discover(v->source, &v->layout, error);
        if (!found || !same_slots(before, &v->layout) || !slots_are_closed(v))
            moved_ms = clock_ms();
        if (moved_ms - warned_ms < 2 * SETTLE_MS) continue;
        migrate_log("still waiting: %s",
                    found ? "a slot is open or moving, or a master does not reply" : error);
        warned_ms = moved_ms;
    }
    mem_free(before);
    return sleep_unless_signalled(v, 0);
}

static void log_stop(void)
{
    migrate_log("stopped; synod stays read-only until you run the command again and promote, or "
                "run `synod migrate --abandon`");
}

/* A migration that ends before it has copied anything must not leave synod read-only. Returns true
 * if it has opened synod. */
static bool reopen_if_unused(struct control *c)
{
    const struct itimerspec limit = {.it_value.tv_sec = REOPEN_S};
    if (!c->run) return false;
    int timer = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC);
    if (timer < 0) return false;
    control_close(c); /* A signal may have left a reply unread. */
    c->client.stop_fd = timer;
    bool opened = timerfd_settime(timer, 0, &limit, NULL) == 0 && follow_mode_abandon_unused(c);
    (void)close(timer);
    if (opened) migrate_log("nothing was copied, so the migration has ended; synod accepts writes");
    return opened;
}

/* The SCAN fallback has no state to save, because it starts over after any interruption. */
static void *exit_on_signal(void *supervisor)
{
    struct supervisor *v = supervisor;
    while (sleep_unless_signalled(v, -1)) continue;
    (void)pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, NULL);
    if (!reopen_if_unused(&v->signal_control)) log_stop();
    _exit(v->options->once ? EXIT_FAILED : EXIT_DONE);
}

static int fall_back(struct supervisor *v)
{
    pthread_t waiter;
    struct control_status stored;
    if (!v->options->once)
        migrate_log("warning: copying with SCAN and keyspace notifications instead of PSYNC");
    const char *at = control_live_address(&v->control);
    if (!at || !control_status(&v->control, &stored)) return EXIT_FAILED;
    bool was_scanning = control_checkpoint(&stored, CHECKPOINT_SCAN_NAME).size > 0;
    if (!(was_scanning || follow_mode_start_over(&v->control)) || !clear_spools(v))
        return EXIT_FAILED;
    control_clone(&v->signal_control, &v->control, -1);
    start_thread(&waiter, exit_on_signal, v);
    int status = migrate_scan(v->source, at, &v->control, v->options->once);
    pthread_cancel(waiter), pthread_join(waiter, NULL);
    return status;
}

static int run_rounds(struct supervisor *v)
{
    struct control *c = &v->control;
    if (!follow_mode_enter(c, v->options, v->source, &v->layout)) return EXIT_FAILED;
    if (v->options->scan || v->options->once) return fall_back(v);
    for (;;) {
        enum round_end end = run_round(v);
        if (end == ROUND_SIGNALLED || end == ROUND_FAILED) break;
        if (end == ROUND_PSYNC_REFUSED) return fall_back(v);
        if (end == ROUND_SLOTS_MOVED &&
            !(follow_mode_invalidate(c) && clear_spools(v) && wait_for_resharding(v)))
            break;
    }
    if (!v->is_over) return EXIT_FAILED;
    migrate_log("follow mode has ended, and synod accepts writes");
    return clear_spools(v) ? EXIT_DONE : EXIT_FAILED;
}

static int supervise(struct supervisor *v)
{
    char error[SOURCE_ERROR_MAX];
    sigset_t signals;
    if (!source_discover(v->source, &v->layout, error)) return cli_fail("%s", error);
    if (!retry_client_open(&v->control.client, v->options->at)) return EXIT_FAILED;
    bool needs_no_choice = v->options->has_chosen_spool_dir || v->options->scan || v->options->once;
    if (!needs_no_choice && !plaintext_is_allowed(&v->control.client)) return EXIT_FAILED;
    sigemptyset(&signals), sigaddset(&signals, SIGINT), sigaddset(&signals, SIGTERM);
    (void)pthread_sigmask(SIG_BLOCK, &signals, NULL);
    (void)signal(SIGXFSZ, SIG_IGN); /* A limit on the file size then looks like a full disk. */
    v->control.client.stop_fd = v->signal_fd = signalfd(-1, &signals, SFD_CLOEXEC);
    if (v->signal_fd < 0) return cli_fail("cannot create a signalfd: %s", strerror(errno));
    int status = run_rounds(v);
    bool is_open = status == EXIT_FAILED && reopen_if_unused(&v->control);
    if (status == EXIT_FAILED && !sleep_unless_signalled(v, 0)) {
        if (!is_open) log_stop();
        if (!v->options->once) status = EXIT_DONE;
    }
    (void)close(v->signal_fd);
    return status;
}

int migrate_run(const struct migrate_options *options, const struct source *source)
{
    int directory = spool_directory_open(options->spool_dir);
    if (directory < 0)
        return cli_fail(
            "cannot use the spool in %s: %s; choose another --spool-dir", options->spool_dir,
            errno == EWOULDBLOCK ? "another `synod migrate` is using it" : strerror(errno));
    struct supervisor *v = mem_zalloc(sizeof *v);
    v->options = options, v->source = source, v->spool_directory = directory;
    int status = supervise(v);
    control_close(&v->control);
    mem_free(v);
    (void)close(directory);
    return status;
}
