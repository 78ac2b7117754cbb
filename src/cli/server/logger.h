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

/* Appends exactly one line, with its newline. `wall_ms` counts milliseconds since 1970.
 *   text: 2026-01-31T09:15:02.123Z WARN  message
 *   JSON: {"time":"2026-01-31T09:15:02.123Z","level":"warn","message":"message"}
 * In both formats the message is the result of logger_escape. */
void logger_format(struct buf *out, enum log_format format, int64_t wall_ms, enum log_level level,
                   const char *message);

#endif
