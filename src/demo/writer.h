/* A background client that writes at a steady rate and records which writes were acknowledged. The
 * fixed rate shows the latency that an application would see, rather than the machine's peak
 * throughput.
 *
 * Each record has its own key, "w:RUN:N", and a fixed value. A write with an unknown outcome is
 * therefore safe to resend until it is acknowledged. Every acknowledged record must be readable at
 * the end.
 *
 * The writer runs one thread with connections to several nodes. One other thread may call the
 * functions below. */
#ifndef SYNOD_DEMO_WRITER_H
#define SYNOD_DEMO_WRITER_H

#include "cli/options.h"

#define WRITER_ADDRESSES_MAX 64

struct writer;

struct writer_report {
    size_t acked;
    size_t retries; /* number of resent writes */
    /* The highest write latency since the previous statistics report, in milliseconds. Latency is
     * measured from the time at which the write was scheduled to be sent. */
    uint32_t slowest_ms;
    double rate; /* acknowledged writes per second since the last writer_report */
    bool failed; /* a write got a permanent error, which is in `error` */
    char error[160];
};

/* Starts the demo's background writer, a thread that sends `per_second` writes per second once it
 * has been given node addresses. Free it with writer_free. */
struct writer *writer_new(uint32_t per_second);
/* Replaces the node addresses that new connections use. Copies at most WRITER_ADDRESSES_MAX of
 * them. */
void writer_set_addresses(struct writer *w, const char (*address)[OPTION_ADDRESS_MAX],
                          unsigned count);
/* Copies the background writer's statistics, such as acknowledged writes and latency, to *out
 * without resetting them. */
void writer_peek(struct writer *w, struct writer_report *out);
/* Copies the background writer's statistics to *out, and starts a new measurement interval for the
 * write rate and the highest latency. */
void writer_report(struct writer *w, struct writer_report *out);
/* Stops the background writer's thread, without waiting for replies to the writes in flight. */
void writer_stop(struct writer *w);
void writer_free(struct writer *w); /* Stops and frees the writer. Accepts NULL. */

/* Checks that no acknowledged write was lost: reads each one back from the node at `address`, and
 * counts the keys that are missing or have a different value. Call it after writer_stop. Returns
 * false, with a one-line reason in `error`, if the reads fail. */
bool writer_verify(const struct writer *w, const char *address, size_t *missing, size_t *different,
                   char *error, size_t error_size);

#endif
