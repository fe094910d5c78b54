//! The checker. It records which batches were sent, where storage placed them, which promises were made, and which
//! batches readers got. It checks whether later reads agree. It is a black-box test, and knows only what a client of
//! storage sees. The ledger outlives every simulated run, and the simulated node never reads it. Its work is linear in
//! the sent and read batches.
//!
//! The *timeline* of a partition is the permitted content of its log: batches in the order of their offsets. A crash
//! may remove a suffix about which nothing was promised. When the log is read back after a restart, its timeline is
//! settled: a batch that is missing then must never return.

use std::collections::BTreeMap;

use ouzel_protocol::{Durability, LeaderEpoch, Offset, PartitionId};

use crate::payload::BatchId;

/// Time for which a batch must be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Guarantee {
    /// Neither acknowledged nor shown to a reader: a crash may lose the batch.
    None,
    /// Acknowledged at `written`: a power cut may remove the batch, with everything after it.
    UntilPowerCut,
    /// Acknowledged at `disk`, or shown to a reader.
    Always,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    seen: ObservedBatch,
    guarantee: Guarantee,
    shown: bool,
    acked: bool,
}

/// A batch as a reader got it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ObservedBatch {
    pub(crate) base: Offset,
    pub(crate) end: Offset,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) id: BatchId,
    pub(crate) hash: u64,
}

/// The permitted result of a planned read.
#[derive(Debug)]
pub(crate) struct ExpectedRead {
    visible_end: Offset,
    generation: u64,
    batches: BTreeMap<Offset, ObservedBatch>,
}

#[derive(Clone, Debug, Default)]
struct Log {
    timeline: BTreeMap<Offset, Entry>,
    end: Offset,
    log_start: Offset,
    /// The highest requested log start. It equals `log_start` if no move is in progress.
    log_start_requested: Offset,
    /// Rises whenever batches are removed while readers run.
    generation: u64,
    /// Whether a drop is in progress. Then all promises are void.
    is_dropping: bool,
    dropped: bool,
}

/// Counters of the checker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) sent: u64,
    pub(crate) acked_disk: u64,
    pub(crate) acked_written: u64,
    pub(crate) read: u64,
    pub(crate) verified: u64,
    pub(crate) lost_unpromised: u64,
    pub(crate) lost_written: u64,
    pub(crate) log_start_moves: u64,
    pub(crate) drops: u64,
}

/// Everything that is known about the partitions of one simulated node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger {
    logs: BTreeMap<PartitionId, Log>,
    claims: BTreeMap<(PartitionId, LeaderEpoch, Offset), BatchId>,
    next_id: u64,
    violation: Option<String>,
    /// Whether every event is printed, to help in the search for a fault.
    verbose: bool,
    pub(crate) counts: Counts,
}

impl Ledger {
    pub(crate) fn new(verbose: bool) -> Ledger {
        Ledger { verbose, ..Ledger::default() }
    }

    /// Prints a line about an event if the ledger is verbose.
    pub(crate) fn tell(&self, what: impl FnOnce() -> String) {
        if self.verbose {
            println!("{}", what());
        }
    }

    /// Returns the first broken promise.
    pub(crate) fn violation(&self) -> Option<&str> {
        self.violation.as_deref()
    }

    /// Records a broken promise. Only the first one is kept.
    pub(crate) fn violate(&mut self, what: String) {
        self.tell(|| format!("VIOLATION {what}"));
        self.violation.get_or_insert(what);
    }

    /// Returns an id that no batch has had.
    pub(crate) fn next_id(&mut self) -> BatchId {
        self.next_id += 1;
        BatchId(self.next_id)
    }

    /// Adds an empty partition.
    pub(crate) fn created(&mut self, partition: PartitionId) {
        self.logs.entry(partition).or_default();
    }

    /// Records a batch that storage has placed. Its offset must be the next one.
    pub(crate) fn appended(&mut self, partition: PartitionId, seen: ObservedBatch) {
        self.tell(|| format!("{partition}: appended {seen:?}"));
        self.counts.sent += 1;
        let taken = self.claim_offset(partition, seen);
        let log = self.logs.entry(partition).or_default();
        let expected = log.end;
        log.timeline.insert(seen.base, Entry { seen, guarantee: Guarantee::None, shown: false, acked: false });
        log.end = seen.end;
        if let Some(taken) = taken {
            self.violate(taken);
        }
        if expected != seen.base {
            let at = seen.base;
            self.violate(format!("partition {partition}: append was given offset {at}, the next one is {expected}"));
        }
    }

    /// Records that a batch was acknowledged at `level`. `visible_end` is the end of the readable records at this
    /// moment.
    pub(crate) fn acked(
        &mut self,
        partition: PartitionId,
        base: Offset,
        id: BatchId,
        level: Durability,
        visible_end: Offset,
    ) {
        self.tell(|| format!("{partition}: acked {} at {base}, {level:?}, visible to {visible_end}", id.0));
        let Some(log) = self.logs.get_mut(&partition) else { return };
        // A drop may have removed the batch meanwhile, or may still do so. Then nothing is promised.
        if log.is_dropping {
            return;
        }
        let Some(entry) = log.timeline.get_mut(&base).filter(|entry| entry.seen.id == id) else { return };
        entry.acked = true;
        match level {
            Durability::Disk => {
                self.counts.acked_disk += 1;
                entry.guarantee = Guarantee::Always;
                let end = entry.seen.end;
                if visible_end < end {
                    self.violate(format!(
                        "partition {partition}: batch at {base} was acked at disk while readers see only {visible_end} of {end}"
                    ));
                }
            }
            Durability::Replicated => unreachable!("a store never acknowledges at this level"),
            Durability::Written => {
                self.counts.acked_written += 1;
                entry.guarantee = entry.guarantee.max(Guarantee::UntilPowerCut);
            }
        }
    }

    /// Returns the permitted result of a read that is planned now, at `from`.
    pub(crate) fn expect(&mut self, partition: PartitionId, from: Offset, visible_end: Offset) -> ExpectedRead {
        let mut expected = ExpectedRead { visible_end, generation: 0, batches: BTreeMap::new() };
        let mut beyond = None;
        if let Some(log) = self.logs.get(&partition) {
            expected.generation = log.generation;
            let first = log.timeline.range(..=from).next_back().map_or(from, |(base, _)| *base);
            let visible = log.timeline.range(first..).take_while(|(_, entry)| entry.seen.end <= visible_end);
            expected.batches = visible.map(|(base, entry)| (*base, entry.seen)).collect();
            if visible_end > log.end {
                beyond = Some(log.end);
            }
        }
        if let Some(end) = beyond {
            self.violate(format!("partition {partition}: readers see up to {visible_end}, the log ends at {end}"));
        }
        expected
    }

    /// Checks the result of that read. If a new log start or a drop has overtaken the read, the result may be shorter,
    /// but its batches must not differ.
    pub(crate) fn shown(
        &mut self,
        partition: PartitionId,
        from: Offset,
        expected: &ExpectedRead,
        seen: &[ObservedBatch],
    ) {
        self.tell(|| {
            format!("{partition}: shown from {from}: {:?}", seen.iter().map(|seen| seen.base.0).collect::<Vec<_>>())
        });
        // A read that was overtaken is planned again, so it may show batches that were appended since.
        let newer = self.logs.get(&partition).filter(|_| self.overtaken(partition, expected));
        if let Err(what) = check_read(from, expected, seen, newer) {
            self.violate(format!("partition {partition}: read from {from}: {what}"));
            return;
        }
        self.counts.read += seen.len() as u64;
        for batch in seen {
            if let Some(taken) = self.claim_offset(partition, *batch) {
                self.violate(taken);
            }
            if let Some(log) = self.logs.get_mut(&partition)
                && !log.is_dropping
                && let Some(entry) = log.timeline.get_mut(&batch.base)
                && entry.seen.id == batch.id
            {
                entry.guarantee = Guarantee::Always;
                entry.shown = true;
            }
        }
    }

    /// Returns whether batches were removed since a read was planned, or are being removed now.
    pub(crate) fn overtaken(&self, partition: PartitionId, expected: &ExpectedRead) -> bool {
        self.logs.get(&partition).is_none_or(|log| {
            log.generation != expected.generation || log.is_dropping || log.log_start_requested > log.log_start
        })
    }

    /// Records that a move of the log start begins.
    pub(crate) fn moving_log_start(&mut self, partition: PartitionId, to: Offset) {
        self.tell(|| format!("{partition}: moving log start to {to}"));
        let Some(log) = self.logs.get_mut(&partition) else { return };
        log.generation += 1;
        log.log_start_requested = log.log_start_requested.max(to);
    }

    /// Records that a move of the log start has ended.
    pub(crate) fn moved_log_start(&mut self, partition: PartitionId, to: Offset) {
        self.tell(|| format!("{partition}: moved log start to {to}"));
        let Some(log) = self.logs.get_mut(&partition) else { return };
        log.generation += 1;
        log.log_start = log.log_start.max(to);
        self.counts.log_start_moves += 1;
    }

    /// Records that no move of the log start is in progress, so it stays where it is.
    pub(crate) fn log_start_stays(&mut self, partition: PartitionId) {
        if let Some(log) = self.logs.get_mut(&partition) {
            log.log_start_requested = log.log_start;
        }
    }

    /// Records that a drop of the partition begins. Promises about the partition become void.
    pub(crate) fn dropping(&mut self, partition: PartitionId) {
        self.tell(|| format!("{partition}: dropping"));
        let Some(log) = self.logs.get_mut(&partition) else { return };
        log.generation += 1;
        log.log_start_requested = Offset::MAX;
        log.is_dropping = true;
        for entry in log.timeline.values_mut() {
            (entry.guarantee, entry.acked) = (Guarantee::None, false);
        }
    }

    /// Records that the drop is durable. The partition must never be seen again.
    pub(crate) fn dropped(&mut self, partition: PartitionId) {
        self.tell(|| format!("{partition}: dropped"));
        let Some(log) = self.logs.get_mut(&partition) else { return };
        *log = Log { dropped: true, generation: log.generation + 1, ..Log::default() };
        self.counts.drops += 1;
    }

    /// Records a power cut. Promises at level `written` become void.
    pub(crate) fn power_cut(&mut self) {
        self.tell(|| "power cut".to_owned());
        for log in self.logs.values_mut() {
            for entry in log.timeline.values_mut() {
                if entry.guarantee == Guarantee::UntilPowerCut {
                    entry.guarantee = Guarantee::None;
                }
            }
        }
    }

    /// Checks a partition that was read completely after a restart: `seen` is its content from `log_start` to `end`.
    /// Settles the timeline.
    pub(crate) fn recovered(&mut self, partition: PartitionId, log_start: Offset, end: Offset, seen: &[ObservedBatch]) {
        self.tell(|| format!("{partition}: recovered {log_start}..{end}, {} batches", seen.len()));
        self.counts.verified += seen.len() as u64;
        for batch in seen {
            if let Some(taken) = self.claim_offset(partition, *batch) {
                self.violate(taken);
            }
        }
        let log = self.logs.entry(partition).or_default();
        if log.dropped {
            self.violate(format!("partition {partition} is live after a restart, its drop was durable"));
            return;
        }
        match log.settle(log_start, end, seen) {
            Ok(lost) => {
                let acked = lost.values().filter(|entry| entry.acked).count();
                self.counts.lost_written += acked as u64;
                self.counts.lost_unpromised += (lost.len() - acked) as u64;
            }
            Err(what) => self.violate(format!("partition {partition} after a restart: {what}")),
        }
    }

    /// Checks that a (partition, epoch, offset) always holds the same batch. Returns the violation, if there is one.
    fn claim_offset(&mut self, partition: PartitionId, seen: ObservedBatch) -> Option<String> {
        let ObservedBatch { base, epoch, id, .. } = seen;
        let before = *self.claims.entry((partition, epoch, base)).or_insert(id);
        (before != id).then(|| {
            format!(
                "partition {partition}: two batches at epoch {epoch}, offset {base}: number {} and number {}",
                before.0, id.0
            )
        })
    }
}

impl Log {
    /// Compares a whole log after a restart with the timeline, and then makes it the timeline. Returns the lost
    /// batches, about which nothing was promised, or nothing any more.
    fn settle(
        &mut self,
        log_start: Offset,
        end: Offset,
        seen: &[ObservedBatch],
    ) -> Result<BTreeMap<Offset, Entry>, String> {
        if log_start < self.log_start || log_start > self.log_start_requested {
            return Err(format!(
                "the log starts at {log_start}, it was moved to {} and asked to {}",
                self.log_start, self.log_start_requested
            ));
        }
        for (_, entry) in self.timeline.range(end..) {
            if entry.guarantee != Guarantee::None {
                return Err(format!("the log ends at {end}: lost {}", describe(entry)));
            }
        }
        let is_boundary = end == Offset::ZERO
            || end == log_start
            || self.timeline.range(..end).next_back().is_some_and(|(_, entry)| entry.seen.end == end);
        if !is_boundary {
            return Err(format!("the log ends at {end}, which is the end of no batch that was sent"));
        }
        let mut next = None;
        for batch in seen {
            if next.is_some_and(|next| next != batch.base) || batch.end <= log_start || batch.end > end {
                return Err(format!("{batch:?} does not follow {next:?} within {log_start}..{end}"));
            }
            match self.timeline.get(&batch.base) {
                Some(entry) if entry.seen == *batch => {}
                Some(entry) => {
                    let was = describe(entry);
                    return Err(format!("read {batch:?} where there was {was}"));
                }
                None => return Err(format!("read {batch:?}, which is not part of the log")),
            }
            next = Some(batch.end);
        }
        let first_expected =
            self.timeline.range(..end).find(|(_, entry)| entry.seen.end > log_start).map(|(base, _)| *base);
        if first_expected != seen.first().map(|batch| batch.base) || next.unwrap_or(end) != end {
            return Err(format!(
                "read {:?}..{next:?} of the log {log_start}..{end} whose first batch is at {first_expected:?}",
                seen.first().map(|batch| batch.base)
            ));
        }
        let lost = self.timeline.split_off(&end);
        for entry in self.timeline.values_mut() {
            (entry.guarantee, entry.shown) = (Guarantee::Always, true);
        }
        (self.end, self.log_start, self.log_start_requested) = (end, log_start, log_start);
        self.is_dropping = false;
        self.generation += 1;
        Ok(lost)
    }
}

fn describe(entry: &Entry) -> String {
    let promise = match (entry.guarantee, entry.shown) {
        (_, true) => "shown to a reader",
        (Guarantee::Always, _) => "acked at disk",
        (Guarantee::UntilPowerCut, _) => "acked at written, and the power stayed on",
        (Guarantee::None, _) => "with no guarantee",
    };
    let ObservedBatch { base, end, epoch, id, .. } = entry.seen;
    format!("batch {} at {base}..{end} of epoch {epoch}, {promise}", id.0)
}

fn check_read(
    from: Offset,
    expected: &ExpectedRead,
    seen: &[ObservedBatch],
    newer: Option<&Log>,
) -> Result<(), String> {
    let mut next = None;
    for batch in seen {
        if next.is_some_and(|next| next != batch.base) {
            return Err(format!("{batch:?} does not follow {next:?}"));
        }
        let now = newer.and_then(|log| log.timeline.get(&batch.base)).map(|entry| entry.seen);
        match expected.batches.get(&batch.base) {
            Some(planned) if planned == batch => {}
            _ if now == Some(*batch) => {}
            Some(planned) => return Err(format!("got {batch:?}, expected {planned:?}")),
            None => {
                let end = expected.visible_end;
                return Err(format!("got {batch:?}, which is not a visible batch (readers see up to {end})"));
            }
        }
        next = Some(batch.end);
    }
    match seen.first() {
        Some(first) if first.base > from || first.end <= from => Err(format!("it starts with {first:?}")),
        None if from < expected.visible_end && newer.is_none() => {
            Err(format!("it is empty although readers see up to {}", expected.visible_end))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITION: PartitionId = PartitionId(7);

    /// Returns a ledger with `count` batches of ten records each, in epoch 1. None is acknowledged.
    fn ledger_with(count: u64) -> (Ledger, Vec<ObservedBatch>) {
        let mut ledger = Ledger::default();
        ledger.created(PARTITION);
        let seen: Vec<ObservedBatch> = (0..count).map(|index| batch(index, 1)).collect();
        for seen in &seen {
            assert_eq!(ledger.next_id(), seen.id);
            ledger.appended(PARTITION, *seen);
        }
        assert_eq!(ledger.violation(), None);
        (ledger, seen)
    }

    fn batch(index: u64, epoch: u32) -> ObservedBatch {
        ObservedBatch {
            base: Offset(index * 10),
            end: Offset(index * 10 + 10),
            epoch: LeaderEpoch(epoch),
            id: BatchId(index + 1),
            hash: index * 31,
        }
    }

    fn ack(ledger: &mut Ledger, seen: &ObservedBatch, level: Durability) {
        ledger.acked(PARTITION, seen.base, seen.id, level, seen.end);
    }

    fn restart(ledger: &mut Ledger, seen: &[ObservedBatch]) {
        let end = seen.last().map_or(Offset::ZERO, |batch| batch.end);
        ledger.recovered(PARTITION, Offset::ZERO, end, seen);
    }

    #[test]
    fn a_batch_without_a_promise_may_be_lost_and_must_not_return() {
        let (mut ledger, seen) = ledger_with(3);
        ack(&mut ledger, &seen[0], Durability::Disk);
        ledger.power_cut();
        restart(&mut ledger, &seen[..1]);
        assert_eq!((ledger.violation(), ledger.counts.lost_unpromised), (None, 2));
        restart(&mut ledger, &seen[..2]);
        assert!(ledger.violation().unwrap().contains("lost") || ledger.violation().unwrap().contains("no batch"));
    }

    #[test]
    fn a_batch_acked_at_disk_may_not_be_lost() {
        let (mut ledger, seen) = ledger_with(3);
        ack(&mut ledger, &seen[1], Durability::Disk);
        ledger.power_cut();
        restart(&mut ledger, &seen[..1]);
        assert!(ledger.violation().unwrap().contains("acked at disk"));
    }

    #[test]
    fn a_batch_acked_at_written_survives_a_kill_and_not_a_cut() {
        for cut in [false, true] {
            let (mut ledger, seen) = ledger_with(1);
            ack(&mut ledger, &seen[0], Durability::Written);
            if cut {
                ledger.power_cut();
            }
            restart(&mut ledger, &[]);
            assert_eq!(ledger.violation().is_none(), cut);
        }
    }

    #[test]
    fn a_batch_shown_to_a_reader_may_not_be_lost() {
        let (mut ledger, seen) = ledger_with(2);
        let expected = ledger.expect(PARTITION, Offset(3), Offset(10));
        ledger.shown(PARTITION, Offset(3), &expected, &seen[..1]);
        ledger.power_cut();
        assert_eq!(ledger.violation(), None);
        restart(&mut ledger, &[]);
        assert!(ledger.violation().unwrap().contains("shown to a reader"));
    }

    #[test]
    fn a_read_shows_whole_visible_batches_from_the_requested_one() {
        let cases: [(&str, &[usize], u64, bool); 5] = [
            ("all that is visible", &[0, 1], 0, true),
            ("from the middle of a batch", &[1], 15, true),
            ("nothing", &[], 0, false),
            ("beyond the visible end", &[0, 1, 2], 0, false),
            ("with a hole", &[0, 2], 0, false),
        ];
        for (name, indices, from, good) in cases {
            let (mut ledger, seen) = ledger_with(3);
            let expected = ledger.expect(PARTITION, Offset(from), Offset(20));
            let read: Vec<ObservedBatch> = indices.iter().map(|index| seen[*index]).collect();
            ledger.shown(PARTITION, Offset(from), &expected, &read);
            assert_eq!(ledger.violation().is_none(), good, "{name}: {:?}", ledger.violation());
        }
    }

    #[test]
    fn other_bytes_at_an_offset_are_detected() {
        let (mut ledger, mut seen) = ledger_with(1);
        seen[0].hash += 1;
        restart(&mut ledger, &seen);
        assert!(ledger.violation().unwrap().contains("where there was"));
    }

    #[test]
    fn one_epoch_and_offset_never_holds_two_batches() {
        let (mut ledger, _) = ledger_with(1);
        restart(&mut ledger, &[]);
        assert_eq!(ledger.violation(), None);
        let mut again = batch(0, 1);
        again.id = ledger.next_id();
        ledger.appended(PARTITION, again);
        assert!(ledger.violation().unwrap().contains("two batches"));
    }

    #[test]
    fn a_log_start_stays_between_the_reached_and_the_requested_offset() {
        for (start, good) in [(0, false), (10, true), (20, true), (30, false)] {
            let (mut ledger, seen) = ledger_with(3);
            ledger.moving_log_start(PARTITION, Offset(10));
            ledger.moved_log_start(PARTITION, Offset(10));
            ledger.moving_log_start(PARTITION, Offset(20));
            let first = start as usize / 10;
            ledger.recovered(PARTITION, Offset(start), Offset(30), &seen[first..]);
            assert_eq!(ledger.violation().is_none(), good, "{start}: {:?}", ledger.violation());
        }
    }

    #[test]
    fn offsets_are_dense() {
        let (mut ledger, _) = ledger_with(1);
        ledger.appended(PARTITION, batch(2, 1));
        assert!(ledger.violation().unwrap().contains("the next one is 10"));
    }

    #[test]
    fn a_dropped_partition_never_comes_back() {
        let (mut ledger, seen) = ledger_with(1);
        ledger.dropping(PARTITION);
        restart(&mut ledger, &seen);
        assert_eq!(ledger.violation(), None);
        ledger.dropped(PARTITION);
        restart(&mut ledger, &[]);
        assert!(ledger.violation().unwrap().contains("drop was durable"));
    }
}
