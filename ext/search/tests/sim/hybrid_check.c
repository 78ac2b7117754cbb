#include "ext/search/tests/sim/hybrid_check.h"

#include "ext/search/search.h"
#include "sim/workloads/grammar.h"
#include "sim/workloads/reply.h"

#include <math.h>

#define ROUNDING 1e-9 /* of a printed score, relative to 1 + its size */

enum { TEXT, VECTOR, COMBINED, SCORES };

struct rows {
    struct bytes key[GRAMMAR_KEYS_MAX];
    double score[GRAMMAR_KEYS_MAX][SCORES]; /* NAN if the row lacks it */
    uint32_t count;
};

static bool read_rows(struct bytes reply, struct rows *out)
{
    static const char *const names[SCORES] = {"text", "vector", "__score"};
    struct bytes part[8], row[GRAMMAR_KEYS_MAX];
    if (!reply_items(reply, part, 8)) return false;
    out->count = (uint32_t)reply_parse(part[1]).number;
    if (out->count > GRAMMAR_KEYS_MAX || !reply_items(part[3], row, out->count)) return false;
    for (uint32_t i = 0; i < out->count; i++) {
        out->key[i] = reply_field(reply_parse(row[i]), "__key");
        for (int which = 0; which < SCORES; which++) {
            struct bytes field = reply_field(reply_parse(row[i]), names[which]);
            long double number;
            bool found = field.size && bytes_to_double(field, &number);
            out->score[i][which] = found ? (double)number : NAN;
        }
    }
    return true;
}

static bool is_below(double a, double b)
{
    return a < b - ROUNDING * (1 + fabs(b));
}

/* Returns a bound on the share of one ranking in the combined score. Equal scores have any order.
 */
static double share(const struct rows *r, uint32_t i, int which, bool is_linear, bool upper)
{
    double own = r->score[i][which], rank = upper;
    if (isnan(own)) return 0;
    if (is_linear) return own * (which == TEXT ? 0.3 : 0.7);
    for (uint32_t k = 0; k < r->count; k++) {
        double other = r->score[k][which];
        rank += upper ? is_below(own, other) : !isnan(other) && !is_below(other, own);
    }
    return 1 / (60 + rank);
}

static const char *check_scores(const struct rows *r, bool is_linear)
{
    for (uint32_t i = 0; i < r->count; i++) {
        double combined = r->score[i][COMBINED], bound[2];
        for (int upper = 0; upper < 2; upper++)
            bound[upper] =
                share(r, i, TEXT, is_linear, upper) + share(r, i, VECTOR, is_linear, upper);
        if (isnan(combined) || is_below(combined, bound[0]) || is_below(bound[1], combined) ||
            (isnan(r->score[i][TEXT]) && isnan(r->score[i][VECTOR])))
            return "a hybrid search has a wrong score";
        if (i && is_below(r->score[i - 1][COMBINED], combined))
            return "a hybrid search has a wrong order";
    }
    return NULL;
}

static const char *check_ranking(struct scan *s, const struct rows *r, int which)
{
    const struct scan_query *whole = s->query;
    struct scan_query q = *whole;
    SCOPED_BUF keys = {0};
    q.kind = SCAN_AGGREGATE;
    if (which == TEXT) q.neighbours = 0;
    if (which == VECTOR && !q.filters_neighbours) q.clauses = 0;
    reply_array(&(struct reply){&keys, 2}, 0);
    for (uint32_t i = 0; i < r->count; i++)
        if (!isnan(r->score[i][which])) reply_bulk(&(struct reply){&keys, 2}, r->key[i]);
    s->query = &q;
    const char *problem = search_scan_check(s, buf_bytes(&keys));
    s->query = whole;
    return problem;
}

const char *hybrid_check(struct scan *s, struct bytes reply)
{
    struct rows r;
    if (reply_is_error(reply)) return search_scan_check(s, reply);
    if (!read_rows(reply, &r)) return "a hybrid search omits a part of its total";
    const char *problem = check_ranking(s, &r, TEXT);
    if (!problem) problem = check_ranking(s, &r, VECTOR);
    return problem ? problem : check_scores(&r, s->query->is_linear);
}
