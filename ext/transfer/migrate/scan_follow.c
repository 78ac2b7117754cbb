#include "ext/transfer/migrate/scan_follow.h"

#include "base/mem.h"
#include "cli/clock.h"
#include "ext/transfer/migrate/indexes.h"
#include "ext/transfer/migrate/key_copy.h"
#include "ext/transfer/migrate/migration.h"
#include "ext/transfer/migrate/scan_report.h"
#include "ext/transfer/migrate/scan_watch.h"
#include "rdb/read.h"
#include "ring/slot.h"

#include <stdio.h>
#include <sys/random.h>

#define BATCH_KEYS  256
#define BATCH_BYTES (256u << 10)
#define ROUND_MS    100 /* The shortest time between two rounds. */
#define LAYOUT_MS   2000
#define PROGRESS_MS 5000
#define RETRY_MS    200
#define RESTART_MS  1000

static const char limits[] =
    "copying with SCAN, DUMP and keyspace notifications. Unlike PSYNC, this cannot guarantee:\n"
    "- consistent reads before --promote: keys arrive one by one and in any order, so readers can\n"
    "  see part of a transaction;\n"
    "- resuming: after a restart, a lost connection, a slot move, FLUSHDB or SWAPDB, synod is\n"
    "  emptied and the copy begins again; if a master restarts or fails over, the migration "
    "stops;\n"
    "- keeping up with large keys: each change copies the whole key, which blocks the source;\n"
    "- completeness if notifications are switched off for a while, or a change sends none.\n"
    "Run --verify before --promote.\n";

enum follow_end {
    DONE,
    AGAIN,    /* Changes may have been missed, so a new copy is needed. */
    PROMOTED, /* Follow mode has ended. */
    REFUSED,  /* Like FAILED, but the error is already printed. */
    FAILED
};

struct fetched {
    struct bytes key;
    struct key_copy copy;
};

struct scan {
    struct sides *sides;
    struct control *control;
    bool once;
    struct scan_report report; /* Used only with `once`. */
    struct scan_watch watch;   /* Started only without `once`. */
    struct copy_backoff backoff;
    struct checkpoint checkpoint; /* The next checkpoint to store. */
    struct buf stored, next;      /* The checkpoint that synod has, and the one being sent. */
    struct key_list functions;    /* The libraries that were last loaded into synod. */
    struct buf indexes;           /* Likewise, the result of indexes_read. */

    /* The keys that are fetched but not yet written. All belong to the database `db`. */
    unsigned db;
    struct fetched batch[BATCH_KEYS];
    size_t count, bytes;

    uint64_t keys_copied, progress_ms;
};

static void show_progress(struct scan *s, bool now)
{
    if (!now && clock_ms() - s->progress_ms < PROGRESS_MS) return;
    s->progress_ms = clock_ms();
    printf("%s: %llu keys copied, %zu waiting, %llu not migrated\n",
           s->checkpoint.phase == CHECKPOINT_SCAN ? "following" : "copying",
           (unsigned long long)s->keys_copied, s->watch.changed.by_hash.count,
           (unsigned long long)stale_keys_total(&s->checkpoint.position.stale));
    (void)fflush(stdout);
}

/* Records a key that synod cannot have. The key is tried again when it changes. */
static void refuse(struct scan *s, struct bytes key, const char *cause)
{
    char name[KEY_COPY_NAME_MAX];
    struct stale_keys *stale = &s->checkpoint.position.stale;
    if (s->once)
        scan_report_skip(&s->report, s->db, key, cause);
    else if (!stale_keys_has(stale, s->db, key))
        migrate_log("warning: database %u, key %s is not migrated: %s", s->db,
                    key_copy_name(key, name), cause);
    stale_keys_add(stale, (struct stale_key){s->db, true, key});
    (void)snprintf(stale->cause, sizeof stale->cause, "%.*s", STALE_KEYS_CAUSE_MAX - 1, cause);
}

/* ---- writing to synod ---- */

/* Reads the stored checkpoint into s->stored. */
static enum follow_end reload(struct scan *s)
{
    struct sides *d = s->sides;
    if (!sides_read_status(d)) return sleep_ms(RESTART_MS), AGAIN;
    if (!sides_is_following(d)) return PROMOTED;
    if (d->run != s->control->run || d->checkpoints > 1)
        return source_fail(d->error, "another synod migrate has taken over the migration"), FAILED;
    buf_clear(&s->stored);
    if (d->checkpoints) checkpoint_encode(&d->checkpoint[0], &s->stored);
    return DONE;
}

static void append_transaction(struct scan *s, struct client *c, struct fetched *keys, size_t count)
{
    struct bytes argv[KEY_COPY_ARGS_MAX];
    s->checkpoint.sequence++;
    buf_clear(&s->next);
    checkpoint_encode(&s->checkpoint, &s->next);
    client_appendf(c, "MULTI");
    control_append_advance(c, CHECKPOINT_SCAN_NAME, buf_bytes(&s->stored), buf_bytes(&s->next));
    for (size_t i = 0; i < count; i++)
        client_append(c, key_copy_command(&keys[i].copy, keys[i].key, argv), argv);
    client_appendf(c, "EXEC");
}

/* Returns the reply of EXEC, or NULL if the connection failed. Puts the first error in sides->error
 * unless the transaction ran. */
static const struct client_reply *send_transaction(struct scan *s, struct fetched *keys,
                                                   size_t count)
{
    struct sides *d = s->sides;
    struct client *c = sides_attach(d, s->control->run);
    const struct client_reply *r = NULL;
    bool exists = false, good = true;
    if (!c || (count && !sides_select(d, c, s->db, &exists))) return NULL;
    if (count && !exists) return source_fail(d->error, "synod has no database %u", s->db), NULL;
    append_transaction(s, c, keys, count);
    for (size_t i = 0; i < count + 3; i++) {
        r = client_wait(c);
        if (good && (!r || r->type == CLIENT_ERROR))
            good = source_call_failed(c, r, "write to synod", d->error);
    }
    return r;
}

static bool is_temporary(const struct client_reply *r)
{
    return !r || key_copy_is_redirect(r) || client_reply_code(r) == ERROR_CHECKPOINT ||
           client_reply_code(r) == ERROR_NOTFOLLOWING;
}

/* Writes the keys and the checkpoint in one transaction, with retries. *accepted is false if synod
 * has refused the transaction, or has undone it because a command failed. */
static enum follow_end commit(struct scan *s, struct fetched *keys, size_t count, bool *accepted)
{
    for (;;) {
        const struct client_reply *r = send_transaction(s, keys, count);
        bool ran = r && r->count == count + 1;
        *accepted = ran && r->items[0].type != CLIENT_ERROR;
        if (*accepted) {
            buf_clear(&s->stored);
            buf_append_bytes(&s->stored, buf_bytes(&s->next));
        } else if (ran) {
            source_call_failed(NULL, &r->items[count], "write to synod", s->sides->error);
        }
        if (!is_temporary(r)) return DONE;
        if (!r) sides_detach(s->sides);
        sleep_ms(RETRY_MS);
        enum follow_end o = reload(s);
        if (o == PROMOTED || o == FAILED) return o;
        if (!scan_watch_poll(&s->watch)) return AGAIN;
    }
}

static enum follow_end store_checkpoint(struct scan *s)
{
    bool accepted;
    enum follow_end o = commit(s, NULL, 0, &accepted);
    return o == DONE && !accepted ? FAILED : o;
}

static void count_copied(struct scan *s, const struct fetched *k)
{
    stale_keys_remove(&s->checkpoint.position.stale, s->db, k->key);
    s->keys_copied += k->copy.payload.size > 0;
}

/* Writes a key in steps, which also works where RESTORE exceeds a limit. */
static enum follow_end import(struct scan *s, struct fetched *k)
{
    char error[SOURCE_ERROR_MAX];
    bool deleted;
    if (!k->copy.payload.size) return refuse(s, k->key, s->sides->error), DONE;
    if (key_copy_import(&k->copy, s->db, k->key, s->sides->at, s->control->run, error))
        return count_copied(s, k), DONE;
    refuse(s, k->key, error);
    /* A key that is reported as skipped must not exist in part. */
    buf_clear(&k->copy.payload);
    return s->once ? commit(s, k, 1, &deleted) : DONE;
}

static enum follow_end write_keys(struct scan *s, struct fetched *keys, size_t count)
{
    bool accepted;
    enum follow_end o = commit(s, keys, count, &accepted);
    if (o != DONE) return o;
    if (!accepted && count == 1) return import(s, keys);
    if (!accepted) {
        o = write_keys(s, keys, count / 2);
        return o == DONE ? write_keys(s, keys + count / 2, count - count / 2) : o;
    }
    for (size_t i = 0; i < count; i++) count_copied(s, &keys[i]);
    return DONE;
}

static enum follow_end write_batch(struct scan *s)
{
    enum follow_end o = s->count ? write_keys(s, s->batch, s->count) : DONE;
    for (size_t i = 0; i < s->count; i++) key_copy_deinit(&s->batch[i].copy);
    s->count = s->bytes = 0;
    show_progress(s, false);
    return o == DONE && !scan_watch_poll(&s->watch) ? AGAIN : o;
}

/* ---- copying keys ---- */

static enum follow_end receive_key(struct scan *s, struct client *source, struct bytes key)
{
    struct fetched *k = &s->batch[s->count];
    k->key = key;
    enum key_copy_result result = key_copy_receive(source, &k->copy, s->sides->error);
    if (result == KEY_COPY_REFUSED) return refuse(s, key, s->sides->error), DONE;
    if (result != KEY_COPY_OK) return AGAIN;
    if (!s->once && rdb_kind_of_value(buf_bytes(&k->copy.payload)) == RDB_KIND_STREAM &&
        !key_set_add(&s->watch.streams, s->db, key))
        return source_fail(s->sides->error, "the source has too many streams for --scan"), FAILED;
    if (key_copy_is_large(&k->copy)) {
        enum follow_end o = import(s, k);
        key_copy_deinit(&k->copy);
        return o == DONE && !scan_watch_poll(&s->watch) ? AGAIN : o;
    }
    s->count++;
    s->bytes += key.size + k->copy.payload.size;
    return s->bytes >= BATCH_BYTES ? write_batch(s) : DONE;
}

/* Copies keys of the database s->db, which `source` has selected. A key that changes between its
 * two reads is copied again, because the change sends a notification. */
static enum follow_end copy_keys(struct scan *s, struct client *source, struct key_list *list)
{
    size_t count;
    const struct bytes *keys = key_list_array(list, &count);
    enum follow_end o = DONE;
    for (size_t first = 0; o == DONE && first < count; first += BATCH_KEYS) {
        size_t end = count - first < BATCH_KEYS ? count : first + BATCH_KEYS;
        for (size_t i = first; i < end; i++) key_copy_request(source, keys[i]);
        for (size_t i = first; o == DONE && i < end; i++) o = receive_key(s, source, keys[i]);
        if (o == DONE) o = write_batch(s);
    }
    return o;
}

static enum follow_end select_database(struct scan *s, struct client *source, unsigned db)
{
    struct sides *d = s->sides;
    bool exists;
    s->db = db;
    if (db >= d->databases)
        return source_fail(d->error,
                           "the source uses database %u, but synod has only %u databases; "
                           "restart its nodes with a higher --databases",
                           db, d->databases),
               FAILED;
    if (!sides_select(d, source, db, &exists)) return AGAIN;
    return exists ? DONE : (source_fail(d->error, "the source has no database %u", db), AGAIN);
}

static enum follow_end copy_database(struct scan *s, struct source_master *m, unsigned db)
{
    char cursor[SCAN_CURSOR_MAX] = "0";
    struct key_list page = {0};
    enum follow_end o = select_database(s, m->client, db);
    for (bool is_first = true; o == DONE; is_first = false) {
        bool has_page = sides_scan(s->sides, m->client, cursor, &page) &&
                        (!s->once || scan_report_page(&s->report, m, &page, is_first));
        o = has_page ? copy_keys(s, m->client, &page) : AGAIN;
        if (strcmp(cursor, "0") == 0) break;
    }
    key_list_deinit(&page);
    return o;
}

/* Copies the keys that have changed so far. Later changes wait for the next round. */
static enum follow_end copy_changed(struct scan *s)
{
    enum { LISTS = SIDES_DATABASES + 1 }; /* The last list is for all higher databases. */
    const struct source_layout *layout = &s->sides->layout;
    size_t count = layout->shards * LISTS;
    struct key_list *lists = mem_zalloc(count * sizeof *lists);
    uint64_t hash;
    void *value;
    for (size_t at = 0; map_next(&s->watch.changed.by_hash, &at, &hash, &value);) {
        const struct set_key *k = value;
        struct bytes key = bytes_of(k->name, k->size);
        unsigned db = k->db < SIDES_DATABASES ? k->db : SIDES_DATABASES;
        key_list_add(&lists[layout->owner[slot_of(key)] * LISTS + db], key);
    }
    key_set_deinit(&s->watch.changed);

    enum follow_end o = DONE;
    for (size_t i = 0; i < count; i++) {
        struct client *source = s->sides->master[i / LISTS].client;
        if (o == DONE && lists[i].names.size) o = select_database(s, source, (unsigned)(i % LISTS));
        if (o == DONE) o = copy_keys(s, source, &lists[i]);
        key_list_deinit(&lists[i]);
    }
    mem_free(lists);
    return o;
}

/* ---- functions ---- */

static enum follow_end load_functions(struct scan *s)
{
    size_t count;
    const struct bytes *list = key_list_array(&s->functions, &count);
    struct client *c = sides_attach(s->sides, s->control->run);
    const struct client_reply *r = c ? client_call(c, "FUNCTION FLUSH") : NULL;
    for (size_t i = 1; r && r->type != CLIENT_ERROR && i < count; i += 2) {
        client_append(
            c, 4, (struct bytes[]){BYTES("FUNCTION"), BYTES("LOAD"), BYTES("REPLACE"), list[i]});
        r = client_wait(c);
    }
    if (r && r->type != CLIENT_ERROR) return DONE;
    if (c) source_call_failed(c, r, "load the source's functions into synod", s->sides->error);
    if (!is_temporary(r)) return FAILED;
    sides_detach(s->sides);
    return AGAIN;
}

/* Functions send no notifications, so each round compares them. */
static enum follow_end copy_functions(struct scan *s)
{
    struct key_list all = {0}, one = {0};
    bool good = true;
    for (unsigned i = 0; good && i < s->sides->layout.shards; i++) {
        good = sides_list_functions(s->sides, s->sides->master[i].client, &one);
        buf_append_bytes(&all.names, buf_bytes(&one.names));
    }
    bool changed = good && !bytes_equal(buf_bytes(&all.names), buf_bytes(&s->functions.names));
    key_list_deinit(&one);
    key_list_deinit(changed ? &s->functions : &all);
    if (changed) s->functions = all;
    return !good ? AGAIN : changed ? load_functions(s) : DONE;
}

/* ---- indexes ---- */

static const struct client_reply *write_index(void *ctx, size_t argc, const struct bytes *argv)
{
    struct scan *s = ctx;
    struct client *c = sides_attach(s->sides, s->control->run);
    if (!c) return NULL;
    client_append(c, argc, argv);
    const struct client_reply *r = client_wait(c);
    if (!is_temporary(r)) return r;
    source_call_failed(c, r, "change an index in synod", s->sides->error);
    sides_detach(s->sides);
    return NULL;
}

/* Indexes send no notifications either. All masters of a cluster have the same ones. */
static enum follow_end copy_indexes(struct scan *s)
{
    struct buf now = {0};
    bool good = indexes_read(s->sides->master[0].client, &now, s->sides->error);
    if (good && now.size && !s->indexes.size)
        migrate_log("warning: the aliases of indexes are not copied from FT.INFO; if the source "
                    "has any, add them with FT.ALIASADD after the promotion");
    if (good && !bytes_equal(buf_bytes(&now), buf_bytes(&s->indexes))) {
        struct client *c = sides_attach(s->sides, s->control->run);
        good = c && sides_select(s->sides, c, 0, &(bool){0}) &&
               indexes_apply(buf_bytes(&s->indexes), buf_bytes(&now), write_index, s);
    }
    buf_deinit(&s->indexes);
    s->indexes = now;
    return good ? DONE : AGAIN;
}

/* ---- the phases ---- */

static enum follow_end empty_synod(struct scan *s)
{
    s->checkpoint.phase = CHECKPOINT_COPYING;
    s->checkpoint.position.stale = (struct stale_keys){0};
    strcpy(s->checkpoint.replication_id, s->sides->fingerprint);
    s->keys_copied = 0;
    enum follow_end o = store_checkpoint(s);
    if (o != DONE) return o;

    struct client *c = sides_attach(s->sides, s->control->run);
    const struct client_reply *r = c ? client_call(c, "FLUSHALL") : NULL;
    buf_clear(&s->functions.names), buf_clear(&s->indexes);
    if (client_reply_is(r, CLIENT_STATUS, "OK")) return load_functions(s);
    if (c) source_call_failed(c, r, "empty synod", s->sides->error);
    if (!is_temporary(r)) return FAILED;
    sides_detach(s->sides);
    if ((o = reload(s)) != DONE) return o == AGAIN ? FAILED : o;
    /* FLUSHALL may still be on its way. A new run keeps it from deleting the next copy. */
    if (!(r = sides_call(s->sides, "SYNOD FOLLOW TAKEOVER"))) return FAILED;
    s->control->run = r->integer;
    return AGAIN;
}

static enum follow_end copy_everything(struct scan *s)
{
    enum follow_end o = empty_synod(s);
    for (unsigned i = 0; o == DONE && i < s->sides->layout.shards; i++) {
        struct source_master *m = &s->sides->master[i];
        /* The list of databases must be newer than the subscription. */
        if (!sides_read_info(s->sides, m)) return AGAIN;
        if (m->info.has_high_database) return select_database(s, m->client, SIDES_DATABASES);
        for (unsigned db = 0; o == DONE && db < SIDES_DATABASES; db++)
            if (!db || m->info.databases >> db & 1) o = copy_database(s, m, db);
    }
    return o;
}

static enum follow_end run_round(struct scan *s)
{
    if (!scan_watch_sync(&s->watch)) return AGAIN;
    enum follow_end o = copy_changed(s);
    if (o == DONE) o = copy_functions(s);
    if (o == DONE) o = copy_indexes(s);
    if (o != DONE) return o;
    bool first = s->checkpoint.phase != CHECKPOINT_SCAN;
    s->checkpoint.phase = CHECKPOINT_SCAN;
    s->checkpoint.position.offset++;
    o = store_checkpoint(s);
    if (o == DONE) show_progress(s, first);
    return o;
}

/* A Sentinel that is down must not cause a new copy, so only a different layout does. */
static bool has_new_layout(struct sides *d)
{
    struct source_layout *now = mem_dup(&d->layout, sizeof d->layout);
    bool changed =
        source_discover(d->source, now, d->error) && !source_layouts_equal(now, &d->layout);
    mem_free(now);
    return changed && !source_fail(d->error, "the source has failed over or moved slots");
}

/* Without a stream, nothing shows whether a master that has restarted, or has replaced another, has
 * all writes. */
static bool may_discard(struct scan *s)
{
    const struct sides *d = s->sides;
    uint64_t identity = 0;
    for (unsigned i = 0; i < d->layout.shards; i++) identity += sides_identity(&d->master[i].info);
    return sides_has_identity(s->checkpoint.replication_id, identity) ||
           follow_mode_may_discard(s->control,
                                   "its masters may not be the processes that synod has copied");
}

/* Returns true for an error that a command has been renamed or forbidden. */
static bool is_permanent(const char *error)
{
    return strstr(error, ": ERR unknown command") || strstr(error, ": NOPERM");
}

/* synod keeps its data until the source is reachable, so that --promote --force can still use it.
 */
static enum follow_end copy_and_follow(struct scan *s)
{
    if (!sides_connect_source(s->sides)) return AGAIN;
    if (!may_discard(s)) return REFUSED;
    if (!scan_watch_start(&s->watch)) {
        if (!s->watch.is_fatal && !is_permanent(s->sides->error)) return AGAIN;
        (void)cli_fail("%s. If the source cannot send notifications, stop its writers and copy it "
                       "with --once",
                       s->sides->error);
        return REFUSED;
    }
    copy_backoff_begin(&s->backoff, clock_ms());
    enum follow_end o = copy_everything(s);
    for (uint64_t checked_ms = clock_ms(); o == DONE;) {
        uint64_t began_ms = clock_ms();
        o = run_round(s);
        if (o == DONE && began_ms - checked_ms >= LAYOUT_MS) {
            if (has_new_layout(s->sides)) return AGAIN;
            checked_ms = began_ms;
        }
        uint64_t elapsed_ms = clock_ms() - began_ms;
        if (o == DONE && elapsed_ms < ROUND_MS) sleep_ms((long)(ROUND_MS - elapsed_ms));
    }
    return o;
}

/* Waits until the next copy is due, or the migration has ended. */
static enum follow_end pause_before_copy(struct scan *s)
{
    enum follow_end o;
    do {
        sleep_ms(RESTART_MS);
        o = reload(s);
    } while (o == DONE && copy_backoff_wait_ms(&s->backoff, clock_ms()));
    return o;
}

/* Starts from the outcome `o` of reload(). */
static enum follow_end follow(struct scan *s, enum follow_end o)
{
    char last[SOURCE_ERROR_MAX] = "";
    while (o == DONE || o == AGAIN) {
        uint64_t sequence = s->checkpoint.sequence;
        s->watch = (struct scan_watch){.sides = s->sides};
        o = copy_and_follow(s);
        scan_watch_deinit(&s->watch);
        s->count = s->bytes = 0;
        if (o == AGAIN && is_permanent(s->sides->error)) o = FAILED;
        if (o != AGAIN) break;
        uint64_t wait_ms = copy_backoff_wait_ms(&s->backoff, clock_ms());
        if (sequence != s->checkpoint.sequence || strcmp(last, s->sides->error) != 0)
            migrate_log("warning: %s; the copy will begin again in %llu s", s->sides->error,
                        (unsigned long long)(wait_ms ? wait_ms + 999 : RESTART_MS) / 1000);
        strcpy(last, s->sides->error);
        o = pause_before_copy(s);
    }
    return o;
}

/* ---- the one-time copy ---- */

static enum follow_end copy_once(struct scan *s)
{
    if (!sides_connect_source(s->sides) || !scan_report_begin(&s->report)) return FAILED;
    if (!may_discard(s)) return REFUSED;
    enum follow_end o = copy_everything(s);
    if (o == DONE) o = copy_functions(s);
    if (o == DONE) o = copy_indexes(s);
    if (o != DONE) return o;
    if (!scan_report_end(&s->report)) return FAILED;
    s->checkpoint.phase = CHECKPOINT_SCAN;
    return store_checkpoint(s);
}

/* The checkpoint stays, as after --promote, so that repeating the command deletes no newer data. */
static int run_once(struct scan *s, enum follow_end o)
{
    struct sides *d = s->sides;
    if (o == DONE) o = copy_once(s);
    if (o == REFUSED) return EXIT_FAILED;
    if (o != DONE)
        return cli_fail("the copy is incomplete: %s; run the command again, or end follow mode "
                        "with `synod migrate --abandon`",
                        o == PROMOTED ? "another command has ended follow mode" : d->error);
    int status = scan_report_summarize(&s->report, s->keys_copied);
    (void)fflush(stdout);
    if (!sides_check_maxmemory(d) || !sides_call(d, "SYNOD FOLLOW STOP"))
        return cli_fail("cannot open synod for writes: %s; then keep the copy and open synod with "
                        "`synod migrate --abandon`",
                        d->error);
    puts("synod accepts writes; later writes to the source are not copied");
    return status;
}

static int run_following(struct scan *s, enum follow_end o)
{
    (void)fputs(limits, stdout);
    (void)fflush(stdout);
    o = follow(s, o);
    if (o == FAILED) (void)cli_fail("%s", s->sides->error);
    if (o == PROMOTED) printf("follow mode has ended, and so has the migration\n");
    return o == PROMOTED ? EXIT_DONE : EXIT_FAILED;
}

int migrate_scan(const struct source *source, const char *at, struct control *control, bool once)
{
    struct sides *sides = sides_open(source, at);
    if (!sides) return EXIT_FAILED;
    struct scan *s = mem_zalloc(sizeof *s);
    s->sides = s->report.sides = s->watch.sides = sides;
    s->once = once;
    s->control = control;
    s->checkpoint.url_hash = source->url_hash;
    if (getrandom(&s->checkpoint.owner, sizeof s->checkpoint.owner, 0) < 0)
        s->checkpoint.owner = clock_ns();
    enum follow_end o = reload(s);
    if (o == DONE && sides->checkpoints)
        strcpy(s->checkpoint.replication_id, sides->checkpoint[0].replication_id);
    int status = once ? run_once(s, o) : run_following(s, o);
    scan_report_deinit(&s->report);
    for (size_t i = 0; i < BATCH_KEYS; i++) key_copy_deinit(&s->batch[i].copy);
    buf_deinit(&s->stored), buf_deinit(&s->next), buf_deinit(&s->indexes);
    key_list_deinit(&s->functions);
    mem_free(s);
    sides_free(sides);
    return status;
}
