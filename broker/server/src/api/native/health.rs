//! Handles Health, which surveys the cluster and returns its overall health, with the state of each node and topic.

use std::rc::Rc;

use ouzel_protocol::native::{Api, HealthRequest, response_frame};

use crate::api::native::connection::NativeConnection;
use crate::connection::request::Request;
use crate::limits::TEXT_COPY_COUNT;
use crate::net::connection_error::ConnectionError;
use crate::services::reports::survey::survey;
use crate::shard::metadata_changes::refresh;
use crate::shard::work_memory::Growth;

/// Work memory of one topic without its name, in bytes.
const TOPIC_BYTES: usize = 224;

pub(crate) async fn handle(connection: &Rc<NativeConnection>, mut request: Request) -> Result<(), ConnectionError> {
    let HealthRequest { is_thorough } = HealthRequest::decode(&request.body)?;
    let state = &connection.state;
    // This shard may not know the newest topic yet.
    refresh(state).await;
    let reports = {
        let _one_of_few = connection.permits.surveying.acquire(1).await;
        survey(state, is_thorough).await
    };
    state.memory.connections.responses_allowed().await;
    let bytes = state.topics.image().topics().map(|topic| TOPIC_BYTES + topic.name.len() * TEXT_COPY_COUNT).sum();
    match state.memory.work.grant(bytes, Growth::Fixed).await {
        Ok(work) => {
            request.resources.work = work;
            let frame = response_frame(Api::Health, request.header.correlation, |out| reports.judge().encode(out));
            connection.respond(frame, request.resources);
        }
        Err(error) => connection.refuse_over_budget(&request.header, error, request.resources),
    }
    Ok(())
}
