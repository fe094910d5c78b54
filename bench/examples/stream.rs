//! The native client of ci/tests/cluster: a producer that sends numbers at a steady rate, and a consumer that follows.
//! `ci/harness/stream_ledger.py` defines the commands and the lines of the ledger.
//!
//! `stream BOOTSTRAP`: each line on stdin is a JSON object with a command, and gets a response on stdout.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use ouzel_client::{
    Client, ClientConfig, Consumer, ConsumerConfig, Offset, PartitionIndex, Partitions, Producer, ProducerConfig,
    Record, StartAt,
};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

/// Longest wait of a fetch in a run with a short timeout.
const FETCH_WAIT: Duration = Duration::from_millis(100);

/// A command from stdin.
#[derive(Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
enum Command {
    Hello,
    Stream(Settings),
    StreamEnd,
}

#[derive(Deserialize)]
struct Settings {
    topic: String,
    partitions: u32,
    turn_ms: u64,
    ledger: PathBuf,
    timeout_ms: Option<u64>,
}

fn main() -> Result<()> {
    let bootstrap = std::env::args().nth(1).context("usage: stream BOOTSTRAP")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let mut running = None;
    for line in std::io::stdin().lines() {
        let response = match serde_json::from_str(&line?)? {
            Command::Hello => json!({ "version": env!("CARGO_PKG_VERSION"), "codecs": [] }),
            Command::Stream(settings) => {
                let (end, ending) = oneshot::channel();
                running = Some((end, runtime.block_on(start(bootstrap.clone(), settings, ending))?));
                json!(null)
            }
            Command::StreamEnd => {
                let (end, producing) = running.take().context("no stream runs")?;
                drop(end);
                json!(runtime.block_on(producing)??)
            }
        };
        writeln!(std::io::stdout(), "{}", json!({ "ok": response }))?;
    }
    Ok(())
}

/// Starts the consumer and the producer. Returns the task of the producer.
async fn start(
    bootstrap: String,
    settings: Settings,
    ending: oneshot::Receiver<()>,
) -> Result<JoinHandle<Result<u64>>> {
    let ledger = Ledger(Arc::new(File::options().create(true).append(true).open(&settings.ledger)?));
    let mut config = ClientConfig::default();
    let mut fetch = ConsumerConfig::default();
    if let Some(timeout_ms) = settings.timeout_ms {
        config.request_timeout = Duration::from_millis(timeout_ms);
        config.connect_timeout = config.request_timeout;
        fetch.fetch_wait = FETCH_WAIT;
    }
    let client = Client::connect(bootstrap, config).await?;
    let mut consumer = client.consumer(fetch)?;
    consumer.assign(&settings.topic, Partitions::All, StartAt::Earliest).await?;
    tokio::spawn(consume(consumer, ledger.clone()));
    Ok(tokio::spawn(produce(client.producer(ProducerConfig::default())?, settings, ledger, ending)))
}

/// Sends records until the stream ends. Returns the number of turns.
async fn produce(
    producer: Producer,
    settings: Settings,
    ledger: Ledger,
    mut ending: oneshot::Receiver<()>,
) -> Result<u64> {
    let mut turns = 0_u64;
    let mut deliveries = JoinSet::new();
    while tokio::time::timeout(Duration::from_millis(settings.turn_ms), &mut ending).await.is_err() {
        for partition in (0..settings.partitions).map(PartitionIndex) {
            let number = turns.to_string();
            let ledger = ledger.clone();
            let record = Record::to(&settings.topic).partition(partition).value(number.as_bytes());
            let delivery = producer.enqueue(record).await?;
            deliveries.spawn(async move {
                match delivery.await {
                    Ok(placed) => ledger.note("acked", partition, number.as_bytes(), placed.offset),
                    Err(error) => ledger.write(&format!("failed {error}\n")),
                }
            });
        }
        turns += 1;
        while deliveries.try_join_next().is_some() {}
    }
    deliveries.join_all().await;
    Ok(turns)
}

async fn consume(mut consumer: Consumer, ledger: Ledger) {
    loop {
        match consumer.recv().await {
            Ok(read) => ledger.note("read", read.partition, read.value.as_deref().unwrap_or_default(), read.offset),
            Err(error) => return ledger.write(&format!("failed {error}\n")),
        }
    }
}

/// The file of the ledger.
#[derive(Clone)]
struct Ledger(Arc<File>);

impl Ledger {
    fn note(&self, event: &str, partition: PartitionIndex, number: &[u8], offset: Offset) {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
        let number = String::from_utf8_lossy(number);
        let now_ns = now.tv_sec * 1_000_000_000 + now.tv_nsec;
        self.write(&format!("{event} {} {number} {} {now_ns}\n", partition.0, offset.0.cast_signed()));
    }

    fn write(&self, line: &str) {
        (&*self.0).write_all(line.as_bytes()).expect("the ledger is writable");
    }
}
