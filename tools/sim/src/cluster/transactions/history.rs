//! The promises about transactions. Every write, every outcome and every read goes into the history, which panics at a
//! contradiction. A message begins with the name of the broken promise.
//!
//! A commit without a response has an unknown outcome until a consumer gets one of its values. So the history keeps all
//! reads, and looks for missing values only at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use ouzel_runtime::sim::World;

use super::test_cluster::INPUT;
use crate::cluster::events;
use crate::cluster::ledger::Kind;

/// The index of a transaction in the history.
pub(super) type TransactionId = usize;
/// The index of a write in the history. It is the value of the record, so every value is unique.
pub(super) type Value = usize;

/// The state of a transaction, as far as clients know it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum KnownOutcome {
    /// No commit was sent. A transaction that its producer has abandoned stays in this state.
    #[default]
    Open,
    /// A commit was sent, and has no response that tells the outcome.
    Unknown,
    /// The outcome was unknown, and a consumer has got one of the values.
    Seen,
    Committed,
    Aborted,
}

#[derive(Clone, Default)]
struct Transaction {
    fate: KnownOutcome,
    /// The age of the world at which the producer has last learned of the fate.
    noted_at: Duration,
    /// The transactions whose values this one has read.
    sources: BTreeSet<TransactionId>,
    /// The offsets of the input that this transaction copies, and the offset that it commits for the group.
    copy: Option<(Vec<u64>, u64)>,
}

/// One record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) transaction: TransactionId,
    pub(super) place: usize,
    pub(super) key: u32,
    pub(super) is_tombstone: bool,
}

/// The result of one fetch with `read_committed`, or of several in a row.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub(super) place: usize,
    /// The offsets that the consumer has passed.
    pub(super) range: Range<u64>,
    /// The records that the application has got, by offset.
    pub(super) values: BTreeMap<u64, Value>,
}

/// The facts about one partition.
#[derive(Clone)]
struct Log {
    kind: Kind,
    /// The records whose offset is known, of any fate.
    values: BTreeMap<u64, Value>,
    /// The highest last stable offset of any response.
    last_stable: u64,
}

#[derive(Clone)]
pub(super) struct History {
    transactions: Vec<Transaction>,
    writes: Vec<Write>,
    offsets: BTreeMap<Value, u64>,
    logs: Vec<Log>,
    reads: Vec<Read>,
}

impl History {
    pub(super) fn new(kinds: impl Iterator<Item = Kind>) -> Self {
        let logs = kinds.map(|kind| Log { kind, values: BTreeMap::new(), last_stable: 0 }).collect();
        Self { transactions: Vec::new(), writes: Vec::new(), offsets: BTreeMap::new(), logs, reads: Vec::new() }
    }

    pub(super) fn begin(&mut self) -> TransactionId {
        self.transactions.push(Transaction::default());
        self.transactions.len() - 1
    }

    /// Notes a record before it is sent. Returns its value.
    pub(super) fn write(&mut self, write: Write) -> Value {
        self.writes.push(write);
        self.writes.len() - 1
    }

    pub(super) fn write_of(&self, value: Value) -> Write {
        self.writes[value]
    }

    /// Notes the offset of a record, from an acknowledgement or from a read.
    pub(super) fn note_offset(&mut self, place: usize, offset: u64, value: Value) {
        let write = self.writes[value];
        assert_eq!(write.place, place, "{write:?} is in another partition");
        let known = *self.offsets.entry(value).or_insert(offset);
        assert_eq!(known, offset, "duplicate: {write:?} has two offsets");
        let known = *self.logs[place].values.entry(offset).or_insert(value);
        assert_eq!(known, value, "lost: offset {offset} has {write:?}, and had {:?}", self.writes[known]);
    }

    /// Notes that a transaction has read these values.
    pub(super) fn note_sources(&mut self, transaction: TransactionId, read: &Read) {
        let sources = read.values.values().map(|value| self.writes[*value].transaction);
        self.transactions[transaction].sources.extend(sources);
    }

    /// Notes that a transaction copies the values of a read, and commits the end of the read for the group.
    pub(super) fn note_copy(&mut self, transaction: TransactionId, read: &Read) {
        self.note_sources(transaction, read);
        self.transactions[transaction].copy = Some((read.values.keys().copied().collect(), read.range.end));
    }

    pub(super) fn note_fate(&mut self, transaction: TransactionId, fate: KnownOutcome) {
        tracing::debug!(transaction, ?fate, "fate noted");
        self.transactions[transaction].noted_at = World::last_turn().0;
        let known = std::mem::replace(&mut self.transactions[transaction].fate, fate);
        assert!(
            known != KnownOutcome::Seen || fate == KnownOutcome::Committed,
            "aborted read: transaction {transaction} was read"
        );
    }

    /// Returns the last stable offset that a leader must show from now on.
    pub(super) fn last_stable(&self, place: usize) -> u64 {
        self.logs[place].last_stable
    }

    /// Notes the last stable offset of a response. `floor` was known when the request was sent.
    pub(super) fn note_last_stable(&mut self, place: usize, floor: u64, last_stable: u64) {
        assert!(last_stable >= floor, "order: the last stable offset of {place} falls from {floor} to {last_stable}");
        self.logs[place].last_stable = self.logs[place].last_stable.max(last_stable);
    }

    /// Notes the values that a consumer has got.
    pub(super) fn note_read(&mut self, read: &Read) {
        read.values.iter().for_each(|(offset, value)| self.note_value(read.place, *offset, *value));
        self.reads.push(read.clone());
    }

    /// Notes that a rescue has given up all records of a place.
    pub(super) fn note_loss(&mut self, place: usize) {
        self.logs[place].values.clear();
        self.logs[place].last_stable = 0;
    }

    /// Notes a value that a consumer has got. A producer writes nothing after it has sent a commit, so a value of an
    /// open transaction stands for both an aborted read (G1a) and an intermediate read (G1b).
    pub(super) fn note_value(&mut self, place: usize, offset: u64, value: Value) {
        self.note_offset(place, offset, value);
        let write = self.writes[value];
        let fate = &mut self.transactions[write.transaction].fate;
        match *fate {
            KnownOutcome::Open => {
                panic!("intermediate read: {write:?} at offset {offset} is read before any commit")
            }
            KnownOutcome::Aborted => panic!("aborted read: {write:?} at offset {offset}"),
            KnownOutcome::Unknown => *fate = KnownOutcome::Seen,
            KnownOutcome::Seen | KnownOutcome::Committed => {}
        }
    }

    /// Checks all promises that need the final outcomes. `replicas` has one read of each whole replica, and `committed`
    /// is the group's last offset.
    pub(super) fn check(&self, replicas: &[Read], committed: u64) {
        self.reads.iter().chain(replicas).for_each(|read| self.check_complete(read));
        replicas.iter().for_each(|read| self.check_deleted_keys(read));
        self.check_exactly_once(committed);
        let flows: Vec<_> = self.transactions.iter().map(|transaction| transaction.sources.clone()).collect();
        assert_eq!(cycle_count(&flows), 0, "circular flow: transactions have read each other's values");
        events::count("transactions: cycles of writes (G0, legal)", cycle_count(&self.write_edges()));
        for transaction in &self.transactions {
            events::count(&format!("transactions: ended as {:?}", transaction.fate), 1);
        }
    }

    /// Returns the history for a restored cluster, whose logs may end earlier.
    pub(super) fn without_reads(&self) -> Self {
        let mut history = self.clone();
        history.reads.clear();
        history.logs.iter_mut().for_each(|log| log.last_stable = 0);
        history
    }

    /// Returns whether no commit was acknowledged before this age of the world.
    pub(super) fn is_empty_at(&self, age: Duration) -> bool {
        self.transactions.iter().all(|one| one.fate != KnownOutcome::Committed || one.noted_at >= age)
    }

    /// Takes back the commits that a backup may lack: those that were not acknowledged at `begun_at`, and of which the
    /// `restored` partitions show no value. All other transactions must be whole.
    pub(super) fn rewind(&mut self, begun_at: Duration, restored: &[Read]) {
        let values = restored.iter().flat_map(|read| read.values.values());
        let visible: BTreeSet<_> = values.map(|value| self.writes[*value].transaction).collect();
        let values = restored.iter().flat_map(|read| self.logs[read.place].values.range(read.range.end..));
        let cut_off: BTreeSet<_> = values.map(|(_, value)| self.writes[*value].transaction).collect();

        for (id, transaction) in self.transactions.iter_mut().enumerate().filter(|(id, _)| !visible.contains(id)) {
            transaction.fate = match transaction.fate {
                KnownOutcome::Committed if transaction.noted_at < begun_at => continue,
                KnownOutcome::Open | KnownOutcome::Aborted => continue,
                _ if cut_off.contains(&id) => KnownOutcome::Aborted,
                // Compaction or retention may have removed all of its values.
                _ => KnownOutcome::Unknown,
            };
        }
    }

    /// Checks that a read has skipped no committed value, unless compaction may have removed it.
    fn check_complete(&self, read: &Read) {
        for (offset, write) in self.committed(read.place, read.range.clone()) {
            let is_removable = self.logs[read.place].kind == Kind::Compacted
                && (write.is_tombstone || self.is_replaced(offset, write));
            let promise = if self.fate(write) == KnownOutcome::Seen { "torn" } else { "lost, or out of order" };
            assert!(
                read.values.contains_key(&offset) || is_removable,
                "{promise}: a read of {:?} skips {write:?} at offset {offset}",
                read.range
            );
        }
    }

    /// Returns whether a later record has the same key. A tombstone may have done its work and left unseen.
    fn is_replaced(&self, offset: u64, write: Write) -> bool {
        let later = self.logs[write.place].values.range(offset + 1..).map(|(_, value)| self.writes[*value]);
        later.filter(|later| later.key == write.key).any(|later| {
            self.is_committed(later.transaction) || (later.is_tombstone && self.fate(later) == KnownOutcome::Unknown)
        })
    }

    /// Checks that a whole replica has every committed record, or a later one of its key, or no value of that key.
    fn check_deleted_keys(&self, read: &Read) {
        let newest: BTreeMap<_, _> = read.values.iter().map(|(at, value)| (self.writes[*value].key, *at)).collect();
        for (offset, write) in self.committed(read.place, read.range.start..u64::MAX) {
            assert!(offset < read.range.end, "lost: a replica ends before {write:?} at offset {offset}");
            let is_revived = |at: &u64| *at < offset && !self.writes[read.values[at]].is_tombstone;
            let older = newest.get(&write.key).copied().filter(is_revived);
            assert_eq!(older, None, "lost: a replica has an older value instead of {write:?} at offset {offset}");
        }
    }

    /// Checks that the committed copies are the input below the group's offset, each once and in order.
    fn check_exactly_once(&self, committed: u64) {
        let transactions = (0..self.transactions.len()).filter(|id| self.is_committed(*id));
        let copies: Vec<_> = transactions.filter_map(|id| self.transactions[id].copy.as_ref()).collect();
        let last = copies.last().map_or(0, |(_, end)| *end);
        assert_eq!(committed, last, "torn: the group's offset is not that of its last committed transaction");
        let output: Vec<_> = copies.iter().flat_map(|(offsets, _)| offsets).copied().collect();
        let input: Vec<_> = self.committed(INPUT, 0..committed).map(|(offset, _)| offset).collect();
        assert_eq!(output, input, "exactly once: the output differs from the input");
        events::count("transactions: records copied exactly once", output.len() as u64);
    }

    /// Returns, for each committed transaction, the other ones that have written directly behind one of its records.
    fn write_edges(&self) -> Vec<BTreeSet<TransactionId>> {
        let mut edges = vec![BTreeSet::new(); self.transactions.len()];
        for place in 0..self.logs.len() {
            let order: Vec<_> = self.committed(place, 0..u64::MAX).map(|(_, write)| write.transaction).collect();
            for pair in order.windows(2).filter(|pair| pair[0] != pair[1]) {
                edges[pair[0]].insert(pair[1]);
            }
        }
        edges
    }

    fn committed(&self, place: usize, range: Range<u64>) -> impl Iterator<Item = (u64, Write)> {
        let writes = self.logs[place].values.range(range).map(|(offset, value)| (*offset, self.writes[*value]));
        writes.filter(|(_, write)| self.is_committed(write.transaction))
    }

    fn is_committed(&self, transaction: TransactionId) -> bool {
        matches!(self.transactions[transaction].fate, KnownOutcome::Seen | KnownOutcome::Committed)
    }

    fn fate(&self, write: Write) -> KnownOutcome {
        self.transactions[write.transaction].fate
    }
}

/// Returns the number of edges that close a cycle in a depth-first search.
fn cycle_count(edges: &[BTreeSet<TransactionId>]) -> u64 {
    fn visit(edges: &[BTreeSet<TransactionId>], is_done: &mut [Option<bool>], from: TransactionId) -> u64 {
        if let Some(is_done) = is_done[from] {
            return u64::from(!is_done);
        }
        is_done[from] = Some(false);
        let count = edges[from].iter().map(|to| visit(edges, is_done, *to)).sum();
        is_done[from] = Some(true);
        count
    }
    let is_done = &mut vec![None; edges.len()];
    (0..edges.len()).map(|from| visit(edges, is_done, from)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a history in which transaction `i` has written value `i` at offset `i`, all with one key.
    fn history(kind: Kind, fates: &[KnownOutcome]) -> History {
        let mut history = History::new([kind].into_iter());
        for fate in fates {
            let transaction = history.begin();
            let value = history.write(Write { transaction, place: 0, key: 0, is_tombstone: false });
            history.note_offset(0, value as u64, value);
            history.note_fate(transaction, *fate);
        }
        history
    }

    fn read(end: u64, values: &[Value]) -> Read {
        Read { place: 0, range: 0..end, values: values.iter().map(|value| (*value as u64, *value)).collect() }
    }

    /// Returns the name of the promise that `steps` break.
    fn broken(mut history: History, steps: impl FnOnce(&mut History)) -> Option<String> {
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| steps(&mut history))).err()?;
        let message = panic.downcast_ref::<String>()?.trim_start_matches("assertion `left == right` failed: ");
        message.split([':', ',']).next().map(str::to_owned)
    }

    #[test]
    fn each_wrong_read_breaks_its_promise() {
        use KnownOutcome::{Aborted, Committed, Open, Unknown};
        type Reads = &'static [&'static [Value]];
        let cases: [(Kind, &[KnownOutcome], Reads, Option<&str>); 8] = [
            (Kind::Plain, &[Committed, Aborted, Unknown, Open], &[&[0]], None),
            (Kind::Plain, &[Aborted], &[&[0]], Some("aborted read")),
            (Kind::Plain, &[Open], &[&[0]], Some("intermediate read")),
            (Kind::Plain, &[Committed, Committed], &[&[1]], Some("lost")),
            (Kind::Plain, &[Unknown], &[&[], &[0]], Some("torn")),
            (Kind::Compacted, &[Committed, Committed], &[&[1]], None),
            (Kind::Compacted, &[Committed, Aborted], &[&[]], Some("lost")),
            (Kind::Compacted, &[Committed, Committed], &[&[0]], Some("lost")),
        ];
        for (kind, fates, replicas, expected) in cases {
            let replicas: Vec<_> = replicas.iter().map(|values| read(fates.len() as u64, values)).collect();
            let found = broken(history(kind, fates), |history| {
                replicas.iter().for_each(|read| history.note_read(read));
                history.check(&replicas, 0);
            });
            assert_eq!(found.as_deref(), expected, "{kind:?} {fates:?} {replicas:?}");
        }
    }

    #[test]
    fn each_wrong_step_breaks_its_promise() {
        type Step = fn(&mut History);
        let cases: [(Step, &str); 5] = [
            (|history| history.note_offset(0, 7, 0), "duplicate"),
            (|history| history.note_last_stable(0, 2, 1), "order"),
            (|history| history.note_copy(1, &read(1, &[0])), "torn"),
            (|history| history.note_copy(1, &read(0, &[0])), "exactly once"),
            (|history| (0..2).for_each(|id| history.note_sources(id, &read(2, &[1 - id]))), "circular flow"),
        ];
        for (step, expected) in cases {
            let found = broken(history(Kind::Plain, &[KnownOutcome::Committed; 2]), |history| {
                step(history);
                history.check(&[], 0);
            });
            assert_eq!(found.as_deref(), Some(expected));
        }
    }
}
