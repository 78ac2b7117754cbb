/* The severity of a line in the operator's log (not the write-ahead log of store/wal.h). */
#ifndef SYNOD_BASE_LOG_LEVEL_H
#define SYNOD_BASE_LOG_LEVEL_H

enum log_level {
    LOG_LEVEL_DEBUG, /* detail for an investigation; not written by default */
    LOG_LEVEL_INFO,  /* a normal change of state */
    LOG_LEVEL_WARN,  /* something failed or is degraded, and synod works around it */
    LOG_LEVEL_ERROR, /* service or data is affected, or the operator has to act */
};

/* Receives one message without a trailing newline. The message may contain any bytes from a client
 * or a peer; the receiver escapes them. The message is valid only during the call. */
typedef void log_line_fn(void *ctx, enum log_level level, const char *line);

#endif
