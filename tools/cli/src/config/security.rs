//! Converts the settings of security into their part of a broker's configuration, and refuses impossible combinations.
//! Reads none of the files that the settings name. Runs on the CLI's main thread before a broker starts.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow, bail};
use ouzel_broker::{BearerConfig, BrokerConfig, SETTINGS, SecurityConfig, TokenSource};
use ouzel_security::rustls::pki_types::ServerName;
use ouzel_security::server::bearer::ExpectedClaims;

use super::addresses;
use super::args::SettingArgs;
use super::effective::{EffectiveSettings, Layer};
use super::setting::INSECURE_VARIABLE;

const TOKEN_FILE: &str = "token.file";
const MODE: &str = "security.mode";
const KEY_SET_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
/// The value of `token.file` that `--secure` stands for.
const GENERATED: &str = "generated";
const INSECURE: &str = "insecure";
/// The name under which systemd passes the token to a service.
const CREDENTIAL: &str = "ouzel.token";

/// Listeners that other hosts can reach, on a node with neither a token nor `--insecure`. Such a node does not start.
#[derive(Debug, thiserror::Error)]
#[error("{problem}; {remedy}")]
pub(crate) struct ExposedListeners {
    pub(crate) problem: String,
    pub(crate) remedy: String,
}

impl EffectiveSettings {
    /// Returns the reason to refuse a start that would be open to other hosts without the operator's consent.
    pub(crate) fn exposure(&self, config: &BrokerConfig) -> Option<ExposedListeners> {
        let exposed = config.exposed_listeners();
        if exposed.is_empty() || config.security.token.is_some() || self.value(MODE).text == INSECURE {
            return None;
        }
        let problem = format!(
            "other hosts can reach this node ({}), and without a token they could read, change and delete everything",
            exposed.join(", ")
        );
        let with_token = if config.cluster.join.is_empty() {
            "add --secure for TLS and authentication (or --token-file FILE)"
        } else {
            "create one with `ouzel token create` and give it to every node with --token-file FILE"
        };
        Some(ExposedListeners {
            problem,
            remedy: format!("{with_token}, or add --insecure if you trust the whole network"),
        })
    }

    /// Applies the sources that are not named after their setting: `--secure`, `--insecure`, its variable, and the
    /// credential of systemd. Call it after all others.
    pub(super) fn apply_security(
        &mut self,
        arguments: &SettingArgs,
        environment: &BTreeMap<OsString, OsString>,
    ) -> Result<()> {
        let variable = |name: &str| environment.get(OsStr::new(name));
        let credential = variable("CREDENTIALS_DIRECTORY").map(|directory| Path::new(directory).join(CREDENTIAL));
        if let Some(file) = credential.filter(|file| self.value(TOKEN_FILE).layer == Layer::Default && file.exists()) {
            self.set(TOKEN_FILE, file.display().to_string(), Layer::Environment, format!("credential {CREDENTIAL}"))?;
        }
        if arguments.secure {
            if self.given(TOKEN_FILE).is_some_and(|file| file != GENERATED) {
                return Err(self.refusal(TOKEN_FILE, "--secure would create a second token; use only one of the two"));
            }
            self.set(TOKEN_FILE, GENERATED.to_owned(), Layer::Flag, "flag --secure".to_owned())?;
        }
        let is_insecure = match variable(INSECURE_VARIABLE).map(|text| text.as_encoded_bytes()) {
            Some(b"1" | b"true") => true,
            Some(b"0" | b"false" | b"") | None => false,
            Some(_) => bail!("environment variable {INSECURE_VARIABLE} must be 1 or 0; set it to 1, or unset it"),
        };
        if arguments.insecure {
            self.set(MODE, INSECURE.to_owned(), Layer::Flag, "flag --insecure".to_owned())?;
        } else if is_insecure && self.value(MODE).layer < Layer::Flag {
            self.set(MODE, INSECURE.to_owned(), Layer::Environment, format!("environment {INSECURE_VARIABLE}"))?;
        }
        // The file of the container image says `insecure`, and a token on the command line overrides that.
        let (token, mode) = (self.value(TOKEN_FILE), self.value(MODE));
        if self.given(TOKEN_FILE).is_some() && mode.text == INSECURE && token.layer > mode.layer {
            self.set(MODE, "auto".to_owned(), token.layer, token.source.clone())?;
        }
        Ok(())
    }

    /// Returns the settings of security.
    pub(super) fn security_config(&self) -> Result<SecurityConfig> {
        let Some(token) = self.token()? else {
            let is_needless =
                |key: &&str| self.given(key).is_some() && (*key != MODE || self.value(MODE).text != INSECURE);
            let mut keys = SETTINGS.iter().filter(|setting| setting.is_of_security()).map(|setting| setting.key);
            return keys.find(is_needless).map_or_else(
                || Ok(SecurityConfig::default()),
                |key| {
                    Err(self.refusal(
                        key,
                        "this setting needs a token; add --token-file FILE, or --secure on a single node",
                    ))
                },
            );
        };
        let client_ca_file = self.given("tls.client.ca.file").map(PathBuf::from);
        if client_ca_file.is_none() && self.given(MAPPING_RULES).is_some() {
            let reason = "client certificates are not enabled; set `tls.client.ca.file` to your clients' CAs";
            return Err(self.refusal(MAPPING_RULES, reason));
        }
        let mapping_rules = self.value(MAPPING_RULES).text.parse();
        Ok(SecurityConfig {
            token: Some(token),
            is_permissive: self.value(MODE).text == "permissive",
            identity_files: self.identity_files()?,
            names: self.names()?,
            client_ca_file,
            store_passwords: self.store_passwords.clone(),
            client_auth: self.client_auth.clone(),
            mapping_rules: mapping_rules.map_err(|error| {
                self.refusal(MAPPING_RULES, format!("{error}; expected rules like RULE:^CN=([^,]+).*$/$1/,DEFAULT"))
            })?,
            super_users: self.super_users()?,
            bearer: self.bearer()?,
            reauth_ms_max: self.number("connections.max.reauth.ms").expect("never auto"),
            concessions: self.concessions.clone(),
        })
    }

    fn token(&self) -> Result<Option<TokenSource>> {
        let Some(file) = self.given(TOKEN_FILE) else { return Ok(None) };
        if self.value(MODE).text == INSECURE {
            let reason = format!(
                "`insecure` is for a node without a token, but {} sets one; remove one of the two, or use \
                 security.mode=permissive while clients get their credentials",
                self.value(TOKEN_FILE).source
            );
            return Err(self.refusal(MODE, reason));
        }
        if file != GENERATED {
            return Ok(Some(TokenSource::File(file.into())));
        }
        if self.given("join").is_some() {
            let reason = "all nodes need the same token, but each would generate its own; create one with `ouzel token \
                          create` and give it to every node with --token-file FILE";
            return Err(self.refusal(TOKEN_FILE, reason));
        }
        Ok(Some(TokenSource::Generated))
    }

    fn identity_files(&self) -> Result<Option<(PathBuf, PathBuf)>> {
        match (self.given("tls.cert.file"), self.given("tls.key.file")) {
            (Some(chain), key) => Ok(Some((chain.into(), key.unwrap_or(chain).into()))),
            (None, Some(_)) => Err(self.refusal("tls.key.file", "a key needs its certificate; set `tls.cert.file`")),
            (None, None) => Ok(None),
        }
    }

    fn names(&self) -> Result<Vec<String>> {
        let names = split(self.given("tls.names"), ',');
        match names.iter().find(|name| ServerName::try_from(name.strip_prefix("*.").unwrap_or(name)).is_err()) {
            Some(name) => {
                let reason = format!("`{name}` is neither a host name nor an IP address; list them without ports");
                Err(self.refusal("tls.names", reason))
            }
            None => Ok(names),
        }
    }

    fn super_users(&self) -> Result<Vec<String>> {
        // A list in the file arrives with commas, and the subject of a certificate has commas too.
        let list = self.given("super.users").map(|list| list.replace(",User:", ";User:"));
        let principals = split(list.as_deref(), ';');
        match principals.iter().find(|principal| principal.strip_prefix("User:").is_none_or(str::is_empty)) {
            Some(principal) => {
                let reason = format!("`{principal}` is not a principal; expected a list like User:alice;User:bob");
                Err(self.refusal("super.users", reason))
            }
            None => Ok(principals),
        }
    }

    fn bearer(&self) -> Result<Option<BearerConfig>> {
        let keys = [KEY_SET_URL, ISSUER, AUDIENCE];
        let [Some(url), Some(issuer), Some(audience)] = keys.map(|key| self.given(key)) else {
            let (given, missing): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| self.given(key).is_some());
            let reason = format!("OAuth needs the URL, the issuer and the audience; set `{}`", missing.join("` and `"));
            return given.first().map_or(Ok(None), |key| Err(self.refusal(key, reason)));
        };
        if !is_protected(url) {
            let reason =
                "anyone who can tamper with the keys in transit could authenticate as any user; use an https:// URL";
            return Err(self.refusal(KEY_SET_URL, reason));
        }
        let claims = ExpectedClaims { issuer: issuer.to_owned(), audiences: split(Some(audience), ',') };
        Ok(Some(BearerConfig { key_set_url: url.to_owned(), claims, fetch: ouzel_admin::fetch_url }))
    }

    /// Returns the value of a setting, unless that is `none` or the default.
    fn given(&self, key: &str) -> Option<&str> {
        let default = ouzel_broker::Setting::find(key).expect("a known key").default;
        Some(self.value(key).text.as_str()).filter(|text| *text != default && *text != "none")
    }

    fn refusal(&self, key: &str, reason: impl Display) -> anyhow::Error {
        anyhow!("`{key}` from {}: {reason}", self.value(key).source)
    }
}

fn split(list: Option<&str>, separator: char) -> Vec<String> {
    let items = list.unwrap_or_default().split(separator).map(str::trim);
    items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Returns whether a URL has TLS, or stays on this host.
fn is_protected(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("http://") else {
        return url.starts_with("https://") || url.starts_with("file:");
    };
    let host = rest
        .split(['/', '?', '#'])
        .next()
        .and_then(|authority| addresses::host_and_port(authority.rsplit('@').next()?));
    host.is_some_and(|(host, _)| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        settings: SettingArgs,
    }

    const OAUTH: &str =
        "--secure --set sasl.oauthbearer.expected.issuer=i --set sasl.oauthbearer.expected.audience=a,b";

    /// Returns the configuration with which `serve` would start.
    fn start(flags: &str, environment: &[(&str, &str)]) -> Result<BrokerConfig> {
        let line = Line::try_parse_from(["serve"].into_iter().chain(flags.split_whitespace()))?;
        let environment = environment.iter().map(|(name, text)| (name.into(), text.into()));
        let effective = EffectiveSettings::load(&line.settings, environment)?;
        let config = effective.broker_config()?;
        effective.exposure(&config).map_or(Ok(config), |exposure| Err(exposure.into()))
    }

    #[test]
    fn an_impossible_combination_is_refused_with_its_remedy() {
        for (flags, words) in [
            ("--advertise a.example", "(native, kafka), and without a token"),
            ("--admin 0.0.0.0:1", "add --secure"),
            ("--advertise a --node-id 0 --join a,b", "give it to every node"),
            ("--set tls.names=a", "`tls.names` from flag --set tls.names: this setting needs a token"),
            ("--insecure --set super.users=User:a", "this setting needs a token"),
            ("--set security.mode=permissive", "this setting needs a token"),
            ("--set security.mode=open", "expected permissive, insecure, or auto"),
            ("--token-file t --insecure", "flag --token-file sets one"),
            ("--token-file t --secure", "a second token"),
            ("--secure --node-id 0 --join a,b", "need the same token"),
            ("--secure --set tls.key.file=k", "set `tls.cert.file`"),
            ("--secure --set tls.names=a:9092", "without ports"),
            ("--secure --set super.users=User:a;b", "`b` is not a principal"),
            ("--secure --set ssl.principal.mapping.rules=RULE:a/b/", "`tls.client.ca.file`"),
            ("--secure --set tls.client.ca.file=c --set ssl.principal.mapping.rules=a", "expected rules like"),
            (OAUTH, "set `sasl.oauthbearer.jwks.endpoint.url`"),
            (&format!("{OAUTH} --set {KEY_SET_URL}=http://localhost.example/keys"), "use an https:// URL"),
            (&format!("{OAUTH} --set {KEY_SET_URL}=http://127.0.0.1:1@a.example/keys"), "use an https:// URL"),
        ] {
            let error = start(flags, &[]).expect_err(flags).to_string();
            assert!(error.contains(words) && !error.contains('\n'), "{flags}: {error}");
        }
    }

    #[test]
    fn every_setting_reaches_its_field() {
        let flags = format!(
            "{OAUTH} --set {KEY_SET_URL}=http://[::1]:8080/keys --set security.mode=permissive --set tls.cert.file=c \
             --set tls.names=a,*.b.example,::1 --set tls.client.ca.file=ca --set {MAPPING_RULES}=RULE:CN=(.*)/$1/ \
             --set super.users=User:CN=a,O=b;User:c,User:d --set connections.max.reauth.ms=1h"
        );
        let security = start(&flags, &[]).expect("possible").security;
        assert_eq!((security.token, security.is_permissive), (Some(TokenSource::Generated), true));
        assert_eq!(security.identity_files, Some(("c".into(), "c".into())));
        assert_eq!(security.names, ["a", "*.b.example", "::1"]);
        assert_eq!(security.client_ca_file, Some("ca".into()));
        assert_eq!(security.mapping_rules.user("CN=a").as_deref(), Some("a"));
        assert_eq!(security.super_users, ["User:CN=a,O=b", "User:c", "User:d"]);
        assert_eq!(security.bearer.expect("a provider").claims.audiences, ["a", "b"]);
        assert_eq!(security.reauth_ms_max, 3_600_000);
    }

    #[test]
    fn a_token_overrides_insecure_only_from_a_stronger_source() {
        let insecure = ("OUZEL_INSECURE", "1");
        assert_eq!(start("--advertise a", &[insecure]).expect("consent").security.token, None);
        assert!(start("--advertise a", &[("OUZEL_INSECURE", "0")]).is_err());
        assert!(start("--token-file t", &[insecure]).expect("overridden").security.token.is_some());
        assert!(start("", &[insecure, ("OUZEL_TOKEN_FILE", "t")]).is_err());
        assert!(start("--insecure", &[("OUZEL_TOKEN_FILE", "t")]).is_err());
    }

    #[test]
    fn the_default_admin_address_opens_only_with_a_token() {
        let admin = |flags| start(flags, &[]).expect(flags).admin.expect("a listener").to_string();
        assert_eq!(admin("--advertise a --secure"), "0.0.0.0:9191");
        assert_eq!(admin("--advertise a --insecure"), "127.0.0.1:9191");
        assert_eq!(admin("--advertise a --secure --set security.mode=permissive"), "127.0.0.1:9191");
        assert_eq!(admin("--secure"), "127.0.0.1:9191");
    }

    #[test]
    fn a_credential_of_systemd_is_the_default_token() {
        let directory = tempfile::tempdir().expect("directory");
        let environment = [("CREDENTIALS_DIRECTORY", directory.path().to_str().expect("UTF-8"))];
        let token = |flags| start(flags, &environment).expect("possible").security.token;
        assert_eq!(token(""), None);
        let file = directory.path().join(CREDENTIAL);
        std::fs::write(&file, "").expect("file");
        assert_eq!(token(""), Some(TokenSource::File(file)));
        assert_eq!(token("--token-file t"), Some(TokenSource::File("t".into())));
    }

    #[test]
    fn a_token_in_place_of_a_path_is_not_shown() {
        let text = ouzel_security::Keyring::from(ouzel_security::Token::generate()).to_text();
        let token = text.expose().trim();
        for result in [start(&format!("--token-file {token}"), &[]), start("", &[("OUZEL_TOKEN_FILE", token)])] {
            let error = format!("{:#}", result.expect_err("no path"));
            assert!(error.contains("expected a path") && !error.contains(token), "{error}");
        }
    }

    #[test]
    fn the_variables_of_client_commands_are_not_refused() {
        start("", &[("OUZEL_USER", "a"), ("OUZEL_PASSWORD", "b"), ("OUZEL_TLS", "1")]).expect("they are ignored");
    }
}
