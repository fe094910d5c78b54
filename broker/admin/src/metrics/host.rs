//! Resources of the process, under the metric names of Prometheus' own libraries, and the CPU time of each thread.

use std::time::{SystemTime, UNIX_EPOCH};

use ouzel_protocol::counters;

use super::table;
use super::text::Text;
use crate::process;

pub(super) fn write(text: &mut Text, started: SystemTime) {
    let known = process::counters();
    if let Some(seconds) = process::cpu_seconds(&known) {
        text.family(&table::PROCESS_CPU).sample(&[], seconds);
    }
    if let Some(bytes) = known.get(counters::RSS_BYTES) {
        text.family(&table::PROCESS_RESIDENT).sample(&[], *bytes);
    }
    text.family(&table::HEAP_LIVE).sample(&[], ouzel_runtime::live_bytes());
    let since = started.duration_since(UNIX_EPOCH).unwrap_or_default();
    text.family(&table::PROCESS_START).sample(&[], since.as_secs_f64());
    if let Some(count) = process::open_files() {
        text.family(&table::PROCESS_OPEN_FDS).sample(&[], count);
    }
    if let Some(count) = process::open_files_max() {
        text.family(&table::PROCESS_MAX_FDS).sample(&[], count);
    }
    let mut family = text.family(&table::THREAD_CPU);
    for (thread, nanos) in process::thread_cpu_nanos() {
        family.sample(&[&thread], nanos as f64 / 1e9);
    }
}
