//! Checks the kernel's version and its io_uring, and reports who denies io_uring. The runtime asks the kernel; this
//! module words the findings.

use ouzel_runtime::ExecutorKind;
use ouzel_runtime::host::{KERNEL_MIN, ON_EPOLL, RingError, choose_executor, kernel_is_too_old, kernel_release};

use super::finding::Finding;

pub(super) fn look(wanted: ExecutorKind) -> Vec<Finding> {
    let release = kernel_release();
    let (major, minor) = KERNEL_MIN;
    let kernel = if kernel_is_too_old(&release) {
        Finding::blocking(
            "kernel",
            format!("Linux {release} is too old; ouzel needs at least {major}.{minor}"),
            "upgrade to Linux 6.1 or later (on Debian 12 or later: `apt install linux-image-amd64`)",
        )
    } else {
        Finding::good("kernel", format!("Linux {release}"))
    };
    let (executor, lacks) = choose_executor(wanted);
    let mut findings = vec![kernel];
    if wanted == ExecutorKind::Epoll {
        let seen = format!("turned off by the `executor` setting, so {ON_EPOLL}");
        findings.push(Finding::warning("io_uring", seen, "remove the `executor` setting, or set it to `own`"));
    } else if lacks.is_empty() {
        findings.push(Finding::good("io_uring", "available, with all the operations that ouzel needs"));
    }
    findings.extend(lacks.iter().map(|lack| judge(lack, executor)));
    findings
}

fn judge(lack: &RingError, executor: ExecutorKind) -> Finding {
    match executor {
        ExecutorKind::Epoll => Finding::warning("io_uring", format!("{lack}, so {ON_EPOLL}"), lack.remedy()),
        _ => Finding::blocking("io_uring", lack.to_string(), lack.remedy()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::doctor::finding::State;

    #[test]
    fn a_denied_io_uring_blocks_only_if_it_is_required() {
        let fallback = judge(&RingError::Seccomp, ExecutorKind::Epoll);
        assert_eq!(fallback.state, State::Warning);
        assert!(["seccomp", "epoll", "docs/getting-started/docker.md"].iter().all(|word| fallback.seen.contains(word)));
        assert!(fallback.remedy.is_some_and(|remedy| remedy.contains("seccompProfile")));
        assert_eq!(judge(&RingError::Seccomp, ExecutorKind::IoUring).state, State::Blocking);
    }
}
