//! The file system of the data: its type, and its mount options. Reads `/proc/self/mountinfo` and `/etc/fstab`.

use std::path::{Path, PathBuf};

use super::finding::Finding;
use crate::shell::shell_word;

/// File systems that lose everything when the power fails.
const IN_MEMORY: &[&str] = &["tmpfs", "ramfs", "hugetlbfs"];
/// The recommended file systems.
const KNOWN: &[&str] = &["ext4", "xfs"];
/// The reason why both `doctor` and `serve` warn of btrfs, with or without copy-on-write.
pub(super) const BTRFS_RISK: &str =
    "in our tests, it lost synced writes when its disk failed, and could not be mounted after some power cuts";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mount {
    pub(super) point: PathBuf,
    /// Type of the file system.
    pub(super) kind: String,
    /// Source of the mount, usually a device.
    pub(super) source: String,
    options: Vec<String>,
}

impl Mount {
    /// Returns the mount that holds `dir`; `None` if `/proc` does not tell.
    pub(super) fn of(dir: &Path) -> Option<Self> {
        let dir = dir.canonicalize().ok()?;
        Self::find(&std::fs::read_to_string("/proc/self/mountinfo").ok()?, &dir)
    }

    /// Returns the last of the mounts with the longest mount point, because it hides the others.
    fn find(mountinfo: &str, dir: &Path) -> Option<Self> {
        let mounts = mountinfo.lines().filter_map(Self::parse).filter(|mount| dir.starts_with(&mount.point));
        mounts.max_by_key(|mount| mount.point.components().count())
    }

    /// Parses a line of proc_pid_mountinfo(5).
    fn parse(line: &str) -> Option<Self> {
        let (front, back) = line.split_once(" - ")?;
        let mut front = front.split(' ').skip(4);
        let point = front.next()?;
        let of_mount = front.next()?;
        let mut back = back.split(' ');
        let kind = back.next()?;
        let source = back.next()?;
        let of_file_system = back.next().unwrap_or("");
        let options = of_mount.split(',').chain(of_file_system.split(',')).map(str::to_owned).collect();
        Some(Self { point: unescape(point).into(), kind: kind.to_owned(), source: unescape(source), options })
    }

    #[cfg(test)]
    pub(super) fn with(point: &str, kind: &str, options: &[&str]) -> Self {
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        Self { point: point.into(), kind: kind.to_owned(), source: "/dev/sda".to_owned(), options }
    }

    pub(super) fn is_in_memory(&self) -> bool {
        IN_MEMORY.contains(&self.kind.as_str())
    }

    /// Returns the mount option that suppresses flushes to the device, if there is one.
    pub(super) fn flush_suppressor(&self) -> Option<&str> {
        self.options.iter().map(String::as_str).find(|option| matches!(*option, "nobarrier" | "barrier=0"))
    }

    pub(super) fn has_option(&self, name: &str) -> bool {
        self.options.iter().any(|option| option == name)
    }
}

/// Decodes the octal escapes of spaces, tabs, newlines and backslashes.
fn unescape(text: &str) -> String {
    [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")]
        .iter()
        .fold(text.to_owned(), |text, (code, character)| text.replace(code, character))
}

/// Reports a file system that should hold `data_dir` and is not mounted.
pub(super) fn look_for_missing(data_dir: &Path) -> Option<Finding> {
    let read = |path| std::fs::read_to_string(path).ok();
    let point = missing(&read("/etc/fstab")?, &read("/proc/self/mountinfo")?, data_dir)?.display().to_string();
    Some(Finding::blocking(
        "file system",
        format!("the data directory {} is on {point}, which is in /etc/fstab but is not mounted", data_dir.display()),
        format!("mount {}, or remove its line from /etc/fstab", shell_word(&point)),
    ))
}

/// Returns a mount point of fstab(5) that is nearer to `dir` than the mount that holds `dir` now.
fn missing(fstab: &str, mountinfo: &str, dir: &Path) -> Option<PathBuf> {
    let mounted = Mount::find(mountinfo, dir)?.point;
    let entries = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    let mut points = entries.filter_map(|line| Some(PathBuf::from(unescape(line.split_whitespace().nth(1)?))));
    points.find(|point| dir.starts_with(point) && !mounted.starts_with(point))
}

/// Checks the file system that holds `data_dir`.
pub(super) fn look(mount: &Mount, data_dir: &Path) -> Finding {
    let check = "file system";
    let point = mount.point.display();
    let kind = &mount.kind;
    let seen = format!("{kind} on {} at {point}", mount.source);
    if mount.has_option("ro") {
        let point = shell_word(&point.to_string());
        let remedy =
            format!("mount -o remount,rw {point}; to make it permanent, remove ro from its line in /etc/fstab");
        return Finding::blocking(check, format!("{seen}, read-only"), remedy);
    }
    if mount.is_in_memory() {
        return Finding::warning(
            check,
            format!("{seen} is in memory, so a reboot loses all data"),
            "put the data directory on a disk with ext4 or XFS",
        );
    }
    if !KNOWN.contains(&kind.as_str()) {
        let data_dir = data_dir.display().to_string();
        let dir = shell_word(&data_dir);
        let drawback = if kind == "btrfs" { BTRFS_RISK } else { "the broker is tested on ext4 and XFS" };
        return Finding::warning(
            check,
            format!("{seen}: {drawback}"),
            format!(
                "move the data to XFS on an empty disk: mkfs.xfs /dev/DISK && mkdir -p {dir} && mount /dev/DISK \
                 {dir}; the mount hides any existing data, so stop the node first, copy its data to the new disk, and \
                 start it once with --moved; to make the mount permanent, add this to /etc/fstab: /dev/DISK {} xfs \
                 defaults 0 2",
                data_dir.replace(' ', "\\040")
            ),
        );
    }
    Finding::good(check, seen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::doctor::finding::State;

    const MOUNTS: &str = "\
22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,discard
23 22 0:5 / /dev/shm rw,nosuid - tmpfs tmpfs rw
24 22 8:1 / /srv/a\\040b rw,noatime - xfs /dev/sda1 rw,nobarrier
25 22 7:0 / /mnt ro,relatime - ext4 /dev/loop0 ro";

    fn mount(dir: &str) -> Mount {
        Mount::find(MOUNTS, Path::new(dir)).expect("a mount")
    }

    #[test]
    fn the_nearest_mount_counts_with_the_options_of_both_lists() {
        assert_eq!(mount("/home/x").kind, "ext4");
        assert_eq!(mount("/dev/shm/x").kind, "tmpfs");
        let xfs = mount("/srv/a b/data");
        assert_eq!((xfs.kind.as_str(), xfs.source.as_str()), ("xfs", "/dev/sda1"));
        assert_eq!(xfs.flush_suppressor(), Some("nobarrier"));
        assert_eq!(mount("/home").flush_suppressor(), None);
    }

    #[test]
    fn a_mount_in_memory_gets_a_warning_and_a_read_only_mount_blocks_the_start() {
        for (dir, state) in [("/home", State::Good), ("/dev/shm", State::Warning), ("/mnt", State::Blocking)] {
            assert_eq!(look(&mount(dir), Path::new(dir)).state, state, "{dir}");
        }
        let remedy = look(&mount("/mnt"), Path::new("/mnt")).remedy.expect("a remedy");
        assert!(remedy.starts_with("mount -o remount,rw /mnt;") && remedy.contains("/etc/fstab"), "{remedy}");
    }

    #[test]
    fn the_remedy_for_an_untested_file_system_mounts_a_new_one_at_the_data_directory() {
        let overlay = Mount::with("/", "overlay", &["rw"]);
        let remedy = look(&overlay, Path::new("/srv/a b")).remedy.expect("a remedy");
        assert!(
            remedy.contains("mkfs.xfs /dev/DISK && mkdir -p '/srv/a b' && mount /dev/DISK '/srv/a b';"),
            "{remedy}"
        );
        assert!(remedy.ends_with("/etc/fstab: /dev/DISK /srv/a\\040b xfs defaults 0 2"), "{remedy}");
    }

    #[test]
    fn a_mount_point_of_fstab_above_the_directory_must_be_mounted() {
        let fstab = "a / ext4\n #b /home xfs\nc\t/srv xfs\nd /mnt/ ext4\ne /mnt/x\\040y xfs\nf none swap\n\n";
        for (dir, expected) in [
            ("/home/data", None),
            ("/mnt/data", None),
            ("/srv2", None),
            ("/srv/a b/data", None),
            ("/srv", Some("/srv")),
            ("/mnt/x y/data", Some("/mnt/x y")),
        ] {
            assert_eq!(missing(fstab, MOUNTS, Path::new(dir)), expected.map(PathBuf::from), "{dir}");
        }
    }

    #[test]
    fn truncated_lines_are_no_mounts() {
        for line in ["", " - ", "1 2 3 4", "22 1 254:0 / / - ext4", "22 1 254:0 / / rw - "] {
            assert_eq!(Mount::parse(line), None, "{line}");
        }
    }
}
