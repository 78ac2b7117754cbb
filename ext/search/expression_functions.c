/* The functions of expressions. Strings are bytes, and times are Unix seconds in UTC. Like
 * RediSearch's, a function of numbers gives NaN or null for an argument that is not a number. */
#include "ext/search/expression.h"
#include "base/array.h"
#include "ext/search/term.h"

#include <math.h>
#include <time.h>

static bool give_number(struct cell *out, double number)
{
    *out = cell_of_number(number);
    return true;
}

static bool give_null(struct cell *out)
{
    *out = (struct cell){.type = CELL_NULL};
    return true;
}

/* Moves the contents of a temporary buffer into the result. `memory` is the view's working memory
 * before the buffer was charged. */
static bool give_buffer(const struct expression_call *c, enum cell_type type, struct buf *b,
                        size_t memory, struct cell *out)
{
    size_t charged = c->search->view->memory - memory;
    *out = (struct cell){.type = (uint8_t)type};
    bool copied = cell_arena_copy(c->scratch, buf_bytes(b), &out->bytes);
    buf_deinit(b);
    view_frees(c->search->view, charged);
    return copied;
}

static bool call_math(const struct expression_call *c, struct cell *out)
{
    double x;
    return give_number(out, cell_to_number(c->argument[0], &x) ? c->function->math(x) : NAN);
}

static bool call_exists(const struct expression_call *c, struct cell *out)
{
    return give_number(out, c->argument[0].type > CELL_NULL);
}

static bool call_strlen(const struct expression_call *c, struct cell *out)
{
    return give_number(out, (double)c->argument[0].bytes.size);
}

static bool change_case(const struct expression_call *c, uint8_t from, struct cell *out)
{
    struct bytes text = c->argument[0].bytes;
    if (c->argument[0].type != CELL_STRING) return give_null(out);
    uint8_t *changed = cell_arena_alloc(c->scratch, text.size);
    for (size_t i = 0; changed && i < text.size; i++)
        changed[i] = (uint8_t)(text.data[i] - from) < 26 ? text.data[i] ^ 32 : text.data[i];
    *out = cell_of_string(bytes_of(changed, text.size));
    return changed;
}

static bool call_lower(const struct expression_call *c, struct cell *out)
{
    return change_case(c, 'A', out);
}

static bool call_upper(const struct expression_call *c, struct cell *out)
{
    return change_case(c, 'a', out);
}

static bool call_startswith(const struct expression_call *c, struct cell *out)
{
    struct bytes text = c->argument[0].bytes, prefix = c->argument[1].bytes;
    return give_number(out, text.size >= prefix.size &&
                                bytes_equal(bytes_of(text.data, prefix.size), prefix));
}

/* Counts the occurrences, including those that overlap. */
static bool call_contains(const struct expression_call *c, struct cell *out)
{
    struct bytes text = c->argument[0].bytes, part = c->argument[1].bytes;
    size_t count = part.size ? 0 : text.size + 1;
    for (size_t at = 0; part.size && at < text.size; at++, count++) {
        if (!search_work(c->search, 50 + 4 * part.size)) return false;
        const uint8_t *found = memmem(text.data + at, text.size - at, part.data, part.size);
        if (!found) break;
        at = (size_t)(found - text.data);
    }
    return give_number(out, (double)count);
}

/* A negative offset counts from the end, and a negative length leaves out that many bytes. */
static bool call_substr(const struct expression_call *c, struct cell *out)
{
    struct bytes text = c->argument[0].bytes;
    double size = (double)text.size, at = trunc(c->argument[1].number);
    double length = trunc(c->argument[2].number);
    if (at < 0) at += size;
    if (!(at >= 0 && at <= size)) at = size;
    length = fmin(fmax(length < 0 ? size - at + length : length, 0), size - at);
    *out = cell_of_string(bytes_of(text.data + (size_t)at, (size_t)length));
    return true;
}

static void append_text(struct view *v, struct buf *b, struct cell c)
{
    if (!cell_reserve(v, b, c.bytes.size + 32)) return;
    if (c.type == CELL_NUMBER)
        search_print_number(b, c.number);
    else
        buf_append_bytes(b, c.type == CELL_STRING ? c.bytes : BYTES("(null)"));
}

static bool call_format(const struct expression_call *c, struct cell *out)
{
    struct bytes format = c->argument[0].bytes;
    struct buf text = {0};
    struct view *v = c->search->view;
    size_t memory = v->memory;
    uint32_t next = 1;
    for (size_t i = 0; i < format.size && cell_reserve(v, &text, 1); i++) {
        if (format.data[i] != '%' || (++i < format.size && format.data[i] == '%')) {
            buf_u8(&text, format.data[i]);
        } else if (i < format.size && format.data[i] == 's' && next < c->count) {
            append_text(v, &text, c->argument[next++]);
        } else {
            buf_deinit(&text);
            return search_fail(c->search, "ERR format accepts only %%%% and one %%s per argument");
        }
    }
    return give_buffer(c, CELL_STRING, &text, memory, out);
}

/* Marks the bytes of the optional argument `index`, or else the byte `standard`. */
static void mark_bytes(const struct expression_call *c, uint32_t index, uint8_t standard,
                       bool set[256])
{
    struct bytes given = index < c->count ? c->argument[index].bytes : bytes_of(&standard, 1);
    for (size_t i = 0; i < given.size; i++) set[given.data[i]] = true;
}

/* Splits at separators, strips other bytes from the ends of each part, and drops empty parts. */
static bool call_split(const struct expression_call *c, struct cell *out)
{
    struct bytes text = c->argument[0].bytes;
    bool separator[256] = {0}, stripped[256] = {0};
    mark_bytes(c, 1, ',', separator);
    mark_bytes(c, 2, ' ', stripped);
    struct buf list = {0};
    struct view *v = c->search->view;
    size_t memory = v->memory;
    for (size_t at = 0; at < text.size; at++) {
        size_t lo = at;
        while (at < text.size && !separator[text.data[at]]) at++;
        size_t hi = at;
        while (lo < hi && stripped[text.data[lo]]) lo++;
        while (lo < hi && stripped[text.data[hi - 1]]) hi--;
        if (lo < hi) cell_put(v, &list, cell_of_string(bytes_of(text.data + lo, hi - lo)));
    }
    return give_buffer(c, CELL_LIST, &list, memory, out);
}

/* Reads "longitude,latitude" from the argument *at, or two numbers from two arguments. */
static bool take_point(const struct expression_call *c, uint32_t *at, struct geohash_point *p)
{
    if (*at == c->count) return false;
    struct cell first = c->argument[(*at)++];
    if (first.type == CELL_STRING && term_parse_point(first.bytes, p)) return true;
    return *at < c->count && cell_to_number(first, &p->longitude) &&
           cell_to_number(c->argument[(*at)++], &p->latitude);
}

static bool call_geodistance(const struct expression_call *c, struct cell *out)
{
    struct geohash_point a, b;
    uint32_t at = 0;
    bool valid = take_point(c, &at, &a) && take_point(c, &at, &b) && at == c->count;
    return give_number(out, valid ? round(geohash_distance(a, b) * 100) / 100 : NAN);
}

static bool call_time(const struct expression_call *c, struct cell *out)
{
    double seconds;
    if (!cell_to_number(c->argument[0], &seconds) || !(seconds >= 0 && seconds < 1e15))
        return give_null(out);
    return give_number(out, c->function->math(floor(seconds)));
}

/* Defines a function of the time t and its calendar fields. */
#define TIME_FUNCTION(name, result)                                                                \
    static double time_##name(double t)                                                            \
    {                                                                                              \
        struct tm tm;                                                                              \
        gmtime_r(&(time_t){(time_t)t}, &tm);                                                       \
        return result;                                                                             \
    }
TIME_FUNCTION(minute, t - fmod(t, 60))
TIME_FUNCTION(hour, t - fmod(t, 3600))
TIME_FUNCTION(day, t - fmod(t, 86400))
TIME_FUNCTION(month, time_day(t) - (tm.tm_mday - 1) * 86400)
TIME_FUNCTION(year, tm.tm_year + 1900)
TIME_FUNCTION(dayofweek, tm.tm_wday)
TIME_FUNCTION(dayofmonth, tm.tm_mday)
TIME_FUNCTION(dayofyear, tm.tm_yday)
TIME_FUNCTION(monthofyear, tm.tm_mon)

static const struct expression_function functions[] = {
    {"abs", ".", 1, call_math, fabs},
    {"ceil", ".", 1, call_math, ceil},
    {"floor", ".", 1, call_math, floor},
    {"exp", ".", 1, call_math, exp},
    {"log", ".", 1, call_math, log},
    {"log2", ".", 1, call_math, log2},
    {"sqrt", ".", 1, call_math, sqrt},
    {"case", "...", 3, NULL},
    {"exists", "?", 1, call_exists},
    {"strlen", "s", 1, call_strlen},
    {"lower", ".", 1, call_lower},
    {"upper", ".", 1, call_upper},
    {"startswith", "ss", 2, call_startswith},
    {"contains", "ss", 2, call_contains},
    {"substr", "snn", 3, call_substr},
    {"format", "s...............", 1, call_format},
    {"split", "sss", 1, call_split},
    {"geodistance", "....", 2, call_geodistance},
    {"minute", ".", 1, call_time, time_minute},
    {"hour", ".", 1, call_time, time_hour},
    {"day", ".", 1, call_time, time_day},
    {"month", ".", 1, call_time, time_month},
    {"year", ".", 1, call_time, time_year},
    {"dayofweek", ".", 1, call_time, time_dayofweek},
    {"dayofmonth", ".", 1, call_time, time_dayofmonth},
    {"dayofyear", ".", 1, call_time, time_dayofyear},
    {"monthofyear", ".", 1, call_time, time_monthofyear},
};

const struct expression_function *expression_function_named(struct bytes name)
{
    for (size_t i = 0; i < COUNT_OF(functions); i++)
        if (bytes_equal_nocase(name, functions[i].name)) return &functions[i];
    return NULL;
}
