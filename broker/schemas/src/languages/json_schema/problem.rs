//! The ways in which a reader can reject a writer's values, and how we explain them to the author of the new schema.

use serde_json::{Number, Value};

use super::super::{Difference, Direction};
use super::types::Types;

/// A problem, and its path from the schema that is being compared.
#[derive(Clone, PartialEq)]
pub(super) struct Finding {
    path: String,
    problem: Problem,
}

/// A reason why the reader may reject a value of the writer. `allowed` is from the reader, `written` from the writer.
#[derive(Clone, PartialEq)]
pub(super) enum Problem {
    /// The reader restricts a property that the writer's open object does not mention.
    OnlyReaderHasProperty,
    /// The writer has a property that the reader's closed object does not.
    OnlyWriterHasProperty,
    OnlyReaderIsClosed,
    OnlyReaderListsValues,
    Required,
    Dependency,
    Type {
        allowed: Types,
        written: Types,
    },
    Values(Vec<Value>),
    Bound {
        keyword: &'static str,
        allowed: Number,
        written: Option<Number>,
    },
    MultipleOf(Number),
    NoAlternative,
    SeveralAlternatives,
    Unevaluated(&'static str),
    /// The reader has a keyword that the writer does not have in the same form.
    Keyword(&'static str),
}

impl Finding {
    /// Puts the name of a property, or an index in brackets, in front of the path.
    pub(super) fn inside(self, parent: &str) -> Self {
        Self { path: join_path(parent, &self.path), ..self }
    }

    pub(super) fn describe(&self, direction: Direction) -> Difference {
        let path = if self.path.is_empty() { "(root)" } else { &self.path };
        Difference {
            path: path.to_owned(),
            problem: self.problem.text(direction),
            remedy: self.problem.remedy(direction),
        }
    }
}

impl From<Problem> for Finding {
    fn from(problem: Problem) -> Self {
        Self { path: String::new(), problem }
    }
}

impl Problem {
    fn text(&self, direction: Direction) -> String {
        let is_backward = direction == Direction::Backward;
        let [reader, writer] = if is_backward { ["new", "old"] } else { ["old", "new"] };
        let [adds, removes] = if is_backward { ["adds", "removes"] } else { ["removes", "adds"] };
        match self {
            Self::OnlyReaderHasProperty => format!(
                "the new schema {adds} this property, but the {writer} schema allows additional properties, so \
                 {writer} records may have it with a value that the {reader} schema rejects"
            ),
            Self::OnlyWriterHasProperty => format!(
                "the new schema {removes} this property, and the {reader} schema has `additionalProperties: false`, \
                 so it rejects {writer} records that have it"
            ),
            Self::OnlyReaderIsClosed => format!(
                "the {reader} schema has `additionalProperties: false`, but the {writer} schema allows further \
                 properties, so {writer} records may have them"
            ),
            Self::Required => format!("the {reader} schema requires this property, but {writer} records may omit it"),
            Self::Dependency => {
                format!("the {reader} schema has a dependency on this property that {writer} records may not meet")
            }
            Self::Type { allowed: Types::NONE, .. } => {
                format!("the {writer} schema allows a value here, but the {reader} schema does not")
            }
            Self::Type { allowed, written } => {
                let extra = (*written - *allowed).names().join(" or ");
                let extra = if *written == Types::ALL { "any type" } else { &extra };
                let allowed = allowed.names().join(" or ");
                format!("the {writer} schema allows {extra}, but the {reader} schema only allows {allowed}")
            }
            Self::Values(values) => {
                let values = Vec::from_iter(values.iter().map(Value::to_string)).join(", ");
                format!("the {reader} schema rejects values that the {writer} schema allows: {values}")
            }
            Self::Bound { keyword, allowed, written } => {
                let written = written.as_ref().map_or_else(|| "not set".to_owned(), Number::to_string);
                format!("`{keyword}` is {allowed} in the {reader} schema, but {written} in the {writer} schema")
            }
            Self::MultipleOf(factor) => {
                format!("the {reader} schema only allows multiples of {factor}, but the {writer} schema allows others")
            }
            Self::NoAlternative => {
                format!("the {writer} schema allows values that match no alternative of the {reader} one")
            }
            Self::SeveralAlternatives => format!(
                "{writer} records may match several alternatives of the {reader} schema's `oneOf`, which rejects them"
            ),
            Self::Unevaluated(keyword) => format!(
                "the {reader} schema has `{keyword}`, so any change at or below this place counts as incompatible"
            ),
            Self::OnlyReaderListsValues => {
                format!(
                    "the {reader} schema only allows the values that it lists, but the {writer} schema allows others"
                )
            }
            Self::Keyword(keyword) => format!(
                "the new schema {adds} or changes `{keyword}`, which counts as incompatible because the registry \
                 cannot tell whether {writer} records still match"
            ),
        }
    }

    fn remedy(&self, direction: Direction) -> String {
        use Direction::{Backward, Forward};
        let remedy = match (self, direction) {
            (Self::OnlyReaderHasProperty, Backward) => {
                "optional properties can only be added to an object that already has `additionalProperties: false`, \
                 so if no old record uses this name, add that keyword too and register this one version with the \
                 subject's compatibility set to NONE, or switch to FORWARD, which allows new properties"
            }
            (Self::OnlyReaderHasProperty, Forward) => "keep the property, or set `additionalProperties: false`",
            (Self::OnlyWriterHasProperty, Backward) => "keep the property, which may be optional",
            (Self::OnlyWriterHasProperty, Forward) => {
                "leave the property out, or switch to BACKWARD, which allows new optional properties in such an object"
            }
            (Self::OnlyReaderIsClosed, Backward) => {
                "keep allowing them, or, if no old record has any, register this one version with the subject's \
                 compatibility set to NONE"
            }
            (Self::OnlyReaderIsClosed, Forward) => "keep `additionalProperties: false`, and add no patterns",
            (Self::Required, Backward) => "remove it from `required`",
            (Self::Required, Forward) => "keep it in `required`",
            (Self::Dependency, Backward) => "remove the dependency, or keep it as it was",
            (Self::Dependency, Forward) => "keep the dependency as it was",
            (Self::Type { .. }, Backward) => "keep allowing the old type",
            (Self::Type { .. }, Forward) => "allow only what the old schema does",
            (Self::Values(_) | Self::NoAlternative | Self::OnlyReaderListsValues, Backward) => "keep allowing them",
            (Self::Values(_) | Self::NoAlternative | Self::OnlyReaderListsValues, Forward) => {
                "allow only the values that the old schema does"
            }
            (Self::Bound { .. } | Self::MultipleOf(_), Backward) => {
                "remove the limit, or make it no stricter than before"
            }
            (Self::Bound { .. } | Self::MultipleOf(_), Forward) => "keep the old limit, or make it stricter",
            (Self::SeveralAlternatives, Backward) => "use `anyOf`",
            (Self::SeveralAlternatives, Forward) => "keep `oneOf` and its alternatives as they were",
            (Self::Unevaluated(keyword) | Self::Keyword(keyword), Backward) => {
                return format!("undo the change, or remove `{keyword}`");
            }
            (Self::Unevaluated(_) | Self::Keyword(_), Forward) => "undo the change",
        };
        remedy.to_owned()
    }
}

/// Joins two paths, such as `orders` and `[].id`. Either may be empty.
pub(super) fn join_path(parent: &str, child: &str) -> String {
    let separator = if parent.is_empty() || child.is_empty() || child.starts_with('[') { "" } else { "." };
    format!("{parent}{separator}{child}")
}
