/* Prints the tables of `synod status`, and documents the JSON from which they are made.
 *
 * Any node replies to SYNOD STATUS with one JSON object in a bulk string. The node's own figures
 * are current; those of other nodes come from their last reports. Fields are always present unless
 * marked optional. Readers must ignore unknown fields. Numbers are integers, and sizes are in
 * bytes.
 *
 * "cluster": an object
 *   id             16 hex digits, generated at bootstrap
 *   version        the replying node's software version
 *   epoch          the version of the cluster map; 0 until the map is first written
 *   state          "ok": every group has a serving leader
 *                  "degraded": the same, but a node has a `problem`, a replica is being rebuilt,
 *                  or the setting `survive zone` is not met
 *                  "failing": some group has no leader, or no majority whose disks respond
 *                  "joining": the replying node is not yet a member of a cluster
 *                  "refused": the replying node has a new address or a rolled-back disk
 *   summary        the state as a sentence (optional)
 *   election_patience_ms
 *                  is added to the election timeout, because most nodes keep pausing (optional)
 *   self           the replying node's id
 *   replicas       the desired number of replicas per group
 *   dead_node_timeout_ms
 *                  a node that is down for longer is replaced
 *   absence_limit_ms
 *                  a node that returns sooner catches up from the log, at the recent write rate
 *   hold_ms        how long an operator's move or transfer lasts
 *   moves_max      the most replicas that one host sends or receives at once
 *   colocate       the colocation rules, separated by commas, or "none" (optional)
 *   layout         an object about the number of groups (docs/how-to/scale.md), with:
 *     automatic    true if the cluster chooses the number
 *     groups       the present number, without a group 0 that has only slot 0
 *     goal         the number to which it is being changed; 0 if it is not
 *     multi_slot_percent
 *                  the recent share of commands with keys in several slots; -1 if unknown
 *     faster_in_one_group
 *                  true if that share is so high that one group should relieve the busiest node
 *     on_trial     true while the cluster checks the result of its last change
 *     groups_to_fill
 *                  if nodes hold no data for lack of groups, a number that would use them; else 0
 *     busiest_node, split_obstacle
 *                  if that node is busy, a word for the cause that prevents a split; else ""
 *     period_ms, split_bytes, split_busy_percent
 *                  the thresholds for automatic changes
 *   zones          an object about the failure zones (docs/reference/status.md), with:
 *     survive, leader_zones
 *                  the two settings, as text
 *     leader_order the zones that are preferred for leaders now, the best first; may be empty
 *     survives_zone_loss
 *                  true if every group would keep a reachable majority without any one zone
 *     groups_at_risk, reason
 *                  the number of groups that would not, and the cause and remedy as text
 *     list         an array of objects, one per zone, each with:
 *       name, nodes, nodes_up
 *       leads, groups_at_risk
 *                  the numbers of groups that it leads, and that would stop without it
 *       rtt_us     the round-trip time to each zone of the list, in microseconds; -1 if unknown
 *   backup         an object, present if continuous backup is on (docs/how-to/back-up.md), with:
 *     id           the name of the backup's folder in the target, as 16 hex digits (optional); it
 *                  is not the cluster's id, and changes when the backup is forked
 *     state        "starting", "running", "failing" or "unknown"
 *     known        false if the node has had no report of the restore points since its start
 *     last_point_ms, last_point_age_ms
 *                  the Unix time and the age of the newest restore point; both 0 if there is none
 *     full_percent the progress of the running full backup; -1 if there is none
 *     error        the last error; empty while the backup is healthy
 *   erasure        an object (docs/how-to/erase.md). Its times are Unix ms, and 0 if unknown:
 *     erased_ms, backup_erased_ms
 *                  data that was deleted earlier is gone from the nodes; from the backup (optional)
 *     backup_has_versions
 *                  present if the node has seen that the bucket has versioning
 *     now_ms, requested_ms, due_ms
 *                  the node's time; the last request; the start of the next automatic erasure
 *     age_max_ms, overdue
 *                  deleted-data-max-age-seconds; a boolean, true if that bound is missed
 *     state, percent
 *                  "idle", "running" or "waiting"; the progress
 *     causes       what holds it back, as objects with `text` and `until_ms`
 *     removed_nodes  objects with `id` and `address`
 *   tokens         an object about idempotency tokens, with:
 *     count, bytes, bytes_max
 *                  their number; their size with their replies; its limit
 *     user, user_bytes, user_bytes_max
 *                  the restricted user that has the most, or ""; its size; the limit of each user
 *   standby        an object, absent on an ordinary primary (docs/how-to/standby.md), with:
 *     role, point_ms, lag_ms, failing
 *                  as in INFO standby; `failing` is a boolean
 *     summary      a few sentences for the operator, with the last error
 *   following      true, and otherwise absent, if the replying node's replicas are in follow mode
 *   snapshot_pins  replica states that the replying node retains for database snapshots
 *   safe_to_stop   an object with the result of /safe-to-stop (optional): `safe`, a boolean, and
 *                  `reason`, one line of text
 *   security       an object of booleans about the replying node (optional):
 *     anonymous    a client needs no password to access data
 *     remote_clients, remote_plaintext
 *                  other machines can use a client port; they can do so without TLS
 *     open_peer_port
 *                  other machines can use the peer port without a secret or a certificate
 *   certificate_expiry_s
 *                  the Unix time at which the replying node's TLS certificate expires (optional)
 *
 * "nodes": an array of objects
 *   id, zone, uptime_s
 *   address, peer  HOST:PORT for clients and for other nodes
 *   status         "up", "joining" or "draining"
 *                  "down": no recent message from the node
 *                  "stalled": its WAL device completes no writes
 *                  "slow": its WAL device is slow
 *                  "lagging": its network loses or delays packets
 *                  "starved": it lacks CPU time
 *                  "partitioned": another node can reach more nodes than it can
 *                  "full": its disk is full
 *                  "dead": down for too long, or removed while down; its replicas are rebuilt
 *                  on other nodes
 *   problem        "down", "stalled", "full", "slow", "lagging", "starved" or "partitioned",
 *                  whatever the status is (optional); absent for a dead node without replicas
 *   probation, probation_s
 *                  why it leads only if no other node can: "slow", "lagging", "starved" or
 *                  "flapping"; for how many more seconds at least (both optional)
 *   rejection      why handshakes between it and the replying node fail (optional)
 *   set_aside      the folders with old data in its data directory (optional); only the node
 *                  itself has their names, and the others give "aside-*"
 *   lost_writes    what --auto-recover has lost, as text (optional; only for the replying node)
 *   replaced_by    for a dead node, the node that has taken over its address (optional); the
 *                  cluster removes such a node once its replicas are rebuilt
 *   lane           an object, if the node has run with --cores (docs/how-to/cores.md), with:
 *     host, address
 *                  the host's id as 16 hex digits, and the client address that its lanes share
 *     index        the lane's number on the host, from 0
 *     surplus      true if the lane is being drained and removed, because --cores is lower now
 *   up             true if a message arrived recently, in any state
 *   witness        true if the node votes and stores the log, but no data
 *   capacity       its weight in placement; 100 is the standard
 *   age_ms         the age of its last report; 0 for the replying node
 *   leads, follows the numbers of its leader replicas and other replicas
 *   keys           keys in its replicas (optional)
 *   disk_bytes     the size of the storage engine's files
 *   wal_bytes      the size of the allocated and the retained WAL segments
 *   disk_free_bytes
 *                  free disk space
 *   memory_bytes   resident memory
 *   ops_per_s      the recent command rate (optional)
 *   tasks          job tasks that are running or waiting
 *   colocate       the colocation rules, separated by commas, or "none" (optional)
 *   snapshot_pins  replica states that it retains for database snapshots
 *   io             "io_uring" or "epoll"
 *   encryption     an object, if the node encrypts its files, with:
 *     key_id       the id of its current master key, as 16 hex digits
 *     percent      the encrypted share of its files, rounded down
 *
 * "groups": an array of objects
 *   id
 *   slots          inclusive ranges, such as [[0, 1023]]
 *   leader         a node id; 0 if no reachable node serves the group
 *   ballot         "round.replica" (optional)
 *   chosen         the commit index; 0 if the replying node has no replica
 *   keys           as last reported by the leader (optional); likewise ops_per_s
 *   target         during a move, the ids of the nodes that will hold the group
 *   splits_at      during a split, the first slot of the new group
 *   merges_with    during a merge, the group that this one absorbs
 *   replicas_held_ms
 *                  after an operator's move, the time left until replicas may move for balance
 *   held_leader, leader_held_ms
 *                  after an operator's transfer, the node and the time left for which it leads
 *   transactions   up to 64 cross-group transactions with locks or writes in the group
 *                  (optional; reported only by the leader), each with:
 *     id           such as "1.7.42"
 *     state        "open", "prepared", "decided", or "in doubt": prepared, and its
 *                  coordinator has failed or stalled
 *     age_ms       the time since its first attempt began
 *   replicas       an array of objects, each with:
 *     node, applied
 *     role         "leader", "follower", "learner" or "down"
 *     votes        false for a learner, even if it is down (optional)
 *     lag          the leader's `chosen` minus this replica's `applied`; -1 if unknown
 *     rebuild      why the replica's state is not trusted (optional); the state is replaced
 *                  by a snapshot once another replica could lead in its place
 *     awaited      true if the group elects no leader without this absent voter, because another
 *                  one has lost power (optional)
 *     snapshot_from, snapshot_percent, snapshot_bytes, snapshot_ms
 *                  the sending node, progress, bytes sent and duration of a snapshot transfer
 *                  to the replica (optional; reported by the group's members) */
#ifndef SYNOD_CLI_ADMIN_STATUS_H
#define SYNOD_CLI_ADMIN_STATUS_H

#include "cli/admin/status_parse.h"

#include <stdio.h>

/* Prints the complete output of `synod status`. The functions below each print one part of it. */
void status_print(FILE *out, const json_t *o);
/* With `by_host`, the lanes of a host share one row. */
void status_print_nodes(FILE *out, const json_t *o, bool by_host);
void status_print_groups(FILE *out, const json_t *o);
/* Prints the part of `synod status` about replicas that are moving between nodes, and about held
 * groups. Prints nothing if there are none. */
void status_print_moves(FILE *out, const json_t *o);
/* Prints the times before which deleted data is gone, and what holds an erasure back. */
void status_print_erasure(FILE *out, const json_t *erasure);
/* Prints a line for each node that keeps old data in a folder aside-*. Returns their number. */
size_t status_print_set_aside(FILE *out, const json_t *o);

#endif
