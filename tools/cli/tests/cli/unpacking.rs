//! The memory of the real binary while all its shards unpack small batches that have very large records.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use ouzel_protocol::Codec;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, batch_crc, parse_header};
use ouzel_protocol::kafka::KafkaError;
use ouzel_protocol::records::{BatchBuilder, DecodeLimits, DecodedBatch, Dialect};

use crate::common::{Broker, directory};

const MIB: usize = 1024 * 1024;
const SHARDS: i32 = 8;
const BUDGET_MIB: usize = 128;
const RECOMPRESSED: &[&str] = &["compression.type=lz4"];
const COMPACTED: &[&str] =
    &["cleanup.policy=compact", "segment.ms=100", "max.compaction.lag.ms=500", "min.cleanable.dirty.ratio=0"];

#[test]
#[ignore = "slow: decompresses huge batches"]
fn shards_take_turns_with_outsized_batches() {
    let batch = zstd_batch(36, 27);
    for settings in [&[], RECOMPRESSED, COMPACTED] {
        let directory = directory();
        let broker = start(directory.path(), settings);
        let idle_mib = memory_mib(&broker, "VmRSS:");
        std::thread::scope(|scope| {
            for partition in 0..SHARDS {
                let (address, batch) = (kafka_address(&broker), &batch);
                scope.spawn(move || assert_eq!(produce(address, partition, batch).0, KafkaError::NONE));
            }
        });
        let since = Instant::now();
        while settings == COMPACTED && compaction_count(&broker) < SHARDS {
            assert!(since.elapsed() < Duration::from_secs(120), "the batches are not compacted");
            std::thread::sleep(Duration::from_millis(50));
        }
        let peak_mib = memory_mib(&broker, "VmHWM:");
        assert!(peak_mib < idle_mib + BUDGET_MIB * 3 / 2, "{settings:?}: from {idle_mib} to {peak_mib} MiB");
        broker.stop();
    }
}

#[test]
fn a_batch_that_the_node_cannot_hold_unpacked_is_refused_with_the_limit() {
    let cases = [(&[][..], 27, true), (RECOMPRESSED, 20, true), (COMPACTED, 20, true), (&[], 20, false)];
    for (settings, window_log, is_refused) in cases {
        let directory = directory();
        let broker = start(directory.path(), settings);
        let (error, response) = produce(kafka_address(&broker), 0, &zstd_batch(56, window_log));
        assert_eq!(error, if is_refused { KafkaError::MESSAGE_TOO_LARGE } else { KafkaError::NONE }, "{settings:?}");
        assert_eq!(response.contains("54525952 bytes") && response.contains("memory.bytes.max"), is_refused);
        assert_eq!(produce(kafka_address(&broker), 0, &zstd_batch(2, 27)).0, KafkaError::NONE);
        broker.stop();
    }
}

#[test]
fn the_highest_level_of_zstd_takes_little_memory() {
    let directory = directory();
    let broker = start(directory.path(), &["compression.type=zstd", "compression.zstd.level=22"]);
    let idle_mib = memory_mib(&broker, "VmRSS:");
    for (mib, growth_mib_max) in [(3, 48), (30, BUDGET_MIB)] {
        let sent = zstd_batch(mib, 20);
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::Lz4, None);
        let decoded = DecodedBatch::decode(&sent, &DecodeLimits::default()).expect("a batch");
        decoded.records().for_each(|record| builder.push_record(&record.expect("a record")));
        assert_eq!(produce(kafka_address(&broker), 0, &builder.build().expect("a batch")).0, KafkaError::NONE);

        let peak_mib = memory_mib(&broker, "VmHWM:");
        assert!(peak_mib < idle_mib + growth_mib_max, "{mib} MiB of records: from {idle_mib} to {peak_mib} MiB");
    }
    broker.stop();
}

/// Starts a broker that has the topic `t`, with a partition for each shard.
fn start(data_dir: &std::path::Path, settings: &[&str]) -> Broker {
    let shards = SHARDS.to_string();
    let memory = format!("memory.bytes.max={BUDGET_MIB}MiB");
    let sets = [&memory, "journal.bytes.max=64MiB", "log.retention.check.interval.ms=200"].map(|set| ["--set", set]);
    let broker = Broker::start(data_dir, &[&["--shards", &shards], sets.as_flattened()].concat());
    let mut words = vec!["topic", "create", "t", "--partitions", &shards];
    words.extend(settings.iter().flat_map(|setting| ["--config", setting]));
    broker.stdout(&words);
    broker
}

/// Returns a batch of `mib` records of 1 MiB, as one zstd frame with a window of `1 << window_log` bytes. The first two
/// records have the same key.
fn zstd_batch(mib: u8, window_log: u8) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    let mut value = vec![0; MIB];
    // Without these bytes, the records would exceed the limit on the ratio when they are compressed again.
    let mut noise = 1_u32;
    for key in 0..mib {
        value[..2000].fill_with(|| {
            noise = noise.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (noise >> 24) as u8
        });
        builder.push(1, Some(&[key.max(1)]), Some(&value), &[]);
    }
    let plain = builder.build().expect("a batch");
    let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3];
    for block in plain[BATCH_HEADER_BYTES..].chunks(4096) {
        let is_run = block == [0; 4096];
        frame.extend(&((block.len() as u32) << 3 | u32::from(is_run) << 1).to_le_bytes()[..3]);
        frame.extend(if is_run { &[0] } else { block });
    }
    frame.extend([1, 0, 0]);
    let mut header = parse_header(&plain).expect("a header");
    header.attributes = Codec::Zstd.to_wire().into();
    header.batch_length = (BATCH_HEADER_BYTES + frame.len() - 12) as u32;
    header.crc = batch_crc(&[&header.to_bytes()[..], &frame].concat());
    [&header.to_bytes()[..], &frame].concat()
}

/// Sends a Produce of version 8 to topic `t`. Returns the error, and the whole response as text.
fn produce(address: &str, partition: i32, batch: &[u8]) -> (KafkaError, String) {
    let header = b"\0\0\0\x08\0\0\0\x01\xff\xff";
    let up_to_partition = b"\xff\xff\xff\xff\0\x01\0\0\0\0\0\x01\0\x01t\0\0\0\x01";
    let length = (batch.len() as u32).to_be_bytes();
    let frame = [&header[..], up_to_partition, &partition.to_be_bytes(), &length, batch].concat();
    let mut socket = TcpStream::connect(address).expect("a connection");
    socket.write_all(&[&(frame.len() as u32).to_be_bytes()[..], &frame].concat()).expect("sent");
    let mut length = [0; 4];
    socket.read_exact(&mut length).expect("a response");
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut response).expect("a whole response");
    (KafkaError(i16::from_be_bytes([response[19], response[20]])), String::from_utf8_lossy(&response).into_owned())
}

fn kafka_address(broker: &Broker) -> &str {
    broker.ready.split(' ').find_map(|word| word.strip_prefix("kafka=")).expect("an address")
}

fn compaction_count(broker: &Broker) -> i32 {
    let mut socket = TcpStream::connect(&broker.admin).expect("a connection");
    write!(socket, "GET /metrics HTTP/1.0\r\nHost: {}\r\n\r\n", broker.admin).expect("sent");
    let metrics = std::io::read_to_string(socket).expect("text");
    let lines = metrics.lines().filter(|line| line.starts_with("ouzel_compactions_total"));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<i32>().ok()).sum()
}

/// Returns a field of the broker's status in `/proc`.
fn memory_mib(broker: &Broker, field: &str) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", broker.pid())).expect("the broker runs");
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB")).expect("a size");
    kib.parse::<usize>().expect("a number") / 1024
}
