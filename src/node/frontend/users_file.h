/* Parses an ACL file without a node. The function is pure, so any thread may call it. */
#ifndef SYNOD_NODE_FRONTEND_USERS_FILE_H
#define SYNOD_NODE_FRONTEND_USERS_FILE_H

#include "base/buf.h"

/* Appends the users of a result of password_hash_file to `row`, as the cluster map stores them. On
 * failure returns false with a message. Defined in auth.c. */
bool users_file_parse(struct bytes text, struct buf *row, char *error, size_t error_size);

#endif
