//! Gathers the reports of all nodes, and passes them to the verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, join3};
use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::health::{Survey, judge};
use ouzel_broker_core::tables::TableReport;
use ouzel_protocol::native::{Finding, Health};
use ouzel_protocol::peer::{MoveEstimate, NodeReport, ReportRequest};
use ouzel_protocol::{ErrorCode, MetadataVersion, NodeId, SetId};
use ouzel_runtime::{Shard, timeout_at};

use super::node::{self, SHARD_WAIT};
use crate::peers::calls::{FullReport, GetFullReport, GetMoveEstimate, GetReport, PeerCall};
use crate::peers::link::Link;
use crate::shard::leaders::Leaders;
use crate::shard::state::ShardState;

/// Time in which another node must report.
const NODE_WAIT: Duration = GetReport::TIME_LIMIT;
const _: () = assert!(SHARD_WAIT.as_millis() < NODE_WAIT.as_millis());
/// Time in which this node must get the metadata that another node has reported.
const METADATA_WAIT: Duration = Duration::from_millis(200);
/// Time after which shard 0 counts as silent.
const SURVEY_WAIT: Duration = NODE_WAIT.saturating_add(METADATA_WAIT).saturating_add(Duration::from_millis(200));

/// The age up to which a successful probe counts in a thorough survey, and in any other one.
const PROBE_AGE_MS_MAX: (u64, u64) = (500, 60_000);

/// The reports of a cluster, and the knowledge of the asked node behind them.
#[derive(Debug)]
pub struct Reports {
    node: NodeId,
    image: Arc<MetadataImage>,
    leaders: Arc<Leaders>,
    /// The nodes that had a link at the start or at the end of the survey. That of a frozen node ends meanwhile.
    linked: BTreeSet<NodeId>,
    reports: BTreeMap<NodeId, NodeReport>,
    node_warnings: Vec<Finding>,
    /// The tables of the nodes that have reported.
    pub tables: BTreeMap<NodeId, Vec<TableReport>>,
    /// The progress of the moves, if there are any and the leader of the metadata has reported it.
    pub estimate: Option<MoveEstimate>,
}

impl Reports {
    /// Returns the health of the cluster. The work grows with the partitions, so any thread can do it.
    pub fn judge(&self) -> Health {
        let Self { node, image, leaders, linked, reports, node_warnings, estimate, .. } = self;
        let estimate = estimate.as_ref();
        judge(Survey { node: *node, image, linked, heard: &leaders.statuses, reports, node_warnings, estimate })
    }
}

/// Asks all nodes for their reports. Runs on any shard, and ends within [`SURVEY_WAIT`].
pub(crate) async fn survey(state: &ShardState, is_thorough: bool) -> Reports {
    let (thorough_ms, usual_ms) = PROBE_AGE_MS_MAX;
    let probe_age_ms_max = if is_thorough { thorough_ms } else { usual_ms };
    let request = ReportRequest { version: state.topics.version(), probe_age_ms_max };
    let gathered = state.metadata_link().requests.call(MetadataVersion(0), move |first| gather(first, request));
    let gathered = timeout_at(&state.shard, state.shard.now() + SURVEY_WAIT, gathered).await;
    gathered.ok().and_then(Result::ok).unwrap_or_else(|| with_view(state, BTreeSet::new(), BTreeMap::new()))
}

/// Gathers the reports on shard 0, which has a link to every node.
async fn gather(state: Rc<ShardState>, request: ReportRequest) -> Reports {
    let linked = state.topics.leaders().linked.clone();
    let links = state.replica(SetId::METADATA).map(|replica| replica.links.borrow().clone()).unwrap_or_default();
    let deadline = state.shard.now() + NODE_WAIT;
    let others = join_all(links.iter().map(async |(node, link)| {
        let report = timeout_at(&state.shard, deadline, ask(&state.shard, link, request)).await;
        Some((*node, report.ok()??))
    }));
    let (own, others, estimate) = join3(node::report(&state, request), others, estimate(&state)).await;
    let reports: BTreeMap<_, _> = others.into_iter().flatten().chain([(state.node, own)]).collect();
    let newest = reports.values().map(|(report, ..)| report.version).max().unwrap_or_default();
    // The verdict notices if the metadata does not arrive.
    let _ = timeout_at(&state.shard, state.shard.now() + METADATA_WAIT, state.topics.reached(newest)).await;
    Reports { estimate, ..with_view(&state, linked, reports) }
}

/// Asks the leader of the metadata for the progress of the moves, if there are any. Runs on shard 0.
pub(crate) async fn estimate(state: &ShardState) -> Option<MoveEstimate> {
    let image = state.topics.image();
    let leader = state.topics.leaders().leader(SetId::METADATA).filter(|_| image.move_count() > 0)?;
    if leader == state.node {
        return Some(state.estimate.borrow().clone());
    }
    let link = state.replica(SetId::METADATA)?.links.borrow().get(&leader).cloned()?;
    link.call(&state.shard, &GetMoveEstimate).await.ok()
}

async fn ask(shard: &Shard, link: &Link, request: ReportRequest) -> Option<FullReport> {
    match link.call(shard, &GetFullReport(request)).await {
        // The node has an older binary.
        Err((ErrorCode::InvalidRequest, _)) => {
            Some((link.call(shard, &GetReport(request)).await.ok()?, Vec::new(), Vec::new()))
        }
        response => response.ok(),
    }
}

fn with_view(state: &ShardState, mut linked: BTreeSet<NodeId>, reports: BTreeMap<NodeId, FullReport>) -> Reports {
    let leaders = state.topics.leaders();
    linked.extend(&leaders.linked);

    // Several shards may have met the same object of the bucket.
    let mut seen = BTreeSet::new();
    let warnings = reports.values().flat_map(|(_, warnings, _)| warnings);
    let node_warnings = warnings.filter(|warning| seen.insert(warning.what.clone())).cloned().collect();
    let (reports, tables) =
        reports.into_iter().map(|(node, (report, _, tables))| ((node, report), (node, tables))).unzip();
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
