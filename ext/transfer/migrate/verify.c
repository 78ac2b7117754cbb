/* Keys are compared in batches, by digests. A mismatch alone proves nothing, because synod lags. A
 * difference is reported only after this trial:
 *
 *   1. WATCH the key at the source, and read it and the replication offset.
 *   2. Wait until synod has applied that offset, and read the key there.
 *   3. EXEC shows that the source has not changed the key since step 1.
 *
 * A key that changes during every trial is reported as not compared. */
#include "ext/transfer/migrate/verify.h"

#include "cli/clock.h"
#include "ext/transfer/migrate/indexes.h"
#include "ext/transfer/migrate/large_value.h"
#include "ext/transfer/migrate/value_digest.h"
#include "cli/progress.h"
#include "ring/slot.h"

#include <stdio.h>

#define BATCH          VALUE_DIGEST_WINDOW
#define TRIALS         6
#define SYNOD_ATTEMPTS 20
#define RETRY_MS       250
#define LISTED_MAX     100 /* The most keys that the report names, of each sort. */
/* Data that expires this soon is ignored on both sides, because their clocks differ. */
#define EXPIRY_MARGIN_MS 2000
/* synod's expiry times may be a few milliseconds off (read_time_ahead), so a key can lie on
 * different sides of the horizon. A trial therefore uses another horizon than the first comparison.
 */
#define TRIAL_SHIFT_MS  500
#define CATCH_UP_FACTOR 16 /* VIEW_CATCH_UP_DIVISOR in shard/view.h */

enum verdict {
    EQUAL,
    SUSPECT,  /* The key differed, and may not have changed at the source. */
    CHANGING, /* The key differed, and changed at the source. */
    DIFFERENT,
    UNREADABLE /* Already reported. */
};

struct item {
    struct bytes key;
    enum verdict verdict;
    bool is_large;     /* synod has refused to DUMP the key. */
    int64_t expire_ms; /* The expiry time in synod of such a key. */
    struct value_digest source, synod, again;
};

enum reading { READ_SOURCE, READ_SYNOD, READ_AGAIN };

struct batch {
    struct item *item[BATCH];
    size_t count;
};

struct verification {
    struct sides *sides;
    uint32_t timeout_ms;
    bool repair;
    struct digester digester;
    struct key_copy copy;
    struct key_list page, suspects;
    size_t suspect_count;
    struct progress_bar bar;

    /* The database and the master of the current batch. */
    unsigned db;
    struct source_master *master;
    bool source_has_db;
    struct digest_times times;

    uint64_t keys, expected_keys, libraries, different, repaired, changing;
    bool functions_change;
};

static void report(struct verification *v, uint64_t *count, struct bytes key, const char *finding)
{
    char name[KEY_COPY_NAME_MAX];
    if (++*count > LISTED_MAX) return;
    progress_end(&v->bar, false);
    printf("database %u, key %s %s\n", v->db, key_copy_name(key, name), finding);
}

static struct batch batch_with(const struct batch *b, enum verdict verdict)
{
    struct batch part = {0};
    for (size_t i = 0; i < b->count; i++)
        if (b->item[i]->verdict == verdict) part.item[part.count++] = b->item[i];
    return part;
}

/* ---- reading both sides ---- */

static struct value_digest *digest_in(struct item *item, enum reading which)
{
    return which == READ_SOURCE ? &item->source : which == READ_SYNOD ? &item->synod : &item->again;
}

static void report_unreadable(struct verification *v, struct item *item, enum reading which)
{
    char finding[SOURCE_ERROR_MAX];
    source_fail(finding, "cannot be compared: %s (%s)", v->sides->error,
                which == READ_SYNOD ? "in synod" : "at the source");
    if (item->verdict != UNREADABLE) report(v, &v->different, item->key, finding);
    item->verdict = UNREADABLE;
}

/* After a failure, replies may be outstanding on `c`. */
static bool read_digests(struct verification *v, struct client *c, const struct batch *b,
                         enum reading which)
{
    char *error = v->sides->error;
    size_t sent = 0;
    for (size_t i = 0; i < b->count; i++) key_copy_request(c, b->item[i]->key);
    for (; sent < b->count; sent++) {
        enum key_copy_result result = key_copy_receive(c, &v->copy, error);
        if (which == READ_SYNOD) {
            b->item[sent]->is_large = result == KEY_COPY_REFUSED;
            b->item[sent]->expire_ms = v->copy.expire_ms;
        } else if (result == KEY_COPY_REFUSED) {
            report_unreadable(v, b->item[sent], which);
        }
        if (result == KEY_COPY_MOVED || result == KEY_COPY_BROKEN ||
            !digester_send(&v->digester, &v->copy, v->times, error))
            break;
    }
    for (size_t i = 0; i < sent; i++)
        if (!digester_receive(&v->digester, digest_in(b->item[i], which), error)) return false;
    return sent == b->count;
}

static bool read_source(struct verification *v, const struct batch *b, enum reading which)
{
    if (v->source_has_db) return read_digests(v, v->master->client, b, which);
    for (size_t i = 0; i < b->count; i++) *digest_in(b->item[i], which) = (struct value_digest){0};
    return true;
}

/* Runs `step` with the current database selected, on another node after each failure. */
static bool in_synod(struct verification *v,
                     bool (*step)(struct verification *v, struct client *c, void *arg), void *arg)
{
    for (unsigned attempt = 0; attempt < SYNOD_ATTEMPTS; attempt++) {
        bool exists;
        struct client *c = sides_attach(v->sides, 0);
        if (!c) return false;
        bool selected = sides_select(v->sides, c, v->db, &exists);
        if (selected && !exists)
            return source_fail(v->sides->error,
                               "synod has no database %u; restart its nodes with "
                               "a higher --databases",
                               v->db);
        if (selected && step(v, c, arg)) return true;
        sides_detach(v->sides);
        sleep_ms(RETRY_MS);
    }
    return false;
}

static bool read_synod(struct verification *v, struct client *c, void *batch)
{
    const struct batch *b = batch;
    char *error = v->sides->error;
    if (!read_digests(v, c, b, READ_SYNOD)) return false;
    for (size_t i = 0; i < b->count; i++) {
        struct item *item = b->item[i];
        if (!item->is_large) continue;
        v->copy.expire_ms = item->expire_ms;
        if (!large_value_read(v->sides, v->db, item->key, &v->copy.payload))
            report_unreadable(v, item, READ_SYNOD);
        else if (!digester_send(&v->digester, &v->copy, v->times, error) ||
                 !digester_receive(&v->digester, &item->synod, error))
            return false;
    }
    return true;
}

/* The source's clock decides what has expired. */
static bool read_horizon(struct verification *v, int64_t shift_ms)
{
    int64_t seconds;
    const struct client_reply *r = client_call(v->master->client, "TIME");
    if (!r || r->count != 2 || !bytes_to_i64(r->items[0].text, &seconds) ||
        (uint64_t)seconds > UINT32_MAX * 100ull)
        return source_call_failed(v->master->client, r, "read the source's time", v->sides->error);
    v->times.horizon_ms = (seconds + 1) * 1000 + EXPIRY_MARGIN_MS + shift_ms;
    return true;
}

static bool catch_up(struct verification *v)
{
    return !sides_is_following(v->sides) ||
           (sides_read_info(v->sides, v->master) && sides_wait_caught_up(v->sides, v->timeout_ms));
}

/* ---- trials ---- */

static bool expect_ok(struct verification *v, size_t replies)
{
    for (struct client *c = v->master->client; replies; replies--) {
        const struct client_reply *r = client_wait(c);
        if (!client_reply_is(r, CLIENT_STATUS, "OK"))
            return source_call_failed(c, r, "watch keys at the source", v->sides->error);
    }
    return true;
}

static bool watch(struct verification *v, const struct batch *b)
{
    if (!v->source_has_db) return true;
    for (size_t i = 0; i < b->count; i++)
        client_append(v->master->client, 2, (struct bytes[]){BYTES("WATCH"), b->item[i]->key});
    return expect_ok(v, b->count);
}

static bool end_watch(struct verification *v, bool *unchanged)
{
    struct client *c = v->master->client;
    client_appendf(c, "MULTI");
    client_appendf(c, "EXEC");
    if (!expect_ok(v, 1)) return false;
    const struct client_reply *r = client_wait(c);
    *unchanged = r && r->type == CLIENT_ARRAY;
    return *unchanged || (r && r->type == CLIENT_NIL) ||
           source_call_failed(c, r, "watch keys at the source", v->sides->error);
}

/* Gives each key a verdict. WATCH does not tell which key changed, so a key remains SUSPECT if it
 * reads the same again while some key of the batch has changed. */
static bool run_trial(struct verification *v, struct batch *b)
{
    bool unchanged;
    if (!watch(v, b) || !read_horizon(v, TRIAL_SHIFT_MS) || !read_source(v, b, READ_SOURCE) ||
        !catch_up(v) || !in_synod(v, read_synod, b) || !end_watch(v, &unchanged) ||
        (!unchanged && !read_source(v, b, READ_AGAIN)))
        return false;
    for (size_t i = 0; i < b->count; i++) {
        struct item *item = b->item[i];
        if (item->verdict == UNREADABLE) continue;
        if (!value_digest_difference(&item->source, &item->synod))
            item->verdict = EQUAL;
        else if (unchanged)
            item->verdict = DIFFERENT;
        else if (!value_digest_difference(&item->again, &item->synod))
            item->verdict = EQUAL;
        else if (b->count == 1 || value_digest_difference(&item->source, &item->again))
            item->verdict = CHANGING;
        else
            item->verdict = SUSPECT;
    }
    return true;
}

/* Leaves no key SUSPECT, by trying ever smaller batches. */
static bool narrow(struct verification *v, struct batch *b)
{
    if (!b->count) return true;
    if (!run_trial(v, b)) return false;
    struct batch first = batch_with(b, SUSPECT), second = {0};
    while (first.count > second.count) second.item[second.count++] = first.item[--first.count];
    return narrow(v, &first) && narrow(v, &second);
}

/* Repeats the trials for keys that keep changing. */
static bool decide(struct verification *v, const struct batch *b)
{
    struct batch open = *b;
    for (unsigned trial = 0; trial < TRIALS && open.count; trial++) {
        if (!narrow(v, &open)) return false;
        open = batch_with(&open, CHANGING);
    }
    return true;
}

/* ---- repair ---- */

static bool write_copy(struct verification *v, struct client *c, void *key_ptr)
{
    struct bytes argv[KEY_COPY_ARGS_MAX], key = *(struct bytes *)key_ptr;
    if (!sides_is_following(v->sides)) return source_fail(v->sides->error, "follow mode has ended");
    if (key_copy_is_large(&v->copy))
        return key_copy_import(&v->copy, v->db, key, v->sides->at, v->sides->run, v->sides->error);
    client_append(c, key_copy_command(&v->copy, key, argv), argv);
    const struct client_reply *r = client_wait(c);
    /* The next trial reports the key if synod has refused it. */
    return (r && !key_copy_is_redirect(r)) ||
           source_call_failed(c, r, "repair a key", v->sides->error);
}

/* synod must have applied every command that the copy contains before the copy is written. If the
 * source changes the key meanwhile, the copy may overwrite that change, so the key is tried again
 * and counts as different until it has been seen equal. */
static bool repair(struct verification *v, struct item *item)
{
    struct batch one = {{item}, 1};
    for (unsigned trial = 0; trial < TRIALS && item->verdict != EQUAL; trial++) {
        buf_clear(&v->copy.payload);
        if ((v->source_has_db && key_copy_fetch(v->master->client, v->db, item->key, &v->copy,
                                                v->sides->error) != KEY_COPY_OK) ||
            !catch_up(v) || !in_synod(v, write_copy, &item->key) || !run_trial(v, &one))
            return false;
    }
    return true;
}

/* ---- batches ---- */

static bool conclude(struct verification *v, struct item *item)
{
    char finding[SOURCE_ERROR_MAX];
    if (item->verdict == CHANGING)
        report(v, &v->changing, item->key, "was not compared, because it changes all the time");
    if (item->verdict != DIFFERENT) return true;
    const char *difference = value_digest_difference(&item->source, &item->synod);
    if (v->repair && !repair(v, item)) return false;
    bool repaired = item->verdict == EQUAL;
    source_fail(finding, "%s%s", difference, repaired ? " (repaired)" : "");
    report(v, repaired ? &v->repaired : &v->different, item->key, finding);
    return true;
}

/* Runs the trials of the collected suspects, which belong to the current master and database. They
 * are collected because every trial waits for the migration, however few keys it has. */
static bool try_suspects(struct verification *v)
{
    struct item items[BATCH];
    struct batch b = {0};
    const struct bytes *keys = key_list_array(&v->suspects, &b.count);
    for (size_t i = 0; i < b.count; i++)
        *(b.item[i] = &items[i]) = (struct item){.key = keys[i], .verdict = SUSPECT};
    if (!decide(v, &b)) return false;
    for (size_t i = 0; i < b.count; i++)
        if (!conclude(v, &items[i])) return false;
    buf_clear(&v->suspects.names);
    v->suspect_count = 0;
    return true;
}

/* Compares at most BATCH keys of the current master and database once, and collects suspects. */
static bool compare(struct verification *v, const struct bytes *keys, size_t count)
{
    struct item items[BATCH];
    struct batch b = {.count = count};
    for (size_t i = 0; i < count; i++) *(b.item[i] = &items[i]) = (struct item){.key = keys[i]};
    if (!read_horizon(v, 0) || !read_source(v, &b, READ_SOURCE) || !in_synod(v, read_synod, &b))
        return false;
    for (struct item *item = items; item < items + count; item++) {
        if (item->verdict != EQUAL || !value_digest_difference(&item->source, &item->synod))
            continue;
        key_list_add(&v->suspects, item->key);
        if (++v->suspect_count == BATCH && !try_suspects(v)) return false;
    }
    return true;
}

static bool compare_all(struct verification *v, const struct bytes *keys, size_t count)
{
    for (size_t i = 0; i < count; i += BATCH)
        if (!compare(v, keys + i, count - i < BATCH ? count - i : BATCH)) return false;
    return true;
}

static bool use_master(struct verification *v, unsigned shard)
{
    v->master = &v->sides->master[shard];
    return sides_select(v->sides, v->master->client, v->db, &v->source_has_db);
}

static bool compare_source_keys(struct verification *v, unsigned shard)
{
    char cursor[SCAN_CURSOR_MAX] = "0";
    if (!use_master(v, shard)) return false;
    do {
        size_t count;
        if (!sides_scan(v->sides, v->master->client, cursor, &v->page)) return false;
        const struct bytes *keys = key_list_array(&v->page, &count);
        if (!compare_all(v, keys, count)) return false;
        v->keys += count;
        if (v->keys < v->expected_keys)
            progress_update(&v->bar, v->keys, v->expected_keys, "%llu keys",
                            (unsigned long long)v->keys);
    } while (strcmp(cursor, "0") != 0);
    return try_suspects(v);
}

/* Keeps only those keys that the current master lacks. */
static bool keep_absent(struct verification *v, struct bytes *keys, size_t *count)
{
    struct client *c = v->master->client;
    size_t kept = 0;
    if (!v->source_has_db) return true;
    for (size_t i = 0; i < *count; i++)
        client_append(c, 2, (struct bytes[]){BYTES("EXISTS"), keys[i]});
    for (size_t i = 0; i < *count; i++) {
        const struct client_reply *r = client_wait(c);
        if (!r || r->type != CLIENT_INTEGER)
            return source_call_failed(c, r, "look up a key at the source", v->sides->error);
        if (!r->integer) keys[kept++] = keys[i];
    }
    *count = kept;
    return true;
}

static bool scan_synod(struct verification *v, struct client *c, void *cursor)
{
    return sides_scan(v->sides, c, cursor, &v->page);
}

/* Finds the keys that only synod has. */
static bool compare_synod_keys(struct verification *v)
{
    const struct source_layout *layout = &v->sides->layout;
    char cursor[SCAN_CURSOR_MAX] = "0";
    do {
        if (!in_synod(v, scan_synod, cursor)) return false;
        for (unsigned shard = 0; shard < layout->shards; shard++) {
            size_t all, count = 0;
            struct bytes *keys = key_list_array(&v->page, &all);
            for (size_t i = 0; i < all; i++)
                if (layout->owner[slot_of(keys[i])] == shard) keys[count++] = keys[i];
            if (count && !(use_master(v, shard) && keep_absent(v, keys, &count) &&
                           compare_all(v, keys, count) && try_suspects(v)))
                return false;
        }
    } while (strcmp(cursor, "0") != 0);
    return true;
}

/* ---- functions ---- */

static bool list_synod_functions(struct verification *v, struct client *c, void *list)
{
    return sides_list_functions(v->sides, c, list);
}

/* Lists the libraries of all masters, because synod has their union. */
static bool list_source_functions(struct verification *v, struct key_list *all)
{
    buf_clear(&all->names);
    for (unsigned i = 0; i < v->sides->layout.shards; i++) {
        v->master = &v->sides->master[i];
        if (!sides_list_functions(v->sides, v->master->client, &v->page) || !catch_up(v))
            return false;
        buf_append_bytes(&all->names, buf_bytes(&v->page.names));
    }
    return true;
}

static size_t find_library(const struct bytes *list, size_t count, struct bytes name)
{
    size_t i = 0;
    while (i < count && !bytes_equal(list[i], name)) i += 2;
    return i;
}

static void report_library(struct verification *v, struct bytes library, const char *finding)
{
    char name[KEY_COPY_NAME_MAX];
    v->different++;
    printf("function library %s %s\n", key_copy_name(library, name), finding);
}

static void report_functions(struct verification *v, struct key_list *source,
                             struct key_list *synod)
{
    size_t count, synod_count;
    const struct bytes *a = key_list_array(source, &count),
                       *b = key_list_array(synod, &synod_count);
    for (size_t i = 0; i < count; i += 2) {
        size_t at = find_library(b, synod_count, a[i]);
        bool first = find_library(a, count, a[i]) == i;
        v->libraries += first;
        if (at == synod_count && first) report_library(v, a[i], "is missing in synod");
        if (at < synod_count && !bytes_equal(a[i + 1], b[at + 1]))
            report_library(v, a[i], "has different code");
    }
    for (size_t i = 0; i < synod_count; i += 2)
        if (find_library(a, count, b[i]) == count) report_library(v, b[i], "exists only in synod");
}

static bool compare_functions(struct verification *v)
{
    struct key_list source = {0}, synod = {0}, again = {0};
    bool good = true, stable = false;
    v->db = 0;
    for (unsigned trial = 0; good && !stable && trial < TRIALS; trial++) {
        good = list_source_functions(v, &source) && in_synod(v, list_synod_functions, &synod) &&
               list_source_functions(v, &again);
        stable = good && bytes_equal(buf_bytes(&source.names), buf_bytes(&again.names));
    }
    if (stable) report_functions(v, &source, &synod);
    v->functions_change = !stable;
    key_list_deinit(&source), key_list_deinit(&synod), key_list_deinit(&again);
    return good;
}

/* ---- the command ---- */

/* Returns the Unix time until which the node's data is ahead of its clock, or 0. */
static int64_t time_ahead_until_ms(const char *address)
{
    char error[SOURCE_ERROR_MAX];
    int64_t ahead_ms;
    struct client *c = client_connect(address, SOURCE_TIMEOUT_MS, error, sizeof error);
    if (c) client_set_timeout(c, SOURCE_TIMEOUT_MS);
    const struct client_reply *r = c ? client_call(c, "INFO server") : NULL;
    bool is_ahead = r &&
                    bytes_to_i64(source_info_field(r->text, "data_time_ahead_ms"), &ahead_ms) &&
                    ahead_ms > 0 && ahead_ms < INT64_MAX / 2 / CATCH_UP_FACTOR;
    client_free(c);
    return is_ahead ? clock_wall_ms() + (ahead_ms + 1) * CATCH_UP_FACTOR : 0;
}

/* After its clocks were ahead, synod converts the expiry times that lie before it has caught up,
 * and that conversion rounds. Each node reports only the groups that it leads. */
static void read_time_ahead(struct verification *v)
{
    const struct retry_client *synod = &v->sides->synod;
    int64_t until_ms = 0;
    for (unsigned i = 0; i < synod->addresses; i++) {
        int64_t ms = time_ahead_until_ms(synod->address[i]);
        if (ms > until_ms) until_ms = ms;
    }
    int64_t left_ms = until_ms - clock_wall_ms();
    if (left_ms < EXPIRY_MARGIN_MS) return;
    v->times.exact_from_ms = until_ms + EXPIRY_MARGIN_MS;
    printf("synod's clocks were ahead, so expiry times within the next %lld s count as equal\n",
           (long long)(left_ms + EXPIRY_MARGIN_MS) / 1000);
}

static bool verify(struct verification *v)
{
    struct sides *s = v->sides;
    if (v->repair && !sides_is_following(s))
        return source_fail(s->error, "--repair needs a running migration, because synod may now "
                                     "have newer data than the source");
    read_time_ahead(v);
    uint64_t missing, extra;
    if (!sides_connect_source(s) || !compare_functions(v) || !indexes_compare(s, &missing, &extra))
        return false;
    v->different += missing + extra;
    for (unsigned i = 0; i < s->layout.shards; i++) {
        v->expected_keys += s->master[i].info.keys;
        if (s->master[i].info.has_high_database)
            return source_fail(s->error,
                               "the source has keys in a database above %d, which synod "
                               "cannot have",
                               SIDES_DATABASES - 1);
    }
    for (v->db = 0; v->db < SIDES_DATABASES; v->db++) {
        for (unsigned i = 0; i < s->layout.shards; i++)
            if ((!v->db || s->master[i].info.databases >> v->db & 1) && !compare_source_keys(v, i))
                return false;
        if (v->db < s->databases && !compare_synod_keys(v)) return false;
    }
    return sides_check_layout(s);
}

static int print_summary(const struct verification *v)
{
    printf("compared %llu keys and %llu function libraries: ",
           (unsigned long long)(v->keys > v->changing ? v->keys - v->changing : 0),
           (unsigned long long)v->libraries);
    v->different ? printf("%llu differ", (unsigned long long)v->different)
                 : printf("no differences");
    if (v->repaired) printf(", after %llu repairs", (unsigned long long)v->repaired);
    if (v->changing)
        printf("; %llu more keys changed too often to be compared",
               (unsigned long long)v->changing);
    if (v->functions_change) printf("; the functions changed too often to be compared");
    printf("\n");
    if (v->different > LISTED_MAX || v->repaired > LISTED_MAX || v->changing > LISTED_MAX)
        printf("only the first %d keys of each sort are listed\n", LISTED_MAX);
    return v->different                         ? EXIT_FAILED
           : v->changing || v->functions_change ? EXIT_INCOMPLETE
                                                : EXIT_DONE;
}

int migrate_verify(const struct source *source, const char *at, uint32_t timeout_ms, bool repair)
{
    struct verification v = {
        .sides = sides_open(source, at), .timeout_ms = timeout_ms, .repair = repair};
    if (!v.sides) return EXIT_FAILED;
    progress_begin(&v.bar, stderr, "verifying");
    bool started = digester_open(&v.digester, v.sides->error), good = started && verify(&v);
    progress_end(&v.bar, false);
    (void)fflush(stdout);
    int status = good ? print_summary(&v) : cli_fail("cannot verify: %s", v.sides->error);
    if (started) digester_close(&v.digester);
    key_copy_deinit(&v.copy);
    key_list_deinit(&v.page), key_list_deinit(&v.suspects);
    sides_free(v.sides);
    return status;
}
