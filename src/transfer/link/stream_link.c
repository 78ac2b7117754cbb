/* A link that appends the entries of a stream, with their ids, to the same key elsewhere. */
#include "cli/clock.h"
#include "transfer/link/session.h"

#include <inttypes.h>
#include <stdio.h>

#define BLOCK_MS   1000
#define TRIM_COUNT 5000
#define ACCEPT     "run this command once with --accept-gap"

/* The state of one connection. */
struct stream_link {
    struct link *link;
    struct bytes key;
    struct link_batch batch;
    struct stream_id trim_due; /* Zero unless the source has entries to trim. */
    bool idle, rewound;
};

/* The result of one read. */
struct step {
    struct link_stream_view view;
    struct link_checkpoint next; /* With the entries of the batch. */
    uint64_t now_ms;
};

/* ---- reading ---- */

/* Parses a reply of XINFO STREAM, which is an error if the key does not exist. */
static bool parse_info(struct link *l, struct link_side *s, const struct client_reply *r,
                       struct link_stream_view *v)
{
    *v = (struct link_stream_view){.added = (uint64_t)link_field(r, "entries-added")->integer,
                                   .length = (uint64_t)link_field(r, "length")->integer,
                                   .after = (uint64_t)link_field(r, "entries-after")->integer};
    return client_reply_failed(r, "ERR no such key") ||
           (link_id_parse(link_field(r, "last-generated-id")->text, &v->last) &&
            link_id_parse(link_field(r, "max-deleted-entry-id")->text, &v->deleted)) ||
           link_reject(l, s, r, "read the stream");
}

static void send_info(struct link_side *s, struct bytes key, struct bytes after)
{
    LINK_SEND(s, BYTES("XINFO"), BYTES("STREAM"), key, BYTES("AFTER"), after);
}

/* Reads the stream's counters and its entries from `position` on, at one instant and in one round
 * trip. Sets all of step->view, and returns the entries. */
static const struct client_reply *read_source(struct stream_link *s, struct stream_id position,
                                              struct step *step)
{
    struct link *l = s->link;
    struct link_stream_view *v = &step->view;
    char id_text[LINK_ID_MAX], count[24], block[24];
    struct bytes id = bytes_str(link_id_text(position, id_text));
    (void)snprintf(count, sizeof count, "%" PRIu64, l->read_count + 1);
    (void)snprintf(block, sizeof block, "%d", BLOCK_MS);
    LINK_SEND(&l->from, BYTES("ROLE"));
    if (s->idle)
        LINK_SEND(&l->from, BYTES("XREAD"), BYTES("COUNT"), BYTES("1"), BYTES("BLOCK"),
                  bytes_str(block), BYTES("STREAMS"), s->key, id);
    LINK_SEND(&l->from, BYTES("MULTI"));
    LINK_SEND(&l->from, BYTES("TIME"));
    send_info(&l->from, s->key, id);
    LINK_SEND(&l->from, BYTES("XRANGE"), s->key, id, BYTES("+"), BYTES("COUNT"), bytes_str(count));
    LINK_SEND(&l->from, BYTES("EXEC"));
    if (!link_receive_role(l)) return NULL;
    for (int i = 0; i < 4 + s->idle; i++)
        if (!link_reply(l, &l->from, "read the stream")) return NULL;
    const struct client_reply *r = link_receive_entries(l, "read the stream");
    if (!r) return NULL;
    const struct client_reply *entries = r->count == 3 ? &r->items[2] : r;
    if (r->count != 3 || entries->type != CLIENT_ARRAY)
        return link_reject(l, &l->from, entries, "read the stream"), NULL;
    if (!parse_info(l, &l->from, &r->items[1], v)) return NULL;
    step->now_ms = link_time_of(&r->items[0]);
    if (bytes_equal(link_item(link_item(entries, 0), 0)->text, id))
        v->anchor = link_entry_digest(&entries->items[0]);
    l->read_count =
        link_read_count(l->read_count, entries->count, l->reply_bytes, l->batch_bytes / 2);
    return entries;
}

/* Puts as many of the new entries into the batch as fit, and at least one. */
static bool fill_batch(struct stream_link *s, const struct client_reply *entries, struct step *step)
{
    struct link *l = s->link;
    const struct client_reply *last = NULL;
    char id[LINK_ID_MAX];
    for (size_t i = step->view.anchor != 0; i < entries->count; i++) {
        const struct client_reply *entry = &entries->items[i], *fields = link_item(entry, 1);
        size_t size = link_batch_bytes(&s->batch);
        for (size_t f = 0; f < fields->count; f++) size += fields->items[f].text.size;
        if (last && (size > l->batch_bytes || fields->count > LINK_ARGS_MAX)) break;
        if (!link_entry_id(entry, &step->next.position))
            return link_reject(l, &l->from, entry, "read the stream");
        if (!last)
            (void)snprintf(l->subject, sizeof l->subject,
                           "if the entry %s is too large, XDEL it at the source and " ACCEPT,
                           link_id_text(step->next.position, id));
        if (fields->count > LINK_ARGS_MAX)
            return link_fail(l, LINK_STOP, "a link cannot send an entry with over %d fields; %s",
                             LINK_ARGS_MAX / 2, l->subject);
        link_batch_entry(&s->batch, s->key, last = entry);
    }
    if (last) step->next.digest = link_entry_digest(last);
    return true;
}

/* ---- a source that has lost its last writes ---- */

/* Reads the newest entry up to `end` from one side. Sets *digest to 0 if there is none. */
static bool read_newest(struct stream_link *s, struct link_side *side, struct stream_id *end,
                        uint64_t *digest)
{
    char id[LINK_ID_MAX];
    LINK_SEND(side, BYTES("XREVRANGE"), s->key, bytes_str(link_id_text(*end, id)), BYTES("-"),
              BYTES("COUNT"), BYTES("1"));
    const struct client_reply *r = link_reply(s->link, side, "compare the streams");
    if (r) *digest = link_entry_id(link_item(r, 0), end) ? link_entry_digest(&r->items[0]) : 0;
    return r != NULL;
}

/* Finds the newest entry that both sides have, and counts the destination's entries after it. Sets
 * *lost to 0 if the source's newest old entry is not at the destination. */
static bool count_lost(struct stream_link *s, uint64_t *lost)
{
    struct link *l = s->link;
    struct stream_id at = l->checkpoint.position;
    uint64_t ours, theirs;
    *lost = 0;
    if (!read_newest(s, &l->from, &at, &ours) || !read_newest(s, &l->to, &at, &theirs))
        return false;
    for (uint64_t page = l->read_count, got = page; ours && ours == theirs && got == page;) {
        char after[LINK_ID_MAX + 1] = "(", count[24];
        (void)link_id_text(at, after + 1);
        (void)snprintf(count, sizeof count, "%" PRIu64, page);
        LINK_SEND(&l->to, BYTES("XRANGE"), s->key, bytes_str(after), BYTES("+"), BYTES("COUNT"),
                  bytes_str(count));
        const struct client_reply *r = link_reply(l, &l->to, "compare the streams");
        if (!r) return false;
        *lost += got = r->count;
        if (got && !link_entry_id(&r->items[got - 1], &at))
            return link_reject(l, &l->to, r, "compare the streams");
    }
    return true;
}

/* Decides whether the entries that were read continue the destination's stream, and sets the
 * number of entries that precede them. */
static bool check_source(struct stream_link *s, struct step *step)
{
    struct link *l = s->link;
    struct link_checkpoint c = l->checkpoint;
    enum link_verdict verdict = link_stream_check(&c, &step->view);
    char id[LINK_ID_MAX];
    uint64_t lost = 0;
    if (verdict == LINK_REWOUND && !count_lost(s, &lost)) return false;
    if (lost && lost <= c.entries) {
        c.entries -= lost;
        c.digest = 0;
        verdict = link_stream_check(&c, &step->view);
    }
    if (verdict == LINK_GAP)
        return link_fail(l, LINK_STOP,
                         "the source has trimmed or deleted entries after %s, which the "
                         "destination lacks; to continue without them, " ACCEPT,
                         link_id_text(c.position, id));
    if (verdict == LINK_UNPROVEN)
        return link_fail(l, LINK_STOP,
                         "the source no longer has the last delivered entry %s, so its stream may "
                         "have been replaced; if it was only trimmed, " ACCEPT,
                         link_id_text(c.position, id));
    if (verdict != LINK_CONTINUES)
        return link_fail(l, LINK_STOP,
                         "the source does not continue the stream that the destination has up to "
                         "%s, so it was deleted, replaced or restored; check --from, and to send "
                         "its entries after that id, " ACCEPT,
                         link_id_text(c.position, id));
    if (lost && !s->rewound)
        link_log(l, LOG_LEVEL_WARN,
                 "the source has lost its last writes; the destination keeps %" PRIu64
                 " entries that the source lacks, and receives those after %s",
                 lost, link_id_text(c.position, id));
    s->rewound = lost > 0;
    /* Without a new entry the checkpoint stays, because a lagging source may still catch up. */
    if (s->batch.items) step->next.entries = c.entries + s->batch.items;
    step->next.pending = step->view.added - c.entries - s->batch.items;
    return true;
}

/* ---- forwarding ---- */

/* Removes some delivered entries. ACKED spares those that a consumer group still needs. */
static bool trim_source(struct stream_link *s)
{
    char id[LINK_ID_MAX], count[24];
    (void)snprintf(count, sizeof count, "%d", TRIM_COUNT);
    LINK_SEND(&s->link->from, BYTES("XTRIM"), s->key, BYTES("MINID"), BYTES("~"),
              bytes_str(link_id_text(s->trim_due, id)), BYTES("LIMIT"), bytes_str(count),
              BYTES("ACKED"));
    const struct client_reply *r = link_reply(s->link, &s->link->from, "trim the stream");
    if (r && r->integer < TRIM_COUNT) s->trim_due = (struct stream_id){0};
    return r != NULL;
}

/* Commits the batch if the destination's stream ends at `top`. */
static bool commit(struct stream_link *s, struct stream_id top, struct link_checkpoint next)
{
    const struct client_reply *guard;
    char id[LINK_ID_MAX];
    next.state = LINK_FOLLOWING;
    link_batch_key(&s->batch, s->key);
    link_batch_guard(&s->batch, LINK_GUARD_TOP, s->key, bytes_str(link_id_text(top, id)));
    return link_commit(s->link, &s->batch, next, &guard) &&
           (!guard || link_fail(s->link, LINK_STOP,
                                "the destination's stream does not end at the checkpoint's id %s, "
                                "so another client has added entries, or one of the two keys was "
                                "deleted or evicted; check --from and --to, and to continue at its "
                                "end, " ACCEPT,
                                id));
}

static bool forward(struct stream_link *s)
{
    struct link *l = s->link;
    struct step step = {.next = l->checkpoint};
    const struct client_reply *entries = read_source(s, l->checkpoint.position, &step);
    if (!entries || !fill_batch(s, entries, &step) || !check_source(s, &step)) return false;
    if (!l->goal_ms && !step.view.added)
        link_log(l, LOG_LEVEL_WARN, "the source has no such stream in database %d yet", (int)l->db);
    if (!l->goal_ms) l->goal_ms = step.now_ms;
    if (!step.next.pending) step.next.complete_ms = step.now_ms;
    if (s->batch.items || link_heartbeat_is_due(l)) {
        struct stream_id due = link_stream_plan_trim(&step.next, step.now_ms, l->trim_after_ms);
        if (!commit(s, l->checkpoint.position, step.next)) return false;
        if (!stream_id_is_zero(due) && !s->rewound) s->trim_due = due;
    }
    if (!stream_id_is_zero(s->trim_due) && !trim_source(s)) return false;
    s->idle = !step.next.pending && stream_id_is_zero(s->trim_due);
    return true;
}

static bool begin(struct link *l, struct stream_link *s)
{
    *s = (struct stream_link){l, bytes_str(l->stream)};
    buf_clear(&l->name);
    buf_printf(&l->name, "%s" LINK_SUFFIX, l->stream);
    return link_load(l);
}

bool link_run_stream(struct link *l)
{
    struct stream_link s;
    bool good = begin(l, &s);
    while (good && !(l->done && s.idle)) good = forward(&s);
    link_batch_clear(&s.batch);
    return good;
}

/* ---- --accept-gap ---- */

bool link_accept_gap(struct link *l)
{
    struct stream_link s;
    struct link_stream_view there;
    struct step step = {0};
    char id[LINK_ID_MAX];
    if (!begin(l, &s)) return false;
    struct link_checkpoint next = l->checkpoint;
    send_info(&l->to, s.key, BYTES("0"));
    const struct client_reply *r = link_receive(l, &l->to, "read the stream");
    if (!r || !parse_info(l, &l->to, r, &there)) return false;
    if (!stream_id_is_zero(there.last)) next.position = there.last;
    if (!read_source(&s, next.position, &step)) return false;
    next.digest = step.view.anchor;
    next.pending = step.view.after;
    next.entries = step.view.added - next.pending;
    next.trim = (struct stream_id){0};
    (void)link_id_text(next.position, id);
    if (stream_id_compare(there.last, next.position)) /* Creates an empty stream with this id. */
        link_batch_command(&s.batch, 7,
                           (struct bytes[]){BYTES("XADD"), s.key, BYTES("MAXLEN"), BYTES("0"),
                                            bytes_str(id), BYTES(""), BYTES("")});
    if (!commit(&s, there.last, next)) return false;
    printf("the link will continue after %s, with %" PRIu64
           " entries to send; start it without --accept-gap\n",
           id, next.pending);
    return true;
}
