/* A feed's settings are a second entry in map 1 of its stream (redis/encoding/stream_rows.h), under
 * the key "feed": id, databases, max_entries, max_bytes, and the retained bytes and markers as
 * LEB128 numbers, followed by the pattern as a blob, and the time of creation as a LEB128 number.
 */
#include "redis/encoding/feed_stream.h"
#include "base/assert.h"
#include "redis/acl/user.h"
#include "shard/key_layout.h"

#define SETTINGS_KEY    BYTES("feed")
#define ID_BYTES        16
#define OVERFLOW_FIELDS BYTES("\2op\10overflow")
#define MARKER_START    "\2op\6marker"

#define ID_FORMAT   "%llu-%llu"
#define ID_ARGS(id) (unsigned long long)(id).ms, (unsigned long long)(id).seq
/* The arguments for "%.*s" that print a name, or the first 128 bytes of a longer one. */
#define NAME_ARGS(name) (int)((name).size < 128 ? (name).size : 128), (const char *)(name).data

static struct bytes name_of(struct bytes key)
{
    return keys_suffix(key, sizeof STREAM_FEED_PREFIX - 1);
}

/* ---- settings ---- */

/* Reads the settings of the stream `s` into the other fields of `f`. */
static void read_settings(struct stream *s, struct feed_stream *f)
{
    struct counted_map_cursor p;
    if (!counted_map_find(&s->c.map[1], SETTINGS_KEY, &p)) return;
    struct reader r = reader_of(p.value);
    f->spec.id = reader_varint(&r);
    f->spec.databases = reader_varint(&r);
    f->spec.max_entries = reader_varint(&r);
    f->spec.max_bytes = reader_varint(&r);
    f->bytes = reader_varint(&r);
    f->markers = reader_varint(&r);
    f->spec.pattern = reader_blob(&r);
    f->spec.created_ms = reader_remaining(&r) ? reader_varint(&r) : 0;
    ASSERT(!r.bad);
}

static void write_settings(struct feed_stream *f)
{
    struct counted_map *map = &f->stream.c.map[1];
    struct counted_map_cursor p;
    SCOPED_BUF value = {0};
    buf_varint(&value, f->spec.id);
    buf_varint(&value, f->spec.databases);
    buf_varint(&value, f->spec.max_entries);
    buf_varint(&value, f->spec.max_bytes);
    buf_varint(&value, f->bytes);
    buf_varint(&value, f->markers);
    buf_blob(&value, f->spec.pattern);
    buf_varint(&value, f->spec.created_ms);
    if (counted_map_find(map, SETTINGS_KEY, &p))
        (void)counted_map_replace(map, &p, buf_bytes(&value));
    else
        (void)counted_map_insert(map, &p, SETTINGS_KEY, buf_bytes(&value));
}

static bool has_failed(struct stream *s)
{
    struct counted_map_cursor p;
    return stream_length(s) && stream_entry_at(s, stream_length(s) - 1, &p) &&
           bytes_equal(p.value, OVERFLOW_FIELDS);
}

/* ---- writing ---- */

bool feed_stream_open(struct view *v, struct bytes key, struct feed_stream *f)
{
    struct object o;
    *f = (struct feed_stream){0};
    if (object_get_hidden(v, key, &o) == OBJECT_MISSED) return false;
    stream_open(v, &o, &f->stream);
    read_settings(&f->stream, f);
    f->failed = has_failed(&f->stream);
    if (v->missed) stream_end(&f->stream);
    return !v->missed;
}

bool feed_stream_drop(struct view *v, struct bytes key)
{
    struct object o;
    if (object_get_hidden(v, key, &o) == OBJECT_MISSED) return false;
    object_delete(v, &o);
    return !v->missed;
}

bool feed_stream_create(struct view *v, struct bytes key, const struct feed_stream_spec *spec)
{
    struct feed_stream f;
    if (!feed_stream_drop(v, key) || !feed_stream_open(v, key, &f)) return false;
    f.spec = *spec;
    f.stream.exists = true;
    write_settings(&f);
    stream_end(&f.stream);
    return !v->missed;
}

void feed_stream_append(struct feed_stream *f, struct bytes fields)
{
    struct stream *s = &f->stream;
    struct stream_id id = {.ms = (uint64_t)s->c.rows.view->now_ms};
    ASSERT(s->exists);
    if (f->failed) return;
    if (id.ms <= s->last.ms) id = (struct stream_id){s->last.ms, s->last.seq + 1};
    stream_append(s, id, fields);
    f->bytes += ID_BYTES + fields.size;
    f->markers += bytes_starts_with(fields, MARKER_START);
    f->changed = true;
}

void feed_stream_fail(struct feed_stream *f)
{
    feed_stream_append(f, OVERFLOW_FIELDS);
    f->failed = true;
}

/* Markers do not count as entries. Otherwise they would displace the events of a quiet feed. */
static bool exceeds_retention(const struct feed_stream *f, uint64_t entries)
{
    return (f->spec.max_entries && entries - f->markers > f->spec.max_entries) ||
           (f->spec.max_bytes && f->bytes > f->spec.max_bytes);
}

/* Removes the `count` oldest entries, and then those that exceed the retention. */
static void trim(struct feed_stream *f, uint64_t count)
{
    struct stream *s = &f->stream;
    struct counted_map_cursor p;
    uint64_t length = stream_length(s), removed = 0;
    while (removed + 1 < length && (removed < count || exceeds_retention(f, length - removed)) &&
           (removed ? counted_map_next(&s->c.map[0], &p) : stream_entry_at(s, 0, &p))) {
        s->max_deleted = stream_entry_id(&p);
        f->bytes -= ID_BYTES + p.value.size;
        f->markers -= bytes_starts_with(p.value, MARKER_START);
        removed++;
    }
    stream_remove(s, 0, removed);
}

void feed_stream_remove_oldest(struct feed_stream *f, uint64_t count)
{
    if (count) trim(f, count);
    f->changed |= count > 0;
}

struct feed_entry feed_entry_of(struct bytes fields)
{
    struct feed_entry e = {bytes_starts_with(fields, MARKER_START)};
    for (struct reader r = reader_of(fields); reader_remaining(&r) && !r.bad && !e.time_ms;) {
        struct bytes name = reader_blob(&r), value = reader_blob(&r);
        if (bytes_equal(name, BYTES("time"))) (void)bytes_to_i64(value, &e.time_ms);
    }
    return e;
}

void feed_stream_end(struct feed_stream *f)
{
    if (f->changed) {
        trim(f, 0);
        struct feed_stream stored = {0};
        read_settings(&f->stream, &stored);
        f->spec.pattern = stored.spec.pattern; /* because the changes may have moved it */
        if (!f->stream.c.rows.view->missed) write_settings(f);
    }
    stream_end(&f->stream);
}

/* ---- reading ---- */

/* Returns true if the view's user may read everything that the feed reports. */
static bool check_rights(const struct view *v, struct stream *s, struct reply *out)
{
    struct feed_stream f = {0};
    if (v->user) read_settings(s, &f);
    for (uint8_t db = 0; v->user && db < KEYS_DATABASES; db++) {
        if (!(f.spec.databases >> db & 1) || user_may_read_matching(v->user, db, f.spec.pattern))
            continue;
        reply_failf(out, FAILURE_NOPERM,
                    "User %s may not read all keys that the feed '%.*s' reports; grant "
                    "access to its pattern in all its databases, or create a narrower feed",
                    v->user->name, NAME_ARGS(name_of(s->c.o.key)));
        return false;
    }
    return !v->missed;
}

bool feed_stream_get(struct view *v, struct bytes key, struct stream *s, struct reply *out)
{
    struct object o;
    if (!stream_key_is_feed(key)) return stream_get(v, key, s, out);
    if (object_get_hidden(v, key, &o) == OBJECT_MISSED) return false;
    if (o.type == OBJECT_NONE) {
        reply_errorf(out, "NOFEED the feed '%.*s' does not exist; create it with FEED CREATE",
                     NAME_ARGS(name_of(key)));
        return false;
    }
    stream_open(v, &o, s);
    if (check_rights(v, s, out)) return true;
    stream_end(s);
    return false;
}

#define REMEDY "start again from the current data with a new feed"

static bool reply_trimmed(struct stream *s, const char *lost, struct reply *out)
{
    reply_errorf(out,
                 "FEEDGAP the feed '%.*s' no longer retains %s; " REMEDY
                 ", or accept the loss and continue after " ID_FORMAT,
                 NAME_ARGS(name_of(s->c.o.key)), lost, ID_ARGS(s->max_deleted));
    return false;
}

bool feed_stream_check_position(struct stream *s, struct stream_id after, struct reply *out)
{
    struct counted_map_cursor p;
    int order = stream_id_compare(after, s->max_deleted);
    if (!s->c.o.hidden || order == 0) return true;
    if (order < 0) return reply_trimmed(s, "the events that follow this reader's position", out);
    /* A replica that serves READONLY clients may lag behind the reader. A later id is therefore
     * checked only once the stream has passed it, which the next marker brings about. */
    bool at_end = stream_id_compare(after, s->last) >= 0;
    if (at_end && has_failed(s)) {
        reply_errorf(out,
                     "FEEDGAP the feed '%.*s' has stopped, because its backlog overflowed or data "
                     "was recovered from an older state; " REMEDY,
                     NAME_ARGS(name_of(s->c.o.key)));
        return false;
    }
    if (at_end || stream_find(s, after, &p)) return !s->c.rows.view->missed;
    reply_errorf(out,
                 "FEEDGAP the feed '%.*s' has no entry " ID_FORMAT
                 ", so it may have been dropped and created again; " REMEDY
                 ", or find an id with XRANGE",
                 NAME_ARGS(name_of(s->c.o.key)), ID_ARGS(after));
    return false;
}

bool feed_stream_check_range(struct stream *s, struct stream_id from, struct reply *out)
{
    return !s->c.o.hidden || stream_id_is_zero(from) ||
           stream_id_compare(from, s->max_deleted) > 0 ||
           reply_trimmed(s, "the start of this range", out);
}

bool feed_stream_check_group(struct stream *s, const struct stream_group *g, struct reply *out)
{
    if (!s->c.o.hidden) return true;
    if (!feed_stream_check_position(s, g->last, out)) return false;
    uint64_t lost = stream_pending(s, g->number, (struct stream_id){0}, s->max_deleted).count;
    if (!lost) return !s->c.rows.view->missed;
    reply_errorf(out,
                 "FEEDGAP the feed '%.*s' no longer retains %llu events that this group has not "
                 "acknowledged; " REMEDY
                 ", or accept the loss and XACK the pending ids up to " ID_FORMAT,
                 NAME_ARGS(name_of(s->c.o.key)), (unsigned long long)lost, ID_ARGS(s->max_deleted));
    return false;
}
