/* The options that must be the same on all nodes, such as the backup target and encryption.
 *
 * They stay in each node's file, so that no client can redirect the backup or enable scripts. Each
 * node sends their values in HELLO. Once all nodes have the same value, the leader of group 0
 * records it in the cluster map, as the parameter agreed-NAME. No value contains a secret.
 *
 * A node that deviates from the record cannot join, and stops right after its start. There are
 * three exceptions:
 *
 * - A protection that is off, such as encryption, may be turned on node by node.
 * - The operator has listed the option in the setting agreed-change. The next record ends that.
 * - No connected node has the recorded value, because all were restarted with another one.
 *
 * A node that has been running is never stopped. Threading: event loop only, unless noted. */
#ifndef SYNOD_NODE_CLUSTER_AGREED_OPTIONS_H
#define SYNOD_NODE_CLUSTER_AGREED_OPTIONS_H

#include "node/node.h"

struct ring_parameters;

/* Appends a node's values as a list (ring/parameters.h). It reads only the fields of `config` that
 * come from options, and `encrypts` replaces config->keyring. Any thread may call it. */
void agreed_options_encode(const struct node_config *config, bool encrypts, struct buf *list);
/* Returns the name of option `i`, or NULL past the last one. */
const char *agreed_option_name(size_t i);
/* Returns the cluster's value of option `i`, which is valid until the settings next change. */
struct bytes agreed_option_recorded(const struct node *n, size_t i);

/* The option requirepass applies only while the cluster's default user lacks a password. */
bool agreed_options_password_applies(const struct node *n);
/* Returns true if the cluster is or was a standby of one with requirepass, and this node lacks that
 * option. `default` then accepts no login without a password. An announced removal of the option
 * from all nodes ends that requirement. */
bool agreed_options_lack_password(const struct node *n);
/* Returns true if the cluster with these parameters, or its primary, had requirepass. Any thread
 * may call it. */
bool agreed_options_had_password(struct bytes parameters);
/* Adds that requirement to a standby's parameters or removes it, as those of its primary
 * demand. Any thread may call it. */
void agreed_options_note_primary(struct bytes primary, struct buf *standby);
/* Like settings_apply_row, but also applies that requirement. */
bool agreed_options_apply_row(struct node *n, const struct ring_parameters *row);
/* Returns this node's list. */
struct bytes agreed_options_own(const struct node *n);

/* The functions with `why` append one line with a remedy to it, if they find an obstacle. */

/* Returns false if the running cluster would refuse this node after a restart with that list. */
bool agreed_options_permit_start(const struct node *n, struct bytes list, struct buf *why);
/* Returns false if this node, which has just received the cluster map, must not join. */
bool agreed_options_permit_join(const struct node *n, struct buf *why);
/* Returns true if another node has sent other values than this one has. */
bool agreed_options_differ(const struct node *n, struct buf *why);
/* Returns true if the cluster version may rise to `version`: every node is connected, supports that
 * version, and has the same values. */
bool agreed_options_permit_upgrade(const struct node *n, uint8_t version, struct buf *why);

/* Returns true if the record is out of date, and appends the arguments of SYNOD MAP CONFIG that
 * correct it. */
bool agreed_options_list_changes(const struct node *n, struct buf *set, struct buf *removed);
/* Returns false while this node's map would judge a joining node by outdated values. */
bool agreed_options_are_recorded(const struct node *n);

#endif
