//! Patterns of topic names in subscriptions (KIP-848). Owns their syntax and the rule for a match. Any thread: the
//! broker compiles and matches patterns off its shards.
//!
//! A pattern comes from a client, so its cost must be bounded. The engine builds an automaton as the names need it, and
//! otherwise takes one step for each byte. That automaton is limited, as are the length, depth and compiled size of a
//! pattern. The syntax is that of RE2, as in Kafka's broker, except for Unicode classes (`\p{..}`): topic names are
//! ASCII. A pattern must match the whole name.

use std::fmt;
use std::sync::Arc;

use ouzel_protocol::MetadataVersion;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{NFA, WhichCaptures};
use regex_automata::{Anchored, Input};
use regex_syntax::ast::{self, Ast, Flag};
use regex_syntax::hir::literal::Extractor;
use regex_syntax::hir::translate::TranslatorBuilder;
use regex_syntax::hir::{Hir, Look};

use super::error::GroupError;
use super::ids::TopicName;
use super::limits::{
    PATTERN_BYTES_MAX, PATTERN_CACHE_BYTES, PATTERN_CACHE_FILL_COUNT_MAX, PATTERN_DEPTH_MAX, PATTERN_PROGRAM_BYTES_MAX,
};
use super::topics::Topics;

/// A pattern of topic names. Clones share it.
#[derive(Clone)]
pub struct SubscriptionPattern {
    text: Arc<str>,
    automaton: Arc<DFA>,
}

impl SubscriptionPattern {
    /// Parses and compiles a pattern.
    pub fn parse(text: &str) -> Result<SubscriptionPattern, GroupError> {
        let pattern = syntax(text)?;
        // The anchors surround the parsed pattern, not its text: the text could close a group that we open.
        let whole = Hir::concat(vec![Hir::look(Look::Start), pattern, Hir::look(Look::End)]);
        let config = NFA::config().nfa_size_limit(Some(PATTERN_PROGRAM_BYTES_MAX)).which_captures(WhichCaptures::None);
        let built = NFA::compiler().configure(config.utf8(false)).build_from_hir(&whole);
        let program = built.map_err(|error| match error.size_limit() {
            Some(limit) => invalid(format!("the compiled pattern exceeds {limit} bytes")),
            None => invalid(error.to_string()),
        })?;

        let config = DFA::config().cache_capacity(PATTERN_CACHE_BYTES);
        let config = config.minimum_cache_clear_count(Some(PATTERN_CACHE_FILL_COUNT_MAX));
        let built = DFA::builder().configure(config).build_from_nfa(program);
        let automaton = Arc::new(built.map_err(|error| invalid(error.to_string()))?);
        Ok(SubscriptionPattern { text: Arc::from(text), automaton })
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
        self.matcher().fits(topic) == Ok(true)
    }

    /// Begins to match a list of names.
    pub fn matcher(&self) -> PatternMatcher {
        PatternMatcher { automaton: Arc::clone(&self.automaton), cache: Box::new(self.automaton.create_cache()) }
    }
}

/// A pattern with one limit for the work on all names of a list.
#[derive(Debug)]
pub struct PatternMatcher {
    automaton: Arc<DFA>,
    cache: Box<Cache>,
}

impl PatternMatcher {
    /// Returns whether the pattern matches a name. Fails at the limit.
    pub fn fits(&mut self, name: &str) -> Result<bool, GroupError> {
        let found = self.automaton.try_search_fwd(&mut self.cache, &Input::new(name).anchored(Anchored::Yes));
        let reason = "the pattern takes too much work for the existing names; use fewer repetitions and alternatives";
        found.map(|found| found.is_some()).map_err(|_| invalid(reason.to_owned()))
    }
}

/// The topics that a pattern matches in one version of the metadata.
#[derive(Clone, Debug)]
pub struct PatternMatches {
    pub(crate) pattern: Arc<str>,
    pub(crate) version: MetadataVersion,
    /// In ascending order.
    pub(crate) topics: Result<Arc<[TopicName]>, GroupError>,
}

impl PatternMatches {
    /// Compiles a pattern, and matches it against all topics. This may take longer than a shard can wait.
    pub fn find(pattern: Arc<str>, topics: &dyn Topics) -> Self {
        Self { topics: matching(&pattern, topics), version: topics.version(), pattern }
    }
}

fn matching(pattern: &str, topics: &dyn Topics) -> Result<Arc<[TopicName]>, GroupError> {
    let mut matcher = SubscriptionPattern::parse(pattern)?.matcher();
    let mut names = Vec::new();
    let mut outcome = Ok(());
    topics.each(&mut |name| {
        if outcome.is_ok() {
            outcome = matcher.fits(name).map(|fits| names.extend(fits.then(|| TopicName::from(name))));
        }
    });
    names.sort_unstable();
    outcome.map(|()| names.into())
}

fn syntax(text: &str) -> Result<Hir, GroupError> {
    if text.len() > PATTERN_BYTES_MAX {
        return Err(invalid(format!("{} bytes, the limit is {PATTERN_BYTES_MAX}", text.len())));
    }
    let parsed = ast::parse::ParserBuilder::new().nest_limit(PATTERN_DEPTH_MAX).build().parse(text);
    let parsed = parsed.map_err(|error| invalid(short(&error)))?;
    ast::visit(&parsed, NoUnicodeFlag)?;

    let mut translator = TranslatorBuilder::new().unicode(false).utf8(false).build();
    translator.translate(text, &parsed).map_err(|error| invalid(short(&error)))
}

/// Rejects the flag `u`, which RE2 does not have either. With it, a short pattern can take seconds to translate.
struct NoUnicodeFlag;

impl ast::Visitor for NoUnicodeFlag {
    type Output = ();
    type Err = GroupError;

    fn visit_pre(&mut self, node: &Ast) -> Result<(), GroupError> {
        let flags = match node {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        if flags.and_then(|flags| flags.flag_state(Flag::Unicode)) == Some(true) {
            return Err(invalid("the flag u is not supported".to_owned()));
        }
        Ok(())
    }

    fn finish(self) -> Result<(), GroupError> {
        Ok(())
    }
}

fn invalid(reason: String) -> GroupError {
    GroupError::InvalidPattern { reason }
}

/// Returns the last line of a parser's report, which has the reason. The lines before it draw the pattern.
fn short(error: &impl ToString) -> String {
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
        // Other parts of the binary link the Unicode tables, but patterns must not reach them.
        for pattern in ["(?ui)\\p{Any}", "a(?iu:\\w)", "\\pL"] {
            assert!(SubscriptionPattern::parse(pattern).is_err(), "{pattern}");
        }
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
