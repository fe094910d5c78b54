//! Fuzzes a real Kafka listener with valid requests of every API and version, and with random mutations of them. The
//! broker must either respond or close the connection, keep serving other clients, and release all memory.
//!
//! Set `OUZEL_FUZZ_SEED` to replay a failure or to try other mutations, and `OUZEL_FUZZ_TIMES` to multiply their
//! number.

use std::io::{Read, Write};
use std::net::Shutdown;

use ouzel_protocol::Codec;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, batch_crc};
use ouzel_protocol::kafka::sample::Sampler;
use ouzel_protocol::kafka::{ApiKey, Request, RequestHeader, append_request};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::support::fixture::{Fixture, patient};
use crate::support::kafka::{batch, fetch_request, produce_request};

/// Number of connections in a run.
const CONNECTIONS: u64 = 10_000;
/// Number of connections after which the test checks that another client is served.
const SERVES_EVERY: u64 = 20;
/// Largest size of a frame. Longer frames are truncated.
const FRAME_BYTES_MAX: usize = 64 * 1024;

fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{variable} is a number")))
}

/// Returns a random message of this API and version, with its header.
fn sampled(rng: &mut SmallRng, api: ApiKey, version: i16) -> Vec<u8> {
    let mut frame = Vec::new();
    RequestHeader { api, version, correlation_id: 7, client_id: Some("x") }.encode(&mut frame).expect("short");
    let mut sampler = Sampler::new(rng.random());
    Request::sample(api, version, &mut sampler).encode(version, &mut frame).expect("of this version");
    frame
}

/// Returns a produce request with damaged records. The checksum is computed after the damage, so that the broker
/// decodes them.
fn produce(rng: &mut SmallRng, version: i16) -> Vec<u8> {
    let codec = Codec::from_repr(rng.random_range(0..5)).expect("there are five");
    let mut batch = batch(codec, &[&"x".repeat(200), "two", "three"]);
    if rng.random() {
        mutate(rng, &mut batch);
    }
    if batch.len() >= BATCH_HEADER_BYTES {
        let crc = batch_crc(&batch).to_be_bytes();
        batch[17..21].copy_from_slice(&crc);
    }
    let mut frame = Vec::new();
    let request = produce_request("orders", 0, &batch, rng.random_range(-1..=1));
    append_request(&mut frame, version, 7, Some("x"), &request).expect("it fits");
    frame.split_off(4)
}

fn fetch(rng: &mut SmallRng, version: i16) -> Vec<u8> {
    let mut frame = Vec::new();
    let request = fetch_request("orders", 0, rng.random_range(-1..20), rng.random_range(-1..50));
    append_request(&mut frame, version, 7, Some("x"), &request).expect("it fits");
    frame.split_off(4)
}

/// Damages bytes in one to four places, without knowledge of their meaning.
fn mutate(rng: &mut SmallRng, bytes: &mut Vec<u8>) {
    for _ in 0..rng.random_range(1..=4) {
        let at = rng.random_range(0..=bytes.len());
        match rng.random_range(0..8) {
            0..=2 => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1 << rng.random_range(0..8)),
            3 | 4 => {
                // An extreme value, which may hit a length or a count.
                let width = [1, 2, 4, 8][rng.random_range(0..4usize)];
                let value = [0_u64, u64::MAX, u64::MAX >> 1, 1 << 63, 1 << 31, 127][rng.random_range(0..6usize)];
                let value = value.to_be_bytes();
                bytes.iter_mut().skip(at).zip(&value[..width]).for_each(|(byte, value)| *byte = *value);
            }
            5 => bytes.truncate(at),
            6 => drop(bytes.drain(at..(at + rng.random_range(0..9)).min(bytes.len()))),
            _ => {
                let more: Vec<u8> = (0..rng.random_range(0..9)).map(|_| rng.random()).collect();
                bytes.splice(at..at, more);
            }
        }
    }
    bytes.truncate(FRAME_BYTES_MAX);
}

/// Returns a frame with its length. The length is sometimes wrong.
fn frame(rng: &mut SmallRng, offered: &[(ApiKey, i16)]) -> Vec<u8> {
    let (api, version) = offered[rng.random_range(0..offered.len())];
    let mut frame = match api {
        ApiKey::Produce if rng.random() => produce(rng, version),
        ApiKey::Fetch if rng.random() => fetch(rng, version),
        _ => sampled(rng, api, version),
    };
    if rng.random_ratio(2, 3) {
        mutate(rng, &mut frame);
    }
    let mut length = u32::try_from(frame.len()).expect("small").to_be_bytes().to_vec();
    if rng.random_ratio(1, 30) {
        mutate(rng, &mut length);
    }
    [length, frame].concat()
}

#[test]
#[ignore = "slow: a long search"]
fn the_broker_survives_mutated_requests_and_serves_other_clients() {
    let seed = number("OUZEL_FUZZ_SEED", 1);
    // A broken invariant aborts the process, and the captured output of the test would be lost. `writeln!` is not
    // captured.
    let _ = writeln!(std::io::stderr(), "mutations of seed OUZEL_FUZZ_SEED={seed}");
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut fixture = Fixture::start(patient());
    fixture.honest.create("orders");
    let offered: Vec<(ApiKey, i16)> =
        ApiKey::offered().flat_map(|(api, versions)| versions.map(move |version| (api, version))).collect();
    // After a fetch the broker handles only produce and fetch requests at once. Any other request would wait until the
    // long poll ends, and the end of the connection would wait with it.
    let is_overlapping = |(api, _): &(ApiKey, i16)| matches!(api, ApiKey::Produce | ApiKey::Fetch);
    let overlapping: Vec<_> = offered.iter().copied().filter(is_overlapping).collect();
    let mut responded = 0;
    for round in 0..CONNECTIONS * number("OUZEL_FUZZ_TIMES", 1) {
        let mut stream = fixture.stranger();
        let mut polls = false;
        for _ in 0..rng.random_range(1..=6) {
            let frame = frame(&mut rng, if polls { &overlapping } else { &offered });
            polls |= frame.get(4..6) == Some(&ApiKey::Fetch.to_wire().to_be_bytes());
            // The broker may close the connection after any of the frames.
            let _ = stream.write_all(&frame);
        }
        let _ = stream.shutdown(Shutdown::Write);
        // The broker responds to the valid requests, to long polls at once. Then it ends the connection.
        let mut responses = Vec::new();
        match stream.read_to_end(&mut responses) {
            Ok(_) => {}
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "round {round}"),
        }
        responded += usize::from(!responses.is_empty());
        if round.is_multiple_of(SERVES_EVERY) {
            fixture.serves();
        }
    }
    assert!(
        responded > 100,
        "only {responded} connections got a response: hardly anything is reached behind the parsers"
    );
    fixture.ends();
}
