//! A connection in Kafka's protocol, with the versions that both sides have. Responses have the order of the requests.
//! This module never retries or reconnects. Runs on its caller's thread.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use ouzel_client::wire::OpenKafkaStream;
use ouzel_client::{Address, ClientSecurity};
use ouzel_protocol::kafka::{ApiKey, ApiVersion, Message, append_request, decode_response_header};

use super::error::RunError;
use crate::wire::{CLIENT_ID, FrameReader, FrameWriter, client_config, split};

/// Time limit of the broker for a request, as in Kafka's clients.
pub const REQUEST_TIMEOUT_MS: i32 = 30_000;
/// Time limit for a response. It is longer, so that the broker can report its own timeout.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(35);
/// Time without progress after which a client gives up. It leaves time for the successor of a silent leader.
pub const PATIENCE: Duration = RESPONSE_TIMEOUT.saturating_mul(2);
/// Time limit for TLS, ApiVersions and the login.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The start of a fetch response that holds its header and its throttle time. No fetch response is shorter.
const FETCH_HEAD_BYTES: usize = 12;

/// The first version of Fetch that names topics by id.
const FETCH_BY_TOPIC_ID: i16 = 13;

/// The usable versions of each API: those with batches of magic 2, with the names of topics instead of their ids, and
/// with one group in a request. Share groups have only ids.
const VERSIONS: [(ApiKey, RangeInclusive<i16>); 25] = [
    (ApiKey::ApiVersions, 3..=3),
    (ApiKey::Produce, 3..=11),
    (ApiKey::Fetch, 4..=12),
    (ApiKey::Metadata, 4..=12),
    (ApiKey::CreateTopics, 2..=7),
    (ApiKey::DeleteTopics, 1..=5),
    (ApiKey::InitProducerId, 0..=4),
    (ApiKey::ListOffsets, 2..=7),
    (ApiKey::DescribeConfigs, 1..=4),
    (ApiKey::ListGroups, 0..=5),
    (ApiKey::DescribeGroups, 0..=5),
    (ApiKey::FindCoordinator, 1..=3),
    (ApiKey::OffsetFetch, 2..=7),
    (ApiKey::DescribeAcls, 1..=3),
    (ApiKey::DescribeUserScramCredentials, 0..=0),
    (ApiKey::AlterUserScramCredentials, 0..=0),
    (ApiKey::DescribeClientQuotas, 0..=1),
    (ApiKey::AlterClientQuotas, 0..=1),
    (ApiKey::ListConfigResources, 1..=1),
    (ApiKey::IncrementalAlterConfigs, 0..=1),
    (ApiKey::DeleteGroups, 0..=2),
    (ApiKey::ShareGroupHeartbeat, 1..=1),
    (ApiKey::DescribeShareGroupOffsets, 0..=1),
    (ApiKey::ShareFetch, 1..=2),
    (ApiKey::ShareAcknowledge, 1..=2),
];

/// What is known about a fetch response that was dropped unread.
#[derive(Clone, Copy, Debug)]
pub struct DiscardedFetch {
    /// The size of the whole response.
    pub bytes: usize,
    /// Whether a quota has throttled it.
    pub is_throttled: bool,
}

/// A connection after the login. Its halves can be used at the same time.
#[derive(Debug)]
pub struct Connection {
    /// The sending half.
    pub requests: Requests,
    /// The receiving half.
    pub responses: Responses,
}

/// The sending half of a connection.
#[derive(Debug)]
pub struct Requests {
    address: Address,
    writer: FrameWriter,
    offered: Vec<ApiVersion>,
    client_id: &'static str,
    correlation_id: i32,
    fetches_by_topic_id: bool,
}

/// The receiving half of a connection.
#[derive(Debug)]
pub struct Responses {
    address: Address,
    reader: FrameReader,
}

/// The facts about a request that are needed to read its response.
#[derive(Clone, Copy, Debug)]
pub struct SentRequest {
    version: i16,
    correlation_id: i32,
}

/// A response that is not decoded yet.
#[derive(Debug)]
pub struct Response {
    address: Address,
    ticket: SentRequest,
    frame: Bytes,
}

impl Connection {
    /// Connects as the load generator, asks for the broker's versions, and logs in.
    pub async fn open(address: &Address, security: &ClientSecurity) -> Result<Connection, RunError> {
        Self::open_as(CLIENT_ID, address, security).await
    }

    /// Does the same with another `client.id`, which is the name that the broker's logs show.
    pub async fn open_as(
        client_id: &'static str,
        address: &Address,
        security: &ClientSecurity,
    ) -> Result<Connection, RunError> {
        let config = client_config(security).name(client_id.to_owned()).connect_timeout(CONNECT_TIMEOUT);
        let OpenKafkaStream { stream, versions } = OpenKafkaStream::connect(address, &config).await?;
        let (reader, writer) = split(stream);
        Ok(Connection {
            requests: Requests {
                address: address.clone(),
                writer,
                offered: versions,
                client_id,
                correlation_id: 0,
                fetches_by_topic_id: false,
            },
            responses: Responses { address: address.clone(), reader },
        })
    }

    /// Sends a request and waits for its response. No other request may be in flight.
    pub async fn call<'a>(&mut self, request: &impl Message<'a>) -> Result<Response, RunError> {
        let (ticket, frame) = self.requests.encode(request, 0)?;
        self.requests.send(frame).await?;
        self.responses.receive(ticket).await
    }
}

impl Requests {
    /// Returns the frame of a request, which must be sent next. `bytes` estimates its size.
    pub fn encode<'a, M: Message<'a>>(&mut self, request: &M, bytes: usize) -> Result<(SentRequest, Bytes), RunError> {
        let has_topic_ids = |theirs: &ApiVersion| {
            theirs.api_key == ApiKey::Fetch.to_wire()
                && (theirs.min_version..=theirs.max_version).contains(&FETCH_BY_TOPIC_ID)
        };
        let is_by_topic_id =
            M::API == ApiKey::Fetch && self.fetches_by_topic_id && self.offered.iter().any(has_topic_ids);
        let version =
            if is_by_topic_id { Some(FETCH_BY_TOPIC_ID) } else { newest_common_version(M::API, &self.offered) };
        let version = version.ok_or_else(|| RunError::Version { address: self.address.clone(), api: M::API })?;
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let mut frame = Vec::with_capacity(bytes);
        append_request(&mut frame, version, self.correlation_id, Some(self.client_id), request)
            .map_err(|error| RunError::Flags { problem: format!("{error}; check --config") })?;
        Ok((SentRequest { version, correlation_id: self.correlation_id }, frame.into()))
    }

    /// Sets whether fetches name their topics by id if the broker supports that. They must then have both.
    pub fn fetch_by_topic_id(&mut self, is_wanted: bool) {
        self.fetches_by_topic_id = is_wanted;
    }

    /// Sends a frame. Not cancel-safe.
    pub async fn send(&mut self, frame: Bytes) -> Result<(), RunError> {
        self.writer.send(vec![frame]).await.map_err(|error| lost(&self.address, &error))
    }
}

impl Responses {
    /// Waits for the response to the oldest request in flight.
    pub async fn receive(&mut self, ticket: SentRequest) -> Result<Response, RunError> {
        let address = self.address.clone();
        match tokio::time::timeout(RESPONSE_TIMEOUT, self.reader.next_kafka()).await {
            Ok(Ok(Some(frame))) => Ok(Response { address, ticket, frame }),
            Ok(Ok(None)) => Err(RunError::Lost { address, reason: "the broker closed it".to_owned() }),
            Ok(Err(error)) => Err(lost(&address, &error)),
            Err(_) => Err(RunError::Silent { address, seconds: RESPONSE_TIMEOUT.as_secs() }),
        }
    }

    /// Waits for the response to a fetch, which must be the only request in flight, and drops its records unread.
    pub async fn discard_fetch(&mut self, ticket: SentRequest) -> Result<DiscardedFetch, RunError> {
        let mut head = [0; FETCH_HEAD_BYTES];
        let bytes = match tokio::time::timeout(RESPONSE_TIMEOUT, self.reader.discard_kafka(&mut head)).await {
            Ok(discarded) => discarded.map_err(|error| lost(&self.address, &error))?,
            Err(_) => {
                return Err(RunError::Silent { address: self.address.clone(), seconds: RESPONSE_TIMEOUT.as_secs() });
            }
        };

        let body = decode_response_header(ApiKey::Fetch, ticket.version, &head).map_or(&[][..], |(_, body)| body);
        let throttle_ms = body.first_chunk().map_or(0, |field| i32::from_be_bytes(*field));
        Ok(DiscardedFetch { bytes, is_throttled: throttle_ms > 0 })
    }
}

impl Response {
    /// Checks the header, and decodes the body.
    pub fn decode<'a, M: Message<'a>>(&'a self) -> Result<M, RunError> {
        let SentRequest { version, correlation_id } = self.ticket;
        let (got, body) = decode_response_header(M::API, version, &self.frame).map_err(|error| self.bad(error))?;
        if got != correlation_id {
            return Err(self.bad(format!("expected the correlation id {correlation_id}, got {got}")));
        }
        M::decode_from(body, version).map_err(|error| self.bad(error))
    }

    /// Returns the error for a response that does not fit its request.
    pub fn bad(&self, problem: impl ToString) -> RunError {
        RunError::Response { address: self.address.clone(), problem: problem.to_string() }
    }
}

fn lost(address: &Address, error: &anyhow::Error) -> RunError {
    RunError::Lost { address: address.clone(), reason: error.root_cause().to_string() }
}

fn newest_common_version(api: ApiKey, offered: &[ApiVersion]) -> Option<i16> {
    let (_, ours) = VERSIONS.iter().find(|(key, _)| *key == api).expect("each API that is sent has versions");
    let theirs = offered.iter().find(|theirs| theirs.api_key == api.to_wire())?;
    Some(theirs.max_version.min(*ours.end())).filter(|newest| *newest >= theirs.min_version.max(*ours.start()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_version_that_both_sides_have_is_chosen() {
        for (min_version, max_version, chosen) in [(0, 13, Some(11)), (0, 7, Some(7)), (0, 2, None), (12, 13, None)] {
            let offered = [ApiVersion { api_key: ApiKey::Produce.to_wire(), min_version, max_version }];
            assert_eq!(newest_common_version(ApiKey::Produce, &offered), chosen);
            assert_eq!(newest_common_version(ApiKey::Fetch, &offered), None);
        }
    }
}
