//! The mounts of the container that the process runs in.

use std::path::{Path, PathBuf};

/// The mark of ouzel's images, and those of Docker and Podman. A container with a read-only root may lack the latter.
const IN_CONTAINER: [&str; 3] = ["/.ouzel-image", "/.dockerenv", "/run/.containerenv"];
/// The variable that Kubernetes gives to every container.
const IN_POD: &str = "KUBERNETES_SERVICE_HOST";
/// The directories below which an engine mounts things by itself.
const OF_ENGINES: [&str; 5] = ["/proc", "/sys", "/dev", "/run", "/var/run"];

/// A file or directory that is mounted into the container.
pub(super) struct ContainerMount {
    pub(super) point: PathBuf,
    pub(super) is_writable: bool,
    pub(super) is_in_memory: bool,
    /// Set for a volume without a name, which the next container does not get.
    pub(super) is_anonymous: bool,
}

pub(crate) fn is_in_container() -> bool {
    IN_CONTAINER.iter().any(|file| Path::new(file).exists())
}

/// Returns the mounts but the root and those of the engine; none outside of a container.
pub(super) fn of_container() -> Vec<ContainerMount> {
    if !is_in_container() && std::env::var_os(IN_POD).is_none() {
        return Vec::new();
    }
    let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    String::from_utf8_lossy(&table).lines().filter_map(parse).collect()
}

/// Parses a line of proc_pid_mountinfo(5).
fn parse(line: &str) -> Option<ContainerMount> {
    let [_, _, _, root, point, options, ..] = *line.split(' ').collect::<Vec<_>>() else { return None };
    let is_of_engine = point == "/" || OF_ENGINES.iter().any(|directory| Path::new(point).starts_with(directory));
    let volume = root.strip_suffix("/_data").and_then(|path| path.rsplit('/').next()).unwrap_or_default();
    (!is_of_engine).then(|| ContainerMount {
        point: point.replace("\\040", " ").into(),
        is_writable: options.starts_with("rw"),
        is_in_memory: line.contains(" - tmpfs "),
        is_anonymous: volume.len() == 64 && volume.bytes().all(|byte| byte.is_ascii_hexdigit()),
    })
}
