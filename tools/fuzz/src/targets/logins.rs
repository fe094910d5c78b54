//! Targets of the bytes that a stranger sends behind Kafka's messages: those of SASL, and a client's certificate.

use std::sync::LazyLock;

use ouzel_security::Token;
use ouzel_security::sasl::Mechanism;
use ouzel_security::server::bearer::{ExpectedClaims, KeySet};
use ouzel_security::server::certificate;
use ouzel_security::server::login::{AuthenticationError, BuiltInUsers, Directory, Exchange, Progress};
use ouzel_security::server::mapping::MappingRules;

/// A key of RFC 8037, appendix A. No seed has its signature.
const KEY_SET: &str = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;

static SECRETS: LazyLock<(BuiltInUsers, KeySet)> = LazyLock::new(|| {
    (BuiltInUsers::new(&Token::generate().into()), KeySet::parse(KEY_SET.as_bytes()).expect("it has a key"))
});

/// Runs a login. The first byte chooses the mechanism, and the lines behind it are the client's messages. `$` stands
/// for the nonce of the last challenge. Nobody knows a secret, so no login may succeed.
pub(super) fn login(bytes: &[u8]) -> bool {
    let Some((choice, messages)) = bytes.split_first() else { return false };
    let (built_in, keys) = &*SECRETS;
    let claims = ExpectedClaims { issuer: "i".to_owned(), audiences: vec!["a".to_owned()] };
    let directory = Directory { built_in, stored: &|_| Vec::new(), bearer: Some((keys, &claims)) };
    let mut exchange = Exchange::new(Mechanism::ALL[usize::from(*choice) % Mechanism::ALL.len()]);
    let mut nonce = Vec::new();
    for message in messages.split(|byte| *byte == b'\n') {
        let message = message.splitn(2, |byte| *byte == b'$').collect::<Vec<_>>().join(&nonce[..]);
        match exchange.step(&message, &directory) {
            Ok(Progress::Success(identity, _)) => panic!("{identity:?} has logged in without a secret"),
            Ok(Progress::Challenge(challenge)) => {
                nonce = challenge.into_iter().skip(2).take_while(|byte| *byte != b',').collect()
            }
            Err(error) => return error != AuthenticationError::Malformed,
        }
    }
    false
}

pub(super) fn client_certificate(bytes: &[u8]) -> bool {
    static RULES: LazyLock<MappingRules> =
        LazyLock::new(|| "RULE:CN=([^,]*).*/$1/L,DEFAULT".parse().expect("valid rules"));
    let subject = certificate::subject(bytes);
    assert!(subject.as_ref().is_none_or(|subject| RULES.user(subject).is_some()), "DEFAULT takes every subject");
    subject.is_some() && certificate::expiry(bytes).is_some()
}
