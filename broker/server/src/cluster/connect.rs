//! Opens a shard's links to other nodes and dispatches the messages that arrive on them.
//!
//! Both sides dial, because it is possible that only one of them knows the other's address. The node with the lower id
//! lets the other one try first. The dialer opens the control lane and then the bulk lane, and a newer connection
//! always replaces an older one.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future;
use ouzel_broker_core::MetadataImage;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Caller, Hello, HistoryReport, Message, Refusal};
use ouzel_protocol::{FeatureLevel, NodeId, ReplicaId, SetId, ShardIndex};
use ouzel_runtime::{Listener, Socket, timeout_at};

use super::member::{REMOVED, REPLACED, ShardPeers};
use super::{bootstrap, gossip, history, join, metadata_copy, relay, strangers};
use crate::net::unauthenticated_connections::{HandshakePermit, UnauthenticatedConnections};
use crate::peers::call::PeerCall;
use crate::peers::calls::{GetMetadata, JoinCluster};
use crate::peers::lane::Lane;
use crate::peers::link::{respond_once, response};
use crate::peers::links::Peer;
use crate::peers::proof;
use crate::peers::session::Session;
use crate::peers::wire::{HELLO_BYTES_MAX, Wire};
use crate::shard::state::ShardState;

/// Longest time from a connect to the end of both hellos.
const HELLO_WAIT: Duration = Duration::from_secs(1);
/// The first pause between two attempts. The port of a killed process closes a moment after its connections.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Time in which the node with the lower id only checks whether the port is open.
const COURTESY: Duration = Duration::from_millis(250);
/// Time for which Kafka's clients are still told of a node without a link. librdkafka asks for leaders every second.
const DEPARTURE: Duration = Duration::from_millis(1_500);

/// Accepts peers. Connections that are no links yet are counted apart, so that strangers keep no peer out.
pub(super) async fn accept(member: Rc<ShardPeers>, listener: Listener) {
    let shard = &member.state.shard;
    let unauthenticated = Rc::<UnauthenticatedConnections>::default();
    loop {
        let Ok((socket, address)) = listener.accept().await else {
            shard.sleep(PAUSE_MAX).await;
            continue;
        };
        let handshake_permit =
            unauthenticated.enter(&socket, member.state.connection_limits.descriptors.get().greetings);
        let member = Rc::clone(&member);
        shard.spawn(async move {
            if let Err(error) = greet(&member, socket, handshake_permit).await {
                tracing::debug!(%address, %error, "a connection to the port of peers has ended early");
            }
        });
    }
}

/// Checks the proof, exchanges hellos and serves the connection. It counts as no link until `handshake_permit` is
/// dropped.
async fn greet(member: &Rc<ShardPeers>, socket: Socket, handshake_permit: HandshakePermit) -> io::Result<()> {
    let ShardState { shard, security, .. } = &*member.state;
    let deadline = shard.now() + proof::patience(security, HELLO_WAIT);
    let proven = timeout_at(shard, deadline, proof::as_listener(security, socket)).await;
    let mut wire = Wire::new(proven.map_err(io::Error::other)??);
    let receive = async |wire: &mut Wire| {
        timeout_at(shard, deadline, wire.receive(HELLO_BYTES_MAX)).await.map_err(io::Error::other)?
    };
    let Message::Hello(theirs) = receive(&mut wire).await? else { return Err(io::ErrorKind::InvalidData.into()) };
    if let Some(refusal) = refusal(member, &theirs) {
        bootstrap::hear(member, &theirs, wire.peer());
        return wire.send(Message::Refusal(refusal)).await;
    }
    let greeted = member.state.topics.image();
    wire.send(hello(member)).await?;
    let Some(replica) = theirs.replica else {
        let request = receive(&mut wire).await?;
        return respond_before_link(member, &greeted, &wire, request).await;
    };
    drop(greeted);

    let exchange = exchange_testimonies(member, &mut wire, replica);
    let testimony = timeout_at(shard, deadline, exchange).await.map_err(io::Error::other)??;
    // The dialer may have given up while its connection waited. Its next message shows that it has not.
    let confirmation = receive(&mut wire).await;
    // Old metadata may not know the member that refutes it.
    let is_refuted = history::is_refuted_by(member, &testimony);
    if !is_refuted && !strangers::may_link(&member.state, replica).await {
        return Err(io::ErrorKind::InvalidData.into());
    }
    // A dialer that refutes this node sends no confirmation, so the check comes first.
    history::check(member, &testimony)?;
    let lane = Lane::confirmed_by(&confirmation?).ok_or(io::ErrorKind::InvalidData)?;
    drop(handshake_permit);
    member.levels.borrow_mut().insert(replica.node(), theirs.level);
    serve(member, Peer { node: replica.node(), shard: theirs.shard }, lane, wire).await;
    Ok(())
}

/// Handles the startup check of a node that starts, or its request to join.
async fn respond_before_link(
    member: &ShardPeers,
    greeted: &MetadataImage,
    wire: &Wire,
    request: Message,
) -> io::Result<()> {
    let message = match request {
        Message::HistoryReport(HistoryReport { replica, .. }) if greeted.removed(replica.node()) >= Some(replica) => {
            Message::Refusal(Refusal { is_final: true, reason: REMOVED.to_owned() })
        }
        Message::HistoryReport(HistoryReport { replica, .. }) => history::testify(member, replica),
        Message::Request(request) if request.call == JoinCluster::NUMBER => {
            return respond_once(wire, request, async |call| join::admit(member, greeted, wire, call).await).await;
        }
        _ => return Err(io::ErrorKind::InvalidData.into()),
    };
    wire.send(message).await
}

/// Sends this node's history report, and returns the peer's.
async fn exchange_testimonies(member: &ShardPeers, wire: &mut Wire, peer: ReplicaId) -> io::Result<HistoryReport> {
    wire.send(history::testify(member, peer)).await?;
    match wire.receive(HELLO_BYTES_MAX).await? {
        Message::HistoryReport(theirs) if theirs.replica == peer => Ok(theirs),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

fn hello(member: &ShardPeers) -> Message {
    let state = &member.state;
    Message::Hello(Hello {
        cluster_id: state.cluster_id().0,
        replica: Some(member.id),
        shard: state.index,
        level: FeatureLevel::newest(),
    })
}

fn refusal(member: &ShardPeers, theirs: &Hello) -> Option<Refusal> {
    let state = &member.state;
    let refuse = |reason| Some(Refusal { is_final: false, reason });
    if theirs.cluster_id != state.cluster_id().0 && (theirs.cluster_id != 0 || theirs.replica.is_some()) {
        return refuse(format!("node {} belongs to another cluster, {}", state.node, state.cluster_id()));
    }
    let image = state.topics.image();
    let dismiss = |reason: &str| Some(Refusal { is_final: true, reason: reason.to_owned() });
    if theirs.level < image.level() {
        return dismiss(&format!(
            "the cluster is at feature level {}, but this binary only supports up to {}: install a newer ouzel",
            image.level(),
            theirs.level
        ));
    }
    let replica = theirs.replica?;
    if image.removed(replica.node()) >= Some(replica) {
        return dismiss(REMOVED);
    }
    if image.members().get(&replica.node()).is_some_and(|known| known.id > replica) {
        return dismiss(REPLACED);
    }
    if replica.node() == state.node { refuse(format!("both nodes have the id {}", state.node)) } else { None }
}

/// Keeps the link to a peer connected from now on.
pub(crate) fn keep_connected(member: &Rc<ShardPeers>, peer: Peer) {
    if member.dialed.borrow_mut().insert(peer) {
        member.spawn(dial(Rc::clone(member), peer));
    }
}

/// Ends the links to the nodes that were removed. Their next hellos are refused.
pub(super) fn forget_removed(member: &ShardPeers, image: &MetadataImage) {
    let is_gone = |node: NodeId| image.removed(node).is_some() && !image.members().contains_key(&node);
    member.state.peer_links.close(is_gone);
    member.versions.borrow_mut().retain(|node, _| !is_gone(*node));
    if let Some(metadata) = member.state.replica(SetId::METADATA) {
        metadata.links.borrow_mut().retain(|node, _| !is_gone(*node));
    }
}

/// Keeps a link connected until its node is removed. Tells the replicas if the port refuses after a connection has
/// ended. That happens once for each connection, so a firewall causes no elections.
async fn dial(member: Rc<ShardPeers>, peer: Peer) {
    let state = &member.state;
    let link = member.state.peer_links.link(peer);
    let mut sessions = 0;
    let mut down_since = state.shard.now();
    let mut pause = PAUSE_MIN;
    let mut is_reported = true;
    let mut is_logged = false;
    while state.topics.image().members().contains_key(&peer.node) {
        while link.is_taken() {
            link.ended.notified().await;
        }
        let now = state.shard.now();
        if sessions != link.session_count.get() {
            (sessions, down_since, pause, is_reported, is_logged) =
                (link.session_count.get(), now, PAUSE_MIN, false, false);
        }
        let is_probe = state.node < peer.node && now < down_since + COURTESY;
        match open_lanes(&member, peer, is_probe).await {
            Ok(Some((control, bulk))) => {
                let control = serve(&member, peer, Lane::Control, control);
                future::join(control, serve(&member, peer, Lane::Bulk, bulk)).await;
                pause = PAUSE_MIN;
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && !is_reported && !link.is_taken() => {
                is_reported = true;
                state
                    .replicas
                    .borrow()
                    .values()
                    .for_each(|replica| replica.event(|replica| replica.node_ended(peer.node)));
            }
            Err(error) if !is_logged && peer.shard == ShardIndex(0) && now > down_since + 5 * HELLO_WAIT => {
                is_logged = true;
                tracing::warn!(node = peer.node.0, %error, "a node cannot be reached");
            }
            _ => {}
        }
        state.shard.sleep(pause).await;
        pause = (pause * 3 / 2).min(PAUSE_MAX);
    }
    member.dialed.borrow_mut().remove(&peer);
}

/// Opens the control lane and the bulk lane. Returns `None` if no link is wanted after all.
async fn open_lanes(member: &ShardPeers, peer: Peer, is_probe: bool) -> io::Result<Option<(Wire, Wire)>> {
    let shard = &member.state.shard;
    let open_in_time = async |lane| {
        let opened = timeout_at(
            shard,
            shard.now() + proof::patience(&member.state.security, HELLO_WAIT),
            open(member, peer, lane, is_probe),
        )
        .await;
        opened.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    };
    let Some(control) = open_in_time(Lane::Control).await? else { return Ok(None) };
    Ok(open_in_time(Lane::Bulk).await?.map(|bulk| (control, bulk)))
}

/// Connects and exchanges hellos. Returns `None` if no connection is wanted after all.
async fn open(member: &ShardPeers, peer: Peer, lane: Lane, is_probe: bool) -> io::Result<Option<Wire>> {
    let image = member.state.topics.image();
    let Some(known) = image.members().get(&peer.node) else { return Ok(None) };
    let (host, ports) = known.registration.peer_address();
    let Some(port) = ports.get(usize::from(peer.shard.0)) else { return Ok(None) };
    let ShardState { shard, security, .. } = &*member.state;
    let (host, port) = member.found.borrow().get(&peer).cloned().unwrap_or_else(|| (host.to_owned(), *port));
    let socket = proof::connect(shard, &host, port).await?;
    if is_probe {
        return Ok(None);
    }
    let mut wire = Wire::new(proof::as_dialer(shard, security, socket).await?);
    wire.send(hello(member)).await?;
    let is_expected = |theirs: &Hello| {
        theirs.replica.map(|id| Peer { node: id.node(), shard: theirs.shard }) == Some(peer)
            && refusal(member, theirs).is_none()
    };
    match wire.receive(HELLO_BYTES_MAX).await? {
        Message::Hello(theirs @ Hello { replica: Some(replica), .. }) if is_expected(&theirs) => {
            history::check(member, &exchange_testimonies(member, &mut wire, replica).await?)?;
            if member.state.peer_links.link(peer).is_taken() {
                return Ok(None);
            }
            member.levels.borrow_mut().insert(peer.node, theirs.level);
            wire.send(lane.confirmation()).await.map(|()| Some(wire))
        }
        Message::Refusal(Refusal { is_final, reason }) => {
            if is_final {
                member.leave(&reason);
            }
            Err(io::Error::other(reason))
        }
        Message::Request(request) if request.call == GetMetadata::NUMBER => {
            respond_once(&wire, request, async |call| metadata_copy::snapshot(&image, call)).await.map(|()| None)
        }
        _ => Err(io::Error::other(format!("a different node is listening on {host}:{port}"))),
    }
}

/// Handles the messages of a connection until it ends.
async fn serve(member: &Rc<ShardPeers>, peer: Peer, lane: Lane, wire: Wire) {
    let state = &member.state;
    let link = member.state.peer_links.link(peer);
    let session = link.attach(lane, &wire);
    let is_first = (state.index, peer.shard) == (ShardIndex(0), ShardIndex(0));
    if is_first && link.is_up() {
        tracing::info!(node = peer.node.0, "connected to a node");
        state.topics.hear(|leaders| {
            leaders.linked.insert(peer.node);
            leaders.relayed.remove(&peer.node);
        });
        link.send(Message::Gossip(gossip::news(state)));
        // The leader of the metadata may be a node that this one has not heard of yet.
        state.replica(SetId::METADATA).map(|metadata| metadata.links.borrow_mut().insert(peer.node, Rc::clone(&link)));
    }
    let shards = (&state.shard, state.links.len());
    let reason =
        link.run(shards, &state.security, &session, wire, |message| handle(member, peer, &session, message)).await;
    state.replicas.borrow().values().for_each(|replica| replica.event(|replica| replica.unreachable(peer.node)));
    if is_first && !link.is_up() && state.topics.leaders().linked.contains(&peer.node) {
        tracing::warn!(node = peer.node.0, %reason, "lost the connection to a node");
        note_departure(member, peer);
    }
}

/// Notes that a node has no link any more. It counts as departed for [`DEPARTURE`].
fn note_departure(member: &Rc<ShardPeers>, peer: Peer) {
    member.state.topics.hear(|leaders| {
        leaders.linked.remove(&peer.node);
        leaders.departed.insert(peer.node);
    });
    // Only gossip that is relayed from now on shows that the node is still running. Otherwise a node that has just died
    // would count as reachable through a third one for a moment, and could be given new partitions.
    if !Mutation::OldGossipCounts.is_active() {
        member.relayed_at.borrow_mut().remove(&peer.node);
    }
    member.version_heard.notify_all();
    let state = Rc::clone(&member.state);
    let link = member.state.peer_links.link(peer);
    let sessions = link.session_count.get();
    member.state.shard.spawn(async move {
        state.shard.sleep(DEPARTURE).await;
        // A later disconnect has its own timer.
        if link.is_up() || link.session_count.get() == sessions {
            state.topics.hear(|leaders| _ = leaders.departed.remove(&peer.node));
        }
    });
}

fn handle(member: &Rc<ShardPeers>, peer: Peer, session: &Rc<Session>, message: Message) {
    match message {
        Message::Raft(message) if message.from.node() == peer.node => {
            if let Some(replica) = member.state.replica(message.set) {
                replica.step(message);
            }
        }
        Message::Readers(set) => member.state.replica(set).iter().for_each(|replica| replica.hear_of_readers()),
        Message::Step(mark) => member.history.lock().hear_step(peer.node, mark),
        Message::Gossip(news) => gossip::hear(member, peer.node, news),
        Message::Relay(relay) if member.state.index == ShardIndex(0) => {
            if let Some((origin, message)) = relay::pass(member, peer.node, relay) {
                handle(member, Peer::first(origin), session, message);
            }
        }
        Message::Request(request) => {
            let state = Rc::clone(&member.state);
            let session = Rc::clone(session);
            member.state.shard.spawn(async move {
                let id = request.id;
                let sender = Caller { node: peer.node, is_plain: session.is_plain() };
                session.send(response(id, state.rpc().receive(request, sender).await));
            });
        }
        _ => {}
    }
}
