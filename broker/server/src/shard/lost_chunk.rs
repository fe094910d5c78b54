//! Writes the advice that an operator gets when a chunk in the bucket is missing or damaged. Discarding records is the
//! last resort, so the advice never suggests it for records that can still be read from another chunk or from
//! this shard's local log.

use ouzel_protocol::{Offset, PartitionId};
use ouzel_remote::{BucketFault, ChunkError, ChunkFault};

use super::state::ShardState;

const GUIDE: &str = "docs/guides/tiered-storage.md";

/// Returns the remedy for the chunk of `error`.
pub(crate) fn remedy(state: &ShardState, id: PartitionId, error: &ChunkError) -> String {
    const FIRST: &str = "check remote.storage.url, and put the object back";
    if matches!(error.fault, ChunkFault::Unreadable { .. }) {
        return BucketFault::Unreadable.remedy().to_owned();
    }

    let image = state.topics.image();
    // A node that may not write may have the wrong bucket.
    let may_write = state.bucket.as_ref().is_some_and(|bucket| bucket.may_write());
    let Some((topic, index, _)) = image.locate(id).filter(|_| may_write) else { return FIRST.to_owned() };

    let end = error.offsets.end.min(state.store.log_start(id).unwrap_or(Offset::MAX));
    let start = image.tier_or_default(id).start;
    if end <= start {
        return format!("{FIRST}, or re-upload the records from local disk, as described in {GUIDE}");
    }
    if error.offsets.start > start {
        return format!(
            "{FIRST}; the records before offset {} are not affected, consumers can continue at offset {end}, and \
             {GUIDE} has the other options",
            error.offsets.start
        );
    }
    format!(
        "{FIRST}, or give up its records with `ouzel topic delete-records {} --partition {index} --before {end}`",
        topic.name
    )
}
