//! Presents this node's log level as Kafka's broker-logger resource, for `kafka-configs --entity-type broker-loggers`.
//!
//! A level like `info,ouzel_storage=debug` appears as the loggers `root` and `ouzel_storage`. It is the same level that
//! `ouzel cluster log-level` changes, and as in Kafka, a change lasts until the node restarts.

use std::collections::BTreeMap;

use ouzel_protocol::kafka::{IncrementalResource, KafkaError, config_operation, config_source, config_type};

use super::config_keys::ConfigEntry;
use super::config_resources;
use super::refusal::ApiError;
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::KafkaRequest;
use crate::log_level::{LogLevel, log_level};

const ROOT: &str = "root";
/// The crates that write to a broker's log. Each one is a logger, and so is every module in it.
const CRATES: [&str; 4] = ["ouzel_admin", "ouzel_broker", "ouzel_runtime", "ouzel_storage"];
const LEVELS: [&str; 7] = ["off", "fatal", "error", "warn", "info", "debug", "trace"];
/// Most loggers that can have a level of their own.
const LOGGER_COUNT_MAX: usize = 128;
const LOGGER_NAME_BYTES_MAX: usize = 128;

/// The loggers that have a level of their own. `root` is always one of them.
#[derive(Debug)]
struct Loggers(BTreeMap<String, String>);

/// Returns each logger with its effective level.
pub(super) fn entries() -> Result<Vec<ConfigEntry>, ApiError> {
    let Loggers(mut levels) = Loggers::parse(&offered()?.current());
    let root = levels[ROOT].clone();
    for name in CRATES {
        levels.entry(name.to_owned()).or_insert_with(|| root.clone());
    }
    let entries = levels.into_iter().map(|(name, level)| {
        let about = "The level of this logger, until the node restarts.";
        ConfigEntry::new(name, level.to_ascii_uppercase(), config_source::BROKER_LOGGER, config_type::STRING, about)
    });
    Ok(entries.collect())
}

/// Sets levels, or makes loggers follow `root` again. Either all changes are made or none.
pub(super) fn alter(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    resource: &IncrementalResource<'_>,
    validate_only: bool,
) -> Result<(), ApiError> {
    config_resources::check_this_node(&connection.state, resource.resource_name)?;
    let log = offered()?;
    let current = Loggers::parse(&log.current());
    let changes =
        resource.configs.iter().map(|config| current.check(config.name, config.config_operation, config.value));
    let changes = changes.collect::<Result<Vec<_>, _>>()?;
    if current.changed(&changes).0.len() > LOGGER_COUNT_MAX {
        let message = format!("At most {LOGGER_COUNT_MAX} loggers can have a level of their own.");
        return Err(ApiError::new(KafkaError::POLICY_VIOLATION, message));
    }
    if validate_only {
        return Ok(());
    }

    log.update(&|level| Loggers::parse(level).changed(&changes).text())
        .map_err(|why| ApiError::new(KafkaError::INVALID_CONFIG, why))?;
    request.requester(connection).log(format_args!("set the log level to {}", log.current()));
    Ok(())
}

fn offered() -> Result<&'static dyn LogLevel, ApiError> {
    log_level()
        .map_err(|why| ApiError::new(KafkaError::INVALID_REQUEST, format!("Log levels are not available: {why}.")))
}

/// A logger with its new level, or with `None` to follow `root`.
type Change<'a> = (&'a str, Option<&'static str>);

impl Loggers {
    fn parse(text: &str) -> Self {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        // A level that only names modules turns all others off.
        let levels = [(ROOT, "off")].into_iter().chain(items.map(|item| item.split_once('=').unwrap_or((ROOT, item))));
        Self(levels.map(|(name, level)| (name.to_owned(), level.to_owned())).collect())
    }

    fn text(&self) -> String {
        let modules = self.0.iter().filter(|(name, _)| *name != ROOT).map(|(name, level)| format!(",{name}={level}"));
        self.0[ROOT].clone() + &modules.collect::<String>()
    }

    /// Checks one operation, and fails with the error code that Kafka uses for the same mistake.
    fn check<'a>(&self, name: &'a str, operation: i8, value: Option<&str>) -> Result<Change<'a>, ApiError> {
        if !self.0.contains_key(name) && !is_module(name) {
            let message =
                format!("Use {ROOT}, {} or a module in one of them; there is no logger {name}", CRATES.join(", "));
            return Err(ApiError::new(KafkaError::INVALID_CONFIG, message));
        }
        match operation {
            config_operation::SET => {
                let level =
                    LEVELS.into_iter().find(|level| value.is_some_and(|value| value.eq_ignore_ascii_case(level)));
                let message = || format!("The log levels are {}.", LEVELS.join(", ").to_ascii_uppercase());
                Ok((name, Some(level.ok_or_else(|| ApiError::new(KafkaError::INVALID_CONFIG, message()))?)))
            }
            config_operation::DELETE if name != ROOT => Ok((name, None)),
            _ => {
                let message = "A log level can only be set or deleted, and that of the root logger can only be set.";
                Err(ApiError::new(KafkaError::INVALID_REQUEST, message))
            }
        }
    }

    fn changed(&self, changes: &[Change<'_>]) -> Self {
        let mut levels = self.0.clone();
        for (name, level) in changes {
            levels.remove(*name);
            levels.extend(level.map(|level| ((*name).to_owned(), level.to_owned())));
        }
        Self(levels)
    }
}

fn is_module(name: &str) -> bool {
    name.len() <= LOGGER_NAME_BYTES_MAX
        && name.split("::").next().is_some_and(|first| CRATES.contains(&first))
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_:".contains(&byte))
}

#[cfg(test)]
mod tests {
    use config_operation::{APPEND, DELETE, SET};

    use super::*;

    #[test]
    fn a_change_to_one_logger_keeps_the_levels_of_the_others() {
        for (before, (name, operation, value), after) in [
            ("info", ("ouzel_storage", SET, Some("DEBUG")), Ok("info,ouzel_storage=debug")),
            ("info, h2=warn", ("root", SET, Some("FATAL")), Ok("fatal,h2=warn")),
            ("info,h2=warn", ("h2", DELETE, None), Ok("info")),
            ("h2=warn", ("ouzel_broker::api", SET, Some("TRACE")), Ok("off,h2=warn,ouzel_broker::api=trace")),
            ("info", ("root", DELETE, None), Err(KafkaError::INVALID_REQUEST)),
            ("info", ("root", APPEND, Some("INFO")), Err(KafkaError::INVALID_REQUEST)),
            ("info", ("root", SET, Some("LOUD")), Err(KafkaError::INVALID_CONFIG)),
            ("info", ("kafka.controller", SET, Some("INFO")), Err(KafkaError::INVALID_CONFIG)),
            ("info", ("ouzel_broker::a=off,b", SET, Some("INFO")), Err(KafkaError::INVALID_CONFIG)),
        ] {
            let loggers = Loggers::parse(before);
            let changed = loggers.check(name, operation, value).map(|change| loggers.changed(&[change]).text());
            assert_eq!(changed.map_err(|refusal| refusal.error), after.map(str::to_owned), "{before}: {name}");
        }
    }
}
