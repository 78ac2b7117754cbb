/* Places on the earth as scores of a sorted set, as in Redis: 26 bits each of latitude and
 * longitude, interleaved from the lowest on, latitude first. So places near each other are often
 * near in the set's order, and any square whose sides are halved from the whole is one range of
 * scores. Pure. */
#ifndef SYNOD_REDIS_ENCODING_GEOHASH_H
#define SYNOD_REDIS_ENCODING_GEOHASH_H

#include <stdbool.h>
#include <stdint.h>

#define GEOHASH_BITS          26
#define GEOHASH_LATITUDE_MAX  85.05112878 /* Web Mercator's: the map is a square */
#define GEOHASH_LONGITUDE_MAX 180.0

struct geohash_point {
    double longitude, latitude; /* degrees */
};

/* Latitudes are from -latitude_max to that: EARTH_LATITUDE_MAX, but in GEOHASH 90. */
uint64_t geohash_encode(struct geohash_point p, double latitude_max);
/* The middle of the smallest square. */
struct geohash_point geohash_decode(uint64_t score);

/* In metres, on a sphere. */
double geohash_distance(struct geohash_point a, struct geohash_point b);

struct geohash_shape {
    struct geohash_point center;
    bool box;
    double radius, width, height; /* metres */
};
/* Is it in the shape? Then how far from its center. */
bool geohash_shape_contains(const struct geohash_shape *s, struct geohash_point p,
                            double *distance);

/* Ranges [from, to) of scores that together have all places of the shape, and more; rising, apart.
 */
#define GEOHASH_RANGES_MAX 9
struct geohash_range {
    uint64_t from, to;
};
unsigned geohash_cover(const struct geohash_shape *s,
                       struct geohash_range ranges[GEOHASH_RANGES_MAX]);

#endif
