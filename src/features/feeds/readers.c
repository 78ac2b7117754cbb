/* A reader's row has the key of the feed's progress row, followed by the reader's name. Its value
 * is the two parts of the position and delay_ms as varints, and the name of its user as a blob. */
#include "features/feeds/readers.h"
#include "redis/acl/user.h"
#include "features/sites/checkpoints.h"
#include "features/feeds/catalog.h"

#define ROW_HEAD 11 /* bytes of a key before the name */

struct feed_reader {
    struct bytes name;
    struct bytes user; /* empty for all unrestricted users */
    struct stream_id position;
    int64_t delay_ms;
};

/* ---- rows ---- */

static struct view *view_of(const struct feed_stream *f)
{
    return f->stream.c.rows.view;
}

static struct bytes row_key(const struct feed_stream *f, struct bytes name, struct buf *out)
{
    keys_kind(out, f->stream.c.o.slot, KEYS_FEED_PROGRESS);
    buf_u64(out, f->spec.id);
    buf_append_bytes(out, name);
    return buf_bytes(out);
}

static struct feed_reader decode(struct bytes key, struct bytes value)
{
    struct reader in = reader_of(value);
    struct feed_reader r = {keys_suffix(key, ROW_HEAD)};
    r.position.ms = reader_varint(&in);
    r.position.seq = reader_varint(&in);
    r.delay_ms = (int64_t)reader_varint(&in);
    r.user = reader_blob(&in);
    return r;
}

static void put_row(struct view *v, struct bytes key, const struct feed_reader *r)
{
    SCOPED_BUF value = {0};
    buf_varint(&value, r->position.ms);
    buf_varint(&value, r->position.seq);
    buf_varint(&value, (uint64_t)r->delay_ms);
    buf_blob(&value, r->user);
    view_put(v, key, buf_bytes(&value));
}

static bool copy_row(void *rows, struct bytes key, struct bytes value)
{
    buf_blob(rows, key);
    buf_blob(rows, value);
    return true;
}

/* Copies all readers to `rows`, and returns a list for next_reader. */
static struct reader read_all(const struct feed_stream *f, struct buf *rows)
{
    SCOPED_BUF lo = {0}, hi = {0};
    (void)view_range(view_of(f), row_key(f, BYTES("\1"), &lo), row_key(f, BYTES("\377"), &hi),
                     false, copy_row, rows);
    return reader_of(view_of(f)->missed ? BYTES("") : buf_bytes(rows));
}

static bool next_reader(struct reader *list, struct feed_reader *r)
{
    if (!reader_remaining(list)) return false;
    struct bytes key = reader_blob(list);
    *r = decode(key, reader_blob(list));
    return true;
}

void feed_readers_drop(struct feed_stream *f)
{
    SCOPED_BUF rows = {0}, key = {0};
    struct feed_reader r;
    view_lift_effects_max(view_of(f));
    for (struct reader list = read_all(f, &rows); next_reader(&list, &r);)
        view_del(view_of(f), row_key(f, r.name, &key));
}

static struct stream_id acknowledged_by_group(struct stream *s, const struct stream_group *g)
{
    struct stream_span pending = stream_pending(s, g->number, (struct stream_id){0}, g->last);
    struct stream_pending first;
    if (!pending.count || !stream_pending_at(s, pending.rank, &first)) return g->last;
    (void)stream_id_decrement(&first.id);
    return first.id;
}

static struct stream_id earlier(struct stream_id a, struct stream_id b)
{
    return stream_id_compare(a, b) < 0 ? a : b;
}

struct stream_id feed_readers_acknowledged(struct feed_stream *f)
{
    SCOPED_BUF rows = {0};
    struct stream *s = &f->stream;
    struct stream_span groups = stream_groups(s);
    struct stream_id last = s->last;
    struct stream_group g;
    struct feed_reader r;
    for (uint64_t i = 0; i < groups.count && stream_group_at(s, groups.rank + i, &g); i++)
        last = earlier(last, acknowledged_by_group(s, &g));
    for (struct reader list = read_all(f, &rows); next_reader(&list, &r);)
        last = earlier(last, r.position);
    return groups.count || rows.size ? last : (struct stream_id){0};
}

/* ---- commands ---- */

/* Returns false after a cache miss or an error. Otherwise the caller must call feed_stream_end. */
static bool open_feed(struct view *v, struct bytes key, struct feed_stream *f, struct reply *out)
{
    struct stream checked;
    if (!user_may_read(v->user, v->db, key)) {
        reply_failf(out, FAILURE_NOPERM, "User %s has no permissions to read the feed's key",
                    v->user->name);
        return false;
    }
    if (!feed_stream_get(v, key, &checked, out)) return false;
    stream_end(&checked);
    return feed_stream_open(v, key, f);
}

static bool check_name(struct bytes name, struct reply *out)
{
    bool is_valid = name.size && name.size <= FEED_READER_NAME_MAX;
    for (size_t i = 0; is_valid && i < name.size; i++)
        is_valid = feed_reader_name_allows(name.data[i]);
    if (!is_valid)
        reply_errorf(out,
                     "ERR a reader's name must have 1 to %d letters, digits or characters of "
                     "-./:_",
                     FEED_READER_NAME_MAX);
    return is_valid;
}

/* A restricted user may have at most as many readers as remain free for the others. */
static bool has_room(const struct feed_stream *f, struct bytes user)
{
    SCOPED_BUF rows = {0};
    struct feed_reader r;
    size_t count = user.size ? 2 : 1;
    for (struct reader list = read_all(f, &rows); next_reader(&list, &r);)
        count += user.size && bytes_equal(r.user, user) ? 2 : 1;
    return count <= FEED_READERS_MAX;
}

static void acknowledge(struct feed_stream *f, const struct feed_reader *r, struct reply *out)
{
    struct view *v = view_of(f);
    SCOPED_BUF space = {0};
    struct bytes key = row_key(f, r->name, &space), old;
    if (stream_id_compare(r->position, f->stream.last) > 0)
        return reply_error(out, "ERR the feed has no such entry yet; acknowledge only ids that "
                                "it has returned");
    enum view_result found = view_get(v, key, &old);
    if (found == VIEW_FOUND && r->user.size && !bytes_equal(decode(key, old).user, r->user))
        return reply_failf(out, FAILURE_NOPERM,
                           "another user has registered this reader; remove it with FEED FORGET");
    if (found == VIEW_ABSENT && !has_room(f, r->user))
        return reply_failf(out, FAILURE_LIMIT,
                           "the feed has no room for another reader of this user; list the readers "
                           "with FEED READERS, and remove old ones with FEED FORGET");
    if (v->missed) return;
    put_row(v, key, r);
    reply_ok(out);
}

/* SYNOD FEED-ACK key reader id [DELAY ms] */
void feed_readers_ack(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct feed_stream f;
    struct feed_reader r = {a->v[3],
                            bytes_str(v->user && !v->user->unrestricted ? v->user->name : "")};
    if (a->count > 5 && (a->count != 7 || !bytes_equal_nocase(a->v[5], "delay")))
        return reply_error(out, ERR_SYNTAX);
    if (a->count > 5 && (!bytes_to_i64(a->v[6], &r.delay_ms) || r.delay_ms < 0))
        return reply_error(out, ERR_NOT_INTEGER);
    if (!check_name(r.name, out) || !stream_id_parse(a->v[4], 0, &r.position, out) ||
        !open_feed(v, a->v[2], &f, out))
        return;
    acknowledge(&f, &r, out);
    feed_stream_end(&f);
}

/* SYNOD FEED-FORGET key reader */
void feed_readers_forget(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct feed_stream f;
    struct bytes value;
    SCOPED_BUF key = {0};
    if (!check_name(a->v[3], out) || !open_feed(v, a->v[2], &f, out)) return;
    bool exists = view_get(v, row_key(&f, a->v[3], &key), &value) == VIEW_FOUND;
    if (exists) view_del(v, buf_bytes(&key));
    reply_i64(out, exists);
    feed_stream_end(&f);
}

/* Returns the time up to which a reader has the feed. An id has the group's time. Markers make the
 * position of a live reader advance in an idle feed, unless that has STREAMENDS. */
static int64_t read_until_ms(struct feed_stream *f, struct stream_id position, bool stream_ends)
{
    struct counted_map_cursor p;
    if (stream_ends && stream_id_compare(position, f->stream.max_deleted) >= 0) {
        uint64_t next = stream_between(&f->stream, (struct stream_id){0}, position).count;
        bool has_next = next < stream_length(&f->stream) && stream_entry_at(&f->stream, next, &p);
        return has_next ? (int64_t)stream_entry_id(&p).ms : view_of(f)->now_ms;
    }
    return (int64_t)(position.ms > f->spec.created_ms ? position.ms : f->spec.created_ms);
}

static void reply_reader(struct feed_stream *f, const struct feed_reader *r, bool stream_ends,
                         struct reply *out)
{
    int64_t lag_ms = view_of(f)->now_ms - read_until_ms(f, r->position, stream_ends);
    if (lag_ms < 0) lag_ms = 0;
    reply_array(out, 5);
    reply_bulk(out, r->name);
    reply_bulk_str(out, !site_is_late(lag_ms, r->delay_ms, SITE_LAG_MS_MAX)         ? "current"
                        : stream_id_compare(r->position, f->stream.max_deleted) < 0 ? "gap"
                                                                                    : "late");
    reply_i64(out, lag_ms);
    stream_reply_id(r->position, out);
    reply_bulk(out, r->user);
}

/* SYNOD FEED-READERS key */
void feed_readers_list(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct feed_stream f;
    struct feed_reader r;
    SCOPED_BUF rows = {0};
    struct feed_catalog catalog;
    size_t count = 0;
    if (!feed_catalog_get(v, &catalog) || !open_feed(v, a->v[2], &f, out)) return;
    const struct feed *feed = feed_catalog_find(&catalog, f.spec.id);
    struct reader list = read_all(&f, &rows);
    for (struct reader rest = list; next_reader(&rest, &r);) count++;
    reply_array(out, count);
    while (next_reader(&list, &r)) reply_reader(&f, &r, feed && feed->stream_ends, out);
    feed_stream_end(&f);
}

/* SYNOD FEED-TRIM key id */
void feed_readers_trim(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct feed_stream f;
    struct stream_id last;
    if (!stream_id_parse(a->v[3], 0, &last, out) || !open_feed(v, a->v[2], &f, out)) return;
    last = earlier(last, feed_readers_acknowledged(&f));
    uint64_t count = stream_between(&f.stream, (struct stream_id){0}, last).count;
    if (count && count == stream_length(&f.stream)) count--;
    if (count > FEED_TRIM_COUNT) count = FEED_TRIM_COUNT;
    if (!v->missed) feed_stream_remove_oldest(&f, count);
    reply_i64(out, (int64_t)count);
    feed_stream_end(&f);
}
