//! Helpers for the tests of searches and filters.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// Runs a future that waits for nothing.
pub(super) fn run<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
}

/// Returns indented JSON in which all characters outside of ASCII are escaped.
pub(super) fn ascii_json(value: &serde_json::Value) -> String {
    let escape = |unit| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    format!("{value:#}").encode_utf16().map(escape).collect()
}
