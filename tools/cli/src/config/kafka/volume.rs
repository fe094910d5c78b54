//! Looks for the data and the volumes that remain when ouzel replaces Kafka. Changes nothing on the host.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use ouzel_storage::format::node_state::FILE_NAME;

use super::given::first_directory;
use crate::environment::variable;

/// The data directory of ouzel's image.
pub(super) const IMAGE_DATA_DIR: &str = "/var/lib/ouzel";
/// Files that Docker and Podman create in their containers.
const IN_CONTAINER: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];
/// The file that Kafka writes into each of its data directories.
const KAFKA_MARK: &str = "meta.properties";
/// The paths at which the users of Kafka's images mount a volume, and the data directory of these images.
const VOLUMES: [(&str, &str); 4] = [
    ("/var/lib/kafka/data", "/var/lib/kafka/data"),
    ("/var/lib/kafka", "/var/lib/kafka/data"),
    ("/bitnami/kafka", "/bitnami/kafka/data"),
    ("/bitnami", "/bitnami/kafka/data"),
];

pub(crate) fn is_in_container() -> bool {
    IN_CONTAINER.iter().any(|file| Path::new(file).exists())
}

/// Returns the data directory that a container for Kafka chooses, for the commands that run beside a node. A
/// directory without ouzel's data does not count, because the variables may be meant for a Kafka on this host.
pub(crate) fn data_dir_of_kafka() -> Option<PathBuf> {
    let list =
        ["KAFKA_CFG_LOG_DIRS", "KAFKA_LOG_DIRS", "KAFKA_CFG_LOG_DIR", "KAFKA_LOG_DIR"].into_iter().find_map(variable);
    let named = list.map(|list| PathBuf::from(first_directory(&list)));
    let chosen = named.or_else(|| volume_to_use().map(|(_, data_dir)| data_dir.into()));
    chosen.filter(|data_dir| data_dir.join(FILE_NAME).exists())
}

/// Refuses a first start in a data directory of Kafka, because all its records would seem to be lost. Warns if the
/// container has a volume for Kafka's data, and the records are somewhere else.
pub(crate) fn check_remains_of_kafka(data_dir: &Path) -> Result<()> {
    let shown = data_dir.display();
    ensure!(
        !data_dir.join(KAFKA_MARK).exists() || data_dir.join(FILE_NAME).exists(),
        "{shown} has the data of Kafka, which ouzel cannot read; use an empty directory or a new volume, and see \
         docs/guides/migration.md for copying the records"
    );
    if let Some((volume, _)) = mounted().filter(|(volume, _)| !data_dir.starts_with(volume)) {
        tracing::warn!("the volume at {volume} gets no records, because they are in {shown}; mount it there");
    }
    Ok(())
}

/// Returns the volume for Kafka's data and the data directory in it, unless the image's own directory has data.
pub(super) fn volume_to_use() -> Option<(&'static str, &'static str)> {
    mounted().filter(|_| !Path::new(IMAGE_DATA_DIR).join(FILE_NAME).exists())
}

fn mounted() -> Option<(&'static str, &'static str)> {
    let mounts = is_in_container().then(|| std::fs::read_to_string("/proc/self/mountinfo").ok())??;
    VOLUMES.into_iter().find(|(volume, _)| mounts.lines().any(|mount| mount.split(' ').nth(4) == Some(volume)))
}
