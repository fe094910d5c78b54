//! The formatted records that `--exec` passes to one run of its command.

use std::collections::BTreeMap;

use ouzel_client::TopicPartition;

/// A batch of records. They are kept by partition, so that a rebalance can take some of them away.
#[derive(Default)]
pub(super) struct Batch {
    parts: BTreeMap<TopicPartition, Part>,
    pub(super) records: u64,
    pub(super) bytes: u64,
}

#[derive(Default)]
struct Part {
    text: Vec<u8>,
    records: u64,
}

impl Batch {
    pub(super) fn push(&mut self, at: TopicPartition, record: &[u8]) {
        let part = self.parts.entry(at).or_default();
        part.text.extend_from_slice(record);
        part.records += 1;
        self.records += 1;
        self.bytes += record.len() as u64;
    }

    /// Removes the records of a partition.
    pub(super) fn remove(&mut self, at: &TopicPartition) {
        if let Some(part) = self.parts.remove(at) {
            self.records -= part.records;
            self.bytes -= part.text.len() as u64;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records == 0
    }

    /// Returns the records of each partition.
    pub(super) fn texts(&self) -> impl Iterator<Item = &[u8]> {
        self.parts.values().map(|part| part.text.as_slice())
    }
}
