//! DescribeUserScramCredentials (50) and AlterUserScramCredentials (51): users and their passwords (KIP-554). Owns
//! their layouts. Any core.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

structures! {
    /// The users to describe.
    DescribeUserScramCredentialsRequest<'a> {
        /// Null or empty for all.
        users: Option<Array<'a, UserName<'a>>> => 0.., default Some(Array::EMPTY);
    }

    /// One user.
    UserName<'a> {
        name: &'a str => 0..;
    }

    /// The credentials of users, without their keys.
    DescribeUserScramCredentialsResponse<'a> {
        throttle_time_ms: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        results: Array<'a, DescribedUser<'a>> => 0..;
    }

    /// The credentials of one user.
    DescribedUser<'a> {
        user: &'a str => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        credential_infos: Array<'a, CredentialInfo> => 0..;
    }

    /// One credential.
    CredentialInfo {
        /// See [`ScramMechanism`](crate::access::ScramMechanism).
        mechanism: i8 => 0..;
        iterations: i32 => 0..;
    }
}

structures! {
    /// Credentials to delete and to set.
    AlterUserScramCredentialsRequest<'a> {
        deletions: Array<'a, CredentialDeletion<'a>> => 0..;
        upsertions: Array<'a, CredentialUpsertion<'a>> => 0..;
    }

    /// A credential to delete.
    CredentialDeletion<'a> {
        name: &'a str => 0..;
        mechanism: i8 => 0..;
    }

    /// A credential to set.
    CredentialUpsertion<'a> {
        name: &'a str => 0..;
        mechanism: i8 => 0..;
        iterations: i32 => 0..;
        salt: &'a [u8] => 0..;
        salted_password: &'a [u8] => 0..;
    }

    /// The result for each user.
    AlterUserScramCredentialsResponse<'a> {
        throttle_time_ms: i32 => 0..;
        results: Array<'a, AlteredUser<'a>> => 0..;
    }

    /// The result for all credentials of one user.
    AlteredUser<'a> {
        user: &'a str => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
    }
}
