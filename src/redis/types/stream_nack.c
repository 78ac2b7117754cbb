#include "redis/types/stream_nack.h"
#include "redis/encoding/feed_stream.h"

#define TEXT(bytes) (int)(bytes).size, (const char *)(bytes).data

/* The effect on the delivery count: decrement it, keep it, or set it to the maximum. */
enum mode { SILENT, FAIL, FATAL, MODES };

struct nack {
    enum mode mode;
    const struct bytes *ids;
    uint32_t count;
    int64_t delivery_count; /* RETRYCOUNT, which overrides the mode; -1 if it is not given */
    bool force;             /* also releases entries that are not pending */
};

/* Parses the option at argument *i, and leaves *i on its last argument. Returns false after an
 * error reply. */
static bool parse_option(const struct cmd_args *a, uint32_t *i, struct nack *n, struct reply *out)
{
    struct bytes word = a->v[*i];
    bool more = *i + 1 < a->count;
    int64_t count;
    if (bytes_equal_nocase(word, "force")) return n->force = true;
    if (more && bytes_equal_nocase(word, "retrycount")) {
        if (!bytes_to_i64(a->v[++*i], &n->delivery_count))
            return reply_error(out, ERR_NOT_INTEGER), false;
        if (n->delivery_count >= 0) return true;
        return reply_error(out, "ERR Invalid RETRYCOUNT value, must be >= 0"), false;
    }
    if (!more || !bytes_equal_nocase(word, "ids"))
        return reply_errorf(out, "ERR Unrecognized XNACK option '%.*s'", TEXT(word)), false;
    if (!bytes_to_i64(a->v[++*i], &count) || count < 1 || count > INT32_MAX)
        return reply_error(out, "ERR numids must be a positive integer"), false;
    if (count > a->count - *i - 1)
        return reply_error(out, "ERR number of IDs doesn't match numids"), false;
    n->ids = &a->v[*i + 1];
    n->count = (uint32_t)count;
    *i += n->count;
    return true;
}

static bool parse(const struct cmd_args *a, struct nack *n, struct reply *out)
{
    static const char *const modes[MODES] = {"silent", "fail", "fatal"};
    struct stream_id id;
    *n = (struct nack){.delivery_count = -1};
    while (n->mode < MODES && !bytes_equal_nocase(a->v[3], modes[n->mode])) n->mode++;
    if (n->mode == MODES) return reply_error(out, "ERR mode must be SILENT, FAIL, or FATAL"), false;
    for (uint32_t i = 4; i < a->count; i++)
        if (!parse_option(a, &i, n, out)) return false;
    if (!n->ids) return reply_error(out, "ERR syntax error, expected IDS keyword"), false;
    for (uint32_t i = 0; i < n->count; i++)
        if (!stream_id_parse(n->ids[i], 0, &id, out)) return false;
    return true;
}

/* Returns true if the entry was released. */
static bool release(struct stream *s, const struct stream_group *g, const struct nack *n,
                    struct stream_id id)
{
    struct stream_pending p;
    struct counted_map_cursor entry;
    if (!stream_pending_find(s, g, id, &p) && !(n->force && stream_find(s, id, &entry)))
        return false;
    if (n->delivery_count >= 0)
        p.delivery_count = (uint64_t)n->delivery_count;
    else if (n->mode == FATAL)
        p.delivery_count = INT64_MAX;
    else if (n->mode == SILENT && p.delivery_count)
        p.delivery_count--;
    p.consumer = 0;
    stream_pending_put(s, g, &p);
    return true;
}

void stream_nack(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_group g;
    struct stream_id id;
    struct nack n;
    if (!feed_stream_get(v, a->v[1], &s, out)) return;
    if (!stream_group_find(&s, a->v[2], &g)) {
        reply_errorf(out, "NOGROUP No such key '%.*s' or consumer group '%.*s'", TEXT(a->v[1]),
                     TEXT(a->v[2]));
    } else if (parse(a, &n, out)) {
        int64_t released = 0;
        for (uint32_t i = 0; i < n.count && !v->missed; i++) {
            (void)stream_id_parse(n.ids[i], 0, &id, NULL);
            released += release(&s, &g, &n, id);
        }
        reply_i64(out, released);
    }
    stream_end(&s);
}
