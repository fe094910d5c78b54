//! A record as an HTTP request describes it.

use bytes::Bytes;
use ouzel_protocol::PartitionIndex;

use crate::limits::HTTP_RECORD_OVERHEAD_BYTES;

/// A record from a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct NewRecord {
    /// `None` leaves the choice to the key.
    pub(crate) partition: Option<PartitionIndex>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(Bytes, Bytes)>,
}

impl NewRecord {
    /// Returns the size of the key, the value and the headers.
    fn bytes(&self) -> usize {
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        headers + [&self.key, &self.value].into_iter().flatten().map(Bytes::len).sum::<usize>()
    }

    /// Returns the most that the record adds to a batch. Its lengths, offset and timestamp are varints.
    pub(super) fn stored_bytes(&self) -> usize {
        self.bytes() + 20 + 6 * self.headers.len()
    }

    /// Returns the memory to reserve. It exceeds what the producer counts for the record, so its buffer never fills.
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes() + HTTP_RECORD_OVERHEAD_BYTES + self.headers.len() * size_of::<(Bytes, Bytes)>()
    }
}
