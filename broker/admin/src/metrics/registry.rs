//! Metrics of the schema registry. A node that does not use it has none of them.

use super::table;
use super::text::Text;
use crate::registry::Log;

pub(super) fn write(text: &mut Text, log: &Log) {
    if !log.is_in_use() {
        return;
    }

    let ((schema_count, subject_count), bytes) = log.read(|state| (state.counts(), state.memory_bytes()));
    text.family(&table::REGISTRY_SCHEMAS).sample(&[], schema_count);
    text.family(&table::REGISTRY_SUBJECTS).sample(&[], subject_count);
    text.family(&table::REGISTRY_BYTES).sample(&[], bytes);
    text.family(&table::REGISTRY_BYTES_MAX).sample(&[], log.capacity.limit);
}
