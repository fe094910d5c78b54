//! The bodies of the calls between transaction coordinators and the leaders of the partitions in a transaction.

use crate::ids::PartitionId;
use crate::native::table::structures;
use crate::transaction::{Marker, ProducerIdentity, TransactionNumber};
use crate::{LeaderEpoch, ProducerEpoch};

structures! {
    /// The transaction under which the leader of a partition accepts a producer's batches (rule X1).
    #[derive(Copy)]
    TransactionVerification {
        epoch: ProducerEpoch;
        number: TransactionNumber;
    }

    /// A request for a [`TransactionVerification`].
    #[derive(Copy)]
    VerifyRequest: extensible {
        producer: ProducerIdentity;
        partition: PartitionId;
        /// Set if the partition joins the transaction. Otherwise the producer must have added it.
        joins: bool;
        /// Set if the response must wait until the verification is durable.
        waits: bool;
        /// Set if the partition knows no marker of the producer. The response then follows a record (rule X2).
        is_stranger: bool;
    }

    /// The response to a [`VerifyRequest`].
    #[derive(Copy)]
    Verified: extensible {
        verification: TransactionVerification;
        is_durable: bool;
    }

    /// A question for an ongoing transaction (rule X6).
    #[derive(Copy)]
    ResolveRequest: extensible {
        /// The producer, with the epoch of the range.
        producer: ProducerIdentity;
        partition: PartitionId;
        /// The number of the producer's last marker in the partition.
        last_number: Option<TransactionNumber>;
    }

    /// The marker of a decided transaction, for the participants of one owner.
    MarkersRequest: extensible {
        marker: Marker;
        /// The epoch of the transaction's batches.
        epoch: ProducerEpoch;
        coordinator_epoch: LeaderEpoch;
        partitions: Vec<PartitionId>;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::testing::check_golden_field;
    use crate::{Outcome, ProducerId};

    #[test]
    fn calls_and_responses_have_their_golden_bytes() {
        let producer = ProducerIdentity { id: ProducerId(2), epoch: ProducerEpoch(4) };
        let number = TransactionNumber(5);
        let markers = MarkersRequest {
            marker: Marker { producer, outcome: Outcome::Commit, number: Some(number) },
            epoch: ProducerEpoch(3),
            coordinator_epoch: LeaderEpoch(6),
            partitions: vec![PartitionId(1)],
        };
        check_golden_field(
            &markers,
            "22000000 0200000000000000 0400 01 01 05000000 0300 06000000 01000000 0100000000000000",
        );
        let verified =
            Verified { verification: TransactionVerification { epoch: ProducerEpoch(3), number }, is_durable: true };
        check_golden_field(&verified, "07000000 0300 05000000 01");
    }
}
