//! The limits and the settings of transactions.

use ouzel_protocol::ProducerEpoch;

/// Longest transactional id, in bytes. Kafka's oldest requests carry no longer one.
pub const ID_BYTES_MAX: usize = i16::MAX as usize;
/// Partitions in one transaction.
pub const PARTICIPANT_COUNT_MAX: usize = 65_536;
/// Longest wait of a request for the markers of the last transaction, in milliseconds. Its client then retries.
pub const MARKER_WAIT_MS_MAX: u32 = 5_000;
/// Time after which the hold for a backup ends by itself if the last hold was short, in milliseconds.
pub const HOLD_MS_MIN: u32 = 2_000;
const _: () = assert!(HOLD_MS_MIN < MARKER_WAIT_MS_MAX, "only the clients of a slow cluster must retry a held request");
/// Longest hold, in milliseconds. The transactions of Kafka Streams time out after 10 s.
pub const HOLD_MS_MAX: u32 = 8_000;
/// Factor by which a hold may be longer than the last one.
pub(crate) const HOLD_GROWTH: u64 = 4;
/// Time for which the end of a transaction may stay unrecorded, in milliseconds. The id's next record usually has it.
pub(crate) const RECORD_DELAY_MS: u32 = 1_000;
/// Shortest time between two searches for expired ids, in milliseconds.
const EXPIRY_PAUSE_MS_MIN: u32 = 1_000;
/// Longest time between two searches for expired ids, in milliseconds.
const EXPIRY_PAUSE_MS_MAX: u32 = 10 * 60 * 1_000;
/// Pause of such a search after it has removed ids, in milliseconds. The log takes their tombstones meanwhile.
pub(crate) const REMOVAL_PAUSE_MS: u32 = 10;

/// The settings of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionConfig {
    /// Longest timeout that a producer may ask for, in milliseconds.
    pub timeout_ms_max: u32,
    /// Time after which an id without a transaction is removed, in milliseconds.
    pub id_expiration_ms: u32,
    /// The last epoch that a producer gets. The next one only fences. Only tests lower it.
    pub epoch_max: ProducerEpoch,
}

impl TransactionConfig {
    /// Returns the time between two searches for expired ids, in milliseconds.
    pub(crate) fn expiry_pause_ms(&self) -> u32 {
        (self.id_expiration_ms / 10).clamp(EXPIRY_PAUSE_MS_MIN, EXPIRY_PAUSE_MS_MAX)
    }
}

impl Default for TransactionConfig {
    fn default() -> Self {
        Self {
            timeout_ms_max: 15 * 60 * 1_000,
            id_expiration_ms: 7 * 24 * 60 * 60 * 1_000,
            epoch_max: ProducerEpoch(ProducerEpoch::MAX.0 - 1),
        }
    }
}
