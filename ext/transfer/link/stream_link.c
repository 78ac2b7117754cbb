/* A link that appends the entries of streams, with their ids, to the same keys elsewhere. Each
 * round waits for new entries, reads the streams that have some, and commits one batch. */
#include "base/array.h"
#include "cli/clock.h"
#include "redis/command/script.h"
#include "ext/transfer/link/session.h"
#include "ext/transfer/migrate/key_copy.h"

#include <inttypes.h>
#include <stdio.h>

#define BATCH_STREAMS_MAX 500
#define IDLE_CHECKS_MAX   64 /* Streams without new entries that one check reads. */
#define TRIM_COUNT_MAX    5000
#define GAPS_KEPT         "10000"
#define DISCOVERY_MS      2000
#define DISCOVERY_SHARE   20 /* The search for new streams takes at most 1/20 of the time. */
#define ENDS_POLL_MS      100
#define TIME_UNKNOWN      UINT64_MAX

/* The fields describe the state after the batch. A failure discards them, with the connection. */
struct forwarded {
    struct link_mark mark;
    struct link_trim trim;
    struct stream_id trimmed; /* The source has nothing to trim before this id. */
    struct stream_id trim_due;
    /* The LIMIT of the next trim, or 0 before the first. It shrinks after an error and then grows
     * slowly, because the removed entries must fit into the source's memory. */
    int trim_count;
    uint64_t pending; /* The source's entries that followed the mark at the last read. */
    /* The COUNT of the next read, or 0 for the link's. That one only shrinks, so that small entries
     * of one stream cannot keep the reply of another too large. */
    uint64_t read_count;
    bool has_news; /* The stream must be read. */
    bool rewound;
    bool is_listed; /* The last SCAN has returned it. */
    /* The destination's stream did not end at the stored mark, and `mark` has adopted its end. */
    bool is_adopted;
    bool is_new; /* The adopted stream has replaced a deleted one with the same name. */
    /* The digest of the last entry that both sides had at the adoption, or 0 if they had none. */
    uint64_t adopted_digest;
    /* The undelivered entries of streams that have ended at this key, until their gap is recorded.
     */
    uint64_t missed;
    uint64_t stored_origin, stored_missed; /* As in the checkpoint. */
    /* While the stream awaits its end: a time of the source at which it was gone, or TIME_UNKNOWN.
     */
    uint64_t gone_ms;
    bool has_ended; /* The feed has no further event about the mark's stream. */
};

/* The state of one connection. */
struct stream_link {
    struct link *link;
    struct key_table keys;
    struct buf streams; /* A struct forwarded for each key. */
    uint32_t read_turn, check_turn;
    uint64_t check_at_ms, discover_at_ms;
    struct link_ends ends;
    uint64_t
        waiting_since_ms; /* While waits_for_ends: when that feed last advanced. Otherwise 0. */
    /* The link had caught up before it read the checkpoint. Every stream that existed then got a
     * mark, so a stream without one was created later. */
    bool was_current;
    struct link_batch batch;
    struct link_checkpoint next;
    uint32_t batch_streams;
    bool is_adopting;      /* The batch has only adopted streams. */
    uint64_t first_digest; /* Of the batch's first entry. */
};

/* The reading of one stream. */
struct step {
    struct forwarded *stream;
    struct bytes key;
    struct link_stream_view view;
    char name[KEY_COPY_NAME_MAX];
};

static struct forwarded *stream_at(const struct stream_link *s, uint32_t number)
{
    return (struct forwarded *)(void *)s->streams.data + number;
}

static struct forwarded *add_stream(struct stream_link *s, struct bytes key)
{
    uint32_t known = s->keys.count, number = key_table_add(&s->keys, key);
    if (number == known)
        buf_append(&s->streams, &(struct forwarded){.has_news = true}, sizeof(struct forwarded));
    return stream_at(s, number);
}

/* At the source, a key of another type counts as a deleted stream. */
static bool is_other_type(const struct client_reply *r)
{
    return client_reply_code(r) == ERROR_WRONGTYPE;
}

static void record_gap(struct stream_link *s, struct bytes stream, struct stream_id after,
                       uint64_t lost, const char *cause)
{
    SCOPED_BUF key = buf_copy(buf_bytes(&s->link->name));
    char id[LINK_ID_MAX];
    const struct bytes args[] = {
        BYTES("MAXLEN"),  BYTES(GAPS_KEPT), BYTES("*"),
        BYTES("stream"),  stream,           BYTES("cause"),
        bytes_str(cause), BYTES("after"),   bytes_str(link_id_text(after, id)),
        BYTES("entries")};
    buf_append_bytes(&key, BYTES(":gaps"));
    link_batch_begin(&s->batch, "XADD", buf_bytes(&key), COUNT_OF(args) + 1);
    for (size_t i = 0; i < COUNT_OF(args); i++) link_batch_arg(&s->batch, args[i]);
    link_batch_number(&s->batch, lost);
    s->next.gaps++;
    s->next.lost += lost;
}

/* Returns true if the round must be committed. */
static bool has_changes(const struct stream_link *s)
{
    const struct link_checkpoint *c = &s->link->checkpoint;
    return s->batch.args || stream_id_compare(s->next.position, c->position) ||
           s->next.created_ms != c->created_ms;
}

/* ---- finding the streams that have new entries ---- */

static bool has_mark(const struct forwarded *f)
{
    return f->mark.entries || !stream_id_is_zero(f->mark.top);
}

/* Removes the streams that neither the source nor the checkpoint has. */
static void forget_deleted(struct stream_link *s)
{
    struct key_table keys = {0};
    key_table_clear(&keys, s->link->first_version);
    for (uint32_t i = 0; i < s->keys.count; i++) {
        const struct forwarded *f = stream_at(s, i);
        if (f->is_listed || f->has_news || has_mark(f))
            *stream_at(s, key_table_add(&keys, key_table_at(&s->keys, i))) = *f;
    }
    buf_truncate(&s->streams, keys.count * sizeof(struct forwarded));
    key_table_deinit(&s->keys);
    s->keys = keys;
}

static bool list_streams(struct link *l, struct key_table *listed)
{
    char cursor[24] = "0";
    key_table_clear(listed, l->first_version);
    LINK_SEND(&l->from, BYTES("ROLE"));
    if (!link_receive_role(l)) return false;
    do {
        LINK_SEND(&l->from, BYTES("SCAN"), bytes_str(cursor), BYTES("MATCH"), bytes_str(l->streams),
                  BYTES("COUNT"), BYTES("10000"), BYTES("TYPE"), BYTES("stream"));
        const struct client_reply *r = link_reply(l, &l->from, "list the streams");
        if (!r) return false;
        source_copy_text(cursor, sizeof cursor, client_item(r, 0)->text);
        for (size_t i = 0; i < client_item(r, 1)->count; i++) {
            struct bytes key = r->items[1].items[i].text;
            if (!link_key_is_checkpoint(key)) (void)key_table_add(listed, key);
        }
    } while (strcmp(cursor, "0") != 0 && listed->count <= LINK_STREAMS_MAX);
    return listed->count <= LINK_STREAMS_MAX ||
           link_fail(l, LINK_STOP, "more than %d streams match; divide them among several links",
                     LINK_STREAMS_MAX);
}

/* Adds the new streams. A known stream that is not listed must be read, to record its deletion. */
static bool discover(struct stream_link *s)
{
    struct key_table listed = {0};
    uint64_t began_ms = clock_ms();
    bool good = list_streams(s->link, &listed);
    uint64_t pause_ms = (clock_ms() - began_ms) * DISCOVERY_SHARE;
    s->discover_at_ms = clock_ms() + (pause_ms > DISCOVERY_MS ? pause_ms : DISCOVERY_MS);
    for (uint32_t i = 0; i < s->keys.count; i++) stream_at(s, i)->is_listed = false;
    for (uint32_t i = 0; i < listed.count; i++)
        add_stream(s, key_table_at(&listed, i))->is_listed = true;
    for (uint32_t i = 0; i < s->keys.count; i++)
        stream_at(s, i)->has_news |= !stream_at(s, i)->is_listed;
    key_table_deinit(&listed);
    return good;
}

static void on_stream_end(void *ctx, struct bytes key, uint64_t origin, uint64_t added)
{
    struct forwarded *f = add_stream(ctx, key);
    bool is_marked =
        f->mark.entries && !f->has_ended && (!f->mark.origin || f->mark.origin == origin);
    uint64_t delivered = is_marked ? f->mark.entries : 0;
    f->missed += added > delivered ? added - delivered : 0;
    f->has_news = true;
    if (is_marked) f->has_ended = true, f->gone_ms = 0;
}

/* Reads the ends of streams, unless a batch of them still waits to be recorded. */
static bool read_ends(struct stream_link *s)
{
    struct link *l = s->link;
    struct link_ends *e = &s->ends;
    uint32_t unrecorded = 0;
    forget_deleted(s);
    for (uint32_t i = 0; i < s->keys.count; i++)
        unrecorded += stream_at(s, i)->missed && !stream_at(s, i)->gone_ms;
    if (unrecorded >= LINK_ENDS_READ_MAX) return e->has_more = true;
    if (!link_ends_read(l, e, &s->next, on_stream_end, s)) return false;
    if (e->gap) record_gap(s, bytes_str(l->streams), (struct stream_id){0}, 0, e->gap);
    if (l->once && !l->goal_ms && e->is_open) l->goal_ms = e->now_ms + 1;
    for (uint32_t i = 0; i < s->keys.count; i++) {
        struct forwarded *f = stream_at(s, i);
        if (f->gone_ms == TIME_UNKNOWN && e->is_open) f->gone_ms = e->now_ms;
        if (f->gone_ms && (f->gone_ms < e->complete_ms || !e->is_open))
            f->has_ended = true, f->gone_ms = 0;
    }
    return true;
}

static void send_wait(struct stream_link *s, uint64_t block_ms)
{
    struct client *c = s->link->from.client;
    SCOPED_BUF request = {0};
    char id[LINK_ID_MAX];
    buf_printf(&request, "*%u\r\n$5\r\nXREAD\r\n$5\r\nCOUNT\r\n$1\r\n1\r\n", 6 + 2 * s->keys.count);
    (void)snprintf(id, sizeof id, "%" PRIu64, block_ms);
    buf_printf(&request, "$5\r\nBLOCK\r\n$%zu\r\n%s\r\n$7\r\nSTREAMS\r\n", strlen(id), id);
    for (uint32_t i = 0; i < 2 * s->keys.count; i++) {
        struct bytes arg =
            i < s->keys.count
                ? key_table_at(&s->keys, i)
                : bytes_str(link_id_text(stream_at(s, i - s->keys.count)->mark.position, id));
        buf_printf(&request, "$%zu\r\n", arg.size);
        buf_append_bytes(&request, arg);
        buf_append(&request, "\r\n", 2);
    }
    client_append_raw(c, buf_bytes(&request));
}

/* Sets has_news for the streams that have entries after their marks. */
static bool find_news(struct stream_link *s, uint64_t block_ms)
{
    struct link *l = s->link;
    LINK_SEND(&l->from, BYTES("ROLE"));
    if (!s->keys.count) return sleep_ms((long)block_ms), link_receive_role(l);
    send_wait(s, block_ms);
    if (!link_receive_role(l)) return false;
    const struct client_reply *r = link_receive(l, &l->from, "read the stream");
    if (!r) return false;
    /* Neither a key of another type nor a reply that is too large identifies the stream. */
    bool reads_all = is_other_type(r) || client_reply_code(r) == ERROR_ERR;
    if (r->type == CLIENT_ERROR && !reads_all)
        return link_reject(l, &l->from, r, "read the stream");
    if (is_other_type(r)) sleep_ms((long)block_ms); /* XREAD does not wait then. */
    for (uint32_t i = 0; reads_all && i < s->keys.count; i++) stream_at(s, i)->has_news = true;
    for (size_t i = 0; i < r->count; i++) {
        uint32_t number = key_table_find(&s->keys, client_item(&r->items[i], 0)->text);
        if (number != KEY_TABLE_ABSENT) stream_at(s, number)->has_news = true;
    }
    return true;
}

static uint64_t until(uint64_t at_ms)
{
    uint64_t now_ms = clock_ms();
    return at_ms > now_ms ? at_ms - now_ms : 0;
}

/* A stream that was replaced by one with lower ids does not end an XREAD, so the link reads idle
 * streams too. A busy link sends no heartbeats, and therefore needs a timer for that. */
static void check_idle_streams(struct stream_link *s)
{
    if (until(s->check_at_ms) && !link_heartbeat_is_due(s->link)) return;
    s->check_at_ms = clock_ms() + LINK_HEARTBEAT_MS;
    for (uint32_t i = 0; i < IDLE_CHECKS_MAX && s->keys.count; i++)
        stream_at(s, s->check_turn++ % s->keys.count)->has_news = true;
}

static bool await_news(struct stream_link *s, bool has_backlog)
{
    struct link *l = s->link;
    bool waits = !has_backlog && !l->once && l->committed_ms;
    if (waits) sleep_ms((long)until(l->committed_ms + l->delay_ms));
    if (s->waiting_since_ms && !has_backlog) sleep_ms(ENDS_POLL_MS);
    bool searches = l->streams && !until(s->discover_at_ms);
    if ((searches || s->waiting_since_ms || s->ends.has_more) && !read_ends(s)) return false;
    if (searches && !discover(s)) return false;
    uint64_t block_ms = waits && !has_changes(s) ? until(l->committed_ms + LINK_HEARTBEAT_MS) : 0;
    if (block_ms > l->timeout_ms / 2) block_ms = l->timeout_ms / 2;
    if (l->streams && block_ms > until(s->discover_at_ms)) block_ms = until(s->discover_at_ms);
    for (uint32_t i = 0; i < s->keys.count; i++) block_ms *= !stream_at(s, i)->has_news;
    if (!(l->stream && stream_at(s, 0)->has_news) && !find_news(s, block_ms + 1)) return false;
    check_idle_streams(s);
    return true;
}

/* ---- reading ---- */

/* Parses a reply of XINFO STREAM, which is an error if the key is not a stream. */
static bool parse_info(struct link *l, struct link_side *s, const struct client_reply *r,
                       struct link_stream_view *v)
{
    *v = (struct link_stream_view){.added = (uint64_t)client_field(r, "entries-added")->integer,
                                   .length = (uint64_t)client_field(r, "length")->integer,
                                   .after = (uint64_t)client_field(r, "entries-after")->integer,
                                   .origin = link_origin(client_field(r, "origin"))};
    return client_reply_failed(r, "ERR no such key") || is_other_type(r) ||
           (link_id_parse(client_field(r, "last-generated-id")->text, &v->last) &&
            link_id_parse(client_field(r, "max-deleted-entry-id")->text, &v->deleted)) ||
           link_reject(l, s, r, "read the stream");
}

static void send_info(struct link_side *s, struct bytes key, struct bytes after)
{
    LINK_SEND(s, BYTES("XINFO"), BYTES("STREAM"), key, BYTES("AFTER"), after);
}

/* Reads the stream's counters and its entries from the mark on, at one instant and in one round
 * trip. Sets step->view, and returns the entries. */
static const struct client_reply *read_source(struct link *l, struct step *step)
{
    char id_text[LINK_ID_MAX], count[24];
    struct bytes id = bytes_str(link_id_text(step->stream->mark.position, id_text));
    uint64_t wanted = step->stream->read_count ? step->stream->read_count : l->read_count;
    (void)snprintf(count, sizeof count, "%" PRIu64, wanted + 1);
    LINK_SEND(&l->from, BYTES("ROLE"));
    LINK_SEND(&l->from, BYTES("MULTI"));
    send_info(&l->from, step->key, id);
    LINK_SEND(&l->from, BYTES("XRANGE"), step->key, id, BYTES("+"), BYTES("COUNT"),
              bytes_str(count));
    LINK_SEND(&l->from, BYTES("EXEC"));
    if (!link_receive_role(l)) return NULL;
    for (int i = 0; i < 3; i++)
        if (!link_reply(l, &l->from, "read the stream")) return NULL;
    const struct client_reply *r = link_receive_entries(l, wanted, "read the stream");
    if (!r) return NULL;
    const struct client_reply *entries = r->count == 2 ? &r->items[1] : r;
    if (r->count != 2 || (entries->type != CLIENT_ARRAY && !is_other_type(entries)))
        return link_reject(l, &l->from, entries, "read the stream"), NULL;
    if (!parse_info(l, &l->from, &r->items[0], &step->view)) return NULL;
    if (bytes_equal(client_item(client_item(entries, 0), 0)->text, id))
        step->view.anchor = link_entry_digest(&entries->items[0]);
    step->stream->read_count =
        link_read_count(wanted, entries->count, l->reply_bytes, l->batch_bytes / 2);
    return entries;
}

/* ---- a source that has lost its last writes ---- */

static void send_newest(struct link_side *side, struct bytes key, struct stream_id end)
{
    char id[LINK_ID_MAX];
    LINK_SEND(side, BYTES("XREVRANGE"), key, bytes_str(link_id_text(end, id)), BYTES("-"),
              BYTES("COUNT"), BYTES("1"));
}

/* Sets *end to the id of the newest entry up to it, and *digest to 0 if there is none. */
static bool receive_newest(struct link *l, struct link_side *side, struct stream_id *end,
                           uint64_t *digest)
{
    const struct client_reply *r = link_receive(l, side, "compare the streams");
    if (!r) return false;
    *digest = link_entry_id(client_item(r, 0), end) ? link_entry_digest(&r->items[0]) : 0;
    return r->type != CLIENT_ERROR || is_other_type(r) ||
           link_reject(l, side, r, "compare the streams");
}

/* Finds the newest entry that both sides have, and counts the destination's entries after it. Sets
 * *lost to 0 if the source's newest old entry is not at the destination. */
static bool count_lost(struct link *l, const struct step *step, uint64_t *lost)
{
    struct stream_id at = step->stream->mark.position;
    uint64_t ours, theirs;
    *lost = 0;
    send_newest(&l->from, step->key, at);
    if (!receive_newest(l, &l->from, &at, &ours)) return false;
    send_newest(&l->to, step->key, at);
    if (!receive_newest(l, &l->to, &at, &theirs)) return false;
    uint64_t page = step->stream->read_count;
    for (uint64_t got = page; ours && ours == theirs && got == page;) {
        char after[LINK_ID_MAX + 1] = "(", count[24];
        (void)link_id_text(at, after + 1);
        (void)snprintf(count, sizeof count, "%" PRIu64, page);
        LINK_SEND(&l->to, BYTES("XRANGE"), step->key, bytes_str(after), BYTES("+"), BYTES("COUNT"),
                  bytes_str(count));
        const struct client_reply *r = link_reply(l, &l->to, "compare the streams");
        if (!r) return false;
        *lost += got = r->count;
        if (got && !link_entry_id(&r->items[got - 1], &at))
            return link_reject(l, &l->to, r, "compare the streams");
    }
    return true;
}

/* ---- gaps ---- */

static void skip_entries(struct stream_link *s, const struct step *step, uint64_t lost,
                         const char *cause)
{
    char id[LINK_ID_MAX];
    record_gap(s, step->key, step->stream->mark.top, lost, cause);
    link_log(s->link, LOG_LEVEL_WARN, "skipping %" PRIu64 " entries of %s after %s (%s)", lost,
             step->name, link_id_text(step->stream->mark.top, id), cause);
}

static bool stop_at_gap(struct link *l, const struct step *step, enum link_verdict verdict)
{
    char id[LINK_ID_MAX];
    (void)link_id_text(step->stream->mark.position, id);
    if (verdict == LINK_GAP || step->stream->missed ||
        step->stream->mark.digest == LINK_DIGEST_VANISHED)
        return link_fail(l, LINK_STOP,
                         "the source has trimmed or deleted entries of %s after %s, which the "
                         "destination lacks; to continue without them, " LINK_ACCEPT_GAP,
                         step->name, id);
    if (verdict == LINK_UNPROVEN)
        return link_fail(l, LINK_STOP,
                         "the source no longer has the last delivered entry %s, so its stream %s "
                         "may have been replaced; if it was only trimmed, " LINK_ACCEPT_GAP,
                         id, step->name);
    return link_fail(
        l, LINK_STOP,
        "the source does not continue the stream %s that the destination has up to "
        "%s, so it is deleted or may have been replaced or restored; check --from, and to send its "
        "entries after that id, " LINK_ACCEPT_GAP,
        step->name, id);
}

/* Sets *base to the mark after which the entries that were read continue. It differs from the
 * stream's mark if the source has lost writes, or after a gap. Sets *skipped in the latter case. */
static bool check_source(struct stream_link *s, struct step *step, uint64_t lost_writes,
                         struct link_mark *base, bool *skipped)
{
    struct link *l = s->link;
    struct forwarded *f = step->stream;
    char id[LINK_ID_MAX];
    *base = f->mark;
    if (lost_writes)
        *base = (struct link_mark){base->position, base->top, base->entries - lost_writes, 0,
                                   base->origin};
    enum link_verdict verdict = link_stream_check(base, &step->view);
    if (lost_writes && !f->rewound && verdict == LINK_CONTINUES)
        link_log(l, LOG_LEVEL_WARN,
                 "the source has lost its last writes; the destination keeps %" PRIu64
                 " entries that the source lacks, and receives those after %s",
                 lost_writes, link_id_text(base->position, id));
    *skipped = verdict != LINK_CONTINUES || f->is_adopted || f->missed;
    f->rewound = lost_writes && !*skipped;
    if (!*skipped) return true;
    if (!l->skips_gaps) return stop_at_gap(l, step, verdict);
    uint64_t lost = link_stream_skip(base, &step->view, verdict);
    if (f->is_adopted && step->view.anchor && step->view.anchor == f->adopted_digest) lost = 0;
    lost += f->missed;
    f->missed = 0;
    if (f->is_adopted || verdict != LINK_UNPROVEN || lost)
        skip_entries(s, step, lost,
                     f->is_adopted && !f->is_new ? "destination-changed"
                     : verdict == LINK_GAP       ? "trimmed"
                     : step->view.added          ? "replaced"
                                                 : "deleted");
    return true;
}

/* ---- building a batch ---- */

static bool is_full(const struct stream_link *s)
{
    return s->batch_streams >= BATCH_STREAMS_MAX ||
           (s->batch.items && link_batch_bytes(&s->batch) >= s->link->batch_bytes);
}

static bool fits(const struct stream_link *s, const struct client_reply *fields)
{
    size_t size = link_batch_bytes(&s->batch);
    for (size_t i = 0; i < fields->count; i++) size += fields->items[i].text.size;
    return !s->batch.items || (size <= s->link->batch_bytes && fields->count <= LINK_ARGS_MAX);
}

/* Returns false, with a remedy in l->subject, if the destination cannot accept the entry. */
static bool begin_with(struct stream_link *s, const struct step *step,
                       const struct client_reply *entry)
{
    struct link *l = s->link;
    struct bytes id = client_item(entry, 0)->text;
    (void)snprintf(l->subject, sizeof l->subject,
                   "if the entry %.*s of %.60s is too large, XDEL it at the source and run this "
                   "command once with --accept-gap",
                   (int)id.size, (const char *)id.data, step->name);
    s->first_digest = link_entry_digest(entry);
    return client_item(entry, 1)->count <= LINK_ARGS_MAX && s->first_digest != l->refused_digest;
}

/* Puts as many of the new entries into the batch as fit, and advances the stream's mark. */
static bool add_entries(struct stream_link *s, struct step *step,
                        const struct client_reply *entries)
{
    struct link *l = s->link;
    struct link_mark *m = &step->stream->mark;
    const struct client_reply *last = NULL;
    struct stream_id id;
    for (size_t i = step->view.anchor != 0; i < entries->count; i++) {
        const struct client_reply *entry = &entries->items[i];
        if (!fits(s, client_item(entry, 1))) break;
        if (!link_entry_id(last = entry, &id))
            return link_reject(l, &l->from, entry, "read the stream");
        if (s->batch.items || begin_with(s, step, entry)) {
            link_batch_entry(&s->batch, step->key, entry, id, m);
        } else if (l->skips_gaps) {
            skip_entries(s, step, 1, "too-large");
            *m = (struct link_mark){id, m->top, m->entries + 1};
        } else {
            return link_fail(l, LINK_STOP, "a link cannot send an entry with over %d fields; %s",
                             LINK_ARGS_MAX / 2, l->subject);
        }
    }
    if (last) m->digest = link_entry_digest(last);
    return true;
}

static void put_field(struct stream_link *s, const char *command, const char *prefix,
                      struct bytes key, size_t values)
{
    SCOPED_BUF name = buf_copy(bytes_str(prefix));
    buf_append_bytes(&name, key);
    link_batch_begin(&s->batch, command, buf_bytes(&s->link->name), 1 + values);
    link_batch_arg(&s->batch, buf_bytes(&name));
}

/* The streams of a pattern come and go, so the checkpoint forgets a deleted one. */
static void store_mark(struct stream_link *s, const struct step *step, struct stream_id old_top)
{
    struct forwarded *f = step->stream;
    char top[LINK_ID_MAX] = "";
    s->batch_streams++;
    if (s->link->streams && !step->view.added) {
        put_field(s, "HDEL", "stream:", step->key, 0);
        put_field(s, "HDEL", "trim:", step->key, 0);
        put_field(s, "HDEL", "origin:", step->key, 0);
        *f = (struct forwarded){0};
        return;
    }
    if (f->is_adopted) (void)link_id_text(old_top, top);
    link_batch_guard(&s->batch, LINK_GUARD_TOP, step->key, bytes_str(top));
    link_batch_mark(&s->batch, step->key, &f->mark);
    f->is_adopted = f->is_new = false;
}

/* These numbers seldom change, so they are not part of the mark, which every batch writes. */
static void store_origins(struct stream_link *s)
{
    char text[48];
    for (uint32_t i = 0; i < s->keys.count; i++) {
        struct forwarded *f = stream_at(s, i);
        uint64_t origin = f->mark.entries ? f->mark.origin : 0;
        if (origin == f->stored_origin && f->missed == f->stored_missed) continue;
        (void)snprintf(text, sizeof text, "%" PRIu64 " %" PRIu64, origin, f->missed);
        put_field(s, origin || f->missed ? "HSET" : "HDEL", "origin:", key_table_at(&s->keys, i),
                  origin || f->missed);
        if (origin || f->missed) link_batch_arg(&s->batch, bytes_str(text));
        f->stored_origin = origin;
        f->stored_missed = f->missed;
    }
}

/* Returns true if the mark's stream is gone, and the link has not read the event of its end. The
 * mark must stay until then, because the event's entries would otherwise all count as missed. */
static bool awaits_end(const struct stream_link *s, const struct step *step)
{
    const struct forwarded *f = step->stream;
    bool is_gone = !step->view.added || (f->mark.origin && f->mark.origin != step->view.origin);
    return s->ends.is_open && f->mark.entries && is_gone && !f->has_ended;
}

static bool read_stream(struct stream_link *s, uint32_t number)
{
    struct link *l = s->link;
    struct forwarded *f = stream_at(s, number);
    struct step step = {f, key_table_at(&s->keys, number)};
    struct link_mark old = f->mark, base;
    uint64_t lost_writes = 0;
    bool skipped;
    (void)key_copy_name(step.key, step.name);
    const struct client_reply *entries = read_source(l, &step);
    if (entries && awaits_end(s, &step)) return f->gone_ms = TIME_UNKNOWN, true;
    if (entries && !f->is_adopted && step.view.added &&
        link_stream_check(&old, &step.view) == LINK_REWOUND) {
        if (!count_lost(l, &step, &lost_writes)) return false;
        if (lost_writes > old.entries) lost_writes = 0;
        step.view = (struct link_stream_view){0};
        entries = read_source(l, &step);
        if (entries && awaits_end(s, &step)) return f->gone_ms = TIME_UNKNOWN, true;
    }
    if (!entries || !check_source(s, &step, lost_writes, &base, &skipped)) return false;
    if (l->stream && !l->commits && !step.view.added)
        link_log(l, LOG_LEVEL_WARN, "the source has no such stream in database %d yet", (int)l->db);
    f->mark = base;
    if (!add_entries(s, &step, entries)) return false;
    f->pending = step.view.added - f->mark.entries;
    f->has_news = f->pending;
    if (skipped) f->trim = (struct link_trim){0}, f->trimmed = (struct stream_id){0};
    /* Without a new entry the mark stays, because a lagging source may still catch up. */
    if (skipped || f->mark.entries != base.entries ||
        (l->streams && !step.view.added && has_mark(f)))
        store_mark(s, &step, old.top);
    else
        f->mark = old;
    if (step.view.origin) f->mark.origin = step.view.origin;
    f->has_ended = false;
    return true;
}

/* The streams take turns, so that a backlog in one does not hold up the others. Adopted streams get
 * batches of their own, because the failed guard of another stream would discard the adoptions. */
static bool read_streams(struct stream_link *s)
{
    s->is_adopting = false;
    for (uint32_t i = 0; i < s->keys.count; i++) s->is_adopting |= stream_at(s, i)->is_adopted;
    for (uint32_t i = 0; i < s->keys.count && !is_full(s); i++) {
        uint32_t number = s->read_turn++ % s->keys.count;
        const struct forwarded *f = stream_at(s, number);
        bool is_due = (s->is_adopting ? f->is_adopted : f->has_news) && !f->gone_ms;
        if (is_due && !read_stream(s, number)) return false;
    }
    return true;
}

/* ---- trimming ---- */

static void plan_trims(struct stream_link *s)
{
    struct link *l = s->link;
    char id[LINK_ID_MAX], text[LINK_ID_MAX + 24];
    for (uint32_t i = 0; i < s->keys.count; i++) {
        struct forwarded *f = stream_at(s, i);
        struct stream_id old = f->trim.id;
        struct stream_id due = link_stream_plan_trim(&f->trim, f->mark.position,
                                                     link_destination_ms(l), l->trim_after_ms);
        if (!stream_id_is_zero(due) && f->mark.digest && !f->rewound &&
            stream_id_compare(due, f->trimmed))
            f->trim_due = due;
        if (!stream_id_compare(old, f->trim.id)) continue;
        (void)snprintf(text, sizeof text, "%s %" PRIu64, link_id_text(f->trim.id, id), f->trim.ms);
        put_field(s, "HSET", "trim:", key_table_at(&s->keys, i), 1);
        link_batch_arg(&s->batch, bytes_str(text));
    }
}

/* Trims the stream if it continues the mark, and otherwise returns -1. The arguments are the mark's
 * position and entries, a SHA-1 of that entry's fields, and the id and limit for XTRIM. The fields
 * are hashed separately, because a copy of a large entry may exceed the script's memory. ACKED
 * spares the entries that a consumer group still needs. */
static const char trim_script[] =
    "#!lua flags=allow-oom\n"
    "local key, at = KEYS[1], ARGV[1]\n"
    "local entry = redis.pcall('XRANGE', key, at, at)[1]\n"
    "if not entry then return -1 end\n"
    "local sha = ''\n"
    "for _, text in ipairs(entry[2]) do sha = redis.sha1hex(sha .. redis.sha1hex(text)) end\n"
    "if sha ~= ARGV[3] then return -1 end\n"
    "local list, info = redis.call('XINFO', 'STREAM', key, 'AFTER', at), {}\n"
    "for i = 1, #list, 2 do info[list[i]] = list[i + 1] end\n"
    "if info['entries-added'] - info['entries-after'] ~= ARGV[2] + 0 then return -1 end\n"
    "return redis.call('XTRIM', key, 'MINID', '~', ARGV[4], 'LIMIT', ARGV[5], 'ACKED')";

static void log_failed_trim(struct link *l, struct bytes key, const struct client_reply *error)
{
    char name[KEY_COPY_NAME_MAX], cause[SOURCE_ERROR_MAX];
    (void)source_call_failed(l->from.client, error, "trim the stream", cause);
    link_log(l, LOG_LEVEL_WARN, "source: %s; delivery continues, and the trim of %s is retried",
             cause, key_copy_name(key, name));
}

/* Gets the SHA-1 that trim_script expects, because a script cannot compute the mark's digest.
 * Leaves `sha` unchanged if the source lacks the last delivered entry. */
static bool read_anchor_sha(struct link *l, struct bytes key, const struct link_mark *m,
                            char sha[SHA1_HEX])
{
    char id[LINK_ID_MAX];
    SCOPED_BUF text = {0};
    (void)link_id_text(m->position, id);
    LINK_SEND(&l->from, BYTES("XRANGE"), key, bytes_str(id), bytes_str(id));
    const struct client_reply *r = link_receive(l, &l->from, "trim the stream");
    if (!r) return false;
    if (r->type == CLIENT_ERROR && !is_other_type(r)) log_failed_trim(l, key, r);
    if (!r->count || link_entry_digest(&r->items[0]) != m->digest) return true;
    const struct client_reply *fields = client_item(&r->items[0], 1);
    for (size_t i = 0; i < fields->count; i++) {
        buf_clear(&text);
        if (i) buf_append(&text, sha, SHA1_HEX);
        script_sha1_hex(fields->items[i].text, sha);
        buf_append(&text, sha, SHA1_HEX);
        script_sha1_hex(buf_bytes(&text), sha);
    }
    return true;
}

/* Removes the delivered entries. The check and the trim are atomic, because a new stream may have
 * lower ids. They are one request, so that no lock is held during a round trip. */
static bool trim_source(struct stream_link *s, uint32_t number)
{
    struct link *l = s->link;
    struct forwarded *f = stream_at(s, number);
    struct bytes key = key_table_at(&s->keys, number);
    char at[LINK_ID_MAX], due[LINK_ID_MAX], entries[24], count[24], sha[SHA1_HEX] = "";
    if (stream_id_is_zero(f->trim_due)) return true;
    if (!read_anchor_sha(l, key, &f->mark, sha)) return false;
    (void)snprintf(entries, sizeof entries, "%" PRIu64, f->mark.entries);
    while (!stream_id_is_zero(f->trim_due)) {
        if (!f->trim_count || f->trim_count > TRIM_COUNT_MAX) f->trim_count = TRIM_COUNT_MAX;
        (void)snprintf(count, sizeof count, "%d", f->trim_count);
        LINK_SEND(&l->from, BYTES("EVAL"), bytes_str(trim_script), BYTES("1"), key,
                  bytes_str(link_id_text(f->mark.position, at)), bytes_str(entries),
                  bytes_of(sha, sizeof sha), bytes_str(link_id_text(f->trim_due, due)),
                  bytes_str(count));
        const struct client_reply *r = link_receive(l, &l->from, "trim the stream");
        if (!r) return false;
        if (r->type == CLIENT_ERROR && f->trim_count > 1) {
            f->trim_count = (f->trim_count + 7) / 8;
            continue;
        }
        if (r->type == CLIENT_ERROR) {
            log_failed_trim(l, key, r);
            f->trim_due = (struct stream_id){0}; /* plan_trims sets it again. */
            break;
        }
        int64_t removed = r->type == CLIENT_INTEGER ? r->integer : -1;
        if (removed < 0) f->has_news = true;
        if (!removed) f->trimmed = f->trim_due;
        if (removed < f->trim_count)
            f->trim_due = (struct stream_id){0};
        else
            f->trim_count += f->trim_count / 8 + 1;
    }
    return true;
}

/* ---- the checkpoint ---- */

/* Returns the stream whose key follows `prefix` in the name of a field, or NULL. */
static struct forwarded *stream_of_field(struct stream_link *s, struct bytes name,
                                         const char *prefix)
{
    if (!bytes_starts_with(name, prefix)) return NULL;
    struct bytes key = bytes_of(name.data + strlen(prefix), name.size - strlen(prefix));
    bool is_foreign = s->link->stream && !bytes_equal(key, bytes_str(s->link->stream));
    return is_foreign ? NULL : add_stream(s, key);
}

static bool load_field(struct stream_link *s, struct bytes name, struct bytes value)
{
    struct forwarded *f;
    if ((f = stream_of_field(s, name, "stream:"))) return link_mark_parse(value, &f->mark);
    if ((f = stream_of_field(s, name, "trim:"))) return link_trim_parse(value, &f->trim);
    if (!(f = stream_of_field(s, name, "origin:"))) return true;
    if (!link_origin_parse(value, &f->stored_origin, &f->stored_missed)) return false;
    f->mark.origin = f->stored_origin;
    f->missed = f->stored_missed;
    return true;
}

static bool load(struct stream_link *s)
{
    struct link *l = s->link;
    const struct client_reply *r = link_load(l);
    key_table_clear(&s->keys, l->first_version);
    buf_clear(&s->streams);
    s->discover_at_ms = 0;
    s->ends = (struct link_ends){0};
    s->was_current = r && link_field_number(r, "current-ms");
    if (l->stream) (void)add_stream(s, bytes_str(l->stream));
    for (size_t i = 0; r && i + 1 < r->count; i += 2)
        if (!load_field(s, r->items[i].text, r->items[i + 1].text))
            return link_fail(l, LINK_STOP,
                             "the checkpoint %.*s is damaged; delete it, and " LINK_ACCEPT_GAP,
                             (int)l->name.size, (const char *)l->name.data);
    return r &&
           (!l->streams || l->checkpoint.version || link_check_overlap(l, bytes_str(l->streams)));
}

/* The comparison of a stream that does not end at its mark at the destination. */
struct adoption {
    struct bytes key;
    struct stream_id top;  /* The destination's last id. */
    struct stream_id at;   /* The source's newest entry up to that id. */
    uint64_t ours, theirs; /* The digests of both sides' newest entries up to `at`, or 0. */
};

/* Fills in the adoptions, which have their keys, in three round trips. */
static bool compare_tops(struct link *l, struct adoption *all, const struct adoption *end)
{
    struct link_stream_view there;
    for (struct adoption *a = all; a < end; a++) send_info(&l->to, a->key, BYTES("0"));
    for (struct adoption *a = all; a < end; a++) {
        const struct client_reply *r = link_receive(l, &l->to, "read the stream");
        if (!r || !parse_info(l, &l->to, r, &there)) return false;
        a->top = a->at = there.last;
        send_newest(&l->from, a->key, a->at);
    }
    for (struct adoption *a = all; a < end; a++) {
        if (!receive_newest(l, &l->from, &a->at, &a->ours)) return false;
        send_newest(&l->to, a->key, a->at);
    }
    for (struct adoption *a = all; a < end; a++)
        if (!receive_newest(l, &l->to, &a->at, &a->theirs)) return false;
    return true;
}

/* Continues at the end of the destination's stream. A new stream is sent from its start, unless the
 * destination has its entries, as after a restore of the source. Otherwise the entries up to the
 * destination's last id are skipped. */
static void adopt_top(struct stream_link *s, const struct adoption *a)
{
    struct forwarded *f = add_stream(s, a->key);
    bool is_shared = a->ours && a->ours == a->theirs;
    f->is_adopted = true;
    f->is_new = s->was_current && !has_mark(f);
    f->mark.top = a->top;
    if ((f->is_new && !is_shared) || stream_id_compare(f->mark.position, a->top) >= 0) return;
    f->mark = (struct link_mark){a->top, a->top, f->mark.entries, 0, f->mark.origin};
    /* A new stream can repeat an entry by chance, so its skipped entries count as lost. */
    f->adopted_digest = is_shared && !f->is_new ? a->ours : 0;
}

/* The failed batch has advanced other streams too, so all marks are read again. */
static bool adopt_tops(struct stream_link *s, const struct client_reply *keys)
{
    struct adoption all[BATCH_STREAMS_MAX], *end = all;
    SCOPED_BUF names = {0};
    for (size_t i = 0; i < keys->count && i < COUNT_OF(all); i++)
        buf_blob(&names, keys->items[i].text);
    for (struct reader r = reader_of(buf_bytes(&names)); reader_remaining(&r);)
        *end++ = (struct adoption){reader_blob(&r)};
    if (!load(s) || !compare_tops(s->link, all, end)) return false;
    for (const struct adoption *a = all; a < end; a++) adopt_top(s, a);
    return true;
}

static bool handle_failed_guard(struct stream_link *s, const struct client_reply *r)
{
    struct link *l = s->link;
    char name[KEY_COPY_NAME_MAX];
    if (bytes_starts_with(r->text, "key:"))
        return link_fail(
            l, LINK_STOP, "the destination's key %s is not a stream; rename or delete it there",
            key_copy_name(bytes_of(r->text.data + strlen("key:"), r->text.size - strlen("key:")),
                          name));
    if (!r->count)
        return link_fail(l, LINK_STOP, "the destination's reply to a batch has an unknown form");
    (void)key_copy_name(r->items[0].text, name);
    if (!l->skips_gaps)
        return link_fail(
            l, LINK_STOP,
            "the destination's stream %s does not end at the checkpoint's id, so "
            "another client has added entries, or one of the two keys was deleted or "
            "evicted; check --from and --to, and to continue at its end, " LINK_ACCEPT_GAP,
            name);
    if (s->is_adopting)
        return link_fail(l, LINK_WAIT, "another client keeps adding to the destination's %s", name);
    return adopt_tops(s, r);
}

/* ---- forwarding ---- */

static bool commit(struct stream_link *s, const struct client_reply **guard)
{
    struct link *l = s->link;
    plan_trims(s);
    if (l->streams && !l->checkpoint.version) {
        link_batch_begin(&s->batch, "HSET", buf_bytes(&l->name), 2);
        link_batch_arg(&s->batch, BYTES("match"));
        link_batch_arg(&s->batch, bytes_str(l->streams));
    }
    l->item_is_refused = false;
    if (link_commit(l, &s->batch, s->next, guard)) return true;
    if (!l->item_is_refused || !l->skips_gaps) return false;
    l->refused_digest = s->first_digest;
    return link_fail(l, LINK_RESTART, "%s", l->error);
}

/* Returns true if the link cannot be current before the feed of ended streams has advanced. */
static bool waits_for_ends(const struct stream_link *s)
{
    bool waits = s->ends.is_open && s->ends.complete_ms < s->link->goal_ms;
    for (uint32_t i = 0; i < s->keys.count; i++) waits |= stream_at(s, i)->gone_ms != 0;
    return waits;
}

/* Fails if the link has waited for that feed, and the feed has stood still, for a timeout. */
static bool check_ends_advance(struct stream_link *s, uint64_t old_complete_ms)
{
    struct link *l = s->link;
    if (!waits_for_ends(s)) return s->waiting_since_ms = 0, true;
    if (!s->waiting_since_ms || s->ends.has_more || s->ends.complete_ms != old_complete_ms)
        s->waiting_since_ms = clock_ms();
    if (clock_ms() - s->waiting_since_ms <= LINK_HEARTBEAT_MS + l->delay_ms + l->timeout_ms)
        return true;
    if (l->once) l->outage_ms = s->waiting_since_ms; /* so that the link exits */
    return link_fail(l, LINK_WAIT, LINK_NO_MARKER);
}

/* Runs one round. */
static bool forward(struct stream_link *s, bool *has_backlog)
{
    struct link *l = s->link;
    const struct client_reply *guard;
    uint64_t complete_ms = s->ends.complete_ms;
    s->next = l->checkpoint;
    s->next.state = LINK_FOLLOWING;
    s->batch_streams = 0;
    if (!await_news(s, *has_backlog) || !read_streams(s) || !check_ends_advance(s, complete_ms))
        return false;
    store_origins(s);
    *has_backlog = s->ends.has_more;
    for (uint32_t i = 0; i < s->keys.count; i++) {
        *has_backlog |= stream_at(s, i)->has_news && !stream_at(s, i)->gone_ms;
        s->batch.pending += stream_at(s, i)->pending;
    }
    bool is_current = s->batch.is_current = !*has_backlog && !s->waiting_since_ms;
    bool is_due = link_heartbeat_is_due(l) && !(l->once && l->committed_ms && s->waiting_since_ms);
    if (!has_changes(s) && !is_due) return link_batch_clear(&s->batch), true;
    if (!commit(s, &guard)) return false;
    if (guard) return *has_backlog = true, handle_failed_guard(s, guard);
    for (uint32_t i = 0; i < s->keys.count; i++)
        if (!trim_source(s, i)) return false;
    l->done = l->once && is_current;
    return !s->ends.is_open || link_acknowledge(l, *has_backlog);
}

bool link_run_stream(struct link *l)
{
    struct stream_link s = {l};
    buf_clear(&l->name);
    link_put_checkpoint_key(&l->name, bytes_str(l->stream ? l->stream : l->streams));
    bool good = load(&s);
    for (bool has_backlog = true; good && !l->done;) good = forward(&s, &has_backlog);
    link_batch_clear(&s.batch);
    key_table_deinit(&s.keys);
    buf_deinit(&s.streams);
    return good;
}
