/* Raises the incident for a maxmemory limit that is reached, or soon will be, where no eviction
 * makes room (incidents.h). Threading: event loop only. */
#ifndef SYNOD_EXT_INCIDENTS_FORECAST_H
#define SYNOD_EXT_INCIDENTS_FORECAST_H

#include "node/core/feature.h"

#define FORECAST_SCALES 3
#define FORECAST_MARKS  4

/* The recent sizes of the data under one limit, at several time scales. It starts as all zeros. */
struct forecast {
    struct forecast_scale {
        struct {
            uint64_t at; /* 0: not measured yet */
            int64_t bytes;
        } mark[FORECAST_MARKS]; /* the oldest first */
    } scale[FORECAST_SCALES];
};

/* Call it once per second for each limit. */
void forecast_check(struct node *n, struct forecast *f, const struct limit_usage *in);

#endif
