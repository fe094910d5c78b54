//! The parsers of flag values that several commands share.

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
