//! The probe behind `/health`, which finds out whether a shard could serve a client right now.

use std::time::Duration;

use ouzel_runtime::timeout_at;

use super::reporter::Reporter;
use crate::limits;
use crate::shard::status::{self, ShardStatus};
use crate::shard::work_memory::Growth;

/// The size of the client request that a probe imitates.
const PROBE_BYTES: usize = 100;

impl Reporter {
    /// Returns the shard's status after waiting for everything that a small client request would: memory for the
    /// request, a small grant of work memory, a slot for describe requests, room among the unsent responses, and the
    /// shard's queue. Gives up soon after the admin server does.
    pub(crate) async fn probe(&self) -> Option<ShardStatus> {
        let state = &*self.state;
        let deadline = state.shard.now() + Duration::from_millis(2 * limits::ADMIN_RESPONSE_MS_MAX);
        let described = timeout_at(&state.shard, deadline, async {
            let _memory = match state.memory.connections.try_reserve_body(PROBE_BYTES, PROBE_BYTES) {
                Some(permit) => permit,
                None => state.memory.connections.body(PROBE_BYTES, PROBE_BYTES).await,
            };
            drop(state.memory.work.grant(limits::WORK_FREE_BYTES + PROBE_BYTES, Growth::Growing).await);
            let _one_of_few = self.connections.permits.describing.acquire(1).await;
            state.memory.connections.responses_allowed().await;
            state.link(state.index).requests.call(state.topics.version(), async |here| status::describe(&here)).await
        });
        described.await.ok()?.ok()
    }
}
