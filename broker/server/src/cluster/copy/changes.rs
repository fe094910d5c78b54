//! Lists the partitions that a replica has to copy in order to catch up.
//!
//! The first manifest for a node lists every partition in the replica set. After that, the shard tracks which
//! partitions change and lists only those, so the cost of a round depends on the bytes to copy rather than on the
//! number of partitions. Nothing is tracked while no replica is catching up.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ouzel_broker_core::replica::Role;
use ouzel_protocol::peer::{Extent, ListRequest, Manifest, operations};
use ouzel_protocol::{ErrorCode, MetadataVersion, NodeId, Offset, PartitionId, SetId};
use ouzel_runtime::Instant;

use crate::peers::call::{CallError, CallResult};
use crate::shard::state::ShardState;

/// Time after a manifest for which changes are noted. Beside a longer round, a whole manifest costs little.
const WATCH_TIME: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Changes(RefCell<BTreeMap<SetId, BTreeMap<NodeId, Watch>>>);

/// The partitions that have changed since the manifest with this token.
struct Watch {
    token: u64,
    /// The version of the metadata in that manifest.
    version: MetadataVersion,
    until: Instant,
    changed: BTreeSet<PartitionId>,
}

impl Changes {
    /// Notes the partitions of an entry. Call it when all of its operations are applied.
    pub(crate) fn note_applied(&self, state: &ShardState, set: SetId, body: &[u8]) {
        let mut sets = self.0.borrow_mut();
        let Some(watches) = sets.get_mut(&set) else { return };
        watches.retain(|_, watch| state.shard.now() < watch.until);
        for watch in watches.values_mut() {
            watch.changed.extend(operations(body).map_while(Result::ok).map(|(id, _)| id));
        }
    }

    /// Makes the next manifests of a set whole, because its partitions have changed without entries.
    pub(crate) fn forget(&self, set: SetId) {
        self.0.borrow_mut().remove(&set);
    }

    /// Returns the next manifest for a node.
    pub(crate) fn manifest(&self, state: &ShardState, node: NodeId, request: ListRequest) -> CallResult<Manifest> {
        let ListRequest { set, index, copied } = request;
        // A leader applies entries before its own flush, so a restart can take it back behind its snapshot.
        if state.replica(set).is_none_or(|replica| replica.role() == Role::Damaged || replica.state().applied() < index)
        {
            let text = format!("node {} has not applied entry {index} of replica set {set}", state.node);
            return Err(CallError::new(ErrorCode::NotLeader, text));
        }
        let token = state.shard.random() as u64;
        let watch = Watch {
            token,
            version: state.topics.version(),
            until: state.shard.now() + WATCH_TIME,
            changed: BTreeSet::new(),
        };
        let last = self.0.borrow_mut().entry(set).or_default().insert(node, watch);
        let image = state.topics.image();
        // A partition that has moved into the set has changed without an entry.
        let last = last.filter(|last| Some(last.token) == copied && last.version >= image.set_changed(set));
        let is_in_set = |id: &PartitionId| image.locate(*id).is_some_and(|(.., partition)| partition.set == Some(set));
        let changed = last.map(|last| last.changed.into_iter().filter(is_in_set).collect::<Vec<_>>());
        let listed = changed.unwrap_or_else(|| {
            let ours = image.partitions().filter(|(_, _, partition)| partition.set == Some(set));
            ours.map(|(_, _, partition)| partition.partition_id).collect()
        });
        let store = &state.store;
        let extent = |partition| {
            Some(Extent { partition, from: store.log_start(partition).ok()?, end: store.end_offset(partition).ok()? })
        };
        let partitions = listed.into_iter().filter_map(extent).filter(|extent| extent.end > Offset::ZERO).collect();
        Ok(Manifest { version: image.version(), token, partitions })
    }
}
