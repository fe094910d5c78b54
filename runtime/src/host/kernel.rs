//! The release of the kernel, and the oldest one that is supported. Reads one file.

/// The oldest supported kernel, major and minor: the first long-term release whose `syncfs` reports failed writes.
pub const KERNEL_MIN: (u32, u32) = (5, 10);
/// The oldest kernel whose io_uring is used. It has DEFER_TASKRUN, multishot receive and provided-buffer rings.
pub(super) const RING_KERNEL_MIN: (u32, u32) = (6, 1);

/// Returns the kernel's release, as `uname -r` prints it, or an empty string if it cannot be read.
#[must_use]
pub fn kernel_release() -> String {
    std::fs::read_to_string("/proc/sys/kernel/osrelease").map(|text| text.trim().to_owned()).unwrap_or_default()
}

/// Returns whether a release is older than [`KERNEL_MIN`]. If a release cannot be parsed, returns `false`: the other
/// checks then show whether the kernel has the needed features.
#[must_use]
pub fn kernel_is_too_old(release: &str) -> bool {
    is_older(release, KERNEL_MIN)
}

pub(super) fn is_older(release: &str, version: (u32, u32)) -> bool {
    let mut numbers = release.split(|character: char| !character.is_ascii_digit()).map(str::parse::<u32>);
    let (Some(Ok(major)), Some(Ok(minor))) = (numbers.next(), numbers.next()) else { return false };
    (major, minor) < version
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernels_before_5_10_are_too_old() {
        assert!(kernel_is_too_old("5.4.0-216-generic") && !kernel_is_too_old("5.10.0-35-amd64"));
    }

    #[test]
    fn kernels_before_6_1_are_too_old_for_io_uring() {
        for release in ["5.15.0-91-generic", "6.0.19", "4.18.0"] {
            assert!(is_older(release, RING_KERNEL_MIN), "{release}");
        }
        for release in ["6.1.0-13-amd64", "6.18.44", "10.0.1", "odd", ""] {
            assert!(!is_older(release, RING_KERNEL_MIN), "{release}");
        }
    }
}
