#include "sim/workloads/general_copies.h"

#include "redis/encoding/object.h"
#include "sim/checkers/commit_log.h"
#include "sim/checkers/serial_copies.h"
#include "sim/workloads/column_check.h"
#include "sim/workloads/reply.h"

#define READS_MAX       20 /* attempts to read one split of a snapshot */
#define FEED_READ_COUNT 200
#define FEED_NAME       "general"
#define DRAIN_WAIT_MAX  (4 * SECOND) /* markers are late if clocks were wrong */

enum copier { SNAPSHOT_CLIENT, FEED_CLIENT, CATALOG_CLIENT, COPIERS };

struct snapshot_reader {
    enum { SNAPSHOT_CREATE, SNAPSHOT_SPLITS, SNAPSHOT_SCAN, SNAPSHOT_COLUMNS, SNAPSHOT_DROP } step;
    uint64_t sent;    /* the moment of SNAPSHOT CREATE */
    uint64_t wake_at; /* the time of the next one */
    char id[20], cursor[24];
    struct reply_split split[REPLY_SPLITS_MAX];
    uint32_t splits, at, tries;
    uint32_t filled; /* the last split that had a key */
    struct column_check columns;
};

struct feed_reader {
    enum { FEED_CREATE, FEED_READ, FEED_ENDED } step;
    char last_id[48];
    /* A marker after `drain_ms` proves that the changes before `drain_moment` have arrived. */
    int64_t drain_ms;
    uint64_t drain_moment, drain_until;
};

/* Creates and drops a second feed, and looks after each change whether it exists. */
struct catalog_editor {
    bool looks, creates; /* the kind of the current request */
    bool exists;
    /* A change with an unknown outcome may take effect at any later time. */
    bool create_open, drop_open;
};

struct general_copies {
    struct client_pool pool[COPIERS];
    struct serial_history *h;
    struct snapshot_reader snapshot;
    struct feed_reader feed;
    struct catalog_editor catalog;
    struct io_conn *dump; /* the connection that has sent SYNC */
    bool quiet;
};

/* `word` ends with NULL. */
static bool put_words(struct sim_client *c, const char *name, const char *const *word)
{
    uint32_t count = 0;
    while (word[count]) count++;
    sim_client_begin(c, name);
    sim_client_put_head(c, count);
    for (uint32_t i = 0; i < count; i++) sim_client_put_arg(c, word[i]);
    sim_client_put_end(c);
    return true;
}

#define PUT(c, name, ...) put_words(c, name, (const char *const[]){__VA_ARGS__, NULL})

static void copy_text(char *to, size_t size, struct bytes text)
{
    snprintf(to, size, "%.*s", (int)text.size, (const char *)text.data);
}

static bool is(struct bytes text, const char *word)
{
    return bytes_equal(text, bytes_str(word));
}

/* ---- SYNC ---- */

/* Dumps are not compared, because they come from snapshots. They run beside the other requests so
 * that the nodes' assertions see them. */
static void dump_opened(void *ctx, struct io_conn *conn)
{
    (void)ctx;
    buf_printf(io_conn_out(conn), "REPLCONF capa eof rdb-only 1\r\nEXISTS a\r\nSYNC\r\n");
}

static size_t dump_data(void *ctx, struct io_conn *conn, struct bytes in)
{
    (void)conn;
    ((struct general_copies *)ctx)->h->s->result->cover.general_dump_bytes += in.size;
    return in.size;
}

static void dump_closed(void *ctx, struct io_conn *conn, int error)
{
    (void)conn, (void)error;
    ((struct general_copies *)ctx)->dump = NULL;
}

/* Abandons any previous dump. */
static void start_dump(struct general_copies *w, const struct sim_client *c)
{
    static const struct io_handler handler = {dump_opened, dump_data, NULL, dump_closed};
    char address[32];
    if (w->dump) io_conn_close(w->dump, false);
    snprintf(address, sizeof address, "10.0.0.%u:7000", c->node + 1);
    w->dump = io_connect(c->pool->io, address, &handler, w);
}

/* ---- snapshots ---- */

static bool next_snapshot_request(void *ctx, struct sim_client *c)
{
    struct general_copies *w = ctx;
    struct snapshot_reader *r = &w->snapshot;
    if (w->quiet || world_now(w->h->s->w) < r->wake_at) return false;
    switch (r->step) {
    case SNAPSHOT_CREATE:
        r->sent = serial_history_now(w->h);
        return PUT(c, "a snapshot", "SNAPSHOT", "CREATE", "TTL", "10");
    case SNAPSHOT_SPLITS: return PUT(c, "SNAPSHOT SPLITS", "SNAPSHOT", "SPLITS", r->id, "1");
    case SNAPSHOT_SCAN:
        return PUT(c, "SNAPSHOT SCAN", "SNAPSHOT", "SCAN", r->id,
                   sim_client_aim(c, &r->split[r->at]), r->cursor, "COUNT", "1000", "WITHDUMPS",
                   "FOR", "redis");
    case SNAPSHOT_COLUMNS: {
        const char *word[4 + COLUMN_CHECK_WORDS_MAX] = {"SNAPSHOT", "SCAN", r->id,
                                                        sim_client_aim(c, &r->split[r->at])};
        column_check_words(&r->columns, word + 4);
        return put_words(c, "SNAPSHOT SCAN", word);
    }
    default: return PUT(c, "SNAPSHOT DROP", "SNAPSHOT", "DROP", r->id);
    }
}

/* The reply is [cursor, [key, expiry time, dump, ...]]. */
static bool take_scan(struct general_copies *w, struct bytes raw)
{
    struct snapshot_reader *r = &w->snapshot;
    struct parsed_reply all = reply_parse(raw), cursor, list, key, expiry, dump;
    if (!reply_parse_next(&all, &cursor) || !reply_parse_next(&all, &list)) return false;
    while (reply_parse_next(&list, &key)) {
        if (!reply_parse_next(&list, &expiry) || !reply_parse_next(&list, &dump)) return false;
        serial_copies_add_snapshot_key(w->h->copies, key.bytes, expiry.number, dump.bytes);
        r->filled = r->at;
    }
    copy_text(r->cursor, sizeof r->cursor, cursor.bytes);
    if (is(cursor.bytes, "0")) r->at++, r->tries = 0;
    if (r->at < r->splits) return true;
    serial_copies_end_snapshot(w->h->copies);
    r->step = SNAPSHOT_COLUMNS;
    r->at = r->filled;
    column_check_begin(&r->columns, OBJECT_NONE + 1, r->sent);
    return true;
}

static void take_columns(struct general_copies *w, struct bytes raw)
{
    struct snapshot_reader *r = &w->snapshot;
    enum column_verdict verdict = column_check_take(&r->columns, raw);
    if (verdict == COLUMNS_PENDING) return;
    if (verdict == COLUMNS_WRONG)
        sim_fail(w->h->s, SIM_MODEL, "the columns of type %u in snapshot %s differ from its values",
                 r->columns.type, r->id);
    w->h->s->result->cover.general_column_rows += r->columns.rows;
    column_check_begin(&r->columns, r->columns.type + 1, r->sent);
    if (object_type_is_extension(r->columns.type)) r->step = SNAPSHOT_DROP;
}

/* The pause leaves room for the snapshots of other workloads, because freezes are rationed. */
static void start_over(struct general_copies *w, struct sim_client *c)
{
    uint64_t pause_ns = client_pool_draw(c->pool, 500, 4000) * MILLISECOND;
    if (!w->quiet && !client_pool_draw(c->pool, 0, 3)) start_dump(w, c);
    w->snapshot = (struct snapshot_reader){.wake_at = world_now(w->h->s->w) + pause_ns};
}

static void on_snapshot_result(void *ctx, struct sim_client *c, enum request_outcome how,
                               struct bytes raw)
{
    struct general_copies *w = ctx;
    struct snapshot_reader *r = &w->snapshot;
    if (r->step == SNAPSHOT_DROP) return start_over(w, c);
    if (how != SEEN_DONE || reply_is_error(raw)) {
        c->switch_node = true; /* another node may have the split */
        if (r->step == SNAPSHOT_CREATE) return start_over(w, c);
        if (++r->tries == READS_MAX) r->step = SNAPSHOT_DROP;
    } else if (r->step == SNAPSHOT_COLUMNS) {
        take_columns(w, raw);
    } else if (r->step == SNAPSHOT_CREATE) {
        copy_text(r->id, sizeof r->id, reply_parse(raw).bytes);
        copy_text(r->cursor, sizeof r->cursor, BYTES("0"));
        serial_copies_begin_snapshot(w->h->copies, r->sent, serial_history_now(w->h));
        r->step = SNAPSHOT_SPLITS;
    } else if (r->step == SNAPSHOT_SPLITS && (r->splits = reply_splits(raw, r->split))) {
        r->step = SNAPSHOT_SCAN;
    } else if (r->step == SNAPSHOT_SPLITS || !take_scan(w, raw)) {
        sim_client_fail_protocol(c, raw);
    }
}

/* db_snapshot.c explains this error. */
static bool snapshot_accepts(void *ctx, const struct sim_client *c, struct bytes text)
{
    (void)ctx, (void)c;
    return reply_find(text, "would write more than").data;
}

/* ---- the feed ---- */

static bool next_feed_request(void *ctx, struct sim_client *c)
{
    struct general_copies *w = ctx;
    char count[8], db[8], value_max[16];
    snprintf(count, sizeof count, "%d", FEED_READ_COUNT);
    if (w->feed.step == FEED_READ)
        return PUT(c, "a read of a feed", "XREAD", "COUNT", count, "STREAMS", "__feed__:" FEED_NAME,
                   w->feed.last_id);
    if (w->feed.step == FEED_ENDED || w->quiet) return false;
    snprintf(db, sizeof db, "%d", w->h->db);
    snprintf(value_max, sizeof value_max, "%d", OUTLINE_STRING_MAX);
    return PUT(c, "FEED CREATE", "FEED", "CREATE", FEED_NAME, "MATCH", "*", "DB", db, "MAXVALUE",
               value_max);
}

/* Returns the value of a field of a feed's entry. Its data pointer is NULL if there is none. */
static struct bytes field_of(struct parsed_reply fields, const char *wanted)
{
    struct parsed_reply name, value;
    while (reply_parse_next(&fields, &name) && reply_parse_next(&fields, &value))
        if (is(name.bytes, wanted)) return value.bytes;
    return (struct bytes){0};
}

static void take_entry(struct general_copies *w, struct parsed_reply fields)
{
    struct feed_reader *r = &w->feed;
    struct bytes op = field_of(fields, "op"), key = field_of(fields, "key");
    int64_t ms = -1, first, last;
    if (bytes_to_i64(field_of(fields, "first-slot"), &first) &&
        bytes_to_i64(field_of(fields, "last-slot"), &last)) {
        serial_copies_add_feed_flush(w->h->copies, field_of(fields, "txn"), first, last);
    } else if (key.data) {
        if (!bytes_to_i64(field_of(fields, "expire"), &ms)) ms = -1;
        serial_copies_add_feed_event(
            w->h->copies, key, field_of(fields, "txn"),
            sequential_outline(field_of(fields, "type"), field_of(fields, "value")), ms);
    } else if (is(op, "overflow")) {
        r->step = FEED_ENDED;
    } else if (r->drain_moment && bytes_to_i64(field_of(fields, "time"), &ms) && ms > r->drain_ms) {
        serial_copies_feed_reached(w->h->copies, r->drain_moment);
        r->step = FEED_ENDED;
    }
}

/* The reply is [[stream, [[id, fields], ...]]]. */
static bool take_entries(struct general_copies *w, struct bytes raw)
{
    struct bytes stream, part[2], entry[FEED_READ_COUNT];
    if (!reply_items(raw, &stream, 1) || !reply_items(stream, part, 2)) return false;
    int64_t count = reply_parse(part[1]).number;
    if (count > FEED_READ_COUNT || !reply_items(part[1], entry, (uint32_t)count)) return false;
    for (int64_t i = 0; i < count; i++) {
        if (!reply_items(entry[i], part, 2)) return false;
        copy_text(w->feed.last_id, sizeof w->feed.last_id, reply_parse(part[0]).bytes);
        take_entry(w, reply_parse(part[1]));
    }
    return true;
}

static void on_feed_result(void *ctx, struct sim_client *c, enum request_outcome how,
                           struct bytes raw)
{
    struct general_copies *w = ctx;
    if (how != SEEN_DONE) return;
    if (w->feed.step == FEED_CREATE) {
        serial_copies_begin_feed(w->h->copies, serial_history_now(w->h));
        w->feed = (struct feed_reader){FEED_READ, "0"};
    } else if (reply_parse(raw).type != REPLY_TYPE_NIL && !take_entries(w, raw)) {
        sim_client_fail_protocol(c, raw);
    }
}

bool general_copies_drain(struct general_copies *w)
{
    struct feed_reader *r = &w->feed;
    struct sim *s = w->h->s;
    if (r->step != FEED_READ) return true;
    if (!r->drain_moment) {
        r->drain_moment = serial_history_now(w->h);
        r->drain_ms = commit_log_true_ms(s) + s->commit_log->ahead_ms;
        r->drain_until = world_now(s->w) + DRAIN_WAIT_MAX;
    }
    return world_now(s->w) >= r->drain_until;
}

/* ---- the catalog of feeds ---- */

static bool next_catalog_request(void *ctx, struct sim_client *c)
{
    struct general_copies *w = ctx;
    struct catalog_editor *e = &w->catalog;
    if (w->quiet) return false;
    if (e->looks) return PUT(c, "FEED LIST", "FEED", "LIST");
    e->creates = !e->exists;
    if (e->creates) return PUT(c, "FEED CREATE", "FEED", "CREATE", "edited", "MATCH", "edited:*");
    return PUT(c, "FEED DROP", "FEED", "DROP", "edited");
}

/* A rejected change never takes effect (G5), and an acknowledged one has. */
static void on_catalog_result(void *ctx, struct sim_client *c, enum request_outcome how,
                              struct bytes raw)
{
    struct catalog_editor *e = &((struct general_copies *)ctx)->catalog;
    if (e->looks && how != SEEN_DONE) return;
    if (e->looks) {
        bool exists = reply_find(raw, "edited").data;
        if (exists != e->exists && !(exists ? e->create_open : e->drop_open))
            sim_fail(c->pool->s, SIM_MODEL, "a feed %s, although no accepted command has %s it",
                     exists ? "exists" : "is missing", exists ? "created" : "dropped");
        e->exists = exists;
    } else if (how == SEEN_UNKNOWN) {
        *(e->creates ? &e->create_open : &e->drop_open) = true;
    } else if (how == SEEN_DONE && !reply_is_error(raw)) {
        e->exists = e->creates;
    }
    e->looks = !e->looks;
}

/* A late command of unknown outcome may have made the same change. */
static bool catalog_accepts(void *ctx, const struct sim_client *c, struct bytes text)
{
    const struct catalog_editor *e = &((struct general_copies *)ctx)->catalog;
    (void)c, (void)text;
    return !e->looks && (e->creates ? e->create_open : e->drop_open);
}

/* ---- setup ---- */

static const struct client_ops ops_table[COPIERS] = {
    {"general snapshot client", 'g', next_snapshot_request, on_snapshot_result, snapshot_accepts},
    {"general feed client", 'e', next_feed_request, on_feed_result},
    {"feed editor", 'E', next_catalog_request, on_catalog_result, catalog_accepts},
};

struct general_copies *general_copies_new(struct serial_history *h)
{
    static const enum sim_feature feature[COPIERS] = {SIM_WITH_SNAPSHOTS, SIM_WITH_FEEDS,
                                                      SIM_WITH_FEEDS};
    struct general_copies *w = mem_zalloc(sizeof *w);
    w->h = h;
    for (uint32_t i = 0; i < COPIERS; i++) {
        struct client_pool *pool = &w->pool[i];
        if (!sim_has(h->s, feature[i])) continue;
        *pool = (struct client_pool){.ops = &ops_table[i], .ctx = w, .count = 1};
        if (i == SNAPSHOT_CLIENT) pool->db = SIM_GENERAL_DB;
        prng_init(&pool->random, hash_mix(h->s->options.seed ^ 0x636f70696573) + i);
        client_pool_start(pool, h->s);
        if (i != SNAPSHOT_CLIENT) pool->think_ns += 100 * MILLISECOND, pool->timeout_ns += SECOND;
        if (i == CATALOG_CLIENT) pool->client[0].patient = true, pool->think_ns *= 4;
    }
    return w;
}

void general_copies_free(struct general_copies *w)
{
    for (uint32_t i = 0; i < COPIERS; i++)
        if (w->pool[i].count) client_pool_deinit(&w->pool[i]);
    mem_free(w);
}

void general_copies_stop_requests(struct general_copies *w)
{
    w->quiet = true;
}
