//! The drive: an image, the writes that no flush has covered yet, and the effect of a power cut. This module owns the
//! image and all state of the drive. Knows neither FUSE nor ext4, never sleeps and never prints. The threads that serve
//! the file share it under one lock.
//!
//! The image always holds the bytes that a reader sees now. Each unsynced write keeps the bytes that it replaced. So a
//! cut can go back to the state of the last flush, and then apply again the writes that the drive happened to complete.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::cut::{CutReport, Style, WriteOutcome};

/// Size of a sector. A drive writes a sector completely or not at all.
pub(crate) const SECTOR_BYTES: u64 = 512;
/// Number of bytes at the front of the disk that are written completely or not at all. ext4 trusts its drive not to
/// tear the superblock, which has one checksum over two sectors and is not protected by the file system's journal.
pub(crate) const FRONT_BYTES: u64 = 4096;
/// Largest size of the unsynced writes, in bytes. Beyond that, the drive writes out the oldest ones, as a drive with a
/// full cache does.
const CACHE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Number of operations of one kind that fail next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PendingFailures {
    #[default]
    None,
    Next(u64),
    Forever,
}

impl PendingFailures {
    /// Returns whether the current operation fails, and counts it.
    fn strikes(&mut self) -> bool {
        match self {
            PendingFailures::None => false,
            PendingFailures::Forever => true,
            PendingFailures::Next(count) => {
                *count -= 1;
                if *count == 0 {
                    *self = PendingFailures::None;
                }
                true
            }
        }
    }
}

/// The operation that triggers a prepared cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// Right after the drive has accepted a write into its cache.
    Write,
    /// At the start of a flush, when the most writes are unsynced.
    Flush,
}

/// The result of a cut, and its time.
pub(crate) type Cut = (CutReport, Instant);

/// Faults while the power is on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Faults {
    pub(crate) reads: PendingFailures,
    pub(crate) writes: PendingFailures,
    pub(crate) flushes: PendingFailures,
    pub(crate) write_latency: Duration,
    pub(crate) flush_latency: Duration,
}

/// Counters since the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stats {
    pub(crate) reads: u64,
    pub(crate) writes: u64,
    pub(crate) written_bytes: u64,
    pub(crate) flushes: u64,
    /// Operations that failed because of a requested fault.
    pub(crate) failed: u64,
    /// Operations that failed because the power was off.
    pub(crate) refused: u64,
    pub(crate) cuts: u64,
}

/// A write that no flush has covered.
#[derive(Debug)]
struct UnsyncedWrite {
    offset: u64,
    before: Box<[u8]>,
    after: Box<[u8]>,
}

/// The drive; see the module.
#[derive(Debug)]
pub(crate) struct Disk {
    image: File,
    size: u64,
    is_on: bool,
    unsynced: VecDeque<UnsyncedWrite>,
    unsynced_bytes: u64,
    pub(crate) faults: Faults,
    prepared: Option<(Trigger, Option<Style>)>,
    cut: Option<Cut>,
    pub(crate) stats: Stats,
    rng: SmallRng,
}

fn eio() -> io::Error {
    rustix::io::Errno::IO.into()
}

impl Disk {
    /// Returns a disk of `size` bytes on `image`, which must have the same length. The power is on, and no write is
    /// unsynced. `seed` determines every cut.
    pub(crate) fn new(image: File, size: u64, seed: u64) -> Disk {
        Disk {
            image,
            size,
            is_on: true,
            unsynced: VecDeque::new(),
            unsynced_bytes: 0,
            faults: Faults::default(),
            prepared: None,
            cut: None,
            stats: Stats::default(),
            rng: SmallRng::seed_from_u64(seed),
        }
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Returns the number of writes that no flush has covered, and their bytes.
    pub(crate) fn unsynced(&self) -> (usize, u64) {
        (self.unsynced.len(), self.unsynced_bytes)
    }

    /// Fails while the power is off, or if a fault is due. `failing` selects the fault of the operation.
    fn pass(&mut self, failing: impl FnOnce(&mut Faults) -> &mut PendingFailures) -> io::Result<()> {
        if !self.is_on {
            self.stats.refused += 1;
            return Err(eio());
        }
        if failing(&mut self.faults).strikes() {
            self.stats.failed += 1;
            return Err(eio());
        }
        Ok(())
    }

    /// Returns how many of `length` bytes at `offset` are on the disk.
    fn clipped(&self, offset: u64, length: usize) -> usize {
        usize::try_from(self.size.saturating_sub(offset)).map_or(length, |left| left.min(length))
    }

    fn bytes(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.clipped(offset, length)];
        self.image.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }

    /// Reads the bytes that a running drive returns, including unsynced writes. The result is shorter only at the end
    /// of the disk.
    pub(crate) fn read(&mut self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        self.pass(|faults| &mut faults.reads)?;
        self.stats.reads += 1;
        self.bytes(offset, length)
    }

    /// Accepts a write into the drive's cache. If the write fails, nothing of it reaches the disk.
    pub(crate) fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.pass(|faults| &mut faults.writes)?;
        if self.clipped(offset, data.len()) != data.len() {
            return Err(rustix::io::Errno::NOSPC.into());
        }
        let before = self.bytes(offset, data.len())?;
        self.image.write_all_at(data, offset)?;
        self.stats.writes += 1;
        self.stats.written_bytes += data.len() as u64;
        self.unsynced_bytes += data.len() as u64;
        self.unsynced.push_back(UnsyncedWrite { offset, before: before.into(), after: data.into() });
        while self.unsynced_bytes > CACHE_BYTES_MAX {
            let Some(oldest) = self.unsynced.pop_front() else { break };
            self.unsynced_bytes -= oldest.after.len() as u64;
        }
        // The write succeeds even if this cuts the power, because a drive cannot take back its response.
        self.spring(Trigger::Write)
    }

    /// Makes all writes so far safe from a cut. A failed flush makes nothing safe and loses nothing: the writes stay in
    /// the cache, and the next successful flush covers them.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.spring(Trigger::Flush)?;
        self.pass(|faults| &mut faults.flushes)?;
        self.stats.flushes += 1;
        self.unsynced.clear();
        self.unsynced_bytes = 0;
        Ok(())
    }

    /// Prepares a cut for the next operation of this kind. [`Disk::last_cut`] tells when it has happened.
    pub(crate) fn prepare_cut(&mut self, trigger: Trigger, style: Option<Style>) {
        self.prepared = Some((trigger, style));
        self.cut = None;
    }

    /// Returns the cut after which the power is off; `None` while it is on.
    pub(crate) fn last_cut(&self) -> Option<Cut> {
        self.cut
    }

    fn spring(&mut self, trigger: Trigger) -> io::Result<()> {
        match self.prepared {
            Some((prepared, style)) if prepared == trigger && self.is_on => self.cut(style).map(drop),
            _ => Ok(()),
        }
    }

    /// Cuts the power. Each unsynced write reaches the disk completely, in some sectors or not at all, and in any
    /// order, as `style` and the seed determine. Then everything fails until [`Disk::power_on`]. If the power is
    /// already off, returns the last cut. After an error of the image, the disk is no longer usable.
    pub(crate) fn cut(&mut self, style: Option<Style>) -> io::Result<Cut> {
        self.prepared = None;
        if let (false, Some(cut)) = (self.is_on, self.cut) {
            return Ok(cut);
        }
        self.is_on = false;
        self.stats.cuts += 1;
        let style = style.unwrap_or_else(|| Style::random(&mut self.rng));
        let mut report = CutReport::new(style);
        for write in self.unsynced.iter().rev() {
            self.image.write_all_at(&write.before, write.offset)?;
        }
        let turn = self.rng.random_range(0..self.unsynced.len().max(1));
        for (index, write) in self.unsynced.drain(..).enumerate() {
            let outcome = style.outcome(index, turn, &mut self.rng);
            let mut kept_bytes = 0;
            for (offset, sector) in sectors(write.offset, &write.after) {
                let is_kept = match outcome {
                    WriteOutcome::Kept => true,
                    WriteOutcome::Lost => false,
                    WriteOutcome::Torn if offset < FRONT_BYTES => false,
                    WriteOutcome::Torn => self.rng.random(),
                };
                if is_kept {
                    self.image.write_all_at(sector, offset)?;
                    kept_bytes += sector.len();
                }
            }
            report.add(write.after.len(), kept_bytes);
        }
        self.unsynced_bytes = 0;
        let cut = (report, Instant::now());
        self.cut = Some(cut);
        Ok(cut)
    }

    pub(crate) fn power_on(&mut self) {
        self.is_on = true;
        self.cut = None;
        self.faults = Faults::default();
    }

    /// Flips one bit on the disk, as bit rot does. This is not a write, so a cut cannot undo it.
    pub(crate) fn flip(&mut self, offset: u64, bit: u8) -> io::Result<()> {
        if offset >= self.size {
            return Err(io::Error::other(format!("offset {offset} is beyond the end of the disk, {}", self.size)));
        }
        let mask = 1u8 << (bit % 8);
        let mut byte = [0];
        self.image.read_exact_at(&mut byte, offset)?;
        self.image.write_all_at(&[byte[0] ^ mask], offset)?;
        // A cut may restore older bytes or apply newer ones. The bit is flipped in both.
        for write in &mut self.unsynced {
            let Some(at) = offset.checked_sub(write.offset).and_then(|at| usize::try_from(at).ok()) else { continue };
            if let (Some(before), Some(after)) = (write.before.get_mut(at), write.after.get_mut(at)) {
                *before ^= mask;
                *after ^= mask;
            }
        }
        Ok(())
    }
}

/// Splits a write at the borders of the sectors. Returns the pieces with their offsets on the disk.
fn sectors(offset: u64, data: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    let mut rest = data;
    let mut at = offset;
    std::iter::from_fn(move || {
        let in_sector = (SECTOR_BYTES - at % SECTOR_BYTES) as usize;
        let (piece, behind) = rest.split_at(in_sector.min(rest.len()));
        rest = behind;
        let here = at;
        at += piece.len() as u64;
        (!piece.is_empty()).then_some((here, piece))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = 64 * 1024;

    fn disk(seed: u64) -> Disk {
        let image = tempfile::tempfile().expect("an image");
        image.set_len(SIZE).expect("its length");
        Disk::new(image, SIZE, seed)
    }

    fn whole(disk: &mut Disk) -> Vec<u8> {
        disk.read(0, SIZE as usize).expect("power is on")
    }

    #[test]
    fn flushed_writes_survive_every_cut() {
        for seed in 0..50 {
            let mut disk = disk(seed);
            disk.write(8192, &[7; 4096]).expect("written");
            disk.flush().expect("flushed");
            disk.write(20_480, &[9; 4096]).expect("written");
            disk.cut(None).expect("cut");
            assert!(disk.read(0, 1).is_err(), "no power");
            disk.power_on();
            assert_eq!(disk.read(8192, 4096).expect("read"), [7; 4096]);
        }
    }

    #[test]
    fn unsynced_writes_are_kept_torn_and_lost_and_older_versions_come_back() {
        let mut seen = std::collections::BTreeSet::new();
        for seed in 0..300 {
            let mut disk = disk(seed);
            disk.write(8192, &[1; 1024]).expect("written");
            disk.flush().expect("flushed");
            disk.write(8192, &[2; 1024]).expect("written");
            disk.write(8192, &[3; 1024]).expect("written");
            disk.cut(None).expect("cut");
            disk.power_on();
            let after = disk.read(8192, 1024).expect("read");
            assert!(after.chunks(512).all(|sector| sector.iter().all(|byte| *byte == sector[0])), "a sector is whole");
            seen.insert((after[0], after[512]));
        }
        for wanted in [(1, 1), (2, 2), (3, 3), (1, 3), (3, 2)] {
            assert!(seen.contains(&wanted), "{wanted:?} of {seen:?}");
        }
    }

    #[test]
    fn the_superblock_is_never_torn() {
        for seed in 0..100 {
            let mut disk = disk(seed);
            disk.write(0, &[5; 4096]).expect("written");
            disk.cut(Some(Style::Scattered)).expect("cut");
            disk.power_on();
            let front = disk.read(0, 4096).expect("read");
            assert!(front == [5; 4096] || front == [0; 4096], "seed {seed}");
        }
    }

    #[test]
    fn the_same_seed_cuts_in_the_same_way() {
        let cut = |seed| {
            let mut disk = disk(seed);
            (0..40).for_each(|at| disk.write(4096 + at * 1024, &[at as u8 + 1; 1024]).expect("written"));
            disk.cut(None).expect("cut");
            disk.power_on();
            whole(&mut disk)
        };
        assert!((0..10).all(|seed| cut(seed) == cut(seed)));
        assert!((0..10).any(|seed| cut(seed) != cut(seed + 1)));
    }

    #[test]
    fn a_flush_that_fails_makes_nothing_safe_and_the_next_one_does() {
        let mut disk = disk(1);
        disk.faults.flushes = PendingFailures::Next(1);
        disk.write(8192, &[7; 512]).expect("written");
        assert!(disk.flush().is_err());
        assert_eq!(disk.unsynced(), (1, 512));
        disk.flush().expect("the fault is used up");
        assert_eq!(disk.unsynced(), (0, 0));
        assert_eq!(disk.stats.failed, 1);
    }

    #[test]
    fn a_prepared_cut_waits_for_its_operation() {
        let mut disk = disk(1);
        disk.prepare_cut(Trigger::Flush, Some(Style::LoseAll));
        disk.write(8192, &[7; 512]).expect("written");
        assert!(disk.last_cut().is_none());
        assert!(disk.flush().is_err(), "the power went at the flush");
        assert!(disk.last_cut().is_some_and(|(report, _)| report.to_string().ends_with("kept=0 torn=0 lost=1")));
        disk.power_on();
        assert_eq!(disk.read(8192, 1).expect("read"), [0]);
        disk.prepare_cut(Trigger::Write, Some(Style::KeepAll));
        disk.write(8192, &[7; 512]).expect("the write has a response");
        assert!(disk.read(8192, 1).is_err(), "and then the power went");
        disk.power_on();
        assert_eq!(disk.read(8192, 1).expect("read"), [7]);
        disk.flush().expect("only one cut was prepared");
    }

    #[test]
    fn a_failed_write_leaves_the_disk_as_it_was() {
        let mut disk = disk(1);
        disk.faults.writes = PendingFailures::Forever;
        assert!(disk.write(8192, &[7; 512]).is_err());
        assert!(disk.write(8192, &[7; 512]).is_err());
        assert!(whole(&mut disk).iter().all(|byte| *byte == 0));
    }

    #[test]
    fn a_flipped_bit_stays_flipped_through_a_cut() {
        let mut disk = disk(3);
        disk.write(8192, &[0; 512]).expect("written");
        disk.flip(8200, 3).expect("flipped");
        disk.cut(None).expect("cut");
        disk.power_on();
        assert_eq!(disk.read(8200, 1).expect("read"), [8]);
        assert!(disk.flip(SIZE, 0).is_err());
    }

    #[test]
    fn a_write_past_the_end_is_refused_and_a_read_is_short() {
        let mut disk = disk(1);
        assert!(disk.write(SIZE - 512, &[1; 1024]).is_err());
        assert_eq!(disk.read(SIZE - 512, 1024).expect("read").len(), 512);
    }
}
