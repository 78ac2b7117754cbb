/* The JSON.* commands that only read. With a $ path they reply for each match, and with a legacy
 * path for the first. */
#include "redis/command/tables.h"
#include "base/array.h"
#include "redis/types/json_call.h"
#include "shard/lookahead.h"

/* ---- GET and MGET ---- */

struct get {
    struct jv_layout layout;
    enum json_format format;
    struct buf paths; /* struct bytes */
    bool legacy;      /* All paths are legacy paths. */
    struct jv_builder result;
};

static struct bytes *layout_option(struct jv_layout *layout, struct bytes name)
{
    if (bytes_equal_nocase(name, "indent")) return &layout->indent;
    if (bytes_equal_nocase(name, "newline")) return &layout->newline;
    return bytes_equal_nocase(name, "space") ? &layout->space : NULL;
}

static bool add_path(struct json_call *c, struct get *g, struct bytes path)
{
    if (!json_call_compile(c, path) || !jv_reserve(&g->paths, sizeof path, &c->meter)) return false;
    buf_append(&g->paths, &path, sizeof path);
    g->legacy &= c->legacy;
    return true;
}

static bool parse_get(struct json_call *c, const struct cmd_args *a, struct get *g)
{
    for (uint32_t i = 2; i < a->count && view_work(c->v, 50); i++) {
        struct bytes *option = layout_option(&g->layout, a->v[i]);
        bool format = bytes_equal_nocase(a->v[i], "format");
        if ((option || format) && i + 1 == a->count) return json_call_fail(c, ERR_SYNTAX);
        if (format && c->out->version == 2 && !g->paths.size)
            return json_call_fail(c, JSON_ERR_FORMAT);
        if (format && !json_call_format(c, a->v[++i], JSON_STRING, &g->format)) return false;
        if (option) *option = a->v[++i];
        if (option || format || bytes_equal_nocase(a->v[i], "noescape")) continue;
        if (!add_path(c, g, a->v[i])) return false;
    }
    if (c->out->version == 2) g->format = JSON_STRING;
    return g->paths.size || add_path(c, g, BYTES("."));
}

/* Puts an array of the matches. */
static bool put_matches(struct json_call *c, struct jv_builder *b)
{
    size_t opened = jv_open(b, JV_ARRAY);
    for (size_t i = 0; i < json_call_count(c); i++)
        if (!json_call_put(c, b, json_call_match(c, i))) return false;
    return jv_close(b, opened, &c->meter);
}

/* Puts the first match of a legacy path, or else an array of all matches. */
static bool put_selection(struct json_call *c, struct jv_builder *b, bool legacy)
{
    if (!json_call_select(c, legacy ? JSON_FIRST : JSON_ALL)) return false;
    if (!legacy) return put_matches(c, b);
    if (!json_call_count(c)) return json_call_fail_path(c, NULL);
    return json_call_put(c, b, json_call_match(c, 0));
}

/* Builds the selection of a single path, or else a container with the selection of each path. */
static bool build_result(struct json_call *c, struct get *g)
{
    const struct bytes *paths = (const struct bytes *)g->paths.data;
    size_t count = g->paths.size / sizeof *paths;
    bool text = g->format == JSON_STRING;
    if (text && count == 1) return put_selection(c, &g->result, g->legacy);

    size_t opened = jv_open(&g->result, text ? JV_OBJECT : JV_ARRAY);
    for (size_t i = 0; i < count; i++) {
        if (!json_call_compile(c, paths[i])) return false;
        if (!json_call_reserve(c, &g->result, paths[i].size)) return false;
        if (text) jv_put_string(&g->result, paths[i]);
        if (!put_selection(c, &g->result, text && g->legacy)) return false;
    }
    return jv_close(&g->result, opened, &c->meter);
}

static void reply_result(struct json_call *c, const struct get *g)
{
    struct bytes result = buf_bytes(&g->result.out);
    if (!json_call_may_reply(c, result, g->format)) return;
    if (g->format != JSON_EXPAND1) return json_call_reply(c, result, g->format, &g->layout);
    reply_array(c->out, jv_count(result));
    for (uint32_t i = 0; i < jv_count(result); i++) {
        struct bytes matches = jv_at(result, i);
        reply_array(c->out, jv_count(matches));
        for (uint32_t m = 0; m < jv_count(matches); m++)
            json_call_reply(c, jv_at(matches, m), g->format, &g->layout);
    }
}

static void get(struct json_call *c, const struct cmd_args *a)
{
    struct get g = {.legacy = true};
    if (parse_get(c, a, &g) && json_call_lookup(c, a->v[1])) {
        if (c->o.type == OBJECT_NONE)
            reply_nil(c->out);
        else if (json_call_load(c) && build_result(c, &g))
            reply_result(c, &g);
    }
    buf_deinit(&g.paths);
    jv_builder_deinit(&g.result);
}
JSON_COMMAND(get, get(c, a))

/* Replies for one key of JSON.MGET. An error, such as a path that is too costly, is its element. */
static void get_one(struct json_call *c, struct bytes key, struct jv_builder *b)
{
    if (object_get(c->v, key, &c->o) == OBJECT_MISSED) return;
    if (c->o.type != OBJECT_JSON) return reply_nil(c->out);
    if (!json_call_load(c) || !json_call_select(c, c->legacy ? JSON_FIRST : JSON_ALL)) return;
    if (c->legacy && !json_call_count(c)) return reply_nil(c->out);
    buf_clear(&b->out);
    buf_clear(&b->starts);
    if (c->legacy || put_matches(c, b))
        json_call_reply(c, c->legacy ? json_call_match(c, 0) : buf_bytes(&b->out), JSON_STRING,
                        NULL);
}

static void mget(struct json_call *c, const struct cmd_args *a)
{
    struct jv_builder b = {0};
    struct lookahead l = {0};
    if (!json_call_compile(c, a->v[a->count - 1])) return;
    reply_array(c->out, a->count - 2);
    for (uint32_t i = 1; i + 1 < a->count && lookahead_continue(c->v, &l); i++)
        get_one(c, a->v[i], &b);
    lookahead_end(c->v, &l);
    jv_builder_deinit(&b);
}
JSON_COMMAND(mget, mget(c, a))

/* ---- a reply for each match ---- */

static const char *const type_names[] = {"null",   "boolean", "boolean", "integer",
                                         "number", "string",  "array",   "object"};

/* The replies for an absent key. */
enum absent { ABSENT_ERROR, ABSENT_NO_PATH, ABSENT_NIL, ABSENT_EMPTY, ABSENT_ZERO };

struct inspection {
    void (*reply)(struct json_call *c, const struct inspection *how, struct bytes value);
    enum absent absent, absent_legacy;
    enum jv_type type; /* The command applies only to this type, unless it is JV_NULL. */
    /* If a legacy path has another type, this ends the error; NULL selects a WRONGTYPE error. */
    const char *otherwise;
    bool nil_unmatched; /* A legacy path without a match gives nil, not an error. */
    bool nested;        /* The reply has the depth of the value. */
    /* The arguments of JSON.ARRINDEX. */
    struct bytes wanted;
    int64_t start, stop;
};

static void reply_absent(struct json_call *c, enum absent absent)
{
    switch (absent) {
    case ABSENT_ERROR: return reply_error(c->out, JSON_ERR_NO_KEY);
    case ABSENT_NO_PATH: return (void)json_call_fail_path(c, NULL);
    case ABSENT_NIL: return reply_nil(c->out);
    case ABSENT_EMPTY: return reply_array(c->out, 0);
    case ABSENT_ZERO: return reply_i64(c->out, 0);
    }
}

static bool applies(const struct inspection *how, struct bytes value)
{
    return how->type == JV_NULL || jv_type_of(value) == how->type;
}

static void inspect_first(struct json_call *c, const struct inspection *how)
{
    if (!json_call_count(c))
        return how->nil_unmatched ? reply_nil(c->out)
                                  : (void)json_call_fail_path(c, how->otherwise);
    struct bytes value = json_call_match(c, 0);
    if (applies(how, value)) return how->reply(c, how, value);
    if (how->otherwise) return (void)json_call_fail_path(c, how->otherwise);
    reply_errorf(c->out, "WRONGTYPE wrong type of path value - expected %s but found %s",
                 type_names[how->type], type_names[jv_type_of(value)]);
}

/* Finds the key a->v[at], and the matches of the path after it. An absent key has none. */
static bool find(struct json_call *c, const struct cmd_args *a, uint32_t at)
{
    if (!json_call_compile(c, json_call_path_at(a, at + 1)) || !json_call_lookup(c, a->v[at]))
        return false;
    return c->o.type == OBJECT_NONE ||
           (json_call_load(c) && json_call_select(c, c->legacy ? JSON_FIRST : JSON_ALL));
}

static void inspect(struct json_call *c, const struct inspection *how)
{
    size_t count = json_call_count(c);
    if (c->o.type == OBJECT_NONE)
        return reply_absent(c, c->legacy ? how->absent_legacy : how->absent);
    for (size_t i = 0; how->nested && i < count; i++)
        if (!json_call_may_reply(c, json_call_match(c, i), JSON_RESP)) return;
    if (c->legacy) return inspect_first(c, how);
    reply_array(c->out, count);
    for (size_t i = 0; i < count && json_call_may_continue(c); i++) {
        struct bytes value = json_call_match(c, i);
        applies(how, value) ? how->reply(c, how, value) : reply_nil(c->out);
    }
}

/* Defines a command with a key at index `at`, and with these fields of its struct inspection. */
#define INSPECTION(name, at, ...)                                                                  \
    JSON_COMMAND(name, if (find(c, a, at)) inspect(c, &(struct inspection){__VA_ARGS__}))

static void reply_length(struct json_call *c, const struct inspection *how, struct bytes value)
{
    reply_i64(c->out, (int64_t)(how->type == JV_STRING ? jv_string(value).size : jv_count(value)));
}
INSPECTION(strlen, 1, reply_length, ABSENT_ERROR, ABSENT_NIL, JV_STRING)
INSPECTION(arrlen, 1, reply_length, ABSENT_ERROR, ABSENT_NIL, JV_ARRAY, " or not an array")
INSPECTION(objlen, 1, reply_length, ABSENT_NO_PATH, ABSENT_NIL, JV_OBJECT, .nil_unmatched = true)

static void reply_names(struct json_call *c, const struct inspection *how, struct bytes value)
{
    (void)how;
    reply_array(c->out, jv_count(value));
    for (uint32_t i = 0; i < jv_count(value) && json_call_may_continue(c); i++)
        reply_bulk(c->out, jv_name_at(value, i));
}
INSPECTION(objkeys, 1, reply_names, ABSENT_ERROR, ABSENT_NIL, JV_OBJECT, " or not an object",
           .nil_unmatched = true)

static void reply_resp(struct json_call *c, const struct inspection *how, struct bytes value)
{
    (void)how;
    json_call_reply(c, value, JSON_RESP, NULL);
}
INSPECTION(resp, 1, reply_resp, ABSENT_NIL, ABSENT_NIL, .nested = true)

static void reply_size(struct json_call *c, const struct inspection *how, struct bytes value)
{
    (void)how;
    reply_i64(c->out, (int64_t)value.size);
}
INSPECTION(memory, 2, reply_size, ABSENT_EMPTY, ABSENT_ZERO)

static void reply_type(struct json_call *c, const struct inspection *how, struct bytes value)
{
    (void)how;
    reply_bulk_str(c->out, type_names[jv_type_of(value)]);
}

static void type(struct json_call *c, const struct cmd_args *a)
{
    if (!find(c, a, 1)) return;
    if (c->out->version == 3) reply_array(c->out, 1);
    inspect(c, &(struct inspection){reply_type, ABSENT_NIL, ABSENT_NIL, .nil_unmatched = true});
}
JSON_COMMAND(type, type(c, a))

/* The stop is exclusive, and 0 means the end. A start beyond the end means the last element. */
static void reply_index(struct json_call *c, const struct inspection *how, struct bytes array)
{
    int64_t count = jv_count(array);
    int64_t start = how->start < 0 ? how->start + count : how->start;
    int64_t stop = how->stop <= 0 ? how->stop + count : how->stop;
    if (start >= count) start = count - 1;
    if (!view_work(c->v, array.size * 10)) return;
    for (int64_t i = start < 0 ? 0 : start; i < stop && i < count; i++)
        if (jv_equal(jv_at(array, (uint32_t)i), how->wanted, true)) return reply_i64(c->out, i);
    reply_i64(c->out, -1);
}

static void arrindex(struct json_call *c, const struct cmd_args *a)
{
    struct inspection how = {reply_index, ABSENT_NO_PATH, ABSENT_NO_PATH, JV_ARRAY};
    struct jv_builder wanted = {0};
    if (a->count > 6) return reply_error(c->out, ERR_SYNTAX);
    if (a->count > 4 && !json_call_integer(c, a->v[4], &how.start)) return;
    if (a->count > 5 && !json_call_integer(c, a->v[5], &how.stop)) return;
    if (json_call_parse(c, a->v[3], &wanted) && find(c, a, 1)) {
        how.wanted = buf_bytes(&wanted.out);
        inspect(c, &how);
    }
    jv_builder_deinit(&wanted);
}
JSON_COMMAND(arrindex, arrindex(c, a))

/* ---- command table ---- */

#define PER_MATCH "O(N) where N is the size of the document"
#define READS(name, arity, summary_text, syntax_text)                                              \
    {                                                                                              \
        "json." #name, NULL, arity, CMD_READONLY, JSON_KEY,                                        \
            .fn = cmd_##name, .complexity = PER_MATCH, .summary = summary_text,                    \
            .syntax = syntax_text                                                                  \
    }

const struct command json_read_commands[] = {
    READS(arrindex, -4, "Returns the index of the first occurrence of a value in an array",
          "key path json [start [stop]]"),
    READS(arrlen, -2, "Returns the length of an array in a document", "key [path]"),
    {"json.debug", NULL, -2, CMD_CONTAINER, JSON_ROW, .complexity = "Depends on subcommand",
     .summary = "Groups the subcommands that inspect how a document is stored", .syntax = ""},
    {"help", "json.debug", 2, CMD_LOCAL | CMD_LOADING, JSON_ROW, .complexity = "O(1)",
     .summary = "Lists the subcommands of JSON.DEBUG", .syntax = ""},
    {"memory", "json.debug", -3, CMD_READONLY, .first = 2, .last = 2, .step = 1, JSON_ROW,
     .fn = cmd_memory, .complexity = PER_MATCH,
     .summary = "Returns the stored size of a value in a document", .syntax = "key [path]"},
    READS(get, -2, "Returns the values at one or more paths as JSON text",
          "key [INDENT indent] [NEWLINE newline] [SPACE space] [path [path ...]]"),
    {"json.mget", NULL, -3, CMD_READONLY, .first = 1, .last = -2, .step = 1, JSON_ROW,
     .fn = cmd_mget, .complexity = "O(N) where N is the total size of the documents",
     .summary = "Returns the values at one path in several documents",
     .syntax = "key [key ...] path"},
    READS(objkeys, -2, "Returns the member names of an object in a document", "key [path]"),
    READS(objlen, -2, "Returns the number of members of an object in a document", "key [path]"),
    READS(resp, -2, "Returns a value in a document as nested arrays", "key [path]"),
    READS(strlen, -2, "Returns the length in bytes of a string in a document", "key [path]"),
    READS(type, -2, "Returns the type of a value in a document", "key [path]"),
};
const size_t json_read_command_count = COUNT_OF(json_read_commands);
