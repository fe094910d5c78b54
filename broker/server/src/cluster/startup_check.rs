//! Asks the other nodes whether this node's data directory is outdated, before the startup modifies it (rule G27). It
//! also finds members whose addresses have changed. Runs on shard 0.
//!
//! The check sends a hello without an id, like a node that wants to join. Each side then sends its testimony, which is
//! what it knows about the history of both nodes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use ouzel_broker_core::history::{HistoryComparison, outdated_peers};
use ouzel_broker_core::{MetadataImage, Registration};
use ouzel_protocol::peer::{Hello, HistoryReport, HistoryStatus, Message};
use ouzel_protocol::{ErrorCode, FeatureLevel, MetadataVersion, ReplicaId, SetId, ShardIndex};
use ouzel_runtime::{Shard, timeout_at};

use super::join::JoinError;
use super::member::ShardPeers;
use super::metadata_copy;
use crate::config::setup::SharedHistory;
use crate::net::join_list::JoinList;
use crate::peers::call::{CallError, PeerCall};
use crate::peers::callers::{Callers, PeerPort};
use crate::peers::calls::GetMetadata;
use crate::peers::link::{respond_once, response};
use crate::peers::links::Peer;
use crate::peers::proof;
use crate::peers::wire::{HELLO_BYTES_MAX, Wire};
use crate::security::node_security::Security;

/// Longest delay of a usual start by a silent node. The hellos of the links repeat the check.
const BRIEF_WAIT: Duration = Duration::from_millis(250);
/// Longest wait for one node in all other cases.
const WAIT: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(100);
/// Roll calls after which a link cannot belong to a process that has ended. Counts no time, because of freezes.
const LINKED_CALLS_MAX: usize = 50;
const LOG_PAUSE: Duration = Duration::from_secs(5);
const SEARCH_PAUSE: Duration = Duration::from_millis(500);

/// A member that starts.
pub(crate) struct StartupCheck<'a> {
    pub(crate) id: ReplicaId,
    pub(crate) port: PeerPort<'a>,
    pub(crate) list: &'a JoinList,
    /// The metadata in its data directory.
    pub(crate) known: &'a MetadataImage,
    pub(crate) registration: &'a Registration,
    pub(crate) history: &'a SharedHistory,
}

/// The way in which the directory of a member goes on.
pub(crate) enum Resumption {
    /// It stays the member that it was.
    AsBefore,
    /// It has joined the cluster with this metadata as a new member.
    AsNewMember(MetadataImage),
    /// It must install this newer metadata of another copy, and ask again.
    AfterInstall(MetadataImage),
}

/// The responses to one startup check.
#[derive(Default)]
struct StartupResponses {
    testimonies: Vec<HistoryReport>,
    is_removed: bool,
}

impl StartupCheck<'_> {
    /// Changes the standing of the history if a peer refutes it. Fails if this member runs already.
    pub(crate) async fn check(&self) -> Result<(), JoinError> {
        let node = self.id.node();
        let announced = self.known.node(node).map(|start| start.incarnation).unwrap_or_default();
        let is_running = |theirs: &HistoryReport| theirs.is_linked && theirs.of_receiver.is_some();
        for _ in 0..LINKED_CALLS_MAX {
            let roll = self.call_all(BRIEF_WAIT).await;
            for theirs in &roll.testimonies {
                let mut history = self.history.lock();
                if let HistoryComparison::OwnIsOld(lacked) = history.judge(theirs) {
                    let peer = theirs.replica.node().0;
                    tracing::warn!(peer, "the data directory is an old disk snapshot: a peer has seen a newer state");
                    history.refute(lacked, announced);
                    return Ok(());
                }
            }
            if !roll.testimonies.iter().any(is_running) {
                return Ok(());
            }
            self.port.shard.sleep(RETRY).await;
        }
        Err(JoinError::Refused(format!(
            "node {node} is running, so this data directory is a clone; stop the original first, or start this node \
             with an empty directory and another --node-id"
        )))
    }

    /// Waits until all members turn out to be outdated, and notes in the history that they restore the cluster. All
    /// take the newest metadata first: it may be that of a learner, and no node may replay a move whose records are
    /// gone.
    pub(crate) async fn await_restore(&self) -> Result<Resumption, JoinError> {
        let shard = self.port.shard;
        let members = self.known.plan(SetId::METADATA);
        let mut logged = shard.now();
        loop {
            let StartupResponses { testimonies, .. } = self.call_unless_removed().await?;
            if self.history.lock().restore(self.id, self.known.version(), &members, &testimonies) {
                return Ok(Resumption::AsBefore);
            }
            let peers = outdated_peers(self.id, &members, &testimonies);
            if let Some(newest) = peers.into_iter().flatten().map(|theirs| theirs.metadata_version).max()
                && newest > self.known.version()
                && let Some(image) = self.copy_metadata(newest).await
            {
                return Ok(Resumption::AfterInstall(image));
            }
            if shard.now() >= logged + LOG_PAUSE {
                logged = shard.now();
                self.log_wait(&testimonies);
            }
            shard.sleep(RETRY).await;
        }
    }

    /// Fails if a peer says that this member was removed.
    pub(crate) async fn check_membership(&self) -> Result<(), JoinError> {
        self.call_unless_removed().await.map(drop)
    }

    /// Responds to the roll calls of other nodes during `work`.
    pub(crate) async fn responding<T>(&self, work: impl Future<Output = T>) -> T {
        // Futures with TLS handshakes are large, and an unoptimized build copies them in each frame of the stack.
        match select(Box::pin(work), Box::pin(self.respond_to_all())).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right((never, _)) => match never {},
        }
    }

    fn log_wait(&self, testimonies: &[HistoryReport]) {
        let outdated = testimonies.iter().filter(|theirs| theirs.standing != HistoryStatus::Member);
        let outdated: BTreeSet<_> =
            outdated.map(|theirs| theirs.replica).chain([self.id]).map(|id| id.node().0).collect();
        let others = self.known.members().keys().filter(|node| **node != self.id.node());
        let silent = others.filter(|node| testimonies.iter().all(|theirs| theirs.replica.node() != **node));
        let silent: Vec<_> = silent.map(|node| node.0).collect();
        tracing::warn!(
            ?outdated,
            ?silent,
            "this data directory is a copy or an old snapshot, so the node is waiting: start all other nodes. If you \
             only moved the directory, pass --moved. If most nodes are outdated, put their newest directories back, or \
             stop all nodes and start each one with --restored, which loses any records that are in none of the \
             directories. If a directory is missing or that does not help, use `ouzel cluster recover`"
        );
    }

    async fn call_unless_removed(&self) -> Result<StartupResponses, JoinError> {
        Some(self.call_all(WAIT).await).filter(|roll| !roll.is_removed).ok_or(JoinError::Removed(self.id.node()))
    }

    /// Returns the nodes of `--join`, and the addresses in the metadata. The originals of copies may still run there.
    fn addresses(&self) -> BTreeSet<(&str, u16)> {
        let listed = self.list.others.iter().map(|(host, port)| (host.as_str(), *port));
        let known = self.known.members().values().map(|member| member.registration.first_peer_address());
        listed.chain(known).filter(|address| *address != self.registration.first_peer_address()).collect()
    }

    /// Returns the metadata of the first node that has this version.
    async fn copy_metadata(&self, version: MetadataVersion) -> Option<MetadataImage> {
        let PeerPort { shard, security, .. } = self.port;
        let ask = async |address| {
            let (wire, ..) = greet(shard, security, self.known, address).await.ok()?;
            metadata_copy::ask(wire, self.known.cluster_id()?, version).await.ok()?.ok()
        };
        for address in self.addresses() {
            if let Ok(Some(image)) = timeout_at(shard, shard.now() + WAIT, ask(address)).await {
                return Some(image);
            }
        }
        None
    }

    async fn call_all(&self, wait: Duration) -> StartupResponses {
        let shard = self.port.shard;
        let deadline = shard.now() + wait;
        let calls = self.addresses().into_iter().map(|address| timeout_at(shard, deadline, self.call(address)));
        let mut roll = StartupResponses::default();
        for message in join_all(calls).await.into_iter().flatten().flatten() {
            match message {
                Message::HistoryReport(theirs) => roll.testimonies.push(theirs),
                Message::Refusal(_) => roll.is_removed = true,
                _ => {}
            }
        }
        roll
    }

    /// Returns the last message of the member at an address.
    async fn call(&self, address: (&str, u16)) -> io::Result<Message> {
        let (mut wire, id, _) = greet(self.port.shard, self.port.security, self.known, address).await?;
        wire.send(self.testify(id)).await?;
        wire.receive(HELLO_BYTES_MAX).await
    }

    async fn respond_to_all(&self) -> Infallible {
        let shard = self.port.shard;
        let own = Hello { replica: Some(self.id), ..hello(self.known) };
        let mut callers = Callers::new(self.port);
        loop {
            let (wire, theirs) = callers.next().await;
            if theirs.replica.is_none() && [0, own.cluster_id].contains(&theirs.cluster_id) {
                // The caller tries again.
                let _ = timeout_at(shard, shard.now() + WAIT, self.respond(wire, own)).await;
            }
        }
    }

    async fn respond(&self, mut wire: Wire, own: Hello) -> io::Result<()> {
        wire.send(Message::Hello(own)).await?;
        match wire.receive(HELLO_BYTES_MAX).await? {
            Message::HistoryReport(theirs) => wire.send(self.testify(theirs.replica)).await,
            Message::Request(request) if request.call == GetMetadata::NUMBER => {
                respond_once(&wire, request, async |call| metadata_copy::snapshot(self.known, call)).await
            }
            Message::Request(request) => {
                let reason = format!("node {} is not ready yet: see its log", self.id.node());
                wire.send(response(request.id, Err(CallError::new(ErrorCode::NotEnoughReplicas, reason)))).await
            }
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    fn testify(&self, to: ReplicaId) -> Message {
        Message::HistoryReport(self.history.lock().testify(self.id, self.known.version(), to))
    }
}

/// Looks for the members at the addresses of `--join` until the cluster knows this start. If most members have new
/// addresses, no majority could register them otherwise.
pub(super) async fn search(member: Rc<ShardPeers>) {
    let state = &member.state;
    let shard = &state.shard;
    let find = async |address: &(String, u16)| {
        let image = state.topics.image();
        let greeting = greet(shard, &state.security, &image, (&address.0, address.1));
        if let Ok(Ok((_, id, theirs))) = timeout_at(shard, shard.now() + WAIT, greeting).await {
            member.found.borrow_mut().insert(Peer { node: id.node(), shard: theirs.shard }, address.clone());
        }
    };
    let started = || state.topics.until(|| state.topics.leaders().is_started);
    while timeout_at(shard, shard.now() + SEARCH_PAUSE, started()).await.is_err() {
        join_all(member.list.others.iter().map(&find)).await;
    }
    member.found.take();
}

/// Exchanges hellos with the node at an address. Fails unless that node is a member of the same cluster.
async fn greet(
    shard: &Shard,
    security: &Security,
    known: &MetadataImage,
    (host, port): (&str, u16),
) -> io::Result<(Wire, ReplicaId, Hello)> {
    let own = hello(known);
    let mut wire = Wire::new(proof::as_dialer(shard, security, proof::connect(shard, host, port).await?).await?);
    wire.send(Message::Hello(own)).await?;
    match wire.receive(HELLO_BYTES_MAX).await? {
        Message::Hello(theirs @ Hello { replica: Some(id), .. }) if theirs.cluster_id == own.cluster_id => {
            Ok((wire, id, theirs))
        }
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

fn hello(known: &MetadataImage) -> Hello {
    let cluster_id = known.cluster_id().map_or(0, |id| id.0);
    Hello { cluster_id, replica: None, shard: ShardIndex(0), level: FeatureLevel::newest() }
}
