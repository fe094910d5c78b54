//! Lists the directories that a node has set aside. Runs on the CLI's main thread.

use std::path::Path;

use ouzel_broker::is_set_aside;
use ouzel_broker_core::MetadataImage;
use ouzel_storage::format::assignment_epoch::parse_prefixed_dir_name;
use serde_json::{Value, json};

use super::findings::{Section, list};
use crate::units::human_bytes;

/// Returns a table, unless nothing is set aside, and the same rows as JSON.
pub(super) fn inspect(data_dir: &Path, image: Option<&MetadataImage>) -> (Option<Section>, Vec<Value>) {
    let mut rows = Vec::new();
    let mut objects = Vec::new();
    for parent in [data_dir.join("partitions"), data_dir.join("journals"), data_dir.to_owned()] {
        for name in list(&parent).unwrap_or_default().iter().filter(|name| is_set_aside(name.as_ref())) {
            let path = parent.join(name);
            let files = path.read_dir().into_iter().flatten().flatten();
            let bytes: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
            let located = parse_prefixed_dir_name(name).and_then(|(id, _)| image?.locate(id));
            let partition = located.map(|(topic, index, _)| format!("{}-{index}", topic.name));

            let path = path.display().to_string();
            objects.push(json!({ "path": path, "partition": partition, "bytes": bytes }));
            rows.push(vec![path, partition.unwrap_or_else(|| "-".to_owned()), human_bytes(bytes)]);
        }
    }
    let section = Section::new("Set aside", &["directory", "partition", "size"], 2..3, rows);
    ((!objects.is_empty()).then_some(section), objects)
}
