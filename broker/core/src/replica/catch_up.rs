//! Makes the catch-up of a follower end, and limits the price that producers pay for it (rule G24).
//!
//! A follower behind the window copies in rounds. Each round copies the bytes that were appended during the one before,
//! so the rounds shrink only if the follower is faster than the producers. If they stop shrinking, the leader
//! throttles:
//!
//! | The next round | Throttle |
//! |---|---|
//! | is long | *Pace*: producers get half the rate of the copy, so each round is half as long as the last |
//! | is short | *Pin*: the window keeps the entries that the follower needs next, and producers wait while it is full |
//!
//! The pin stays until the follower keeps up by itself, because producers that have waited send a burst. The leader
//! does not throttle for a follower that is silent, or that would leave the producers less than a quarter of their
//! rate.

use ouzel_protocol::mutation::Mutation;

/// Longest round for which the window is pinned.
const PINNED_ROUND_MS_MAX: u64 = 750;
/// Longest time for which a throttle lets no byte pass.
const HOLD_MS_MAX: u64 = 1_500;
/// Time for which producers can save up their pace.
const BURST_MS: u64 = 50;
/// Time after which a state counts as lasting: a window that is not full, an idle set, or the rate of a first round.
const STEADY_MS: u64 = 2_000;
/// Time without a throttle after a follower was too slow for its pin.
const PAUSE_MS: u64 = 10_000;
/// Producers keep at least one of this many parts of their rate.
const SLOWDOWN_MAX: u64 = 4;

/// A moment in the life of a leader.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) ms: u64,
    /// Bytes of all entries so far.
    pub(super) appended_bytes: u64,
}

/// The knowledge of a leader about the copies of one follower.
#[derive(Default)]
pub(super) struct CatchUp {
    /// The follower has the entries up to this index.
    matched: u64,
    round: Option<Round>,
    throttle: Option<CatchUpThrottle>,
    is_silent: bool,
    paused_until_ms: u64,
}

#[derive(Clone, Copy)]
struct Round {
    /// The index of its snapshot.
    index: u64,
    begun: Moment,
    /// Bytes that it copies; `None` for the first round.
    bytes: Option<u64>,
    /// Bytes of records that the leader has sent for it so far.
    sent_bytes: u64,
    /// Time at which the follower has reported its end.
    installed_ms: Option<u64>,
}

impl Round {
    /// Returns the bytes that a round has copied which ends at `now_ms`. The time of a short first round is mostly the
    /// start of the follower, so its size says nothing about the rate.
    fn copied_bytes(&self, now_ms: u64) -> Option<u64> {
        let is_long = now_ms > self.begun.ms + PINNED_ROUND_MS_MAX;
        self.bytes.or(Some(self.sent_bytes).filter(|bytes| is_long && *bytes > 0))
    }
}

#[derive(Clone, Copy)]
struct CatchUpThrottle {
    kind: ThrottleKind,
    /// Bytes per second that the producers keep.
    rate_min: u64,
    ticked: Moment,
}

#[derive(Clone, Copy)]
enum ThrottleKind {
    /// `rate` is in bytes per second. Producers wait while the appended bytes exceed `allowed_bytes`.
    Pace { rate: u64, allowed_bytes: u64, until_ms: u64 },
    /// `debt_ms` is the time by which the producers are behind their lowest rate. They last waited at `held_ms`.
    Pin { debt_ms: u64, held_ms: u64 },
}

impl CatchUp {
    pub(super) fn is_throttling(&self) -> bool {
        self.throttle_kind().is_some()
    }

    /// Returns the index behind which the window must keep all entries.
    pub(super) fn pinned(&self) -> Option<u64> {
        let ThrottleKind::Pin { .. } = self.throttle_kind()? else { return None };
        Some(self.round?.index.max(self.matched))
    }

    /// Returns whether the pace lets producers append beyond this many bytes.
    pub(super) fn allows(&self, appended_bytes: u64) -> bool {
        let kind = self.throttle_kind();
        !matches!(kind, Some(ThrottleKind::Pace { allowed_bytes, .. }) if appended_bytes > allowed_bytes)
    }

    fn throttle_kind(&self) -> Option<ThrottleKind> {
        self.throttle.filter(|_| !self.is_silent).map(|throttle| throttle.kind)
    }

    pub(super) fn heard(&mut self, matched: u64, now_ms: u64) {
        self.matched = matched;
        if let Some(round) = self.round.as_mut().filter(|round| matched >= round.index) {
            round.installed_ms.get_or_insert(now_ms);
        }
    }

    /// Notes that the follower has got records for its present round. A first round may last for hours, so the leader
    /// throttles as soon as the follower loses ground in it.
    pub(super) fn sent(&mut self, bytes: u64, now: Moment) {
        let Some(round) = self.round.as_mut().filter(|round| round.installed_ms.is_none()) else { return };
        round.sent_bytes += bytes;
        let Round { begun, bytes, sent_bytes, .. } = *round;
        let appended = now.appended_bytes - begun.appended_bytes;
        let took_ms = now.ms - begun.ms;
        let loses_ground = bytes.is_none() && took_ms >= STEADY_MS && appended > sent_bytes;
        if loses_ground && self.throttle.is_none() && self.may_throttle(now) {
            self.throttle = self.next_throttle(sent_bytes.max(1), appended, took_ms, now);
        }
    }

    fn may_throttle(&self, now: Moment) -> bool {
        now.ms >= self.paused_until_ms && !Mutation::CatchUpWithoutBrake.is_active()
    }

    /// Notes that a round begins, with a snapshot at `index`.
    pub(super) fn offered(&mut self, index: u64, now: Moment) {
        // A round says nothing about this one if it has failed, or if the follower has since kept up or been idle.
        let is_related = |last: &Round| {
            (self.matched == last.index && last.installed_ms.is_some_and(|ms| now.ms <= ms + STEADY_MS))
                || (self.matched > last.index && now.ms <= last.begun.ms + PINNED_ROUND_MS_MAX)
        };
        let last = self.round.filter(is_related);
        let bytes = last.map(|last| now.appended_bytes - last.begun.appended_bytes);
        self.round = Some(Round { index, begun: now, bytes, sent_bytes: 0, installed_ms: None });
        self.throttle = match (last, last.and_then(|last| last.copied_bytes(now.ms)), bytes) {
            _ if !self.may_throttle(now) => None,
            (Some(Round { begun, .. }), Some(copied), Some(bytes)) if bytes > copied / 8 * 7 => {
                self.next_throttle(copied.max(1), bytes, (now.ms - begun.ms).max(1), now)
            }
            _ => last.and(self.throttle),
        };
    }

    /// Returns the throttle after a round that has taken `took_ms` for `copied` bytes, while `appended` bytes came.
    fn next_throttle(&self, copied: u64, appended: u64, took_ms: u64, now: Moment) -> Option<CatchUpThrottle> {
        let rate_min =
            self.throttle.map_or(appended * 1_000 / took_ms / SLOWDOWN_MAX, |throttle| throttle.rate_min).max(1);
        let copy_rate = copied * 1_000 / took_ms;
        let expected_ms = appended.saturating_mul(took_ms) / copied;
        let is_short = expected_ms <= PINNED_ROUND_MS_MAX;
        let is_hopeless = copy_rate * 3 / 4 < rate_min;
        // The rate of a short round says little if the producers were slowed for it: most of its time is latency.
        if is_hopeless && !(is_short && self.throttle.is_some()) && !Mutation::BrakeWithoutLimit.is_active() {
            return None;
        }
        let until_ms = now.ms + 2 * expected_ms + HOLD_MS_MAX;
        let rate = (copy_rate / 2).max(rate_min.min(copy_rate * 3 / 4));
        let pace = ThrottleKind::Pace { rate, allowed_bytes: now.appended_bytes, until_ms };
        let kind = if is_short { ThrottleKind::Pin { debt_ms: 0, held_ms: now.ms } } else { pace };
        Some(CatchUpThrottle { kind, rate_min, ticked: now })
    }

    /// Lets time pass. `is_held` says that producers wait because the window is full at this follower's pin.
    pub(super) fn tick(&mut self, now: Moment, is_heard: bool, is_held: bool) {
        let is_limited = !Mutation::BrakeWithoutLimit.is_active();
        self.is_silent = !is_heard && is_limited;
        let (Some(throttle), Some(round)) = (&mut self.throttle, self.round) else { return };
        let last = std::mem::replace(&mut throttle.ticked, now);
        let elapsed_ms = now.ms - last.ms;
        let is_installed = self.matched >= round.index;
        match &mut throttle.kind {
            ThrottleKind::Pace { .. } if is_installed => {
                throttle.kind = ThrottleKind::Pin { debt_ms: 0, held_ms: now.ms }
            }
            ThrottleKind::Pace { until_ms, .. } if now.ms > *until_ms && is_limited => self.throttle = None,
            ThrottleKind::Pace { rate, allowed_bytes, .. } => {
                let bytes_in = |ms: u64| rate.saturating_mul(ms) / 1_000;
                let least = now.appended_bytes.saturating_sub(bytes_in(HOLD_MS_MAX));
                let most = now.appended_bytes + bytes_in(elapsed_ms + BURST_MS);
                *allowed_bytes = (*allowed_bytes + bytes_in(elapsed_ms)).clamp(least, most);
            }
            ThrottleKind::Pin { debt_ms, held_ms } => {
                let paid_ms = (now.appended_bytes - last.appended_bytes) * 1_000 / throttle.rate_min;
                *debt_ms = (*debt_ms + if is_held { elapsed_ms } else { 0 }).saturating_sub(paid_ms);
                *held_ms = if is_held || !is_installed { now.ms } else { *held_ms };
                if *debt_ms >= HOLD_MS_MAX && is_limited {
                    (self.throttle, self.paused_until_ms) = (None, now.ms + PAUSE_MS);
                } else if now.ms >= *held_ms + STEADY_MS {
                    self.throttle = None;
                }
            }
        }
    }
}
