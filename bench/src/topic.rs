//! The topic of a run, created or found, and the connections to the owners of its partitions. This module plans the
//! connections and never sends a record. Runs on the generator's thread before and after the load.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use ouzel_client::{Address, Admin, Durability, ErrorCode, NewTopic, Offset, OffsetSpec, PartitionIndex, TopicId};
use ouzel_toolkit::kafka::DURABILITY_KEY;

use crate::args::LoadArgs;
use crate::load::Worker;

/// A topic with the addresses of its partitions.
#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) topic_id: TopicId,
    pub(crate) durability: String,
    /// The partitions, each with the address of the shard that owns it.
    pub(crate) partitions: Vec<(PartitionIndex, String)>,
    pub(crate) shards: u16,
    /// Whether the run created the topic and must delete it.
    pub(crate) is_temporary: bool,
}

impl Topic {
    /// Finds the topic, or creates it. Fails if an existing topic has another durability level than requested.
    pub(crate) async fn open(admin: &Admin, args: &LoadArgs) -> Result<Topic> {
        if args.embedded && args.durability == Some(Durability::Replicated) {
            bail!("--durability replicated has no effect on a single node; use --bootstrap to measure a cluster");
        }

        let is_temporary = args.topic.is_none();
        let name = args.topic.clone().unwrap_or_else(temporary_name);
        create(admin, &name, args).await?;
        let described = admin.describe_topic(&name).await?;
        // A user without the permission DescribeConfigs sees no settings.
        let unlisted = if described.configs.is_empty() { "unknown".to_owned() } else { Durability::Disk.to_string() };
        let durability = described
            .configs
            .iter()
            .find(|(key, _, _)| key == DURABILITY_KEY)
            .map_or(unlisted, |(_, value, _)| value.clone());
        if let Some(wanted) = args.durability
            && wanted.to_string() != durability
        {
            bail!(
                "topic {name} has durability {durability}, not {wanted}; alter it with \
                 `ouzel topic alter {name} --config {DURABILITY_KEY}={wanted}` or use another topic"
            );
        }
        let (topic_id, partitions, shards) = locate(admin, &name).await?;
        Ok(Topic { name, topic_id, durability, partitions, shards, is_temporary })
    }

    /// Requests the addresses of the partitions again, because the ports change with a restart.
    pub(crate) async fn relocate(&mut self, admin: &Admin) -> Result<()> {
        let (_, partitions, shards) = locate(admin, &self.name).await?;
        self.partitions = partitions;
        self.shards = shards;
        Ok(())
    }

    /// Deletes the topic if the run created it.
    pub(crate) async fn clean_up(&self, admin: &Admin) -> Result<()> {
        if self.is_temporary {
            admin.delete_topic(&self.name).await?;
        }
        Ok(())
    }

    /// Returns an offset of every partition, for example the earliest, as `at` says.
    pub(crate) async fn offsets(&self, admin: &Admin, at: OffsetSpec) -> Result<BTreeMap<PartitionIndex, Offset>> {
        let wanted: Vec<_> = self.partitions.iter().map(|(partition, _)| (*partition, at)).collect();
        let offsets = admin.list_offsets(&self.name, &wanted).await?;
        Ok(wanted.into_iter().map(|(partition, _)| partition).zip(offsets).collect())
    }

    /// Plans the connections. Spreads `connections` over the shards that own partitions, the partitions of a shard over
    /// its connections, and `in_flight` over all connections. With `is_exclusive`, each partition uses only one
    /// connection, so that its order is kept. There are then at most as many connections as partitions.
    pub(crate) fn workers(&self, connections: usize, in_flight: usize, is_exclusive: bool) -> Vec<Worker> {
        let mut by_shard: BTreeMap<&str, Vec<PartitionIndex>> = BTreeMap::new();
        for (partition, address) in &self.partitions {
            by_shard.entry(address).or_default().push(*partition);
        }
        let shards = by_shard.len().max(1);
        let mut workers = Vec::new();
        for (index, (address, partitions)) in by_shard.into_iter().enumerate() {
            let share = (connections / shards + usize::from(index < connections % shards)).max(1);
            let count = if is_exclusive { share.min(partitions.len()) } else { share };
            for worker in 0..count {
                let mine = if partitions.len() < count {
                    partitions.clone()
                } else {
                    partitions.iter().copied().skip(worker).step_by(count).collect()
                };
                workers.push(Worker { address: address.to_string(), partitions: mine, in_flight: 0 });
            }
        }
        let count = workers.len().max(1);
        for (index, worker) in workers.iter_mut().enumerate() {
            worker.in_flight = (in_flight / count + usize::from(index < in_flight % count)).max(1);
        }
        workers
    }
}

async fn create(admin: &Admin, name: &str, args: &LoadArgs) -> Result<()> {
    let mut topic = NewTopic::named(name).partitions(args.partitions);
    if let Some(level) = args.durability {
        topic = topic.config(DURABILITY_KEY, level.to_string());
    }
    // A user that cannot create topics may still use one that exists.
    let may_exist = |code| matches!(code, Some(ErrorCode::TopicAlreadyExists | ErrorCode::TopicAuthorizationFailed));
    match admin.create_topic(topic).await {
        Err(error) if args.topic.is_none() || !may_exist(error.code()) => {
            Err(error).context("cannot create the benchmark topic")
        }
        _ => Ok(()),
    }
}

type TopicLocation = (TopicId, Vec<(PartitionIndex, String)>, u16);

/// Returns the id of a topic, the address that serves each partition, and the number of shards.
pub(crate) async fn locate(admin: &Admin, name: &str) -> Result<TopicLocation> {
    let response = admin.metadata(Some(vec![name.to_string()])).await?;
    let topic = response.topics.iter().find(|topic| topic.name == name).context("the response omits the topic")?;
    if topic.error != ErrorCode::None {
        bail!("cannot find topic {name}: {}", topic.error);
    }
    let mut partitions = Vec::with_capacity(topic.partitions.len());
    for partition in &topic.partitions {
        let node = response
            .nodes
            .iter()
            .find(|node| Some(node.node) == partition.leader)
            .with_context(|| format!("{name}-{} has no leader", partition.index))?;
        let port = node.shard_ports.get(usize::from(partition.shard.0)).copied().unwrap_or(node.port);
        partitions.push((partition.index, Address::new(node.host.as_str(), port).to_string()));
    }
    let shards = response.nodes.iter().map(|node| node.shard_ports.len()).sum::<usize>();
    Ok((topic.topic_id, partitions, u16::try_from(shards).unwrap_or(u16::MAX).max(1)))
}

/// Returns a new name for a topic that the run deletes afterwards.
pub(crate) fn temporary_name() -> String {
    format!("bench-{}-{:08x}", std::process::id(), rand::random::<u32>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(partitions: u32, shards: u32) -> Topic {
        Topic {
            name: "t".to_string(),
            topic_id: TopicId(1),
            durability: "disk".to_string(),
            partitions: (0..partitions).map(|index| (PartitionIndex(index), format!("h:{}", index % shards))).collect(),
            shards: u16::try_from(shards).expect("few"),
            is_temporary: true,
        }
    }

    #[test]
    fn every_partition_is_on_exactly_one_exclusive_worker_at_its_own_shard() {
        for (partitions, shards, connections) in [(1, 1, 8), (16, 2, 4), (5, 3, 7), (1024, 4, 4), (3, 3, 1)] {
            let topic = topic(partitions, shards);
            let workers = topic.workers(connections, 256, true);
            let mut seen: Vec<u32> = Vec::new();
            for worker in &workers {
                assert!(!worker.partitions.is_empty());
                for partition in &worker.partitions {
                    assert_eq!(worker.address, topic.partitions[partition.0 as usize].1);
                    seen.push(partition.0);
                }
            }
            seen.sort_unstable();
            assert_eq!(seen, (0..partitions).collect::<Vec<_>>());
        }
    }

    #[test]
    fn the_total_of_requests_in_flight_does_not_depend_on_the_partitions() {
        for (partitions, shards, connections) in [(1, 1, 4), (1024, 2, 4), (7, 2, 6)] {
            let workers = topic(partitions, shards).workers(connections, 256, false);
            assert_eq!(workers.len(), connections);
            assert_eq!(workers.iter().map(|worker| worker.in_flight).sum::<usize>(), 256);
        }
    }
}
