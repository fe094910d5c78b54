//! The log level of this process, which the admin API and Kafka's broker-logger resource can both change at run time.
//! The binary sets up logging, and gives this module a handle to the level.

use std::sync::OnceLock;

/// A process has one log, however many brokers it runs.
static LEVEL: OnceLock<Box<dyn LogLevel>> = OnceLock::new();

/// The level of the log of this process, like `info,ouzel_storage=debug`.
pub trait LogLevel: Send + Sync {
    /// Returns the level in force.
    fn current(&self) -> String;

    /// Returns the level with which the process has started.
    fn initial(&self) -> String;

    /// Atomically replaces the level with what `change` makes of the current one.
    ///
    /// # Errors
    /// The reason for people, if the new text is not a level.
    fn update(&self, change: &dyn Fn(&str) -> String) -> Result<(), String>;
}

/// Lets the brokers of this process show and change the level. Only the first call counts.
pub fn offer_log_level(level: impl LogLevel + 'static) {
    LEVEL.get_or_init(|| Box::new(level));
}

/// Returns the level.
///
/// # Errors
/// The reason for people, if the program has not offered one.
pub fn log_level() -> Result<&'static dyn LogLevel, &'static str> {
    LEVEL.get().map(Box::as_ref).ok_or("the broker is embedded in another program, which controls logging")
}
