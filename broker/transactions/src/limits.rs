//! The limits and the settings of transactions.

use ouzel_protocol::ProducerEpoch;

/// Longest transactional id, in bytes. Kafka's oldest requests carry no longer one.
pub const ID_BYTES_MAX: usize = i16::MAX as usize;
/// Partitions in one transaction.
pub const PARTICIPANT_COUNT_MAX: usize = 65_536;
/// Longest wait of a request for the markers of the last transaction, in milliseconds. Its client then retries.
pub const MARKER_WAIT_MS_MAX: u32 = 5_000;
/// Time for which the end of a transaction may stay unrecorded, in milliseconds. The id's next record usually has it.
pub(crate) const RECORD_DELAY_MS: u32 = 1_000;
/// Time after which an id without a transaction is removed, in milliseconds: Kafka's seven days.
pub const ID_EXPIRATION_MS: i64 = 7 * 24 * 60 * 60 * 1_000;
/// Time for which an idle id stays although the memory for ids is used up, in milliseconds.
pub(crate) const ID_IDLE_MS_MIN: i64 = 60_000;
/// Time between two searches for expired ids, in milliseconds.
pub(crate) const EXPIRY_PAUSE_MS: u32 = 10 * 60 * 1_000;
/// Ids that one tick removes.
pub(crate) const EXPIRY_COUNT_MAX: usize = 1_024;

/// The settings of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionConfig {
    /// Longest timeout that a producer may ask for, in milliseconds.
    pub timeout_ms_max: u32,
    /// The last epoch that a producer gets. The next one only fences. Only tests lower it.
    pub epoch_max: ProducerEpoch,
}

impl Default for TransactionConfig {
    fn default() -> Self {
        Self { timeout_ms_max: 15 * 60 * 1_000, epoch_max: ProducerEpoch(ProducerEpoch::MAX.0 - 1) }
    }
}
