//! Reads the users of a JAAS line or file. Pure. No error has a part of the text, because that has passwords.

use ouzel_security::Secret;
use regex_automata::meta::Regex;

/// Comments, quoted texts, words, and single signs.
const TOKEN: &str = r#"(?s)//[^\n]*|/\*.*?\*/|"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^[:space:]=;{}"'/]+|[^[:space:]]"#;
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
/// The modules whose options declare no users.
const WITHOUT_USERS: [&str; 2] = [
    "org.apache.kafka.common.security.scram.ScramLoginModule",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
];

/// Names and passwords.
pub(super) type Users = Vec<(String, Secret)>;

#[derive(Debug, thiserror::Error)]
pub(super) enum JaasError {
    #[error("expected JAAS like `{PLAIN} required user_alice=\"secret\";`")]
    Syntax,
    #[error("ouzel only supports Kafka's login modules for PLAIN, SCRAM and OAUTHBEARER; remove the others")]
    UnknownModule,
    #[error("a password has a placeholder or an escape that ouzel does not expand; use the literal password")]
    Unexpanded,
}

/// Returns the users of a value of `sasl.jaas.config`.
pub(super) fn of_line(text: &str) -> Result<Users, JaasError> {
    of_modules(&tokens(text))
}

/// Returns the users of each section for brokers, with the name of its listener, which is empty for all listeners.
pub(super) fn of_file(text: &str) -> Result<Vec<(String, Users)>, JaasError> {
    let mut sections = Vec::new();
    for section in tokens(text).split(|token| *token == "}") {
        match section.strip_prefix(&[";"]).unwrap_or(section) {
            [] => {}
            [name, "{", modules @ ..] => {
                if let Some(listener) = name.strip_suffix("KafkaServer") {
                    sections.push((listener.trim_end_matches('.').to_owned(), of_modules(modules)?));
                }
            }
            _ => return Err(JaasError::Syntax),
        }
    }
    Ok(sections)
}

/// Returns the section `KafkaClient` of a JAAS file as a line; an empty text if there is none.
pub(crate) fn client_section(text: &str) -> String {
    let section = tokens(text).into_iter().skip_while(|token| *token != "KafkaClient").skip(2);
    section.take_while(|token| *token != "}").collect::<Vec<_>>().join(" ")
}

/// Returns the value of an option in a client's JAAS line.
pub(crate) fn client_option(line: &str, name: &str) -> Option<String> {
    let value = tokens(line).windows(3).find(|option| option[0] == name && option[1] == "=")?[2];
    Some(unquoted_parts(value)?.join("\\"))
}

fn of_modules(tokens: &[&str]) -> Result<Users, JaasError> {
    let mut users = Vec::new();
    for entry in tokens.split(|token| *token == ";").filter(|entry| !entry.is_empty()) {
        let [module, _flag, options @ ..] = entry else { return Err(JaasError::Syntax) };
        if *module != PLAIN && !WITHOUT_USERS.contains(module) {
            return Err(JaasError::UnknownModule);
        }
        for option in options.chunks(3) {
            let [key, "=", value] = option else { return Err(JaasError::Syntax) };
            if let Some(user) = key.strip_prefix("user_").filter(|_| *module == PLAIN) {
                users.push((user.to_owned(), password(value)?));
            }
        }
    }
    Ok(users)
}

fn password(token: &str) -> Result<Secret, JaasError> {
    let parts = unquoted_parts(token).ok_or(JaasError::Syntax)?;
    if token.contains("${") || parts.iter().any(|part| part.contains('\\')) {
        return Err(JaasError::Unexpanded);
    }
    Ok(parts.join("\\").into())
}

/// Returns the parts of a value between its escaped backslashes; `None` if a quote is not closed.
fn unquoted_parts(token: &str) -> Option<Vec<String>> {
    let text = match token.strip_prefix(['"', '\'']) {
        Some(rest) => rest.strip_suffix(['"', '\''])?,
        None => token,
    };
    Some(text.split(r"\\").map(|part| part.replace("\\\"", "\"").replace("\\'", "'")).collect())
}

fn tokens(text: &str) -> Vec<&str> {
    let pattern = Regex::new(TOKEN).expect("a valid pattern");
    let all = pattern.find_iter(text).map(|found| &text[found.range()]);
    // A Compose file keeps the backslash with which a properties file continues a line.
    all.filter(|token| !token.starts_with("//") && !token.starts_with("/*") && *token != "\\").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_sections_for_brokers_declare_users() {
        let text = format!(
            "KafkaServer {{ {PLAIN} required username=x password=y// user_c=c\n\
             /* user_d=d */ user_a=\"}};\\\"//\"; }};\n\
             Client {{ Other required user_e=e; }}; in.KafkaServer {{ {PLAIN} required \\\n user_b = 'b'; }};"
        );
        let one = |listener: &str, user: &str, password: &str| {
            (listener.to_owned(), vec![(user.to_owned(), Secret::from(password))])
        };
        assert_eq!(of_file(&text).expect("valid"), [one("", "a", "};\"//"), one("in", "b", "b")]);
    }

    #[test]
    fn a_client_takes_its_password_from_its_own_section() {
        let text =
            "KafkaServer { M required password=a; }; KafkaClient { M required /* password=b */ password='};'; };";
        assert_eq!(client_option(&client_section(text), "password").as_deref(), Some("};"));
    }

    #[test]
    fn a_password_that_kafka_would_read_differently_is_refused() {
        for options in ["user_a=\"${env:A}\"", r#"user_a="\n""#, "user_a=\"", "user_a", "user_a=a; Ldap required"] {
            assert!(of_line(&format!("{PLAIN} required {options};")).is_err(), "{options}");
        }
    }
}
