//! Finds out whether the cluster is healthy, by collecting a report from every node for `ouzel_broker_core::health` to
//! judge. Nothing is remembered between surveys, so the result never rests on stale information.
//!
//! Each level waits a little longer than the one below it (probe, shard, node), so that a timeout is blamed on the part
//! that is actually slow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::health::{Survey, judge};
use ouzel_broker_core::tables::TableReport;
use ouzel_protocol::NodeId;
use ouzel_protocol::native::{Finding, Health};
use ouzel_protocol::peer::{MoveEstimate, NodeReport, ReportRequest};
use ouzel_runtime::timeout_at;

use super::node::SHARD_WAIT;
use crate::peers::call::PeerCall;
use crate::peers::calls::{GetMoveEstimate, GetReport};
use crate::peers::reports::FullReport;
use crate::shard::leaders::Leaders;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// How long to wait for another node's report.
const NODE_WAIT: Duration = GetReport::TIME_LIMIT;
const _: () = assert!(SHARD_WAIT.as_millis() < NODE_WAIT.as_millis());
/// How long to wait for this node to get the newest metadata that another node has reported.
const METADATA_WAIT: Duration = Duration::from_millis(200);

/// How long a successful probe stays valid.
const PROBE_AGE_MS_MAX: u64 = 60_000;
/// The same for a thorough survey.
const THOROUGH_PROBE_AGE_MS_MAX: u64 = 500;

/// The reports of all nodes, together with what the surveying node knew at the time.
#[derive(Debug)]
pub struct Reports {
    node: NodeId,
    image: Arc<MetadataImage>,
    leaders: Arc<Leaders>,
    /// The nodes that were reachable at the start or the end of the survey. A frozen node's link may close in between.
    linked: BTreeSet<NodeId>,
    reports: BTreeMap<NodeId, NodeReport>,
    node_warnings: Vec<Finding>,
    /// The tables of the nodes that have reported.
    pub tables: BTreeMap<NodeId, Vec<TableReport>>,
    /// The progress of the moves, if there are any and the metadata leader has reported it.
    pub estimate: Option<MoveEstimate>,
}

impl Reports {
    /// Returns the health of the cluster. The work grows with the number of partitions, so it is left to the caller.
    pub fn judge(&self) -> Health {
        let Self { node, image, leaders, linked, reports, node_warnings, estimate, .. } = self;
        let estimate = estimate.as_ref();
        judge(Survey { node: *node, image, linked, heard: &leaders.statuses, reports, node_warnings, estimate })
    }
}

/// Asks all nodes for their reports. Ends within [`NODE_WAIT`] and [`METADATA_WAIT`].
pub(crate) async fn survey(state: &ShardState, is_thorough: bool) -> Reports {
    let probe_age_ms_max = if is_thorough { THOROUGH_PROBE_AGE_MS_MAX } else { PROBE_AGE_MS_MAX };
    let request = ReportRequest { version: state.topics.version(), probe_age_ms_max };
    let reached = state.topics.leaders().reached().copied().collect();
    let (responses, estimate) = join(state.rpc().call_all_nodes(GetReport { request }), estimate(state)).await;
    let reports: BTreeMap<_, _> =
        responses.into_iter().filter_map(|(node, response)| Some((node, response.ok()?))).collect();

    let newest = reports.values().map(|full| full.report.version).max().unwrap_or_default();
    // If the metadata does not arrive, `judge` reports that as a problem.
    let _ = timeout_at(&state.shard, state.shard.now() + METADATA_WAIT, state.topics.reached(newest)).await;
    Reports { estimate, ..with_view(state, reached, reports) }
}

/// Asks the metadata leader for the progress of the moves, if there are any.
pub(crate) async fn estimate(state: &ShardState) -> Option<MoveEstimate> {
    if state.topics.image().move_count() == 0 {
        return None;
    }
    state.rpc().call(Target::MetadataLeader, GetMoveEstimate {}).await.ok()
}

fn with_view(state: &ShardState, mut linked: BTreeSet<NodeId>, full_reports: BTreeMap<NodeId, FullReport>) -> Reports {
    let leaders = state.topics.leaders();
    linked.extend(leaders.reached());

    let mut reports = BTreeMap::new();
    let mut tables = BTreeMap::new();
    let mut node_warnings = Vec::new();
    for (node, full) in full_reports {
        reports.insert(node, full.report);
        tables.insert(node, full.tables);
        node_warnings.extend(full.warnings);
    }

    // Several shards may have run into the same object in the bucket.
    let mut seen = BTreeSet::new();
    node_warnings.retain(|warning| seen.insert(warning.what.clone()));

    Reports {
        node: state.node,
        image: state.topics.image(),
        leaders,
        linked,
        reports,
        node_warnings,
        tables,
        estimate: None,
    }
}
