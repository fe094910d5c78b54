//! SIGINT and SIGTERM as events that a task can wait for. The handler only sets bits and writes to a pipe, which the
//! shard's ring reads. The caller decides how to stop. Signals are process-wide; one core waits for them.

use std::future::pending;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use crate::driver::Driver;
use crate::ring::ops::Op;
use crate::{current, sys};

/// A signal that asks the process to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// SIGINT, as from Ctrl-C.
    Interrupt,
    /// SIGTERM, as from the service manager.
    Terminate,
}

const INTERRUPT: u32 = 1;
const TERMINATE: u32 = 2;

/// Signals that have arrived and were not reported yet.
static ARRIVED: AtomicU32 = AtomicU32::new(0);
/// The end of the pipe that the handler writes to. It exists before the handler is set, and is never closed.
static PIPE: OnceLock<OwnedFd> = OnceLock::new();

extern "C" fn on_signal(number: libc::c_int) {
    let bit = if number == libc::SIGINT { INTERRUPT } else { TERMINATE };
    ARRIVED.fetch_or(bit, Ordering::SeqCst);
    // SAFETY: `__errno_location` points to this thread's errno. A handler must not change it.
    let saved = unsafe { *libc::__errno_location() };
    PIPE.get().into_iter().for_each(sys::poke);
    // SAFETY: as above.
    unsafe { *libc::__errno_location() = saved };
}

/// A receiver of SIGINT and SIGTERM. From [`install`](Self::install) on, they no longer end the process.
#[derive(Debug)]
pub struct Signals {
    pipe: Arc<OwnedFd>,
}

impl Signals {
    /// Installs the handler of SIGINT and SIGTERM for the whole process. May be called only once.
    ///
    /// # Errors
    /// `AlreadyExists` on a second call (caller), or the kernel's error.
    pub fn install() -> io::Result<Self> {
        let (reader, writer) = sys::pipe()?;
        PIPE.set(writer)
            .map_err(|_| io::Error::new(io::ErrorKind::AlreadyExists, "a signal handler is already installed"))?;
        for number in [libc::SIGINT, libc::SIGTERM] {
            // SAFETY: `on_signal` uses only atomics, one `write` and errno, which it restores.
            unsafe { sys::handle_signal(number, on_signal)? };
        }
        Ok(Self { pipe: Arc::new(reader) })
    }

    /// Returns a signal that has arrived and was not reported yet, for threads without a ring. Several signals of one
    /// kind may be reported as one.
    pub fn arrived(&mut self) -> Option<Signal> {
        [(TERMINATE, Signal::Terminate), (INTERRUPT, Signal::Interrupt)]
            .into_iter()
            .find(|(bit, _)| ARRIVED.fetch_and(!bit, Ordering::SeqCst) & bit != 0)
            .map(|(_, signal)| signal)
    }

    /// Waits for the next signal. Must be awaited on a shard. Several signals of one kind may be reported as one.
    /// Cancel-safe.
    ///
    /// # Errors
    /// If the calling thread runs no shard (caller), or if the run is over.
    pub async fn next(&mut self) -> io::Result<Signal> {
        let core = current::current()
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotConnected, "signals need a shard to wait on"))?;
        let Driver::Ring(ring) = &core.driver else { return pending().await };
        loop {
            if let Some(signal) = self.arrived() {
                return Ok(signal);
            }
            let (result, ()) = ring.start(Op::read_pipe(&self.pipe)).await;
            if let Err(error) = result
                && !matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock)
            {
                return Err(error);
            }
        }
    }
}
