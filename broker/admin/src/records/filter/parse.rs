//! The syntax of a filter, which is one or more of `PATH OPERATOR VALUE`, joined by `and`.

use super::condition::{Comparison, Condition, Step, Test, Value};
use crate::limits::{FILTER_BYTES_MAX, FILTER_CONDITION_COUNT_MAX};
use crate::records::decimal::Decimal;
use crate::records::json::{self, WHITESPACE};
use crate::records::search::Search;

/// The operators that are symbols. Each comes before those that it starts with.
const COMPARISONS: [(&str, Comparison); 7] = [
    ("==", Comparison::Equal),
    ("=", Comparison::Equal),
    ("!=", Comparison::NotEqual),
    ("<=", Comparison::LessOrEqual),
    ("<", Comparison::Less),
    (">=", Comparison::GreaterOrEqual),
    (">", Comparison::Greater),
];
const OPERATOR_CHARACTERS: [char; 4] = ['=', '!', '<', '>'];
const QUOTES: [char; 2] = ['"', '\''];
/// The length of the excerpt that an error quotes.
const EXCERPT_BYTES_MAX: usize = 40;

/// The part of a filter that has not been parsed yet.
struct Parser<'a> {
    rest: &'a str,
}

/// Parses a filter. The error says what was expected and where.
pub(super) fn conditions(text: &str) -> Result<Vec<Condition>, String> {
    if text.len() > FILTER_BYTES_MAX {
        return Err(format!("expected at most {FILTER_BYTES_MAX} bytes, but found {}", text.len()));
    }
    if text.contains(|character: char| character.is_ascii_control() && !WHITESPACE.contains(&character)) {
        return Err(r#"expected control characters to be escaped, as in "\u0001""#.to_owned());
    }

    let mut parser = Parser { rest: text };
    let mut conditions = Vec::new();
    loop {
        conditions.push(Condition { path: parser.path()?, test: parser.test()? });
        if parser.rest.trim_start().is_empty() {
            return Ok(conditions);
        }
        if !parser.take_word("and") {
            return Err(parser.expected("\"and\" or the end of the filter"));
        }
        if conditions.len() == FILTER_CONDITION_COUNT_MAX {
            return Err(format!("expected at most {FILTER_CONDITION_COUNT_MAX} conditions"));
        }
    }
}

impl<'a> Parser<'a> {
    fn path(&mut self) -> Result<Vec<Step>, String> {
        self.rest = self.rest.trim_start();
        // JSONPath starts with this.
        self.take("$.");
        let mut path = Vec::new();
        loop {
            if self.take("[") {
                path.push(self.subscript()?);
            } else if path.is_empty() || self.take(".") {
                path.push(self.name()?);
            } else {
                return Ok(path);
            }
        }
    }

    fn name(&mut self) -> Result<Step, String> {
        let name = self.take_until(|one| one.is_whitespace() || ".[]\"'".contains(one) || is_operator(one));
        if name.is_empty() {
            return Err(self.expected(r#"the name of a field, such as city or ["first name"]"#));
        }
        Ok(Step::Key(name.to_owned()))
    }

    /// Parses what follows a `[`.
    fn subscript(&mut self) -> Result<Step, String> {
        let step = if self.rest.starts_with(QUOTES) {
            Step::Key(self.quoted()?)
        } else {
            let index = self.take_until(|one| !one.is_ascii_digit()).parse();
            Step::Index(index.map_err(|_| self.expected(r#"an index or a quoted name, as in [0] or ["first name"]"#))?)
        };
        if self.take("]") { Ok(step) } else { Err(self.expected("a closing ]")) }
    }

    /// Parses an operator and its value.
    fn test(&mut self) -> Result<Test, String> {
        if self.take_word("contains") {
            let (Value::Number(text) | Value::Text(text) | Value::Word(text)) = self.value()?;
            return Ok(Test::Contains(Search::new(&text)));
        }

        self.rest = self.rest.trim_start();
        let Some((symbol, comparison)) = COMPARISONS.into_iter().find(|(symbol, _)| self.take(symbol)) else {
            return Err(self.expected("an operator (=, !=, >, >=, <, <= or contains)"));
        };
        match self.value()? {
            Value::Word(word) if !matches!(comparison, Comparison::Equal | Comparison::NotEqual) => {
                Err(format!("expected a number or a string after {symbol}, but found {word}"))
            }
            value => Ok(Test::Compare(comparison, value)),
        }
    }

    fn value(&mut self) -> Result<Value, String> {
        self.rest = self.rest.trim_start();
        if self.rest.starts_with(QUOTES) {
            return self.quoted().map(Value::Text);
        }
        if self.rest.starts_with(is_operator) {
            return Err(self.expected("a value (in quotes if it starts with a symbol)"));
        }

        let start = self.rest;
        while !self.rest.trim_start().is_empty() && self.after_word("and").is_none() {
            // As bare words, the second half of `a = 1 or b = 2` or `a = 1, b = 2` would silently match nothing.
            let joined = ["or", "||", "&&"].into_iter().find_map(|word| self.after_word(word));
            if self.rest.len() < start.len() && starts_with_condition(joined.unwrap_or(self.rest)) {
                return Err(self.expected("\"and\", which is the only way to join conditions"));
            }
            self.rest = self.rest.trim_start();
            self.take_until(char::is_whitespace);
        }
        match start.strip_suffix(self.rest).unwrap_or_default() {
            "" => Err(self.expected("a value")),
            word @ ("true" | "false" | "null") => Ok(Value::Word(word.to_owned())),
            number if is_number(number) => Ok(Value::Number(number.to_owned())),
            text => Ok(Value::Text(text.to_owned())),
        }
    }

    /// Parses a string in single or double quotes, which can have JSON's escapes and `\'`.
    fn quoted(&mut self) -> Result<String, String> {
        let Some((mut content, rest)) = json::split_quoted(self.rest) else {
            self.rest = "";
            return Err(self.expected("a closing quote"));
        };
        self.rest = rest;

        let mut text = String::new();
        while let Some((character, rest)) = json::split_character(content) {
            if !content.starts_with("\\'") {
                text.push(character);
            }
            content = rest;
        }
        Ok(text)
    }

    fn take(&mut self, symbol: &str) -> bool {
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn take_word(&mut self, word: &str) -> bool {
        self.after_word(word).map(|rest| self.rest = rest).is_some()
    }

    fn take_until(&mut self, is_end: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(is_end).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    /// Returns what follows the next word if it is this one, in upper or lower case.
    fn after_word(&self, word: &str) -> Option<&'a str> {
        let (next, rest) = self.rest.trim_start().split_at_checked(word.len())?;
        let is_whole = rest.chars().next().is_none_or(|one| one.is_whitespace() || QUOTES.contains(&one));
        (is_whole && next.eq_ignore_ascii_case(word)).then_some(rest)
    }

    fn expected(&self, what: &str) -> String {
        let rest = self.rest.trim();
        match rest.split_at(rest.floor_char_boundary(EXCERPT_BYTES_MAX)) {
            ("", _) => format!("expected {what}, but the filter ends"),
            (excerpt, "") => format!("expected {what}, but found `{excerpt}`"),
            (excerpt, _) => format!("expected {what}, but found `{excerpt}...`"),
        }
    }
}

fn is_operator(character: char) -> bool {
    OPERATOR_CHARACTERS.contains(&character)
}

fn starts_with_condition(text: &str) -> bool {
    let mut parser = Parser { rest: text };
    parser.path().is_ok() && (parser.take_word("contains") || parser.rest.trim_start().starts_with(is_operator))
}

/// Returns whether a bare value is a number. One with a leading zero or plus is not, because it is more likely a postal
/// code or a phone number.
fn is_number(text: &str) -> bool {
    !matches!(text.as_bytes(), [b'+', ..] | [b'0', b'0'..=b'9', ..]) && Decimal::parse(text).is_some()
}
