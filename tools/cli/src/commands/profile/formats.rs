//! The settings of a client, in the formats of librdkafka, of Kafka's Java client and of a profile. Pure.

use std::path::Path;

use anyhow::{Result, ensure};
use ouzel_security::Secret;
use ouzel_security::sasl::Mechanism;

use crate::login::{InlinePassword, LoginArgs};
use crate::profile::Profile;

/// The facts that a client needs.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientSettings {
    /// The Kafka addresses of the nodes, separated by commas.
    pub(crate) bootstrap: String,
    pub(crate) admin: Option<String>,
    pub(crate) is_tls: bool,
    /// The CAs in PEM; `None` for those of the client's host.
    pub(crate) authority: Option<String>,
    /// The user and its password.
    pub(crate) login: Option<(String, Secret)>,
    pub(crate) mechanism: Mechanism,
}

impl ClientSettings {
    /// Returns a file for `kcat -F`. A line of that file cannot hold PEM, so the CA is in `authority_file`.
    pub(crate) fn librdkafka(&self, authority_file: Option<&Path>) -> Result<String> {
        let mut lines = self.shared_lines();
        lines.extend(authority_file.map(|path| format!("ssl.ca.location={}", path.display())));
        if let Some((user, password)) = &self.login {
            let password = password.expose();
            ensure!(
                password.trim() == password && !password.contains(char::is_control),
                "a kcat config file cannot hold the whitespace in the password of {user}; choose another password"
            );
            lines.extend([format!("sasl.username={user}"), format!("sasl.password={password}")]);
        }
        Ok(lines.join("\n"))
    }

    /// Returns a file of properties, as `--command-config` takes it.
    pub(crate) fn java(&self) -> String {
        let mut lines = self.shared_lines();
        if let Some((user, password)) = &self.login {
            let module = match self.mechanism {
                Mechanism::Plain => "plain.PlainLoginModule",
                _ => "scram.ScramLoginModule",
            };
            let quoted = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            let (user, password) = (quoted(user), quoted(password.expose()));
            let jaas = format!(r#"{module} required username="{user}" password="{password}";"#);
            lines.push(format!("sasl.jaas.config=org.apache.kafka.common.security.{}", as_property(&jaas)));
        }
        if let Some(authority) = &self.authority {
            lines.push("ssl.truststore.type=PEM".to_owned());
            lines.push(format!("ssl.truststore.certificates={}", as_property(authority.trim_end())));
        }
        lines.join("\n")
    }

    /// Returns a profile in TOML.
    pub(crate) fn cli(&self) -> Result<String> {
        let (user, password) = self.login.clone().unzip();
        let login = LoginArgs {
            user,
            password: password.map(|password| InlinePassword(password.expose().to_owned())),
            mechanism: (self.mechanism != Mechanism::default()).then(|| self.mechanism.to_string()),
            authority: self.authority.clone(),
            tls: self.is_tls,
            ..LoginArgs::default()
        };
        let profile = Profile { bootstrap: Some(self.bootstrap.clone()), admin: self.admin.clone(), login };
        Ok(toml::to_string(&profile)?.trim_end().to_owned())
    }

    /// Returns the properties that librdkafka and Java spell alike.
    fn shared_lines(&self) -> Vec<String> {
        let sasl = if self.login.is_some() { "SASL_" } else { "" };
        let transport = if self.is_tls { "SSL" } else { "PLAINTEXT" };
        let mechanism = self.login.as_ref().map(|_| format!("sasl.mechanism={}", self.mechanism));
        let always = [format!("bootstrap.servers={}", self.bootstrap), format!("security.protocol={sasl}{transport}")];
        always.into_iter().chain(mechanism).collect()
    }
}

/// Escapes the value of a Java property. Java reads such files as Latin-1.
fn as_property(text: &str) -> String {
    let escaped = text.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(b'\\') => r"\\".to_owned(),
        Ok(b'\n') => r"\n".to_owned(),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    });
    escaped.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_gets_any_password_and_its_cas_on_one_line_each() {
        let login = Some(("alice".to_owned(), Secret::from(r#"a"b\é"#)));
        let text = ClientSettings { login, authority: Some("A\nB\n".to_owned()), ..ClientSettings::default() }.java();
        assert!(text.contains(r#"username="alice" password="a\\"b\\\\\u00e9";"#), "{text}");
        assert!(text.ends_with(r"ssl.truststore.certificates=A\nB"), "{text}");
    }
}
