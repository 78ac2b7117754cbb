#include "redis/encoding/geohash.h"
#include "base/assert.h"

#include <math.h>

#define RADIUS 6372797.560856 /* metres, as Redis has it */
#define CELLS  ((double)((uint64_t)1 << EARTH_BITS))

static double radians(double degrees)
{
    return degrees * (M_PI / 180);
}

static double degrees(double radians)
{
    return radians / (M_PI / 180);
}

/* ---- squares ---- */

/* Bit i of `low` becomes bit 2i, of `high` bit 2i + 1. */
static uint64_t interleave(uint32_t low, uint32_t high)
{
    uint64_t both = 0;
    for (int i = 0; i < 32; i++)
        both |= (uint64_t)(low >> i & 1) << 2 * i | (uint64_t)(high >> i & 1) << (2 * i + 1);
    return both;
}

static uint32_t every_other(uint64_t bits)
{
    uint32_t v = 0;
    for (int i = 0; i < 32; i++) v |= (uint32_t)(bits >> 2 * i & 1) << i;
    return v;
}

/* Which of the cells between -max and max. Who stands on the upper edge is in the last one. */
static uint32_t cell_of(double degrees, double max)
{
    double cell = (degrees + max) / (2 * max) * CELLS;
    return cell < 0 ? 0 : cell >= CELLS ? (uint32_t)CELLS - 1 : (uint32_t)cell;
}

static double middle_of(uint32_t cell, double max)
{
    double low = -max + cell / CELLS * (2 * max), high = -max + (cell + 1.0) / CELLS * (2 * max);
    double middle = (low + high) / 2;
    return middle > max ? max : middle < -max ? -max : middle;
}

uint64_t earth_encode(struct earth_point p, double latitude_max)
{
    return interleave(cell_of(p.latitude, latitude_max), cell_of(p.longitude, EARTH_LONGITUDE_MAX));
}

struct earth_point earth_decode(uint64_t score)
{
    return (struct earth_point){middle_of(every_other(score >> 1), EARTH_LONGITUDE_MAX),
                                middle_of(every_other(score), EARTH_LATITUDE_MAX)};
}

/* ---- distances ---- */

static double distance_north(double from, double to)
{
    return RADIUS * fabs(radians(to) - radians(from));
}

/* Haversine. */
double earth_distance(struct earth_point a, struct earth_point b)
{
    double v = sin((radians(b.longitude) - radians(a.longitude)) / 2);
    if (v == 0) return distance_north(a.latitude, b.latitude);
    double from = radians(a.latitude), to = radians(b.latitude), u = sin((to - from) / 2);
    return 2 * RADIUS * asin(sqrt(u * u + cos(from) * cos(to) * v * v));
}

bool earth_has(const struct earth_shape *s, struct earth_point p, double *distance)
{
    struct earth_point east = {s->center.longitude, p.latitude};
    if (s->box && (distance_north(s->center.latitude, p.latitude) > s->height / 2 ||
                   earth_distance(p, east) > s->width / 2))
        return false;
    *distance = earth_distance(s->center, p);
    return s->box || *distance <= s->radius;
}

/* ---- covering a shape ---- */

struct sides {
    double south, north, half_width; /* degrees */
};

/* What a shape lies in, and a bit more: millimetres, for rounding. */
static struct sides sides_of(const struct earth_shape *s)
{
    double up = (s->box ? s->height / 2 : s->radius) / RADIUS, latitude = s->center.latitude;
    struct sides in = {latitude - degrees(up), latitude + degrees(up), 180};
    double farthest = radians(fmax(fabs(in.south), fabs(in.north))); /* from the equator */
    if (farthest >= M_PI / 2) return in;                             /* all round a pole */
    double sine = s->box ? sin(fmin(s->width / 4 / RADIUS, M_PI / 2)) / cos(farthest)
                         : sin(up) / cos(radians(latitude));
    if (sine < 1) in.half_width = degrees(s->box ? 2 * asin(sine) : asin(sine));
    in.south -= 1e-8;
    in.north += 1e-8;
    in.half_width += 1e-8;
    return in;
}

static void add_range(struct earth_range *ranges, unsigned *count, struct earth_range r)
{
    unsigned at = *count;
    for (; at && ranges[at - 1].from > r.from; at--) ranges[at] = ranges[at - 1];
    ranges[at] = r;
    ++*count;
}

/* The finest cells of which three in each direction are enough. */
unsigned earth_cover(const struct earth_shape *s, struct earth_range ranges[EARTH_RANGES])
{
    struct sides in = sides_of(s);
    unsigned count = 0, kept = 0, up = 0;
    int64_t west = 0, east = 0, south = 0, north = 0, round = 0;
    int64_t bottom = cell_of(in.south, EARTH_LATITUDE_MAX),
            top = cell_of(in.north, EARTH_LATITUDE_MAX);
    double left = s->center.longitude - in.half_width, right = s->center.longitude + in.half_width;
    for (;; up++) { /* cells of 2^up of the smallest in each direction */
        ASSERT(up < EARTH_BITS);
        round = (int64_t)1 << (EARTH_BITS - up); /* so many go round the earth */
        west = (int64_t)floor((left + 180) / 360 * CELLS) >> up;
        east = (int64_t)floor((right + 180) / 360 * CELLS) >> up;
        south = bottom >> up;
        north = top >> up;
        if (east - west >= round) west = 0, east = round - 1;
        if (east - west < 3 && north - south < 3) break;
    }
    for (int64_t y = south; y <= north; y++)
        for (int64_t x = west; x <= east; x++) {
            uint64_t cell = interleave((uint32_t)y, (uint32_t)(x & (round - 1)));
            add_range(ranges, &count, (struct earth_range){cell << 2 * up, (cell + 1) << 2 * up});
        }
    ASSERT(count && count <= EARTH_RANGES);
    for (unsigned i = 1; i < count; i++) {
        if (ranges[i].from == ranges[kept].to)
            ranges[kept].to = ranges[i].to;
        else
            ranges[++kept] = ranges[i];
    }
    return kept + 1;
}
