//! SaslHandshake (17) and SaslAuthenticate (36): the login of a client. Owns their layouts. Any core.
//!
//! After version 0 of the handshake, the tokens follow with only a length before each. Changes of SaslAuthenticate by
//! version: 1 the lifetime of the session (KIP-368); 2 flexible.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

structures! {
    /// The mechanism that a client wants to use.
    SaslHandshakeRequest<'a> {
        mechanism: &'a str => 0..;
    }

    /// The mechanisms that the broker offers.
    SaslHandshakeResponse<'a> {
        error_code: KafkaError => 0..;
        mechanisms: Array<'a, &'a str> => 0..;
    }

    /// The client's next token of the mechanism.
    SaslAuthenticateRequest<'a> {
        auth_bytes: &'a [u8] => 0..;
    }

    /// The broker's next token of the mechanism.
    SaslAuthenticateResponse<'a> {
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        auth_bytes: &'a [u8] => 0..;
        /// Time after which the client must have logged in again, in ms; 0 for never.
        session_lifetime_ms: i64 => 1.., ignorable true;
    }
}
