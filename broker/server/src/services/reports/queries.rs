//! The queries with which any node shows the whole cluster (`docs/design/cluster.md`). Each shard reports only the
//! partitions that it leads, the groups that it coordinates, and its own clients, so sums count nothing twice. Runs on
//! every shard.
//!
//! A query begins with a byte for its kind. `reports.rs` has the encodings.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join_all};
use ouzel_protocol::native::{DecodeError, Finding, Reader};
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{NodeId, ShardIndex};

use super::cache::ResponseCache;
use super::timestamps::Timestamps;
use super::{groups, logs, queues, traffic};
use crate::connection::connections::Connections;
use crate::peers::call::{Body, CallResult, Raw};
use crate::peers::calls::{Query, QueryShard};
use crate::peers::links::Peer;
use crate::peers::reports::{
    ClientsReport, GroupsReport, LOGS_KIND, LocksReport, QueuesReport, Report, RequestsReport, TopicsReport,
};
use crate::requests::query_service::QueryService;
use crate::services::groups::Groups;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

pub(crate) fn encode(value: &impl ouzel_protocol::native::Field) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.write(&mut bytes);
    bytes
}

/// The nodes that a query asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the variants suffice")]
pub enum Scope {
    ThisNode,
    Cluster,
}

/// The responses of shards to one query. Their size grows with the cluster, so the caller's thread decodes them.
#[derive(Debug)]
pub struct Responses<R>(Vec<(NodeId, Option<Bytes>)>, PhantomData<R>);

impl<R: Report> Responses<R> {
    /// Passes each report to `each`. Returns the nodes with a shard that has not reported.
    pub fn read(self, mut each: impl FnMut(NodeId, R)) -> BTreeSet<NodeId> {
        let mut silent = BTreeSet::new();
        for (node, response) in self.0 {
            match response.and_then(|bytes| R::decode(bytes).ok()) {
                Some(report) => each(node, report),
                None => _ = silent.insert(node),
            }
        }
        silent
    }
}

/// Asks all shards of a scope at once.
pub(crate) async fn gather<R: Report>(state: &ShardState, scope: Scope) -> Responses<R> {
    let image = state.topics.image();
    let peers = image.members().iter().filter(|(node, _)| scope == Scope::Cluster && **node != state.node);
    let peers = peers.map(|(node, member)| (*node, member.registration.shards()));
    let nodes = peers.chain([(state.node, state.links.len() as u16)]);
    let shards = nodes.flat_map(|(node, count)| (0..count).map(move |shard| Peer { node, shard: ShardIndex(shard) }));

    let responses = shards.map(async |peer| {
        let response = state.rpc().call(Target::Shard(peer), QueryShard { query: Query(vec![R::KIND]) }).await;
        (peer.node, response.ok().map(|Raw(body)| body))
    });
    Responses(join_all(responses).await, PhantomData)
}

/// The handler of one shard's queries.
pub(crate) struct Queries {
    groups: Rc<Groups>,
    connections: Rc<Connections>,
    timestamps: Timestamps,
    topics_cache: ResponseCache,
    groups_cache: ResponseCache,
    queues_cache: ResponseCache,
    locks_cache: ResponseCache,
    warnings_cache: ResponseCache,
}

impl Queries {
    /// Handles the queries of a shard until the result is dropped.
    pub(crate) fn start(groups: &Rc<Groups>, connections: &Rc<Connections>) -> Rc<dyn QueryService> {
        let queries = Rc::new(Self {
            groups: Rc::clone(groups),
            connections: Rc::clone(connections),
            timestamps: Timestamps::default(),
            topics_cache: ResponseCache::new(),
            groups_cache: ResponseCache::new(),
            queues_cache: ResponseCache::new(),
            locks_cache: ResponseCache::new(),
            warnings_cache: ResponseCache::new(),
        });
        groups.state.routes.add(&queries, Self::respond);
        let service: Rc<dyn QueryService> = queries;
        groups.state.query_service.get_or_init(|| Rc::downgrade(&service));
        service
    }

    /// Responds to a query. The work runs to its end, so that the cache has the response for the next caller.
    async fn respond(self: Rc<Self>, call: QueryShard, _: Caller) -> CallResult<Raw> {
        let state = Rc::clone(&self.groups.state);
        Ok(Raw(state.to_the_end(self.handle(call.query.0.into())).await??))
    }
}

impl QueryService for Queries {
    fn handle(self: Rc<Self>, query: Bytes) -> LocalBoxFuture<'static, Result<Bytes, DecodeError>> {
        Box::pin(async move {
            let state = &*self.groups.state;
            let mut reader = Reader::new("query", &query);
            Ok(match reader.read::<u8>("kind")? {
                LOGS_KIND => logs::handle(&self.groups.state, &self.timestamps, reader).await?,
                RequestsReport::KIND => traffic::of_shard(state),
                ClientsReport::KIND => traffic::of_clients(state, &self.connections).await,
                TopicsReport::KIND => {
                    let row_count = state.topics.image().partition_count();
                    self.topics_cache.get(&state.shard, row_count, traffic::of_topics(state)).await
                }
                GroupsReport::KIND => {
                    let row_count = groups::row_count(&self.groups);
                    self.groups_cache.get(&state.shard, row_count, groups::report(&self.groups)).await
                }
                QueuesReport::KIND => {
                    let row_count = groups::row_count(&self.groups);
                    self.queues_cache.get(&state.shard, row_count, queues::report(&self.groups)).await
                }
                LocksReport::KIND => {
                    let led = state.share_partitions.all();
                    self.locks_cache.get(&state.shard, led.len(), queues::locks(&led)).await
                }
                kind => return Err(reader.unknown("kind", "a kind of query", kind)),
            })
        })
    }

    fn warnings(self: Rc<Self>) -> LocalBoxFuture<'static, Vec<Finding>> {
        Box::pin(async move {
            if !queues::exist(&self.groups) {
                return Vec::new();
            }

            let fresh = async { queues::warnings(&self.groups).await.encode() };
            let kept = self.warnings_cache.get(&self.groups.state.shard, groups::row_count(&self.groups), fresh).await;
            Body::decode(kept).unwrap_or_default()
        })
    }
}
