//! The parsers of flag values that several commands share.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use ouzel_protocol::Codec;
use ouzel_protocol::units::parse_bytes;

/// Parses `key=value`, and trims both. The error is a sentence for the person who wrote the text.
pub fn parse_pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("`{text}` is not KEY=VALUE"))?;
    if key.trim().is_empty() {
        return Err(format!("`{text}` has no key before `=`"));
    }
    Ok((key.trim().to_string(), value.trim().to_string()))
}

/// Parses a size that must fit in memory and be at least one byte.
pub fn parse_size(text: &str) -> Result<usize, String> {
    let bytes = parse_bytes(text)?;
    usize::try_from(bytes).ok().filter(|bytes| *bytes > 0).ok_or_else(|| format!("`{text}` must be at least 1 byte"))
}

/// Parses a number of seconds, up to one day.
pub fn parse_seconds(text: &str) -> Result<f64, String> {
    let seconds: f64 = text.parse().map_err(|_| format!("`{text}` is not a number of seconds"))?;
    if seconds.is_finite() && (0.0..=86_400.0).contains(&seconds) {
        Ok(seconds)
    } else {
        Err(format!("`{text}` is out of range: expected seconds between 0 and one day"))
    }
}

/// Returns the parser of `--acks`: `all`, `1` or `0`.
pub fn acks() -> PossibleValuesParser {
    PossibleValuesParser::new([
        PossibleValue::new("all").alias("-1").help("Wait for a majority of replicas, at the topic's durability level"),
        PossibleValue::new("1").help("The same as `all` on ouzel; Kafka only waits for the leader"),
        PossibleValue::new("0").help("Don't wait: fastest, but lost batches go unnoticed"),
    ])
}

/// Returns the parser of `--compression`.
pub fn codec() -> impl TypedValueParser<Value = Codec> {
    let codecs = [("none", "No compression"), ("zstd", "zstd"), ("lz4", "lz4"), ("snappy", "snappy"), ("gzip", "gzip")];
    names(codecs).try_map(|name| name.parse::<Codec>())
}

/// Returns a parser for a choice between names, each with its help text.
pub fn names<const N: usize>(names: [(&'static str, &'static str); N]) -> PossibleValuesParser {
    PossibleValuesParser::new(names.map(|(name, help)| PossibleValue::new(name).help(help)))
}
