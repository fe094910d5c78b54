//! The receiving side of a connection: a multishot receive into the pool, or one receive directly into the caller's
//! memory. Stays on its core.

use std::future::poll_fn;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;

use super::{BUFFERS_MAX, ReceiveState, SocketState, errors};
use crate::counting;
use crate::current::current;
use crate::pool_buf::PoolBuf;
use crate::ring::ops::Op;
use crate::ring::owner::Connection;
use crate::ring::piece::Piece;
use crate::ring::recv_pool::SPARE_BYTES;
use crate::time::Instant;

/// If fewer bytes than this are missing, a running multishot receive is not cancelled.
const DIRECT_BYTES_MIN: usize = 16 * 1024;
/// After a piece of this size, the connection takes one buffer of the pool at a time.
const STREAMING_BYTES_MIN: usize = 8 * 1024;

/// The right to receive, which one task at a time has.
struct Turn<'a>(&'a SocketState);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut receive = self.0.receive.borrow_mut();
        receive.busy = false;
        receive.exact = false;
    }
}

/// A guard that marks the receiving side as broken if a direct receive is dropped before its end.
struct BreakOnDrop<'a>(&'a SocketState);

impl Drop for BreakOnDrop<'_> {
    fn drop(&mut self) {
        self.0.receive.borrow_mut().broken = true;
    }
}

impl SocketState {
    pub(super) async fn recv(self: &Rc<Self>) -> io::Result<Option<PoolBuf>> {
        let _turn = self.begin_receive()?;
        if let Some(until) = self.begin_pause()
            && let Some(core) = current()
        {
            core.sleep_until(until).await;
            self.end_pause();
        }
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    /// Returns the end of the pause that the next receive has to wait for, if any. Cancels the multishot receive then,
    /// which would wake the shard for every packet.
    fn begin_pause(&self) -> Option<Instant> {
        let mut receive = self.receive.borrow_mut();
        let until = receive.paused_until.filter(|_| receive.unread.is_empty())?;
        self.cancel_receive(&mut receive);
        Some(until)
    }

    /// Arranges for a single receive, because another pause is likely to follow.
    fn end_pause(&self) {
        let mut receive = self.receive.borrow_mut();
        receive.paused_until = None;
        receive.is_streaming = true;
    }

    /// Cancels the receive into the pool, if one is in flight.
    fn cancel_receive(&self, receive: &mut ReceiveState) {
        if let (Some(key), false) = (receive.armed, receive.cancelling) {
            receive.cancelling = true;
            self.driver.cancel(key);
        }
    }

    fn begin_receive(&self) -> io::Result<Turn<'_>> {
        let mut receive = self.receive.borrow_mut();
        if std::mem::replace(&mut receive.busy, true) {
            return Err(errors::receive_busy());
        }
        Ok(Turn(self))
    }

    fn poll_recv(self: &Rc<Self>, cx: &mut Context<'_>) -> Poll<io::Result<Option<PoolBuf>>> {
        let mut receive = self.receive.borrow_mut();
        if let Some(piece) = receive.unread.pop_front() {
            self.lent.set(self.lent.get() + 1);
            return Poll::Ready(Ok(Some(PoolBuf::new(piece, self))));
        }
        if receive.eof {
            return Poll::Ready(Ok(None));
        }
        drop(receive);
        self.check_receive()?;
        self.wait(cx)?;
        Poll::Pending
    }

    /// Returns the error that ended receiving, if there is one.
    fn check_receive(&self) -> io::Result<()> {
        let receive = self.receive.borrow();
        if receive.broken {
            return Err(errors::receive_broken());
        }
        receive.error.map_or(Ok(()), |error| Err(io::Error::from_raw_os_error(error)))
    }

    /// Registers the task for a wake-up. Starts a receive if the connection may hold more buffers.
    fn wait(self: &Rc<Self>, cx: &mut Context<'_>) -> io::Result<()> {
        let mut receive = self.receive.borrow_mut();
        receive.waker = Some(cx.waker().clone());
        if receive.armed.is_none() && receive.unread.len() + self.lent.get() < BUFFERS_MAX {
            let op = if receive.is_streaming { Op::receive_one } else { Op::receive_multi };
            receive.armed = Some(self.driver.start_detached(op(self.clone()))?);
            receive.cancelling = false;
        }
        Ok(())
    }

    /// Continues although the pool had no buffer for this connection. If the pool stays empty, a waiting `recv` gets a
    /// little memory outside the pool: connections that hold buffers must not block the small requests of others. A
    /// `recv_exact` does not need the pool.
    fn starve(self: &Rc<Self>) {
        let pool = self.driver.pool();
        pool.supply_more();
        if pool.free() == 0 && !self.receive.borrow().exact {
            self.driver.relieve();
            let mut receive = self.receive.borrow_mut();
            if pool.free() == 0 && receive.waker.is_some() && receive.armed.is_none() {
                receive.armed = self.driver.start_detached(Op::receive_spare(self.clone())).ok();
                if receive.armed.is_some() {
                    return;
                }
            }
        }
        self.wake_receiver();
    }

    fn wake_receiver(&self) {
        let waker = self.receive.borrow_mut().waker.take();
        waker.into_iter().for_each(Waker::wake);
    }

    /// Counts a `PoolBuf` that a task has dropped.
    pub(crate) fn returned(&self) {
        self.lent.set(self.lent.get() - 1);
        if self.receive.borrow().armed.is_none() {
            self.wake_receiver();
        }
    }

    /// Closes the receiving side after the last handle was dropped.
    pub(super) fn close(&self) {
        let (unread, waker) = {
            let mut receive = self.receive.borrow_mut();
            receive.closed = true;
            self.cancel_receive(&mut receive);
            (std::mem::take(&mut receive.unread), receive.waker.take())
        };
        drop((unread, waker));
    }

    pub(super) async fn recv_exact(self: &Rc<Self>, buf: BytesMut, bytes: usize) -> io::Result<BytesMut> {
        let wanted = buf.len() + bytes;
        let buf = self.recv_up_to(buf, (bytes, bytes), DIRECT_BYTES_MIN).await?;
        if buf.len() < wanted { Err(errors::ended_early(wanted - buf.len())) } else { Ok(buf) }
    }

    /// Receives `least` to `most` bytes, fewer only if the stream ends. Cancels a multishot receive while
    /// `direct_bytes_min` bytes or more are missing.
    pub(super) async fn recv_up_to(
        self: &Rc<Self>,
        mut buf: BytesMut,
        (least, most): (usize, usize),
        direct_bytes_min: usize,
    ) -> io::Result<BytesMut> {
        let _turn = self.begin_receive()?;
        self.receive.borrow_mut().exact = true;
        buf.reserve(most);
        let mut missing = most;
        loop {
            missing -= self.take_unread(&mut buf, missing);
            if missing == 0 || most - missing >= least {
                return Ok(buf);
            }
            self.check_receive()?;
            let (eof, armed) = {
                let receive = self.receive.borrow();
                (receive.eof, receive.armed.is_some())
            };
            if eof {
                return Ok(buf);
            }
            if armed {
                self.until_more(missing >= direct_bytes_min).await;
            } else {
                let received = self.receive_into(buf, missing, least == most).await?;
                missing -= received.1;
                buf = received.0;
            }
        }
    }

    /// Copies up to `wanted` unread bytes to the end of `buf`. Returns their number.
    fn take_unread(&self, buf: &mut BytesMut, wanted: usize) -> usize {
        let mut taken = 0;
        while taken < wanted {
            let mut receive = self.receive.borrow_mut();
            let Some(piece) = receive.unread.front_mut() else { break };
            let bytes = piece.as_bytes();
            let count = bytes.len().min(wanted - taken);
            buf.extend_from_slice(&bytes[..count]);
            counting::copied(count);
            taken += count;
            piece.advance(count);
            let empty = piece.as_bytes().is_empty().then(|| receive.unread.pop_front());
            drop(receive);
            drop(empty);
        }
        taken
    }

    /// Waits for the next completion of the multishot receive. If `leave` is set, cancels that receive first.
    async fn until_more(&self, leave: bool) {
        let mut first = true;
        poll_fn(|cx| {
            let mut receive = self.receive.borrow_mut();
            if !first
                && (receive.armed.is_none() || !receive.unread.is_empty() || receive.eof || receive.error.is_some())
            {
                return Poll::Ready(());
            }
            if first && leave {
                self.cancel_receive(&mut receive);
            }
            first = false;
            receive.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Receives at most `wanted` bytes directly into the free end of `buf`. Returns the buffer and the count.
    async fn receive_into(
        self: &Rc<Self>,
        buf: BytesMut,
        wanted: usize,
        is_exact: bool,
    ) -> io::Result<(BytesMut, usize)> {
        let unfinished = BreakOnDrop(self);
        let (result, buf) = self.driver.start(Op::receive(self, buf, wanted, is_exact)).await;
        std::mem::forget(unfinished);
        match result {
            Ok(count) => {
                self.receive.borrow_mut().eof |= count == 0;
                Ok((buf, count))
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                Ok((buf, 0))
            }
            Err(error) => {
                self.receive.borrow_mut().error = error.raw_os_error();
                Err(error)
            }
        }
    }
}

impl Connection for SocketState {
    fn received(self: Rc<Self>, result: i32, piece: Option<Piece>, last: bool) {
        let mut receive = self.receive.borrow_mut();
        if last {
            receive.armed = None;
            receive.cancelling = false;
        }
        if receive.closed {
            drop(receive);
            drop(piece);
            return;
        }
        let mut starving = false;
        match result {
            0 => receive.eof = true,
            bytes if bytes > 0 => {
                receive.is_streaming = bytes as usize >= STREAMING_BYTES_MIN;
                receive.unread.extend(piece);
                if receive.unread.len() + self.lent.get() >= BUFFERS_MAX && !receive.crowded {
                    receive.crowded = true;
                    self.driver.add_crowded(self.clone());
                }
            }
            error => match -error {
                libc::ENOBUFS => starving = true,
                // We have cancelled the receive, or the woken task should try again.
                libc::ECANCELED | libc::EAGAIN | libc::EINTR => {}
                error => receive.error = Some(error),
            },
        }
        drop(receive);
        if starving {
            self.starve();
        } else {
            self.wake_receiver();
        }
    }

    /// If the connection still holds its maximum, cancels the multishot receive and copies buffers beyond the maximum
    /// out of the pool.
    fn settle(&self) {
        let mut receive = self.receive.borrow_mut();
        receive.crowded = false;
        let lent = self.lent.get();
        if receive.closed || receive.unread.len() + lent < BUFFERS_MAX {
            return;
        }
        self.cancel_receive(&mut receive);
        let mut unread = std::mem::take(&mut receive.unread);
        // Returning a buffer may access this connection.
        drop(receive);
        unread.iter_mut().skip(BUFFERS_MAX.saturating_sub(lent)).for_each(Piece::move_to_heap);
        self.receive.borrow_mut().unread = unread;
    }

    fn unload(&self) {
        let mut unread = std::mem::take(&mut self.receive.borrow_mut().unread);
        let small = unread.iter_mut().filter(|piece| piece.as_bytes().len() <= SPARE_BYTES);
        small.for_each(Piece::move_to_heap);
        self.receive.borrow_mut().unread = unread;
    }
}

impl AsFd for SocketState {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}
