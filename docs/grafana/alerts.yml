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
          description: Prometheus has been unable to scrape it for a minute. If it is running, check the password and CA that Prometheus uses.
      - alert: OuzelNotReady
        expr: ouzel_ready == 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: The broker {{ $labels.instance }} is not ready
          description: It has been recovering, catching up or stopping for ten minutes. Its /ready endpoint says which.
      - alert: OuzelUnhealthy
        expr: ouzel_cluster_healthy == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The broker {{ $labels.instance }} reports a problem in the cluster
          description: Run `ouzel cluster status` for details; see docs/guides/health.md.
      - alert: OuzelPartitionsWithOneReplica
        expr: ouzel_cluster_single_replica_partitions > 0 and ouzel_cluster_nodes >= 3
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The broker {{ $labels.instance }} reports {{ $value }} partitions with only one replica
          description: A single disk failure would lose them. `ouzel cluster status` lists their topics.
      - alert: OuzelDiskNearlyFull
        expr: ouzel_disk_free_bytes / ouzel_disk_size_bytes < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The disk on {{ $labels.instance }} has only {{ $value | humanizePercentage }} free
          description: Lower the retention or add space. Other nodes with the same disk size are probably filling up too.
      - alert: OuzelNodeDown
        expr: ouzel_cluster_nodes_down > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The broker {{ $labels.instance }} cannot reach another node
          description: Check that node, and the network between the peer ports.
      - alert: OuzelUnderReplicated
        expr: ouzel_cluster_under_replicated_partitions > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The broker {{ $labels.instance }} reports under-replicated partitions
          description: A replica is down or lagging. Do not stop another node until it is back in the ISR; see docs/guides/cluster.md.
      - alert: OuzelReassignmentsBlocked
        expr: ouzel_cluster_moves_blocked > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The broker {{ $labels.instance }} reports blocked partition reassignments
          description: Run `ouzel cluster moves` to see what is blocking them.
      - alert: OuzelPartitionsLeaderless
        expr: ouzel_cluster_leaderless_partitions > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The broker {{ $labels.instance }} reports leaderless partitions
          description: They are unavailable for reads and writes. Start the nodes that are down.
      - alert: OuzelReplicaSetLeaderless
        expr: ouzel_cluster_leaderless_replica_sets > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The broker {{ $labels.instance }} reports a replica set without a leader
          description: A majority of the set's nodes must be running. Topics cannot be changed while set 0 has no leader.
      - alert: OuzelSegmentsDamaged
        expr: ouzel_damaged_segments > 0
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: The broker {{ $labels.instance }} has damaged segments that have not been repaired
          description: Either no intact replica is responding or the disk is full. See the broker's log and docs/guides/repair.md.
      - alert: OuzelShardSilent
        expr: ouzel_shard_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Shard {{ $labels.shard }} on {{ $labels.instance }} is not responding
          description: It is not serving reads or writes. Check the broker's log for the cause, then restart the broker.
      - alert: OuzelLogPoisoned
        expr: ouzel_log_state{state="poisoned"} == 1
        labels: { severity: critical }
        annotations:
          summary: Shard {{ $labels.shard }} on {{ $labels.instance }} stopped acknowledging writes after a failed write or fsync
          description: Check the disk, then restart the broker; see docs/guides/disk-failures.md.
      - alert: OuzelDiskFull
        expr: ouzel_log_state{state="disk-full"} == 1
        labels: { severity: critical }
        annotations:
          summary: Shard {{ $labels.shard }} on {{ $labels.instance }} is rejecting writes because the disk is full
          description: Delete topics or add space. Writes resume without a restart.
      - alert: OuzelJournalNearlyFull
        # The journal is released in large steps, so even that of an overloaded disk is full only for moments.
        expr: avg_over_time(ouzel_journal_occupancy_ratio[5m]) > 0.6
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The journal of shard {{ $labels.shard }} on {{ $labels.instance }} is nearly full
          description: Producers are throttled to the rate at which the disk can write segments.
      - alert: OuzelFlushSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(ouzel_journal_sync_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The p99 fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}
          description: With disk durability, every acknowledgement waits for an fsync. Check the disk and whatever else is using it.
      - alert: OuzelBatchesRefused
        expr: sum by (job, instance, error) (rate(ouzel_produce_batches_refused_total[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The broker {{ $labels.instance }} is rejecting batches with {{ $labels.error }}
          description: It has been rejecting batches for ten minutes, currently {{ $value | humanize }} per second.
      - alert: OuzelShardSaturated
        expr: rate(ouzel_thread_cpu_seconds_total{thread=~"shard-.*"}[5m]) > 0.95
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The thread {{ $labels.thread }} on {{ $labels.instance }} is saturating its core
          description: Add shards, or spread the partitions more evenly over the existing shards.
      - alert: OuzelShardStalls
        expr: rate(ouzel_shard_stall_seconds_total[5m]) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Shard {{ $labels.shard }} on {{ $labels.instance }} is stalled more than 1% of the time
          description: The log line "a task stalled its shard" names the task and the request. Report it as a bug.
      - alert: OuzelOpenFilesNearlyUsedUp
        expr: process_open_fds{job=~".*ouzel.*"} / process_max_fds{job=~".*ouzel.*"} > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} uses over 90% of its open file limit'
          description: Raise the open file limit (ulimit -n, LimitNOFILE).
      - alert: OuzelConnectionsRefused
        expr: rate(ouzel_connections_refused_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Shard {{ $labels.shard }} on {{ $labels.instance }} is refusing connections
          description: Clients have reached connections.max, connections.per.source.max or their share of ulimit -n.
      - alert: OuzelReplicasDiffer
        expr: ouzel_differing_partitions > 0
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} partitions on {{ $labels.instance }} differ from their other replicas'
          description: Consumers may get wrong records. `ouzel cluster verify` shows the affected offsets and how to fix them.
      - alert: OuzelTableNearlyFull
        expr: ouzel_table_used / ouzel_table_limit >= 0.7
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the limit for {{ $labels.table }}'
          description: New entries are rejected at the limit. `ouzel cluster status` suggests a fix; see docs/reference/limits.md.
      - alert: OuzelTableRefuses
        expr: increase(ouzel_table_refusals_total{table!="connections"}[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} is rejecting clients because it reached its limit for {{ $labels.table }}'
          description: See "A full table" in docs/guides/capacity.md.
      - alert: OuzelRegistryNearlyFull
        expr: ouzel_registry_bytes / ouzel_registry_bytes_max >= 0.7
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the memory for schemas'
          description: New schemas are rejected at the limit. Delete some permanently, or raise memory.bytes.max.
      - alert: OuzelProducersForgotten
        expr: increase(ouzel_idempotent_producers_forgotten_early_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: Shard {{ $labels.shard }} on {{ $labels.instance }} evicted the state of producers that may still retry
          description: A retry may be stored twice. Raise memory.bytes.max; see "A full table" in docs/guides/capacity.md.
      - alert: OuzelBucketUnusable
        expr: ouzel_bucket_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} cannot use the bucket'
          description: Uploads and backups are on hold. `ouzel cluster status` shows why; see docs/guides/tiered-storage.md.
      - alert: OuzelChunksUnreadable
        expr: ouzel_bucket_unreadable_partitions > 0
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} found a missing or damaged object in the bucket'
          description: Consumers that need its records are blocked. See "A missing or damaged object" in docs/guides/tiered-storage.md.
      - alert: OuzelUploadsFallBehind
        expr: ouzel_untiered_bytes / ouzel_disk_size_bytes > 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Records waiting to be uploaded take up over 10% of the disk on {{ $labels.instance }}
          description: Local retention cannot free them. See "While the bucket is down" in docs/guides/tiered-storage.md.
      - alert: OuzelBackupOld
        expr: ouzel_backup_age_seconds > 3 * ouzel_backup_interval_seconds and ouzel_backup_interval_seconds > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} has not seen a new backup for three backup intervals'
          description: A restore would lose everything since the last backup. Run `ouzel backup create` to see what is wrong.
      - alert: OuzelBackupIncomplete
        expr: ouzel_backup_stale_partitions > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} reports that the last backup is missing the newest records of some partitions'
          description: '`ouzel backup verify` lists them. See "When a partition is unavailable" in docs/guides/backups.md.'
      - alert: OuzelCertificateExpires
        expr: ouzel_certificate_expiry_time_seconds - time() < 14 * 24 * 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A certificate on {{ $labels.instance }} expires within 14 days
          description: Replace the file that tls.cert.file points to, and the node will reload it. `ouzel security status` has the details.
      - alert: OuzelAuthenticationsFail
        expr: rate(ouzel_failed_authentications_total[5m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value | humanize }} authentications per second are failing on {{ $labels.instance }}'
          description: A client has an old password, or someone is guessing passwords. The audit log has the addresses and reasons.
      - alert: OuzelGroupFallsBehind
        # The instance is the group's coordinator. Neither a new one nor a gap during an election begins the wait again.
        expr: >-
          max by (job, consumergroup) (max_over_time(ouzel_consumergroup_lag_sum[5m])) > 10000
          and deriv(max by (job, consumergroup) (ouzel_consumergroup_lag_sum)[15m:1m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The group {{ $labels.consumergroup }} is falling behind
          description: It is {{ $value | humanize }} records behind, and the lag has grown for 15 minutes.
      - alert: OuzelQueueJobIsOld
        # Only share groups have the second metric.
        expr: >-
          max by (job, consumergroup) (ouzel_consumergroup_lag_seconds) > 15 * 60
          and max by (job, consumergroup) (ouzel_queue_retried_jobs)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: A job in the queue {{ $labels.consumergroup }} is still unfinished after {{ $value | humanizeDuration }}
          description: The workers are down, failing or unable to keep up. See "Watch a queue" in docs/guides/queues.md.
      - alert: OuzelQueueJobAgeUnknown
        # The previous alert is blind to such a job. Only share groups have the second metric.
        expr: >-
          max by (job, consumergroup) (ouzel_consumergroup_untimed_partitions) > 0
          and max by (job, consumergroup) (ouzel_queue_retried_jobs)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The oldest job in a partition of the queue {{ $labels.consumergroup }} has an unknown age
          description: Its timestamp is probably in the future, which blocks a queue with a delay. See "Retries, delay and order" in docs/guides/queues.md.
      - alert: OuzelQueueJobsDie
        expr: max by (job, consumergroup) (increase(ouzel_queue_dead_jobs_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: Jobs in the queue {{ $labels.consumergroup }} were rejected or reached the delivery limit
          description: Fix the cause. Then see "Replay dead letters" in docs/guides/queues.md.
      - alert: OuzelQueueJobsExpire
        expr: max by (job, consumergroup) (increase(ouzel_queue_expired_jobs_total[10m])) > 0
        labels: { severity: critical }
        annotations:
          summary: Retention is deleting unfinished jobs from the queue {{ $labels.consumergroup }}
          description: These jobs are lost. Add workers or increase the topics' retention.
      - alert: OuzelGroupsUnreadable
        expr: ouzel_consumergroup_logs_unread > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The broker {{ $labels.instance }} cannot serve the groups in {{ $value }} partitions of __consumer_offsets
          description: These partitions cannot be read. Check the broker's log for the cause.
      - alert: OuzelTransactionHoldsBackConsumers
        expr: max by (job, instance) (ouzel_last_stable_offset_age_seconds) > 5 * 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: A transaction on {{ $labels.instance }} has been open for {{ $value | humanizeDuration }}
          description: It is blocking read_committed consumers. Find it with `ouzel transaction list --older-than 5m`.
      - alert: OuzelMirrorBlocked
        expr: max by (job, topic, kind) (ouzel_mirror_problems{kind=~"diverged|stalled|deleted|setting|schema|unmirrored"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The mirror {{ $labels.topic }} has a problem of kind {{ $labels.kind }}, which blocks its promotion
          description: Run `ouzel mirror status` for details. See "Mirrors" in docs/guides/monitoring.md.
      - alert: OuzelMirrorLostRecords
        expr: max by (job, topic) (ouzel_mirror_problems{kind="lost"}) > 0
        labels: { severity: critical }
        annotations:
          summary: The source of the mirror {{ $labels.topic }} deleted records before they were copied
          description: Run `ouzel mirror status` for details. See "Mirrors" in docs/guides/monitoring.md.
      - alert: OuzelMirrorCopierSilent
        # A node that is cut off has an old report, so the newest one counts.
        expr: min by (job, topic) (ouzel_mirror_report_age_seconds) > 5 * 60
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No copier has reported on the mirror {{ $labels.topic }} for five minutes
          description: The mirror is probably falling behind. See "Mirrors" in docs/guides/monitoring.md.
