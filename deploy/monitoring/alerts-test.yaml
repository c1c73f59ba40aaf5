# Run with: promtool test rules alerts-test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 15s
tests:
  - name: a healthy cluster raises no alert
    interval: 15s
    input_series:
      - { series: 'up{job="fencepost", instance="a"}', values: 1x240 }
      - { series: 'fencepost_partitions{job="fencepost", instance="a"}', values: 4x240 }
      - { series: 'fencepost_partitions_with_leader{job="fencepost", instance="a"}', values: 4x240 }
      - { series: 'fencepost_voters{job="fencepost", instance="a"}', values: 3x240 }
      - { series: 'fencepost_voters_reachable{job="fencepost", instance="a"}', values: 3x240 }
      - { series: 'fencepost_node_healthy{job="fencepost", instance="a", node="2"}', values: 1x230 0x10 }
      - { series: 'fencepost_disk_wal_write_pending_seconds{instance="a"}', values: 0x238 3x2 }
      - { series: 'fencepost_setting_differs{setting="max-ttl"}', values: 0x200 1x40 }
      - { series: 'fencepost_leader_changes_total{job="fencepost", instance="a"}', values: 2x240 }
      - { series: 'fencepost_error_replies_total{job="fencepost", code="UNCERTAIN"}', values: 5x240 }
      - { series: 'fencepost_error_replies_total{job="fencepost", code="ERR"}', values: 0+9x240 }
      - { series: 'fencepost_lock_releases_total{job="fencepost", reason="released"}', values: 0+90x240 }
      - { series: 'fencepost_lock_releases_total{job="fencepost", reason="expired"}', values: 0+9x240 }
      - { series: 'fencepost_event_loop_delay_seconds_count{job="fencepost"}', values: 0+150x240 }
      - { series: 'fencepost_event_loop_delay_seconds_bucket{job="fencepost", le="0.25"}', values: 0+150x240 }
      - { series: fencepost_overloaded_seconds_total, values: 0x20 16x220 }
      - { series: 'fencepost_audit_events_lost_total{job="fencepost"}', values: 7x240 }
      - { series: 'fencepost_missing_commands_total{job="fencepost", command="xadd"}', values: 3x240 }
      - { series: 'fencepost_refused_commands_total{reason="size"}', values: 2x240 }
      - { series: 'fencepost_rollbacks_total{job="fencepost", limit="time"}', values: 2x240 }
      - { series: 'fencepost_internal_errors_total{job="fencepost", source="command"}', values: 2x240 }
      - { series: 'fencepost_doctor_serious_findings_total{job="fencepost"}', values: 0x20 4x220 }
      - { series: 'fencepost_doctor_suspicions_total{job="fencepost"}', values: 0x20 4x220 }
      - { series: 'fencepost_doctor_findings_total{job="fencepost", kind="redlock-without-quorum"}', values: 0+9x240 }
      - { series: 'fencepost_doctor_redlock_lists_total{job="fencepost"}', values: 0x240 }
      - { series: 'fencepost_doctor_findings_total{job="fencepost", kind="close-call"}', values: 0+9x240 }
      - { series: 'fencepost_tls_certificate_warning_timestamp_seconds{instance="a"}', values: 0x240 }
      - { series: 'fencepost_tls_certificate_expiry_timestamp_seconds{instance="a"}', values: 0x240 }
      - { series: 'fencepost_tls_certificate_warning_timestamp_seconds{instance="b"}', values: 8000x240 }
      - { series: 'fencepost_tls_certificate_expiry_timestamp_seconds{instance="b"}', values: 9000x240 }
      - { series: fencepost_tls_peer_handshakes_failing, values: 0x235 2x4 }
      - { series: 'fencepost_data_differs{node="1"}', values: 0x239 1 }
    alert_rule_test:
      - { eval_time: 1h, alertname: FencepostPeerHandshakeFails }
      - { eval_time: 1h, alertname: FencepostCertificateExpiresSoon }
      - { eval_time: 1h, alertname: FencepostCertificateExpired }
      - { eval_time: 1h, alertname: FencepostDataDiffers }
      - { eval_time: 1h, alertname: FencepostDown }
      - { eval_time: 1h, alertname: FencepostNodeDown }
      - { eval_time: 1h, alertname: FencepostNoLeader }
      - { eval_time: 1h, alertname: FencepostVoterUnreachable }
      - { eval_time: 1h, alertname: FencepostSettingsDiffer }
      - { eval_time: 1h, alertname: FencepostClientErrors }
      - { eval_time: 1h, alertname: FencepostLeaderChanges }
      - { eval_time: 1h, alertname: FencepostSlowDisk }
      - { eval_time: 1h, alertname: FencepostEventLoopBlocked }
      - { eval_time: 1h, alertname: FencepostOverloaded }
      - { eval_time: 1h, alertname: FencepostLocksExpire }
      - { eval_time: 1h, alertname: FencepostTwoHolders }
      - { eval_time: 1h, alertname: FencepostSuspectedLockBug }
      - { eval_time: 1h, alertname: FencepostRedlockOnClientPort }
      - { eval_time: 1h, alertname: FencepostMissingCommand }
      - { eval_time: 1h, alertname: FencepostRollbacks }
      - { eval_time: 1h, alertname: FencepostInternalError }
      - { eval_time: 1h, alertname: FencepostRefusedCommands }
      - { eval_time: 1h, alertname: FencepostAuditEventsLost }

  - name: a partition without a leader pages after 30 seconds, but an election doesn't
    interval: 15s
    input_series:
      - { series: 'fencepost_partitions{instance="a"}', values: 4x20 }
      - { series: 'fencepost_partitions_with_leader{instance="a"}', values: 4 3 4 4 3x20 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="FencepostNoLeader", alertstate="firing"}) or vector(0)
        eval_time: 75s
        exp_samples: [{ labels: '{}', value: 0 }]
      - expr: count(ALERTS{alertname="FencepostNoLeader", alertstate="firing"}) or vector(0)
        eval_time: 90s
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: waits that keep timing out fire, but a burst doesn't
    interval: 1m
    input_series:
      - { series: 'fencepost_lock_wait_timeouts_total{job="steady"}', values: 0+1x20 }
      - { series: 'fencepost_lock_wait_timeouts_total{job="burst"}', values: 0 500x20 }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="FencepostWaitsTimeOut", alertstate="firing"})
        eval_time: 17m
        exp_samples: [{ labels: '{job="steady"}', value: 1 }]

  - name: a stuck lock doesn't page, and its alert ends with it
    interval: 1m
    input_series:
      - { series: 'fencepost_locks_stuck{instance="a"}', values: 0 2 0 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="FencepostStuckLock", alertstate="firing", severity!="page"}) or vector(0)
        eval_time: 1m
        exp_samples: [{ labels: '{}', value: 1 }]
      - expr: count(ALERTS{alertname="FencepostStuckLock"}) or vector(0)
        eval_time: 2m
        exp_samples: [{ labels: '{}', value: 0 }]

  - name: a sick node is named once, also while it still counts as a voter
    interval: 15s
    input_series:
      - { series: 'fencepost_voters{instance="a"}', values: 3x60 }
      - { series: 'fencepost_voters_reachable{instance="a"}', values: 3x25 2x35 }
      - { series: 'fencepost_node_healthy{instance="a", node="1"}', values: 1x60 }
      - { series: 'fencepost_node_healthy{instance="a", node="2"}', values: 0x60 }
    promql_expr_test:
      - expr: count by (node) (ALERTS{alertname="FencepostVoterUnreachable", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{node="2"}', value: 1 }]
      - expr: count by (node) (ALERTS{alertname="FencepostVoterUnreachable", alertstate="firing"})
        eval_time: 14m
        exp_samples: [{ labels: '{node="2"}', value: 1 }]

  - name: a disk that completes no sync counts as slow
    interval: 15s
    input_series:
      - { series: 'fencepost_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.256"}', values: 9x60 }
      - { series: 'fencepost_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: 9x60 }
      - { series: 'fencepost_disk_wal_write_pending_seconds{instance="a"}', values: 0+15x60 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="FencepostSlowDisk", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{ labels: '{instance="a"}', value: 1 }]

  - name: two errors that are a minute apart never page
    interval: 15s
    input_series:
      - { series: 'fencepost_error_replies_total{job="fencepost", code="UNCERTAIN"}', values: 0x40 1x3 2x60 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="FencepostClientErrors", alertstate="firing"}[30m])
        eval_time: 25m
        exp_samples: []

  - name: a page follows only if no node answers
    interval: 15s
    input_series:
      - { series: 'up{job="fencepost", instance="a"}', values: 0x20 _x20 }
      - { series: 'up{job="fencepost", instance="b"}', values: 1x12 0x8 _x20 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="FencepostDown", alertstate="firing"}) or vector(0)
        eval_time: 3m
        exp_samples: [{ labels: '{}', value: 0 }]
      - expr: count(ALERTS{alertname="FencepostDown", alertstate="firing"}) or vector(0)
        eval_time: 5m
        exp_samples: [{ labels: '{}', value: 1 }]
      - expr: count(ALERTS{alertname="FencepostDown", alertstate="firing"}) or vector(0)
        eval_time: 9m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: each problem raises its alert
    interval: 15s
    input_series:
      - { series: 'up{job="fencepost", instance="b"}', values: 0x240 }
      - { series: 'fencepost_partitions{job="fencepost", instance="a"}', values: 1x240 }
      - { series: 'fencepost_voters{job="fencepost", instance="a"}', values: 3x240 }
      - { series: 'fencepost_voters_reachable{job="fencepost", instance="a"}', values: 2x240 }
      - { series: 'fencepost_leader_changes_total{job="fencepost", instance="a"}', values: 0+1x240 }
      - { series: 'fencepost_error_replies_total{job="fencepost", code="CLUSTERDOWN"}', values: 0+1x240 }
      - { series: 'fencepost_disk_wal_fsync_duration_seconds_bucket{le="0.256"}', values: 0+90x240 }
      - { series: 'fencepost_disk_wal_fsync_duration_seconds_bucket{le="0.512"}', values: 0+100x240 }
      - { series: 'fencepost_disk_wal_fsync_duration_seconds_bucket{le="+Inf"}', values: 0+100x240 }
      - { series: 'fencepost_network_peer_round_trip_time_seconds_bucket{le="0.2048"}', values: 0+1x240 }
      - { series: 'fencepost_network_peer_round_trip_time_seconds_bucket{le="0.4096"}', values: 0+4x240 }
      - { series: 'fencepost_network_peer_round_trip_time_seconds_bucket{le="+Inf"}', values: 0+4x240 }
      - { series: 'fencepost_event_loop_delay_seconds_count', values: 0+150x240 }
      - { series: 'fencepost_event_loop_delay_seconds_bucket{le="0.25"}', values: 0+149x240 }
      - { series: fencepost_overloaded_seconds_total, values: 0x200 2x40 }
      - { series: fencepost_memory_used_bytes, values: 85x240 }
      - { series: fencepost_memory_max_bytes, values: 100x240 }
      - { series: fencepost_tls_certificate_warning_timestamp_seconds, values: 1000x240 }
      - { series: fencepost_tls_certificate_expiry_timestamp_seconds, values: 3000x200 }
      - { series: fencepost_tls_peer_handshakes_failing, values: 2x240 }
      - { series: 'fencepost_data_differs{node="3"}', values: 1x240 }
      - { series: fencepost_lock_longest_wait_seconds, values: 0+15x240 }
      - { series: 'fencepost_lock_releases_total{reason="released"}', values: 0+1x240 }
      - { series: 'fencepost_lock_releases_total{reason="expired"}', values: 0+1x240 }
      - { series: 'fencepost_missing_commands_total{command="xadd"}', values: _x200 1x40 }
      - { series: 'fencepost_missing_commands_total{command="sort"}', values: 1+1x240 }
      - { series: 'fencepost_refused_commands_total{reason="max_ttl"}', values: 0x200 1x40 }
      - { series: 'fencepost_refused_commands_total{reason="time"}', values: 0x200 1x40 }
      - { series: 'fencepost_refused_commands_total{reason="missing_command"}', values: 0x200 1x40 }
      - { series: 'fencepost_refused_commands_total{reason="internal"}', values: 0x200 1x40 }
      - { series: 'fencepost_rollbacks_total{limit="time"}', values: 0x200 1x40 }
      - { series: 'fencepost_internal_errors_total{source="command"}', values: 0x200 1x40 }
      - { series: 'fencepost_internal_errors_total{source="doctor"}', values: 0x200 1x40 }
      - { series: 'fencepost_doctor_serious_findings_total{instance="a"}', values: 0x200 1x40 }
      - { series: 'fencepost_doctor_serious_findings_total{instance="b"}', values: 0x210 1x30 }
      - { series: fencepost_doctor_suspicions_total, values: 0x200 1x40 }
      - { series: fencepost_doctor_redlock_lists_total, values: 0x200 1x40 }
      - { series: fencepost_audit_events_lost_total, values: 0x200 7x40 }
      - { series: 'fencepost_setting_differs{instance="a", setting="guard-locks"}', values: 1x240 }
      - { series: 'fencepost_setting_differs{instance="b", setting="guard-locks"}', values: 1x240 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples:
          - { labels: '{alertname="FencepostDown"}', value: 1 }
          - { labels: '{alertname="FencepostNodeDown"}', value: 1 }
          - { labels: '{alertname="FencepostVoterUnreachable"}', value: 1 }
          - { labels: '{alertname="FencepostSettingsDiffer"}', value: 1 }
          - { labels: '{alertname="FencepostClientErrors"}', value: 1 }
          - { labels: '{alertname="FencepostLeaderChanges"}', value: 1 }
          - { labels: '{alertname="FencepostSlowDisk"}', value: 1 }
          - { labels: '{alertname="FencepostSlowNetwork"}', value: 1 }
          - { labels: '{alertname="FencepostEventLoopBlocked"}', value: 1 }
          - { labels: '{alertname="FencepostOverloaded"}', value: 1 }
          - { labels: '{alertname="FencepostMemoryNearlyFull"}', value: 1 }
          - { labels: '{alertname="FencepostCertificateExpiresSoon"}', value: 1 }
          - { labels: '{alertname="FencepostCertificateExpired"}', value: 1 }
          - { labels: '{alertname="FencepostPeerHandshakeFails"}', value: 1 }
          - { labels: '{alertname="FencepostDataDiffers"}', value: 1 }
          - { labels: '{alertname="FencepostLongWait"}', value: 1 }
          - { labels: '{alertname="FencepostLocksExpire"}', value: 1 }
          - { labels: '{alertname="FencepostTwoHolders"}', value: 1 }
          - { labels: '{alertname="FencepostSuspectedLockBug"}', value: 1 }
          - { labels: '{alertname="FencepostRedlockOnClientPort"}', value: 1 }
          - { labels: '{alertname="FencepostMissingCommand"}', value: 2 }
          - { labels: '{alertname="FencepostRollbacks"}', value: 1 }
          - { labels: '{alertname="FencepostInternalError"}', value: 2 }
          - { labels: '{alertname="FencepostRefusedCommands"}', value: 1 }
          - { labels: '{alertname="FencepostAuditEventsLost"}', value: 1 }

  - name: a wrong clock fires one alert that names its node, and the tokens stay ahead after it
    interval: 15s
    input_series:
      - { series: 'fencepost_clock_differs{instance="a", node="1"}', values: 0x36 1x4 0x200 }
      - { series: 'fencepost_clock_differs{instance="a", node="2"}', values: 1x80 0x160 }
      - { series: 'fencepost_clock_differs{instance="b", node="2"}', values: 1x80 0x160 }
      - { series: 'fencepost_tokens_unprotected{instance="a"}', values: 0x36 1x204 }
      - { series: 'fencepost_tokens_unprotected{instance="b"}', values: 0x80 1x160 }
    promql_expr_test:
      - expr: count by (alertname, node) (ALERTS{alertstate="firing", severity="ticket"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="FencepostClockDiffers", node="2"}', value: 1 }
      - expr: count by (alertname, node) (ALERTS{alertstate="firing", severity="ticket"})
        eval_time: 59m
        exp_samples:
          - { labels: '{alertname="FencepostTokensUnprotected"}', value: 1 }

  - name: a recovery period fires one alert with the time left, unless it refuses only its first minute
    interval: 15s
    input_series:
      - { series: 'fencepost_recovery_left_seconds{job="long", instance="a"}', values: 600-15x40 0x40 }
      - { series: 'fencepost_recovery_left_seconds{job="long", instance="b"}', values: 0x80 }
      - { series: 'fencepost_recovery_left_seconds{job="short", instance="c"}', values: 60-15x4 0x76 }
    alert_rule_test:
      - alertname: FencepostRecoveryRefusesLocks
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: long, severity: page }
            exp_annotations:
              summary: a recovery period refuses locks for another 9m 0s
              description: >-
                After a restore or another start from old data, the server has refused locks that a worker
                from before may still hold. Their jobs can't run until the locks' time to live has passed.
              runbook: >-
                The dashboard lists the refused locks and their clients. Wait, or run `fencepost cluster
                end-recovery` once no holder from before the recovery is left. See
                docs/operate/backup.md#the-recovery-period.
      - { alertname: FencepostRecoveryRefusesLocks, eval_time: 11m, exp_alerts: [] }
