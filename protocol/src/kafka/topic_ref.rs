//! The way in which a row of a request refers to a topic.

use crate::ids::TopicId;
use crate::mutation::Mutation;

/// A topic as a request refers to it: by name or by id, but never both.
///
/// Kafka's messages have a field for each, and clients disagree about the one that they do not use. Next to an id,
/// Java sends an empty name and librdkafka a null one. Handlers use this type, so that they never see the difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicRef<'a> {
    /// Whichever topic has this name now.
    Name(&'a str),
    /// This very topic. One that is deleted and created again has another id.
    Id(TopicId),
}

impl<'a> TopicRef<'a> {
    /// Decodes a row in which the client chooses between the two fields, as in Metadata. An id of zero means "by name".
    #[must_use]
    pub fn from_fields(name: Option<&'a str>, topic_id: TopicId) -> Self {
        match name {
            Some(name) if topic_id == TopicId(0) || Mutation::EmptyNameHidesTopicId.is_active() => Self::Name(name),
            _ => Self::Id(topic_id),
        }
    }

    /// Returns the name, if the request has used one.
    #[must_use]
    pub fn name(self) -> Option<&'a str> {
        match self {
            Self::Name(name) => Some(name),
            Self::Id(_) => None,
        }
    }

    /// Returns the id, or zero if the request has used a name, as the field of a response does.
    #[must_use]
    pub fn id_or_zero(self) -> TopicId {
        match self {
            Self::Name(_) => TopicId(0),
            Self::Id(topic_id) => topic_id,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_wins_over_any_name_next_to_it() {
        for name in [None, Some(""), Some("orders")] {
            assert_eq!(TopicRef::from_fields(name, TopicId(7)), TopicRef::Id(TopicId(7)));
        }
        assert_eq!(TopicRef::from_fields(Some("orders"), TopicId(0)), TopicRef::Name("orders"));
        assert_eq!(TopicRef::from_fields(None, TopicId(0)), TopicRef::Id(TopicId(0)));
    }
}
