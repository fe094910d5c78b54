//! Tests that when a batch is rejected, the response says which of its records were invalid (KIP-467).

use std::time::{SystemTime, UNIX_EPOCH};

use ouzel_protocol::batch::{BATCH_HEADER_BYTES, with_max_timestamp};
use ouzel_protocol::kafka::{KafkaError, ProduceResponse};
use ouzel_protocol::{BatchBuilder, Codec, Dialect, parse_header};

use crate::support::kafka::{KafkaClient, produce_request, start};
use crate::support::{Client, directory};

const DAY_MS: i64 = 86_400_000;

/// Returns a batch with one record for each letter: `k` has no key, `o` is too old, `n` is too new, `b` has no key and
/// is too new, and `-` has no timestamp. Any other record is valid.
fn lettered(codec: Codec, letters: &str) -> Vec<u8> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as i64;
    let mut builder = BatchBuilder::new(Dialect::Kafka2, codec, None);
    for letter in letters.chars() {
        let timestamp = match letter {
            'o' => now_ms - 2 * DAY_MS,
            'n' | 'b' => now_ms + 2 * DAY_MS,
            '-' => -1,
            _ => now_ms,
        };
        builder.push(timestamp, (!"kb".contains(letter)).then_some(b"key"), Some(&[b'v'; 20]), &[]);
    }
    builder.build().expect("a batch")
}

/// Returns the error of a batch, and the positions of the records that the response names.
fn produce(client: &mut KafkaClient, topic: &str, partition: i32, batch: &[u8]) -> (KafkaError, Vec<i32>) {
    let response = client.ask(9, &produce_request(topic, partition, batch, -1));
    let topic = response.decode::<ProduceResponse<'_>>().responses.iter().next().expect("one topic");
    let result = topic.partition_responses.iter().next().expect("one partition");
    assert!(result.record_errors.iter().all(|record| record.batch_index_error_message.is_some()));
    (result.error_code, result.record_errors.iter().map(|record| record.batch_index).collect())
}

#[test]
fn a_refused_batch_names_its_invalid_records_in_every_codec_and_on_every_shard() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    let strict = [("cleanup.policy", "compact"), ("message.timestamp.before.max.ms", "86400000")];
    let stamped = [("cleanup.policy", "compact"), ("message.timestamp.type", "LogAppendTime")];
    let mut native = Client::connect(broker.addresses().native);
    native.created("strict", 2, &strict);
    native.created("stamped", 2, &stamped);
    let cases = [
        ("strict", "..-", KafkaError::NONE, vec![]),
        ("strict", ".k.-k", KafkaError::INVALID_RECORD, vec![1, 4]),
        ("strict", "o..n", KafkaError::INVALID_TIMESTAMP, vec![0, 3]),
        ("strict", "k.n", KafkaError::INVALID_TIMESTAMP, vec![0, 2]),
        ("strict", ".b", KafkaError::INVALID_RECORD, vec![1]),
        ("stamped", "onk", KafkaError::INVALID_RECORD, vec![2]),
    ];
    for (topic, letters, error, named) in cases {
        for (codec, partition) in Codec::ALL.into_iter().flat_map(|codec| [(codec, 0), (codec, 1)]) {
            let outcome = produce(&mut client, topic, partition, &lettered(codec, letters));
            assert_eq!(outcome, (error, named.clone()), "{letters} in {topic}-{partition}, {codec}");
        }
    }
    let long = lettered(Codec::Zstd, &".k".repeat(20_000));
    let first = (0..16_384).map(|index| 2 * index + 1).collect();
    assert_eq!(produce(&mut client, "strict", 0, &long), (KafkaError::INVALID_RECORD, first));

    // The fourth byte of a record is its offset, here after a length and a timestamp of one byte each.
    let mut repeated = lettered(Codec::None, "...");
    let record_bytes = (repeated.len() - BATCH_HEADER_BYTES) / 3;
    repeated[BATCH_HEADER_BYTES + record_bytes + 3] = 0;
    let header = parse_header(&repeated).expect("a header");
    let resealed = with_max_timestamp(&header, &repeated, header.max_timestamp).to_bytes();
    repeated[..BATCH_HEADER_BYTES].copy_from_slice(&resealed);
    assert_eq!(produce(&mut client, "strict", 0, &repeated), (KafkaError::INVALID_RECORD, vec![1]));
    assert_eq!(client.fetch("strict", 0, 0).0.high_watermark, 15, "only the valid batches are stored");
}
