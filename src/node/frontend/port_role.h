/* The hooks of a feature that presents the node as another kind of server, without data, on the
 * ports of --sentinel-port (struct feature, core/feature.h). The core opens and advertises these
 * ports only if a feature has these hooks.
 *
 * All fields are required. Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_PORT_ROLE_H
#define SYNOD_NODE_FRONTEND_PORT_ROLE_H

#include "node/frontend/server_commands.h"

struct port_role {
    const char *mode;                 /* for HELLO and INFO, instead of "standalone" */
    const char *const *info_sections; /* the headings that INFO has there; ends with NULL */
    const char *own_section;          /* the one among them that the other ports lack */
    /* Returns true if the port has this command. Otherwise writes an error. */
    bool (*admits)(const struct command *cmd, struct reply *out);
    local_fn *reply_role; /* replies to ROLE */
};

#endif
