/* A summary of the last six hours of a node's history, in memory, and the findings that follow from
 * it (report/doctor/doctor.h). Threading: plain data. */
#ifndef SYNOD_EXT_HISTORY_HISTORY_TREND_H
#define SYNOD_EXT_HISTORY_HISTORY_TREND_H

#include "ext/history/history.h"

#define TREND_STEPS 60

/* The samples that have ended within one step of time. */
struct trend_step {
    int64_t number; /* the Unix time divided by the length of a step; 0: unused */
    uint64_t covered_ms, cpu_us, syncs, sync_us, timed_commands, slow_commands, free_bytes_min;
};

/* All zeros is an empty trend. */
struct history_trend {
    struct trend_step minutes[TREND_STEPS], hours[TREND_STEPS]; /* rings of 10 min and of 6 h */
    int64_t crash_ms, outage_ms, incident_ms; /* Unix times of the latest ends, or 0 */
};

void history_trend_add(struct history_trend *t, int64_t from_ms, int64_t to_ms,
                       const struct history_sample *s);
/* Notes the node's incidents that have ended. */
void history_trend_add_incidents(struct history_trend *t, struct node *n);
/* Adds the recent records of the file. Blocks. */
void history_trend_load(struct history_trend *t, struct history_file *f, int64_t now_ms);
/* Returns the rate in bytes per second at which the free space has fallen throughout the last six
 * hours, or else ten minutes. Returns -1 if the samples span too little of that time. */
double history_trend_fill_rate(const struct history_trend *t, int64_t now_ms, bool in_hours);
void history_trend_diagnose(const struct history_trend *t, struct diagnosis *d);

#endif
