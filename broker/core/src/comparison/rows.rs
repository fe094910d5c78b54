//! Lines up the digests of all replicas by offset, and finds the minority in such a row.

use std::ops::Range;

use ouzel_protocol::Offset;
use ouzel_protocol::peer::{Digest, DigestResponse};

/// Visits each of the `offsets` at which a replica has a digest, in order. The row has a place for each replica.
pub(super) fn for_each_row(
    responses: &[DigestResponse],
    offsets: &Range<Offset>,
    mut visit: impl FnMut(Offset, &[Option<Digest>]),
) {
    let is_covered = |digest: &Digest| offsets.contains(&digest.offset);
    let mut lists: Vec<_> =
        responses.iter().map(|response| response.digests.iter().copied().filter(is_covered).peekable()).collect();
    let mut row = Vec::new();
    while let Some(offset) = lists.iter_mut().filter_map(|list| Some(list.peek()?.offset)).min() {
        row.clear();
        row.extend(lists.iter_mut().map(|list| list.next_if(|digest| digest.offset == offset)));
        visit(offset, &row);
    }
}

/// Returns the places of the values that no majority shares.
pub(super) fn outliers<T: PartialEq>(values: &[T]) -> impl Iterator<Item = usize> {
    (0..values.len()).filter(|at| 2 * values.iter().filter(|other| **other == values[*at]).count() <= values.len())
}
