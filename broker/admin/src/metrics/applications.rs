//! Metrics of the `http` listener. A node that has had no request there has none of them.

use super::table;
use super::text::Text;
use crate::applications::ResponseCounts;

pub(super) fn write(text: &mut Text, counts: &ResponseCounts) {
    let counts = counts.snapshot();
    if counts.is_empty() {
        return;
    }

    let mut family = text.family(&table::HTTP_RESPONSES);
    for ((api, status), count) in counts {
        family.sample(&[api.into(), status.as_str()], count);
    }
}
