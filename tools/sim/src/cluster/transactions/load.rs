//! The random clients of a seed: writers, one loop that consumes, transforms and produces, and consumers.

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::Outcome;
use strum::VariantArray;

use super::producer::{Content, Producer, Receiver, Refused, TransactionalId};
use super::reader::{Reader, stable_offset};
use super::requests::Style;
use super::scene::{INPUT, OUTPUT, Scene};
use crate::cluster::events;
use crate::cluster::ledger::Kind;

/// A producer waits for a timeout only if it is at most this long.
const SHORT_TIMEOUT: Duration = Duration::from_millis(700);
const TIMEOUTS: [Duration; 4] =
    [Duration::from_millis(300), SHORT_TIMEOUT, Duration::from_secs(30), Duration::from_secs(60)];
/// The keys that all writers share.
const KEY_COUNT: u64 = 6;

/// Starts all clients. Returns their transactional ids.
pub(super) fn start(scene: &Rc<Scene>, pause_ms_max: u64) -> Vec<String> {
    let clients = &scene.clients;
    let ids: Vec<_> = (0..3 + clients.draw(2)).map(|_| format!("id-{}", clients.draw(1 << 40))).collect();
    for (index, name) in ids.iter().enumerate() {
        let id = TransactionalId::new(name.clone());
        Application { scene: Rc::clone(scene), id, pause_ms_max, copies: index == 0 }.start();
    }
    for place in 0..scene.places.len() {
        let scene = Rc::clone(scene);
        clients.spawn(async move |_| consume(&scene, place).await);
    }
    ids
}

/// Follows a place, and sometimes goes back. Some native consumers read at followers.
async fn consume(scene: &Rc<Scene>, place: usize) {
    let mut reader = Reader::new(scene, place, scene.once_in(2));
    reader.connection.reads_at_followers = !reader.connection.is_kafka && scene.once_in(3);
    let mut offset = 0;
    while !scene.clients.is_ending.get() {
        offset = reader.read(offset, 200).await.range.end;
        offset = if scene.once_in(10) { scene.clients.draw(offset + 1) } else { offset };
        scene.clients.pause(if scene.once_in(2) { 1 } else { 150 }).await;
    }
}

/// A program with one transactional id. Its processes follow each other, and may overlap.
#[derive(Clone)]
struct Application {
    scene: Rc<Scene>,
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
        let clients = &self.scene.clients;
        let style = Style::VARIANTS[clients.draw(3) as usize];
        let mut producer = Producer::new(&self.scene, &self.id, style, TIMEOUTS[clients.draw(4) as usize]);
        producer.delay_every = [None, Some(20), Some(6)][clients.draw(3) as usize];
        let process = Process { application: self.clone(), producer, position: None, has_successor: false };
        clients.spawn(async move |_| process.run().await);
    }
}

impl Process {
    async fn run(mut self) {
        let scene = Rc::clone(&self.application.scene);
        // A delayed InitProducerId would hide every later refusal from the check of survival, so it is rare.
        let delay_every = self.producer.delay_every.take_if(|_| !scene.once_in(4));
        self.producer.init().await.expect("a new process is never refused");
        self.producer.delay_every = self.producer.delay_every.or(delay_every);
        let mut reader = Reader::new(&scene, INPUT, self.producer.style != Style::Native);
        while !scene.clients.is_ending.get() {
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
            scene.clients.pause(if scene.once_in(2) { 1 } else { self.application.pause_ms_max }).await;
        }
        if !scene.clients.is_ending.get() {
            self.start_successor();
        }
    }

    /// Plays one transaction. Returns false if the process dies in it.
    async fn transact(&mut self, reader: &mut Reader) -> Result<bool, Refused> {
        let scene = Rc::clone(&self.application.scene);
        let next_position = if self.application.copies {
            let Some(end) = self.copy(reader).await? else { return Ok(true) };
            Some(end)
        } else {
            self.write_at_random(reader).await?;
            None
        };
        let is_short = self.producer.timeout <= SHORT_TIMEOUT;
        let mut outcome = if scene.once_in(4) { Outcome::Abort } else { Outcome::Commit };
        match scene.clients.draw(24) {
            // The coordinator must end the transaction of a process that dies last.
            _ if scene.clients.is_ending.get() && is_short => return Ok(false),
            0 | 5 => {
                if scene.once_in(2) {
                    self.producer.die_committing().await;
                }
                self.start_successor();
                return Ok(false);
            }
            1 => self.start_successor(),
            2 if is_short => scene.clients.shard.sleep(self.producer.timeout).await,
            3 | 4 => {
                let place = scene.clients.draw(scene.places.len() as u64) as usize;
                self.producer.give_up(place, &self.draw_records(place)).await?;
                outcome = Outcome::Abort;
            }
            6..10 => scene.clients.pause(250).await,
            _ => {}
        }
        self.producer.end(outcome).await?;
        self.position = next_position.filter(|_| outcome == Outcome::Commit);
        Ok(true)
    }

    /// Begins a transaction with copies of the next records of the input. Returns the group's next offset; `None`
    /// without a transaction.
    async fn copy(&mut self, reader: &mut Reader) -> Result<Option<u64>, Refused> {
        let scene = Rc::clone(&self.application.scene);
        let position = match self.position {
            Some(position) => position,
            None => stable_offset(&scene, self.producer.connection(Receiver::Group)).await,
        };
        let read = reader.read(position, 200).await;
        self.position = Some(read.range.end);
        if read.values.is_empty() {
            return Ok(None);
        }
        self.producer.begin().await?;
        scene.history.borrow_mut().note_copy(self.producer.transaction, &read);
        let copies = [read.values.keys().map(|offset| (*offset as u32, Some(8))).collect()];
        let is_offset_first = scene.once_in(3);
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
        let scene = Rc::clone(&self.application.scene);
        self.producer.begin().await?;
        for _ in 0..=scene.clients.draw(3) {
            let place = scene.clients.draw(scene.places.len() as u64) as usize;
            let batches: Vec<_> = (0..=scene.clients.draw(5) / 3).map(|_| self.draw_records(place)).collect();
            self.producer.write(place, &batches).await?;
            if scene.once_in(8) {
                let offset = scene.history.borrow().last_stable(INPUT).saturating_sub(5);
                let read = reader.read(offset, 0).await;
                scene.history.borrow_mut().note_sources(self.producer.transaction, &read);
            }
        }
        Ok(())
    }

    fn draw_records(&self, place: usize) -> Vec<Content> {
        let scene = &self.application.scene;
        let draw = |end| scene.clients.draw(end);
        let record = |_| {
            // A rare key keeps its value for a long time.
            let key = draw(if scene.once_in(4) { 10 * KEY_COUNT } else { KEY_COUNT }) as u32;
            let is_tombstone = scene.places[place].kind == Kind::Compacted && scene.once_in(6);
            (key, (!is_tombstone).then(|| draw(if scene.once_in(12) { 7_000 } else { 500 }) as usize))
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
