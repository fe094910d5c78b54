//! Gathers the reports of all nodes on their security. Runs on shard 0, which has a link to every node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::access::ScramMechanism;
use ouzel_protocol::native::{Field, Reader};
use ouzel_protocol::peer::{SecurityDetails, SecurityReport};
use ouzel_protocol::security::scram::hash;
use ouzel_protocol::security::secret::hex;
use ouzel_protocol::{NodeId, SetId};

use crate::peers::calls::{GetSecurityReport, PeerResponse};
use crate::shard::state::ShardState;

/// The report of each node on its security; `None` for a node that does not respond.
pub type SecurityReports = BTreeMap<NodeId, Option<(SecurityReport, SecurityDetails)>>;

/// Handles the request of another node.
pub(crate) async fn handle(state: &ShardState, request: &[u8]) -> PeerResponse {
    let mut encoded = Vec::new();
    match Reader::new("request for security", request).read("seconds of the test") {
        Ok(ca_test_s) => own_report(state, ca_test_s).await.write(&mut encoded),
        Err(_) => state.security.report().encode(&mut encoded),
    }
    Ok(encoded.into())
}

/// Returns the report of each node. Unless `ca_test_s` is 0, each node first begins a test of the new CA.
pub(crate) async fn reports(state: &ShardState, ca_test_s: u32) -> SecurityReports {
    let image = state.topics.image();
    let links = state.replica(SetId::METADATA).map(|replica| replica.links.borrow().clone()).unwrap_or_default();
    let ask = async |node: &NodeId| links.get(node)?.call(&state.shard, &GetSecurityReport(ca_test_s)).await.ok();
    let others = join_all(image.members().keys().map(async |node| (*node, ask(node).await))).await;
    let own = own_report(state, ca_test_s).await;
    others.into_iter().chain([(state.node, Some(own))]).collect()
}

async fn own_report(state: &ShardState, ca_test_s: u32) -> (SecurityReport, SecurityDetails) {
    if ca_test_s > 0 {
        state.security.begin_ca_test(Duration::from_secs(ca_test_s.into()));
    }
    let digest = access_digest(state).await;
    (state.security.report(), state.security.details(digest))
}

/// Returns the digest by which the status finds users and ACLs that a stranger has sent to only one node.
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
