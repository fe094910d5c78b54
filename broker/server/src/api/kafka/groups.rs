//! Routes Kafka's group requests to their coordinators. The whole frame is sent to the coordinator's shard and handled
//! there, and the encoded response comes back.
//!
//! Each family of requests has its own submodule, which translates between the messages and `ouzel_groups`, where the
//! decisions are made.

pub(super) mod admin;
mod commit_plan;
pub(super) mod commits;
pub(super) mod consumer;
pub(super) mod find;
pub(super) mod members;
pub(super) mod offset_fetch;
pub(super) mod pending;
pub(super) mod share_members;
pub(super) mod share_progress;
pub(super) mod share_resets;

use std::sync::Arc;

use bytes::Bytes;
use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::access::Resource;
use ouzel_groups::GroupCoordinator;
use ouzel_protocol::access::{Operation, TOKEN_USER};
use ouzel_protocol::holders::{Holder, ON_BEHALF_MARK};
use ouzel_protocol::kafka::{
    AlterShareGroupOffsetsRequest, ApiKey, ConsumerGroupHeartbeatRequest, DeleteShareGroupOffsetsRequest,
    HeartbeatRequest, JoinGroupRequest, KafkaError, LeaveGroupRequest, Message, OffsetCommitRequest,
    OffsetDeleteRequest, RequestHeader, ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
    SyncGroupRequest, append_response,
};

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::refused_response::refuse;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit, unspeakable};
use crate::connection::Connection;
use crate::limits::UNPACED_BYTES_MAX;
use crate::net::connection_error::ConnectionError;
use crate::requests::error_map;
use crate::requests::paced::{Paced, offload_if, pace_bytes};
use crate::services::coordinators::CoordinatorError;
use crate::services::groups::errors;
use crate::services::groups::{CoordinatorRef, ensure_offsets_topic};
use crate::shard::work_memory::{Fitted, OverBudget};

/// Returns the group of a request that has only one.
pub(super) fn group_id(request: &KafkaRequest) -> Result<&str, ConnectionError> {
    Ok(match request.api {
        ApiKey::JoinGroup => request.message::<JoinGroupRequest<'_>>()?.group_id,
        ApiKey::SyncGroup => request.message::<SyncGroupRequest<'_>>()?.group_id,
        ApiKey::Heartbeat => request.message::<HeartbeatRequest<'_>>()?.group_id,
        ApiKey::LeaveGroup => request.message::<LeaveGroupRequest<'_>>()?.group_id,
        ApiKey::ConsumerGroupHeartbeat => request.message::<ConsumerGroupHeartbeatRequest<'_>>()?.group_id,
        ApiKey::OffsetCommit => request.message::<OffsetCommitRequest<'_>>()?.group_id,
        ApiKey::OffsetDelete => request.message::<OffsetDeleteRequest<'_>>()?.group_id,
        ApiKey::ShareGroupHeartbeat => request.message::<ShareGroupHeartbeatRequest<'_>>()?.group_id,
        ApiKey::AlterShareGroupOffsets => request.message::<AlterShareGroupOffsetsRequest<'_>>()?.group_id,
        ApiKey::DeleteShareGroupOffsets => request.message::<DeleteShareGroupOffsetsRequest<'_>>()?.group_id,
        ApiKey::ShareFetch => request.message::<ShareFetchRequest<'_>>()?.group_id.unwrap_or_default(),
        ApiKey::ShareAcknowledge => request.message::<ShareAcknowledgeRequest<'_>>()?.group_id.unwrap_or_default(),
        other => unreachable!("the table says that {other:?} has one group"),
    })
}

/// The bytes of a response, or the reason why the connection ends without one.
type EncodeResult = Result<Vec<u8>, ConnectionError>;

/// The response of a coordinator.
enum GroupResponse {
    Encoded(Vec<u8>),
    /// A response that shares the bytes of its group so far, and the work memory that encoding it takes.
    Deferred(usize, Box<dyn FnOnce(&Frame) -> EncodeResult + Send>),
}

impl From<Vec<u8>> for GroupResponse {
    fn from(encoded: Vec<u8>) -> Self {
        Self::Encoded(encoded)
    }
}

/// A request on its way to the shard of its coordinator, and the client that sent it.
struct Frame {
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    body: Bytes,
    client_id: String,
    /// The address in Kafka's notation: `/127.0.0.1`.
    client_host: String,
    holder: Holder,
}

impl Frame {
    fn of(connection: &Connection, request: &KafkaRequest) -> Result<Self, ConnectionError> {
        let (RequestHeader { client_id, .. }, _) = RequestHeader::decode(&request.frame)?;
        Ok(Self {
            api: request.api,
            version: request.version,
            correlation_id: request.correlation_id,
            body: request.body(),
            client_id: client_id.unwrap_or_default().to_owned(),
            client_host: format!("/{}", connection.peer.ip().to_canonical()),
            holder: holder_of(connection, client_id.unwrap_or_default()),
        })
    }

    /// Decodes the message. Its strings borrow from the frame.
    fn message<'a, M: Message<'a>>(&'a self) -> Result<M, ConnectionError> {
        Ok(M::decode_from(&self.body, self.version)?)
    }

    /// Decodes the message, and lets other tasks run after a large one.
    async fn message_paced<'a, M: Message<'a>>(&'a self) -> Result<M, ConnectionError> {
        let message = self.message()?;
        pace_bytes(self.body.len()).await;
        Ok(message)
    }

    /// Encodes a response. If the version of the request cannot express the response, the broker has a bug, and the
    /// connection ends.
    fn response<'a>(&self, response: &impl Message<'a>) -> EncodeResult {
        let mut out = Vec::new();
        append_response(&mut out, self.version, self.correlation_id, response)
            .map_err(|error| unspeakable(self.api, &error))?;
        Ok(out)
    }
}

/// Returns the holder that a request is charged to. The console authenticates with the token, and names its own client.
fn holder_of(connection: &Connection, client_id: &str) -> Holder {
    let named = client_id.split_once(ON_BEHALF_MARK).filter(|_| connection.gate.authorizer().user() == TOKEN_USER);
    named.map_or_else(|| connection.gate.holder(), |(_, holder)| Holder::named(holder))
}

/// Sends a request to the coordinator of its group, and responds with the result. If no coordinator is available,
/// `refused` makes the response. If the request may create its group, it may also create `__consumer_offsets`, because
/// native clients do not look for a coordinator first.
async fn at_group<R: Into<GroupResponse> + Send + 'static, F: Future<Output = Result<R, ConnectionError>> + 'static>(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
    group_id: &str,
    may_create: bool,
    work: impl FnOnce(CoordinatorRef, Arc<Frame>) -> F + Send + 'static,
    refused: impl Fn(&Frame, KafkaError) -> EncodeResult,
) -> HandlerResult {
    request.pace().await;
    let frame = Arc::new(Frame::of(connection, request)?);
    let ready = if may_create { ensure_offsets_topic(&connection.state).await } else { Ok(()) };
    let responded = match ready {
        Ok(()) => {
            let sent = Arc::clone(&frame);
            let work = move |coordinator| work(coordinator, sent);
            let responded = connection.groups.at_coordinator(permit.leader_wait(), group_id, work);
            responded.await.map(|response| response.map(Into::into)).map_err(errors::of_unavailable)
        }
        Err(error) => Err(error_map::without_coordinator(error)),
    };
    let encoded = match responded.unwrap_or_else(|error| refused(&frame, error).map(GroupResponse::Encoded))? {
        GroupResponse::Encoded(encoded) => encoded,
        GroupResponse::Deferred(bytes, encode) => {
            if let Err(error) = permit.claim(connection, bytes).await {
                return refuse(connection, request, permit, error).await;
            }
            // The response has data of the other members, and may have waited minutes for them (rule Q3).
            connection.gate.check_login()?;
            match connection.gate.authorizer().check(Operation::Read, Resource::group(group_id)) {
                Ok(()) => encode(&frame)?,
                Err(denial) => refused(&frame, error_map::kafka(denial.code))?,
            }
        }
    };
    permit.respond_bytes(connection, encoded);
    Ok(())
}

/// Encodes a response from the codes of its rows.
async fn encode_codes(
    coordinator: &CoordinatorRef,
    frame: &Arc<Frame>,
    codes: impl Iterator<Item = KafkaError>,
    encode: fn(&Frame, std::vec::IntoIter<KafkaError>) -> EncodeResult,
) -> EncodeResult {
    let codes = codes.collect_paced().await;
    encode_response(coordinator, frame, move |frame| encode(frame, codes.into_iter())).await
}

/// Encodes a response that repeats the rows of its request, off the shard if the request is large.
async fn encode_response(
    coordinator: &CoordinatorRef,
    frame: &Arc<Frame>,
    encode: impl FnOnce(&Frame) -> EncodeResult + Send + 'static,
) -> EncodeResult {
    let is_large = frame.body.len() > UNPACED_BYTES_MAX;
    let frame = Arc::clone(frame);
    offload_if(is_large, &coordinator.state().shard, async move { encode(&frame) }).await
}

/// Makes the assignment of a large KIP-848 group off the shard, if one is due. The members learn it with their next
/// heartbeats. The request waits, so that a client has no more jobs than requests.
async fn assign_if_due(coordinator: &CoordinatorRef, frame: &Frame, group_id: &str) {
    let Ok(Some(job)) = coordinator.direct(|groups, _| groups.begin_assignment(group_id)) else { return };
    let image = coordinator.state().topics.image();
    let assignment = coordinator.state().shard.offload(async move { job.run(&*image) }).await;
    // After a failure, the next heartbeat begins anew.
    let _ = coordinator.submit(|groups, _| ((), groups.used_by(&frame.holder).finish_assignment(group_id, assignment)));
}

/// Asks the coordinator of a group a question, and claims the work memory of its response. The question gets the bytes
/// that its response may take, and may be asked again with more.
async fn read_group<R: Send + 'static>(
    connection: &KafkaConnection,
    permit: &mut ResponsePermit,
    group_id: &str,
    question: impl Fn(&GroupCoordinator, &MetadataImage, &str, usize) -> Fitted<R> + Send + Sync + 'static,
) -> Result<Result<R, CoordinatorError>, OverBudget> {
    let shared = Arc::new((question, group_id.to_owned()));
    let leader_wait = permit.leader_wait();
    let ask = |room| {
        let shared = Arc::clone(&shared);
        let read = async move |coordinator: CoordinatorRef| {
            let (question, group_id) = &*shared;
            coordinator.confirm(leader_wait).await?;
            let image = coordinator.state().topics.image();
            coordinator.read(|groups| question(groups, &image, group_id, room)).await
        };
        async move {
            match connection.groups.at_coordinator(leader_wait, group_id, read).await.flatten() {
                Ok(fitted) => fitted.map(|(response, bytes)| (Ok(response), bytes)),
                Err(error) => Ok((Err(error), 0)),
            }
        }
    };
    connection.state.memory.work.fit(&mut permit.resources.work, ask).await
}
