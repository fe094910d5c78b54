//! The unit, the range and the check of a single setting. `broker.rs` reports settings that contradict each other.
//! Pure.

use ouzel_broker::{DeclaredTopic, Kind, Scope, Setting};
use ouzel_broker_core::ConfigKind;
use ouzel_protocol::units::parse_ms;
use ouzel_runtime::ExecutorKind;

use super::addresses;
use crate::units::{human_bytes, parse_bytes};
use crate::urls;

/// Prefix of the environment variables that are settings.
pub(super) const ENVIRONMENT_PREFIX: &str = "OUZEL_";

/// Variables that begin with `OUZEL_` and are not settings: flags of the command line, and variables of the tools
/// around the binary.
pub(super) const ENVIRONMENT_OTHERS: &[&str] = &[
    "OUZEL_BOOTSTRAP",
    "OUZEL_PROFILE",
    "OUZEL_LOG",
    "OUZEL_LOG_FORMAT",
    "OUZEL_CONFIG",
    "OUZEL_BIN",
    INSECURE_VARIABLE,
    "OUZEL_USER",
    "OUZEL_PASSWORD",
    "OUZEL_PASSWORD_FILE",
    "OUZEL_MECHANISM",
    "OUZEL_BEARER_FILE",
    "OUZEL_TLS",
    "OUZEL_CA_FILE",
    "OUZEL_CERT_FILE",
    "OUZEL_KEY_FILE",
    "OUZEL_REGISTRY_USER",
    "OUZEL_REGISTRY_PASSWORD",
];

/// The variable for the flag `--insecure`.
pub(super) const INSECURE_VARIABLE: &str = "OUZEL_INSECURE";

pub(crate) fn heading(scope: Scope) -> &'static str {
    match scope {
        Scope::Cluster => {
            "Cluster settings: initially taken from the bootstrap node; change them with `ouzel cluster config`"
        }
        Scope::Topics => {
            "Topic defaults: also cluster-wide; `ouzel cluster config` can change these even on a single node"
        }
        Scope::Node => "Node settings: addresses, paths and resources of this host",
    }
}

pub(crate) fn variable(setting: &Setting) -> String {
    format!("{ENVIRONMENT_PREFIX}{}", setting.key.to_ascii_uppercase().replace('.', "_"))
}

/// Returns whether a variable is one of those by which Kubernetes or Docker describes a service to a container.
pub(super) fn is_of_a_service(name: &str, text: &str) -> bool {
    let has_port = name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|letter: char| letter.is_ascii_digit()));
    let is_address = name.ends_with("_PORT") && ["tcp://", "udp://", "sctp://"].iter().any(|at| text.starts_with(at));
    has_port || is_address || name.ends_with("_SERVICE_HOST") || name.contains("_SERVICE_PORT")
}

/// Returns the unit or the form of a setting's values.
pub(crate) fn unit(setting: &Setting) -> &'static str {
    match setting.kind {
        Kind::Path | Kind::File => "path",
        Kind::Text { unit, .. } => unit,
        Kind::Address => "host:port",
        Kind::OptionalAddress => "port or host:port",
        Kind::Listeners => "host:port, plus name=host:port for each additional listener",
        Kind::Topics => "topics, separated by commas",
        Kind::Peers => "host:port, separated by commas",
        Kind::AdvertisedAddress => "host or host:port, plus name=host:port to override it for one listener",
        Kind::Number { unit, .. } => unit,
        Kind::Bytes { .. } => "bytes, like 65536, 64MiB or 1GiB",
        Kind::Cores => "core numbers, like 0,1",
        Kind::Executor | Kind::Name | Kind::Choice(_) => "name",
        Kind::Url => "URL",
        Kind::Switch => "switch",
        Kind::Topic(setting) => match setting.kind() {
            ConfigKind::Boolean => "switch",
            ConfigKind::Word => "name",
            ConfigKind::List => "names",
            ConfigKind::Int | ConfigKind::Long => "number",
            ConfigKind::Double => "fraction",
        },
    }
}

/// Returns the legal values of a setting, in words.
pub(crate) fn range(setting: &Setting) -> String {
    let range = match setting.kind {
        Kind::Path => "a directory that can be created or written".to_owned(),
        Kind::File if takes_auto(setting) => "a file that the broker can read".to_owned(),
        Kind::File => "a file that the broker can read, or none".to_owned(),
        Kind::Text { range, .. } => range.to_owned(),
        Kind::Choice(words) => words.join(", "),
        Kind::Address | Kind::Listeners => {
            "a name or address of this host, port 0 to 65535; 0 picks a free one".to_owned()
        }
        Kind::OptionalAddress => {
            "port 0 to 65535, optionally after a name or address of this host, or none; 0 picks a free one".to_owned()
        }
        Kind::Peers => "the `peer` addresses of other nodes, or none".to_owned(),
        Kind::Topics => "NAME[:PARTITIONS[:REPLICAS]][:KEY=VALUE]..., or none".to_owned(),
        Kind::Url => "http://HOST:PORT with an optional path, or none".to_owned(),
        Kind::Name => "1 to 255 bytes, or none".to_owned(),
        Kind::AdvertisedAddress => "a name or address that clients use to reach this host".to_owned(),
        Kind::Number { least, most, .. } => format!("{least} to {most}"),
        Kind::Bytes { least_a_shard } => format!("at least {} per shard", human_bytes(least_a_shard)),
        Kind::Cores => "one per shard, or any".to_owned(),
        Kind::Executor => {
            ExecutorKind::COMPILED.iter().map(|executor| executor.name()).collect::<Vec<_>>().join(" or ")
        }
        Kind::Switch => "true or false".to_owned(),
        Kind::Topic(setting) => setting.expected(),
    };
    if takes_auto(setting) { format!("{range}, or auto") } else { range }
}

fn takes_auto(setting: &Setting) -> bool {
    setting.default == "auto"
}

/// Converts a time like `2h` or a size like `4MiB` into the unit of its setting. Returns `None` for any other text or
/// setting.
pub(super) fn without_unit(setting: &Setting, text: &str) -> Option<String> {
    let unit_ms = match setting.kind {
        Kind::Number { unit: "bytes", .. } => return parse_bytes(text).ok().map(|bytes| bytes.to_string()),
        Kind::Number { unit: "ms", .. } => 1,
        Kind::Number { unit: "minutes", .. } if text.ends_with(char::is_alphabetic) => 60_000,
        _ => return None,
    };
    parse_ms(text).ok().filter(|ms| ms.is_multiple_of(unit_ms)).map(|ms| (ms / unit_ms).to_string())
}

/// Checks a value alone, without regard to other settings.
pub(crate) fn check(setting: &Setting, text: &str) -> Result<(), String> {
    if text == "auto" && takes_auto(setting) {
        return Ok(());
    }
    match setting.kind {
        Kind::Path | Kind::File if text.is_empty() => Err("a path must not be empty".to_owned()),
        Kind::Name if text.is_empty() => Err("a name must not be empty".to_owned()),
        Kind::Text { range, .. } if text.trim().is_empty() => Err(format!("the value is empty: expected {range}")),
        Kind::Choice(words) if !words.contains(&text) => {
            Err(format!("`{text}` is invalid: expected {}", range(setting)))
        }
        Kind::Path | Kind::File | Kind::Name | Kind::Url | Kind::Text { .. } | Kind::Choice(_) => Ok(()),
        // The log and the metadata would repeat it.
        _ if urls::has_login(text) => Err(format!("the URL must not contain a password: expected {}", range(setting))),
        Kind::Topics => DeclaredTopic::parse_list(text).map(drop),
        Kind::Peers => addresses::peers(text).map(drop),
        Kind::Address => addresses::check_address(text),
        Kind::OptionalAddress if text == "none" || text.parse::<u16>().is_ok() => Ok(()),
        Kind::OptionalAddress => addresses::check_address(text)
            .map_err(|_| format!("`{text}` is invalid: expected a port, host:port or none")),
        Kind::Listeners => addresses::check_listeners(text),
        Kind::AdvertisedAddress => addresses::advertised(text).map(drop),
        Kind::Number { unit, least, most } => match text.parse::<u64>() {
            Ok(number) if (least..=most).contains(&number) => Ok(()),
            Ok(number) => Err(format!("{number} {unit} is out of range: expected {least} to {most}")),
            Err(_) => Err(format!("`{text}` is not a number of {unit} from {least} to {most}")),
        },
        Kind::Bytes { least_a_shard } => match parse_bytes(text)? {
            bytes if bytes < least_a_shard => {
                Err(format!("{bytes} bytes is too small: each shard needs at least {least_a_shard}"))
            }
            _ => Ok(()),
        },
        Kind::Cores => parse_cores(text).map(drop),
        Kind::Switch => text.parse::<bool>().map(drop).map_err(|_| format!("`{text}` is neither true nor false")),
        Kind::Topic(setting) => {
            setting.check(text).map_err(|expected| format!("`{text}` is invalid: expected {expected}"))
        }
        Kind::Executor => text
            .parse::<ExecutorKind>()
            .map_err(|error| error.to_string())?
            .require()
            .map_err(|error| error.to_string()),
    }
}

/// Parses a list of cores; empty for `any`.
pub(super) fn parse_cores(text: &str) -> Result<Vec<usize>, String> {
    if text == "any" {
        return Ok(Vec::new());
    }
    let core = |word: &str| word.trim().parse().map_err(|_| format!("`{text}` is not a list of cores like 0,1"));
    text.split(',').map(core).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::SETTINGS;

    #[test]
    fn every_default_is_possible_and_every_variable_distinct() {
        let mut names = std::collections::BTreeSet::new();
        for setting in SETTINGS.iter() {
            assert_eq!(check(setting, setting.default), Ok(()), "{}", setting.key);
            assert!(names.insert(variable(setting)));
        }
    }

    #[test]
    fn there_are_at_most_forty_settings_a_dozen_each_for_security_and_a_bucket_and_each_is_explained() {
        let of_brokers = SETTINGS.iter().filter(|setting| setting.scope != Scope::Topics);
        let (of_security, others): (Vec<&Setting>, Vec<_>) = of_brokers.partition(|setting| setting.is_of_security());
        let of_bucket = others.iter().filter(|setting| setting.is_of_bucket()).count();
        // Like the defaults of topics, those of queues only repeat settings that exist anyway.
        let of_queues = others.iter().filter(|setting| setting.key.starts_with("group.share.")).count();
        assert!(
            others.len() - of_bucket - of_queues <= 40 && of_security.len() <= 12 && of_bucket <= 12 && of_queues <= 6
        );
        for setting in SETTINGS.iter() {
            for words in [unit(setting), &range(setting), setting.explain, setting.why] {
                assert!(!words.is_empty() && !words.ends_with('.'), "{}: {words}", setting.key);
            }
        }
    }

    #[test]
    fn a_number_out_of_its_bounds_is_refused_with_them() {
        let number = |text| check(Setting::find("shards").expect("a setting"), text);
        assert_eq!(number("1"), Ok(()));
        assert_eq!(number("auto"), Ok(()));
        for text in ["0", "257", "-1", "many", "99999999999999999999"] {
            assert!(number(text).expect_err(text).contains("1 to 256"), "{text}");
        }
    }
}
