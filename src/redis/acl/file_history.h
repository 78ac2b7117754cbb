/* Decides which parts of an edit of an ACL file apply to the cluster's users.
 *
 * A user has four *parts*: that it exists, `on` or `off`, its passwords, and its rights. A
 * *history* has a version, which each change raises, and knows the version at which each former
 * value of a part, and each single password, was lost. The rules for an edit are:
 *
 * 1. A removed line, a removed password and `off` always apply.
 * 2. Any other edited part replaces that of the user, unless it is *superseded*: the cluster has
 *    had that value, and lost it after the node last looked at its file. A look proves little,
 *    because variables and copied files change only at a restart. So the part also stays if, since
 *    the node's file last changed, another file has brought the same value, or a command has
 *    removed that value and the edit may widen access.
 * 3. A password that a command has removed never returns. One that a file has removed returns only
 *    through a node whose own file has lost it too, because that is a deliberate rollback. If the
 *    line's passwords are refused, rule 1 does not take the user's last ones.
 * 4. Only a new line with a password that rule 3 allows, or without any, creates a user.
 *
 * If the history does not reach back to the node's last look, the edit creates no user, and rule 2
 * replaces only the parts that are still as in the former file.
 *
 * From cluster version 28, the cluster's history follows the users in their row (users.h):
 *
 *   0:4, version:4, horizon:4, then for each loss, the oldest first: digest:8, version:4
 *
 * The two events of rule 2 are stored like losses, under digests of their own.
 *
 * Threading: a history belongs to one thread. */
#ifndef SYNOD_REDIS_ACL_FILE_HISTORY_H
#define SYNOD_REDIS_ACL_FILE_HISTORY_H

#include "redis/acl/users.h"

constexpr uint8_t FILE_HISTORY_CLUSTER_VERSION = 28;
constexpr size_t FILE_HISTORY_LOSSES_MAX = 10000;

struct file_edit {
    struct bytes before;      /* the row of the former file */
    struct bytes after;       /* the text of the present one */
    struct bytes own_history; /* of the node's file, as from file_history_append */
    /* The version of the cluster's history at the node's last look, or 0 if it kept none. */
    uint32_t version;
    uint32_t changed_version; /* likewise, when the node last saw its file change */
};

/* In all of these functions, `row` is a row of users, which may lack a history. */

/* Returns at least 1. */
[[nodiscard]] uint32_t file_history_version(struct bytes row);
/* Appends the history of `row` with one more change, which must follow a list of users in *out.
 * The oldest losses beyond FILE_HISTORY_LOSSES_MAX are dropped. */
void file_history_append(struct bytes row, const struct users *before, const struct users *after,
                         bool is_command, struct buf *out);

/* Applies an edit to `all`, the users of `row`. Fails like users_load, but only after it has
 * deleted the users that the edit removes. */
[[nodiscard]] bool file_history_apply_edit(struct bytes row, const struct file_edit *edit,
                                           struct users *all, struct buf *error);
/* For a running node: appends the row of the former file with those parts of the edit that need no
 * restart, because the cluster has them or has superseded them. Returns false if the text is
 * invalid. */
[[nodiscard]] bool file_history_settle_edit(struct bytes row, const struct file_edit *edit,
                                            struct buf *settled);
/* Appends the first names whose edit is not in force, or whose line has a password that a file has
 * removed. */
void file_history_list_outdated(struct bytes row, const struct file_edit *edit, struct buf *names);

#endif
