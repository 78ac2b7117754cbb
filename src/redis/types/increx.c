/* INCREX: a counter with bounds and an expiry, as needed by rate limiters. An increment that would
 * leave the bounds changes nothing. With SATURATE, the value is clamped to the bound instead. */
#include "redis/types/increx.h"
#include "redis/types/set_options.h"
#include "redis/encoding/string_value.h"

#include <float.h>
#include <math.h>

#define ALLOWED                                                                                    \
    (SET_TIMES | SET_PERSIST | SET_ENX | SET_BYINT | SET_BYFLOAT | SET_LBOUND | SET_UBOUND |       \
     SET_SATURATE | SET_NO_REPEATS)
#define ERR_BOUNDS "ERR LBOUND can't be greater than UBOUND"

struct integer_args {
    int64_t by, lower, upper;
};
struct float_args {
    long double by, lower, upper;
};

static bool parse_integer(struct bytes text, const char *name, int64_t *n, struct reply *out)
{
    if (!text.data || bytes_to_i64(text, n)) return true;
    reply_errorf(out, "ERR %s is not an integer or out of range", name);
    return false;
}

static bool parse_float(struct bytes text, const char *name, long double *n, struct reply *out)
{
    if (!text.data || bytes_to_double(text, n)) return true;
    reply_errorf(out, "ERR %s is not a valid float", name);
    return false;
}

/* ---- applying the increment ---- */

/* Stores the new value with the expiry that the options select. */
static void put(struct view *v, const struct object *o, const struct set_options *opt,
                int64_t given_ms, struct bytes text)
{
    bool keeps =
        !(opt->given & (SET_TIMES | SET_PERSIST)) || (opt->given & SET_ENX && o->expire_ms >= 0);
    if (!keeps && given_ms >= 0 && given_ms <= view_expiry_ms(v)) return object_delete(v, o);
    if (!keeps) set_options_note_end(v, opt, o->key, given_ms);
    object_put_string(v, o, text, keeps ? o->expire_ms : given_ms);
    if (opt->given & SET_PERSIST && o->expire_ms >= 0) notify_record(v, EVENT_PERSISTS, o->key);
}

static void add_integer(struct view *v, const struct object *o, const struct set_options *opt,
                        const struct integer_args *n, int64_t expire_ms, struct reply *out)
{
    char text[REPLY_I64_MAX];
    int64_t old = 0, by;
    if (o->type != OBJECT_NONE && !bytes_to_i64(o->string, &old)) {
        reply_error(out, ERR_NOT_INTEGER);
        return;
    }
    __int128 sum = (__int128)old + n->by;
    bool within = sum >= n->lower && sum <= n->upper;
    if (!within) sum = !(opt->given & SET_SATURATE) ? old : sum < n->lower ? n->lower : n->upper;
    if (__builtin_sub_overflow((int64_t)sum, old, &by)) {
        reply_error(out, "ERR applied increment would overflow");
        return;
    }
    if (within || opt->given & SET_SATURATE)
        put(v, o, opt, expire_ms, bytes_of(text, reply_format_i64(text, (int64_t)sum)));
    reply_array(out, 2);
    reply_i64(out, (int64_t)sum);
    reply_i64(out, by);
}

static void reply_float(struct reply *out, long double n)
{
    char text[REPLY_HUMAN_MAX];
    if (out->version == 2)
        reply_bulk(out, bytes_of(text, reply_format_human(text, n)));
    else
        reply_double(out, n);
}

static void add_float(struct view *v, const struct object *o, const struct set_options *opt,
                      const struct float_args *n, int64_t expire_ms, struct reply *out)
{
    char text[REPLY_HUMAN_MAX];
    long double old = 0;
    if (o->type != OBJECT_NONE && !string_value_to_double(v, o, &old)) {
        reply_error(out, ERR_NOT_FLOAT);
        return;
    }
    if (!isfinite(old)) {
        reply_error(out, "ERR value cannot be Infinity");
        return;
    }
    long double sum = old + n->by;
    bool within = sum >= n->lower && sum <= n->upper;
    if (!within) sum = !(opt->given & SET_SATURATE) ? old : sum < n->lower ? n->lower : n->upper;
    long double by = sum - old;
    if (!isfinite(by)) {
        reply_error(out, "ERR increment would produce NaN or Infinity");
        return;
    }
    if (within || opt->given & SET_SATURATE)
        put(v, o, opt, expire_ms, bytes_of(text, reply_format_human(text, sum)));
    reply_array(out, 2);
    reply_float(out, sum);
    reply_float(out, by);
}

/* ---- the command ---- */

/* Parses the increment and the bounds. Returns false after an error reply. */
static bool parse_numbers(const struct set_options *opt, struct integer_args *w,
                          struct float_args *b, struct reply *out)
{
    *w = (struct integer_args){1, INT64_MIN, INT64_MAX};
    *b = (struct float_args){1, -LDBL_MAX, LDBL_MAX};
    if (!(opt->given & SET_BYFLOAT)) {
        if (!parse_integer(opt->by, "Increment", &w->by, out) ||
            !parse_integer(opt->lower, "LBOUND", &w->lower, out) ||
            !parse_integer(opt->upper, "UBOUND", &w->upper, out))
            return false;
        if (w->lower > w->upper) reply_error(out, ERR_BOUNDS);
        return w->lower <= w->upper;
    }
    if (!parse_float(opt->by, "Increment", &b->by, out) ||
        !parse_float(opt->lower, "LBOUND", &b->lower, out) ||
        !parse_float(opt->upper, "UBOUND", &b->upper, out))
        return false;
    if (!isfinite(b->by))
        return reply_error(out, "ERR BYFLOAT increment cannot be Infinity"), false;
    b->lower = fmaxl(b->lower, -LDBL_MAX); /* an infinite bound is the same as none */
    b->upper = fminl(b->upper, LDBL_MAX);
    if (b->lower > b->upper) reply_error(out, ERR_BOUNDS);
    return b->lower <= b->upper;
}

void increx_command(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct set_options opt;
    struct integer_args w;
    struct float_args b;
    struct object o;
    int64_t expire_ms = -1;

    if (!set_options_parse(a, 2, ALLOWED, &opt, out) || !parse_numbers(&opt, &w, &b, out)) return;
    if (opt.given & SET_ENX && !(opt.given & SET_TIMES)) {
        reply_error(out, "ERR ENX flag requires an expiration");
        return;
    }
    if ((opt.given & SET_TIMES) && !set_options_expiry(v, &opt, "increx", &expire_ms, out)) return;
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    if (opt.given & SET_BYFLOAT)
        add_float(v, &o, &opt, &b, expire_ms, out);
    else
        add_integer(v, &o, &opt, &w, expire_ms, out);
}
