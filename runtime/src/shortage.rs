//! Errors that say that the process or the host lacks something for the moment: descriptors, kernel memory or disk
//! space. Owns the wait for the first two, and one error kind for the third.

use std::io;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::executor::Core;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(20);
/// The least time between two warnings of the process, in nanoseconds.
const WARNING_INTERVAL_NS: u64 = 10_000_000_000;

/// The earliest time of the next warning, in nanoseconds of the monotonic clock.
static NEXT_WARNING_NS: AtomicU64 = AtomicU64::new(0);

/// Returns whether a call has failed for lack of descriptors or of kernel memory.
pub(crate) fn is_passing(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM))
}

/// Waits before the next attempt of a call that has met a shortage. `waiting` names the calls in the log.
pub(crate) async fn pause(core: &Rc<Core>, waiting: &'static str, error: &io::Error) {
    let now = core.now();
    let next = |due| (due <= now.as_nanos()).then_some(now.as_nanos() + WARNING_INTERVAL_NS);
    if NEXT_WARNING_NS.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok() {
        tracing::warn!(waiting, %error, "out of file descriptors or kernel memory, retrying; check `ulimit -n`");
    }
    core.sleep_until(now + PAUSE).await;
}

/// Gives an exceeded quota the kind `StorageFull`, so that callers handle it as a full disk. The message stays.
pub(crate) fn quota_as_full_disk(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::QuotaExceeded => io::Error::new(io::ErrorKind::StorageFull, error),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exceeded_quota_is_a_full_disk_and_keeps_its_message() {
        let quota = || io::Error::from_raw_os_error(libc::EDQUOT);
        assert_eq!(quota_as_full_disk(quota()).kind(), io::ErrorKind::StorageFull);
        assert_eq!(quota_as_full_disk(quota()).to_string(), quota().to_string());
        assert_eq!(quota_as_full_disk(io::Error::from_raw_os_error(libc::EIO)).raw_os_error(), Some(libc::EIO));
    }
}
