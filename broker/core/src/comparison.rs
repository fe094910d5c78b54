//! Compares the replicas of one partition. The caller sends each [`Question`] to all replicas, and passes their digests
//! back. Segments, placeholder batches and offsets below the highest log start do not count.
//!
//! The *search* compares batches, and looks at records only where the batches differ. Two different records at one
//! offset are a difference. So is a missing record, unless the partition is compacted. Then its key is *in doubt* until
//! all replicas show the same later record of that key. If too many keys are in doubt, the search only settles these,
//! and comes back for the rest.
//!
//! A *check* reads the whole log for the keys that stay in doubt, and compares their live records. Compaction goes on
//! meanwhile, and can remove a tombstone between two reads. So a difference counts only if two checks in a row find it.
//!
//! Digests of records end at the first open transaction. No replica has compacted behind it, so batches decide there.

mod rows;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ouzel_protocol::peer::{Difference, Digest, DigestResponse};
use ouzel_protocol::{NodeId, Offset};

use rows::{for_each_row, outliers};

/// Memory for one key that is in doubt, in bytes.
const DOUBT_BYTES: usize = 24;
/// Memory for one key in a check of five replicas, in bytes.
const WATCHED_KEY_BYTES: usize = 256;
/// Checks of the same keys after which a comparison gives up.
const CHECK_COUNT_MAX: u32 = 5;
/// A scan gives up if following the producers takes this many times as many steps as the log itself, ...
const CHASE_FACTOR: u64 = 4;
/// ... and this many more.
const CHASE_STEPS_FREE: u64 = 256;

/// The offsets whose digests a comparison needs next.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "a `DigestRequest` has the same fields")]
pub struct Question {
    pub offsets: Range<Offset>,
    pub is_by_record: bool,
}

/// The state of a comparison after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The comparison has a new question.
    Moved,
    /// This node does not have the next offset yet. The question stays the same.
    Waits(NodeId),
    /// All offsets that were committed at the first step are compared.
    Done,
    /// Keys are replaced faster than the comparison reads them.
    Outrun,
}

/// One comparison of the replicas of a partition.
#[derive(Debug)]
pub struct Comparison {
    nodes: Vec<NodeId>,
    is_compacted: bool,
    doubt_count_max: usize,
    watched_count_max: usize,
    /// The offsets that the search has left. `None` before the first step.
    unsearched: Option<Range<Offset>>,
    /// The end of the last batches that have differed. The search compares records up to here.
    by_record_to: Offset,
    /// The digests of those batches.
    unequal: Vec<DigestResponse>,
    /// The hashes of the keys that are in doubt.
    doubts: BTreeSet<u64>,
    check: Option<Check>,
    scan: Scan,
    differences: BTreeMap<NodeId, Difference>,
}

/// One way through the log, of the search or of a check.
#[derive(Debug, Default)]
struct Scan {
    next: Offset,
    /// The highest end of a replica when the scan began.
    first_goal: Offset,
    /// Every record that has caused a removal is below this offset.
    goal: Offset,
    steps: u64,
    /// The steps behind `first_goal`.
    chase_steps: u64,
}

#[derive(Debug)]
struct Check {
    keys: BTreeMap<u64, WatchedKey>,
    number: u32,
}

#[derive(Debug)]
struct WatchedKey {
    /// The offset of the last record on each replica, and whether it is a tombstone.
    last: Vec<Option<(Offset, bool)>>,
    /// The offsets of the live records in the previous check.
    earlier: Vec<Option<Offset>>,
}

impl Comparison {
    /// Begins a comparison that takes about `memory_bytes` for keys.
    pub fn new(nodes: Vec<NodeId>, is_compacted: bool, memory_bytes: usize) -> Self {
        Self {
            nodes,
            is_compacted,
            doubt_count_max: (memory_bytes / 2 / DOUBT_BYTES).max(1),
            watched_count_max: (memory_bytes / 2 / WATCHED_KEY_BYTES).max(1),
            unsearched: None,
            by_record_to: Offset::ZERO,
            unequal: Vec::new(),
            doubts: BTreeSet::new(),
            check: None,
            scan: Scan::default(),
            differences: BTreeMap::new(),
        }
    }

    /// Returns the next question. The first one has no offsets: it asks for the ends of the replicas.
    pub fn question(&self) -> Question {
        let from = self.scan.next;
        let Some(search_end) = self.search_end() else {
            return Question { offsets: from..self.scan.goal, is_by_record: self.unsearched.is_some() };
        };
        match (self.doubts.is_empty(), from < self.by_record_to) {
            (true, true) => Question { offsets: from..self.by_record_to, is_by_record: true },
            (true, false) => Question { offsets: from..search_end, is_by_record: false },
            (false, _) => Question { offsets: from..search_end, is_by_record: true },
        }
    }

    /// Takes the responses to the last question, in the order of the nodes.
    pub fn step(&mut self, responses: &[DigestResponse]) -> Progress {
        assert_eq!(responses.len(), self.nodes.len());
        let highest = |of: fn(&DigestResponse) -> Offset| responses.iter().map(of).max().unwrap_or_default();
        let log_start = highest(|response| response.log_start);
        let end = highest(|response| response.end);
        // The policy of a topic may have changed.
        self.is_compacted |= highest(|response| response.compacted_to) > Offset::ZERO;
        if self.unsearched.is_none() {
            self.unsearched = Some(log_start..end);
            return self.resume_search(end);
        }
        let Question { offsets, is_by_record } = self.question();
        if is_by_record && end <= offsets.start {
            return self.meet_open_transaction(log_start..end);
        }
        let by_node = self.nodes.iter().zip(responses).map(|(node, response)| (response.reached, *node));
        let (reached, slowest) = by_node.min().expect("a partition has replicas");
        let covered = offsets.start.max(log_start)..reached.min(offsets.end).max(log_start);
        if covered.end <= offsets.start {
            return Progress::Waits(slowest);
        }
        if !is_by_record && !are_equal(responses, &covered) {
            self.by_record_to = covered.end;
            self.unequal = responses.to_vec();
            return Progress::Moved;
        }
        let is_searching = self.search_end().is_some();
        if is_by_record {
            for_each_row(responses, &covered, |offset, row| self.note_row(offset, row, responses, is_searching));
        }
        if let Some(unsearched) = self.unsearched.as_mut().filter(|_| is_searching) {
            unsearched.start = covered.end;
        }
        self.scan.advance(covered.end, highest(|response| response.active_from));
        self.turn(log_start..end)
    }

    /// Returns the differences that are found so far, by node.
    pub fn differences(&self) -> Vec<Difference> {
        self.differences.values().copied().collect()
    }

    /// Returns the end of the search, if the scan is at its place and has room for more keys.
    fn search_end(&self) -> Option<Offset> {
        let unsearched = self.unsearched.as_ref().filter(|left| left.start == self.scan.next && !left.is_empty())?;
        (self.check.is_none() && self.doubts.len() < self.doubt_count_max).then_some(unsearched.end)
    }

    /// Notes the records that the replicas have at one offset.
    fn note_row(&mut self, offset: Offset, row: &[Option<Digest>], responses: &[DigestResponse], is_searching: bool) {
        if let Some(check) = &mut self.check {
            return check.note_row(row);
        }
        if row.iter().all(|digest| *digest == row[0]) {
            if let Some(key) = row[0].and_then(|digest| digest.key) {
                self.doubts.remove(&key);
            }
            return;
        }
        if !is_searching {
            return;
        }
        let present: Vec<Digest> = row.iter().flatten().copied().collect();
        let changed: Vec<Digest> = outliers(&present).map(|at| present[at]).collect();
        for (replica, digest) in row.iter().enumerate() {
            match digest {
                Some(digest) if changed.contains(digest) => self.blame(replica, offset..offset.next()),
                // A replica has no older value below a tombstone that it has compacted.
                Some(digest) if digest.is_tombstone && offset < responses[replica].compacted_to => {}
                Some(digest) if self.is_compacted && present.len() < row.len() => self.doubts.extend(digest.key),
                None if !self.is_compacted => self.blame(replica, offset..offset.next()),
                Some(_) | None => {}
            }
        }
    }

    /// Decides how to go on after a step. `log` has the highest log start and the highest end.
    fn turn(&mut self, log: Range<Offset>) -> Progress {
        if self.search_end().is_some() {
            return Progress::Moved;
        }
        if self.check.is_none() && self.doubts.is_empty() {
            return self.resume_search(log.end);
        }
        if self.scan.next < self.scan.goal {
            return if self.scan.is_outrun() { Progress::Outrun } else { Progress::Moved };
        }
        self.end_scan(log)
    }

    /// Ends a scan of records at the highest last stable offset, the end of `log`. No later record has caused a
    /// removal.
    fn meet_open_transaction(&mut self, log: Range<Offset>) -> Progress {
        if self.search_end().is_some() && self.scan.next < self.by_record_to {
            // Batches only decide where no replica has compacted them. That is always so after an open transaction, but
            // we also get here if the log has started over because an operator accepted its loss.
            let unequal = std::mem::take(&mut self.unequal);
            let from = unequal.iter().map(|response| response.compacted_to).fold(self.scan.next, Offset::max);
            let offsets = from..self.by_record_to;
            for_each_row(&unequal, &offsets, |offset, row| {
                // A log start inside a batch changes its digest's offset, and each replica gets it at its own time.
                if offset > log.start || log.start == Offset::ZERO {
                    outliers(row).for_each(|replica| self.blame(replica, offset..offset.next()));
                }
            });
            self.unsearched.iter_mut().for_each(|left| left.start = offsets.end);
        }
        self.end_scan(log)
    }

    /// Begins the next check, or resumes the search if no key is in doubt.
    fn end_scan(&mut self, log: Range<Offset>) -> Progress {
        let repeated = self.check.take().map(|check| self.conclude(check, log.start));
        let check = repeated.filter(|check| !check.keys.is_empty()).unwrap_or_else(|| {
            let keys = std::iter::from_fn(|| self.doubts.pop_first()).take(self.watched_count_max);
            Check::of(keys, self.nodes.len())
        });
        if check.keys.is_empty() || log.is_empty() {
            self.doubts.clear();
            return self.resume_search(log.end);
        }
        if check.number > CHECK_COUNT_MAX {
            return Progress::Outrun;
        }
        self.check = Some(check);
        self.scan = Scan::over(log);
        Progress::Moved
    }

    fn resume_search(&mut self, log_end: Offset) -> Progress {
        let Some(unsearched) = self.unsearched.clone().filter(|left| !left.is_empty()) else { return Progress::Done };
        self.scan = Scan::over(unsearched.start..log_end.max(unsearched.end));
        Progress::Moved
    }

    /// Notes the differences that a check has found again. Returns the check for those that are new.
    fn conclude(&mut self, mut check: Check, log_start: Offset) -> Check {
        check.keys.retain(|_, key| {
            let is_live = |(offset, is_tombstone): &(Offset, bool)| !is_tombstone && *offset >= log_start;
            let live: Vec<_> = key.last.iter().map(|last| last.filter(is_live).map(|(offset, _)| offset)).collect();
            if live == key.earlier {
                let offsets = || key.last.iter().flatten().map(|(offset, _)| *offset);
                let concerned = offsets().min().unwrap_or_default()..offsets().max().unwrap_or_default().next();
                outliers(&live).for_each(|replica| self.blame(replica, concerned.clone()));
                return false;
            }
            key.last.fill(None);
            key.earlier = live;
            outliers(&key.earlier).next().is_some()
        });
        Check { number: check.number + 1, ..check }
    }

    fn blame(&mut self, replica: usize, Range { start: from, end }: Range<Offset>) {
        let node = self.nodes[replica];
        let known = self.differences.entry(node).or_insert(Difference { node, from, end, record_count: 0 });
        known.from = known.from.min(from);
        known.end = known.end.max(end);
        known.record_count += 1;
    }
}

impl Scan {
    fn over(offsets: Range<Offset>) -> Self {
        Self { next: offsets.start, first_goal: offsets.end, goal: offsets.end, steps: 0, chase_steps: 0 }
    }

    fn advance(&mut self, next: Offset, active_from: Offset) {
        *(if self.next < self.first_goal { &mut self.steps } else { &mut self.chase_steps }) += 1;
        self.next = next;
        self.goal = self.goal.max(active_from);
    }

    fn is_outrun(&self) -> bool {
        self.chase_steps > CHASE_FACTOR * self.steps + CHASE_STEPS_FREE
    }
}

impl Check {
    fn of(keys: impl Iterator<Item = u64>, replica_count: usize) -> Self {
        let watched = |key| (key, WatchedKey { last: vec![None; replica_count], earlier: Vec::new() });
        Self { keys: keys.map(watched).collect(), number: 1 }
    }

    fn note_row(&mut self, row: &[Option<Digest>]) {
        for (replica, digest) in row.iter().enumerate() {
            if let Some(Digest { offset, key: Some(key), is_tombstone, .. }) = digest
                && let Some(watched) = self.keys.get_mut(key)
            {
                watched.last[replica] = Some((*offset, *is_tombstone));
            }
        }
    }
}

fn are_equal(responses: &[DigestResponse], offsets: &Range<Offset>) -> bool {
    let mut is_equal = true;
    for_each_row(responses, offsets, |_, row| is_equal &= row.iter().all(|digest| *digest == row[0]));
    is_equal
}
