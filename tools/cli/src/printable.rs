//! Makes text from other programs safe for a terminal or a log. Clients choose the names of groups, clients and
//! members, and the values of settings. These must not start a line, move the cursor, change the order of a line, or
//! hide in it.
//!
//! The escapes are those of JSON, so a line of JSON keeps its meaning, and escaping twice changes nothing. Pure.

use std::fmt::{self, Write};

/// Escapes each character that is invisible or controls the terminal.
pub(crate) fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    Escaping(&mut escaped).write_str(text).expect("a string takes any text");
    escaped
}

/// Does the same, but keeps the line breaks and tabs that lay out a text.
pub(crate) fn printable_lines(text: &str) -> String {
    let line = |line: &str| Vec::from_iter(line.split('\t').map(printable)).join("\t");
    Vec::from_iter(text.split('\n').map(line)).join("\n")
}

/// A writer that makes everything [`printable`] on its way to another writer.
pub(crate) struct Escaping<W>(pub(crate) W);

impl<W: Write> Write for Escaping<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for char in text.chars() {
            match char {
                '\n' => self.0.write_str("\\n")?,
                _ if is_printable(char) => self.0.write_char(char)?,
                _ => char.encode_utf16(&mut [0; 2]).iter().try_for_each(|unit| write!(self.0, "\\u{unit:04x}"))?,
            }
        }
        Ok(())
    }
}

/// Returns whether a character is visible and has no other effect. Unprintable are control characters (C0, C1, DEL),
/// line separators, and format characters (category Cf): those that change the direction of text, and those without a
/// width.
fn is_printable(char: char) -> bool {
    !(char.is_control()
        || matches!(
            char,
            '\u{ad}'
                | '\u{34f}'
                | '\u{600}'..='\u{605}'
                | '\u{61c}'
                | '\u{6dd}'
                | '\u{70f}'
                | '\u{890}'..='\u{891}'
                | '\u{8e2}'
                | '\u{115f}'..='\u{1160}'
                | '\u{17b4}'..='\u{17b5}'
                | '\u{180b}'..='\u{180f}'
                | '\u{200b}'..='\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{3164}'
                | '\u{fe00}'..='\u{fe0f}'
                | '\u{feff}'
                | '\u{ffa0}'
                | '\u{fff9}'..='\u{fffb}'
                | '\u{110bd}'
                | '\u{110cd}'
                | '\u{13430}'..='\u{1343f}'
                | '\u{1bca0}'..='\u{1bca3}'
                | '\u{1d173}'..='\u{1d17a}'
                | '\u{e0000}'..='\u{e0fff}'
        ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_and_invisible_characters_are_escaped_as_in_json_and_words_are_kept() {
        for (text, shown) in [
            ("billing \u{1b}[2J\r\n\u{7}", r"billing \u001b[2J\u000d\n\u0007"),
            ("c1 \u{9b}31m\u{7f}", r"c1 \u009b31m\u007f"),
            ("a\u{202e}b\u{2066}c\u{200e}d\u{61c}e", r"a\u202eb\u2066c\u200ed\u061ce"),
            ("a\u{200b}b\u{200d}c\u{feff}d\u{2060}e\u{ad}f", r"a\u200bb\u200dc\ufeffd\u2060e\u00adf"),
            ("line\u{2028}break\u{e0041}", r"line\u2028break\udb40\udc41"),
        ] {
            assert_eq!(printable(text), shown);
            assert_eq!(serde_json::from_str::<String>(&format!("\"{shown}\"")).unwrap(), text);
        }
        for text in ["orders", "Größe", "中文", "ก็", "e\u{301}", "🦉", "a b", "\u{5e9}\u{5dc}"] {
            assert_eq!(printable(text), text);
        }
    }
}
