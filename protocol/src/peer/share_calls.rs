//! The bodies of the calls between the leader of a partition and the coordinator of a share group.

use crate::ids::{LeaderEpoch, Offset};
use crate::limits::BATCH_BYTES_MAX;
use crate::native::table::structures;
use crate::native::{DecodeError, Field, Reader};
use crate::offset_spec::OffsetSpec;
use crate::share::{OffsetRange, ShareKey, ShareSequence, ShareState, ShareTicket};

structures! {
    /// A leader's request for the state of a share partition. It fences all earlier writers (rule S2).
    LoadShareRequest: extensible {
        key: ShareKey;
        leader_epoch: LeaderEpoch;
        /// Whether to refuse the load while the previous leader may still store its locks (rule S16).
        awaits_close: bool;
    }

    /// The response to a [`LoadShareRequest`].
    LoadedShare: extensible {
        ticket: ShareTicket;
        state: ShareState;
        /// Whether the coordinator lacks the memory for a larger state (rule S13).
        is_tight: bool;
    }

    /// The changes to a share partition (rule S3). With the current sequence, it only checks the ticket.
    StoreShareRequest: extensible {
        key: ShareKey;
        ticket: ShareTicket;
        sequence: ShareSequence;
        /// The sequence of the last confirmed store. The changes apply to that state, or to any later one.
        base: ShareSequence;
        /// The offsets that have changed, in ascending order.
        replaced: Vec<OffsetRange>;
        /// The new state, with only the runs that lie in `replaced`.
        state: ShareState;
        /// Whether the leader has given up its locks, and will deliver nothing more (rule S16).
        is_closed: bool;
    }

    /// An offset of a partition.
    #[derive(Copy)]
    FoundOffset: extensible {
        offset: Offset;
        /// The present epoch of the partition.
        leader_epoch: LeaderEpoch;
    }
}

/// Whole record batches, such as one of dead letters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchBytes(pub Vec<u8>);

/// A `u32` length and the bytes.
impl Field for BatchBytes {
    const BYTES_MIN: usize = 4;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let length = reader.length(what, BATCH_BYTES_MAX)?;
        Ok(Self(reader.take(what, length)?.to_vec()))
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.0.len().write(out);
        out.extend_from_slice(&self.0);
    }
}

/// The `i64` of Kafka's ListOffsets.
impl Field for OffsetSpec {
    const BYTES_MIN: usize = 8;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let number = reader.read(what)?;
        let named = [Self::Latest, Self::Earliest, Self::MaxTimestamp];
        Ok(named.into_iter().find(|spec| spec.to_kafka() == number).unwrap_or(Self::Timestamp(number)))
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.to_kafka().write(out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::testing::check_golden_field;
    use crate::share::{DeadCause, DeliveryHistory, ShareTotals, UnfinishedRun};
    use crate::{PartitionIndex, TopicId};

    const KEY: &str = "0100 67 02000000000000000000000000000000 03000000";
    const TICKET: &str = "0a00000000000000";
    const STATE: &str = "04000000 0900000000000000 01000000 0500000000000000 02000000 0300 01 01 0600000000000000 01 02 \
                         0100000000000000 0200000000000000 0300000000000000";

    fn state() -> ShareState {
        let archiving = Some(DeadCause::Exhausted);
        let history = DeliveryHistory { failure_count: 3, return_count: 1, was_abandoned: true };
        let run = UnfinishedRun { first_offset: Offset(5), record_count: 2, history, due_ms: 6, archiving };
        let totals = ShareTotals { dead_count: 1, expired_count: 2, expired_at_ms: 3 };
        ShareState { leader_epoch: LeaderEpoch(4), next_offset: Offset(9), unfinished: vec![run], totals }
    }

    #[test]
    fn calls_have_their_golden_bytes() {
        let key = ShareKey { group: "g".into(), topic_id: TopicId(2), partition: PartitionIndex(3) };
        let ticket = ShareTicket(10);
        let load = LoadShareRequest { key: key.clone(), leader_epoch: LeaderEpoch(4), awaits_close: true };
        let store = StoreShareRequest {
            key,
            ticket,
            sequence: ShareSequence(11),
            base: ShareSequence(10),
            replaced: vec![OffsetRange { start: Offset(1), end: Offset(9) }],
            state: state(),
            is_closed: false,
        };
        let replaced = "01000000 0100000000000000 0900000000000000";
        check_golden_field(&load, &format!("1c000000 {KEY} 04000000 01"));
        let golden = format!("86000000 {KEY} {TICKET} 0b00000000000000 0a00000000000000 {replaced} {STATE} 00");
        check_golden_field(&store, &golden);
        check_golden_field(&OffsetSpec::Earliest, "feffffffffffffff");
        check_golden_field(&OffsetSpec::Timestamp(7), "0700000000000000");
        check_golden_field(&BatchBytes(vec![1, 2]), "02000000 0102");
    }

    #[test]
    fn responses_have_their_golden_bytes() {
        let loaded = LoadedShare { ticket: ShareTicket(10), state: state(), is_tight: true };
        let found = FoundOffset { offset: Offset(9), leader_epoch: LeaderEpoch(4) };
        check_golden_field(&loaded, &format!("4b000000 {TICKET} {STATE} 01"));
        check_golden_field(&found, "0c000000 0900000000000000 04000000");
    }
}
