//! The topics of a verification run, the addresses of their partitions, and the functions that read all records. It
//! never sends a batch. On tokio.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use ouzel_client::{Address, Admin, Client, ClientSecurity, NewTopic, OffsetSpec};
use ouzel_protocol::native::{Api, FetchPartition, FetchRequest, FetchResponse};
use ouzel_protocol::{Durability, IsolationLevel, LeaderEpoch, Offset, PartitionIndex, TopicId};
use ouzel_toolkit::kafka::DURABILITY_KEY;
use ouzel_toolkit::wire::{Wire, client_config};
use parking_lot::Mutex;

use super::ledger::{Ledger, Loss, LostRecords, Violation};
use super::load::for_each_record;

/// The topics, one for each durability level.
pub(super) const TOPICS: [(&str, Durability); 2] =
    [("verify-disk", Durability::Disk), ("verify-written", Durability::Written)];
/// Number of partitions in each of the topics.
const PARTITIONS: u32 = 6;
/// Largest batch of these topics. It is enough for the largest batch of `content`, and for a quarter of the smallest
/// journal.
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Flush interval of the topics. It is set explicitly, because it limits the loss in a power cut at level `written`.
pub(super) const FLUSH_INTERVAL: Duration = Duration::from_millis(20);
/// Size of a segment. It is small, so that a reader crosses from one segment to the next.
const SEGMENT_BYTES: usize = 8 * 1024 * 1024;
/// Bytes that one fetch of a pass requests.
const PASS_FETCH_BYTES: u32 = 4 * 1024 * 1024;
/// Time for which such a fetch waits for the bucket.
const PASS_FETCH_WAIT_MS: u32 = 10_000;

/// A partition, as the running broker reports it.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) name: String,
    pub(super) topic_id: TopicId,
    pub(super) partition: PartitionIndex,
    pub(super) leader_epoch: LeaderEpoch,
    /// Address of the shard that owns the partition.
    pub(super) address: String,
}

/// The addresses of all partitions. The order is the same in every run: by topic, then by index.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) bootstrap: String,
    /// TLS and the login of all connections.
    pub(super) security: ClientSecurity,
    pub(super) partitions: Vec<Target>,
}

/// Returns the names and durability levels of all partitions, in the order of [`Layout::partitions`].
pub(super) fn partition_names() -> Vec<(String, Durability)> {
    let of_topic = |(topic, durability)| (0..PARTITIONS).map(move |index| (format!("{topic}/{index}"), durability));
    TOPICS.into_iter().flat_map(of_topic).collect()
}

/// Creates the topics, with further settings.
pub(super) async fn create_topics(bootstrap: &str, security: &ClientSecurity, configs: &[(&str, &str)]) -> Result<()> {
    let admin = Client::connect(bootstrap, client_config(security)).await?.admin();
    for (name, durability) in TOPICS {
        let topic = NewTopic::named(name)
            .partitions(PARTITIONS)
            .config(DURABILITY_KEY, durability.to_string())
            .config("ouzel.flush.interval.ms", FLUSH_INTERVAL.as_millis().to_string())
            .config("max.message.bytes", BATCH_BYTES_MAX.to_string())
            // The timestamps of the records are years old, and the ledger expects every record.
            .config("retention.ms", "-1")
            .config("segment.bytes", SEGMENT_BYTES.to_string());
        admin.create_topic(configs.iter().fold(topic, |topic, (key, value)| topic.config(*key, *value))).await?;
    }
    Ok(())
}

/// Requests the addresses of all partitions. Fails if a topic, a partition or a leader is missing.
pub(super) async fn discover(bootstrap: &str, security: &ClientSecurity) -> Result<Layout> {
    let admin = Client::connect(bootstrap, client_config(security)).await?.admin();
    let response = admin.metadata(Some(TOPICS.iter().map(|(topic, _)| (*topic).to_owned()).collect())).await?;
    let mut partitions = Vec::new();
    for (topic, _) in TOPICS {
        let info = response.topics.iter().find(|info| info.name == topic && info.error.is_none());
        let info = info.ok_or_else(|| Violation(format!("topic {topic} is gone")))?;
        for index in (0..PARTITIONS).map(PartitionIndex) {
            let name = format!("{topic}/{index}");
            let metadata = info.partitions.iter().find(|metadata| metadata.index == index);
            let metadata = metadata.ok_or_else(|| Violation(format!("partition {name} is gone")))?;
            let leader = metadata.leader.ok_or_else(|| Violation(format!("partition {name} has no leader")))?;
            let node =
                response.nodes.iter().find(|node| node.node == leader).context("metadata names an unknown leader")?;
            let port =
                node.shard_ports.get(usize::from(metadata.shard.0)).context("metadata names an unknown shard")?;
            partitions.push(Target {
                name,
                topic_id: info.topic_id,
                partition: index,
                leader_epoch: metadata.leader_epoch,
                address: Address::new(node.host.as_str(), *port).to_string(),
            });
        }
    }
    Ok(Layout { bootstrap: bootstrap.to_owned(), security: security.clone(), partitions })
}

/// Reads every partition from its log start to its high watermark, from the shard that owns it, and compares the
/// records with the ledger. `loss` says which records may be missing. Nothing may be produced meanwhile. Returns the
/// high watermarks and the missing records. The error is a [`Violation`] if a rule of the ledger is broken.
pub(super) async fn check_everything(
    layout: &Layout,
    ledger: &Mutex<Ledger>,
    loss: Loss,
) -> Result<(Vec<Offset>, LostRecords)> {
    let admin = Client::connect(layout.bootstrap.as_str(), client_config(&layout.security)).await?.admin();
    let mut wires: HashMap<&str, Wire> = HashMap::new();
    let mut ends = Vec::new();
    ledger.lock().begin_pass();
    for (partition_index, target) in layout.partitions.iter().enumerate() {
        let address = target.address.as_str();
        if !wires.contains_key(address) {
            wires.insert(address, Wire::connect(address, &layout.security).await?);
        }
        let wire = wires.get_mut(address).context("it was opened above")?;
        let start = list_offset(&admin, target, OffsetSpec::Earliest).await?;
        ensure!(
            start == Offset::ZERO,
            Violation(format!("{}: the log starts at {start}, but nothing was deleted", target.name))
        );
        let end = list_offset(&admin, target, OffsetSpec::Latest).await?;
        let mut position = start;
        while position < end {
            let before = position;
            let (pieces, high_watermark) = fetch(wire, target, position).await?;
            ensure!(
                high_watermark == end,
                Violation(format!(
                    "{}: the high watermark moved from {end} to {high_watermark} without load",
                    target.name
                ))
            );
            for_each_record(&pieces, |epoch, record| {
                // The first batch may start before the requested offset.
                if record.offset < position {
                    return Ok(());
                }
                position = record.offset.next();
                ledger.lock().passed(partition_index, epoch, record)
            })?;
            if position == before {
                bail!(Violation(format!(
                    "{}: nothing can be read at offset {position}, the high watermark is {end}",
                    target.name
                )));
            }
        }
        ends.push(end);
    }
    let lost = ledger.lock().end_pass(&ends, loss)?;
    Ok((ends, lost))
}

/// Reads the start of every partition that is not empty. Others may produce meanwhile.
pub(super) async fn read_starts(layout: &Layout, ledger: &Mutex<Ledger>) -> Result<()> {
    for (partition_index, target) in layout.partitions.iter().enumerate() {
        let mut wire = Wire::connect(&target.address, &layout.security).await?;
        let (pieces, high_watermark) = fetch(&mut wire, target, Offset::ZERO).await?;
        let mut count = 0;
        for_each_record(&pieces, |epoch, record| {
            count += 1;
            ledger.lock().observed(partition_index, epoch, record)
        })?;
        ensure!(
            count > 0 || high_watermark == Offset::ZERO,
            Violation(format!(
                "{}: nothing can be read at offset 0, the high watermark is {high_watermark}",
                target.name
            ))
        );
    }
    Ok(())
}

async fn list_offset(admin: &Admin, target: &Target, at: OffsetSpec) -> Result<Offset> {
    let (topic, _) = target.name.split_once('/').context("the name of a partition has that of its topic")?;
    match admin.list_offsets(topic, &[(target.partition, at)]).await {
        Ok(offsets) => offsets.first().copied().context("an empty response to a request for offsets"),
        Err(error) if error.code().is_some() => bail!(Violation(format!("{}: no offsets: {error}", target.name))),
        Err(error) => Err(error.into()),
    }
}

async fn fetch(wire: &mut Wire, target: &Target, offset: Offset) -> Result<(Vec<bytes::Bytes>, Offset)> {
    let partition_request =
        FetchPartition { topic_id: target.topic_id, partition: target.partition, offset, max_bytes: PASS_FETCH_BYTES };
    let request = FetchRequest {
        max_wait_ms: PASS_FETCH_WAIT_MS,
        min_bytes: 1,
        max_bytes: PASS_FETCH_BYTES,
        partitions: vec![partition_request],
        isolation: IsolationLevel::ReadUncommitted,
    };
    let mut response = FetchResponse::decode(wire.call(Api::Fetch, |out| request.encode(out)).await?)?;
    let result = response.partitions.pop().ok_or_else(|| anyhow!("an empty response to a fetch"))?;
    ensure!(
        result.error.is_none(),
        Violation(format!("{}: cannot read at offset {offset}: {}", target.name, result.error))
    );
    Ok((result.records, result.high_watermark))
}
