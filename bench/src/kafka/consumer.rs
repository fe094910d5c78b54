//! The fetches of a consumer, and the check of each record. It has fixed partitions, so it joins no group and commits
//! no offsets. Each leader has one fetch in flight, without a fetch session. Runs on the thread of its client.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ouzel_protocol::kafka::{ApiKey, FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse, FetchTopic};
use ouzel_protocol::{NodeId, Offset, PartitionIndex};
use ouzel_toolkit::kafka::{BACKOFF, Connection, Layout, PATIENCE, RunError};
use tokio::time::{sleep, sleep_until};

use super::client::{Client, Role, TICK};
use crate::stamps::{Finding, Position};

/// Largest response, as in Kafka's consumer.
const FETCH_BYTES: i32 = 50 * 1024 * 1024;
/// Longest wait of a fetch for records. A partition with a new leader joins the next fetch.
pub(crate) const WAIT_MS_MAX: i32 = 100;

/// A consumer of some partitions.
#[derive(Debug)]
pub(crate) struct Consumer {
    cursors: RefCell<BTreeMap<PartitionIndex, Cursor>>,
    /// The last time at which a record arrived or a producer ran.
    last_hope_at: Cell<Duration>,
}

/// The state of one partition.
#[derive(Debug)]
struct Cursor {
    position: Position,
    leader: Option<NodeId>,
    retry_at: Duration,
    /// Whether the partition has given up, after an error that no retry mends.
    is_closed: bool,
}

/// Returns a fetch of these partitions from these offsets, with up to `partition_bytes` of each.
pub(crate) fn fetch_request<'a>(
    topic: &'a str,
    from: &[(PartitionIndex, Offset)],
    partition_bytes: usize,
    wait_ms: i32,
) -> FetchRequest<'a> {
    let partitions = from.iter().map(|(partition, offset)| FetchPartition {
        partition: partition.0.cast_signed(),
        fetch_offset: offset.0.cast_signed(),
        partition_max_bytes: i32::try_from(partition_bytes).unwrap_or(i32::MAX),
        ..Default::default()
    });
    let topics = [FetchTopic { topic, partitions: partitions.collect(), ..Default::default() }].into();
    FetchRequest { max_wait_ms: wait_ms, min_bytes: 1, max_bytes: FETCH_BYTES, topics, ..Default::default() }
}

impl Role for Consumer {
    async fn serve(
        &self,
        client: &Client<'_>,
        node: NodeId,
        mut connection: Connection,
    ) -> Result<Infallible, RunError> {
        // A full response leaves out the last partitions, so the next fetch begins behind the last one with records.
        let mut last_read = PartitionIndex(0);
        loop {
            if let Some(pause) = client.stage.window.pause.as_ref().filter(|pause| pause.contains(&client.now())) {
                sleep_until((client.start() + pause.end).into()).await;
            }
            let mut from = self.offsets(node, client.now());
            if from.is_empty() {
                sleep(TICK).await;
                continue;
            }
            let first = from.partition_point(|(partition, _)| *partition <= last_read);
            from.rotate_left(first);
            let request = fetch_request(client.stage.topic, &from, client.stage.load.fetch_bytes, WAIT_MS_MAX);
            let response = connection.call(&request).await?;
            let now = client.now();
            let fetched: FetchResponse<'_> = response.decode()?;
            RunError::check(ApiKey::Fetch, fetched.error_code, None)?;
            client.tally.borrow_mut().counts.throttled += u64::from(fetched.throttle_time_ms > 0);
            for topic in &fetched.responses {
                for result in &topic.partitions {
                    let partition = PartitionIndex(result.partition_index.cast_unsigned());
                    let mut cursors = self.cursors.borrow_mut();
                    let cursor = cursors.get_mut(&partition).ok_or_else(|| response.bad("an unknown partition"))?;
                    if cursor.read(client, partition, &result, now) {
                        last_read = partition;
                        self.last_hope_at.set(now);
                    }
                }
            }
        }
    }

    fn follow(&self, layout: &Layout) {
        for (partition, cursor) in self.cursors.borrow_mut().iter_mut() {
            cursor.leader = layout.leaders.get(partition).copied();
        }
    }

    fn is_done(&self, client: &Client<'_>) -> bool {
        if client.stage.running_producers.load(Ordering::SeqCst) > 0 {
            self.last_hope_at.set(client.now());
            return false;
        }
        let cursors = self.cursors.borrow();
        cursors.iter().all(|(partition, cursor)| cursor.is_closed || cursor.lag(client, *partition) == 0)
            || client.now() > self.last_hope_at.get() + PATIENCE
    }

    fn is_measured(&self, client: &Client<'_>, since: Duration) -> bool {
        match client.stage.window.pause {
            Some(_) => client.tally.borrow().backlog_read_at > since,
            None => client.stage.window.measured.contains(&since),
        }
    }

    fn finish(&self, client: &Client<'_>) {
        let counts = &mut client.tally.borrow_mut().counts;
        for (partition, cursor) in self.cursors.borrow().iter() {
            let lag = cursor.lag(client, *partition);
            if lag > 0 {
                counts.missing += lag;
                counts.explain(format!("partition {partition}: the last {lag} acknowledged records did not arrive"));
            } else if cursor.is_closed {
                // The broker may have lost records that had arrived already.
                counts.missing += 1;
            }
        }
    }
}

impl Consumer {
    /// Creates a consumer of the partitions of a new topic.
    pub(crate) fn new(partitions: &[PartitionIndex]) -> Consumer {
        let position = Position { offset: Offset::ZERO, number: 0 };
        let cursor = || Cursor { position, leader: None, retry_at: Duration::ZERO, is_closed: false };
        let cursors = partitions.iter().map(|partition| (*partition, cursor())).collect();
        Consumer { cursors: RefCell::new(cursors), last_hope_at: Cell::default() }
    }

    /// Returns the partitions to fetch from a node, with their next offsets.
    fn offsets(&self, node: NodeId, now: Duration) -> Vec<(PartitionIndex, Offset)> {
        let is_wanted = |cursor: &Cursor| cursor.leader == Some(node) && !cursor.is_closed && cursor.retry_at <= now;
        let cursors = self.cursors.borrow();
        let wanted = cursors.iter().filter(|(_, cursor)| is_wanted(cursor));
        wanted.map(|(partition, cursor)| (*partition, cursor.position.offset)).collect()
    }
}

impl Cursor {
    /// Checks and counts the records of a partition in a response. Returns whether a new record has arrived.
    fn read(
        &mut self,
        client: &Client<'_>,
        partition: PartitionIndex,
        result: &FetchPartitionResponse<'_>,
        now: Duration,
    ) -> bool {
        let before = self.position.offset;
        let read = match RunError::check(ApiKey::Fetch, result.error_code, None) {
            Err(error) if error.is_retriable() => {
                client.retry(&error);
                self.retry_at = now + BACKOFF;
                return false;
            }
            Err(error) => Err(error.into()),
            Ok(()) => {
                let records = result.records.bytes().unwrap_or_default();
                self.position.read(partition, records, |finding| count(client, finding, now))
            }
        };
        if let Err(error) = read {
            client.stage.progress.add_errors(1);
            client.tally.borrow_mut().counts.explain(format!("partition {partition}: {error}"));
            self.is_closed = true;
        }
        self.position.offset > before
    }

    /// Returns the number of acknowledged records that have not arrived. It is final when no producer runs.
    fn lag(&self, client: &Client<'_>, partition: PartitionIndex) -> u64 {
        client.stage.acknowledged[partition.0 as usize].load(Ordering::SeqCst).saturating_sub(self.position.number)
    }
}

fn count(client: &Client<'_>, finding: Finding, now: Duration) {
    let mut tally = client.tally.borrow_mut();
    let message = match finding {
        Finding::Arrived { intended, records, .. } => return tally.receive(intended, now, records),
        Finding::Missing { records, message } => {
            tally.counts.missing += records;
            message
        }
        Finding::Misplaced { message } => {
            tally.counts.misplaced += 1;
            message
        }
    };
    client.stage.progress.add_errors(1);
    tally.counts.explain(message);
}
