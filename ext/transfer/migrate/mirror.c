/* Applies a feed with COMMANDS to a mirror.
 *
 * Events wait in a window until a marker has passed them, so that the server shows whole
 * transactions. An edit is not idempotent, so a key's copy must replace it at the right place among
 * its events. FEED COPY adds an event with a token there, and the copy waits in memory for it. */
#include "ext/transfer/migrate/mirror.h"

#include "base/mem.h"
#include "cli/clock.h"
#include "redis/encoding/redo_log.h"
#include "ext/transfer/link/plan.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/random.h>

#define READ_COUNT_MAX   5000
#define BATCH_BYTES      (1u << 20)  /* of a backlog */
#define WINDOW_BYTES_MAX (32u << 20) /* A larger window is applied without a marker. */
#define SMALL_COPY_BYTES (32u << 10)
#define PART_BYTES       (32u << 20)
#define COPY_BYTES_MAX   (400u << 20) /* Redis accepts arguments of 512 MiB. */
#define COPY_TIMEOUT_MS  60000
#define MARKER_WAIT_MS   30000
#define RIVAL_QUIET_MS   5000
#define REPORT_MS        60000
#define RETRY_MS         500
/* A server that restarts from its last dump needs old events. Redis saves hourly by default. */
#define TRIM_AFTER_MS (2 * 3600 * 1000)

/* The header of an event in the window. Its step follows. */
struct held_event {
    struct stream_id previous;
    uint64_t time_ms, flushed_dbs;
    size_t size, steps;
    bool is_copy;
};

struct copy {
    uint64_t db;
    struct buf key, commands;
    uint64_t parts, parts_seen; /* The copy is unwanted if `parts` is 0. */
};

/* The state of one connection to synod. */
struct mirror_reader {
    struct client *synod; /* borrowed from the sides */
    struct buf window;
    struct stream_id last;              /* The last entry that was read. */
    uint64_t marker_ms, marker_read_ms; /* The newest marker, and clock_ms() at its arrival. */
    uint64_t read_count;

    struct copy copy[2 * MIRROR_KEYS_MAX]; /* The index is the token minus first_token. */
    size_t copies, awaited, held;
    struct copy *open; /* Some of its parts have been seen. */
    uint64_t first_token, requested_ms;
    uint64_t large_took_ms, large_after_ms; /* A key that changes between its parts must wait. */
    size_t large_next; /* Large keys take turns, because such a key would starve those behind it. */
};

/* ---- synod ---- */

static bool reject(struct mirror *m, const struct client_reply *r, const char *action)
{
    (void)source_call_failed(m->sides->synod.client, r, action, m->sides->error);
    if (client_reply_code(r) == ERROR_FEEDGAP)
        return mirror_fail(m, MIRROR_STOP,
                           "synod no longer has the changes that the mirror lacks; to replace all "
                           "its keys, run --mirror with --recopy");
    return mirror_fail(m, client_reply_code(r) == ERROR_NOPERM ? MIRROR_STOP : MIRROR_WAIT,
                       "synod: %s", m->sides->error);
}

static const struct client_reply *receive(struct mirror *m, const char *action)
{
    const struct client_reply *r = client_wait(m->reader->synod);
    return r && r->type != CLIENT_ERROR ? r : (reject(m, r, action), NULL);
}

/* Returns NOFEED like a reply. */
static const struct client_reply *read_feed_info(struct mirror *m)
{
    const struct bytes argv[] = {BYTES("FEED"), BYTES("INFO"), BYTES(MIRROR_FEED)};
    const struct client_reply *r = retry_client_call(&m->sides->synod, SIDES_TIMEOUT_MS, 3, argv);
    if (!r) return mirror_fail(m, MIRROR_WAIT, "no node of synod replies"), NULL;
    if (r->type != CLIENT_ERROR || client_reply_code(r) == ERROR_NOFEED) return r;
    return reject(m, r, "read the feed's state"), NULL;
}

bool mirror_read_time(struct mirror *m, uint64_t *ms)
{
    const struct client_reply *r = read_feed_info(m);
    if (!r || r->type == CLIENT_ERROR) return r && reject(m, r, "read the time");
    *ms = (uint64_t)client_field(r, "now")->integer;
    return true;
}

bool mirror_drop_feed(struct mirror *m)
{
    m->failure = MIRROR_WAIT;
    return sides_call(m->sides, "FEED DROP " MIRROR_FEED);
}

bool mirror_create_feed(struct mirror *m, uint64_t *created_ms)
{
    m->failure = MIRROR_STOP;
    const struct client_reply *r =
        sides_call(m->sides, "FEED CREATE " MIRROR_FEED
                             " MATCH * COMMANDS MAXLEN 1000000000 MAXVALUE 1048576")
            ? read_feed_info(m)
            : NULL;
    if (r) *created_ms = (uint64_t)client_field(r, "created")->integer;
    return r != NULL;
}

bool mirror_acknowledge(struct mirror *m, struct client *synod, bool has_backlog)
{
    struct registration *own = &m->registration;
    if (!own->feed) {
        own->feed = MIRROR_FEED;
        registration_set_name(own, bytes_str(m->sides->source->name));
    }
    while (registration_send(own, synod, m->checkpoint.position, has_backlog)) {
        const struct client_reply *r = client_wait(synod);
        if (!r) return reject(m, r, "record the position");
        if (registration_on_reply(own, r))
            migrate_log("warning: " REGISTRATION_WARNING, (int)r->text.size,
                        (const char *)r->text.data);
    }
    return true;
}

static void send_read(struct mirror_reader *f, uint64_t count, bool waits)
{
    char id[LINK_ID_MAX];
    client_appendf(f->synod, "XREAD COUNT %" PRIu64 "%s STREAMS __feed__:" MIRROR_FEED " %s", count,
                   waits ? " BLOCK 1000" : "", link_id_text(f->last, id));
}

/* ---- the window ---- */

static bool is_reserved(uint64_t db, struct bytes key)
{
    return !db &&
           (bytes_equal(key, BYTES(MIRROR_KEY)) || bytes_equal(key, BYTES(MIRROR_KEY ":stale")) ||
            bytes_equal(key, BYTES(MIRROR_KEY ":refused")));
}

/* Moves the steps of `b` to the window. */
static void hold(struct mirror_reader *f, struct held_event e, struct mirror_batch *b)
{
    e.previous = f->last;
    e.size = b->steps.size;
    e.steps = b->count;
    f->held += e.is_copy;
    buf_append(&f->window, &e, sizeof e);
    buf_append_bytes(&f->window, buf_bytes(&b->steps));
    buf_deinit(&b->steps);
}

static void release_copy(struct mirror_reader *f, struct copy *c)
{
    f->awaited -= c->parts > 0;
    if (f->open == c) f->open = NULL;
    buf_deinit(&c->key);
    buf_deinit(&c->commands);
    *c = (struct copy){0};
}

static void add_token(struct mirror_reader *f, uint64_t token, uint64_t time_ms)
{
    struct mirror_batch b = {0};
    struct copy *c = token - f->first_token < f->copies ? &f->copy[token - f->first_token] : NULL;
    if (!c || !c->parts) return;
    if (++c->parts_seen < c->parts) return (void)(f->open = c);
    mirror_batch_add(&b, MIRROR_REPLACE, c->db, buf_bytes(&c->key), buf_bytes(&c->commands),
                     BYTES(""));
    release_copy(f, c);
    hold(f, (struct held_event){.time_ms = time_ms, .is_copy = true}, &b);
}

static void discard_open_copy(struct mirror_reader *f)
{
    if (!f->open) return;
    f->large_after_ms = clock_ms() + 10 * f->large_took_ms;
    release_copy(f, f->open);
}

/* A flush names slots, which the server does not have. So its database gets a new copy. */
static void add_flush(struct mirror *m, const struct client_reply *fields, uint64_t time_ms)
{
    struct mirror_batch b = {0};
    uint64_t db;
    bool is_one = link_number_parse(client_field(fields, "db")->text, &db) && db < SIDES_DATABASES;
    uint64_t dbs = is_one ? 1ull << db : UINT64_MAX >> (64 - m->sides->databases);
    for (db = 0; db < SIDES_DATABASES; db++)
        if (dbs >> db & 1) mirror_batch_add(&b, MIRROR_FLUSH, db, BYTES(""), BYTES(""), BYTES(""));
    discard_open_copy(m->reader);
    hold(m->reader, (struct held_event){.time_ms = time_ms, .flushed_dbs = dbs}, &b);
}

static void add_change(struct mirror_reader *f, const struct client_reply *fields, uint64_t time_ms)
{
    struct mirror_batch b = {0};
    struct bytes key = client_field(fields, "key")->text,
                 text = client_field(fields, "commands")->text;
    uint64_t db = link_field_number(fields, "db");
    if (is_reserved(db, key)) return;
    if (f->open && f->open->db == db && bytes_equal(buf_bytes(&f->open->key), key))
        discard_open_copy(f);
    bool is_known =
        link_event_has_only(fields, (const char *[]){"commands", "replaces", "length", NULL}, "");
    enum mirror_step step = !text.size || !is_known                 ? MIRROR_STALE
                            : link_field_number(fields, "replaces") ? MIRROR_REPLACE
                                                                    : MIRROR_EDIT;
    mirror_batch_add(&b, step, db, key, text, client_field(fields, "length")->text);
    hold(f, (struct held_event){.time_ms = time_ms}, &b);
}

static bool add_entry(struct mirror *m, const struct client_reply *entry)
{
    struct mirror_reader *f = m->reader;
    const struct client_reply *fields = client_item(entry, 1);
    struct stream_id id;
    uint64_t time_ms, token;
    enum link_entry_kind kind = link_entry_classify(entry, &id, &time_ms);
    if (kind == LINK_ENTRY_UNKNOWN)
        return mirror_fail(m, MIRROR_STOP,
                           client_reply_is(client_field(fields, "op"), CLIENT_BULK, "overflow")
                               ? "the feed has overflowed; to replace all keys of the mirror, run "
                                 "--mirror with --recopy"
                               : "the feed has an entry of an unknown form; run --mirror with a "
                                 "synod that is as new as the cluster");
    bool is_new = time_ms >= m->checkpoint.complete_ms;
    if (kind == LINK_ENTRY_MARKER) {
        if (time_ms > f->marker_ms) f->marker_ms = time_ms;
        f->marker_read_ms = clock_ms();
    } else if (link_number_parse(client_field(fields, "token")->text, &token)) {
        add_token(f, token, time_ms);
    } else if (is_new && kind == LINK_ENTRY_FLUSH) {
        add_flush(m, fields, time_ms);
    } else if (is_new) {
        add_change(f, fields, time_ms);
    }
    f->last = id;
    return true;
}

/* Sets *more if the feed probably has further entries. */
static bool read_events(struct mirror *m, bool waits, bool *more)
{
    struct mirror_reader *f = m->reader;
    size_t before = f->window.size;
    send_read(f, f->read_count, waits);
    const struct client_reply *r = receive(m, "read the feed");
    if (!r) return false;
    const struct client_reply *entries = client_item(client_item(r, 0), 1);
    for (size_t i = 0; i < entries->count; i++)
        if (!add_entry(m, &entries->items[i])) return false;
    *more = entries->count == f->read_count;
    f->read_count =
        link_read_count(f->read_count, entries->count, f->window.size - before + 1, BATCH_BYTES);
    if (f->read_count > READ_COUNT_MAX) f->read_count = READ_COUNT_MAX;
    return clock_ms() - f->marker_read_ms < MARKER_WAIT_MS || *more ||
           mirror_fail(m, MIRROR_WAIT, LINK_NO_MARKER);
}

/* Moves the events before the newest marker, or all events, from the window to the batch. */
static void take_events(struct mirror_reader *f, bool takes_all, struct mirror_batch *b,
                        struct mirror_checkpoint *next)
{
    size_t kept = 0;
    struct held_event e;
    next->position = f->last;
    next->complete_ms = f->marker_ms;
    for (size_t at = 0; at < f->window.size; at += sizeof e + e.size) {
        memcpy(&e, f->window.data + at, sizeof e);
        if (!takes_all && e.time_ms >= f->marker_ms) {
            if (!kept) next->position = e.previous;
            memmove(f->window.data + kept, f->window.data + at, sizeof e + e.size);
            kept += sizeof e + e.size;
            continue;
        }
        buf_append(&b->steps, f->window.data + at + sizeof e, e.size);
        b->count += e.steps;
        f->held -= e.is_copy;
        next->scan_dbs |= e.flushed_dbs;
        if (e.flushed_dbs >> next->scan_db & 1) next->scan_cursor = 0;
    }
    buf_truncate(&f->window, kept);
    if (!kept) buf_deinit(&f->window);
}

/* ---- copies ---- */

static struct copy *new_copy(struct mirror_reader *f, uint64_t db, struct bytes key)
{
    struct copy *c = &f->copy[f->copies++];
    *c = (struct copy){db, buf_copy(key)};
    return c;
}

static void send_copy(struct mirror_reader *f, const struct copy *c, uint64_t cursor, size_t bytes)
{
    client_appendf(f->synod, "SELECT %" PRIu64, c->db);
    client_append(f->synod, 6,
                  (struct bytes[]){BYTES("FEED"), BYTES("COPY"), buf_bytes(&c->key),
                                   REDO_NUMBER(f->first_token + (uint64_t)(c - f->copy)),
                                   REDO_NUMBER(cursor), REDO_NUMBER(bytes)});
}

static void refuse(struct mirror_reader *f, struct copy *c, struct bytes cause)
{
    struct mirror_batch b = {0};
    mirror_batch_add(&b, MIRROR_REFUSE, c->db, buf_bytes(&c->key), cause, BYTES(""));
    release_copy(f, c);
    hold(f, (struct held_event){.is_copy = true}, &b);
}

/* Sets *cursor to that of the next part, or to 0. */
static bool receive_part(struct mirror *m, struct copy *c, uint64_t *cursor)
{
    struct mirror_reader *f = m->reader;
    *cursor = 0;
    if (!receive(m, "select a database")) return false;
    const struct client_reply *r = client_wait(f->synod);
    if (client_reply_code(r) == ERROR_ERR) return refuse(f, c, r->text), true;
    if (!r || r->type == CLIENT_ERROR) return reject(m, r, "copy a key");
    if (c->commands.size + client_item(r, 1)->text.size > COPY_BYTES_MAX)
        return refuse(f, c, BYTES("a copy may have at most 400 MiB")), true;
    buf_append_bytes(&c->commands, client_item(r, 1)->text);
    f->awaited += !c->parts++;
    *cursor = (uint64_t)client_item(r, 0)->integer;
    return true;
}

/* Copies the key of `small` again, in as few parts as possible. Adds the size to *bytes. */
static bool copy_large(struct mirror *m, const struct copy *small, size_t *bytes)
{
    struct mirror_reader *f = m->reader;
    struct copy *c = new_copy(f, small->db, buf_bytes(&small->key));
    uint64_t cursor = 0, began_ms = clock_ms();
    do {
        send_copy(f, c, cursor, PART_BYTES);
        if (!receive_part(m, c, &cursor)) return false;
    } while (cursor);
    f->large_took_ms = clock_ms() - began_ms;
    *bytes += c->commands.size;
    return true;
}

static void release_copies(struct mirror_reader *f)
{
    for (size_t i = 0; i < f->copies; i++) release_copy(f, &f->copy[i]);
    f->first_token += f->copies;
    f->copies = 0;
}

static bool copy_stale_keys(struct mirror *m)
{
    struct mirror_reader *f = m->reader;
    bool is_large[MIRROR_KEYS_MAX] = {0};
    size_t bytes = 0;
    release_copies(f);
    for (struct reader r = reader_of(buf_bytes(&m->stale_sample));
         reader_remaining(&r) && f->copies < MIRROR_KEYS_MAX;) {
        struct bytes key = reader_blob(&r);
        uint64_t db = mirror_take_database(&key);
        send_copy(f, new_copy(f, db, key), 0, SMALL_COPY_BYTES);
    }
    buf_clear(&m->stale_sample);
    size_t count = f->copies;
    for (size_t i = 0; i < count; i++) {
        uint64_t cursor;
        if (!receive_part(m, &f->copy[i], &cursor)) return false;
        is_large[i] = cursor != 0;
    }
    for (size_t first = f->large_next, turn = 0; turn < count; turn++) {
        size_t i = (first + turn) % count;
        if (!is_large[i]) continue;
        bool is_due = bytes < PART_BYTES && (m->applies_at_once || clock_ms() >= f->large_after_ms);
        if (is_due && !copy_large(m, &f->copy[i], &bytes)) return false;
        if (is_due) f->large_next = i + 1;
        release_copy(f, &f->copy[i]);
    }
    f->requested_ms = clock_ms();
    return true;
}

/* Makes the keys of the next page of SCAN stale. */
static bool scan(struct mirror *m, struct mirror_batch *b, struct mirror_checkpoint *next)
{
    if (!next->scan_cursor) next->scan_db = (uint64_t)__builtin_ctzll(next->scan_dbs);
    client_appendf(m->reader->synod, "SELECT %" PRIu64, next->scan_db);
    client_appendf(m->reader->synod, "SCAN %" PRIu64 " COUNT %d", next->scan_cursor,
                   MIRROR_KEYS_MAX);
    const struct client_reply *r =
        receive(m, "select a database") ? receive(m, "list the keys") : NULL;
    if (!r) return false;
    if (!link_number_parse(client_item(r, 0)->text, &next->scan_cursor))
        return reject(m, r, "list the keys");
    const struct client_reply *keys = client_item(r, 1);
    for (size_t i = 0; i < keys->count; i++)
        if (!is_reserved(next->scan_db, keys->items[i].text))
            mirror_batch_add(b, MIRROR_STALE, next->scan_db, keys->items[i].text, BYTES(""),
                             BYTES(""));
    if (!next->scan_cursor) next->scan_dbs &= ~(1ull << next->scan_db);
    return true;
}

/* The checkpoint has the next trim, so that a restart does not postpone it. */
static bool commit_and_plan_trim(struct mirror *m, const struct mirror_batch *b,
                                 struct mirror_checkpoint next)
{
    struct link_trim trim = m->trim;
    struct stream_id due =
        link_stream_plan_trim(&trim, next.position, (uint64_t)clock_wall_ms(), TRIM_AFTER_MS);
    next.trim = trim;
    if (!mirror_commit(m, b, next)) return false;
    m->trim = trim;
    if (!stream_id_is_zero(due)) m->registration.trim_due = due;
    return true;
}

bool mirror_advance(struct mirror *m)
{
    struct mirror_reader *f = m->reader;
    struct mirror_checkpoint next = m->checkpoint;
    struct mirror_batch b = {0};
    bool more, scans = next.scan_dbs && m->stale < 2 * MIRROR_KEYS_MAX;
    if (f->awaited && clock_ms() - f->requested_ms > COPY_TIMEOUT_MS) release_copies(f);
    if (!f->awaited && !f->held && m->stale_sample.size && !copy_stale_keys(m)) return false;
    if (!read_events(m, f->awaited || !scans, &more)) return false;
    if (f->awaited && more) f->requested_ms = clock_ms();
    /* An incomplete copy has no consistent state to keep. */
    bool takes_all = m->applies_at_once || next.scan_dbs || m->stale > MIRROR_KEYS_MAX ||
                     f->window.size > WINDOW_BYTES_MAX;
    bool is_due = f->marker_ms > next.complete_ms || (takes_all && f->window.size) || scans;
    if (!is_due || (more && f->window.size < BATCH_BYTES)) return true;
    bool good = !scans || scan(m, &b, &next);
    take_events(f, takes_all, &b, &next);
    good = good && commit_and_plan_trim(m, &b, next);
    buf_deinit(&b.steps);
    return good && (m->is_switching || mirror_acknowledge(m, f->synod, more || takes_all));
}

/* ---- starting ---- */

static void close_reader(struct mirror *m)
{
    if (!m->reader) return;
    release_copies(m->reader);
    buf_deinit(&m->reader->window);
    mem_free(m->reader);
    m->reader = NULL;
}

void mirror_deinit(struct mirror *m)
{
    close_reader(m);
    buf_deinit(&m->stale_sample);
    buf_deinit(&m->refusals);
    buf_deinit(&m->stale_lines);
}

/* Commits a batch with one step that concerns no key. */
static bool commit_step(struct mirror *m, enum mirror_step step, struct mirror_checkpoint next)
{
    struct mirror_batch b = {0};
    mirror_batch_add(&b, step, 0, BYTES(""), BYTES(""), BYTES(""));
    bool good = mirror_commit(m, &b, next);
    buf_deinit(&b.steps);
    return good;
}

static bool open_reader(struct mirror *m, const struct mirror_checkpoint *c)
{
    struct mirror_reader *f = m->reader = mem_zalloc(sizeof *f);
    m->failure = MIRROR_WAIT;
    f->last = c->position;
    f->marker_ms = c->complete_ms;
    f->marker_read_ms = clock_ms();
    f->read_count = 16;
    if (c->trim.ms) m->trim = c->trim;
    if (getrandom(&f->first_token, sizeof f->first_token, 0) != sizeof f->first_token)
        return mirror_fail(m, MIRROR_STOP, "cannot get random numbers from the kernel");
    f->first_token >>= 2;
    return (f->synod = sides_attach(m->sides, 0)) != NULL;
}

/* `created_ms` is 0 unless the feed is usable. The feed has every change after the copy's start. */
static bool start_copy(struct mirror *m, uint64_t created_ms)
{
    struct mirror_checkpoint next = {.scan_dbs = UINT64_MAX >> (64 - m->sides->databases)};
    if (!created_ms && !(mirror_drop_feed(m) && mirror_create_feed(m, &created_ms))) return false;
    const struct client_reply *r = sides_call(m->sides, "XINFO STREAM __feed__:" MIRROR_FEED);
    m->failure = MIRROR_WAIT;
    if (!r || !link_id_parse(client_field(r, "last-generated-id")->text, &next.position) ||
        !mirror_read_number(m, "INFO stats", "evicted_keys", &next.evicted_keys) ||
        !mirror_fence(m, &next.open))
        return false;
    if (m->has_checkpoint) next.open = m->checkpoint.open;
    next.created_ms = created_ms;
    if (!commit_step(m, MIRROR_FLUSH_ALL, next)) return false;
    m->recopy = false;
    migrate_log("copying all keys to %s, which rejects its clients' writes from now on",
                m->sides->master[0].address);
    return open_reader(m, &m->checkpoint);
}

/* The server may be the application's database, so no command deletes keys that are not synod's. */
static bool check_may_copy(struct mirror *m)
{
    struct sides *s = m->sides;
    if (sides_is_following(s))
        return mirror_fail(m, m->has_committed ? MIRROR_OVER : MIRROR_STOP,
                           "synod is read-only, as after --switch-back or during a migration, so "
                           "%s is not its mirror",
                           s->source->name);
    if (m->is_switching)
        return mirror_fail(m, MIRROR_STOP, "%s is not a mirror of synod; see --mirror",
                           s->source->name);
    return m->has_checkpoint || !s->master[0].info.keys ||
           mirror_fail(m, MIRROR_STOP,
                       "%s has keys, but is not a mirror of synod; check the URL, or empty the "
                       "server if you no longer need its keys",
                       s->source->name);
}

bool mirror_resume(struct mirror *m)
{
    struct sides *s = m->sides;
    close_reader(m);
    if (m->server) sides_detach(s);
    if (!mirror_connect(m) || !sides_read_status(s)) return false;
    const struct client_reply *r = read_feed_info(m);
    if (!r) return false;
    bool has_feed = r->type != CLIENT_ERROR;
    uint64_t created_ms = (uint64_t)client_field(r, "created")->integer;
    if (has_feed && !(client_field(r, "commands")->integer && client_field(r, "db")->integer < 0 &&
                      client_reply_is(client_field(r, "match"), CLIENT_BULK, "*")))
        return mirror_fail(m, MIRROR_STOP,
                           "synod has a feed named " MIRROR_FEED " without MATCH * and COMMANDS; "
                           "drop it");
    bool is_active = client_reply_is(client_field(r, "state"), CLIENT_BULK, "active");
    if (!has_feed && m->has_committed)
        return mirror_fail(m, MIRROR_OVER, "the feed " MIRROR_FEED " was dropped");
    if (m->recopy || !m->has_checkpoint)
        return check_may_copy(m) && start_copy(m, is_active ? created_ms : 0);
    if (created_ms != m->checkpoint.created_ms)
        return mirror_fail(m, MIRROR_STOP,
                           "%s followed another cluster, or a feed that was dropped; check --at, "
                           "or run --mirror with --recopy to replace all its keys",
                           s->source->name);
    return mirror_check_fence(m) && commit_step(m, MIRROR_RETRY, m->checkpoint) &&
           open_reader(m, &m->checkpoint);
}

/* ---- synod migrate --mirror ---- */

struct progress {
    uint64_t printed_ms, refused;
    bool is_copying;
};

static void report(struct mirror *m, struct progress *p)
{
    bool is_copying = m->checkpoint.scan_dbs || m->stale > MIRROR_KEYS_MAX;
    uint64_t now_ms, keys;
    if (!is_copying && !m->checkpoint.complete_ms) return;
    if (p->printed_ms && clock_ms() - p->printed_ms < REPORT_MS / (is_copying ? 12 : 1) &&
        is_copying == p->is_copying && (p->refused || !m->refused))
        return;
    if (m->refused > p->refused) (void)fwrite(m->refusals.data, 1, m->refusals.size, stderr);
    *p = (struct progress){clock_ms(), m->refused, is_copying};
    if (is_copying && sides_read_info(m->sides, &m->sides->master[0])) {
        keys = m->sides->master[0].info.keys;
        printf("copying: the mirror has %" PRIu64 " keys\n", keys - (keys > 0) - (m->stale > 0));
    } else if (!is_copying) {
        now_ms = (uint64_t)clock_wall_ms();
        printf("mirroring: lag %.1f s, %" PRIu64 " keys waiting, %" PRIu64 " keys refused\n",
               now_ms > m->checkpoint.complete_ms
                   ? (double)(now_ms - m->checkpoint.complete_ms) / 1000
                   : 0,
               m->stale, m->refused);
    }
    (void)fflush(stdout);
}

/* Returns once the checkpoint has been unchanged for a while, or is gone. */
static void wait_for_rival(struct mirror *m)
{
    uint64_t batches = 0, changed_ms = clock_ms();
    while (clock_ms() - changed_ms < RIVAL_QUIET_MS && mirror_connect(m) && m->has_checkpoint) {
        if (m->checkpoint.batches != batches) changed_ms = clock_ms();
        batches = m->checkpoint.batches;
        sleep_ms(RETRY_MS);
    }
}

int migrate_mirror(const struct source *server, const char *at, bool recopy)
{
    struct mirror m = {sides_open(server, at), recopy};
    struct progress progress = {0};
    char logged[SOURCE_ERROR_MAX] = "";
    if (!m.sides) return EXIT_FAILED;
    for (;; sleep_ms(RETRY_MS)) {
        if (mirror_resume(&m))
            while (mirror_advance(&m)) {
                report(&m, &progress);
                if (progress.printed_ms) *logged = 0;
            }
        if (m.failure >= MIRROR_STOP || (!m.has_committed && !m.server)) break;
        if (strcmp(logged, m.sides->error) != 0)
            migrate_log("warning: %s; %s", strcpy(logged, m.sides->error),
                        m.failure == MIRROR_RIVAL ? "waiting until it stops" : "retrying");
        progress.printed_ms = 0;
        if (m.failure == MIRROR_RIVAL) wait_for_rival(&m);
    }
    if (m.failure == MIRROR_OVER) printf("the mirror has ended: %s\n", m.sides->error);
    int status = m.failure == MIRROR_OVER ? EXIT_DONE : cli_fail("%s", m.sides->error);
    mirror_deinit(&m);
    sides_free(m.sides);
    return status;
}
