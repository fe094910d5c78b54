//! The messages between nodes. Their tables are their layouts.

use bytes::Bytes;

use crate::crc::crc32c;
use crate::error_code::ErrorCode;
use crate::ids::{
    FeatureLevel, Incarnation, MetadataVersion, NodeId, Offset, PartitionId, ReplicaId, SetId, ShardIndex,
};
use crate::native::table::{choices, structures};
use crate::native::{DecodeError, Field, Reader};

choices! {
    /// The content of a frame.
    Message {
        1: Hello(hello: Hello);
        /// The response to a hello that is not accepted.
        2: Refusal(refusal: Refusal);
        /// Shows that a quiet link is alive.
        3: Ping;
        4: Raft(raft: RaftMessage);
        5: Gossip(gossip: Gossip);
        6: Request(request: Request);
        7: Response(response: Response);
        /// Follows the hellos instead of a ping, if the connection is for entries and other large messages.
        8: Bulk;
        9: Relay(relay: Relay);
        /// Tells the leader of a set that clients read at this follower, which therefore needs each commit at once.
        10: Readers(set: SetId);
        /// Follows the hellos.
        11: HistoryReport(testimony: HistoryReport);
        /// The new end of the sender's history.
        12: Step(mark: HistoryMark);
    }

    /// The right of a data directory to take part as the member that it once was.
    #[derive(Copy)]
    HistoryStatus {
        /// Nothing is known against the directory.
        1: Member;
        /// The directory is a copy, or a peer knows a later mark of its member.
        2: Outdated;
        /// The directory was outdated, and has served before a peer could tell.
        3: Forked;
        /// All members were outdated, and go on together. The directory has not completed that start yet.
        4: Restored;
    }

    /// The kinds of messages in Raft.
    #[derive(Copy)]
    RaftKind {
        1: Append;
        2: AppendResponse;
        3: Heartbeat;
        4: HeartbeatResponse;
        5: PreVote;
        6: PreVoteResponse;
        7: Vote;
        8: VoteResponse;
        9: Snapshot;
        /// Tells a follower to take over.
        10: TimeoutNow;
        /// Says that the sender may have lost writes, and asks for the receiver's term and last entry (rule G17).
        /// Unless it is 0, `commit` is the index that the sender is waiting to see committed.
        11: Inquiry;
        /// Has the last entry in `log_term` and `index`. `commit` is 0 unless the sender is a serving leader.
        12: InquiryResponse;
        /// Says that the sender has the leader's entries up to `index` in memory, and is writing them (rule G33).
        13: Receipt;
        /// Asks where the receiver's log ends, because the sender has crashed (rule G35).
        14: PositionRequest;
        /// Has the same fields as an [`InquiryResponse`](Self::InquiryResponse), and so does the request.
        15: PositionResponse;
    }

    /// The shard that handles a request, on the node that receives it.
    #[derive(Copy)]
    Destination {
        1: Shard(shard: ShardIndex);
        /// The shard that leads a partition.
        2: LeaderOf(partition: PartitionId);
    }

    /// The part of its way that a request is on.
    #[derive(Copy)]
    Hop {
        /// The sender is the caller, and the receiver handles the request.
        1: Direct;
        /// The caller has no link to the target node, so it asks the receiver to pass the request on.
        2: ToRelay(target: NodeId);
        /// The sender passes the request on for this caller.
        3: FromRelay(caller: Caller);
    }
}

structures! {
    /// The first message in each direction of a connection.
    #[derive(Copy)]
    Hello {
        /// 0 if the sender has no cluster yet.
        cluster_id: u128;
        /// `None` if the sender only wants to join.
        replica: Option<ReplicaId>;
        shard: ShardIndex;
        /// The highest level that the sender's binary supports.
        level: FeatureLevel;
    }

    /// The reason why a connection is closed.
    Refusal {
        /// Set if the receiver must stop: it was replaced or removed, or its binary is too old.
        is_final: bool;
        reason: String, cut TEXT_BYTES_MAX;
    }

    /// A moment in the history of a data directory. The directory has stored it before any peer hears of it.
    #[derive(Copy, Default)]
    HistoryMark {
        incarnation: Incarnation;
        /// The random id of the start.
        start: u64;
        /// Rises while the start writes.
        step: u64;
    }

    /// The last mark that a node has heard of a peer.
    #[derive(Copy)]
    ObservedMark {
        replica: ReplicaId;
        mark: HistoryMark;
        /// Set if the node has restored the cluster together with the directory whose history ends at the mark.
        is_restored: bool;
    }

    /// A node's own history, and its knowledge of the receiver's history.
    HistoryReport {
        replica: ReplicaId;
        standing: HistoryStatus;
        metadata_version: MetadataVersion;
        /// The last mark of each recent start, oldest first.
        starts: Vec<HistoryMark>;
        of_receiver: Option<ObservedMark>;
        /// Set if the sender has a link to a process with the receiver's node id.
        is_linked: bool;
    }

    /// A message between two replicas of a set. The fields without a comment are those of Raft.
    RaftMessage {
        set: SetId;
        kind: RaftKind;
        from: ReplicaId;
        to: ReplicaId;
        term: u64;
        log_term: u64;
        index: u64;
        commit: u64;
        commit_term: u64;
        reject: bool;
        reject_hint: u64;
        /// Set in a vote request if the leader has told the candidate to take over.
        is_leadership_transfer: bool;
        /// Set in the response to an append or a heartbeat if a comparison has found that the sender's records differ
        /// from the other replicas', so the leader must not hand over to it (rule G32).
        records_differ: bool;
        /// Set in inquiries, position requests and their responses while the sender may have lost writes (rule G17).
        is_recovering: bool;
        /// Set while the sender wants neither a snapshot nor the leadership, because it is already installing a
        /// snapshot, is not fit to lead, or is stopping.
        is_busy: bool;
        /// Set while the sender takes no new records because of full disks: its own, or a leader's majority.
        is_full: bool;
        /// Set in an append that the follower should confirm with a [`RaftKind::Receipt`] before its fsync.
        wants_receipt: bool;
        /// Set while the sender may be missing entries that were acknowledged early, because it crashed (rule G35).
        has_crashed: bool;
        /// The time at which a leader sent this message, in milliseconds on its own clock. Other senders leave it 0.
        sent_ms: u64;
        /// The latest `sent_ms` that a follower has seen in this term, or 0. It tells the leader how recently the
        /// follower has heard from it, which is what extends the lease.
        echoed_ms: u64;
        /// The time at which the leader gives up on a leadership transfer, on that leader's clock. It is set in a
        /// [`RaftKind::TimeoutNow`] and in the vote requests that follow from it, and is 0 otherwise.
        transfer_deadline_ms: u64;
        /// The index up to which every replica has the log, as far as the sender knows.
        min_matched: u64;
        /// The entries that follow `index`.
        entries: Vec<LogEntry>;
        snapshot: Option<Snapshot>;
    }

    /// An entry in the log of a replica set.
    LogEntry {
        term: u64;
        /// Set if the body is a change of the members.
        is_membership: bool;
        body: Payload;
    }

    /// The members of a replica set.
    #[derive(Default)]
    Members {
        voters: Vec<ReplicaId>;
        learners: Vec<ReplicaId>;
    }

    /// The state of a replica set at an index, for a follower that is too far behind for entries.
    Snapshot {
        index: u64;
        term: u64;
        members: Members;
        /// The metadata, which may be newer than `index`. In other sets it is empty: see [`Manifest`].
        content: Payload;
    }

    /// The durable state of a replica, without its entries.
    #[derive(Default)]
    ReplicaState = "state of a replica" {
        term: u64;
        vote: Option<ReplicaId>;
        commit: u64;
        applied: u64;
        applied_term: u64;
        /// The members as of `applied`.
        members: Members;
        /// The metadata log has at least this version (rule G18). Only the set of the metadata stores one.
        metadata_version: MetadataVersion;
        /// Set while the replica may have lost writes: the highest entry that it knows it had (rule G17).
        recovery: Option<LogPosition>;
        /// Set while entries that were acknowledged early may be missing from this disk. A replica that finds it set
        /// when it starts has crashed (rule G35).
        may_owe_entries: bool;
    }

    /// The end of a log. Of two logs, the one with the higher position is more up to date.
    #[derive(Copy, Default, PartialOrd, Ord)]
    LogPosition {
        term: u64;
        index: u64;
    }

    /// The records that a follower must copy before it installs a snapshot.
    Manifest: extensible = "manifest" {
        /// Partitions that were deleted up to this version are left out.
        version: MetadataVersion;
        /// Names this manifest in the next request.
        token: u64;
        partitions: Vec<Extent>;
    }

    /// A range of offsets in a partition.
    #[derive(Copy)]
    Extent {
        partition: PartitionId;
        from: Offset;
        end: Offset;
    }

    /// The log starts of a replica that takes no entries.
    LogStartsRequest: extensible = "request for log starts" {
        known: Vec<(PartitionId, Offset)>;
    }

    /// News of one node for all others.
    Gossip {
        /// The version of the metadata that all shards of the sender have applied.
        version: MetadataVersion;
        /// Replica sets that the sender leads or has led.
        sets: Vec<SetStatus>;
        /// The nodes to which the sender has a link.
        linked: Vec<NodeId>;
    }

    /// A message that travels through a third node.
    Relay {
        from: NodeId;
        to: NodeId;
        /// The whole frame of the message.
        frame: Payload;
    }

    /// A replica set as the leader of one term sees it.
    SetStatus: extensible {
        set: SetId;
        term: u64;
        /// Rises with each status of the term.
        sequence: u64;
        /// `None` if the leader has resigned.
        leader: Option<NodeId>;
        /// The voters that keep up, the leader included.
        in_sync: Vec<NodeId>;
        /// Committed entries that the slowest replica lacks.
        lag_entries: u64;
        /// The version of the set's last freeze or cutover that the leader knows. Older metadata cannot use this
        /// status.
        changed: MetadataVersion;
    }

    /// A request to a peer.
    Request {
        id: u64;
        /// The number of the call. `broker/server/src/peers/calls.rs` defines the bodies of all calls.
        call: u8;
        destination: Destination;
        hop: Hop;
        body: Payload;
    }

    /// The node that has made a call.
    #[derive(Copy)]
    Caller {
        node: NodeId;
        /// Set if the call came over a link whose other end has not proved the cluster token.
        is_plain: bool;
    }

    /// The response to the request with the same id. After an error, the body is a message for people.
    Response {
        id: u64;
        error: ErrorCode;
        body: Payload;
    }
}

/// A change of a replica's durable state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the comments of the variants name the fields")]
pub enum Write {
    /// Stores an entry in place of all entries from `index` on.
    Entry { index: u64, entry: LogEntry },
    /// Stores the state, and drops the applied entries. A snapshot drops all entries.
    State { state: ReplicaState, is_snapshot: bool },
}

impl Write {
    /// Returns the most bytes that the entry's body or the encoded state has.
    pub fn bytes_max(&self) -> usize {
        match self {
            Self::Entry { entry, .. } => entry.body.length,
            Self::State { state: ReplicaState { members, .. }, .. } => {
                let ids = 1 + members.voters.len() + members.learners.len();
                ReplicaState::BYTES_MIN + LogPosition::BYTES_MIN + ReplicaId::BYTES_MIN * ids
            }
        }
    }
}

/// Bytes that travel behind their message, without a copy. The message has their length and their CRC-32C.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Payload {
    pub(super) bytes: Bytes,
    pub(super) length: usize,
    pub(super) checksum: u32,
}

impl Payload {
    /// Takes bytes and computes their checksum.
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self { length: bytes.len(), checksum: crc32c(&bytes), bytes }
    }

    /// Takes the bytes and the checksum of an earlier payload.
    pub fn from_parts(bytes: Bytes, checksum: u32) -> Self {
        Self { length: bytes.len(), checksum, bytes }
    }

    /// Returns the bytes.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the CRC-32C of the bytes.
    pub fn checksum(&self) -> u32 {
        self.checksum
    }
}

impl Field for Payload {
    const BYTES_MIN: usize = 8;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        Ok(Self { bytes: Bytes::new(), length: reader.read(what)?, checksum: reader.read(what)? })
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.length.write(out);
        self.checksum.write(out);
    }
}

impl Message {
    /// Returns the payloads in the order of the wire.
    pub fn payloads(&mut self) -> impl Iterator<Item = &mut Payload> {
        let (entries, last): (&mut [LogEntry], _) = match self {
            Self::Raft(raft) => (&mut raft.entries, raft.snapshot.as_mut().map(|snapshot| &mut snapshot.content)),
            Self::Request(Request { body, .. }) | Self::Response(Response { body, .. }) => (&mut [], Some(body)),
            Self::Relay(relay) => (&mut [], Some(&mut relay.frame)),
            Self::Hello(_)
            | Self::Refusal(_)
            | Self::Ping
            | Self::Bulk
            | Self::Gossip(_)
            | Self::Readers(_)
            | Self::HistoryReport(_)
            | Self::Step(_) => (&mut [], None),
        };
        entries.iter_mut().map(|entry| &mut entry.body).chain(last)
    }
}
