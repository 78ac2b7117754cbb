/* The cluster's history of ACL files, with which group 0 tells a new edit from an outdated file.
 *
 * A user's line has four *parts*: that it exists, `on` or `off`, its passwords, and its rights. For
 * each, the history has a digest of the *current* value, which a file has supplied last, and those
 * of some *former* values. Commands do not change the current value. A part that an edit changes
 *
 * - does nothing if its value is current, because another node has applied it. A removal and `off`
 *   apply again, because the edit may be later than a command that has undone them;
 * - replaces that part of the user if its value is not a former one, or if the node has had the
 *   current value in its file since it became current;
 * - is outdated otherwise, and does nothing.
 *
 * The node that has supplied a current value can thus always replace it, so a restart of all nodes
 * applies an edit of all files, in any order. A password that a command has removed is *retired*,
 * and no edit brings it back. If a part has no history, the node's former line counts as current.
 *
 * From cluster version 28, the history follows the users in their row (users.h):
 *
 *   0:4, version:4, then for each name: digest:8, for each part (current:8, since version:4),
 *   count:1, former digests:8 each, count:1, retired digests:8 each
 *
 * Threading: a history belongs to one thread. */
#ifndef SYNOD_REDIS_ACL_FILE_HISTORY_H
#define SYNOD_REDIS_ACL_FILE_HISTORY_H

#include "redis/acl/users.h"

constexpr uint8_t FILE_HISTORY_CLUSTER_VERSION = 28;

struct file_history;

struct file_edit {
    struct bytes before; /* the row of the former file */
    struct bytes after;  /* the text of the present one */
    uint32_t version;    /* of the history when the node last had the former file */
    /* The cluster may keep no history yet. If there is none, the edit creates no user, and replaces
     * only the parts that are still as in the former file. */
    bool is_early;
};

/* Returns the history in a row of users, which may have none. Free it with file_history_free. */
[[nodiscard]] struct file_history *file_history_decode(struct bytes row);
/* Returns the history of a cluster whose first users are `first`. */
[[nodiscard]] struct file_history *file_history_begin(const struct users *first);
void file_history_free(struct file_history *h);
/* Appends at most 128 KiB. It first drops the names without a line that have changed least
 * recently. */
void file_history_encode(struct file_history *h, struct buf *row);
/* Returns a number that rises whenever a current value changes. */
[[nodiscard]] uint32_t file_history_version(const struct file_history *h);

/* Makes the lines of `text` current, for ACL LOAD and ACL SAVE. Fails like users_load. */
[[nodiscard]] bool file_history_note_file(struct file_history *h, struct bytes text,
                                          struct buf *error);
/* Notes the values that a command, or else a file, has taken from the users. */
void file_history_note_change(struct file_history *h, const struct users *before,
                              const struct users *after, bool is_command);
/* Applies the new parts of an edit to `all`. Fails like users_load, but only after it has deleted
 * the users that the edit removes. */
[[nodiscard]] bool file_history_apply_edit(struct file_history *h, struct users *all,
                                           const struct file_edit *edit, struct buf *error);
/* Appends the first names whose edit has not applied, or whose line has a former value. */
void file_history_list_outdated(const struct file_history *h, const struct file_edit *edit,
                                struct buf *names);

#endif
