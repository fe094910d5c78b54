//! The search for the last whole batch of a segment whose valid bytes may end inside a batch. Runs only during a
//! recovery that gives records up. Changes no file.

use ouzel_protocol::{LeaderEpoch, Offset};

use super::OpenSegment;
use crate::error::StorageError;
use crate::state::partition::BatchRef;

/// The end of the last whole batch of a segment.
pub(crate) struct WholeEnd {
    /// Offset after the batch.
    pub(crate) offset: Offset,
    /// Epoch of the batch; `None` if the segment has no whole batch.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    /// The last position up to the end at which a range of the side file begins. The valid bytes can end only there.
    pub(crate) boundary: u64,
    /// The stored bytes from `boundary` to the end.
    pub(crate) bytes: Vec<u8>,
    /// The batches that start in `bytes`.
    pub(crate) batches: Vec<BatchRef>,
}

impl OpenSegment {
    /// Returns the end of the last whole batch in the first `valid` bytes. If a batch near that end is damaged, returns
    /// the end of the batch before it: the caller gives the returned bytes a new checksum.
    pub(crate) async fn whole_end(&self, valid: u64) -> Result<WholeEnd, StorageError> {
        let mut end = valid;
        while end > 0 {
            let range = self.check.borrow().ranges_covering(end, end + 1).first().copied();
            let boundary = range.map_or(end, |range| u64::from(range.position));
            let (start, from) = self.mark_at_or_below(boundary.saturating_sub(1));
            let stored = self.read_as_is(start, end).await?;
            let mut pieces = self.survey(stored.slice(start, end), from, None);
            // Damaged padding has no offset.
            pieces.retain(|piece| piece.from < piece.end);
            let sound = || pieces.iter().map_while(|piece| Some((piece.header?, start + piece.at as u64)));
            match sound().last() {
                Some((last, position)) if position + last.total_bytes() as u64 == end => {
                    let behind = sound().filter(|(_, position)| *position >= boundary);
                    return Ok(WholeEnd {
                        offset: last.end_offset(),
                        leader_epoch: Some(last.leader_epoch),
                        boundary,
                        bytes: stored.slice(boundary, end).to_vec(),
                        batches: behind.map(|(header, position)| BatchRef::of(&header, position)).collect(),
                    });
                }
                Some((last, position)) => end = position + last.total_bytes() as u64,
                None => end = start,
            }
        }
        Ok(WholeEnd { offset: self.id.base, leader_epoch: None, boundary: 0, bytes: Vec::new(), batches: Vec::new() })
    }
}
