//! Copy-on-write in a data directory on btrfs: whether it is on, and whether `serve` turns it off with the attribute
//! NOCOW. Reads `/sys/fs/btrfs`. `docs/design/disk-faults.md` has the reasons.

use std::fs::File;
use std::path::{Path, PathBuf};

use rustix::fs::{IFlags, ioctl_getflags};

use super::finding::Finding;
use super::mount::Mount;
use crate::shell::shell_word;

/// The profiles in which btrfs repairs data from a mirror or from parity. That needs the checksums which NOCOW removes.
const REDUNDANT_PROFILES: &[&str] = &["dup", "raid1", "raid1c3", "raid1c4", "raid10", "raid5", "raid6"];
const COST: &str = "writes are slower, and a full disk can block them until you restart the broker";

/// A data directory on btrfs.
#[derive(Debug)]
pub(super) struct BtrfsDir {
    /// Whether the directory is missing or empty. NOCOW applies only to files that are created later.
    is_new: bool,
    is_nocow: bool,
    redundancy: Redundancy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Redundancy {
    OneCopy,
    Profile(&'static str),
    Unknown,
}

impl BtrfsDir {
    /// Returns `None` on other file systems.
    pub(super) fn of(data_dir: &Path, mount: &Mount) -> Option<Self> {
        (mount.kind == "btrfs").then(|| Self {
            is_new: !data_dir.exists() || data_dir.read_dir().is_ok_and(|mut entries| entries.next().is_none()),
            is_nocow: mount.has_option("nodatacow") || logs_are_nocow(data_dir),
            redundancy: redundancy(Path::new("/sys/fs/btrfs"), Path::new(&mount.source)),
        })
    }

    pub(super) fn needs_nocow(&self) -> bool {
        self.is_new && !self.is_nocow && self.redundancy == Redundancy::OneCopy
    }

    pub(super) fn look(&self, data_dir: &Path) -> Finding {
        let check = "copy-on-write";
        let dir = shell_word(&data_dir.display().to_string());
        let elsewhere = "put the data directory on ext4 or XFS, or on btrfs with the `single` data profile";
        match (self.is_nocow, self.redundancy) {
            (true, Redundancy::Profile(profile)) => Finding::warning(
                check,
                format!("off (NOCOW), so btrfs has no checksums to find the good copy in its {profile} profile"),
                elsewhere,
            ),
            (true, _) => Finding::good(check, "off (NOCOW); ouzel checksums the data itself"),
            (false, Redundancy::Profile(profile)) => Finding::warning(
                check,
                format!("on, because the {profile} profile needs btrfs checksums; {COST}"),
                elsewhere,
            ),
            (false, Redundancy::Unknown) => Finding::warning(
                check,
                format!("on, because /sys/fs/btrfs does not show whether btrfs mirrors the data; {COST}"),
                format!("if btrfs keeps only one copy of the data, run this before the first start: chattr +C {dir}"),
            ),
            (false, Redundancy::OneCopy) if self.is_new => {
                Finding::good(check, "on for now, but the broker turns it off (NOCOW) when it first starts")
            }
            (false, Redundancy::OneCopy) => Finding::warning(
                check,
                format!("on, because the directory already contains files; {COST}"),
                format!(
                    "stop the node, copy its data to a new directory NEW with this command, and then start it with \
                     --data-dir NEW, adding --moved the first time: mkdir NEW && chattr +C NEW && cp -a \
                     --reflink=never {dir}/. NEW && sync"
                ),
            ),
        }
    }
}

/// Returns whether the next journals get the attribute, and the metadata log has it. That log outlives a restart.
fn logs_are_nocow(data_dir: &Path) -> bool {
    is_nocow(&data_dir.join("journals")) && entries(&data_dir.join("metadata")).all(|file| is_nocow(&file))
}

/// Returns whether `path` has the attribute. A missing one would inherit that of its nearest ancestor.
fn is_nocow(path: &Path) -> bool {
    let nearest = path.ancestors().find_map(|path| File::open(path).ok());
    nearest.is_some_and(|file| ioctl_getflags(file).is_ok_and(|flags| flags.contains(IFlags::NOCOW)))
}

/// Returns the redundancy of the data in the file system that has the device `source`.
fn redundancy(sysfs: &Path, source: &Path) -> Redundancy {
    let source = source.canonicalize().unwrap_or_else(|_| source.to_owned());
    // A service or a container may lack the links in `/dev/mapper`, so the mapper's name counts too.
    let is_source = |device: PathBuf| {
        device.file_name() == source.file_name()
            || std::fs::read_to_string(device.join("dm/name")).is_ok_and(|name| source.ends_with(name.trim()))
    };
    let Some(file_system) = entries(sysfs).find(|dir| entries(&dir.join("devices")).any(is_source)) else {
        return Redundancy::Unknown;
    };

    // During a conversion, the data have several profiles.
    let has = |profile: &str| file_system.join("allocation/data").join(profile).exists();
    match REDUNDANT_PROFILES.iter().find(|profile| has(profile)) {
        Some(profile) => Redundancy::Profile(profile),
        None if has("single") || has("raid0") => Redundancy::OneCopy,
        None => Redundancy::Unknown,
    }
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> {
    dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_redundancy_is_that_of_the_file_system_with_the_mounted_device() {
        let sysfs = tempfile::tempdir().expect("a temporary directory");
        for dir in [
            "a/devices/dm-3/dm",
            "a/allocation/data/single",
            "a/allocation/metadata/dup",
            "b/devices/sdb",
            "b/allocation/data/single",
            "b/allocation/data/raid1",
            "c/devices/sdc",
        ] {
            std::fs::create_dir_all(sysfs.path().join(dir)).expect("created");
        }
        std::fs::write(sysfs.path().join("a/devices/dm-3/dm/name"), "vault\n").expect("written");

        for (source, expected) in [
            ("/absent/mapper/vault", Redundancy::OneCopy),
            ("/absent/sdb", Redundancy::Profile("raid1")),
            ("/absent/sdc", Redundancy::Unknown),
            ("/absent/sdd", Redundancy::Unknown),
        ] {
            assert_eq!(redundancy(sysfs.path(), Path::new(source)), expected, "{source}");
        }
    }
}
