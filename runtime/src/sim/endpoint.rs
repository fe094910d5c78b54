//! One end of a simulated TCP connection: its two buffers, its window and its way to end. It has neither keep-alive nor
//! timeouts. Knows no other endpoint.

use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;

use super::wires::{Packet, Route, Wires};
use crate::sim_net::Shutdown;
use crate::socket::PeerProgress;

pub(super) struct Endpoint {
    route: Route,
    /// The size of each buffer, here and at the peer.
    buffer_bytes: u64,
    is_connected: bool,
    /// Set after the program has dropped the socket.
    is_closed: bool,
    shutdown: Option<Shutdown>,
    error: Option<i32>,
    send: SendCounts,
    receive: ReceiveCounts,
}

/// Counts of bytes: `peer_read <= acked <= sent <= written`.
#[derive(Default)]
struct SendCounts {
    unsent: VecDeque<Bytes>,
    written: u64,
    sent: u64,
    acked: u64,
    peer_read: u64,
    has_ended: bool,
    waker: Option<Waker>,
}

/// Counts of bytes: `read_reported <= read <= received`.
#[derive(Default)]
struct ReceiveCounts {
    unread: VecDeque<Bytes>,
    received: u64,
    read: u64,
    read_reported: u64,
    has_ended: bool,
    waker: Option<Waker>,
}

impl Endpoint {
    pub(super) fn new(route: Route, buffer_bytes: u64, is_connected: bool) -> Endpoint {
        let send = Default::default();
        let receive = Default::default();
        Endpoint { route, buffer_bytes, is_connected, is_closed: false, shutdown: None, error: None, send, receive }
    }

    pub(super) fn poll_read(
        &mut self,
        bytes_max: usize,
        wires: &mut Wires,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Vec<u8>>> {
        let count = bytes_max.min((self.receive.received - self.receive.read) as usize);
        if count == 0 && !self.receive.has_ended {
            self.check()?;
            self.receive.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let mut bytes = Vec::with_capacity(count);
        while let Some(part) = take_front(&mut self.receive.unread, count - bytes.len()) {
            bytes.extend_from_slice(&part);
        }
        self.receive.read += count as u64;
        if self.receive.read - self.receive.read_reported >= self.buffer_bytes / 4 {
            self.acknowledge(wires);
        }
        Poll::Ready(Ok(bytes))
    }

    pub(super) fn poll_capacity(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.check()?;
        if self.shutdown.is_some() {
            return Poll::Ready(Err(io::Error::from_raw_os_error(libc::EPIPE)));
        }
        let capacity = self.buffer_bytes - (self.send.written - self.send.acked);
        if self.is_connected && capacity >= self.buffer_bytes / 4 {
            return Poll::Ready(Ok(capacity as usize));
        }
        self.send.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Sends `bytes`, sometimes in two packets, so that readers meet partial messages.
    pub(super) fn write(&mut self, mut bytes: Bytes, wires: &mut Wires) {
        self.send.written += bytes.len() as u64;
        if bytes.len() > 1 && wires.rng.random_ratio(1, 8) {
            self.send.unsent.push_back(bytes.split_to(wires.rng.random_range(1..bytes.len())));
        }
        self.send.unsent.push_back(bytes);
        self.transmit(wires);
    }

    pub(super) fn shutdown(&mut self, how: Shutdown, wires: &mut Wires) {
        self.shutdown = self.shutdown.max(Some(how));
        self.receive.has_ended |= how != Shutdown::Send;
        self.transmit(wires);
        self.wake_both();
    }

    /// Closes the socket. As on Linux, unread bytes cause a reset. Otherwise unsent bytes are still delivered.
    pub(super) fn close(&mut self, wires: &mut Wires) {
        self.is_closed = true;
        if !self.is_connected || !self.receive.unread.is_empty() || self.shutdown == Some(Shutdown::Abort) {
            self.reset(wires);
        } else {
            self.shutdown(Shutdown::Both, wires);
        }
    }

    /// Breaks the connection and tells the peer.
    pub(super) fn reset(&mut self, wires: &mut Wires) {
        if self.error.is_none() {
            wires.send(self.route, Packet::Reset);
            self.fail();
        }
    }

    /// Handles a packet from the peer.
    pub(super) fn handle(&mut self, packet: Packet, wires: &mut Wires) {
        match packet {
            _ if self.error.is_some() => {}
            Packet::Syn { .. } | Packet::Probe => {}
            Packet::SynAck => {
                self.is_connected = true;
                wake(&mut self.send.waker);
            }
            Packet::Data(_) if self.receive.has_ended => self.reset(wires),
            Packet::Data(bytes) => {
                self.receive.received += bytes.len() as u64;
                self.receive.unread.push_back(bytes);
                self.acknowledge(wires);
                wake(&mut self.receive.waker);
            }
            Packet::Ack { received, read } => {
                (self.send.acked, self.send.peer_read) = (received, read);
                self.transmit(wires);
                wake(&mut self.send.waker);
            }
            Packet::Fin => {
                self.receive.has_ended = true;
                wake(&mut self.receive.waker);
            }
            Packet::Reset => self.fail(),
        }
    }

    pub(super) fn progress(&self) -> PeerProgress {
        PeerProgress {
            acked: self.send.acked,
            received: self.receive.received,
            unsent: (self.send.written - self.send.sent) as u32,
            is_receive_full: self.receive.received - self.receive.read >= self.buffer_bytes / 2,
            is_closing: false,
            round_trip_min: Duration::ZERO,
        }
    }

    /// Returns whether TCP would retransmit to a silent peer.
    pub(super) fn awaits_ack(&self) -> bool {
        self.error.is_none() && (!self.is_connected || self.send.acked < self.send.written)
    }

    /// Returns whether the socket is closed and has nothing left to send.
    pub(super) fn is_finished(&self) -> bool {
        self.is_closed && (self.error.is_some() || self.send.has_ended)
    }

    /// Sends the bytes that fit into the peer's buffer, and after the last of them the end of the stream.
    fn transmit(&mut self, wires: &mut Wires) {
        let send = &mut self.send;
        if self.error.is_some() || send.has_ended {
            return;
        }
        let window_end = send.peer_read + self.buffer_bytes;
        while let Some(bytes) = take_front(&mut send.unsent, (window_end - send.sent) as usize) {
            send.sent += bytes.len() as u64;
            wires.send(self.route, Packet::Data(bytes));
        }
        if self.shutdown.is_some() && send.unsent.is_empty() {
            send.has_ended = true;
            wires.send(self.route, Packet::Fin);
        }
    }

    fn acknowledge(&mut self, wires: &mut Wires) {
        self.receive.read_reported = self.receive.read;
        wires.send(self.route, Packet::Ack { received: self.receive.received, read: self.receive.read });
    }

    fn fail(&mut self) {
        self.error = Some(if self.is_connected { libc::ECONNRESET } else { libc::ECONNREFUSED });
        self.wake_both();
    }

    fn check(&self) -> io::Result<()> {
        self.error.map_or(Ok(()), |code| Err(io::Error::from_raw_os_error(code)))
    }

    fn wake_both(&mut self) {
        wake(&mut self.send.waker);
        wake(&mut self.receive.waker);
    }
}

fn wake(waker: &mut Option<Waker>) {
    waker.take().into_iter().for_each(Waker::wake);
}

/// Takes 1 to `bytes_max` bytes of the first part in `queue`.
fn take_front(queue: &mut VecDeque<Bytes>, bytes_max: usize) -> Option<Bytes> {
    let front = queue.front_mut().filter(|_| bytes_max > 0)?;
    if front.len() > bytes_max { Some(front.split_to(bytes_max)) } else { queue.pop_front() }
}
