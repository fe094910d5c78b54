//! Deals with links that have not proved the cluster token, which exist while security is being turned on in a running
//! cluster. It limits what they may do, and closes them for good once every member has proved the token (see
//! `docs/design/security.md`).

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::Command;
use ouzel_broker_core::access::AccessChange;
use ouzel_protocol::{ErrorCode, SetId};
use ouzel_runtime::timeout_at;

use super::member::ShardPeers;
use crate::peers::call::{CallError, CallResult};
use crate::peers::proof;
use crate::security::node_security::SecurityMode;
use crate::shard::metadata_changes::propose;
use crate::shard::state::ShardState;

const PROBE_PAUSE: Duration = Duration::from_millis(200);
const PROBE_WAIT: Duration = Duration::from_secs(2);

/// Requires the token as soon as this node leads the metadata and all members prove the token. Runs on shard 0.
pub(super) async fn close(member: Rc<ShardPeers>) {
    let state = &member.state;
    while state.security.mode() != SecurityMode::Open && !state.topics.image().access().is_token_required() {
        let leads = state.topics.leaders().leader(SetId::METADATA) == Some(state.node);
        if leads && Box::pin(all_prove_token(state)).await {
            let change = AccessChange::RequireToken { is_required: true };
            // After a failure, the next round tries again.
            let _ = propose(state, Command::AlterAccess { change }).await;
        }
        state.shard.sleep(PROBE_PAUSE).await;
    }
}

/// Connects to each other member. The present links do not tell: a stranger can replace one, and a dialer falls back to
/// a plain link after any failed handshake.
async fn all_prove_token(state: &ShardState) -> bool {
    let ShardState { shard, security, .. } = state;
    let image = state.topics.image();
    for other in image.members().values().filter(|other| other.id.node() != state.node) {
        let (host, port) = other.registration.first_peer_address();
        let probe = async { proof::as_dialer(shard, security, proof::connect(shard, host, port).await?).await };
        if !matches!(timeout_at(shard, shard.now() + PROBE_WAIT, probe).await, Ok(Ok(proven)) if proven.has_token()) {
            return false;
        }
    }
    state.topics.image().members() == image.members()
}

/// Checks a command that has come over a plain link. A password from there could otherwise be decided behind the
/// record that requires the token, and pass for a safe one.
pub(super) fn check_command(state: &ShardState, command: &Command) -> CallResult<()> {
    let Command::AlterAccess { change } = command else { return Ok(()) };
    match change {
        AccessChange::Enforce | AccessChange::RequireToken { .. } => Err(refusal(state)),
        AccessChange::SetQuotas { .. } => Ok(()),
        _ if state.security.mode() == SecurityMode::Open => Ok(()),
        _ => Err(refusal(state)),
    }
}

/// Returns the response to a call that needs a link with the token.
fn refusal(state: &ShardState) -> CallError {
    let reason = format!(
        "node {} only accepts this request from peers that use the cluster token: configure the token on all nodes \
         first",
        state.node
    );
    CallError::new(ErrorCode::ClusterAuthorizationFailed, reason)
}
