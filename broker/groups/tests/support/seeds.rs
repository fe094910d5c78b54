//! The seeds of random schedules. `OUZEL_SEED` replays one of them.

/// A guard that prints the seed when a schedule panics.
pub(crate) struct SeedOnPanic(pub(crate) u64);

impl Drop for SeedOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("replay with OUZEL_SEED={}", self.0);
        }
    }
}

/// Returns the first `count` seeds, or only the seed in `OUZEL_SEED`.
pub(crate) fn seeds(count: u64) -> Vec<u64> {
    match std::env::var("OUZEL_SEED") {
        Ok(seed) => vec![seed.parse().expect("OUZEL_SEED is a number")],
        Err(_) => (0..count).collect(),
    }
}
