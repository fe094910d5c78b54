//! Compares a partition with its copy, record by record and offset by offset.
//!
//! The two clusters compact at different times, so in a compacted topic either may have a record that the other
//! doesn't. That is fine if the record is a tombstone, or if a later one with its key follows on the same side.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::AtomicU64;

use ouzel_migration::reader::{Entry, ReadError, Reader};
use ouzel_migration::side::Side;
use ouzel_migration::topics::{Partition, Place};
use ouzel_protocol::{NodeId, Offset};

use crate::endpoint::Endpoint;

/// The most unmatched keys that are kept in memory. If there are more, the range is read several times.
const KEY_COUNT_MAX: usize = 250_000;

/// A partition in one cluster.
#[derive(Clone, Copy)]
pub(crate) struct Log<'a> {
    pub(crate) cluster: &'a Endpoint,
    pub(crate) leader: NodeId,
}

/// A partition in two clusters, of which `copy` should have the records of `original`.
#[derive(Clone, Copy)]
pub(crate) struct LogPair<'a> {
    pub(crate) place: &'a Place,
    pub(crate) original: Log<'a>,
    pub(crate) copy: Log<'a>,
    pub(crate) is_compacted: bool,
    /// Counts the bytes that are read.
    pub(crate) bytes: &'a AtomicU64,
}

/// Why a comparison has failed.
#[derive(Debug)]
pub(crate) enum Mismatch {
    /// The logs differ, as described.
    Differs(String),
    /// One of them cannot be read, for this reason.
    Unreadable(String),
}

/// The result of comparing a part of two logs, which the comparison of the next part continues.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// The number of records that both sides have.
    pub(crate) matched: u64,
    /// The keys whose latest record so far is only in the original, and only in the copy, with its offset.
    missing: HashMap<u128, Offset>,
    surplus: HashMap<u128, Offset>,
}

/// The share of the keys that one pass over a range looks at.
#[derive(Clone, Copy)]
struct Pass {
    index: u128,
    count: u128,
}

impl From<String> for Mismatch {
    fn from(reason: String) -> Self {
        Self::Unreadable(reason)
    }
}

impl From<ReadError> for Mismatch {
    fn from(error: ReadError) -> Self {
        Self::Unreadable(match error {
            ReadError::Partition(reason) => reason,
            ReadError::Cluster(error) => error.to_string(),
        })
    }
}

impl LogPair<'_> {
    /// Proves that the copy, which ends at `end`, has the same last record as the original, and misses none after it.
    /// The comparison has no match if the original no longer has any of the copy's records.
    ///
    /// After a difference, it looks further back until it finds no earlier one, so that the user learns where the
    /// two histories part.
    pub(crate) async fn prove_tail(&self, start: Offset, end: Offset) -> Result<Comparison, Mismatch> {
        let mut from = end;
        let mut window = 4_u64;
        let mut difference = None;
        let mut comparison = Comparison::default();
        while from > start {
            from = start.max(Offset(end.0.saturating_sub(window)));
            window = window.saturating_mul(16);
            comparison = Comparison::default();
            match self.compare(from..end, &mut comparison).await.and_then(|()| comparison.check_missing()) {
                Ok(()) if comparison.matched > 0 => break,
                Ok(()) => {}
                Err(Mismatch::Differs(text)) if difference.as_ref() != Some(&text) => difference = Some(text),
                Err(_) if difference.is_some() => break,
                Err(unreadable) => return Err(unreadable),
            }
        }
        difference.map_or(Ok(comparison), |text| Err(Mismatch::Differs(text)))
    }

    /// Proves that compaction explains the records that only the copy has: the original must have a later record with
    /// the same key in `rest`, which are its offsets after the copy's end.
    pub(crate) async fn prove_superseded(&self, rest: Range<Offset>, mut tail: Comparison) -> Result<(), Mismatch> {
        let mut side = self.original.cluster.lease();
        let mut original = self.reader(self.original, &mut side, &rest);
        while !tail.surplus.is_empty() {
            let Some(entry) = original.next().await? else {
                let offset = tail.surplus.values().min().expect("there is a surplus");
                let name = self.copy.cluster.name;
                return Err(Mismatch::Differs(format!("only {name} has the key of the record at offset {offset}")));
            };
            if let Some(key) = entry.key {
                tail.surplus.remove(&key);
            }
        }
        Ok(())
    }

    /// Compares a range of offsets, which must begin where the earlier ranges of `comparison` ended.
    pub(crate) async fn compare(&self, range: Range<Offset>, comparison: &mut Comparison) -> Result<(), Mismatch> {
        let mut pass_count = 1;
        loop {
            if let Some(whole) = self.compare_in_passes(&range, pass_count, comparison).await? {
                *comparison = whole;
                return Ok(());
            }
            pass_count *= 4;
        }
    }

    /// Reads a range once for each share of the keys. Returns `None` if a share has too many unmatched ones.
    async fn compare_in_passes(
        &self,
        range: &Range<Offset>,
        count: u128,
        before: &Comparison,
    ) -> Result<Option<Comparison>, Mismatch> {
        let mut whole = Comparison::default();
        for index in 0..count {
            let pass = Pass { index, count };
            let mut part = before.part_for(pass);
            if !self.compare_once(range.clone(), pass, &mut part).await? {
                return Ok(None);
            }
            whole.matched = part.matched;
            whole.missing.extend(part.missing);
            whole.surplus.extend(part.surplus);
        }
        Ok(Some(whole))
    }

    /// Reads a range once. Returns false if it has too many unmatched keys.
    async fn compare_once(&self, range: Range<Offset>, pass: Pass, found: &mut Comparison) -> Result<bool, Mismatch> {
        let (mut original_side, mut copy_side) = (self.original.cluster.lease(), self.copy.cluster.lease());
        let mut original = self.reader(self.original, &mut original_side, &range);
        let mut copy = self.reader(self.copy, &mut copy_side, &range);

        let (mut ours, mut theirs) = (copy.next().await?, original.next().await?);
        while let Some(offset) = [ours, theirs].iter().flatten().map(|entry| entry.offset).min() {
            let in_copy = ours.filter(|entry| entry.offset == offset);
            let in_original = theirs.filter(|entry| entry.offset == offset);
            // Retention may have deleted the record on the other side.
            if offset >= original.partition.start.max(copy.partition.start) {
                self.note(in_original, in_copy, pass, found)?;
            }
            if found.missing.len() + found.surplus.len() > KEY_COUNT_MAX {
                return Ok(false);
            }

            if in_copy.is_some() {
                ours = copy.next().await?;
            }
            if in_original.is_some() {
                theirs = original.next().await?;
            }
        }
        found.surplus.retain(|_, offset| *offset >= original.partition.start);
        Ok(true)
    }

    fn reader<'a>(&'a self, log: Log<'_>, side: &'a mut Side, range: &Range<Offset>) -> Reader<'a> {
        let partition = Partition { leader: log.leader, start: Offset::ZERO, stable_end: range.end, end: range.end };
        let mut reader = Reader::new(log.cluster.name, side, self.place, partition, self.bytes);
        reader.seek(range.start);
        reader
    }

    /// Judges the records at one offset, of which there is at least one.
    fn note(
        &self,
        original: Option<Entry>,
        copy: Option<Entry>,
        pass: Pass,
        found: &mut Comparison,
    ) -> Result<(), Mismatch> {
        let (entry, unmatched, log) = match (original, copy) {
            (Some(original), Some(copy)) if copy.is_copy_of(&original) => {
                found.matched += 1;
                if let Some(key) = copy.key.filter(|_| self.is_compacted) {
                    found.missing.remove(&key);
                    found.surplus.remove(&key);
                }
                return Ok(());
            }
            (Some(original), Some(_)) => {
                return Err(Mismatch::Differs(format!(
                    "the clusters have different records at offset {}",
                    original.offset
                )));
            }
            (Some(entry), None) => (entry, &mut found.missing, self.original),
            (None, entry) => (entry.expect("one side has a record"), &mut found.surplus, self.copy),
        };

        match entry.key.filter(|_| self.is_compacted) {
            None => {
                return Err(Mismatch::Differs(format!(
                    "only {} has a record at offset {}",
                    log.cluster.name, entry.offset
                )));
            }
            Some(key) if key % pass.count != pass.index => {}
            Some(key) if entry.content.is_tombstone => drop(unmatched.remove(&key)),
            Some(key) => drop(unmatched.insert(key, entry.offset)),
        }
        Ok(())
    }
}

impl Comparison {
    /// Fails if the copy is missing the latest value of a key. Call it when the comparison has reached the copy's end.
    fn check_missing(&self) -> Result<(), Mismatch> {
        let Some(offset) = self.missing.values().min() else { return Ok(()) };
        Err(Mismatch::Differs(format!("the record at offset {offset} is the latest of its key, but was not copied")))
    }

    /// Fails unless both sides have the same value for every key. Call it when the comparison has reached both ends.
    pub(crate) fn check_keys(&self) -> Result<(), Mismatch> {
        self.check_missing()?;
        let Some(offset) = self.surplus.values().min() else { return Ok(()) };
        Err(Mismatch::Differs(format!(
            "the key at offset {offset} was deleted at the source, whose tombstone expired before it was copied"
        )))
    }

    fn part_for(&self, pass: Pass) -> Comparison {
        let part = |keys: &HashMap<u128, Offset>| {
            keys.iter()
                .filter(|(key, _)| *key % pass.count == pass.index)
                .map(|(key, offset)| (*key, *offset))
                .collect()
        };
        Comparison { matched: self.matched, missing: part(&self.missing), surplus: part(&self.surplus) }
    }
}
