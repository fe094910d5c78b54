//! The log as a share partition sees it: the next read, the records that a read shows, and the records that are gone.

use std::ops::{ControlFlow, Range};

use ouzel_broker_core::coordination::{Now, WallMs};
use ouzel_protocol::Offset;

use super::{Company, SharePartition};
use crate::queue::runs::{Key, Run, State, count_of};

/// A batch that the leader has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBatch {
    /// The offsets that the batch spans.
    pub offsets: Range<Offset>,
    /// The newest timestamp in the batch.
    pub newest: WallMs,
    /// The records that workers may get.
    pub records: BatchRecords,
}

/// The records of a batch that workers may get. The other offsets of the batch finish without a delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchRecords {
    /// A record at each offset. The keys were not read.
    All,
    /// No record: the batch is a marker, a placeholder batch, or aborted.
    None,
    /// These records, in ascending order.
    Listed(Vec<ListedRecord>),
    /// Records that the leader cannot unpack. Each offset counts as a record without a key.
    Unreadable,
}

/// A record of an unpacked batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedRecord {
    /// The record's offset.
    pub offset: Offset,
    /// The hash of the key, if the record has a key.
    pub key_hash: Option<u64>,
}

impl SharePartition {
    /// Returns the offset at which a fetch should read, which may be the end of the log. `None` means that only another
    /// event can free a record.
    pub fn next_read(&self, company: Company, log_end: Offset) -> Option<Offset> {
        if self.lock_room() == 0 {
            return None;
        }

        let open_end = self.window_end().min(self.first_unstored_gap());
        let known = Offset::ZERO..open_end.min(self.ordered_end());
        let first = |is_suspect| self.runs.ready(known.clone(), is_suspect).next().map(|(offsets, _)| offsets.start);
        let unread = self.runs.first_unread().filter(|offset| *offset < open_end);
        let takes_more = self.room() > 0 && self.delayed_until.is_none();
        let healthy = first(false).or(unread).or(takes_more.then_some(self.read_end));

        // Suspects come only a few at a time, so a long line of them must not keep the healthy records waiting.
        let prefers_healthy = match company {
            Company::Others => true,
            Company::Unknown => self.is_healthy_turn && healthy.is_some_and(|offset| offset < log_end),
            Company::Alone => false,
        };
        if prefers_healthy { healthy } else { first(true).or(healthy) }
    }

    /// Returns whether the group has order by key.
    pub fn needs_keys(&self) -> bool {
        self.rules.is_ordered_by_key
    }

    /// Returns the offset from which a read must list the records, if the group has order by key.
    pub fn first_unread_key(&self) -> Option<Offset> {
        self.needs_keys().then(|| self.runs.first_unread().unwrap_or(self.read_end))
    }

    /// Returns the offset at which a log without gaps reaches the lock limit.
    pub fn room_end(&self) -> Offset {
        self.read_end + self.room()
    }

    /// Finishes the records that retention has deleted. An acquired record stays until its lock ends.
    pub fn advance_log_start(&mut self, log_start: Offset, now: Now) {
        if log_start > self.log_start {
            self.log_start = log_start;
            self.finish_deleted(now);
        }
    }

    /// Moves the log start over offsets that a restore has skipped, which must not count as expired jobs.
    pub fn advance_log_start_over(&mut self, gap: Range<Offset>, now: Now) {
        self.advance_log_start(gap.start, now);
        if gap.end > self.log_start {
            self.note_absent(self.log_start..gap.end);
            self.log_start = gap.end;
        }
    }

    pub(super) fn finish_deleted(&mut self, now: Now) {
        if self.start_offset() >= self.log_start {
            return;
        }
        let count = self.note_absent(Offset::ZERO..self.log_start);
        if count > 0 {
            self.totals.expired_count = self.totals.expired_count.saturating_add(count);
            self.totals.expired_at_ms = now.wall.0;
        }
    }

    /// Returns the offset at which a lowered limit ends. The unfinished records after it stay as they are (rule S13).
    pub(super) fn window_end(&self) -> Offset {
        self.runs.end_of_first(self.unfinished_count_max.into()).unwrap_or(Offset::MAX)
    }

    /// Returns the offset from which an earlier record with an unknown key may block any record (rule S10).
    pub(super) fn ordered_end(&self) -> Offset {
        self.first_unstored_gap().min(self.runs.first_unread().unwrap_or(Offset::MAX))
    }

    /// Returns the offset from which records wait for a store. The next leader may still have a record that is gone
    /// here, and that record may have any key (rule S10).
    fn first_unstored_gap(&self) -> Offset {
        self.unstored_gaps.values().copied().min().unwrap_or(Offset::MAX)
    }

    /// Takes in the batches of a read from `next` on. Breaks at the lock limit, and at a batch that is too young.
    pub(super) fn note_read(&mut self, mut next: Offset, batches: &[LogBatch], now: Now) -> ControlFlow<()> {
        let window_end = self.window_end();
        for batch in batches {
            let Range { start, end } = batch.offsets;
            self.skip_to(&mut next, start, window_end)?;
            if start >= self.read_end && batch.records != BatchRecords::None {
                self.check_age(batch.newest, now)?;
            }

            match &batch.records {
                BatchRecords::All => self.take_to(&mut next, end, Key::Unread)?,
                BatchRecords::Unreadable => self.take_to(&mut next, end, Key::None)?,
                BatchRecords::None => {}
                BatchRecords::Listed(records) => {
                    for record in records.iter().filter(|record| record.offset < end) {
                        self.skip_to(&mut next, record.offset, window_end)?;
                        self.take_to(&mut next, record.offset.next(), record.key_hash.map_or(Key::None, Key::Hash))?;
                    }
                }
            }
            self.skip_to(&mut next, end, window_end)?;
        }
        ControlFlow::Continue(())
    }

    /// Breaks if a batch is younger than the group's delay. The wall clock may jump, so no wait exceeds the delay.
    fn check_age(&mut self, newest: WallMs, now: Now) -> ControlFlow<()> {
        let delay_ms = i64::from(self.rules.delay_ms);
        let age_ms = now.wall.0.saturating_sub(newest.0).max(0);
        if age_ms >= delay_ms {
            return ControlFlow::Continue(());
        }
        let until = now.monotonic.after((delay_ms - age_ms) as u32);
        self.delayed_until = Some(until);
        ControlFlow::Break(())
    }

    /// Advances `next` to `end` over records with this key. Breaks if not all of them fit.
    fn take_to(&mut self, next: &mut Offset, end: Offset, key: Key) -> ControlFlow<()> {
        if *next >= end {
            return ControlFlow::Continue(());
        }
        let key = if self.needs_keys() { key } else { Key::None };
        if key != Key::Unread && self.runs.first_unread().is_some_and(|unread| unread < end) {
            self.runs.update(*next..end, |_, run| {
                if run.key == Key::Unread {
                    run.key = key;
                }
            });
        }
        *next = end;

        let new = self.read_end..end.min(self.room_end());
        if !new.is_empty() {
            self.read_end = new.end;
            self.runs.push(new.start, Run::fresh(new.end, key));
        }
        if self.read_end < end { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// Advances `next` to `end` over offsets without a record to deliver. Breaks behind `window_end`.
    fn skip_to(&mut self, next: &mut Offset, end: Offset, window_end: Offset) -> ControlFlow<()> {
        if *next > window_end {
            return ControlFlow::Break(());
        }
        if *next < end {
            self.note_absent(*next..end);
            *next = end;
        }
        ControlFlow::Continue(())
    }

    /// Finishes those of the offsets that wait for a delivery, and returns their number.
    fn note_absent(&mut self, offsets: Range<Offset>) -> u64 {
        assert!(offsets.start <= self.read_end, "no unread record is skipped");
        let mut count = self.runs.retain(offsets.clone(), |_, run| {
            // No later read can show the key of a record that stays.
            if run.key == Key::Unread {
                run.key = Key::None;
            }
            !matches!(run.state, State::Available | State::BackingOff { .. })
        });
        if offsets.end > self.read_end {
            count += count_of(&(self.read_end..offsets.end));
            self.read_end = offsets.end;
            self.delayed_until = None;
        }

        if count > 0 {
            let receipt = self.note_change(offsets.clone());
            if self.needs_keys() {
                let first = self.unstored_gaps.entry(receipt).or_insert(offsets.start);
                *first = offsets.start.min(*first);
            }
        }
        count
    }

    /// Returns the number of further records to take in from the log: as many as workers could lock, unless too many
    /// are waiting for a retry or for their key (rule S8).
    fn room(&self) -> u64 {
        let unfinished_room = u64::from(self.unfinished_count_max).saturating_sub(self.runs.record_count());
        self.lock_room().saturating_sub(self.runs.healthy_count()).min(unfinished_room)
    }
}
