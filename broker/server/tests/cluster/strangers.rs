//! Tests the peer port with programs that speak the peer protocol but must not get a link, because they are not members
//! (rule G26), are too old, or open only one of a link's two connections.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use ouzel_broker::StartError;
use ouzel_broker_core::history::History;
use ouzel_protocol::peer::{
    Caller, Destination, Hello, Hop, Message, PEER_HEADER_BYTES, Payload, PeerHeader, Request, decode_frame,
    encode_frame,
};
use ouzel_protocol::{ErrorCode, FeatureLevel, MetadataVersion, NodeId, ReplicaId, ShardIndex};

use crate::nodes::Nodes;
use crate::support;

#[test]
fn a_program_that_is_no_member_gets_no_link() {
    let nodes = Nodes::new([1; 3]);
    nodes.settle();
    let address = nodes.broker(0).addresses().peer().expect("a peer port");
    let hello = hello_for(address);
    for id in [ReplicaId::first(NodeId(77)), ReplicaId::first(NodeId(1)).next()] {
        let mut stream = support::raw(address);
        let destination = Destination::Shard(ShardIndex(0));
        let request = Request { id: 1, call: 11, destination, hop: Hop::Direct, body: Payload::default() };
        let greeting = Message::Hello(Hello { replica: Some(id), ..hello });
        send(&mut stream, [greeting, testimony(id), Message::Ping, Message::Request(request)]);
        assert!(matches!(receive(&mut stream), Some(Message::Hello(_))));
        assert!(matches!(receive(&mut stream), Some(Message::HistoryReport(_))));
        assert_eq!(receive(&mut stream), None, "{id:?}");
    }
}

/// A node does not dial while it has a lane.
#[test]
fn a_lane_ends_if_the_other_one_does_not_come() {
    let mut nodes = Nodes::new([1; 3]);
    nodes.settle();
    nodes.stop(1);
    nodes.settle();
    let address = nodes.broker(0).addresses().peer().expect("a peer port");
    let mut stream = support::raw(address);
    let hello = Hello { replica: Some(ReplicaId::first(NodeId(1))), ..hello_for(address) };
    send(&mut stream, [Message::Hello(hello), testimony(ReplicaId::first(NodeId(1))), Message::Bulk]);
    assert!(matches!(receive(&mut stream), Some(Message::Hello(_))));
    assert!(matches!(receive(&mut stream), Some(Message::HistoryReport(_))));
    let mut pings = 0;
    while receive(&mut stream).is_some() {
        pings += 1;
        assert!(pings < 40, "the lane stays");
        // The node may have closed the connection.
        let _ = stream.write_all(&frames([Message::Ping]));
    }
    assert!(pings > 0, "the node took the lane");
}

#[test]
fn a_request_with_an_impossible_route_gets_an_error() {
    // Rows of `peers/calls.rs`. The first may be relayed, and the second may not.
    const GET_MOVE_PROGRESS: u8 = 31;
    const GET_METADATA: u8 = 3;
    /// A length and a version. `GetMoveProgress` has no fields, so it skips them.
    const BODY: &[u8] = &[8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

    let mut nodes = Nodes::new([1; 3]);
    nodes.settle();
    nodes.stop(1);
    nodes.settle();
    let address = nodes.broker(0).addresses().peer().expect("a peer port");
    let relayed_from = |node| Hop::FromRelay(Caller { node: NodeId(node), is_plain: true });

    for (call, shard, hop, expected) in [
        (GET_MOVE_PROGRESS, 0, Hop::Direct, ErrorCode::None),
        (GET_MOVE_PROGRESS, 0, Hop::ToRelay(NodeId(2)), ErrorCode::None),
        (GET_MOVE_PROGRESS, 0, relayed_from(2), ErrorCode::None),
        (GET_METADATA, 0, Hop::Direct, ErrorCode::None),
        (u8::MAX, 0, Hop::Direct, ErrorCode::InvalidRequest),
        (GET_MOVE_PROGRESS, 77, Hop::Direct, ErrorCode::ShardUnavailable),
        (GET_MOVE_PROGRESS, 0, Hop::ToRelay(NodeId(77)), ErrorCode::RequestTimedOut),
        (GET_MOVE_PROGRESS, 0, relayed_from(0), ErrorCode::InvalidRequest),
        (GET_METADATA, 0, Hop::ToRelay(NodeId(2)), ErrorCode::InvalidRequest),
        (GET_METADATA, 0, relayed_from(2), ErrorCode::InvalidRequest),
    ] {
        let id = ReplicaId::first(NodeId(1));
        let hello = Message::Hello(Hello { replica: Some(id), ..hello_for(address) });
        let destination = Destination::Shard(ShardIndex(shard));
        let request = Message::Request(Request { id: 1, call, destination, hop, body: Payload::new(BODY) });
        let mut stream = support::raw(address);
        send(&mut stream, [hello, testimony(id), Message::Ping, request]);

        let error = std::iter::from_fn(|| receive(&mut stream)).find_map(|message| match message {
            Message::Response(response) => Some(response.error),
            _ => None,
        });
        assert_eq!(error, Some(expected), "call {call} to shard {shard} as {hop:?}");
    }
}

#[test]
fn a_peer_below_the_oldest_level_is_neither_joined_nor_admitted() {
    let older = Hello { cluster_id: 0, replica: None, shard: ShardIndex(0), level: FeatureLevel(4) };
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let mut nodes = Nodes::unstarted([1; 3]);
    nodes.configs[0].cluster.join = vec![("127.0.0.1".to_owned(), listener.local_addr().expect("bound").port())];
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            if receive(&mut stream).is_some() {
                send(&mut stream, [Message::Hello(older)]);
            }
        }
    });
    let error = nodes.try_start(0).expect_err("the other node is too old");
    assert!(matches!(&error, StartError::Join(reason) if reason.contains("feature level 4")), "{error}");

    nodes.configs[0].cluster.join.clear();
    nodes.start(0);
    let mut stream = support::raw(nodes.broker(0).addresses().peer().expect("a peer port"));
    send(&mut stream, [Message::Hello(older)]);
    let Some(Message::Refusal(refusal)) = receive(&mut stream) else { panic!("the node refuses") };
    assert!(refusal.is_final && refusal.reason.contains("only supports up to 4"), "{refusal:?}");
}

/// Returns a hello without an id, for the cluster of the node at `address`.
fn hello_for(address: SocketAddr) -> Hello {
    let hello = Hello { cluster_id: 0, replica: None, shard: ShardIndex(0), level: FeatureLevel::newest() };
    let mut asking = support::raw(address);
    send(&mut asking, [Message::Hello(hello)]);
    let Some(Message::Hello(theirs)) = receive(&mut asking) else { panic!("a node greets a node that may join") };
    Hello { cluster_id: theirs.cluster_id, ..hello }
}

/// Returns the testimony of a member without a history.
fn testimony(id: ReplicaId) -> Message {
    Message::HistoryReport(History::default().testify(id, MetadataVersion(0), id))
}

fn frames(messages: impl IntoIterator<Item = Message>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for mut message in messages {
        encode_frame(&mut message, &mut bytes);
        message.payloads().for_each(|payload| bytes.extend_from_slice(payload.bytes()));
    }
    bytes
}

fn send(stream: &mut TcpStream, messages: impl IntoIterator<Item = Message>) {
    stream.write_all(&frames(messages)).expect("the node reads");
}

/// Returns the next message, or `None` at the end of the connection.
fn receive(stream: &mut TcpStream) -> Option<Message> {
    let mut head = [0; PEER_HEADER_BYTES];
    stream.read_exact(&mut head).ok()?;
    let header = PeerHeader::parse(&head, usize::MAX).expect("a header");
    let mut body = vec![0; header.body_bytes];
    stream.read_exact(&mut body).expect("a whole frame");
    Some(decode_frame(&header, &body.into()).expect("a message"))
}
