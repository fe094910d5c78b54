//! The `search` parameter, which looks for a text in upper or lower case.
//!
//! We first look in the bytes as they are. If they are JSON, we then look in its normal form, which has no escapes and
//! no whitespace between tokens, so that it doesn't matter which library wrote it. In that form, punctuation outside of
//! strings is replaced by markers. That is why `1, 2` finds the array `[1,2]` but not the string `"1,2"`.
//! Finally, we search the strings that hold JSON themselves in the same way, because envelopes and logs often have them.

use super::json::{self, NotJson, Token, Tokens, WHITESPACE};
use super::pacer::Pacer;

/// JSON's punctuation, and the marker for each character. Unicode reserves these for a program's internal use.
const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ':', ','];
const MARKERS: [char; 6] = ['\u{fdd0}', '\u{fdd1}', '\u{fdd2}', '\u{fdd3}', '\u{fdd4}', '\u{fdd5}'];
/// The bytes that are converted to lower case and searched in one step.
const STEP_BYTES: usize = 32 * 1024;
/// The levels of JSON inside of strings that are searched, and the size of such a string, which has to be copied.
const EMBEDDED_DEPTH_MAX: usize = 3;
const EMBEDDED_BYTES_MAX: usize = 1024 * 1024;

/// A text to search for.
#[derive(Debug)]
pub(super) struct Search {
    /// The text in lower case.
    plain: [String; 1],
    /// What the text can look like in the normal form. We can't tell whether it starts inside of a string, outside of
    /// one, or is a string's content with its quotes and backslashes already unescaped.
    normal: Vec<String>,
}

/// The most recent part of a text in lower case, which lets us search a huge value without copying all of it.
struct Window<'a> {
    needles: &'a [String],
    pacer: &'a mut Pacer,
    text: String,
    is_found: bool,
}

impl Search {
    pub(super) fn new(text: &str) -> Self {
        let mut normal = vec![lower_case(text), normalize(text, true), normalize(text, false)];
        normal.sort();
        normal.dedup();
        Self { plain: [lower_case(text)], normal }
    }

    /// Returns whether a key or a value contains the text.
    pub(super) async fn finds(&self, bytes: &[u8], pacer: &mut Pacer) -> bool {
        self.finds_after(&[], bytes, 0, pacer).await
    }

    /// Returns whether a header contains the text, in the form `name=value`.
    pub(super) async fn finds_header(&self, name: &[u8], value: Option<&[u8]>, pacer: &mut Pacer) -> bool {
        self.finds_after(&[name, b"="], value.unwrap_or_default(), 0, pacer).await
    }

    /// Returns whether the content of a JSON string contains the text once it is unescaped.
    pub(super) async fn finds_in_string(&self, content: &str, pacer: &mut Pacer) -> bool {
        let mut window = Window::new(&self.plain, pacer);
        window.push_escaped(content).await;
        window.has_match()
    }

    async fn finds_after(&self, prefix: &[&[u8]], bytes: &[u8], depth: usize, pacer: &mut Pacer) -> bool {
        let mut window = Window::new(&self.plain, pacer);
        window.push_bytes(prefix).await;
        window.push_bytes(&[bytes]).await;
        if window.has_match() {
            return true;
        }

        // Unless one side has an escape or the text has punctuation, the normal form has no further matches.
        if self.normal.len() == 1 && !bytes.contains(&b'\\') {
            return false;
        }
        if let Some(text) = json::text_of(bytes) {
            let mut window = Window::new(&self.normal, pacer);
            window.push_bytes(prefix).await;
            let is_json = window.push_json(text).await.is_ok();
            if window.has_match() || self.finds_embedded(text, depth, pacer).await {
                return true;
            }
            if is_json {
                return false;
            }
        }

        // The JSON may be part of something else, such as a log line.
        match str::from_utf8(bytes) {
            Ok(text) if text.contains('"') && text.contains('\\') => self.finds_in_string(text, pacer).await,
            _ => false,
        }
    }

    /// Returns whether the text is in JSON that is itself encoded as one of the strings of a JSON text.
    async fn finds_embedded(&self, text: &str, depth: usize, pacer: &mut Pacer) -> bool {
        if depth == EMBEDDED_DEPTH_MAX || !has_escaped_quote(text) {
            return false;
        }

        let mut tokens = Tokens::new(text);
        while let Ok(Some(token)) = tokens.read() {
            pacer.count(token.bytes()).await;
            let Token::String(content) = token else { continue };
            if content.len() <= EMBEDDED_BYTES_MAX && has_escaped_quote(content) {
                let embedded = String::from_iter(json::unescaped(content));
                if Box::pin(self.finds_after(&[], embedded.as_bytes(), depth + 1, pacer)).await {
                    return true;
                }
            }
        }
        false
    }
}

fn has_escaped_quote(text: &str) -> bool {
    text.contains(r#"\""#) || text.contains(r"\u0022")
}

/// Returns the normal form of a fragment of JSON.
fn normalize(mut fragment: &str, mut is_in_string: bool) -> String {
    let mut normal = String::new();
    while let Some((character, rest)) = json::split_character(fragment) {
        is_in_string ^= fragment.starts_with('"');
        fragment = rest;
        if is_in_string || !PUNCTUATION.contains(&character) {
            normal.push(character);
            continue;
        }
        normal.truncate(normal.trim_end_matches(WHITESPACE).len());
        normal.push(marker(character));
        fragment = fragment.trim_start_matches(WHITESPACE);
    }
    lower_case(&normal)
}

fn marker(punctuation: char) -> char {
    PUNCTUATION.iter().position(|&one| one == punctuation).map_or(punctuation, |index| MARKERS[index])
}

fn lower_case(text: &str) -> String {
    let mut lower = String::new();
    push_lower_case(&mut lower, text);
    lower
}

/// Appends a text in lower case. Greek's final sigma becomes an ordinary one, because a part of a text doesn't show
/// where its words end.
fn push_lower_case(lower: &mut String, text: &str) {
    if text.is_ascii() {
        let start = lower.len();
        lower.push_str(text);
        lower[start..].make_ascii_lowercase();
    } else {
        lower.extend(text.chars().flat_map(char::to_lowercase).map(|one| if one == 'ς' { 'σ' } else { one }));
    }
}

impl<'a> Window<'a> {
    fn new(needles: &'a [String], pacer: &'a mut Pacer) -> Self {
        Self { needles, pacer, text: String::with_capacity(256), is_found: false }
    }

    /// Appends the normal form of a JSON text.
    async fn push_json(&mut self, text: &str) -> Result<(), NotJson> {
        let mut tokens = Tokens::new(text);
        while let Some(token) = tokens.read()? {
            match token {
                Token::Open(one) | Token::Close(one) | Token::Separator(one) => self.text.push(marker(one)),
                Token::Key(content) | Token::String(content) => {
                    self.text.push('"');
                    self.push_escaped(content).await;
                    self.text.push('"');
                }
                Token::Literal(literal) => self.push(literal).await,
            }
            self.slide();
            self.pacer.count(1).await;
        }
        Ok(())
    }

    /// Appends the content of a JSON string.
    async fn push_escaped(&mut self, mut content: &str) {
        loop {
            let (plain, escape) = content.split_at(content.find('\\').unwrap_or(content.len()));
            self.push(plain).await;
            let Some((character, rest)) = json::split_character(escape) else { return };
            self.push(character.encode_utf8(&mut [0; 4])).await;
            content = rest;
        }
    }

    /// Appends bytes, with U+FFFD in place of those that are not UTF-8.
    async fn push_bytes(&mut self, parts: &[&[u8]]) {
        for part in parts {
            // This check is much faster than splitting the bytes into chunks.
            if let Ok(text) = str::from_utf8(part) {
                self.push(text).await;
                continue;
            }
            for chunk in part.utf8_chunks() {
                self.push(chunk.valid()).await;
                if !chunk.invalid().is_empty() {
                    self.push("\u{fffd}").await;
                }
            }
        }
    }

    async fn push(&mut self, mut text: &str) {
        while !text.is_empty() {
            let (step, rest) = text.split_at(text.floor_char_boundary(STEP_BYTES));
            push_lower_case(&mut self.text, step);
            self.slide();
            self.pacer.count(step.len()).await;
            text = rest;
        }
    }

    /// Searches a full window, and keeps only the end of it, where a match may have begun.
    fn slide(&mut self) {
        if self.text.len() < 2 * STEP_BYTES {
            return;
        }
        self.is_found = self.has_match();
        let kept = self.needles.iter().map(String::len).max().unwrap_or(0);
        self.text.drain(..self.text.floor_char_boundary(self.text.len().saturating_sub(kept)));
    }

    /// Returns whether anything that was appended so far contains a needle.
    fn has_match(&self) -> bool {
        self.is_found || self.needles.iter().any(|needle| self.text.contains(needle))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::records::testing::{ascii_json, run};

    fn finds(text: &str, bytes: impl AsRef<[u8]>) -> bool {
        run(Search::new(text).finds(bytes.as_ref(), &mut Pacer::new()))
    }

    #[test]
    fn json_is_found_however_it_was_written() {
        for (text, value) in [
            ("Zoë", r#"{"name": "Zo\u00eb"}"#),
            ("zoë", r#"{"name": "ZO\u00CB"}"#),
            ("Zoë", r#"{"Zo\u00eb": 1}"#),
            ("Zoë", r#""Zo\u00eb""#),
            ("Zoë", "\u{feff} \n[\"Zo\\u00eb\"]"),
            ("Zoë", "\0\0\0\0\u{7}[\"Zo\\u00eb\"]"),
            ("Zoë", r#"{"ratio": NaN, "half": "\ud83d", "name": "Zo\u00eb"}"#),
            (r"Zo\u00eb", r#"{"name": "Zo\u00eb"}"#),
            (r"Zo\u00eb", r#"{"name": "Zoë"}"#),
            ("a🚀b", r#"["a\ud83d\uDE80b"]"#),
            ("https://a/b", r#"["https:\/\/a\/b"]"#),
            ("O'Brien <x>", r#"["O\u0027Brien \u003cx\u003e"]"#),
            (r#"say "a, b""#, r#"["say \"a, b\""]"#),
            (r"C:\new", r#"["C:\\new"]"#),
            (r#""city":"Osaka""#, r#"{"city": "Osaka"}"#),
            (r#""city": "Osaka""#, r#"{"city":"Osaka"}"#),
            (r#"city" : "New York"#, "{\r\n\t\"city\":\t\"New York\"\r\n}"),
            (r#"{"a":[1,2],"b":{}}"#, "{\n  \"a\": [\n    1,\n    2\n  ],\n  \"b\": { }\n}"),
            (r#""a": "\"", "b": "x, ë""#, r#"{"a":"\"","b":"x, \u00eb"}"#),
            (r#""a": "\\", "b""#, r#"{"a":"\\","b":1}"#),
            (r#"a": 1"#, r#"{"a": 1, "cut"#),
            (r#""city":"Osaka""#, "{\"city\": \"Osaka\"}\0"),
            ("Zoë", r#"INFO {"name": "Zo\u00eb"}"#),
            ("Zoë", "{}\n[\"Zo\\u00eb\"]"),
            ("ΟΣ", "ΟΣΟ"),
            ("Zoë", r#"{"body": "{\"name\": \"Zo\\u00eb\"}"}"#),
            (r#""city":"Osaka""#, r#"{"body": "{\u0022city\u0022: \u0022Osaka\u0022}"}"#),
            ("Zoë", r#"{"log": "INFO {\"name\": \"Zo\\u00eb\"}\n"}"#),
            ("Zoë", r#""\"[\\\"Zo\\\\u00eb\\\"]\"""#),
        ] {
            assert!(finds(text, value), "{text} in {value}");
        }
    }

    #[test]
    fn strings_and_other_text_keep_their_spaces_and_backslashes() {
        for (text, value) in [
            ("NewYork", r#"["New York\n"]"#),
            ("New York", r#"["NewYork\n"]"#),
            ("a, b", r#"["a,b"]"#),
            ("a,b", r#"["a, b"]"#),
            ("12", r#"[1, 2, "\n"]"#),
            ("Zoë", r#"["Zo\\u00eb"]"#),
            ("Zoë", r"Zo\u00eb"),
            ("a, b", r#"["[\"a,b\"]"]"#),
            ("1,2", "not JSON: [1, 2]"),
            ("\u{eb}", r#"["\u+0eb"]"#),
        ] {
            assert!(!finds(text, value), "{text} in {value}");
        }
    }

    #[test]
    fn a_header_is_searched_as_its_name_and_its_json() {
        for text in ["zoë", r#"who={"name":"Zoë"}"#] {
            let value = br#"{"name": "Zo\u00eb"}"#;
            assert!(run(Search::new(text).finds_header(b"Who", Some(value), &mut Pacer::new())), "{text}");
        }
    }

    #[test]
    fn a_match_is_found_across_the_edge_of_the_window_and_at_any_depth() {
        for length in 2 * STEP_BYTES - 12..2 * STEP_BYTES + 2 {
            let padding = "x".repeat(length);
            assert!(finds("Zoë Z", format!("{padding}Zoë Z{padding}")), "{length}");
            assert!(finds("Zoë Z", format!(r#"["{padding}Zo\u00eb Z{padding}"]"#)), "{length}");
        }
        assert!(finds("Zoë", format!(r#"{}"Zo\u00eb"{}"#, "[".repeat(100_000), "]".repeat(100_000))));
    }

    proptest! {
        #[test]
        fn any_part_of_the_bytes_is_found(bytes: Vec<u8>, skipped in 0..50_usize, taken in 1..9_usize) {
            let text: String = String::from_utf8_lossy(&bytes).chars().skip(skipped).take(taken).collect();
            prop_assert!(finds(&text, &bytes));
        }

        #[test]
        fn any_string_is_found_in_escaped_json(key: String, text: String) {
            let value = serde_json::json!({ key: [text] });
            prop_assert!(finds(&text, ascii_json(&value)));
            let compact = value.to_string();
            prop_assert!(finds(&compact, ascii_json(&value)));
            prop_assert!(finds(&ascii_json(&value), &compact));
        }
    }
}
