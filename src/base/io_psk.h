/* Connections that use TLS 1.3 with the cluster secret as the pre-shared key (PSK). Only the host
 * backend implements them (host_configure_psk); the simulator does not.
 *
 * A connection for which io_conn.tls is set has proved that the remote end knows the secret. */
#ifndef SYNOD_BASE_IO_PSK_H
#define SYNOD_BASE_IO_PSK_H

#include <errno.h>

/* The prefix of an address for io_connect or io_listen. A listener also accepts connections that do
 * not start with a TLS record. It reports them with io_conn.tls unset, and the handler must
 * authenticate or close them. */
#define IO_PSK "psk://"

/* Errors for io_handler.closed of an outgoing connection. Neither is authenticated. With both,
 * io_conn.peer is the numeric address that was reached, even if a host name was dialled. */
#define IO_PSK_REJECTED    (-EKEYREJECTED)    /* the listener does not know this secret */
#define IO_PSK_UNSUPPORTED (-EPROTONOSUPPORT) /* the listener closed without sending a byte */

#endif
