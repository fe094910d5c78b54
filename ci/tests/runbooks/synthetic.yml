# The alerts that no test can fire with a real fault, each with the reason. `promtool test rules` runs this file.
rule_files: [../../../docs/grafana/alerts.yml]
tests:
  # A shard gets over 95 % of a core only if it has that core for itself. Five nodes and their clients may share two.
  - interval: 1m
    input_series:
      - { series: 'ouzel_thread_cpu_seconds_total{instance="a", thread="shard-0"}', values: 0+59x30 }
      - { series: 'ouzel_thread_cpu_seconds_total{instance="a", thread="shard-1"}', values: 0+54x30 }
      - { series: 'ouzel_thread_cpu_seconds_total{instance="a", thread="admin"}', values: 0+60x30 }
    alert_rule_test:
      - { alertname: OuzelShardSaturated, eval_time: 14m }
      - alertname: OuzelShardSaturated
        eval_time: 21m
        exp_alerts:
          - exp_labels: { instance: a, thread: shard-0, severity: warning }
            exp_annotations:
              summary: The thread shard-0 on a is saturating its core
              description: Add shards, or spread the partitions more evenly over the existing shards.
  # Regular stalls are a bug of the broker. The known ones are barely above 10 ms, and a faster CPU has none.
  - interval: 1m
    input_series:
      - { series: 'ouzel_shard_stall_seconds_total{instance="a", shard="0"}', values: 0+0.9x30 }
      # The stalls of a start.
      - { series: 'ouzel_shard_stall_seconds_total{instance="a", shard="1"}', values: 0 5+0x29 }
    alert_rule_test:
      - { alertname: OuzelShardStalls, eval_time: 9m }
      - alertname: OuzelShardStalls
        eval_time: 16m
        exp_alerts:
          - exp_labels: { instance: a, shard: "0", severity: warning }
            exp_annotations:
              summary: Shard 0 on a is stalled more than 1% of the time
              description: The log line "a task stalled its shard" names the task and the request. Report it as a bug.
  # The nodes of this suite have room for more schemas than a test has time to register.
  - interval: 1m
    input_series:
      - { series: 'ouzel_registry_bytes{instance="a"}', values: 70+0x10 }
      - { series: 'ouzel_registry_bytes{instance="b"}', values: 69+0x10 }
      - { series: 'ouzel_registry_bytes_max{instance="a"}', values: 100+0x10 }
      - { series: 'ouzel_registry_bytes_max{instance="b"}', values: 100+0x10 }
    alert_rule_test:
      - alertname: OuzelRegistryNearlyFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations:
              summary: a uses 70% of the memory for schemas
              description: New schemas are rejected at the limit. Delete some permanently, or raise memory.bytes.max.
  # The nodes of a test share a large disk, and must not fill a tenth of it.
  - interval: 1m
    input_series:
      - { series: 'ouzel_untiered_bytes{instance="a"}', values: 101+0x20 }
      - { series: 'ouzel_untiered_bytes{instance="b"}', values: 99+0x20 }
      - { series: 'ouzel_disk_size_bytes{instance="a"}', values: 1000+0x20 }
      - { series: 'ouzel_disk_size_bytes{instance="b"}', values: 1000+0x20 }
    alert_rule_test:
      - { alertname: OuzelUploadsFallBehind, eval_time: 14m }
      - alertname: OuzelUploadsFallBehind
        eval_time: 16m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations:
              summary: Records waiting to be uploaded take up over 10% of the disk on a
              description: Local retention cannot free them. See "While the bucket is down" in docs/guides/tiered-storage.md.
  - interval: 1m
    input_series:
      - { series: 'ouzel_backup_stale_partitions{instance="a"}', values: 2x20 }
      - { series: 'ouzel_backup_stale_partitions{instance="recovers"}', values: 2x5 0x15 }
    alert_rule_test:
      - { alertname: OuzelBackupIncomplete, eval_time: 14m }
      - alertname: OuzelBackupIncomplete
        eval_time: 16m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations:
              summary: a reports that the last backup is missing the newest records of some partitions
              description: '`ouzel backup verify` lists them. See "When a partition is unavailable" in docs/guides/backups.md.'
  # A real fault fires this alert too. Here the group gets a new coordinator at an exact moment of the wait.
  - interval: 1m
    input_series:
      - { series: 'ouzel_consumergroup_lag_sum{instance="a", consumergroup="billing"}', values: 20000+1000x9 stale }
      - { series: 'ouzel_consumergroup_lag_sum{instance="b", consumergroup="billing"}', values: _x12 32000+1000x8 }
      - { series: 'ouzel_consumergroup_lag_sum{instance="b", consumergroup="catches-up"}', values: 90000-1000x20 }
    alert_rule_test:
      - alertname: OuzelGroupFallsBehind
        eval_time: 18m
        exp_alerts:
          - exp_labels: { consumergroup: billing, severity: warning }
            exp_annotations:
              summary: The group billing is falling behind
              description: It is 38k records behind, and the lag has grown for 15 minutes.
  # The problems of a mirror need a second cluster, which this suite does not have.
  - interval: 1m
    input_series:
      - { series: 'ouzel_mirror_problems{instance="a", topic="orders", kind="diverged"}', values: 1x10 }
      - { series: 'ouzel_mirror_problems{instance="b", topic="orders", kind="diverged"}', values: 1x10 }
      - { series: 'ouzel_mirror_problems{instance="a", topic="orders", kind="access"}', values: 1x10 }
      - { series: 'ouzel_mirror_problems{instance="a", topic="clicks", kind="lost"}', values: 2x10 }
      - { series: 'ouzel_mirror_report_age_seconds{instance="a", topic="orders"}', values: 10+60x10 }
      - { series: 'ouzel_mirror_report_age_seconds{instance="a", topic="clicks"}', values: 10+60x10 }
      - { series: 'ouzel_mirror_report_age_seconds{instance="b", topic="clicks"}', values: 10x10 }
    alert_rule_test:
      - { alertname: OuzelMirrorBlocked, eval_time: 4m }
      - alertname: OuzelMirrorBlocked
        eval_time: 6m
        exp_alerts:
          - exp_labels: { topic: orders, kind: diverged, severity: warning }
            exp_annotations:
              summary: The mirror orders has a problem of kind diverged, which blocks its promotion
              description: Run `ouzel mirror status` for details. See "Mirrors" in docs/guides/monitoring.md.
      - alertname: OuzelMirrorLostRecords
        eval_time: 1m
        exp_alerts:
          - exp_labels: { topic: clicks, severity: critical }
            exp_annotations:
              summary: The source of the mirror clicks deleted records before they were copied
              description: Run `ouzel mirror status` for details. See "Mirrors" in docs/guides/monitoring.md.
      - { alertname: OuzelMirrorCopierSilent, eval_time: 4m }
      - alertname: OuzelMirrorCopierSilent
        eval_time: 7m
        exp_alerts:
          - exp_labels: { topic: orders, severity: critical }
            exp_annotations:
              summary: No copier has reported on the mirror orders for five minutes
              description: The mirror is probably falling behind. See "Mirrors" in docs/guides/monitoring.md.
