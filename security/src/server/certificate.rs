//! The facts in a certificate. Only rustls verifies one.

use ouzel_protocol::security::secret::hex;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_parser::asn1_rs::{BmpString, ToDer};
use x509_parser::parse_x509_certificate;
use x509_parser::x509::{AttributeTypeAndValue, X509Version};

/// The attributes that RFC 2253 names. Java writes all others as numbers, and Kafka's principals have that form.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Returns the subject in the form of RFC 2253; `None` if the certificate is malformed.
#[must_use]
pub fn subject(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let parts =
        parsed.subject().iter().map(|part| Some(part.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+")));
    let mut parts: Vec<String> = parts.collect::<Option<_>>()?;
    parts.reverse();
    Some(parts.join(","))
}

/// Returns the end of the validity in seconds since 1970; `None` if the certificate is malformed.
#[must_use]
pub fn expiry(certificate: &[u8]) -> Option<i64> {
    Some(parse_x509_certificate(certificate).ok()?.1.validity().not_after.timestamp())
}

/// Returns the serial number as `openssl x509 -serial` prints it; `None` if the certificate is malformed.
#[must_use]
pub fn serial(certificate: &[u8]) -> Option<String> {
    Some(hex(&parse_x509_certificate(certificate).ok()?.1.serial.to_bytes_be()).to_uppercase())
}

/// Returns whether a trusted certificate may sign others. As in Java, one of version 1 may: it cannot say so.
pub(super) fn is_ca(certificate: &[u8]) -> bool {
    parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| parsed.is_ca() || parsed.version() == X509Version::V1)
}

/// Returns the public key of an X.509 version 1 certificate as a DER `SubjectPublicKeyInfo`, or `None` for any other.
pub(super) fn version_1_key(certificate: &[u8]) -> Option<&[u8]> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    (parsed.version() == X509Version::V1).then_some(parsed.tbs_certificate.subject_pki.raw)
}

/// Returns whether clients accept the certificate for this name or address.
#[must_use]
pub fn is_valid_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let parsed = ParsedCertificate::try_from(certificate).ok().zip(ServerName::try_from(host).ok());
    parsed.is_some_and(|(certificate, name)| verify_server_name(&certificate, &name).is_ok())
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let number = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == number).map(|(_, keyword)| *keyword);
    let wide = || BmpString::try_from(attribute.attr_value()).ok().map(|text| text.string());
    Some(match (keyword, attribute.as_str().ok().map(str::to_owned).or_else(wide)) {
        (Some(keyword), Some(text)) => format!("{keyword}={}", escaped(&text)),
        _ => format!("{}=#{}", keyword.unwrap_or(&number), hex(&attribute.attr_value().to_der_vec().ok()?)),
    })
}

/// Escapes a value as Java does, so that no value can pass for several attributes.
fn escaped(value: &str) -> String {
    let mut text = String::new();
    for (at, letter) in value.char_indices() {
        if r#",=+<>#;"\"#.contains(letter) || (letter == ' ' && (at == 0 || at + 1 == value.len())) {
            text.push('\\');
        }
        text.push(letter);
    }
    text
}
