//! The bodies of the calls about transactions and share groups. Each type puts several bodies one after another, so
//! that one target covers all their decoders.

use ouzel_protocol::peer::{
    BatchBytes, FoundOffset, LoadShareRequest, LoadedShare, MarkersRequest, ResolveRequest, StoreShareRequest,
    TransactionVerification, Verified, VerifyRequest,
};
use ouzel_protocol::{OffsetSpec, PartitionId, ProducerIdentity};

pub(crate) type TransactionCalls = ((VerifyRequest, ResolveRequest), (MarkersRequest, ProducerIdentity));
pub(crate) type TransactionResponses = ((Verified, Option<TransactionVerification>), (Vec<PartitionId>, String));
pub(crate) type ShareCalls = ((LoadShareRequest, StoreShareRequest), (OffsetSpec, BatchBytes));
pub(crate) type ShareResponses = (Option<LoadedShare>, FoundOffset);
