//! Caps the problems in a mirror's report, so that a source that fails in every partition can't fill the metadata.

use std::collections::BTreeMap;

use ouzel_protocol::native::MirrorProblem;
use ouzel_protocol::native::limits::MIRROR_PROBLEM_BYTES_MAX;

/// The text of a problem whose own text has no room in the metadata.
pub(super) const OMITTED_TEXT: &str = "see the copier's log";

/// Sorts problems by kind, and keeps the texts of only the first `text_count` of each kind. Of the others, the lasting
/// ones remain with a short text. So does the first of each kind, because it may block a promotion.
pub(super) fn trim(problems: &mut Vec<MirrorProblem>, text_count: usize) {
    problems.sort_by_key(|problem| problem.kind);
    let mut counts = BTreeMap::new();
    problems.retain_mut(|problem| {
        let count = counts.entry(problem.kind).or_insert(0);
        *count += 1;
        if *count > text_count {
            // Lasting problems all stay, so a longer text could multiply the size of a request.
            if problem.text.len() > OMITTED_TEXT.len() {
                problem.text = OMITTED_TEXT.to_owned();
            }
            return problem.kind.is_lasting() || *count == 1;
        }

        // The encoding cuts texts too, and the image must equal the one that its records lead to.
        problem.text.truncate(problem.text.floor_char_boundary(MIRROR_PROBLEM_BYTES_MAX));
        true
    });
    problems.shrink_to_fit();
}
