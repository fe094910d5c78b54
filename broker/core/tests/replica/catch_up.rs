//! Rule G24: `C` copies in rounds while producers write to `A`.

use ouzel_broker_core::replica::TICK_MS;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::Payload;

use crate::set::{A, C, PENDING_BYTES_MAX, Set, WINDOW_BYTES_MAX};

/// Entries that the producers offer in each tick. The window holds those of about seven ticks.
const LOAD: u64 = 4;
static BODY: [u8; 2_048] = [0; _];
const SECOND: u64 = 1_000 / TICK_MS;

/// The time that a round takes.
#[derive(Clone, Copy, Debug)]
struct Speed {
    entries_per_tick: u64,
    latency_ticks: u64,
}

struct Fixture {
    set: Set,
    speed: Speed,
    /// Entries that the producers offer in each tick now.
    load: u64,
    /// Ticks of the present round so far.
    round_ticks: u64,
    /// Rounds that have ended.
    rounds: u64,
    /// Entries that the leader has taken in each tick.
    taken: Vec<u64>,
}

impl Fixture {
    /// Lets `C` miss some ticks of the load.
    fn new(outage_ticks: u64, speed: Speed) -> Self {
        let mut fixture =
            Self { set: Set::of_three(), speed, load: LOAD, round_ticks: 0, rounds: 0, taken: Vec::new() };
        fixture.set.slow_copies(C);
        fixture.set.isolate(C);
        (0..outage_ticks).for_each(|_| fixture.tick());
        fixture.set.heal();
        fixture
    }

    fn tick(&mut self) {
        let set = &mut self.set;
        let mut taken = 0;
        while taken < self.load && set[A].has_capacity(0) {
            set.propose_body(A, Payload::new(&BODY[..])).unwrap();
            taken += 1;
        }
        self.taken.push(taken);
        assert!(set[A].memory_bytes().1 <= WINDOW_BYTES_MAX + PENDING_BYTES_MAX, "a pin keeps the window's limit");
        set.tick(1);
        set.sent.clear();
        let Some(index) = set[C].snapshot_offer().and_then(|offer| Some(offer.snapshot.as_ref()?.index)) else {
            return;
        };
        self.round_ticks += 1;
        let entries = index.saturating_sub(set[C].applied());
        let copy_ticks = entries / self.speed.entries_per_tick;
        if self.round_ticks > copy_ticks.saturating_add(self.speed.latency_ticks) {
            self.round_ticks = 0;
            self.rounds += 1;
            set.send_copy(A, C, entries * BODY.len() as u64);
            set.end_copy(C);
        }
    }

    fn run_until(&mut self, what: &str, holds: impl Fn(&Set) -> bool) {
        for _ in 0..30 * SECOND {
            if holds(&self.set) {
                return;
            }
            self.tick();
        }
        panic!("{what} at {:?}", self.speed);
    }

    /// Returns the most ticks in a row in which the leader took nothing.
    fn longest_wait(&self) -> u64 {
        self.taken.split(|taken| *taken > 0).map(<[_]>::len).max().unwrap_or(0) as u64
    }

    /// Returns the part of their load that the producers got in the last ticks.
    fn share(&self, ticks: u64) -> f64 {
        self.taken.iter().rev().take(ticks as usize).sum::<u64>() as f64 / (ticks * LOAD) as f64
    }
}

#[test]
fn a_follower_catches_up_although_its_rounds_do_not_shrink_by_themselves() {
    for (outage_ticks, entries_per_tick, latency_ticks) in
        [(10, LOAD, 0), (20, LOAD, 2), (10, LOAD / 2, 0), (10, 100 * LOAD, 10), (10, 100 * LOAD, 20)]
    {
        Mutation::CatchUpWithoutBrake.assert_caught_by(|| {
            let mut fixture = Fixture::new(outage_ticks, Speed { entries_per_tick, latency_ticks });
            fixture.run_until("the rounds do not end", |set| set[C].last() == set[A].last());
            assert!(fixture.longest_wait() < SECOND && fixture.share(fixture.taken.len() as u64) > 0.25);
            fixture.run_until("the brake stays", |set| !set[A].is_throttling());
            assert_eq!(fixture.share(SECOND), 1.0);
        });
    }
}

#[test]
fn a_long_first_round_that_has_not_gained_is_not_repeated_without_a_throttle() {
    let mut fixture = Fixture::new(2 * SECOND, Speed { entries_per_tick: LOAD, latency_ticks: 0 });
    fixture.run_until("there is no brake", |set| set[A].is_throttling());
    assert_eq!(fixture.rounds, 1);
}

#[test]
fn a_follower_that_loses_ground_in_its_first_round_slows_the_producers_before_its_end() {
    for (entries_per_tick, is_throttled) in [(LOAD / 2, true), (2 * LOAD, false), (LOAD / 4, false)] {
        let mut fixture = Fixture::new(SECOND, Speed { entries_per_tick, latency_ticks: u64::MAX });
        fixture.run_until("there is no round", |set| set[C].snapshot_offer().is_some());
        for _ in 0..3 * SECOND {
            fixture.tick();
            fixture.set.send_copy(A, C, entries_per_tick * BODY.len() as u64);
        }
        assert_eq!(fixture.set[A].is_throttling(), is_throttled, "{entries_per_tick} entries in a tick");
    }
}

#[test]
fn the_idle_time_after_a_round_does_not_count_as_a_slow_copy() {
    let mut fixture = Fixture::new(2 * SECOND, Speed { entries_per_tick: 100 * LOAD, latency_ticks: 0 });
    fixture.load = 0;
    (0..60 * SECOND).for_each(|_| fixture.tick());
    fixture.load = LOAD;
    fixture.set.isolate(C);
    (0..3 * SECOND).for_each(|_| fixture.tick());
    fixture.set.heal();
    fixture.speed.latency_ticks = SECOND;
    fixture.run_until("there is no second round", |set| set[C].snapshot_offer().is_some());
    assert!(fixture.rounds == 1 && !fixture.set[A].is_throttling());
}

#[test]
fn rounds_that_shrink_cost_the_producers_nothing() {
    let mut fixture = Fixture::new(100, Speed { entries_per_tick: 2 * LOAD, latency_ticks: 1 });
    fixture.run_until("the rounds do not end", |set| set[C].last() == set[A].last());
    assert!(fixture.taken.iter().all(|taken| *taken == LOAD));
}

#[test]
fn a_hopeless_follower_does_not_slow_the_producers() {
    Mutation::BrakeWithoutLimit.assert_caught_by(|| {
        let mut fixture = Fixture::new(10, Speed { entries_per_tick: LOAD / 4, latency_ticks: 0 });
        (0..15 * SECOND).for_each(|_| fixture.tick());
        assert!(fixture.taken.iter().all(|taken| *taken == LOAD));
    });
}

#[test]
fn a_follower_that_dies_or_hangs_under_a_throttle_lets_the_producers_go_on() {
    type Fault = fn(&mut Fixture);
    let faults: [(Fault, u64); 2] = [
        (|fixture| fixture.set.isolate(C), SECOND / 2),
        (|fixture| fixture.speed.latency_ticks = u64::MAX, 2 * SECOND),
    ];
    // The short outage leads to a pin, and the long one to a pace.
    for (outage_ticks, (fault, wait_max)) in [10, 20].into_iter().flat_map(|ticks| faults.map(|fault| (ticks, fault))) {
        let mut fixture = Fixture::new(outage_ticks, Speed { entries_per_tick: LOAD, latency_ticks: 0 });
        fixture.run_until("there is no brake", |set| set[A].is_throttling());
        fault(&mut fixture);
        (0..6 * SECOND).for_each(|_| fixture.tick());
        assert!(fixture.longest_wait() <= wait_max, "{:?}", fixture.taken);
        assert_eq!(fixture.share(SECOND), 1.0);
    }
}
