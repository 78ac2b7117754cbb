/* Finds loops of feeds' links. A checkpoint's field `upstream` lists the feeds through which its
 * keys have come, and the next link extends that list. A link closes a loop if its destination has
 * one of these feeds.
 *
 * Each element of the list is a blob with the feed's `created` as a varint, its name as a blob, and
 * the pattern of the keys that have come all the way from it. */
#include "cli/clock.h"
#include "cli/retry_client.h"
#include "ext/transfer/link/session.h"
#include "ext/transfer/migrate/key_copy.h"

#define HOPS_MAX           2000 /* Any client of the source may have written a checkpoint. */
#define CHECK_PAUSE_MIN_MS 1000
#define CHECK_PAUSE_MAX_MS 86400000 /* A feed may not report the source's checkpoints. */

struct hop {
    uint64_t created_ms;
    struct bytes feed, pattern;
};

struct loop_check {
    struct link *link;
    struct bytes pattern;
    struct buf upstream;
    size_t hops;
};

static void put_hop(struct buf *out, struct hop h)
{
    SCOPED_BUF element = {0};
    buf_varint(&element, h.created_ms);
    buf_blob(&element, h.feed);
    buf_append_bytes(&element, h.pattern);
    buf_blob(out, buf_bytes(&element));
}

/* Reads the next hop that concerns some keys of `pattern`, and narrows it to those. */
static bool next_hop(struct reader *list, struct bytes pattern, struct hop *h)
{
    while (reader_remaining(list) && !list->bad) {
        struct reader r = reader_of(reader_blob(list));
        h->created_ms = reader_varint(&r);
        h->feed = reader_blob(&r);
        h->pattern = reader_take(&r, reader_remaining(&r));
        if (h->feed.size > FEED_NAME_MAX || h->pattern.size > FEED_PATTERN_MAX) continue;
        if (r.bad || !h->created_ms || !link_patterns_overlap(pattern, h->pattern)) continue;
        if (link_pattern_covers(h->pattern, pattern)) h->pattern = pattern;
        return true;
    }
    return false;
}

static bool has_hop(const struct buf *list, struct hop h)
{
    SCOPED_BUF element = {0};
    put_hop(&element, h);
    return list->size && memmem(list->data, list->size, element.data, element.size);
}

static bool check_hop(struct loop_check *c, struct hop h, struct bytes checkpoint)
{
    struct link *l = c->link;
    char text[KEY_COPY_NAME_MAX];
    LINK_SEND(&l->to, BYTES("FEED"), BYTES("INFO"), h.feed);
    const struct client_reply *r = link_receive(l, &l->to, "look for a loop");
    if (!r || retry_client_is_transient(r))
        return r && link_reject(l, &l->to, r, "look for a loop");
    return (uint64_t)client_field(r, "created")->integer != h.created_ms ||
           link_fail(l, LINK_STOP,
                     "the source gets keys that match %.*s from the destination, so this link "
                     "would undo writes; check --from and --to, or stop the other link and delete "
                     "its checkpoint %s at the source",
                     (int)c->pattern.size, (const char *)c->pattern.data,
                     key_copy_name(checkpoint, text));
}

/* A link without the field is of 0.13, or has not passed its first check. Only a new link checks
 * the latter, because the checkpoint of a refused link must not stop the others. */
static bool check_checkpoint(void *ctx, struct bytes name, const struct client_reply *fields)
{
    struct loop_check *c = ctx;
    struct link *l = c->link;
    struct bytes match = client_field(fields, "match")->text;
    SCOPED_BUF list = buf_copy(client_field(fields, "upstream")->text);
    size_t prefix = link_pattern_prefix(match).size, end = name.size - strlen(SITE_SUFFIX);
    bool has_written = link_field_number(fields, "batches") > 1;
    if (prefix > end || !(has_written || l->checkpoint.batches <= 1)) return true;
    if (!list.size && link_field_number(fields, "verified-ms")) /* only a feed's link has that */
        put_hop(&list, (struct hop){link_field_number(fields, "created"),
                                    bytes_of(name.data + prefix, end - prefix), match});
    struct hop h;
    for (struct reader r = reader_of(buf_bytes(&list)); next_hop(&r, c->pattern, &h);) {
        if (++c->hops > HOPS_MAX) break;
        if (!has_hop(&l->upstream, h) && !check_hop(c, h, name)) return false;
        if (has_written && !has_hop(&c->upstream, h)) put_hop(&c->upstream, h);
    }
    return true;
}

bool link_check_loops(struct link *l, struct bytes pattern, uint64_t created_ms)
{
    struct loop_check c = {l, pattern};
    put_hop(&c.upstream, (struct hop){created_ms, bytes_str(l->feed), pattern});
    if (!link_each_checkpoint(l, &l->from, pattern, check_checkpoint, &c))
        return buf_deinit(&c.upstream), false;
    if (c.hops > HOPS_MAX)
        link_log(l, LOG_LEVEL_WARN,
                 "the keys come through too many links to find every loop; use narrower patterns");
    buf_deinit(&l->upstream);
    l->upstream = c.upstream;
    l->upstream_has_changed = false;
    l->loops_checked_ms = clock_ms();
    return true;
}

void link_note_upstream(struct link *l, struct bytes pattern, const struct client_reply *entry)
{
    const struct client_reply *f = client_item(entry, 1);
    struct hop h;
    if (!link_key_is_checkpoint(client_field(f, "key")->text)) return;
    l->upstream_has_changed |= client_field(f, "?upstream")->type != CLIENT_NIL ||
                               client_reply_is(client_field(f, "type"), CLIENT_BULK, "none");
    for (struct reader r = reader_of(client_field(f, "+upstream")->text);
         next_hop(&r, pattern, &h);)
        l->upstream_has_changed |= !has_hop(&l->upstream, h);
}

bool link_loop_check_is_due(const struct link *l)
{
    uint64_t pause_ms = l->upstream_has_changed ? CHECK_PAUSE_MIN_MS : CHECK_PAUSE_MAX_MS;
    return !l->loops_checked_ms || clock_ms() - l->loops_checked_ms >= pause_ms;
}
