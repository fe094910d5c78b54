//! Tests of transactions without a broker. They are modules of one program, because each program takes seconds to
//! build.

mod memory;
mod records;
mod requests;
mod schedules;

use ouzel_broker_core::coordination::{MonotonicMs, Now, WallMs};
use ouzel_protocol::ProducerEpoch;
use ouzel_transactions::{Effects, TransactionConfig, TransactionCoordinator, TransactionRecord};

/// The transactional id in most tests.
const ID: &str = "billing";
const EPOCH_MAX: u16 = 5;

fn at(ms: u64) -> Now {
    Now { monotonic: MonotonicMs(ms), wall: WallMs(1_700_000_000_000 + ms.cast_signed()) }
}

/// Starts a coordinator from the bytes of a log.
fn load(log: &[TransactionRecord], now: Now) -> (TransactionCoordinator, Effects) {
    let config = TransactionConfig { epoch_max: ProducerEpoch(EPOCH_MAX), ..TransactionConfig::default() };
    let mut coordinator = TransactionCoordinator::new(config, Default::default());
    for record in log {
        let (key, value) = records::encoded(record);
        coordinator.apply(TransactionRecord::decode(&key, value.as_deref()).expect("a coordinator wrote it"));
    }
    let effects = coordinator.start(now);
    (coordinator, effects)
}
