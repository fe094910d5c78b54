//! The ledger of a verification run: every batch that was sent, every acknowledgement, every record that was ever read,
//! and the rules between them. It owns no connection and reads no clock. A fault is described in one sentence. The
//! tasks of the generator use the ledger under a lock.
//!
//! The rules, for a broker that may be killed at any moment:
//! - a record that is read was sent to that partition, and every byte of it is unchanged;
//! - an acknowledged batch is complete at its acknowledged offset, under its acknowledged leader epoch;
//! - a batch that was not acknowledged is there completely or not at all, and never twice;
//! - the batches of one producer in one partition have the order in which they were sent, and no batch is missing
//!   before a later one of the same run, unless the broker refused it;
//! - offsets are dense, and a record that was read once at an offset stays there for ever (docs/rules.md J10, F4);
//! - a batch that was missing after the end of its run never returns;
//! - after a partition was reported as failed, the same run acknowledges nothing that is sent to it later;
//! - the leader epoch of every partition rises with every start of the broker, and batches have the epoch of the run in
//!   which they were sent.
//!
//! A power cut loosens exactly one rule. An acknowledged batch of a topic at level `written` may be missing if its
//! offset is after all remaining records, and if it was acknowledged within the flush interval before the broker ended.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use ouzel_protocol::{Durability, ErrorCode, LeaderEpoch, Offset, Record};

use super::content::{Identity, Size};

/// A broken rule, with the expected and the actual state.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Violation(pub(super) String);

macro_rules! violation {
    ($($part:tt)*) => { return Err(Violation(format!($($part)*))) };
}

/// The key of a batch in the ledger: its producer, and its index among the batches of that producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchKey {
    pub(super) producer: u32,
    pub(super) batch_index: usize,
}

/// The response to a batch, as its producer has received it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// No response. The batch may be in the log completely, or not at all.
    Unknown,
    /// The broker refused the batch. It may still be in the log if the broker gave up waiting after the append.
    Refused,
    Acked {
        base: Offset,
        epoch: LeaderEpoch,
        durability: Durability,
        at: Instant,
    },
}

/// The acknowledged records that may be missing after the end of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// No acknowledged records may be missing.
    None,
    /// The power was cut, and the broker ended at `ended_at`. Records of level `written` may be missing if they were
    /// acknowledged at most `age_max` before.
    Written { ended_at: Instant, age_max: Duration },
}

/// Acknowledged records that a pass found missing, and that may be missing. They are counted by the time between their
/// acknowledgement and the end of the broker, in whole milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostRecords(BTreeMap<u64, u64>);

impl LostRecords {
    fn note(&mut self, age: Duration, records: u64) {
        *self.0.entry(age.as_millis() as u64).or_default() += records;
    }

    pub(super) fn add(&mut self, other: &LostRecords) {
        other.0.iter().for_each(|(age_ms, records)| *self.0.entry(*age_ms).or_default() += records);
    }

    /// Returns the number of lost records.
    pub fn records(&self) -> u64 {
        self.0.values().sum()
    }

    /// Returns the age of the oldest lost record, in milliseconds.
    pub fn age_ms_max(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(age_ms, _)| *age_ms)
    }

    /// Returns the number of lost records that were acknowledged longer ago than `age_ms`.
    pub fn records_older_than(&self, age_ms: u64) -> u64 {
        self.0.range(age_ms + 1..).map(|(_, records)| records).sum()
    }
}

/// Prints the number of records at each age: `12 at 0 ms, 40 at 3 ms`.
impl fmt::Display for LostRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ages: Vec<String> = self.0.iter().map(|(age_ms, records)| format!("{records} at {age_ms} ms")).collect();
        f.write_str(&ages.join(", "))
    }
}

/// A batch that was sent to the broker.
#[derive(Clone, Debug)]
struct SentBatch {
    partition_index: usize,
    run_index: usize,
    first_sequence: u64,
    record_count: u32,
    size: Size,
    outcome: Outcome,
    /// The offset at which its first record was read.
    found: Option<Offset>,
    /// Number of its records that the current pass has read.
    seen_count: u32,
    /// Set if a pass after the end of its run did not find the batch.
    is_gone: bool,
    /// Set if its partition had already been reported as failed in this run.
    is_sent_to_failed: bool,
}

/// The known state of one partition.
#[derive(Debug)]
struct PartitionLog {
    name: String,
    durability: Durability,
    /// A hash of producer, sequence and leader epoch for the record read at each offset. 0 if none was read.
    fingerprints: Vec<u64>,
    /// For each run, the leader epoch that the broker reported when it was ready.
    epochs: Vec<LeaderEpoch>,
    next_in_pass: Offset,
    /// Set if a batch was refused in this run because storage failed.
    has_failed: bool,
}

/// Totals for the report.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) batches_sent: u64,
    pub(super) records_sent: u64,
    pub(super) records_acked: u64,
    pub(super) batches_refused: u64,
    /// Refused batches because of a full disk, and because storage failed.
    pub(super) batches_disk_full: u64,
    pub(super) batches_storage_failed: u64,
    pub(super) records_read: u64,
}

/// The state of the ledger. The rules are in the module's comment.
#[derive(Debug)]
pub(super) struct Ledger {
    seed: u64,
    partitions: Vec<PartitionLog>,
    /// For each producer, its batches in the order in which they were sent, which is the order of their sequences.
    producers: Vec<Vec<SentBatch>>,
    totals: Totals,
    scratch: Vec<u8>,
}

impl Ledger {
    /// Creates an empty ledger for partitions with these names and durability levels.
    pub(super) fn new(seed: u64, producer_count: u32, partitions: Vec<(String, Durability)>) -> Ledger {
        let empty = |(name, durability)| PartitionLog {
            name,
            durability,
            fingerprints: Vec::new(),
            epochs: Vec::new(),
            next_in_pass: Offset::ZERO,
            has_failed: false,
        };
        Ledger {
            seed,
            partitions: partitions.into_iter().map(empty).collect(),
            producers: (0..producer_count).map(|_| Vec::new()).collect(),
            totals: Totals::default(),
            scratch: Vec::new(),
        }
    }

    pub(super) fn totals(&self) -> Totals {
        self.totals
    }

    /// Returns the index of the current run: the number of starts of the broker, minus one.
    fn run_index(&self) -> usize {
        self.partitions[0].epochs.len() - 1
    }

    /// Notes a start of the broker. `epochs` are the leader epochs of the partitions from its metadata. Fails if one of
    /// them has not risen.
    pub(super) fn started(&mut self, epochs: &[LeaderEpoch]) -> Result<(), Violation> {
        assert_eq!(epochs.len(), self.partitions.len());
        for (partition, &epoch) in self.partitions.iter_mut().zip(epochs) {
            if let Some(&earlier) = partition.epochs.last()
                && epoch <= earlier
            {
                violation!("{}: leader epoch {epoch} after a restart, {earlier} before it", partition.name);
            }
            partition.epochs.push(epoch);
            partition.has_failed = false;
        }
        Ok(())
    }

    /// Enters a batch that is about to be sent. Must be called before its first byte is sent.
    pub(super) fn sending(
        &mut self,
        producer: u32,
        partition_index: usize,
        size: Size,
        record_count: u32,
    ) -> (BatchKey, Identity) {
        let run_index = self.run_index();
        let batches = &mut self.producers[producer as usize];
        let first_sequence = batches.last().map_or(0, |last| last.first_sequence + u64::from(last.record_count));
        let key = BatchKey { producer, batch_index: batches.len() };
        batches.push(SentBatch {
            partition_index,
            run_index,
            first_sequence,
            record_count,
            size,
            outcome: Outcome::Unknown,
            found: None,
            seen_count: 0,
            is_gone: false,
            is_sent_to_failed: self.partitions[partition_index].has_failed,
        });
        self.totals.batches_sent += 1;
        self.totals.records_sent += u64::from(record_count);
        (key, Identity { producer, sequence: first_sequence })
    }

    /// Notes that the broker refused a batch with this error code.
    pub(super) fn refused(&mut self, key: BatchKey, error: ErrorCode) {
        let sent = &mut self.producers[key.producer as usize][key.batch_index];
        sent.outcome = Outcome::Refused;
        self.totals.batches_refused += 1;
        self.totals.batches_disk_full += u64::from(error == ErrorCode::DiskFull);
        if error == ErrorCode::StorageError {
            self.partitions[sent.partition_index].has_failed = true;
            self.totals.batches_storage_failed += 1;
        }
    }

    /// Returns whether the broker has reported in the current run that the storage of this partition failed.
    pub(super) fn has_failed(&self, partition_index: usize) -> bool {
        self.partitions[partition_index].has_failed
    }

    /// Notes the acknowledgement of a batch, which arrived at `at`. Fails if the acknowledgement is the second one, if
    /// its durability is lower than that of the topic, or if its epoch is that of another run.
    pub(super) fn acked(
        &mut self,
        key: BatchKey,
        base: Offset,
        epoch: LeaderEpoch,
        durability: Durability,
        at: Instant,
    ) -> Result<(), Violation> {
        let sent = &mut self.producers[key.producer as usize][key.batch_index];
        let partition = &self.partitions[sent.partition_index];
        let name = &partition.name;
        if sent.outcome != Outcome::Unknown {
            violation!("{name}: the batch at offset {base} was acknowledged twice: {:?} before", sent.outcome);
        }
        if sent.is_sent_to_failed {
            violation!(
                "{name}: the batch at offset {base} was acknowledged after the partition had reported a failure"
            );
        }
        if partition.durability == Durability::Disk && durability != Durability::Disk {
            violation!(
                "{name}: the batch at offset {base} was acknowledged at level {durability}, the topic asks for disk"
            );
        }
        if epoch != partition.epochs[sent.run_index] {
            violation!(
                "{name}: offset {base} acknowledged under leader epoch {epoch}, metadata has {}",
                partition.epochs[sent.run_index]
            );
        }
        sent.outcome = Outcome::Acked { base, epoch, durability, at };
        self.totals.records_acked += u64::from(sent.record_count);
        Ok(())
    }

    /// Checks a record that was read, by the consumer during the load or in a pass.
    pub(super) fn observed(
        &mut self,
        partition_index: usize,
        epoch: LeaderEpoch,
        record: &Record<'_>,
    ) -> Result<(), Violation> {
        let Ledger { seed, partitions, producers, totals, scratch } = self;
        let partition = &mut partitions[partition_index];
        let name = &partition.name;
        let offset = record.offset;
        let Some(identity) = record.value.and_then(Identity::of_value) else {
            violation!("{name}: offset {offset} holds a record that no producer sent");
        };
        let sent = producers.get_mut(identity.producer as usize).and_then(|batches| {
            let after = batches.partition_point(|sent| sent.first_sequence <= identity.sequence);
            batches.get_mut(after.checked_sub(1)?)
        });
        let Some(sent) = sent.filter(|sent| identity.sequence < sent.first_sequence + u64::from(sent.record_count))
        else {
            violation!("{name}: offset {offset} holds {identity:?}, which was never sent");
        };
        if sent.partition_index != partition_index {
            violation!(
                "{name}: offset {offset} holds {identity:?}, which was sent to partition number {}",
                sent.partition_index
            );
        }
        if let Some(what) = identity.difference(*seed, sent.size, record, scratch) {
            violation!("{name}: offset {offset} holds {identity:?}, but {what} is not as it was sent");
        }
        if sent.is_gone {
            violation!("{name}: offset {offset} holds {identity:?}, which was not there after the end of its run");
        }
        let in_batch = identity.sequence - sent.first_sequence;
        let Some(base) = offset.0.checked_sub(in_batch).map(Offset) else {
            violation!("{name}: offset {offset} holds {identity:?}, record {in_batch} of its batch");
        };
        if *sent.found.get_or_insert(base) != base {
            violation!("{name}: the batch of {identity:?} is at offset {base} and at {:?}", sent.found);
        }
        if epoch != partition.epochs[sent.run_index] {
            violation!(
                "{name}: offset {offset} carries leader epoch {epoch}, it was sent under {}",
                partition.epochs[sent.run_index]
            );
        }
        if let Outcome::Acked { base: acked, .. } = sent.outcome
            && acked != base
        {
            violation!("{name}: the batch of {identity:?} was acknowledged at offset {acked} but is stored at {base}");
        }
        let index = offset.0 as usize;
        if partition.fingerprints.len() <= index {
            partition.fingerprints.resize(index + 1, 0);
        }
        let fingerprint = identity.mixed(u64::from(epoch.0)) | 1;
        let earlier = std::mem::replace(&mut partition.fingerprints[index], fingerprint);
        if earlier != 0 && earlier != fingerprint {
            violation!("{name}: offset {offset} held another record when it was read before; now {identity:?}");
        }
        sent.seen_count += 1;
        totals.records_read += 1;
        Ok(())
    }

    /// Starts a pass over all stored records. Until its end, nothing else may call [`Ledger::observed`].
    pub(super) fn begin_pass(&mut self) {
        self.producers.iter_mut().flatten().for_each(|sent| sent.seen_count = 0);
        self.partitions.iter_mut().for_each(|partition| partition.next_in_pass = Offset::ZERO);
    }

    /// Checks the next record of a pass, like [`Ledger::observed`]. Also fails if the offset does not follow that of
    /// the record before.
    pub(super) fn passed(
        &mut self,
        partition_index: usize,
        epoch: LeaderEpoch,
        record: &Record<'_>,
    ) -> Result<(), Violation> {
        let partition = &mut self.partitions[partition_index];
        if record.offset != partition.next_in_pass {
            violation!("{}: got offset {}, expected {}", partition.name, record.offset, partition.next_in_pass);
        }
        partition.next_in_pass = record.offset.next();
        self.observed(partition_index, epoch, record)
    }

    /// Ends a pass. `ends` are the high watermarks of the partitions, up to which everything was read. `loss` says
    /// which records may be missing after the end of the last run. Returns the missing records. Fails if other records
    /// are missing, or if batches are out of order.
    pub(super) fn end_pass(&mut self, ends: &[Offset], loss: Loss) -> Result<LostRecords, Violation> {
        for (partition, &end) in self.partitions.iter().zip(ends) {
            if partition.next_in_pass != end {
                violation!(
                    "{}: reading ended at offset {}, the high watermark is {end}",
                    partition.name,
                    partition.next_in_pass
                );
            }
            if partition.fingerprints.len() as u64 > end.0 {
                violation!(
                    "{}: offset {} was read before and is gone, the log ends at {end}",
                    partition.name,
                    partition.fingerprints.len() - 1
                );
            }
        }
        let mut lost = LostRecords::default();
        for (producer, batches) in self.producers.iter().enumerate() {
            self.check_order(producer, batches, (ends, loss), &mut lost)?;
        }
        // The runs of all batches have ended, so a batch that is missing now must never return.
        self.producers.iter_mut().flatten().for_each(|sent| sent.is_gone |= sent.seen_count == 0);
        Ok(lost)
    }

    fn check_order(
        &self,
        producer: usize,
        batches: &[SentBatch],
        (ends, loss): (&[Offset], Loss),
        lost: &mut LostRecords,
    ) -> Result<(), Violation> {
        /// The end of the last batch found in a partition, and the first missing batch of the current run.
        #[derive(Clone, Default)]
        struct PartitionCursor {
            run_index: usize,
            end: u64,
            missing: Option<u64>,
        }
        let mut cursors = vec![PartitionCursor::default(); self.partitions.len()];
        for sent in batches {
            let name = &self.partitions[sent.partition_index].name;
            let what = || {
                format!(
                    "{name}: batch of producer {producer}, sequences {} to {}",
                    sent.first_sequence,
                    sent.first_sequence + u64::from(sent.record_count) - 1
                )
            };
            let cursor = &mut cursors[sent.partition_index];
            if cursor.run_index != sent.run_index {
                *cursor = PartitionCursor { run_index: sent.run_index, end: cursor.end, missing: None };
            }
            if sent.seen_count == 0 {
                if sent.outcome != Outcome::Refused {
                    cursor.missing = cursor.missing.or(Some(sent.first_sequence));
                }
                if !sent.is_gone {
                    sent.check_loss(ends[sent.partition_index], loss, lost)
                        .map_err(|Violation(why)| Violation(format!("{}, {why}", what())))?;
                }
                continue;
            }
            if sent.seen_count != sent.record_count {
                violation!("{}: only {} of its {} records are there", what(), sent.seen_count, sent.record_count);
            }
            let base = sent.found.map_or(0, |offset| offset.0);
            if base < cursor.end {
                violation!("{} is at offset {base}, before an earlier batch that ends at {}", what(), cursor.end);
            }
            if let Some(missing) = cursor.missing {
                violation!("{} is there, but the batch before it that begins with sequence {missing} is not", what());
            }
            cursor.end = base + u64::from(sent.record_count);
        }
        Ok(())
    }
}

impl SentBatch {
    /// Checks a batch that a pass up to `end` is the first to miss.
    fn check_loss(&self, end: Offset, loss: Loss, lost: &mut LostRecords) -> Result<(), Violation> {
        let Outcome::Acked { base, epoch, durability, at } = self.outcome else { return Ok(()) };
        let acked = format!("acknowledged at level {durability} at offset {base} under epoch {epoch}, is LOST");
        let Loss::Written { ended_at, age_max } = loss else { violation!("{acked}") };
        if durability != Durability::Written {
            violation!("{acked}");
        }
        if base < end {
            violation!("{acked}, and the log continues after it, to {end}");
        }
        let age = ended_at.saturating_duration_since(at);
        if age > age_max {
            violation!("{acked}, {} ms after the response; {} ms are allowed", age.as_millis(), age_max.as_millis());
        }
        lost.note(age, u64::from(self.record_count));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
