//! Keeps a shard within its share of the open file limit. The limit can change while the node runs, and so can the
//! number of peers, so a task on every shard periodically recomputes the budget with `config/descriptors.rs`.

use std::rc::Rc;
use std::time::Duration;

use ouzel_runtime::host::open_files_max;

use crate::config::descriptors::DescriptorNeeds;
use crate::shard::state::ShardState;

/// The pause between two looks at the limit.
const LOOK: Duration = Duration::from_millis(500);

/// Periodically divides the current open file limit, until the broker stops.
pub(crate) async fn follow_limit(state: Rc<ShardState>, needs: DescriptorNeeds) {
    loop {
        if let Some(limit) = open_files_max() {
            state.connection_limits.descriptors.set(needs.divide(limit, link_count_max(&state)));
        }
        state.store.limit_segment_descriptors(state.connection_limits.descriptors.get().segments);
        if state.stops_within(LOOK).await {
            return;
        }
    }
}

/// Returns the number of links that the node can have. Two nodes have one for each shard of the larger node.
fn link_count_max(state: &ShardState) -> usize {
    let image = state.topics.image();
    let own = state.links.len();
    let peers = image.members().iter().filter(|(node, _)| **node != state.node);
    peers.map(|(_, member)| usize::from(member.registration.shards()).max(own)).sum()
}
