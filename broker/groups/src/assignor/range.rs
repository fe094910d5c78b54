//! The assignment of a range of each topic to every member. Owns the places at which topics are cut. Pure.
//!
//! The ranges are those of Kafka since 4.0. The order of the members does not change when a static member restarts, and
//! topics of equal size with the same readers are cut at the same places. Previous owners do not matter: a member that
//! keeps its place keeps its range.

use super::{MemberIndex, Question};

pub(super) fn assign(question: &Question) -> Vec<MemberIndex> {
    let mut owners = Vec::with_capacity(question.partition_count());
    for (readers, &count) in question.readers().iter().zip(&question.topics) {
        let end = owners.len() + count as usize;
        let reader_count = readers.len().max(1);
        let (least, extra) = (count as usize / reader_count, count as usize % reader_count);
        for (place, &reader) in readers.iter().enumerate() {
            owners.extend(std::iter::repeat_n(reader, least + usize::from(place < extra)));
        }
        owners.resize(end, MemberIndex::NONE);
    }
    owners
}
