//! A user's program. Prints an archive of its own as hex, and checks the client against the golden batches in the
//! directory that its argument names.

use ouzel_client::protocol::Codec;
use ouzel_client::protocol::records::{BatchBuilder, DecodeLimits, DecodedBatch, Dialect};

fn main() {
    let archive = rkyv::to_bytes::<rkyv::rancor::Error>(&(1u8, 1000usize)).expect("an archive");
    println!("{}", archive.iter().map(|byte| format!("{byte:02x}")).collect::<String>());

    let directory = std::env::args().nth(1).expect("a directory");
    for name in ["plain", "wide", "gaps", "zstd"] {
        let golden = std::fs::read(format!("{directory}/native_{name}.bin")).expect("a golden batch");
        let batch = DecodedBatch::decode(&golden, &DecodeLimits::default()).expect("a valid batch");
        let mut copy = BatchBuilder::new(Dialect::Native, Codec::None, None);
        batch.records().for_each(|record| copy.push_record(&record.expect("a valid record")));
        assert_eq!(copy.len(), batch.header().record_count as usize);
        assert!(name != "plain" || copy.build().expect("a batch") == golden, "the client writes other bytes");
    }
}
