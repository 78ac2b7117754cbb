# Prometheus alert rules for one synod cluster. Each description has the remedy. The longer
# procedures are in docs/how-to/recover.md, and docs/reference/metrics.md describes the metrics.
groups:
  - name: synod
    rules:
      - alert: SynodNodeUnreachable
        expr: max(synod_nodes_unreachable) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            A node of the cluster is unreachable.
          description: >-
            Run `synod status` to find the node, then restart it or repair its network. Groups stay
            available while a majority of their replicas is up.
      - alert: SynodGroupWithoutLeader
        # min() ignores a single partitioned node. redis_up excludes nodes that have not joined yet,
        # because they know no groups.
        expr: min(synod_groups_without_leader and redis_up == 1) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            A replication group has no leader, so its keys are unavailable.
          description: >-
            A majority of the group's replicas is down or partitioned. Run `synod status` to find
            those nodes and bring them back. If their disks are lost, see docs/how-to/recover.md.
      - alert: SynodNodeOnProbation
        expr: synod_probation_seconds > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} is clearly worse than the other nodes, and has given up its
            leaderships.
          description: >-
            Its disk, network or CPU is slow, or it keeps failing. Run `synod doctor` for the cause.
      - alert: SynodNodesStarved
        expr: max(synod_election_patience_seconds) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Most nodes keep pausing, so election timeouts have grown.
          description: >-
            The hosts lack CPU time, or their disks hang. Look for CPU limits, steal time and
            swapping.
      - alert: SynodElectionsFrequent
        # A rolling restart changes each leader about twice.
        expr: sum(increase(synod_elections_won_total[10m])) / max(synod_groups) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The average group has changed its leader more than five times in 10 minutes.
          description: >-
            Each change pauses writes. Run `synod doctor` and `synod history` to find the failing
            node.
      - alert: SynodLatencyHigh
        # The durations of whole commands would include the waits of blocking commands.
        expr: histogram_quantile(0.99, rate(synod_stage_duration_seconds_bucket{stage=~"queue|peers"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            On {{ $labels.instance }}, the stage {{ $labels.stage }} takes more than 250 ms for 1%
            of the commands.
          description: >-
            Run `synod doctor`, and `synod explain` with a slow command.
      - alert: SynodErrorRateHigh
        expr: rate(synod_error_replies_total[5m]) > 1 and rate(synod_error_replies_total[5m]) > 0.05 * rate(redis_commands_processed_total[5m])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            More than 5% of the commands on {{ $labels.instance }} get an error.
          description: >-
            `INFO errorstats` on that node counts the errors by their code, and
            docs/reference/errors.md explains the codes.
      - alert: SynodZoneLossNotSurvived
        # max() ignores a single partitioned node. A cluster in one zone never raises this alert.
        expr: max(synod_zone_loss_survived and synod_zones > 1) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The cluster would not survive the loss of a zone.
          description: >-
            Some group would have no majority without one zone, and that zone may have the only
            copies of recent writes. Run `synod status` to see the zone and the remedy.
      - alert: SynodClusterAbsent
        expr: absent(synod_groups and redis_up == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            Prometheus cannot scrape any active node of the cluster.
          description: >-
            No other synod alert can fire in this state. Check that the nodes are running and have
            joined their cluster, and that Prometheus can reach their --http address with valid
            credentials.
      - alert: SynodReplicaDamaged
        expr: synod_replicas_to_rebuild > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            A damaged replica on {{ $labels.instance }} has not been rebuilt for 10 minutes.
          description: >-
            The node copies the data from another replica automatically, provided that one can lead
            the group. Run `synod status` and restart any node that is down. The node's log names
            the damage; check its disk.
      - alert: SynodDiskFull
        expr: synod_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            The disk of {{ $labels.instance }} is full, and the node rejects writes.
          description: >-
            Free space on the file system of the data directory, or enlarge it. The node accepts
            writes again without a restart.
      - alert: SynodDiskFillsUp
        expr: predict_linear(synod_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The disk of {{ $labels.instance }} will be full within 24 hours.
          description: >-
            The estimate uses the growth of the last 6 hours. Enlarge the disk, add nodes, or delete
            keys.
      - alert: SynodDiskSlow
        expr: rate(synod_wal_write_seconds_total[5m]) / rate(synod_wal_writes_total[5m]) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            WAL writes on {{ $labels.instance }} take more than 50 ms on average.
          description: >-
            Writes wait for the write-ahead log (WAL), so clients may see higher latency. Look for
            other I/O on the disk, for throttling and for hardware errors. Drain the node if its
            disk is failing.
      - alert: SynodMemoryUsedUp
        expr: increase(synod_refused_memory_total[5m]) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} rejects commands because its memory budget is exhausted.
          description: >-
            Compare used_memory_rss with node_memory_budget in INFO memory. Look for very large commands
            and for clients that do not read their replies (CLIENT LIST), or raise the budget with
            --memory or CONFIG SET node-memory.
      # The incidents that applications cause. A short one may fall between two scrapes, so some
      # rules also use the counter.
      - alert: SynodConnectionsRunOut
        expr: synod_incident_level{kind="connections"} >= 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} is near maxclients, or rejects connections.
          description: >-
            `synod doctor` or `synod history` names the client. The finding names the host, user and
            library with the most connections. Close them with CLIENT KILL, and fix the leak.
      - alert: SynodReconnectStorm
        expr: synod_incident_level{kind="reconnects"} >= 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            Clients of {{ $labels.instance }} reconnect over 100 times per second.
          description: >-
            `synod doctor` or `synod history` names the client. Give the application a connection
            pool, and a pause before it reconnects.
      - alert: SynodLockHolder
        expr: synod_incident_level{kind="lock-holder"} >= 2 or increase(synod_incidents_total{kind="lock-holder"}[5m]) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: >-
            A transaction of a client of {{ $labels.instance }} blocks other clients.
          description: >-
            `synod doctor` or `synod history` names the client. End it with CLIENT KILL, and make
            the application commit before it does other work.
      - alert: SynodMaxmemoryNear
        expr: max(synod_incident_level{kind="maxmemory"}) == 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            A database without eviction is about to reach its maxmemory.
          description: >-
            `synod doctor` or `synod history` names the client. The finding gives the time left.
            Delete keys, raise the limit or choose an eviction policy.
      - alert: SynodMaxmemoryReached
        expr: max(synod_incident_level{kind="maxmemory"}) == 3
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: >-
            A database has reached its maxmemory, so writes fail with OOM.
          description: >-
            `synod doctor` or `synod history` names the client. Delete keys, raise the limit or
            choose an eviction policy.
      - alert: SynodHotKey
        expr: synod_incident_level{kind="hot-key"} >= 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            One key receives most of the commands of {{ $labels.instance }}.
          description: >-
            `synod doctor` or `synod history` names the client. Spread the data over several keys,
            or cache it in the clients.
      - alert: SynodSlowScript
        expr: synod_incident_level{kind="slow-script"} >= 2 or increase(synod_incidents_total{kind="slow-script"}[5m]) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: >-
            A client of {{ $labels.instance }} runs slow scripts.
          description: >-
            `synod doctor` or `synod history` names the client. SYNOD GATHER SLOW shows the script.
            Divide its work into short calls.
      - alert: SynodKeysInLoop
        expr: synod_incident_level{kind="keys-loop"} >= 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            A client of {{ $labels.instance }} runs KEYS in a loop.
          description: >-
            `synod doctor` or `synod history` names the client. Make the application use SCAN, or
            keep the names in a set.
      - alert: SynodSlowReader
        expr: synod_incident_level{kind="slow-reader"} >= 2 or increase(synod_incidents_total{kind="slow-reader"}[5m]) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: >-
            A subscriber of {{ $labels.instance }} does not read its messages.
          description: >-
            `synod doctor` or `synod history` names the client. It loses its connection and its
            messages at a backlog of 32 MiB.
      - alert: SynodQueueGrows
        expr: synod_incident_level{kind="growing-queue"} >= 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            A queue that a client of {{ $labels.instance }} fills only grows.
          description: >-
            `synod doctor` or `synod history` names the client. Start, repair or add consumers.
      - alert: SynodInternalError
        expr: synod_internal_errors_total > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: >-
            A command failed an assertion on {{ $labels.instance }}.
          description: >-
            This is a bug in synod. The command changed nothing, and the node keeps serving. Report
            the backtrace from the node's log, then restart the node to free leaked memory and clear
            this alert.
      - alert: SynodBackupBehind
        expr: min(synod_backup_last_point_age_seconds and synod_backup_enabled == 1) > 60
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            The newest restore point is more than a minute old.
          description: >-
            Later writes are not in the backup. `synod status` shows the backup's last error. Check
            that every node can reach the backup target, and that the target has free space. If
            backup-point-interval-ms is above 20 s, raise this threshold to three intervals.
      - alert: SynodBackupFailing
        expr: max(synod_backup_failing) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            The backup reports an error.
          description: >-
            `synod status` shows the error. A node may have another target or master key than the
            others, or another cluster may have written to the backup.
      - alert: SynodBackupDamaged
        expr: max(synod_backup_damaged) == 1 or max(increase(synod_backup_check_failures_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            An object of the backup was missing, altered or unreadable.
          description: >-
            The cluster takes a new full backup by itself, but earlier restore points may be lost.
            Find out what changes the target, and run `synod backup verify`.
      - alert: SynodStandbyBehind
        expr: min(synod_standby_lag_seconds and synod_standby_read_only == 1) > 60 or max(synod_standby_failing) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            A cluster that is not the primary has old data, or cannot follow the primary's backup.
          description: >-
            A forced promotion would lose the later writes. `synod standby status` shows the error.
            Check the primary's backup, and that the standby can reach it.
      - alert: SynodFeedBehind
        expr: max(synod_feed_lag_seconds) > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            The events of a change feed do not reach its stream.
          description: >-
            Run `synod status`, and repair any group without a leader. The feed stops if its
            waiting events exceed its BACKLOG.
      - alert: SynodFeedStopped
        expr: increase(synod_feed_overflows_total[1h]) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: >-
            A change feed has overflowed on {{ $labels.instance }} and records no more events.
          description: >-
            The node's log names the feed and the cause. Create the feed again with SNAPSHOT, and
            let its consumers rebuild their copies.
      - alert: SynodErasureOverdue
        expr: max(synod_erasure_overdue) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The disks may have deleted data that is older than deleted-data-max-age-seconds.
          description: >-
            `synod status` names what holds the erasure back, such as a node that is down or a
            feed with unread events.
      - alert: SynodSiteLate
        expr: max(synod_sites_late) > 0 or max(synod_sites_stopped) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The link of an edge site is silent, behind or stopped.
          description: >-
            `synod link --status` names the link, and shows its last contact and any error.
      - alert: SynodSiteGap
        expr: increase(max by (db, link) (synod_site_gaps_total)[1h:1m]) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: >-
            The link {{ $labels.link }} has skipped entries that its site no longer had.
          description: >-
            The link's stream of gaps lists them. Let the site keep more entries.
      - alert: SynodClockWrong
        expr: abs(synod_clock_offset_seconds) > 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The clock of {{ $labels.instance }} is more than 2 seconds away from the cluster's time.
          description: >-
            The node uses the cluster's time instead of its own. Check NTP on that machine.
      - alert: SynodClockWasAhead
        expr: synod_data_time_ahead_seconds > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            The times stored on {{ $labels.instance }} are more than 10 seconds ahead of its clock.
          description: >-
            The clocks were ahead, or are behind now. Keys may have expired early, and restore
            points have wrong times. Check NTP on all machines.
      - alert: SynodIdsRunningOut
        expr: max(synod_replica_ids_used_ratio) > 0.5 or max(synod_object_ids_used_ratio) > 0.5 or max(synod_user_ids_used_ratio) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            More than half of the replica ids, object ids or user ids are used.
          description: >-
            INFO limits shows which kind of id and which group. docs/reference/limits.md has the
            remedy for each kind.
      - alert: SynodCertificateExpiring
        expr: synod_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The TLS certificate of {{ $labels.instance }} expires in less than 30 days.
          description: >-
            Replace the certificate and key files, then send SIGHUP to the node to load them without
            a restart.
      - alert: SynodAuditLost
        expr: increase(synod_audit_lost_bytes_total[10m]) > 0 or synod_audit_enabled < max_over_time(synod_audit_enabled[1d])
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: >-
            The audit log of {{ $labels.instance }} is losing events or was turned off.
          description: >-
            Check free space and permissions for the audit file. If the node was restarted without
            --audit-log, find out whether that was intended.
      - alert: SynodPasswordsGuessed
        expr: rate(redis_acl_access_denied_auth_total[5m]) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} sees more than one failed login per second.
          description: >-
            Run ACL LOG on the node to find the user and the client address. Correct the client's
            password, or block the address if this is an attack.
