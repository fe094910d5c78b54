//! Metrics of nodes and replica sets. Every node reports the counts of the whole cluster as it sees them. Only the
//! leader of a replica set reports its details, so the number of series grows with the nodes and not with their square.

use ouzel_admin_api::ReplicaSet;
use ouzel_broker::admin::View;

use super::table::{self, Metric};
use super::text::Text;
use crate::replica_sets;

pub(super) fn write(text: &mut Text, view: &View) {
    let members = view.image.members();
    text.family(&table::NODES).sample(&[], members.len().max(1));
    text.family(&table::NODES_DOWN).sample(&[], members.keys().filter(|node| !view.leaders.is_live(**node)).count());
    text.family(&table::MAINTENANCE).sample(&[], u8::from(view.image.is_in_maintenance(view.node)));
    text.family(&table::SETS_LEADERLESS)
        .sample(&[], replica_sets::all(view).filter(|set| set.leader.is_none()).count());
    text.family(&table::MOVES).sample(&[], view.image.move_count());
    text.family(&table::LEVEL).sample(&[], usize::from(view.image.level().0));
    let led: Vec<ReplicaSet> = replica_sets::all(view).filter(|set| set.leader == Some(view.node.0)).collect();
    let mut each = |metric: &'static Metric, value: fn(&ReplicaSet) -> u64| {
        let mut family = text.family(metric);
        led.iter().for_each(|set| family.sample(&[&set.id.to_string()], value(set)));
    };
    each(&table::SET_PARTITIONS, |set| set.partitions as u64);
    each(&table::SET_TERM, |set| set.term);
    each(&table::SET_BEHIND, |set| (set.replicas.len() - set.in_sync.len()) as u64);
    each(&table::SET_LAG, |set| set.lag_entries);
}
