//! Group members that ci/tests/groups starts and checks. Each owns partitions, reads them, commits offsets, and writes
//! all of this to its ledger. This program translates between that ledger and [`GroupConsumer`].
//! `ci/harness/hosts/member.py` defines the lines of the ledger.
//!
//! `group_member BOOTSTRAP`: a process runs any number of members, each with its own connection. Each line on stdin is
//! a JSON object with a command. When the process ends, all its members end.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use ouzel_client::{
    Client, ClientConfig, ConsumedRecord, ConsumerConfig, GroupConsumer, GroupConsumerConfig, ListenerFuture, Offset,
    OffsetCommitter, OutOfRange, RebalanceListener, Subscription, TopicPartition,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

/// Longest time before read records are written to the ledger.
const TELL: Duration = Duration::from_millis(100);
const FETCH_WAIT: Duration = Duration::from_millis(100);

/// A command from stdin.
#[derive(Deserialize)]
#[serde(tag = "do", rename_all = "lowercase")]
enum Command {
    Start(Settings),
    Close { name: String },
}

#[derive(Deserialize)]
struct Settings {
    name: String,
    group: String,
    #[serde(default)]
    topics: Vec<String>,
    pattern: Option<String>,
    commit_ms: u64,
    instance: Option<String>,
}

/// The ledger of one member: its partitions and its positions.
struct Ledger {
    name: String,
    owned: BTreeSet<TopicPartition>,
    /// First and last offset of the records that were read but are not in the ledger yet.
    untold: BTreeMap<TopicPartition, (u64, u64)>,
    /// The offset of the next record.
    positions: HashMap<TopicPartition, Offset>,
    acknowledged: HashMap<TopicPartition, Offset>,
}

/// Formats partitions as in the ledger, each with a value.
fn spelled<T: Serialize>(each: impl IntoIterator<Item = (TopicPartition, T)>) -> BTreeMap<String, T> {
    each.into_iter().map(|(at, what)| (format!("{}/{}", at.topic, at.partition.0), what)).collect()
}

impl Ledger {
    fn new(name: &str) -> Ledger {
        Ledger {
            name: name.to_owned(),
            owned: BTreeSet::new(),
            untold: BTreeMap::new(),
            positions: HashMap::new(),
            acknowledged: HashMap::new(),
        }
    }

    fn say(&self, event: &str, mut facts: Value) {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
        facts["m"] = json!(self.name);
        facts["t"] = json!(now.tv_sec * 1_000_000_000 + now.tv_nsec);
        facts["e"] = json!(event);
        let line = format!("{facts}\n");
        // The reader of the ledger is gone, so the members are no longer needed.
        if std::io::stdout().lock().write_all(line.as_bytes()).is_err() {
            std::process::exit(0);
        }
    }

    /// Notes a processed record. If offsets are missing before it, the ledger gets two separate ranges.
    fn record(&mut self, record: &ConsumedRecord) {
        let at = TopicPartition { topic: Arc::clone(&record.topic), partition: record.partition };
        let offset = record.offset.0;
        if self.untold.get(&at).is_some_and(|(_, last)| *last + 1 != offset) {
            self.flush();
        }
        self.untold.entry(at.clone()).or_insert((offset, offset)).1 = offset;
        self.positions.insert(at, Offset(offset + 1));
    }

    fn flush(&mut self) {
        let untold = std::mem::take(&mut self.untold);
        if !untold.is_empty() {
            self.say("read", json!({ "at": spelled(untold) }));
        }
    }

    fn owns(&mut self, change: impl FnOnce(&mut BTreeSet<TopicPartition>)) {
        self.flush();
        change(&mut self.owned);
        self.positions.retain(|at, _| self.owned.contains(at));
        self.acknowledged.retain(|at, _| self.owned.contains(at));
        let partitions: Vec<_> = spelled(self.owned.iter().map(|at| (at.clone(), ()))).into_keys().collect();
        self.say("owns", json!({ "at": partitions }));
    }

    /// Returns the offsets to commit. They never cover records that are not in the ledger as read, and never repeat a
    /// commit.
    fn uncommitted(&mut self, is_selected: impl Fn(&TopicPartition) -> bool) -> Vec<(TopicPartition, Offset)> {
        self.flush();
        let is_new = |at: &TopicPartition, offset| self.acknowledged.get(at) != Some(&offset);
        let selected = self.positions.iter().filter(|(at, offset)| is_selected(at) && is_new(at, **offset));
        selected.map(|(at, offset)| (at.clone(), *offset)).collect()
    }
}

/// A member's ledger, which its rebalance listener also writes.
#[derive(Clone)]
struct Shared(Arc<Mutex<Ledger>>);

impl Shared {
    async fn commit(&self, committer: &OffsetCommitter, is_selected: impl Fn(&TopicPartition) -> bool) {
        let offsets = self.0.lock().uncommitted(is_selected);
        if offsets.is_empty() {
            return;
        }
        let outcome = committer.commit(&offsets).await;
        let mut ledger = self.0.lock();
        match outcome {
            Ok(()) => {
                ledger.acknowledged.extend(offsets.iter().cloned());
                let at = spelled(offsets.into_iter().map(|(at, offset)| (at, offset.0)));
                ledger.say("acked", json!({ "at": at }));
            }
            Err(error) => ledger.say("refused", json!({ "why": error.to_string() })),
        }
    }
}

impl RebalanceListener for Shared {
    fn assigned<'a>(&'a mut self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        self.0.lock().owns(|owned| owned.extend(partitions.iter().cloned()));
        Box::pin(std::future::ready(()))
    }

    fn revoked<'a>(&'a mut self, partitions: &'a [TopicPartition], offsets: &'a OffsetCommitter) -> ListenerFuture<'a> {
        Box::pin(async move {
            self.commit(offsets, |at| partitions.contains(at)).await;
            self.0.lock().owns(|owned| owned.retain(|at| !partitions.contains(at)));
        })
    }

    fn lost<'a>(&'a mut self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        self.0.lock().owns(|owned| owned.retain(|at| !partitions.contains(at)));
        Box::pin(std::future::ready(()))
    }
}

fn configuration(settings: &Settings) -> GroupConsumerConfig {
    let subscription = match &settings.pattern {
        Some(pattern) => Subscription::pattern(pattern),
        None => Subscription::topics(&settings.topics),
    };
    let mut config = GroupConsumerConfig::new(&settings.group, subscription)
        .auto_commit_interval(None)
        .wait_for_topics(true)
        .offset_reset(OutOfRange::Earliest)
        .fetch(ConsumerConfig::default().fetch_wait(FETCH_WAIT));
    config.instance_id.clone_from(&settings.instance);
    config
}

async fn read(
    mut consumer: GroupConsumer,
    shared: &Shared,
    every: Duration,
    mut closing: oneshot::Receiver<()>,
) -> Result<()> {
    let mut commit_at = Instant::now() + every;
    let mut tell_at = Instant::now() + TELL;
    loop {
        tokio::select! {
            biased;
            _ = &mut closing => break,
            () = sleep_until(commit_at) => {
                shared.commit(&consumer.committer(), |_| true).await;
                commit_at = Instant::now() + every;
            }
            () = sleep_until(tell_at) => {
                shared.0.lock().flush();
                tell_at = Instant::now() + TELL;
            }
            record = consumer.recv() => shared.0.lock().record(&record?),
        }
    }
    Ok(consumer.close().await?)
}

/// Connects, also if the suite has just killed the broker.
async fn connect(bootstrap: &str, config: &ClientConfig) -> Result<Client> {
    const ATTEMPT_COUNT_MAX: usize = 100;
    for _ in 1..ATTEMPT_COUNT_MAX {
        if let Ok(client) = Client::connect(bootstrap, config.clone()).await {
            return Ok(client);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(Client::connect(bootstrap, config.clone()).await?)
}

async fn play(bootstrap: String, settings: Settings, closing: oneshot::Receiver<()>) {
    let shared = Shared(Arc::new(Mutex::new(Ledger::new(&settings.name))));
    let played = async {
        let config = ClientConfig::default().name(settings.name.clone());
        let client = connect(&bootstrap, &config).await?;
        let mut consumer = client.group_consumer(configuration(&settings))?;
        consumer.set_listener(shared.clone());
        read(consumer, &shared, Duration::from_millis(settings.commit_ms), closing).await
    };
    match played.await {
        Ok(()) => shared.0.lock().say("closed", json!({})),
        Err(error) => shared.0.lock().say("failed", json!({ "why": format!("{error:#}") })),
    }
}

fn main() -> Result<()> {
    let bootstrap = std::env::args().nth(1).context("usage: group_member BOOTSTRAP")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let mut closing = HashMap::new();
    for line in std::io::stdin().lines() {
        let line = line?;
        match serde_json::from_str(&line).with_context(|| line.clone())? {
            Command::Start(settings) => {
                let (close, is_closing) = oneshot::channel();
                closing.insert(settings.name.clone(), close);
                runtime.spawn(play(bootstrap.clone(), settings, is_closing));
            }
            Command::Close { name } => drop(closing.remove(&name)),
        }
    }
    // As everywhere in ci/tests/groups, the members end without leaving their groups.
    std::process::exit(0);
}
