/* The deprecated names in the JSON of SYNOD STATUS (cli/admin/status.h describes that JSON).
 *
 * One table serves both directions. A node adds the deprecated names to its reply, so that the CLI
 * of the previous release can read it. The CLI adds the current names to a reply, so that it can
 * read nodes of the previous release. The module has no state. */
#ifndef SYNOD_NODE_FRONTEND_STATUS_ALIASES_H
#define SYNOD_NODE_FRONTEND_STATUS_ALIASES_H

#include <jansson.h>

/* Some fields in the JSON reply of SYNOD STATUS have both a current and a deprecated name. Wherever
 * the document has such a field under only one name, this function adds it under the other. Parts
 * of the document that are missing or have the wrong type are skipped. */
void status_aliases_fill(json_t *document);

#endif
