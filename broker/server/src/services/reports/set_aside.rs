//! The warnings about directories that a node has set aside instead of deleting them.

use std::path::PathBuf;

use ouzel_protocol::NodeId;
use ouzel_protocol::native::Finding;
use ouzel_protocol::units::human_bytes;

use crate::shard::set_aside::is_kept;

const WAITING_ADVICE: &str = "start any nodes that are down; the node deletes these files once it has caught up and \
    verified all remaining replicas of the affected partitions, unless one of those replicas may have lost records";
const KEPT_ADVICE: &str = "these files may contain records that no other node has; on that node, list them with \
    `ouzel inspect DIR` on the data directory, read one with `ouzel inspect --records DIR`, and delete the kept-* \
    directories when you are done";

/// Returns one warning for the directories that are kept for good, and one for those that await deletion.
pub(super) fn warnings(node: NodeId, sizes: Vec<(PathBuf, u64)>) -> impl Iterator<Item = Finding> {
    let (kept, waiting): (Vec<_>, Vec<_>) = sizes.into_iter().partition(|(path, _)| is_kept(path));
    [(kept, KEPT_ADVICE), (waiting, WAITING_ADVICE)].into_iter().filter_map(move |(sizes, advice)| {
        let (largest, _) = sizes.iter().max_by_key(|(_, bytes)| *bytes)?;
        let size = human_bytes(sizes.iter().map(|(_, bytes)| bytes).sum());
        let more = if sizes.len() > 1 { format!(" and {} more", sizes.len() - 1) } else { String::new() };
        let what = format!("node {node} has set aside {size} in {}{more}", largest.display());
        Some(Finding { what, advice: advice.to_owned() })
    })
}
