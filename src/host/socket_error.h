/* The meaning of socket errors, shared by the pollers and the I/O threads. Any thread may call
 * it. */
#ifndef SYNOD_HOST_SOCKET_ERROR_H
#define SYNOD_HOST_SOCKET_ERROR_H

#include "base/mutant.h"

#include <errno.h>
#include <stdbool.h>

/* Returns true if `error`, a negative errno, concerns only the socket's output, which the caller
 * then discards as if it had been sent.
 *
 * A client may send commands and close without reading, so that the first reply causes a reset.
 * Linux reports a reset that follows the end of the stream as EPIPE, and any other as ECONNRESET.
 * After EPIPE the input is complete and readable, and the connection ends when it is consumed. */
static inline bool socket_error_spares_input(int error)
{
    return error == -EPIPE && !MUTANT(reply_to_closed_client_drops_input);
}

#endif
