#include "redis/types/set_options.h"
#include "base/array.h"
#include "redis/encoding/string_value.h"

struct option_spec {
    const char *name;
    uint32_t option;
    uint32_t excludes; /* options that conflict with this one */
    bool has_value;
};

static const struct option_spec option_specs[] = {
    {"ex", SET_EX, (SET_TIMES & ~SET_EX) | SET_KEEPTTL | SET_PERSIST, true},
    {"px", SET_PX, (SET_TIMES & ~SET_PX) | SET_KEEPTTL | SET_PERSIST, true},
    {"exat", SET_EXAT, (SET_TIMES & ~SET_EXAT) | SET_KEEPTTL | SET_PERSIST, true},
    {"pxat", SET_PXAT, (SET_TIMES & ~SET_PXAT) | SET_KEEPTTL | SET_PERSIST, true},
    {"keepttl", SET_KEEPTTL, SET_TIMES | SET_PERSIST, false},
    {"persist", SET_PERSIST, SET_TIMES | SET_KEEPTTL | SET_ENX, false},
    {"enx", SET_ENX, SET_PERSIST, false},
    {"nx", SET_NX, SET_CONDITIONS & ~SET_NX, false},
    {"xx", SET_XX, SET_CONDITIONS & ~SET_XX, false},
    {"ifeq", SET_IFEQ, SET_CONDITIONS & ~SET_IFEQ, true},
    {"ifne", SET_IFNE, SET_CONDITIONS & ~SET_IFNE, true},
    {"ifdeq", SET_IFDEQ, SET_CONDITIONS & ~SET_IFDEQ, true},
    {"ifdne", SET_IFDNE, SET_CONDITIONS & ~SET_IFDNE, true},
    {"get", SET_GET, 0, false},
    {"byint", SET_BYINT, SET_BYFLOAT, true},
    {"byfloat", SET_BYFLOAT, SET_BYINT, true},
    {"lbound", SET_LBOUND, 0, true},
    {"ubound", SET_UBOUND, 0, true},
    {"saturate", SET_SATURATE, 0, false},
};

static void keep_value(struct set_options *o, uint32_t option, struct bytes value)
{
    if (option & SET_TIMES) o->time = value;
    if (option & (SET_IFEQ | SET_IFNE)) o->compare = value;
    if (option & (SET_BYINT | SET_BYFLOAT)) o->by = value;
    if (option & SET_LBOUND) o->lower = value;
    if (option & SET_UBOUND) o->upper = value;
}

bool set_options_parse(const struct cmd_args *a, uint32_t from, uint32_t allowed,
                       struct set_options *o, struct reply *out)
{
    *o = (struct set_options){0};
    for (uint32_t i = from; i < a->count; i++) {
        const struct option_spec *w = option_specs, *end = option_specs + COUNT_OF(option_specs);
        while (w < end && !bytes_equal_nocase(a->v[i], w->name)) w++;
        if (w == end || !(w->option & allowed) || (w->excludes & o->given) ||
            (allowed & SET_NO_REPEATS && w->option & o->given) ||
            (w->has_value && ++i == a->count)) {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
        if (w->option & (SET_IFDEQ | SET_IFDNE) && !bytes_to_hex64(a->v[i], &o->digest)) {
            reply_error(out, "ERR must be exactly 16 hexadecimal characters");
            return false;
        }
        keep_value(o, w->option, a->v[i]);
        o->given |= w->option;
    }
    return true;
}

bool set_options_expiry(const struct view *v, const struct set_options *o, const char *command,
                        int64_t *ms, struct reply *out)
{
    int64_t t;
    if (!bytes_to_i64(o->time, &t)) {
        reply_error(out, ERR_NOT_INTEGER);
        return false;
    }
    bool seconds = o->given & (SET_EX | SET_EXAT), relative = o->given & (SET_EX | SET_PX);
    if (t <= 0 || (seconds && __builtin_mul_overflow(t, (int64_t)1000, &t)) ||
        (relative && __builtin_add_overflow(t, view_ttl_base_ms(v), &t))) {
        reply_errorf(out, ERR_EXPIRE, command);
        return false;
    }
    *ms = relative ? t : view_time_from_unix(v, t);
    return true;
}

void set_options_note_end(const struct view *v, const struct set_options *o, struct bytes key,
                          int64_t ms)
{
    view_note_end(v, key, nullptr, ms, o->given & (SET_EX | SET_PX));
}

bool set_options_check(struct view *v, const struct object *o, const struct set_options *opt,
                       bool *satisfied)
{
    bool exists = o->type != OBJECT_NONE, equal = false;
    uint64_t digest = 0;
    if (exists && opt->given & (SET_IFEQ | SET_IFNE) &&
        !string_value_equals(v, o, opt->compare, &equal))
        return false;
    if (exists && opt->given & (SET_IFDEQ | SET_IFDNE)) {
        if (!string_value_digest(v, o, &digest)) return false;
        equal = digest == opt->digest;
    }
    *satisfied = true;
    if (opt->given & SET_NX) *satisfied = !exists;
    if (opt->given & SET_XX) *satisfied = exists;
    if (opt->given & (SET_IFEQ | SET_IFDEQ)) *satisfied = equal;
    if (opt->given & (SET_IFNE | SET_IFDNE)) *satisfied = !equal;
    return true;
}
