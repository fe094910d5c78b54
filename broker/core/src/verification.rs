//! The one check that comes before any copy of a record is discarded (rule V10): every replica that remains reads its
//! records from disk, and all of them must have the same ones.
//!
//! The copy that goes may be a replica that a move leaves behind, a directory that was set aside, or a tier in the
//! bucket. The caller sends each [`question`](ReplicaVerification::question) to all nodes, and passes their digests to
//! [`step`](ReplicaVerification::step). A step that fails changes nothing, so the verification continues where it
//! stopped once a replica has caught up or has been repaired.

use std::ops::Range;

use ouzel_protocol::peer::{Digest, DigestResponse};
use ouzel_protocol::{NodeId, Offset, PartitionId};

/// The progress of verifying the remaining replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaVerification {
    partition: PartitionId,
    nodes: Vec<NodeId>,
    /// Set if the replicas may have different batches, because each of them compacts at its own time.
    is_compacted: bool,
    /// Every replica must have the records below this offset.
    goal: Offset,
    /// The records below this offset are verified.
    next: Offset,
    /// The lowest log start and the lowest end in the last responses; `None` before the first step.
    lowest: Option<Range<Offset>>,
    /// The replica that is missing the most old records, and the offset from which it has them all.
    latest_start: Option<(Offset, NodeId)>,
    /// The end of the last placeholder batch on any replica.
    placeholder_end: Offset,
}

/// The reason why a verification cannot take its next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerificationError {
    /// This node does not have the next records yet.
    Behind(NodeId),
    /// This node has other records than another replica.
    Differs(NodeId),
}

impl ReplicaVerification {
    /// Begins to verify the replicas on `nodes`. They must have all records that any of them has at the first step, and
    /// at least those below `end`, which is the end of the copy that will be discarded if that is known.
    pub fn new(partition: PartitionId, nodes: Vec<NodeId>, is_compacted: bool, end: Offset) -> Self {
        assert!(!nodes.is_empty(), "some replica must remain");
        Self {
            partition,
            nodes,
            is_compacted,
            goal: end,
            next: Offset::ZERO,
            lowest: None,
            latest_start: None,
            placeholder_end: Offset::ZERO,
        }
    }

    /// Returns the partition.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Returns the nodes whose replicas are verified.
    pub fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    /// Returns whether the verification covers exactly these nodes, in any order.
    pub fn covers(&self, nodes: &[NodeId]) -> bool {
        nodes.len() == self.nodes.len() && nodes.iter().all(|node| self.nodes.contains(node))
    }

    /// Returns whether every replica has read all of its records.
    pub fn is_complete(&self) -> bool {
        self.lowest.is_some() && self.next >= self.goal
    }

    /// Forgets all progress. Call it when a node is down, because it may come back with other files.
    pub fn restart(&mut self) {
        self.next = Offset::ZERO;
        self.lowest = None;
        self.latest_start = None;
        self.placeholder_end = Offset::ZERO;
    }

    /// Includes the records below `end`, which were written after the verification began.
    pub fn extend(&mut self, end: Offset) {
        self.goal = self.goal.max(end);
    }

    /// Returns the offsets whose batch digests the next step needs. An empty range asks only for log starts and ends.
    pub fn question(&self) -> Range<Offset> {
        let readable_end = self.lowest.as_ref().map_or(Offset::ZERO, |lowest| lowest.end.min(self.goal));
        self.next..readable_end.max(self.next)
    }

    /// Takes the responses to the last question, in the order of the nodes.
    ///
    /// # Errors
    /// [`VerificationError`] names the replica that holds the verification up.
    pub fn step(&mut self, responses: &[DigestResponse]) -> Result<(), VerificationError> {
        assert_eq!(responses.len(), self.nodes.len());
        let asked = self.question();
        self.note_offsets(responses);
        let by_node = || self.nodes.iter().copied().zip(responses);
        if let Some((node, _)) = by_node().find(|(_, response)| response.is_marked) {
            return Err(VerificationError::Differs(node));
        }

        // Records below a log start are deleted or tiered. `missing_start` tells a caller who needs to know which.
        let log_start = responses.iter().map(|response| response.log_start).fold(Offset::ZERO, Offset::max);
        if log_start > self.next {
            self.next = log_start;
            return Ok(());
        }

        let (slowest, response) =
            by_node().min_by_key(|(_, response)| (response.reached, response.end)).expect("nodes");
        let covered = asked.start..response.reached.min(asked.end);
        if covered.is_empty() {
            let can_continue = self.is_complete() || (asked.is_empty() && !self.question().is_empty());
            return if can_continue { Ok(()) } else { Err(VerificationError::Behind(slowest)) };
        }

        let is_equal = |response| batches(response, &covered).eq(batches(&responses[0], &covered));
        if let Some((node, _)) = by_node().find(|(_, response)| !self.is_compacted && !is_equal(response)) {
            return Err(VerificationError::Differs(node));
        }
        self.next = covered.end;
        Ok(())
    }

    /// Returns the lowest log start of the replicas. Only the bucket has the records below it.
    pub fn lowest_start(&self) -> Offset {
        self.lowest.as_ref().map_or(Offset::ZERO, |lowest| lowest.start)
    }

    /// Returns a node that does not have all records from `start` on, and the offset from which it does.
    pub fn missing_start(&self, start: Offset) -> Option<(NodeId, Offset)> {
        let (offset, node) = self.latest_start?;
        (offset > start).then_some((node, offset))
    }

    /// Returns whether the replicas have given up records in the middle of their log, which an old copy may still have.
    pub fn has_hole(&self) -> bool {
        self.placeholder_end > self.lowest_start()
    }

    fn note_offsets(&mut self, responses: &[DigestResponse]) {
        let is_first = self.lowest.is_none();
        let mut lowest = Offset::MAX..Offset::MAX;
        // The policy of the topic may have changed since its replicas were compacted.
        self.is_compacted |= responses.iter().any(|response| response.compacted_to > Offset::ZERO);
        for (node, response) in self.nodes.iter().zip(responses) {
            lowest = lowest.start.min(response.log_start)..lowest.end.min(response.end);
            if is_first {
                self.goal = self.goal.max(response.end);
            }

            // A copy of a compacted log fills the gaps with placeholders, although no record is missing.
            let placeholder = response.digests.iter().rfind(|digest| digest.is_tombstone && !self.is_compacted);
            let placeholder_end = placeholder.map_or(Offset::ZERO, |digest| Offset(digest.offset.0.saturating_add(1)));
            self.placeholder_end = self.placeholder_end.max(placeholder_end);
            self.latest_start = self.latest_start.max(Some((placeholder_end.max(response.log_start), *node)));
        }
        self.lowest = Some(lowest);
    }
}

/// Returns the digests of the real batches in a range of offsets.
fn batches<'a>(response: &'a DigestResponse, offsets: &'a Range<Offset>) -> impl Iterator<Item = &'a Digest> {
    response.digests.iter().filter(|digest| !digest.is_tombstone && offsets.contains(&digest.offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The content of a batch that is only a placeholder.
    const PLACEHOLDER: u32 = 0;

    /// A replica as its log start, and the content of one batch for each offset from 0 on.
    type Log<'a> = (u64, &'a [u32]);

    /// Runs a verification until it is complete or held up. A response has at most two batches.
    fn run(verification: &mut ReplicaVerification, logs: &[Log<'_>]) -> Result<(), VerificationError> {
        loop {
            let asked = verification.question();
            let respond = |&(log_start, contents): &Log<'_>| {
                let end = contents.len() as u64;
                let from = asked.start.0.max(log_start);
                let reached = asked.end.0.min(end).min(from + 2).max(from);
                let digest = |offset| match contents[offset as usize] {
                    PLACEHOLDER => Digest::of_placeholder(Offset(offset + 1)),
                    content => Digest { offset: Offset(offset), content, key: None, is_tombstone: false },
                };
                DigestResponse {
                    log_start: Offset(log_start),
                    end: Offset(end),
                    reached: Offset(reached),
                    digests: (from..reached).map(digest).collect(),
                    ..DigestResponse::default()
                }
            };
            verification.step(&Vec::from_iter(logs.iter().map(respond)))?;
            if verification.is_complete() {
                return Ok(());
            }
        }
    }

    fn begin(node_count: u32, is_compacted: bool, end: u64) -> ReplicaVerification {
        ReplicaVerification::new(PartitionId(0), (0..node_count).map(NodeId).collect(), is_compacted, Offset(end))
    }

    #[test]
    fn every_replica_must_have_the_same_batches_up_to_the_highest_end() {
        let whole: &[u32] = &[1, 2, 3, 4, 5];
        for (other, is_compacted, end, expected) in [
            (whole, false, 0, Ok(())),
            (whole, false, 6, Err(VerificationError::Behind(NodeId(0)))),
            (&[1, 2, 3], false, 0, Err(VerificationError::Behind(NodeId(1)))),
            (&[1, 2, 3, 4, 9], false, 0, Err(VerificationError::Differs(NodeId(1)))),
            (&[1, PLACEHOLDER, 3, 4, 5], false, 0, Err(VerificationError::Differs(NodeId(1)))),
            (&[1, 2, 3, 4, 9], true, 0, Ok(())),
        ] {
            assert_eq!(run(&mut begin(2, is_compacted, end), &[(0, whole), (0, other)]), expected, "{other:?}");
        }
    }

    #[test]
    fn a_verification_continues_where_a_replica_has_held_it_up() {
        let mut verification = begin(2, false, 0);
        assert!(run(&mut verification, &[(0, &[1, 2, 3, 4]), (0, &[1, 2])]).is_err());
        assert_eq!(run(&mut verification.clone(), &[(0, &[1, 2, 3, 4]), (0, &[9, 9, 3, 4])]), Ok(()));

        verification.restart();
        assert!(run(&mut verification, &[(0, &[1, 2, 3, 4]), (0, &[9, 9, 3, 4])]).is_err());
    }

    #[test]
    fn a_higher_log_start_or_a_placeholder_shows_that_a_replica_relies_on_the_bucket() {
        let whole: &[u32] = &[1, 2, 3, 4, 5];
        let with_hole: &[u32] = &[1, 2, PLACEHOLDER, 4, 5];
        for (logs, is_compacted, expected, has_hole) in [
            ([(1, whole), (1, whole)], false, None, false),
            ([(4, whole), (1, whole)], false, Some((NodeId(0), Offset(4))), false),
            ([(1, with_hole), (1, with_hole)], false, Some((NodeId(1), Offset(3))), true),
            ([(1, whole), (1, with_hole)], true, None, false),
        ] {
            let mut verification = begin(2, is_compacted, 0);
            assert_eq!(run(&mut verification, &logs), Ok(()));
            assert_eq!(verification.has_hole(), has_hole);
            assert_eq!(verification.missing_start(verification.lowest_start()), expected);
        }
    }
}
