//! The block device under the data: its cache, as the kernel reports it, and whether the disk is virtual. A device that
//! is made of others (LVM, LUKS, MD) has the worst properties among them. This module reads `/sys` and judges nothing.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};

use super::mount::Mount;

/// Largest number of layers below a device. The kernel allows no cycles, and nobody builds more layers.
const HEIGHT_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Device {
    /// Name in `/dev`.
    pub(super) name: String,
    pub(super) model: Option<String>,
    /// Whether the device, or one below it, reports a volatile cache: written data stay there until a flush.
    pub(super) has_volatile_cache: bool,
    /// Whether the device, or one below it, has rotating disks.
    pub(super) is_rotational: bool,
    /// The devices that this one is made of, for example by LVM.
    pub(super) below: Vec<Device>,
}

impl Device {
    /// Returns the device that holds `dir`. Returns `None` if the file system has no device, or if a device below it
    /// cannot be read.
    pub(super) fn of(dir: &Path, mount: Option<&Mount>) -> Option<Self> {
        let number = std::fs::metadata(dir).ok()?.dev();
        // A file system on several devices has a device number of its own. Its mount names one of the devices as the
        // source.
        Self::read(&sys_path(number), HEIGHT_MAX).or_else(|| {
            let source = std::fs::metadata(&mount?.source).ok()?;
            Self::read(&sys_path(source.rdev()), HEIGHT_MAX)
        })
    }

    fn read(path: &Path, height: usize) -> Option<Self> {
        let path = path.canonicalize().ok()?;
        // A partition has no queue of its own; its disk has one.
        let disk = path.ancestors().take(2).find(|path| path.join("queue").is_dir())?;
        let text = |name: &str| std::fs::read_to_string(disk.join(name)).ok().map(|text| text.trim().to_owned());
        let below = slaves(disk).into_iter().map(|slave| Self::read(&slave, height.checked_sub(1)?));
        let below: Vec<Device> = below.collect::<Option<_>>()?;
        let is_any = |of: fn(&Device) -> bool| below.iter().any(of);
        Some(Self {
            name: disk.file_name()?.to_string_lossy().into_owned(),
            model: text("device/model").filter(|model| !model.is_empty()),
            has_volatile_cache: text("queue/write_cache")? == "write back"
                || is_any(|device| device.has_volatile_cache),
            is_rotational: text("queue/rotational").is_some_and(|flag| flag == "1")
                || is_any(|device| device.is_rotational),
            below,
        })
    }

    /// Returns the devices at the bottom, which store the bytes and are made of no others.
    pub(super) fn leaves(&self) -> Vec<&Device> {
        if self.below.is_empty() { vec![self] } else { self.below.iter().flat_map(Device::leaves).collect() }
    }

    /// Returns whether one of the devices at the bottom is virtual: a disk of a virtual machine, a file, or a network
    /// disk. Then its host decides the effect of a flush.
    pub(super) fn is_virtual(&self) -> bool {
        self.leaves().into_iter().any(|leaf| {
            let is_named = ["vd", "xvd", "loop", "nbd"].iter().any(|prefix| leaf.name.starts_with(prefix));
            is_named || leaf.model.as_deref().is_some_and(|model| model.contains("QEMU") || model.contains("Virtual"))
        })
    }

    /// Returns whether one of the devices at the bottom is memory.
    pub(super) fn is_in_memory(&self) -> bool {
        self.leaves().into_iter().any(|leaf| ["ram", "zram"].iter().any(|prefix| leaf.name.starts_with(prefix)))
    }

    /// Formats the name, the model, and the devices at the bottom.
    pub(super) fn shown(&self) -> String {
        let own = match &self.model {
            Some(model) => format!("{} ({model})", self.name),
            None => self.name.clone(),
        };
        if self.below.is_empty() {
            return own;
        }
        let leaves: Vec<String> = self.leaves().into_iter().map(Device::shown).collect();
        format!("{own} on {}", leaves.join(", "))
    }
}

fn sys_path(number: u64) -> PathBuf {
    PathBuf::from(format!("/sys/dev/block/{}:{}", major(number), minor(number)))
}

/// Returns the devices that a disk is made of, sorted by name.
fn slaves(disk: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(disk.join("slaves")).into_iter().flatten().flatten();
    let mut slaves: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    slaves.sort();
    slaves
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a disk in a simulated `/sys`.
    fn disk(sys: &Path, name: &str, cache: &str, model: Option<&str>) {
        let disk = sys.join(name);
        for dir in ["queue", "slaves", "device"] {
            std::fs::create_dir_all(disk.join(dir)).expect("made");
        }
        // A partition.
        std::fs::create_dir_all(disk.join(format!("{name}1"))).expect("made");
        std::fs::write(disk.join("queue/write_cache"), format!("{cache}\n")).expect("written");
        std::fs::write(disk.join("queue/rotational"), "0\n").expect("written");
        if let Some(model) = model {
            std::fs::write(disk.join("device/model"), format!("{model}\n")).expect("written");
        }
    }

    fn made_of(sys: &Path, name: &str, slaves: &[&str]) {
        disk(sys, name, "write through", None);
        for slave in slaves {
            let link = sys.join(name).join("slaves").join(Path::new(slave).file_name().expect("a name"));
            std::os::unix::fs::symlink(Path::new("../..").join(slave), link).expect("linked");
        }
    }

    #[test]
    fn a_partition_is_described_by_its_disk_and_a_path_without_a_queue_is_no_device() {
        let sys = tempfile::tempdir().expect("a temporary directory");
        disk(sys.path(), "sda", "write back", Some("WDC"));
        std::fs::write(sys.path().join("sda/queue/rotational"), "1\n").expect("written");
        let device = Device::read(&sys.path().join("sda/sda1"), HEIGHT_MAX).expect("a device");
        assert_eq!(Some(&device), Device::read(&sys.path().join("sda"), HEIGHT_MAX).as_ref());
        assert!(device.has_volatile_cache && device.is_rotational && !device.is_virtual());
        assert_eq!(device.shown(), "sda (WDC)");
        assert_eq!(Device::read(sys.path(), HEIGHT_MAX), None);
    }

    #[test]
    fn a_device_that_is_made_of_others_has_their_worst_properties() {
        let sys = tempfile::tempdir().expect("a temporary directory");
        let sys = sys.path();
        disk(sys, "sda", "write back", Some("WDC"));
        disk(sys, "sdb", "write through", Some("QEMU HARDDISK"));
        disk(sys, "nvme0n1", "write through", Some("Samsung"));
        disk(sys, "vda", "write through", None);
        disk(sys, "zram0", "write through", None);
        // LUKS on an LVM volume, on a partition of a virtual machine's disk.
        made_of(sys, "dm-0", &["vda/vda1"]);
        made_of(sys, "dm-1", &["dm-0"]);
        made_of(sys, "md0", &["nvme0n1", "sda/sda1"]);
        made_of(sys, "md1", &["nvme0n1", "sdb"]);
        made_of(sys, "dm-2", &["nvme0n1", "zram0"]);
        made_of(sys, "dm-3", &["nvme0n1"]);
        for (name, is_virtual, has_cache, is_in_memory, shown) in [
            ("dm-1", true, false, false, "dm-1 on vda"),
            ("md0", false, true, false, "md0 on nvme0n1 (Samsung), sda (WDC)"),
            ("md0/md01", false, true, false, "md0 on nvme0n1 (Samsung), sda (WDC)"),
            ("md1", true, false, false, "md1 on nvme0n1 (Samsung), sdb (QEMU HARDDISK)"),
            ("dm-2", false, false, true, "dm-2 on nvme0n1 (Samsung), zram0"),
            ("dm-3", false, false, false, "dm-3 on nvme0n1 (Samsung)"),
        ] {
            let device = Device::read(&sys.join(name), HEIGHT_MAX).expect(name);
            assert_eq!(
                (device.is_virtual(), device.has_volatile_cache, device.is_in_memory(), device.shown().as_str()),
                (is_virtual, has_cache, is_in_memory, shown)
            );
        }
        made_of(sys, "dm-4", &["nvme0n1", "gone"]);
        assert_eq!(Device::read(&sys.join("dm-4"), HEIGHT_MAX), None, "one that cannot be looked at may be the worst");
        made_of(sys, "dm-5", &["dm-5"]);
        assert_eq!(Device::read(&sys.join("dm-5"), HEIGHT_MAX), None);
    }

    #[test]
    fn disks_of_virtual_machines_and_of_memory_are_known_by_name() {
        let named = |name: &str| Device {
            name: name.to_owned(),
            model: None,
            has_volatile_cache: true,
            is_rotational: false,
            below: Vec::new(),
        };
        assert!(named("vda").is_virtual() && named("loop3").is_virtual() && !named("nvme0n1").is_virtual());
        assert!(named("zram0").is_in_memory() && !named("sda").is_in_memory());
    }
}
