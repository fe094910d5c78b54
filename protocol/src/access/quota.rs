//! Quotas of users and client ids (KIP-546).

use std::fmt;

use strum::{Display, EnumString, FromRepr, IntoStaticStr, VariantArray};

use super::numbered;
use crate::kafka::DecodeError;
use crate::native::table::structures;
use crate::native::{Field, Reader};

/// The traffic that a quota limits. Rates are in bytes per second, and apply to each node separately.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display, EnumString, FromRepr, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "snake_case")]
#[repr(i8)]
pub enum QuotaKey {
    /// Produced batches.
    ProducerByteRate = 0,
    /// Fetched batches.
    ConsumerByteRate = 1,
}

numbered!(QuotaKey);

/// The user, client id or address that a quota applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaName {
    /// Each one that does not have its own quota.
    Default,
    /// The one with this name.
    Named(String),
}

impl QuotaName {
    /// Returns the name as it appears in Kafka's messages, where `None` means the default.
    #[must_use]
    pub fn as_option(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
}

impl From<Option<&str>> for QuotaName {
    fn from(name: Option<&str>) -> Self {
        name.map_or(Self::Default, |name| Self::Named(name.to_owned()))
    }
}

/// An optional text, which is missing for the default.
impl Field for QuotaName {
    const BYTES_MIN: usize = 1;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        Ok(reader.read::<Option<String>>(what)?.map_or(Self::Default, Self::Named))
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.as_option().map(str::to_owned).write(out);
    }
}

structures! {
    /// The clients that a quota applies to. Connections share the quota if they match in all of the parts that are set.
    #[derive(Default, PartialOrd, Ord)]
    QuotaEntity {
        user: Option<QuotaName>;
        client_id: Option<QuotaName>;
        /// A client address, which cannot be combined with the other parts. Its quotas are stored, but not enforced.
        ip: Option<QuotaName>;
    }
}

impl QuotaEntity {
    /// Kafka's entity type for `user`.
    pub const USER: &str = "user";
    /// Kafka's entity type for `client_id`.
    pub const CLIENT_ID: &str = "client-id";
    /// Kafka's entity type for `ip`.
    pub const IP: &str = "ip";

    /// Returns the parts that are set, with their entity types.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, &QuotaName)> {
        let parts = [(Self::USER, &self.user), (Self::CLIENT_ID, &self.client_id), (Self::IP, &self.ip)];
        parts.into_iter().filter_map(|(kind, name)| Some((kind, name.as_ref()?)))
    }

    /// Builds an entity from its parts. Returns `None` if there are none, or if an entity type is unknown or repeated.
    pub fn from_parts<'a>(parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Option<Self> {
        let mut entity = Self::default();
        for (kind, name) in parts {
            let part = match kind {
                Self::USER => &mut entity.user,
                Self::CLIENT_ID => &mut entity.client_id,
                Self::IP => &mut entity.ip,
                _ => return None,
            };
            if part.replace(name.into()).is_some() {
                return None;
            }
        }
        (entity != Self::default()).then_some(entity)
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.parts().map(|(kind, name)| match name {
            QuotaName::Default => format!("each {kind}"),
            QuotaName::Named(name) => format!("{kind} {name}"),
        });
        f.pad(&parts.collect::<Vec<_>>().join(" with "))
    }
}
