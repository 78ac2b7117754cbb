/* The rights that two ACL users have in common. Any thread may call this. */
#ifndef SYNOD_REDIS_ACL_OVERLAP_H
#define SYNOD_REDIS_ACL_OVERLAP_H

#include "redis/acl/user.h"

/* Appends rules, without passwords and `on`, that allow nothing that either user may not do, with
 * the stricter limits. They are the rules of `b`, or else of `a`, if the other user may do all of
 * that. Patterns and selectors that overlap only in part are left out. */
void overlap_describe(const struct user *a, const struct user *b, struct buf *rules);

#endif
