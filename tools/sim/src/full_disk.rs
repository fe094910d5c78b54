//! Runs in which the disk becomes full at the Nth operation that needs space, for N = 1, 2, 3, ..., and nobody frees
//! any. Accepted data must still be moved and kept (rule J13): no log is poisoned, all durable records are readable,
//! the store closes, the next start succeeds on the full disk, and appends are accepted again after topics are deleted.
//! This module owns these rules; the ledger owns the promises.

use std::rc::Rc;
use std::time::Duration;

use ouzel_runtime::{Shard, timeout_at};
use ouzel_storage::StorageError;

use crate::io_errors::read_all;
use crate::ledger::ObservedBatch;
use crate::load::Load;
use crate::node::{Node, OpenPartition, Phase, World};
use crate::payload;
use crate::plan::IncarnationPlan;
use crate::recorded::{Fork, Steps};

/// After a topic is deleted, appends must be accepted within this time.
const RESUMES_WITHIN: Duration = Duration::from_secs(5);
/// Size of the batch that must be accepted, in bytes.
const PROBE_BYTES: usize = 1_000;

/// Fills the disk at one operation after the other of a recorded run. Returns the number of runs.
pub(crate) fn play(steps: Steps) -> Result<u64, String> {
    steps.play("disk full from operation", fill)
}

/// Fills the disk at operation `n` of one run. Returns false if the run has fewer operations.
fn fill(fork: &mut Fork, incarnation: IncarnationPlan, n: u64) -> Result<bool, String> {
    let faults = fork.disk.stats().faults;
    fork.disk.fill_at_nth(n);
    fork.world.disk_fails.set(true);
    fork.world.disk_stays_full.set(true);
    // Every second incarnation ends without closing the store, and every fourth with a power cut.
    let closes = !n.is_multiple_of(2);
    fork.run(incarnation.seed, async |shard, world| loaded_life(shard, world, incarnation, closes).await)?;
    if fork.disk.stats().faults == faults {
        return Ok(false);
    }
    if n.is_multiple_of(4) {
        fork.disk.cut_power();
        fork.world.ledger.borrow_mut().power_cut();
    }
    let shards = incarnation.shards;
    fork.run(incarnation.seed ^ n, async |shard, world| freed_life(shard, world, shards).await)
        .map_err(|what| format!("started again: {what}"))?;
    fork.disk.heal();
    fork.world.disk_fails.set(false);
    fork.world.disk_stays_full.set(false);
    fork.settle()?;
    Ok(true)
}

/// Runs the recorded incarnation, in which the disk becomes full.
async fn loaded_life(
    shard: &Shard,
    world: &Rc<World>,
    incarnation: IncarnationPlan,
    closes: bool,
) -> Result<(), String> {
    let node =
        Node::start(shard.clone(), world.clone(), incarnation.shards).await.map_err(|what| format!("start: {what}"))?;
    Load::run(node.clone(), incarnation).await;
    shard.sleep(Duration::from_secs(2)).await;
    check_sound(&node)?;
    read_all(&node).await?;
    if closes { close(&node).await } else { Ok(()) }
}

/// Starts on the full disk, and deletes topics until appends are accepted again.
async fn freed_life(shard: &Shard, world: &Rc<World>, shards: u16) -> Result<(), String> {
    let node = Node::start(shard.clone(), world.clone(), shards).await.map_err(|what| format!("start: {what}"))?;
    shard.sleep(Duration::from_secs(2)).await;
    check_sound(&node)?;
    loop {
        let open = node.open.borrow().values().next().cloned();
        let Some(open) = open else { break };
        match timeout_at(shard, shard.now() + RESUMES_WITHIN, probe(shard, world, &open)).await {
            Ok(result) => {
                result?;
                break;
            }
            Err(_) => node.drop_topic(&open.topic).await?,
        }
        if node.open.borrow().is_empty() && node.stores.iter().any(|store| store.stats().disk_full) {
            shard.sleep(RESUMES_WITHIN).await;
            let full = node.stores.iter().filter(|store| store.stats().disk_full).count();
            if full > 0 {
                return Err(format!("every topic is deleted, and the disk is full for {full} shards"));
            }
        }
    }
    check_sound(&node)?;
    read_all(&node).await?;
    close(&node).await
}

/// Appends one batch as soon as the store accepts it.
async fn probe(shard: &Shard, world: &World, open: &OpenPartition) -> Result<(), String> {
    let reservation = loop {
        match open.store.reserve(PROBE_BYTES).await {
            Ok(reservation) => break reservation,
            Err(StorageError::DiskFull { .. }) => shard.sleep(Duration::from_millis(100)).await,
            Err(error) => return Err(format!("reserve: {error}")),
        }
    };
    let id = world.ledger.borrow_mut().next_id();
    let (header, batch) = payload::build(id, open.partition, None, 1, PROBE_BYTES);
    let epoch = open.epoch;
    let appended = open.store.append(reservation, open.partition, epoch, &header, &batch);
    let appended = appended.map_err(|error| format!("append: {error}"))?;
    let base = appended.base_offset;
    let end = appended.last_offset.next();
    let seen = ObservedBatch { base, end, epoch, id, hash: payload::hash(&batch) };
    world.ledger.borrow_mut().appended(open.partition, seen);
    let level = appended.ack.await.map_err(|error| format!("acknowledgement: {error}"))?;
    // At level `written`, readers see the batch after its producer gets the response.
    open.store.wait_durable(open.partition, base).await;
    let visible = open.store.offsets(open.partition).map_err(|error| error.to_string())?.high_watermark;
    world.ledger.borrow_mut().acked(open.partition, base, id, level, visible);
    Ok(())
}

/// Checks that no log is poisoned. A full disk is a state and no failure.
fn check_sound(node: &Node) -> Result<(), String> {
    match node.stores.iter().find_map(|store| store.poisoned()) {
        Some(error) => Err(error.to_string()),
        None => Ok(()),
    }
}

/// Closes all stores: they write their dirty bytes into segments, and then a checkpoint.
async fn close(node: &Node) -> Result<(), String> {
    node.world.phase.set(Phase::Closing);
    for store in &node.stores {
        store.close().await.map_err(|error| format!("close: {error}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "slow: a long search"]
    fn a_full_disk_loses_nothing_acknowledged_and_accepts_appends_after_a_topic_is_deleted() {
        for seed in [1, 2] {
            let played = play(Steps { seed, only: None, stride: 7 }).unwrap();
            assert!(played > 20, "seed {seed}: {played}");
        }
    }
}
