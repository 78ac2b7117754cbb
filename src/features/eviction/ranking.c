#include "features/eviction/ranking.h"
#include "base/mem.h"

#define BAND_UNITS     128.0
#define ELIGIBLE_UNITS 1000000u

/* Band i holds the keys between edge[i] and edge[i + 1], in BAND_UNITS from the coldest key. */
static const uint8_t edge[RANKING_BANDS + 1] = {0,  1,  2,  4,  6,  8,  12,  16, 20,
                                                24, 32, 40, 48, 64, 80, 104, 128};

struct point {
    uint64_t rank;
    double weight;
};

struct ranking ranking_unknown(void)
{
    struct ranking r = {.eligible = 1};
    for (int i = 0; i < RANKING_BANDS; i++) r.rank[i] = RANK_COLDEST;
    return r;
}

double ranking_band_median(int band)
{
    return (edge[band] + edge[band + 1]) / (2 * BAND_UNITS);
}

static double band_weight(const struct ranking *r, int band)
{
    return r->eligible * (edge[band + 1] - edge[band]) / BAND_UNITS;
}

/* Appends one point for each band, unless they have no weight. Returns the new number of points. */
static size_t add_points(struct point *points, size_t count, const struct ranking *r, double weight)
{
    for (int i = 0; i < RANKING_BANDS && weight * r->eligible > 0; i++)
        points[count++] = (struct point){r->rank[i], weight * band_weight(r, i)};
    return count;
}

static void swap(struct point *a, struct point *b)
{
    struct point old = *a;
    *a = *b, *b = old;
}

/* Returns the highest rank that, together with all higher ones, has at least `weight`; or else the
 * lowest rank. This is quickselect, so it reorders the points. There must be at least one. */
static uint64_t select_rank(struct point *p, size_t count, double weight)
{
    for (;;) {
        uint64_t pivot = p[count / 2].rank;
        size_t higher = 0, lower = count; /* the equal ranks end up in [higher, lower) */
        double higher_weight = 0, equal_weight = 0;
        for (size_t i = 0; i < lower;) {
            if (p[i].rank > pivot)
                higher_weight += p[i].weight, swap(&p[i++], &p[higher++]);
            else if (p[i].rank < pivot)
                swap(&p[i], &p[--lower]);
            else
                equal_weight += p[i++].weight;
        }
        if (higher && higher_weight >= weight) {
            count = higher;
        } else if (higher_weight + equal_weight >= weight || lower == count) {
            return pivot;
        } else {
            weight -= higher_weight + equal_weight;
            p += lower, count -= lower;
        }
    }
}

struct ranking ranking_mix(const struct ranking *a, const struct ranking *b, double part_of_b)
{
    struct point points[2 * RANKING_BANDS];
    struct ranking mix = {.eligible = a->eligible * (1 - part_of_b) + b->eligible * part_of_b};
    size_t count = add_points(points, add_points(points, 0, a, 1 - part_of_b), b, part_of_b);
    for (int i = 0; i < RANKING_BANDS && count; i++)
        mix.rank[i] = select_rank(points, count, mix.eligible * ranking_band_median(i));
    return mix;
}

/* The fraction is rounded up, so that a few eligible keys do not become none. */
void ranking_put(struct buf *out, const struct ranking *r)
{
    uint64_t eligible = (uint64_t)(r->eligible * ELIGIBLE_UNITS), previous = RANK_COLDEST;
    buf_varint(out, eligible ? eligible : r->eligible > 0);
    for (int i = 0; i < RANKING_BANDS; previous = r->rank[i++])
        buf_varint(out, previous - r->rank[i]);
}

struct ranking ranking_get(struct reader *in)
{
    struct ranking r = {.eligible = (double)reader_bounded(in, ELIGIBLE_UNITS) / ELIGIBLE_UNITS};
    uint64_t rank = RANK_COLDEST;
    for (int i = 0; i < RANKING_BANDS; i++) r.rank[i] = rank -= reader_bounded(in, rank);
    return r;
}

static double cold_bytes(const struct contender *c, uint64_t threshold)
{
    double fraction = 0;
    for (int i = 0; i < RANKING_BANDS && c->ranking.rank[i] >= threshold; i++)
        fraction += band_weight(&c->ranking, i);
    return fraction * c->bytes;
}

static bool takes_part(const struct contender *c)
{
    return !c->stalled;
}

/* A ranking is coarse, so a debt counts only half when it raises the fraction. The next rounds
 * raise the threshold further if necessary. */
static uint64_t threshold_of(const struct contender *groups, uint32_t count, double debt_bytes,
                             double fraction)
{
    struct point *points = mem_alloc(((size_t)count * RANKING_BANDS + 1) * sizeof *points);
    size_t used = 0;
    double weight = 0;
    for (const struct contender *c = groups; c < groups + count; c++) {
        if (!takes_part(c)) continue;
        used = add_points(points, used, &c->ranking, c->bytes);
        weight += c->bytes * c->ranking.eligible * fraction;
    }
    if (weight < debt_bytes / 2) weight = debt_bytes / 2;
    uint64_t threshold = used ? select_rank(points, used, weight) : 0;
    mem_free(points);
    return threshold;
}

uint64_t ranking_divide(struct contender *groups, uint32_t count, double debt_bytes,
                        double fraction)
{
    uint64_t threshold = threshold_of(groups, count, debt_bytes, fraction);
    double bytes = 0, cold = 0;
    for (const struct contender *c = groups; c < groups + count; c++) {
        bytes += c->bytes;
        if (takes_part(c)) cold += cold_bytes(c, threshold);
    }
    for (struct contender *c = groups; c < groups + count; c++)
        c->debt_bytes = debt_bytes * (takes_part(c) && cold > 0 ? cold_bytes(c, threshold) / cold
                                                                : c->bytes / bytes);
    return threshold;
}
