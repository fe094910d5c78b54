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

/// The first pause before a held job is sent again, and before an extra job is taken. Both pauses then double.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
const EXTRA_JOB_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The additional pause of a job that could not connect.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// The most jobs that are taken beyond `--concurrency` to find out whether the server works.
const EXTRA_JOB_COUNT_MAX: usize = 100;
/// A job fails once it has been refused this often while the server was working.
const STRIKE_COUNT_MAX: u32 = 3;
const SUSPECT_COUNT_MAX: usize = 1000;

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

/// What the worker has learned about the server.
pub(super) struct OutageDetector {
    /// Whether a job that was sent after `refused_sent_at` has succeeded since `refused_at`, without a refusal status.
    is_working: bool,
    /// The last time that a job was refused for the first time, not counting suspects.
    refused_at: Instant,
    /// The time at which the newest of those refused requests was sent.
    refused_sent_at: Instant,
    /// The number of jobs that have succeeded after being refused with a status.
    recovery_count: u64,
    held_count: usize,
    held_suspect_count: usize,
    /// The last jobs that have failed through a refusal, each with that refusal. When such a *suspect* returns from its
    /// backoff, the queue may have no new jobs left to compare it with, so the earlier result still counts.
    suspects: VecDeque<(JobId, Reply)>,
    /// The job that has timed out since the last success.
    timed_out: Option<JobId>,
}

/// The requests of one delivery of a job.
pub(super) struct Tries {
    job: JobId,
    sent_at: Instant,
    /// Whether the server was working when the last request was sent.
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
    pub(super) fn new(job: JobId, now: Instant) -> Tries {
        Tries {
            job,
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
    pub(super) fn new(now: Instant) -> OutageDetector {
        OutageDetector {
            is_working: false,
            refused_at: now,
            refused_sent_at: now,
            recovery_count: 0,
            held_count: 0,
            held_suspect_count: 0,
            suspects: VecDeque::new(),
            timed_out: None,
        }
    }

    /// Returns the time from which a worker that has `job_count` jobs may take another, or `None` if it may not.
    pub(super) fn next_job_at(&self, job_count: usize, concurrency: usize) -> Option<Instant> {
        // A job that cannot connect is not held, so it keeps its slot. No other job would get any further.
        if job_count - self.held_count >= concurrency {
            return None;
        }
        match (job_count - self.held_suspect_count).checked_sub(concurrency) {
            None => Some(self.refused_at),
            Some(EXTRA_JOB_COUNT_MAX..) => None,
            Some(extra_count) => Some(self.refused_at + pause(extra_count as u32, EXTRA_JOB_PAUSE_MAX)),
        }
    }

    /// Notes that a request is about to be sent.
    pub(super) fn note_request(&self, tries: &mut Tries, now: Instant) {
        tries.sent_at = now;
        tries.was_working = self.is_working;
    }

    /// Decides what to do after a reply.
    pub(super) fn note_reply(&mut self, tries: &mut Tries, reply: &Reply, now: Instant) -> Step {
        let step = match reply {
            Reply::Status(status) if status.is_success() => self.succeed(tries, Outcome::Accepted),
            Reply::Status(StatusCode::UNPROCESSABLE_ENTITY) => self.succeed(tries, Outcome::Rejected),
            Reply::Status(status) if !is_refusal(*status) => Step::Finish(Outcome::Failed),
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
            self.held_suspect_count -= usize::from(tries.is_suspect);
        }
        step
    }

    fn succeed(&mut self, tries: &Tries, outcome: Outcome) -> Step {
        self.timed_out = None;
        if tries.has_refusal_status {
            self.recovery_count += 1;
        } else if tries.sent_at > self.refused_sent_at {
            // An earlier request proves nothing, because a server that shuts down still finishes those.
            self.is_working = true;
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

        let pause = pause(tries.doubling_count, RETRY_PAUSE_MAX);
        tries.doubling_count = tries.doubling_count.saturating_add(1);
        Step::RetryAfter(pause)
    }

    fn hold(&mut self, tries: &mut Tries, reply: &Reply, now: Instant) {
        self.held_count += 1;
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
            Worker { detector: OutageDetector::new(now), now }
        }

        fn job(&self, offset: u64) -> Tries {
            let partition = TopicPartition::new("jobs", PartitionIndex(0));
            Tries::new(JobId { partition, offset: Offset(offset) }, self.now)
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
    fn only_refusals_make_room_for_extra_jobs_and_those_are_limited() {
        let mut worker = Worker::new();
        worker.send_new(0, &Reply::Unreachable(String::new()));
        assert_eq!(worker.detector.next_job_at(1, 1), None);

        let mut worker = Worker::new();
        let mut job_count = 0;
        while job_count < 1000 && worker.detector.next_job_at(job_count, 4).is_some() {
            worker.send_new(job_count as u64, &BUSY);
            job_count += 1;
        }
        assert_eq!(job_count, 4 + EXTRA_JOB_COUNT_MAX);
    }
}
