//! One core = one thread = one io_uring = one executor. Sockets, direct files, timers, mailboxes, aligned buffers.
//!
//! Owns every `unsafe` block of the workspace. Knows nothing of brokers, partitions or wire formats. No type of
//! io_uring is in the public API, so that the simulator can take the place of the kernel. A [`Shard`] is `!Send`.
//! Everything that it hands out stays on the thread that called [`run`], except [`Mailbox`], [`Inbox`], [`SharedSlice`]
//! and the remote oneshot and lock.
//!
//! | Module | Job |
//! |---|---|
//! | `shard`, `run_config` | Turns the calling thread into a shard. |
//! | `executor`, `current`, `wake`, `time` | Run tasks and timers. |
//! | `pace`, `workers`, `account` | Slice long work, or run it on other threads. Share time among clients. |
//! | `executor_kind` | Names the executors: our own, and glommio with the cargo feature `glommio`. |
//! | `driver`, `ring` | Submit operations to io_uring or epoll and complete them. `driver` is the simulator's seam. |
//! | `socket`, `listener`, `bound_listener`, `pool_buf`, `outgoing` | Accept connections, receive and send. |
//! | `file`, `buf` | Read and write files with direct I/O and aligned memory. |
//! | `fs`, `helper` | Open, rename and delete files on a thread that may block. |
//! | `private`, `shortage` | Keep new files from other users. Wait for descriptors and kernel memory. |
//! | `mailbox`, `sync`, `park` | Connect tasks, on one core or on several, and other threads. |
//! | `tail` | Shares memory that grows while others read it. |
//! | `allocator` | Returns very large blocks of memory to the kernel when they are freed. |
//! | `live_bytes` | Counts the bytes that are allocated and not yet freed. |
//! | `host` | Examines the host: io_uring, direct I/O, fsync times. |
//! | `sim`, `sim_net` | Simulate disks that lose power, a clock and a network. `sim_net` is the seam to sockets. |
//! | `counting`, `histogram` | Count allocations and copies, and record times. |
//! | `prefetch`, `signal`, `sys` | Prefetch memory, wait for signals, wrap system calls. |
#![cfg_attr(not(feature = "sim"), allow(dead_code, reason = "only the simulator uses its side of the drivers"))]

mod account;
mod allocator;
mod bound_listener;
mod buf;
pub mod counting;
mod current;
mod driver;
mod executor;
mod executor_kind;
mod file;
mod fs;
mod helper;
mod histogram;
pub mod host;
mod listener;
mod live_bytes;
mod mailbox;
mod outgoing;
mod pace;
mod park;
mod pool_buf;
mod prefetch;
pub mod private;
mod ring;
mod run_config;
mod shard;
mod shortage;
mod signal;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
mod sim_net;
mod socket;
pub mod sync;
mod sys;
mod tail;
mod time;
mod wake;
mod workers;

pub use account::Account;
pub use allocator::{MappingAllocator, map_large_c_blocks, set_memory_tight};
pub use bound_listener::BoundListener;
pub use buf::{ALIGN, AlignedBuf};
pub use driver::{DirEntry, OpenMode};
pub use executor::{Stalls, TaskHandle};
pub use executor_kind::{ExecutorKind, UnknownExecutor};
pub use file::File;
pub use fs::{FileSystem, Fs};
pub use histogram::{Histogram, HistogramCounts};
pub use host::{ProbeError, ProbeReport, probe};
pub use listener::Listener;
pub use live_bytes::{MeteredAllocator, live_bytes};
pub use mailbox::{Inbox, Mailbox, SendError};
pub use outgoing::Outgoing;
pub use pace::{cancel_safe, interruptible, is_turn_over, pace};
pub use park::block_on_thread;
pub use pool_buf::PoolBuf;
pub use prefetch::prefetch;
pub use ring::Operations;
pub use run_config::RunConfig;
pub use shard::{Shard, run, timeout_at};
pub use signal::{Signal, Signals};
pub use socket::{PeerProgress, Socket};
pub use sync::remote_oneshot;
pub use tail::{ChunkLedger, SharedSlice, TailChunk, chunk_ledger};
pub use time::{Elapsed, Instant};
