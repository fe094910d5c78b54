//! Types that identify a client's protocol, the API of a request, and whether the request refers to topics by name or
//! by id.

use ouzel_protocol::TopicId;
use ouzel_protocol::kafka::ApiKey;
use ouzel_protocol::kafka::TopicRef;
use ouzel_protocol::native::Api;
use strum::{IntoStaticStr, VariantArray};

/// The protocol that a listener's connections speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum WireProtocol {
    /// The protocol of ouzel.
    Native,
    /// The protocol of Apache Kafka.
    Kafka,
}

/// The API of a request, in its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// A request of the native protocol.
    Native(Api),
    /// A request of Kafka's protocol.
    Kafka(ApiKey),
}

impl RequestKind {
    /// Returns the name of the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Native(api) => api.name(),
            Self::Kafka(key) => key.api().name,
        }
    }

    /// Returns the protocol of the API.
    pub fn protocol(self) -> WireProtocol {
        match self {
            Self::Native(_) => WireProtocol::Native,
            Self::Kafka(_) => WireProtocol::Kafka,
        }
    }
}

/// How a request names topics. Its response does the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TopicNaming {
    /// By their names.
    Name,
    /// By their ids. A topic that was deleted and created again has another id.
    Id,
}

impl TopicNaming {
    /// Returns how a request of `version` names topics. Versions from `ids_from` on use ids.
    pub(crate) fn of(version: i16, ids_from: i16) -> Self {
        if version >= ids_from { Self::Id } else { Self::Name }
    }

    /// Returns the topic that a row of such a request refers to.
    pub(crate) fn topic(self, name: &str, topic_id: TopicId) -> TopicRef<'_> {
        match self {
            Self::Name => TopicRef::Name(name),
            Self::Id => TopicRef::Id(topic_id),
        }
    }
}
