//! Moves the dead letters of a share group back to the topics that their jobs came from.
//!
//! A letter is deleted once its job has been acknowledged, so the start of the dead-letter topic is the position of the
//! redrive. A committed offset would not do, because it expires after a week, and the next redrive would then repeat
//! every old job.
//!
//! Workers and producers can cause letters that we must not or cannot send back, and those must not hold up the others.
//! Since only the start of a partition can be deleted, we *skip* such a letter by copying it to the end.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use ouzel_protocol::batch::BATCH_HEADER_BYTES;
use ouzel_protocol::{Codec, Dialect, ErrorCode, Offset, OffsetSpec, PartitionIndex};
use tokio::time::timeout;

use crate::client::Client;
use crate::config::{ConsumerConfig, ProducerConfig};
use crate::consumed::ConsumedRecord;
use crate::consumer::Consumer;
use crate::delivery::Delivery;
use crate::error::ClientError;
use crate::producer::Producer;
use crate::record::Record;
use crate::topic_partition::TopicPartition;

/// The prefix of the headers that the broker adds to a dead letter.
pub const DEAD_LETTER_HEADER_PREFIX: &str = "__dlq.errors.";

const TOPIC_SETTING: &str = "errors.deadletterqueue.topic.name";
/// The most jobs that are sent before their letters are deleted, and so the most that an interruption can duplicate.
const STEP_COUNT_MAX: usize = 500;
/// The batch size limit that we assume for a topic whose settings we may not see.
const MESSAGE_BYTES_DEFAULT: usize = 1024 * 1024;
/// The most bytes of a letter's header that a reason quotes. Every partition may have a reason, and all are kept.
const QUOTED_BYTES_MAX: usize = 255;
const CANNOT_SKIP: &str = ", and skipping it needs permission to write to the dead-letter topic";

/// The letters that were in a share group's dead-letter topic when [`Client::dead_letters`] was called.
#[derive(Debug)]
pub struct DeadLetters {
    /// The dead-letter topic, according to the group's settings.
    pub topic: String,
    /// The topic that a redrive may read: `dlq.GROUP`, or the one given to [`expect_topic`](Self::expect_topic).
    expected_topic: String,
    /// The topics that a redrive may write to, whatever the headers of a letter say. This is
    /// [the queue's own topic](crate::Admin::queue_topic), until you choose others with [`to_topics`](Self::to_topics).
    pub queue_topics: BTreeSet<String>,
    group: String,
    /// The offsets of the letters in each partition that has any.
    ranges: Vec<(PartitionIndex, Range<Offset>)>,
    may_skip: bool,
    client: Client,
}

/// The result of a redrive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Redrive {
    /// The number of letters that were moved, or that a dry run would move.
    pub moved: u64,
    /// The number of letters that remain, not counting any that have arrived in the meantime.
    pub left: u64,
    /// The number of remaining letters that cannot be moved, and that went to the end of the dead-letter topic so that
    /// they don't hold up later ones.
    pub skipped: u64,
    /// The letters at which the redrive had to stop, at most one per partition.
    pub stuck: Vec<StuckLetter>,
}

/// A letter that was neither moved nor skipped. A redrive leaves it as the first one in its partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StuckLetter {
    /// The partition of the dead-letter topic.
    pub partition: PartitionIndex,
    /// The offset of the letter.
    pub offset: Offset,
    /// The reason, as a sentence without a final period.
    pub reason: String,
}

impl DeadLetters {
    pub(crate) async fn find(client: &Client, group: &str) -> Result<Option<DeadLetters>, ClientError> {
        let admin = client.admin();
        let settings = admin.group_settings(group).await?;
        let setting = settings.into_iter().find(|setting| setting.key == TOPIC_SETTING && !setting.value.is_empty());
        let Some(topic) = setting.map(|setting| setting.value) else { return Ok(None) };

        let partitions = Vec::from_iter((0..admin.partition_count(&topic).await?).map(PartitionIndex));
        let each = |spec| Vec::from_iter(partitions.iter().map(|partition| (*partition, spec)));
        let starts = admin.list_offsets(&topic, &each(OffsetSpec::Earliest)).await?;
        let ends = admin.stable_offsets(&topic, &each(OffsetSpec::Latest)).await?;
        let queue_topics = admin.queue_topic(group).await?.into_iter().collect();

        let ranges = starts.into_iter().zip(ends).map(|(start, end)| start..end);
        let ranges = partitions.into_iter().zip(ranges).filter(|(_, range)| !range.is_empty()).collect();
        Ok(Some(DeadLetters {
            topic,
            expected_topic: format!("dlq.{group}"),
            queue_topics,
            group: group.to_owned(),
            ranges,
            may_skip: true,
            client: client.clone(),
        }))
    }

    /// Lets a redrive read this dead-letter topic instead of `dlq.GROUP`. Don't take the name from
    /// [`topic`](Self::topic), because whoever may configure the group could then point it at letters of their own, and
    /// have you write them to the queue.
    #[must_use]
    pub fn expect_topic(mut self, topic: impl Into<String>) -> Self {
        self.expected_topic = topic.into();
        self
    }

    /// Returns whether the group's dead-letter topic is the expected one. A redrive fails otherwise.
    #[must_use]
    pub fn is_expected_topic(&self) -> bool {
        self.topic == self.expected_topic
    }

    /// Lets a redrive write to these topics instead of the queue's own, for a group that reads topics with other names.
    /// An empty list changes nothing. Don't take the names from the group's positions or from the letters, because the
    /// group's members can influence both.
    #[must_use]
    pub fn to_topics<T: Into<String>>(mut self, topics: impl IntoIterator<Item = T>) -> Self {
        let named = BTreeSet::from_iter(topics.into_iter().map(Into::into));
        if !named.is_empty() {
            self.queue_topics = named;
        }
        self
    }

    /// Makes a redrive stop at a letter that it would otherwise skip, so that it never writes to the dead-letter topic.
    /// Use this if you act for someone who may not write there.
    #[must_use]
    pub fn without_skipping(mut self) -> Self {
        self.may_skip = false;
        self
    }

    /// Returns the number of letters.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.ranges.iter().map(|(_, range)| range.end.0 - range.start.0).sum()
    }

    /// Moves up to `count_max` letters back to the queue, oldest first within each partition. Each job returns to its
    /// original partition as a new record, and its letter is then deleted. If a redrive fails, or two run concurrently,
    /// a job may be sent twice, but it is never lost.
    ///
    /// If a letter has no job for this queue but a later one does, it goes to the end of the dead-letter topic. Without
    /// permission to write there, the redrive stops at that letter.
    ///
    /// # Errors
    /// Fails if you are not authorized, the dead-letter topic is compacted or not the [expected](Self::expect_topic)
    /// one, or a leader does not respond in time.
    ///
    /// # Cancel safety
    /// If you drop the future, the redrive stops partway. No job is lost, but the next redrive may send some of them
    /// again.
    pub async fn redrive(self, count_max: u64) -> Result<Redrive, ClientError> {
        self.check_topic()?;
        if !self.ranges.is_empty() {
            // This deletes nothing, but if deleting is not allowed, it fails before any job has been duplicated.
            let starts = Vec::from_iter(self.ranges.iter().map(|(partition, range)| (*partition, range.start)));
            self.client.admin().delete_records(&self.topic, &starts).await?;
        }

        self.run(Some(&self.producers().await?), count_max).await
    }

    /// Reads the letters and returns what [`redrive`](Self::redrive) would do, without changing anything.
    ///
    /// # Errors
    /// Fails if you are not authorized, the dead-letter topic is not the expected one, or a leader does not respond in
    /// time.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn dry_run(self, count_max: u64) -> Result<Redrive, ClientError> {
        self.check_topic()?;
        self.run(None, count_max).await
    }

    fn check_topic(&self) -> Result<(), ClientError> {
        if self.is_expected_topic() {
            return Ok(());
        }
        let problem = format!("the group's settings name {}, but we expected {}", self.topic, self.expected_topic);
        Err(ClientError::InvalidConfig { field: "dead-letter topic", problem })
    }

    /// Creates producers whose batches fit into all topics of the queue, and into the dead-letter topic.
    async fn producers(&self) -> Result<Producers, ClientError> {
        let admin = self.client.admin();
        let mut message_bytes_max = usize::MAX;
        for topic in self.queue_topics.iter().chain([&self.topic]) {
            let configs = admin.describe_topic(topic).await?.configs;
            let limit = configs.iter().find(|(key, ..)| key == "max.message.bytes");
            let limit = limit.and_then(|(_, value, _)| value.parse::<usize>().ok());
            message_bytes_max = message_bytes_max.min(limit.unwrap_or(MESSAGE_BYTES_DEFAULT));
        }

        let patience = admin.cluster().config.operation_timeout;
        let mut config = ProducerConfig::default().dialect(Dialect::Kafka2).delivery_timeout(patience);
        config.batch_bytes = message_bytes_max.saturating_sub(BATCH_HEADER_BYTES).clamp(1, config.batch_bytes);
        // The jobs that are on their way may take as much memory as the letters that they come from.
        config.buffer_bytes = admin.cluster().config.decoded_bytes_max.clamp(config.batch_bytes, config.buffer_bytes);
        let plain = self.client.producer(config.clone())?;
        let compressing = self.client.producer(ProducerConfig { compression: Codec::Gzip, ..config })?;
        Ok(Producers { plain, compressing, message_bytes_max })
    }

    async fn run(&self, producers: Option<&Producers>, count_max: u64) -> Result<Redrive, ClientError> {
        let mut redrive = Redrive::default();
        for (partition, range) in &self.ranges {
            let mut run = PartitionRun {
                letters: self,
                partition: *partition,
                end: range.end,
                reader: Reader::open(self, *partition, range.clone()).await?,
                lookahead: None,
                next_job: None,
                producers,
                sent: Vec::new(),
                stuck: None,
                moved: 0,
                skipped: 0,
            };
            let ended = run.send_jobs(count_max - redrive.moved).await;
            run.delete_sent().await?;
            ended?;
            redrive.moved += run.moved;
            redrive.skipped += run.skipped;
            redrive.stuck.extend(run.stuck);
        }

        redrive.left = self.count() - redrive.moved;
        Ok(redrive)
    }

    /// Returns the job in a letter, or the reason why it cannot go back to the queue.
    ///
    /// The job keeps its partition, because clients hash keys differently. It gets a new timestamp, because retention
    /// could delete an old job immediately.
    fn job_of<'a>(&self, letter: &'a ConsumedRecord) -> Result<Record<'a>, String> {
        let header = |suffix: &str| {
            let value = letter.header(&format!("{DEAD_LETTER_HEADER_PREFIX}{suffix}"));
            value.and_then(|value| str::from_utf8(value).ok()).ok_or("it is not a dead letter")
        };
        let group = header("group")?;
        let topic = header("topic")?;
        let partition: u32 = header("partition")?.parse().map_err(|_| "it is not a dead letter")?;
        if group != self.group {
            return Err(format!("it belongs to group {}, which shares the dead-letter topic", quoted(group)));
        }
        if !self.queue_topics.contains(topic) {
            return Err(format!(
                "it comes from topic {}, which is not among the topics of this redrive",
                quoted(topic)
            ));
        }

        let mut job = Record::to(topic).partition(partition).key(letter.key.clone()).value(letter.value.clone());
        for header in &letter.headers {
            if !header.key.starts_with(DEAD_LETTER_HEADER_PREFIX.as_bytes()) {
                job = job.header(header.key.clone(), header.value.clone());
            }
        }
        if letter.key.is_none() && letter.value.is_none() && job.headers.is_empty() {
            let offset = quoted(header("offset")?);
            return Err(format!("it has no copy of its job, which was at offset {offset} of {topic}/{partition}"));
        }
        Ok(job)
    }
}

/// Returns an exact copy of a letter, for the end of its partition.
fn copy_of(letter: &ConsumedRecord) -> Record<'_> {
    let copy = Record::to(&*letter.topic).partition(letter.partition).timestamp(letter.timestamp);
    let copy = copy.key(letter.key.clone()).value(letter.value.clone());
    letter.headers.iter().fold(copy, |copy, header| copy.header(header.key.clone(), header.value.clone()))
}

/// Returns as much of a header's value as a reason may quote.
fn quoted(value: &str) -> &str {
    &value[..value.floor_char_boundary(QUOTED_BYTES_MAX)]
}

/// The producers that send the jobs back.
struct Producers {
    plain: Producer,
    /// For the jobs that only fit into their topic because their first producer had compressed them.
    compressing: Producer,
    /// The smallest batch size limit among the topics that they write to.
    message_bytes_max: usize,
}

/// A consumer of some letters in one partition.
struct Reader {
    at: TopicPartition,
    consumer: Consumer,
    patience: Duration,
}

impl Reader {
    async fn open(letters: &DeadLetters, partition: PartitionIndex, range: Range<Offset>) -> Result<Self, ClientError> {
        let at = TopicPartition::new(&*letters.topic, partition);
        let mut consumer = letters.client.consumer(ConsumerConfig::default())?;
        consumer.assign_offsets(&letters.topic, &[(partition, range.start)]).await?;
        consumer.stop_at(&at, range.end)?;
        Ok(Reader { at, consumer, patience: letters.client.admin().cluster().config.operation_timeout })
    }

    async fn next(&mut self) -> Result<Option<ConsumedRecord>, ClientError> {
        let received = timeout(self.patience, self.consumer.recv_before_stop()).await;
        received.map_err(|_| ClientError::Partition {
            topic: self.at.topic.to_string(),
            partition: self.at.partition,
            code: ErrorCode::RequestTimedOut,
        })?
    }
}

/// The redrive of one partition of the dead-letter topic.
struct PartitionRun<'a> {
    letters: &'a DeadLetters,
    partition: PartitionIndex,
    end: Offset,
    reader: Reader,
    /// Finds out whether skipping a letter leads to a job.
    lookahead: Option<Reader>,
    /// The last letter with a job that `lookahead` has found.
    next_job: Option<Offset>,
    /// `None` in a dry run.
    producers: Option<&'a Producers>,
    sent: Vec<SentLetter>,
    stuck: Option<StuckLetter>,
    moved: u64,
    skipped: u64,
}

/// A letter that has not been deleted yet, and whose job or copy is on its way.
struct SentLetter {
    offset: Offset,
    delivery: Delivery,
    /// The reason why the letter is being skipped, if it is.
    skip_reason: Option<String>,
}

impl PartitionRun<'_> {
    /// Sends the jobs of up to `count_max` letters. The last ones remain in `sent`.
    async fn send_jobs(&mut self, count_max: u64) -> Result<(), ClientError> {
        let mut job_count = 0;
        while self.stuck.is_none() && job_count < count_max {
            let letter = match self.reader.next().await {
                Ok(Some(letter)) => letter,
                Ok(None) => break,
                Err(error @ ClientError::DecodeLimit { offset, .. }) => return self.fail_at(offset, error),
                Err(error) => return Err(error),
            };

            match self.letters.job_of(&letter) {
                Ok(job) => {
                    job_count += 1;
                    self.send(letter.offset, job, None).await?;
                }
                Err(reason) if !self.has_job_after(letter.offset).await? => self.stop_at(letter.offset, reason),
                Err(reason) if !self.letters.may_skip => self.stop_at(letter.offset, reason + CANNOT_SKIP),
                Err(reason) => self.send(letter.offset, copy_of(&letter), Some(reason)).await?,
            }
        }
        Ok(())
    }

    /// Returns whether a later letter has a job for the queue. Otherwise skipping would only shuffle the letters.
    async fn has_job_after(&mut self, offset: Offset) -> Result<bool, ClientError> {
        let lookahead = match &mut self.lookahead {
            Some(lookahead) => lookahead,
            unopened => unopened.insert(Reader::open(self.letters, self.partition, offset..self.end).await?),
        };
        while self.next_job.is_none_or(|next_job| next_job < offset) {
            match lookahead.next().await {
                Ok(Some(letter)) if self.letters.job_of(&letter).is_ok() => self.next_job = Some(letter.offset),
                Ok(Some(_)) => {}
                Ok(None) | Err(ClientError::DecodeLimit { .. }) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Sends the job of the letter at `offset`, or its copy if there is a reason to skip it.
    async fn send(
        &mut self,
        offset: Offset,
        record: Record<'_>,
        skip_reason: Option<String>,
    ) -> Result<(), ClientError> {
        let Some(producers) = self.producers else {
            self.count(skip_reason.is_some());
            return Ok(());
        };

        // A large record or the first copy may be rejected. It is a step of its own, because every retry would
        // otherwise repeat the jobs that follow it.
        let is_first_copy = skip_reason.is_some() && self.skipped == 0;
        let goes_alone = is_first_copy || record.bytes() >= producers.message_bytes_max / 4;
        if goes_alone {
            self.delete_sent().await?;
            if self.stuck.is_some() {
                return Ok(());
            }
        }

        let fits = record.bytes() + BATCH_HEADER_BYTES <= producers.message_bytes_max;
        let producer = if fits { &producers.plain } else { &producers.compressing };
        match producer.enqueue(record).await {
            Ok(delivery) => self.sent.push(SentLetter { offset, delivery, skip_reason }),
            Err(error) => return self.fail_at(offset, error),
        }
        if goes_alone || self.sent.len() == STEP_COUNT_MAX {
            self.delete_sent().await?;
        }
        Ok(())
    }

    /// Waits for the records that were sent, and deletes their letters up to the first one that failed.
    async fn delete_sent(&mut self) -> Result<(), ClientError> {
        let mut end = None;
        let mut result = Ok(());
        for SentLetter { offset, delivery, skip_reason } in std::mem::take(&mut self.sent) {
            if let Err(error) = delivery.await {
                match skip_reason {
                    Some(reason) if error.is_denied() => self.stop_at(offset, reason + CANNOT_SKIP),
                    _ => result = self.fail_at(offset, error),
                }
                break;
            }
            end = Some(offset.next());
            self.count(skip_reason.is_some());
        }

        if let Some(end) = end {
            self.letters.client.admin().delete_records(&self.letters.topic, &[(self.partition, end)]).await?;
        }
        result
    }

    fn count(&mut self, is_skipped: bool) {
        if is_skipped {
            self.skipped += 1;
        } else {
            self.moved += 1;
        }
    }

    /// Marks a letter as stuck if its job caused the error, and otherwise returns the error.
    fn fail_at(&mut self, offset: Offset, error: ClientError) -> Result<(), ClientError> {
        use ClientError::{BatchTooLarge, DecodeLimit, RecordTooLarge, UnknownPartition};
        if !matches!(error, BatchTooLarge { .. } | DecodeLimit { .. } | RecordTooLarge { .. } | UnknownPartition { .. })
        {
            return Err(error);
        }
        self.stop_at(offset, error.to_string());
        Ok(())
    }

    fn stop_at(&mut self, offset: Offset, reason: String) {
        self.stuck = Some(StuckLetter { partition: self.partition, offset, reason });
    }
}
