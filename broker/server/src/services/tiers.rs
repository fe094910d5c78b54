//! Tiered storage: uploads the records of each partition to the bucket, and expires them there (`docs/rules/tiers.md`).
//! A partition's chunks in the bucket are its *tier*. Reading a tier is the job of `partitions/`.
//!
//! | File | Runs on | Job |
//! |---|---|---|
//! | `uploader` | every shard | Uploads the records of the partitions that the shard leads, as chunks. |
//! | `expiry` | every shard | Applies retention to the records that are only in the bucket. |
//! | `discard` | every shard | Gives up a tier once every replica has its records on disk. |
//! | `stuck` | every shard | Warns about the partitions that cannot be uploaded, expired or read. |
//! | `proposer` | shard 0 | Commits the new chunks and starts of all shards to the metadata. |
//! | `audit` | shard 0 | Has tiers with a missing chunk uploaded again. Only the metadata leader lists the chunks. |
//! | `switch_off` | shard 0 | Verifies the replicas before a client switches tiered storage off. |

mod audit;
mod buffers;
mod discard;
mod expiry;
mod proposer;
mod stuck;
pub(crate) mod switch_off;
mod uploader;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ouzel_protocol::{Offset, PartitionId, ShardIndex};

use self::audit::Auditor;
use self::discard::Discards;
use self::expiry::Expiry;
use self::proposer::Proposer;
use self::switch_off::SwitchOffs;
use self::uploader::Uploader;
use crate::partitions::log::unreadable_chunks;
use crate::shard::report::ShardReport;
use crate::shard::state::ShardState;
use crate::shard::tasks::Tasks;

/// The tiered storage service of one shard. Its state is only in memory, because a new leader can simply continue at
/// the end of the tier.
pub(crate) struct Tiers {
    state: Rc<ShardState>,
    uploader: Rc<Uploader>,
    expiry: Rc<Expiry>,
    auditor: Rc<Auditor>,
    // These are only reached through their routes, which do not keep them alive.
    _proposer: Rc<Proposer>,
    _switch_offs: Rc<SwitchOffs>,
}

impl Tiers {
    /// Registers the handlers and starts the background tasks.
    pub(crate) fn start(state: &Rc<ShardState>, tasks: &mut Tasks) -> Rc<Self> {
        let discards = Discards::new(state);
        let uploader = Uploader::new(state);
        let expiry = Expiry::new(state, &discards);
        let auditor = Auditor::new(state, &discards);
        let proposer = Proposer::new(state, &uploader, &expiry);
        let switch_offs = SwitchOffs::new(state);

        state.routes.add(&auditor, Auditor::check_gaps);
        state.routes.add(&auditor, Auditor::receive_gaps);
        state.routes.add(&uploader, Uploader::node_backlog);
        state.routes.add(&uploader, Uploader::shard_backlog);
        state.routes.add(&proposer, Proposer::collect_changes);
        state.routes.add(&switch_offs, SwitchOffs::verify);

        if let Some(bucket) = &state.bucket {
            tasks.spawn_vital("uploads", Rc::clone(&uploader).run(Rc::clone(bucket)));
        }
        if state.index == ShardIndex(0) {
            tasks.spawn_vital("reports of tiers", Rc::clone(&proposer).run());
            if let Some(bucket) = &state.bucket {
                tasks.spawn_vital("audits of tiers", Rc::clone(&auditor).run(Rc::clone(bucket)));
            }
        }

        let state = Rc::clone(state);
        Rc::new(Self { state, uploader, expiry, auditor, _proposer: proposer, _switch_offs: switch_offs })
    }

    /// Adds the warnings about this shard's partitions.
    pub(crate) fn report(&self, report: &mut ShardReport) {
        let stuck = self.uploader.stuck().into_iter().chain(self.expiry.stuck());
        report.warnings.extend(stuck::warnings(&self.state, stuck));
    }

    /// Returns an estimate of the bytes that this shard still has to upload as a leader.
    pub(crate) fn untiered_bytes(&self) -> u64 {
        self.uploader.untiered_bytes()
    }

    /// Returns the number of partitions in which a read, an upload or retention has run into an unreadable chunk.
    pub(crate) fn unreadable_partition_count(&self) -> usize {
        let mut ids = BTreeSet::from_iter(unreadable_chunks(&self.state).into_iter().map(|(id, _)| id));
        let stuck = self.uploader.stuck().into_iter().chain(self.expiry.stuck());
        ids.extend(stuck.filter(|(_, stuck)| stuck.has_unreadable_chunk).map(|(id, _)| id));
        ids.len()
    }

    /// Makes the metadata leader look for missing chunks now. Call it on its shard 0.
    pub(crate) fn request_audit(&self) {
        self.auditor.request();
    }

    /// Passes on the gaps that a listing of all chunks has found. Call it on shard 0 of the metadata leader.
    pub(crate) fn report_gaps(&self, gaps: BTreeMap<PartitionId, Offset>) {
        self.auditor.announce(gaps);
    }
}
