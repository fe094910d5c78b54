//! Checks that a client is allowed to write as a transactional producer. ACLs refer to the transactional id, but a
//! batch only contains the producer id, so the connection asks the coordinator once and caches the answer.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ouzel_broker_core::access::Resource;
use ouzel_protocol::access::{Operation, ResourceType};
use ouzel_protocol::{ErrorCode, ProducerId};

use crate::connection::gate::Gate;
use crate::peers::calls::GetTransactionalId;
use crate::security::node_security::SecurityMode;
use crate::shard::metadata_changes::transaction_coordinator;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// Bytes of the ids that a connection remembers.
const ID_BYTES_MAX: usize = 16 * 1024;
/// Memory of a remembered id without its text.
const ENTRY_BYTES: usize = 64;

/// The transactional ids of the producers that a connection has written for. A producer never changes its id.
#[derive(Default)]
pub(crate) struct TransactionalIds(RefCell<BTreeMap<ProducerId, String>>);

impl TransactionalIds {
    /// Checks the permission to write with the transactional id of a producer.
    pub(crate) async fn check(&self, state: &ShardState, gate: &Gate, producer: ProducerId) -> Result<(), ErrorCode> {
        if state.security.mode() == SecurityMode::Open {
            return Ok(());
        }
        let check = |id: &str| {
            let resource = Resource(ResourceType::TransactionalId, id);
            gate.authorizer().check(Operation::Write, resource).map_err(|denial| denial.code)
        };
        if let Some(id) = self.0.borrow().get(&producer) {
            return check(id);
        }
        let id = match look_up(state, producer).await {
            Ok(id) => id,
            Err(error) if !error.is_retriable() => return Err(error),
            Err(_) => return Err(ErrorCode::NotEnoughReplicas),
        };
        check(&id)?;
        let mut known = self.0.borrow_mut();
        while known.values().map(|id| ENTRY_BYTES + id.len()).sum::<usize>() > ID_BYTES_MAX {
            known.pop_first();
        }
        known.insert(producer, id);
        Ok(())
    }
}

/// Asks the coordinator of a producer for its transactional id.
pub(crate) async fn look_up(state: &ShardState, producer: ProducerId) -> Result<String, ErrorCode> {
    let coordinator = transaction_coordinator(state, producer).await?;
    Ok(state.rpc().call(Target::LeaderOf(coordinator), GetTransactionalId { coordinator, producer }).await?)
}
