/* Parses an ACL file without a node. The functions are pure, so any thread may call them. */
#ifndef SYNOD_NODE_FRONTEND_USERS_FILE_H
#define SYNOD_NODE_FRONTEND_USERS_FILE_H

#include "base/buf.h"

/* Appends `file` to `text`, with each password replaced by its hash. Defined in acl.c. */
void users_file_hash_passwords(struct bytes file, struct buf *text);
/* Appends the users of such a text to `row`, as the cluster map stores them. On failure returns
 * false with a message. Defined in auth.c. */
bool users_file_parse(struct bytes text, struct buf *row, char *error, size_t error_size);

#endif
