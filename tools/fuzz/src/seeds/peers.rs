//! Seeds of the protocol between nodes: a frame of every kind, and the bodies of payloads.

use ouzel_broker_core::history::History;
use ouzel_protocol::batch::parse_header;
use ouzel_protocol::native::Field;
use ouzel_protocol::peer::*;
use ouzel_protocol::{ErrorCode, MetadataVersion, NodeId, Offset, PartitionId, ReplicaId, SetId, ShardIndex};

const REPLICA: ReplicaId = ReplicaId::first(NodeId(1));

pub(super) fn of(target: &str) -> Option<Vec<Vec<u8>>> {
    let partitions = vec![Extent { partition: PartitionId(1), from: Offset(2), end: Offset(9) }];
    let mut body = Vec::new();
    match target {
        "peer-frame" => return Some(messages().into_iter().map(frame).collect()),
        "peer-compacted-request" => {
            let partitions = vec![CompactedPartition { partition: PartitionId(1), awaited: Offset(2) }];
            CompactedRequest { partitions }.write(&mut body);
        }
        "peer-digests" => {
            let digests = vec![Digest { offset: Offset(2), content: 7, key: Some(8), is_tombstone: true }];
            DigestResponse { digests, ..DigestResponse::default() }.write(&mut body);
        }
        "peer-operations" => body = two_operations(),
        "peer-commands" => super::metadata::cluster_commands().write(&mut body),
        "peer-manifest" => Manifest { version: MetadataVersion(4), token: 7, partitions }.write(&mut body),
        "peer-list-request" => ListRequest { set: SetId(1), index: 4, copied: Some(7) }.write(&mut body),
        "peer-copy-request" => {
            CopyRequest { version: MetadataVersion(4), bytes_max: 4096, partitions }.write(&mut body)
        }
        "peer-report" => report().write(&mut body),
        _ => return None,
    }
    Some(vec![body])
}

pub(super) fn state() -> ReplicaState {
    let members = Members { voters: vec![REPLICA], learners: vec![REPLICA.next()] };
    ReplicaState { term: 3, vote: Some(REPLICA), commit: 5, applied: 4, applied_term: 2, members, ..Default::default() }
}

pub(super) fn entry() -> LogEntry {
    LogEntry { term: 3, is_membership: false, body: Payload::new(two_operations()) }
}

fn report() -> NodeReport {
    let faults = vec![Fault::DiskFails(Reason::from(&"e")), Fault::Unreachable((NodeId(1), ShardIndex(2)))];
    NodeReport { version: MetadataVersion(4), disk: None, led: Vec::new(), faults }
}

fn two_operations() -> Vec<u8> {
    let batch = super::store::stored(20);
    let mut body = Vec::new();
    write_batch(PartitionId(2), &parse_header(&batch).expect("it was built"), &batch, &mut body);
    write_log_start(PartitionId(2), Offset(10), &mut body);
    body
}

fn messages() -> Vec<Message> {
    let set = SetId(1);
    let body = Payload::new("body");
    let raft = |kind, entries, snapshot| {
        Message::Raft(RaftMessage {
            set,
            kind,
            from: REPLICA,
            to: REPLICA.next(),
            term: 3,
            log_term: 2,
            index: 4,
            commit: 4,
            commit_term: 2,
            reject: false,
            reject_hint: 0,
            is_leadership_transfer: false,
            records_differ: false,
            is_recovering: false,
            is_busy: false,
            is_full: false,
            wants_receipt: false,
            has_crashed: false,
            sent_ms: 77,
            echoed_ms: 0,
            transfer_deadline_ms: 0,
            min_matched: 3,
            entries,
            snapshot,
        })
    };
    let snapshot = Snapshot { index: 4, term: 2, members: state().members, content: body.clone() };
    let status = SetStatus {
        set,
        term: 3,
        sequence: 1,
        leader: Some(NodeId(1)),
        in_sync: vec![NodeId(1)],
        lag_entries: 2,
        changed: MetadataVersion(3),
    };
    vec![
        Message::Hello(Hello { cluster_id: 7, replica: Some(REPLICA), shard: ShardIndex(1), level: 2.into() }),
        Message::Refusal(Refusal { is_final: true, reason: "replaced".to_owned() }),
        Message::Ping,
        raft(RaftKind::Append, vec![entry(), entry()], None),
        raft(RaftKind::Snapshot, Vec::new(), Some(snapshot)),
        Message::Gossip(Gossip { version: MetadataVersion(4), sets: vec![status], linked: vec![NodeId(2)] }),
        Message::Bulk,
        Message::HistoryReport(History::default().testify(REPLICA, MetadataVersion(4), REPLICA)),
        Message::Step(Default::default()),
        Message::Relay(Relay::of(NodeId(1), NodeId(2), Message::Ping)),
        Message::Request(Request {
            id: 1,
            call: 11,
            destination: Destination::LeaderOf(PartitionId(1)),
            hop: Hop::FromRelay(Caller { node: NodeId(2), is_plain: true }),
            body: body.clone(),
        }),
        Message::Response(Response { id: 1, error: ErrorCode::NotLeader, body }),
    ]
}

fn frame(mut message: Message) -> Vec<u8> {
    let mut out = Vec::new();
    encode_frame(&mut message, &mut out);
    message.payloads().for_each(|payload| out.extend_from_slice(payload.bytes()));
    out
}
