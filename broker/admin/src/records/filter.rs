//! The `filter` parameter, which has conditions on the fields of a JSON value, such as `customer.city = Osaka and
//! total > 100`. All conditions are checked in a single pass over the value's tokens, so no tree is ever built.

mod condition;
mod parse;
#[cfg(test)]
mod tests;

use super::json::{self, NotJson, Token, Tokens};
use super::pacer::Pacer;
use crate::limits::{FILTER_CONDITION_COUNT_MAX, FILTER_DEPTH_MAX, FILTER_MATCH_COUNT_MAX};
use condition::{Condition, Step};

/// Conditions that a value must all satisfy.
#[derive(Debug)]
pub(super) struct Filter {
    conditions: Vec<Condition>,
}

/// The result of a filter for one value.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The JSON Pointers of the fields that satisfied the conditions.
    Match(Vec<String>),
    Mismatch,
    NotJson,
    /// The value didn't match, but a path continues below [`FILTER_DEPTH_MAX`], where we didn't look.
    TooDeep,
}

/// For each condition, the steps of its path that remain at a place in the value, or `None` if it leads elsewhere.
type Paths<'a> = [Option<&'a [Step]>; FILTER_CONDITION_COUNT_MAX];

/// The state of the pass over one value.
struct Walk<'a> {
    conditions: &'a [Condition],
    /// The open objects and arrays that a path leads into, and the number of those inside them that we skip.
    levels: Vec<Level<'a>>,
    skipped_depth: usize,
    is_too_deep: bool,
    is_satisfied: [bool; FILTER_CONDITION_COUNT_MAX],
    unsatisfied_count: usize,
    pointers: Vec<String>,
}

/// An open object or array.
struct Level<'a> {
    paths: Paths<'a>,
    current: Member<'a>,
}

/// The place of a value in its object or array.
#[derive(Clone, Copy)]
enum Member<'a> {
    /// A key, still with its escapes.
    Key(&'a str),
    Index(usize),
}

impl Filter {
    /// Parses a filter. The error says what was expected and where.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        parse::conditions(text).map(|conditions| Self { conditions })
    }

    pub(super) async fn apply(&self, value: &[u8], pacer: &mut Pacer) -> Outcome {
        let Some(text) = json::text_of(value) else { return Outcome::NotJson };
        let mut tokens = Tokens::new(text);
        let mut walk = Walk::new(&self.conditions);
        loop {
            let token = match tokens.read() {
                Ok(Some(token)) => token,
                Ok(None) => return walk.outcome(),
                Err(NotJson) => return Outcome::NotJson,
            };
            if walk.advance(token) {
                walk.visit(token, pacer).await;
            }
            pacer.count(token.bytes()).await;
        }
    }
}

impl<'a> Walk<'a> {
    fn new(conditions: &'a [Condition]) -> Self {
        Self {
            conditions,
            levels: Vec::new(),
            skipped_depth: 0,
            is_too_deep: false,
            is_satisfied: [false; _],
            unsatisfied_count: conditions.len(),
            pointers: Vec::new(),
        }
    }

    /// Keeps track of the place in the value. Returns true if the token starts a value that has to be visited.
    fn advance(&mut self, token: Token<'a>) -> bool {
        if self.skipped_depth > 0 {
            match token {
                Token::Open(_) => self.skipped_depth += 1,
                Token::Close(_) => self.skipped_depth -= 1,
                _ => {}
            }
            return false;
        }

        match (token, self.levels.last_mut().map(|level| &mut level.current)) {
            (Token::Open(_) | Token::String(_) | Token::Literal(_), _) => return true,
            (Token::Key(key), Some(current)) => *current = Member::Key(key),
            (Token::Separator(','), Some(Member::Index(index))) => *index += 1,
            (Token::Close(_), _) => drop(self.levels.pop()),
            _ => {}
        }
        false
    }

    /// Checks the conditions whose paths end at this value, and enters it if any path continues inside.
    async fn visit(&mut self, token: Token<'a>, pacer: &mut Pacer) {
        let mut inner: Paths<'a> = [None; _];
        let mut is_match = false;
        for (index, condition) in self.conditions.iter().enumerate() {
            let path = match self.levels.last() {
                Some(level) => level.paths[index].and_then(|path| level.current.follow(path)),
                None => Some(condition.path.as_slice()),
            };
            let Some(path) = path else { continue };
            if !path.is_empty() || token == Token::Open('[') && condition.applies_to_elements() {
                inner[index] = Some(path);
            } else if condition.accepts(token, pacer).await {
                is_match = true;
                self.unsatisfied_count -= usize::from(!std::mem::replace(&mut self.is_satisfied[index], true));
            }
        }
        // A long array must not use up the pointers, so we keep one for each condition that is not satisfied yet.
        if is_match && self.pointers.len() + self.unsatisfied_count < FILTER_MATCH_COUNT_MAX {
            self.pointers.push(self.levels.iter().map(|level| level.current.pointer()).collect());
        }

        let Token::Open(bracket) = token else { return };
        let is_needed = inner.iter().any(Option::is_some);
        if is_needed && self.levels.len() < FILTER_DEPTH_MAX {
            let current = if bracket == '[' { Member::Index(0) } else { Member::Key("") };
            self.levels.push(Level { paths: inner, current });
        } else {
            self.is_too_deep |= is_needed;
            self.skipped_depth = 1;
        }
    }

    fn outcome(self) -> Outcome {
        match (self.unsatisfied_count, self.is_too_deep) {
            (0, _) => Outcome::Match(self.pointers),
            (_, true) => Outcome::TooDeep,
            (_, false) => Outcome::Mismatch,
        }
    }
}

impl Member<'_> {
    /// Returns what remains of a path after this member. A path without an index leads to every element of an array.
    fn follow(self, path: &[Step]) -> Option<&[Step]> {
        match (self, path) {
            (Self::Key(key), [Step::Key(wanted), rest @ ..]) => json::unescaped(key).eq(wanted.chars()).then_some(rest),
            (Self::Key(_), _) => None,
            (Self::Index(index), [Step::Index(wanted), rest @ ..]) => (index == *wanted).then_some(rest),
            (Self::Index(_), _) => Some(path),
        }
    }

    /// Returns this member's part of a JSON Pointer (RFC 6901).
    fn pointer(self) -> String {
        match self {
            Self::Key(key) => {
                format!("/{}", json::unescaped(key).collect::<String>().replace('~', "~0").replace('/', "~1"))
            }
            Self::Index(index) => format!("/{index}"),
        }
    }
}
