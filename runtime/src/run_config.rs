//! [`RunConfig`]: the settings of a shard. Plain values.

use crate::executor_kind::ExecutorKind;

/// The settings of a shard.
#[derive(Debug, Clone)]
pub struct RunConfig {
    /// The shard's number, as [`crate::Shard::index`] returns it.
    pub shard: u16,
    /// The CPU to pin the thread to. If pinning fails, for example because a cgroup forbids it, a warning is logged.
    pub cpu: Option<usize>,
    /// Microseconds to poll after the last completion before sleeping. 0 sleeps at once. While a disk operation is in
    /// flight, the shard never polls.
    pub spin_us: u32,
    /// Length of the submission queue. The completion queue is four times as long.
    pub ring_entries: u32,
    /// Number of receive buffers, rounded up to a power of two (at most 32,768).
    pub recv_buffer_count: u16,
    /// Bytes of each receive buffer. The memory is not used before bytes arrive.
    pub recv_buffer_bytes: u32,
    /// The executor that runs the tasks.
    pub executor: ExecutorKind,
}

impl Default for RunConfig {
    fn default() -> Self {
        Self {
            shard: 0,
            cpu: None,
            spin_us: 50,
            ring_entries: 1024,
            recv_buffer_count: 128,
            recv_buffer_bytes: 64 * 1024,
            executor: ExecutorKind::default(),
        }
    }
}
