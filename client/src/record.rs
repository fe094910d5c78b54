//! A record to be produced. It borrows or owns its bytes, which are copied once, directly into the batch.

use std::borrow::Cow;

use ouzel_protocol::{Header, PartitionIndex};

use crate::payload::Payload;

/// A record for [`Producer`](crate::Producer). See [`Payload`] for the types of keys, values and headers.
///
/// ```
/// # use ouzel_client::Record;
/// let record = Record::to("orders").key("42").value(format!("{} teas", 2)).header("trace", vec![1, 2]);
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Record<'a> {
    /// The topic's name.
    pub topic: Cow<'a, str>,
    /// The partition. `None` lets the partitioner choose.
    pub partition: Option<PartitionIndex>,
    /// The key. Null by default.
    pub key: Payload<'a>,
    /// The value. It is null by default, which makes the record a tombstone.
    pub value: Payload<'a>,
    /// The headers, as names and values in order. A null name is sent as an empty one.
    pub headers: Vec<(Payload<'a>, Payload<'a>)>,
    /// The timestamp, in milliseconds since the Unix epoch. `None` uses the time at which the record is enqueued.
    pub timestamp: Option<i64>,
}

impl<'a> Record<'a> {
    /// Creates an empty record for a topic.
    #[must_use]
    pub fn to(topic: impl Into<Cow<'a, str>>) -> Record<'a> {
        let topic = topic.into();
        Record {
            topic,
            partition: None,
            key: Payload::NULL,
            value: Payload::NULL,
            headers: Vec::new(),
            timestamp: None,
        }
    }

    /// Sets the partition, as a [`PartitionIndex`] or a `u32`.
    #[must_use]
    pub fn partition(self, partition: impl Into<PartitionIndex>) -> Record<'a> {
        Record { partition: Some(partition.into()), ..self }
    }

    /// Sets the key.
    #[must_use]
    pub fn key(self, key: impl Into<Payload<'a>>) -> Record<'a> {
        Record { key: key.into(), ..self }
    }

    /// Sets the value.
    #[must_use]
    pub fn value(self, value: impl Into<Payload<'a>>) -> Record<'a> {
        Record { value: value.into(), ..self }
    }

    /// Adds a header. A name may occur more than once.
    #[must_use]
    pub fn header(mut self, name: impl Into<Payload<'a>>, value: impl Into<Payload<'a>>) -> Record<'a> {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Adds several headers.
    #[must_use]
    pub fn headers(mut self, headers: &[(&'a str, Option<&'a [u8]>)]) -> Record<'a> {
        self.headers.extend(headers.iter().map(|&(name, value)| (name.into(), value.into())));
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp(self, timestamp_ms: i64) -> Record<'a> {
        Record { timestamp: Some(timestamp_ms), ..self }
    }

    /// Copies the borrowed parts, so that the record can move to another task.
    #[must_use]
    pub fn into_owned(self) -> Record<'static> {
        Record {
            topic: self.topic.into_owned().into(),
            partition: self.partition,
            key: self.key.into_owned(),
            value: self.value.into_owned(),
            headers: self.headers.into_iter().map(|(name, value)| (name.into_owned(), value.into_owned())).collect(),
            timestamp: self.timestamp,
        }
    }

    pub(crate) fn wire_headers(&self) -> impl ExactSizeIterator<Item = Header<'_>> + Clone {
        let headers = self.headers.iter();
        headers.map(|(name, value)| Header { key: name.as_bytes().unwrap_or_default(), value: value.as_bytes() })
    }

    /// Returns the largest size that the record can have in a batch of either dialect.
    pub(crate) fn bytes(&self) -> usize {
        // The larger costs of both dialects: Kafka's has varints, the native one has columns.
        const RECORD_BYTES_FIXED: usize = 40;
        const HEADER_BYTES_FIXED: usize = 16;
        let headers: usize =
            self.headers.iter().map(|(name, value)| HEADER_BYTES_FIXED + name.len() + value.len()).sum();
        RECORD_BYTES_FIXED + self.key.len() + self.value.len() + headers
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_value_is_made_of_every_usual_type() {
        let record = || Record::to("t");
        let text = "ab".to_owned();
        for record in [
            record().value("ab"),
            record().value(b"ab"),
            record().value(*b"ab"),
            record().value(&text),
            record().value(text.clone()),
            record().value(b"ab".to_vec()),
            record().value(Bytes::from("ab")),
            record().value(Some("ab")),
        ] {
            assert_eq!(record.into_owned().value.as_bytes(), Some(&b"ab"[..]));
        }
        assert_eq!(record().value(None::<Bytes>).value.as_bytes(), None);
        assert_eq!(record().partition(3).partition, Some(PartitionIndex(3)));
    }
}
