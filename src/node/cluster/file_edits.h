/* Carries the edits of a node's files into the cluster map, at the node's next start.
 *
 * The map stores the users, and the settings that must be the same everywhere, such as maxmemory. A
 * node's files can state both, but may be outdated: loading them at each start would bring back a
 * deleted user. A node therefore keeps a *record* of what its files said, and applies only the
 * difference. A node without a record takes its files as unchanged, unless it founds the cluster.
 * On restored data, the operator must choose between the backup's users and an edited ACL file.
 *
 * The record is saved in the same file as the map (map_sync.c), and advances only after group 0 has
 * decided on the edit (redis/acl/file_history.h). Until then the node applies an edit of the users
 * to its own copy, so a removed user cannot log in on it.
 *
 * A running node *looks* at its ACL file after each change of the map, and records the edits that
 * the cluster has or has had, as after ACL LOAD. A restart thus does not undo a later command.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_FILE_EDITS_H
#define SYNOD_NODE_CLUSTER_FILE_EDITS_H

#include "ring/parameters.h"

/* ACL SAVE ends the file with this and the hashes of `default`, if those are from requirepass. */
#define FILE_EDITS_OPTION_COMMENT "#from-requirepass"

struct acl_file;
struct node;
struct users;

/* Call it before the map is loaded. `users` is the valid text of the ACL file, with hashes in place
 * of passwords, or nullptr if the node has no such file. */
void file_edits_init(struct node *n, const struct bytes *users);
/* Call it after the map is loaded. `founds` is true if this start creates an empty cluster.
 * Returns false with a message if the ACL file has been emptied, as a failed copy leaves it, or if
 * the node no longer has one although its users may still exist, or if restored data needs a
 * choice. */
[[nodiscard]] bool file_edits_start(struct node *n, bool founds, char *error, size_t error_size);
/* Call file_edits_tick in each tick in which there is work and the map is confirmed. */
[[nodiscard]] bool file_edits_have_work(const struct node *n);
void file_edits_tick(struct node *n);
/* Returns the epoch of a map that has the settings of this start. That is 0 if the start has
 * changed none, and UINT64_MAX while group 0 has not accepted them. */
uint64_t file_edits_settings_epoch(const struct node *n);
[[nodiscard]] bool file_edits_found_cluster(const struct node *n); /* `founds` of this start */
void file_edits_free(struct node *n);

/* Append and load the record (docs/internals/formats.md). A damaged one is ignored. */
void file_edits_put_record(const struct node *n, struct buf *out);
void file_edits_load_record(struct node *n, struct reader *in);
/* Call it before the node adopts `row`, the users of a backup, and before file_edits_start. After
 * a recovery, the users are not outdated, and stay. */
void file_edits_note_restore(struct node *n, struct bytes row, bool is_recovery);

/* Appends the entry of the cluster map which shows that a file has given the setting its value.
 * CONFIG SET removes it, so that the value outlasts the file's line. */
void file_edits_put_origin(struct buf *list, struct parameter p);

/* Returns true if the text of the ACL file only asks to keep the users. */
[[nodiscard]] bool file_edits_keep_users(const struct node *n);
/* Returns the access to the ACL file, which ACL LOAD and ACL SAVE share with the looks. */
[[nodiscard]] struct acl_file *file_edits_acl_file(struct node *n);
/* Notes that ACL SAVE has written this text, which is therefore no edit. */
void file_edits_note_save(struct node *n, struct bytes text);
/* Returns the names of the users whose lines were outdated at this node's start, and still are. */
[[nodiscard]] struct bytes file_edits_outdated_users(const struct node *n);
/* Returns the users of a new row of the map as users_decode does, with any pending edit. */
[[nodiscard]] struct users *file_edits_decode_users(struct node *n, struct bytes row);

#endif
