//! The workloads of the standard suite. Each connection has one partition and a fixed number of requests in flight, and
//! sends the next request as soon as a response arrives.
//!
//! These workloads look for the broker's limit, so the generator has to be cheaper than any broker. It builds a produce
//! request once and sends it again and again, and it drops fetched bytes without copying them. The exception is a
//! comparison of the two protocols, in which the client's work is part of the result: there it builds every batch and
//! decodes every record.

mod link;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use ouzel_protocol::{Dialect, Offset};
use ouzel_toolkit::kafka::{BACKOFF, DiscardedFetch, Layout, RunError};
use tokio::time::{sleep, sleep_until};

use self::link::{Fetched, Link, Route};
use super::client::TurnState;
use super::load::ClosedLoop;
use super::tally::Tally;
use crate::payload::Shape;
use crate::process::ThreadTime;
use crate::progress::Phase;
use crate::stamps::Stamper;
use crate::templates::build_batch;

/// Batches that `reads` stores at most, so that tiny batches do not take minutes to write.
const STORED_BATCHES_MAX: u64 = 32_768;
/// Requests in flight on each connection while those batches are written.
const FILL_IN_FLIGHT: u64 = 5;

/// Everything that a turn prepares before its clock starts.
#[derive(Debug)]
pub(crate) struct Plan<'a> {
    stage: &'a TurnState<'a>,
    settings: ClosedLoop,
    shape: Shape,
    /// One for each partition.
    routes: Vec<Route>,
    batch: Bytes,
    /// Set if the turn reads instead of producing.
    stored: Option<Stored>,
}

/// What each partition holds in a turn that reads. All of its batches are equal.
#[derive(Clone, Copy, Debug)]
struct Stored {
    batches: u64,
    /// The size of a batch as the broker returns it, which differs from ours if the broker compresses.
    batch_bytes: usize,
    /// The size of a fetch response without records. `None` if responses are decoded instead of dropped.
    empty_response_bytes: Option<usize>,
}

/// A connection that is ready for its first request.
#[derive(Debug)]
pub(crate) struct Lane<'a> {
    index: u32,
    link: Link<'a>,
    /// Set if every batch is built anew.
    stamper: Option<Stamper>,
}

impl<'a> Plan<'a> {
    /// Prepares a turn, over the native protocol if there is a `native_bootstrap`. Returns `None` after Ctrl-C.
    pub(crate) async fn prepare(
        stage: &'a TurnState<'a>,
        settings: ClosedLoop,
        layout: &Layout,
        native_bootstrap: Option<&str>,
    ) -> Result<Option<Plan<'a>>, RunError> {
        let (routes, dialect) = match native_bootstrap {
            Some(bootstrap) => (Route::native(stage, bootstrap).await?, Dialect::Native),
            None => (Route::kafka(layout), Dialect::Kafka2),
        };
        let shape = Shape { dialect, ..stage.load.shape() };
        let batch = build_batch(shape, 0, shape.records).expect("the load limits the size of a batch");

        let mut plan = Plan { stage, settings, shape, routes, batch, stored: None };
        if let Some(bytes) = settings.stored_bytes {
            stage.progress.enter(Phase::Filling);
            let batches = (bytes as u64 / plan.value_bytes(shape.records)).min(STORED_BATCHES_MAX);
            let batches = (batches / plan.routes.len() as u64).max(1);
            let stored = try_join_all(plan.routes.iter().map(|route| plan.store(route, batches))).await?;
            plan.stored = stored.first().copied();
        }
        Ok((!stage.progress.is_cancelled()).then_some(plan))
    }

    /// Opens the connections of one of the generator's threads.
    pub(crate) async fn connect(&self, thread: u32) -> Result<Vec<Lane<'a>>, RunError> {
        let mut lanes = Vec::new();
        for index in (thread..self.settings.connections).step_by(self.stage.load.producers as usize) {
            let link = Link::open(self.stage, &self.routes[index as usize % self.routes.len()]).await?;
            let stamper = self.settings.is_per_record.then(|| Stamper::new(self.shape));
            lanes.push(Lane { index, link, stamper });
        }
        Ok(lanes)
    }

    /// Runs the connections of one thread until the end of the turn.
    pub(crate) async fn run(&self, lanes: Vec<Lane<'a>>) -> Result<Tally, RunError> {
        let tally = RefCell::new(Tally::new(&self.stage.window));
        let run_lane = async |lane| match self.stored {
            Some(stored) => self.read(lane, stored, &tally).await,
            None => self.produce(lane, &tally).await,
        };
        let all = lanes.into_iter().map(&run_lane).collect::<FuturesUnordered<_>>().try_collect::<()>();

        let measured = &self.stage.window.measured;
        let mut before = ThreadTime::now();
        let note_start = async {
            sleep_until((self.start() + measured.start).into()).await;
            before = ThreadTime::now();
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = note_start => {}
            () = self.stage.progress.cancelled() => {}
            ended = all => ended?,
        }

        let mut time = ThreadTime::default();
        time.add_between(before, ThreadTime::now());
        Ok(tally.into_inner().with_thread_time(time, self.now().max(measured.end) - measured.start))
    }

    async fn produce(&self, mut lane: Lane<'a>, tally: &RefCell<Tally>) -> Result<(), RunError> {
        let records = self.shape.records;
        let mut request = lane.link.produce_request(self.batch.clone())?;
        let mut in_flight = VecDeque::with_capacity(self.settings.in_flight as usize);
        let mut now = self.now();
        loop {
            while in_flight.len() < self.settings.in_flight as usize && !self.is_over(now) {
                if let Some(stamper) = &mut lane.stamper {
                    let batch = stamper.batch(0..records, None, |_| now).expect("the load limits the size of a batch");
                    request = lane.link.produce_request(batch)?;
                }
                in_flight.push_back((request.ticket, self.now()));
                lane.link.send(&request).await?;
            }
            let Some((ticket, sent_at)) = in_flight.pop_front() else { return Ok(()) };

            let acknowledgement = lane.link.acknowledgement(ticket).await;
            now = self.now();
            match acknowledgement {
                Ok(is_throttled) => {
                    let tally = &mut *tally.borrow_mut();
                    tally.counts.acknowledged += records;
                    tally.counts.throttled += u64::from(is_throttled);
                    tally.produced.complete(sent_at, now, records);
                    self.stage.progress.add(records, self.value_bytes(records));
                }
                Err(error @ RunError::Refused { .. }) if error.is_retriable() => {
                    tally.borrow_mut().counts.retry(error);
                    sleep(BACKOFF).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads a partition over and over. Connections that share a partition start at different offsets.
    async fn read(&self, mut lane: Lane<'a>, stored: Stored, tally: &RefCell<Tally>) -> Result<(), RunError> {
        let mut position = stored.batches * u64::from(lane.index) / u64::from(self.settings.connections);
        let mut now = self.now();
        while !self.is_over(now) {
            let sent_at = now;
            let Fetched { batches, is_throttled, .. } = self.fetch(&mut lane.link, stored, position).await?;
            now = self.now();

            position = (position + batches) % stored.batches;
            let records = batches * self.shape.records;
            let tally = &mut *tally.borrow_mut();
            tally.counts.throttled += u64::from(is_throttled);
            tally.receive(sent_at, now, records);
            self.stage.progress.add(records, self.value_bytes(records));
        }
        Ok(())
    }

    /// Writes the batches of one partition and reads them once, so that every broker starts with warm caches.
    async fn store(&self, route: &Route, batches: u64) -> Result<Stored, RunError> {
        let mut stored = Stored { batches, batch_bytes: self.batch.len(), empty_response_bytes: None };
        let mut link = Link::open(self.stage, route).await?;
        let mut tickets = VecDeque::new();
        for step in 0..batches + FILL_IN_FLIGHT {
            if self.stage.progress.is_cancelled() {
                return Ok(stored);
            }
            if step >= FILL_IN_FLIGHT {
                link.acknowledgement(tickets.pop_front().expect("a request is in flight")).await?;
                self.stage.progress.add(self.shape.records, self.value_bytes(self.shape.records));
            }
            if step < batches {
                let request = link.produce_request(self.batch.clone())?;
                tickets.push_back(request.ticket);
                link.send(&request).await?;
            }
        }

        // A broker returns one whole batch even if it exceeds the limit.
        let mut first = Fetched::default();
        while first.batches == 0 {
            first = link.fetch(Offset::ZERO, 1).await?;
        }
        stored.batch_bytes = first.bytes / first.batches as usize;
        if !self.settings.is_per_record {
            let end = Offset(batches * self.shape.records);
            stored.empty_response_bytes = Some(link.fetch_and_discard(end, 1).await?.bytes);
        }

        let mut position = 0;
        while position < batches && !self.stage.progress.is_cancelled() {
            position += self.fetch(&mut link, stored, position).await?.batches;
        }
        Ok(stored)
    }

    /// Fetches from the batch with this number on.
    async fn fetch(&self, link: &mut Link<'_>, stored: Stored, position: u64) -> Result<Fetched, RunError> {
        let offset = Offset(position * self.shape.records);
        // Apache Kafka fills up a response with a partial batch, which would be work that does not count.
        let bytes_max = (self.stage.load.fetch_bytes / stored.batch_bytes).max(1) * stored.batch_bytes;
        if let Some(empty_bytes) = stored.empty_response_bytes {
            let DiscardedFetch { bytes, is_throttled } = link.fetch_and_discard(offset, bytes_max).await?;
            let bytes = bytes.saturating_sub(empty_bytes);
            if bytes >= stored.batch_bytes || is_throttled {
                return Ok(Fetched { batches: (bytes / stored.batch_bytes) as u64, bytes, is_throttled });
            }
            // The response probably held an error, which the same fetch reveals when it is decoded.
        }
        link.fetch(offset, bytes_max).await
    }

    fn value_bytes(&self, records: u64) -> u64 {
        records * self.shape.record_bytes as u64
    }

    fn start(&self) -> Instant {
        *self.stage.start.get().expect("the turn has started")
    }

    fn now(&self) -> Duration {
        self.start().elapsed()
    }

    fn is_over(&self, now: Duration) -> bool {
        now >= self.stage.window.measured.end || self.stage.progress.is_cancelled()
    }
}
