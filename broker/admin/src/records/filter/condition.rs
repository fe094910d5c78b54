//! One condition of a filter, and how it compares a field with its value.

use std::cmp::Ordering;

use crate::records::decimal::Decimal;
use crate::records::json::{self, Token};
use crate::records::pacer::Pacer;
use crate::records::search::Search;

/// A path and the test that a field at this path must pass.
#[derive(Debug)]
pub(super) struct Condition {
    pub(super) path: Vec<Step>,
    pub(super) test: Test,
}

/// One part of a path.
#[derive(Debug)]
pub(super) enum Step {
    Key(String),
    Index(usize),
}

/// An operator with its value.
#[derive(Debug)]
pub(super) enum Test {
    Compare(Comparison, Value),
    Contains(Search),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// The right side of a comparison.
#[derive(Debug)]
pub(super) enum Value {
    Number(String),
    Text(String),
    /// `true`, `false` or `null`.
    Word(String),
}

impl Condition {
    /// Returns whether an array at the end of the path is tested element by element. The exception is `!= null`, which
    /// people use to ask whether a field is set, and which therefore has to match an empty array.
    pub(super) fn applies_to_elements(&self) -> bool {
        !matches!(&self.test, Test::Compare(Comparison::NotEqual, Value::Word(word)) if word == "null")
    }

    /// Returns whether the field that starts with this token passes the test.
    pub(super) async fn accepts(&self, field: Token<'_>, pacer: &mut Pacer) -> bool {
        pacer.count(field.bytes()).await;
        match (&self.test, field) {
            (Test::Compare(comparison, value), _) => {
                let (Value::Number(text) | Value::Text(text) | Value::Word(text)) = value;
                pacer.count(text.len()).await;
                comparison.accepts(order(field, value))
            }
            (Test::Contains(_), Token::Literal("null")) => false,
            (Test::Contains(search), Token::String(text) | Token::Literal(text)) => {
                search.finds_in_string(text, pacer).await
            }
            (Test::Contains(_), _) => false,
        }
    }
}

impl Comparison {
    fn accepts(self, order: Option<Ordering>) -> bool {
        let Some(order) = order else { return self == Self::NotEqual };
        match self {
            Self::Equal => order.is_eq(),
            Self::NotEqual => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::LessOrEqual => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::GreaterOrEqual => order.is_ge(),
        }
    }
}

/// Compares a field with a value, numerically if either is a number. Returns `None` if they can't be compared.
fn order(field: Token<'_>, value: &Value) -> Option<Ordering> {
    match (field, value) {
        (Token::String(field), Value::Text(text)) => Some(json::unescaped(field).cmp(text.chars())),
        (Token::Literal(field), Value::Word(word)) => (field == word).then_some(Ordering::Equal),
        // Python programmers write `True` and `None`.
        (Token::Literal(field @ ("true" | "false" | "null")), Value::Text(text)) => {
            let is_same = matches!((field, text.as_str()), ("true", "True") | ("false", "False") | ("null", "None"));
            is_same.then_some(Ordering::Equal)
        }
        (Token::String(field) | Token::Literal(field), Value::Number(number) | Value::Text(number)) => {
            Some(Decimal::parse(field)?.compare(Decimal::parse(number)?))
        }
        _ => None,
    }
}
