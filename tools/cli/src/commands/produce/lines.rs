//! Reads lines from stdin, and splits a line into key and value.

use anyhow::{Context, Result, bail};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

/// Reads the next line into `line`, without its separator. Returns false at the end. The last line needs no separator.
pub(crate) async fn next_line(
    source: impl AsyncBufRead + Unpin,
    line: &mut Vec<u8>,
    separator: &[u8],
    line_bytes_max: u64,
) -> Result<bool> {
    line.clear();
    let mut source = source.take(line_bytes_max + separator.len() as u64);
    let last = *separator.last().expect("a separator is not empty");
    while source.read_until(last, line).await.context("cannot read stdin")? > 0 {
        if line.ends_with(separator) {
            line.truncate(line.len() - separator.len());
            return Ok(true);
        }
    }
    if line.len() as u64 > line_bytes_max {
        bail!(
            "a line of stdin is longer than {line_bytes_max} bytes, the most a batch can hold; check --record-separator"
        );
    }
    Ok(!line.is_empty())
}

/// Splits a line into key and value at the first separator; `None` if there is no separator.
pub(crate) fn split_key<'a>(line: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = line.windows(separator.len()).position(|window| window == separator)?;
    Some((&line[..at], &line[at + separator.len()..]))
}

#[cfg(test)]
mod tests {
    use tokio::io::BufReader;

    use super::*;

    #[tokio::test]
    async fn lines_are_the_same_however_the_bytes_arrive() {
        for (text, expected) in [
            (&b""[..], vec![]),
            (b"\n", vec![&b""[..]]),
            (b"a\nbc\n", vec![b"a", b"bc"]),
            (b"a\n\n\nlast", vec![b"a", b"", b"", b"last"]),
            (b"\xff\x00\r\nx", vec![b"\xff\x00\r", b"x"]),
        ] {
            for piece_bytes in 1..=text.len().max(1) {
                let mut source = BufReader::with_capacity(piece_bytes, text);
                let mut line = Vec::new();
                let mut lines = Vec::new();
                while next_line(&mut source, &mut line, b"\n", 4).await.expect("a line") {
                    lines.push(line.clone());
                }
                assert_eq!(lines, expected, "{piece_bytes}");
            }
        }
    }

    #[tokio::test]
    async fn an_endless_line_is_refused_before_it_fills_the_memory() {
        let mut line = Vec::new();
        let error = next_line(&[b'x'; 1000][..], &mut line, b"\n", 100).await.expect_err("too long");
        assert!(error.to_string().contains("100 bytes"), "{error}");
        assert_eq!(line.len(), 101);
    }

    #[test]
    fn a_key_ends_at_the_first_separator() {
        assert_eq!(split_key(b"k:v:w", b":"), Some((&b"k"[..], &b"v:w"[..])));
        assert_eq!(split_key(b"k=>v", b"=>"), Some((&b"k"[..], &b"v"[..])));
        assert_eq!(split_key(b":v", b":"), Some((&b""[..], &b"v"[..])));
        assert_eq!(split_key(b"kv", b":"), None);
    }
}
