//! The messages between members of classic consumer groups: subscriptions with the partitions that members have, and
//! assignments (Kafka's `ConsumerProtocolSubscription` and `ConsumerProtocolAssignment`). Owns their layouts. Any core.
//!
//! Each message starts with two bytes of version. Changes by version. Subscription: 1 owned partitions; 2 their
//! generation; 3 racks. A future version has more fields at its end and is read as the last known version. The
//! assignment is the same in all versions.
//!
//! A broker reads complete messages only if the members speak the classic protocol in a group that the broker assigns
//! (KIP-848). Otherwise it reads only the first field, the topics or partitions, which never changes.

use super::array::Array;
use super::field::{Field, write_prefixed};
use super::limits::{DATA_ELEMENTS_MAX, REQUEST_ROW_COUNT_MAX};
use super::reader::{DecodeError, DecodeProblem, Reader, Shape};
use super::table::structures;
use super::writer::EncodeError;

/// The protocol type of consumer groups.
pub const PROTOCOL_TYPE: &str = "consumer";

const SUBSCRIPTION: &str = "ConsumerProtocolSubscription";
const ASSIGNMENT: &str = "ConsumerProtocolAssignment";

/// The last known version.
const VERSION_LAST: i16 = 3;

structures! {
    /// The topics that a member subscribes to, and the partitions that it has.
    ConsumerProtocolSubscription<'a> {
        topics: Array<'a, &'a str> => 0..;
        /// Data from the member for the leader of the group.
        user_data: Option<&'a [u8]> => 0..;
        /// Partitions that the member has and keeps until the group takes them away. Empty if the member gives up all
        /// partitions before each rebalance.
        owned_partitions: Array<'a, ConsumerProtocolTopic<'a>> => 1..;
        /// The generation in which the member got these partitions; -1 for none.
        generation_id: i32 => 2.., default -1;
        rack_id: Option<&'a str> => 3.., default None;
    }

    /// The partitions that the leader assigns to a member.
    ConsumerProtocolAssignment<'a> {
        assigned_partitions: Array<'a, ConsumerProtocolTopic<'a>> => 0..;
        /// Data from the leader for the member.
        user_data: Option<&'a [u8]> => 0..;
    }

    /// Partitions of one topic.
    ConsumerProtocolTopic<'a> {
        topic: &'a str => 0..;
        partitions: Array<'a, i32> => 0..;
    }
}

/// Returns the topics that a member subscribes to, in the member's order. Names may repeat. Allocates nothing.
///
/// # Errors
/// The member's bytes are not a subscription: the group claims to be a consumer group but uses another format.
pub fn subscribed_topics(metadata: &[u8]) -> Result<Array<'_, &str>, DecodeError> {
    read(metadata, SUBSCRIPTION).map(|(_, topics)| topics)
}

/// Returns the partitions that a leader has assigned to a member, by topic. Names and indexes may repeat. Allocates
/// nothing.
///
/// # Errors
/// The leader's bytes are not an assignment.
pub fn assigned_partitions(assignment: &[u8]) -> Result<Array<'_, ConsumerProtocolTopic<'_>>, DecodeError> {
    read(assignment, ASSIGNMENT).map(|(_, topics)| topics)
}

impl<'a> ConsumerProtocolSubscription<'a> {
    /// Reads a subscription and its version. Allocates nothing.
    ///
    /// # Errors
    /// The member's bytes are not a subscription.
    pub fn decode(bytes: &'a [u8]) -> Result<(i16, Self), DecodeError> {
        read(bytes, SUBSCRIPTION)
    }
}

impl<'a> ConsumerProtocolAssignment<'a> {
    /// Reads an assignment and its version. Leaders write an empty assignment as no bytes at all. Allocates nothing.
    ///
    /// # Errors
    /// The leader's bytes are not an assignment.
    pub fn decode(bytes: &'a [u8]) -> Result<(i16, Self), DecodeError> {
        if bytes.is_empty() { Ok((0, Self::default())) } else { read(bytes, ASSIGNMENT) }
    }

    /// Appends the assignment in the version that its member speaks.
    ///
    /// # Errors
    /// A name is longer than its length field allows: the caller is at fault, and `out` is unchanged.
    pub fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        write_prefixed(version.min(VERSION_LAST), self, shape(version), ASSIGNMENT, out)
    }
}

fn shape(version: i16) -> Shape {
    Shape { version: version.min(VERSION_LAST), flexible: false }
}

/// Reads a message and its version. Bytes after the last known field are ignored.
fn read<'a, T: Field<'a>>(bytes: &'a [u8], name: &'static str) -> Result<(i16, T), DecodeError> {
    let mut reader = Reader::new(name, bytes, shape(0), DATA_ELEMENTS_MAX).with_rows_max(REQUEST_ROW_COUNT_MAX);
    let version = i16::read(&mut reader, "version")?;
    if version < 0 {
        return Err(reader.error("version", DecodeProblem::Version { got: version }));
    }
    reader.set_shape(shape(version));
    Ok((version, T::read(&mut reader, name)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes of a consumer of version 1: topics, user data, owned partitions.
    const SUBSCRIBED: &[u8] = b"\x00\x01\x00\x00\x00\x02\x00\x01a\x00\x03b.c\xff\xff\xff\xff\x00\x00\x00\x00";

    #[test]
    fn the_topics_of_any_version_are_read() {
        assert_eq!(subscribed_topics(SUBSCRIBED), Ok(["a", "b.c"].into()));
        assert_eq!(subscribed_topics(&SUBSCRIBED[..14]), Ok(["a", "b.c"].into()), "nothing after them is needed");
        assert_eq!(subscribed_topics(b"\x7f\xff\x00\x00\x00\x00"), Ok(Array::EMPTY));
    }

    #[test]
    fn bytes_that_are_no_subscription_are_refused() {
        for end in 0..14 {
            assert!(subscribed_topics(&SUBSCRIBED[..end]).is_err(), "cut at {end}");
        }
        let cases: [(&str, &[u8]); 5] = [
            ("a version below 0", b"\xff\xff\x00\x00\x00\x00"),
            ("no array", b"\x00\x00\xff\xff\xff\xff"),
            ("more topics than bytes", b"\x00\x00\x7f\xff\xff\xff"),
            ("a null name", b"\x00\x00\x00\x00\x00\x01\xff\xff"),
            ("a name that is not UTF-8", b"\x00\x00\x00\x00\x00\x01\x00\x01\xff"),
        ];
        for (what, bytes) in cases {
            assert!(subscribed_topics(bytes).is_err(), "{what}");
        }
    }

    /// Bytes of a leader: one topic with two partitions, user data.
    const ASSIGNED: &[u8] =
        b"\x00\x01\x00\x00\x00\x01\x00\x01a\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x07\xff\xff\xff\xff";

    #[test]
    fn the_partitions_of_an_assignment_are_read() {
        let expected = Array::from([ConsumerProtocolTopic { topic: "a", partitions: [0, 7].into() }]);
        assert_eq!(assigned_partitions(ASSIGNED), Ok(expected.clone()));
        assert_eq!(assigned_partitions(&ASSIGNED[..21]), Ok(expected), "nothing after them is needed");
        assert_eq!(assigned_partitions(b"\x00\x00\x00\x00\x00\x00"), Ok(Array::EMPTY));
    }

    #[test]
    fn bytes_that_are_no_assignment_are_refused() {
        for end in 0..21 {
            assert!(assigned_partitions(&ASSIGNED[..end]).is_err(), "cut at {end}");
        }
        let more_than_bytes = b"\x00\x00\x00\x00\x00\x01\x00\x01a\x7f\xff\xff\xff\x00\x00\x00\x00";
        assert!(assigned_partitions(more_than_bytes).is_err());
        assert!(assigned_partitions(b"").is_err(), "a member that was assigned nothing yet");
    }

    /// Bytes of a cooperative consumer of version 1: topics, no user data, one owned partition.
    const COOPERATIVE: &[u8] = b"\x00\x01\x00\x00\x00\x02\x00\x01a\x00\x01b\xff\xff\xff\xff\x00\x00\x00\x01\x00\x01a\
        \x00\x00\x00\x01\x00\x00\x00\x07";

    #[test]
    fn owned_partitions_are_read_in_every_version_that_has_them() {
        let (version, read) = ConsumerProtocolSubscription::decode(COOPERATIVE).unwrap();
        assert_eq!((version, read.topics.iter().collect::<Vec<_>>()), (1, vec!["a", "b"]));
        let has: Vec<_> = read.owned_partitions.iter().map(|owned| (owned.topic, owned.partitions.len())).collect();
        assert_eq!(has, [("a", 1)]);
        for (version, tail) in
            [(2, &[0, 0, 0, 4][..]), (3, &[0, 0, 0, 4, 0, 1, b'r']), (9, &[0, 0, 0, 4, 0, 1, b'r', 1])]
        {
            let mut bytes = [COOPERATIVE, tail].concat();
            bytes[1] = version;
            let (got, read) = ConsumerProtocolSubscription::decode(&bytes).unwrap();
            assert_eq!((got, read.generation_id, read.owned_partitions.len()), (i16::from(version), 4, 1));
            assert_eq!(read.rack_id, (version >= 3).then_some("r"));
        }
        let old = [0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];
        assert_eq!(ConsumerProtocolSubscription::decode(&old).unwrap().1, ConsumerProtocolSubscription::default());
    }

    #[test]
    fn an_assignment_is_written_as_consumers_read_it() {
        let topic = ConsumerProtocolTopic { topic: "a", partitions: [1, 2].into() };
        let assignment = ConsumerProtocolAssignment { assigned_partitions: [topic].into(), user_data: None };
        let mut out = Vec::new();
        assignment.encode(1, &mut out).unwrap();
        let expected =
            b"\x00\x01\x00\x00\x00\x01\x00\x01a\x00\x00\x00\x02\x00\x00\x00\x01\x00\x00\x00\x02\xff\xff\xff\xff";
        assert_eq!(out, expected);
        assert_eq!(ConsumerProtocolAssignment::decode(&out), Ok((1, assignment)));
        assert_eq!(ConsumerProtocolAssignment::decode(&[]), Ok((0, ConsumerProtocolAssignment::default())));
    }

    #[test]
    fn cut_bytes_are_refused() {
        for end in 0..COOPERATIVE.len() {
            assert!(ConsumerProtocolSubscription::decode(&COOPERATIVE[..end]).is_err(), "cut at {end}");
        }
        assert!(ConsumerProtocolAssignment::decode(&[0]).is_err());
        assert!(ConsumerProtocolAssignment::decode(&[0xff, 0xff, 0, 0, 0, 0]).is_err());
    }
}
