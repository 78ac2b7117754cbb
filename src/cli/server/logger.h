/* Formats the lines of the server's log. Every message passes through logger_format, which escapes
 * it, so that text from a client or a peer can neither forge a line nor control a terminal.
 * The functions are pure and may be called from any thread. */
#ifndef SYNOD_CLI_SERVER_LOGGER_H
#define SYNOD_CLI_SERVER_LOGGER_H

#include "base/buf.h"
#include "base/log_level.h"

enum log_format { LOG_FORMAT_TEXT, LOG_FORMAT_JSON };

/* Appends `message` as printable ASCII: a backslash is doubled, and every byte outside of 0x20 to
 * 0x7e becomes \xNN. */
void logger_escape(struct buf *out, const char *message);

/* Formats one line of the server's log, with its newline, and appends it to `out`. `wall_ms` is the
 * Unix time in milliseconds. The two formats are:
 *   text: 2026-01-31T09:15:02.123Z WARN  message
 *   JSON: {"time":"2026-01-31T09:15:02.123Z","level":"warn","message":"message"}
 *
 * In both formats, unprintable bytes in the message are escaped (logger_escape). */
void logger_format(struct buf *out, enum log_format format, int64_t wall_ms, enum log_level level,
                   const char *message);

#endif
