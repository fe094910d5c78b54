//! One connection to one shard: a task that writes, a task that reads, and the requests in flight between them. This
//! module handles correlation ids, timeouts and the end of the connection. It never chooses a broker and never
//! retries. Many requests may be in flight, and responses may arrive in any order.

mod opening;

use std::collections::{HashMap, VecDeque};
use std::io::IoSlice;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use ouzel_protocol::CorrelationId;
use ouzel_protocol::native::{
    Api, DecodeError, ErrorResponse, FRAME_BYTES_MAX, FetchRequest, FetchResponse, FrameHeader, HelloResponse,
    MetadataRequest, MetadataResponse, ProduceRequest, ProduceResponse, request_frame,
};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};

pub use self::opening::{OpenKafkaStream, OpenStream};
use crate::address::Address;
use crate::config::ClientConfig;
use crate::error::{Cause, ClientError};
use crate::inbound::next_frame;
use crate::stream::Stream;

/// Frames that wait to be written. If there are more, callers wait.
const OUTGOING_MAX: usize = 1024;
/// Bytes that are collected for one write before the waiting callers are notified.
const WRITE_BYTES: usize = 1024 * 1024;
/// Parts of one vectored write at most.
const WRITE_PARTS: usize = 64;

/// A connection after a successful Hello. Clones share it. It ends when the last clone is dropped and all requests are
/// written, when the peer closes it, or when a request times out (a late response could otherwise be misunderstood).
///
/// Programs use [`Client`](crate::Client). This type is for tools that need one connection to one shard, with plain
/// requests.
#[derive(Clone, Debug)]
pub struct Connection {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    address: Address,
    hello: HelloResponse,
    /// See [`OpenStream::replace_at`].
    replace_at: Mutex<Option<Instant>>,
    outgoing: mpsc::Sender<Outgoing>,
    in_flight: Arc<InFlight>,
    reader: AbortHandle,
}

impl Drop for Inner {
    fn drop(&mut self) {
        // The writer ends by itself after it has written the remaining requests.
        self.reader.abort();
    }
}

/// One frame to be written, and a channel to report that it was written.
#[derive(Debug)]
struct Outgoing {
    parts: Vec<Bytes>,
    written: Option<oneshot::Sender<()>>,
}

type Response = Result<Bytes, ClientError>;

/// Requests that wait for their responses.
#[derive(Debug)]
struct InFlight {
    address: Address,
    state: Mutex<InFlightState>,
    ended: tokio::sync::Notify,
}

#[derive(Debug, Default)]
struct InFlightState {
    next: u64,
    /// The API and the name of each request.
    waiting: HashMap<u64, (Api, &'static str, oneshot::Sender<Response>)>,
    ended: Option<ClientError>,
}

impl InFlight {
    fn register(
        &self,
        api: Api,
        what: &'static str,
    ) -> Result<(CorrelationId, oneshot::Receiver<Response>), ClientError> {
        let mut state = self.state.lock();
        if let Some(error) = &state.ended {
            return Err(error.clone());
        }
        let correlation = state.next;
        state.next += 1;
        let (sender, receiver) = oneshot::channel();
        state.waiting.insert(correlation, (api, what, sender));
        Ok((CorrelationId(correlation), receiver))
    }

    fn forget(&self, correlation: CorrelationId) {
        self.state.lock().waiting.remove(&correlation.0);
    }

    /// Passes a response to the caller of its request. Drops it if the caller has given up.
    fn respond(&self, header: &FrameHeader, body: Bytes) -> Result<(), ClientError> {
        let waiting = {
            let mut state = self.state.lock();
            if !header.is_response() || header.correlation.0 >= state.next {
                let problem = format!("no request has correlation id {}", header.correlation);
                return Err(ClientError::Protocol { address: self.address.clone(), problem });
            }
            state.waiting.remove(&header.correlation.0)
        };
        let Some((api, what, sender)) = waiting else { return Ok(()) };
        if header.api != api {
            let problem = format!("{:?} request got a {:?} response", api, header.api);
            let error = ClientError::Protocol { address: self.address.clone(), problem };
            let _ = sender.send(Err(error.clone()));
            return Err(error);
        }
        let _ = sender.send(if header.error.is_none() {
            Ok(body)
        } else {
            Err(refusal(what, &self.address, header, &body))
        });
        Ok(())
    }

    /// Ends the connection. All requests in flight and all later ones fail with `error`. Later calls have no effect.
    fn end(&self, error: ClientError) {
        let waiting = {
            let mut state = self.state.lock();
            if state.ended.is_some() {
                return;
            }
            state.ended = Some(error.clone());
            std::mem::take(&mut state.waiting)
        };
        for (_, _, sender) in waiting.into_values() {
            let _ = sender.send(Err(error.clone()));
        }
        self.ended.notify_one();
    }
}

/// A guard that removes a request from those in flight when its caller stops waiting.
struct InFlightGuard<'a>(&'a InFlight, CorrelationId);

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.forget(self.1);
    }
}

fn refusal(what: &'static str, address: &Address, header: &FrameHeader, body: &[u8]) -> ClientError {
    // If the message cannot be decoded, the refusal has an empty one.
    let message = ErrorResponse::decode(body).map(|response| response.message).unwrap_or_default();
    ClientError::Refused { what, address: address.clone(), code: header.error, message }
}

impl Connection {
    /// Connects, sends the Hello and authenticates.
    ///
    /// # Errors
    /// Fails if nothing is listening at the address, the broker does not respond in time or does not speak this
    /// protocol, or TLS or authentication fails.
    ///
    /// # Cancel safety
    /// Cancel-safe: dropping the future closes the connection.
    pub async fn connect(address: Address, config: &ClientConfig) -> Result<Connection, ClientError> {
        Self::connect_boxed(address, config).await
    }

    /// Does the work of [`Self::connect`] in a boxed future, so that it is compiled once for all callers.
    fn connect_boxed(address: Address, config: &ClientConfig) -> BoxFuture<'_, Result<Connection, ClientError>> {
        Box::pin(async move {
            let OpenStream { stream, hello, replace_at, unread } = OpenStream::connect(&address, config).await?;
            let in_flight = Arc::new(InFlight {
                address: address.clone(),
                state: Mutex::default(),
                ended: tokio::sync::Notify::new(),
            });
            let (outgoing, queue) = mpsc::channel(OUTGOING_MAX);
            let reader = match stream {
                // The halves of a plain socket share no lock.
                Stream::Plain(socket) => spawn_tasks(socket.into_split(), unread, queue, &in_flight),
                #[cfg(feature = "tls")]
                tls @ Stream::Tls(_) => spawn_tasks(tokio::io::split(tls), unread, queue, &in_flight),
            };
            let replace_at = Mutex::new(replace_at);
            Ok(Connection { inner: Arc::new(Inner { address, hello, replace_at, outgoing, in_flight, reader }) })
        })
    }

    /// Returns the address of the peer.
    #[must_use]
    pub fn address(&self) -> &Address {
        &self.inner.address
    }

    /// Returns the broker's response to the Hello.
    #[must_use]
    pub fn hello(&self) -> &HelloResponse {
        &self.inner.hello
    }

    /// Returns whether the connection has ended, or its login expires soon. In the second case, requests in flight
    /// still get their responses, but new requests belong on a new connection.
    #[must_use]
    pub fn is_ended(&self) -> bool {
        self.inner.in_flight.state.lock().ended.is_some() || self.is_login_ending()
    }

    fn is_login_ending(&self) -> bool {
        self.inner.replace_at.lock().is_some_and(|at| at <= Instant::now())
    }

    /// Appends batches. With acks 0 the broker sends no response, so this returns `None` once the request is written.
    ///
    /// # Errors
    /// Fails if the request is too large, the connection has ended, the broker rejects the whole request, or `after`
    /// elapses. Per-partition errors are in the response.
    ///
    /// # Cancel safety
    /// If you drop the future, the batches may or may not be appended. The connection stays usable.
    pub async fn produce(
        &self,
        request: &ProduceRequest,
        after: Duration,
    ) -> Result<Option<ProduceResponse>, ClientError> {
        if request.acks == 0 {
            let parts = request.encode_parts(CorrelationId(u64::MAX));
            self.write_without_response(parts, "produce", after).await?;
            return Ok(None);
        }
        let body = self.call(Api::Produce, "produce", after, |id| request.encode_parts(id)).await?;
        self.decoded(ProduceResponse::decode(&body)).map(Some)
    }

    /// Fetches batches, whose bytes are slices of the response frame.
    ///
    /// # Errors
    /// Same as [`produce`](Self::produce).
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn fetch(&self, request: &FetchRequest, after: Duration) -> Result<FetchResponse, ClientError> {
        let body = self.call_with(Api::Fetch, after, |out| request.encode(out)).await?;
        self.decoded(FetchResponse::decode(body))
    }

    /// Requests metadata about nodes and topics.
    ///
    /// # Errors
    /// Same as [`produce`](Self::produce).
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn metadata(&self, request: &MetadataRequest, after: Duration) -> Result<MetadataResponse, ClientError> {
        let body = self.call_with(Api::Metadata, after, |out| request.encode(out)).await?;
        self.decoded(MetadataResponse::decode(&body))
    }

    /// Sends one of Kafka's requests, named `what`, and waits for the body of the response.
    pub(crate) async fn control(
        &self,
        what: &'static str,
        request: Vec<u8>,
        after: Duration,
    ) -> Result<Bytes, ClientError> {
        self.call(Api::Control, what, after, |id| {
            vec![Bytes::from(request_frame(Api::Control, id, |out| out.extend(request)))]
        })
        .await
    }

    /// Sends a request that consists of one buffer, and waits for the body of the response.
    pub(crate) async fn call_with(
        &self,
        api: Api,
        after: Duration,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Bytes, ClientError> {
        self.call(api, api.name(), after, |id| vec![Bytes::from(request_frame(api, id, encode))]).await
    }

    /// Sends a request and waits for the body of the response. Cancel-safe: a late response is dropped.
    async fn call(
        &self,
        api: Api,
        what: &'static str,
        after: Duration,
        encode: impl FnOnce(CorrelationId) -> Vec<Bytes>,
    ) -> Result<Bytes, ClientError> {
        let (correlation, response) = self.inner.in_flight.register(api, what)?;
        let _forget = InFlightGuard(&self.inner.in_flight, correlation);
        let parts = encode(correlation);
        self.check_size(&parts)?;
        let responded = async {
            self.inner.outgoing.send(Outgoing { parts, written: None }).await.map_err(|_| self.lost())?;
            response.await.unwrap_or_else(|_| Err(self.lost()))
        };
        match timeout(after, responded).await {
            Ok(response) => response,
            Err(_) => Err(self.end_by_timeout(what, after)),
        }
    }

    async fn write_without_response(
        &self,
        parts: Vec<Bytes>,
        what: &'static str,
        after: Duration,
    ) -> Result<(), ClientError> {
        if let Some(error) = &self.inner.in_flight.state.lock().ended {
            return Err(error.clone());
        }
        self.check_size(&parts)?;
        let (sender, written) = oneshot::channel();
        let sent = async {
            let outgoing = Outgoing { parts, written: Some(sender) };
            self.inner.outgoing.send(outgoing).await.map_err(|_| self.lost())?;
            written.await.map_err(|_| self.lost())
        };
        match timeout(after, sent).await {
            Ok(written) => written,
            Err(_) => Err(self.end_by_timeout(what, after)),
        }
    }

    fn check_size(&self, parts: &[Bytes]) -> Result<(), ClientError> {
        let bytes: usize = parts.iter().map(Bytes::len).sum();
        let bytes_max = (self.inner.hello.frame_bytes_max as usize).min(FRAME_BYTES_MAX);
        if bytes > bytes_max {
            return Err(ClientError::RecordTooLarge { bytes, bytes_max });
        }
        Ok(())
    }

    fn end_by_timeout(&self, what: &'static str, after: Duration) -> ClientError {
        let address = self.inner.address.clone();
        let reason = format!("no response to {what} within {after:?}");
        self.inner.in_flight.end(ClientError::ConnectionLost { address: address.clone(), reason });
        ClientError::Timeout { what, address, after }
    }

    fn lost(&self) -> ClientError {
        let ended = self.inner.in_flight.state.lock().ended.clone();
        ended.unwrap_or_else(|| lost(&self.inner.address, "closed"))
    }

    pub(crate) fn decoded<T>(&self, decoded: Result<T, DecodeError>) -> Result<T, ClientError> {
        let address = || self.inner.address.clone();
        decoded.map_err(|source| ClientError::Decode { address: address(), source: Cause::new(source) })
    }
}

fn lost(address: &Address, reason: impl ToString) -> ClientError {
    ClientError::ConnectionLost { address: address.clone(), reason: reason.to_string() }
}

/// Starts the writer and the reader. Returns the handle of the reader.
fn spawn_tasks(
    (read, write): (impl AsyncRead + Unpin + Send + 'static, impl AsyncWrite + Unpin + Send + 'static),
    unread: BytesMut,
    queue: mpsc::Receiver<Outgoing>,
    in_flight: &Arc<InFlight>,
) -> AbortHandle {
    tokio::spawn(write_frames(write, queue, Arc::clone(in_flight)));
    tokio::spawn(read_frames(read, unread, Arc::clone(in_flight))).abort_handle()
}

async fn read_frames(mut socket: impl AsyncRead + Unpin, mut buf: BytesMut, in_flight: Arc<InFlight>) {
    let address = in_flight.address.clone();
    let error = loop {
        match next_frame(&mut buf) {
            Ok(Some((header, body))) => match in_flight.respond(&header, body) {
                Ok(()) => continue,
                Err(error) => break error,
            },
            Ok(None) => {}
            Err(source) => break ClientError::Frame { address, source: Cause::new(source) },
        }
        tokio::select! {
            read = socket.read_buf(&mut buf) => match read {
                Ok(0) => break lost(&address, "closed by the broker"),
                Ok(_) => {}
                Err(error) => break lost(&address, error),
            },
            () = in_flight.ended.notified() => return,
        }
    };
    in_flight.end(error);
}

async fn write_frames(
    mut socket: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Outgoing>,
    in_flight: Arc<InFlight>,
) {
    let mut parts = VecDeque::new();
    let mut written = Vec::new();
    while let Some(first) = queue.recv().await {
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(outgoing) = next.take() {
            bytes += outgoing.parts.iter().map(Bytes::len).sum::<usize>();
            parts.extend(outgoing.parts.into_iter().filter(|part| !part.is_empty()));
            written.extend(outgoing.written);
            if bytes < WRITE_BYTES {
                next = queue.try_recv().ok();
            }
        }
        if let Err(error) = write_parts(&mut socket, &mut parts).await {
            in_flight.end(lost(&in_flight.address, error));
            return;
        }
        for waiter in written.drain(..) {
            let _ = waiter.send(());
        }
        if in_flight.state.lock().ended.is_some() {
            return;
        }
    }
    let _ = socket.shutdown().await;
}

async fn write_parts(socket: &mut (impl AsyncWrite + Unpin), parts: &mut VecDeque<Bytes>) -> std::io::Result<()> {
    while !parts.is_empty() {
        let mut sent = {
            let mut slices = [IoSlice::new(&[]); WRITE_PARTS];
            let count = parts.len().min(WRITE_PARTS);
            for (slice, part) in slices.iter_mut().zip(parts.iter()) {
                *slice = IoSlice::new(part);
            }
            socket.write_vectored(&slices[..count]).await?
        };
        if sent == 0 {
            return Err(std::io::ErrorKind::WriteZero.into());
        }
        while let Some(part) = parts.front_mut().filter(|_| sent > 0) {
            let taken = part.len().min(sent);
            part.advance(taken);
            sent -= taken;
            if part.is_empty() {
                parts.pop_front();
            }
        }
    }
    socket.flush().await
}

#[cfg(test)]
mod tests;
