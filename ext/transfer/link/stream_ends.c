/* Reads the source's feed with STREAMENDS for a link of a pattern. A stream that begins and ends
 * between two searches leaves no other trace, at either side. */
#include "base/hash.h"
#include "cli/clock.h"
#include "cli/retry_client.h"
#include "ext/transfer/link/session.h"

#include <inttypes.h>
#include <stdio.h>

#define FEED_BYTES "16777216" /* for about 100,000 streams */
#define RETRY_MS   60000
#define UNWATCHED_MS                                                                               \
    1 /* The checkpoint's created_ms once the lack of a feed is recorded as a gap. */
#define ACTION "read the feed of ended streams"

struct feed_info {
    uint64_t created_ms; /* 0 if the link cannot use the feed */
    char problem[SOURCE_ERROR_MAX / 2];
};

void link_ends_name(struct link *l)
{
    (void)snprintf(l->own_ends_feed, sizeof l->own_ends_feed, "ends.%" PRIu64 ".%016" PRIx64, l->db,
                   hash64(bytes_str(l->streams), 0));
    if (!l->ends_feed) l->ends_feed = l->own_ends_feed;
}

/* ---- finding the feed ---- */

static void send_info(struct link *l)
{
    LINK_SEND(&l->from, BYTES("FEED"), BYTES("INFO"), bytes_str(l->ends_feed));
}

static void send_read(struct link *l, struct stream_id after, unsigned count)
{
    char id[LINK_ID_MAX];
    client_appendf(l->from.client, "XREAD COUNT %u STREAMS __feed__:%s %s", count, l->ends_feed,
                   link_id_text(after, id));
}

/* Returns NULL after a failure, and any error that a retry will not end like a reply. */
static const struct client_reply *receive(struct link *l)
{
    const struct client_reply *r = link_receive(l, &l->from, ACTION);
    bool may_pass = retry_client_is_transient(r) && client_reply_code(r) != ERROR_OOM;
    return may_pass ? (link_reject(l, &l->from, r, ACTION), NULL) : r;
}

static bool has_state(const struct client_reply *info, const char *state)
{
    return client_reply_is(client_field(info, "state"), CLIENT_BULK, state);
}

static bool note_problem(struct feed_info *info, struct bytes problem)
{
    source_copy_text(info->problem, sizeof info->problem, problem);
    info->created_ms = 0;
    return true;
}

/* Creates the link's own feed, and returns its FEED INFO or an error. */
static const struct client_reply *create_feed(struct link *l, bool drops_first)
{
    char db[24];
    const struct client_reply *r;
    if (drops_first) {
        LINK_SEND(&l->from, BYTES("FEED"), BYTES("DROP"), bytes_str(l->ends_feed));
        if (!(r = receive(l)) || r->type == CLIENT_ERROR) return r;
    }
    (void)snprintf(db, sizeof db, "%" PRIu64, l->db);
    LINK_SEND(&l->from, BYTES("FEED"), BYTES("CREATE"), bytes_str(l->ends_feed), BYTES("MATCH"),
              bytes_str(l->streams), BYTES("DB"), bytes_str(db), BYTES("MAXBYTES"),
              BYTES(FEED_BYTES), BYTES("STREAMENDS"));
    if (!(r = receive(l)) || r->type == CLIENT_ERROR) return r;
    link_log(l, LOG_LEVEL_INFO, "created the feed %s at the source, which lists the ended streams",
             l->ends_feed);
    send_info(l);
    return receive(l);
}

static bool find_feed(struct link *l, struct feed_info *info)
{
    *info = (struct feed_info){0};
    LINK_SEND(&l->from, BYTES("ROLE"));
    send_info(l);
    const struct client_reply *r = link_receive_role(l) ? receive(l) : NULL;
    if (!r) return false;
    bool has_overflowed = has_state(r, "overflowed");
    if (l->ends_feed == l->own_ends_feed &&
        (has_overflowed || client_reply_code(r) == ERROR_NOFEED) &&
        !(r = create_feed(l, has_overflowed)))
        return false;
    if (r->type == CLIENT_ERROR) return note_problem(info, r->text);
    int64_t db = client_field(r, "db")->integer;
    if (has_state(r, "overflowed")) return note_problem(info, BYTES("it has overflowed"));
    if (!client_field(r, "streamends")->integer || (db >= 0 && (uint64_t)db != l->db) ||
        !link_pattern_covers(client_field(r, "match")->text, bytes_str(l->streams)))
        return note_problem(info, BYTES("it lacks STREAMENDS, or does not cover the pattern"));
    info->created_ms = (uint64_t)client_field(r, "created")->integer;
    return has_state(r, "active") ||
           link_fail(l, LINK_WAIT, "the feed %s is being created or dropped", l->ends_feed);
}

bool link_ends_prepare(struct link *l)
{
    struct feed_info info;
    return find_feed(l, &info);
}

/* ---- opening it ---- */

static bool report_gap(struct link *l, struct link_ends *e, const char *cause, const char *reason)
{
    if (!l->skips_gaps)
        return link_fail(
            l, LINK_STOP,
            "%s, so streams may have ended before their delivery; to continue, " LINK_ACCEPT_GAP,
            reason);
    link_log(l, LOG_LEVEL_WARN, "%s, so streams may have ended before their delivery", reason);
    e->gap = cause;
    return true;
}

static bool continue_unwatched(struct link *l, struct link_ends *e, struct link_checkpoint *next,
                               const struct feed_info *info)
{
    e->open_at_ms = clock_ms() + RETRY_MS;
    (void)link_fail(l, LINK_STOP,
                    "cannot use the feed %s, which reports streams that end before their "
                    "delivery: %s; let the link read a feed from `FEED CREATE %s MATCH %.80s DB "
                    "%d STREAMENDS`, or add --on-gap skip",
                    l->ends_feed, info->problem, l->ends_feed, l->streams, (int)l->db);
    if (!l->skips_gaps) return false;
    if (next->created_ms == UNWATCHED_MS) return true;
    link_log(l, LOG_LEVEL_WARN, "%s", l->error);
    e->gap = "unwatched";
    next->created_ms = UNWATCHED_MS;
    next->position = next->trim_due = (struct stream_id){0};
    return true;
}

/* Sets *length to the number of the feed's entries. */
static bool read_view(struct link *l, struct stream_id position, struct feed_info *info,
                      struct link_feed_view *v, uint64_t *length)
{
    *v = (struct link_feed_view){info->created_ms};
    send_read(l, position, 1);
    client_appendf(l->from.client, "XINFO STREAM __feed__:%s AFTER 0", l->ends_feed);
    const struct client_reply *r = receive(l);
    if (!r) return false;
    v->readable = r->type != CLIENT_ERROR;
    if (!v->readable && client_reply_code(r) != ERROR_FEEDGAP) (void)note_problem(info, r->text);
    if (!(r = receive(l))) return false;
    *length = (uint64_t)client_field(r, "length")->integer;
    return (link_id_parse(client_field(r, "last-generated-id")->text, &v->last) &&
            link_id_parse(client_field(r, "max-deleted-entry-id")->text, &v->trimmed)) ||
           note_problem(info, r->text);
}

static bool open_feed(struct link *l, struct link_ends *e, struct link_checkpoint *next)
{
    struct feed_info info;
    struct link_feed_view v = {0};
    uint64_t length = 0;
    if (!find_feed(l, &info)) return false;
    if (info.created_ms && !read_view(l, next->position, &info, &v, &length)) return false;
    if (!info.created_ms) return continue_unwatched(l, e, next, &info);
    e->is_open = true;
    bool had_feed = next->created_ms > UNWATCHED_MS;
    if (had_feed && link_feed_check(next, &v) == LINK_CONTINUES) return true;
    /* A link that has lost its checkpoint may have delivered the streams of the remaining events.
     */
    bool is_unsure = !next->created_ms && !stream_id_is_zero(v.trimmed) && length > 1;
    next->created_ms = info.created_ms;
    next->position = next->trim_due = is_unsure ? v.last : v.trimmed;
    return !(had_feed || is_unsure) ||
           report_gap(l, e, "unwatched", "the link has no position in the feed of ended streams");
}

/* ---- reading ---- */

static bool read_entry(struct link *l, struct link_ends *e, const struct client_reply *entry,
                       struct stream_id *position, link_end_fn *each, void *ctx)
{
    const struct client_reply *f = client_item(entry, 1);
    struct bytes key = client_field(f, "key")->text;
    uint64_t time_ms, db, added, origin = link_origin(client_field(f, "origin"));
    enum link_entry_kind kind = link_entry_classify(entry, position, &time_ms);
    if (kind == LINK_ENTRY_UNKNOWN ||
        (kind == LINK_ENTRY_KEY &&
         !(origin && link_number_parse(client_field(f, "entries-added")->text, &added))))
        return link_reject_entry(l, entry);
    if (link_number_parse(client_field(f, "db")->text, &db) && db != l->db) return true;
    if (kind == LINK_ENTRY_KEY && !link_key_is_checkpoint(key) &&
        bytes_glob(bytes_str(l->streams), key, false))
        each(ctx, key, origin, added);
    if (kind != LINK_ENTRY_FLUSH || time_ms == e->flush_ms) return true;
    e->flush_ms = time_ms;
    return report_gap(l, e, "flushed", "the source was flushed");
}

/* FEED INFO comes first, so that the entries include all events before its marker time. */
bool link_ends_read(struct link *l, struct link_ends *e, struct link_checkpoint *next,
                    link_end_fn *each, void *ctx)
{
    e->gap = NULL;
    e->has_more = false;
    if (!e->is_open && clock_ms() >= e->open_at_ms && !open_feed(l, e, next)) return false;
    if (!e->is_open) return true;
    send_info(l);
    send_read(l, next->position, LINK_ENDS_READ_MAX);
    const struct client_reply *r = receive(l);
    if (!r) return false;
    bool is_same = (uint64_t)client_field(r, "created")->integer == next->created_ms;
    uint64_t marker_ms = (uint64_t)client_field(r, "marker-time")->integer;
    e->now_ms = (uint64_t)client_field(r, "now")->integer;
    if (!(r = receive(l))) return false;
    if (!is_same || r->type == CLIENT_ERROR)
        return link_fail(l, LINK_WAIT, "the feed %s no longer continues", l->ends_feed);
    const struct client_reply *entries = client_item(client_item(r, 0), 1);
    for (size_t i = 0; i < entries->count; i++)
        if (!read_entry(l, e, &entries->items[i], &next->position, each, ctx)) return false;
    next->trim_due = next->position;
    e->has_more = entries->count == LINK_ENDS_READ_MAX;
    if (!e->has_more) e->complete_ms = marker_ms;
    return true;
}
