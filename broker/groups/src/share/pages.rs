//! The pages of a large share partition (rule S1).
//!
//! The newest few runs are in the partition's main record, and the older ones are in pages, which are records of their
//! own. Together they are the leaves of a B-tree: a store rewrites only the leaves that it touches, and compaction
//! removes the old versions, so the log never needs a snapshot of the whole state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use ouzel_protocol::Offset;
use ouzel_protocol::share::{OffsetRange, PageIndex, UnfinishedRun};

/// The most runs in a page, and in the main record.
const RUN_COUNT_MAX: usize = 64;
/// The fewest runs in a page. A smaller one is merged with the next.
const RUN_COUNT_MIN: usize = RUN_COUNT_MAX / 4;

// A store needs free numbers for its new pages while the old ones still exist.
const _: () = assert!(2 * ouzel_protocol::share::UNFINISHED_COUNT_MAX as usize / RUN_COUNT_MIN < u16::MAX as usize);

/// Some consecutive runs. There is at least one.
pub type Page = Arc<[UnfinishedRun]>;

/// The pages of one share partition. While a log is being replayed, they may overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Pages {
    by_number: BTreeMap<u16, Page>,
    /// The numbers, by the end offsets of their pages.
    by_end: BTreeSet<(Offset, u16)>,
    totals: Totals,
}

/// Sums over some runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) run_count: usize,
    pub(super) record_count: u64,
    pub(super) archiving_count: usize,
    checksum: u64,
}

/// The pages that a store replaces.
#[derive(Debug, Default)]
pub(super) struct Rewrite {
    pub(super) removed: BTreeSet<u16>,
    pub(super) added: Vec<Page>,
    /// The runs for the main record.
    pub(super) tail: Vec<UnfinishedRun>,
}

impl Pages {
    pub(super) fn totals(&self) -> Totals {
        self.totals
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }

    /// Returns the pages in the order of their offsets.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u16, &Page)> {
        self.by_end.iter().map(|(_, number)| (*number, &self.by_number[number]))
    }

    pub(super) fn by_number(&self) -> &BTreeMap<u16, Page> {
        &self.by_number
    }

    pub(super) fn set(&mut self, number: u16, page: Option<Page>) {
        if let Some(old) = self.by_number.remove(&number) {
            self.by_end.remove(&(end_of(&old), number));
            self.totals = self.totals.without(&old);
        }
        if let Some(new) = page {
            self.by_end.insert((end_of(&new), number));
            self.totals = self.totals.with(&new);
            self.by_number.insert(number, new);
        }
    }

    /// Returns whether these are the pages that an index describes.
    pub(super) fn match_index(&self, index: &PageIndex) -> bool {
        self.totals.checksum == index.checksum && self.by_number.keys().all(|number| index.has(*number))
    }

    /// Plans a store, in which `new` replaces all runs within the ranges. `tail` has the runs of the main record.
    pub(super) fn rewrite(&self, tail: &[UnfinishedRun], replaced: &[OffsetRange], new: &[UnfinishedRun]) -> Rewrite {
        let mut rewrite = Rewrite::default();
        // The runs of the pages that we have taken apart up to `done`, and that have no new page yet.
        let mut loose = Vec::new();
        let mut done = Offset::ZERO;
        loop {
            let rest = &replaced[replaced.partition_point(|range| range.end <= done)..];
            let next_change = rest.first().map_or(Offset::MAX, |range| range.start.max(done));
            let is_too_small = (1..RUN_COUNT_MIN).contains(&loose.len());
            let next = self.page_after(if is_too_small { done } else { next_change });
            if next != self.page_after(done) {
                rewrite.add_pages(&std::mem::take(&mut loose));
            }

            let Some((end, number)) = next else {
                splice(tail, done..Offset::MAX, rest, new, &mut loose);
                // Half a page stays, so that the next few stores need no new one.
                let paged_count = if loose.len() > RUN_COUNT_MAX { loose.len() - RUN_COUNT_MAX / 2 } else { 0 };
                rewrite.tail = loose.split_off(paged_count);
                rewrite.add_pages(&loose);
                return rewrite;
            };
            splice(&self.by_number[&number], done..end, rest, new, &mut loose);
            rewrite.removed.insert(number);
            done = end;
        }
    }

    /// Returns the sums over the pages after a rewrite.
    pub(super) fn totals_after(&self, rewrite: &Rewrite) -> Totals {
        let kept = rewrite.removed.iter().fold(self.totals, |totals, number| totals.without(&self.by_number[number]));
        rewrite.added.iter().fold(kept, |totals, page| totals.with(page))
    }

    /// Returns the offset after the last run after a rewrite.
    pub(super) fn end_after(&self, rewrite: &Rewrite) -> Offset {
        let kept = self.by_end.iter().rfind(|(_, number)| !rewrite.removed.contains(number)).map(|(end, _)| *end);
        let new = rewrite.tail.last().or_else(|| rewrite.added.last()?.last()).map(UnfinishedRun::end_offset);
        kept.max(new).unwrap_or(Offset::ZERO)
    }

    /// Returns the first `count` pages after a rewrite.
    pub(super) fn first_after<'a>(&'a self, rewrite: &'a Rewrite, count: usize) -> Vec<&'a Page> {
        let kept = self.iter().filter(|(number, _)| !rewrite.removed.contains(number)).map(|(_, page)| page);
        let mut pages = Vec::from_iter(kept.take(count).chain(rewrite.added.iter().take(count)));
        pages.sort_by_key(|page| page[0].first_offset);
        pages.truncate(count);
        pages
    }

    /// Returns the index after a rewrite, and the numbers of the added pages. These are never numbers that `index` has,
    /// so the old state stays whole until the main record is written, even if the log is cut between two records.
    pub(super) fn index_after(&self, index: &PageIndex, rewrite: &Rewrite) -> (PageIndex, Vec<u16>) {
        let added = Vec::from_iter((0..=u16::MAX).filter(|number| !index.has(*number)).take(rewrite.added.len()));

        let mut numbers = index.numbers.clone();
        for &number in added.iter().chain(&rewrite.removed) {
            let word = usize::from(number / 64);
            numbers.resize(numbers.len().max(word + 1), 0);
            numbers[word] ^= 1 << (number % 64);
        }
        while numbers.pop_if(|word| *word == 0).is_some() {}

        let start_offset = self.first_after(rewrite, 1).first().map_or(Offset::ZERO, |page| page[0].first_offset);
        (PageIndex { numbers, checksum: self.totals_after(rewrite).checksum, start_offset }, added)
    }

    /// Returns the end and the number of the first page that ends after an offset.
    fn page_after(&self, offset: Offset) -> Option<(Offset, u16)> {
        self.by_end.range((offset, 0)..).find(|(end, _)| *end > offset).copied()
    }
}

impl Rewrite {
    fn add_pages(&mut self, runs: &[UnfinishedRun]) {
        let count = runs.len().div_ceil(RUN_COUNT_MAX);
        let first_of = |index: usize| index * runs.len() / count;
        self.added.extend((0..count).map(|index| Page::from(&runs[first_of(index)..first_of(index + 1)])));
    }
}

impl Totals {
    pub(super) fn with(self, runs: &[UnfinishedRun]) -> Self {
        let other = Self::of(runs);
        Self {
            run_count: self.run_count + other.run_count,
            record_count: self.record_count + other.record_count,
            archiving_count: self.archiving_count + other.archiving_count,
            checksum: self.checksum.wrapping_add(other.checksum),
        }
    }

    fn without(self, runs: &[UnfinishedRun]) -> Self {
        let other = Self::of(runs);
        Self {
            run_count: self.run_count - other.run_count,
            record_count: self.record_count - other.record_count,
            archiving_count: self.archiving_count - other.archiving_count,
            checksum: self.checksum.wrapping_sub(other.checksum),
        }
    }

    fn of(runs: &[UnfinishedRun]) -> Self {
        let mix = |sum: u64, offset: Offset| (sum ^ offset.0).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        Self {
            run_count: runs.len(),
            record_count: runs.iter().map(|run| u64::from(run.record_count)).sum(),
            archiving_count: runs.iter().filter(|run| run.archiving.is_some()).count(),
            checksum: runs.iter().flat_map(|run| [run.first_offset, run.end_offset()]).fold(0, mix),
        }
    }
}

fn end_of(page: &[UnfinishedRun]) -> Offset {
    page.last().expect("a page has runs").end_offset()
}

/// Appends the runs for `offsets`: those of `new` within the replaced ranges, and those of `old` elsewhere.
fn splice(
    old: &[UnfinishedRun],
    offsets: Range<Offset>,
    replaced: &[OffsetRange],
    new: &[UnfinishedRun],
    out: &mut Vec<UnfinishedRun>,
) {
    let mut next = offsets.start;
    for range in replaced.iter().take_while(|range| range.start < offsets.end) {
        let start = range.start.max(next);
        let end = range.end.min(offsets.end);
        copy(old, next..start, out);
        copy(new, start..end, out);
        next = end;
    }
    copy(old, next..offsets.end, out);
}

/// Appends the parts of runs that lie within `offsets`.
fn copy(runs: &[UnfinishedRun], offsets: Range<Offset>, out: &mut Vec<UnfinishedRun>) {
    for run in &runs[runs.partition_point(|run| run.end_offset() <= offsets.start)..] {
        let first_offset = run.first_offset.max(offsets.start);
        let end = run.end_offset().min(offsets.end);
        if first_offset >= end {
            return;
        }
        UnfinishedRun { first_offset, record_count: (end.0 - first_offset.0) as u32, ..*run }.push_to(out);
    }
}
