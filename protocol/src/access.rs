//! The nouns of access control, as Kafka defines them: ACLs, SCRAM credentials and quotas. Owns their names, their
//! numbers, and their bytes in the metadata. `ouzel_broker_core` decides who may do what. Any core.

mod acl;
mod quota;
mod scram;

pub use acl::{
    AclBinding, AclBindingFilter, CLUSTER_NAME, Operation, Operations, PatternFilter, PatternType, Permission,
    ResourceType, WILDCARD,
};
pub use quota::{QuotaEntity, QuotaKey, QuotaName};
pub use scram::{ScramCredential, ScramMechanism};

/// The prefix of every principal, which is followed by the user's name.
pub const USER_PREFIX: &str = "User:";
/// The superuser for operators. Its initial password is derived from the cluster token.
pub const ADMIN_USER: &str = "admin";
/// The superuser for programs that have the cluster token. Its password is always derived from that token.
pub const TOKEN_USER: &str = "ouzel-node";
/// The user name of an unauthenticated client.
pub const ANONYMOUS_USER: &str = "ANONYMOUS";

/// Encodes enums as the byte of their number.
macro_rules! numbered {
    ($($name:ident),*) => {$(
        impl $crate::native::Field for $name {
            const BYTES_MIN: usize = 1;

            fn read(
                reader: &mut $crate::native::Reader<'_>,
                what: &'static str,
            ) -> Result<Self, $crate::kafka::DecodeError> {
                let got: u8 = reader.read(what)?;
                Self::from_repr(got.cast_signed()).ok_or_else(|| reader.unknown(what, stringify!($name), got))
            }

            fn write(&self, out: &mut Vec<u8>) {
                (*self as i8).write(out);
            }
        }
    )*};
}

use numbered;
