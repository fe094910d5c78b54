//! The records of one partition that a consumer has returned, and that the program has not marked as done. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_protocol::Offset;
use parking_lot::Mutex;

/// A set of offsets, which the consumer and its records share. It keeps the start and the end of each run of offsets,
/// so it stays small even if no record is ever marked.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unmarked(Arc<Mutex<BTreeMap<Offset, Offset>>>);

impl Unmarked {
    /// Adds an offset that is higher than all earlier ones.
    pub(crate) fn push(&self, offset: Offset) {
        let mut runs = self.0.lock();
        match runs.last_entry() {
            Some(mut last) if *last.get() == offset => *last.get_mut() = offset.next(),
            _ => drop(runs.insert(offset, offset.next())),
        }
    }

    /// Removes an offset, if the set contains it.
    pub(crate) fn remove(&self, offset: Offset) {
        let mut runs = self.0.lock();
        let Some((&start, &end)) = runs.range(..=offset).next_back().filter(|(_, end)| offset < **end) else { return };
        if start < offset {
            runs.insert(start, offset);
        } else {
            runs.remove(&start);
        }
        if offset.next() < end {
            runs.insert(offset.next(), end);
        }
    }

    /// Removes all offsets from `end` on.
    fn truncate(&self, end: Offset) {
        self.0.lock().retain(|start, run_end| {
            *run_end = end.min(*run_end);
            *start < end
        });
    }

    fn first(&self) -> Option<Offset> {
        self.0.lock().keys().next().copied()
    }
}

/// The unmarked records of one partition. Each seek begins a new set, so the mark of a record does not count for a
/// later return of the same offset.
#[derive(Debug, Default)]
pub(crate) struct Marks {
    /// The set of the records since the last seek.
    pub(crate) current: Unmarked,
    earlier: Vec<Unmarked>,
}

impl Marks {
    /// Forgets the records from `to` on, which are returned again. Those before it still hold the commit back.
    pub(crate) fn seek(&mut self, to: Offset) {
        self.earlier.push(std::mem::take(&mut self.current));
        self.earlier.retain(|unmarked| {
            unmarked.truncate(to);
            unmarked.first().is_some()
        });
    }

    /// Returns the lowest offset that is not marked.
    pub(crate) fn first(&self) -> Option<Offset> {
        self.earlier.iter().chain([&self.current]).filter_map(Unmarked::first).min()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_seek_keeps_the_unmarked_records_before_its_target() {
        let mut marks = Marks::default();
        let before = marks.current.clone();
        (0..4).for_each(|offset| before.push(Offset(offset)));
        before.remove(Offset(0));
        marks.seek(Offset(2));
        marks.current.push(Offset(2));
        assert_eq!(marks.first(), Some(Offset(1)));
        before.remove(Offset(1));
        before.remove(Offset(2));
        assert_eq!(marks.first(), Some(Offset(2)), "the record that was returned again needs its own mark");
        marks.current.remove(Offset(2));
        assert_eq!(marks.first(), None);
    }

    proptest! {
        #[test]
        fn the_first_offset_is_that_of_a_plain_set(steps in prop::collection::vec((0..3_u64, 0..40_u64), 0..80)) {
            let unmarked = Unmarked::default();
            let mut model = BTreeSet::new();
            let mut last = 0;
            for (distance, marked) in steps {
                if distance > 0 {
                    last += distance;
                    unmarked.push(Offset(last));
                    model.insert(Offset(last));
                }
                unmarked.remove(Offset(marked));
                model.remove(&Offset(marked));
                prop_assert_eq!(unmarked.first(), model.first().copied());
            }
            while let Some(first) = model.pop_first() {
                prop_assert_eq!(unmarked.first(), Some(first));
                unmarked.remove(first);
            }
            prop_assert_eq!(unmarked.first(), None);
        }
    }
}
