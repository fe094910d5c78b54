//! Gives the client library to the broker's admin server, which must not link it. Only converts types.

use std::net::SocketAddr;
use std::time::Duration;

use ouzel_broker::cluster_client::{ClusterClient, Failure, MovedOffset, NewRecord, Pending, Reset, ResetTarget};
use ouzel_client::{Address, Client, ClientConfig, ClientError, Connection, ProducerConfig, Record, ResetTo};
use ouzel_protocol::native::{DescribeTopicResponse, FetchRequest, FetchResponse};
use ouzel_protocol::{ErrorCode, GroupDescription, Offset, OffsetSpec, PartitionIndex};

use crate::refusal::explained;

/// Short, because a node may be unable to reach the address that it advertises. The client then uses the bound one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Less than the admin server waits for a change, so that the reader gets the client's reason.
const TIMEOUT: Duration = Duration::from_secs(6);

struct ConsoleClient(Client);

/// Connects to the native listener of this node.
pub(crate) fn connect(address: SocketAddr) -> Pending<'static, Box<dyn ClusterClient>> {
    pending(async move {
        let client = Client::connect(address.to_string(), config()).await?;
        Ok(Box::new(ConsoleClient(client)) as Box<dyn ClusterClient>)
    })
}

impl ClusterClient for ConsoleClient {
    fn describe_topic<'a>(&'a self, topic: &'a str) -> Pending<'a, DescribeTopicResponse> {
        pending(async move { self.0.admin().describe_topic(topic).await })
    }

    fn list_offsets<'a>(
        &'a self,
        topic: &'a str,
        rows: &'a [(PartitionIndex, OffsetSpec)],
    ) -> Pending<'a, Vec<Offset>> {
        pending(async move { self.0.admin().list_offsets(topic, rows).await })
    }

    fn fetch<'a>(&'a self, address: &'a str, request: &'a FetchRequest) -> Pending<'a, FetchResponse> {
        pending(
            async move { Connection::connect(Address::parse(address)?, &config()).await?.fetch(request, TIMEOUT).await },
        )
    }

    fn produce<'a>(&'a self, topic: &'a str, record: &'a NewRecord) -> Pending<'a, (PartitionIndex, Offset)> {
        pending(async move {
            let headers: Vec<_> =
                record.headers.iter().map(|(name, value)| (&**name, Some(value.as_bytes()))).collect();
            let record = Record {
                partition: record.partition.map(PartitionIndex),
                key: record.key.as_deref().map(str::as_bytes),
                value: record.value.as_deref().map(str::as_bytes),
                ..Record::to(topic).headers(&headers)
            };
            let producer =
                self.0.producer(ProducerConfig { delivery_timeout: TIMEOUT, ..ProducerConfig::default() })?;
            producer.send(record).await.map(|sent| (sent.partition, sent.offset))
        })
    }

    fn list_groups(&self) -> Pending<'_, Vec<String>> {
        pending(async move {
            Ok(self.0.admin().list_groups(&[], &[]).await?.into_iter().map(|group| group.group_id).collect())
        })
    }

    fn describe_group<'a>(&'a self, group: &'a str) -> Pending<'a, GroupDescription> {
        pending(async move { self.0.admin().describe_group(group).await })
    }

    fn committed_offsets<'a>(&'a self, group: &'a str) -> Pending<'a, Vec<(String, PartitionIndex, Offset)>> {
        pending(async move {
            let offsets = self.0.admin().committed_offsets(group).await?;
            Ok(offsets.into_iter().map(|(at, offset)| (at.topic.to_string(), at.partition, offset)).collect())
        })
    }

    fn reset_offsets<'a>(&'a self, group: &'a str, reset: &'a Reset) -> Pending<'a, Vec<MovedOffset>> {
        let to = match reset.to {
            ResetTarget::Earliest => ResetTo::Earliest,
            ResetTarget::Latest => ResetTo::Latest,
            ResetTarget::Offset(offset) => ResetTo::Offset(Offset(offset)),
            ResetTarget::Timestamp(ms) => ResetTo::Timestamp(i64::try_from(ms).unwrap_or(i64::MAX)),
            ResetTarget::Shift(by) => ResetTo::Shift(by),
        };
        pending(async move {
            let plan = self.0.admin().plan_offset_reset(group, reset.topic.as_deref().as_slice(), to).await?;
            if !reset.dry_run {
                self.0.admin().reset_offsets(group, &plan).await?;
            }
            let moved = plan.iter().map(|row| MovedOffset {
                topic: row.at.topic.to_string(),
                partition: row.at.partition.0,
                from: row.from.map(|offset| offset.0),
                to: row.to.0,
            });
            Ok(moved.collect())
        })
    }

    fn delete_group<'a>(&'a self, group: &'a str) -> Pending<'a, ()> {
        pending(async move { self.0.admin().delete_group(group).await })
    }
}

fn config() -> ClientConfig {
    ClientConfig {
        name: "ouzel-console".to_owned(),
        connect_timeout: CONNECT_TIMEOUT,
        request_timeout: TIMEOUT,
        operation_timeout: TIMEOUT,
        ..ClientConfig::default()
    }
}

fn pending<'a, T>(request: impl Future<Output = Result<T, ClientError>> + Send + 'a) -> Pending<'a, T> {
    Box::pin(async move {
        request.await.map_err(|error| {
            let is_invalid = matches!(error, ClientError::TopicName(_) | ClientError::InvalidConfig { .. });
            let code = error.code().or(is_invalid.then_some(ErrorCode::InvalidRequest));
            // The admin server names the group itself.
            let message = match error {
                ClientError::Group { code, message, .. } if message.is_empty() => code.to_string(),
                ClientError::Group { message, .. } => message,
                ClientError::Partition { code: ErrorCode::InvalidTopic, .. } => explained(&error),
                error => error.to_string(),
            };
            Failure { code, message }
        })
    })
}
