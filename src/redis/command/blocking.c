/* The conditions that blocking commands wait for, and SYNOD AWAIT and SYNOD PASS. */
#include "redis/command/blocking.h"
#include "base/array.h"
#include "base/mem.h"
#include "redis/command/follow.h"
#include "redis/encoding/stream_rows.h"
#include "redis/command/tables.h"
#include "redis/command/idempotency.h"
#include "shard/key_layout.h"

#include <math.h>

/* ---- conditions of a blocking command ---- */

static bool seconds_to_ms(struct bytes text, uint64_t *ms)
{
    long double s;
    if (!bytes_to_double(text, &s) || !(s >= 0) || s * 1000 > (long double)INT64_MAX) return false;
    *ms = (uint64_t)ceill(s * 1000);
    return true;
}

bool blocking_timeout(const struct command *c, const struct cmd_args *a, uint64_t *ms)
{
    struct stream_read_shape s;
    struct cmd_args request;
    if (!c->blocks_on) return false;
    c = idempotency_unwrap(c, a, &request);
    a = &request;
    if (!c->blocks_on || c->flags & CMD_WRAPPER) return false; /* a malformed wrapper */
    if (c->timeout)
        return seconds_to_ms(a->v[c->timeout < 0 ? (int64_t)a->count + c->timeout : c->timeout],
                             ms);
    if (!stream_read_shape(a, &s) || s.block_ms < 0) return false;
    *ms = (uint64_t)s.block_ms;
    return true;
}

struct visit {
    blocking_each *each;
    void *ctx;
    uint8_t kind;
    uint32_t left; /* keys still to visit */
    struct bytes destination;
};

static void visit_key(void *ctx, struct bytes key)
{
    struct visit *v = ctx;
    if (!v->left) return;
    v->left--;
    v->each(v->ctx, &(struct blocking_item){.key = key, .kind = v->kind, .arg = v->destination});
}

void blocking_items(const struct command *c, const struct cmd_args *a, blocking_each *each,
                    void *ctx)
{
    struct cmd_args request;
    c = idempotency_unwrap(c, a, &request);
    a = &request;
    /* A command with a source and a destination waits only for the source. */
    struct visit v = {each, ctx, (uint8_t)c->blocks_on, c->last == 2 ? 1 : UINT32_MAX};
    struct stream_read_shape s;
    if (c->timeout) {
        if (c->last == 2) v.destination = a->v[2];
        (void)command_keys(c, a, visit_key, &v);
        return;
    }
    if (!stream_read_shape(a, &s)) return;
    for (uint32_t i = 0; i < s.streams; i++) {
        uint32_t at = s.first + s.streams + i;
        each(ctx, &(struct blocking_item){.key = a->v[s.first + i],
                                          .kind = v.kind,
                                          .arg = v.kind == 'g' ? s.group : a->v[at],
                                          .arg_index = at});
    }
}

bool blocking_narrow(const struct command *c, const struct cmd_args *a, struct bytes key,
                     struct bytes *v, struct cmd_args *out)
{
    uint32_t n = 0, rest = a->count - 1;
    int64_t keys;
    if (!c->timeout || c->last == 2) return false;
    v[n++] = a->v[0];
    if (c->flags & CMD_NUMKEYS) {
        if (!bytes_to_i64(a->v[c->first], &keys)) return false;
        rest = (uint32_t)(c->first + 1 + keys);
        v[n++] = a->v[1];
        v[n++] = BYTES("1");
    }
    v[n++] = key;
    while (rest < a->count) v[n++] = a->v[rest++];
    *out = (struct cmd_args){v, n};
    return true;
}

/* ---- evaluation at the leader ---- */

struct first_fit {
    struct view *view;
    struct bytes key;
    bool found;
};

static void find_fit(void *ctx, const struct blocking_item *item)
{
    struct first_fit *f = ctx;
    struct object o;
    if (f->found || f->view->missed || object_peek(f->view, item->key, &o) == OBJECT_MISSED) return;
    f->found = o.type == (item->kind == 'l' ? OBJECT_LIST : OBJECT_ZSET);
    f->key = item->key;
}

void blocking_run_after_wait(const struct command *c, struct view *v, const struct cmd_args *a,
                             struct reply *out)
{
    struct first_fit f = {v};
    struct cmd_args narrowed;
    if (c->blocks_on != 'l' && c->blocks_on != 'z') return command_run(c, v, a, out);
    blocking_items(c, a, find_fit, &f);
    if (v->missed) return;
    if (!f.found) return reply_nil_array(out);
    struct bytes *arg = mem_alloc((a->count + 1) * sizeof *arg);
    command_run(c, v, blocking_narrow(c, a, f.key, arg, &narrowed) ? &narrowed : a, out);
    mem_free(arg);
}

void blocking_await_items(const struct cmd_args *a, blocking_each *each, void *ctx)
{
    for (uint32_t i = 3; i + 2 < a->count; i += 3)
        if (a->v[i + 1].size == 1)
            each(ctx, &(struct blocking_item){
                          .key = a->v[i], .kind = a->v[i + 1].data[0], .arg = a->v[i + 2]});
}

struct readiness {
    struct view *view;
    bool ready;
    struct bytes key; /* the first key that is ready */
    struct buf ids;   /* the last ids of the streams whose id was $ */
};

static void note_ready(struct readiness *l, struct bytes key, bool ready)
{
    if (ready && !l->ready) l->key = key;
    l->ready |= ready;
}

static bool has_more(struct stream *s, const struct blocking_item *item)
{
    struct stream_group g;
    struct stream_id after;
    if (item->kind == 's') {
        if (bytes_equal(item->arg, BYTES("+"))) return stream_length(s) > 0;
        if (!stream_id_parse(item->arg, 0, &after, NULL)) return true;
    } else {
        if (!stream_group_find(s, item->arg, &g)) return true;
        after = g.last;
    }
    return stream_id_increment(&after) && stream_between(s, after, STREAM_ID_MAX).count > 0;
}

/* `o` is a stream or an absent key. The reader of a deleted feed is woken, to get its error. */
static void check_stream(struct readiness *l, const struct blocking_item *item,
                         const struct object *o)
{
    SCOPED_BUF text = {0};
    struct stream s;
    stream_open(l->view, o, &s);
    if (item->kind == 's' && bytes_equal(item->arg, BYTES("$"))) {
        buf_printf(&text, "%llu-%llu", (unsigned long long)s.last.ms,
                   (unsigned long long)s.last.seq);
        buf_blob(&l->ids, buf_bytes(&text));
    } else {
        note_ready(l, item->key, (o->hidden && !s.exists) || has_more(&s, item));
    }
    stream_end(&s);
}

static void check_token(struct readiness *l, const struct blocking_item *item)
{
    SCOPED_BUF row = {0};
    struct bytes record;
    if (l->view->missed || item->arg.size > IDEMPOTENCY_TOKEN_MAX) return;
    keys_idempotency(&row, view_slot(l->view, item->key), item->arg);
    note_ready(l, item->key, view_get(l->view, buf_bytes(&row), &record) == VIEW_FOUND);
}

static void check_item(void *ctx, const struct blocking_item *requested)
{
    static const uint8_t types[] = {
        ['l'] = OBJECT_LIST, ['z'] = OBJECT_ZSET, ['s'] = OBJECT_STREAM, ['g'] = OBJECT_STREAM};
    struct readiness *l = ctx;
    struct blocking_item item = *requested;
    struct object o;
    if (item.kind == 't') return check_token(l, &item);
    bool first = item.kind < 'a';
    if (first) item.kind += 'a' - 'A';
    if (item.kind >= sizeof types || !types[item.kind]) return;
    bool feed = types[item.kind] == OBJECT_STREAM && stream_key_is_feed(item.key);
    /* A command that consumes data is a write. Running it gives its client the error. */
    if (item.kind != 's' && !feed && !follow_may_write(l->view))
        return note_ready(l, item.key, true);
    if (l->view->missed) return;
    if ((feed ? object_get_hidden : object_get)(l->view, item.key, &o) == OBJECT_MISSED) return;
    bool none = o.type == OBJECT_NONE, fits = o.type == types[item.kind];
    if (types[item.kind] == OBJECT_STREAM && (fits || (none && item.kind == 's')))
        check_stream(l, &item, &o);
    else /* a consumer is also woken if its group was deleted */
        note_ready(l, item.key, fits || item.kind == 'g' || (first && !none));
}

void blocking_cmd_await(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct readiness l = {.view = v};
    struct reader waited = reader_of(a->v[2]);
    blocking_await_items(a, check_item, &l);
    if (l.ids.size) {
        reply_array(out, 1);
        reply_bulk(out, buf_bytes(&l.ids));
    } else if (l.ready) {
        reply_bulk(out, l.key);
    } else if (reader_u64(&waited) == AWAIT_NOW) {
        reply_nil(out);
    } else if (!v->missed) {
        v->missed = true;
        v->refused = VIEW_BLOCKS;
    }
    buf_deinit(&l.ids);
}

void blocking_cmd_pass(struct view *v, const struct cmd_args *a, struct reply *out)
{
    (void)v;
    (void)a;
    reply_ok(out);
}

#define INTERNAL_ROW(name, arity, first, last, step, fn, summary, syntax, ...)                     \
    {                                                                                              \
        name, "synod", arity, CMD_INTERNAL | CMD_NOSCRIPT | CMD_READONLY, first, last, step,       \
            CMD_FANOUT_NONE, fn, "cluster", "synod 0.1", "O(log N) for every key", summary,        \
            syntax, __VA_ARGS__                                                                    \
    }

const struct command blocking_commands[] = {
    INTERNAL_ROW("await", -6, 3, -3, 3, blocking_cmd_await,
                 "Waits until one of the keys is ready for a blocked client",
                 "waited key kind what [key kind what ...]"),
    INTERNAL_ROW("pass", -3, 2, -1, 1, blocking_cmd_pass,
                 "Passes an unused wake-up on to the next blocked client", "key [key ...]",
                 .kind = CMD_IS_PASS),
};
const size_t blocking_command_count = COUNT_OF(blocking_commands);
