//! Patterns of topic names in subscriptions (KIP-848). Owns their syntax and the rule for a match. Lives on the shard
//! that owns the group.
//!
//! A pattern comes from a client, so its cost must be bounded. The engine has no backtracking: its time is proportional
//! to the length of the name. The length, depth and compiled size of a pattern are limited. The syntax is that of RE2,
//! as in Kafka's broker, except for Unicode classes (`\p{..}`): topic names are ASCII. A pattern must match the whole
//! name.

use std::fmt;
use std::sync::Arc;

use regex_automata::meta::Regex;
use regex_automata::{Anchored, Input};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::literal::Extractor;
use regex_syntax::hir::{Hir, Look};

use super::error::GroupError;
use super::limits::{PATTERN_BYTES_MAX, PATTERN_DEPTH_MAX, PATTERN_PROGRAM_BYTES_MAX};

/// A pattern of topic names. Clones share it.
#[derive(Clone)]
pub struct SubscriptionPattern {
    text: Arc<str>,
    regex: Regex,
}

impl SubscriptionPattern {
    /// Parses and compiles a pattern.
    pub fn parse(text: &str) -> Result<SubscriptionPattern, GroupError> {
        let pattern = syntax(text)?;
        // The anchors surround the parsed pattern, not its text: the text could close a group that we open.
        let whole = Hir::concat(vec![Hir::look(Look::Start), pattern, Hir::look(Look::End)]);
        let config = Regex::config()
            .nfa_size_limit(Some(PATTERN_PROGRAM_BYTES_MAX))
            .hybrid_cache_capacity(PATTERN_PROGRAM_BYTES_MAX)
            .utf8_empty(false);
        let built = Regex::builder().configure(config).build_from_hir(&whole);
        let regex = built.map_err(|error| match error.size_limit() {
            Some(limit) => invalid(format!("the compiled pattern exceeds {limit} bytes")),
            None => invalid(error.to_string()),
        })?;
        Ok(SubscriptionPattern { text: Arc::from(text), regex })
    }

    /// Returns texts such that every name that a pattern matches begins with one of them. Does not compile the pattern.
    pub fn prefixes(text: &str) -> Result<Vec<String>, GroupError> {
        let prefixes = Extractor::new().extract(&syntax(text)?);
        let Some(literals) = prefixes.literals() else { return Ok(vec![String::new()]) };
        let ascii =
            |bytes: &[u8]| bytes.iter().take_while(|byte| byte.is_ascii()).map(|byte| char::from(*byte)).collect();
        Ok(literals.iter().map(|literal| ascii(literal.as_bytes())).collect())
    }

    /// Returns the pattern as the client wrote it.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether the pattern matches this topic name.
    pub fn fits(&self, topic: &str) -> bool {
        self.regex.is_match(Input::new(topic).anchored(Anchored::Yes))
    }
}

fn syntax(text: &str) -> Result<Hir, GroupError> {
    if text.len() > PATTERN_BYTES_MAX {
        return Err(invalid(format!("{} bytes, the limit is {PATTERN_BYTES_MAX}", text.len())));
    }
    let mut parser = ParserBuilder::new().nest_limit(PATTERN_DEPTH_MAX).unicode(false).utf8(false).build();
    parser.parse(text).map_err(|error| invalid(short(&error)))
}

fn invalid(reason: String) -> GroupError {
    GroupError::InvalidPattern { reason }
}

/// Returns the last line of a parser's report, which has the reason. The lines before it draw the pattern.
fn short(error: &regex_syntax::Error) -> String {
    let report = error.to_string();
    report.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
}

impl PartialEq for SubscriptionPattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for SubscriptionPattern {}

impl fmt::Debug for SubscriptionPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.text, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fits(pattern: &str, topic: &str) -> bool {
        SubscriptionPattern::parse(pattern).unwrap().fits(topic)
    }

    fn reason(pattern: &str) -> String {
        match SubscriptionPattern::parse(pattern) {
            Err(GroupError::InvalidPattern { reason }) => reason,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_pattern_must_match_the_whole_name() {
        for (pattern, topic, expected) in [
            ("orders", "orders", true),
            ("orders", "orders-eu", false),
            ("orders", "my-orders", false),
            ("orders.*", "orders-eu", true),
            ("a|ab", "ab", true),
            ("a|ab", "abc", false),
            ("(?i)ORD\\w+", "orders", true),
            ("metrics\\.[0-9]{2}", "metrics.07", true),
            ("metrics\\.[0-9]{2}", "metrics-07", false),
            ("\\d+", "17", true),
            ("^x$", "x", true),
            ("[^_].*", "__consumer_offsets", false),
            (".*", "", true),
            ("(?x)orders # all of them", "orders", true),
            ("(?x)orders # all of them", "orders2", false),
        ] {
            assert_eq!(fits(pattern, topic), expected, "{pattern} {topic}");
        }
    }

    #[test]
    fn an_invalid_pattern_is_refused_with_the_reason() {
        assert_eq!(reason("(a"), "unclosed group");
        assert_eq!(reason("a)|(b"), "unopened group");
        assert_eq!(reason("*"), "repetition operator missing expression");
        // Syntax that needs backtracking is not supported.
        assert!(reason("(?=a)b").contains("look-around"));
        assert!(reason("(a)\\1").contains("backreferences"));
    }

    #[test]
    fn a_pattern_is_bounded_in_length_depth_and_size() {
        assert!(reason(&"a".repeat(PATTERN_BYTES_MAX + 1)).contains("4097 bytes"));
        assert!(SubscriptionPattern::parse(&"a".repeat(PATTERN_BYTES_MAX)).is_ok());
        assert!(reason(&format!("{}a{}", "(".repeat(100), ")".repeat(100))).contains("nest"));
        assert_eq!(reason("((a{1000}){1000}){1000}"), "the compiled pattern exceeds 262144 bytes");
    }

    #[test]
    fn a_pattern_that_would_backtrack_for_ever_takes_time_in_proportion_to_the_name() {
        let name = "a".repeat(249);
        assert!(!fits("(a*)*(a|aa)+(a|a?)+b", &name));
        assert!(fits("(a*)*(a|aa)+(a|a?)+", &name));
    }
}
