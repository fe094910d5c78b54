//! Finds out how far the running moves have got, for the driver and for the operator.

use std::collections::BTreeSet;
use std::rc::Rc;

use futures_util::future::join_all;
use ouzel_broker_core::estimate::CopyProgress;
use ouzel_protocol::peer::{Caller, MoveEstimate, MoveProgress};

use super::leaving;
use super::service::Moves;
use crate::peers::call::{CallResult, Queue, ShardCall};
use crate::peers::calls::{GetMoveEstimate, GetMoveProgress};
use crate::shard::rpc::Target;

/// Asks a shard how far it has copied its arriving partitions and verified its leaving ones.
#[derive(Clone)]
pub(super) struct GetShardProgress;

impl ShardCall for GetShardProgress {
    type Output = Vec<MoveProgress>;
    const QUEUE: Queue = Queue::Requests;
}

impl Moves {
    /// Asks all nodes that gain or lose a replica for their progress. Call it on shard 0.
    pub(crate) async fn progress(&self) -> CopyProgress {
        let state = &self.state;
        let image = state.topics.image();
        let mut nodes = BTreeSet::new();
        for (id, moving) in image.begun_moves() {
            nodes.extend(moving.nodes.iter().copied().chain(image.leaving(id)));
        }

        let calls = nodes.iter().map(|node| state.rpc().call(Target::Node(*node), GetMoveProgress {}));
        let responses = join_all(calls).await;

        let mut copies = CopyProgress::new();
        for (node, response) in nodes.into_iter().zip(responses) {
            match response {
                Ok(all) => copies.extend(all.into_iter().map(|progress| ((progress.partition, node), progress))),
                // A node that is merely slow to respond may still be verifying.
                Err(_) if state.topics.leaders().reached().any(|reached| *reached == node) => {
                    for (partition, _) in image.begun_moves() {
                        if image.leaving(partition).any(|leaving| leaving == node) {
                            copies.insert((partition, node), MoveProgress { partition, ..MoveProgress::default() });
                        }
                    }
                }
                Err(_) => {}
            }
        }
        copies
    }

    pub(super) async fn get_move_progress(
        self: Rc<Self>,
        _: GetMoveProgress,
        _: Caller,
    ) -> CallResult<Vec<MoveProgress>> {
        let shards = self.state.rpc().call_all_shards(GetShardProgress).await.unwrap_or_default();
        Ok(shards.into_iter().flatten().collect())
    }

    pub(super) async fn get_shard_progress(self: Rc<Self>, _: GetShardProgress, _: Caller) -> Vec<MoveProgress> {
        let mut progress = Vec::new();
        for arrival in self.arrivals.borrow().values() {
            let copied_bytes = self.state.store.stored_bytes(arrival.partition).unwrap_or(0);
            progress.push(MoveProgress { copied_bytes, ..arrival.clone() });
        }

        progress.extend(leaving::progress(&self.state));
        progress
    }

    pub(super) async fn get_move_estimate(self: Rc<Self>, _: GetMoveEstimate, _: Caller) -> CallResult<MoveEstimate> {
        Ok(self.estimate.borrow().clone())
    }
}
