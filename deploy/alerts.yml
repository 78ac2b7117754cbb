# Prometheus alert rules for one synod cluster. docs/reference/metrics.md describes the metrics.
groups:
  - name: synod
    rules:
      # The findings of `synod doctor`. Route or silence them by the labels `finding` and `check`.
      # Half of the nodes must report a finding about the cluster, because a node that is cut off
      # sees an outage that the others do not have.
      - alert: SynodCriticalFinding
        expr: >-
          synod_finding_level{scope="node"} == 3
          or count by (finding, check) (synod_finding_level{scope="cluster"} == 3)
          >= scalar(count(synod_groups and redis_up == 1)) / 2
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ or $labels.instance "The cluster" }} has the finding {{ $labels.finding }}.
          description: >-
            `synod doctor` and the console show the details and the remedy.
      - alert: SynodWarningFinding
        expr: >-
          synod_finding_level{scope="node"} == 2
          or count by (finding, check) (synod_finding_level{scope="cluster"} == 2)
          >= scalar(count(synod_groups and redis_up == 1)) / 2
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ or $labels.instance "The cluster" }} has the finding {{ $labels.finding }}.
          description: >-
            `synod doctor` and the console show the details and the remedy.
      # The other rules cover missing nodes, rates, and events that may fall between two scrapes.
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
      - alert: SynodClientIncident
        expr: increase(synod_incidents_total{kind=~"lock-holder|slow-script|slow-reader"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            A client of {{ $labels.instance }} has caused the incident {{ $labels.kind }}.
          description: >-
            `synod history` names the client.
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
      - alert: SynodBackupDamaged
        expr: max(increase(synod_backup_check_failures_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            An object of the backup was missing, altered or unreadable.
          description: >-
            The cluster takes a new full backup by itself, but earlier restore points may be lost.
            Find out what changes the target, and run `synod backup verify`.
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
      - alert: SynodSiteGap
        expr: increase(max by (db, link) (synod_site_gaps_total)[1h:1m]) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: >-
            The link {{ $labels.link }} has skipped entries that its site no longer had.
          description: >-
            The link's stream of gaps lists them. Let the site keep more entries.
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
