//! Tests of the jobs that unpack and compress batches.

use bytes::Bytes;
use futures_util::FutureExt;
use ouzel_protocol::{BatchError, check_produced};
use ouzel_runtime::{Account, pace};
use ouzel_storage::Workspace;

use super::*;

const MIB: usize = 1024 * 1024;

#[test]
fn a_batch_of_any_size_changes_only_its_codec() {
    with_store(async |_, store| {
        for dialect in [Dialect::Kafka2, Dialect::Native] {
            // One piece, several pieces, a large job, an outsized job.
            for bytes in [900, 150_000, 7 * MIB / 4, 9 * MIB / 4] {
                let plain = batch(dialect, bytes);
                let mut batch = plain.clone();
                let high = (bytes < MIB).then_some(9);
                for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd, Codec::None] {
                    batch = recompress(store, &batch, (codec, high), 3 * MIB).await.expect("it fits");
                    assert_eq!(check_produced(&batch).expect("valid").codec(), Ok(codec));
                }
                assert!(batch == plain, "{dialect:?}, {bytes}");
            }
        }
        store.codecs().trim();
        assert_eq!(store.codecs().memory().used_bytes(), 0);
    });
}

#[test]
fn a_result_above_the_limit_is_refused() {
    with_store(async |_, store| {
        for codec in Codec::ALL {
            let made = recompress(store, &batch(Dialect::Kafka2, MIB), (codec, None), 1000).await;
            assert!(matches!(made, Err(BatchError::TooLarge { max: 1000, .. })), "{codec}");
        }
    });
}

#[test]
fn endless_jobs_are_counted_leave_slots_to_other_accounts_and_end_with_their_callers() {
    with_store(async |shard, store| {
        let codecs = store.codecs();
        let plain = batch(Dialect::Kafka2, MIB);
        let packed = recompress(store, &plain, (Codec::Lz4, None), MIB).await.expect("it fits");
        let header = parse_header(&packed).expect("own batch");
        codecs.trim();

        shard.charge_to(Account::of("busy"));
        let job = |bytes| {
            let packed = packed.clone();
            Box::pin(codecs.run(&header, move |workspace| never_end(workspace, packed.clone(), bytes)))
        };
        let mut jobs: Vec<_> = [0, 2 * MIB, 9 * MIB].repeat(5).into_iter().map(job).collect();
        for index in 0..3 * jobs.len() {
            assert!((&mut jobs[index / 3]).now_or_never().is_none());
            shard.yield_now().await;
        }
        assert!(codecs.memory().used_bytes() >= 3 * MIB);

        shard.charge_to(Account::of("other"));
        for level in [3, 9] {
            recompress(store, &packed, (Codec::Zstd, Some(level)), MIB).await.expect("it fits");
        }

        drop(jobs);
        codecs.trim();
        assert_eq!(codecs.memory().used_bytes(), 0);
    });
}

async fn never_end(mut workspace: Workspace, batch: Bytes, bytes: usize) -> Result<(), BatchError> {
    workspace.need_bytes(bytes)?;
    let _unpacked = workspace.unpack(&parse_header(&batch)?, &batch).await?;
    loop {
        pace().await;
    }
}

async fn recompress(store: &Store, batch: &Bytes, to: (Codec, Option<i32>), max: usize) -> Result<Bytes, BatchError> {
    let header = parse_header(batch)?;
    let made = store.codecs().run(&header, |mut workspace| {
        let batch = batch.clone();
        async move {
            let unpacked = workspace.unpack(&header, &batch).await?;
            workspace.compress(unpacked, to, max).await
        }
    });
    made.await
}

/// Returns a transactional batch without compression that has at least `bytes`.
fn batch(dialect: Dialect, bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(dialect, Codec::None, None);
    builder.set_producer(7, 2, 40);
    builder.set_transactional();
    let mut rng = SmallRng::seed_from_u64(1);
    while builder.bytes_estimate() < bytes {
        builder.push(1_000, Some(&rng.random::<[u8; 32]>()), Some(&[b'v'; 400]), &[("name", None)]);
    }
    builder.build().expect("small").into()
}

fn with_store(test: impl AsyncFnOnce(&Shard, &Store) + 'static) {
    let outcome = run_sim(1, SimDisk::new(1), async move |shard| {
        let store = Node::new(&shard, PathBuf::from("/data"), &World::new(1)).start().await;
        let deadline = shard.now() + Duration::from_secs(60);
        // The main task has no account of its own.
        let of_task = shard.clone();
        let task = shard.spawn(async move { test(&of_task, &store).await });
        assert!(timeout_at(&shard, deadline, task.join()).await.is_ok(), "a job got no slot");
    });
    assert!(matches!(outcome, SimOutcome::Done(())), "{outcome:?}");
}
