//! Reads a file in the format of Java's `Properties`, such as Kafka's `server.properties`. Knows no setting.

use std::path::Path;

use anyhow::{Context, Result, anyhow};

use crate::config::file::{Entry, cannot_read};

/// Returns whether a configuration file is in Kafka's format.
pub(in crate::config) fn is_properties(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "properties")
}

/// Reads all values of a file, in the order of their lines.
pub(super) fn read(path: &Path) -> Result<Vec<Entry>> {
    let bytes = std::fs::read(path).with_context(|| cannot_read(path))?;
    Ok(parse(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}')))
}

/// Reads the keys and values of a client's file.
pub(crate) fn read_properties(path: &Path) -> Result<Vec<(String, String)>> {
    let entries = read(path).map_err(|error| anyhow!("cannot read {}: {}", path.display(), error.root_cause()))?;
    Ok(entries.into_iter().map(|entry| (entry.key, entry.text)).collect())
}

fn parse(text: &str) -> Vec<Entry> {
    let mut entries = Vec::new();
    let mut lines = text.lines().map(str::trim_start).zip(1..);
    while let Some((first, line)) = lines.next() {
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = first.to_owned();
        while whole.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            whole.pop();
            whole.push_str(lines.next().map_or("", |(next, _)| next));
        }
        let (key, rest) = whole.split_at(whole.find(['=', ':', ' ', '\t']).unwrap_or(whole.len()));
        let rest = rest.trim_start();
        let text = unescaped(rest.strip_prefix(['=', ':']).unwrap_or(rest)).trim().to_owned();
        entries.push(Entry { key: key.to_owned(), text, line });
    }
    entries
}

fn unescaped(text: &str) -> String {
    let mut letters = text.chars();
    let next = || match letters.next()? {
        '\\' => Some(match letters.next()? {
            't' => '\t',
            'n' => '\n',
            'r' => '\r',
            'u' => {
                let digits: String = letters.by_ref().take(4).collect();
                u32::from_str_radix(&digits, 16).ok().and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER)
            }
            other => other,
        }),
        letter => Some(letter),
    };
    std::iter::from_fn(next).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_escapes_and_continued_lines_are_those_of_java() {
        let entries = parse("# a\\\n! b\r\n a = x\\:1 \r\nb:2\nc 3\nd=4,\\\n   5\ne=\\u00e9\\\\\nf\ng=\\");
        let seen: Vec<_> = entries.iter().map(|entry| (&*entry.key, &*entry.text, entry.line)).collect();
        let expected = [("a", "x:1", 3), ("b", "2", 4), ("c", "3", 5), ("d", "4,5", 6), ("e", "é\\", 8), ("f", "", 9)];
        assert_eq!(seen, [&expected[..], &[("g", "", 10)]].concat());
    }
}
