//! Mirrors, which are read-only topics that follow a topic in another cluster.

use ouzel_protocol::native::{self, MirrorDescription};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::states::{MirrorPhase, MirrorProblemKind};

/// The mirrors and promoted topics that the user may describe.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct Mirrors {
    pub mirrors: Vec<Mirror>,
}

/// A mirror, with the last report of its copier.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Mirror {
    pub topic: String,
    pub state: MirrorPhase,
    /// The id of the cluster that the topic is copied from.
    pub source_cluster: String,
    pub partitions: u32,
    /// The number of offsets that the mirror was behind its source, over all partitions.
    pub lag: u64,
    /// The time of the report, or 0 if no copier has reported yet.
    pub reported_ms: i64,
    /// The last time at which the mirror had everything that its source had, or 0 if it never did.
    pub synced_ms: i64,
    pub problems: Vec<MirrorProblem>,
}

/// A problem that the copier has reported.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct MirrorProblem {
    pub kind: MirrorProblemKind,
    /// Null if the problem is not about a single partition.
    pub partition: Option<u32>,
    pub text: String,
    pub blocks_promotion: bool,
}

impl From<MirrorDescription> for Mirror {
    fn from(MirrorDescription { name, partitions, state, report, .. }: MirrorDescription) -> Self {
        Mirror {
            topic: name,
            state: match state.phase {
                native::MirrorPhase::Adopting => MirrorPhase::Adopting,
                native::MirrorPhase::Following => MirrorPhase::Following,
                native::MirrorPhase::Promoted => MirrorPhase::Promoted,
            },
            source_cluster: state.source.cluster_id,
            partitions,
            lag: report.lag,
            reported_ms: report.reported_ms,
            synced_ms: report.synced_ms,
            problems: report.problems.into_iter().map(MirrorProblem::from).collect(),
        }
    }
}

impl From<native::MirrorProblem> for MirrorProblem {
    fn from(problem: native::MirrorProblem) -> Self {
        MirrorProblem {
            kind: problem.kind.name().into(),
            partition: problem.partition.map(|partition| partition.0),
            blocks_promotion: problem.kind.blocks_promotion(),
            text: problem.text,
        }
    }
}
