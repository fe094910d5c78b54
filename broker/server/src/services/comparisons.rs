//! Compares the replicas of partitions, to find those whose records differ.
//!
//! `replicas.rs` runs the comparison of one partition, and `handlers.rs` answers its calls on each replica. The scrub
//! starts comparisons in `background.rs`, and the operator in `verifications.rs`. Other features use `remaining.rs` to
//! check the surviving replicas before they discard a copy. A replica that differs is marked in `shard/differing.rs`.

mod background;
mod handlers;
pub(crate) mod remaining;
pub(crate) mod replicas;
mod service;
mod verification_report;
mod verifications;

use std::rc::Rc;

pub(crate) use self::replicas::StopReason;
pub(crate) use self::service::Comparisons;
pub use self::verification_report::{NodeDifference, VerificationReport};
pub use self::verifications::VerificationOptions;
use crate::cluster::member::ShardPeers;
use crate::shard::state::ShardState;
use crate::shard::tasks::Tasks;

impl Comparisons {
    /// Registers the handlers and, on a member of a cluster, starts the background comparisons.
    pub(crate) fn start(state: &Rc<ShardState>, member: Option<&Rc<ShardPeers>>, tasks: &mut Tasks) -> Rc<Self> {
        let comparisons = Rc::new(Self::new(state));
        state.routes.add(&comparisons, Self::get_digests);
        state.routes.add(&comparisons, Self::read_digests);
        state.routes.add(&comparisons, Self::apply_verdict);
        state.routes.add(&comparisons, Self::store_verdict);

        if member.is_some() {
            tasks.spawn_vital("comparison", background::run(Rc::clone(state)));
        }
        comparisons
    }
}
