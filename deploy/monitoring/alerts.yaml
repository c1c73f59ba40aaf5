# Alert rules for Prometheus. `page` means that clients are affected now; `ticket` can wait until morning.
groups:
  - name: fencepost
    rules:
      - alert: FencepostDown
        # Also fires if Prometheus no longer finds any node.
        expr: absent(up{job="fencepost"} == 1)
        for: 1m
        labels:
          severity: page
        annotations:
          summary: 'no node answers'
          runbook: >-
            Start the nodes, or repair the network between them and Prometheus. If they don't stay up, their
            logs say why: docs/operate/recover.md.

      - alert: FencepostNodeDown
        expr: up{job="fencepost"} == 0
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          runbook: >-
            Read its log, then start it again. A cluster serves clients as long as a majority of its nodes
            runs; a single node does not.

      - alert: FencepostNoLeader
        expr: fencepost_partitions_with_leader < fencepost_partitions or fencepost_partitions == 0
        for: 30s
        labels:
          severity: page
        annotations:
          summary: '{{ $labels.instance }} cannot serve all locks'
          runbook: >-
            This node reaches no leader that commits entries. Run "fencepost cluster status" on it and on another
            node, and see docs/operate/troubleshoot.md, "A node is sick". If a majority is lost for good, see
            docs/operate/recover.md.

      - alert: FencepostVoterUnreachable
        # The second part names no node. It covers a voter that has lost its data, and older releases.
        expr: >-
          fencepost_node_healthy == 0
          or on (job, instance) fencepost_voters_reachable < fencepost_voters
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: '{{ $labels.instance }} sees {{ with $labels.node }}node {{ . }}{{ else }}a voter{{ end }} as sick'
          runbook: >-
            The next failure may stop the cluster. "fencepost cluster status" names the node, disk or link:
            docs/operate/troubleshoot.md, "A node is sick".

      - alert: FencepostSettingsDiffer
        # `for` leaves time for a rolling restart that changes a setting.
        expr: max by (job, setting) (fencepost_setting_differs) > 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: 'the nodes differ in the setting {{ $labels.setting }}'
          runbook: >-
            Each leader applies its own value, so locks behave differently after a failover. "fencepost cluster
            status" shows the values: docs/reference/settings.md, "Settings that all nodes share".

      - alert: FencepostClientErrors
        # The window is much shorter than `for`, so errors that have stopped don't page.
        expr: >-
          sum by (job, code) (rate(fencepost_error_replies_total{code=~"CLUSTERDOWN|UNCERTAIN|OOM"}[2m])) > 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: 'clients get the error {{ $labels.code }}'
          runbook: >-
            docs/operate/troubleshoot.md has a section for each of these errors.

      - alert: FencepostLeaderChanges
        expr: >-
          sum by (job) (increase(fencepost_leader_changes_total[15m]))
          > 3 * max by (job) (fencepost_partitions + 1)
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: 'leaders change again and again'
          runbook: >-
            Each change delays clients by about a second. Look for a node with a slow disk, a slow network or a
            busy event loop.

      - alert: FencepostSlowDisk
        # A sync that hangs never reaches the histogram.
        expr: >-
          histogram_quantile(0.99, rate(fencepost_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.25
          or fencepost_disk_wal_write_pending_seconds > 2
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: 'the disk of {{ $labels.instance }} hangs, or needs more than 250 ms for 1 % of the syncs'
          runbook: >-
            Every grant and release waits for the syncs of a majority, so a cluster hides one slow disk only while
            the other nodes are healthy. Move other load off this disk, and check it for errors.

      - alert: FencepostSlowNetwork
        expr: >-
          histogram_quantile(0.99, rate(fencepost_network_peer_round_trip_time_seconds_bucket[10m])) > 0.15
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: 'messages from {{ $labels.instance }} to node {{ $labels.peer }} are slow'
          runbook: >-
            Check the network between the two nodes, and the CPU use of both.

      - alert: FencepostEventLoopBlocked
        expr: >-
          increase(fencepost_event_loop_delay_seconds_count[10m])
          - ignoring (le) increase(fencepost_event_loop_delay_seconds_bucket{le="0.25"}[10m]) > 3
        labels:
          severity: ticket
        annotations:
          summary: '{{ $labels.instance }} was repeatedly busy or paused for more than 250 ms'
          runbook: >-
            After 500 ms, it may lose its leadership. The log names the command that blocked it. If it names
            none, the machine is overloaded.

      - alert: FencepostMemoryNearlyFull
        expr: fencepost_memory_used_bytes > 0.8 * fencepost_memory_max_bytes
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: '{{ $labels.instance }} uses more than 80 % of its memory limit'
          runbook: >-
            At 100 %, only small locks are granted. Look for locks without an expiry, but keep the counters. Or raise the
            limit on all nodes: the heap if fencepost_memory_heap_used_bytes is near its maximum, otherwise
            maxmemory. See docs/operate/troubleshoot.md, "Commands return OOM".

      - alert: FencepostCertificateExpiresSoon
        expr: (fencepost_tls_certificate_warning_timestamp_seconds > 0) < time()
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: 'the TLS certificate of {{ $labels.instance }} expires soon'
          runbook: >-
            Replace it, or the authority if that expires first: docs/operate/tls.md. If you have already done so,
            the log says why the new files were refused.

      # Prometheus can't scrape a node whose certificate has expired, so this uses its last value.
      - alert: FencepostCertificateExpired
        expr: (last_over_time(fencepost_tls_certificate_expiry_timestamp_seconds[1h]) > 0) < time()
        labels:
          severity: page
        annotations:
          summary: 'the TLS certificate of {{ $labels.instance }} has expired'
          runbook: >-
            New connections fail. Replace the certificate, which needs no restart: docs/operate/tls.md.

      - alert: FencepostLongWait
        expr: fencepost_lock_longest_wait_seconds > 600
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: 'a client has waited for a lock for more than 10 minutes'
          runbook: >-
            "KLOCKS WAITING" lists the locks that clients wait for, with their holders. If a holder hangs, stop
            it, then release the lock with KFORCE: docs/operate/locks.md.

      - alert: FencepostLocksExpire
        expr: >-
          sum by (job) (rate(fencepost_lock_releases_total{reason="expired"}[15m]))
          > 0.2 * sum by (job) (rate(fencepost_lock_releases_total[15m]))
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: 'more than 20 % of the locks expire instead of being released'
          runbook: >-
            Their holders crash, hang, or work longer than their time to live. KHISTORY shows who they are. If
            your clients let locks expire on purpose, remove this rule.

      - alert: FencepostStuckLock
        expr: sum by (job) (fencepost_locks_stuck) > 0
        labels:
          severity: ticket
        annotations:
          summary: 'clients want a lock that has been held for much longer than usual'
          runbook: >-
            "fencepost doctor" names the lock and its holder. If that holder has stopped, paste the remedy to free
            the lock: docs/doctor.md#stuck-locks.

      - alert: FencepostTwoHolders
        expr: sum by (job) (increase(fencepost_doctor_serious_findings_total[15m])) > 0
        labels:
          severity: page
        annotations:
          summary: 'two clients worked under one lock at once, or a client took away the lock of another'
          runbook: >-
            "fencepost doctor --since 1h" names the client, the lock and the remedy: docs/doctor.md. Check the
            data that the lock protects.

      # A command's series starts with its first call, which `increase` doesn't see.
      - alert: FencepostMissingCommand
        expr: >-
          increase(fencepost_missing_commands_total[15m]) > 0
          or (fencepost_missing_commands_total unless fencepost_missing_commands_total offset 15m)
        labels:
          severity: ticket
        annotations:
          summary: 'a client of {{ $labels.instance }} called {{ $labels.command }}, which Fencepost lacks'
          runbook: >-
            Its library may hide the error, and never grant or release a lock. The log names the client:
            docs/migrate.md, "Missing commands".

      - alert: FencepostRollbacks
        expr: increase(fencepost_rollbacks_total[15m]) > 0
        labels:
          severity: ticket
        annotations:
          summary: '{{ $labels.instance }} rolled back scripts or transactions (limit: {{ $labels.limit }})'
          runbook: >-
            If a script that extends a lock keeps failing, the lock expires while its holder works. The log names
            the client, the script and its key. For "time", split the script. A higher command-time-limit also
            works, but a long script blocks its node, and can cause an election. The other limits are in
            docs/reference/limits.md.

      - alert: FencepostInternalError
        expr: increase(fencepost_internal_errors_total[15m]) > 0
        labels:
          severity: ticket
        annotations:
          summary: '{{ $labels.instance }} hit a bug in Fencepost (source: {{ $labels.source }})'
          runbook: >-
            The node continues, and a request that failed has changed nothing. Please report the stack in its log:
            docs/operate/monitor.md, "Internal errors".

      # Leaves out the refusals for which one of the three rules above fires.
      - alert: FencepostRefusedCommands
        expr: >-
          increase(fencepost_refused_commands_total{reason!~"missing_command|internal"}[15m]) > 0
          unless on (job, instance, reason)
          label_replace(increase(fencepost_rollbacks_total[15m]) > 0, "reason", "$1", "limit", "(.*)")
        labels:
          severity: ticket
        annotations:
          summary: '{{ $labels.instance }} refused commands that Redis would have run (reason: {{ $labels.reason }})'
          runbook: >-
            A library may take the error for a held lock, and skip or drop its job. The log names the client and the
            key: docs/operate/monitor.md, "Refused commands". For "max_ttl", raise max-ttl on all nodes, or set it to 0.

      - alert: FencepostAuditEventsLost
        expr: increase(fencepost_audit_events_lost_total[15m]) > 0
        labels:
          severity: ticket
        annotations:
          summary: 'events are missing in the audit log of {{ $labels.instance }}'
          runbook: >-
            Locks still work. The log of the server says why it could not write the file. In a cluster, the other
            nodes write the same events.
