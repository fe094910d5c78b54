//! A bare connection with the native protocol, and the halves of a connection with either protocol. This module owns
//! the socket and the combined writes. It never retries, batches, reconnects or renews a login, so that only the broker
//! is measured. Runs on its caller's thread.

use std::fmt::Debug;
use std::io::IoSlice;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::{Buf, Bytes, BytesMut};
use ouzel_client::wire::{OpenStream, Stream};
use ouzel_client::{Address, ClientConfig, ClientSecurity};
use ouzel_protocol::kafka::limits::FRAME_BYTES_MAX;
use ouzel_protocol::kafka::{FRAME_LENGTH_BYTES, InitProducerIdRequest, InitProducerIdResponse};
use ouzel_protocol::native::{
    Api, ErrorResponse, FRAME_HEADER_BYTES, FrameHeader, decode_control_response, encode_control, request_frame,
};
use ouzel_protocol::{CorrelationId, ErrorCode, ProducerId};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;

/// Time limit for TLS, the Hello and the login. It is long, because the broker may be under full load.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(120);
/// Bytes that are reserved for a read.
const READ_BYTES: usize = 256 * 1024;
/// Parts of one vectored write at most. This is the limit of Linux (IOV_MAX).
const WRITE_PARTS_MAX: usize = 1024;
/// The flag of recv(2) that makes Linux drop the bytes of a TCP socket instead of copying them.
const MSG_TRUNC: i32 = 0x20;

/// The name of the generator in the logs and quotas of a broker.
pub const CLIENT_ID: &str = "ouzel-bench";
/// Version in which Kafka's InitProducerId is sent.
const INIT_PRODUCER_ID_VERSION: i16 = 4;

/// A connection after the Hello and the login.
#[derive(Debug)]
pub struct Wire {
    /// The half for responses.
    pub reader: FrameReader,
    /// The half for requests.
    pub writer: FrameWriter,
    next_correlation: u64,
}

/// The receiving half of a connection.
#[derive(Debug)]
pub struct FrameReader {
    half: Box<dyn ReadHalf>,
    buf: BytesMut,
}

/// The sending half of a connection.
#[derive(Debug)]
pub struct FrameWriter {
    half: Box<dyn WriteHalf>,
}

trait ReadHalf: AsyncRead + Debug + Send + Sync + Unpin {
    /// Returns the socket, unless the connection uses TLS.
    fn plain_socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl ReadHalf for tokio::io::ReadHalf<Stream> {}

impl ReadHalf for OwnedReadHalf {
    fn plain_socket(&self) -> Option<&TcpStream> {
        Some(self.as_ref())
    }
}

trait WriteHalf: AsyncWrite + Debug + Send + Sync + Unpin {}
impl<T: AsyncWrite + Debug + Send + Sync + Unpin> WriteHalf for T {}

/// Connects to `address` (`host:port`), sends the Hello and logs in. Returns the stream, for callers without frames.
pub async fn open_stream(address: &str, security: &ClientSecurity) -> Result<Stream> {
    let config = client_config(security).connect_timeout(CONNECT_TIMEOUT);
    // A broker sends nothing without a request, so no bytes are unread.
    Ok(OpenStream::connect(&Address::parse(address)?, &config).await?.stream)
}

/// Returns the settings of all connections of the generator. They have one name, so that one quota applies to all.
pub fn client_config(security: &ClientSecurity) -> ClientConfig {
    ClientConfig::default().name(CLIENT_ID.to_owned()).security(security.clone())
}

/// Splits a stream into the half for responses and the half for requests.
pub(crate) fn split(stream: Stream) -> (FrameReader, FrameWriter) {
    fn boxed((read, write): (impl ReadHalf + 'static, impl WriteHalf + 'static)) -> (FrameReader, FrameWriter) {
        let reader = FrameReader { half: Box::new(read), buf: BytesMut::with_capacity(READ_BYTES) };
        (reader, FrameWriter { half: Box::new(write) })
    }
    match stream {
        // The halves of a plain socket share no lock.
        Stream::Plain(socket) => boxed(socket.into_split()),
        tls @ Stream::Tls(_) => boxed(tokio::io::split(tls)),
    }
}

impl Wire {
    /// Connects to `address` (`host:port`), sends the Hello and logs in.
    pub async fn connect(address: &str, security: &ClientSecurity) -> Result<Wire> {
        let (reader, writer) = split(open_stream(address, security).await?);
        Ok(Wire { reader, writer, next_correlation: 1 })
    }

    /// Sends one request and waits for the body of its response. No other request may be in flight.
    pub async fn call(&mut self, api: Api, body: impl FnOnce(&mut Vec<u8>)) -> Result<Bytes> {
        let correlation = CorrelationId(self.next_correlation);
        self.next_correlation += 1;
        self.writer.send(vec![Bytes::from(request_frame(api, correlation, body))]).await?;
        let Some((header, body)) = self.reader.next().await? else {
            bail!("the broker closed the connection instead of responding");
        };
        if header.correlation != correlation {
            bail!("the broker responded to request {} instead of {correlation}", header.correlation);
        }
        check_whole(&header, &body)?;
        Ok(body)
    }

    /// Requests a producer id for this connection. No other request may be in flight.
    pub async fn producer_id(&mut self) -> Result<ProducerId> {
        let request = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
        let mut body = Vec::new();
        encode_control(&mut body, INIT_PRODUCER_ID_VERSION, CLIENT_ID, &request)?;
        let body = self.call(Api::Control, |out| out.append(&mut body)).await?;
        let response: InitProducerIdResponse = decode_control_response(&body, INIT_PRODUCER_ID_VERSION)?;
        if !response.error_code.is_none() {
            bail!("the broker did not assign a producer id: {}", response.error_code);
        }
        Ok(ProducerId(response.producer_id.cast_unsigned()))
    }
}

/// Turns a response that refuses the whole request into an error.
pub fn check_whole(header: &FrameHeader, body: &[u8]) -> Result<()> {
    if header.error == ErrorCode::None {
        return Ok(());
    }
    let message = ErrorResponse::decode(body).map(|response| response.message).unwrap_or_default();
    if message.is_empty() {
        bail!("the broker refused a {:?} request: {}", header.api, header.error)
    }
    bail!("the broker refused a {:?} request: {message}", header.api)
}

impl FrameReader {
    /// Returns the next frame, or `None` if the broker closed the connection between two frames. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<(FrameHeader, Bytes)>> {
        loop {
            let mut wanted = READ_BYTES;
            if self.buf.len() >= FRAME_HEADER_BYTES {
                let header = FrameHeader::parse(&self.buf)?;
                if self.buf.len() >= header.frame_bytes() {
                    let mut frame = self.buf.split_to(header.frame_bytes());
                    frame.advance(FRAME_HEADER_BYTES);
                    return Ok(Some((header, frame.freeze())));
                }
                wanted = header.frame_bytes() - self.buf.len();
            }
            if !self.read(wanted).await? {
                return Ok(None);
            }
        }
    }

    /// Returns the next frame of Kafka's protocol without its length, as [`next`](Self::next) does.
    pub(crate) async fn next_kafka(&mut self) -> Result<Option<Bytes>> {
        loop {
            let mut wanted = READ_BYTES;
            if let Some(length) = self.buf.first_chunk() {
                let bytes = FRAME_LENGTH_BYTES + u32::from_be_bytes(*length) as usize;
                if bytes > FRAME_BYTES_MAX {
                    bail!("the broker sent a frame of {bytes} bytes, but the limit is {FRAME_BYTES_MAX}");
                }
                if self.buf.len() >= bytes {
                    return Ok(Some(self.buf.split_to(bytes).freeze().slice(FRAME_LENGTH_BYTES..)));
                }
                wanted = bytes - self.buf.len();
            }
            if !self.read(wanted).await? {
                return Ok(None);
            }
        }
    }

    /// Reads the start of the next Kafka frame into `head`, drops the rest, and returns the frame's size. Without TLS the
    /// rest is never copied, so this is much cheaper than sending it was for the broker. Only one request may be in
    /// flight. Not cancel-safe.
    pub(crate) async fn discard_kafka(&mut self, head: &mut [u8]) -> Result<usize> {
        if !self.buf.is_empty() {
            bail!("the broker sent bytes that nobody asked for");
        }
        self.buf.resize(FRAME_LENGTH_BYTES + head.len(), 0);
        self.half.read_exact(&mut self.buf).await.context("the connection was lost")?;
        let frame_bytes = self.buf.get_u32() as usize;
        self.buf.copy_to_slice(head);

        self.buf.reserve(READ_BYTES);
        let mut left = frame_bytes.checked_sub(head.len()).context("the broker sent a frame that is too short")?;
        while left > 0 {
            let wanted = left.min(READ_BYTES);
            let dropped = match self.half.plain_socket() {
                Some(socket) => {
                    let unused = &mut self.buf.spare_capacity_mut()[..wanted];
                    let receive = || SockRef::from(socket).recv_with_flags(unused, MSG_TRUNC);
                    socket.async_io(Interest::READABLE, receive).await
                }
                None => (&mut self.half).take(wanted as u64).read_buf(&mut self.buf).await,
            };
            self.buf.clear();
            match dropped.context("the connection was lost")? {
                0 => bail!("the broker closed the connection in the middle of a frame"),
                bytes => left -= bytes,
            }
        }
        Ok(frame_bytes)
    }

    /// Reads into a buffer with room for `wanted` bytes. Returns `false` if the connection ended between two frames.
    async fn read(&mut self, wanted: usize) -> Result<bool> {
        self.buf.reserve(wanted);
        let bytes = self.half.read_buf(&mut self.buf).await.context("the connection was lost")?;
        if bytes == 0 && !self.buf.is_empty() {
            bail!("the broker closed the connection in the middle of a frame");
        }
        Ok(bytes > 0)
    }
}

impl FrameWriter {
    /// Sends all parts in order, with as few system calls as possible. Not cancel-safe: a frame may be cut off.
    pub async fn send(&mut self, parts: Vec<Bytes>) -> Result<()> {
        let mut first = 0;
        let mut offset = 0;
        while first < parts.len() {
            let slices: Vec<IoSlice<'_>> = parts[first..]
                .iter()
                .take(WRITE_PARTS_MAX)
                .enumerate()
                .map(|(index, part)| IoSlice::new(if index == 0 { &part[offset..] } else { part }))
                .collect();
            let mut written = self.half.write_vectored(&slices).await.context("the connection was lost")?;
            if written == 0 {
                bail!("the broker stopped accepting data");
            }
            while first < parts.len() && written >= parts[first].len() - offset {
                written -= parts[first].len() - offset;
                first += 1;
                offset = 0;
            }
            offset += written;
        }
        self.half.flush().await.context("the connection was lost")
    }
}
