//! The clock and the temporary directory of this host.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the time in milliseconds since 1970.
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the default parent of the brokers' directories: the temporary directory. If that is in memory, direct I/O
/// and its figures would be meaningless (docs/rules.md M1), so the current directory is used.
pub fn default_parent() -> PathBuf {
    let temporary = std::env::temp_dir();
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    let canonical = temporary.canonicalize().unwrap_or_else(|_| temporary.clone());
    if lies_in_memory(&mounts, &canonical) { PathBuf::from(".") } else { temporary }
}

/// Returns whether the longest mount point above `path` is a tmpfs or ramfs.
fn lies_in_memory(mounts: &str, path: &Path) -> bool {
    let mut longest = (0, false);
    for line in mounts.lines() {
        let mut fields = line.split_ascii_whitespace().skip(1);
        let (Some(point), Some(kind)) = (fields.next(), fields.next()) else { continue };
        if path.starts_with(point) && point.len() >= longest.0 {
            longest = (point.len(), kind == "tmpfs" || kind == "ramfs");
        }
    }
    longest.1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_mount_point_decides_whether_a_path_is_in_memory() {
        let mounts = "/dev/sda / ext4 rw 0 0\ntmpfs /tmp tmpfs rw 0 0\n/dev/sdb /tmp/disk xfs rw 0 0\n";
        assert!(lies_in_memory(mounts, Path::new("/tmp/x")));
        assert!(!lies_in_memory(mounts, Path::new("/tmp/disk/x")));
        assert!(!lies_in_memory(mounts, Path::new("/var")));
    }
}
