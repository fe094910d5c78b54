//! Kafka's `ssl.principal.mapping.rules`: the rules that turn the subject of a client's certificate into a user.
//!
//! The rules are separated by commas, and the first one that matches the whole subject applies. `DEFAULT` takes the
//! subject as it is. `RULE:pattern/replacement/` replaces it, and `L` or `U` at the end changes the case.

use std::str::FromStr;

use ouzel_protocol::security::error::SecurityError;
use regex_automata::meta::Regex;

/// A list of rules. The default has only `DEFAULT`.
#[derive(Clone, Debug)]
pub struct MappingRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Replace { pattern: Regex, replacement: String, case: fn(&str) -> String },
}

impl MappingRules {
    /// Returns the user for a subject; `None` if no rule matches.
    #[must_use]
    pub fn user(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| {
            let Rule::Replace { pattern, replacement, case } = rule else { return Some(subject.to_owned()) };
            let mut captures = pattern.create_captures();
            pattern.captures(subject, &mut captures);
            captures.is_match().then(|| case(&captures.interpolate_string(subject, replacement)))
        })
    }
}

impl Default for MappingRules {
    fn default() -> Self {
        Self(vec![Rule::Default])
    }
}

impl FromStr for MappingRules {
    type Err = SecurityError;

    fn from_str(mut text: &str) -> Result<Self, SecurityError> {
        let mut rules = Vec::new();
        loop {
            text = text.trim_start_matches([',', ' ', '\n']);
            if text.is_empty() && !rules.is_empty() {
                return Ok(Self(rules));
            }
            let invalid = |problem| SecurityError::MappingRule { rule: text.to_owned(), problem };
            let (rule, rest) = first_rule(text).map_err(invalid)?;
            rules.push(rule);
            text = rest;
        }
    }
}

fn first_rule(text: &str) -> Result<(Rule, &str), String> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, rest));
    }
    let malformed = || "expected DEFAULT or RULE:pattern/replacement/".to_owned();
    let (pattern, rest) = text.strip_prefix("RULE:").and_then(until_slash).ok_or_else(malformed)?;
    let (replacement, rest) = until_slash(rest).ok_or_else(malformed)?;
    let (case, rest): (fn(&str) -> String, _) = match rest.split_at_checked(1) {
        Some(("L", rest)) => (str::to_lowercase, rest),
        Some(("U", rest)) => (str::to_uppercase, rest),
        _ => (str::to_owned, rest),
    };
    // The pattern is checked alone first, because it could close the group around it.
    let whole = Regex::new(pattern).ok().and_then(|_| Regex::new(&format!("^(?:{pattern})$")).ok());
    let pattern = whole.ok_or("the pattern is not a valid regular expression (lookaround is not supported)")?;
    Ok((Rule::Replace { pattern, replacement: with_braces(replacement), case }, rest))
}

/// Splits at the first slash without a backslash before it.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|letter| {
        let ends = letter == '/' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        ends
    })
}

/// Turns Java's `$1` into `${1}`, because `$1_x` would name another group here.
fn with_braces(replacement: &str) -> String {
    let mut text = replacement.replace("\\/", "/");
    (0..10).for_each(|group| text = text.replace(&format!("${group}"), &format!("${{{group}}}")));
    text
}
