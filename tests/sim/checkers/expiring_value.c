#include "sim/checkers/expiring_value.h"

#include "base/array.h"
#include "base/hash.h"
#include "base/mem.h"
#include "rdb/read.h"
#include "redis/encoding/stream_rows.h"

struct expiring_field {
    uint64_t name, value; /* digests */
    int64_t expire_ms;    /* -1 if it has none */
};

static struct expiring_field *field_find(const struct expiring_value *v, uint64_t name)
{
    for (size_t i = 0; i < v->fields; i++)
        if (v->field[i].name == name) return &v->field[i];
    return NULL;
}

/* ---- reading a dump ---- */

static bool is(struct bytes arg, const char *word)
{
    return bytes_equal_nocase(arg, word);
}

static bool is_number(struct bytes arg, int64_t expected)
{
    int64_t number;
    return bytes_to_i64(arg, &number) && number == expected;
}

/* A dump has a stream's settings for tokens, even if they are the defaults, while it has a token.
 * The commands are XRESTORE key TOKEN ... and XRESTORE key IDMP seconds max-size added duplicates.
 */
static bool depends_on_tokens(const struct rdb_command *c)
{
    if (!is(c->arg[0], "xrestore")) return false;
    if (!is(c->arg[2], "idmp")) return is(c->arg[2], "token");
    return is_number(c->arg[3], STREAM_IDMP_DEFAULT) && is_number(c->arg[4], STREAM_IDMP_DEFAULT) &&
           is_number(c->arg[5], 0);
}

/* The reader converts a hash to HSET key name value ... and HPEXPIREAT key ms FIELDS 1 name. */
static bool on_command(void *ctx, const struct rdb_command *c)
{
    struct expiring_value *v = ctx;
    if (!c->count || depends_on_tokens(c)) return true;
    if (is(c->arg[0], "hpexpireat")) {
        struct expiring_field *field = field_find(v, hash64(c->arg[5], 0));
        return field && bytes_to_i64(c->arg[2], &field->expire_ms);
    }
    if (!is(c->arg[0], "hset")) {
        for (uint32_t i = 0; i < c->count; i++) v->digest = hash64(c->arg[i], v->digest) | 1;
        return true;
    }
    for (uint32_t i = 2; i + 1 < c->count; i += 2) {
        ARRAY_RESERVE(v->field, v->capacity, v->fields + 1);
        v->field[v->fields++] =
            (struct expiring_field){hash64(c->arg[i], 0), hash64(c->arg[i + 1], 0), -1};
    }
    return true;
}

static struct bytes take_dump(void *ctx)
{
    struct bytes *rest = ctx, all = *rest;
    *rest = (struct bytes){0};
    return all;
}

struct expiring_value expiring_value_of(struct bytes dump, int64_t expire_ms)
{
    struct expiring_value v = {.digest = 1, .expire_ms = expire_ms};
    if (!dump.size) return (struct expiring_value){0};
    int kind = rdb_kind_of_value(dump);
    if (kind == RDB_KIND_HASH || kind == RDB_KIND_STREAM) {
        struct bytes rest = dump;
        struct rdb_parts parts = {.expire_ms = -1, .next = take_dump, .ctx = &rest};
        struct rdb_reading reading = {{.exact_streams = true}, on_command, .ctx = &v};
        if (rdb_parts_read(&parts, &reading)) return v;
        v.fields = 0; /* a value that the reader rejects must be equal byte for byte */
    }
    v.digest = hash64(dump, 0) | 1;
    return v;
}

void expiring_value_deinit(struct expiring_value *v)
{
    mem_free(v->field);
    *v = (struct expiring_value){0};
}

/* ---- comparing ---- */

static bool has_expired(int64_t expire_ms, int64_t now_ms)
{
    return expire_ms >= 0 && expire_ms <= now_ms;
}

static bool shows_expiry(int64_t expire_ms, int64_t shown_ms, int64_t shift_ms)
{
    return shown_ms <= expire_ms && shown_ms >= expire_ms - shift_ms;
}

bool expiring_value_is_gone(const struct expiring_value *v, int64_t now_ms)
{
    if (!v->digest || has_expired(v->expire_ms, now_ms)) return true;
    for (size_t i = 0; i < v->fields; i++)
        if (!has_expired(v->field[i].expire_ms, now_ms)) return false;
    return v->fields > 0;
}

/* Returns true if `other` has each field of `v` that is alive at `now_ms`. */
static bool has_live_fields(const struct expiring_value *other, const struct expiring_value *v,
                            int64_t now_ms)
{
    for (size_t i = 0; i < v->fields; i++)
        if (!has_expired(v->field[i].expire_ms, now_ms) && !field_find(other, v->field[i].name))
            return false;
    return true;
}

bool expiring_value_matches(const struct expiring_value *model, const struct expiring_value *copy,
                            int64_t now_ms, int64_t shift_ms)
{
    if (!model->digest || !copy->digest)
        return expiring_value_is_gone(model, now_ms) && expiring_value_is_gone(copy, now_ms);
    if (model->digest != copy->digest || !shows_expiry(model->expire_ms, copy->expire_ms, shift_ms))
        return false;
    for (size_t i = 0; i < model->fields; i++) {
        const struct expiring_field *f = &model->field[i], *shown = field_find(copy, f->name);
        if (shown &&
            (shown->value != f->value || !shows_expiry(f->expire_ms, shown->expire_ms, shift_ms)))
            return false;
    }
    return has_live_fields(copy, model, now_ms) && has_live_fields(model, copy, now_ms);
}

bool expiring_value_has_shrunk(const struct expiring_value *before,
                               const struct expiring_value *after, int64_t now_ms)
{
    return before->digest && expiring_value_matches(before, after, now_ms, 0) &&
           has_live_fields(before, after, -1);
}
