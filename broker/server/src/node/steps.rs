//! The order of the steps in which a node's shards start and stop. This code sends each step to the shards and waits
//! for them to finish it, and `lifecycle.rs` carries it out. It runs outside the shards, on the thread that starts the
//! broker or on a separate simulated core, so the simulator tests the same sequence that production uses.

use std::sync::Arc;

use ouzel_runtime::remote_oneshot::{self, Receiver, Sender};
use ouzel_storage::RecoveryProgress;

use crate::net::addresses::{Addresses, ShardListener};
use crate::node::lifecycle::{Control, ServeSetup, ShardSenders};
use crate::node::recovery::{NodeRecovery, RecoverySummary};
use crate::shard::bucket::SharedLedger;
use crate::shard::state::StartedNode;
use crate::startup::error::{StartError, StopError};

/// Starts all shards, and returns when they serve.
pub(crate) async fn bring_up(
    shards: &[ShardSenders],
    mut listeners: Vec<Vec<ShardListener>>,
    addresses: &Arc<Addresses>,
    progress: Arc<RecoveryProgress>,
) -> Result<RecoverySummary, StartError> {
    let first = shards.first().expect("a broker has a shard");
    let peer = ShardListener::take_peer(&mut listeners[0]);
    let NodeRecovery { summary, incarnation, shards: of_shards, is_space_short } =
        step(first, |response| Control::Recover { addresses: Arc::clone(addresses), peer, progress, response }).await?;
    summary.log(incarnation);
    // Each store carries the tails of its partitions into its new journal. They open at the same time, unless one
    // could take the space that another has released.
    let open =
        |(shard, partitions)| step(shard, move |response| Control::OpenStore { incarnation, partitions, response });
    let mut openings = shards.iter().zip(of_shards).map(open).peekable();
    while openings.peek().is_some() {
        for opening in openings.by_ref().take(if is_space_short { 1 } else { shards.len() }).collect::<Vec<_>>() {
            opening.await?;
        }
    }
    let image = step(first, |response| Control::CommitStart { incarnation, response }).await?;
    let shard_addresses: Vec<_> = shards.iter().map(|up| up.handle.queues.clone()).collect();
    let groups: Vec<_> = shards.iter().map(|up| up.handle.groups.clone()).collect();
    let transactions: Vec<_> = shards.iter().map(|up| up.handle.transactions.clone()).collect();
    let bucket_ledger = SharedLedger::default();
    for (shard, listeners) in shards.iter().zip(listeners) {
        let node = StartedNode {
            image: Arc::clone(&image),
            incarnation,
            has_crashed: summary.has_crashed(),
            shard_addresses: shard_addresses.clone(),
            addresses: Arc::clone(addresses),
            bucket_ledger: Arc::clone(&bucket_ledger),
        };
        let serving =
            Box::new(ServeSetup { node, groups: groups.clone(), transactions: transactions.clone(), listeners });
        step(shard, |response| Control::Serve { serving, response }).await?;
    }
    for shard in shards {
        step(shard, |response| Control::Accept { response }).await?;
    }
    Ok(summary)
}

/// Finishes the requests in flight and closes the logs. Returns the first failure, but stops all shards.
pub(crate) async fn shut_down(shards: &[ShardSenders]) -> Result<(), StopError> {
    // All shards drain before any closes, because a request of one may wait for another.
    for draining in shards.iter().map(|shard| ask(shard, |response| Control::Drain { response })).collect::<Vec<_>>() {
        // A shard that has ended has nothing to drain.
        let _ = draining.await;
    }
    let mut outcome = Ok(());
    for up in shards {
        outcome = outcome.and(match ask(up, |response| Control::Close { response }).await {
            Ok(closed) => closed.map_err(|source| StopError::Storage { shard: up.index, source }),
            Err(_) => Err(StopError::ShardEnded { shard: up.index, detail: "its thread is not responding".to_owned() }),
        });
    }
    outcome
}

/// Begins a startup step immediately, and returns a future that waits for it to finish.
fn step<T: Send>(
    up: &ShardSenders,
    request: impl FnOnce(Sender<Result<T, StartError>>) -> Control,
) -> impl Future<Output = Result<T, StartError>> {
    let response = ask(up, request);
    async move { response.await.unwrap_or(Err(StartError::ShardEnded { shard: up.index })) }
}

/// Sends a request. If the shard has ended, the response is cancelled.
fn ask<T: Send>(up: &ShardSenders, request: impl FnOnce(Sender<T>) -> Control) -> Receiver<T> {
    let (sender, response) = remote_oneshot::channel();
    drop(up.control.send(request(sender)));
    response
}
