//! Reads a produce request that exceeds the node's size limit, so that each of its partitions can be answered with
//! `MESSAGE_TOO_LARGE`. If we just closed the connection, the client would resend the request forever.
//!
//! The batches are discarded as they arrive, and the rest of the request is copied. This module parses just enough to
//! find the length of each field, and leaves it to the normal decoder to validate the copy.

use bytes::{Buf, Bytes};
use ouzel_protocol::kafka::ApiKey;

use super::produce::IDS_FROM;
use crate::connection::frame_reader::FrameReader;
use crate::connection::request::BodyPermits;
use crate::connection::watch::ReceiveState;
use crate::connection::{Connection, read_body};
use crate::net::connection_error::ConnectionError;

/// The first version with a transactional id.
const TRANSACTIONS_FROM: i16 = 3;
const TOPIC_ID_BYTES: usize = 16;
const VARINT_BYTES_MAX: u32 = 5;

/// Reads a frame of `frame_bytes`. Returns its produce request with an empty batch for each partition. Fails for any
/// other request, and if the request is too large even without its batches.
pub(super) async fn read_without_batches(
    connection: &Connection,
    frames: &mut FrameReader,
    frame_bytes: usize,
) -> Result<(Bytes, BodyPermits), ConnectionError> {
    let state = &connection.state;
    // The beginning of the frame earns its memory as every body does. The copy then has that memory.
    let copy_bytes_max = state.memory.budget.outline_bytes_max();
    let (head, permits) = read_body(connection, frames, copy_bytes_max).await?;
    connection.watch().frame(state.shard.now(), frames.position(), frame_bytes - head.len());
    let mut outline = StrippedFrame {
        frames,
        head: head.freeze(),
        frame_bytes,
        frame_bytes_max: state.memory.budget.frame_bytes_max,
        left_bytes: frame_bytes,
        is_flexible: false,
        copy: Vec::new(),
        copy_bytes_max,
    };
    outline.request().await?;
    connection.watch().receiving(ReceiveState::Nothing);
    Ok((outline.copy.into(), permits))
}

/// A frame that is being copied without its batches.
struct StrippedFrame<'a> {
    frames: &'a mut FrameReader,
    /// The next bytes of the frame, which `frames` has read already.
    head: Bytes,
    frame_bytes: usize,
    frame_bytes_max: usize,
    /// Bytes of the frame that are neither copied nor discarded yet.
    left_bytes: usize,
    is_flexible: bool,
    copy: Vec<u8>,
    copy_bytes_max: usize,
}

impl StrippedFrame<'_> {
    async fn request(&mut self) -> Result<(), ConnectionError> {
        let key = i16::from_be_bytes(self.fixed().await?);
        let version = i16::from_be_bytes(self.fixed().await?);
        if ApiKey::from_wire(key) != Some(ApiKey::Produce) {
            return Err(self.too_large());
        }
        // The correlation id, and the client id, which has the same form in all versions.
        self.keep(size_of::<i32>()).await?;
        self.string().await?;
        self.is_flexible = ApiKey::Produce.is_flexible(version);
        self.tags().await?;
        if version >= TRANSACTIONS_FROM {
            self.string().await?;
        }
        // `acks` and the timeout.
        self.keep(size_of::<i16>() + size_of::<i32>()).await?;
        for _ in 0..self.length().await? {
            if version >= IDS_FROM {
                self.keep(TOPIC_ID_BYTES).await?;
            } else {
                self.string().await?;
            }
            for _ in 0..self.length().await? {
                self.partition().await?;
            }
            self.tags().await?;
        }
        self.tags().await?;
        // Keep any bytes after the message, and let the decoder decide whether they are valid.
        self.keep(self.left_bytes).await
    }

    async fn partition(&mut self) -> Result<(), ConnectionError> {
        self.keep(size_of::<i32>()).await?;
        let length_at = self.copy.len();
        let batch_bytes = self.length().await?;
        self.copy.truncate(length_at);
        self.copy.extend_from_slice(if self.is_flexible { &[1] } else { &[0; 4] });
        let in_head = self.advance(batch_bytes)?.len();
        self.frames.pass(batch_bytes - in_head, |_| {}).await?;
        self.tags().await
    }

    async fn string(&mut self) -> Result<(), ConnectionError> {
        let bytes = if self.is_flexible {
            self.length().await?
        } else {
            usize::try_from(i16::from_be_bytes(self.fixed().await?)).unwrap_or(0)
        };
        self.keep(bytes).await
    }

    /// Copies the length of an array or of a batch, and returns it. Null counts as 0.
    async fn length(&mut self) -> Result<usize, ConnectionError> {
        if self.is_flexible {
            return Ok(self.varint().await?.saturating_sub(1));
        }
        Ok(usize::try_from(i32::from_be_bytes(self.fixed().await?)).unwrap_or(0))
    }

    async fn tags(&mut self) -> Result<(), ConnectionError> {
        let count = if self.is_flexible { self.varint().await? } else { 0 };
        for _ in 0..count {
            self.varint().await?;
            let bytes = self.varint().await?;
            self.keep(bytes).await?;
        }
        Ok(())
    }

    async fn varint(&mut self) -> Result<usize, ConnectionError> {
        let mut value = 0;
        for index in 0..VARINT_BYTES_MAX {
            let [byte] = self.fixed().await?;
            value |= usize::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(ConnectionError::Protocol("a varint has more than five bytes"))
    }

    /// Copies the next `N` bytes, and returns them.
    async fn fixed<const N: usize>(&mut self) -> Result<[u8; N], ConnectionError> {
        self.keep(N).await?;
        Ok(*self.copy.last_chunk().expect("the bytes were just copied"))
    }

    /// Copies the next bytes.
    async fn keep(&mut self, bytes: usize) -> Result<(), ConnectionError> {
        if self.copy.len() + bytes > self.copy_bytes_max {
            return Err(self.too_large());
        }
        let in_head = self.advance(bytes)?;
        self.copy.extend_from_slice(&in_head);
        self.frames.pass(bytes - in_head.len(), |part| self.copy.extend_from_slice(part)).await
    }

    /// Counts the next bytes of the frame as read. Returns those of them that are in `head`.
    fn advance(&mut self, bytes: usize) -> Result<Bytes, ConnectionError> {
        let beyond = ConnectionError::Protocol("a request field extends past the end of the frame");
        self.left_bytes = self.left_bytes.checked_sub(bytes).ok_or(beyond)?;
        Ok(self.head.copy_to_bytes(bytes.min(self.head.len())))
    }

    fn too_large(&self) -> ConnectionError {
        ConnectionError::TooLarge { got: self.frame_bytes, max: self.frame_bytes_max }
    }
}
