//! The target that looks for requests which take more memory than the broker has granted them. An input is the plan of
//! a request with many rows. Clients send the request to a simulated broker with a large topic and a large group.
//!
//! The promise: the heap grows by no more than the work memory that the broker has granted, apart from the bodies.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use ouzel_broker::{BrokerConfig, SimulatedNode};
use ouzel_broker_core::ClusterKey;
use ouzel_protocol::kafka::sample::{Flood, Sampler};
use ouzel_protocol::kafka::*;
use ouzel_runtime::sim::{MachineId, World};
use ouzel_runtime::{Shard, Socket};

/// The name of the topic, of the group and of its member.
const NAME: &str = "a";
const PARTITION_COUNT: i32 = 64;
/// Most rows of one request. They need more than the work memory of the broker.
const ROW_COUNT_MAX: usize = 16_384;
/// Most bytes of all strings of one kind in a request.
const TEXT_BYTES_MAX: usize = 256 * 1024;
/// Memory that the broker and the simulated network and disk may take for a connection with any request.
const CONNECTION_BYTES: usize = 384 * 1024;
/// Copies of a body: in the simulated network, and twice while its memory grows.
const BODY_COPY_COUNT: usize = 3;
/// Simulated time after which a request counts as one without a response, such as a produce with `acks` 0.
const PATIENCE: Duration = Duration::from_secs(5);
const PLAN_BYTES: usize = 12;

/// The strings of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Names {
    /// All are the name of the topic and of the group.
    Known,
    /// Nearly all differ, and are legal names.
    Distinct,
    /// They are long, and every error message has to escape them.
    Long,
}

/// The plan of one request.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The API.
    pub api: ApiKey,
    /// One of the versions that the broker offers.
    pub version: i16,
    /// Elements of the arrays, from the outermost to the innermost.
    pub counts: [u16; 3],
    /// The strings.
    pub names: Names,
    /// The value of all integers.
    pub integer: i8,
    /// Connections that send the request at once, at most 16.
    pub connection_count: u8,
    /// Decides which values are null. If it is odd, the broker assigns the partitions of the group.
    pub seed: u8,
}

impl Plan {
    /// Returns the plan of a request from one connection, whose integers are 1.
    pub fn new(api: ApiKey, version: i16, counts: [u16; 3], names: Names) -> Self {
        Self { api, version, counts, names, integer: 1, connection_count: 1, seed: 0 }
    }

    /// Returns the input of the target for this plan.
    pub fn to_bytes(&self) -> Vec<u8> {
        let small = [self.api.to_wire() as u8, self.version as u8, self.names as u8, self.integer.cast_unsigned()];
        [&small[..], &[self.connection_count, self.seed], self.counts.map(u16::to_be_bytes).as_flattened()].concat()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let &[key, version, names, integer, connection_count, seed, ref counts @ ..] =
            bytes.first_chunk::<PLAN_BYTES>()?;
        let api = ApiKey::from_wire(key.into()).filter(|api| api.is_offered(version.into()))?;
        Some(Self {
            api,
            version: version.into(),
            counts: [0, 2, 4].map(|at| u16::from_be_bytes([counts[at], counts[at + 1]])),
            names: [Names::Known, Names::Distinct, Names::Long][usize::from(names % 3)],
            integer: integer.cast_signed(),
            connection_count: connection_count.clamp(1, 16),
            seed,
        })
    }

    /// Returns the frame of the request. Cuts the counts, so that the request has at most [`ROW_COUNT_MAX`] rows.
    fn frame(&self) -> Bytes {
        let mut row_count = 1;
        let counts = self.counts.map(|count| {
            let count = usize::from(count).min(ROW_COUNT_MAX / row_count).min(self.api.api().elements_max);
            row_count *= count.max(1);
            count
        });
        let (letters, text_bytes) = match self.names {
            Names::Known => (NAME, NAME.len()),
            Names::Distinct => (LETTERS.as_str(), 6),
            Names::Long => (ESCAPED.as_str(), (TEXT_BYTES_MAX / row_count).min(limits::STRING_BYTES_MAX / 2)),
        };
        let flood = Flood { counts, letters, text_bytes, integer: i64::from(self.integer).cast_unsigned() };
        let request = Request::sample(self.api, self.version, &mut Sampler::flooding(self.seed.into(), flood));
        let mut frame = vec![0; FRAME_LENGTH_BYTES];
        let header = RequestHeader { api: self.api, version: self.version, correlation_id: 1, client_id: None };
        header.encode(&mut frame).expect("it has no name");
        request.encode(self.version, &mut frame).expect("drawn for this version");
        let length = (frame.len() - FRAME_LENGTH_BYTES) as u32;
        frame[..FRAME_LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        frame.into()
    }
}

static LETTERS: LazyLock<String> = LazyLock::new(|| random_text(b'a'));
static ESCAPED: LazyLock<String> = LazyLock::new(|| random_text(1));

/// Returns a text of the 26 characters from `first` on.
fn random_text(first: u8) -> String {
    let mut sampler = Sampler::new(1);
    (0..1 << 18).map(|_| char::from(first + sampler.below(26) as u8)).collect()
}

/// Runs the plan in `bytes`. Returns false if they are no plan.
pub(super) fn run(bytes: &[u8]) -> bool {
    let Some(plan) = Plan::from_bytes(bytes) else { return false };
    Fixture::start(plan.seed % 2 == 1).check(&plan);
    true
}

/// A simulated broker with the least memory, a topic, and a group with offsets and a member.
pub struct Fixture {
    world: World,
    clients: MachineId,
    node: Rc<SimulatedNode>,
}

const ADDRESS: ([u8; 4], u16) = ([10, 0, 0, 1], 9092);

impl Fixture {
    /// Starts the broker. `is_assigned_by_broker` chooses the kind of the group.
    pub fn start(is_assigned_by_broker: bool) -> Self {
        static DEFAULTS: LazyLock<BrokerConfig> = LazyLock::new(|| BrokerConfig::new("/data"));
        let mut config = BrokerConfig {
            native: SocketAddr::from((ADDRESS.0, 9192)),
            kafka: Some(ADDRESS.into()),
            shards: 1,
            memory_bytes_max: BrokerConfig::MEMORY_BYTES_MIN,
            journal_bytes_max: BrokerConfig::JOURNAL_BYTES_MIN,
            ..DEFAULTS.clone()
        };
        // New topics are state that stays, not memory of a request.
        config.cluster_settings.set_number(ClusterKey::AutoCreate, 0);
        config.cluster_settings.set_number(ClusterKey::RebalanceDelayMs, 0);
        let mut world = World::new(1);
        let machine = world.add_machine(ADDRESS.0);
        let clients = world.add_machine([10, 0, 0, 2]);
        let node = SimulatedNode::start_in_full_size(&mut world, machine, &config);
        assert!(world.run_until(PATIENCE, || node.has_started()), "the broker starts");
        let mut fixture = Self { world, clients, node };
        fixture.run_client(move |shard| fill(shard, is_assigned_by_broker)).expect("the broker responds");
        fixture
    }

    /// Sends the request of a plan. Panics if the broker breaks a promise. Returns the largest growth of the heap,
    /// in bytes.
    pub fn check(&mut self, plan: &Plan) -> usize {
        let frame = plan.frame();
        let connection_count = usize::from(plan.connection_count);
        let granted =
            |node: &SimulatedNode| node.shards().iter().map(|shard| shard.take_work_bytes_max()).sum::<usize>();
        granted(&self.node);
        let sent = frame.clone();
        let flood = move |shard| flood(shard, sent, connection_count);
        let taken = allocation_counter::measure(|| _ = self.run_client(flood)).bytes_max as usize;
        let granted = granted(&self.node);
        let allowed = granted + connection_count * (CONNECTION_BYTES + BODY_COPY_COUNT * frame.len());
        assert!(
            taken <= allowed,
            "{taken} bytes of memory for a request of {} bytes with a grant of {granted}, allowed are {allowed}: {plan:?}",
            frame.len()
        );
        taken
    }

    /// Runs a client until it ends, or for [`PATIENCE`].
    fn run_client<F: Future + 'static>(&mut self, client: impl FnOnce(Shard) -> F) -> Option<F::Output> {
        let output = Rc::new(Cell::new(None));
        let is_done = Rc::new(Cell::new(false));
        self.world.start(self.clients, 0, |shard| {
            let (client, output, is_done) = (client(shard), Rc::clone(&output), Rc::clone(&is_done));
            async move {
                output.set(Some(client.await));
                is_done.set(true);
            }
        });
        self.world.run_until(PATIENCE, || is_done.get());
        self.world.kill(self.clients);
        output.take()
    }
}

/// Creates the topic and the group.
async fn fill(shard: Shard, is_assigned_by_broker: bool) {
    let socket = connect(&shard).await;
    let topic =
        CreatableTopic { name: NAME, num_partitions: PARTITION_COUNT, replication_factor: 1, ..Default::default() };
    ask(&socket, 2, &CreateTopicsRequest { topics: [topic].into(), ..Default::default() }).await;
    let text = "m".repeat(4000);
    let partitions = (0..PARTITION_COUNT).map(|partition_index| OffsetCommitPartition {
        partition_index,
        committed_metadata: Some(&text),
        ..Default::default()
    });
    let topic = OffsetCommitTopic { name: NAME, partitions: partitions.collect(), ..Default::default() };
    ask(&socket, 7, &OffsetCommitRequest { group_id: NAME, topics: [topic].into(), ..Default::default() }).await;
    if is_assigned_by_broker {
        let join = ConsumerGroupHeartbeatRequest {
            group_id: NAME,
            member_id: NAME,
            rack_id: Some(&text),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some([NAME].into()),
            topic_partitions: Some(Array::EMPTY),
            ..Default::default()
        };
        ask(&socket, 1, &join).await;
        return;
    }
    let bytes = vec![0; 100_000];
    let join = JoinGroupRequest {
        group_id: NAME,
        session_timeout_ms: 1_800_000,
        protocol_type: NAME,
        protocols: [JoinProtocol { name: NAME, metadata: &bytes }].into(),
        ..Default::default()
    };
    let body = ask(&socket, 0, &join).await;
    let JoinGroupResponse { member_id, generation_id, error_code, .. } =
        JoinGroupResponse::decode(&body, 0).expect("a response");
    assert_eq!(error_code, KafkaError::NONE);
    let assignments = [SyncAssignment { member_id, assignment: &bytes }].into();
    ask(&socket, 0, &SyncGroupRequest { group_id: NAME, generation_id, member_id, assignments, ..Default::default() })
        .await;
}

/// Sends a frame on several connections at once, and drops the responses.
async fn flood(shard: Shard, frame: Bytes, connection_count: usize) {
    let client = |_| {
        let (own, frame) = (shard.clone(), frame.clone());
        shard.spawn(async move { drop(exchange(&connect(&own).await, frame, false).await) })
    };
    for client in (0..connection_count).map(client).collect::<Vec<_>>() {
        client.join().await;
    }
}

async fn connect(shard: &Shard) -> Socket {
    shard.connect(ADDRESS.into()).await.expect("the broker listens")
}

/// Returns the body of the response to a request.
async fn ask<'a, M: Message<'a>>(socket: &Socket, version: i16, request: &M) -> Vec<u8> {
    let mut frame = Vec::new();
    append_request(&mut frame, version, 1, None, request).expect("the version carries it");
    let response = exchange(socket, frame.into(), true).await.expect("a response");
    decode_response_header(M::API, version, &response).expect("a header").1.to_vec()
}

/// Sends a frame and reads the response. Returns its bytes after the length if `is_kept`, otherwise only the first
/// ones. `None` if the connection ends.
async fn exchange(socket: &Socket, frame: Bytes, is_kept: bool) -> Option<Vec<u8>> {
    socket.send(frame).await.ok()?;
    let mut kept = Vec::new();
    let mut received = 0;
    while kept.first_chunk().is_none_or(|length| received < FRAME_LENGTH_BYTES + u32::from_be_bytes(*length) as usize) {
        let chunk = socket.recv().await.ok()??;
        received += chunk.len();
        if is_kept || kept.len() < FRAME_LENGTH_BYTES {
            kept.extend_from_slice(&chunk);
        }
    }
    Some(kept.split_off(FRAME_LENGTH_BYTES))
}
