/* The files of the web console (ext/console/static), which the build embeds in the program.
 * The table is constant, so any thread may use it. */
#ifndef SYNOD_EXT_CONSOLE_ASSETS_H
#define SYNOD_EXT_CONSOLE_ASSETS_H

#include "base/bytes.h"

struct console_asset {
    const char *path; /* The path in a URL, such as "/index.html". */
    const char *content_type;
    const unsigned char *data;
    size_t size;
};

/* The generated table. Its last entry has a NULL path. */
extern const struct console_asset console_assets[];

/* Returns the file for a URL path without its query, or NULL. The path "/" is "/index.html". */
const struct console_asset *console_asset_find(struct bytes path);

#endif
