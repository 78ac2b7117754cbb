/* Helpers that source.c and source_layout.c share. */
#ifndef SYNOD_CLI_MIGRATE_SOURCE_INTERNAL_H
#define SYNOD_CLI_MIGRATE_SOURCE_INTERNAL_H

#include "cli/migrate/source.h"

/* Returns the credentials for the source's data servers. They point into *s. */
struct client_login source_login(const struct source *s);
/* Copies `text` as a C string, shortened if it does not fit. */
void source_copy_text(char *out, size_t out_size, struct bytes text);

#endif
