//! The client through which the admin server reaches leaders and coordinators. The broker does not link the client
//! library, so the program that starts the broker supplies an implementation. Types only.

use std::net::SocketAddr;
use std::pin::Pin;

use ouzel_protocol::native::{DescribeTopicResponse, FetchRequest, FetchResponse};
use ouzel_protocol::{ErrorCode, GroupDescription, Offset, OffsetSpec, PartitionIndex};
use serde::{Deserialize, Serialize};

/// A request in progress. The admin server drops it at its time limit.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + Send + 'a>>;

/// A function that connects a client to a native listener. It runs on tokio.
pub type Connect = fn(SocketAddr) -> Pending<'static, Box<dyn ClusterClient>>;

/// A client of the whole cluster.
pub trait ClusterClient: Send + Sync {
    /// Returns the partitions of a topic as their leaders see them.
    fn describe_topic<'a>(&'a self, topic: &'a str) -> Pending<'a, DescribeTopicResponse>;
    /// Looks up one offset for each row.
    fn list_offsets<'a>(&'a self, topic: &'a str, rows: &'a [(PartitionIndex, OffsetSpec)])
    -> Pending<'a, Vec<Offset>>;
    /// Sends a fetch to the native listener at `address`.
    fn fetch<'a>(&'a self, address: &'a str, request: &'a FetchRequest) -> Pending<'a, FetchResponse>;
    /// Produces a record with `acks=all`, and returns its place.
    fn produce<'a>(&'a self, topic: &'a str, record: &'a NewRecord) -> Pending<'a, (PartitionIndex, Offset)>;
    /// Returns the ids of the groups of all nodes.
    fn list_groups(&self) -> Pending<'_, Vec<String>>;
    /// Returns the state and the members of a group.
    fn describe_group<'a>(&'a self, group: &'a str) -> Pending<'a, GroupDescription>;
    /// Returns the committed offsets of a group, by topic and partition.
    fn committed_offsets<'a>(&'a self, group: &'a str) -> Pending<'a, Vec<(String, PartitionIndex, Offset)>>;
    /// Plans a reset of a group without members. Commits the plan unless the reset is a dry run.
    fn reset_offsets<'a>(&'a self, group: &'a str, reset: &'a Reset) -> Pending<'a, Vec<MovedOffset>>;
    /// Deletes a group without members.
    fn delete_group<'a>(&'a self, group: &'a str) -> Pending<'a, ()>;
}

/// The reason why a request failed.
#[derive(Debug)]
pub struct Failure {
    /// The code of a refusal; `None` if the outcome is not known.
    pub code: Option<ErrorCode>,
    /// The reason for people.
    pub message: String,
}

/// A record to produce.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewRecord {
    /// The partition; `None` lets the key select it.
    pub partition: Option<u32>,
    /// The key, if any.
    pub key: Option<String>,
    /// The value. The field is required, so that only an explicit null makes a tombstone.
    #[serde(deserialize_with = "Option::deserialize")]
    pub value: Option<String>,
    /// Names and values, in order.
    #[serde(default)]
    pub headers: Vec<(String, String)>,
}

/// A request to move the offsets of a group.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reset {
    /// The topic; `None` for all topics in which the group has offsets.
    pub topic: Option<String>,
    /// The target, which is limited to the offsets that each partition has.
    pub to: ResetTarget,
    /// Whether the offsets stay as they are.
    pub dry_run: bool,
}

/// The target of a reset. A timestamp is in milliseconds since 1970, and a shift counts from the committed offset.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the names of the variants suffice")]
pub enum ResetTarget {
    Earliest,
    Latest,
    Offset(u64),
    Timestamp(u64),
    Shift(i64),
}

/// The committed offset of one partition before and after a reset.
#[derive(Debug, Serialize)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct MovedOffset {
    pub topic: String,
    pub partition: u32,
    pub from: Option<u64>,
    pub to: u64,
}
