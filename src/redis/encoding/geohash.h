/* Places on the earth as scores of a sorted set, as in Redis: 26 bits each of latitude and
 * longitude, interleaved from the lowest on, latitude first. So places near each other are often
 * near in the set's order, and any square whose sides are halved from the whole is one range of
 * scores. Pure. */
#ifndef SYNOD_REDIS_ENCODING_GEOHASH_H
#define SYNOD_REDIS_ENCODING_GEOHASH_H

#include <stdbool.h>
#include <stdint.h>

#define EARTH_BITS          26
#define EARTH_LATITUDE_MAX  85.05112878 /* Web Mercator's: the map is a square */
#define EARTH_LONGITUDE_MAX 180.0

struct earth_point {
    double longitude, latitude; /* degrees */
};

/* Latitudes are from -latitude_max to that: EARTH_LATITUDE_MAX, but in GEOHASH 90. */
uint64_t earth_encode(struct earth_point p, double latitude_max);
/* The middle of the smallest square. */
struct earth_point earth_decode(uint64_t score);

/* In metres, on a sphere. */
double earth_distance(struct earth_point a, struct earth_point b);

struct earth_shape {
    struct earth_point center;
    bool box;
    double radius, width, height; /* metres */
};
/* Is it in the shape? Then how far from its center. */
bool earth_has(const struct earth_shape *s, struct earth_point p, double *distance);

/* Ranges [from, to) of scores that together have all places of the shape, and more; rising, apart.
 */
#define EARTH_RANGES 9
struct earth_range {
    uint64_t from, to;
};
unsigned earth_cover(const struct earth_shape *s, struct earth_range ranges[EARTH_RANGES]);

#endif
