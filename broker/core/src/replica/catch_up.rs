//! Makes sure that a follower eventually catches up, while limiting what that costs the producers (rule G24).
//!
//! A follower that has fallen out of the window copies records in *rounds*, each of which starts with a snapshot. A
//! round copies what was appended during the previous one, so the rounds only shrink if the follower is faster than the
//! producers. If they stop shrinking, the leader throttles the producers in one of two ways:
//!
//! | The next round | Throttle |
//! |---|---|
//! | is long | *Pace*: producers get half the rate of the copy, so each round is half as long as the last |
//! | is short | *Pin*: the window keeps the entries that the follower needs next, and producers wait while it is full |
//!
//! The pin stays until the follower keeps up by itself, because producers that had to wait will send a burst. The
//! leader never throttles for a follower that is silent, or so slow that producers would keep less than a quarter of
//! their rate.

use ouzel_protocol::mutation::Mutation;

/// Longest round for which the window is pinned.
const PINNED_ROUND_MS_MAX: u64 = 750;
/// Longest time for which a throttle may block producers completely.
const HOLD_MS_MAX: u64 = 1_500;
/// How much unused time paced producers can save up for a burst.
const BURST_MS: u64 = 50;
/// How long we watch before we believe that a window stays below its limit, that a set is idle, or that a first round
/// shows the follower's real speed.
const STEADY_MS: u64 = 2_000;
/// Time without a throttle after a follower was too slow for its pin.
const PAUSE_MS: u64 = 10_000;
/// Largest factor by which producers are slowed down.
const SLOWDOWN_MAX: u64 = 4;

/// A reading of the leader's clock and of how much it has appended. Two samples give the producers' rate.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) ms: u64,
    /// Bytes of all entries so far.
    pub(super) appended_bytes: u64,
}

/// A leader's view of one follower's catch-up.
#[derive(Default)]
pub(super) struct CatchUp {
    /// The follower has the entries up to this index.
    matched: u64,
    /// The current round, or the last one if it has ended.
    round: Option<Round>,
    /// The throttle, even if it is suspended. See [`Self::throttle_kind`] for the one in effect.
    throttle: Option<Throttle>,
    /// Set while the follower isn't responding, which suspends the throttle.
    is_silent: bool,
    /// No new throttle starts before this time.
    paused_until_ms: u64,
}

/// One snapshot, and the copying of the records that it stands for.
#[derive(Clone, Copy)]
struct Round {
    /// The index of its snapshot.
    index: u64,
    /// The sample from when the snapshot was sent.
    start: Sample,
    /// The bytes that this round has to copy, which are those appended during the previous one. `None` for a first
    /// round, meaning any round that doesn't continue a previous one.
    bytes: Option<u64>,
    /// Bytes of records that the leader has sent for it so far.
    sent_bytes: u64,
    /// When the follower reported that it had installed the snapshot.
    installed_ms: Option<u64>,
}

impl Round {
    /// Returns how much this round has copied if it ends at `now_ms`, or `None` if that would be useless for estimating
    /// a rate. That is the case for a short first round, which mostly measures the follower's startup.
    fn copied_bytes(&self, now_ms: u64) -> Option<u64> {
        if self.bytes.is_some() {
            return self.bytes;
        }
        let is_long = now_ms > self.start.ms + PINNED_ROUND_MS_MAX;
        if is_long && self.sent_bytes > 0 { Some(self.sent_bytes) } else { None }
    }
}

/// A limit on the producers, for the sake of one follower.
#[derive(Clone, Copy)]
struct Throttle {
    kind: ThrottleKind,
    /// The rate that producers are guaranteed, in bytes per second.
    rate_min: u64,
    /// The sample from the last tick, or from the throttle's start if there was no tick since.
    last_tick: Sample,
}

#[derive(Clone, Copy)]
enum ThrottleKind {
    /// Limits producers to `rate` bytes per second, by making them wait while the total of appended bytes exceeds
    /// `allowed_bytes`. It is given up if the round is still running after `until_ms`.
    Pace { rate: u64, allowed_bytes: u64, until_ms: u64 },
    /// Keeps the entries that the follower needs in the window, and makes producers wait while that overfills it.
    /// `debt_ms` is how far they have fallen behind their guaranteed rate, and `needed_ms` is the last time that the
    /// follower depended on the pin.
    Pin { debt_ms: u64, needed_ms: u64 },
}

impl CatchUp {
    /// Returns whether a throttle is in effect, even if no producer has to wait right now.
    pub(super) fn is_throttling(&self) -> bool {
        self.throttle_kind().is_some()
    }

    /// Returns the index after which the window must keep all entries, if it is pinned.
    pub(super) fn pinned(&self) -> Option<u64> {
        let ThrottleKind::Pin { .. } = self.throttle_kind()? else { return None };
        Some(self.round?.index.max(self.matched))
    }

    /// Returns whether the pace lets producers go on once the leader has appended this many bytes in total. Always true
    /// without a pace, since a pin only blocks them through the window.
    pub(super) fn allows(&self, appended_bytes: u64) -> bool {
        match self.throttle_kind() {
            Some(ThrottleKind::Pace { allowed_bytes, .. }) => appended_bytes <= allowed_bytes,
            Some(ThrottleKind::Pin { .. }) | None => true,
        }
    }

    /// Returns the throttle that is in effect, which is none while the follower is silent.
    fn throttle_kind(&self) -> Option<ThrottleKind> {
        if self.is_silent {
            return None;
        }
        self.throttle.map(|throttle| throttle.kind)
    }

    /// Notes how far the follower's log reaches. The round ends when that includes its snapshot.
    pub(super) fn note_matched(&mut self, matched: u64, now_ms: u64) {
        self.matched = matched;
        if let Some(round) = &mut self.round
            && matched >= round.index
            && round.installed_ms.is_none()
        {
            round.installed_ms = Some(now_ms);
        }
    }

    /// Notes that the follower was sent records for its current round, and does nothing if no round is running. A first
    /// round can take hours, so we don't wait for its end: this may start a throttle once the round has run for
    /// [`STEADY_MS`] and producers have appended more than we have sent.
    pub(super) fn note_sent(&mut self, bytes: u64, now: Sample) {
        let Some(round) = &mut self.round else { return };
        if round.installed_ms.is_some() {
            return;
        }
        round.sent_bytes += bytes;

        let is_first_round = round.bytes.is_none();
        let sent_bytes = round.sent_bytes;
        let appended = now.appended_bytes - round.start.appended_bytes;
        let took_ms = now.ms - round.start.ms;
        let is_losing_ground = is_first_round && took_ms >= STEADY_MS && appended > sent_bytes;
        if is_losing_ground && self.throttle.is_none() && self.may_throttle(now) {
            self.throttle = self.next_throttle(sent_bytes.max(1), appended, took_ms, now);
        }
    }

    /// Returns whether a new throttle may start, which it may not during the pause after a pin that cost too much.
    fn may_throttle(&self, now: Sample) -> bool {
        now.ms >= self.paused_until_ms && !Mutation::CatchUpWithoutBrake.is_active()
    }

    /// Starts a round with a snapshot at `index`, and reconsiders the throttle. A first round, or one during a pause,
    /// ends it. Otherwise it is chosen anew, which may also end it, unless this round is clearly smaller than the
    /// previous one or that one gave no usable measurement.
    pub(super) fn start_round(&mut self, index: u64, now: Sample) {
        let previous = self.previous_round(now.ms);
        let bytes = previous.map(|previous| now.appended_bytes - previous.start.appended_bytes);
        self.round = Some(Round { index, start: now, bytes, sent_bytes: 0, installed_ms: None });

        if !self.may_throttle(now) {
            self.throttle = None;
            return;
        }
        let (Some(previous), Some(bytes)) = (previous, bytes) else {
            self.throttle = None;
            return;
        };

        // If the round has shrunk by at least an eighth, whatever we are doing works, so the throttle stays as it is.
        if let Some(copied) = previous.copied_bytes(now.ms)
            && bytes > copied / 8 * 7
        {
            let took_ms = (now.ms - previous.start.ms).max(1);
            self.throttle = self.next_throttle(copied.max(1), bytes, took_ms, now);
        }
    }

    /// Returns the last round if a new one would continue it. It says nothing about the new one if it failed, or if the
    /// follower has kept up or been idle for a while since.
    fn previous_round(&self, now_ms: u64) -> Option<Round> {
        let round = self.round?;
        let has_just_ended =
            self.matched == round.index && round.installed_ms.is_some_and(|ms| now_ms <= ms + STEADY_MS);
        let has_kept_up_briefly = self.matched > round.index && now_ms <= round.start.ms + PINNED_ROUND_MS_MAX;
        if has_just_ended || has_kept_up_briefly { Some(round) } else { None }
    }

    /// Chooses a throttle, given that the follower copied `copied` bytes in `took_ms` while producers added `appended`
    /// bytes. Returns `None` if the follower is too slow to be worth it.
    fn next_throttle(&self, copied: u64, appended: u64, took_ms: u64, now: Sample) -> Option<Throttle> {
        // The guarantee is based on the producers' rate before any throttling.
        let rate_min =
            self.throttle.map_or(appended * 1_000 / took_ms / SLOWDOWN_MAX, |throttle| throttle.rate_min).max(1);
        let copy_rate = copied * 1_000 / took_ms;
        let next_round_ms = appended.saturating_mul(took_ms) / copied;
        let is_short = next_round_ms <= PINNED_ROUND_MS_MAX;

        // Once throttling has made the rounds short, they are mostly latency, and understate the follower's speed.
        let is_rate_reliable = !is_short || self.throttle.is_none();
        let is_too_slow = copy_rate * 3 / 4 < rate_min;
        if is_too_slow && is_rate_reliable && !Mutation::BrakeWithoutLimit.is_active() {
            return None;
        }

        let kind = if is_short {
            ThrottleKind::Pin { debt_ms: 0, needed_ms: now.ms }
        } else {
            // Producers get half of the copy's rate, or up to three quarters if their guarantee requires it.
            let rate = (copy_rate / 2).max(rate_min.min(copy_rate * 3 / 4));
            let until_ms = now.ms + 2 * next_round_ms + HOLD_MS_MAX;
            ThrottleKind::Pace { rate, allowed_bytes: now.appended_bytes, until_ms }
        };
        Some(Throttle { kind, rate_min, last_tick: now })
    }

    /// Updates the throttle: refills a pace, turns it into a pin once the snapshot is installed, and ends either once
    /// it is no longer needed or costs too much. A pin that costs too much also starts a pause.
    ///
    /// The throttle is suspended unless the follower `is_heard`, meaning that it has responded recently. `is_held` says
    /// that producers are waiting because this follower's pin has filled the window.
    pub(super) fn tick(&mut self, now: Sample, is_heard: bool, is_held: bool) {
        let is_limited = !Mutation::BrakeWithoutLimit.is_active();
        self.is_silent = !is_heard && is_limited;

        let (Some(throttle), Some(round)) = (&mut self.throttle, self.round) else { return };
        let last = std::mem::replace(&mut throttle.last_tick, now);
        let elapsed_ms = now.ms - last.ms;
        let is_installed = self.matched >= round.index;

        match &mut throttle.kind {
            // The copy is done, so the follower now needs the entries that came after it.
            ThrottleKind::Pace { .. } if is_installed => {
                throttle.kind = ThrottleKind::Pin { debt_ms: 0, needed_ms: now.ms }
            }
            // The round is taking far longer than we expected.
            ThrottleKind::Pace { until_ms, .. } if now.ms > *until_ms && is_limited => self.throttle = None,
            // Refill the allowance like a token bucket, with limits on both debt and savings.
            ThrottleKind::Pace { rate, allowed_bytes, .. } => {
                let bytes_in = |ms: u64| rate.saturating_mul(ms) / 1_000;
                let least = now.appended_bytes.saturating_sub(bytes_in(HOLD_MS_MAX));
                let most = now.appended_bytes + bytes_in(elapsed_ms + BURST_MS);
                *allowed_bytes = (*allowed_bytes + bytes_in(elapsed_ms)).clamp(least, most);
            }
            ThrottleKind::Pin { debt_ms, needed_ms } => {
                // Waiting adds to the debt, and appended bytes pay it off at the guaranteed rate.
                if is_held {
                    *debt_ms += elapsed_ms;
                }
                let paid_ms = (now.appended_bytes - last.appended_bytes) * 1_000 / throttle.rate_min;
                *debt_ms = debt_ms.saturating_sub(paid_ms);
                if is_held || !is_installed {
                    *needed_ms = now.ms;
                }

                if *debt_ms >= HOLD_MS_MAX && is_limited {
                    self.throttle = None;
                    self.paused_until_ms = now.ms + PAUSE_MS;
                } else if now.ms >= *needed_ms + STEADY_MS {
                    self.throttle = None;
                }
            }
        }
    }
}
