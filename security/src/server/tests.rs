use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ouzel_protocol::access::{ScramCredential, ScramMechanism};
use ouzel_protocol::security::sasl::{ClientExchange, Mechanism};
use ouzel_protocol::security::scram::SaltedPassword;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use rustls::{ClientConnection, Connection, ServerConnection};
use serde_json::{Value, json};

use super::bearer::{ExpectedClaims, KeySet};
use super::link::{ChannelBinding, LinkTls};
use super::listener::{Certificates, ClientAuth, ClientListenerTls};
use super::login::{AuthenticationError, BuiltInUsers, Directory, Exchange, Identity, Progress};
use super::mapping::MappingRules;
use super::{ca, certificate};
use crate::{Keyring, Token, pem, tls};

const SCRAM: Mechanism = Mechanism::Scram(ScramMechanism::Sha256);
/// A name with both characters that SCRAM escapes.
const USER: &str = "a,=2C";

/// A broker with one stored user, two tokens and an identity provider.
struct Broker {
    keyring: Keyring,
    built_in: BuiltInUsers,
    stored: Vec<ScramCredential>,
    signer: Ed25519KeyPair,
    keys: KeySet,
    expected: ExpectedClaims,
}

impl Broker {
    fn new() -> Self {
        let keyring = Keyring::from(Token::generate()).rotating();
        let stored = [ScramMechanism::Sha256, ScramMechanism::Sha512]
            .map(|one| SaltedPassword::new(one, &"right".into()).credential());
        let signer = Ed25519KeyPair::generate().unwrap();
        let public =
            json!({"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": URL_SAFE_NO_PAD.encode(signer.public_key())});
        let keys =
            KeySet::parse(json!({"keys": [public, {"kty": "oct", "kid": "h", "k": "AAAA"}]}).to_string().as_bytes())
                .unwrap();
        let expected = ExpectedClaims { issuer: "idp".to_owned(), audiences: vec!["ouzel".to_owned()] };
        Self { built_in: BuiltInUsers::new(&keyring), keyring, stored: stored.into(), signer, keys, expected }
    }

    fn step(&self, exchange: &mut Exchange, message: &[u8]) -> Result<Progress, AuthenticationError> {
        let stored = |user: &str| if user == USER { self.stored.clone() } else { Vec::new() };
        exchange.step(
            message,
            &Directory { built_in: &self.built_in, stored: &stored, bearer: Some((&self.keys, &self.expected)) },
        )
    }

    /// Returns the user, and all messages of the client.
    fn login(
        &self,
        mechanism: Mechanism,
        user: &str,
        secret: &str,
    ) -> Result<(String, Vec<Vec<u8>>), AuthenticationError> {
        let mut exchange = Exchange::new(mechanism);
        let (mut client, first) = ClientExchange::begin(mechanism, user, &secret.into());
        let mut sent = vec![first];
        loop {
            match self.step(&mut exchange, sent.last().unwrap())? {
                Progress::Challenge(challenge) => sent.push(client.step(&challenge).unwrap().unwrap()),
                Progress::Success(identity, last) => {
                    assert_eq!(client.step(&last).unwrap(), None);
                    return Ok((identity.user, sent));
                }
            }
        }
    }

    fn jwt(&self, header: &Value, claims: &Value) -> String {
        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.signer.sign(signed.as_bytes())))
    }
}

#[test]
fn only_the_right_password_logs_in() {
    let broker = Broker::new();
    for mechanism in &Mechanism::ALL[..3] {
        let login = |user, password| broker.login(*mechanism, user, password).map(|(user, _)| user);
        assert_eq!(login(USER, "right").as_deref(), Ok(USER));
        assert_eq!(login(USER, "wrong"), Err(AuthenticationError::WrongPassword));
        assert_eq!(login("nobody", ""), Err(AuthenticationError::UnknownUser));
        for token in broker.keyring.tokens() {
            assert!(broker.login(*mechanism, "admin", token.admin_password().expose()).is_ok());
            assert!(broker.login(*mechanism, "ouzel-node", token.node_password().expose()).is_ok());
            assert!(broker.login(*mechanism, "ouzel-node", token.admin_password().expose()).is_err());
        }
    }
}

/// Kafka's CVE-2017-12610.
#[test]
fn nobody_acts_as_another_user() {
    let broker = Broker::new();
    let first = |mechanism, message: &str| broker.step(&mut Exchange::new(mechanism), message.as_bytes());
    assert_eq!(first(Mechanism::Plain, "admin\0a,=2C\0right"), Err(AuthenticationError::OtherUser));
    assert_eq!(first(SCRAM, "n,a=admin,n=a=2C=3D2C,r=x"), Err(AuthenticationError::OtherUser));
    assert!(matches!(first(Mechanism::Plain, "a,=2C\0a,=2C\0right"), Ok(Progress::Success(..))));
    assert_eq!(Identity::external("admin".to_owned(), None), Err(AuthenticationError::IllegalName));
}

/// Kafka's CVE-2024-56128.
#[test]
fn a_recorded_login_cannot_be_replayed() {
    let broker = Broker::new();
    let (_, sent) = broker.login(SCRAM, USER, "right").unwrap();
    let mut exchange = Exchange::new(SCRAM);
    assert!(broker.step(&mut exchange, &sent[0]).is_ok());
    assert_eq!(broker.step(&mut exchange, &sent[1]), Err(AuthenticationError::Malformed));
    assert!(broker.step(&mut exchange, &sent[0]).is_err());
}

#[test]
fn an_unknown_user_gets_a_challenge_like_a_known_one() {
    let broker = Broker::new();
    let salt = |user: &str| match broker.step(&mut Exchange::new(SCRAM), format!("n,,n={user},r=x").as_bytes()) {
        Ok(Progress::Challenge(challenge)) => {
            String::from_utf8(challenge).unwrap().split_once(',').unwrap().1.to_owned()
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(salt("nobody"), salt("nobody"));
    assert_ne!(salt("nobody"), salt("somebody"));
    assert_eq!(salt("nobody").len(), salt("a=2C=3D2C").len());
}

/// Kafka's CVE-2026-33557, and CVE-2020-26892 of NATS.
#[test]
fn a_bearer_token_is_checked_in_full() {
    let broker = Broker::new();
    let now = jsonwebtoken::get_current_timestamp();
    let header = json!({"alg": "EdDSA", "kid": "k"});
    let claims = json!({"iss": "idp", "aud": ["other", "ouzel"], "sub": "app", "exp": now + 60});
    let login = |token: &str| broker.login(Mechanism::OauthBearer, "", token).map(|(user, _)| user);
    let good = broker.jwt(&header, &claims);
    assert_eq!(login(&good).as_deref(), Ok("app"));
    let mut bad = vec![Broker::new().jwt(&header, &claims), good[..=good.rfind('.').unwrap()].to_owned()];
    for header in [json!({"alg": "none"}), json!({"alg": "HS256", "kid": "h"}), json!({"alg": "HS256", "kid": "k"})] {
        bad.push(broker.jwt(&header, &claims));
    }
    for (claim, value) in [
        ("exp", json!(now - 2)),
        ("nbf", json!(now + 600)),
        ("iss", json!("x")),
        ("aud", json!("x")),
        ("sub", json!("admin")),
    ] {
        let mut changed = claims.clone();
        changed[claim] = value;
        bad.push(broker.jwt(&header, &changed));
        changed.as_object_mut().unwrap().remove(claim);
        bad.extend((claim != "nbf").then(|| broker.jwt(&header, &changed)));
    }
    bad.iter().for_each(|token| assert!(login(token).is_err(), "{token}"));
}

/// CVE-2026-33248 of NATS.
#[test]
fn no_subject_passes_for_another_one() {
    let subject = |attributes: &[(DnType, &str)]| {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        attributes.iter().for_each(|(kind, value)| params.distinguished_name.push(kind.clone(), *value));
        certificate::subject(params.self_signed(&KeyPair::generate().unwrap()).unwrap().der()).unwrap()
    };
    let real = subject(&[(DnType::OrganizationName, "Shop"), (DnType::CommonName, "App")]);
    let forged = subject(&[(DnType::CommonName, "App,O=Shop")]);
    assert_eq!([&real, &forged], ["CN=App,O=Shop", r"CN=App\,O\=Shop"]);
    let rules: MappingRules = r"RULE:CN=(.*?),O=Shop/$1_a\/b/L, RULE:^O=(.*)$/$1/U".parse().unwrap();
    assert_eq!(rules.user(&real).as_deref(), Some("app_a/b"));
    assert_eq!([forged, format!("{real},C=X")].map(|subject| rules.user(&subject)), [None, None]);
    assert!(["", "RULE:a/b", "RULE:a)|(.*/b/", "CN"].iter().all(|text| text.parse::<MappingRules>().is_err()));
}

fn shake_hands(ends: &mut [Connection; 2]) -> Result<(), rustls::Error> {
    while ends.iter().any(|end| end.is_handshaking()) {
        let mut bytes = Vec::new();
        while ends[0].wants_write() {
            ends[0].write_tls(&mut bytes).unwrap();
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            ends[1].read_tls(&mut rest).unwrap();
            ends[1].process_new_packets()?;
        }
        ends.swap(0, 1);
    }
    Ok(())
}

#[test]
fn clients_trust_only_fresh_certificates_of_their_cluster() {
    let old = Token::generate();
    let keyring = Keyring::from(old.clone()).rotating().rotated();
    let connect = |token: &Token, name: &'static str, age: Duration| {
        let issued = Arc::new(
            ca::issue(&token.ca(), &["a.lan", "c.lan.", "::1"].map(str::to_owned), SystemTime::now() - age).unwrap(),
        );
        let listener = ClientListenerTls::new(&Certificates { issued, own: None }, &[]);
        let server = ServerConnection::new(listener.config(ClientAuth::None)).unwrap();
        let client = ClientConnection::new(ca::token_client_config(&keyring), name.try_into().unwrap()).unwrap();
        shake_hands(&mut [client.into(), server.into()]).map_err(|error| tls::explain_at_client(&error))
    };
    for name in ["a.lan", "a.lan.", "c.lan", "c.lan.", "::1", tls::NODE_NAME] {
        assert_eq!(connect(keyring.oldest(), name, ca::RENEWAL_AGE), Ok(()));
    }
    assert!(connect(keyring.oldest(), "b.lan", Duration::ZERO).unwrap_err().contains("tls.names"));
    assert!(connect(keyring.oldest(), "a.lan", 2 * ca::LIFETIME).unwrap_err().contains("expired"));
    assert!(connect(&old, tls::NODE_NAME, Duration::ZERO).unwrap_err().contains("does not trust"));
    assert!(connect(&Token::generate(), "a.lan", Duration::ZERO).unwrap_err().contains("does not trust"));
}

#[test]
fn a_proof_holds_only_for_its_token_its_role_and_its_connection() {
    let old = Keyring::from(Token::generate());
    let both = old.rotating();
    let new = Keyring::from(both.newest().clone());
    let link = LinkTls::new(Arc::new(ca::issue(&old.ca(), &[], SystemTime::now()).unwrap()));
    let connect = || {
        let mut ends = [link.dial(), ServerConnection::new(Arc::clone(&link.listener)).unwrap().into()];
        shake_hands(&mut ends).unwrap();
        ends.map(|end| ChannelBinding::of(&end).unwrap())
    };
    let [dialer, listener] = connect();
    let agree = |of_dialer, of_listener| {
        let (token, proof) = listener.accept(of_listener, &dialer.offer(of_dialer))?;
        assert_eq!(dialer.confirm(of_dialer, &proof), Some(token));
        Some(token)
    };
    assert_eq!([agree(&old, &both), agree(&both, &old)], [Some(old.oldest()); 2]);
    assert_eq!([agree(&both, &both), agree(&new, &both), agree(&both, &new)], [Some(new.oldest()); 3]);
    assert_eq!(agree(&old, &new), None);
    let offer = dialer.offer(&old);
    assert_eq!(dialer.confirm(&old, &offer[..32]), None, "a reflected proof");
    assert_eq!(connect()[1].accept(&old, &offer), None, "a relayed proof");
}

#[test]
fn a_file_that_is_no_pem_gets_the_command_that_converts_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let certificate = pem::encode(&ca::certificates(&Token::generate().into()));
    let encrypted =
        format!("{certificate}-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n");
    for (content, expected) in [
        (&[0xfe, 0xed, 0xfe, 0xed, 0][..], "keytool -importkeystore"),
        (&[0x30, 0x82, 1], "openssl pkcs12"),
        (encrypted.as_bytes(), "openssl pkey"),
        (certificate.as_bytes(), "has no private key"),
    ] {
        std::fs::write(file.path(), content).unwrap();
        let error = pem::read_identity(file.path(), file.path()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
