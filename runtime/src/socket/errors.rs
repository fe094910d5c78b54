//! The errors of a connection that do not come from the kernel. The ring and the simulator share them.

use std::io;

pub(super) fn receive_busy() -> io::Error {
    io::Error::new(io::ErrorKind::ResourceBusy, "another task is receiving from this connection")
}

pub(super) fn receive_broken() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "a receive was abandoned half-way")
}

pub(super) fn send_broken() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "an earlier send was abandoned or failed half-way")
}

pub(super) fn ended_early(missing: usize) -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, format!("the remote side ended the stream {missing} bytes early"))
}
