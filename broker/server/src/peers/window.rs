//! Limits the bytes that a bulk lane has in flight. Left alone, TCP fills every queue along the path, and the control
//! lane's heartbeats would have to wait in those same queues. The window therefore shrinks when the queueing delay
//! grows. This file only computes the limit and does no I/O.

use std::time::Duration;

use ouzel_runtime::Instant;

/// Longest time that bytes should wait in queues of the network. A lease outlasts this wait in both directions.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(100);
/// The smallest windows of a node's shards together, for each peer. Queues that others fill cannot take this share.
const NODE_BYTES_MIN: usize = 128 * 1024;
const BYTES_MIN: usize = 8 * 1024;
/// The default limit of Linux for a send buffer.
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// Growth in a round that is near the limit. It is the same for all lanes, so their shares become equal.
const STEP_BYTES: usize = 4 * 1024;

pub(super) struct Window {
    bytes: usize,
    bytes_min: usize,
    sent: u64,
    acked: u64,
    /// The time of a round trip without queues.
    round_trip: Duration,
    round: Option<Round>,
}

/// The measurement of the time until one byte is acknowledged.
struct Round {
    /// The position behind the byte.
    end: u64,
    sent_at: Instant,
    /// The last time at which the byte was seen without its acknowledgement.
    missed_at: Instant,
}

impl Window {
    /// Creates the window of a connection whose peer has acknowledged `acked` bytes, on a node with `shards` shards.
    pub(super) fn new(acked: u64, shards: usize) -> Self {
        let bytes_min = (NODE_BYTES_MIN / shards).max(BYTES_MIN);
        Self { bytes: bytes_min, bytes_min, sent: acked, acked, round_trip: Duration::MAX, round: None }
    }

    /// Returns the bytes that may be sent now.
    pub(super) fn room(&self) -> usize {
        self.bytes.saturating_sub(self.sent.saturating_sub(self.acked) as usize)
    }

    /// Returns whether the room is large enough for a send.
    pub(super) fn is_open(&self) -> bool {
        self.room() >= self.bytes / 4
    }

    pub(super) fn note_sent(&mut self, bytes: usize, now: Instant) {
        self.sent += bytes as u64;
        self.round.get_or_insert(Round { end: self.sent, sent_at: now, missed_at: now });
    }

    /// Notes the counts of the kernel. Call it only if the room is too small, so that an unused window does not grow.
    pub(super) fn note_acked(&mut self, acked: u64, round_trip: Duration, now: Instant) {
        self.acked = acked;
        self.round_trip = self.round_trip.min(round_trip);
        match self.round.take() {
            Some(round) if acked < round.end => self.round = Some(Round { missed_at: now, ..round }),
            Some(round) => self.bytes = self.fitting_bytes(&round, now).clamp(self.bytes_min, BYTES_MAX),
            None => {}
        }
    }

    /// Returns the next size. The round has ended between `missed_at` and `now`. Each change uses the cautious one of
    /// these times, so a shard that is busy or idle is not taken for a slow network.
    fn fitting_bytes(&self, round: &Round, now: Instant) -> usize {
        let allowed = self.round_trip + QUEUE_TIME_MAX;
        let at_least = round.missed_at - round.sent_at;
        let at_most = now - round.sent_at;
        if at_least > allowed {
            (self.bytes as f64 * 0.75 * allowed.div_duration_f64(at_least)) as usize
        } else if at_most < self.round_trip + QUEUE_TIME_MAX / 2 {
            2 * self.bytes
        } else if at_most < allowed {
            self.bytes + STEP_BYTES
        } else {
            self.bytes
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Lets lanes send for ten seconds through one endless queue. Returns the share of the rate that they have used,
    /// and the longest wait in the queue in milliseconds.
    fn saturate(shards: usize, bytes_per_ms: u64, round_trip_ms: u64) -> (f64, u64) {
        const END_MS: u64 = 10_000;
        const PACKET_BYTES: usize = 9_000;
        let mut lanes: Vec<_> = (0..2 * shards).map(|_| (Window::new(0, shards), 0)).collect();
        let mut acks = VecDeque::new();
        let mut queue_end = 0_u64;
        let mut wait_ms_max = 0;
        for ms in 0..END_MS {
            let now = Instant::from_nanos(ms * 1_000_000);
            while let Some((_, lane, bytes)) = acks.pop_front_if(|(at, ..): &mut (u64, usize, u64)| *at <= ms) {
                lanes[lane].1 += bytes;
            }
            for (lane, (window, acked)) in lanes.iter_mut().enumerate() {
                window.note_acked(*acked, Duration::from_millis(round_trip_ms), now);
                if window.is_open() {
                    let bytes = window.room();
                    window.note_sent(bytes, now);
                    for packet in (0..bytes).step_by(PACKET_BYTES).map(|at| (bytes - at).min(PACKET_BYTES) as u64) {
                        queue_end = queue_end.max(ms * bytes_per_ms) + packet;
                        acks.push_back((queue_end / bytes_per_ms + round_trip_ms, lane, packet));
                    }
                    wait_ms_max = wait_ms_max.max(queue_end / bytes_per_ms - ms);
                }
            }
        }
        (lanes.iter().map(|(_, acked)| *acked).sum::<u64>() as f64 / (END_MS * bytes_per_ms) as f64, wait_ms_max)
    }

    #[test]
    fn lanes_fill_a_link_but_not_its_queue() {
        for (shards, bytes_per_ms, round_trip_ms) in
            [(1, 12_500, 1), (8, 12_500, 1), (64, 12_500, 1), (1, 1_250, 1), (2, 125_000, 1), (1, 12_500, 150)]
        {
            let (share, wait_ms) = saturate(shards, bytes_per_ms, round_trip_ms);
            assert!(share > 0.85 && wait_ms < 350, "{shards} shards, {bytes_per_ms} B/ms: {share}, {wait_ms} ms");
        }
    }
}
