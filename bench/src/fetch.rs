//! The loop that fetches from a broker. It keeps one request in flight for each group of partitions on its connection.
//! The sink decides which offsets to read, and checks the records. Runs on the generator's thread.

use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use ouzel_protocol::native::{Api, FetchPartition, FetchRequest, FetchResponse, request_frame};
use ouzel_protocol::{CorrelationId, ErrorCode, IsolationLevel, Offset, PartitionIndex, TopicId};
use ouzel_toolkit::wire::{FrameWriter, Wire, check_whole};

use crate::load::{Run, Worker};

/// Pause after a refused fetch, so that a sink that continues does not cause a busy loop.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);

/// The fetch requests of a worker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchSettings {
    /// The topic to read.
    pub(crate) topic_id: TopicId,
    /// Largest response, in bytes.
    pub(crate) bytes_max: u32,
    /// Time for which the broker may hold a request without records.
    pub(crate) wait_ms_max: u32,
}

/// A receiver of records, which also chooses the next offsets.
pub(crate) trait FetchSink {
    /// Returns the next offset to read of a partition, or `None` if it is finished.
    fn position(&mut self, partition: PartitionIndex) -> Option<Offset>;
    /// Receives the batches of a partition. The first batch may start before the position.
    fn receive(&mut self, partition: PartitionIndex, records: &[u8], sent: Instant, now: Instant) -> Result<()>;
    /// Handles an error code of the broker for one partition.
    fn refused(&mut self, partition: PartitionIndex, error: ErrorCode);
}

/// Fetches over one connection until the sink has finished all partitions.
pub(crate) async fn fetch_worker(
    run: Rc<Run>,
    (worker, wire): (Worker, Wire),
    settings: FetchSettings,
    sink: impl FetchSink,
) -> Result<()> {
    let address = worker.address.clone();
    fetch(run, worker, wire, settings, sink).await.with_context(|| format!("fetch from {address}"))
}

async fn fetch(
    run: Rc<Run>,
    worker: Worker,
    wire: Wire,
    settings: FetchSettings,
    mut sink: impl FetchSink,
) -> Result<()> {
    let Wire { mut reader, mut writer, .. } = wire;
    let groups_count = worker.in_flight.min(worker.partitions.len()).max(1);
    let groups: Vec<Vec<PartitionIndex>> = (0..groups_count)
        .map(|group| worker.partitions.iter().copied().skip(group).step_by(groups_count).collect())
        .collect();
    let mut sent_at = vec![Instant::now(); groups_count];
    let mut outstanding = 0;
    for (index, group) in groups.iter().enumerate() {
        sent_at[index] = Instant::now();
        outstanding += usize::from(request(&mut writer, settings, index, group, &mut sink).await?);
    }
    while outstanding > 0 {
        let Some((header, body)) = reader.next().await? else {
            bail!("the broker closed the connection with {outstanding} fetches outstanding");
        };
        let now = Instant::now();
        check_whole(&header, &body)?;
        if header.api != Api::Fetch {
            bail!("the broker responded to a fetch with {:?}", header.api);
        }
        let index = usize::try_from(header.correlation.0).unwrap_or(usize::MAX);
        let Some(group) = groups.get(index) else { bail!("the broker responded to an unknown request") };
        outstanding -= 1;
        run.alive(now);
        let mut is_refused = false;
        for result in FetchResponse::decode(body)?.partitions {
            if result.error != ErrorCode::None {
                is_refused = true;
                sink.refused(result.partition, result.error);
            }
            for records in &result.records {
                sink.receive(result.partition, records, sent_at[index], now)?;
            }
        }
        if is_refused {
            tokio::time::sleep(REFUSED_PAUSE).await;
        }
        sent_at[index] = Instant::now();
        outstanding += usize::from(request(&mut writer, settings, index, group, &mut sink).await?);
    }
    Ok(())
}

/// Sends the next request of a group. Returns `false` if the sink has finished all of its partitions.
async fn request(
    writer: &mut FrameWriter,
    settings: FetchSettings,
    index: usize,
    group: &[PartitionIndex],
    sink: &mut impl FetchSink,
) -> Result<bool> {
    let partitions: Vec<FetchPartition> = group
        .iter()
        .filter_map(|partition| {
            let offset = sink.position(*partition)?;
            Some(FetchPartition {
                topic_id: settings.topic_id,
                partition: *partition,
                offset,
                max_bytes: settings.bytes_max,
            })
        })
        .collect();
    if partitions.is_empty() {
        return Ok(false);
    }
    let request = FetchRequest {
        max_wait_ms: settings.wait_ms_max,
        min_bytes: 1,
        max_bytes: settings.bytes_max,
        partitions,
        isolation: IsolationLevel::ReadUncommitted,
    };
    let frame = request_frame(Api::Fetch, CorrelationId(index as u64), |out| request.encode(out));
    writer.send(vec![Bytes::from(frame)]).await?;
    Ok(true)
}
