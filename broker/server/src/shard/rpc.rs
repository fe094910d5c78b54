//! The one way to call a service on another shard or node.
//!
//! The caller names a [`Target`] and passes a typed request. [`Rpc`] finds the shard, picks a link, applies the time
//! limit and decodes the response. A call to this node is never encoded, and a call to this shard simply awaits the
//! handler.
//!
//! A call to another node takes the shortest way that exists:
//! 1. this shard's link to the target shard;
//! 2. this shard's link to another shard of that node, which passes the call on;
//! 3. the links of shard 0, which is connected to every node;
//! 4. a relay through a third node, so that one cut link does not make a running node look dead.
//!
//! Calls that copy a replica's records only take the first way (see [`Path`]). Produce batches, fetches and Raft
//! messages do not come through here at all, because they are the hot path.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join_all, ready};
use ouzel_protocol::peer::{Caller, Destination, Hop, Payload, Request};
use ouzel_protocol::{ErrorCode, MetadataVersion, NodeId, PartitionId, SetId, ShardIndex};
use ouzel_runtime::timeout_at;

use crate::peers::call::{Body, CallError, CallResult, Path, PeerCall, Queue, RpcError, ShardCall};
use crate::peers::calls::{self, CallVisitor, UNLIMITED};
use crate::peers::lane::Lane;
use crate::peers::link::Link;
use crate::peers::links::Peer;
use crate::shard::calls::ShardGone;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::state::ShardState;

/// The metadata version that every shard has, for a call that must not wait for a newer one.
const ANY_VERSION: MetadataVersion = MetadataVersion(0);

/// The receiver of a call. Each of these may be on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// Shard 0 of a node.
    Node(NodeId),
    Shard(Peer),
    /// The shard that leads a partition. The call waits for a running election.
    LeaderOf(PartitionId),
    /// Shard 0 of the metadata leader. A single node leads its own metadata.
    MetadataLeader,
}

/// Sends and receives the calls of one shard.
///
/// All calls are cancel-safe for the caller. Dropping one cancels its handler only if that runs on the same shard.
#[derive(Clone, Copy)]
pub(crate) struct Rpc<'a> {
    state: &'a ShardState,
}

impl ShardState {
    pub(crate) fn rpc(&self) -> Rpc<'_> {
        Rpc { state: self }
    }
}

impl Rpc<'_> {
    /// Sends a call and waits for the response, up to the time limit in the table of calls.
    pub(crate) async fn call<C: PeerCall>(self, to: Target, call: C) -> Result<C::Response, RpcError> {
        self.call_within(to, call, C::TIME_LIMIT).await
    }

    /// Sends a call for a caller that cannot wait for its whole time limit.
    pub(crate) async fn call_within<C: PeerCall>(
        self,
        to: Target,
        call: C,
        limit: Duration,
    ) -> Result<C::Response, RpcError> {
        self.within(limit.min(C::TIME_LIMIT), self.route(to, call)).await
    }

    /// Calls all nodes concurrently, including this one, and those that are too new to be in this shard's metadata.
    pub(crate) async fn call_all_nodes<C: PeerCall>(self, call: C) -> BTreeMap<NodeId, Result<C::Response, RpcError>> {
        let topics = &self.state.topics;
        let mut nodes = BTreeSet::from([self.state.node]);
        nodes.extend(topics.image().members().keys());
        nodes.extend(&topics.leaders().linked);

        let responses = join_all(nodes.iter().map(|node| self.call(Target::Node(*node), call.clone()))).await;
        nodes.into_iter().zip(responses).collect()
    }

    /// Calls a shard of this node, without a time limit. The handler starts once that shard has the caller's metadata,
    /// so it knows every partition that the caller does.
    pub(crate) async fn call_shard<C: ShardCall>(self, shard: ShardIndex, call: C) -> Result<C::Output, ShardGone> {
        if shard == self.state.index {
            return self.handle(call, self.caller()).await;
        }
        self.enqueue(shard, self.state.topics.version(), call, self.caller()).await
    }

    /// Calls all shards of this node concurrently, without a time limit. Returns their outputs in order.
    pub(crate) async fn call_all_shards<C: ShardCall + Clone>(self, call: C) -> Result<Vec<C::Output>, ShardGone> {
        self.call_all_shards_within(call, UNLIMITED).await.into_iter().map(|output| output.ok_or(ShardGone)).collect()
    }

    /// Calls all shards of this node concurrently. The output is `None` for a shard that is late or has stopped.
    pub(crate) async fn call_all_shards_within<C: ShardCall + Clone>(
        self,
        call: C,
        limit: Duration,
    ) -> Vec<Option<C::Output>> {
        let shards = (0..).map(ShardIndex).take(self.state.links.len());
        let calls = shards.map(|shard| {
            let output = self.enqueue(shard, ANY_VERSION, call.clone(), self.caller());
            async move { self.within(limit, async { Ok(output.await?) }).await.ok() }
        });
        join_all(calls).await
    }

    /// Returns the shard on which a member keeps its replica of a set.
    pub(crate) fn replica(self, set: SetId, node: NodeId) -> Option<Peer> {
        let image = self.state.topics.image();
        let shard_count = image.members().get(&node)?.registration.shards();
        Some(Peer { node, shard: image.set(set)?.shard(shard_count) })
    }

    /// Returns the node that [`Target::MetadataLeader`] refers to.
    pub(crate) fn metadata_leader(self) -> Option<NodeId> {
        let topics = &self.state.topics;
        if topics.image().members().is_empty() {
            return Some(self.state.node);
        }
        topics.leaders().leader(SetId::METADATA)
    }

    /// Handles a request that `sender` has sent over a link, and returns the encoded response.
    pub(crate) async fn receive(self, request: Request, sender: Caller) -> CallResult<Bytes> {
        let number = request.call;
        let Some(response) = calls::visit(number, Received { rpc: self, request, sender }) else {
            let message = format!("node {} does not support call {number}: upgrade its binary", self.state.node);
            return Err(CallError::new(ErrorCode::InvalidRequest, message));
        };
        Ok(response.await?)
    }

    async fn route<C: PeerCall>(self, to: Target, call: C) -> Result<C::Response, RpcError> {
        let peer = self.resolve(to).await?;
        let destination = match to {
            // The other node knows best which of its shards is the leader.
            Target::LeaderOf(partition) => Destination::LeaderOf(partition),
            _ => Destination::Shard(peer.shard),
        };
        if peer.node == self.state.node {
            return self.dispatch(destination, call, self.caller()).await;
        }

        match self.send(Outgoing::new::<C>(peer, destination, call.encode())).await {
            Ok(body) => Ok(C::Response::decode(body)?),
            Err(RpcError::NotConnected(_)) if matches!(to, Target::LeaderOf(_)) => {
                Err(ErrorCode::LeaderNotAvailable.into())
            }
            Err(error) => Err(error),
        }
    }

    async fn resolve(self, to: Target) -> Result<Peer, RpcError> {
        let state = self.state;
        match to {
            Target::Node(node) => Ok(Peer::first(node)),
            Target::Shard(peer) => Ok(peer),
            Target::MetadataLeader => self.metadata_leader().map(Peer::first).ok_or(RpcError::NoMetadataLeader),
            Target::LeaderOf(id) => {
                LeaderWait::begin(state).until_elected(state, state.topics.locate(id)?.0).await;
                let (_, partition) = state.topics.locate(id)?;
                Ok(Peer { node: partition.leader.ok_or(ErrorCode::LeaderNotAvailable)?, shard: partition.shard })
            }
        }
    }

    /// Sends an encoded call to another node. The future is boxed because shard 0 may call this again.
    fn send<'a>(self, call: Outgoing) -> LocalBoxFuture<'a, Result<Bytes, RpcError>>
    where
        Self: 'a,
    {
        Box::pin(async move {
            let state = self.state;
            let node = call.to.node;
            if let Some(link) = state.peer_links.connected(call.to) {
                return call.send_over(&link, Hop::Direct).await;
            }
            if call.path == Path::Direct {
                return Err(RpcError::NotConnected(node));
            }
            if let Some(link) = state.peer_links.connected_to_node(node) {
                return call.send_over(&link, Hop::Direct).await;
            }
            if state.index != ShardIndex(0) {
                let queue = state.metadata_link().queue(call.queue);
                return queue
                    .call(ANY_VERSION, async move |first: Rc<ShardState>| first.rpc().send(call).await)
                    .await?;
            }

            let relay = state.peer_links.relay_for(node).ok_or(RpcError::NotConnected(node))?;
            call.send_over(&relay, Hop::ToRelay(node)).await
        })
    }

    /// Passes on the call of another node as its relay. A call is relayed at most once, so it cannot loop.
    async fn relay(self, call: Outgoing, caller: Caller) -> Result<Bytes, RpcError> {
        let state = self.state;
        if call.path == Path::Direct {
            return Err(not_relayable());
        }
        let Some(link) = state.peer_links.connected(call.to) else {
            let message = format!("node {} is not connected to node {}", state.node, call.to.node);
            return Err(CallError::new(ErrorCode::RequestTimedOut, message).into());
        };
        call.send_over(&link, Hop::FromRelay(caller)).await
    }

    /// Runs a call on the right shard of this node.
    async fn dispatch<C: PeerCall>(self, to: Destination, call: C, caller: Caller) -> Result<C::Response, RpcError> {
        let (shard, version) = self.find_shard(to).await?;
        if shard == self.state.index {
            return Ok(self.handle(call, caller).await??);
        }

        // Without a limit, calls from other nodes would pile up waiting for a shard that hangs.
        let output = self.enqueue(shard, version, call, caller);
        self.within(C::TIME_LIMIT, async { Ok(output.await??) }).await
    }

    /// Returns the shard of this node that handles a call, and the metadata version that it needs for that.
    async fn find_shard(self, to: Destination) -> Result<(ShardIndex, MetadataVersion), ErrorCode> {
        let state = self.state;
        match to {
            Destination::Shard(shard) => Ok((shard, ANY_VERSION)),
            Destination::LeaderOf(id) => {
                let (at, _) = state.topics.locate(id)?;
                // The caller may have heard of an election before this shard.
                LeaderWait::begin(state).until_elected(state, at).await;
                Ok((state.topics.route(at)?.shard, state.topics.version()))
            }
        }
    }

    /// Runs a call in a task on a shard of this node, once that shard has applied `version`.
    async fn enqueue<C: ShardCall>(
        self,
        shard: ShardIndex,
        version: MetadataVersion,
        call: C,
        caller: Caller,
    ) -> Result<C::Output, ShardGone> {
        let queue = self.state.links.get(usize::from(shard.0)).ok_or(ShardGone)?.queue(C::QUEUE);
        queue.call(version, async move |there: Rc<ShardState>| there.rpc().handle(call, caller).await).await?
    }

    async fn handle<C: ShardCall>(self, call: C, caller: Caller) -> Result<C::Output, ShardGone> {
        Ok(self.state.routes.start(call, caller).ok_or(ShardGone)?.await)
    }

    async fn within<T>(self, limit: Duration, work: impl Future<Output = Result<T, RpcError>>) -> Result<T, RpcError> {
        if limit == UNLIMITED {
            return work.await;
        }
        let shard = &self.state.shard;
        timeout_at(shard, shard.now() + limit, work).await.unwrap_or(Err(RpcError::TimedOut))
    }

    /// Returns the caller that handlers on this node see for this shard's calls.
    fn caller(self) -> Caller {
        Caller { node: self.state.node, is_plain: false }
    }
}

/// An encoded call on its way to another node.
struct Outgoing {
    to: Peer,
    destination: Destination,
    number: u8,
    lane: Lane,
    path: Path,
    queue: Queue,
    body: Payload,
}

impl Outgoing {
    fn new<C: PeerCall>(to: Peer, destination: Destination, body: Bytes) -> Self {
        let body = Payload::new(body);
        Self { to, destination, number: C::NUMBER, lane: C::LANE, path: C::PATH, queue: C::QUEUE, body }
    }

    async fn send_over(self, link: &Link, hop: Hop) -> Result<Bytes, RpcError> {
        let request = Request { id: 0, call: self.number, destination: self.destination, hop, body: self.body };
        Ok(link.call(request, self.lane).await.ok_or(RpcError::Disconnected(self.to.node))??)
    }
}

/// A request from another node, whose type only the table of calls knows.
struct Received<'a> {
    rpc: Rpc<'a>,
    request: Request,
    /// The node at the other end of the link, which may be a relay.
    sender: Caller,
}

impl<'a> CallVisitor for Received<'a> {
    type Output = LocalBoxFuture<'a, Result<Bytes, RpcError>>;

    fn visit<C: PeerCall>(self) -> Self::Output {
        let Self { rpc, request: Request { destination, hop, body, .. }, sender } = self;
        let body = body.bytes().clone();
        let caller = match hop {
            Hop::Direct => sender,
            // Handlers rely on the caller of a direct call being the other end of the link, and no node relays to
            // itself.
            Hop::FromRelay(caller) if C::PATH == Path::Direct || caller.node == rpc.state.node => {
                return ready(Err(not_relayable())).boxed_local();
            }
            // A relay must not make a call from a plain link look authenticated.
            Hop::FromRelay(caller) => Caller { node: caller.node, is_plain: caller.is_plain || sender.is_plain },
            Hop::ToRelay(node) => {
                return rpc.relay(Outgoing::new::<C>(Peer::first(node), destination, body), sender).boxed_local();
            }
        };
        Box::pin(async move { Ok(rpc.dispatch(destination, C::decode(body)?, caller).await?.encode()) })
    }
}

fn not_relayable() -> RpcError {
    CallError::new(ErrorCode::InvalidRequest, "this call cannot be relayed").into()
}

impl From<ShardGone> for CallError {
    fn from(_: ShardGone) -> Self {
        ErrorCode::ShardUnavailable.into()
    }
}

impl From<ShardGone> for RpcError {
    fn from(gone: ShardGone) -> Self {
        Self::Failed(gone.into())
    }
}
