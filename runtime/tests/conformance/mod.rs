//! Tests that every executor must pass, one file for each part of the runtime. They know the executor under test only
//! as `crate::executor()`.

mod cancellation;
mod files;
mod foreign_wakes;
mod mailboxes;
mod sockets;
mod tasks;
mod turns;

use ouzel_runtime::RunConfig;

/// Returns the settings of a small ring on the executor under test.
fn config() -> RunConfig {
    RunConfig { executor: crate::executor(), recv_buffer_count: 4, ring_entries: 64, ..RunConfig::default() }
}
