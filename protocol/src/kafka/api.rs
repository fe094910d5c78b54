//! The APIs of Kafka's protocol: one table of keys, versions and caps. Owns the versions that the codec has, the
//! versions that a broker offers, and the first flexible version. Never decides whether a request is allowed. Any core.
//!
//! One line here offers another version or API. The numbers are those of Kafka's protocol guide.

use std::ops::RangeInclusive;

use super::limits::{ADMIN_ELEMENTS_MAX, DATA_ELEMENTS_MAX, FEW_ELEMENTS_MAX};

/// The description of one API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Api {
    /// Key of the API.
    pub key: ApiKey,
    /// Kafka's name of the API.
    pub name: &'static str,
    /// The versions that the codec reads and writes.
    pub versions: RangeInclusive<i16>,
    /// The versions that a broker offers; `None` while it has no handler.
    pub offered: Option<RangeInclusive<i16>>,
    /// The first version with varints for lengths and with tagged fields; `i16::MAX` if there is none.
    pub flexible_from: i16,
    /// The largest number of elements in one array of a message.
    pub elements_max: usize,
}

macro_rules! apis {
    ($($name:ident = $key:literal, $versions:expr, $offered:expr, $flexible:expr, $elements:ident;)*) => {
        /// An API that the codec knows.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(i16)]
        pub enum ApiKey {
            $(
                #[doc = concat!("Key ", stringify!($key), ".")]
                $name = $key,
            )*
        }

        impl ApiKey {
            /// Every API, by key.
            pub const ALL: &'static [ApiKey] = &[$(ApiKey::$name),*];

            /// Returns the API of a key on the wire; `None` for an unknown key.
            #[must_use]
            pub const fn from_wire(key: i16) -> Option<ApiKey> {
                match key {
                    $($key => Some(ApiKey::$name),)*
                    _ => None,
                }
            }

            /// Returns the API's row of the table.
            #[must_use]
            pub fn api(self) -> &'static Api {
                match self {$(
                    ApiKey::$name => {
                        static API: Api = Api {
                            key: ApiKey::$name,
                            name: stringify!($name),
                            versions: $versions,
                            offered: $offered,
                            flexible_from: $flexible,
                            elements_max: $elements,
                        };
                        &API
                    }
                )*}
            }
        }
    };
}

/// The first flexible version of an API that has none.
const NEVER: i16 = i16::MAX;

apis! {
    // name                        key codec    offered        flexible cap
    Produce                     = 0,  0..=13,  Some(0..=13),  9,       DATA_ELEMENTS_MAX;
    Fetch                       = 1,  4..=18,  Some(4..=18),  12,      DATA_ELEMENTS_MAX;
    ListOffsets                 = 2,  1..=11,  Some(1..=11),  6,       DATA_ELEMENTS_MAX;
    Metadata                    = 3,  0..=13,  Some(0..=13),  9,       DATA_ELEMENTS_MAX;
    OffsetCommit                = 8,  2..=10,  Some(2..=10),  8,       DATA_ELEMENTS_MAX;
    OffsetFetch                 = 9,  1..=10,  Some(1..=10),  6,       DATA_ELEMENTS_MAX;
    FindCoordinator             = 10, 0..=6,   Some(0..=6),   3,       ADMIN_ELEMENTS_MAX;
    JoinGroup                   = 11, 0..=9,   Some(0..=9),   6,       ADMIN_ELEMENTS_MAX;
    Heartbeat                   = 12, 0..=4,   Some(0..=4),   4,       FEW_ELEMENTS_MAX;
    LeaveGroup                  = 13, 0..=5,   Some(0..=5),   4,       ADMIN_ELEMENTS_MAX;
    SyncGroup                   = 14, 0..=5,   Some(0..=5),   4,       ADMIN_ELEMENTS_MAX;
    DescribeGroups              = 15, 0..=6,   Some(0..=6),   5,       ADMIN_ELEMENTS_MAX;
    ListGroups                  = 16, 0..=5,   Some(0..=5),   3,       ADMIN_ELEMENTS_MAX;
    SaslHandshake               = 17, 0..=1,   Some(0..=1),   NEVER,   FEW_ELEMENTS_MAX;
    ApiVersions                 = 18, 0..=5,   Some(0..=5),   3,       FEW_ELEMENTS_MAX;
    CreateTopics                = 19, 0..=7,   Some(0..=7),   5,       ADMIN_ELEMENTS_MAX;
    DeleteTopics                = 20, 0..=6,   Some(0..=6),   4,       ADMIN_ELEMENTS_MAX;
    DeleteRecords               = 21, 0..=2,   Some(0..=2),   2,       ADMIN_ELEMENTS_MAX;
    InitProducerId              = 22, 0..=5,   Some(0..=5),   2,       FEW_ELEMENTS_MAX;
    OffsetForLeaderEpoch        = 23, 2..=4,   Some(2..=4),   4,       DATA_ELEMENTS_MAX;
    AddPartitionsToTxn          = 24, 0..=3,   Some(0..=3),   3,       DATA_ELEMENTS_MAX;
    AddOffsetsToTxn             = 25, 0..=4,   Some(0..=4),   3,       FEW_ELEMENTS_MAX;
    EndTxn                      = 26, 0..=5,   Some(0..=5),   3,       FEW_ELEMENTS_MAX;
    WriteTxnMarkers             = 27, 1..=2,   Some(1..=2),   1,       ADMIN_ELEMENTS_MAX;
    TxnOffsetCommit             = 28, 0..=6,   Some(0..=6),   3,       DATA_ELEMENTS_MAX;
    DescribeAcls                = 29, 1..=3,   Some(1..=3),   2,       ADMIN_ELEMENTS_MAX;
    CreateAcls                  = 30, 1..=3,   Some(1..=3),   2,       ADMIN_ELEMENTS_MAX;
    DeleteAcls                  = 31, 1..=3,   Some(1..=3),   2,       ADMIN_ELEMENTS_MAX;
    DescribeConfigs             = 32, 1..=4,   Some(1..=4),   4,       ADMIN_ELEMENTS_MAX;
    AlterConfigs                = 33, 0..=2,   Some(0..=2),   2,       ADMIN_ELEMENTS_MAX;
    AlterReplicaLogDirs         = 34, 1..=2,   Some(1..=2),   2,       DATA_ELEMENTS_MAX;
    DescribeLogDirs             = 35, 1..=5,   Some(1..=5),   2,       DATA_ELEMENTS_MAX;
    SaslAuthenticate            = 36, 0..=2,   Some(0..=2),   2,       FEW_ELEMENTS_MAX;
    CreatePartitions            = 37, 0..=3,   Some(0..=3),   2,       ADMIN_ELEMENTS_MAX;
    CreateDelegationToken       = 38, 1..=3,   Some(1..=3),   2,       FEW_ELEMENTS_MAX;
    RenewDelegationToken        = 39, 1..=2,   Some(1..=2),   2,       FEW_ELEMENTS_MAX;
    ExpireDelegationToken       = 40, 1..=2,   Some(1..=2),   2,       FEW_ELEMENTS_MAX;
    DescribeDelegationToken     = 41, 1..=3,   Some(1..=3),   2,       FEW_ELEMENTS_MAX;
    DeleteGroups                = 42, 0..=3,   Some(0..=3),   2,       ADMIN_ELEMENTS_MAX;
    ElectLeaders                = 43, 0..=2,   Some(0..=2),   2,       DATA_ELEMENTS_MAX;
    IncrementalAlterConfigs     = 44, 0..=1,   Some(0..=1),   1,       ADMIN_ELEMENTS_MAX;
    AlterPartitionReassignments = 45, 0..=1,   Some(0..=1),   0,       DATA_ELEMENTS_MAX;
    ListPartitionReassignments  = 46, 0..=0,   Some(0..=0),   0,       DATA_ELEMENTS_MAX;
    OffsetDelete                = 47, 0..=0,   Some(0..=0),   NEVER,   DATA_ELEMENTS_MAX;
    DescribeClientQuotas        = 48, 0..=1,   Some(0..=1),   1,       ADMIN_ELEMENTS_MAX;
    AlterClientQuotas           = 49, 0..=1,   Some(0..=1),   1,       ADMIN_ELEMENTS_MAX;
    DescribeUserScramCredentials= 50, 0..=0,   Some(0..=0),   0,       ADMIN_ELEMENTS_MAX;
    AlterUserScramCredentials   = 51, 0..=0,   Some(0..=0),   0,       ADMIN_ELEMENTS_MAX;
    DescribeQuorum              = 55, 0..=2,   Some(0..=2),   0,       FEW_ELEMENTS_MAX;
    UpdateFeatures              = 57, 0..=2,   Some(0..=2),   0,       FEW_ELEMENTS_MAX;
    DescribeCluster             = 60, 0..=2,   Some(0..=2),   0,       FEW_ELEMENTS_MAX;
    DescribeProducers           = 61, 0..=0,   Some(0..=0),   0,       DATA_ELEMENTS_MAX;
    UnregisterBroker            = 64, 0..=0,   Some(0..=0),   0,       FEW_ELEMENTS_MAX;
    DescribeTransactions        = 65, 0..=0,   Some(0..=0),   0,       DATA_ELEMENTS_MAX;
    ListTransactions            = 66, 0..=2,   Some(0..=2),   0,       DATA_ELEMENTS_MAX;
    ConsumerGroupHeartbeat      = 68, 0..=1,   Some(0..=1),   0,       DATA_ELEMENTS_MAX;
    ConsumerGroupDescribe       = 69, 0..=1,   Some(0..=1),   0,       DATA_ELEMENTS_MAX;
    ListConfigResources         = 74, 0..=1,   Some(0..=1),   0,       ADMIN_ELEMENTS_MAX;
    DescribeTopicPartitions     = 75, 0..=0,   Some(0..=0),   0,       ADMIN_ELEMENTS_MAX;
    ShareGroupHeartbeat         = 76, 1..=1,   Some(1..=1),   0,       DATA_ELEMENTS_MAX;
    ShareGroupDescribe          = 77, 1..=1,   Some(1..=1),   0,       DATA_ELEMENTS_MAX;
    ShareFetch                  = 78, 1..=2,   Some(1..=2),   0,       DATA_ELEMENTS_MAX;
    ShareAcknowledge            = 79, 1..=2,   Some(1..=2),   0,       DATA_ELEMENTS_MAX;
    DescribeShareGroupOffsets   = 90, 0..=1,   Some(0..=1),   0,       DATA_ELEMENTS_MAX;
    AlterShareGroupOffsets      = 91, 0..=0,   Some(0..=0),   0,       DATA_ELEMENTS_MAX;
    DeleteShareGroupOffsets     = 92, 0..=0,   Some(0..=0),   0,       ADMIN_ELEMENTS_MAX;
}

impl ApiKey {
    /// Returns the key on the wire.
    #[must_use]
    pub const fn to_wire(self) -> i16 {
        self as i16
    }

    /// Returns whether a message of this version is flexible.
    #[must_use]
    #[inline]
    pub fn is_flexible(self, version: i16) -> bool {
        version >= self.api().flexible_from
    }

    /// Returns whether a broker offers this version.
    #[must_use]
    pub fn is_offered(self, version: i16) -> bool {
        self.api().offered.as_ref().is_some_and(|offered| offered.contains(&version))
    }

    /// Returns whether the header of the response has tagged fields. The response to ApiVersions never has them: a
    /// client reads it before it knows the versions of the broker (KIP-511).
    #[must_use]
    pub fn has_flexible_response_header(self, version: i16) -> bool {
        self != ApiKey::ApiVersions && self.is_flexible(version)
    }

    /// Returns the APIs that a broker offers, with their versions, by key.
    pub fn offered() -> impl Iterator<Item = (ApiKey, RangeInclusive<i16>)> {
        ApiKey::ALL.iter().filter_map(|&key| Some((key, key.api().offered.clone()?)))
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::ApiKey as TheirKey;

    use super::*;

    #[test]
    fn keys_and_header_versions_match_another_implementation() {
        for &key in ApiKey::ALL {
            let Api { name, versions, offered, elements_max, .. } = key.api();
            let theirs = TheirKey::try_from(key.to_wire()).expect("they know it");
            assert_eq!(format!("{theirs:?}"), format!("{key:?}"));
            assert_eq!(format!("{key:?}"), *name);
            assert_eq!(ApiKey::from_wire(key.to_wire()), Some(key));
            assert!(*elements_max > 0);
            assert!(offered.as_ref().is_none_or(|o| versions.contains(o.start()) && versions.contains(o.end())));
            let known = theirs.valid_versions();
            for version in versions.clone().filter(|version| (known.min..=known.max).contains(version)) {
                let flexible = key.is_flexible(version);
                assert_eq!(theirs.request_header_version(version), 1 + i16::from(flexible), "{key:?} {version}");
                let response = i16::from(key.has_flexible_response_header(version));
                assert_eq!(theirs.response_header_version(version), response, "{key:?} {version}");
            }
        }
    }

    /// The newest stable version of each API that a broker of Kafka 4.4.0 offers, by key. `-` is an API that only
    /// controllers have, or that was removed. The source is `common/message/*Request.json` in Kafka's client library.
    const NEWEST_OF_KAFKA: &str = "
        13 18 11 13  -  -  -  - 10 10
         6  9  4  5  5  6  5  1  5  7
         6  2  5  4  5  4  5  2  6  3
         3  3  4  2  2  5  2  3  3  2
         2  3  3  2  1  1  0  0  1  1
         0  0  -  -  -  2  -  2  -  -
         2  0  -  -  0  0  2  -  1  1
         -  0  0  -  1  0  1  1  2  2
         1  0  -  0  0  1  0  1  1  1
         1  0  0  0  0";

    /// The keys of the APIs that are not offered in Kafka's newest version, by the feature that they need.
    const GAPS: [(&str, &[i16]); 5] = [
        ("the checks of transactions between Kafka's brokers", &[24]),
        ("KRaft's voters and controllers", &[80, 81, 94]),
        ("client telemetry", &[71, 72]),
        ("the state of share groups between Kafka's brokers", &[83, 84, 85, 86, 87]),
        ("Streams groups", &[88, 89, 93]),
    ];

    #[test]
    fn every_api_is_offered_in_kafkas_newest_version_or_is_a_named_gap() {
        for (key, theirs) in (0..).zip(NEWEST_OF_KAFKA.split_whitespace()) {
            let theirs = theirs.parse::<i16>().ok();
            let ours = ApiKey::from_wire(key).and_then(|key| key.api().offered.as_ref()).map(|offered| *offered.end());
            match GAPS.iter().find(|(_, keys)| keys.contains(&key)) {
                Some((feature, _)) => assert!(ours < theirs, "key {key} is no gap: remove it from {feature}"),
                None => assert_eq!(ours, theirs, "the newest version of key {key}"),
            }
        }
    }

    #[test]
    fn keys_ascend_and_others_are_unknown() {
        assert!(ApiKey::ALL.is_sorted());
        for key in [-1, 4, 52, 71, i16::MAX, i16::MIN] {
            assert_eq!(ApiKey::from_wire(key), None);
        }
    }
}
