//! The random clients of a seed: writers, one loop that consumes, transforms and produces, and consumers.

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::Outcome;
use strum::VariantArray;

use super::producer::{Content, Producer, Receiver, Refused, TransactionalId};
use super::reader::{Reader, stable_offset};
use super::requests::Style;
use super::test_cluster::{INPUT, OUTPUT, TransactionCluster};
use crate::cluster::events;
use crate::cluster::ledger::Kind;

/// A producer waits for a timeout only if it is at most this long.
const SHORT_TIMEOUT: Duration = Duration::from_millis(700);
const TIMEOUTS: [Duration; 4] =
    [Duration::from_millis(300), SHORT_TIMEOUT, Duration::from_secs(30), Duration::from_secs(60)];
/// The keys that all writers share.
const KEY_COUNT: u64 = 6;

/// Starts all clients. Returns their transactional ids.
pub(super) fn start(test_cluster: &Rc<TransactionCluster>, pause_ms_max: u64) -> Vec<String> {
    let clients = &test_cluster.clients;
    let ids: Vec<_> = (0..3 + clients.draw(2)).map(|_| format!("id-{}", clients.draw(1 << 40))).collect();
    for (index, name) in ids.iter().enumerate() {
        let id = TransactionalId::new(name.clone());
        Application { test_cluster: Rc::clone(test_cluster), id, pause_ms_max, copies: index == 0 }.start();
    }
    for place in 0..test_cluster.places.len() {
        let test_cluster = Rc::clone(test_cluster);
        clients.spawn(async move |_| consume(&test_cluster, place).await);
    }
    ids
}

/// Follows a place, and sometimes goes back. Some native consumers read at followers.
async fn consume(test_cluster: &Rc<TransactionCluster>, place: usize) {
    let mut reader = Reader::new(test_cluster, place, test_cluster.once_in(2));
    reader.connection.reads_at_followers = !reader.connection.is_kafka && test_cluster.once_in(3);
    let mut offset = 0;
    while !test_cluster.clients.is_ending.get() {
        offset = reader.read(offset, 200).await.range.end;
        offset = if test_cluster.once_in(10) { test_cluster.clients.draw(offset + 1) } else { offset };
        test_cluster.clients.pause(if test_cluster.once_in(2) { 1 } else { 150 }).await;
    }
}

/// A program with one transactional id. Its processes follow each other, and may overlap.
#[derive(Clone)]
struct Application {
    test_cluster: Rc<TransactionCluster>,
    id: Rc<TransactionalId>,
    pause_ms_max: u64,
    /// Set if the program copies the input. Otherwise it writes random records.
    copies: bool,
}

/// One process of an application.
struct Process {
    application: Application,
    producer: Producer,
    /// The offset at which a copier goes on, unless it must ask the group.
    position: Option<u64>,
    has_successor: bool,
}

impl Application {
    /// Starts a process, with any style and timeout.
    fn start(&self) {
        let clients = &self.test_cluster.clients;
        let style = Style::VARIANTS[clients.draw(3) as usize];
        let mut producer = Producer::new(&self.test_cluster, &self.id, style, TIMEOUTS[clients.draw(4) as usize]);
        producer.delay_every = [None, Some(20), Some(6)][clients.draw(3) as usize];
        let process = Process { application: self.clone(), producer, position: None, has_successor: false };
        clients.spawn(async move |_| process.run().await);
    }
}

impl Process {
    async fn run(mut self) {
        let test_cluster = Rc::clone(&self.application.test_cluster);
        // A delayed InitProducerId would hide every later refusal from the check of survival, so it is rare.
        let delay_every = self.producer.delay_every.take_if(|_| !test_cluster.once_in(4));
        self.producer.init().await.expect("a new process is never refused");
        self.producer.delay_every = self.producer.delay_every.or(delay_every);
        let mut reader = Reader::new(&test_cluster, INPUT, self.producer.style != Style::Native);
        while !test_cluster.clients.is_ending.get() {
            match self.transact(&mut reader).await {
                Ok(true) => {}
                Ok(false) => break,
                Err(Refused) => {
                    self.position = None;
                    if self.producer.recover().await.is_err() {
                        events::count("transactions: producer fenced", 1);
                        break;
                    }
                }
            }
            test_cluster.clients.pause(if test_cluster.once_in(2) { 1 } else { self.application.pause_ms_max }).await;
        }
        if !test_cluster.clients.is_ending.get() {
            self.start_successor();
        }
    }

    /// Plays one transaction. Returns false if the process dies in it.
    async fn transact(&mut self, reader: &mut Reader) -> Result<bool, Refused> {
        let test_cluster = Rc::clone(&self.application.test_cluster);
        let next_position = if self.application.copies {
            let Some(end) = self.copy(reader).await? else { return Ok(true) };
            Some(end)
        } else {
            self.write_at_random(reader).await?;
            None
        };
        let is_short = self.producer.timeout <= SHORT_TIMEOUT;
        let mut outcome = if test_cluster.once_in(4) { Outcome::Abort } else { Outcome::Commit };
        match test_cluster.clients.draw(24) {
            // The coordinator must end the transaction of a process that dies last.
            _ if test_cluster.clients.is_ending.get() && is_short => return Ok(false),
            0 | 5 => {
                if test_cluster.once_in(2) {
                    self.producer.die_committing().await;
                }
                self.start_successor();
                return Ok(false);
            }
            1 => self.start_successor(),
            2 if is_short => test_cluster.clients.shard.sleep(self.producer.timeout).await,
            3 | 4 => {
                let place = test_cluster.clients.draw(test_cluster.places.len() as u64) as usize;
                self.producer.give_up(place, &self.draw_records(place)).await?;
                outcome = Outcome::Abort;
            }
            6..10 => test_cluster.clients.pause(250).await,
            _ => {}
        }
        self.producer.end(outcome).await?;
        self.position = next_position.filter(|_| outcome == Outcome::Commit);
        Ok(true)
    }

    /// Begins a transaction with copies of the next records of the input. Returns the group's next offset; `None`
    /// without a transaction.
    async fn copy(&mut self, reader: &mut Reader) -> Result<Option<u64>, Refused> {
        let test_cluster = Rc::clone(&self.application.test_cluster);
        let position = match self.position {
            Some(position) => position,
            None => stable_offset(&test_cluster, self.producer.connection(Receiver::Group)).await,
        };
        let read = reader.read(position, 200).await;
        self.position = Some(read.range.end);
        if read.values.is_empty() {
            return Ok(None);
        }
        self.producer.begin().await?;
        test_cluster.history.borrow_mut().note_copy(self.producer.transaction, &read);
        let copies = [read.values.keys().map(|offset| (*offset as u32, Some(8))).collect()];
        let is_offset_first = test_cluster.once_in(3);
        if is_offset_first {
            self.producer.commit_offset(read.range.end).await?;
        }
        self.producer.write(OUTPUT, &copies).await?;
        if !is_offset_first {
            self.producer.commit_offset(read.range.end).await?;
        }
        Ok(Some(read.range.end))
    }

    /// Begins a transaction with random batches. Some transactions also read the input.
    async fn write_at_random(&mut self, reader: &mut Reader) -> Result<(), Refused> {
        let test_cluster = Rc::clone(&self.application.test_cluster);
        self.producer.begin().await?;
        for _ in 0..=test_cluster.clients.draw(3) {
            let place = test_cluster.clients.draw(test_cluster.places.len() as u64) as usize;
            let batches: Vec<_> = (0..=test_cluster.clients.draw(5) / 3).map(|_| self.draw_records(place)).collect();
            self.producer.write(place, &batches).await?;
            if test_cluster.once_in(8) {
                let offset = test_cluster.history.borrow().last_stable(INPUT).saturating_sub(5);
                let read = reader.read(offset, 0).await;
                test_cluster.history.borrow_mut().note_sources(self.producer.transaction, &read);
            }
        }
        Ok(())
    }

    fn draw_records(&self, place: usize) -> Vec<Content> {
        let test_cluster = &self.application.test_cluster;
        let draw = |end| test_cluster.clients.draw(end);
        let record = |_| {
            // A rare key keeps its value for a long time.
            let key = draw(if test_cluster.once_in(4) { 10 * KEY_COUNT } else { KEY_COUNT }) as u32;
            let is_tombstone = test_cluster.places[place].kind == Kind::Compacted && test_cluster.once_in(6);
            (key, (!is_tombstone).then(|| draw(if test_cluster.once_in(12) { 7_000 } else { 500 }) as usize))
        };
        (0..=draw(3)).map(record).collect()
    }

    /// Starts the next process, once. This one goes on as a zombie until it is fenced.
    fn start_successor(&mut self) {
        if !std::mem::replace(&mut self.has_successor, true) {
            self.application.start();
        }
    }
}
