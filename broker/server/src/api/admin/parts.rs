//! What a call from the admin thread can reach once it runs on a shard.

use std::fmt;
use std::rc::Rc;

use ouzel_protocol::MetadataVersion;
use ouzel_runtime::Shard;

use crate::peers::call::ShardCall;
use crate::services::Services;
use crate::shard::calls::Callee;
use crate::shard::state::ShardState;

/// The state and the services of one shard.
pub(crate) struct ShardParts {
    pub(crate) state: Rc<ShardState>,
    pub(crate) services: Rc<Services>,
}

impl ShardParts {
    /// Passes a call to its handler on this shard.
    pub(super) async fn call<C: ShardCall>(self: Rc<Self>, call: C) -> C::Output {
        let output = self.state.rpc().call_shard(self.state.index, call).await;
        output.expect("`services` keeps the handlers alive")
    }
}

impl fmt::Debug for ShardParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardParts").field("shard", &self.state.index).finish_non_exhaustive()
    }
}

impl Callee for ShardParts {
    fn shard(&self) -> &Shard {
        self.state.shard()
    }

    async fn reached(&self, version: MetadataVersion) {
        self.state.reached(version).await;
    }
}
