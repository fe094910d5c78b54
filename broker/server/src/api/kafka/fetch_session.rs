//! Fetch sessions (KIP-227), which let a client name its partitions once instead of in every request. A session decides
//! whether a request may continue it, in which order the partitions are read, and which results the client has not seen
//! yet. It does no I/O: read results, new ids and memory limits are all passed in.
//!
//! Unlike in Kafka, a session belongs to one connection, and a connection has at most one. That is enough, because
//! clients use one session and one connection per broker, and a client that names an unknown session simply creates a
//! new one, as it would after an eviction in Kafka. As a result, shards share no session cache and nothing has to
//! expire or be evicted. A session lasts until its connection closes or the next full fetch replaces it, which also
//! suits clients that create a session for every poll. The fetches of a connection run one after another, so only one
//! request uses the session at a time.
//!
//! A session refers to topics either by name or by id, depending on its first request. As in Kafka, a later request of
//! the other kind is rejected.

use std::collections::BTreeMap;
use std::rc::Rc;

use ouzel_protocol::kafka::{
    AbortedTransaction, FetchPartition, FetchPartitionResponse, FetchRequest, FetchTopicResponse, ForgottenTopic,
    KafkaError, Records,
};
use ouzel_protocol::limits::TOPIC_NAME_BYTES_MAX;
use ouzel_protocol::{AbortedRange, IsolationLevel, MetadataVersion, NodeId, Offset, TopicId};
use ouzel_storage::LogOffsets;
use smallvec::SmallVec;

use super::names;
use crate::limits::SESSION_PARTITION_COUNT_MAX;
use crate::requests::paced::pace_at;
use crate::requests::partition_requests::{PartitionRef, ReadRequest};
use crate::requests::wire_protocol::TopicNaming;

/// Epoch of a request without a session. If the request names a session, that session ends.
const FINAL_EPOCH: i32 = -1;
/// Epoch of the first request of a session.
const INITIAL_EPOCH: i32 = 0;
/// Value of an offset that the client does not know yet. No partition has this offset, so the next result is news.
const UNKNOWN_OFFSET: i64 = -1;

/// Bytes of a session without its partitions.
const SESSION_BYTES: usize = 1024;
/// Bytes of a topic without its name: its node in the tree, and the first node in the tree of its partitions.
const TOPIC_BYTES: usize = 256;
/// Bytes of a partition: its entry in the list, its share of the spare capacity, and its entry in the tree.
const PARTITION_BYTES: usize = size_of::<CachedPartition>() * 9 / 8 + 24;
/// Bytes of a key, even while no partition uses it.
const KEY_BYTES: usize = 16;

/// The session of a connection.
#[derive(Debug)]
pub(crate) struct FetchSession {
    id: i32,
    /// The epoch that the next request has to name.
    epoch: i32,
    /// The partitions in the order in which they are read. They have the form that owners expect, so a fetch builds
    /// no new ones.
    partitions: Vec<CachedPartition>,
    /// The keys of all partitions, by topic.
    topics: Topics,
    /// The position of each key's partition. Partitions move with every fetch, and this list is cheaper to update than
    /// the tree.
    positions: Vec<u32>,
    keys_free: Vec<u32>,
    name_bytes: usize,
    /// The metadata version in which every name was found. `None` if a name is unknown or has not been looked up yet.
    /// Ids need no lookup.
    found_at: Option<MetadataVersion>,
}

/// The topics of a session, by name or by id.
#[derive(Debug)]
enum Topics {
    Named(BTreeMap<Rc<str>, Keys>),
    Identified(BTreeMap<TopicId, Keys>),
}

/// The keys of a topic's partitions, by partition index.
type Keys = BTreeMap<i32, u32>;

/// A topic as a request names it. The session uses either the name or the id.
#[derive(Clone, Copy, Debug)]
struct NamedTopic<'a> {
    name: &'a str,
    topic_id: TopicId,
}

/// A partition of a session.
#[derive(Clone, Debug)]
pub(crate) struct CachedPartition {
    read: ReadRequest,
    /// The topic's name, if the session has names.
    name: Option<Rc<str>>,
    /// The partition index as the client sent it.
    partition: i32,
    key: u32,
    had_records: bool,
    /// The offsets that the client was told last.
    high_watermark: i64,
    last_stable: i64,
    log_start: i64,
}

/// The state of a partition after a read, for the response.
#[derive(Clone, Debug)]
pub(crate) struct PartitionResult {
    pub(crate) error: KafkaError,
    /// -1 if it is unknown.
    pub(crate) high_watermark: i64,
    /// -1 if it is unknown.
    pub(crate) last_stable: i64,
    /// -1 if it is unknown.
    pub(crate) log_start: i64,
    /// The aborted transactions among the records; `None` unless the client reads only committed ones.
    pub(crate) aborted: Option<Vec<AbortedRange>>,
    pub(crate) records_bytes: usize,
    /// The follower at which the client should read instead.
    pub(crate) preferred: Option<NodeId>,
}

/// The results that are news for the client, with the positions of their partitions.
pub(crate) type ChangedResults = SmallVec<(usize, PartitionResult), 4>;

/// The error of a session that has no room for another partition.
#[derive(Debug)]
struct SessionFull;

impl Topics {
    fn new(topics_by: TopicNaming) -> Self {
        match topics_by {
            TopicNaming::Name => Self::Named(BTreeMap::new()),
            TopicNaming::Id => Self::Identified(BTreeMap::new()),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Named(topics) => topics.len(),
            Self::Identified(topics) => topics.len(),
        }
    }

    fn get(&self, topic_request: NamedTopic<'_>) -> Option<&Keys> {
        match self {
            Self::Named(topics) => topics.get(topic_request.name),
            Self::Identified(topics) => topics.get(&topic_request.topic_id),
        }
    }

    /// Adds a partition. Returns the session's copy of the topic's name, if the session has names.
    fn insert(&mut self, topic_request: NamedTopic<'_>, partition: i32, key: u32) -> Option<Rc<str>> {
        match self {
            Self::Named(topics) => {
                let known = topics.get_key_value(topic_request.name).map(|(name, _)| Rc::clone(name));
                let name = known.unwrap_or_else(|| Rc::from(topic_request.name));
                topics.entry(Rc::clone(&name)).or_default().insert(partition, key);
                Some(name)
            }
            Self::Identified(topics) => {
                topics.entry(topic_request.topic_id).or_default().insert(partition, key);
                None
            }
        }
    }

    /// Removes a partition. Removes its topic as well if no other partition is left. Returns the key of the partition,
    /// and whether the topic was removed.
    fn remove(&mut self, topic_request: NamedTopic<'_>, partition: i32) -> Option<(u32, bool)> {
        let keys = match self {
            Self::Named(topics) => topics.get_mut(topic_request.name),
            Self::Identified(topics) => topics.get_mut(&topic_request.topic_id),
        }?;
        let key = keys.remove(&partition)?;
        let is_gone = keys.is_empty();
        if is_gone {
            match self {
                Self::Named(topics) => drop(topics.remove(topic_request.name)),
                Self::Identified(topics) => drop(topics.remove(&topic_request.topic_id)),
            }
        }
        Some((key, is_gone))
    }
}

impl AsRef<ReadRequest> for CachedPartition {
    fn as_ref(&self) -> &ReadRequest {
        &self.read
    }
}

impl CachedPartition {
    pub(crate) fn at(&self) -> PartitionRef {
        self.read.at
    }

    fn topic(&self) -> NamedTopic<'_> {
        NamedTopic { name: self.name.as_deref().unwrap_or_default(), topic_id: self.read.at.topic_id }
    }

    fn is_of_same_topic(&self, other: &Self) -> bool {
        match (&self.name, &other.name) {
            (Some(one), Some(other)) => Rc::ptr_eq(one, other),
            _ => self.read.at.topic_id == other.read.at.topic_id,
        }
    }
}

impl PartitionResult {
    /// Creates a result. The offsets of a partition that is not here are unknown.
    pub(crate) fn new(error: KafkaError, offsets: LogOffsets, isolation: IsolationLevel, records_bytes: usize) -> Self {
        let LogOffsets { log_start, last_stable, high_watermark } = offsets;
        let is_known = !matches!(
            error,
            KafkaError::UNKNOWN_TOPIC_OR_PARTITION
                | KafkaError::UNKNOWN_TOPIC_ID
                | KafkaError::NOT_LEADER_OR_FOLLOWER
                | KafkaError::FENCED_LEADER_EPOCH
                | KafkaError::UNKNOWN_LEADER_EPOCH
        );
        let signed = |offset: Offset| if is_known { i64::try_from(offset.0).unwrap_or(i64::MAX) } else { -1 };
        Self {
            error,
            high_watermark: signed(high_watermark),
            last_stable: signed(last_stable),
            log_start: signed(log_start),
            aborted: (isolation == IsolationLevel::ReadCommitted).then(Vec::new),
            records_bytes,
            preferred: None,
        }
    }

    pub(crate) fn response(&self, partition: i32) -> FetchPartitionResponse<'static> {
        let to_wire = |range: &AbortedRange| AbortedTransaction {
            producer_id: range.producer.0.cast_signed(),
            first_offset: range.first_offset.0.cast_signed(),
        };
        FetchPartitionResponse {
            partition_index: partition,
            error_code: self.error,
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable,
            log_start_offset: self.log_start,
            aborted_transactions: self.aborted.as_ref().map(|aborted| aborted.iter().map(to_wire).collect()),
            preferred_read_replica: self.preferred.map_or(-1, |node| node.0.cast_signed()),
            records: Records::Elsewhere(self.records_bytes),
            ..FetchPartitionResponse::default()
        }
    }
}

pub(crate) fn read_request(topic_id: TopicId, partition_request: &FetchPartition) -> ReadRequest {
    ReadRequest {
        at: names::partition_ref(topic_id, partition_request.partition),
        // A negative offset is invalid. It becomes the largest number, which is after the end of every log.
        offset: Offset(u64::try_from(partition_request.fetch_offset).unwrap_or(u64::MAX)),
        bytes_max: usize::try_from(partition_request.partition_max_bytes).unwrap_or(0),
        leader_epoch: names::named_epoch(partition_request.current_leader_epoch),
    }
}

impl FetchSession {
    /// Takes the session of a request out of `kept` and updates it as the request says. A new session gets `new_id`.
    /// Returns `None` if the request has no session and reads only the partitions that it names. The session may take
    /// `bytes_max` bytes in all. After an error about the epoch or about the names of topics, the session is kept
    /// unchanged.
    pub(crate) fn take_up(
        kept: &mut Option<Self>,
        fetch: &FetchRequest<'_>,
        topics_by: TopicNaming,
        new_id: i32,
        bytes_max: usize,
    ) -> Result<Option<Self>, KafkaError> {
        let id = fetch.session_id;
        let epoch = fetch.session_epoch;
        let named = kept.take_if(|session| session.id == id);
        match epoch {
            FINAL_EPOCH => return Ok(None),
            INITIAL_EPOCH => {
                *kept = None;
                let mut session = Self::new(new_id, topics_by);
                return Ok(session.add(fetch, bytes_max).ok().map(|()| session));
            }
            _ => {}
        }
        let mut session = named.ok_or(KafkaError::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.epoch != epoch {
            *kept = Some(session);
            return Err(KafkaError::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.topics_by() != topics_by {
            *kept = Some(session);
            return Err(KafkaError::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        session.epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        session.add(fetch, bytes_max).map_err(|SessionFull| KafkaError::FETCH_SESSION_ID_NOT_FOUND)?;
        session.forget(fetch.forgotten_topics_data.iter());
        Ok(if session.partitions.is_empty() { None } else { Some(session) })
    }

    /// Begins a session as [`Self::take_up`] does, and lets other tasks run meanwhile.
    pub(crate) async fn open(
        fetch: &FetchRequest<'_>,
        topics_by: TopicNaming,
        id: i32,
        bytes_max: usize,
    ) -> Option<Self> {
        let mut session = Self::new(id, topics_by);
        for (position, topic) in fetch.topics.iter().enumerate() {
            let named = NamedTopic { name: topic.topic, topic_id: topic.topic_id };
            for (index, partition) in topic.partitions.iter().enumerate() {
                session.add_one(named, &partition, bytes_max).ok()?;
                pace_at(index).await;
            }
            pace_at(position).await;
        }
        Some(session)
    }

    fn new(id: i32, topics_by: TopicNaming) -> Self {
        Self {
            id,
            epoch: 1,
            partitions: Vec::new(),
            topics: Topics::new(topics_by),
            positions: Vec::new(),
            keys_free: Vec::new(),
            name_bytes: 0,
            found_at: None,
        }
    }

    pub(crate) fn id(&self) -> i32 {
        self.id
    }

    pub(crate) fn topics_by(&self) -> TopicNaming {
        match self.topics {
            Topics::Named(_) => TopicNaming::Name,
            Topics::Identified(_) => TopicNaming::Id,
        }
    }

    /// Returns the partitions to read, in order.
    pub(crate) fn partitions(&self) -> &[CachedPartition] {
        &self.partitions
    }

    /// Returns the memory that the session takes, in bytes. The estimate may be a little too high.
    pub(crate) fn bytes(&self) -> usize {
        SESSION_BYTES
            + self.partitions.len() * PARTITION_BYTES
            + self.positions.len() * KEY_BYTES
            + self.topics.len() * TOPIC_BYTES
            + self.name_bytes
    }

    /// Adds the partitions that a request names, or updates those that the session has already.
    fn add(&mut self, fetch: &FetchRequest<'_>, bytes_max: usize) -> Result<(), SessionFull> {
        for topic in &fetch.topics {
            let named = NamedTopic { name: topic.topic, topic_id: topic.topic_id };
            topic.partitions.iter().try_for_each(|partition| self.add_one(named, &partition, bytes_max))?;
        }
        Ok(())
    }

    fn add_one(&mut self, topic: NamedTopic<'_>, row: &FetchPartition, bytes_max: usize) -> Result<(), SessionFull> {
        // No topic has such a name, and it would be compared once for each partition.
        if topic.name.len() > TOPIC_NAME_BYTES_MAX {
            return Err(SessionFull);
        }
        match self.topics.get(topic).and_then(|keys| keys.get(&row.partition)) {
            Some(key) => self.update(*key, row),
            None => self.insert(topic, row, bytes_max)?,
        }
        Ok(())
    }

    fn update(&mut self, key: u32, partition_request: &FetchPartition) {
        let cached = self.positions.get(key as usize).and_then(|position| self.partitions.get_mut(*position as usize));
        let cached = cached.expect("every key leads to a partition");
        cached.read = read_request(cached.read.at.topic_id, partition_request);
    }

    fn insert(
        &mut self,
        topic: NamedTopic<'_>,
        partition_request: &FetchPartition,
        bytes_max: usize,
    ) -> Result<(), SessionFull> {
        let is_new = self.topics.get(topic).is_none();
        let needed = PARTITION_BYTES + KEY_BYTES + if is_new { TOPIC_BYTES + topic.name.len() } else { 0 };
        if self.partitions.len() >= SESSION_PARTITION_COUNT_MAX || self.bytes() + needed > bytes_max {
            return Err(SessionFull);
        }
        let position = small(self.partitions.len());
        let key = self.keys_free.pop().unwrap_or_else(|| {
            self.positions.push(position);
            small(self.positions.len() - 1)
        });
        *self.position_of(key) = position;
        let name = self.topics.insert(topic, partition_request.partition, key);
        self.name_bytes += if is_new { topic.name.len() } else { 0 };
        self.found_at = None;
        // By default the list would double its capacity, and so the memory of every session.
        if self.partitions.len() == self.partitions.capacity() {
            self.partitions.reserve_exact(spare(self.partitions.len()));
        }
        self.partitions.push(CachedPartition {
            // If the session has names, `find` sets the topic id before the partition is read.
            read: read_request(topic.topic_id, partition_request),
            name,
            partition: partition_request.partition,
            key,
            had_records: false,
            high_watermark: UNKNOWN_OFFSET,
            last_stable: UNKNOWN_OFFSET,
            log_start: UNKNOWN_OFFSET,
        });
        Ok(())
    }

    /// Removes partitions, and ignores those that are not in the session.
    fn forget<'a>(&mut self, forgotten: impl Iterator<Item = ForgottenTopic<'a>>) {
        let mut has_gone = false;
        for topic in forgotten {
            let named = NamedTopic { name: topic.topic, topic_id: topic.topic_id };
            for partition in &topic.partitions {
                let Some((key, is_topic_gone)) = self.topics.remove(named, partition) else { continue };
                self.keys_free.push(key);
                self.name_bytes -= if is_topic_gone { topic.topic.len() } else { 0 };
                has_gone = true;
            }
        }
        if has_gone {
            let topics = &self.topics;
            self.partitions
                .retain(|cached| topics.get(cached.topic()).is_some_and(|keys| keys.contains_key(&cached.partition)));
            self.partitions.shrink_to(self.partitions.len() + spare(self.partitions.len()));
            self.number();
        }
    }

    /// Returns whether every name was looked up in this metadata version.
    pub(crate) fn is_found_at(&self, version: MetadataVersion) -> bool {
        self.topics_by() == TopicNaming::Id || self.found_at == Some(version)
    }

    /// Returns the names of the session's topics, or none if the session has ids.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let named = match &self.topics {
            Topics::Named(topics) => Some(topics),
            Topics::Identified(_) => None,
        };
        named.into_iter().flat_map(|topics| topics.keys().map(|name| &**name))
    }

    /// Looks up the topic id of every partition in this metadata version. The id is 0 if the name is unknown. An id
    /// that was found earlier is replaced, because another topic may have the name now.
    pub(crate) fn find(&mut self, version: MetadataVersion, topic_id: impl Fn(&str) -> TopicId) {
        let mut last: Option<(Rc<str>, TopicId)> = None;
        let mut has_all = true;
        for cached in &mut self.partitions {
            let Some(theirs) = &cached.name else { continue };
            let id = match &last {
                Some((name, id)) if Rc::ptr_eq(name, theirs) => *id,
                _ => last.insert((Rc::clone(theirs), topic_id(theirs))).1,
            };
            cached.read.at.topic_id = id;
            has_all &= id != TopicId(0);
        }
        self.found_at = has_all.then_some(version);
    }

    /// Records the result for the partition at `position`. Returns whether it tells the client anything new: records,
    /// an error, a follower to read from, or a changed offset. The first result after an error always counts as new.
    pub(crate) fn note(&mut self, position: usize, partition_result: &PartitionResult) -> bool {
        let cached = self.partitions.get_mut(position).expect("a finding is of a partition that was read");
        let PartitionResult { error, high_watermark, last_stable, log_start, records_bytes, preferred, .. } =
            *partition_result;
        cached.had_records = records_bytes > 0;
        let is_known =
            (cached.high_watermark, cached.last_stable, cached.log_start) == (high_watermark, last_stable, log_start);
        cached.high_watermark = if error.is_none() { high_watermark } else { UNKNOWN_OFFSET };
        cached.last_stable = last_stable;
        cached.log_start = log_start;
        cached.had_records || !error.is_none() || preferred.is_some() || !is_known
    }

    pub(crate) fn partition_responses(
        &self,
        news: &[(usize, PartitionResult)],
    ) -> SmallVec<FetchPartitionResponse<'static>, 4> {
        news.iter()
            .map(|(position, partition_result)| partition_result.response(self.cached(*position).partition))
            .collect()
    }

    /// Returns the partition responses for these results by topic. `responses` is the result of
    /// [`partition_responses`](Self::partition_responses).
    pub(crate) fn responses<'s>(
        &'s self,
        news: &[(usize, PartitionResult)],
        mut responses: &'s [FetchPartitionResponse<'static>],
    ) -> SmallVec<FetchTopicResponse<'s>, 2> {
        let is_same = |(one, _): &(usize, PartitionResult), (next, _): &(usize, PartitionResult)| {
            self.cached(*one).is_of_same_topic(self.cached(*next))
        };
        let of_topic = |partition_results: &[(usize, PartitionResult)]| {
            let (first, _) = partition_results.first().expect("a chunk has findings");
            let NamedTopic { name, topic_id } = self.cached(*first).topic();
            let partitions = responses.split_off(..partition_results.len()).expect("each finding has a response");
            FetchTopicResponse { topic: name, topic_id, partitions: partitions.into() }
        };
        news.chunk_by(is_same).map(of_topic).collect()
    }

    fn cached(&self, position: usize) -> &CachedPartition {
        self.partitions.get(position).expect("a finding is of a partition that was read")
    }

    /// Moves the partitions that had records to the end. If a limit of bytes cuts the next response, the other
    /// partitions are then served first.
    pub(crate) fn take_turns(&mut self) {
        if self.partitions.iter().all(|cached| cached.had_records) {
            return;
        }
        let moved: Vec<CachedPartition> = self.partitions.extract_if(.., |cached| cached.had_records).collect();
        if !moved.is_empty() {
            self.partitions.extend(moved);
            self.number();
        }
    }

    fn number(&mut self) {
        for (position, cached) in (0..).zip(&self.partitions) {
            *self.positions.get_mut(cached.key as usize).expect("every partition has a key") = position;
        }
    }

    fn position_of(&mut self, key: u32) -> &mut u32 {
        self.positions.get_mut(key as usize).expect("a key is a place among the positions")
    }
}

/// Returns the number of spare slots for a session of `count` partitions.
fn spare(count: usize) -> usize {
    count / 8 + 4
}

fn small(count: usize) -> u32 {
    const _: () = assert!(SESSION_PARTITION_COUNT_MAX <= u32::MAX as usize);
    u32::try_from(count).expect("a session has no more partitions than its limit")
}

#[cfg(test)]
mod tests;
