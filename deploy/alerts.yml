# Rules for Prometheus, for one cluster.
groups:
  - name: synod
    rules:
      - alert: SynodNodeSilent
        expr: max(synod_nodes_silent) > 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "A node is not heard; `synod status` names it."}
      - alert: SynodGroupWithoutLeader
        # The minimum ignores a node that is cut off alone. A node that waits to join knows no groups.
        expr: min(synod_groups_without_leader and redis_up == 1) > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "Some keys are not served: their group lacks a majority."}
      - alert: SynodClusterAbsent
        expr: absent(synod_groups and redis_up == 1)
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "No member of the cluster answers Prometheus, so no other alert can fire."}
      - alert: SynodReplicaDamaged
        expr: synod_replicas_to_rebuild > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A replica at {{ $labels.instance }} is damaged, and not rebuilt yet; its log says why."}
      - alert: SynodDiskFull
        expr: synod_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has no room, and takes no writes."}
      - alert: SynodDiskFillsUp
        expr: predict_linear(synod_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "The disk of {{ $labels.instance }} will be full within a day."}
      - alert: SynodDiskSlow
        expr: rate(synod_log_write_seconds_total[5m]) / rate(synod_log_writes_total[5m]) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A write of the log takes more than 50 ms at {{ $labels.instance }}."}
      - alert: SynodMemoryUsedUp
        expr: increase(synod_refused_memory_total[5m]) > 0
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} refuses commands for want of memory."}
      - alert: SynodInternalError
        expr: synod_internal_errors_total > 0
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "A command failed an assertion on {{ $labels.instance }}. Report the backtrace from its log, then restart the node to free leaked memory."}
      - alert: SynodClockWrong
        expr: abs(synod_clock_wrong_seconds) > 2
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The clock of {{ $labels.instance }} is off."}
      - alert: SynodIdsRunningOut
        expr: max(synod_replica_ids_used_ratio) > 0.5 or max(synod_object_ids_used_ratio) > 0.5 or max(synod_user_ids_used_ratio) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Half of a limited supply of ids is used; INFO limits names it, and docs/reference/limits.md has the remedy."}
      - alert: SynodCertificateEnds
        expr: synod_certificate_end_timestamp_seconds - time() < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "Replace the certificate of {{ $labels.instance }}, and send SIGHUP."}
      - alert: SynodAuditLost
        expr: increase(synod_audit_lost_bytes_total[10m]) > 0 or synod_audit_enabled < max_over_time(synod_audit_enabled[1d])
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "The audit of {{ $labels.instance }} cannot be written, or was switched off."}
      - alert: SynodPasswordsGuessed
        expr: rate(redis_acl_access_denied_auth_total[5m]) > 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Wrong passwords keep coming to {{ $labels.instance }}; ACL LOG says from where."}
