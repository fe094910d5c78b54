//! Tests the compaction of a replica: its tombstones may come from another replica's run, and others wait for its own.

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::records::BatchRewriter;

use super::*;

/// More keys than one run can note.
const KEY_COUNT: u32 = 1_500;

/// Rule G21. The first run that reaches the tombstones has room for only some of their keys.
#[test]
fn a_copied_tombstone_whose_time_is_over_stays_until_its_value_is_removed() {
    Mutation::TombstoneLeavesEarly.assert_caught_by(|| {
        with_deleted_keys(async |node, store| {
            compact_while_due(store, Compaction::EAGER).await;
            assert_eq!(node.read(store, Offset::ZERO).await.len(), 1);
        })
    });
}

#[test]
fn tombstones_that_must_stay_cause_no_run_until_their_bound_rises() {
    with_deleted_keys(async |node, store| {
        for (end, left) in [(0, KEY_COUNT), (KEY_COUNT + 500, KEY_COUNT - 500), (2 * KEY_COUNT, 0)] {
            compact_while_due(store, Compaction { tombstones_end: Offset(end.into()), ..Compaction::EAGER }).await;
            assert_eq!(node.read(store, Offset::ZERO).await.len(), left as usize + 1);
        }
    });
}

#[test]
fn a_replica_compacts_when_another_waits_and_reports_only_durable_progress() {
    with_deleted_keys(async |node, store| {
        let never = Compaction { dirty_ratio_min: 1.0, ..Compaction::EAGER };
        assert_eq!(store.compaction_due(PARTITION, never).expect("open"), None);
        store.hasten_compaction(PARTITION, Offset(1));
        let checkpoints = store.stats().checkpoints;
        let watch = async {
            while store.stats().checkpoints == checkpoints {
                assert_eq!(store.compaction_progress(PARTITION).compacted_to, Offset::ZERO);
                node.shard.sleep(Duration::from_micros(20)).await;
            }
        };
        let compact = async {
            compact_while_due(store, never).await;
            store.remove_replaced().await.expect("durable");
        };
        futures_util::future::join(watch, compact).await;
        assert_eq!(store.compaction_progress(PARTITION).compacted_to, Offset(1_000));
    });
}

/// Runs a test on a log with a batch of values, a batch of their expired tombstones, and one more record.
fn with_deleted_keys(test: impl AsyncFnOnce(&Node, &Store) + 'static) {
    let outcome = run_sim(1, SimDisk::new(1), async move |shard| {
        let node = Node::new(&shard, PathBuf::from("/data"), &World::new(1));
        let store = node.start().await;
        let last = batch(KEY_COUNT..KEY_COUNT + 1, Some(b"last"));
        for batch in [batch(0..KEY_COUNT, Some(b"value")), with_past_horizon(&batch(0..KEY_COUNT, None)), last] {
            let header = parse_header(&batch).expect("own batch");
            let reservation = store.reserve(batch.len()).await.expect("reserved");
            let appended = store.append(reservation, PARTITION, LeaderEpoch(1), &header, &batch).expect("appended");
            appended.ack.await.expect("acknowledged");
        }
        shard.sleep(Duration::from_millis(2)).await;
        store.expire(PARTITION, Retention { segment_ms_max: 0, ..Retention::KEEP_ALL }).await.expect("ended");
        test(&node, &store).await;
    });
    assert!(matches!(outcome, SimOutcome::Done(())), "{outcome:?}");
}

fn batch(keys: std::ops::Range<u32>, value: Option<&[u8]>) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    keys.for_each(|key| builder.push(1_000, Some(&key.to_le_bytes()), value, &[]));
    builder.build().expect("small")
}

fn with_past_horizon(batch: &[u8]) -> Vec<u8> {
    let decoded = DecodedBatch::decode(batch, &DecodeLimits::default()).expect("own batch");
    let mut rewriter = BatchRewriter::new(decoded.header(), Some(0));
    decoded.records().for_each(|record| rewriter.push(&record.expect("own record")));
    rewriter.build().expect("it has records").1
}

async fn compact_while_due(store: &Store, rules: Compaction) {
    for _ in 0..10 {
        if store.compaction_due(PARTITION, rules).expect("open").is_none() {
            return;
        }
        store.compact(PARTITION, rules).await.expect("compacted");
    }
    panic!("the runs do not end");
}
