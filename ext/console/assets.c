#include "ext/console/assets.h"

#include <string.h>

const struct console_asset *console_asset_find(struct bytes path)
{
    static const char index_path[] = "/index.html";
    if (bytes_equal(path, bytes_of("/", 1))) path = bytes_of(index_path, strlen(index_path));
    for (const struct console_asset *asset = console_assets; asset->path; asset++)
        if (bytes_equal(path, bytes_of(asset->path, strlen(asset->path)))) return asset;
    return NULL;
}
