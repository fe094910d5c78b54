//! The load on a serving node: producers with several batches in flight, readers, tailing readers, and concurrent tasks
//! that change topics and move log starts. The ledger gets every result, and decides whether promises
//! are kept.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::{Command, MetadataImage};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{Durability, Offset, ProducerEpoch, ProducerId, ProducerStamp, TopicId, patched_prefix};
use ouzel_runtime::sync::Semaphore;
use ouzel_storage::{Proof, Retention, StorageError};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::ledger::ObservedBatch;
use crate::node::{Node, OpenPartition, parse};
use crate::payload;
use crate::plan::IncarnationPlan;

/// The load of one incarnation.
pub(crate) struct Load {
    node: Rc<Node>,
    plan: IncarnationPlan,
    batches_left: Cell<u32>,
    changes_left: Cell<u32>,
    /// Number of tasks that still make changes.
    changers: Cell<u32>,
}

impl Load {
    /// Runs the load to its end: every batch is sent and has a response, and every change is made.
    pub(crate) async fn run(node: Rc<Node>, plan: IncarnationPlan) {
        let shard = node.shard.clone();
        let load = Rc::new(Load {
            node,
            plan,
            batches_left: Cell::new(plan.batches),
            changes_left: Cell::new(plan.changes),
            changers: Cell::new(plan.changers),
        });
        let mut rng = SmallRng::seed_from_u64(plan.seed);
        let mut tasks = Vec::new();
        for number in 0..plan.changers {
            let changer = load.clone();
            let changer_rng = fork(&mut rng);
            tasks.push(shard.spawn(async move { changer.change(number == 0, changer_rng).await }));
        }
        for number in 0..u64::from(plan.producers) {
            let producer = load.clone();
            let producer_rng = fork(&mut rng);
            tasks.push(shard.spawn(async move { producer.produce(ProducerId(number), producer_rng).await }));
        }
        let mut readers = Vec::new();
        for _ in 0..plan.readers {
            let reader = load.clone();
            let reader_rng = fork(&mut rng);
            readers.push(shard.spawn(async move { reader.read(reader_rng).await }));
            let tailer = load.clone();
            let tailer_rng = fork(&mut rng);
            readers.push(shard.spawn(async move { tailer.tail(tailer_rng).await }));
        }
        for task in tasks {
            let _ = task.join().await;
        }
        for reader in readers {
            reader.cancel();
        }
    }

    fn failed(&self) -> bool {
        self.node.world.ledger.borrow().violation().is_some()
    }

    fn violate(&self, what: String) {
        self.node.world.violate(what);
    }

    fn pick(&self, rng: &mut SmallRng) -> Option<Rc<OpenPartition>> {
        let open = self.node.open.borrow();
        let index = rng.random_range(0..open.len().max(1));
        open.values().nth(index).cloned()
    }

    async fn produce(self: &Rc<Self>, producer: ProducerId, mut rng: SmallRng) {
        let permits = Semaphore::new(self.plan.in_flight);
        while self.batches_left.get() > 0 && !self.failed() {
            if self.plan.pause_us_max > 0 {
                self.pause(&mut rng, self.plan.pause_us_max).await;
            }
            let Some(open) = self.pick(&mut rng) else {
                if self.changers.get() == 0 {
                    return;
                }
                self.pause(&mut rng, 1_000).await;
                continue;
            };
            let permit = permits.acquire(1).await;
            let world = &self.node.world;
            let bytes = world.plan.batch_bytes(&mut rng);
            let records = rng.random_range(1..=40);
            let reservation = match open.store.reserve(bytes).await {
                Ok(reservation) => reservation,
                Err(error) if self.node.world.excuses(&error) => {
                    self.refused(&mut rng, &error).await;
                    continue;
                }
                Err(error) => return self.violate(format!("reserve of {bytes} bytes failed: {error}")),
            };
            if open.gone.get() {
                drop(reservation);
                if self.changers.get() == 0 {
                    // A failing disk has stopped a change of this partition in the middle. Only a restart opens the
                    // partition again.
                    self.batches_left.set(self.batches_left.get().saturating_sub(1));
                }
                self.pause(&mut rng, 300).await;
                continue;
            }
            self.batches_left.set(self.batches_left.get().saturating_sub(1));
            let id = world.ledger.borrow_mut().next_id();
            let stamp = rng.random_bool(0.7).then(|| open.stamp(producer, records));
            let (header, batch) = payload::build(id, open.partition, stamp, records, bytes);
            let epoch = open.epoch;
            let appended = match open.store.append(reservation, open.partition, epoch, &header, &batch) {
                Ok(appended) => appended,
                Err(error) if self.node.world.excuses(&error) => {
                    self.refused(&mut rng, &error).await;
                    continue;
                }
                Err(error) => return self.violate(format!("append failed: {error}")),
            };
            let base = appended.base_offset;
            // The stored batch differs from the sent one only in its first 16 bytes, and the hash leaves these out.
            debug_assert_eq!(patched_prefix(&header, base, epoch).len(), 16);
            let seen = ObservedBatch { base, end: appended.last_offset.next(), epoch, id, hash: payload::hash(&batch) };
            if seen.end.0 - base.0 != u64::from(records) {
                self.violate(format!("{records} records were given offsets {base}..{}", seen.end));
            }
            world.ledger.borrow_mut().appended(open.partition, seen);
            let load = self.clone();
            let ack = appended.ack;
            let requested = open.config.borrow().durability;
            self.node.shard.spawn(async move {
                load.settle(&open, &seen, requested, ack.await);
                drop(permit);
            });
        }
        // Waits until all batches have a response: then every permit is back.
        drop(permits.acquire(self.plan.in_flight).await);
    }

    /// Handles a batch that a failing disk refused. If the disk is full but may get space again, waits and does not
    /// count the batch. Otherwise counts it and goes on, because another shard may still work.
    async fn refused(&self, rng: &mut SmallRng, error: &StorageError) {
        if matches!(error, StorageError::DiskFull { .. }) && !self.node.world.disk_stays_full.get() {
            return self.pause(rng, 1_000_000).await;
        }
        self.batches_left.set(self.batches_left.get().saturating_sub(1));
    }

    fn settle(
        &self,
        open: &OpenPartition,
        seen: &ObservedBatch,
        requested: Durability,
        ack: Result<Durability, StorageError>,
    ) {
        self.node.world.note_stats(open.shard_index, open.store.stats());
        match ack {
            Ok(level) => {
                if requested == Durability::Disk
                    && level == Durability::Written
                    && open.config.borrow().durability == requested
                {
                    self.violate(format!("partition {}: asked for disk, acknowledged at written", open.partition));
                }
                let visible = open.visible();
                let mut ledger = self.node.world.ledger.borrow_mut();
                ledger.acked(open.partition, seen.base, seen.id, level, visible);
            }
            // A drop may overtake an acknowledgement.
            Err(_) if open.gone.get() => {}
            Err(error) if self.node.world.excuses(&error) => {}
            Err(error) => self.violate(format!("partition {}: batch at {} failed: {error}", open.partition, seen.base)),
        }
    }

    async fn read(self: &Rc<Self>, mut rng: SmallRng) {
        while !self.failed() {
            self.pause(&mut rng, 5_000).await;
            let Some(open) = self.pick(&mut rng) else { continue };
            let start = open.log_start();
            let end = open.visible();
            if start < end && !open.gone.get() {
                let from = Offset(rng.random_range(start.0..end.0));
                let bytes = rng.random_range(1..200_000);
                self.read_at(&open, from, bytes).await;
            }
        }
    }

    async fn tail(self: &Rc<Self>, mut rng: SmallRng) {
        while !self.failed() {
            self.pause(&mut rng, 2_000).await;
            let Some(open) = self.pick(&mut rng) else { continue };
            if open.gone.get() {
                continue;
            }
            let from = open.visible();
            open.store.wait_durable(open.partition, from).await;
            if !open.gone.get() && open.visible() > from {
                self.read_at(&open, from, rng.random_range(1..100_000)).await;
            }
        }
    }

    async fn read_at(&self, open: &OpenPartition, from: Offset, bytes_max: usize) {
        let id = open.partition;
        let visible = open.visible();
        let expected = self.node.world.ledger.borrow_mut().expect(id, from, visible);
        let plan = match open.store.plan_read(id, from, bytes_max, true) {
            Ok(plan) => plan,
            Err(error) => {
                return self.violate(format!("partition {id}: plan at {from}, visible to {visible}: {error}"));
            }
        };
        let read = match bytes_max % 2 {
            0 => open.store.read(plan).await,
            _ => open.store.fetch(id, from, bytes_max, true).await,
        };
        match read {
            Ok(parts) => match parse(&parts) {
                Ok(seen) => self.node.world.ledger.borrow_mut().shown(id, from, &expected, &seen),
                Err(what) => self.violate(format!("partition {id}: read at {from}: {what}")),
            },
            Err(error) => {
                // A new log start or a drop may remove the planned batches. Then the store may refuse the read.
                let overtaken = self.node.world.ledger.borrow().overtaken(id, &expected);
                if !overtaken && !self.node.world.excuses(&error) {
                    self.violate(format!("partition {id}: read at {from}: {error}"));
                }
            }
        }
    }

    /// Makes changes until none is left. The first of these tasks also creates the first topics, so that producers have
    /// a destination.
    async fn change(self: &Rc<Self>, is_first: bool, mut rng: SmallRng) {
        let mut result = Ok(());
        let planned = self.node.world.plan.topics as usize;
        let present = self.node.image.borrow().topics().count();
        for _ in present..planned {
            if is_first && result.is_ok() {
                result = self.create_topic(&mut rng).await;
            }
        }
        while self.changes_left.get() > 0 && result.is_ok() && !self.failed() {
            self.changes_left.set(self.changes_left.get() - 1);
            self.pause(&mut rng, 20_000).await;
            result = match rng.random_range(0..8u32) {
                0 => self.create_topic(&mut rng).await,
                1 => self.drop_topic(&mut rng).await,
                2 => self.alter_topic(&mut rng).await,
                3..=5 => match self.pick(&mut rng) {
                    Some(open) => self.move_log_start(&open, &mut rng).await,
                    None => Ok(()),
                },
                _ => self.move_all_log_starts(&mut rng).await,
            };
        }
        match result {
            // After an error of a failing disk, the task gives up. Damage is never excused.
            Err(what) if !self.node.world.disk_fails.get() || what.contains("corrupt") => self.violate(what),
            _ => {}
        }
        self.changers.set(self.changers.get() - 1);
    }

    async fn create_topic(&self, rng: &mut SmallRng) -> Result<(), String> {
        let world = &self.node.world;
        let most = world.plan.partitions_max;
        let capacity = most.saturating_sub(self.node.open.borrow().len());
        if capacity == 0 {
            return Ok(());
        }
        let number = world.next_topic.get();
        world.next_topic.set(number + 1);
        let name = format!("topic-{number}");
        let level = if rng.random_range(0..8) < world.plan.written_of_8 { "written" } else { "disk" };
        let command = Command::CreateTopic {
            name: name.clone(),
            topic_id: TopicId(u128::from(number) + 1),
            partitions: rng.random_range(1..=most / 4).min(capacity) as u32,
            replication_factor: 1,
            configs: vec![("ouzel.durability".to_owned(), level.to_owned())],
            holder: Holder::UNKNOWN,
        };
        let image = self.node.commit(command).await?;
        self.open_new(&image, &name)
    }

    fn open_new(&self, image: &MetadataImage, name: &str) -> Result<(), String> {
        let topic = image.topic_named(name).ok_or("a topic that was created is not there")?;
        for partition in &topic.partitions {
            let config = self.node.world.partition_config(&topic.config);
            let store = &self.node.stores[usize::from(partition.shard.0)];
            store.open_partition(partition.partition_id, config);
            self.node.adopt(name, partition, &topic.config);
        }
        Ok(())
    }

    async fn drop_topic(&self, rng: &mut SmallRng) -> Result<(), String> {
        let Some(open) = self.pick(rng) else { return Ok(()) };
        self.node.drop_topic(&open.topic).await
    }

    async fn alter_topic(&self, rng: &mut SmallRng) -> Result<(), String> {
        let Some(open) = self.pick(rng) else { return Ok(()) };
        let level = if rng.random_bool(0.5) { "written" } else { "disk" };
        let command = Command::AlterTopic {
            name: open.topic.clone(),
            partitions: None,
            configs: vec![("ouzel.durability".to_owned(), Some(level.to_owned()))],
        };
        let image = match self.node.commit(command).await {
            // The topic was dropped meanwhile.
            Err(_) if open.gone.get() => return Ok(()),
            altered => altered?,
        };
        let topic = image.topic_named(&open.topic).ok_or("a topic that was altered is not there")?;
        let all: Vec<Rc<OpenPartition>> = self.node.open.borrow().values().cloned().collect();
        for open in all.iter().filter(|open| open.topic == topic.name) {
            let config = self.node.world.partition_config(&topic.config);
            open.store.set_config(open.partition, config.clone()).map_err(|error| error.to_string())?;
            *open.config.borrow_mut() = config;
        }
        Ok(())
    }

    /// Moves the log starts of all partitions at once, as one DeleteRecords request does.
    async fn move_all_log_starts(self: &Rc<Self>, rng: &mut SmallRng) -> Result<(), String> {
        let all: Vec<Rc<OpenPartition>> = self.node.open.borrow().values().cloned().collect();
        let failure: Rc<RefCell<Option<String>>> = Rc::default();
        let moves = all.into_iter().map(|open| {
            let load = self.clone();
            let failure = failure.clone();
            let mut rng = fork(rng);
            self.node.shard.spawn(async move {
                if let Err(what) = load.move_log_start(&open, &mut rng).await {
                    failure.borrow_mut().get_or_insert(what);
                }
            })
        });
        for moved in moves.collect::<Vec<_>>() {
            moved.join().await;
        }
        failure.take().map_or(Ok(()), Err)
    }

    /// Moves the log start of a partition: to a random offset, or as far as retention requires.
    async fn move_log_start(&self, open: &OpenPartition, rng: &mut SmallRng) -> Result<(), String> {
        if open.gone.get() {
            return Ok(());
        }
        let id = open.partition;
        let start = open.log_start();
        let end = open.visible();
        let retention = rng.random_bool(0.3).then(|| Retention {
            bytes_max: Some(rng.random_range(0..4 * self.node.world.plan.segment_bytes)),
            age_ms_max: rng.random_bool(0.3).then_some(0),
            ..Retention::KEEP_ALL
        });
        let to = if retention.is_some() { end } else { Offset(rng.random_range(start.0..=end.0)) };
        self.node.world.ledger.borrow_mut().moving_log_start(id, to);
        open.moves.set(open.moves.get() + 1);
        let moved = match retention {
            Some(retention) => open.store.expire(id, retention).await,
            None => open.store.advance_log_start(id, to).await.map(|_| to),
        };
        let moved = match moved {
            // The partition was dropped meanwhile.
            Err(StorageError::UnknownPartition { .. }) if open.gone.get() => return Ok(()),
            moved => moved.map_err(|error| format!("log start of partition {id} to {to}: {error}"))?,
        };
        open.moves.set(open.moves.get() - 1);
        let mut ledger = self.node.world.ledger.borrow_mut();
        ledger.moved_log_start(id, moved);
        if open.moves.get() == 0 {
            ledger.log_start_stays(id);
        }
        Ok(())
    }

    async fn pause(&self, rng: &mut SmallRng, us_max: u64) {
        self.node.shard.sleep(Duration::from_micros(rng.random_range(1..=us_max))).await;
    }
}

impl Node {
    /// Deletes a topic, and its partitions with their files.
    pub(crate) async fn drop_topic(&self, name: &str) -> Result<(), String> {
        let going: Vec<Rc<OpenPartition>> = {
            let mut all = self.open.borrow_mut();
            let going: Vec<_> = all.values().filter(|open| open.topic == name).cloned().collect();
            all.retain(|_, open| open.topic != name);
            going
        };
        if going.is_empty() {
            // Another task has already dropped the topic.
            return Ok(());
        }
        for open in &going {
            open.gone.set(true);
            self.world.ledger.borrow_mut().dropping(open.partition);
        }
        self.commit(Command::DeleteTopic { name: name.to_owned() }).await?;
        for open in &going {
            self.world.ledger.borrow_mut().dropped(open.partition);
            let dropped = open.store.drop_partition(open.partition, Proof::Deleted).await;
            dropped.map_err(|error| format!("drop of partition {}: {error}", open.partition))?;
        }
        Ok(())
    }
}

impl OpenPartition {
    /// Returns the stamp for a producer's next batch. The batch must be sent, because its sequences are taken now.
    fn stamp(&self, id: ProducerId, records: u32) -> ProducerStamp {
        let mut sequences = self.sequences.borrow_mut();
        let next = sequences.entry(id).or_default();
        let base_sequence = std::mem::replace(next, next.after(records));
        ProducerStamp { id, epoch: ProducerEpoch(0), base_sequence }
    }

    /// Returns the log start; zero if the partition is gone.
    fn log_start(&self) -> Offset {
        self.store.log_start(self.partition).unwrap_or(Offset::ZERO)
    }

    /// Returns the end of the readable records; zero if the partition is gone.
    fn visible(&self) -> Offset {
        self.store.offsets(self.partition).map_or(Offset::ZERO, |own| own.high_watermark)
    }
}

fn fork(rng: &mut SmallRng) -> SmallRng {
    SmallRng::seed_from_u64(rng.random())
}
