//! Seeds of logins. Each is well-formed, and fails only for its secret.

use ouzel_security::Token;
use ouzel_security::server::ca;

/// A token with the header `{"alg":"EdDSA"}`, all claims, and a false signature.
const JWT: &str = "eyJhbGciOiJFZERTQSJ9.eyJpc3MiOiJpIiwiYXVkIjoiYSIsInN1YiI6InMiLCJleHAiOjk5OTk5OTk5OTl9.AAAA";

pub(super) fn of(target: &str) -> Option<Vec<Vec<u8>>> {
    let logins = [
        format!("\0n,,n=admin,r=abc\nc=biws,r=$,p={}=", "A".repeat(43)),
        "\x01n,a=a=2Cb,n=a=2Cb,r=abc,tokenauth=false\nc=bixhPWE9MkNiLA==,r=abc$,p=AAAA".to_owned(),
        "\x02admin\0admin\0password".to_owned(),
        format!("\x03n,a=s,\x01auth=Bearer {JWT}\x01key=value\x01\x01\n\x01"),
    ];
    match target {
        "login" => Some(logins.map(String::into_bytes).into()),
        "client-certificate" => {
            Some(ca::certificates(&Token::generate().into()).iter().map(|one| one.to_vec()).collect())
        }
        _ => None,
    }
}
