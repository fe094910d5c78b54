//! The calls from any shard to the owner of a partition, on any node. Transactions and share groups use them.

use super::backups::CutId;
use super::share_calls::{DeadLetterBatch, FoundOffset, LoadShareRequest, LoadedShare, StoreShareRequest};
use crate::ids::{PartitionId, ProducerId};
use crate::native::table::{choices, structures};
use crate::native::{DecodeError, Field, Reader};
use crate::transaction::{Marker, ProducerIdentity, TransactionNumber};
use crate::{LeaderEpoch, OffsetSpec, ProducerEpoch};

choices! {
    /// The request of an [`OwnerCall`].
    OwnerRequest {
        /// Goes to a coordinator. The response is [`OwnerResponse::Verified`].
        1: Verify(verify: VerifyRequest);
        /// Goes to a coordinator. The response is [`OwnerResponse::Resolved`].
        2: Resolve(resolve: ResolveRequest);
        /// Goes to the owner of participants. The response is [`OwnerResponse::Unmarked`].
        3: WriteMarkers(markers: MarkersRequest);
        /// Asks a coordinator for the transactional id of a producer. The response is [`OwnerResponse::Named`].
        4: Name(producer: ProducerId);
        /// Tells a coordinator to abort the open transaction of a producer. The response is [`OwnerResponse::Aborted`].
        5: Abort(producer: ProducerIdentity);
        /// Tells a coordinator to decide no commit. [`OwnerResponse::Held`] says that all commits have their markers.
        6: Hold(cut: CutId);
        /// Ends a hold. [`OwnerResponse::Held`] says that it has lasted until now.
        7: Release(cut: CutId);
        /// Goes to the coordinator of a share group. The response is [`OwnerResponse::ShareLoaded`].
        8: LoadShare(load: LoadShareRequest);
        /// Goes to the coordinator of a share group. [`OwnerResponse::ShareStored`] says that the state is durable.
        9: StoreShare(store: StoreShareRequest);
        /// Goes to the leader of any partition. The response is [`OwnerResponse::OffsetFound`].
        10: FindOffset(position: OffsetSpec);
        /// Goes to the leader of a partition for dead letters. [`OwnerResponse::Done`] says that they are durable.
        11: AppendDeadLetters(batch: DeadLetterBatch);
    }

    /// The response to an [`OwnerCall`].
    OwnerResponse {
        1: Verified(verified: Verified);
        /// Has an ongoing transaction; `None` if no transaction claims the range.
        2: Resolved(verification: Option<TransactionVerification>);
        /// Has the participants that have no durable marker yet.
        3: Unmarked(partitions: Vec<PartitionId>);
        4: Named(transactional_id: String);
        5: Aborted;
        6: Held;
        /// Has `None` if the group has no state in the partition (rule S6).
        7: ShareLoaded(loaded: Option<LoadedShare>);
        8: OffsetFound(found: FoundOffset);
        9: Done;
        /// Says whether the coordinator lacks the memory for a larger state (rule S13).
        10: ShareStored(is_tight: bool);
    }
}

structures! {
    /// A request, and the partition whose owner handles it.
    OwnerCall = "owner call" {
        to: PartitionId;
        request: OwnerRequest;
    }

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

impl OwnerResponse {
    /// Returns the bytes of the response.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out);
        out
    }

    /// Reads a response.
    ///
    /// # Errors
    /// The peer sent a malformed body.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new("owner response", bytes);
        let response = reader.read("response")?;
        reader.finish()?;
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outcome;
    use crate::native::testing::check_golden;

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
        let call = OwnerCall { to: PartitionId(1), request: OwnerRequest::WriteMarkers(markers) };
        let golden = "0100000000000000 03 \
            22000000 0200000000000000 0400 01 01 05000000 0300 06000000 01000000 0100000000000000";
        check_golden(&call, golden, OwnerCall::encode, OwnerCall::decode);
        let verified =
            Verified { verification: TransactionVerification { epoch: ProducerEpoch(3), number }, is_durable: true };
        let encode = |response: &OwnerResponse, out: &mut Vec<u8>| out.extend(response.encode());
        check_golden(&OwnerResponse::Verified(verified), "01 07000000 0300 05000000 01", encode, OwnerResponse::decode);
    }
}
