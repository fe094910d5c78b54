//! Tests that no age begins anew with a start, with any timestamps, and that an erasure costs no record.

use super::*;

const LIMIT_MS: u64 = 10_000;
/// Time from one start to the next.
const LIFE_MS: u64 = 3_000;
const LIFE_COUNT: u64 = 6;

/// Returns the timestamp of a record that is appended at a time.
type Timestamp = fn(i64) -> i64;

const TIMESTAMPS: [(&str, Timestamp); 3] = [("now", |now_ms| now_ms), ("none", |_| -1), ("future", |_| i64::MAX / 2)];

async fn append(node: &Node, store: &Store, timestamp: Timestamp, key: &str, value: Option<&str>) {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.push(timestamp(node.shard.wall_ms()), Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    let batch = builder.build().expect("small");
    let header = parse_header(&batch).expect("own batch");
    let reservation = store.reserve(batch.len()).await.expect("reserved");
    let appended = store.append(reservation, PARTITION, LeaderEpoch(1), &header, &batch).expect("appended");
    appended.ack.await.expect("acknowledged");
}

/// Starts a node every [`LIFE_MS`], and returns the result of each life. Every second life ends without a stop.
fn lives<T: std::fmt::Debug + 'static>(life: impl AsyncFn(&Node, &Store, u64) -> T + Copy + 'static) -> Vec<T> {
    let world = World::new(1);
    let disk = SimDisk::new(1);
    let run = |number| {
        let world = Rc::clone(&world);
        let outcome = run_sim(number, disk.clone(), async move |shard| {
            shard.sleep(Duration::from_millis(number * LIFE_MS)).await;
            let node = Node::new(&shard, PathBuf::from("/data"), &world);
            let store = node.start().await;
            let result = life(&node, &store, number).await;
            if number % 2 == 1 {
                store.close().await.expect("closed");
            }
            result
        });
        let SimOutcome::Done(result) = outcome else { panic!("life {number}: {outcome:?}") };
        result
    };
    (0..LIFE_COUNT).map(run).collect()
}

#[test]
fn a_segment_ends_and_expires_on_time_over_restarts() {
    for (name, timestamp) in TIMESTAMPS {
        let segment_counts = lives(async move |node, store, _| {
            append(node, store, timestamp, "key", Some("value")).await;
            let keep = Retention { segment_ms_max: LIMIT_MS, ..Retention::KEEP_ALL };
            store.expire(PARTITION, keep).await.expect("ended");
            store.segment_bases(PARTITION).expect("open").len()
        });
        assert_eq!(segment_counts, [1, 1, 1, 1, 2, 2], "{name}");
        let log_starts = lives(async move |node, store, number| {
            if number == 0 {
                append(node, store, timestamp, "key", Some("value")).await;
            }
            let keep = Retention { age_ms_max: Some(LIMIT_MS), ..Retention::KEEP_ALL };
            store.expire(PARTITION, keep).await.expect("expired").0
        });
        assert_eq!(log_starts, [0, 0, 0, 0, 1, 1], "{name}");
    }
}

#[test]
fn a_quiet_log_loses_values_and_tombstones_on_time_over_restarts() {
    let early_tombstones = Compaction { dirty_ratio_min: 1.0, lag_ms_max: 4_000, tombstone_ms: 5_000, ..ALL };
    let late_values = Compaction { lag_ms_min: LIMIT_MS, ..ALL };
    for (rules, expected) in [(early_tombstones, [3, 3, 2, 2, 1, 1]), (late_values, [3, 3, 3, 3, 2, 1])] {
        for (name, timestamp) in TIMESTAMPS {
            let record_counts = lives(async move |node, store, number| {
                if number == 0 {
                    for (key, value) in [("person", Some("secret")), ("person", None), ("last", None)] {
                        append(node, store, timestamp, key, value).await;
                    }
                }
                let keep = Retention { segment_ms_max: 4_000, ..Retention::KEEP_ALL };
                store.expire(PARTITION, keep).await.expect("ended");
                if store.compaction_due(PARTITION, rules).expect("open").is_some() {
                    store.compact(PARTITION, rules).await.expect("compacted");
                }
                assert_eq!(store.compaction_due(PARTITION, rules).expect("open"), None, "{name}: a run repeats");
                node.read(store, Offset::ZERO).await.len()
            });
            assert_eq!(record_counts, expected, "{name}");
        }
    }
}

#[test]
fn erasures_beside_a_producer_end_and_lose_nothing() {
    lives(async |node, store, _| {
        node.check(store).await;
        let erase = async {
            for _ in 0..3 {
                assert!(store.erase_journal().await.expect("erased"));
            }
        };
        let produce = async {
            for _ in 0..300 {
                node.append(store).await;
            }
        };
        futures_util::future::join(erase, produce).await;
    });
}
