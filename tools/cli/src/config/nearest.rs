//! Suggestions for an unknown key: the nearest known key, or the name here of one of Kafka's settings. Pure.

use ouzel_broker_core::{KafkaKey, TopicConfig, Treatment};

/// Largest edit distance at which a known key is suggested.
const DISTANCE_MAX: usize = 3;

/// Returns `, did you mean ...?` if a known key is near, else an empty text.
pub(super) fn suggestion<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> String {
    let plain = |text: &str| text.to_ascii_lowercase().replace(['_', '-'], ".");
    known
        .map(|known| (edit_distance(&plain(word), &plain(known)), known))
        .min()
        .filter(|(distance, _)| *distance <= DISTANCE_MAX)
        .map_or_else(String::new, |(_, near)| format!(", did you mean `{near}`?"))
}

/// Kafka's settings that have another name here: Kafka's name, the name here, and a hint for the value.
const OF_KAFKA: &[(&str, &str, &str)] = &[
    ("advertised.listeners", "advertise", ", with a value like \"broker.example:9092\""),
    ("broker.id", "node.id", ""),
    ("broker.rack", "rack", ""),
    ("controller.quorum.bootstrap.servers", "join", ""),
    ("controller.quorum.voters", "join", ""),
    ("listeners", "kafka", ", with a value like \"0.0.0.0:9092\""),
    ("log.dir", "data_dir", ""),
    ("log.dirs", "data_dir", ""),
    ("log.retention.hours", "log.retention.ms", ", with a value like 12h or 7d"),
    ("log.retention.minutes", "log.retention.ms", ", with a value like 30m or 7d"),
    ("log.roll.hours", "log.roll.ms", ", with a value like 12h or 7d"),
    ("log.roll.jitter.hours", "log.roll.jitter.ms", ", with a value like 2h"),
    ("max.connections", "connections.max", ""),
    ("max.connections.per.ip", "connections.per.source.max", ""),
    ("ssl.client.auth", "tls.client.ca.file", ", which lets clients authenticate with a certificate"),
    ("ssl.keystore.certificate.chain", "tls.cert.file", ", with a PEM file"),
    ("ssl.keystore.key", "tls.key.file", ", with a PEM file"),
    ("ssl.keystore.location", "tls.cert.file", ""),
    ("ssl.truststore.certificates", "tls.client.ca.file", ", with a PEM file"),
    ("ssl.truststore.location", "tls.client.ca.file", ""),
];

/// Returns `; use ...` for one of Kafka's settings that has another name here, or the reason to remove it.
pub(super) fn of_kafka(word: &str) -> Option<String> {
    if let Some((_, name, hint)) = OF_KAFKA.iter().find(|(known, ..)| *known == word) {
        return Some(format!("; use `{name}`{hint}"));
    }
    let Some(known) = KafkaKey::broker(word) else { return of_topics(word) };
    let reason = match known.treatment {
        Treatment::NoEffect { why, .. } | Treatment::Rejected(why) => why,
        Treatment::Honoured if known.protects.is_some() => {
            "`token.file` turns on TLS, authentication and ACLs on all listeners"
        }
        Treatment::Honoured => return None,
    };
    Some(format!("; remove it: {reason}"))
}

/// Returns the advice for a key that is the name of a topic setting.
pub(super) fn of_topics(word: &str) -> Option<String> {
    let setting = TopicConfig::settings().iter().find(|setting| setting.name == word)?;
    let of_topic = || "; set it per topic with `ouzel topic alter`".to_owned();
    Some(setting.broker_name.map_or_else(of_topic, |name| format!("; use `{name}`")))
}

/// Returns the number of letters to insert, drop or replace to turn one word into the other.
fn edit_distance(left: &str, right: &str) -> usize {
    let right: Vec<char> = right.chars().collect();
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (i, l) in left.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, r) in right.iter().enumerate() {
            let above = row[j + 1];
            row[j + 1] = (diagonal + usize::from(l != *r)).min(above + 1).min(row[j] + 1);
            diagonal = above;
        }
    }
    row[right.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_gets_a_suggestion_and_nonsense_gets_none() {
        let known = ["shards", "journal.bytes.max", "connections.max"];
        for (word, near) in
            [("shard", "shards"), ("journal_bytes_max", "journal.bytes.max"), ("CONECTIONS.MAX", "connections.max")]
        {
            assert!(suggestion(word, known.into_iter()).contains(near), "{word}");
        }
        assert_eq!(suggestion("retention.weeks", known.into_iter()), "");
    }
}
