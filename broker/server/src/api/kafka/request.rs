//! A Kafka request while it is being handled. [`KafkaRequest`] holds the frame and decodes it, and [`ResponsePermit`]
//! holds the request's memory and its place in the response order until the handler responds.

use std::ops::Deref;

use bytes::Bytes;
use ouzel_protocol::kafka::{
    ApiKey, Array, EncodeError, FRAME_LENGTH_BYTES, Field, Gap, HeaderError, Message, RequestHeader, RowWriter, Weight,
    append_response, append_response_parts,
};
use ouzel_protocol::native::{self, Api, FRAME_BYTES_MAX, FRAME_HEADER_BYTES, error_frame, response_frame};
use ouzel_protocol::{CorrelationId, ErrorCode};
use ouzel_runtime::{Instant, Outgoing, pace};

use super::response_order::ResponseSlot;
use crate::api::kafka::connection::KafkaConnection;
use crate::connection::request::RequestResources;
use crate::limits::TEXT_COPY_COUNT;
use crate::net::connection_error::ConnectionError;
use crate::requests::change_log::Requester;
use crate::requests::paced::{pace_at, pace_bytes};
use crate::requests::wire_protocol::RequestKind;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::work_memory::OverBudget;

/// The result of a handler. An error ends the connection.
pub(crate) type HandlerResult = Result<(), ConnectionError>;

/// The header of a request, and the slot of its response.
#[derive(Clone, Copy)]
pub(crate) struct Header {
    /// The API of the request.
    pub(crate) api: ApiKey,
    /// The version of that API.
    pub(crate) version: i16,
    /// The number that the response repeats.
    pub(crate) correlation_id: i32,
    pub(crate) slot: ResponseSlot,
    body_at: usize,
}

impl Header {
    /// Parses the header of a request that was just read. Takes the next slot in the order of responses. Takes no
    /// slot if the header is invalid.
    pub(crate) fn parse(connection: &KafkaConnection, frame: &[u8]) -> Result<Self, HeaderError> {
        Self::parse_at(frame, |client_id| {
            connection.gate.set_client_id(client_id);
            ResponseSlot::InOrder(connection.response_order.take())
        })
    }

    /// Parses the header of a request that came in a native frame with this correlation id.
    pub(crate) fn in_frame(correlation: CorrelationId, body: &[u8]) -> Result<Self, HeaderError> {
        Self::parse_at(body, |_| ResponseSlot::InFrame(correlation))
    }

    fn parse_at(frame: &[u8], slot: impl FnOnce(&str) -> ResponseSlot) -> Result<Self, HeaderError> {
        let (header, body) = RequestHeader::decode(frame)?;
        let RequestHeader { api, version, correlation_id, client_id, .. } = header;
        if !api.is_offered(version) {
            return Err(HeaderError::UnknownVersion { api, version, correlation_id });
        }
        Ok(Self {
            api,
            version,
            correlation_id,
            slot: slot(client_id.unwrap_or_default()),
            body_at: frame.len() - body.len(),
        })
    }

    /// Decodes the message of the request. Its strings and records borrow from the frame.
    pub(crate) fn message<'a, M: Message<'a>>(&self, frame: &'a [u8]) -> Result<M, ConnectionError> {
        Ok(M::decode_from(frame.get(self.body_at..).unwrap_or_default(), self.version)?)
    }

    /// Decodes the message as [`message`](Self::message) does, and also returns its weight.
    pub(super) fn weighed<'a, M: Message<'a>>(&self, frame: &'a [u8]) -> Result<(M, Weight), ConnectionError> {
        Ok(M::decode_weighed(frame.get(self.body_at..).unwrap_or_default(), self.version)?)
    }
}

/// A request whose header is decoded.
#[derive(Clone)]
pub(crate) struct KafkaRequest {
    pub(crate) header: Header,
    /// The request with its header, without the length before it.
    pub(crate) frame: Bytes,
    /// Time at which the last byte was read.
    pub(crate) received: Instant,
}

impl Deref for KafkaRequest {
    type Target = Header;

    fn deref(&self) -> &Header {
        &self.header
    }
}

impl KafkaRequest {
    /// Returns the bytes after the header.
    pub(crate) fn body(&self) -> Bytes {
        self.frame.slice(self.header.body_at..)
    }

    /// Decodes the message, see `Header::message`.
    pub(crate) fn message<'a, M: Message<'a>>(&'a self) -> Result<M, ConnectionError> {
        self.header.message(&self.frame)
    }

    /// Decodes the message, in a turn of its own if the request is large.
    pub(super) async fn message_paced<'a, M: Message<'a>>(&'a self) -> Result<M, ConnectionError> {
        self.pace().await;
        let message = self.message()?;
        self.pace().await;
        Ok(message)
    }

    /// Lets other tasks run between two passes over a large request. Reading a row is a pass over its own rows.
    pub(super) async fn pace(&self) {
        pace_bytes(self.frame.len()).await;
    }

    /// Returns the client that has sent this request, for the log of changes.
    pub(crate) fn requester(&self, connection: &KafkaConnection) -> Requester {
        let client_id = RequestHeader::decode(&self.frame).ok().and_then(|(header, _)| header.client_id);
        Requester::new(connection.peer, connection.protocol.into(), client_id.unwrap_or_default())
            .authorized_by(&connection.gate.authorizer())
    }
}

/// The right to respond to a request, with the permits that the request holds until then.
pub(crate) struct ResponsePermit {
    header: Header,
    pub(crate) resources: RequestResources,
}

impl ResponsePermit {
    pub(super) fn version(&self) -> i16 {
        self.header.version
    }

    /// Returns the permit to respond with. Counts the request.
    pub(crate) fn new(header: Header, mut resources: RequestResources) -> Self {
        resources.asks(RequestKind::Kafka(header.api));
        Self { header, resources }
    }

    /// Returns the leader wait that all parts of the request share.
    pub(super) fn leader_wait(&self) -> LeaderWait {
        LeaderWait::since(self.resources.started)
    }

    /// Claims work memory for a part of the response that does not follow from the rows of the request. Call it before
    /// that part is made.
    pub(super) async fn claim(&mut self, connection: &KafkaConnection, bytes: usize) -> Result<(), OverBudget> {
        connection.state.memory.work.claim(&mut self.resources.work, bytes).await
    }

    /// Sends a response. If the version of the request cannot express the response, the broker has a bug, and the
    /// connection ends.
    pub(crate) fn respond<'a>(
        self,
        connection: &KafkaConnection,
        response: &impl Message<'a>,
    ) -> Result<(), ConnectionError> {
        let Header { api, version, correlation_id, slot, .. } = self.header;
        if let ResponseSlot::InFrame(correlation) = slot {
            let mut bytes = Vec::new();
            append_response(&mut bytes, version, correlation_id, response).map_err(|error| unspeakable(api, &error))?;
            self.respond_in_frame(connection, correlation, &bytes);
            return Ok(());
        }
        let mut written = Ok(());
        self.fill(connection, 0, |out| {
            out.write(|out| written = append_response(out, version, correlation_id, response));
        });
        written.map_err(|error| unspeakable(api, &error))
    }

    /// Sends a response whose rows are made and encoded one by one, while other tasks run in between. `head` puts the
    /// array of the rows into the response. The request has the work memory for them already.
    pub(super) async fn respond_paced<'a, M: Message<'a>, T: Field<'a> + 'a>(
        self,
        connection: &KafkaConnection,
        rows: impl ExactSizeIterator<Item = T>,
        head: impl FnOnce(Array<'a, T>) -> M,
    ) -> HandlerResult {
        let mut writer = self.begin_rows(rows.len(), head)?;
        for row in rows {
            pace().await;
            writer.push(&row).map_err(|error| unspeakable(self.header.api, &error))?;
        }
        self.respond_rows(connection, writer)
    }

    /// Begins a response with `count` rows. `head` puts their array into the response.
    pub(super) fn begin_rows<'a, M: Message<'a>, T: 'a>(
        &self,
        count: usize,
        head: impl FnOnce(Array<'a, T>) -> M,
    ) -> Result<RowWriter, ConnectionError> {
        let Header { api, version, correlation_id, .. } = self.header;
        // Rows repeat the strings of the request, and a buffer that grows is copied in one turn.
        let capacity = self.resources.work.used_bytes() / TEXT_COPY_COUNT;
        RowWriter::begin((version, correlation_id), capacity, count, head).map_err(|error| unspeakable(api, &error))
    }

    /// Writes a row with rows of its own, while other tasks run in between. `row` puts the array of `inner` into it.
    pub(super) async fn push_nested<'a, R: Field<'a>, T: Field<'a> + 'a>(
        &self,
        writer: &mut RowWriter,
        inner: impl ExactSizeIterator<Item = T>,
        row: impl FnOnce(Array<'a, T>) -> R,
    ) -> HandlerResult {
        let unspeakable = |error| unspeakable(self.header.api, &error);
        pace().await;
        let open = writer.open(inner.len(), row).map_err(unspeakable)?;
        for (index, row) in inner.enumerate() {
            writer.push(&row).map_err(unspeakable)?;
            pace_at(index).await;
        }
        writer.close(open);
        Ok(())
    }

    /// Sends a response whose rows are all written.
    pub(super) fn respond_rows(self, connection: &KafkaConnection, writer: RowWriter) -> HandlerResult {
        let mut response = writer.finish().map_err(|error| unspeakable(self.header.api, &error))?;
        // From now on, only the length of the response is counted.
        response.shrink_to_fit();
        self.respond_bytes(connection, response);
        Ok(())
    }

    /// Sends a response that was encoded elsewhere.
    pub(crate) fn respond_bytes(self, connection: &KafkaConnection, response: Vec<u8>) {
        match self.header.slot {
            ResponseSlot::InOrder(_) => self.fill(connection, 0, |out| out.push(Bytes::from(response))),
            ResponseSlot::InFrame(correlation) => self.respond_in_frame(connection, correlation, &response),
        }
    }

    /// Sends a response, which begins with its length, in a native frame. Refuses the request if the response is larger
    /// than any frame.
    fn respond_in_frame(self, connection: &KafkaConnection, correlation: CorrelationId, response: &[u8]) {
        let body = response.get(FRAME_LENGTH_BYTES..).unwrap_or_default();
        let frame = if body.len() <= FRAME_BYTES_MAX - FRAME_HEADER_BYTES {
            response_frame(Api::Control, correlation, |out| out.extend_from_slice(body))
        } else {
            let message = format!("the response of {} bytes exceeds the frame limit: request less data", body.len());
            error_frame(Api::Control, correlation, ErrorCode::PolicyViolation, &message)
        };
        connection.respond(frame, self.resources);
    }

    /// Sends a response with records, which are not copied. `records` appends the next bytes of them.
    pub(crate) fn respond_with_records<'a>(
        self,
        connection: &KafkaConnection,
        response: &impl Message<'a>,
        mut records: impl FnMut(&mut Outgoing, usize),
    ) -> Result<(), ConnectionError> {
        let Header { api, version, correlation_id, slot, .. } = self.header;
        let (own, gaps) = &mut *connection.scratch.response.borrow_mut();
        own.clear();
        gaps.clear();
        append_response_parts(own, gaps, version, correlation_id, response)
            .map_err(|error| unspeakable(api, &error))?;
        let records_bytes = gaps.iter().map(|gap| gap.bytes).sum();
        self.fill(connection, records_bytes, |out| {
            let mut sent = 0;
            if let ResponseSlot::InFrame(correlation) = slot {
                // The header of the native frame takes the place of the length.
                sent = FRAME_LENGTH_BYTES;
                let body_bytes = own.len() - sent + records_bytes;
                out.write(|out| native::append_response(out, Api::Control, correlation, |_| body_bytes));
            }
            for Gap { at, bytes } in gaps.iter() {
                out.write(|out| out.extend_from_slice(&own[sent..*at]));
                records(out, *bytes);
                sent = *at;
            }
            out.write(|out| out.extend_from_slice(&own[sent..]));
        });
        Ok(())
    }

    /// Sends a response whose rows are all written, as [`respond_with_records`](Self::respond_with_records) does.
    pub(super) fn respond_rows_with_records(
        self,
        connection: &KafkaConnection,
        writer: RowWriter,
        mut records: impl FnMut(&mut Outgoing, usize),
    ) -> HandlerResult {
        let (own, gaps) = writer.finish_parts().map_err(|error| unspeakable(self.header.api, &error))?;
        let own = Bytes::from(own.into_boxed_slice());
        self.fill(connection, gaps.iter().map(|gap| gap.bytes).sum(), |out| {
            let mut sent = 0;
            for Gap { at, bytes } in &gaps {
                out.push(own.slice(sent..*at));
                records(out, *bytes);
                sent = *at;
            }
            out.push(own.slice(sent..));
        });
        Ok(())
    }

    /// Ends a request that wants no response.
    pub(crate) fn respond_nothing(self, connection: &KafkaConnection) {
        if let ResponseSlot::InOrder(slot) = self.header.slot {
            connection.response_order.skip(&connection.responses, slot);
        }
    }

    /// Sends the response that `write` appends. `records_bytes` of it are counted elsewhere.
    fn fill(self, connection: &KafkaConnection, records_bytes: usize, write: impl FnOnce(&mut Outgoing)) {
        let Self { header, resources } = self;
        let fill = |out: &mut Outgoing| {
            let before = out.len();
            write(out);
            resources.with_response(&connection.state, out.len() - before - records_bytes)
        };
        match header.slot {
            ResponseSlot::InOrder(slot) => connection.response_order.fill(&connection.responses, slot, fill),
            ResponseSlot::InFrame(_) => connection.responses.push(fill),
        }
    }
}

/// Logs that a response cannot be encoded, and returns the error that ends the connection.
pub(crate) fn unspeakable(api: ApiKey, error: &EncodeError) -> ConnectionError {
    tracing::error!(?api, %error, "a response could not be written");
    ConnectionError::Protocol("the response cannot be encoded in this version")
}
