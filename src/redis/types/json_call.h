/* The steps that the JSON.* commands share: look up a document, compile a path, find its matches,
 * and reply with values. Private to json_read.c and json_write.c.
 *
 * A function that returns false has written an error reply, or has left the view with a miss or a
 * refusal. The command then only calls json_call_end. The view's thread uses a call. */
#ifndef SYNOD_REDIS_TYPES_JSON_CALL_H
#define SYNOD_REDIS_TYPES_JSON_CALL_H

#include "json/path.h"
#include "redis/types/json.h"

/* RedisJSON's wording, which clients match. */
#define JSON_ERR_NO_KEY "ERR could not perform this operation on a key that doesn't exist"
#define JSON_ERR_FORMAT "ERR FORMAT argument is not supported on RESP2"

/* A part of the document. No two nodes begin at the same offset. */
struct json_match {
    uint32_t at, size;
};

struct json_call {
    struct view *v;
    struct reply *out;
    struct jv_meter meter;
    struct object o;
    struct bytes document; /* may be borrowed from the view, until the next write */
    struct bytes path_text;
    struct jpath *path;
    size_t path_memory; /* the working memory that has been declared for the longest path */
    /* The time of the paths so far, less JPATH_WORK_NS_PER_BYTE for each loaded byte. */
    int64_t path_ns;
    bool legacy;        /* The reply has the form for legacy paths. */
    struct buf matches; /* struct json_match, in the order of the path */
    struct buf scratch, text;
};

struct json_call json_call_begin(struct view *v, struct reply *out);
void json_call_end(struct json_call *c);
/* Defines the command cmd_NAME, which runs the expression with a call `c` and the arguments `a`. */
#define JSON_COMMAND(name, ...)                                                                    \
    static void cmd_##name(struct view *v, const struct cmd_args *a, struct reply *out)            \
    {                                                                                              \
        struct json_call call = json_call_begin(v, out), *c = &call;                               \
        __VA_ARGS__;                                                                               \
        json_call_end(c);                                                                          \
    }
#define JSON_ROW .group = "json", .since = "synod 0.11"
#define JSON_KEY .first = 1, .last = 1, .step = 1, JSON_ROW

/* Returns the argument `i`, or the legacy path of the root if there are too few arguments. */
static inline struct bytes json_call_path_at(const struct cmd_args *a, uint32_t i)
{
    return i < a->count ? a->v[i] : BYTES(".");
}
bool json_call_fail(struct json_call *c, const char *error);
/* Like json_call_fail, for one of synod's limits. The text has no code. */
bool json_call_refuse(struct json_call *c, const char *limit); /* returns false */
/* Replies that the path does not exist, followed by `otherwise`. Returns false. */
bool json_call_fail_path(struct json_call *c, const char *otherwise);

bool json_call_integer(struct json_call *c, struct bytes text, int64_t *out);
/* Parses a JSON text and puts its value. */
bool json_call_parse(struct json_call *c, struct bytes text, struct jv_builder *b);
/* Sets c->path, c->path_text and c->legacy. */
bool json_call_compile(struct json_call *c, struct bytes text);
/* Sets c->o. The key may be absent, but must not have another type. */
bool json_call_lookup(struct json_call *c, struct bytes key);
/* Sets c->document, for a key that exists. */
bool json_call_load(struct json_call *c);

enum json_selection { JSON_ALL, JSON_FIRST, JSON_PARENTS };
/* Sets c->matches. Fails if earlier paths have together used up the limit of one (json/path.h). */
bool json_call_select(struct json_call *c, enum json_selection which);
static inline size_t json_call_count(const struct json_call *c)
{
    return c->matches.size / sizeof(struct json_match);
}
static inline struct bytes json_call_match(const struct json_call *c, size_t i)
{
    struct json_match m = ((const struct json_match *)c->matches.data)[i];
    return bytes_of(c->document.data + m.at, m.size);
}

/* Call before adding a value of `size` bytes to `b`. Charges for it and checks the size limit. */
bool json_call_reserve(struct json_call *c, struct jv_builder *b, size_t size);
bool json_call_put(struct json_call *c, struct jv_builder *b, struct bytes value);

/* The forms in which a reply has a value. The option FORMAT selects one of the first four. */
enum json_format {
    JSON_STRING,  /* one text for all matches */
    JSON_STRINGS, /* a text for each match */
    JSON_EXPAND1, /* scalars as RESP3 types, and containers as text */
    JSON_EXPAND,  /* only RESP3 types */
    JSON_RESP     /* the nested arrays of JSON.RESP */
};
/* Parses the argument of FORMAT. `usual` is the only one of the first two formats that is valid. */
bool json_call_format(struct json_call *c, struct bytes name, enum json_format usual,
                      enum json_format *out);
/* Checks that a reply can have this value in this format. Call it before the reply begins. */
bool json_call_may_reply(struct json_call *c, struct bytes value, enum json_format format);
/* Call before each element of a reply. Charges for it and checks the size of the reply. */
bool json_call_may_continue(struct json_call *c);
/* Replies with a value. The layout may be NULL. */
void json_call_reply(struct json_call *c, struct bytes value, enum json_format format,
                     const struct jv_layout *layout);

#endif
