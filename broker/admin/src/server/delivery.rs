//! Writes responses to clients. Owns the time limits for that, and the guards that are kept until a response is
//! written: the request's turn or its part of the budget, which limit the responses in memory, and the mark that the
//! connection is busy.
//!
//! hyper takes the next part of a body once the part before is written. With the last part it drops the body, before
//! that part is written. So the body passes its guards to the socket, which drops them once everything is flushed.

use std::io;
use std::pin::Pin;
use std::sync::mpsc::{self, Receiver, Sender};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// Bytes of a response that are passed to the socket at once.
const PART_BYTES: usize = 64 * 1024;
/// If a part is not written within this time, the client does not read: its connection is closed.
pub(super) const PART_MS_MAX: u64 = 10_000;
/// If parts of a response are left after this time, its connection is closed too.
const RESPONSE_MS_MAX: u64 = 60_000;

/// The guards that are kept until a response is written. A short response has none.
pub(super) type ResponseGuards = Option<Box<dyn Send>>;

/// The channel on which a body passes its guards to the socket.
pub(super) type GuardSender = Sender<ResponseGuards>;

/// The body of a response, in parts.
pub(super) struct Parts {
    whole: Body,
    /// The rest of the last frame of `whole`.
    left: Bytes,
    until: Instant,
    guards: Option<ResponseGuards>,
    handing: GuardSender,
}

impl Parts {
    pub(super) fn of(whole: Body, guards: ResponseGuards, handing: GuardSender) -> Self {
        let until = Instant::now() + Duration::from_millis(RESPONSE_MS_MAX);
        Self { whole, left: Bytes::new(), until, guards: Some(guards), handing }
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        if let Some(guards) = self.guards.take() {
            // If the socket is gone, there is no write to wait for.
            let _ = self.handing.send(guards);
        }
    }
}

impl hyper::body::Body for Parts {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, ctx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        if Instant::now() >= this.until {
            return Poll::Ready(Some(Err(axum::Error::new(too_slow()))));
        }
        if this.left.is_empty() {
            match ready!(Pin::new(&mut this.whole).poll_frame(ctx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(bytes) => this.left = bytes,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                end => return Poll::Ready(end),
            }
        }
        let part = this.left.split_to(this.left.len().min(PART_BYTES));
        Poll::Ready(Some(Ok(Frame::data(part))))
    }

    fn is_end_stream(&self) -> bool {
        self.left.is_empty() && self.whole.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let behind = hyper::body::Body::size_hint(&self.whole);
        let left = self.left.len() as u64;
        let mut hint = SizeHint::new();
        hint.set_lower(left + behind.lower());
        if let Some(upper) = behind.upper() {
            hint.set_upper(left + upper);
        }
        hint
    }
}

/// A connection with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The socket of a connection, with a time limit for writes.
pub(super) struct Socket {
    stream: Box<dyn Stream>,
    /// The time limit for one part.
    within: Duration,
    /// Runs from the first write that had to wait until everything is flushed.
    late: Option<Pin<Box<Sleep>>>,
    handed: Receiver<ResponseGuards>,
}

impl Socket {
    pub(super) fn new(stream: Box<dyn Stream>, within: Duration) -> (Self, GuardSender) {
        let (handing, handed) = mpsc::channel();
        (Self { stream, within, late: None, handed }, handing)
    }

    fn in_time<T>(&mut self, ctx: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if written.is_pending() {
            let within = self.within;
            ready!(self.late.get_or_insert_with(|| Box::pin(sleep(within))).as_mut().poll(ctx));
            return Poll::Ready(Err(too_slow()));
        }
        written
    }
}

fn too_slow() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the client is not reading the response")
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, ctx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_read(ctx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, ctx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write(ctx, bytes);
        this.in_time(ctx, written)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        ctx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write_vectored(ctx, bytes);
        this.in_time(ctx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, ctx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = Pin::new(&mut this.stream).poll_flush(ctx);
        ready!(this.in_time(ctx, flushed))?;
        this.late = None;
        while this.handed.try_recv().is_ok() {}
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, ctx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let ended = Pin::new(&mut this.stream).poll_shutdown(ctx);
        this.in_time(ctx, ended)
    }
}
