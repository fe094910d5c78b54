//! A listening TCP socket. It accepts one connection at a time, and only when a task asks for one. The others stay in
//! the kernel's backlog, where they take no descriptor. Stays on its core.

use std::cell::RefCell;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use crate::bound_listener::{BoundListener, BoundSocket};
use crate::driver::Driver;
use crate::executor::Core;
use crate::ring::RingDriver;
use crate::ring::ops::Op;
use crate::ring::owner::Acceptor;
use crate::ring::slab::OpKey;
use crate::shortage;
use crate::sim_net::{SimNetwork, SimPort};
use crate::socket::Socket;
use crate::sys;

/// A listening socket. Clones share it. It is closed when the last clone is dropped, or by [`close`](Self::close).
#[derive(Clone)]
pub struct Listener {
    handle: Rc<Handle>,
}

struct Handle {
    core: Rc<Core>,
    address: SocketAddr,
    /// `None` if the socket and the shard are not both real or both of a simulated world.
    backend: Option<Backend>,
}

enum Backend {
    Ring(Rc<ListenerState>),
    Sim(Rc<dyn SimNetwork>, SimPort),
}

/// The part of a listener that the ring uses. The accept in flight keeps it alive.
pub(crate) struct ListenerState {
    fd: OwnedFd,
    driver: Rc<RingDriver>,
    accept: RefCell<AcceptState>,
}

#[derive(Default)]
struct AcceptState {
    /// The connection or the OS error of the last accept, until a task takes it.
    result: Option<Result<OwnedFd, i32>>,
    armed: Option<OpKey>,
    closed: bool,
    wakers: Vec<Waker>,
}

impl Listener {
    pub(crate) fn adopt(core: &Rc<Core>, listener: BoundListener) -> Self {
        let address = listener.local_addr().unwrap_or_else(|_| SocketAddr::from(([0, 0, 0, 0], 0)));
        let backend = match (&core.driver, listener.0) {
            (Driver::Ring(driver), BoundSocket::Kernel(listener)) => {
                // The ring waits only on a blocking socket. On a non-blocking one, the accept would complete with
                // EAGAIN. Epoll needs that result.
                if let Err(error) = listener.set_nonblocking(driver.is_on_epoll()) {
                    tracing::error!(%address, %error, "cannot set the mode of the listening socket");
                }
                let fd = OwnedFd::from(listener);
                let state = ListenerState { fd, driver: Rc::clone(driver), accept: RefCell::default() };
                Some(Backend::Ring(Rc::new(state)))
            }
            (Driver::Sim(sim), BoundSocket::Sim { port, .. }) => {
                sim.network().map(|network| Backend::Sim(network, port))
            }
            _ => None,
        };
        Self { handle: Rc::new(Handle { core: Rc::clone(core), address, backend }) }
    }

    /// Waits for the next connection. If descriptors or memory are short, waits and tries again. Skips connections that
    /// broke before they were taken. Cancel-safe.
    ///
    /// # Errors
    /// `ConnectionAborted` after [`close`](Self::close). `Unsupported` for a real socket in the simulator. Any other
    /// error means that the listening socket is broken.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        let state = match self.handle.backend.as_ref().ok_or(io::ErrorKind::Unsupported)? {
            Backend::Ring(state) => state,
            Backend::Sim(network, port) => {
                let stream = poll_fn(|cx| network.poll_accept(port, cx)).await.ok_or_else(closed)?;
                let peer = stream.peer();
                return Ok((Socket::in_sim(stream), peer));
            }
        };
        loop {
            let error = match poll_fn(|cx| state.poll_accept(cx)).await {
                Ok(fd) => match Socket::adopt(&state.driver, fd) {
                    Ok(socket) => {
                        let peer = socket.peer();
                        return Ok((socket, peer));
                    }
                    // The connection broke before it was taken.
                    Err(_) => continue,
                },
                Err(error) => error,
            };
            match error.raw_os_error() {
                _ if shortage::is_passing(&error) => {
                    shortage::pause(&self.handle.core, "new connections", &error).await
                }
                // Errors of the new connection, which accept reports as its own (accept(2)).
                Some(
                    libc::ECANCELED
                    | libc::EINTR
                    | libc::EAGAIN
                    | libc::ECONNABORTED
                    | libc::EPROTO
                    | libc::EPERM
                    | libc::ENETDOWN
                    | libc::ENETUNREACH
                    | libc::EHOSTDOWN
                    | libc::EHOSTUNREACH
                    | libc::ENOPROTOOPT
                    | libc::ENONET
                    | libc::ETIMEDOUT,
                ) => {}
                _ => return Err(error),
            }
        }
    }

    /// Stops listening. New connections are refused, those that wait are closed, and all accepts fail.
    pub fn close(&self) {
        self.handle.close();
    }

    /// Returns the address of the listening socket.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.handle.address
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("address", &self.handle.address).finish_non_exhaustive()
    }
}

impl Handle {
    fn close(&self) {
        match &self.backend {
            Some(Backend::Ring(state)) => state.close(),
            Some(Backend::Sim(network, port)) => network.close(port),
            None => {}
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.close();
    }
}

impl ListenerState {
    fn poll_accept(self: &Rc<Self>, cx: &mut Context<'_>) -> Poll<io::Result<OwnedFd>> {
        let mut accept = self.accept.borrow_mut();
        if accept.closed {
            return Poll::Ready(Err(closed()));
        }
        if let Some(result) = accept.result.take() {
            return Poll::Ready(result.map_err(io::Error::from_raw_os_error));
        }
        if accept.armed.is_none() {
            accept.armed = Some(self.driver.start_detached(Op::accept(self.clone()))?);
        }
        if !accept.wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
            accept.wakers.push(cx.waker().clone());
        }
        Poll::Pending
    }

    fn close(&self) {
        let (result, wakers) = {
            let mut accept = self.accept.borrow_mut();
            if std::mem::replace(&mut accept.closed, true) {
                return;
            }
            if let Some(key) = accept.armed {
                self.driver.cancel(key);
            }
            (accept.result.take(), std::mem::take(&mut accept.wakers))
        };
        // The socket stops listening now, not only after the last completion releases its descriptor.
        sys::shutdown(&self.fd, libc::SHUT_RDWR);
        drop(result);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Acceptor for ListenerState {
    fn accepted(&self, result: Result<OwnedFd, i32>) {
        let mut accept = self.accept.borrow_mut();
        accept.armed = None;
        accept.result = (!accept.closed).then_some(result);
        let wakers = std::mem::take(&mut accept.wakers);
        drop(accept);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl AsFd for ListenerState {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the listener is closed")
}
