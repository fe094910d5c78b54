//! The contents of one simulated file: the bytes that a reader sees, the bytes that would survive a power cut, and the
//! changes between the two. Owns no names, no clock and no random generator. Stays on the one thread of a simulated
//! run.

use std::collections::VecDeque;
use std::rc::Rc;

use rand::RngExt;
use rand::rngs::SmallRng;

use super::sparse::SparseBytes;

/// The unit that a drive writes completely or not at all.
pub(super) const SECTOR_BYTES: usize = 512;

/// The probabilities with which a power cut treats unsynced writes. Each cut draws its own, so that some cuts lose
/// everything, some nothing, and most a mixture. With fixed probabilities, the two extremes would almost never occur.
#[derive(Clone, Copy, Debug)]
pub(super) struct CutProbabilities {
    /// Of 256 unsynced writes, the number that are dropped.
    drop_of_256: u32,
    /// Of 256 unsynced writes that are not dropped, the number that are torn.
    tear_of_256: u32,
}

impl CutProbabilities {
    pub(super) fn draw(rng: &mut SmallRng) -> CutProbabilities {
        let level = |rng: &mut SmallRng| match rng.random_range(0..6u32) {
            0 => 0,
            1 => 256,
            2 => 16,
            _ => rng.random_range(32..224),
        };
        CutProbabilities { drop_of_256: level(rng), tear_of_256: level(rng) }
    }
}

/// The effect of a power cut on one unsynced write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Kept,
    Dropped,
    Torn,
}

/// A completed change that no fdatasync has covered yet. A resize sets the length of the file, and new bytes are zero.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Write { offset: usize, bytes: SparseBytes },
    Resize { bytes: usize },
}

/// The bytes and pending changes of one file. Copies share the bytes until one of them is written to, because recorded
/// runs are copied thousands of times.
#[derive(Clone, Debug, Default)]
pub(super) struct Contents {
    /// The bytes that a read returns now.
    live: Rc<SparseBytes>,
    /// The bytes that are certain to survive a power cut.
    durable: Rc<SparseBytes>,
    /// Completed changes in order of completion, oldest first.
    unsynced: VecDeque<Change>,
    /// Number of changes that were removed from the front of `unsynced`. Every change so has a permanent number.
    retired: u64,
    /// Set if a sync through another descriptor has lost changes of this file. The next sync of the file must report
    /// that.
    owes_error: bool,
}

impl Contents {
    pub(super) fn len(&self) -> usize {
        self.live.len()
    }

    pub(super) fn live(&self) -> Vec<u8> {
        self.live.to_vec()
    }

    pub(super) fn durable(&self) -> Vec<u8> {
        self.durable.to_vec()
    }

    #[cfg(test)]
    pub(super) fn unsynced_count(&self) -> usize {
        self.unsynced.len()
    }

    /// Returns the bytes at `offset`, fewer than requested only at the end of the file.
    pub(super) fn read(&self, offset: usize, bytes: usize) -> SparseBytes {
        self.live.slice(offset, bytes)
    }

    /// Completes a change: readers see it, but it is not durable yet.
    pub(super) fn complete(&mut self, change: Change) {
        apply(Rc::make_mut(&mut self.live), &change);
        self.unsynced.push_back(change);
    }

    /// Returns the mark of a sync that is issued now. The sync covers all changes that have completed before.
    pub(super) fn sync_mark(&self) -> u64 {
        self.retired + self.unsynced.len() as u64
    }

    /// Makes the changes up to `mark` durable, when the sync that took `mark` returns.
    pub(super) fn sync(&mut self, mark: u64) {
        while self.retired < mark {
            let Some(change) = self.unsynced.pop_front() else { break };
            apply(Rc::make_mut(&mut self.durable), &change);
            self.retired += 1;
        }
    }

    /// Fails the sync that took `mark`. As on ext4, the covered changes are then considered clean, so no later sync
    /// writes them. Each of them has reached the disk or not. Direct reads return the bytes on the disk.
    pub(super) fn sync_fails(&mut self, mark: u64, rng: &mut SmallRng) {
        while self.retired < mark {
            let Some(change) = self.unsynced.pop_front() else { break };
            if rng.random_bool(0.25) {
                apply(Rc::make_mut(&mut self.durable), &change);
            }
            self.retired += 1;
        }
        self.live.clone_from(&self.durable);
        for change in &self.unsynced {
            apply(Rc::make_mut(&mut self.live), change);
        }
    }

    /// Fails like [`sync_fails`](Self::sync_fails), but for a sync of the whole file system. As on Linux, the next sync
    /// of the file itself reports the error.
    pub(super) fn sync_of_all_fails(&mut self, mark: u64, rng: &mut SmallRng) {
        self.owes_error |= self.retired < mark;
        self.sync_fails(mark, rng);
    }

    /// Returns whether the next sync must report changes that an earlier one lost.
    pub(super) fn owes_error(&self) -> bool {
        self.owes_error
    }

    /// Clears the owed error, after it was reported or the disk was healed.
    pub(super) fn forgive(&mut self) {
        self.owes_error = false;
    }

    /// Cuts the power. Each unsynced write is independently kept, dropped or torn. `in_flight` contains writes that
    /// were issued and have not completed; they are the newest. Returns the outcome of each change.
    pub(super) fn cut(
        &mut self,
        in_flight: Vec<Change>,
        probabilities: CutProbabilities,
        rng: &mut SmallRng,
    ) -> Vec<WriteOutcome> {
        let mut outcomes = Vec::new();
        let mut resizes_survive = true;
        let changes: Vec<Change> = self.unsynced.drain(..).chain(in_flight).collect();
        self.retired += changes.len() as u64;
        for change in changes {
            let outcome = match &change {
                // File sizes are metadata. The file system's own journal keeps their order, so a prefix of them
                // survives.
                Change::Resize { .. } => {
                    resizes_survive &= rng.random_range(0..256) >= probabilities.drop_of_256;
                    if resizes_survive {
                        apply(Rc::make_mut(&mut self.durable), &change);
                        WriteOutcome::Kept
                    } else {
                        WriteOutcome::Dropped
                    }
                }
                Change::Write { offset, bytes } => self.cut_write(*offset, bytes, probabilities, rng),
            };
            outcomes.push(outcome);
        }
        self.live.clone_from(&self.durable);
        outcomes
    }

    fn cut_write(
        &mut self,
        offset: usize,
        bytes: &SparseBytes,
        probabilities: CutProbabilities,
        rng: &mut SmallRng,
    ) -> WriteOutcome {
        if rng.random_range(0..256) < probabilities.drop_of_256 {
            // The new length may survive without the bytes, which then read as zeros.
            if rng.random_bool(0.25) {
                Rc::make_mut(&mut self.durable).grow(offset + bytes.len());
            }
            return WriteOutcome::Dropped;
        }
        if rng.random_range(0..256) >= probabilities.tear_of_256 {
            Rc::make_mut(&mut self.durable).write(offset, bytes);
            return WriteOutcome::Kept;
        }
        let sectors = bytes.len().div_ceil(SECTOR_BYTES);
        let keeps = torn_sectors(sectors, rng);
        if rng.random_bool(0.5) {
            Rc::make_mut(&mut self.durable).grow(offset + bytes.len());
        }
        for at in (0..sectors).filter(|index| keeps[*index]).map(|index| index * SECTOR_BYTES) {
            Rc::make_mut(&mut self.durable).write(offset + at, &bytes.slice(at, SECTOR_BYTES));
        }
        WriteOutcome::Torn
    }

    /// Kills the process while the machine runs on. Completed changes stay visible and unsynced. A write in flight
    /// happened completely, in part or not at all.
    pub(super) fn kill(&mut self, in_flight: Vec<Change>, rng: &mut SmallRng) {
        for change in in_flight {
            match (rng.random_range(0..4u32), change) {
                (0, _) => {}
                (1, Change::Write { offset, mut bytes }) => {
                    let sectors = bytes.len() / SECTOR_BYTES;
                    bytes.truncate(rng.random_range(0..=sectors) * SECTOR_BYTES);
                    if bytes.len() > 0 {
                        self.complete(Change::Write { offset, bytes });
                    }
                }
                (_, change) => self.complete(change),
            }
        }
    }

    /// Damages one stored byte, for readers and after a power cut. Returns `false` if `offset` is past the end of the
    /// file.
    pub(super) fn corrupt(&mut self, offset: usize, mask: u8) -> bool {
        let Some(byte) = Rc::make_mut(&mut self.live).get_mut(offset) else { return false };
        *byte ^= mask;
        if let Some(byte) = Rc::make_mut(&mut self.durable).get_mut(offset) {
            *byte ^= mask;
        }
        true
    }
}

/// Chooses the sectors of a torn write that reach the disk: a prefix, a suffix, all but one, or any subset.
fn torn_sectors(count: usize, rng: &mut SmallRng) -> Vec<bool> {
    let at = rng.random_range(0..count.max(1));
    match rng.random_range(0..4u32) {
        0 => (0..count).map(|sector| sector < at).collect(),
        1 => (0..count).map(|sector| sector >= at).collect(),
        2 => (0..count).map(|sector| sector != at).collect(),
        _ => (0..count).map(|_| rng.random_bool(0.5)).collect(),
    }
}

fn apply(target: &mut SparseBytes, change: &Change) {
    match change {
        Change::Write { offset, bytes } => target.write(*offset, bytes),
        Change::Resize { bytes } if *bytes < target.len() => target.truncate(*bytes),
        Change::Resize { bytes } => target.grow(*bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    fn block(fill: u8, sectors: usize) -> Vec<u8> {
        vec![fill; sectors * SECTOR_BYTES]
    }

    fn write_of(offset: usize, bytes: Vec<u8>) -> Change {
        Change::Write { offset, bytes: bytes[..].into() }
    }

    #[test]
    fn a_sync_covers_only_writes_that_completed_before_it_was_issued() {
        let mut contents = Contents::default();
        contents.complete(write_of(0, block(1, 1)));
        let mark = contents.sync_mark();
        contents.complete(write_of(SECTOR_BYTES, block(2, 1)));
        contents.sync(mark);
        assert_eq!(contents.durable(), block(1, 1));
        assert_eq!(contents.unsynced_count(), 1);
        assert_eq!(contents.read(0, 4096).to_vec(), [block(1, 1), block(2, 1)].concat());
    }

    #[test]
    fn a_cut_keeps_drops_and_tears_each_write_on_its_own() {
        let mut seen = std::collections::BTreeSet::new();
        let mut reordered = false;
        for seed in 0..400 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let mut contents = Contents::default();
            contents.complete(write_of(0, block(9, 8)));
            contents.sync(contents.sync_mark());
            contents.complete(write_of(0, block(1, 4)));
            contents.complete(write_of(4 * SECTOR_BYTES, block(2, 4)));
            let probabilities = CutProbabilities::draw(&mut rng);
            let outcomes = contents.cut(Vec::new(), probabilities, &mut rng);
            reordered |= outcomes == [WriteOutcome::Dropped, WriteOutcome::Kept];
            for (outcome, half) in outcomes.iter().zip(contents.live().chunks(4 * SECTOR_BYTES)) {
                let old = half.iter().filter(|byte| **byte == 9).count();
                assert_eq!(old % SECTOR_BYTES, 0, "sectors are never torn");
                match outcome {
                    WriteOutcome::Kept => assert_eq!(old, 0),
                    WriteOutcome::Dropped => assert_eq!(old, half.len()),
                    WriteOutcome::Torn => {}
                }
                seen.insert(format!("{outcome:?}"));
            }
            assert_eq!(contents.live(), contents.durable());
            assert_eq!(contents.unsynced_count(), 0);
        }
        assert_eq!(seen.len(), 3);
        assert!(reordered, "a later write survived an earlier one");
    }

    #[test]
    fn synced_bytes_survive_every_cut() {
        for seed in 0..100 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let mut contents = Contents::default();
            contents.complete(write_of(0, block(7, 3)));
            contents.sync(contents.sync_mark());
            contents.complete(write_of(3 * SECTOR_BYTES, block(8, 3)));
            let probabilities = CutProbabilities::draw(&mut rng);
            contents.cut(vec![write_of(6 * SECTOR_BYTES, block(3, 1))], probabilities, &mut rng);
            assert_eq!(contents.read(0, 3 * SECTOR_BYTES).to_vec(), block(7, 3));
        }
    }

    #[test]
    fn a_failed_sync_loses_data_that_a_later_sync_reports_safe() {
        let mut lost = false;
        for seed in 0..20 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let mut contents = Contents::default();
            contents.complete(write_of(0, block(1, 2)));
            contents.sync(contents.sync_mark());
            contents.complete(write_of(0, block(2, 2)));
            contents.sync_fails(contents.sync_mark(), &mut rng);
            contents.sync(contents.sync_mark());
            lost |= contents.durable() == block(1, 2);
            assert_eq!(contents.live(), contents.durable());
        }
        assert!(lost);
    }

    #[test]
    fn a_kill_keeps_completed_writes_but_does_not_make_them_durable() {
        let mut rng = SmallRng::seed_from_u64(3);
        let mut contents = Contents::default();
        contents.complete(write_of(0, block(5, 1)));
        contents.kill(Vec::new(), &mut rng);
        assert_eq!(contents.live(), block(5, 1));
        assert!(contents.durable().is_empty());
    }

    #[test]
    fn truncation_is_lost_or_kept_but_never_reordered_with_another_truncation() {
        for seed in 0..200 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let mut contents = Contents::default();
            contents.complete(Change::Resize { bytes: 4096 });
            contents.complete(Change::Resize { bytes: 1024 });
            let probabilities = CutProbabilities::draw(&mut rng);
            contents.cut(Vec::new(), probabilities, &mut rng);
            assert!([0, 4096, 1024].contains(&contents.len()));
        }
    }
}
