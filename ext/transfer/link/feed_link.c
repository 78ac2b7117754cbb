/* A link that keeps the destination's keys that match a feed's pattern equal to the source's. */
#include "cli/clock.h"
#include "ext/transfer/link/session.h"
#include "ext/transfer/migrate/key_copy.h"
#include "cli/retry_client.h"
#include "rdb/read.h"

#include <inttypes.h>
#include <stdio.h>

#define BLOCK_MS           1000
#define MARKER_MS          1000 /* The interval of a feed's markers. */
#define FETCH_KEYS_MAX     1000 /* In one pipeline, and in one batch. */
#define SCAN_COUNT_MIN     500
#define SCAN_COUNT_MAX     8000
#define PRUNE_AFTER_MS     1000 /* A destination that evicts keys has made room by then. */
#define PRUNE_PAUSE_MAX_MS 3600000
#define SHRUNK_BYTES_MAX   (32u << 10) /* per batch, because a full disk accepts at most 64 KiB */
#define SAVED_BYTES_MIN    256
#define REPLACE            "check --from and --to, and add --replace to overwrite and delete those keys"

/* The state of one connection. */
struct feed_link {
    struct link *link;
    struct buf key, pattern; /* The feed's stream, and its MATCH option. */
    uint64_t created_ms;
    bool witnessed; /* See struct link_feed_view. */
    struct link_window window;
    struct link_cut cut;
    struct buf page; /* As blobs, the keys of one reply of SCAN. */
    uint64_t scan_count;
    struct key_copy copy;
    bool has_backlog; /* The feed probably has entries beyond the window. */
    struct link_verifier verifier;
    struct buf upstream; /* The checkpoint's field of that name. */
};

#define PATTERN_ARGS(f) (int)(f)->pattern.size, (const char *)(f)->pattern.data

/* ---- writing ---- */

/* `missing` may be NULL if the batch has no LINK_GUARD_HASH. */
static bool commit(struct feed_link *f, struct link_batch *b, struct link_checkpoint next,
                   const struct client_reply **missing)
{
    struct link *l = f->link;
    const struct client_reply *guard;
    if (next.state >= LINK_CONVERGING)
        next.state = next.complete_ms > next.ahead_ms ? LINK_FOLLOWING : LINK_CONVERGING;
    next.created_ms = f->created_ms;
    b->is_current = next.state >= LINK_CONVERGING && !f->has_backlog &&
                    next.complete_ms > l->checkpoint.complete_ms;
    struct stream_id due =
        link_stream_plan_trim(&next.trim, next.position, link_destination_ms(l), l->trim_after_ms);
    if (!stream_id_is_zero(due) || !l->trim_after_ms) next.trim_due = due;
    bool stores_upstream = !bytes_equal(buf_bytes(&l->upstream), buf_bytes(&f->upstream));
    if (stores_upstream) {
        link_batch_begin(b, "HSET", buf_bytes(&l->name), 2);
        link_batch_arg(b, BYTES("upstream"));
        link_batch_arg(b, buf_bytes(&l->upstream));
    }
    if (!link_commit(l, b, next, &guard)) return false;
    if (stores_upstream && !guard) {
        buf_clear(&f->upstream);
        buf_append_bytes(&f->upstream, buf_bytes(&l->upstream));
    }
    l->done = l->once && l->goal_ms && l->checkpoint.complete_ms >= l->goal_ms;
    if (missing) *missing = guard;
    return !guard || (missing && guard->count) ||
           link_fail(f->link, LINK_STOP,
                     "the pattern %.*s matches a stream that has a link of its own; create the "
                     "feed with a narrower pattern",
                     PATTERN_ARGS(f));
}

/* Commits values that were read from the source, and stays at the same position. */
static bool commit_ahead(struct feed_link *f, struct link_batch *b)
{
    struct link_checkpoint next = f->link->checkpoint;
    next.ahead_ms = LINK_AHEAD_UNKNOWN;
    return commit(f, b, next, NULL);
}

static void add_copy(struct feed_link *f, struct link_batch *b, struct bytes key)
{
    struct bytes argv[KEY_COPY_ARGS_MAX];
    if (f->copy.expire_ms > 0)
        f->copy.expire_ms =
            (int64_t)link_shift_expiry((uint64_t)f->copy.expire_ms, f->link->skew_ms);
    link_shift_payload(&f->copy.payload, f->link->skew_ms);
    link_batch_command(b, key_copy_command(&f->copy, key, argv), argv);
    if (rdb_kind_of_value(buf_bytes(&f->copy.payload)) != RDB_KIND_STREAM) return;
    struct buf checkpoint = {0};
    link_put_checkpoint_key(&checkpoint, key);
    link_batch_guard(b, LINK_GUARD_ABSENT, buf_bytes(&checkpoint), BYTES(""));
    buf_deinit(&checkpoint);
}

static bool receive_copy(struct feed_link *f, struct link_batch *b, struct bytes key)
{
    struct link *l = f->link;
    char error[SOURCE_ERROR_MAX], name[KEY_COPY_NAME_MAX], remedy[sizeof l->subject];
    enum key_copy_result result = key_copy_receive(l->from.client, &f->copy, error);
    (void)snprintf(remedy, sizeof remedy,
                   "if the key %s is too large, shrink it or move it out of the feed's pattern",
                   key_copy_name(key, name));
    if (result == KEY_COPY_REFUSED && f->copy.code != ERROR_OOM && f->copy.code != ERROR_IOERR)
        return link_fail(l, LINK_STOP, "source: %s; %s", error, remedy);
    if (result != KEY_COPY_OK) return link_fail(l, LINK_WAIT, "source: %s", error);
    bool fits =
        b->items < FETCH_KEYS_MAX && link_batch_bytes(b) + f->copy.payload.size <= l->batch_bytes;
    if (b->items && !fits && !commit_ahead(f, b)) return false;
    strcpy(l->subject, remedy);
    add_copy(f, b, key);
    return true;
}

/* Reads a time that no commit exceeds whose values have been received. The time of day may be
 * behind the commit clock. */
static bool read_time(struct feed_link *f, uint64_t *ms)
{
    LINK_SEND(&f->link->from, BYTES("FEED"), BYTES("INFO"), bytes_str(f->link->feed));
    const struct client_reply *r = link_reply(f->link, &f->link->from, "read the time");
    if (r) *ms = (uint64_t)client_field(r, "now")->integer;
    return r != NULL;
}

/* Adds the current values of `keys`, which are blobs, to the batch, and raises *ahead_ms to their
 * time. Commits the batch whenever it is full. */
static bool fetch(struct feed_link *f, struct bytes keys, struct link_batch *b, uint64_t *ahead_ms)
{
    uint64_t now_ms;
    for (struct reader requests = reader_of(keys), replies = requests;
         reader_remaining(&requests);) {
        size_t count = 0;
        uint64_t sent_ms = clock_ms();
        LINK_SEND(&f->link->from, BYTES("TIME"));
        for (; count < FETCH_KEYS_MAX && reader_remaining(&requests); count++)
            key_copy_request(f->link->from.client, reader_blob(&requests));
        if (!link_receive_skew(f->link, sent_ms)) return false;
        while (count--)
            if (!receive_copy(f, b, reader_blob(&replies))) return false;
    }
    key_copy_deinit(&f->copy);
    if (!read_time(f, &now_ms)) return false;
    if (*ahead_ms < now_ms || *ahead_ms == LINK_AHEAD_UNKNOWN) *ahead_ms = now_ms;
    return true;
}

/* ---- other links ---- */

/* A new link checks after its first checkpoint, so that of two that start together, at least one
 * sees the other. */
static bool check_other_links(struct feed_link *f)
{
    struct link *l = f->link;
    struct bytes pattern = buf_bytes(&f->pattern);
    bool is_new = l->checkpoint.batches <= 1;
    if (is_new && !link_check_overlap(l, pattern)) return false;
    return !(is_new || link_loop_check_is_due(l)) || link_check_loops(l, pattern, f->created_ms);
}

/* ---- the first copy ---- */

/* Reads the next matching keys of one side into f->page, and advances *cursor. */
static bool scan(struct feed_link *f, struct link_side *s, uint64_t *cursor)
{
    char from[24], count[24];
    (void)snprintf(from, sizeof from, "%" PRIu64, *cursor);
    (void)snprintf(count, sizeof count, "%" PRIu64, f->scan_count);
    LINK_SEND(s, BYTES("SCAN"), bytes_str(from), BYTES("MATCH"), buf_bytes(&f->pattern),
              BYTES("COUNT"), bytes_str(count));
    const struct client_reply *r = link_reply(f->link, s, "list the keys");
    if (!r) return false;
    if (!link_number_parse(client_item(r, 0)->text, cursor))
        return link_reject(f->link, s, r, "list the keys");
    const struct client_reply *keys = client_item(r, 1);
    buf_clear(&f->page);
    for (size_t i = 0; i < keys->count; i++)
        if (!link_key_is_checkpoint(keys->items[i].text)) buf_blob(&f->page, keys->items[i].text);
    /* The keys of one site may be a small part of the centre's. */
    if (keys->count < SCAN_COUNT_MIN && f->scan_count < SCAN_COUNT_MAX) f->scan_count *= 2;
    if (keys->count > FETCH_KEYS_MAX && f->scan_count > SCAN_COUNT_MIN) f->scan_count /= 2;
    return true;
}

/* Leaves only the keys that the source lacks in f->page. */
static bool keep_vanished(struct feed_link *f)
{
    struct link *l = f->link;
    SCOPED_BUF page = buf_copy(buf_bytes(&f->page));
    struct reader keys = reader_of(buf_bytes(&page));
    buf_clear(&f->page);
    for (struct reader r = keys; reader_remaining(&r);)
        LINK_SEND(&l->from, BYTES("EXISTS"), reader_blob(&r));
    while (reader_remaining(&keys)) {
        struct bytes key = reader_blob(&keys);
        const struct client_reply *r = link_reply(l, &l->from, "look for a key");
        if (!r) return false;
        if (!r->integer) buf_blob(&f->page, key);
    }
    return true;
}

static bool delete_vanished(struct feed_link *f, struct link_batch *b)
{
    struct link *l = f->link;
    if (!keep_vanished(f)) return false;
    for (struct reader keys = reader_of(buf_bytes(&f->page)); reader_remaining(&keys);) {
        struct bytes key = reader_blob(&keys);
        if (b->items && link_batch_bytes(b) > l->batch_bytes && !commit_ahead(f, b)) return false;
        link_batch_command(b, 2, (struct bytes[]){BYTES("DEL"), key});
    }
    return true;
}

/* Deleting comes first, because it makes room. The feed has every later change of either step. */
static bool copy_all(struct feed_link *f)
{
    struct link *l = f->link;
    struct link_checkpoint next = l->checkpoint;
    struct link_batch *b = &f->cut.batch;
    link_cut_clear(&f->cut);
    while (next.state < LINK_CONVERGING) {
        bool deleting = next.state == LINK_DELETING;
        if (!link_acknowledge(l, f->has_backlog) ||
            !scan(f, deleting ? &l->to : &l->from, &next.cursor))
            return false;
        if (deleting && !delete_vanished(f, b)) return false;
        if (!deleting && (f->page.size || !next.cursor) &&
            !fetch(f, buf_bytes(&f->page), b, &next.ahead_ms))
            return false;
        if (!next.cursor) next.state++, f->scan_count = SCAN_COUNT_MIN;
        if ((b->items || !next.cursor || link_heartbeat_is_due(l)) && !commit(f, b, next, NULL))
            return false;
    }
    link_log(l, LOG_LEVEL_INFO, "the copy is complete; applying the changes since its start");
    return true;
}

/* ---- a full destination ---- */

/* Deletes the next of `keys`, which are blobs, if the checkpoint is unchanged. This is a
 * transaction of plain deletes, because a full destination rejects scripts that write. */
static bool prune_keys(struct link *l, struct reader *keys, bool source_has_them)
{
    static const char action[] = "delete keys to make room";
    struct bytes argv[1 + FETCH_KEYS_MAX] = {BYTES("DEL")};
    size_t argc = 1;
    uint64_t version;
    for (size_t size = 0;
         argc <= FETCH_KEYS_MAX && size < l->batch_bytes && reader_remaining(keys);)
        size += (argv[argc++] = reader_blob(keys)).size;
    LINK_SEND(&l->to, BYTES("BEGIN"));
    LINK_SEND(&l->to, BYTES("HGET"), buf_bytes(&l->name), BYTES("version"));
    const struct client_reply *r = link_reply(l, &l->to, action);
    if (!r || !(r = link_reply(l, &l->to, action))) return false;
    if (!link_number_parse(r->text, &version) || version != l->checkpoint.version)
        return link_fail(l, LINK_RIVAL, "the checkpoint has changed");
    bool removes_state = source_has_them || l->checkpoint.state >= LINK_CONVERGING;
    if (removes_state)
        client_append(l->to.client, 3 + source_has_them,
                      (struct bytes[]){BYTES("HDEL"), buf_bytes(&l->name), BYTES("state"),
                                       BYTES("verified-ms")});
    client_append(l->to.client, argc, argv);
    LINK_SEND(&l->to, BYTES("COMMIT"));
    for (int i = 0; i < 2 + removes_state; i++)
        if (!link_reply(l, &l->to, action)) return false;
    l->checkpoint.is_pruned = removes_state;
    if (source_has_them) l->checkpoint.verified_ms = 0;
    return true;
}

/* Appends the size of each key of f->page, or 0 if the side lacks it or does not report it. */
static bool read_sizes(struct feed_link *f, struct link_side *s, struct buf *sizes)
{
    struct link *l = f->link;
    size_t count = 0;
    bool is_denied = false;
    for (struct reader r = reader_of(buf_bytes(&f->page)); reader_remaining(&r); count++)
        LINK_SEND(s, BYTES("MEMORY"), BYTES("USAGE"), reader_blob(&r));
    while (count--) {
        const struct client_reply *r = link_receive(l, s, "measure a key");
        if (!r) return false;
        is_denied |= client_reply_code(r) == ERROR_NOPERM;
        buf_u64(sizes, r->type == CLIENT_INTEGER ? (uint64_t)r->integer : 0);
    }
    if (is_denied)
        link_log(l, LOG_LEVEL_WARN,
                 "cannot find the keys that have shrunk, which would make room at the destination; "
                 "give the %s's user the right +memory|usage",
                 s->role);
    return true;
}

/* Keys that are smaller at the source, as blobs, for one batch. */
struct shrunk_keys {
    struct buf all, much; /* `much` has those that are worth a new copy of all keys. */
    size_t bytes;
};

/* Overwrites the keys. A full disk rejects large values, and the keys are then deleted instead. */
static bool write_shrunk(struct feed_link *f, struct shrunk_keys *keys, bool *made_room)
{
    struct link *l = f->link;
    const struct client_reply *guard;
    if (!keys->all.size) return true;
    link_cut_clear(&f->cut);
    if (!fetch(f, buf_bytes(&keys->all), &f->cut.batch, &(uint64_t){0})) return false;
    struct link_checkpoint next = l->checkpoint;
    next.ahead_ms = LINK_AHEAD_UNKNOWN;
    if (next.state == LINK_FOLLOWING) next.state = LINK_CONVERGING;
    l->allows_oom = true;
    bool is_written = link_commit(l, &f->cut.batch, next, &guard);
    l->allows_oom = false;
    if (!is_written && !l->is_rejected_as_full) return false;
    for (struct reader r = reader_of(buf_bytes(&keys->much)); !is_written && reader_remaining(&r);)
        if (!prune_keys(l, &r, true)) return false;
    *made_room |= is_written || keys->much.size;
    buf_clear(&keys->all), buf_clear(&keys->much);
    keys->bytes = 0;
    return true;
}

/* Replaces the keys of f->page that are smaller at the source. */
static bool shrink_page(struct feed_link *f, bool *made_room)
{
    SCOPED_BUF originals = {0}, copies = {0};
    struct shrunk_keys keys = {0};
    bool good = read_sizes(f, &f->link->from, &originals) && read_sizes(f, &f->link->to, &copies);
    struct reader a = reader_of(buf_bytes(&originals)), b = reader_of(buf_bytes(&copies));
    for (struct reader r = reader_of(buf_bytes(&f->page)); good && reader_remaining(&r);) {
        struct bytes key = reader_blob(&r);
        uint64_t size = reader_u64(&a), old_size = reader_u64(&b);
        if (!size || size >= old_size) continue;
        if (keys.bytes + size > SHRUNK_BYTES_MAX) good = write_shrunk(f, &keys, made_room);
        buf_blob(&keys.all, key);
        if (old_size - size >= old_size / 8 + SAVED_BYTES_MIN) buf_blob(&keys.much, key);
        keys.bytes += size;
    }
    good = good && write_shrunk(f, &keys, made_room);
    buf_deinit(&keys.all), buf_deinit(&keys.much);
    return good;
}

/* The changes that would make room wait in the feed behind a batch that does not fit. The link
 * therefore deletes the keys that the source lacks, and replaces those that have shrunk. That sends
 * all names over the network, so the pauses grow with the time for which the destination has been
 * full. */
static bool prune(struct feed_link *f)
{
    struct link *l = f->link;
    uint64_t cursor = 0, lasted_ms = l->full_ms - l->full_since_ms;
    size_t listed_bytes = 0, deleted_bytes = 0;
    bool has_shrunk = false;
    if (!l->is_full || lasted_ms < PRUNE_AFTER_MS || clock_ms() < l->prune_at_ms) return true;
    l->prune_at_ms =
        clock_ms() + (lasted_ms / 2 < PRUNE_PAUSE_MAX_MS ? lasted_ms / 2 : PRUNE_PAUSE_MAX_MS);
    do {
        if (!scan(f, &l->to, &cursor)) return false;
        listed_bytes += f->page.size;
        if (!shrink_page(f, &has_shrunk) || !keep_vanished(f)) return false;
        deleted_bytes += f->page.size;
        for (struct reader keys = reader_of(buf_bytes(&f->page)); reader_remaining(&keys);)
            if (!prune_keys(l, &keys, false)) return false;
    } while (cursor);
    if (!deleted_bytes && !has_shrunk) return true;
    link_log(
        l, LOG_LEVEL_INFO,
        "the destination is full; made room from the keys that the source has deleted or shrunk");
    /* A search that deleted most keys was worth its traffic, so the next one needs no pause. */
    if (deleted_bytes > listed_bytes / 2) l->full_ms = l->full_since_ms = l->prune_at_ms = 0;
    l->advances++;
    return true;
}

/* An empty batch shows whether there is room, before the link reads a large one from the source. It
 * also stores that the copy is ahead of its position. */
static bool check_room(struct feed_link *f)
{
    link_cut_clear(&f->cut);
    return !(f->link->is_full || f->link->checkpoint.is_pruned) || commit_ahead(f, &f->cut.batch);
}

/* ---- starting ---- */

/* Other consumers may share the feed, so the link leaves its replacement to an operator. */
static bool report_overflow(struct link *l)
{
    static const char error[] =
        "the feed has overflowed; drop it at the source, and create it again";
    const struct client_reply *r = link_load(l);
    if (!r) return false;
    bool is_stored = client_reply_is(client_field(r, "error"), CLIENT_BULK, error);
    return (is_stored || link_store_error(l, error)) && link_fail(l, LINK_WAIT, "%s", error);
}

static bool read_options(struct feed_link *f)
{
    struct link *l = f->link;
    LINK_SEND(&l->from, BYTES("ROLE"));
    LINK_SEND(&l->from, BYTES("FEED"), BYTES("INFO"), bytes_str(l->feed));
    if (!link_receive_role(l)) return false;
    const struct client_reply *r = link_reply(l, &l->from, "read the feed's options");
    if (!r) return false;
    struct bytes pattern = client_field(r, "match")->text, state = client_field(r, "state")->text;
    int64_t db = client_field(r, "db")->integer;
    bool has_overflowed = bytes_equal(state, BYTES("overflowed"));
    if (!has_overflowed && !bytes_equal(state, BYTES("active")))
        return link_fail(l, LINK_WAIT, "the feed's state is '%.*s'", (int)state.size,
                         (const char *)state.data);
    if (client_field(r, "commands")->integer || client_field(r, "streamends")->integer)
        return link_fail(
            l, LINK_STOP,
            "a link needs the values of keys, but the feed has COMMANDS or STREAMENDS; create one "
            "without them, and add --replace if this link has run before");
    if (db >= 0 && (uint64_t)db != l->db)
        return link_fail(l, LINK_STOP, "the feed reports only database %d; give --db %d", (int)db,
                         (int)db);
    if (db < 0 && !l->name.size)
        link_log(l, LOG_LEVEL_WARN,
                 "the feed reports all databases, but this link copies only database %d",
                 (int)l->db);
    buf_clear(&f->pattern);
    buf_append_bytes(&f->pattern, pattern);
    /* The checkpoint begins like the feed's keys, so that one ACL rule covers both. */
    SCOPED_BUF name = buf_copy(link_pattern_prefix(pattern));
    buf_append_bytes(&name, bytes_str(l->feed));
    buf_clear(&l->name);
    link_put_checkpoint_key(&l->name, buf_bytes(&name));
    f->created_ms = (uint64_t)client_field(r, "created")->integer;
    return !has_overflowed || report_overflow(l);
}

static void send_read(struct feed_link *f, struct stream_id after, uint64_t count)
{
    char id[LINK_ID_MAX], number[24], block[24];
    (void)snprintf(number, sizeof number, "%" PRIu64, count);
    (void)snprintf(block, sizeof block, "%d", count ? BLOCK_MS : 1);
    LINK_SEND(&f->link->from, BYTES("XREAD"), BYTES("COUNT"), bytes_str(count ? number : "1"),
              BYTES("BLOCK"), bytes_str(block), BYTES("STREAMS"), buf_bytes(&f->key),
              bytes_str(link_id_text(after, id)));
}

static bool read_view(struct feed_link *f, struct link_feed_view *v)
{
    struct link *l = f->link;
    send_read(f, l->checkpoint.position, 0);
    LINK_SEND(&l->from, BYTES("XINFO"), BYTES("STREAM"), buf_bytes(&f->key));
    const struct client_reply *r = link_receive(l, &l->from, "read the feed");
    if (!r) return false;
    *v = (struct link_feed_view){f->created_ms, .readable = client_reply_code(r) != ERROR_FEEDGAP,
                                 .witnessed = f->witnessed};
    if (v->readable && r->type == CLIENT_ERROR) return link_reject(l, &l->from, r, "read the feed");
    if (!(r = link_reply(l, &l->from, "read the feed"))) return false;
    return (link_id_parse(client_field(r, "last-generated-id")->text, &v->last) &&
            link_id_parse(client_field(r, "max-deleted-entry-id")->text, &v->trimmed)) ||
           link_reject(l, &l->from, r, "read the feed");
}

/* The copy starts after the feed's newest entry. Only an entry's id identifies the feed later, so a
 * new feed must first get one. */
static bool start_copy(struct feed_link *f, const char *reason)
{
    struct link *l = f->link;
    struct link_feed_view v;
    for (;;) {
        if (!read_view(f, &v)) return false;
        if (!stream_id_is_zero(v.last)) break;
        send_read(f, v.last, 1);
        if (!link_reply(l, &l->from, "read the feed")) return false;
    }
    link_cut_clear(&f->cut);
    link_batch_command(&f->cut.batch, 4,
                       (struct bytes[]){BYTES("HSET"), buf_bytes(&l->name), BYTES("match"),
                                        buf_bytes(&f->pattern)});
    l->goal_ms = l->loops_checked_ms = 0;
    struct link_checkpoint next = {.position = v.last, .verified_ms = link_destination_ms(l)};
    if (!commit(f, &f->cut.batch, next, NULL)) return false;
    f->witnessed = true;
    link_log(l, LOG_LEVEL_INFO, "copying all keys that match %.*s, because %s", PATTERN_ARGS(f),
             reason);
    return true;
}

/* A link owns the matching keys once it has written its checkpoint. */
static bool check_unused(struct feed_link *f)
{
    char name[KEY_COPY_NAME_MAX];
    uint64_t cursor = 0;
    do
        if (!scan(f, &f->link->to, &cursor)) return false;
    while (cursor && !f->page.size);
    struct reader r = reader_of(buf_bytes(&f->page));
    return !f->page.size ||
           link_fail(f->link, LINK_STOP,
                     "the destination has no checkpoint, but has keys that match %.*s, such as "
                     "%s; " REPLACE,
                     PATTERN_ARGS(f), key_copy_name(reader_blob(&r), name));
}

static bool load_checkpoint(struct feed_link *f)
{
    struct link *l = f->link;
    const struct client_reply *r = link_load(l);
    if (!r) return false;
    if (!l->trim_after_ms) l->registration.trim_due = (struct stream_id){0};
    buf_clear(&f->upstream);
    buf_append_bytes(&f->upstream, client_field(r, "upstream")->text);
    if (!l->checkpoint.version) buf_clear(&l->upstream); /* until the new link has been checked */
    return true;
}

static bool resume(struct feed_link *f)
{
    struct link *l = f->link;
    struct link_feed_view v;
    if (!read_options(f) || !load_checkpoint(f)) return false;
    if (l->commits && l->written.created_ms == f->created_ms &&
        l->checkpoint.created_ms != f->created_ms && l->checkpoint.batches > l->written.batches)
        return link_fail(l, LINK_STOP,
                         "a link from another source has taken over the keys that match %.*s; give "
                         "each source its own prefix",
                         PATTERN_ARGS(f));
    if (!l->checkpoint.version &&
        !((l->replace || check_unused(f)) && start_copy(f, "there is no checkpoint")))
        return false;
    if (!check_other_links(f) || !read_view(f, &v)) return false;
    enum link_verdict verdict = link_feed_check(&l->checkpoint, &v);
    if (verdict == LINK_CONTINUES) {
        f->witnessed = true;
        return prune(f) && (l->checkpoint.verified_ms
                                ? check_room(f)
                                : start_copy(f, "the destination has deleted some to make room"));
    }
    if (verdict == LINK_GAP || l->replace)
        return prune(f) &&
               start_copy(f, "the feed no longer has the events that follow the checkpoint");
    return link_fail(
        l, LINK_STOP,
        "%s, so the destination's keys that match %.*s may be newer than the source's; " REPLACE,
        verdict == LINK_UNPROVEN
            ? "the feed no longer retains the checkpoint's position and cannot show that the "
              "source was not rolled back"
            : "the feed was created again, or the source was replaced or restored",
        PATTERN_ARGS(f));
}

/* ---- following ---- */

/* Reads once into the window. Sets *more if the feed probably has further entries, and *gap after
 * FEEDGAP. */
static bool read_events(struct feed_link *f, bool *more, bool *gap)
{
    struct link *l = f->link;
    uint64_t sent_ms = clock_ms();
    LINK_SEND(&l->from, BYTES("ROLE"));
    LINK_SEND(&l->from, BYTES("TIME"));
    send_read(f, f->window.last, l->read_count);
    if (!link_receive_role(l) || !link_receive_skew(l, sent_ms)) return false;
    f->window.source_ms = clock_ms() + (uint64_t)l->from.clock.low_ms;
    const struct client_reply *r = link_receive_entries(l, l->read_count, "read the feed");
    if (!r) return false;
    if (client_reply_code(r) == ERROR_FEEDGAP) return *gap = true;
    if (r->type == CLIENT_ERROR) return link_reject(l, &l->from, r, "read the feed");
    const struct client_reply *entries = client_item(client_item(r, 0), 1);
    for (size_t i = 0; i < entries->count && !f->window.full; i++) {
        bool has_cut = f->window.marker_ms > l->checkpoint.complete_ms;
        if (!link_window_add(&f->window, &entries->items[i],
                             (has_cut ? 1 : LINK_CUT_BATCHES) * l->batch_bytes))
            return link_reject_entry(l, &entries->items[i]);
        link_note_upstream(l, buf_bytes(&f->pattern), &entries->items[i]);
    }
    link_window_set_skew(&f->window, l->skew_ms);
    *more = entries->count == l->read_count;
    l->read_count = link_read_count(l->read_count, entries->count, l->reply_bytes, l->batch_bytes);
    return true;
}

/* Begins the cut's batch with the deletion of all keys, so that a flush is atomic at the
 * destination too. Sets needs_copy instead if they are too many for one transaction. */
static bool prepend_flush(struct feed_link *f)
{
    struct link_batch b = {0};
    uint64_t cursor = 0;
    bool good;
    do {
        if (!(good = scan(f, &f->link->to, &cursor))) break;
        for (struct reader r = reader_of(buf_bytes(&f->page)); reader_remaining(&r);)
            link_batch_command(&b, 2, (struct bytes[]){BYTES("DEL"), reader_blob(&r)});
        f->cut.needs_copy = link_batch_bytes(&b) > LINK_CUT_BATCHES * f->link->batch_bytes;
    } while (cursor && !f->cut.needs_copy);
    link_batch_move(&b, &f->cut.batch);
    f->cut.batch = b;
    return good;
}

static bool apply_cut(struct feed_link *f)
{
    struct link *l = f->link;
    struct link_cut *cut = &f->cut;
    const struct client_reply *missing = NULL;
    do {
        struct link_batch fetched = {0};
        link_window_plan(&f->window, &l->checkpoint, cut);
        if (cut->flushed && !cut->needs_copy && !prepend_flush(f)) return false;
        if (cut->needs_copy) return start_copy(f, "the source was flushed");
        if (cut->divided && l->checkpoint.state == LINK_FOLLOWING)
            link_log(l, LOG_LEVEL_WARN,
                     "the changes between two markers exceed %" PRIu64 " bytes, so readers may see "
                     "part of a transaction; raise --batch-size to prevent that",
                     LINK_CUT_BATCHES * l->batch_bytes);
        bool good = !(cut->fetch.size || l->checkpoint.ahead_ms == LINK_AHEAD_UNKNOWN) ||
                    fetch(f, buf_bytes(&cut->fetch), &fetched, &cut->next.ahead_ms);
        if (good && fetched.items && cut->batch.items &&
            link_batch_bytes(&fetched) + link_batch_bytes(&cut->batch) > l->batch_bytes)
            good = commit_ahead(f, &fetched);
        if (!fetched.items) strcpy(l->subject, "create the feed with a lower MAXVALUE");
        link_batch_move(&cut->batch, &fetched);
        if (!good || !commit(f, &cut->batch, cut->next, &missing)) return false;
    } while (missing && link_window_refetch(&f->window, missing));
    if (missing) return link_reject(l, &l->to, missing, "write a batch");
    link_window_advance(&f->window, cut);
    return true;
}

/* Fetches the suspects again if the cuts that followed their reading have not changed them. */
static bool repair_suspects(struct feed_link *f)
{
    struct link *l = f->link;
    SCOPED_BUF damaged = {0};
    char name[KEY_COPY_NAME_MAX];
    if (!link_verify_suspects(l, &f->verifier, &damaged)) return false;
    if (!damaged.size) return true;
    link_log(l, LOG_LEVEL_WARN,
             "keys such as %s were evicted or changed at the destination; copying them again",
             key_copy_name(reader_blob((struct reader[]){reader_of(buf_bytes(&damaged))}), name));
    link_cut_clear(&f->cut);
    return fetch(f, buf_bytes(&damaged), &f->cut.batch, &(uint64_t){0}) &&
           commit_ahead(f, &f->cut.batch);
}

/* Takes one step of the periodic comparison of all keys. */
static bool verify(struct feed_link *f)
{
    struct link *l = f->link;
    struct link_verifier *v = &f->verifier;
    struct link_checkpoint next = l->checkpoint;
    if (v->suspects.size) return next.complete_ms <= v->read_ms || repair_suspects(f);
    if (!v->sides_left) {
        /* The age wraps around if the destination's clock was ahead. */
        uint64_t age_ms = link_destination_ms(l) + MARKER_MS - next.verified_ms;
        if (!l->verify_every_ms || age_ms < l->verify_every_ms + MARKER_MS) return true;
        v->sides_left = 2;
    }
    if (!scan(f, v->sides_left == 2 ? &l->to : &l->from, &v->cursor) ||
        !link_verify_page(l, v, buf_bytes(&f->page)) || !read_time(f, &v->read_ms))
        return false;
    if (v->cursor || --v->sides_left) return true;
    next.verified_ms = link_destination_ms(l);
    link_cut_clear(&f->cut);
    return commit(f, &f->cut.batch, next, NULL);
}

/* Returns true when the link is done, must copy all keys, or has passed a gap. */
static bool follow(struct feed_link *f)
{
    struct link *l = f->link;
    struct link_window *w = &f->window;
    link_window_reset(w, &l->checkpoint, l->db);
    if (l->once && !l->goal_ms) {
        if (!read_time(f, &l->goal_ms)) return false;
        l->goal_ms++;
    }
    uint64_t moved_ms = clock_ms();
    for (bool more = false, gap = false; !l->done && l->checkpoint.state >= LINK_CONVERGING;) {
        uint64_t began_ms = clock_ms();
        if (!read_events(f, &more, &gap)) return false;
        if (gap) return resume(f); /* on this connection, which has witnessed the position */
        if (!check_other_links(f)) return false;
        bool has_cut = w->marker_ms > l->checkpoint.complete_ms, has_events = w->events.size > 0;
        bool has_news = has_events || l->checkpoint.state != LINK_FOLLOWING ||
                        f->verifier.suspects.size ||
                        !bytes_equal(buf_bytes(&l->upstream), buf_bytes(&f->upstream));
        /* A backlog goes in large batches, which need fewer round trips. */
        f->has_backlog = more |= w->full;
        if (more || has_cut) moved_ms = clock_ms();
        if (clock_ms() - moved_ms > MARKER_MS + l->delay_ms + l->timeout_ms)
            return link_fail(l, LINK_WAIT, LINK_NO_MARKER);
        if (more && w->events.size < l->batch_bytes / 2 && !w->full &&
            clock_ms() - l->committed_ms < LINK_HEARTBEAT_MS)
            continue;
        if ((w->full || (has_cut && (has_news || link_heartbeat_is_due(l)))) && !apply_cut(f))
            return false;
        if (!link_acknowledge(l, f->has_backlog)) return false;
        if (more || l->once || l->checkpoint.state < LINK_CONVERGING) continue;
        if (!verify(f)) return false;
        /* Further events are of no use before the next marker, so one read gets them all. */
        uint64_t pause_ms = l->delay_ms > MARKER_MS ? l->delay_ms : has_events ? MARKER_MS : 0;
        uint64_t spent_ms = clock_ms() - began_ms;
        if (spent_ms < pause_ms) sleep_ms((long)(pause_ms - spent_ms));
    }
    return true;
}

bool link_run_feed(struct link *l)
{
    struct feed_link f = {l, .scan_count = SCAN_COUNT_MIN};
    buf_printf(&f.key, "__feed__:%s", l->feed);
    bool good = resume(&f);
    while (good && !l->done)
        good = l->checkpoint.state < LINK_CONVERGING ? copy_all(&f) : follow(&f);
    buf_deinit(&f.key), buf_deinit(&f.pattern), buf_deinit(&f.page), buf_deinit(&f.window.events);
    link_cut_clear(&f.cut);
    buf_deinit(&f.verifier.suspects), buf_deinit(&f.upstream);
    key_copy_deinit(&f.copy);
    return good;
}
