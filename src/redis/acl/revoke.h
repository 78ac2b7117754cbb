/* Repeats the restrictions of an edit on a user that commands have changed in the meantime.
 *
 * Threading: that of the users. */
#ifndef SYNOD_REDIS_ACL_REVOKE_H
#define SYNOD_REDIS_ACL_REVOKE_H

#include "redis/acl/user.h"

/* Appends the rules that take from `u` each right that `before` has and `after` lacks, and that
 * apply the stricter limits of `after`. If `u` loses a pattern, a first argument or a selector, the
 * new ones of that kind replace it. No other right is added. */
void revoke_put_rights(const struct user *u, const struct user *before, const struct user *after,
                       struct buf *rules);

#endif
