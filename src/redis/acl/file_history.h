/* Decides which parts of an edit of an ACL file apply to the cluster's users.
 *
 * A user has four *parts*: that it exists, `on` or `off`, its passwords, and its rights. An edit is
 * the difference between a node's former file and its present one, and reaches each node at another
 * time. The cluster's *history* therefore numbers the changes, and knows at which *version* each
 * value was last lost, and last given by a file. A node's *position* is the version up to which its
 * former file had followed. For each edited part, only the changes after that position count:
 *
 * 1. If the last file to give the part a value gave this one, and the user still has it, the node
 *    merely catches up, and nothing changes.
 * 2. If the user has had this value and lost it, the file may be outdated, or may return to it on
 *    purpose. In this *conflict*, the user keeps only what both allow, and the node reports it.
 * 3. Otherwise the value applies.
 *
 * Rule 2 covers each single password, and one that a command has removed returns only in place of
 * `nopass`. If the line's passwords are refused, the user keeps those that have not left the line,
 * which may be none. Only a new line whose passwords are allowed creates a user.
 *
 * If the history does not reach back far enough, a part that is no longer as in the former file is
 * in conflict, and the edit creates no user.
 *
 * From cluster version 28, the cluster's history follows the users in their row (users.h):
 *
 *   0:4, version:4, horizon:4, then for each loss, the oldest first: digest:8, version:4
 *
 * Threading: a history belongs to one thread. */
#ifndef SYNOD_REDIS_ACL_FILE_HISTORY_H
#define SYNOD_REDIS_ACL_FILE_HISTORY_H

#include "redis/acl/users.h"

constexpr uint8_t FILE_HISTORY_CLUSTER_VERSION = 28;
constexpr size_t FILE_HISTORY_LOSSES_MAX = 10000;

struct file_edit {
    struct bytes before; /* the row of the former file */
    struct bytes after;  /* the text of the present one */
    /* The version of the cluster's history when the node last read its file, or 0 without one. */
    uint32_t version;
    uint32_t position;
    bool has_requirepass; /* on the node, `nopass` of `default` stands for that option */
};

/* In all of these functions, `row` is a row of users, which may lack a history. */

/* Returns at least 1. */
[[nodiscard]] uint32_t file_history_version(struct bytes row);
/* Appends the history of `row` with one more change, which must follow a list of users in *out.
 * `events` is empty, or from the next three functions. The oldest losses beyond
 * FILE_HISTORY_LOSSES_MAX are dropped. */
void file_history_append(struct bytes row, const struct users *before, const struct users *after,
                         bool is_command, struct bytes events, struct buf *out);
/* Appends the events that make the row `file` the cluster's *latest file*. */
void file_history_note_latest(struct bytes file, struct buf *events);
/* Appends the events of an ACL LOAD. */
void file_history_note_load(struct bytes row, const struct users *before, const struct users *after,
                            struct buf *events);
/* Applies an edit to `all`, the users of `row`. Fails like users_load, but only after it has
 * deleted the users that the edit removes. */
[[nodiscard]] bool file_history_apply_edit(struct bytes row, const struct file_edit *edit,
                                           struct users *all, struct buf *events,
                                           struct buf *error);

[[nodiscard]] bool file_history_has_latest(struct bytes row);
[[nodiscard]] bool file_history_is_latest(struct bytes row, struct bytes file);
/* Appends the first names whose users differ between two rows, or are missing in one. */
void file_history_list_different(struct bytes row, struct bytes file, struct buf *names);
/* Returns the position of a node whose file has changed between these two rows. */
[[nodiscard]] uint32_t file_history_advance(struct bytes row, struct bytes before,
                                            struct bytes after, uint32_t position);
/* For a running node: appends the row of the former file with those parts of the edit that need no
 * restart, because the cluster has them, or has lost them since the node last read
 * its file. Returns false if the text is
 * invalid. */
[[nodiscard]] bool file_history_settle_edit(struct bytes row, const struct file_edit *edit,
                                            struct buf *settled);
/* Appends the first names whose edit is not in force or was in conflict, whose line has a password
 * that a file has removed, or whose line forbids a login that the cluster allows. */
void file_history_list_outdated(struct bytes row, const struct file_edit *edit, struct buf *names);

#endif
