//! Reads the positions that groups had in one topic out of a backup, by replaying its `__consumer_offsets` (rule K19).

use std::collections::BTreeMap;

use ouzel_broker_core::Topic;
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_protocol::holders::{Holder, stored_holder};
use ouzel_protocol::kafka::{OffsetCommitValue, StoredGroupRecord};
use ouzel_protocol::native::RestoredOffset;
use ouzel_protocol::records::{DecodeLimits, DecodedBatch};
use ouzel_protocol::share::{ShareState, StoredShare, UnfinishedRun};
use ouzel_protocol::{BatchError, Offset, PartitionId, PartitionIndex, TopicId, batches};

use crate::backup::Backup;
use crate::bucket::Bucket;
use crate::bucket_error::BucketError;
use crate::committed::{BatchSink, read_committed};
use crate::verification::Faults;

/// The positions of one group in a topic, ordered by partition. A group has only one of the two kinds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupPositions {
    /// The client that had used the group last.
    pub holder: Holder,
    /// The committed offsets of a consumer group.
    pub offsets: Vec<RestoredOffset>,
    /// The state of a share group.
    pub shares: Vec<(PartitionIndex, ShareState)>,
}

/// A group and one partition of the topic.
type Key = (String, PartitionIndex);

/// The replay of one partition of `__consumer_offsets`. The last record of each key counts.
struct Replay<'a> {
    topic: &'a Topic,
    id: PartitionId,
    losses: &'a mut Faults,
    holders: BTreeMap<String, Holder>,
    offsets: BTreeMap<Key, RestoredOffset>,
    shares: BTreeMap<Key, StoredShare>,
    pages: BTreeMap<Key, BTreeMap<u16, Vec<UnfinishedRun>>>,
}

/// Returns the groups that have a position in a topic of the backup, by name. Adds whatever cannot be read to `losses`.
///
/// # Errors
/// The bucket fails.
pub async fn read_group_positions(
    bucket: &dyn Bucket,
    backup: &Backup,
    topic: &Topic,
    losses: &mut Faults,
) -> Result<BTreeMap<String, GroupPositions>, BucketError> {
    let mut groups = BTreeMap::<String, GroupPositions>::new();
    let Some(offsets_topic) = backup.image.topic_named(OFFSETS_TOPIC) else { return Ok(groups) };
    for id in offsets_topic.partitions.iter().map(|partition| partition.partition_id) {
        let mut replay = Replay {
            topic,
            id,
            losses,
            holders: BTreeMap::new(),
            offsets: BTreeMap::new(),
            shares: BTreeMap::new(),
            pages: BTreeMap::new(),
        };
        // There is no log to fill here, so the batches need not reach any offset.
        read_committed(bucket, backup, id, Offset::ZERO..Offset::ZERO, &mut replay).await?;

        for ((group, _), offset) in replay.offsets {
            groups.entry(group).or_default().offsets.push(offset);
        }
        for (key, main) in replay.shares {
            let state = with_pages(main, replay.pages.remove(&key).unwrap_or_default());
            groups.entry(key.0).or_default().shares.push((key.1, state));
        }
        for (group, holder) in replay.holders {
            groups.entry(group).and_modify(|positions| positions.holder = holder);
        }
    }
    Ok(groups)
}

/// Returns the whole state of a share partition. Without one of its pages, we no longer know which records are
/// unfinished, so it starts again at its start offset, as it would at its coordinator (rule S1).
fn with_pages(main: StoredShare, mut pages: BTreeMap<u16, Vec<UnfinishedRun>>) -> ShareState {
    let StoredShare { state, pages: index, .. } = main;
    pages.retain(|number, _| index.has(*number));
    let page_count: u32 = index.numbers.iter().map(|word| word.count_ones()).sum();
    let has_all_pages = pages.len() == page_count as usize;

    let mut unfinished = Vec::from_iter(pages.into_values().flatten().chain(state.unfinished.iter().copied()));
    unfinished.sort_by_key(|run| run.first_offset);
    let whole = ShareState { unfinished, ..state };
    if has_all_pages && whole.is_valid() {
        return whole;
    }
    ShareState { next_offset: index.start_offset.min(state.start_offset()), unfinished: Vec::new(), ..state }
}

impl Replay<'_> {
    fn apply_batch(&mut self, batch: &[u8]) -> Result<(), BatchError> {
        for record in DecodedBatch::decode(batch, &DecodeLimits::default())?.records() {
            let record = record?;
            // A coordinator also skips the records that it does not understand.
            if let Some(Ok(Some(stored))) = record.key.map(|key| StoredGroupRecord::decode(key, record.value)) {
                self.apply(stored, stored_holder(&record));
            }
        }
        Ok(())
    }

    fn apply(&mut self, record: StoredGroupRecord<'_>, holder: &str) {
        let topic = self.topic;
        match record {
            StoredGroupRecord::OffsetCommit(key, value) if key.topic == topic.name => {
                let Some(key) = self.key(key.group, key.partition) else { return };
                let offset = value.and_then(|value| self.restored_offset(key.1, &value));
                self.holders.insert(key.0.clone(), Holder::named(holder));
                replace(&mut self.offsets, key, offset);
            }
            StoredGroupRecord::SharePartition(key, value) if key.topic_id == topic.topic_id => {
                let Some(key) = self.key(key.group_id, key.partition) else { return };
                self.holders.insert(key.0.clone(), Holder::named(holder));
                replace(&mut self.shares, key, value.and_then(|value| value.to_stored()));
            }
            StoredGroupRecord::SharePage(page, value) if page.topic_id == topic.topic_id => {
                let Some(key) = self.key(page.group_id, page.partition) else { return };
                replace(self.pages.entry(key).or_default(), page.number, value.and_then(|value| value.to_runs()));
            }
            _ => {}
        }
    }

    /// Returns `None` if the topic has no such partition.
    fn key(&self, group: &str, partition: i32) -> Option<Key> {
        let partition = PartitionIndex(partition.try_into().ok()?);
        self.topic.partition(partition).map(|_| (group.to_owned(), partition))
    }

    /// Returns `None` for a commit in an earlier topic with the same name, and for a negative offset.
    fn restored_offset(&self, partition: PartitionIndex, commit: &OffsetCommitValue<'_>) -> Option<RestoredOffset> {
        if ![TopicId(0), self.topic.topic_id].contains(&commit.topic_id) {
            return None;
        }
        let offset = Offset(commit.offset.try_into().ok()?);
        Some(RestoredOffset { partition, offset, metadata: commit.metadata.to_owned() })
    }
}

/// Sets or removes an entry.
fn replace<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

impl BatchSink for Replay<'_> {
    type Error = BucketError;

    async fn write(&mut self, run: Vec<u8>) -> Result<(), BucketError> {
        for (header, batch) in batches(&run).flatten().filter(|(header, _)| !header.is_control()) {
            if let Err(error) = self.apply_batch(batch) {
                self.lose(format!("the batch at offset {}: {error}", header.base_offset));
            }
        }
        Ok(())
    }

    fn lose(&mut self, description: String) {
        self.losses.add(self.id, description);
    }
}
