//! Creates the io_uring of a shard. Runs on the shard's thread.

use std::io;

use io_uring::IoUring;

use super::recv_pool::RecvPool;
use crate::executor_kind::ExecutorKind;
use crate::run_config::RunConfig;

/// The completion queue is this many times as long as the submission queue, because multishot operations complete
/// often.
const COMPLETIONS_PER_SUBMISSION: u32 = 4;

/// Creates a ring that receives into `pool`. Returns `None` if the shard must use epoll.
///
/// # Safety
/// The pool must outlive the ring.
pub(super) unsafe fn ring(config: &RunConfig, pool: &RecvPool) -> io::Result<Option<IoUring>> {
    if config.executor == ExecutorKind::Epoll {
        return Ok(None);
    }
    // SAFETY: as the caller promises.
    match build(config).and_then(|ring| unsafe { pool.register(&ring.submitter()) }.map(|()| ring)) {
        Err(error) if config.executor == ExecutorKind::Own => {
            tracing::warn!(
                shard = config.shard, %error, "cannot set up io_uring; using epoll, see docs/getting-started/docker.md"
            );
            Ok(None)
        }
        ring => ring.map(Some),
    }
}

fn build(config: &RunConfig) -> io::Result<IoUring> {
    let entries = config.ring_entries.clamp(8, 32_768);
    let ring = IoUring::builder()
        .setup_defer_taskrun()
        .setup_single_issuer()
        .setup_coop_taskrun()
        .setup_taskrun_flag()
        .setup_submit_all()
        .setup_clamp()
        .setup_cqsize(entries.saturating_mul(COMPLETIONS_PER_SUBMISSION))
        .build(entries)?;
    let params = ring.params();
    if !(params.is_feature_nodrop() && params.is_feature_ext_arg() && params.is_feature_skip_cqe_on_success()) {
        return Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "this kernel's io_uring is too old: 6.1 or newer is needed",
        ));
    }
    Ok(ring)
}
