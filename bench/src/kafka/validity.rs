//! Decides when a target is warm, and finds the reasons why a result says more about the circumstances than about the
//! broker. Pure.
//!
//! A result is the median of its rounds, so it survives a problem in a minority of them. Such a problem only earns a
//! note, whereas one that affects at least half of the turns makes the result invalid.

use ouzel_protocol::units::counted;
use serde::Serialize;

use super::args::Workload;
use super::load::Load;
use super::turn_result::{Sample, TurnResult};
use crate::host::HostLoad;
use crate::report::{human_us, is_client_bound};

/// Share of all cores that other programs may use.
const BACKGROUND_SHARE_MAX: f64 = 0.25;
/// Share of all cores that the hypervisor may take away.
const STEAL_SHARE_MAX: f64 = 0.1;
/// Share of the time that a thread of the generator may wait for a core.
const WAITING_SHARE_MAX: f64 = 0.25;
/// Cores that other programs may take away from a broker.
const DENIED_CORES_MAX: f64 = 0.4;
/// Share of a broker's CPU time that JIT compilers may take in a measurement. A warm-up has to get below half of it.
const COMPILER_SHARE_MAX: f64 = 0.1;
/// Factor by which a target may get faster during a turn, or from its first round to its last.
const CLIMB_MAX: f64 = 1.3;
/// Factor by which the best round may beat the worst (docs/rules.md M4).
const SPREAD_MAX: f64 = 1.5;
/// Factor by which the second half of a warm-up may beat the first.
const WARM_CLIMB_MAX: f64 = 1.1;
/// A turn with fewer samples is too short to show a trend.
const TREND_SAMPLES_MIN: usize = 9;

const WARM_UP_REMEDY: &str = "raise --warmup-max and --warmup, or run the command again if the broker stays up";

/// A reason not to trust a result.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Flaw {
    pub(crate) cause: Cause,
    /// What was observed, and what to do about it.
    pub(crate) message: String,
}

/// The kind of a [`Flaw`], for scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Cause {
    HostOverloaded,
    GeneratorBound,
    WarmingUp,
    Unsteady,
    Errors,
}

/// The flaws of one target's result.
#[derive(Debug, Default)]
pub(crate) struct Assessment {
    pub(crate) invalid: Vec<Flaw>,
    /// The problems of a minority of the turns.
    pub(crate) notes: Vec<String>,
}

/// Returns whether a target has stopped getting faster during these warm-up turns.
///
/// A JVM improves in steps with plateaus between them, so the longer a target has been improving, the longer it has to
/// stay level: the second half of the turns must not beat the first.
pub(crate) fn is_warm(load: &Load, turns: &[TurnResult]) -> bool {
    let best = |turns: &[TurnResult]| turns.iter().filter_map(|turn| turn.speed(load)).fold(0.0, f64::max);
    let (earlier, later) = turns.split_at(turns.len().div_ceil(2));
    let Some(last) = later.last() else { return false };
    best(later) <= best(earlier) * WARM_CLIMB_MAX && last.host.compiler_share <= COMPILER_SHARE_MAX / 2.0
}

/// Assesses the turns that make up a result. `speeds` has one value for each round, and higher is better.
pub(crate) fn assess(load: &Load, turns: &[&TurnResult], speeds: &[f64]) -> Assessment {
    let checks: [fn(&Load, &TurnResult) -> Option<Flaw>; 4] = [overloaded, generator_bound, warming_up, disturbed];
    let mut assessment = Assessment::default();
    for check in checks {
        let found: Vec<Flaw> = turns.iter().filter_map(|turn| check(load, turn)).collect();
        let Some(first) = found.first() else { continue };
        let message = format!("in {} of {}, {}", found.len(), counted(turns.len(), "turn"), first.message);
        if found.len() * 2 >= turns.len() {
            assessment.invalid.push(Flaw { cause: first.cause, message });
        } else {
            assessment.notes.push(message);
        }
    }
    assessment.invalid.extend(unsteady(speeds));
    assessment
}

fn overloaded(_: &Load, turn: &TurnResult) -> Option<Flaw> {
    let message = if turn.host.background_share > BACKGROUND_SHARE_MAX {
        let share = percent(turn.host.background_share);
        format!("other programs were using {share} of this host's CPU; stop them, or use an idle host")
    } else if turn.host.steal_share > STEAL_SHARE_MAX {
        let share = percent(turn.host.steal_share);
        format!("the hypervisor took away {share} of this host's CPU (steal time); try later, or use dedicated cores")
    } else if is_broker_starved(&turn.host) {
        let cores = turn.host.broker_cores_denied;
        format!("other programs took {cores:.1} cores away from the broker; stop them, or use an idle host")
    } else if turn.generator_waiting_share > WAITING_SHARE_MAX {
        let share = percent(turn.generator_waiting_share);
        format!("the generator waited for a core {share} of the time; give it cores or a host of its own")
    } else if turn.is_generator_late {
        let delay = human_us(turn.generator_wake_delay_p99_us);
        format!("the generator woke up {delay} late at p99; give it cores or a host of its own")
    } else {
        return None;
    };
    Some(Flaw { cause: Cause::HostOverloaded, message })
}

/// Returns whether a broker missed a large part of the CPU time that it wanted.
fn is_broker_starved(host: &HostLoad) -> bool {
    host.broker_cores_denied > DENIED_CORES_MAX.max(host.broker_cores_used.unwrap_or_default() * 0.75)
}

fn generator_bound(load: &Load, turn: &TurnResult) -> Option<Flaw> {
    let is_client_measured = load.closed_loop.is_some_and(|closed_loop| closed_loop.is_per_record);
    let is_starved = turn.generator_waiting_share > WAITING_SHARE_MAX;
    if is_client_measured || is_starved || !is_client_bound(turn.generator_busy_share) {
        return None;
    }
    let remedy = match load.workers {
        Some(_) => "compare the broker's CPU time instead",
        None if load.closed_loop.is_some() => "give it more cores, and raise --producers",
        None => "give it more cores, and raise --producers or --consumers",
    };
    let share = percent(turn.generator_busy_share);
    let message = format!("a thread of the generator was {share} busy, so the broker may be faster; {remedy}");
    Some(Flaw { cause: Cause::GeneratorBound, message })
}

fn warming_up(load: &Load, turn: &TurnResult) -> Option<Flaw> {
    let observation = if turn.host.compiler_share > COMPILER_SHARE_MAX {
        format!("the broker's JVM spent {} of its CPU time compiling", percent(turn.host.compiler_share))
    } else if turn.is_warm_up_unfinished {
        "the broker had still been getting faster when its warm-up ran out of time".to_owned()
    } else if load.rate.is_none() && is_climbing(&turn.samples) {
        "the throughput was still climbing, so the broker was not warmed up".to_owned()
    } else {
        return None;
    };
    Some(Flaw { cause: Cause::WarmingUp, message: format!("{observation}; {WARM_UP_REMEDY}") })
}

fn disturbed(load: &Load, turn: &TurnResult) -> Option<Flaw> {
    let counts = &turn.counts;
    let message = if counts.errors() > 0 || (load.closed_loop.is_some() && counts.retries > 0) {
        let first = counts.first_error.as_ref().or(counts.first_retry.as_ref());
        format!("requests failed: {}", first.map_or("check the broker's log", String::as_str))
    } else if counts.throttled > 0 {
        "a quota throttled the requests; remove it for this client".to_owned()
    } else if turn.figure(load).is_none() && load.workload != Workload::Backlog {
        "no request both started and finished in the measured time; check the broker, or raise --seconds".to_owned()
    } else {
        return None;
    };
    Some(Flaw { cause: Cause::Errors, message })
}

/// Returns whether each third of a turn was faster than the one before, and the last one clearly faster than the first.
fn is_climbing(samples: &[Sample]) -> bool {
    if samples.len() < TREND_SAMPLES_MIN {
        return false;
    }
    let sum = |third: &[Sample]| third.iter().map(|sample| sample.mb_per_s + sample.received_mb_per_s).sum();
    rises(&samples.chunks_exact(samples.len() / 3).map(sum).collect::<Vec<f64>>())
}

fn rises(speeds: &[f64]) -> bool {
    speeds.len() >= 3 && speeds.is_sorted() && speeds[speeds.len() - 1] > speeds[0] * CLIMB_MAX
}

fn unsteady(speeds: &[f64]) -> Option<Flaw> {
    if rises(speeds) {
        let message = format!("each round was faster than the one before; {WARM_UP_REMEDY}");
        return Some(Flaw { cause: Cause::WarmingUp, message });
    }
    let best = speeds.iter().copied().reduce(f64::max)?;
    let worst = speeds.iter().copied().reduce(f64::min)?;
    let message = format!(
        "the worst round reached only {} of the best; raise --seconds, and check what else uses the broker's disk",
        percent(worst / best)
    );
    (best > worst * SPREAD_MAX).then_some(Flaw { cause: Cause::Unsteady, message })
}

fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Change = fn(&mut TurnResult);

    fn turn(rate: u64, change: Change) -> TurnResult {
        let mut turn = TurnResult::sample("a", 1, rate, 1, |_| {});
        turn.samples.iter_mut().for_each(|sample| (sample.mb_per_s, sample.received_mb_per_s) = (10.0, 0.0));
        change(&mut turn);
        turn
    }

    fn causes(flags: &str, turns: &[TurnResult], speeds: &[f64]) -> Vec<Cause> {
        let assessment = assess(&Load::of(flags), &turns.iter().collect::<Vec<_>>(), speeds);
        assessment.invalid.iter().map(|flaw| flaw.cause).collect()
    }

    #[test]
    fn each_bad_circumstance_invalidates_a_result_and_a_mild_one_does_not() {
        let cases: [(Change, Option<Cause>); 16] = [
            (|turn| turn.host.broker_cores_denied = 0.5, Some(Cause::HostOverloaded)),
            (|turn| (turn.host.broker_cores_denied, turn.host.broker_cores_used) = (0.5, Some(4.0)), None),
            (|turn| turn.is_warm_up_unfinished = true, Some(Cause::WarmingUp)),
            (|turn| turn.host.background_share = 0.5, Some(Cause::HostOverloaded)),
            (|turn| turn.host.background_share = 0.1, None),
            (|turn| turn.host.steal_share = 0.2, Some(Cause::HostOverloaded)),
            (|turn| turn.host.steal_share = 0.03, None),
            (
                |turn| (turn.generator_busy_share, turn.generator_waiting_share) = (1.0, 0.5),
                Some(Cause::HostOverloaded),
            ),
            (|turn| turn.is_generator_late = true, Some(Cause::HostOverloaded)),
            (|turn| turn.generator_busy_share = 0.97, Some(Cause::GeneratorBound)),
            (|turn| turn.generator_busy_share = 0.8, None),
            (|turn| turn.host.compiler_share = 0.4, Some(Cause::WarmingUp)),
            (|turn| turn.samples.iter_mut().for_each(|at| at.mb_per_s += 10.0 * at.at_s), Some(Cause::WarmingUp)),
            (|turn| turn.samples[4].mb_per_s = 0.0, None),
            (|turn| turn.counts.throttled = 1, Some(Cause::Errors)),
            (|turn| turn.counts.retries = 1, Some(Cause::Errors)),
        ];
        for (index, (change, cause)) in cases.into_iter().enumerate() {
            assert_eq!(causes("small-requests", &[turn(100, change)], &[100.0]), Vec::from_iter(cause), "case {index}");
        }
    }

    #[test]
    fn a_turn_without_a_latency_is_invalid() {
        let frozen = turn(100, |turn| (turn.ack, turn.end_to_end) = (None, None));
        assert_eq!(causes("latency", &[frozen], &[]), [Cause::Errors]);
    }

    #[test]
    fn a_problem_in_one_of_three_turns_is_only_a_note() {
        let (good, bad) = (turn(100, |_| {}), turn(100, |turn| turn.host.steal_share = 0.3));
        let assessment = assess(&Load::of("reads"), &[&good, &bad, &good], &[]);
        assert!(assessment.invalid.is_empty() && assessment.notes[0].starts_with("in 1 of 3 turns"), "{assessment:?}");
        assert_eq!(causes("reads", &[good, bad.clone(), bad], &[]), [Cause::HostOverloaded]);
    }

    #[test]
    fn a_busy_client_is_part_of_the_result_when_protocols_are_compared() {
        assert_eq!(causes("reads --native", &[turn(100, |turn| turn.generator_busy_share = 1.0)], &[]), []);
    }

    #[test]
    fn rounds_that_climb_or_lie_far_apart_are_invalid() {
        for (speeds, cause) in [
            ([2_000.0, 9_000.0, 17_000.0], Some(Cause::WarmingUp)),
            ([15_000.0, 18_000.0, 21_000.0], Some(Cause::WarmingUp)),
            ([20_000.0, 12_000.0, 21_000.0], Some(Cause::Unsteady)),
            ([19_000.0, 20_000.0, 21_000.0], None),
            ([21_000.0, 15_000.0, 20_000.0], None),
        ] {
            assert_eq!(causes("small-requests", &[], &speeds), Vec::from_iter(cause), "{speeds:?}");
        }
    }

    #[test]
    fn a_warm_up_outlasts_the_plateaus_of_a_jvm() {
        let load = Load::of("small-requests");
        let needed = |rates: &[u64], change: Change| {
            let turns: Vec<TurnResult> = rates.iter().map(|rate| turn(*rate, change)).collect();
            (0..=turns.len()).find(|count| is_warm(&load, &turns[..*count]))
        };
        assert_eq!(needed(&[60, 62, 61], |_| {}), Some(2));
        assert_eq!(needed(&[2, 4, 6, 6, 12, 19, 20, 20, 21, 20, 20, 21, 20], |_| {}), Some(13));
        assert_eq!(needed(&[6, 6, 6, 6], |turn| turn.host.compiler_share = 0.5), None);
    }
}
