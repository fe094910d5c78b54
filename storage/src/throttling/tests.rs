//! Busy shards commit to models of devices. A model takes the time of a write, and returns the time of its end.

use super::*;

const SECONDS: u64 = 300;
const LIMIT: u64 = 3_000;

/// The durations of the writes in microseconds, and the confirmed limit at the end.
struct Outcome {
    writes_us: Vec<u64>,
    limit: Option<u32>,
}

fn run(shard_count: usize, mut device: impl FnMut(u64) -> u64) -> Outcome {
    let at = |us: u64| Instant::from_nanos(us * 1_000);
    let throttle = Arc::default();
    let pacers = Vec::from_iter((0..shard_count).map(|_| CommitPacer::new(&throttle)));
    // The time of a shard's next step, and the start of its write in flight.
    let mut steps = std::collections::BTreeSet::from_iter((0..shard_count).map(|shard| (0, shard, None)));

    let mut writes_us = Vec::new();
    while let Some((now_us, shard, issued_us)) = steps.pop_first().filter(|step| step.0 < SECONDS * 1_000_000) {
        let Some(issued_us) = issued_us else {
            steps.insert((device(now_us), shard, Some(now_us)));
            continue;
        };
        writes_us.push(now_us - issued_us);
        pacers[shard].note_write(at(issued_us), at(now_us), 4_096);
        steps.insert((pacers[shard].take_turn(at(now_us)).map_or(now_us, |turn| turn.as_nanos() / 1_000), shard, None));
    }
    Outcome { writes_us, limit: pacers[0].confirmed_limit(at(SECONDS * 1_000_000)) }
}

/// Returns a device that grants a limit in slices: long ones as a cgroup, or short ones as a cloud volume.
fn throttled(limit: u64, slice_us: u64) -> impl FnMut(u64) -> u64 {
    let quota = limit * slice_us / 1_000_000;
    let mut granted = 0;
    move |now_us| {
        granted = (granted + 1).max(now_us / slice_us * quota);
        now_us.max(granted / quota * slice_us) + 150
    }
}

#[test]
fn commits_leave_a_share_of_a_throttled_device_and_no_longer_stall() {
    for (shard_count, slice_us) in [(1, 100_000), (16, 100_000), (4, 20_000), (16, 1_000)] {
        let Outcome { writes_us, limit } = run(shard_count, throttled(LIMIT, slice_us));
        let case = format!("{shard_count} shards, slices of {slice_us} us");
        assert!(limit.is_some_and(|limit| u64::from(limit).abs_diff(LIMIT) < LIMIT / 10), "{case}: {limit:?}");
        assert!((70..82).contains(&(100 * writes_us.len() as u64 / SECONDS / LIMIT)), "{case}");

        let stalled_us: u64 = writes_us.iter().filter(|took| **took > 4_000).sum();
        assert!(stalled_us / (shard_count as u64) < 7_000_000, "{case}: {stalled_us}");
    }
}

#[test]
fn a_device_without_a_limit_keeps_its_rate() {
    type Model = fn(u64) -> u64;
    let fast: Model = |now_us| now_us + 1_000;
    let slow: Model = |now_us| now_us + 8_000;
    let with_hiccups: Model = |now_us| now_us.max(now_us / 1_000_000 * 1_000_000 + 200_000) + 1_000;
    let shared: Model = |now_us| now_us.max(now_us / 100_000 * 100_000 + 20_000) + 1_000;
    for (device, rate) in [(fast, 1_000), (slow, 125), (with_hiccups, 800), (shared, 800)] {
        for shard_count in [1, 8] {
            let Outcome { writes_us, limit } = run(shard_count, device);
            assert_eq!(limit, None);
            assert!(writes_us.len() as u64 > rate * SECONDS * shard_count as u64 * 99 / 100, "{rate}, {shard_count}");
        }
    }
}

#[test]
fn a_limit_that_falls_is_found_within_seconds() {
    let mut high = throttled(LIMIT, 100_000);
    let mut low = throttled(500, 100_000);
    let Outcome { limit, .. } =
        run(4, |now_us| if now_us < (SECONDS - 7) * 1_000_000 { high(now_us) } else { low(now_us) });
    assert!(limit.is_some_and(|limit| limit.abs_diff(500) < 50), "{limit:?}");
}

#[test]
fn a_limit_that_was_lifted_is_forgotten() {
    let mut limited = throttled(LIMIT, 100_000);
    assert_eq!(run(1, |now_us| if now_us < 60_000_000 { limited(now_us) } else { now_us + 150 }).limit, None);
}
