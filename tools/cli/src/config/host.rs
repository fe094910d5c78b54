//! Measures the memory and the disk space from which the default sizes follow. A size that cannot be read limits
//! nothing. Changes nothing on the host. Runs on the CLI's main thread before a broker starts.

use std::fs::{read_dir, read_to_string};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ouzel_broker::HostSize;
use rustix::fs::statvfs;

/// The directories that hold nearly all bytes of a data directory.
const LARGE_DIRECTORIES: [&str; 3] = ["partitions", "reserve", "journals"];
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;
/// Files with a memory limit: two of version 2, and one of version 1. Above `memory.high`, the kernel throttles.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// Returns the size of this host for a broker with this data directory, which need not exist yet.
pub(super) fn measure(data_dir: &Path, shards: u16) -> HostSize {
    let disk_bytes = disk_bytes(data_dir, HostSize::disk_bytes_enough(shards)).unwrap_or(u64::MAX);
    HostSize { disk_bytes, ..measure_memory() }
}

/// Returns the memory of this host, with a disk that limits nothing.
pub(super) fn measure_memory() -> HostSize {
    HostSize { memory_bytes: memory_bytes(|path| read_to_string(path).ok()).unwrap_or(u64::MAX), ..HostSize::UNLIMITED }
}

/// Returns the least of the machine's memory and the limits of this process's control groups and their ancestors.
fn memory_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let text = |path: &str| read(Path::new(path)).unwrap_or_default();
    let machine = text("/proc/meminfo").lines().find_map(|line| {
        let kib: u64 = line.strip_prefix("MemTotal:")?.strip_suffix("kB")?.trim().parse().ok()?;
        kib.checked_mul(1024)
    });
    let groups = text("/proc/self/cgroup");
    let mounts = text("/proc/self/mountinfo");
    let directories = mounts.lines().filter_map(|mount| group_directories(mount, &groups)).flatten();
    let files = directories.flat_map(|directory| LIMIT_FILES.map(|name| directory.join(name)));
    // Version 2 has the word `max` for no limit.
    files.filter_map(|file| read(&file)?.trim().parse().ok()).chain(machine).min()
}

/// Returns the directories of this process's control group and of its ancestors, if `mount` is the line of a hierarchy
/// that limits memory. `groups` is the text of `/proc/self/cgroup`.
fn group_directories(mount: &str, groups: &str) -> Option<Vec<PathBuf>> {
    let has_memory = |list: &str| list.split(',').any(|controller| controller == "memory");
    let (place, file_system) = mount.split_once(" - ")?;
    let mut place = place.split(' ').skip(3);
    let root = place.next()?;
    let point = Path::new(place.next()?);
    let is_version_2 = match file_system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => true,
        ["cgroup", _, options] if has_memory(options) => false,
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        (if is_version_2 { controllers.is_empty() } else { has_memory(controllers) }).then_some(path)
    })?;
    // A container may see only its own part of the hierarchy.
    let below_root = Path::new(group).strip_prefix(root).unwrap_or(Path::new(""));
    Some(below_root.ancestors().map(|ancestor| point.join(ancestor)).collect())
}

/// Returns the free space for a data directory plus the space that its files take. Stops counting at `enough_bytes`.
fn disk_bytes(data_dir: &Path, enough_bytes: u64) -> Option<u64> {
    let path = std::path::absolute(data_dir).ok()?;
    // Virtual file systems, such as `/proc`, have no size.
    let stat = path.ancestors().find_map(|ancestor| statvfs(ancestor).ok()).filter(|stat| stat.f_blocks > 0)?;
    let free_bytes = stat.f_bavail.saturating_mul(stat.f_frsize);
    Some(free_bytes.saturating_add(used_bytes(&path, enough_bytes.saturating_sub(free_bytes))))
}

/// Returns the space that the files of a data directory take. Stops counting at `enough_bytes`.
fn used_bytes(data_dir: &Path, enough_bytes: u64) -> u64 {
    let mut directories = LARGE_DIRECTORIES.map(|name| data_dir.join(name)).to_vec();
    let mut bytes = 0;
    while let Some(directory) = directories.pop().filter(|_| bytes < enough_bytes) {
        for entry in read_dir(directory).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            bytes += metadata.blocks() * STAT_BLOCK_BYTES;
            if metadata.is_dir() {
                directories.push(entry.path());
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_2: &str = "30 24 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw";
    const VERSION_1: &str = "37 36 0:33 / /cg/cpu rw - cgroup cgroup rw,cpu\n\
                             40 36 0:36 / /cg/memory rw - cgroup cgroup rw,memory";
    const CONTAINER: &str = "40 36 0:36 /docker/c /cg/memory ro - cgroup cgroup rw,memory";

    #[test]
    fn the_lowest_limit_of_the_machine_and_all_control_groups_counts() {
        for (mounts, groups, limits, expected) in [
            ("", "", &[][..], 8192),
            (VERSION_2, "0::/a/b", &[("/cg/a/b/memory.max", "max\n")], 8192),
            (VERSION_2, "0::/a/b", &[("/cg/a/b/memory.max", "900\n"), ("/cg/a/memory.max", "700\n")], 700),
            (VERSION_2, "0::/a", &[("/cg/a/memory.high", "600\n"), ("/cg/other/memory.max", "1\n")], 600),
            (VERSION_2, "0::/", &[("/cg/memory.max", "500\n")], 500),
            (VERSION_1, "4:memory:/a/b\n1:cpu:/", &[("/cg/memory/a/memory.limit_in_bytes", "400\n")], 400),
            (VERSION_1, "4:memory:/", &[("/cg/memory/memory.limit_in_bytes", "9223372036854771712\n")], 8192),
            (CONTAINER, "4:memory:/docker/c", &[("/cg/memory/memory.limit_in_bytes", "300\n")], 300),
            (CONTAINER, "4:memory:/docker/c/d", &[("/cg/memory/d/memory.limit_in_bytes", "200\n")], 200),
        ] {
            let machine = "MemTotal:       8 kB\nMemFree:        1 kB\n";
            let proc = [("/proc/meminfo", machine), ("/proc/self/mountinfo", mounts), ("/proc/self/cgroup", groups)];
            let read = |path: &Path| {
                proc.iter().chain(limits).find(|(name, _)| Path::new(name) == path).map(|(_, text)| text.to_string())
            };
            assert_eq!(memory_bytes(read), Some(expected), "{groups}: {limits:?}");
        }
    }

    #[test]
    fn the_files_of_a_broker_count_as_its_disk_space() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        assert!(disk_bytes(&dir.path().join("not/there"), 0).is_some());
        for name in ["journals/1/file", "partitions/1/file", "reserve/file", "foreign/file"] {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            std::fs::write(path, vec![7; 1 << 20]).expect("written");
        }
        assert_eq!(used_bytes(dir.path(), u64::MAX) >> 20, 3);
        assert_eq!(used_bytes(dir.path(), 1 << 20) >> 20, 1, "the count ends when it has enough");
    }
}
