/* The meaning of socket errors, shared by the pollers and the I/O threads. Any thread may call
 * it. */
#ifndef SYNOD_HOST_SOCKET_ERROR_H
#define SYNOD_HOST_SOCKET_ERROR_H

#include <errno.h>
#include <stdbool.h>

/* Returns true if `error`, a negative errno, concerns only the socket's output, which the caller
 * then discards as if it had been sent. `reset_is_end` is true if the connection's handler has an
 * `ended` callback, and so finishes its input after the remote end has gone.
 *
 * A client may send commands and close without reading, so that the first reply causes a reset.
 * Linux reports a reset that follows the end of the stream as EPIPE, and any other as ECONNRESET.
 * The latter is also the result of a close with unread replies. In both cases the input that has
 * arrived stays readable, and the connection ends when it is consumed. */
static inline bool socket_error_spares_input(int error, bool reset_is_end)
{
    return (error == -EPIPE || (error == -ECONNRESET && reset_is_end));
}

#endif
