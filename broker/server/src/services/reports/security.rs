//! Each node's report on its security, for `ouzel security status`.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ouzel_protocol::NodeId;
use ouzel_protocol::access::ScramMechanism;
use ouzel_protocol::native::Field;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::security::scram::hash;
use ouzel_protocol::security::secret::hex;

use super::reporter::Reporter;
use crate::peers::call::CallResult;
use crate::peers::calls::GetSecurityReport;
use crate::peers::reports::FullSecurityReport;
use crate::shard::state::ShardState;

/// The security report of each node, or `None` for a node that did not respond.
pub type SecurityReports = BTreeMap<NodeId, Option<FullSecurityReport>>;

/// Collects the reports of all members. Unless `ca_test_s` is 0, each node first starts a test of the new CA.
pub(crate) async fn reports(state: &ShardState, ca_test_s: u32) -> SecurityReports {
    let mut responses = state.rpc().call_all_nodes(GetSecurityReport { ca_test_s }).await;
    let image = state.topics.image();
    responses.retain(|node, _| *node == state.node || image.members().contains_key(node));
    responses.into_iter().map(|(node, response)| (node, response.ok())).collect()
}

impl Reporter {
    pub(super) async fn security_report(
        self: Rc<Self>,
        call: GetSecurityReport,
        _: Caller,
    ) -> CallResult<FullSecurityReport> {
        let security = &self.state.security;
        if call.ca_test_s > 0 {
            security.begin_ca_test(Duration::from_secs(call.ca_test_s.into()));
        }

        let digest = access_digest(&self.state).await;
        Ok(FullSecurityReport { report: security.report(), details: security.details(digest) })
    }
}

/// Hashes the users and ACLs, so that the status can tell if an intruder has changed them on only one node.
async fn access_digest(state: &ShardState) -> String {
    let access = Arc::clone(state.topics.image().access());
    if access.is_enforced() || state.security.keys().is_none() {
        return String::new();
    }
    let digest = async move {
        let mut bytes = Vec::new();
        access.as_changes().write(&mut bytes);
        hex(&hash(ScramMechanism::Sha256, &bytes))
    };
    state.shard.offload(digest).await
}
