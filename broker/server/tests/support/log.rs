//! Captures the log output of all brokers in a test process, by installing the process's global tracing subscriber.
//! Tests run concurrently and share that log, so they find the lines about a connection by the client's address.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::{Mutex, OnceLock, PoisonError};

use tracing::Level;

static WRITTEN: Mutex<String> = Mutex::new(String::new());

/// Starts to collect log lines. The debug level has a line for each closed connection.
pub fn keep() {
    static STARTED: OnceLock<()> = OnceLock::new();
    STARTED.get_or_init(|| {
        tracing_subscriber::fmt().with_max_level(Level::DEBUG).with_ansi(false).with_writer(|| LogCapture).init();
    });
}

/// Gives a test a log of its own, for when it can't tell its lines from those of other tests. Runs the test with this
/// full name in a child process and returns true, after which the caller is done. In the child, it returns false.
#[must_use]
pub fn ran_in_own_process(test: &str) -> bool {
    const IS_CHILD: &str = "OUZEL_TEST_OWN_PROCESS";
    if std::env::var_os(IS_CHILD).is_some() {
        return false;
    }

    let mut command = Command::new(std::env::current_exe().expect("own path"));
    let output = command.args([test, "--exact", "--include-ignored"]).env(IS_CHILD, "1").output().expect("started");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("running 1 test"), "{text}");
    true
}

struct LogCapture;

impl Write for LogCapture {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        WRITTEN.lock().unwrap_or_else(PoisonError::into_inner).push_str(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// A connection as it is named in the log.
#[derive(Clone, Copy)]
pub struct Peer {
    address: SocketAddr,
    /// Length of the log when the connection was opened. Earlier lines may be about another connection with the same
    /// port.
    from: usize,
}

/// Returns the log's name of a new connection.
pub fn name(stream: &TcpStream) -> Peer {
    let from = WRITTEN.lock().unwrap_or_else(PoisonError::into_inner).len();
    Peer { address: stream.local_addr().expect("it is connected"), from }
}

/// Returns the log lines about a connection, or an empty string if there are none. Another broker of this process may
/// have a client with the same port.
pub fn lines_about(peer: Peer) -> String {
    let named = format!("peer={} ", peer.address);
    let written = WRITTEN.lock().unwrap_or_else(PoisonError::into_inner);
    written[peer.from..].lines().filter(|line| line.contains(&named)).collect::<Vec<_>>().join("\n")
}

/// Returns all log lines so far that contain `text`.
pub fn lines_with(text: &str) -> Vec<String> {
    let written = WRITTEN.lock().unwrap_or_else(PoisonError::into_inner);
    written.lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
}
