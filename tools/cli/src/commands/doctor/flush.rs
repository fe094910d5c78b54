//! The duration of a flush, and whether the device can have flushed in that time. This module owns the physical bounds
//! and judges by them; the runtime measures.

use std::io;
use std::path::Path;
use std::time::Duration;

use ouzel_runtime::host::FlushTimes;

use super::device::Device;
use super::finding::Finding;
use super::mount::Mount;
use crate::shell::shell_word;

/// A rotating disk must wait for the position of the write: one rotation takes 4 ms at 15,000 rotations a minute. If
/// half of the commits take less than a quarter of that, the disk has not waited.
const ROTATION_MIN: Duration = Duration::from_millis(1);
/// The fastest flash needs about 60 us to program a page. If a device reports a volatile cache and a flush takes less
/// than this, the device has not emptied the cache, or the cache is protected and the device does not report that.
const PROGRAM_MIN: Duration = Duration::from_micros(50);
/// Median flush time from which every acknowledgement is slow.
const SLOW: Duration = Duration::from_millis(20);

/// Guarantee that a completed flush gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlushGuarantee {
    /// None: the data are in memory.
    Memory,
    /// None: the kernel sends the device no flushes.
    Suppressed,
    /// Probably none: the flush is faster than the medium can be.
    TooFast,
    /// Depends on the host of the virtual machine.
    OfHost,
    /// Durable: the device reports no volatile cache.
    NoCache,
    /// Probably durable: the device empties its cache, and takes as long as that needs.
    Plausible,
    /// Unknown: there is no single device to ask, or nothing was measured.
    Unknown,
}

/// Judges flushes by their device and their duration.
pub(super) fn guarantee(mount: Option<&Mount>, device: Option<&Device>, times: Option<&FlushTimes>) -> FlushGuarantee {
    if mount.is_some_and(Mount::is_in_memory) || device.is_some_and(Device::is_in_memory) {
        return FlushGuarantee::Memory;
    }
    if mount.is_some_and(|mount| mount.flush_suppressor().is_some()) {
        return FlushGuarantee::Suppressed;
    }
    let (Some(device), Some(times)) = (device, times) else { return FlushGuarantee::Unknown };
    let flush = FlushTimes::percentile(&times.flushes, 0.5);
    let commit = FlushTimes::percentile(&times.commits, 0.5);
    // A virtual disk is often reported as rotational although nothing rotates.
    if device.is_rotational && !device.is_virtual() && commit < ROTATION_MIN {
        return FlushGuarantee::TooFast;
    }
    match device.has_volatile_cache {
        true if flush < PROGRAM_MIN => FlushGuarantee::TooFast,
        _ if device.is_virtual() => FlushGuarantee::OfHost,
        true => FlushGuarantee::Plausible,
        false => FlushGuarantee::NoCache,
    }
}

impl FlushGuarantee {
    /// Returns whether acknowledged records survive a loss of power, as far as the doctor can see.
    pub(super) fn is_durable(self) -> bool {
        !matches!(self, FlushGuarantee::Memory | FlushGuarantee::Suppressed | FlushGuarantee::TooFast)
    }

    /// Describes the guarantee, with a remedy if there is a problem.
    pub(super) fn look(self, mount: Option<&Mount>, device: Option<&Device>) -> Finding {
        let check = "durability";
        let name = device.map_or_else(|| "the device".to_owned(), Device::shown);
        match self {
            FlushGuarantee::Memory => Finding::warning(
                check,
                "the data is in memory, so fsync cannot make it durable",
                "put the data directory on a disk with ext4 or XFS",
            ),
            FlushGuarantee::Suppressed => {
                let option = mount.and_then(Mount::flush_suppressor).unwrap_or("nobarrier");
                let point = mount.map_or_else(|| "/".into(), |mount| shell_word(&mount.point.display().to_string()));
                // btrfs has no option `barrier=1`.
                let cure = if mount.is_some_and(|mount| mount.kind == "btrfs") { "barrier" } else { "barrier=1" };
                Finding::warning(
                    check,
                    format!(
                        "mounted with {option}, so fsync does not flush {name} and a power failure can lose \
                         acknowledged records"
                    ),
                    format!(
                        "mount -o remount,{cure} {point}; to make it permanent, remove {option} from its line in \
                         /etc/fstab"
                    ),
                )
            }
            FlushGuarantee::TooFast => {
                let remedy = match device {
                    Some(device) if !device.is_virtual() => without_cache(device),
                    _ => "on the hypervisor, set the disk's cache mode to none or directsync (QEMU: `cache=none`)"
                        .to_owned(),
                };
                Finding::warning(
                    check,
                    format!(
                        "fsync on {name} is suspiciously fast: either the device ignores flushes, or its write cache \
                         has power-loss protection that it does not report"
                    ),
                    remedy,
                )
            }
            FlushGuarantee::OfHost => Finding::good(
                check,
                format!("fsync times look realistic, but {name} is a virtual disk, so durability depends on its host"),
            ),
            FlushGuarantee::NoCache => {
                Finding::good(check, format!("{name} reports no volatile write cache, so completed writes are durable"))
            }
            FlushGuarantee::Plausible => {
                Finding::good(check, format!("fsync flushes the write cache on {name}, and the times look realistic"))
            }
            FlushGuarantee::Unknown => Finding::warning(
                check,
                "cannot tell whether fsync is durable, because the file system is not on a single block device",
                "put the data directory on a local disk with ext4 or XFS",
            ),
        }
    }
}

/// Returns the commands that switch off the caches of a device or of those below it, and the udev rules that do so at
/// each boot.
fn without_cache(device: &Device) -> String {
    let mut leaves = device.leaves();
    if leaves.iter().any(|leaf| leaf.has_volatile_cache) {
        leaves.retain(|leaf| leaf.has_volatile_cache);
    }
    let command = |leaf: &Device| match leaf.name.starts_with("nvme") {
        true => format!("nvme set-feature /dev/{} --feature-id=6 --value=0", leaf.name),
        false => format!("hdparm -W0 /dev/{}", leaf.name),
    };
    let commands: Vec<String> = leaves.iter().map(|leaf| command(leaf)).collect();
    let rules: Vec<String> = leaves
        .iter()
        .map(|leaf| format!("ACTION==\"add\", KERNEL==\"{}\", RUN+=\"/usr/sbin/{}\"", leaf.name, command(leaf)))
        .collect();
    format!(
        "turn off the write cache with `{}`, unless it has power-loss protection; to make it permanent, add this to \
         /etc/udev/rules.d/90-ouzel.rules: {}",
        commands.join(" && "),
        rules.join(" and, on a new line, ")
    )
}

pub(super) fn look(times: &FlushTimes, device: Option<&Device>) -> Finding {
    let check = "fsync latency";
    let at = |sorted: &[Duration], share| milliseconds(FlushTimes::percentile(sorted, share));
    let seen = format!(
        "p50 {} ms, p99 {} ms, max {} ms over {} fsyncs (plus {} ms for each 4 KiB write)",
        at(&times.flushes, 0.5),
        at(&times.flushes, 0.99),
        at(&times.flushes, 1.0),
        times.flushes.len(),
        at(&times.writes, 0.5)
    );
    if FlushTimes::percentile(&times.flushes, 0.5) < SLOW {
        return Finding::good(check, seen);
    }
    let remedy = if device.is_some_and(|device| device.is_rotational) {
        "put the data directory on an SSD, or behind a controller with a battery-backed write cache"
    } else {
        "put the data directory on a device with power-loss protection, or on one that no other program writes to"
    };
    Finding::warning(check, format!("{seen}; producers will wait this long for every acknowledgement"), remedy)
}

/// Reports that the measurement failed. Only a full disk is not blocking.
pub(super) fn not_measured(error: &io::Error, dir: &Path, device: Option<&Device>) -> Finding {
    let seen = format!("could not be measured in {}: {error}", dir.display());
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            Finding::warning("fsync latency", seen, "free up 64 MiB there and try again")
        }
        _ => {
            let leaves = device.map(Device::leaves).unwrap_or_default();
            let asked: String = leaves.iter().map(|leaf| format!(", `smartctl -a /dev/{}`", leaf.name)).collect();
            Finding::blocking("fsync latency", seen, format!("check the disk for errors with `dmesg`{asked}"))
        }
    }
}

/// Formats a duration as milliseconds, with more digits below 0.1 ms.
pub(super) fn milliseconds(time: Duration) -> String {
    let ms = time.as_secs_f64() * 1000.0;
    if ms < 0.1 { format!("{ms:.3}") } else { format!("{ms:.2}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::doctor::finding::State;

    fn times(flush_us: u64) -> FlushTimes {
        let flush = Duration::from_micros(flush_us);
        let write = Duration::from_micros(20);
        FlushTimes {
            writes: vec![write],
            flushes: vec![flush],
            commits: vec![flush + write],
            bytes_per_second: 1 << 28,
            writes_per_second: 3_000,
        }
    }

    fn device(name: &str, has_volatile_cache: bool, is_rotational: bool) -> Device {
        Device { name: name.to_owned(), model: None, has_volatile_cache, is_rotational, below: Vec::new() }
    }

    #[test]
    fn a_flush_that_is_faster_than_its_medium_is_not_believed() {
        for (name, cache, rotational, flush_us, expected) in [
            ("sda", true, true, 8_000, FlushGuarantee::Plausible),
            ("sda", true, true, 80, FlushGuarantee::TooFast),
            ("sda", false, true, 80, FlushGuarantee::TooFast),
            ("nvme0n1", true, false, 800, FlushGuarantee::Plausible),
            ("nvme0n1", true, false, 8, FlushGuarantee::TooFast),
            ("nvme0n1", false, false, 8, FlushGuarantee::NoCache),
            ("vda", true, true, 400, FlushGuarantee::OfHost),
            ("vda", false, false, 8, FlushGuarantee::OfHost),
            ("vda", true, false, 8, FlushGuarantee::TooFast),
            ("zram0", true, false, 800, FlushGuarantee::Memory),
        ] {
            let device = device(name, cache, rotational);
            let judged = guarantee(None, Some(&device), Some(&times(flush_us)));
            assert_eq!(judged, expected, "{name} {cache} {rotational} {flush_us}");
            let finding = judged.look(None, Some(&device));
            assert_eq!(finding.state == State::Good, judged.is_durable(), "{finding:?}");
        }
        let leaf = device("vda", false, false);
        let volume = Device { below: vec![leaf], ..device("dm-0", false, false) };
        assert_eq!(
            guarantee(None, Some(&volume), Some(&times(800))),
            FlushGuarantee::OfHost,
            "a volume of a virtual disk"
        );
        assert_eq!(guarantee(None, None, Some(&times(800))), FlushGuarantee::Unknown);
    }

    #[test]
    fn slow_flushes_get_a_warning() {
        assert_eq!(look(&times(800), None).state, State::Good);
        assert_eq!(look(&times(30_000), None).state, State::Warning);
    }

    #[test]
    fn a_full_disk_is_not_a_broken_one() {
        let full = io::Error::from(io::ErrorKind::StorageFull);
        assert_eq!(not_measured(&full, Path::new("/d"), None).state, State::Warning);
        let broken = not_measured(&io::Error::other("EIO"), Path::new("/d"), Some(&device("sda", true, false)));
        assert_eq!(broken.state, State::Blocking);
        assert!(broken.remedy.expect("a remedy").contains("`smartctl -a /dev/sda`"));
    }

    #[test]
    fn a_cache_is_switched_off_on_the_disks_themselves_now_and_at_each_boot() {
        let below = vec![device("sda", true, false), device("nvme0n1", true, false), device("sdb", false, false)];
        let array = Device { below, ..device("md0", true, false) };
        let remedy = FlushGuarantee::TooFast.look(None, Some(&array)).remedy.expect("a remedy");
        for words in [
            "hdparm -W0 /dev/sda && nvme set-feature /dev/nvme0n1 --feature-id=6 --value=0`, unless",
            "/etc/udev/rules.d/90-ouzel.rules: ACTION==\"add\", KERNEL==\"sda\", RUN+=\"/usr/sbin/hdparm -W0 /dev/sda\"",
            "KERNEL==\"nvme0n1\", RUN+=\"/usr/sbin/nvme set-feature /dev/nvme0n1 --feature-id=6 --value=0\"",
        ] {
            assert!(remedy.contains(words), "{remedy}");
        }
        assert!(!remedy.contains("md0") && !remedy.contains("sdb"), "{remedy}");
        let guest = FlushGuarantee::TooFast.look(None, Some(&device("vda", true, false))).remedy.expect("a remedy");
        assert!(guest.contains("cache=none"), "{guest}");
    }

    #[test]
    fn the_remedy_for_a_mount_without_barriers_fits_its_file_system() {
        for (kind, option, cure) in
            [("ext4", "barrier=0", "remount,barrier=1 "), ("btrfs", "nobarrier", "remount,barrier ")]
        {
            let mount = Mount::with("/srv/a b", kind, &[option]);
            let remedy = FlushGuarantee::Suppressed.look(Some(&mount), None).remedy.expect("a remedy");
            assert!(remedy.contains(&format!("mount -o {cure}'/srv/a b';")), "{remedy}");
            assert!(remedy.ends_with(&format!("remove {option} from its line in /etc/fstab")), "{remedy}");
        }
    }
}
