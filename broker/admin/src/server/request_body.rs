//! Reads the body of a request into memory, or discards it if the request is rejected.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode, header};
use bytes::Bytes;
use hyper::body::{Body as _, Incoming};
use ouzel_protocol::holders::Holder;
use tokio::time::{Instant, timeout, timeout_at};

use crate::budget::{Budget, Reservation};
use crate::limits::{
    ADMIN_BODY_BYTES_MAX, HTTP_BODY_BYTES_MAX, HTTP_BODY_MS_MAX, HTTP_BODY_PAUSE_MS_MAX, HTTP_UNCOUNTED_BYTES_MAX,
};
use crate::responses::HttpError;

/// The most bytes and time that we spend on a body that nobody needs.
const DISCARD_BYTES_MAX: usize = 4 * HTTP_BODY_BYTES_MAX;
const DISCARD_MS_MAX: u64 = 2_000;

/// The part of a request's body that has not been read yet.
pub(super) struct RequestBody {
    incoming: Incoming,
    /// Whether the client is sending more. One that expects `100 Continue` only starts when we read.
    is_arriving: bool,
}

impl RequestBody {
    pub(super) fn new(incoming: Incoming, headers: &HeaderMap) -> Self {
        let is_arriving = !incoming.is_end_stream() && !headers.contains_key(header::EXPECT);
        Self { incoming, is_arriving }
    }

    /// Reads the whole body. With a budget it may be large. It then needs `permission`, and its memory is reserved
    /// before it is read.
    pub(super) async fn read(
        &mut self,
        budget: Option<&Arc<Budget>>,
        holder: &Holder,
        permission: impl Future<Output = Result<(), HttpError>>,
    ) -> Result<(Bytes, Option<Reservation>), HttpError> {
        let bytes_max = if budget.is_some() { HTTP_BODY_BYTES_MAX } else { ADMIN_BODY_BYTES_MAX };
        let content_length =
            self.incoming.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        let deadline = Instant::now() + Duration::from_millis(HTTP_BODY_MS_MAX);
        let mut whole = Vec::new();
        let mut permission = Some(permission);
        let mut reservation: Option<Reservation> = None;
        let mut part = Bytes::new();
        loop {
            let known_bytes = content_length.unwrap_or(whole.len() + part.len());
            if known_bytes > bytes_max {
                let why = format!("a request body can be at most {bytes_max} bytes");
                return Err(HttpError::of(StatusCode::PAYLOAD_TOO_LARGE, "the request body was rejected", why));
            }
            if let Some(budget) = budget
                && known_bytes > HTTP_UNCOUNTED_BYTES_MAX
            {
                if let Some(permission) = permission.take() {
                    permission.await?;
                }
                // Many clients send even small bodies in chunks, so those only get what they need, in a few steps.
                let bytes = content_length.unwrap_or(known_bytes.next_power_of_two().min(bytes_max));
                match &mut reservation {
                    Some(reservation) => reservation.raise_to(bytes)?,
                    None => reservation = Some(budget.reserve(holder, bytes)?),
                }
                whole.reserve_exact(bytes - whole.len());
            }
            whole.extend_from_slice(&part);

            let part_deadline = deadline.min(Instant::now() + Duration::from_millis(HTTP_BODY_PAUSE_MS_MAX));
            let Some(next) = timeout_at(part_deadline, self.next_part()).await.map_err(|_| too_slow())?? else {
                // Without a Content-Length, the buffer has room to spare.
                whole.shrink_to_fit();
                return Ok((Bytes::from(whole), reservation));
            };
            part = next;
        }
    }

    /// Reads and drops the rest. Closing a socket with unread bytes resets the connection, so a client that is still
    /// sending would not get its response.
    pub(super) async fn discard(mut self) {
        if !self.is_arriving || self.incoming.size_hint().lower() > DISCARD_BYTES_MAX as u64 {
            return;
        }
        let _ = timeout(Duration::from_millis(DISCARD_MS_MAX), async {
            let mut bytes = 0;
            while bytes <= DISCARD_BYTES_MAX {
                let Ok(Some(part)) = self.next_part().await else { return };
                bytes += part.len();
            }
        })
        .await;
    }

    async fn next_part(&mut self) -> Result<Option<Bytes>, HttpError> {
        let frame = poll_fn(|ctx| Pin::new(&mut self.incoming).poll_frame(ctx)).await;
        self.is_arriving = matches!(frame, Some(Ok(_)));
        let frame = frame.transpose().map_err(|error| {
            HttpError::of(StatusCode::BAD_REQUEST, "the request body is incomplete", error.to_string())
        })?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }
}

fn too_slow() -> HttpError {
    let why = format!(
        "it must arrive within {} s, and without a pause of {} s",
        HTTP_BODY_MS_MAX / 1000,
        HTTP_BODY_PAUSE_MS_MAX / 1000
    );
    HttpError::of(StatusCode::REQUEST_TIMEOUT, "the request body was rejected", why)
}
