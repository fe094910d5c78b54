//! Tells an outage of a web server from a job that the server cannot handle. Pure.
//!
//! A reply such as 503 can mean either, so we call it a *refusal*, and *hold* the job: it stays locked and is sent
//! again, which uses up none of its attempts. New jobs then show which case it is. If they are refused too, the server
//! is down, and every job waits. If they succeed while the held job is still refused, that job fails like any other.
//! See docs/design/tools.md.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ouzel_client::TopicPartition;
use ouzel_protocol::Offset;
use reqwest::StatusCode;

use super::endpoint::Reply;

/// The first pause before a held job is sent again, and before extra jobs are taken. Both pauses then double.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
const EXTRA_JOB_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The additional pause of a job that could not connect.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// The most jobs that are taken beyond `--concurrency` to find out whether the server works. This is half of the locks
/// that a partition has by default, so that other workers, whose servers may be fine, can carry on.
const EXTRA_JOB_COUNT_MAX: usize = 1000;
/// No extra jobs are taken while the held ones take this much memory.
const HELD_BYTES_MAX: usize = 128 << 20;
/// Each round of extra jobs adds this fraction to them, so a short outage locks only a few.
const EXTRA_JOB_GROWTH_DIVISOR: usize = 4;
/// The number of extra jobs that share one [`RETRY_PAUSE_MAX`]. More of them pause for longer, to spare the server.
const RETRY_COUNT_MAX: usize = 100;
/// A job fails once it has been refused this often while the server was working.
const STRIKE_COUNT_MAX: u32 = 3;
const SUSPECT_COUNT_MAX: usize = 2 * EXTRA_JOB_COUNT_MAX;

/// What happens to a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Accepted,
    Rejected,
    Failed,
}

/// The next step after a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Finish(Outcome),
    RetryAfter(Duration),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JobId {
    pub(super) partition: TopicPartition,
    pub(super) offset: Offset,
}

/// The permission to take more jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Room {
    /// The earliest time.
    pub(super) at: Instant,
    pub(super) job_count: usize,
}

/// What the worker has learned about the server.
pub(super) struct OutageDetector {
    concurrency: usize,
    /// Whether a job that was sent after `refused_sent_at` has succeeded since `refused_at`, without a refusal status.
    is_working: bool,
    /// The last time that a job was refused for the first time, not counting suspects.
    refused_at: Instant,
    /// The time at which the newest of those refused requests was sent.
    refused_sent_at: Instant,
    /// The time at which the newest job was sent that has succeeded without a refusal status.
    succeeded_sent_at: Option<Instant>,
    /// The number of jobs that have succeeded after being refused with a status.
    recovery_count: u64,
    held_count: usize,
    held_suspect_count: usize,
    held_bytes: usize,
    /// The last jobs that have failed through a refusal, each with that refusal. When such a *suspect* returns from its
    /// backoff, the queue may have no new jobs left to compare it with, so the earlier result still counts.
    suspects: VecDeque<(JobId, Reply)>,
    /// The job that has timed out since the last success.
    timed_out: Option<JobId>,
}

/// The requests of one delivery of a job.
pub(super) struct Tries {
    job: JobId,
    bytes: usize,
    sent_at: Instant,
    /// Whether the server was working when the last request was sent, or had handled a job since the one before.
    was_working: bool,
    refusal_count: u32,
    has_refusal_status: bool,
    is_suspect: bool,
    strike_count: u32,
    /// How often the pause has doubled.
    doubling_count: u32,
    /// The detector's count at the last refusal.
    recovery_count: u64,
}

impl Tries {
    pub(super) fn new(job: JobId, bytes: usize, now: Instant) -> Tries {
        Tries {
            job,
            bytes,
            sent_at: now,
            was_working: false,
            refusal_count: 0,
            has_refusal_status: false,
            is_suspect: false,
            strike_count: 0,
            doubling_count: 0,
            recovery_count: 0,
        }
    }
}

impl OutageDetector {
    pub(super) fn new(concurrency: usize, now: Instant) -> OutageDetector {
        OutageDetector {
            concurrency,
            is_working: false,
            refused_at: now,
            refused_sent_at: now,
            succeeded_sent_at: None,
            recovery_count: 0,
            held_count: 0,
            held_suspect_count: 0,
            held_bytes: 0,
            suspects: VecDeque::new(),
            timed_out: None,
        }
    }

    /// Returns when a worker that has `job_count` jobs may take more, or `None` if it may not.
    pub(super) fn room(&self, job_count: usize) -> Option<Room> {
        // A job that cannot connect is not held, so it keeps its slot. No other job would get any further.
        let free_slots = self.concurrency.saturating_sub(job_count - self.held_count);
        if free_slots == 0 || (job_count >= self.concurrency && self.is_full()) {
            return None;
        }

        let Some(extra_count) = (job_count - self.held_suspect_count).checked_sub(self.concurrency) else {
            return Some(Room { at: self.refused_at, job_count: self.concurrency.saturating_sub(job_count).max(1) });
        };
        let at = self.refused_at + pause(extra_count as u32, EXTRA_JOB_PAUSE_MAX);
        let job_count = (extra_count / EXTRA_JOB_GROWTH_DIVISOR).min(EXTRA_JOB_COUNT_MAX.saturating_sub(extra_count));
        Some(Room { at, job_count: job_count.max(1) })
    }

    /// Returns whether so much is held that the worker takes no extra jobs.
    pub(super) fn is_full(&self) -> bool {
        self.held_extra_count() >= EXTRA_JOB_COUNT_MAX || self.held_bytes >= HELD_BYTES_MAX
    }

    fn held_extra_count(&self) -> usize {
        (self.held_count - self.held_suspect_count).saturating_sub(self.concurrency)
    }

    /// Notes that a request is about to be sent.
    pub(super) fn note_request(&self, tries: &mut Tries, now: Instant) {
        // If bad jobs keep coming between good ones, each puts the server in doubt before the earlier ones are retried.
        let was_overtaken = self.succeeded_sent_at.is_some_and(|sent_at| sent_at > tries.sent_at);
        tries.was_working = self.is_working || (tries.refusal_count > 0 && was_overtaken);
        tries.sent_at = now;
    }

    /// Decides what to do after a reply.
    pub(super) fn note_reply(&mut self, tries: &mut Tries, reply: &Reply, now: Instant) -> Step {
        let step = match reply {
            Reply::Status(status) if status.is_success() => self.succeed(tries, Outcome::Accepted),
            Reply::Status(StatusCode::UNPROCESSABLE_ENTITY) => self.succeed(tries, Outcome::Rejected),
            Reply::Status(status) if !is_refusal(*status) => Step::Finish(Outcome::Failed),
            // A producer can choose a content type or encoding, and must not be able to fake an outage with it.
            Reply::Status(StatusCode::UNSUPPORTED_MEDIA_TYPE) if self.succeeded_sent_at.is_some() => {
                Step::Finish(Outcome::Failed)
            }
            // If one job crashes the server, the longer pause lets the others go first after the restart.
            Reply::Unreachable(_) => Step::RetryAfter(RECONNECT_PAUSE + pause(tries.refusal_count, RETRY_PAUSE_MAX)),
            // A slow job is too expensive to repeat, so a timeout is only a refusal if other jobs have trouble too.
            Reply::TimedOut if self.held_count == 0 && self.timed_out.as_ref().is_none_or(|job| *job == tries.job) => {
                self.timed_out = Some(tries.job.clone());
                self.blame(tries, reply)
            }
            Reply::Status(_) | Reply::TimedOut | Reply::Disconnected => self.refuse(tries, reply, now),
        };

        if matches!(step, Step::Finish(_)) && tries.refusal_count > 0 {
            self.held_count -= 1;
            self.held_bytes -= tries.bytes;
            self.held_suspect_count -= usize::from(tries.is_suspect);
        }
        step
    }

    fn succeed(&mut self, tries: &Tries, outcome: Outcome) -> Step {
        self.timed_out = None;
        if tries.has_refusal_status {
            self.recovery_count += 1;
        } else {
            self.succeeded_sent_at = self.succeeded_sent_at.max(Some(tries.sent_at));
            // An earlier request proves nothing, because a server that shuts down still finishes those.
            self.is_working |= tries.sent_at > self.refused_sent_at;
        }
        Step::Finish(outcome)
    }

    fn refuse(&mut self, tries: &mut Tries, reply: &Reply, now: Instant) -> Step {
        if tries.refusal_count == 0 {
            self.hold(tries, reply, now);
        }
        tries.refusal_count = tries.refusal_count.saturating_add(1);
        tries.has_refusal_status |= reply.status().is_some();

        // If other held jobs get through, the server is overloaded or rate limited, and this one was just unlucky.
        if tries.recovery_count != self.recovery_count {
            tries.recovery_count = self.recovery_count;
            tries.strike_count = 0;
            tries.doubling_count = 0;
        }
        if tries.was_working && (tries.refusal_count > 1 || tries.is_suspect) {
            tries.strike_count += 1;
        }
        if tries.strike_count == STRIKE_COUNT_MAX {
            return self.blame(tries, reply);
        }

        let pause_max = RETRY_PAUSE_MAX * self.held_extra_count().div_ceil(RETRY_COUNT_MAX).max(1) as u32;
        let pause = pause(tries.doubling_count, pause_max);
        tries.doubling_count = tries.doubling_count.saturating_add(1);
        Step::RetryAfter(pause)
    }

    fn hold(&mut self, tries: &mut Tries, reply: &Reply, now: Instant) {
        self.held_count += 1;
        self.held_bytes += tries.bytes;
        tries.is_suspect = self.suspects.iter().any(|(job, refusal)| *job == tries.job && refusal == reply);
        if tries.is_suspect {
            self.held_suspect_count += 1;
        } else {
            self.is_working = false;
            self.refused_at = now;
            self.refused_sent_at = self.refused_sent_at.max(tries.sent_at);
        }
    }

    fn blame(&mut self, tries: &Tries, reply: &Reply) -> Step {
        self.suspects.retain(|(job, _)| *job != tries.job);
        if self.suspects.len() == SUSPECT_COUNT_MAX {
            self.suspects.pop_front();
        }
        self.suspects.push_back((tries.job.clone(), reply.clone()));
        Step::Finish(Outcome::Failed)
    }
}

/// Returns whether every job might get this status, because of a wrong URL, login or content type, or an outage.
fn is_refusal(status: StatusCode) -> bool {
    matches!(status.as_u16(), 300..=399 | 401 | 403..=405 | 408 | 415 | 429 | 502..=504)
}

fn pause(doublings: u32, max: Duration) -> Duration {
    PAUSE_MIN.saturating_mul(2_u32.saturating_pow(doublings)).min(max)
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::PartitionIndex;

    use super::*;

    const OK: Reply = Reply::Status(StatusCode::OK);
    const BUSY: Reply = Reply::Status(StatusCode::SERVICE_UNAVAILABLE);
    const FAILED: Step = Step::Finish(Outcome::Failed);

    /// A detector with a clock that advances before each request and each reply.
    struct Worker {
        detector: OutageDetector,
        now: Instant,
    }

    impl Worker {
        fn new() -> Worker {
            let now = Instant::now();
            Worker { detector: OutageDetector::new(1, now), now }
        }

        fn job(&self, offset: u64) -> Tries {
            let partition = TopicPartition::new("jobs", PartitionIndex(0));
            Tries::new(JobId { partition, offset: Offset(offset) }, 0, self.now)
        }

        fn send(&mut self, tries: &mut Tries, reply: &Reply) -> Step {
            self.now += PAUSE_MIN;
            self.detector.note_request(tries, self.now);
            self.now += PAUSE_MIN;
            self.detector.note_reply(tries, reply, self.now)
        }

        fn send_new(&mut self, offset: u64, reply: &Reply) -> Tries {
            let mut tries = self.job(offset);
            self.send(&mut tries, reply);
            tries
        }

        /// Returns whether a job fails if it keeps getting a reply.
        fn fails(&mut self, tries: &mut Tries, reply: &Reply) -> bool {
            (0..100).any(|_| self.send(tries, reply) == FAILED)
        }
    }

    #[test]
    fn a_refused_job_only_fails_once_a_later_job_has_succeeded() {
        for reply in [BUSY, Reply::Disconnected] {
            let mut worker = Worker::new();
            worker.send_new(0, &OK);
            let mut refused = worker.job(1);
            assert!(!worker.fails(&mut refused, &reply));

            worker.send_new(2, &OK);
            assert!(!worker.fails(&mut refused, &Reply::Unreachable(String::new())));
            assert!(worker.fails(&mut refused, &reply));
        }
    }

    #[test]
    fn a_request_that_a_stopping_server_finishes_does_not_show_that_it_works() {
        let mut worker = Worker::new();
        let mut slow = worker.job(0);
        worker.now += PAUSE_MIN;
        worker.detector.note_request(&mut slow, worker.now);
        let mut refused = worker.send_new(1, &BUSY);
        worker.detector.note_reply(&mut slow, &OK, worker.now);
        assert!(!worker.fails(&mut refused, &BUSY));
    }

    #[test]
    fn a_suspect_fails_again_in_an_empty_queue_but_not_in_an_outage() {
        let mut worker = Worker::new();
        let mut first = worker.send_new(0, &BUSY);
        worker.send_new(1, &OK);
        assert!(worker.fails(&mut first, &BUSY));
        assert!(worker.fails(&mut worker.job(0), &BUSY));

        worker.send_new(2, &BUSY);
        assert!(!worker.fails(&mut worker.job(0), &BUSY));
    }

    #[test]
    fn an_unlucky_job_does_not_fail_while_other_held_jobs_get_through() {
        let mut worker = Worker::new();
        let mut unlucky = worker.send_new(0, &BUSY);
        for round in 1..10 {
            let mut lucky = worker.send_new(2 * round, &BUSY);
            worker.send(&mut lucky, &OK);
            worker.send_new(2 * round + 1, &OK);
            assert_ne!(worker.send(&mut unlucky, &BUSY), FAILED);
        }
    }

    #[test]
    fn a_server_that_hangs_only_fails_the_first_job_that_times_out() {
        let mut worker = Worker::new();
        assert_eq!(worker.send(&mut worker.job(0), &Reply::TimedOut), FAILED);
        assert_eq!(worker.send(&mut worker.job(0), &Reply::TimedOut), FAILED);
        assert!(!worker.fails(&mut worker.job(1), &Reply::TimedOut));
        assert!(!worker.fails(&mut worker.job(0), &Reply::TimedOut));
    }

    #[test]
    fn a_refused_job_fails_even_if_a_bad_job_follows_each_good_one() {
        let mut worker = Worker::new();
        let mut refused = worker.send_new(0, &BUSY);
        for round in 1..=STRIKE_COUNT_MAX {
            worker.send_new(u64::from(2 * round), &OK);
            worker.send_new(u64::from(2 * round + 1), &BUSY);
            assert_eq!(worker.fails(&mut refused, &BUSY), round == STRIKE_COUNT_MAX);
        }
    }

    #[test]
    fn an_unsupported_media_type_is_the_fault_of_the_job_once_any_job_has_succeeded() {
        let unsupported = Reply::Status(StatusCode::UNSUPPORTED_MEDIA_TYPE);
        let mut worker = Worker::new();
        assert!(!worker.fails(&mut worker.job(0), &unsupported));
        worker.send_new(1, &OK);
        assert_eq!(worker.send(&mut worker.job(2), &unsupported), FAILED);
    }

    #[test]
    fn only_refusals_make_room_for_extra_jobs_and_those_are_limited() {
        let mut worker = Worker::new();
        worker.send_new(0, &Reply::Unreachable(String::new()));
        assert_eq!(worker.detector.room(1), None);

        for (bytes, expected_count) in [(0, 1 + EXTRA_JOB_COUNT_MAX), (HELD_BYTES_MAX / 2, 2)] {
            let mut worker = Worker::new();
            let mut job_count = 0;
            for _ in 0..40 {
                for _ in 0..worker.detector.room(job_count).map_or(0, |room| room.job_count) {
                    let mut tries = Tries { bytes, ..worker.job(job_count as u64) };
                    worker.send(&mut tries, &BUSY);
                    job_count += 1;
                }
            }
            assert_eq!(job_count, expected_count);
        }
    }
}
