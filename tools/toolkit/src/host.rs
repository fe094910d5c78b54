//! The clock, the temporary directory and the file systems of this host.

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
    let is_in_memory = matches!(file_system(&temporary).as_deref(), Some("tmpfs" | "ramfs"));
    if is_in_memory { PathBuf::from(".") } else { temporary }
}

/// Returns the type of the file system that holds `path`, such as `ext4`.
pub fn file_system(path: &Path) -> Option<String> {
    let mounts = fs::read_to_string("/proc/mounts").ok()?;
    mounted_type(&mounts, &path.canonicalize().ok()?).map(str::to_owned)
}

/// Returns the type of the longest mount point above `path`. Of equal ones, the last hides the others.
fn mounted_type<'a>(mounts: &'a str, path: &Path) -> Option<&'a str> {
    let entries = mounts.lines().filter_map(|line| {
        let mut fields = line.split_ascii_whitespace().skip(1);
        fields.next().zip(fields.next())
    });
    entries.filter(|(point, _)| path.starts_with(point)).max_by_key(|(point, _)| point.len()).map(|(_, kind)| kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_mount_point_decides_the_file_system_of_a_path() {
        let mounts = "/dev/sda / ext4 rw 0 0\ntmpfs /tmp tmpfs rw 0 0\n/dev/sdb /tmp/disk xfs rw 0 0\n";
        assert_eq!(mounted_type(mounts, Path::new("/tmp/x")), Some("tmpfs"));
        assert_eq!(mounted_type(mounts, Path::new("/tmp/disk/x")), Some("xfs"));
        assert_eq!(mounted_type(mounts, Path::new("/var")), Some("ext4"));
    }
}
