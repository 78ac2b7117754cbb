/* The JSON.* commands that write. A command builds the whole new document before it stores
 * anything, so an error at any match changes nothing.
 *
 * All matches refer to the old document. A node that a path selects twice is changed once. If one
 * match contains another, the inner one is changed first. */
#include "base/array.h"
#include "redis/command/tables.h"
#include "redis/encoding/string_value.h"
#include "redis/types/json_call.h"
#include "shard/lookahead.h"

#include <math.h>
#include <stdlib.h>

#define TEXT_TOO_DEEP "recursion limit exceeded (a document has at most 127 levels in synod)"
#define ERR_NUMERIC   "ERR numeric overflow"

struct edit;

struct operation {
    /* Puts the replacement of `value` into e->document, or nothing to delete it. May put the reply
     * for this match into e->results. */
    bool (*change)(struct edit *e, struct bytes value);
    unsigned types;        /* the bit set of the types that it applies to */
    const char *otherwise; /* the end of the error for a legacy path without such a match */
    bool discards;         /* The operation drops the children, so matches in them do not count. */
    bool nests;            /* The operand becomes a child of the match. */
};
#define TYPE(type) (1u << (type))
#define ANY_TYPE   0xffu
#define NUMBERS    (TYPE(JV_INTEGER) | TYPE(JV_DOUBLE))

/* A node that the operation applies to. */
struct target {
    uint32_t at;              /* in the old document */
    struct json_match result; /* in e->results; its size is 0 for a nil reply */
};

struct edit {
    struct json_call *c;
    const struct operation *op;
    struct jv_builder operand; /* the JSON argument, or an array of several */
    uint32_t operand_depth;
    int64_t index, stop;
    bool appends;
    bool bad_index; /* As in RedisJSON, that is no error unless a match is an array. */
    char arithmetic;

    struct buf targets;          /* struct target, in the order of the document */
    struct target *next, *end;   /* the targets that remain */
    uint64_t changed, unchanged; /* counts of targets; the second is a part of the first */
    struct jv_builder document, results;
};

static void edit_deinit(struct edit *e)
{
    jv_builder_deinit(&e->operand);
    jv_builder_deinit(&e->document);
    jv_builder_deinit(&e->results);
    buf_deinit(&e->targets);
}

static struct bytes operand_of(const struct edit *e)
{
    return buf_bytes(&e->operand.out);
}

static bool put(struct edit *e, struct bytes value)
{
    return json_call_put(e->c, &e->document, value);
}

static bool put_name(struct edit *e, struct bytes name)
{
    if (!json_call_reserve(e->c, &e->document, 1 + name.size)) return false;
    jv_put_string(&e->document, name);
    return true;
}

static bool close_container(struct edit *e, size_t opened)
{
    return jv_close(&e->document, opened, &e->c->meter);
}

/* ---- rewriting a document ---- */

static int compare_targets(const void *x, const void *y)
{
    uint32_t a = ((const struct target *)x)->at, b = ((const struct target *)y)->at;
    return (a > b) - (a < b);
}

static uint32_t offset_of(const struct edit *e, struct bytes node)
{
    return (uint32_t)(node.data - e->c->document.data);
}

static bool collect_targets(struct edit *e)
{
    size_t matches = json_call_count(e->c), count = 0, distinct = 0;
    bool ascending = true;
    /* The charge also covers the searches of result_of. */
    if (!view_sorts(e->c->v, matches)) return false;
    if (!jv_reserve(&e->targets, (matches + 1) * sizeof *e->next, &e->c->meter)) return false;
    struct target *t = (struct target *)e->targets.data;
    for (size_t i = 0; i < matches; i++) {
        struct bytes node = json_call_match(e->c, i);
        if (e->op->types & TYPE(jv_type_of(node))) t[count++] = (struct target){offset_of(e, node)};
    }
    for (size_t i = 1; ascending && i < count; i++) ascending = t[i - 1].at <= t[i].at;
    if (!ascending) qsort(t, count, sizeof *t, compare_targets);
    for (size_t i = 0; i < count; i++)
        if (!distinct || t[i].at != t[distinct - 1].at) t[distinct++] = t[i];
    e->next = t;
    e->end = t + distinct;
    return true;
}

static bool has_target(const struct edit *e, struct bytes node)
{
    return e->next < e->end && e->next->at < offset_of(e, node) + node.size;
}

static bool change(struct edit *e, struct target *t, struct bytes value, uint32_t depth)
{
    size_t before = e->results.out.size;
    if (depth + e->op->nests + e->operand_depth > JSON_DEPTH_MAX)
        return json_call_refuse(e->c, TEXT_TOO_DEEP);
    if (!json_call_reserve(e->c, &e->document, JV_SCALAR_MAX)) return false;
    if (!json_call_reserve(e->c, &e->results, JV_SCALAR_MAX)) return false;
    e->changed++;
    bool done = e->op->change(e, value);
    t->result = (struct json_match){(uint32_t)before, (uint32_t)(e->results.out.size - before)};
    return done;
}

static bool rewrite(struct edit *e, struct bytes node, uint32_t depth);

static bool rewrite_children(struct edit *e, struct bytes node, uint32_t depth)
{
    struct jv_builder *b = &e->document;
    size_t opened = jv_open(b, jv_type_of(node));
    for (uint32_t i = 0, count = jv_count(node); i < count; i++) {
        struct jv_builder before_name = *b;
        if (jv_type_of(node) == JV_OBJECT && !put_name(e, jv_name_at(node, i))) return false;
        size_t before_value = b->out.size;
        if (!rewrite(e, jv_at(node, i), depth + 1)) return false;
        if (b->out.size > before_value) continue;
        b->out.size = before_name.out.size; /* the child was deleted */
        b->starts.size = before_name.starts.size;
    }
    return close_container(e, opened);
}

/* Changes the targets within a node, and then the node itself. */
static bool change_nested(struct edit *e, struct target *t, struct bytes node, uint32_t depth)
{
    struct jv_builder outer = e->document;
    size_t memory = e->c->v->memory;
    e->document = (struct jv_builder){0};
    bool done = rewrite_children(e, node, depth);
    struct jv_builder inner = e->document;
    e->document = outer;
    size_t held = inner.out.capacity + inner.starts.capacity, charged = e->c->v->memory - memory;
    done = done && change(e, t, buf_bytes(&inner.out), depth);
    jv_builder_deinit(&inner);
    view_frees(e->c->v, held < charged ? held : charged);
    return done;
}

/* Puts the new form of a node, which is inside `depth` containers. */
static bool rewrite(struct edit *e, struct bytes node, uint32_t depth)
{
    if (!has_target(e, node)) return put(e, node);
    if (e->next->at != offset_of(e, node)) return rewrite_children(e, node, depth);
    struct target *t = e->next++;
    while (e->op->discards && has_target(e, node)) e->next++;
    return has_target(e, node) ? change_nested(e, t, node, depth) : change(e, t, node, depth);
}

/* The text is limited like the binary form, so that every document can be exported and imported. */
static bool may_store(struct json_call *c, struct bytes document)
{
    size_t text_size = 0;
    if (document.size > JSON_BYTES_MAX / 6 && !jv_text_size(document, &c->meter, &text_size))
        return false;
    return (document.size <= JSON_BYTES_MAX && text_size <= JSON_BYTES_MAX) ||
           json_call_refuse(c, JSON_TOO_LARGE);
}

static bool store(struct json_call *c, struct bytes document)
{
    if (!may_store(c, document)) return false;
    string_value_put_as(c->v, &c->o, OBJECT_JSON, document, c->o.expire_ms);
    return !c->v->missed;
}

/* Applies the operation to the call's matches, and leaves the new document in e->document. */
static bool apply(struct edit *e, const struct operation *op)
{
    e->op = op;
    if (!collect_targets(e)) return false;
    if (e->next == e->end) return true;
    if (!view_work(e->c->v, e->operand.out.size * 5)) return false;
    e->operand_depth = e->operand.out.size ? jv_depth(operand_of(e)) : 0;
    return rewrite(e, e->c->document, 0);
}

static bool store_if_changed(struct edit *e)
{
    struct json_call *c = e->c;
    if (e->changed == e->unchanged) return true;
    if (!may_store(c, buf_bytes(&e->document.out))) return false;
    string_value_update(c->v, &c->o, c->document, buf_bytes(&e->document.out));
    return !c->v->missed;
}

/* Finds the matches of a path in a document that must exist. */
static bool find(struct json_call *c, struct bytes key, struct bytes path)
{
    if (!json_call_compile(c, path) || !json_call_lookup(c, key)) return false;
    if (c->o.type == OBJECT_NONE) return json_call_fail(c, JSON_ERR_NO_KEY);
    return json_call_load(c) && json_call_select(c, JSON_ALL);
}

/* ---- a reply for each match ---- */

/* Returns the reply for match `i`, which is empty for nil. Sets *applied if it was a target. */
static struct bytes result_of(const struct edit *e, size_t i, bool *applied)
{
    const struct target *first = (const struct target *)e->targets.data;
    struct target wanted = {((const struct json_match *)e->c->matches.data)[i].at};
    const struct target *t =
        bsearch(&wanted, first, (size_t)(e->end - first), sizeof wanted, compare_targets);
    *applied = t;
    if (!t || !t->result.size) return (struct bytes){0};
    return bytes_of(e->results.out.data + t->result.at, t->result.size);
}

static void reply_result(struct json_call *c, struct bytes result, enum json_format format)
{
    result.size ? json_call_reply(c, result, format, NULL) : reply_nil(c->out);
}

/* Replies with one text that has an array of all results, as JSON.NUMINCRBY does in RESP2. */
static void reply_joined(struct edit *e)
{
    struct jv_builder b = {0};
    bool applied, ok = true;
    size_t opened = jv_open(&b, JV_ARRAY);
    for (size_t i = 0; ok && i < json_call_count(e->c); i++) {
        struct bytes result = result_of(e, i, &applied);
        ok = jv_builder_reserve(&b, JV_SCALAR_MAX, &e->c->meter);
        applied ? jv_put(&b, result) : jv_put_literal(&b, JV_NULL);
    }
    if (ok && jv_close(&b, opened, &e->c->meter))
        reply_result(e->c, buf_bytes(&b.out), JSON_STRING);
    jv_builder_deinit(&b);
}

/* Applies an operation, stores the document, and replies for each match. For a legacy path, replies
 * only for the last target. */
static void update(struct edit *e, const struct operation *op, enum json_format format)
{
    struct json_call *c = e->c;
    struct bytes last = {0};
    size_t count = json_call_count(c);
    bool applied = false;
    if (!apply(e, op)) return;
    if (c->legacy && !e->changed) return (void)json_call_fail_path(c, op->otherwise);
    for (size_t i = 0; format == JSON_EXPAND && i < count; i++)
        if ((last = result_of(e, i, &applied)).size && !json_call_may_reply(c, last, format))
            return;
    if (!store_if_changed(e)) return;

    if (c->legacy) {
        for (applied = false; !applied;) last = result_of(e, --count, &applied);
        return reply_result(c, last, format);
    }
    if (format == JSON_STRING) return reply_joined(e);
    reply_array(c->out, count);
    for (size_t i = 0; i < count && json_call_may_continue(c); i++)
        reply_result(c, result_of(e, i, &applied), format);
}

/* Defines a command that runs the expression with an edit `e`. */
#define EDIT(name, ...)                                                                            \
    JSON_COMMAND(name, struct edit edit = {c}, *e = &edit; __VA_ARGS__; edit_deinit(e))

/* ---- SET, MSET and MERGE ---- */

static bool replace(struct edit *e, struct bytes value)
{
    (void)value;
    return put(e, operand_of(e));
}
static const struct operation replacing = {replace, ANY_TYPE, .discards = true};

/* Puts the members of `from`, or its elements in [start, end). */
static bool put_children(struct edit *e, struct bytes from, uint32_t start, uint32_t end)
{
    for (uint32_t i = start; i < end; i++) {
        if (jv_type_of(from) == JV_OBJECT && !put_name(e, jv_name_at(from, i))) return false;
        if (!put(e, jv_at(from, i))) return false;
    }
    return true;
}

static bool add_member(struct edit *e, struct bytes object)
{
    struct bytes name;
    (void)jpath_last_name(e->c->path, &name);
    size_t opened = jv_open(&e->document, JV_OBJECT);
    return put_children(e, object, 0, jv_count(object)) && put_name(e, name) &&
           put(e, operand_of(e)) && close_container(e, opened);
}
static const struct operation adding = {add_member, TYPE(JV_OBJECT), .nests = true};

/* Implements RFC 7386. `value` is empty if the member is new. */
static bool merge_patch(struct edit *e, struct bytes value, struct bytes patch)
{
    if (jv_type_of(patch) != JV_OBJECT) return put(e, patch);
    uint32_t count = value.size && jv_type_of(value) == JV_OBJECT ? jv_count(value) : 0;
    size_t opened = jv_open(&e->document, JV_OBJECT);
    struct bytes other;
    bool ok = view_sorts(e->c->v, (uint64_t)count + jv_count(patch)) &&
              view_work(e->c->v, patch.size / 4);
    for (uint32_t i = 0; ok && i < count; i++) {
        struct bytes name = jv_name_at(value, i), old = jv_at(value, i);
        if (!jv_member(patch, name, &other))
            ok = put_name(e, name) && put(e, old);
        else if (jv_type_of(other) != JV_NULL)
            ok = put_name(e, name) && merge_patch(e, old, other);
    }
    for (uint32_t i = 0; ok && i < jv_count(patch); i++) {
        struct bytes name = jv_name_at(patch, i), added = jv_at(patch, i);
        if (jv_type_of(added) != JV_NULL && !(count && jv_member(value, name, &other)))
            ok = put_name(e, name) && merge_patch(e, (struct bytes){0}, added);
    }
    return ok && close_container(e, opened);
}

static bool merge(struct edit *e, struct bytes value)
{
    return merge_patch(e, value, operand_of(e));
}
static const struct operation merging = {merge, ANY_TYPE};

enum condition { ALWAYS, IF_ABSENT, IF_PRESENT };

/* Creates the member that a path without a match names, if its object exists. */
static bool create_member(struct edit *e)
{
    struct json_call *c = e->c;
    struct bytes name;
    if (!jpath_is_singular(c->path))
        return json_call_fail(c, "ERR wrong static path: only a path of single names and indexes "
                                 "can create a member");
    if (!jpath_last_name(c->path, &name)) return json_call_fail(c, "ERR array index out of range");
    return json_call_select(c, JSON_PARENTS) && apply(e, &adding);
}

/* Runs `op` with the arguments key, path and value, or creates the value if it is absent. Leaves
 * e->changed 0, without a reply, if the condition fails or the value has no parent. */
static bool assign(struct edit *e, const struct bytes args[3], const struct operation *op,
                   enum condition when)
{
    struct json_call *c = e->c;
    if (!json_call_compile(c, args[1]) || !json_call_lookup(c, args[0])) return false;
    if (!json_call_parse(c, args[2], &e->operand)) return false;
    bool root = jpath_is_root(c->path), exists = c->o.type != OBJECT_NONE;
    if (when == (exists ? IF_ABSENT : IF_PRESENT) && (root || !exists)) return true;
    if (root && (!exists || op == &replacing)) {
        e->changed = 1;
        return store(c, operand_of(e));
    }
    if (!exists) return json_call_fail(c, "ERR new objects must be created at the root");

    if (!json_call_load(c) || !json_call_select(c, JSON_ALL)) return false;
    if (when == (json_call_count(c) ? IF_ABSENT : IF_PRESENT)) return true;
    return (json_call_count(c) ? apply(e, op) : create_member(e)) && store_if_changed(e);
}

static void set(struct edit *e, const struct cmd_args *a, const struct operation *op)
{
    enum condition when = ALWAYS;
    for (uint32_t i = 4; i < a->count; i++) {
        bool nx = bytes_equal_nocase(a->v[i], "nx"), xx = bytes_equal_nocase(a->v[i], "xx");
        if (bytes_equal_nocase(a->v[i], "fpha"))
            return reply_error(e->c->out, "ERR FPHA is not supported by synod, which stores "
                                          "numbers exactly");
        if (when != ALWAYS || (!nx && !xx)) return reply_error(e->c->out, ERR_SYNTAX);
        when = nx ? IF_ABSENT : IF_PRESENT;
    }
    if (assign(e, a->v + 1, op, when)) (e->changed ? reply_ok : reply_nil)(e->c->out);
}
EDIT(set, set(e, a, &replacing))
EDIT(merge, set(e, a, &merging))

/* Runs one triple of JSON.MSET, and releases its working memory. */
static bool assign_one(struct view *v, const struct bytes args[3], int64_t *path_ns,
                       struct reply *out)
{
    size_t memory = v->memory;
    struct json_call c = json_call_begin(v, out);
    struct edit e = {&c};
    c.path_ns = *path_ns;
    bool done = assign(&e, args, &replacing, ALWAYS) &&
                (e.changed || json_call_fail_path(&c, " and has no object as its parent"));
    *path_ns = c.path_ns;
    edit_deinit(&e);
    json_call_end(&c);
    view_frees(v, v->memory - memory);
    return done;
}

/* A later triple may depend on an earlier one, so an error undoes the writes before it. */
static void cmd_mset(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct lookahead l = {0};
    struct object o;
    if (a->count % 3 != 1)
        return reply_error(out, "ERR wrong number of arguments for 'json.mset' command");
    for (uint32_t i = 1; i < a->count && lookahead_continue(v, &l); i += 3)
        (void)object_get_stored(v, v->db, a->v[i], &o);
    lookahead_end(v, &l);

    struct view_mark before = view_mark(v);
    bool done = !v->missed;
    int64_t path_ns = 0;
    for (uint32_t i = 1; done && i < a->count; i += 3)
        done = assign_one(v, a->v + i, &path_ns, out);
    if (done)
        reply_ok(out);
    else if (!v->missed)
        object_rewind_except_expiry(v, before);
}

/* ---- DEL and CLEAR ---- */

static bool erase(struct edit *e, struct bytes value)
{
    (void)e;
    (void)value;
    return true;
}
static const struct operation erasing = {erase, ANY_TYPE, .discards = true};

/* As in RedisJSON, the key is deleted when its last member or element is. */
static void del(struct edit *e, const struct cmd_args *a)
{
    struct json_call *c = e->c;
    if (!json_call_compile(c, json_call_path_at(a, 2)) || !json_call_lookup(c, a->v[1])) return;
    if (c->o.type == OBJECT_NONE) return reply_i64(c->out, 0);
    if (a->count > 3) return reply_error(c->out, ERR_SYNTAX);
    if (jpath_is_root(c->path))
        e->changed = 1;
    else if (!json_call_load(c) || !json_call_select(c, JSON_ALL) || !apply(e, &erasing))
        return;
    if (e->changed && (!e->document.out.size || !jv_count(buf_bytes(&e->document.out)))) {
        notify_record(c->v, EVENT_WROTE, c->o.key);
        object_delete(c->v, &c->o);
    } else if (!store_if_changed(e)) {
        return;
    }
    reply_i64(c->out, (int64_t)e->changed);
}
EDIT(del, del(e, a))

static bool clear_value(struct edit *e, struct bytes value)
{
    if (jv_is_number(value) ? jv_number(value) == 0 : jv_count(value) == 0) {
        e->unchanged++;
        return put(e, value);
    }
    if (jv_is_number(value)) {
        jv_put_integer(&e->document, 0);
        return true;
    }
    return close_container(e, jv_open(&e->document, jv_type_of(value)));
}
static const struct operation clearing = {clear_value, NUMBERS | TYPE(JV_ARRAY) | TYPE(JV_OBJECT),
                                          .discards = true};

static void clear(struct edit *e, const struct cmd_args *a)
{
    if (a->count > 3) return reply_error(e->c->out, ERR_SYNTAX);
    if (find(e->c, a->v[1], json_call_path_at(a, 2)) && apply(e, &clearing) && store_if_changed(e))
        reply_i64(e->c->out, (int64_t)(e->changed - e->unchanged));
}
EDIT(clear, clear(e, a))

/* ---- scalars ---- */

static bool toggle_value(struct edit *e, struct bytes value)
{
    enum jv_type now = jv_type_of(value) == JV_TRUE ? JV_FALSE : JV_TRUE;
    jv_put_literal(&e->document, now);
    e->c->legacy ? jv_put_literal(&e->results, now) : jv_put_integer(&e->results, now == JV_TRUE);
    return true;
}
static const struct operation toggling = {toggle_value, TYPE(JV_FALSE) | TYPE(JV_TRUE),
                                          " or not a bool"};
EDIT(toggle,
     if (find(c, a->v[1], a->v[2])) update(e, &toggling, c->legacy ? JSON_STRINGS : JSON_RESP))

/* Returns false after an overflow. The exponent is not negative. */
static bool integer_power(__int128 base, __int128 exponent, __int128 *out)
{
    for (*out = 1; exponent; exponent /= 2) {
        if (exponent % 2 && __builtin_mul_overflow(*out, base, out)) return false;
        if (exponent > 1 && __builtin_mul_overflow(base, base, &base)) return false;
    }
    return true;
}

/* The result must fit in an int64, unless an operand is already above that range. */
static bool compute_integers(char arithmetic, __int128 x, __int128 y, __int128 *out)
{
    *out = x + y;
    if (arithmetic == '*' && __builtin_mul_overflow(x, y, out)) return false;
    if (arithmetic == '^' && !integer_power(x, y, out)) return false;
    return *out >= INT64_MIN && *out <= (x > INT64_MAX || y > INT64_MAX ? UINT64_MAX : INT64_MAX);
}

static bool compute(struct edit *e, struct bytes value)
{
    struct bytes by = operand_of(e);
    double x = jv_number(value), y = jv_number(by);
    if (jv_type_of(value) == JV_INTEGER && jv_type_of(by) == JV_INTEGER &&
        (e->arithmetic != '^' || y >= 0)) {
        __int128 whole;
        if (!compute_integers(e->arithmetic, jv_integer(value), jv_integer(by), &whole))
            return json_call_fail(e->c, ERR_NUMERIC);
        jv_put_integer(&e->document, whole);
        jv_put_integer(&e->results, whole);
        return true;
    }
    double result = e->arithmetic == '+' ? x + y : e->arithmetic == '*' ? x * y : pow(x, y);
    if (!isfinite(result))
        return json_call_fail(e->c, isnan(result) ? "ERR result is not a number" : ERR_NUMERIC);
    jv_put_double(&e->document, result);
    jv_put_double(&e->results, result);
    return true;
}
static const struct operation computing = {compute, NUMBERS, " or does not contains a number"};

static void calculate(struct edit *e, const struct cmd_args *a, char arithmetic)
{
    struct json_call *c = e->c;
    e->arithmetic = arithmetic;
    if (!find(c, a->v[1], a->v[2]) || !json_call_parse(c, a->v[3], &e->operand)) return;
    if (!jv_is_number(operand_of(e))) return reply_error(c->out, "ERR bad input number");
    c->legacy &= c->out->version == 2;
    update(e, &computing, c->out->version == 2 ? JSON_STRING : JSON_RESP);
}
EDIT(numincrby, calculate(e, a, '+'))
EDIT(nummultby, calculate(e, a, '*'))
EDIT(numpowby, calculate(e, a, '^'))

static bool append_text(struct edit *e, struct bytes value)
{
    struct bytes more = jv_string(operand_of(e));
    if (!json_call_reserve(e->c, &e->document, value.size + more.size)) return false;
    jv_put_string(&e->document, jv_string(value));
    buf_append_bytes(&e->document.out, more);
    jv_put_integer(&e->results, jv_string(value).size + more.size);
    return true;
}
static const struct operation appending = {append_text, TYPE(JV_STRING), " or not a string"};

static void strappend(struct edit *e, const struct cmd_args *a)
{
    struct json_call *c = e->c;
    if (a->count > 4) return reply_error(c->out, ERR_SYNTAX);
    if (!find(c, a->v[1], a->count == 4 ? a->v[2] : BYTES("."))) return;
    if (!json_call_parse(c, a->v[a->count - 1], &e->operand)) return;
    if (jv_type_of(operand_of(e)) != JV_STRING)
        return reply_error(c->out, "WRONGTYPE wrong type of value - expected string");
    update(e, &appending, JSON_RESP);
}
EDIT(strappend, strappend(e, a))

/* ---- arrays ---- */

#define NOT_AN_ARRAY " or not an array"

static bool insert(struct edit *e, struct bytes array)
{
    uint32_t count = jv_count(array), added = jv_count(operand_of(e));
    int64_t at = e->appends ? count : e->index < 0 ? e->index + count : e->index;
    if (at < 0 || at > count) return json_call_fail(e->c, "ERR index out of bounds");
    jv_put_integer(&e->results, count + added);
    size_t opened = jv_open(&e->document, JV_ARRAY);
    return put_children(e, array, 0, (uint32_t)at) && put_children(e, operand_of(e), 0, added) &&
           put_children(e, array, (uint32_t)at, count) && close_container(e, opened);
}
static const struct operation inserting = {insert, TYPE(JV_ARRAY), NOT_AN_ARRAY};

/* Inserts the arguments from index `first` on. */
static void insert_values(struct edit *e, const struct cmd_args *a, uint32_t first)
{
    struct json_call *c = e->c;
    if (!find(c, a->v[1], a->v[2])) return;
    size_t opened = jv_open(&e->operand, JV_ARRAY);
    for (uint32_t i = first; i < a->count; i++)
        if (!json_call_reserve(c, &e->operand, 0) || !json_call_parse(c, a->v[i], &e->operand))
            return;
    if (jv_close(&e->operand, opened, &c->meter)) update(e, &inserting, JSON_RESP);
}
EDIT(arrappend, e->appends = true; insert_values(e, a, 3))
EDIT(arrinsert, if (json_call_integer(c, a->v[3], &e->index)) insert_values(e, a, 4))

/* Returns the position nearest to an index, in an array that is not empty. */
static uint32_t nearest(int64_t index, uint32_t count)
{
    if (index < 0) index += count;
    return index < 0 ? 0 : index >= count ? count - 1 : (uint32_t)index;
}

static bool pop(struct edit *e, struct bytes array)
{
    uint32_t count = jv_count(array);
    if (e->bad_index) return json_call_fail(e->c, ERR_NOT_INTEGER);
    if (!count) {
        e->unchanged++;
        return put(e, array);
    }
    uint32_t at = nearest(e->index, count);
    size_t opened = jv_open(&e->document, JV_ARRAY);
    return json_call_put(e->c, &e->results, jv_at(array, at)) && put_children(e, array, 0, at) &&
           put_children(e, array, at + 1, count) && close_container(e, opened);
}
static const struct operation popping = {pop, TYPE(JV_ARRAY), NOT_AN_ARRAY};

static void arrpop(struct edit *e, const struct cmd_args *a)
{
    struct json_call *c = e->c;
    enum json_format format = JSON_STRINGS;
    uint32_t at = a->count > 3 && bytes_equal_nocase(a->v[2], "format") ? 4 : 2;
    if (at == 4 && !json_call_format(c, a->v[3], JSON_STRINGS, &format)) return;
    if (at == 4 && c->out->version == 2) return reply_error(c->out, JSON_ERR_FORMAT);
    if (a->count > at + 2) return reply_error(c->out, ERR_SYNTAX);
    e->index = -1;
    e->bad_index = at + 1 < a->count && !bytes_to_i64(a->v[at + 1], &e->index);
    if (!find(c, a->v[1], at < a->count || at == 2 ? json_call_path_at(a, at) : BYTES("$"))) return;
    if (at == 4 && c->legacy) return reply_error(c->out, "ERR FORMAT requires a path with $");
    update(e, &popping, format);
}
EDIT(arrpop, arrpop(e, a))

static bool trim(struct edit *e, struct bytes array)
{
    uint32_t count = jv_count(array), start = 0, end = 0;
    if (count && e->index < count) {
        start = nearest(e->index, count);
        end = nearest(e->stop, count) + 1;
    }
    if (end < start) end = start;
    jv_put_integer(&e->results, end - start);
    e->unchanged += end - start == count;
    size_t opened = jv_open(&e->document, JV_ARRAY);
    return put_children(e, array, start, end) && close_container(e, opened);
}
static const struct operation trimming = {trim, TYPE(JV_ARRAY), NOT_AN_ARRAY};

static void arrtrim(struct edit *e, const struct cmd_args *a)
{
    if (json_call_integer(e->c, a->v[3], &e->index) && json_call_integer(e->c, a->v[4], &e->stop) &&
        find(e->c, a->v[1], a->v[2]))
        update(e, &trimming, JSON_RESP);
}
EDIT(arrtrim, arrtrim(e, a))

/* ---- command table ---- */

#define ADDS    (CMD_WRITE | CMD_DENYOOM)
#define REMOVES CMD_WRITE
#define WRITES(name, function, arity, flags, summary_text, syntax_text, ...)                       \
    {                                                                                              \
        "json." name, NULL, arity, flags, JSON_KEY,                                                \
            .fn = function, .complexity = "O(N) where N is the size of the document",              \
            .summary = summary_text, .syntax = syntax_text, __VA_ARGS__                            \
    }

const struct command json_write_commands[] = {
    WRITES("arrappend", cmd_arrappend, -4, ADDS, "Appends values to an array in a document",
           "key path json [json ...]"),
    WRITES("arrinsert", cmd_arrinsert, -5, ADDS, "Inserts values into an array in a document",
           "key path index json [json ...]"),
    WRITES("arrpop", cmd_arrpop, -2, REMOVES, "Removes and returns an element of an array",
           "key [path [index]]"),
    WRITES("arrtrim", cmd_arrtrim, 5, REMOVES, "Keeps only a range of an array in a document",
           "key path start stop"),
    WRITES("clear", cmd_clear, -2, REMOVES, "Empties arrays and objects, and sets numbers to 0",
           "key [path]"),
    WRITES("del", cmd_del, -2, REMOVES, "Deletes values from a document", "key [path]"),
    WRITES("forget", cmd_del, -2, REMOVES, "Deletes values from a document, like JSON.DEL",
           "key [path]", .event = "json.del"),
    WRITES("merge", cmd_merge, 4, ADDS, "Applies a merge patch (RFC 7386) to a document",
           "key path json"),
    {"json.mset", NULL, -4, ADDS, .first = 1, .last = -1, .step = 3, JSON_ROW, .fn = cmd_mset,
     .complexity = "O(N) where N is the total size of the documents",
     .summary = "Atomically sets values in one or more documents",
     .syntax = "key path json [key path json ...]"},
    WRITES("numincrby", cmd_numincrby, 4, ADDS, "Adds to a number in a document",
           "key path number"),
    WRITES("nummultby", cmd_nummultby, 4, ADDS, "Multiplies a number in a document",
           "key path number"),
    WRITES("numpowby", cmd_numpowby, 4, ADDS, "Raises a number in a document to a power",
           "key path number"),
    WRITES("set", cmd_set, -4, ADDS, "Creates a document, or sets a value in one",
           "key path json [NX | XX]"),
    WRITES("strappend", cmd_strappend, -3, ADDS, "Appends to a string in a document",
           "key [path] json-string"),
    WRITES("toggle", cmd_toggle, 3, CMD_WRITE, "Negates a boolean in a document", "key path"),
};
const size_t json_write_command_count = COUNT_OF(json_write_commands);
