/* Turns the reply of the TRACE command, which lists the timed steps of one request, into a sequence
 * diagram (cli/admin/diagram.h). node/replica/trace.c and node/coordinator/state/txn_trace.c
 * produce the lines that are parsed here. */
#ifndef SYNOD_CLI_ADMIN_TRACE_DIAGRAM_H
#define SYNOD_CLI_ADMIN_TRACE_DIAGRAM_H

#include "base/buf.h"
#include "cli/client.h"

/* Draws the timed steps of one command, from the TRACE reply `r`, as a text sequence diagram.
 * Appends the diagram and a line of total times to `out`. `name`, the traced command, labels the
 * first arrow. Returns false and appends nothing if `r` is not a TRACE reply. */
bool trace_diagram_draw(const struct client_reply *r, const char *name, struct buf *out);

#endif
