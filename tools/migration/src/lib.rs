//! `ouzel migration check`: compares a Kafka cluster with its copy in ouzel, through Kafka's protocol at both. The
//! check only reads. Anything that it cannot read is a finding, so a report without findings is a proof.
//!
//! | Module | Job |
//! |---|---|
//! | `args`, `report`, `error` | Define the flags, the result, and the failures that leave no result. |
//! | `side` | Keeps the connections to one of the two clusters. |
//! | `snapshot`, `topics`, `groups` | Read the state of a cluster, and name its changes during the check. |
//! | `settings` | Compares topics, their partition counts and their effective settings. |
//! | `access`, `visibility` | Compare ACLs, users and quotas, and prove that Kafka hides no topic from the check. |
//! | `workers`, `partition` | Compare the partitions on several threads, and word the result of each. |
//! | `reader`, `sequence`, `keys`, `outcome` | Read records, and match them in order or, if compacted, by key. |
//! | `positions` | Decides whether a group would skip a record at ouzel. |
//!
//! The hidden public modules read a cluster, which the copier in `ouzel_mirror` needs too.
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod access;
mod args;
#[doc(hidden)]
pub mod error;
#[doc(hidden)]
pub mod groups;
mod keys;
mod outcome;
mod partition;
mod positions;
#[doc(hidden)]
pub mod reader;
mod report;
mod sequence;
#[doc(hidden)]
pub mod settings;
#[doc(hidden)]
pub mod side;
mod snapshot;
#[doc(hidden)]
pub mod topics;
mod visibility;
mod workers;

use std::time::{Duration, Instant};

use ouzel_toolkit::blocking::block_on;
use ouzel_toolkit::kafka::{DURABILITY_KEY, Target};

use self::side::Side;
use self::snapshot::Snapshot;

pub use args::{CheckArgs, matches};
pub use error::CheckError;
pub use report::{Finding, Kind, Report};

/// The step that a check has reached.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// The check reads topics, groups and ACLs.
    Listing,
    /// The check compares records.
    Comparing {
        /// The partitions that are compared.
        partitions_done: usize,
        /// All partitions to compare.
        partitions: usize,
        /// The bytes that were fetched from both clusters.
        bytes: u64,
    },
    /// The check makes sure that Kafka has not changed.
    Watching,
}

/// Compares the clusters. Calls `show` on this thread for each new step, and several times a second during a long one.
///
/// # Errors
/// If a cluster cannot be reached, both addresses belong to one cluster, or the copy is not in ouzel.
pub fn check(
    args: &CheckArgs,
    kafka: &Target,
    ouzel: &Target,
    show: &mut dyn FnMut(Step),
) -> Result<Report, CheckError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    show(Step::Listing);
    let (mut kafka, mut ouzel) = (block_on(&runtime, Side::connect(kafka))?, block_on(&runtime, Side::connect(ouzel))?);
    if kafka.cluster_id.is_some() && kafka.cluster_id == ouzel.cluster_id {
        return Err(CheckError::SameCluster);
    }
    let mut report = Report::default();
    let before = block_on(&runtime, Snapshot::take(&mut kafka, &mut ouzel, args))?;
    // Only the source is searched for things without a copy, so swapped addresses could hide a loss.
    let mut settings = before.ouzel.values().filter_map(|topic| topic.settings.as_ref().ok());
    if settings.any(|settings| !settings.contains_key(DURABILITY_KEY)) {
        return Err(CheckError::OtherTarget);
    }
    let watched_from = Instant::now();
    before.judge(&mut report);
    settings::compare(&before, args, &mut report);
    block_on(&runtime, access::compare(&mut kafka, &mut ouzel, args, &mut report))?;
    let first_copies = workers::compare(&before, [&kafka, &ouzel], args, &mut report, show)?;
    show(Step::Watching);
    std::thread::sleep(Duration::from_millis(args.watch_ms).saturating_sub(watched_from.elapsed()));
    let after = block_on(&runtime, Snapshot::take(&mut kafka, &mut ouzel, args))?;
    before.judge_changes(&after, &first_copies, &mut report);
    report.conclude(args);
    Ok(report)
}
