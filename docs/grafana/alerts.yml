# Alerts for Prometheus (`rule_files`). See docs/reference/metrics.md for the metrics and docs/guides/troubleshooting.md
# for the remedies.
# The name of the job must contain `ouzel`; docs/guides/monitoring.md has its configuration.
groups:
  - name: ouzel
    rules:
      - alert: OuzelDown
        expr: up{job=~".*ouzel.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The broker {{ $labels.instance }} is down
          description: Prometheus has not scraped it for a minute. If it runs, check the password and the CA of Prometheus.
      - alert: OuzelNotReady
        expr: ouzel_ready == 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: The broker {{ $labels.instance }} does not serve clients
          description: It has been recovering, catching up or stopping for ten minutes. Its path /ready says which.
      - alert: OuzelUnhealthy
        expr: ouzel_cluster_healthy == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The broker {{ $labels.instance }} sees a problem in its cluster
          description: The command `ouzel cluster status` names it; see docs/guides/health.md.
      - alert: OuzelPartitionsWithOneReplica
        expr: ouzel_cluster_single_replica_partitions > 0 and ouzel_cluster_nodes >= 3
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The broker {{ $labels.instance }} sees {{ $value }} partitions with one replica
          description: They are lost with one disk. The command `ouzel cluster status` names their topics.
      - alert: OuzelDiskNearlyFull
        expr: ouzel_disk_free_bytes / ouzel_disk_size_bytes < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} of free space
          description: Lower the retention, or add space. Equal disks of a cluster fill together.
      - alert: OuzelNodeDown
        expr: ouzel_cluster_nodes_down > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The broker {{ $labels.instance }} has no link to another node
          description: Check that node, and the network between the peer ports.
      - alert: OuzelUnderReplicated
        expr: ouzel_cluster_under_replicated_partitions > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The broker {{ $labels.instance }} sees under-replicated partitions
          description: A replica is down or behind. Stop no other node until it is among the in-sync replicas (ISR); see docs/guides/cluster.md.
      - alert: OuzelReassignmentsBlocked
        expr: ouzel_cluster_moves_blocked > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The broker {{ $labels.instance }} sees reassignments of partitions that cannot go on
          description: Run `ouzel cluster moves`, which names the obstacle.
      - alert: OuzelPartitionsLeaderless
        expr: ouzel_cluster_leaderless_partitions > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The broker {{ $labels.instance }} sees partitions without a leader
          description: They can be neither written nor read. Start the nodes that are down.
      - alert: OuzelReplicaSetLeaderless
        expr: ouzel_cluster_leaderless_replica_sets > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The broker {{ $labels.instance }} sees a replica set without a leader
          description: A majority of its nodes must run. Without a leader of set 0, topics cannot be changed.
      - alert: OuzelSegmentsDamaged
        expr: ouzel_damaged_segments > 0
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: The broker {{ $labels.instance }} has damaged segments that are not repaired
          description: No intact replica responds, or the disk is full. See the log and docs/guides/repair.md.
      - alert: OuzelShardSilent
        expr: ouzel_shard_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Shard {{ $labels.shard }} of {{ $labels.instance }} does not respond
          description: Its partitions are neither read nor written. The log of the broker says why; restart it.
      - alert: OuzelLogPoisoned
        expr: ouzel_log_state{state="poisoned"} == 1
        labels: { severity: critical }
        annotations:
          summary: Shard {{ $labels.shard }} of {{ $labels.instance }} acknowledges nothing after a failed write or fsync
          description: Check the disk, then restart the broker; see docs/guides/disk-failures.md.
      - alert: OuzelDiskFull
        expr: ouzel_log_state{state="disk-full"} == 1
        labels: { severity: critical }
        annotations:
          summary: Shard {{ $labels.shard }} of {{ $labels.instance }} refuses appends because the disk is full
          description: Delete topics or add space; appends are accepted again without a restart.
      - alert: OuzelJournalNearlyFull
        # The journal is released in large steps, so even that of an overloaded disk is full only for moments.
        expr: avg_over_time(ouzel_journal_occupancy_ratio[5m]) > 0.6
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The journal of shard {{ $labels.shard }} of {{ $labels.instance }} is nearly full
          description: Producers are slowed down to the speed at which segments are written.
      - alert: OuzelFlushSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(ouzel_journal_sync_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Flushes of {{ $labels.instance }} take {{ $value | humanizeDuration }} at the 99th percentile
          description: Each acknowledgement at level disk waits for one. Check the disk and its other users.
      - alert: OuzelBatchesRefused
        expr: sum by (job, instance, error) (rate(ouzel_produce_batches_refused_total[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Batches are refused on {{ $labels.instance }} with {{ $labels.error }}
          description: '{{ $value | humanize }} a second, for ten minutes.'
      - alert: OuzelShardSaturated
        expr: rate(ouzel_thread_cpu_seconds_total{thread=~"shard-.*"}[5m]) > 0.95
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The thread {{ $labels.thread }} of {{ $labels.instance }} uses its whole core
          description: Add shards, or spread the partitions more evenly over the existing shards.
      - alert: OuzelShardStalls
        expr: rate(ouzel_shard_stall_seconds_total[5m]) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Shard {{ $labels.shard }} of {{ $labels.instance }} is stalled for over 1% of the time
          description: The log line "a task stalled its shard" names the task and the request. Report it as a bug.
      - alert: OuzelOpenFilesNearlyUsedUp
        expr: process_open_fds{job=~".*ouzel.*"} / process_max_fds{job=~".*ouzel.*"} > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} uses over 90% of its open file limit'
          description: Raise the limit of open files (ulimit -n, LimitNOFILE).
      - alert: OuzelConnectionsRefused
        expr: rate(ouzel_connections_refused_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Shard {{ $labels.shard }} of {{ $labels.instance }} refuses connections
          description: Clients have reached connections.max, connections.per.source.max or their share of ulimit -n.
      - alert: OuzelReplicasDiffer
        expr: ouzel_differing_partitions > 0
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} partitions on {{ $labels.instance }} differ from their other replicas'
          description: Consumers may get wrong records. `ouzel cluster verify` names the offsets and the remedy.
      - alert: OuzelTableNearlyFull
        expr: ouzel_table_used / ouzel_table_limit >= 0.7
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the limit for {{ $labels.table }}'
          description: Newcomers are refused at the limit. `ouzel cluster status` names the remedy; see docs/reference/limits.md.
      - alert: OuzelTableRefuses
        expr: increase(ouzel_table_refusals_total{table!="connections"}[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} refuses clients at its limit for {{ $labels.table }}'
          description: See "A full table" in docs/guides/capacity.md.
      - alert: OuzelProducersForgotten
        expr: increase(ouzel_idempotent_producers_forgotten_early_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: Shard {{ $labels.shard }} of {{ $labels.instance }} has forgotten producers that may still retry
          description: A retry may be stored twice. Raise memory.bytes.max; see "A full table" in docs/guides/capacity.md.
      - alert: OuzelBucketUnusable
        expr: ouzel_bucket_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} cannot use the bucket'
          description: Uploads and backups wait. `ouzel cluster status` has the reason; see docs/guides/tiered-storage.md.
      - alert: OuzelChunksUnreadable
        expr: ouzel_bucket_unreadable_partitions > 0
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} has met a missing or damaged object in the bucket'
          description: Consumers of its records wait. See "A missing or damaged object" in docs/guides/tiered-storage.md.
      - alert: OuzelUploadsFallBehind
        expr: ouzel_untiered_bytes / ouzel_disk_size_bytes > 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Records that wait for the bucket take over 10% of the disk of {{ $labels.instance }}
          description: Local retention cannot free them. See "While the bucket is down" in docs/guides/tiered-storage.md.
      - alert: OuzelBackupOld
        expr: ouzel_backup_age_seconds > 3 * ouzel_backup_interval_seconds and ouzel_backup_interval_seconds > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} knows no backup from the last three intervals'
          description: A restore would lose all later records. `ouzel backup create` names the obstacle.
      - alert: OuzelCertificateExpires
        expr: ouzel_certificate_expiry_time_seconds - time() < 14 * 24 * 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A certificate of {{ $labels.instance }} expires within 14 days
          description: Replace the file in tls.cert.file, and the node loads it. `ouzel security status` has the details.
      - alert: OuzelAuthenticationsFail
        expr: rate(ouzel_failed_authentications_total[5m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value | humanize }} authentications a second fail on {{ $labels.instance }}'
          description: A client has an old password, or somebody guesses. The audit log has the addresses and the reasons.
      - alert: OuzelGroupFallsBehind
        # The instance is the group's coordinator. Neither a new one nor a gap during an election begins the wait again.
        expr: >-
          max by (job, consumergroup) (max_over_time(ouzel_consumergroup_lag_sum[5m])) > 10000
          and deriv(max by (job, consumergroup) (ouzel_consumergroup_lag_sum)[15m:1m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The group {{ $labels.consumergroup }} falls behind
          description: It is {{ $value | humanize }} records behind, and the lag has grown for 15 minutes.
      - alert: OuzelQueueJobIsOld
        # Only share groups have the second metric.
        expr: >-
          max by (job, consumergroup) (ouzel_consumergroup_lag_seconds) > 15 * 60
          and max by (job, consumergroup) (ouzel_queue_retried_jobs)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: A job of the queue {{ $labels.consumergroup }} is unfinished after {{ $value | humanizeDuration }}
          description: The workers are down, too few, or failing. See "Watch a queue" in docs/guides/queues.md.
      - alert: OuzelQueueJobsDie
        expr: max by (job, consumergroup) (increase(ouzel_queue_dead_jobs_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: Jobs of the queue {{ $labels.consumergroup }} were rejected or have used up their deliveries
          description: Fix the cause. Then see "Replay dead letters" in docs/guides/queues.md.
      - alert: OuzelQueueJobsExpire
        expr: max by (job, consumergroup) (increase(ouzel_queue_expired_jobs_total[10m])) > 0
        labels: { severity: critical }
        annotations:
          summary: Retention deletes unfinished jobs of the queue {{ $labels.consumergroup }}
          description: These jobs are lost. Add workers, or raise the retention of the topics.
      - alert: OuzelGroupsUnreadable
        expr: ouzel_consumergroup_logs_unread > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Groups of {{ $value }} partitions of __consumer_offsets are not served by {{ $labels.instance }}
          description: Their logs cannot be read; the log of the broker says why.
      - alert: OuzelTransactionHoldsBackConsumers
        expr: max by (job, instance) (ouzel_last_stable_offset_age_seconds) > 5 * 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: A transaction on {{ $labels.instance }} has been open for {{ $value | humanizeDuration }}
          description: Consumers of committed records wait for it. `ouzel transaction list --older-than 5m` names it.
