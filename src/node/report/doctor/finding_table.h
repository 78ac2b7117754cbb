/* The table of the core's findings (finding.h). Each row has:
 *
 * - The name. In lower case and with hyphens it is the finding's id, which alert rules and scripts
 *   use, and which therefore must not change.
 * - The check to which the finding belongs.
 * - VIEW if every node computes it from its view of the cluster, so that the report of one node is
 *   enough. OWN if only the reporting node knows it.
 * - The remedy, in which {node} stands for the id of the finding's node; or NULL. A remedy needs a
 *   test that follows it (tests/node/remedy.h), which tools/remedies checks. */
#ifndef SYNOD_NODE_REPORT_DOCTOR_FINDING_TABLE_H
#define SYNOD_NODE_REPORT_DOCTOR_FINDING_TABLE_H

#define FIX_DISK                                                                                   \
    "Enlarge the disk, delete keys or add nodes. `df` shows other users of the disk, and "         \
    "`SNAPSHOT LIST` "                                                                             \
    "shows snapshots that retain old data."
#define FIX_CPU                                                                                    \
    "Give the node more CPU time. Look for other processes, CPU limits, steal time and swapping "  \
    "with `top` and `vmstat 1`."
#define FIX_CLOCK "Check `timedatectl`, and repair the NTP synchronization. No restart is needed."
#define FIX_HOT_KEY                                                                                \
    "Spread the data over several keys, or cache it in the clients with `CLIENT TRACKING`. More "  \
    "nodes do not help one key."
#define FIX_TAG "Give keys that are used together the same {tag}."
#define FIX_WAIVER                                                                                 \
    " If an application does not rely on the order of different keys, waive that order for its "   \
    "user with `ACL SETUSER NAME ordered-pipelines=no`, or for all with "                          \
    "`CONFIG SET ordered-pipelines no`."

/* clang-format off */
#define FINDING_TABLE(X) \
    X(NO_ANSWER, TOLERANCE, OWN, \
      "Check that this is a client port, and start the node. Name other nodes with " \
      "`--at HOST:PORT`, which may be repeated.") \
    X(STATE, TOLERANCE, VIEW, NULL) \
    X(NOT_JOINED, TOLERANCE, OWN, \
      "Start the other nodes, because a new cluster waits for its initial nodes. The node's log " \
      "names any other cause.") \
    X(ROLLED_BACK, TOLERANCE, OWN, \
      "Bring back the other nodes. This node then rejoins by itself, and copies their data. If " \
      "they run and a group still has no leader, run `synod doctor` there, because only " \
      "`synod recover` ends a fork (docs/how-to/rescue.md#rescue-lost-writes).") \
    X(WRITES_LOST, TOLERANCE, OWN, \
      "If a group has no leader, use `synod recover`. Otherwise stop the node, move its data " \
      "directory away and keep it, and start the node with an empty one. Then export the lost " \
      "writes from the old directory, and find the disk that has lost them " \
      "(docs/how-to/rescue.md#rescue-lost-writes).") \
    X(TWO_CLUSTERS, TOLERANCE, OWN, \
      "Keep clients away from one of them. Stop the nodes whose data you do not want, run " \
      "`synod recover --set-aside` there, and start them. Then restart this node if it does not " \
      "serve. If that seed is no longer yours, remove it from `seeds`, and restart this node.") \
    X(ADDRESS_UNPROVEN, TOLERANCE, OWN, \
      "If this machine is a copy, stop it (docs/how-to/recover.md#cloned-machines). Only if it " \
      "is the original at a new address, restart it with `--moved-from`. Otherwise make the " \
      "address lead to it (docs/how-to/addresses.md).") \
    X(COPY_REJECTED, TOLERANCE, OWN, \
      "If that process is a copy of a machine, stop it. Otherwise make its address lead to it " \
      "(docs/how-to/addresses.md).") \
    X(OUTAGE, TOLERANCE, VIEW, \
      "Bring back the nodes that are down, and allow a few seconds for the election. Only if " \
      "their disks are lost for good, use `synod recover` (docs/how-to/recover.md).") \
    X(POWER_CUT_WAIT, TOLERANCE, VIEW, \
      "Start the absent nodes, because they may have writes that the power cut has cost. " \
      "Otherwise wait until the waiting node has run for 30 s. Do not restart it, because the " \
      "wait then begins again.") \
    X(NO_SPARE, TOLERANCE, VIEW, \
      "Bring back or replace the nodes that have failed, and stop no other node until then.") \
    X(NODE_DOWN, TOLERANCE, VIEW, \
      "Read its log, and run `systemctl restart synod` there. If it runs, open the network to " \
      "its peer port. If the host is gone, add another one unless you have, and run " \
      "`synod node remove {node} --wait`.") \
    X(NODE_REJECTED, TOLERANCE, VIEW, \
      "Give all nodes the same secret and cluster options and a compatible version, and restart " \
      "the node that differs.") \
    X(NODE_STALLED, TOLERANCE, VIEW, \
      "Look for a frozen file system, a detached volume or I/O errors with `dmesg` and " \
      "`iostat -x 1`. A node resumes as soon as its disk does.") \
    X(NODE_PARTITIONED, TOLERANCE, VIEW, \
      "Open the network between all peer ports. `synod status` at a node shows which nodes it " \
      "misses.") \
    X(NODE_LAGGING, TOLERANCE, VIEW, \
      "Repair the node's network. Look for retransmissions, errors and a saturated link with " \
      "`ss -ti` and `ip -s link`.") \
    X(NODE_STARVED, TOLERANCE, VIEW, FIX_CPU) \
    X(NODE_FLAPPING, TOLERANCE, VIEW, \
      "Read its log and `synod history`, and repair the cause. The probation then ends by " \
      "itself.") \
    X(NODE_DEAD, TOLERANCE, VIEW, "Run `synod node remove {node}`.") \
    X(NODE_REPLACED, TOLERANCE, VIEW, \
      "Wait for the moves that `synod status` shows. If moves are stopped, run " \
      "`synod set moves-max 2`. If keys are unreadable, they wait for the old disk or for " \
      "`synod repair`.") \
    X(NODE_MEMORY, TOLERANCE, OWN, \
      "Disconnect clients with a large `omem` in `CLIENT LIST`, or run " \
      "`CONFIG SET node-memory SIZE` on the node.") \
    X(MOST_NODES_STARVED, TOLERANCE, VIEW, FIX_CPU) \
    X(FEW_HOSTS, TOLERANCE, VIEW, \
      "Add hosts until there are three, of which one may be a witness (docs/how-to/scale.md), " \
      "and run `synod set replicas 3`.") \
    X(FEW_REPLICAS, TOLERANCE, VIEW, \
      "Run `synod set replicas 3`, and wait for the moves that `synod status --plan` shows.") \
    X(REBUILDING, TOLERANCE, OWN, \
      "Wait for the copies, which `synod status` shows. They need another replica that is up. " \
      "Check the node's log and disk.") \
    X(KEYS_LOST, TOLERANCE, OWN, \
      "If a node is down, copy its data directory, which its start may overwrite, and start it. " \
      "Otherwise run `synod repair --from TARGET`, or without a backup " \
      "`synod repair --accept-loss`. Until then, moves and full backups wait.") \
    X(ZONE_AT_RISK, TOLERANCE, VIEW, \
      "Run nodes in three zones, and run `synod set survive zone`.") \
    X(MOVES_STOPPED, TOLERANCE, VIEW, "Run `synod set moves-max 2`.") \
    \
    X(DISK_FULL, DISK, VIEW, FIX_DISK) \
    X(DISK_FILLING, DISK, OWN, FIX_DISK) \
    X(COPY_ON_WRITE, DISK, OWN, \
      "Move the data directory to ext4 or XFS. On btrfs it suffices to stop the node, and to " \
      "copy the directory with `cp -a --reflink=never` into an empty one that has `chattr +C`.") \
    X(MAY_COPY_ON_WRITE, DISK, OWN, NULL) \
    X(COMPACTION_DEBT, DISK, OWN, \
      "Wait for the end of a bulk load. If the load is steady, give the node a faster disk or " \
      "more CPU time, or add nodes.") \
    X(STANDBY_DISK, DISK, OWN, \
      "Enlarge the disk, or remove other files from it. A standby rejects deletes, and must " \
      "store the primary's earlier writes before it can apply the primary's deletes.") \
    \
    X(NO_PASSWORD, PASSWORDS, OWN, \
      "Run `CONFIG SET requirepass PASSWORD`, or replace the default user " \
      "(docs/how-to/secure.md).") \
    X(OPEN_PEER_PORT, PASSWORDS, OWN, \
      "Start all nodes with the same `--secret-file` (docs/how-to/secure.md).") \
    \
    X(CERTIFICATE_EXPIRY, TLS, OWN, \
      "Run `synod init --renew`, and each host's `install`. With your own CA, replace the file " \
      "that expires, and send SIGHUP to the node (docs/how-to/secure.md).") \
    X(BAD_TLS_FILES, TLS, OWN, \
      "Do not restart the node. Correct its files until `synod check` passes there, and send " \
      "SIGHUP.") \
    X(PLAINTEXT, TLS, OWN, \
      "Start the node with `--tls-only yes` and a certificate (docs/how-to/secure.md). On a " \
      "trusted network, use `--skip tls`.") \
    \
    X(BAD_FILES, CONFIGURATION, OWN, \
      "Do not restart the node. Correct its files as its log says.") \
    X(NO_RECONNECT, CONFIGURATION, OWN, \
      "Restart no node. Undo the last change of certificates, firewall or DNS. Each node's CA " \
      "file must verify the certificates of all others.") \
    X(OPTIONS_DIFFER, CONFIGURATION, VIEW, \
      "Give all nodes the same option in their files, and restart them one at a time.") \
    X(ACCESS_DIFFERS, CONFIGURATION, VIEW, \
      "Give all nodes the same value in their files. Send SIGHUP after a change of the CA file, " \
      "and otherwise restart the nodes one at a time.") \
    X(ACL_FILE_OUTDATED, CONFIGURATION, OWN, \
      "Give node {node} the current ACL file, and restart it. If its file is the right one, run " \
      "`ACL LOAD` there, which also deletes all other users.") \
    X(KEYS_DIFFER, CONFIGURATION, VIEW, \
      "Give all nodes the same key file, with the new key first, and send SIGHUP to each " \
      "(docs/how-to/encryption.md).") \
    X(NO_ZONE, CONFIGURATION, VIEW, \
      "Set `zone` in the file of node {node}, and restart it.") \
    X(OPTIONS_UNLOCKED, CONFIGURATION, VIEW, \
      "Change the option on all nodes, or run `CONFIG RESET agreed-change`.") \
    X(UPGRADE_UNFINISHED, CONFIGURATION, VIEW, \
      "Upgrade all nodes. If `synod upgrade status` then offers a way back, run " \
      "`synod upgrade finish` once you no longer need that.") \
    \
    X(CLOCK_SKEW, CLOCKS, OWN, FIX_CLOCK) \
    X(CLOCK_WAS_AHEAD, CLOCKS, OWN, \
      "Repair NTP on all nodes. If the clocks are right, wait: the difference ends after 16 " \
      "times its length.") \
    X(CALLER_CLOCK, CLOCKS, OWN, FIX_CLOCK) \
    \
    X(SLOW_SYNC, SYNC, OWN, \
      "Relieve or replace the disk. Look for other I/O, throttling and errors with " \
      "`iostat -x 1` and `dmesg`.") \
    \
    X(FILES_DAMAGED, ERRORS, OWN, \
      "Check the disk with `dmesg`. The node repairs the files from other replicas. If there " \
      "are none, see docs/how-to/recover.md.") \
    X(INTERNAL_ERROR, ERRORS, OWN, \
      "Report the backtrace in the node's log, with the file of `synod doctor --bundle FILE`. " \
      "Then restart the node.") \
    X(AUDIT_LOST, ERRORS, OWN, \
      "Fix the free space or the permissions of its file, and restart the node.") \
    X(KEY_RELOAD_FAILED, ERRORS, OWN, \
      "Correct the key file or the folder that the log names, keep all keys, and send SIGHUP.") \
    X(IDS_USED, ERRORS, OWN, \
      "Before they run out, move the data to a new cluster with `synod export` and " \
      "`synod import` (docs/reference/limits.md).") \
    \
    X(BUSIEST_KEY, HOT_KEYS, OWN, FIX_HOT_KEY) \
    \
    X(SPLIT_KEYS, SHARDING, VIEW, FIX_TAG) \
    X(SPLIT_PIPELINES, SHARDING, VIEW, FIX_TAG FIX_WAIVER) \
    X(COSTLY_PIPELINES, SHARDING, OWN, FIX_TAG FIX_WAIVER) \
    X(SPLIT_HOT_SLOT, SHARDING, VIEW, \
      "Divide the keys that `SYNOD HOT` lists among more keys or hash tags.") \
    X(SPLIT_CONNECTIONS, SHARDING, VIEW, "Spread the clients' connections over more nodes.") \
    X(SPLIT_NODES, SHARDING, VIEW, \
      "Add nodes or lanes, and spread the clients' connections over them.") \
    X(SPLIT_REVERTED, SHARDING, VIEW, \
      "Spread the clients' connections over all nodes, or use clients that route by slot. " \
      "`synod set groups auto` allows another attempt.")
/* clang-format on */

#endif
