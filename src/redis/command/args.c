/* Parsers for arguments that commands of several data types share. */
#include "redis/command/args.h"

#include <limits.h>
#include <math.h>

bool args_parse_range(const struct bytes start_stop[2], struct args_range *r, struct reply *out)
{
    *r = (struct args_range){0};
    if (bytes_to_i64(start_stop[0], &r->start) && bytes_to_i64(start_stop[1], &r->stop))
        return true;
    reply_error(out, ERR_NOT_INTEGER);
    return false;
}

void args_clamp_range(struct args_range *r, uint64_t size)
{
    int64_t n = (int64_t)size, start = r->start, stop = r->stop;
    if (start < 0) start = start + n < 0 ? 0 : start + n;
    if (stop < 0) stop += n;
    if (stop >= n) stop = n - 1;
    r->from = (uint64_t)start;
    r->count = start > stop || start >= n ? 0 : (uint64_t)(stop - start) + 1;
    if (!r->count) r->from = 0;
}

bool args_parse_random(struct bytes text, int64_t *count, struct reply *out)
{
    if (!bytes_to_i64(text, count))
        reply_error(out, ERR_NOT_INTEGER);
    else if (*count < -ARGS_RANDOM_MAX)
        reply_failf(out, FAILURE_LIMIT, "value is out of range, value must between %d and %lld",
                    -ARGS_RANDOM_MAX, LLONG_MAX);
    else
        return true;
    return false;
}

bool args_check_timeout(struct bytes seconds, struct reply *out)
{
    long double s;
    if (!bytes_to_double(seconds, &s) || !isfinite(s))
        reply_error(out, "ERR timeout is not a float or out of range");
    else if (s < 0)
        reply_error(out, "ERR timeout is negative");
    else if (s * 1000 > (long double)INT64_MAX)
        reply_error(out, "ERR timeout is out of range");
    else
        return true;
    return false;
}

bool args_parse_mpop(const struct cmd_args *a, uint32_t at, const char *const keywords[2],
                     struct args_mpop *m, struct reply *out)
{
    int64_t keys, count = 1;
    bool counted = false;
    if (!bytes_to_i64(a->v[at], &keys) || keys < 1)
        return reply_error(out, "ERR numkeys should be greater than 0"), false;
    if (keys > a->count - at - 2) return reply_error(out, ERR_SYNTAX), false;
    uint32_t word = at + 1 + (uint32_t)keys;
    m->second = bytes_equal_nocase(a->v[word], keywords[1]);
    if (!m->second && !bytes_equal_nocase(a->v[word], keywords[0]))
        return reply_error(out, ERR_SYNTAX), false;
    for (uint32_t i = word + 1; i < a->count; i += 2) {
        if (counted || i + 1 == a->count || !bytes_equal_nocase(a->v[i], "count"))
            return reply_error(out, ERR_SYNTAX), false;
        if (!bytes_to_i64(a->v[i + 1], &count) || count < 1)
            return reply_error(out, "ERR count should be greater than 0"), false;
        counted = true;
    }
    m->keys = a->v + at + 1;
    m->key_count = (uint32_t)keys;
    m->count = (uint64_t)count;
    return at == 1 || args_check_timeout(a->v[1], out);
}
