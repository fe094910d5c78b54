//! Whether a shard can have its io_uring, and if not, who denies it. Creates a small ring and drops it.

use std::io;

use io_uring::{IoUring, Probe, opcode};

use super::kernel::{RING_KERNEL_MIN, is_older, kernel_release};
use crate::executor_kind::ExecutorKind;

/// The words of the log and of `ouzel doctor` for a broker without io_uring.
pub const ON_EPOLL: &str =
    "the broker uses epoll, which is slower but just as durable (see docs/getting-started/docker.md)";

/// A reason why a shard cannot have its ring.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages name the fields")]
pub enum RingError {
    /// With 1, io_uring is off for all but one group. With 2, it is off for everybody.
    #[error("io_uring is disabled (kernel.io_uring_disabled = {value})")]
    SwitchedOff { value: u32 },
    #[error("io_uring is blocked by a seccomp filter, probably from a container runtime or systemd")]
    Seccomp,
    #[error("io_uring is blocked by a security module or policy on this host")]
    Forbidden,
    #[error("this kernel was built without io_uring")]
    NotBuilt,
    /// The host charges rings to lockable memory, and the limit is too low.
    #[error("the locked memory limit is too low for io_uring")]
    Memory,
    #[error("there are no file descriptors left for io_uring")]
    Descriptors,
    #[error("this kernel's io_uring does not support {what}")]
    TooOld { what: String },
    #[error("io_uring cannot be set up: {detail}")]
    Other { detail: String },
}

impl RingError {
    /// Returns the remedy, as an instruction without a full stop.
    #[must_use]
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::SwitchedOff { value: 1 } => {
                "run `sysctl -w kernel.io_uring_disabled=0` and, to make it permanent, `echo \
                 kernel.io_uring_disabled=0 > /etc/sysctl.d/90-ouzel.conf`, or add this user to the group whose \
                 number `sysctl kernel.io_uring_group` prints"
            }
            Self::SwitchedOff { .. } => {
                "run `sysctl -w kernel.io_uring_disabled=0` and, to make it permanent, `echo \
                 kernel.io_uring_disabled=0 > /etc/sysctl.d/90-ouzel.conf`"
            }
            Self::Seccomp => {
                "allow io_uring_setup, io_uring_enter and io_uring_register (docker: `--security-opt seccomp=<profile that \
                 allows them>`; Kubernetes: the Helm chart's `seccompProfile`; systemd: \
                 `SystemCallFilter=io_uring_setup io_uring_enter io_uring_register`)"
            }
            Self::Forbidden => {
                "allow io_uring_setup, io_uring_enter and io_uring_register for this user (`dmesg` and `ausearch -m \
                 avc` show the rule)"
            }
            Self::NotBuilt => "use a kernel with CONFIG_IO_URING",
            Self::Memory => {
                "raise it (systemd: `LimitMEMLOCK=infinity`, shell: `ulimit -l unlimited`, logins: `* - memlock unlimited` in /etc/security/limits.conf)"
            }
            Self::Descriptors => {
                "raise the limit (systemd: `LimitNOFILE=1048576`, shell: `ulimit -n 1048576`, logins: `* - nofile 1048576` in /etc/security/limits.conf)"
            }
            Self::TooOld { .. } => "upgrade the kernel to 6.1 or newer",
            Self::Other { .. } => "check `dmesg`",
        }
    }
}

/// Returns the executor that `wanted` means on this host, and the reasons against io_uring. Unless the executor is
/// epoll, any reason prevents a start. If epoll is wanted, io_uring is not tried: a filter may kill the process for it.
#[must_use]
pub fn choose_executor(wanted: ExecutorKind) -> (ExecutorKind, Vec<RingError>) {
    let lacks = if wanted == ExecutorKind::Epoll { Vec::new() } else { ring_lacks() };
    match wanted {
        ExecutorKind::Own if lacks.is_empty() => (ExecutorKind::IoUring, lacks),
        ExecutorKind::Own => (ExecutorKind::Epoll, lacks),
        _ => (wanted, lacks),
    }
}

/// Returns everything that prevents a shard's ring, or an empty list if a ring can be created.
fn ring_lacks() -> Vec<RingError> {
    if is_older(&kernel_release(), RING_KERNEL_MIN) {
        return vec![RingError::TooOld { what: "the features of Linux 6.1".to_owned() }];
    }
    let ring: io::Result<IoUring> = IoUring::builder()
        .setup_single_issuer()
        .setup_defer_taskrun()
        .setup_coop_taskrun()
        .setup_taskrun_flag()
        .build(8);
    let ring = match ring {
        Ok(ring) => ring,
        Err(error) => return vec![denied(&error, io_uring_disabled(), has_seccomp_filter())],
    };
    let mut lacks = Vec::new();
    let params = ring.params();
    if !(params.is_feature_nodrop() && params.is_feature_ext_arg() && params.is_feature_skip_cqe_on_success()) {
        lacks.push(RingError::TooOld { what: "NODROP, EXT_ARG or CQE_SKIP".to_owned() });
    }
    let mut operations = Probe::new();
    if let Err(error) = ring.submitter().register_probe(&mut operations).and_then(|()| ring.submit()) {
        lacks.push(denied(&error, io_uring_disabled(), has_seccomp_filter()));
        return lacks;
    }
    let needed = [
        (opcode::Read::CODE, "READ"),
        (opcode::Write::CODE, "WRITE"),
        (opcode::Fsync::CODE, "FSYNC"),
        (opcode::Accept::CODE, "ACCEPT"),
        (opcode::Connect::CODE, "CONNECT"),
        (opcode::Recv::CODE, "RECV"),
        (opcode::Send::CODE, "SEND"),
        (opcode::SendMsg::CODE, "SENDMSG"),
        (opcode::AsyncCancel::CODE, "ASYNC_CANCEL"),
        (opcode::MsgRingData::CODE, "MSG_RING"),
    ];
    let missing: Vec<_> =
        needed.iter().filter(|(code, _)| !operations.is_supported(*code)).map(|(_, name)| *name).collect();
    if !missing.is_empty() {
        lacks.push(RingError::TooOld { what: missing.join(", ") });
    }
    lacks
}

/// Finds out who denies a ring, from the kernel's error, the value of `kernel.io_uring_disabled`, and whether a seccomp
/// filter applies to this process. A filter may also return ENOSYS: Docker's does so for calls that it does not know.
fn denied(error: &io::Error, disabled: u32, is_filtered: bool) -> RingError {
    match (error.raw_os_error(), disabled) {
        (Some(libc::EPERM), 1..) => RingError::SwitchedOff { value: disabled },
        (Some(libc::EPERM | libc::EACCES | libc::ENOSYS), _) if is_filtered => RingError::Seccomp,
        (Some(libc::EPERM | libc::EACCES), _) => RingError::Forbidden,
        (Some(libc::ENOSYS), _) => RingError::NotBuilt,
        (Some(libc::ENOMEM), _) => RingError::Memory,
        (Some(libc::EMFILE | libc::ENFILE), _) => RingError::Descriptors,
        (Some(libc::EINVAL), _) => RingError::TooOld { what: "DEFER_TASKRUN or SINGLE_ISSUER".to_owned() },
        _ => RingError::Other { detail: error.to_string() },
    }
}

/// Returns the value of `kernel.io_uring_disabled`, or 0 if the kernel has no such switch.
fn io_uring_disabled() -> u32 {
    std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled")
        .ok()
        .and_then(|text| text.trim().parse().ok())
        .unwrap_or(0)
}

/// Returns whether a seccomp filter applies to the system calls of this process.
fn has_seccomp_filter() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    status.lines().any(|line| line.strip_prefix("Seccomp:").is_some_and(|mode| mode.trim() == "2"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_of_a_denied_ring_is_recognised() {
        let by = |error, disabled, is_filtered| denied(&io::Error::from_raw_os_error(error), disabled, is_filtered);
        assert_eq!(by(libc::EPERM, 2, true), RingError::SwitchedOff { value: 2 });
        assert_eq!(by(libc::EPERM, 0, true), RingError::Seccomp);
        assert_eq!(by(libc::ENOSYS, 0, true), RingError::Seccomp);
        assert_eq!(by(libc::EPERM, 0, false), RingError::Forbidden);
        assert_eq!(by(libc::ENOSYS, 0, false), RingError::NotBuilt);
        assert_eq!(by(libc::ENOMEM, 0, true), RingError::Memory);
        assert!(matches!(by(libc::EINVAL, 0, false), RingError::TooOld { .. }));
    }

    #[test]
    fn each_lack_has_the_right_remedy() {
        for (lack, words) in [
            (RingError::SwitchedOff { value: 2 }, "sysctl -w kernel.io_uring_disabled=0"),
            (RingError::SwitchedOff { value: 2 }, "/etc/sysctl.d/90-ouzel.conf"),
            (RingError::SwitchedOff { value: 1 }, "/etc/sysctl.d/90-ouzel.conf"),
            (RingError::SwitchedOff { value: 1 }, "io_uring_group"),
            (RingError::Seccomp, "seccomp="),
            (RingError::Memory, "LimitMEMLOCK"),
            (RingError::TooOld { what: "MSG_RING".to_owned() }, "6.1"),
        ] {
            assert!(lack.remedy().contains(words), "{lack}");
        }
    }
}
