//! Reads a partition of which this node has no replica, with a fetch to its leader.

use ouzel_broker::handle::{PartitionRef, ReadPart, ReadStart};
use ouzel_client::wire::Connection;
use ouzel_client::{Address, Client};
use ouzel_protocol::native::{FEATURE_TRANSACTIONS, FetchPartition, FetchRequest};
use ouzel_protocol::{ErrorCode, IsolationLevel, Offset, OffsetSpec};

use crate::limits::ADMIN_READ_BYTES_MAX;
use crate::remote::{CLIENT_TIMEOUT, Failure, RemoteClient};

/// Reads whole batches from the native listener at `address`, up to [`ADMIN_READ_BYTES_MAX`] unless the first is
/// larger.
pub(super) async fn read(
    remote: &RemoteClient<'_>,
    client: &Client,
    address: &str,
    topic: &str,
    at: PartitionRef,
    from: ReadStart,
    isolation: IsolationLevel,
) -> Result<ReadPart, Failure> {
    let PartitionRef { topic_id, partition } = at;
    let found = |spec: OffsetSpec| async move {
        let (admin, wanted) = (client.admin(), [(partition, spec)]);
        let offsets = match (isolation, spec) {
            (IsolationLevel::ReadCommitted, OffsetSpec::Latest) => admin.stable_offsets(topic, &wanted).await?,
            _ => admin.list_offsets(topic, &wanted).await?,
        };
        offsets.first().copied().ok_or_else(|| refused(ErrorCode::Unknown))
    };
    let from = match from {
        ReadStart::Offset(offset) => offset,
        ReadStart::At(spec) => found(spec).await?,
        ReadStart::Last(count) => {
            Offset(found(OffsetSpec::Latest).await?.0.saturating_sub(count)).max(found(OffsetSpec::Earliest).await?)
        }
    };
    let max_bytes = ADMIN_READ_BYTES_MAX as u32;
    let partitions = vec![FetchPartition { topic_id, partition, offset: from, max_bytes }];
    let connection = Connection::connect(Address::parse(address)?, &remote.config()).await?;
    // An older node has no transactions.
    let has_transactions = connection.hello().features & FEATURE_TRANSACTIONS != 0;
    let isolation = if has_transactions { isolation } else { IsolationLevel::ReadUncommitted };
    let request = FetchRequest { max_wait_ms: 0, min_bytes: 0, max_bytes, partitions, isolation };
    let result = connection
        .fetch(&request, CLIENT_TIMEOUT)
        .await?
        .partitions
        .pop()
        .ok_or_else(|| refused(ErrorCode::Unknown))?;
    if result.error != ErrorCode::None {
        return Err(refused(result.error));
    }
    Ok(ReadPart {
        from,
        log_start: result.log_start,
        high_watermark: result.high_watermark,
        last_stable: result.last_stable,
        records: result.records.to_vec(),
        aborted: result.aborted,
    })
}

fn refused(error: ErrorCode) -> Failure {
    Failure { code: Some(error), message: error.sentence().to_owned() }
}
