/* The file "rescue" in the data directory, which holds the password for emergency access
 * (docs/how-to/secure.md). A node that encrypts also encrypts this file, because a snapshot of its
 * disk would otherwise grant access to the running cluster. The functions keep no state. */
#ifndef SYNOD_CLI_SERVER_RESCUE_FILE_H
#define SYNOD_CLI_SERVER_RESCUE_FILE_H

#include "base/buf.h"
#include "crypto/master_keys.h"

#define RESCUE_FILE           "rescue"
#define RESCUE_PASSWORD_CHARS 64

/* Appends the contents of the file to `out`. They are the password itself if `masters` is NULL. */
void rescue_file_encode(struct master_keys *masters, const char *password, struct buf *out);
/* Reverses rescue_file_encode. Returns false with a message if the key is missing or wrong, or if
 * the file is damaged. */
bool rescue_file_decode(struct master_keys *masters, struct bytes file,
                        char password[RESCUE_PASSWORD_CHARS + 1], char *error, size_t error_size);

#endif
