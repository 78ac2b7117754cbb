#include "redis/types/json_call.h"

#include "redis/protocol/reply_parse.h"

/* Nodes and scripts parse replies only to a limited depth, and the command, a transaction and an
 * internal request each put levels around the value. */
#define REPLY_DEPTH_MAX    (REPLY_PARSE_DEPTH_MAX - 8)
#define REPLY_DOUBLE_NS    2000
#define REPLY_SCALAR_BYTES 32
#define RESULT_BYTES_MAX   (64u << 20)
#define TEXT_RESULT_TOO_LARGE                                                                      \
    "the result exceeds maximum allowed size (32 MiB for a JSON document, 64 MiB for a reply)"
#define PATH_SHOWN_MAX 200

struct json_call json_call_begin(struct view *v, struct reply *out)
{
    return (struct json_call){.v = v, .out = out, .meter = json_view_meter(v)};
}

void json_call_end(struct json_call *c)
{
    jpath_free(c->path);
    buf_deinit(&c->matches), buf_deinit(&c->scratch), buf_deinit(&c->text);
}

bool json_call_fail(struct json_call *c, const char *error)
{
    reply_error(c->out, error);
    return false;
}

bool json_call_refuse(struct json_call *c, const char *limit)
{
    reply_failf(c->out, FAILURE_LIMIT, "%s", limit);
    return false;
}

bool json_call_fail_path(struct json_call *c, const char *otherwise)
{
    size_t size = c->path_text.size < PATH_SHOWN_MAX ? c->path_text.size : PATH_SHOWN_MAX;
    reply_errorf(c->out, "ERR Path '%.*s' does not exist%s", (int)size, c->path_text.data,
                 otherwise ? otherwise : "");
    return false;
}

/* Replies with the cause in c->text. It is empty if the view has stopped the command. */
static bool fail_with_cause(struct json_call *c, bool exceeds_limit)
{
    if (c->text.size && exceeds_limit)
        reply_failf(c->out, FAILURE_LIMIT, "%.*s", (int)c->text.size, c->text.data);
    else if (c->text.size)
        reply_errorf(c->out, "ERR %.*s", (int)c->text.size, c->text.data);
    return false;
}

/* ---- arguments ---- */

bool json_call_integer(struct json_call *c, struct bytes text, int64_t *out)
{
    return bytes_to_i64(text, out) || json_call_fail(c, ERR_NOT_INTEGER);
}

bool json_call_parse(struct json_call *c, struct bytes text, struct jv_builder *b)
{
    buf_clear(&c->text);
    return jv_put_text(b, text, &c->meter, &c->text) || fail_with_cause(c, b->exceeds_limit);
}

bool json_call_compile(struct json_call *c, struct bytes text)
{
    size_t size = text.size < JPATH_BYTES_MAX ? text.size : JPATH_BYTES_MAX;
    jpath_free(c->path);
    c->path = NULL;
    c->path_text = text;
    buf_clear(&c->text);
    if (!view_work(c->v, 200 + size * JPATH_COMPILE_NS_PER_BYTE)) return false;
    if (text.size == size && jv_utf8_prefix(text) != size)
        return json_call_fail(c, "ERR the path is not valid UTF-8");
    size_t memory = size * JPATH_COMPILE_BYTES_PER_BYTE;
    if (memory > c->path_memory && !view_allocates(c->v, memory - c->path_memory)) return false;
    if (memory > c->path_memory) c->path_memory = memory;
    bool exceeds_limit;
    c->path = jpath_compile(text, &c->text, &exceeds_limit);
    if (!c->path) return fail_with_cause(c, exceeds_limit);
    c->legacy = jpath_is_legacy(c->path);
    return true;
}

bool json_call_format(struct json_call *c, struct bytes name, enum json_format usual,
                      enum json_format *out)
{
    static const char *const names[] = {"string", "strings", "expand1", "expand"};
    for (*out = JSON_STRING; *out <= JSON_EXPAND; ++*out)
        if (bytes_equal_nocase(name, names[*out]) && (*out == usual || *out >= JSON_EXPAND1))
            return true;
    return json_call_fail(c, "ERR wrong reply format");
}

/* ---- the document ---- */

bool json_call_lookup(struct json_call *c, struct bytes key)
{
    if (object_get(c->v, key, &c->o) == OBJECT_MISSED) return false;
    return c->o.type == OBJECT_NONE || c->o.type == OBJECT_JSON ||
           json_call_fail(c, "WRONGTYPE Existing key has wrong Redis type");
}

bool json_call_load(struct json_call *c)
{
    if (!json_document_get(c->v, &c->o, &c->scratch, &c->document)) return false;
    c->path_ns -= JPATH_WORK_NS_PER_BYTE * (int64_t)c->document.size;
    return true;
}

static bool add_match(void *ctx, struct bytes value)
{
    struct json_call *c = ctx;
    struct json_match m = {(uint32_t)(value.data - c->document.data), (uint32_t)value.size};
    if (!view_work(c->v, 20) || !jv_reserve(&c->matches, sizeof m, &c->meter)) return false;
    buf_append(&c->matches, &m, sizeof m);
    return true;
}

static bool add_first_match(void *ctx, struct bytes value)
{
    (void)add_match(ctx, value);
    return false;
}

bool json_call_select(struct json_call *c, enum json_selection which)
{
    uint64_t work = c->v->work;
    buf_clear(&c->matches);
    if (c->path_ns > JPATH_WORK_NS_MAX) return json_call_refuse(c, JPATH_TOO_COSTLY);
    bool done = (which == JSON_PARENTS ? jpath_select_parents : jpath_select)(
        c->path, c->document, &c->meter, which == JSON_FIRST ? add_first_match : add_match, c);
    c->path_ns += (int64_t)(c->v->work - work);
    return !c->v->missed && (done || json_call_refuse(c, JPATH_TOO_COSTLY));
}

bool json_call_reserve(struct json_call *c, struct jv_builder *b, size_t size)
{
    /* A reply may repeat parts of the document, so only json_write.c applies the exact limit. */
    if (b->out.size + size > RESULT_BYTES_MAX) return json_call_refuse(c, TEXT_RESULT_TOO_LARGE);
    return view_work(c->v, 20 + size / 4) && jv_builder_reserve(b, size, &c->meter);
}

bool json_call_put(struct json_call *c, struct jv_builder *b, struct bytes value)
{
    if (!json_call_reserve(c, b, value.size)) return false;
    jv_put(b, value);
    return true;
}

/* ---- replies ---- */

bool json_call_may_continue(struct json_call *c)
{
    /* The view measures the client's reply itself, but not a reply to a script. */
    const struct buf *out = c->out->out;
    return view_work(c->v, 50) &&
           view_reply_grows(c->v, out, out == c->v->reply ? 0 : REPLY_SCALAR_BYTES);
}

bool json_call_may_reply(struct json_call *c, struct bytes value, enum json_format format)
{
    if (format < JSON_EXPAND) return true;
    if (!view_work(c->v, value.size * 5)) return false;
    if (jv_depth(value) <= REPLY_DEPTH_MAX) return true;
    reply_failf(c->out, FAILURE_LIMIT,
                "a nested reply has at most %d levels; request the value as text", REPLY_DEPTH_MAX);
    return false;
}

static void reply_nested(struct json_call *c, struct bytes value, enum json_format format)
{
    bool object = jv_type_of(value) == JV_OBJECT;
    uint32_t count = jv_count(value);
    if (format == JSON_RESP) {
        reply_array(c->out, 1 + (size_t)count * (object ? 2 : 1));
        reply_simple(c->out, object ? "{" : "[");
    } else {
        (object ? reply_map : reply_array)(c->out, count);
    }
    for (uint32_t i = 0; i < count && !c->v->missed; i++) {
        if (object) reply_bulk(c->out, jv_name_at(value, i));
        json_call_reply(c, jv_at(value, i), format, NULL);
    }
}

/* Stops a text that no reply can hold, because a layout can multiply its size without limit. */
static bool charge_text(void *ctx, uint64_t ns, size_t bytes)
{
    struct json_call *c = ctx;
    if (c->text.capacity + bytes > RESULT_BYTES_MAX)
        return json_call_refuse(c, TEXT_RESULT_TOO_LARGE);
    return jv_charge(&c->meter, ns, bytes);
}

void json_call_reply(struct json_call *c, struct bytes value, enum json_format format,
                     const struct jv_layout *layout)
{
    enum jv_type type = jv_type_of(value);
    bool as_text = format < JSON_EXPAND1 || (format == JSON_EXPAND1 && jv_is_container(value)) ||
                   (type == JV_INTEGER && jv_integer(value) > INT64_MAX);
    if (type == JV_DOUBLE && !as_text && !view_work(c->v, REPLY_DOUBLE_NS)) return;
    if (!json_call_may_continue(c)) return;
    if (as_text) {
        buf_clear(&c->text);
        if (jv_print_metered(value, layout, &(struct jv_meter){charge_text, c}, &c->text))
            reply_bulk(c->out, buf_bytes(&c->text));
        return;
    }
    switch (type) {
    case JV_NULL: return reply_nil(c->out);
    case JV_FALSE:
    case JV_TRUE:
        if (format == JSON_RESP) return reply_simple(c->out, type == JV_TRUE ? "true" : "false");
        return reply_bool(c->out, type == JV_TRUE);
    case JV_INTEGER: return reply_i64(c->out, (int64_t)jv_integer(value));
    case JV_DOUBLE: return reply_double(c->out, jv_number(value));
    case JV_STRING: return reply_bulk(c->out, jv_string(value));
    default: return reply_nested(c, value, format);
    }
}
