//! Checks of this host: io_uring, direct I/O, the time of an fsync, limits, the clock. Each lack is reported with its
//! remedy. The caller decides whether a broker can start in spite of it. Used on threads that run no shard.

mod clock;
mod direct_io;
mod flush;
mod kernel;
mod probe;
mod ring;

pub use clock::{ClockState, clock_state};
pub use direct_io::{DirectIoError, direct_io};
pub use flush::{FlushPlan, FlushStage, FlushTimes, measure_flushes};
pub use kernel::{KERNEL_MIN, kernel_is_too_old, kernel_release};
pub use probe::{ProbeError, ProbeReport, open_files_max, probe};
pub use ring::{ON_EPOLL, RingError, choose_executor};
