//! The progress line of `ouzel bench`, and its handler of Ctrl-C. Each has a thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Result;
use indicatif::{ProgressBar, ProgressStyle};
use ouzel_bench::progress::{Phase, Progress};
use ouzel_toolkit::numbers::grouped;
use tokio::signal::unix::{SignalKind, signal};

use crate::output::print_note;

/// Interval between two updates of the progress line.
const DRAW_EVERY: Duration = Duration::from_millis(200);
/// Exit code after a second Ctrl-C: 128 + SIGINT, as in shells.
const EXIT_INTERRUPTED: i32 = 130;

/// Runs `main`, with a progress line on stderr if stderr is a terminal. The first Ctrl-C or SIGTERM asks the run to end
/// early. `main` gets a function that prints a line on stderr, above the progress line.
pub(super) fn watched<T>(
    progress: &Arc<Progress>,
    records: Option<u64>,
    main: impl FnOnce(&mut dyn FnMut(&str)) -> Result<T>,
) -> Result<T> {
    cancel_on_interrupt(progress.clone())?;
    let line = ProgressLine::start(progress.clone(), records)?;
    let result = main(&mut |note| line.bar.suspend(|| print_note(note)));
    line.end();
    result
}

fn cancel_on_interrupt(progress: Arc<Progress>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // The handler is installed before the run starts, so that an early Ctrl-C cannot leave a temporary broker behind.
    let mut interrupt = runtime.block_on(async { signal(SignalKind::interrupt()) })?;
    let mut terminate = runtime.block_on(async { signal(SignalKind::terminate()) })?;
    std::thread::Builder::new().name("interrupt".to_string()).spawn(move || {
        let mut next_signal = || {
            runtime.block_on(async {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
            });
        };
        next_signal();
        progress.cancel();
        next_signal();
        std::process::exit(EXIT_INTERRUPTED);
    })?;
    Ok(())
}

struct ProgressLine {
    bar: ProgressBar,
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl ProgressLine {
    fn start(progress: Arc<Progress>, records: Option<u64>) -> Result<ProgressLine> {
        // indicatif draws nothing if stderr is not a terminal.
        let bar = ProgressBar::new_spinner();
        bar.set_style(ProgressStyle::with_template("{spinner} {msg}").expect("a constant template"));
        let is_over = Arc::new(AtomicBool::new(false));
        let thread = std::thread::Builder::new().name("progress".to_string()).spawn({
            let (bar, is_over) = (bar.clone(), is_over.clone());
            move || draw(&bar, &progress, records, &is_over)
        })?;
        Ok(ProgressLine { bar, is_over, thread })
    }

    fn end(self) {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.thread().unpark();
        // Ignores a panic of the progress thread: the report is complete without it.
        let _ = self.thread.join();
    }
}

fn draw(bar: &ProgressBar, progress: &Progress, records: Option<u64>, is_over: &AtomicBool) {
    let mut last = progress.snapshot();
    let mut last_at = Instant::now();
    while !is_over.load(Ordering::Relaxed) {
        std::thread::park_timeout(DRAW_EVERY);
        let now = progress.snapshot();
        let now_at = Instant::now();
        let seconds = now_at.duration_since(last_at).as_secs_f64();
        if now.phase == Phase::Starting || now.phase != last.phase {
            bar.set_message(now.phase.word());
        } else if seconds > 0.0 {
            let records_per_s = now.records.saturating_sub(last.records) as f64 / seconds;
            let mb_per_s = now.bytes.saturating_sub(last.bytes) as f64 / seconds / 1e6;
            let done = match records {
                Some(records) => format!("{} of {} records", grouped(now.records), grouped(records)),
                None => format!("{} records", grouped(now.records)),
            };
            let errors = if now.errors > 0 { format!(", {} errors", grouped(now.errors)) } else { String::new() };
            bar.set_message(format!(
                "{}: {done}, {} records/s, {mb_per_s:.1} MB/s{errors}",
                now.phase.word(),
                grouped(records_per_s as u64)
            ));
        }
        bar.tick();
        (last, last_at) = (now, now_at);
    }
    bar.finish_and_clear();
}
