//! The assignment of a range of each topic to every member. Owns the places at which topics are cut. Pure.
//!
//! The ranges are those of Kafka since 4.0. The order of the members does not change when a static member restarts, and
//! topics of equal size with the same readers are cut at the same places. Previous owners do not matter: a member that
//! keeps its place keeps its range.

use super::{AssignmentInput, MemberIndex};

pub(super) fn assign(input: &AssignmentInput) -> Vec<MemberIndex> {
    let mut owners = Vec::with_capacity(input.partition_count());
    for (readers, &count) in input.readers().iter().zip(&input.topics) {
        let end = owners.len() + count as usize;
        let reader_count = readers.len().max(1);
        let least = count as usize / reader_count;
        let extra = count as usize % reader_count;
        for (position, &reader) in readers.iter().enumerate() {
            owners.extend(std::iter::repeat_n(reader, least + usize::from(position < extra)));
        }
        owners.resize(end, MemberIndex::NONE);
    }
    owners
}
