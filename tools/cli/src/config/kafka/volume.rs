//! Looks for the data, the volumes and the files that remain when ouzel replaces Kafka. Changes nothing on the host.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use ouzel_storage::format::node_state::FILE_NAME;

use super::given::first_directory;
use super::mounts::{self, ContainerMount};
use super::properties;
use crate::environment::variable;

/// The data directory of ouzel's image.
pub(super) const IMAGE_DATA_DIR: &str = "/var/lib/ouzel";
/// The settings of ouzel's image.
const IMAGE_CONFIG: &str = "/etc/ouzel/ouzel.toml";
/// The file that Kafka writes into each of its data directories.
const KAFKA_MARK: &str = "meta.properties";
/// The paths at which the users of Kafka's images mount a volume, and the data directory of these images.
const VOLUMES: [(&str, &str); 9] = [
    ("/var/lib/kafka/data", "/var/lib/kafka/data"),
    ("/var/lib/kafka", "/var/lib/kafka/data"),
    ("/bitnami/kafka/data", "/bitnami/kafka/data"),
    ("/bitnami/kafka", "/bitnami/kafka/data"),
    ("/bitnami", "/bitnami/kafka/data"),
    ("/kafka/data", "/kafka/data"),
    ("/kafka", "/kafka/data"),
    ("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"),
    ("/tmp/kafka-logs", "/tmp/kafka-logs"),
];
/// The files that Kafka's images read if their user adds them.
const ADDED_FILES: [&str; 2] = ["/mnt/shared/config/server.properties", "/bitnami/kafka/config/server.properties"];
/// The files that Kafka's images have themselves. They count only if they are mounted.
const REPLACED_FILES: [&str; 4] = [
    "/etc/kafka/docker/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
    "/opt/kafka/config/server.properties",
    "/kafka/config/server.properties",
];

/// Returns the properties files to read, the weaker first: the one that is mounted into the image, and the `named` one.
pub(super) fn properties_files(named: Option<&Path>) -> Result<Vec<PathBuf>> {
    let mounts = mounts::of_container();
    let is_mounted = |file: &Path| mounts.iter().any(|mount| file.starts_with(&mount.point));
    let replaced = REPLACED_FILES.map(Path::new).into_iter().filter(|file| is_mounted(file));
    let mut files: Vec<_> = ADDED_FILES.map(Path::new).into_iter().chain(replaced).collect();
    // A mount that this user cannot enter may have the file, so the attempt to read it must stop the start.
    files.retain(|file| {
        is_in_image(&mounts) && named != Some(*file) && file.try_exists().unwrap_or_else(|_| is_mounted(file))
    });
    if let [one, other, ..] = files[..] {
        bail!("{} and {} both contain Kafka settings; mount only one of the two", one.display(), other.display());
    }
    Ok(files.into_iter().chain(named).map(Path::to_owned).collect())
}

/// Returns the data directory that a container for Kafka chooses, for the commands that run beside a node. A
/// directory without ouzel's data does not count, because the variables may be meant for a Kafka on this host.
pub(crate) fn data_dir_of_kafka() -> Option<PathBuf> {
    let list =
        ["KAFKA_CFG_LOG_DIRS", "KAFKA_LOG_DIRS", "KAFKA_CFG_LOG_DIR", "KAFKA_LOG_DIR"].into_iter().find_map(variable);
    let named = list.or_else(log_dirs_of_file).map(|list| PathBuf::from(first_directory(&list)));
    let in_volume = volume_to_use().map(|(_, data_dir)| data_dir.into());
    named.into_iter().chain(in_volume).find(|data_dir| data_dir.join(FILE_NAME).exists())
}

/// Refuses a first start in a data directory of Kafka, because all its records would seem to be lost. Warns if the
/// container has a volume that may be meant for the records, and they are somewhere else.
pub(crate) fn check_remains_of_kafka(data_dir: &Path) -> Result<()> {
    let shown = data_dir.display();
    ensure!(
        !data_dir.join(KAFKA_MARK).exists() || data_dir.join(FILE_NAME).exists(),
        "{shown} contains Kafka's data, which ouzel cannot read; use an empty directory or a new volume, and see \
         docs/guides/migration.md for how to copy the records"
    );
    for volume in unused_volumes(&data_dir.canonicalize().or_else(|_| std::path::absolute(data_dir))?) {
        tracing::warn!(
            "the volume at {} is not used for records, which are stored in {shown}; to keep them on the volume, mount \
             it there",
            volume.display()
        );
    }
    Ok(())
}

/// Returns the volume for Kafka's data and the data directory in it, unless the image's own directory has data.
pub(super) fn volume_to_use() -> Option<(&'static str, &'static str)> {
    let has_data = |data_dir: &str| Path::new(data_dir).join(FILE_NAME).exists();
    let mounts = mounts::of_container();
    let mounted = VOLUMES.into_iter().filter_map(|(volume, data_dir)| {
        let mount = mounts.iter().rfind(|mount| mount.point == Path::new(volume))?;
        (mount.is_writable || has_data(data_dir)).then_some((mount, (volume, data_dir)))
    });
    let best = mounted.min_by_key(|(mount, (_, data_dir))| (!has_data(data_dir), mount.is_anonymous));
    best.map(|(_, paths)| paths).filter(|_| !has_data(IMAGE_DATA_DIR))
}

/// Returns whether a variable would keep new records out of the volume, although Kafka's image ignores the variable.
pub(super) fn misses_volume(variable: &str, data_dir: &Path) -> bool {
    let Some((volume, _)) = volume_to_use() else { return false };
    let is_ignored = variable == "KAFKA_LOG_DIR" || (variable == "KAFKA_LOG_DIRS" && volume.starts_with("/bitnami"));
    let is_mounted = mounts::of_container().iter().any(|mount| data_dir.starts_with(&mount.point));
    is_ignored && !is_mounted && !data_dir.join(FILE_NAME).exists()
}

/// Returns the volumes for Kafka's data that lack the records. If the next container would not get the records, returns
/// all writable volumes.
fn unused_volumes(data_dir: &Path) -> Vec<PathBuf> {
    let mut mounts = mounts::of_container();
    let own = mounts.iter().filter(|mount| data_dir.starts_with(&mount.point)).max_by_key(|mount| &mount.point);
    let is_kept = !is_in_image(&mounts) || own.is_some_and(|own| !own.is_anonymous && !own.is_in_memory);
    mounts.retain(|mount| {
        let is_of_kafka = VOLUMES.iter().any(|(volume, _)| mount.point == Path::new(volume));
        let could_keep = mount.is_writable && !mount.is_anonymous && !mount.is_in_memory && mount.point.is_dir();
        !data_dir.starts_with(&mount.point) && (is_of_kafka || (could_keep && !is_kept))
    });
    mounts.into_iter().map(|mount| mount.point).collect()
}

/// Returns whether the process runs in ouzel's image. Every engine mounts some files, such as `/etc/hosts`.
fn is_in_image(mounts: &[ContainerMount]) -> bool {
    (!mounts.is_empty() || mounts::is_in_container()) && Path::new(IMAGE_CONFIG).exists()
}

fn log_dirs_of_file() -> Option<String> {
    let entries = properties::read(properties_files(None).ok()?.first()?).ok()?;
    let entry = ["log.dirs", "log.dir"].into_iter().find_map(|key| entries.iter().rfind(|entry| entry.key == key))?;
    Some(entry.text.clone())
}
