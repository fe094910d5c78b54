//! A plain connection with the native protocol. This module owns the socket, the handshake and the combined writes. It
//! never retries, batches or reconnects, so that only the broker is measured. Runs on the generator's thread.

use std::io::IoSlice;

use anyhow::{Context, Result, bail};
use bytes::{Buf, Bytes, BytesMut};
use ouzel_protocol::kafka::{InitProducerIdRequest, InitProducerIdResponse};
use ouzel_protocol::native::{
    Api, ErrorResponse, FRAME_HEADER_BYTES, FrameHeader, HelloRequest, HelloResponse, PROTOCOL_VERSION,
    decode_control_response, encode_control, request_frame,
};
use ouzel_protocol::{CorrelationId, ErrorCode, ProducerId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// Bytes that are reserved for a read.
const READ_BYTES: usize = 256 * 1024;
/// Parts of one vectored write at most. This is the limit of Linux (IOV_MAX).
const WRITE_PARTS_MAX: usize = 1024;

/// Version in which Kafka's InitProducerId is sent.
const INIT_PRODUCER_ID_VERSION: i16 = 4;

/// A connection after the Hello.
#[derive(Debug)]
pub(crate) struct Wire {
    /// The half for responses.
    pub(crate) reader: FrameReader,
    /// The half for requests.
    pub(crate) writer: FrameWriter,
    next_correlation: u64,
}

/// The receiving half of a connection.
#[derive(Debug)]
pub(crate) struct FrameReader {
    half: OwnedReadHalf,
    buf: BytesMut,
}

/// The sending half of a connection.
#[derive(Debug)]
pub(crate) struct FrameWriter {
    half: OwnedWriteHalf,
}

impl Wire {
    /// Connects to `address` (`host:port`) and sends the Hello.
    pub(crate) async fn connect(address: &str) -> Result<Wire> {
        let stream = TcpStream::connect(address)
            .await
            .with_context(|| format!("cannot connect to {address}; is a broker running there?"))?;
        stream.set_nodelay(true)?;
        let (read_half, write_half) = stream.into_split();
        let reader = FrameReader { half: read_half, buf: BytesMut::with_capacity(READ_BYTES) };
        let mut wire = Wire { reader, writer: FrameWriter { half: write_half }, next_correlation: 1 };
        let request = HelloRequest {
            version_min: PROTOCOL_VERSION,
            version_max: PROTOCOL_VERSION,
            features: 0,
            client: concat!("ouzel-bench ", env!("CARGO_PKG_VERSION")).to_string(),
        };
        let body = wire
            .call(Api::Hello, |out| request.encode(out))
            .await
            .with_context(|| format!("{address} did not respond like the native listener of an ouzel broker"))?;
        HelloResponse::decode(&body)?;
        Ok(wire)
    }

    /// Returns the socket, for callers that no longer use frames. Drops received bytes that were not read.
    pub(crate) fn into_stream(self) -> TcpStream {
        self.reader.half.reunite(self.writer.half).expect("both halves are of this connection")
    }

    /// Sends one request and waits for the body of its response. No other request may be in flight.
    pub(crate) async fn call(&mut self, api: Api, body: impl FnOnce(&mut Vec<u8>)) -> Result<Bytes> {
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
    pub(crate) async fn producer_id(&mut self) -> Result<ProducerId> {
        let request = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
        let mut body = Vec::new();
        encode_control(&mut body, INIT_PRODUCER_ID_VERSION, "ouzel-bench", &request)?;
        let body = self.call(Api::Control, |out| out.append(&mut body)).await?;
        let response: InitProducerIdResponse = decode_control_response(&body, INIT_PRODUCER_ID_VERSION)?;
        if !response.error_code.is_none() {
            bail!("the broker gave no producer id: {}", response.error_code);
        }
        Ok(ProducerId(response.producer_id.cast_unsigned()))
    }
}

/// Turns a response that refuses the whole request into an error.
pub(crate) fn check_whole(header: &FrameHeader, body: &[u8]) -> Result<()> {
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
    pub(crate) async fn next(&mut self) -> Result<Option<(FrameHeader, Bytes)>> {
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
            self.buf.reserve(wanted);
            let bytes = self.half.read_buf(&mut self.buf).await.context("the connection broke")?;
            if bytes == 0 {
                if self.buf.is_empty() {
                    return Ok(None);
                }
                bail!("the broker closed the connection in the middle of a frame");
            }
        }
    }
}

impl FrameWriter {
    /// Sends all parts in order, with as few system calls as possible. Not cancel-safe: a frame may be cut off.
    pub(crate) async fn send(&mut self, parts: Vec<Bytes>) -> Result<()> {
        let mut first = 0;
        let mut offset = 0;
        while first < parts.len() {
            let slices: Vec<IoSlice<'_>> = parts[first..]
                .iter()
                .take(WRITE_PARTS_MAX)
                .enumerate()
                .map(|(index, part)| IoSlice::new(if index == 0 { &part[offset..] } else { part }))
                .collect();
            let mut written = self.half.write_vectored(&slices).await.context("the connection broke")?;
            if written == 0 {
                bail!("the broker accepts no more bytes");
            }
            while first < parts.len() && written >= parts[first].len() - offset {
                written -= parts[first].len() - offset;
                first += 1;
                offset = 0;
            }
            offset += written;
        }
        Ok(())
    }
}
