/* Replaces the passwords in ACL rules by their hashes, so that no password is logged or stored.
 *
 * Threading: the functions are pure, so any thread may call them. */
#ifndef SYNOD_REDIS_ACL_PASSWORD_H
#define SYNOD_REDIS_ACL_PASSWORD_H

#include "base/buf.h"

/* Appends the SHA-256 hash of the password as USER_HASH_SIZE hexadecimal digits. */
void password_hash(struct bytes password, struct buf *out);
/* Returns true if the rule adds or removes a password that is not hashed. */
[[nodiscard]] bool password_is_in_rule(struct bytes rule);
/* Returns true for what a template leaves of ">PASSWORD" if its variable is unset or unexpanded.
 * Anyone could log in with that. */
[[nodiscard]] bool password_is_placeholder(struct bytes rule);
/* Appends a space and the rule, with its password replaced by the hash. */
void password_hash_rule(struct bytes rule, struct buf *out);
/* Appends the ACL file `file` to `text`, with each password replaced by its hash. */
void password_hash_file(struct bytes file, struct buf *text);

#endif
