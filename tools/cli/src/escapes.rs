//! Backslash escapes in separators and format strings. Pure.

use bytes::Bytes;

/// Parses a separator, which has at least one byte.
pub(crate) fn parse_separator(text: &str) -> Result<Bytes, String> {
    if text.is_empty() { Err("a separator must not be empty".to_owned()) } else { unescape(text) }
}

/// Replaces each escape by its byte.
pub(crate) fn unescape(mut text: &str) -> Result<Bytes, String> {
    let mut bytes = Vec::new();
    while let Some((plain, rest)) = text.split_once('\\') {
        let (byte, length) = escaped(rest).ok_or_else(|| {
            let letter: String = rest.chars().take(1).collect();
            format!(r"`\{letter}` is not an escape; use \n, \t, \r, \0, \xNN, or \\ for a backslash")
        })?;
        bytes.extend(plain.bytes().chain([byte]));
        text = &rest[length..];
    }
    bytes.extend(text.bytes());
    Ok(bytes.into())
}

/// Reads the escape after a backslash. Returns its byte and its length.
fn escaped(text: &str) -> Option<(u8, usize)> {
    Some(match text.chars().next()? {
        'n' => (b'\n', 1),
        't' => (b'\t', 1),
        'r' => (b'\r', 1),
        '0' => (0, 1),
        '\\' => (b'\\', 1),
        'x' => (u8::from_str_radix(text.get(1..3)?, 16).ok()?, 3),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_become_bytes_and_unknown_ones_are_refused() {
        assert_eq!(unescape(r"a\n\t\r\0\\n\xffz").expect("valid"), &b"a\n\t\r\0\\n\xffz"[..]);
        for text in ["", r"\", r"\q", r"\x1", r"\x1ä", r"\ä"] {
            assert!(parse_separator(text).is_err(), "{text}");
        }
    }
}
