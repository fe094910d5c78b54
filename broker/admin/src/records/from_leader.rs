//! Reads a partition of which this node has no replica, with a fetch to its leader.

use ouzel_broker::admin::{PartitionRef, ReadPart, ReadStart};
use ouzel_client::wire::Connection;
use ouzel_client::{Address, Client};
use ouzel_protocol::native::{FetchPartition, FetchRequest, FetchResult};
use ouzel_protocol::{ErrorCode, IsolationLevel, Offset, OffsetSpec};

use crate::limits::ADMIN_READ_BYTES_MAX;
use crate::remote::{CLIENT_TIMEOUT, Failure, RemoteClient};
use crate::responses::read_failure;

/// How long the leader may take to load records from the bucket.
const LOAD_WAIT_MS: u32 = 5_000;
const _: () = assert!((LOAD_WAIT_MS as u128) < CLIENT_TIMEOUT.as_millis());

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
    let mut request = FetchRequest { max_wait_ms: 0, min_bytes: 1, max_bytes, partitions, isolation };
    let is_pending = |result: &FetchResult| result.records.is_empty() && from < result.last_stable;
    let mut result = fetch(&connection, &request).await?;
    // The first fetch must not wait, because it may be at the end of the partition. For tiered records it only starts
    // the download, so it takes a second fetch to get them, or the reason why they cannot be read.
    if is_pending(&result) {
        request.max_wait_ms = LOAD_WAIT_MS;
        result = fetch(&connection, &request).await?;
    }
    if is_pending(&result) {
        let message = "the leader is still loading the records from the bucket or its disk; try again".to_owned();
        return Err(Failure { code: Some(ErrorCode::RequestTimedOut), message });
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

async fn fetch(connection: &Connection, request: &FetchRequest) -> Result<FetchResult, Failure> {
    let mut response = connection.fetch(request, CLIENT_TIMEOUT).await?;
    let result = response.partitions.pop().ok_or_else(|| refused(ErrorCode::Unknown))?;
    if result.error.is_none() { Ok(result) } else { Err(refused(result.error)) }
}

fn refused(error: ErrorCode) -> Failure {
    Failure { code: Some(error), message: read_failure(error) }
}
