#include "redis/encoding/geohash.h"
#include "base/assert.h"

#include <math.h>

#define RADIUS 6372797.560856 /* the Earth's radius in metres, as in Redis */
#define CELLS  ((double)((uint64_t)1 << GEOHASH_BITS))

static double radians(double degrees)
{
    return degrees * (M_PI / 180);
}

static double degrees(double radians)
{
    return radians / (M_PI / 180);
}

/* ---- cells ---- */

/* Bit i of `low` becomes bit 2i of the result, and bit i of `high` becomes bit 2i + 1. */
static uint64_t interleave(uint32_t low, uint32_t high)
{
    uint64_t both = 0;
    for (int i = 0; i < 32; i++)
        both |= (uint64_t)(low >> i & 1) << 2 * i | (uint64_t)(high >> i & 1) << (2 * i + 1);
    return both;
}

static uint32_t deinterleave(uint64_t bits)
{
    uint32_t v = 0;
    for (int i = 0; i < 32; i++) v |= (uint32_t)(bits >> 2 * i & 1) << i;
    return v;
}

/* Returns the index of the cell that contains `degrees`, on an axis from -max to max. The upper
 * edge belongs to the last cell. */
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

uint64_t geohash_encode(struct geohash_point p, double latitude_max)
{
    return interleave(cell_of(p.latitude, latitude_max),
                      cell_of(p.longitude, GEOHASH_LONGITUDE_MAX));
}

struct geohash_point geohash_decode(uint64_t score)
{
    return (struct geohash_point){middle_of(deinterleave(score >> 1), GEOHASH_LONGITUDE_MAX),
                                  middle_of(deinterleave(score), GEOHASH_LATITUDE_MAX)};
}

/* ---- distances ---- */

static double distance_north(double from, double to)
{
    return RADIUS * fabs(radians(to) - radians(from));
}

/* Uses the haversine formula. */
double geohash_distance(struct geohash_point a, struct geohash_point b)
{
    double v = sin((radians(b.longitude) - radians(a.longitude)) / 2);
    if (v == 0) return distance_north(a.latitude, b.latitude);
    double from = radians(a.latitude), to = radians(b.latitude), u = sin((to - from) / 2);
    return 2 * RADIUS * asin(sqrt(u * u + cos(from) * cos(to) * v * v));
}

void geohash_shape_polygon(struct geohash_shape *s, const struct geohash_point *vertices,
                           uint32_t count)
{
    double x = 0, y = 0, z = 0;
    for (uint32_t i = 0; i < count; i++) {
        double longitude = radians(vertices[i].longitude), latitude = radians(vertices[i].latitude);
        x += cos(latitude) * cos(longitude);
        y += cos(latitude) * sin(longitude);
        z += sin(latitude);
    }
    *s = (struct geohash_shape){{degrees(atan2(y, x)), degrees(atan2(z, hypot(x, y)))},
                                .vertices = vertices,
                                .vertex_count = count};
}

/* A point is inside if a ray from it to the east crosses an odd number of edges. */
static bool polygon_contains(const struct geohash_shape *s, struct geohash_point p)
{
    bool inside = false;
    struct geohash_point b = s->vertices[s->vertex_count - 1];
    for (uint32_t i = 0; i < s->vertex_count; b = s->vertices[i++]) {
        struct geohash_point a = s->vertices[i];
        if ((a.latitude > p.latitude) == (b.latitude > p.latitude)) continue;
        double share = (p.latitude - a.latitude) / (b.latitude - a.latitude);
        inside ^= p.longitude < a.longitude + share * (b.longitude - a.longitude);
    }
    return inside;
}

bool geohash_shape_contains(const struct geohash_shape *s, struct geohash_point p, double *distance)
{
    struct geohash_point east = {s->center.longitude, p.latitude};
    if (s->box && (distance_north(s->center.latitude, p.latitude) > s->height / 2 ||
                   geohash_distance(p, east) > s->width / 2))
        return false;
    if (s->vertices && !polygon_contains(s, p)) return false;
    *distance = geohash_distance(s->center, p);
    return s->box || s->vertices || *distance <= s->radius;
}

/* ---- covering a shape ---- */

struct bounding_box {
    double south, north, half_width; /* degrees */
};

static struct bounding_box polygon_box(const struct geohash_shape *s)
{
    struct bounding_box in = {90, -90, 0};
    for (uint32_t i = 0; i < s->vertex_count; i++) {
        struct geohash_point p = s->vertices[i];
        in.south = fmin(in.south, p.latitude - 1e-8);
        in.north = fmax(in.north, p.latitude + 1e-8);
        in.half_width = fmax(in.half_width, fabs(p.longitude - s->center.longitude) + 1e-8);
    }
    return in;
}

/* Returns the shape's bounding box, enlarged by about a millimetre to absorb rounding errors. */
static struct bounding_box bounding_box_of(const struct geohash_shape *s)
{
    if (s->vertices) return polygon_box(s);
    double up = (s->box ? s->height / 2 : s->radius) / RADIUS, latitude = s->center.latitude;
    struct bounding_box in = {latitude - degrees(up), latitude + degrees(up), 180};
    double farthest = radians(fmax(fabs(in.south), fabs(in.north))); /* from the equator */
    if (farthest >= M_PI / 2) return in;                             /* the box includes a pole */
    double sine = s->box ? sin(fmin(s->width / 4 / RADIUS, M_PI / 2)) / cos(farthest)
                         : sin(up) / cos(radians(latitude));
    if (sine < 1) in.half_width = degrees(s->box ? 2 * asin(sine) : asin(sine));
    in.south -= 1e-8;
    in.north += 1e-8;
    in.half_width += 1e-8;
    return in;
}

static void add_range(struct geohash_range *ranges, unsigned *count, struct geohash_range r)
{
    unsigned at = *count;
    for (; at && ranges[at - 1].from > r.from; at--) ranges[at] = ranges[at - 1];
    ranges[at] = r;
    ++*count;
}

/* Uses the smallest cell size at which 3 by 3 cells cover the bounding box. */
unsigned geohash_cover(const struct geohash_shape *s,
                       struct geohash_range ranges[GEOHASH_RANGES_MAX])
{
    struct bounding_box in = bounding_box_of(s);
    unsigned count = 0, kept = 0, shift = 0;
    int64_t west = 0, east = 0, south = 0, north = 0, columns = 0;
    int64_t bottom = cell_of(in.south, GEOHASH_LATITUDE_MAX),
            top = cell_of(in.north, GEOHASH_LATITUDE_MAX);
    double left = s->center.longitude - in.half_width, right = s->center.longitude + in.half_width;
    for (;; shift++) { /* each side of a cell spans 2^shift of the smallest cells */
        ASSERT(shift < GEOHASH_BITS);
        columns = (int64_t)1 << (GEOHASH_BITS - shift); /* cells around the Earth */
        west = (int64_t)floor((left + 180) / 360 * CELLS) >> shift;
        east = (int64_t)floor((right + 180) / 360 * CELLS) >> shift;
        south = bottom >> shift;
        north = top >> shift;
        if (east - west >= columns) west = 0, east = columns - 1;
        if (east - west < 3 && north - south < 3) break;
    }
    for (int64_t y = south; y <= north; y++)
        for (int64_t x = west; x <= east; x++) {
            uint64_t cell = interleave((uint32_t)y, (uint32_t)(x & (columns - 1)));
            add_range(ranges, &count,
                      (struct geohash_range){cell << 2 * shift, (cell + 1) << 2 * shift});
        }
    ASSERT(count && count <= GEOHASH_RANGES_MAX);
    for (unsigned i = 1; i < count; i++) {
        if (ranges[i].from == ranges[kept].to)
            ranges[kept].to = ranges[i].to;
        else
            ranges[++kept] = ranges[i];
    }
    return kept + 1;
}
