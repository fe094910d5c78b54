//! Finds the entries of one holder in all coordinators of a node, and deletes the idle ones. It visits one shard after
//! another and works in slices, while the state machines decide what counts as idle.

use std::rc::Rc;

use ouzel_protocol::ShardIndex;
use ouzel_protocol::native::{HeldEntries, PurgeRequest};
use ouzel_runtime::pace;

use super::Coordinators;
use super::coordinator::CoordinatorRef;
use super::error::CoordinatorError;
use super::machine::StateMachine;
use crate::limits;

impl<M: StateMachine> Coordinators<M> {
    /// Returns the entries of the holder, once their deletion is durable. Fails while a partition has no leader,
    /// because no node would report its entries.
    pub(crate) async fn purge(self: &Rc<Self>, request: &PurgeRequest) -> Result<HeldEntries, CoordinatorError> {
        let mut found = HeldEntries::none();
        if self.has_leaderless_partition().await {
            return Err(CoordinatorError::Failed);
        }

        for shard in (0..).map(ShardIndex).take(self.links.len()) {
            let request = request.clone();
            let work = async move |host: Rc<Self>| {
                let mut found = HeldEntries::none();
                for coordinator in host.serving().await? {
                    purge_one(&coordinator, &request, &mut found).await?;
                }
                Ok(found)
            };
            found.merge(self.at_shard(shard, work).await.flatten()?);
        }
        Ok(found)
    }
}

async fn purge_one<M: StateMachine>(
    coordinator: &CoordinatorRef<M>,
    request: &PurgeRequest,
    found: &mut HeldEntries,
) -> Result<(), CoordinatorError> {
    let mut cursor = M::PurgeCursor::default();
    let mut queued_count = 0;
    loop {
        let has_more = coordinator.submit(|machine, _| {
            let (has_more, effects) = machine.purge(request, &mut cursor, found);
            queued_count += effects.records.len();
            (has_more, effects)
        })?;
        if !has_more {
            return coordinator.read(|_| ()).await;
        }
        if queued_count >= limits::COORDINATOR_BATCH_RECORD_COUNT_MAX {
            coordinator.read(|_| ()).await?;
            queued_count = 0;
        }
        pace().await;
    }
}
