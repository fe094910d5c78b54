//! The report of this node: its disk, and the reports of all its shards. Runs on shard 0.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join;
use ouzel_broker_core::tables::{TableReport, TableUsage};
use ouzel_protocol::ShardIndex;
use ouzel_protocol::native::Finding;
use ouzel_protocol::native::limits::PARTITIONS_MAX;
use ouzel_protocol::peer::{Caller, Fault, NodeReport, ReportRequest};

use super::set_aside;
use super::shard::{self, GetShardReport};
use crate::peers::call::CallResult;
use crate::peers::calls::{FullReport, GetReport};
use crate::security::node_security::CertificateExpiry;
use crate::services::reports::probes::PROBE_WAIT;
use crate::shard::state::ShardState;

/// Time in which a shard must report.
pub(super) const SHARD_WAIT: Duration = PROBE_WAIT.saturating_add(Duration::from_millis(250));

pub(crate) async fn handle(state: Rc<ShardState>, call: GetReport, _: Caller) -> CallResult<FullReport> {
    Ok(report(&state, call.request).await)
}

/// Returns the report of this node, within [`SHARD_WAIT`].
pub(crate) async fn report(state: &ShardState, request: ReportRequest) -> FullReport {
    // The number may come from the network.
    let request = ReportRequest { probe_age_ms_max: request.probe_age_ms_max.min(u32::MAX.into()), ..request };
    let of_shards = state.rpc().call_all_shards_within(GetShardReport(request), SHARD_WAIT);
    // A journal at work proves more than a probe, and a full disk needs all its space.
    let is_idle = !shard::has_synced(state) && !state.store.refuses_appends();
    let age_max = is_idle.then_some(Duration::from_millis(request.probe_age_ms_max));
    let (of_shards, (disk, disk_fault)) = join(of_shards, state.probes.disk(state.store.data_dir(), age_max)).await;

    let mut report = NodeReport { version: state.topics.version(), disk, ..NodeReport::default() };
    let mut tables = Vec::new();
    let mut warnings = Vec::new();
    let mut directories = Vec::new();
    let mut has_synced = false;
    for (index, of_shard) in (0..).map(ShardIndex).zip(of_shards) {
        if let Some(of_shard) = of_shard {
            report.led.extend(of_shard.led);
            report.faults.extend(of_shard.faults);
            tables.extend(of_shard.tables);
            warnings.extend(of_shard.warnings);
            directories.extend(of_shard.set_aside);
            has_synced |= of_shard.has_synced;
        } else {
            report.faults.push(Fault::ShardSilent(index));
        }
    }
    match state.security.certificate_expiry() {
        Some(CertificateExpiry::Past) => report.faults.push(Fault::CertificateExpired),
        Some(soon @ CertificateExpiry::Soon) => warnings.push(Finding {
            what: format!("a certificate on node {} {soon}", state.node),
            advice: "replace tls.cert.file, which the node reloads automatically".to_owned(),
        }),
        None => {}
    }
    // A busy disk may delay the probe.
    report.faults.extend(disk_fault.filter(|fault| !(has_synced && *fault == Fault::DiskHangs)));
    report.faults.sort_by_key(|fault| matches!(fault, Fault::Damaged(_) | Fault::Differs(_)));
    report.faults.truncate(PARTITIONS_MAX);
    let tables = TableUsage::of_node(tables);
    warnings.extend(tables.iter().filter_map(|usage| usage.warning(Some(state.node))));
    warnings.extend(set_aside::warnings(state.node, directories));
    (report, (warnings, tables.into_iter().map(TableReport::from).collect()))
}
