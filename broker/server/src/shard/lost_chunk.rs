//! Writes the advice that an operator gets when a chunk in the bucket is missing or damaged. Discarding records is the
//! last resort, so the advice never suggests it for records that this shard's local log still holds.

use ouzel_protocol::{Offset, PartitionId};
use ouzel_remote::ChunkError;

use super::state::ShardState;

const GUIDE: &str = "docs/guides/tiered-storage.md";

/// Returns the remedy for the chunk of `error`.
pub(crate) fn remedy(state: &ShardState, id: PartitionId, error: &ChunkError) -> String {
    const FIRST: &str = "check remote.storage.url, and put the object back";
    let image = state.topics.image();
    // A node that may not write may have the wrong bucket.
    let may_write = state.bucket.as_ref().is_some_and(|bucket| bucket.may_write());
    let Some((topic, index, _)) = image.locate(id).filter(|_| may_write) else { return FIRST.to_owned() };

    let end = error.offsets.end.min(state.store.log_start(id).unwrap_or(Offset::MAX));
    if end <= image.tier_or_default(id).start {
        return format!("{FIRST}, or re-upload the records from local disk, as described in {GUIDE}");
    }
    format!(
        "{FIRST}, or discard its records and all earlier ones with `ouzel topic delete-records {} --partition {index} \
         --before {end}`; {GUIDE} shows how to save the earlier ones",
        topic.name
    )
}
