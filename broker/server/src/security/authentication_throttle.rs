//! Slows down password guessing by delaying the result of each login after several failures
//! (`docs/design/security.md`).
//!
//! A correct password is delayed just as long as a wrong one. Otherwise an attacker would not need to wait, and could
//! treat any short silence as a rejection.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

/// Failures that cause no pause.
const FREE_FAILURE_COUNT: usize = 5;
/// The first pause. Each further failure doubles it, up to [`DOUBLING_COUNT_MAX`] times. kafka-python gives its first
/// connection only 2 s.
const PAUSE_MIN: Duration = Duration::from_millis(125);
const DOUBLING_COUNT_MAX: usize = 3;
/// Least time between two delayed results for the same source, however many connections it uses.
const SPACING: Duration = Duration::from_millis(100);
/// Longest wait for a result. A client has 10 s for its whole authentication.
const WAIT_MAX: Duration = Duration::from_secs(6);
/// Time without a further failure after which the failures of a user at a source are forgotten.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(60);
/// Pairs of a user and a source with failures, and such pairs with a success.
const LOGIN_PAIR_COUNT_MAX: usize = 16_384;

/// A keyed hash of a user. Clients choose the names, and must choose neither their size nor their order.
pub(super) type UserHash = u64;

/// The recent failures and the successes of a node's authentications with passwords.
#[derive(Debug, Default)]
pub(super) struct AuthenticationThrottle {
    /// The number of failures, and the time of the last one.
    failures: BTreeMap<(IpAddr, UserHash), (usize, Instant)>,
    /// The keys of `failures`, by user.
    failed: BTreeSet<(UserHash, IpAddr)>,
    succeeded: BTreeSet<(UserHash, IpAddr)>,
    /// The time up to which each source has used its [`SPACING`].
    busy_until: BTreeMap<IpAddr, Instant>,
}

impl AuthenticationThrottle {
    /// Counts a checked password, and returns the pause before the client may learn the result. Returns `None` if too
    /// many results for this source are already waiting, in which case the client must not learn this one at all.
    pub(super) fn count(&mut self, source: IpAddr, user: UserHash, is_right: bool, now: Instant) -> Option<Duration> {
        let mut pause = self.pause(source, user);
        if !pause.is_zero() {
            let busy_until = self.busy_until.entry(source).or_insert(now);
            let wait = busy_until.saturating_duration_since(now) + SPACING;
            if wait > WAIT_MAX {
                return None;
            }
            *busy_until = now + wait;
            pause = pause.max(wait);
        }

        if is_right {
            insert_bounded(&mut self.succeeded, (user, source));
        } else {
            if let Some((user, source)) = insert_bounded(&mut self.failed, (user, source)) {
                self.failures.remove(&(source, user));
            }
            let failures = self.failures.entry((source, user)).or_insert((0, now));
            *failures = (failures.0 + 1, now);
        }
        Some(pause)
    }

    /// Returns the minimum pause before the next result.
    pub(super) fn pause(&self, source: IpAddr, user: UserHash) -> Duration {
        let count_max = FREE_FAILURE_COUNT + DOUBLING_COUNT_MAX;
        let mut count = self.failures.get(&(source, user)).map_or(0, |(count, _)| count_max.min(*count));
        // A guesser may change its name or its address. That must not slow down a user at its usual address.
        if !self.succeeded.contains(&(user, source)) {
            let names = self.failures.range((source, 0)..=(source, UserHash::MAX));
            let first = (user, IpAddr::V4(Ipv4Addr::UNSPECIFIED));
            let sources = self.failed.range(first..).take_while(|(other, _)| *other == user);
            count = count.max(names.take(count_max).count()).max(sources.take(count_max).count());
        }
        count.checked_sub(FREE_FAILURE_COUNT).map_or(Duration::ZERO, |doublings| PAUSE_MIN * (1_u32 << doublings))
    }

    /// Forgets old failures. Call it from time to time.
    pub(super) fn expire(&mut self, now: Instant) {
        self.busy_until.retain(|_, until| *until > now);
        self.failures.retain(|(source, user), (_, last)| {
            let is_recent = now < *last + FAILURE_AGE_MAX;
            if !is_recent {
                self.failed.remove(&(*user, *source));
            }
            is_recent
        });
    }
}

/// Adds a pair. If the set is full, removes a neighbour and returns it. That is one of the same user, or a random one.
fn insert_bounded(pairs: &mut BTreeSet<(UserHash, IpAddr)>, new: (UserHash, IpAddr)) -> Option<(UserHash, IpAddr)> {
    pairs.insert(new);
    if pairs.len() <= LOGIN_PAIR_COUNT_MAX {
        return None;
    }
    let neighbours = [pairs.range(..new).next_back(), pairs.range(new..).nth(1)];
    let removed = *neighbours.into_iter().flatten().max_by_key(|(user, _)| *user == new.0)?;
    pairs.take(&removed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u32) -> IpAddr {
        number.to_be_bytes().into()
    }

    #[test]
    fn the_pause_grows_is_the_same_for_the_right_password_and_ends() {
        let mut throttle = AuthenticationThrottle::default();
        let mut now = Instant::now();
        let pauses = (0..12).map(|attempt| {
            let pause = throttle.count(host(1), 1, attempt == 10, now).expect("one client at a time is not refused");
            now += pause;
            pause.as_millis()
        });
        assert_eq!(Vec::from_iter(pauses), [0, 0, 0, 0, 0, 125, 250, 500, 1000, 1000, 1000, 1000]);
        assert_eq!([throttle.pause(host(2), 1), throttle.pause(host(1), 2)], [Duration::ZERO; 2]);

        throttle.expire(now + FAILURE_AGE_MAX);
        assert!(throttle.failures.is_empty() && throttle.failed.is_empty() && throttle.busy_until.is_empty());
    }

    #[test]
    fn parallel_guesses_get_ten_verdicts_in_a_second_under_any_names() {
        for name_count in [1, 1000] {
            let mut throttle = AuthenticationThrottle::default();
            let now = Instant::now();
            let pauses = (0..1000).filter_map(|attempt| throttle.count(host(1), attempt % name_count, false, now));
            assert_eq!(pauses.filter(|pause| *pause <= Duration::from_secs(3)).count(), FREE_FAILURE_COUNT + 30);
            assert_eq!(throttle.count(host(1), 0, true, now), None);
            assert_eq!(throttle.count(host(2), 0, true, now), Some(Duration::ZERO));
        }
    }

    #[test]
    fn many_names_and_many_addresses_slow_down_no_user_at_its_usual_address() {
        let mut throttle = AuthenticationThrottle::default();
        let now = Instant::now();
        throttle.count(host(0), 0, true, now);
        for number in 1..20_000 {
            throttle.count(host(number), 0, false, now);
            throttle.count(host(0), number.into(), false, now);
        }
        assert_eq!(throttle.count(host(0), 0, true, now), Some(Duration::ZERO));
        assert_eq!(throttle.count(host(20_000), 0, true, now), Some(Duration::from_secs(1)));
        assert_eq!([throttle.failures.len(), throttle.failed.len()], [LOGIN_PAIR_COUNT_MAX; 2]);
    }
}
