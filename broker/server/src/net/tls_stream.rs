//! Runs TLS over one of the ring's sockets. This is the only file that moves bytes through rustls. A record is only
//! decrypted when the reader asks for it, so a reader that is waiting for memory still applies backpressure to its
//! peer.
//!
//! TLS errors are returned as an [`io::Error`] that wraps the rustls error. A stream that ends without `close_notify`
//! is treated as a normal close, because every frame carries its length and truncation is detected anyway.

use std::cell::{Cell, RefCell};
use std::io::{self, BufRead, IoSlice, Write};

use bytes::{BufMut, BytesMut};
use ouzel_runtime::sync::Semaphore;
use ouzel_runtime::{Outgoing, PoolBuf, Socket, counting};
use ouzel_security::rustls::{self, Connection};

use crate::security::node_security::Security;

/// Plain bytes of a full record, and the bytes that TLS 1.3 adds to each record.
const RECORD_BYTES: usize = 16 * 1024;
const RECORD_OVERHEAD_BYTES: usize = 22;
/// Plain bytes of one send. A connection holds as much ciphertext while it sends.
const SEND_BYTES_MAX: usize = 7 * RECORD_BYTES;
/// Bytes that fit into one packet of the kernel's segmentation offload, also with jumbo frames.
const PACKET_BYTES: usize = 60 * 1024;
const _: () = assert!(TlsStream::wire_bytes(SEND_BYTES_MAX) <= 2 * PACKET_BYTES, "a send needs no third packet");

/// A connection whose handshake is complete.
pub(crate) struct TlsStream {
    pub(crate) socket: Socket,
    pub(crate) session: RefCell<Connection>,
    /// Ciphertext that rustls has not taken yet.
    unread: RefCell<Option<PoolBuf>>,
    /// Bytes of ciphertext that rustls has taken, less the plain bytes that the reader has taken.
    surplus: Cell<u64>,
    overhead: Cell<u64>,
    /// The send in progress holds the permit, because records must leave in the order of their encryption.
    send_turn: Semaphore,
}

/// Returns the error of TLS that has ended a connection, if that is the cause.
pub(crate) fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn invalid(error: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Passes bytes to a session until they or its handshake end. Removes those that it has taken.
fn shake(session: &mut Connection, received: &mut Vec<u8>) -> io::Result<()> {
    let mut rest = received.as_slice();
    while session.is_handshaking() && !rest.is_empty() {
        if session.read_tls(&mut rest)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        session.process_new_packets().map_err(invalid)?;
    }
    *received = rest.to_vec();
    Ok(())
}

fn take_ciphertext(session: &mut Connection, out: &mut Vec<u8>) {
    while session.wants_write() {
        session.write_tls(out).expect("a vector takes all bytes");
    }
}

impl TlsStream {
    /// Completes a handshake, of which `received` has arrived. With `offload`, the cryptography runs on the
    /// authentication thread.
    pub(crate) async fn handshake(
        socket: Socket,
        mut session: Connection,
        mut received: Vec<u8>,
        offload: Option<&Security>,
    ) -> io::Result<Self> {
        let mut received_bytes = received.len();
        loop {
            let step = move || (shake(&mut session, &mut received), session, received);
            let outcome;
            (outcome, session, received) = match offload {
                None => step(),
                Some(security) => security
                    .on_authentication_thread(socket.peer().ip(), step)
                    .await
                    .ok_or(io::ErrorKind::ResourceBusy)?,
            };
            // After a failure, this is the alert that tells the peer the reason.
            let mut flight = Vec::new();
            take_ciphertext(&mut session, &mut flight);
            let sent = if flight.is_empty() { Ok(()) } else { socket.send(flight.into()).await };
            outcome.and(sent)?;
            if !session.is_handshaking() {
                break;
            }
            received = socket.recv().await?.ok_or(io::ErrorKind::UnexpectedEof)?.to_vec();
            received_bytes += received.len();
        }
        session.set_buffer_limit(None);
        Ok(Self {
            socket,
            session: RefCell::new(session),
            surplus: Cell::new((received_bytes - received.len()) as u64),
            unread: RefCell::new((!received.is_empty()).then(|| received.into())),
            overhead: Cell::new(0),
            send_turn: Semaphore::new(1),
        })
    }

    /// Returns the bytes that one message of `bytes` takes in TLS 1.3.
    pub(crate) const fn wire_bytes(bytes: usize) -> usize {
        bytes + bytes.div_ceil(RECORD_BYTES) * RECORD_OVERHEAD_BYTES
    }

    /// Returns a lower bound on how many of the received bytes were TLS overhead rather than plaintext.
    pub(crate) fn received_overhead(&self) -> u64 {
        self.overhead.get()
    }

    /// Returns the plain bytes of the next record; `None` at the end. Cancel-safe.
    pub(crate) async fn recv(&self) -> io::Result<Option<PoolBuf>> {
        let mut plain = Vec::new();
        Ok(self.read(usize::MAX, |bytes| plain = bytes.to_vec()).await?.then(|| plain.into()))
    }

    /// Appends `bytes_min` to `bytes_max` plain bytes, or fewer if the stream ends.
    pub(crate) async fn recv_up_to(
        &self,
        mut buf: BytesMut,
        bytes_min: usize,
        bytes_max: usize,
    ) -> io::Result<BytesMut> {
        let before = buf.len();
        while buf.len() - before < bytes_min
            && self.read(bytes_max - (buf.len() - before), |bytes| buf.put(bytes)).await?
        {}
        Ok(buf)
    }

    /// Appends as [`recv_up_to`](Self::recv_up_to) does, but fails if the stream ends.
    pub(crate) async fn recv_at_least(
        &self,
        buf: BytesMut,
        bytes_min: usize,
        bytes_max: usize,
    ) -> io::Result<BytesMut> {
        let wanted = buf.len() + bytes_min;
        let buf = self.recv_up_to(buf, bytes_min, bytes_max).await?;
        if buf.len() < wanted { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(buf) }
    }

    /// Passes up to `bytes_max` plain bytes to `take`. Returns false at the end of the stream. Cancel-safe.
    async fn read(&self, bytes_max: usize, mut take: impl FnMut(&[u8])) -> io::Result<bool> {
        loop {
            if let Some(is_open) = self.try_read(bytes_max, &mut take)? {
                return Ok(is_open);
            }
            let Some(ciphertext) = self.socket.recv().await? else { return Ok(false) };
            self.unread.replace(Some(ciphertext));
        }
    }

    /// Reads as [`read`](Self::read) does. Returns `None` if that needs more ciphertext.
    fn try_read(&self, bytes_max: usize, take: &mut impl FnMut(&[u8])) -> io::Result<Option<bool>> {
        let mut session = self.session.borrow_mut();
        let mut unread = self.unread.borrow_mut();
        loop {
            let mut reader = session.reader();
            match reader.fill_buf() {
                Ok([]) => return Ok(Some(false)),
                Ok(plain) => {
                    let count = plain.len().min(bytes_max);
                    take(&plain[..count]);
                    counting::copied(count);
                    reader.consume(count);
                    self.surplus.set(self.surplus.get() - count as u64);
                    return Ok(Some(true));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            let Some(ciphertext) = unread.as_mut().filter(|ciphertext| !ciphertext.is_empty()) else {
                *unread = None;
                return Ok(None);
            };
            let taken = session.read_tls(&mut &ciphertext[..])?;
            ciphertext.advance(taken);
            unread.take_if(|ciphertext| ciphertext.is_empty());
            self.surplus.set(self.surplus.get() + taken as u64);
            let plain_bytes = session.process_new_packets().map_err(invalid)?.plaintext_bytes_to_read() as u64;
            if plain_bytes > 0 {
                // The last read may have brought the beginning of the next record.
                let overhead = self.surplus.get().saturating_sub(plain_bytes + taken as u64);
                self.overhead.set(self.overhead.get().max(overhead));
            }
        }
    }

    /// Encrypts and sends a message. Small parts share a record. Not cancel-safe.
    pub(crate) async fn send(&self, outgoing: &Outgoing) -> io::Result<()> {
        let _turn = self.send_turn.acquire(1).await;
        let mut parts = outgoing.parts();
        let mut part: &[u8] = &[];
        let mut left = outgoing.len();
        let mut slices = Vec::new();
        let mut ciphertext = Outgoing::new();
        ciphertext.write(|out| out.reserve(Self::wire_bytes(left.min(SEND_BYTES_MAX))));
        while left > 0 {
            // With one record at a time, rustls reuses one block of memory, which stays in the CPU's cache.
            let bytes = left.min(RECORD_BYTES);
            left -= bytes;
            slices.clear();
            let mut missing = bytes;
            while missing > 0 {
                if part.is_empty() {
                    part = parts.next().expect("the parts have all bytes");
                }
                let slice = part.split_off(..part.len().min(missing)).expect("it has as many");
                missing -= slice.len();
                slices.push(IoSlice::new(slice));
            }
            self.encrypt(&slices, bytes, &mut ciphertext)?;

            if left == 0 || ciphertext.len() >= SEND_BYTES_MAX {
                let sent;
                (sent, ciphertext) = self.socket.send_outgoing(ciphertext).await;
                sent?;
                ciphertext.clear(usize::MAX);
            }
        }
        Ok(())
    }

    fn encrypt(&self, slices: &[IoSlice<'_>], bytes: usize, ciphertext: &mut Outgoing) -> io::Result<()> {
        let mut session = self.session.borrow_mut();
        if session.writer().write_vectored(slices)? < bytes {
            return Err(io::ErrorKind::WriteZero.into());
        }
        ciphertext.write(|out| take_ciphertext(&mut session, out));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
