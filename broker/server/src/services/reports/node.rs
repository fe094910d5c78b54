//! This node's health report, which shard 0 puts together from a probe of the disk and the reports of all shards.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join;
use ouzel_broker_core::tables::{TableReport, TableUsage};
use ouzel_protocol::ShardIndex;
use ouzel_protocol::native::Finding;
use ouzel_protocol::native::limits::PARTITIONS_MAX;
use ouzel_protocol::peer::{Caller, Fault, NodeReport, ReportRequest};

use super::probes::PROBE_WAIT;
use super::reporter::Reporter;
use super::set_aside;
use super::shard::{self, GetShardReport};
use crate::peers::call::CallResult;
use crate::peers::calls::GetReport;
use crate::peers::reports::FullReport;
use crate::security::node_security::CertificateExpiry;

/// How long to wait for a shard's report.
pub(super) const SHARD_WAIT: Duration = PROBE_WAIT.saturating_add(Duration::from_millis(250));

impl Reporter {
    /// Returns this node's health report, within [`SHARD_WAIT`].
    pub(super) async fn node_report(self: Rc<Self>, call: GetReport, _: Caller) -> CallResult<FullReport> {
        let state = &*self.state;
        // The age may come from the network, and must not overflow when it is added to a time.
        let probe_age_ms_max = call.request.probe_age_ms_max.min(u32::MAX.into());
        let request = ReportRequest { probe_age_ms_max, ..call.request };
        let shard_reports = state.rpc().call_all_shards_within(GetShardReport(request), SHARD_WAIT);

        // A busy journal proves more than a test write would, and a full disk needs all of its space.
        let is_idle = !shard::has_synced(state) && !state.store.refuses_appends();
        let age_max = is_idle.then_some(Duration::from_millis(probe_age_ms_max));
        let disk_probe = self.probes.disk(state.store.data_dir(), age_max);
        let (shard_reports, (disk, disk_fault)) = join(shard_reports, disk_probe).await;

        let mut report = NodeReport { version: state.topics.version(), disk, ..NodeReport::default() };
        let mut tables = Vec::new();
        let mut warnings = Vec::new();
        let mut directories = Vec::new();
        let mut has_synced = false;
        for (index, shard_report) in (0..).map(ShardIndex).zip(shard_reports) {
            if let Some(shard_report) = shard_report {
                report.led.extend(shard_report.led);
                report.faults.extend(shard_report.faults);
                tables.extend(shard_report.tables);
                warnings.extend(shard_report.warnings);
                directories.extend(shard_report.set_aside);
                has_synced |= shard_report.has_synced;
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

        // A busy disk may delay the probe, so a recent fsync on any shard overrules it.
        report.faults.extend(disk_fault.filter(|fault| !(has_synced && *fault == Fault::DiskHangs)));
        report.faults.sort_by_key(|fault| matches!(fault, Fault::Damaged(_) | Fault::Differs(_)));
        report.faults.truncate(PARTITIONS_MAX);

        let tables = TableUsage::of_node(tables);
        warnings.extend(tables.iter().filter_map(|usage| usage.warning(Some(state.node))));
        warnings.extend(set_aside::warnings(state.node, directories));
        Ok(FullReport { report, warnings, tables: tables.into_iter().map(TableReport::from).collect() })
    }
}
