//! The fixture for tests with hostile clients: a small broker, well-behaved clients to check that it still serves, and
//! access to its counters.

use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use ouzel_broker::{BrokerConfig, ClientLimits, RunningBroker};
use ouzel_protocol::kafka::KafkaError;
use ouzel_protocol::{Codec, counters};
use tempfile::TempDir;

use super::http::Node;
use super::kafka::{KafkaClient, address, batch};
use super::{Client, config, directory, log, raw};

/// A timeout that no test reaches.
const NEVER_MS: u64 = 3_600_000;
/// Time limit for a step of a test. Only a failed test reaches it.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns limits with timeouts that no test reaches.
pub fn patient() -> ClientLimits {
    ClientLimits { idle_ms: NEVER_MS, wait_ms: NEVER_MS, ..ClientLimits::default() }
}

/// Number of connections that a [`Fixture`] has.
pub const OWN_COUNT: u64 = 2;

/// The topic of the well-behaved client.
pub const TOPIC: &str = "honest";

/// A broker with one shard and 64 MiB of memory, and a well-behaved client of each protocol.
pub struct Fixture {
    pub broker: RunningBroker,
    pub honest: KafkaClient,
    pub witness: Client,
    pub records: i64,
    _directory: TempDir,
}

impl Fixture {
    pub fn start(clients: ClientLimits) -> Self {
        log::keep();
        let directory = directory();
        let kafka = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
        let config = BrokerConfig { clients, kafka, ..config(directory.path(), 1) };
        let broker = super::try_start(config).expect("the broker starts");
        let mut honest = KafkaClient::connect(&broker);
        honest.create(TOPIC);
        let witness = Client::connect(broker.addresses().native);
        Self { broker, honest, witness, records: 0, _directory: directory }
    }

    /// Opens a connection without sending anything.
    pub fn stranger(&self) -> TcpStream {
        raw(address(&self.broker))
    }

    /// Checks that the broker serves the well-behaved client.
    pub fn serves(&mut self) {
        let result = self.honest.produce(TOPIC, 0, &batch(Codec::None, &["one"]));
        assert_eq!((result.error_code, result.base_offset), (KafkaError::NONE, self.records));
        let (result, records) = self.honest.fetch(TOPIC, 0, self.records);
        self.records += 1;
        assert_eq!((result.error_code, result.high_watermark), (KafkaError::NONE, self.records));
        assert!(!records.is_empty());
    }

    /// Checks that the broker serves the well-behaved client, and waits until it holds nothing for other clients.
    pub fn recovers(&mut self) {
        self.serves();
        let limit = Instant::now() + PATIENCE;
        loop {
            let node = Node::of(&self.broker);
            let now = [counters::CONNECTIONS, counters::REQUESTS_IN_FLIGHT, counters::CONNECTION_BYTES]
                .map(|name| node.shard_total(name));
            if now == [OWN_COUNT, 0, 0] {
                return;
            }
            assert!(Instant::now() < limit, "connections, requests and bytes are left: {now:?}");
        }
    }

    /// Ends the test. Checks that the broker holds nothing for other clients any more.
    pub fn ends(mut self) {
        self.recovers();
        self.broker.stop().expect("a clean stop");
    }
}
