//! Builds a response that describes broker state one row at a time. Its size is not known in advance, so each row is
//! encoded immediately and claims its own work memory. If the response grows too large, the request is rejected.

use ouzel_protocol::kafka::{Array, Field, Message, RowWriter};
use ouzel_runtime::pace;

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::refused_response::refuse;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit, unspeakable};
use crate::limits::RESPONSE_COPY_COUNT;
use crate::net::connection_error::ConnectionError;
use crate::shard::work_memory::OverBudget;

/// A response whose rows are being made.
pub(super) struct RowResponse<'c> {
    connection: &'c KafkaConnection,
    request: &'c KafkaRequest,
    permit: ResponsePermit,
    writer: Result<RowWriter, OverBudget>,
}

impl<'c> RowResponse<'c> {
    /// Begins a response with `count` rows. `response` puts the array of the rows into the response.
    pub(super) fn begin<'a, M: Message<'a>, T: 'a>(
        connection: &'c KafkaConnection,
        request: &'c KafkaRequest,
        permit: ResponsePermit,
        count: usize,
        response: impl FnOnce(Array<'a, T>) -> M,
    ) -> Result<Self, ConnectionError> {
        let writer = RowWriter::begin((request.version, request.correlation_id), 0, count, response)
            .map_err(|error| unspeakable(request.api, &error))?;
        Ok(Self { connection, request, permit, writer: Ok(writer) })
    }

    /// Adds a row. Returns false if the response has become too large, so that further rows are of no use.
    pub(super) async fn push<'a>(&mut self, row: impl Field<'a>) -> Result<bool, ConnectionError> {
        let Ok(writer) = &mut self.writer else { return Ok(false) };
        let before = writer.bytes();
        writer.push(&row).map_err(|error| unspeakable(self.request.api, &error))?;
        drop(row);
        let bytes = RESPONSE_COPY_COUNT * (writer.bytes() - before);
        if let Err(error) = self.permit.claim(self.connection, bytes).await {
            self.writer = Err(error);
        }
        pace().await;
        Ok(self.writer.is_ok())
    }

    /// Sends the response, or refuses the request if the response has become too large.
    pub(super) async fn send(self) -> HandlerResult {
        let Self { connection, request, permit, writer } = self;
        match writer {
            Ok(writer) => permit.respond_rows(connection, writer),
            Err(error) => refuse(connection, request, permit, error).await,
        }
    }
}
