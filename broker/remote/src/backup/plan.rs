//! Decides which earlier pieces a backup uses again, and which offsets it must pack (rule K5). Does no I/O.

use ouzel_broker_core::Tier;
use ouzel_protocol::native::Field;
use ouzel_protocol::peer::{PackOutcome, PackRange, PartitionCut, Piece};
use ouzel_protocol::{LeaderEpoch, Offset, PartitionId};

use super::partition::{Coverage, PartitionBackup};

/// Size from which a piece is never packed again only to join it with newer records.
const SMALL_PIECE_BYTES: u32 = 256 * 1024;

/// The backup of one partition while it is made. The next cut continues from it, also if it was not completed.
#[derive(Clone, Debug, Default)]
pub struct PartitionPlan {
    backup: PartitionBackup,
    /// The first leader epoch at the cut. In another one, the same offsets may have other records.
    first_epoch: LeaderEpoch,
    /// Set if a piece is of an earlier cut.
    is_increment: bool,
}

impl PartitionPlan {
    /// Returns the plan of a partition that was deleted during the cut. It has no record, also none of this tier.
    pub fn empty(Tier { end, .. }: Tier) -> Self {
        let backup =
            PartitionBackup { start: end, from: end, end, coverage: Coverage::Overtaken, ..PartitionBackup::default() };
        Self { backup, ..Self::default() }
    }

    /// Moves the plan to a new cut, which must not be below the end of the tier.
    pub fn advance(&mut self, cut: PartitionCut, tier_end: Offset) {
        let PartitionCut { start, end, first_epoch, leader_epoch, .. } = cut;
        let from = start.max(tier_end);
        assert!(from <= end, "the caller has checked the cut");

        let is_same_history = self.first_epoch == first_epoch && self.backup.from <= from && self.backup.end <= end;
        let mut pieces = std::mem::take(&mut self.backup.pieces);
        pieces.retain(|piece| is_same_history && piece.end > from);
        // A small piece stays only if it has over twice the offsets of the next one. So such pieces are few.
        let is_outgrown = |piece: &mut Piece| {
            piece.bytes < SMALL_PIECE_BYTES && piece.end.0 - piece.from.0 <= 2 * (end.0 - piece.end.0)
        };
        while pieces.pop_if(is_outgrown).is_some() {}

        let is_increment = !pieces.is_empty();
        let backup = PartitionBackup { start, from, end, leader_epoch, coverage: Coverage::Complete, pieces };
        *self = Self { backup, first_epoch, is_increment };
    }

    /// Leaves out all records, but keeps the partition's end so that its offsets continue after a restore.
    pub fn exclude(&mut self) {
        let PartitionBackup { end, leader_epoch, .. } = self.backup;
        let coverage = Coverage::Excluded;
        self.backup = PartitionBackup { start: end, from: end, end, leader_epoch, coverage, pieces: Vec::new() };
    }

    /// Returns the offsets that are in no piece yet.
    pub fn missing(&self, partition: PartitionId) -> Option<PackRange> {
        let from = self.backup.packed_end();
        let end = self.backup.end;
        (from < end).then_some(PackRange { partition, from, end, is_increment: self.is_increment })
    }

    /// Takes the outcome for the missing offsets. Returns false if it does not fit them, or the list of pieces is full.
    #[must_use]
    pub fn note(&mut self, outcome: PackOutcome) -> bool {
        let backup = &mut self.backup;
        let from = backup.packed_end();
        match outcome {
            PackOutcome::Packed(_) if backup.pieces.len() == Piece::LIST_MAX => return false,
            PackOutcome::Packed(piece) if piece.from == from && (from.next()..=backup.end).contains(&piece.end) => {
                backup.pieces.push(piece);
                return true;
            }
            PackOutcome::Deleted(start) if start > from => {
                backup.start = start.min(backup.end);
                backup.from = backup.start;
                backup.coverage = Coverage::Overtaken;
            }
            PackOutcome::Gap if self.is_increment => {}
            _ => return false,
        }
        backup.pieces.clear();
        self.is_increment = false;
        true
    }

    /// Returns the backup. It is complete when no offsets are missing.
    pub fn backup(&self) -> &PartitionBackup {
        &self.backup
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::peer::PackId;

    use super::*;

    const ID: PartitionId = PartitionId(1);

    fn cut(start: u64, end: u64, epoch: u32) -> PartitionCut {
        let epoch = LeaderEpoch(epoch);
        PartitionCut { partition: ID, start: Offset(start), end: Offset(end), first_epoch: epoch, leader_epoch: epoch }
    }

    /// Packs the missing offsets, one byte each. Returns the first one, and whether they are an increment.
    fn pack(plan: &mut PartitionPlan) -> Option<(u64, bool)> {
        let PackRange { from, end, is_increment, .. } = plan.missing(ID)?;
        let piece = Piece { pack: PackId(0), position: 8, bytes: (end.0 - from.0) as u32, checksum: 0, from, end };
        assert!(plan.note(PackOutcome::Packed(piece)));
        Some((from.0, is_increment))
    }

    /// Returns a plan whose tier ends at offset 10, and whose piece ends at offset 100.
    fn earlier() -> PartitionPlan {
        let mut plan = PartitionPlan::default();
        plan.advance(cut(0, 100, 1), Offset(10));
        assert_eq!(pack(&mut plan), Some((10, false)));
        plan
    }

    #[test]
    fn only_pieces_of_the_same_history_are_used_again() {
        for (case, cut, tier_end, expected) in [
            ("no new records", cut(0, 100, 1), 10, None),
            ("new records", cut(0, 110, 1), 10, Some((100, true))),
            ("a chunk within the piece", cut(0, 110, 1), 50, Some((100, true))),
            ("a chunk beyond the piece", cut(0, 110, 1), 105, Some((105, false))),
            ("all records deleted", cut(110, 110, 1), 10, None),
            ("a discarded tier", cut(0, 110, 1), 0, Some((0, false))),
            ("a rescue", cut(0, 110, 2), 10, Some((10, false))),
            ("a shorter log", cut(0, 90, 1), 10, Some((10, false))),
        ] {
            let mut plan = earlier();
            plan.advance(cut, Offset(tier_end));
            assert_eq!(pack(&mut plan), expected, "{case}");
            assert!(plan.backup().is_complete(Offset(tier_end)), "{case}");
        }
    }

    #[test]
    fn a_gap_or_a_deletion_ends_the_earlier_pieces() {
        for (outcome, expected) in [
            (PackOutcome::Gap, Some((10, false))),
            (PackOutcome::Deleted(Offset(105)), Some((105, false))),
            (PackOutcome::Deleted(Offset::MAX), None),
        ] {
            let mut plan = earlier();
            plan.advance(cut(0, 110, 1), Offset(10));
            assert!(plan.note(outcome));
            assert!(!plan.note(PackOutcome::Gap), "a round must end");
            assert_eq!(pack(&mut plan), expected);
            assert!(plan.backup().is_complete(Offset(10)));
            assert_eq!(plan.backup().coverage == Coverage::Overtaken, outcome != PackOutcome::Gap);

            plan.advance(cut(110, 120, 1), Offset(10));
            assert_eq!(plan.backup().coverage, Coverage::Complete);
        }
    }

    #[test]
    fn a_trickle_of_records_makes_few_pieces_and_few_uploads() {
        let mut plan = PartitionPlan::default();
        let mut uploaded = 0;
        for end in 1..=1_000 {
            plan.advance(cut(0, end, 1), Offset::ZERO);
            uploaded += end - pack(&mut plan).unwrap().0;
            assert!(plan.backup().pieces.len() <= 10);
        }
        assert!(uploaded < 10_000, "{uploaded}");
    }
}
