//! Hides secrets in the texts of a bundle. A secret is found by its form, by the name before it, or because this
//! process knows it. In doubt, too much is hidden.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::ops::Range;

use anyhow::Result;
use regex_automata::meta::Regex;
use regex_automata::util::syntax;
use serde_json::Value;

use crate::login::LoginArgs;

const HIDDEN: &str = "(hidden)";
/// A shorter value would be found in most words.
const KNOWN_BYTES_MIN: usize = 4;

/// The end of the name of a secret, like `ssl.key.password` or `KAFKA_SSL_KEYSTORE_KEY`. A name of a file is none.
const NAME: &str = concat!(
    r"(?:passwords?|passwd|passphrase|[._-]pass|[._-]pwd|secrets?|credentials?|token|authorization|cookie|",
    r"jaas[._-]config|user[._-]info|(?:[._-]|api|private|access|secret)key)"
);
/// The text between a name and its `=`: quotes, spaces, and the codes of colors in a log from a terminal.
const CLOSING: &str = r#"(?:[\\"'`]|\x1b\[[\d;]*m)*[ \t]*"#;
/// The forms of secrets. The first group of each is hidden.
const FORMS: [&str; 8] = [
    r"(ouzel-token-[\w-]+)",
    // A JWT.
    r"(eyJ[\w-]{4,}\.[\w-]{4,}\.[\w-]*)",
    r"(-----BEGIN [\w ]*PRIVATE KEY-----(?s:.*?)(?:-----END [\w ]*-----|$))",
    // The end of a key whose beginning was cut off.
    r"((?:[\w+/=]+\r?\n)+-----END [\w ]*PRIVATE KEY-----)",
    // The user and the password in a URL, and its query.
    r"://(\S+)@",
    r#"://[^\s?]+\?([^\s"]+)"#,
    r"\b(?:basic|bearer) ([\w+/=.-]{16,})",
    // The users of a JAAS file, like `user_alice="..."`.
    r#"\buser_[\w.@-]+=\\?"([^\n]+)"#,
];

/// Returns the ways in which tables, YAML, XML and JSON in a log give a name its value. These values have more than the
/// secret, so they are not learnt.
fn loose_forms() -> [String; 6] {
    // The rest of a line, and the lines of YAML that continue it.
    let lines = r"[^\n]*\n(?:(?:[ \t]+|- )[^\n]*\n?|\r?\n)*";
    [
        format!(r"(?m:^|\|)[ \t]*[\w.-]*{NAME}[ \t]+([^\n]+)"),
        // A netrc file.
        r"\blogin \S+ password ([^\n]+)".to_owned(),
        format!(r"{NAME}{CLOSING}:[ \t]*([|>]?[\d+-]*\r?\n(?:\r?\n)*(?:[ \t]|- ){lines})"),
        format!(r"<[\w.-]*{NAME}>([^<]+)"),
        // A name and a value as two fields, as in the variables of Kubernetes.
        format!(r#"{NAME}[\\"']*(?:,[^\n{{}}]*?|\r?\n[ \t]+)\bvalue{CLOSING}[=:][ \t]*([|>]{lines}|[^\n]+)"#),
        format!(r"\bvalue{CLOSING}[=:][ \t]*([^\n]+?),?\s*{CLOSING}(?:name|key){CLOSING}[=:][^\n,]*{NAME}\b"),
    ]
}

/// The rules that find secrets.
pub(super) struct Secrets {
    name: Regex,
    /// A name, and the rest of its line.
    named: Regex,
    forms: Vec<Regex>,
    loose_forms: Vec<Regex>,
    known: BTreeSet<String>,
}

impl Secrets {
    /// Returns the rules, with the secrets in these variables.
    pub(super) fn new(environment: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Secrets> {
        let mut secrets = Secrets {
            name: regex(&format!("{NAME}$"))?,
            named: regex(&format!(r#"(?:{NAME}{CLOSING}[=:]|--[\w-]*{NAME}[ \t])[ \t]*([^\n]+)"#))?,
            forms: FORMS.into_iter().map(regex).collect::<Result<_>>()?,
            loose_forms: loose_forms().iter().map(|form| regex(form)).collect::<Result<_>>()?,
            known: BTreeSet::new(),
        };
        for (name, value) in environment {
            secrets.add_settings(&format!("{}={}", name.display(), value.display()));
        }
        Ok(secrets)
    }

    /// Learns the secrets in lines like `name=value`, so that they are also hidden where they stand alone.
    pub(super) fn add_settings(&mut self, text: &str) {
        let values = found(&self.named, text).chain(self.forms.iter().flat_map(|form| found(form, text)));
        let values: Vec<&str> = values.filter_map(|range| text.get(range)).collect();
        for value in values {
            // A value may be a list, a user with a password, or a line of JAAS with quoted passwords.
            let parts: Vec<&str> = value.split(['"', '\'']).collect();
            let quoted =
                parts.as_chunks().0.iter().filter(|[before, _]| !before.ends_with("username=")).map(|[_, text]| *text);
            let password = value.split_once(':').map(|(_, password)| password);
            let first = value.split(['"', '\'', ' ', ';']).next();
            let pieces = quoted.chain(first).chain(password).chain(value.split(',')).chain([value]);
            pieces.for_each(|piece| self.add(piece));
        }
    }

    /// Learns the secrets of a login, as far as its files can be read.
    pub(super) fn add_login(&mut self, login: &LoginArgs) {
        let keyring = login.keyring().ok().flatten();
        let tokens = keyring.iter().flat_map(|keyring| keyring.tokens());
        let passwords = tokens.flat_map(|token| [token.admin_password(), token.node_password()]);
        passwords.chain(login.password().ok().flatten()).for_each(|password| self.add(password.expose()));
        if let Some(Ok(bearer)) = login.bearer_file.as_ref().map(std::fs::read_to_string) {
            self.add(&bearer);
        }
    }

    fn add(&mut self, secret: &str) {
        self.known.extend(Some(secret.trim().to_owned()).filter(|secret| secret.len() >= KNOWN_BYTES_MIN));
    }

    /// Returns a text without its secrets. A JSON object stays valid, and is indented.
    pub(super) fn hide(&self, text: &str) -> String {
        match serde_json::from_str(text) {
            Ok(mut value @ Value::Object(_)) => {
                self.hide_in_json(&mut value);
                format!("{value:#}\n")
            }
            _ => self.hide_in_text(text),
        }
    }

    fn hide_in_json(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.hide_in_text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.hide_in_json(item)),
            Value::Object(fields) => {
                // A list of settings has the name of each in its field `key`, and a list of variables in `name`.
                let names_secret = |field| fields.get(field)?.as_str().map(|text| self.name.is_match(text));
                let [is_setting, is_variable] = ["key", "name"].map(|field| names_secret(field) == Some(true));
                for (name, field) in fields {
                    if (is_setting && name != "key") || (is_variable && name == "value") || self.name.is_match(name) {
                        *field = HIDDEN.into();
                    } else {
                        self.hide_in_json(field);
                    }
                }
            }
            _ => {}
        }
    }

    /// Finds all secrets before it replaces one, because they may overlap.
    fn hide_in_text(&self, text: &str) -> String {
        let known = self.known.iter().flat_map(|secret| text.match_indices(secret).map(|(at, it)| at..at + it.len()));
        let patterns = self.forms.iter().chain(&self.loose_forms).chain([&self.named]);
        let mut ranges: Vec<Range<usize>> = patterns.flat_map(|pattern| found(pattern, text)).chain(known).collect();
        ranges.sort_by_key(|range| range.start);
        let mut shown = Vec::new();
        let mut done = 0;
        for range in ranges {
            if range.start >= done {
                shown.extend_from_slice(&text.as_bytes()[done..range.start]);
                shown.extend_from_slice(HIDDEN.as_bytes());
            }
            done = done.max(range.end);
        }
        shown.extend_from_slice(&text.as_bytes()[done..]);
        String::from_utf8_lossy(&shown).into_owned()
    }
}

/// Compiles a pattern that works on bytes and ignores case.
fn regex(pattern: &str) -> Result<Regex> {
    let syntax = syntax::Config::new().unicode(false).utf8(false).case_insensitive(true);
    Ok(Regex::builder().syntax(syntax).build(pattern)?)
}

/// Returns the place of the first group in each match.
fn found(pattern: &Regex, text: &str) -> impl Iterator<Item = Range<usize>> {
    pattern.captures_iter(text).filter_map(|captures| Some(captures.get_group(1)?.range()))
}
