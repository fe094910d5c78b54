//! The tasks of a shard that handle records and connections. The caller starts and ends them.
//!
//! The functions of this module are not generic and not `async`. The compiler therefore builds the tasks with the
//! optimization of this crate, and not with that of the caller.

pub mod accept;

use std::rc::Rc;

use futures_util::future::LocalBoxFuture;
use ouzel_protocol::{Offset, PartitionIndex};
use ouzel_runtime::TaskHandle;

use crate::connection::connections::{self, Connections};
use crate::partitions::{compacting, owner, retention, scrubbing};
use crate::shard::calls;
use crate::shard::lanes::RecordInboxes;
use crate::shard::state::ShardState;

/// Returns the tasks that a shard cannot work without, with their names. `snapshot_offset` returns the offset up to
/// which a partition of `__consumer_offsets` has a snapshot.
pub fn vital_tasks(
    state: &Rc<ShardState>,
    RecordInboxes { produce, requests, parked }: RecordInboxes,
    connections: &Rc<Connections>,
    snapshot_offset: Box<dyn Fn(PartitionIndex) -> Option<Offset>>,
) -> [(&'static str, LocalBoxFuture<'static, ()>); 7] {
    [
        ("produce lane", Box::pin(owner::produce_lane(Rc::clone(state), produce))),
        ("request lane", Box::pin(calls::serve(Rc::clone(state), requests))),
        ("lane of long polls", Box::pin(calls::serve(Rc::clone(state), parked))),
        ("watch", Box::pin(connections::watchman(Rc::clone(connections)))),
        ("retention", Box::pin(retention::keeper(Rc::clone(state)))),
        ("compaction", Box::pin(compacting::compactor(Rc::clone(state), snapshot_offset))),
        ("scrub", Box::pin(scrubbing::scrubber(Rc::clone(state)))),
    ]
}

/// Starts one task for each shard, which sends dispatched batches to it.
pub fn start_links(state: &Rc<ShardState>) -> Vec<TaskHandle> {
    let start = |link: usize| {
        let state = Rc::clone(state);
        state.shard.clone().spawn(async move {
            // Clients wait for the batches that this task sends.
            state.shard.prefer(true);
            let Some(link) = state.links.get(link) else { return };
            link.send_dispatched(|| state.topics.version()).await;
        })
    };
    (0..state.links.len()).map(start).collect()
}
