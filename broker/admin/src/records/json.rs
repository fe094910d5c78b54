//! Reads the JSON in a record one token at a time. We can't use `serde_json` here, because a scan has to yield in the
//! middle of a large value, accept any depth, and compare numbers with all their digits.
//!
//! Besides standard JSON, this accepts what producers write in practice: a byte order mark, Python's `NaN` and
//! `Infinity`, and strings with control characters or broken escapes.

use ouzel_schemas::split_payload;

use super::decimal::Decimal;

/// The characters that JSON allows between tokens.
pub(super) const WHITESPACE: [char; 4] = [' ', '\t', '\n', '\r'];

/// A token. Keys and strings are given without their quotes, but still with their escapes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    /// `{` or `[`.
    Open(char),
    /// `}` or `]`.
    Close(char),
    /// `:` or `,`.
    Separator(char),
    Key(&'a str),
    String(&'a str),
    /// A number, `true`, `false` or `null`.
    Literal(&'a str),
}

/// The error for a text that is not JSON.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NotJson;

/// A reader that checks the syntax as it goes. It needs one byte of memory for each open object or array.
pub(super) struct Tokens<'a> {
    rest: &'a str,
    /// The closing brackets of the open objects and arrays.
    closers: Vec<u8>,
    expected: Expected,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Value,
    ValueOrClose,
    Key,
    KeyOrClose,
    Colon,
    CommaOrClose,
}

/// Returns the text of a key or a value if it starts like a JSON object, array or string. Skips a schema id, because a
/// payload with a JSON Schema can be read without that schema.
pub(super) fn text_of(bytes: &[u8]) -> Option<&str> {
    let bytes = split_payload(bytes).map_or(bytes, |(_, payload)| payload);
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).trim_ascii_start();
    if !matches!(bytes.first(), Some(b'{' | b'[' | b'"')) {
        return None;
    }
    str::from_utf8(bytes).ok()
}

/// Returns the characters that the content of a string stands for.
pub(super) fn unescaped(mut text: &str) -> impl Iterator<Item = char> {
    std::iter::from_fn(move || {
        let (character, rest) = split_character(text)?;
        text = rest;
        Some(character)
    })
}

/// Splits off the first character or escape. A backslash that starts no valid escape stands for itself.
pub(super) fn split_character(text: &str) -> Option<(char, &str)> {
    let mut characters = text.chars();
    let first = characters.next()?;
    let after_first = characters.as_str();
    if first != '\\' {
        return Some((first, after_first));
    }

    let character = match characters.next() {
        Some(same @ ('"' | '\\' | '/')) => same,
        Some('b') => '\u{8}',
        Some('f') => '\u{c}',
        Some('n') => '\n',
        Some('r') => '\r',
        Some('t') => '\t',
        _ => return split_unicode_escape(text).or(Some((first, after_first))),
    };
    Some((character, characters.as_str()))
}

/// Splits off `\uXXXX`, or two of them if they are a surrogate pair. Half a pair becomes U+FFFD.
fn split_unicode_escape(text: &str) -> Option<(char, &str)> {
    let (first, rest) = split_code_unit(text)?;
    if let Some(character) = char::from_u32(first.into()) {
        return Some((character, rest));
    }
    if let Some((second, rest)) = split_code_unit(rest)
        && let Some(Ok(character)) = char::decode_utf16([first, second]).next()
    {
        return Some((character, rest));
    }
    Some((char::REPLACEMENT_CHARACTER, rest))
}

fn split_code_unit(text: &str) -> Option<(u16, &str)> {
    let (digits, rest) = text.strip_prefix("\\u")?.split_at_checked(4)?;
    if digits.starts_with('+') {
        return None;
    }
    Some((u16::from_str_radix(digits, 16).ok()?, rest))
}

/// Splits a text that starts with a quote into the content of that string and what follows its closing quote.
pub(super) fn split_quoted(text: &str) -> Option<(&str, &str)> {
    let bytes = text.as_bytes();
    let quote = *bytes.first()?;
    let mut end = 1;
    loop {
        match *bytes.get(end)? {
            b'\\' => end += 2,
            byte if byte == quote => return Some((text.get(1..end)?, text.get(end + 1..)?)),
            _ => end += 1,
        }
    }
}

impl Token<'_> {
    /// Returns about how many bytes of the text the token covers.
    pub(super) fn bytes(self) -> usize {
        match self {
            Self::Open(_) | Self::Close(_) | Self::Separator(_) => 1,
            Self::Key(text) | Self::String(text) | Self::Literal(text) => text.len(),
        }
    }
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { rest: text, closers: Vec::new(), expected: Expected::Value }
    }

    /// Returns the next token, or `None` at the end of a complete value.
    pub(super) fn read(&mut self) -> Result<Option<Token<'a>>, NotJson> {
        self.rest = self.rest.trim_ascii_start();
        let closer = self.closers.last().copied();
        let Some(&first) = self.rest.as_bytes().first() else {
            return if closer.is_none() && self.expected == Expected::CommaOrClose { Ok(None) } else { Err(NotJson) };
        };

        let (token, expected) = match (self.expected, first) {
            (Expected::Value | Expected::ValueOrClose, b'{') => {
                self.closers.push(b'}');
                (Token::Open(self.punctuation()?), Expected::KeyOrClose)
            }
            (Expected::Value | Expected::ValueOrClose, b'[') => {
                self.closers.push(b']');
                (Token::Open(self.punctuation()?), Expected::ValueOrClose)
            }
            (Expected::ValueOrClose | Expected::KeyOrClose | Expected::CommaOrClose, _) if closer == Some(first) => {
                self.closers.pop();
                (Token::Close(self.punctuation()?), Expected::CommaOrClose)
            }
            (Expected::Value | Expected::ValueOrClose, b'"') => (Token::String(self.string()?), Expected::CommaOrClose),
            (Expected::Value | Expected::ValueOrClose, _) => (Token::Literal(self.literal()?), Expected::CommaOrClose),
            (Expected::Key | Expected::KeyOrClose, b'"') => (Token::Key(self.string()?), Expected::Colon),
            (Expected::Colon, b':') => (Token::Separator(self.punctuation()?), Expected::Value),
            (Expected::CommaOrClose, b',') if closer.is_some() => {
                let expected = if closer == Some(b'}') { Expected::Key } else { Expected::Value };
                (Token::Separator(self.punctuation()?), expected)
            }
            _ => return Err(NotJson),
        };
        self.expected = expected;
        Ok(Some(token))
    }

    fn punctuation(&mut self) -> Result<char, NotJson> {
        let mut characters = self.rest.chars();
        let first = characters.next().ok_or(NotJson)?;
        self.rest = characters.as_str();
        Ok(first)
    }

    fn string(&mut self) -> Result<&'a str, NotJson> {
        let (content, rest) = split_quoted(self.rest).ok_or(NotJson)?;
        self.rest = rest;
        Ok(content)
    }

    fn literal(&mut self) -> Result<&'a str, NotJson> {
        let end = self.rest.bytes().position(|byte| matches!(byte, b',' | b']' | b'}' | ..=b' '));
        let (literal, rest) = self.rest.split_at_checked(end.unwrap_or(self.rest.len())).ok_or(NotJson)?;
        let is_word = matches!(literal, "true" | "false" | "null" | "NaN" | "Infinity" | "-Infinity");
        if !is_word && Decimal::parse(literal).is_none() {
            return Err(NotJson);
        }
        self.rest = rest;
        Ok(literal)
    }
}
