//! Hello: the first request of every connection. Owns its layout; never selects a version or a feature. Runs on the
//! core of the connection.

use super::field::Field;
use super::reader::Reader;
use super::table::structures;
use crate::ids::{NodeId, ShardIndex};
use crate::kafka::DecodeError;

/// The first four bytes of every Hello. They show that the peer is an ouzel client.
pub const HELLO_MAGIC: [u8; 4] = *b"OUZL";
/// Feature bit 0: a follower that is in sync serves the fetches of this connection too.
pub const FEATURE_FOLLOWER_READS: u64 = 1;
/// Set by a broker that handles no request until the client has logged in, with Kafka's SASL requests in Control
/// frames.
pub const FEATURE_LOGIN_REQUIRED: u64 = 2;
/// Set by a broker that knows transactions. Only such a broker takes a fetch with `read_committed`.
pub const FEATURE_TRANSACTIONS: u64 = 4;
/// Feature bit 3: the description of a topic may end with its tiers.
pub const FEATURE_TIERS: u64 = 8;
/// Set by a broker that knows the requests for mirrors. An older one would close the connection on them.
pub const FEATURE_MIRRORS: u64 = 16;

structures! {
    /// The client, and the protocol versions that it speaks. [`HELLO_MAGIC`] precedes the fields, so that any other
    /// client is refused before they are read.
    HelloRequest {
        version_min: u16;
        version_max: u16;
        /// Bits of optional features that the client supports: [`FEATURE_FOLLOWER_READS`] and [`FEATURE_TIERS`].
        features: u64;
        /// Name and version of the client, for logs.
        client: String;
    }

    /// The broker, and its choices for this connection.
    HelloResponse = "hello response" {
        /// The protocol version of this connection.
        version: u16;
        /// Bits of the features that both sides support.
        features: u64;
        node: NodeId;
        /// The shard that owns this connection.
        shard: ShardIndex;
        /// Number of shards that the node runs.
        shards: u16;
        /// Largest frame that the broker accepts, in bytes and with its header.
        frame_bytes_max: u32;
        /// Name and version of the broker, for logs.
        broker: String;
    }
}

impl HelloRequest {
    /// Appends the body to `out`. Panics when `client` exceeds the longest text.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&HELLO_MAGIC);
        self.write(out);
    }

    /// Reads a body.
    ///
    /// # Errors
    /// The peer sent something else than a Hello.
    pub fn decode(bytes: &[u8]) -> Result<HelloRequest, DecodeError> {
        let mut reader = Reader::new("hello request", bytes);
        let start = reader;
        let magic: u32 = reader.read("magic")?;
        if magic != u32::from_le_bytes(HELLO_MAGIC) {
            return Err(start.unknown("magic", "the bytes OUZL", magic));
        }
        let request = reader.read("hello request")?;
        reader.finish()?;
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::native::testing::{check_golden, check_round_trip};

    #[test]
    fn the_request_has_its_golden_bytes() {
        let request = HelloRequest { version_min: 1, version_max: 2, features: 3, client: "ab".into() };
        let golden = "4f555a4c 0100 0200 0300000000000000 0200 6162";
        check_golden(&request, golden, HelloRequest::encode, HelloRequest::decode);
    }

    #[test]
    fn the_response_has_its_golden_bytes() {
        let response = HelloResponse {
            version: 1,
            features: 2,
            node: NodeId(3),
            shard: ShardIndex(4),
            shards: 5,
            frame_bytes_max: 0x0800_0000,
            broker: "ouzel".into(),
        };
        let golden = "0100 0200000000000000 03000000 0400 0500 00000008 0500 6f757a656c";
        check_golden(&response, golden, HelloResponse::encode, HelloResponse::decode);
    }

    #[test]
    fn a_request_without_the_magic_is_refused() {
        let error = HelloRequest::decode(b"GET / HTTP/1.1\r\n\r\n").unwrap_err();
        assert_eq!((error.what, error.at), ("magic", 0));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn messages_survive_a_round_trip(numbers: (u16, u16, u64, u32, u16, u16), name in ".{0,20}") {
            let (version, shards, features, node, shard, version_max) = numbers;
            let request = HelloRequest { version_min: version, version_max, features, client: name.clone() };
            check_round_trip(&request, HelloRequest::encode, HelloRequest::decode);
            let response = HelloResponse {
                version, features, node: NodeId(node), shard: ShardIndex(shard), shards, frame_bytes_max: node, broker: name,
            };
            check_round_trip(&response, HelloResponse::encode, HelloResponse::decode);
        }
    }
}
