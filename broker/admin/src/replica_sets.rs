//! The replica sets as this node sees them, for the status, the metrics and the progress of maintenance.

use ouzel_admin_api::ReplicaSet;
use ouzel_broker::admin::View;
use ouzel_protocol::SetId;

/// Describes all replica sets, starting with the metadata's.
pub(super) fn all(view: &View) -> impl Iterator<Item = ReplicaSet> {
    view.image.sets().map(|(id, _)| describe(view, id))
}

/// Describes a set as its leader last reported it, except that a node that is down never counts as in sync. Only voters
/// count as replicas, although other nodes follow the metadata too.
fn describe(view: &View, id: SetId) -> ReplicaSet {
    let status = view.leaders.statuses.get(&id);
    let voters = view.image.plan(id).voters.into_iter().map(|voter| voter.node());
    let in_sync = voters
        .clone()
        .filter(|node| view.leaders.is_live(*node) && status.is_some_and(|status| status.in_sync.contains(node)));

    ReplicaSet {
        id: id.0,
        leader: view.leaders.leader(id).map(|node| node.0),
        term: status.map_or(0, |status| status.term),
        replicas: voters.map(|node| node.0).collect(),
        in_sync: in_sync.map(|node| node.0).collect(),
        lag_entries: status.map_or(0, |status| status.lag_entries),
        partitions: view.image.set_size(id),
    }
}
