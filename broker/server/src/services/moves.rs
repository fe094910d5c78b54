//! Moves partitions to other nodes (see `docs/rules/moves.md`).
//!
//! `driver.rs` runs on the metadata leader and takes each move through its steps. While `copier.rs` copies the records
//! to each new node, `leaving.rs` verifies the remaining replicas on each node that gives up its own, and `progress.rs`
//! tells the driver how far they are. The driver then freezes the partitions briefly, and `cutover.rs` makes sure that
//! the new nodes have every record.
//!
//! `measuring.rs` collects the disk usage and traffic that balancing is based on. `unclean_election.rs` rescues the
//! partitions that cannot be moved this way because too many of their nodes are lost.

pub(crate) mod copier;
mod cutover;
mod driver;
mod leaving;
mod measuring;
mod progress;
mod service;
pub(crate) mod unclean_election;

use std::rc::Rc;

use ouzel_protocol::ShardIndex;

pub(crate) use self::service::Moves;
use crate::cluster::member::ShardPeers;
use crate::shard::state::ShardState;

impl Moves {
    /// Registers the handlers and, on a member of a cluster, starts the tasks. They stop together with the replicas.
    pub(crate) fn start(state: &Rc<ShardState>, member: Option<&Rc<ShardPeers>>) -> Rc<Self> {
        let moves = Rc::new(Self::new(state));
        moves.add_routes();
        let Some(member) = member else { return moves };

        if state.index == ShardIndex(0) {
            member.spawn(measuring::report_disk_size(Rc::clone(state)));
            member.spawn_in_background(Rc::clone(&moves).measure_traffic());
            member.spawn(driver::run(Rc::clone(&moves), Rc::clone(member)));
        }
        member.spawn_in_background(copier::run(Rc::clone(&moves), Rc::clone(member)));
        member.spawn_in_background(leaving::verify(Rc::clone(state)));
        moves
    }

    fn add_routes(self: &Rc<Self>) {
        let routes = &self.state.routes;
        routes.add(self, Self::get_extents);

        routes.add(self, Self::get_move_progress);
        routes.add(self, Self::get_shard_progress);
        routes.add(self, Self::get_move_estimate);

        routes.add(self, Self::get_final_offsets);
        routes.add(self, Self::fence_partitions);
        routes.add(self, Self::await_records);
        routes.add(self, Self::finish_arrival);

        routes.add(self, Self::get_usage);
        routes.add(self, Self::get_partition_sizes);
        routes.add(self, Self::begin_traffic_period);

        routes.add(self, Self::get_surviving_offsets);
        routes.add(self, Self::get_shard_survivors);
    }
}
