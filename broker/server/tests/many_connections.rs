//! Tests that thousands of stalled connections do not delay other clients. The test may use up the whole open file
//! limit, which would starve any other test in the process, so it has its own binary.

mod support;

use std::io::Write;
use std::net::TcpStream;

use support::fixture::{Fixture, patient};

const CONNECTIONS: usize = 10_000;
/// Open files that are reserved for the broker, the test and the test harness.
const SPARE_FILES: usize = 500;

/// Returns how many connections, with both ends in this process, the limit of open files allows at once.
fn connections_at_once() -> usize {
    let limits = std::fs::read_to_string("/proc/self/limits").expect("procfs");
    let line = limits.lines().find(|line| line.starts_with("Max open files")).expect("a limit of open files");
    let soft = line.split_whitespace().nth(3).expect("a soft limit");
    let files = soft.parse().unwrap_or(usize::MAX);
    (files.saturating_sub(SPARE_FILES) / 2).min(CONNECTIONS)
}

#[test]
#[ignore = "slow: opens ten thousand connections"]
fn ten_thousand_connections_that_stop_within_a_frame_delay_no_other_client() {
    // The broker raises the limit of open files as far as possible, so it starts first.
    let mut fixture = Fixture::start(patient());
    let count = connections_at_once();
    assert!(count > 0, "the limit of open files leaves room for no connection");
    let mut left = CONNECTIONS;
    while left > 0 {
        let half: Vec<TcpStream> = (0..count.min(left))
            .map(|number| {
                let mut stream = fixture.stranger();
                // Some clients send nothing. The others stop within the length, after it, or within the header.
                stream.write_all(&[0, 0, 1, 0, 0, 3, 0, 9][..number % 9]).expect("the broker reads");
                stream
            })
            .collect();
        fixture.serves();
        left -= half.len();
        drop(half);
        fixture.recovers();
    }
    fixture.ends();
}
