# Generated from deploy/monitoring/alerts.yaml.
groups:
  - name: fencepost
    rules:
      - alert: FencepostDown
        expr: absent(up{job="fencepost"} == 1)
        for: 1m
        labels:
          severity: page
        annotations:
          summary: no node answers
          description: Prometheus can't reach any node.
          runbook: Start the nodes, or fix the network between them and Prometheus. If the nodes keep stopping, their logs say why. See docs/operate/recover.md.
      - alert: FencepostNodeDown
        expr: up{job="fencepost"} == 0
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Prometheus can't reach one of the nodes.
          runbook: Check the node's log, then restart the node. A cluster keeps serving clients as long as a majority of its nodes is running. If you have only a single node, your clients can't acquire locks until it is back.
      - alert: FencepostNoLeader
        expr: fencepost_partitions_with_leader{job="fencepost"} < fencepost_partitions{job="fencepost"} or fencepost_partitions{job="fencepost"} == 0
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} cannot serve all locks"
          description: A node can't reach a working leader, so its clients can't acquire or release locks in at least one partition.
          runbook: Run `fencepost cluster status` against both this node and another one, and look up the message it prints in docs/operate/troubleshoot.md#a-node-is-unhealthy. If a majority of the nodes is lost for good, follow docs/operate/recover.md.
      - alert: FencepostVoterUnreachable
        expr: fencepost_node_healthy{job="fencepost"} == 0 or on (job, instance) fencepost_voters_reachable{job="fencepost"} < fencepost_voters{job="fencepost"}
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} sees {{ with $labels.node }}node {{ . }}{{ else }}a voter{{ end }} as sick"
          description: One node reports that another is unhealthy. Locks still work, but one more failure may take the cluster down.
          runbook: Run `fencepost cluster status` to see which node, disk or network link is failing. Then look up the message in docs/operate/troubleshoot.md#a-node-is-unhealthy.
      - alert: FencepostDataDiffers
        expr: max by (job, node) (fencepost_data_differs{job="fencepost"}) > 0
        for: 15s
        labels:
          severity: page
        annotations:
          summary: node {{ $labels.node }} has different data than other nodes
          description: The nodes have applied the same log, but their locks differ, because of faulty hardware or a bug. A node with wrong data can grant a lock twice until a majority has outvoted it.
          runbook: Run `fencepost cluster status`, and then the command that it prints. See docs/operate/recover.md#a-node-has-different-data.
      - alert: FencepostSettingsDiffer
        expr: max by (job, setting) (fencepost_setting_differs{job="fencepost"}) > 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: the nodes differ in the setting {{ $labels.setting }}
          description: The nodes have different values for a setting that must be the same on all of them. Each leader applies its own value, so locks may behave differently after a failover.
          runbook: Run `fencepost cluster status` to see the values, then set the same value on all nodes. See docs/reference/settings.md#settings-that-all-nodes-share.
      - alert: FencepostClockDiffers
        expr: max by (job, node) (fencepost_clock_differs{job="fencepost"}) > 0
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: the clock of node {{ $labels.node }} differs from the other clocks
          description: A node's clock differs from the other nodes' clocks by more than a second. If a node with a fast clock becomes the leader, tokens run ahead of the real time, and could repeat after a loss of data.
          runbook: Run `fencepost cluster status` to see the difference. If the clock is far ahead, stop that node until you have corrected it. See docs/operate/token-safety.md#if-a-clock-differs.
      - alert: FencepostTokensUnprotected
        expr: max by (job) (fencepost_tokens_unprotected{job="fencepost"}) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: tokens could repeat after a loss of data
          description: Tokens are ahead of a node's clock, or the clock shows a date that can't be right. Locks still work, but tokens could be reused if you lose the data or restore a backup.
          runbook: Run `fencepost cluster status`, and correct any wrong clock. If the warning remains, follow docs/operate/token-safety.md#if-the-protection-is-off.
      - alert: FencepostClientErrors
        expr: sum by (job, code) (rate(fencepost_error_replies_total{job="fencepost",code=~"CLUSTERDOWN|UNCERTAIN|OOM"}[2m])) > 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: clients get the error {{ $labels.code }}
          description: Clients keep getting `CLUSTERDOWN`, `UNCERTAIN` or `OOM` errors.
          runbook: Look up the error in docs/operate/troubleshoot.md, which has a section for each of the three.
      - alert: FencepostLeaderChanges
        expr: sum by (job) (increase(fencepost_leader_changes_total{job="fencepost"}[15m])) > 3 * max by (job) (fencepost_partitions{job="fencepost"} + 1)
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: leaders change again and again
          description: The cluster keeps electing new leaders. Each leader change delays clients by about a second.
          runbook: Look for a node with a slow disk, a slow network or a busy CPU.
      - alert: FencepostSlowDisk
        expr: histogram_quantile(0.99, rate(fencepost_disk_wal_fsync_duration_seconds_bucket{job="fencepost"}[5m])) > 0.25 or fencepost_disk_wal_write_pending_seconds{job="fencepost"} > 2
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: the disk of {{ $labels.instance }} hangs, or needs more than 250 ms for 1 % of the syncs
          description: A node's disk is hanging, or 1 % of its writes take more than 250 ms. Every lock has to be written to disk on a majority of the nodes, so clients will notice the slow disk if another node also has trouble.
          runbook: Move other load off this disk, and check the disk for errors.
      - alert: FencepostSlowNetwork
        expr: histogram_quantile(0.99, rate(fencepost_network_peer_round_trip_time_seconds_bucket{job="fencepost"}[10m])) > 0.15
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: messages from {{ $labels.instance }} to node {{ $labels.peer }} are slow
          description: At least 1 % of the round trips between two nodes take more than 150 ms.
          runbook: Check the network between the two nodes, and the CPU load on both of them.
      - alert: FencepostEventLoopBlocked
        expr: increase(fencepost_event_loop_delay_seconds_count{job="fencepost"}[10m]) - ignoring (le) increase(fencepost_event_loop_delay_seconds_bucket{job="fencepost",le="0.25"}[10m]) > 3
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} was repeatedly busy or paused for more than 250 ms"
          description: More than three times in ten minutes, a node was busy or paused for over 250 ms. A leader that is blocked for 500 ms may be replaced.
          runbook: Search the node's log for a command that blocked the event loop. If there isn't one, the machine is overloaded.
      - alert: FencepostOverloaded
        expr: increase(fencepost_overloaded_seconds_total{job="fencepost"}[10m]) > 0
        labels:
          severity: ticket
        annotations:
          summary: requests have waited for more than 3 s on {{ $labels.instance }}
          description: Requests have waited in a node's queues for so long that holders may have lost their leases.
          runbook: Follow docs/operate/troubleshoot.md#a-node-is-overloaded.
      - alert: FencepostMemoryNearlyFull
        expr: fencepost_memory_used_bytes{job="fencepost"} > 0.8 * fencepost_memory_max_bytes{job="fencepost"}
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} uses more than 80 % of its memory limit"
          description: A node is using more than 80 % of its memory limit. At 100 %, the cluster grants only small locks.
          runbook: Delete old locks that have no expiry, but keep the counters that libraries use for their tokens. Alternatively, raise `maxmemory` on all nodes. If `fencepost_memory_heap_used_bytes` is near its maximum, increase the Node.js heap size instead. See docs/operate/troubleshoot.md#commands-return-oom.
      - alert: FencepostCertificateExpiresSoon
        expr: (fencepost_tls_certificate_warning_timestamp_seconds{job="fencepost"} > 0) < time()
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: the TLS certificate of {{ $labels.instance }} expires soon
          description: A node's TLS certificate or its CA certificate will expire soon.
          runbook: Replace the certificate as described in docs/operate/tls.md. If you have already replaced it, the node's log says why the new files were rejected.
      - alert: FencepostCertificateExpired
        expr: (last_over_time(fencepost_tls_certificate_expiry_timestamp_seconds{job="fencepost"}[1h]) > 0) < time()
        labels:
          severity: page
        annotations:
          summary: the TLS certificate of {{ $labels.instance }} has expired
          description: A node's TLS certificate has expired, so new connections to that node fail.
          runbook: Replace the certificate as described in docs/operate/tls.md. You don't need to restart the node.
      - alert: FencepostPeerHandshakeFails
        expr: max by (job) (fencepost_tls_peer_handshakes_failing{job="fencepost"}) > 0
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: new TLS connections between the nodes fail
          description: Some nodes reject each other's certificates. Locks still work over the open connections, but a node that restarts or loses a connection can't rejoin.
          runbook: Don't restart any node. Run `fencepost cluster status` to see the error, and install working files. See docs/operate/tls.md#if-a-certificate-is-refused.
      - alert: FencepostRecoveryRefusesLocks
        expr: max by (job) (fencepost_recovery_left_seconds{job="fencepost"}) > 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: a recovery period refuses locks for another {{ $value | humanizeDuration }}
          description: After a restore or another start from old data, the server has refused locks that a worker from before may still hold. Their jobs can't run until the locks' time to live has passed.
          runbook: The dashboard lists the refused locks and their clients. Wait, or run `fencepost cluster end-recovery` once no holder from before the recovery is left. See docs/operate/backup.md#the-recovery-period.
      - alert: FencepostLongWait
        expr: fencepost_lock_longest_wait_seconds{job="fencepost"} > 600
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: a client has waited for a lock for more than 10 minutes
          description: A client has been waiting for a lock for more than ten minutes.
          runbook: Run `fencepost locks --sort blocked` to see the lock and its holder. If the holder is hung, stop it, then release the lock as described in docs/operate/stuck-lock.md.
      - alert: FencepostWaitsTimeOut
        expr: sum by (job) (rate(fencepost_lock_wait_timeouts_total{job="fencepost"}[5m])) > 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: waits for locks keep timing out
          description: Clients have kept waiting in vain for a quarter of an hour. A holder may hang, or the lock may have more work than it can serve.
          runbook: Run `fencepost locks --sort blocked` to see the lock and its holder. If the holder is hung, stop it, then release the lock as described in docs/operate/stuck-lock.md.
      - alert: FencepostLocksExpire
        expr: sum by (job) (rate(fencepost_lock_releases_total{job="fencepost",reason="expired"}[15m])) > 0.2 * sum by (job) (rate(fencepost_lock_releases_total{job="fencepost"}[15m]))
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: more than 20 % of the locks expire instead of being released
          description: More than 20 % of locks are expiring instead of being released. Their holders are crashing, hanging or running longer than their leases.
          runbook: Run `fencepost history` for an affected lock to see who its holders were. If your clients let locks expire on purpose, remove this rule.
      - alert: FencepostStuckLock
        expr: sum by (job) (fencepost_locks_stuck{job="fencepost"}) > 0
        labels:
          severity: ticket
        annotations:
          summary: clients want a lock that has been held for much longer than usual
          description: Clients are trying to acquire a lock that has been held for much longer than usual.
          runbook: Run `fencepost doctor` to identify the lock and its holder. If the holder is no longer running, release the lock as described in docs/operate/stuck-lock.md.
      - alert: FencepostTwoHolders
        expr: sum by (job) (increase(fencepost_doctor_serious_findings_total{job="fencepost"}[15m])) > 0
        labels:
          severity: ticket
        annotations:
          summary: a client used its ended lease after another got the lock, or took away the lock of another
          description: A client tried to release or extend an ended lease after another client had taken the lock, or it took away another's lock. The server can't see whether the first holder had stopped its work in time.
          runbook: Run `fencepost doctor --since 1h` to see the clients, the lock and the times. If the clients' logs show that their work overlapped, check the data that the lock protects. See docs/use/doctor.md.
      - alert: FencepostSuspectedLockBug
        expr: sum by (job) (increase(fencepost_doctor_suspicions_total{job="fencepost"}[15m])) > 0
        labels:
          severity: ticket
        annotations:
          summary: a client may have outlasted its lease, or ended the lease of another
          description: The doctor suspects a late holder, a lock that was taken away, or clients that take one lock in different databases. A correct program can send the same commands.
          runbook: Run `fencepost doctor --since 1h`, and read the findings that start with `Possible, not proven`. If their keys are locks, follow the remedy. See docs/use/doctor.md.
      - alert: FencepostRedlockOnClientPort
        expr: sum by (job) (increase(fencepost_doctor_redlock_lists_total{job="fencepost"}[15m])) > 0
        labels:
          severity: ticket
        annotations:
          summary: a Redlock library seems to use the client port, where it gets no locks
          description: A client has asked several nodes for the same lock with the same owner. If it uses a Redlock library, free locks look taken to it, so it may silently skip its jobs.
          runbook: Run `fencepost doctor` to see the client and the addresses that it should use. Those addresses are only for Redlock libraries. See docs/use/redlock.md.
      - alert: FencepostMissingCommand
        expr: increase(fencepost_missing_commands_total{job="fencepost"}[15m]) > 0 or (fencepost_missing_commands_total{job="fencepost"} unless fencepost_missing_commands_total{job="fencepost"} offset 15m)
        labels:
          severity: ticket
        annotations:
          summary: a client of {{ $labels.instance }} called {{ $labels.command }}, which Fencepost lacks
          description: A client has called a Redis command that Fencepost doesn't support. The client library may swallow the error and silently fail to acquire or release its lock.
          runbook: Find the client in the node's log, and look up the command in docs/use/migrate.md#missing-commands.
      - alert: FencepostRollbacks
        expr: increase(fencepost_rollbacks_total{job="fencepost"}[15m]) > 0
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} rolled back scripts or transactions (limit: {{ $labels.limit }})"
          description: A script or transaction exceeded a limit and was rolled back. If a script that extends a lock keeps failing, the lock expires while its holder is still working.
          runbook: Find the client, the script and its key in the node's log. If the limit is `time`, split the script into smaller ones. You can also raise `command-time-limit`, but a long script blocks its node and can cause a failover. The other limits are listed in docs/reference/limits.md.
      - alert: FencepostInternalError
        expr: increase(fencepost_internal_errors_total{job="fencepost"}[15m]) > 0
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} hit a bug in Fencepost (source: {{ $labels.source }})"
          description: A node has hit a bug in Fencepost. The node is still running, and the failed request had no effect.
          runbook: Please report the stack trace from the node's log, as described in docs/operate/monitor.md#internal-errors.
      - alert: FencepostRefusedCommands
        expr: increase(fencepost_refused_commands_total{job="fencepost",reason!~"missing_command|internal"}[15m]) > 0 unless on (job, instance, reason) label_replace(increase(fencepost_rollbacks_total{job="fencepost"}[15m]) > 0, "reason", "$1", "limit", "(.*)")
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} refused commands that Redis would have run (reason: {{ $labels.reason }})"
          description: A node has refused commands that Redis would have run. A library may mistake the error for a sign that another client holds the lock, and skip or drop the job.
          runbook: Find the client and the key in the node's log, and look up the reason in docs/reference/errors.md#reasons-for-refusals. If the reason is `max_ttl`, raise `max-ttl` on all nodes, or set it to 0.
      - alert: FencepostAuditEventsLost
        expr: increase(fencepost_audit_events_lost_total{job="fencepost"}[15m]) > 0
        labels:
          severity: ticket
        annotations:
          summary: events are missing in the audit log of {{ $labels.instance }}
          description: A node could not write some events to its audit log. Locks still work.
          runbook: Read the node's log, which says why the file could not be written. In a cluster, you can recover the missing events from the other nodes' audit logs.
