//! One of Kafka's settings as it was given, and the lists in its values.

/// One of Kafka's settings. It has no `Debug`, because the value may be a secret.
#[derive(Clone)]
pub(super) struct KafkaSetting {
    /// The name in remarks: the variable, or the key with its line.
    pub(super) name: String,
    /// The source as `ouzel config` shows it.
    pub(super) source: String,
    pub(super) text: String,
    pub(super) is_variable: bool,
}

pub(super) fn first_directory(list: &str) -> &str {
    items(list).next().unwrap_or_default()
}

/// Splits one of Kafka's lists.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Returns the name of a listener in one spelling, because a variable turns its underscores into dots.
pub(super) fn dotted(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '-'], ".")
}
