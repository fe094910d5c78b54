//! The command line of `ouzel queue`. This module only parses.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};
use ouzel_protocol::units::parse_ms;
use ouzel_toolkit::flags::parse_pair;

use crate::confirm::ConfirmArgs;

const WORK_HELP: &str = "\
The command gets the job's value on stdin, and its exit code decides what happens to the job:
  0                the job is finished
  65               the job is rejected, and becomes a dead letter without further attempts
  anything else    the job is retried after the queue's backoff

Environment of the command:
  JOB_QUEUE, JOB_TOPIC, JOB_PARTITION, JOB_OFFSET
  JOB_ATTEMPT      1 for the first delivery
  JOB_TIMESTAMP    milliseconds since 1970
  JOB_KEY          unset if the key is null, has a NUL byte, or is over 32 KiB
  JOB_HEADERS      a JSON array of names and values; unset if it is over 32 KiB
It inherits the other variables, but not the worker's login, such as OUZEL_PASSWORD or OUZEL_TOKEN_FILE.

With --url, the job's value is the body of a POST, and the response decides:
  2xx              the job is finished
  422              the job is rejected, and becomes a dead letter without further attempts
  no connection, 3xx, 401, 403 to 405, 408, 415, 429, 502 to 504
                   the job is sent again, which only uses up an attempt if other jobs succeed meanwhile
  anything else    the job is retried after the queue's backoff

Headers of the request:
  Ouzel-Queue, Ouzel-Topic, Ouzel-Partition, Ouzel-Offset, Ouzel-Attempt, Ouzel-Timestamp
  Ouzel-Key, Ouzel-Headers    percent-encoded; left out if they are over 2 KiB
  Idempotency-Key             the same in every request for a job
  Content-Type                the record's content-type header, unless --header-file sets it

On SIGTERM or Ctrl-C, the worker waits for its running jobs and then exits. Another Ctrl-C kills them.

Examples:
  ouzel queue work mail -- ./send-mail.sh
  ouzel queue work thumbnails --concurrency 8 --job-timeout 10m -- python3 resize.py
  ouzel queue work invoices --topic orders -- ./send-invoice.sh
  ouzel queue work mail --url http://localhost:3000/jobs --concurrency 16
  ouzel queue work mail --url https://app.example.com/jobs --header-file headers.txt
  ouzel queue work mail --count 1";

/// `ouzel queue ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// Create a queue with retries and a dead-letter topic
    ///
    /// Creates the topic NAME, the share group NAME and the topic dlq.NAME. The queue starts at the beginning of its
    /// topic, and only delivers committed records. It is safe to run this again: it creates whatever is missing and
    /// applies the group settings that you pass, without touching any jobs or changing an existing topic.
    #[command(after_help = "Examples:\n  \
                            ouzel queue create mail\n  \
                            ouzel queue create webhooks --attempts 12 --backoff 30s --order-by-key\n  \
                            ouzel queue create videos --partitions 12 --lock-duration 10m --retention 90d")]
    Create(QueueCreateArgs),
    /// List queues with their workers and their waiting, locked and dead jobs
    ///
    /// Includes every share group. Exits with 1 if the results are incomplete.
    #[command(after_help = "Examples:\n  ouzel queue list\n  ouzel queue list --json")]
    List {
        /// Admin ports to use instead of the ones that the brokers advertise, such as the end of an SSH tunnel [env:
        /// OUZEL_ADMIN]
        #[arg(long, value_name = "HOST:PORT")]
        admin: Option<String>,
    },
    /// Show a queue's backlog, dead letters, settings and workers
    #[command(after_help = "Examples:\n  ouzel queue describe mail\n  ouzel queue describe mail --json")]
    Describe {
        /// Name of the queue, or of any share group
        #[arg(value_name = "QUEUE")]
        queue: String,
    },
    /// Run a command for each job, or post each job to a URL
    ///
    /// A job stays locked for as long as its command or request runs. Without a command or a URL, this prints each job
    /// and accepts it.
    #[command(after_help = WORK_HELP)]
    Work(QueueWorkArgs),
    /// Move dead letters back to the queue
    ///
    /// Each job returns to the end of its partition with a fresh set of attempts, and its letter is then deleted from
    /// the dead-letter topic. An interrupted redrive may send some jobs twice, but never loses one. Letters without a
    /// job for this queue go to the end of that topic if they are in the way. Exits with 1 if it stops at a letter.
    #[command(after_help = "Examples:\n  \
                            ouzel queue redrive mail --dry-run\n  \
                            ouzel queue redrive mail --count 10\n  \
                            ouzel queue redrive mail")]
    Redrive(QueueRedriveArgs),
    /// Delete a queue with its jobs, dead letters and settings
    ///
    /// Stop the workers first. If the share group was set up by hand with other topic names, its topics are kept.
    #[command(after_help = "Examples:\n  ouzel queue delete mail\n  ouzel queue delete mail --keep-topics --yes")]
    Delete(QueueDeleteArgs),
}

/// `ouzel queue create`.
#[derive(Debug, Default, Args)]
pub(crate) struct QueueCreateArgs {
    /// Name of the queue, which producers use as the topic, and workers as both the topic and the group id
    #[arg(value_name = "NAME")]
    pub(crate) queue: String,
    /// Number of partitions, which limits throughput but not the number of workers [default: 6]
    #[arg(short, long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub(crate) partitions: Option<u32>,
    /// Number of replicas of both topics [default: the cluster's]
    #[arg(short, long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    pub(crate) replication_factor: Option<u16>,
    /// Attempts before a job becomes a dead letter, from 2 to 100 [default: the cluster's, normally 5]
    #[arg(long, value_name = "N")]
    pub(crate) attempts: Option<u16>,
    /// Time that a worker has to finish a job or renew its lock [default: the cluster's, normally 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    pub(crate) lock_duration: Option<u64>,
    /// Wait before the first retry, which doubles with each further one [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    pub(crate) backoff: Option<u64>,
    /// Deliver jobs with the same key one at a time, in order
    #[arg(long)]
    pub(crate) order_by_key: bool,
    /// Delete jobs of this age, even if they are unfinished; a number without a unit is in milliseconds [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    pub(crate) retention: Option<u64>,
    /// Any other group setting (can be repeated)
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) configs: Vec<(String, String)>,
}

/// `ouzel queue work`.
#[derive(Debug, Args)]
pub(crate) struct QueueWorkArgs {
    /// Name of the queue, or of any share group
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: String,
    /// Take jobs from this topic (can be repeated) [default: the topic with the queue's name]
    #[arg(short, long = "topic", value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// Post each job to this URL instead of running a command
    #[arg(long, value_name = "URL", group = "handler")]
    pub(crate) url: Option<String>,
    /// Add the headers in this file to each request, such as Authorization, with one `Name: value` per line
    #[arg(long, value_name = "FILE", requires = "url", conflicts_with = "command")]
    pub(crate) header_file: Option<PathBuf>,
    /// Trust the CAs in this file for an https URL, in addition to the system's
    #[arg(long, value_name = "FILE", requires = "url", conflicts_with = "command")]
    pub(crate) url_ca_file: Option<PathBuf>,
    /// Number of jobs to run concurrently [default: 1]
    #[arg(short = 'j', long, value_name = "N", requires = "handler", value_parser = value_parser!(u16).range(1..))]
    pub(crate) concurrency: Option<u16>,
    /// Kill a command or cancel a request that runs for longer than this, and retry its job
    #[arg(long, value_name = "DURATION", requires = "handler", value_parser = parse_ms)]
    pub(crate) job_timeout: Option<u64>,
    /// Exit after this many jobs, whether or not they succeed
    #[arg(short = 'n', long, value_name = "N")]
    pub(crate) count: Option<u64>,
    /// Exit after this long without a job
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    pub(crate) idle_timeout: Option<u64>,
    /// Program to run for each job, with its arguments
    #[arg(last = true, value_name = "COMMAND", group = "handler")]
    pub(crate) command: Vec<OsString>,
}

/// `ouzel queue redrive`.
#[derive(Debug, Args)]
pub(crate) struct QueueRedriveArgs {
    /// Name of the queue, or of any share group
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: String,
    /// Move the letters that come from this topic (can be repeated) [default: the topic with the queue's name]
    #[arg(short, long = "topic", value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// Read the letters from this topic, which must be the group's dead-letter topic [default: dlq.QUEUE]
    #[arg(long, value_name = "TOPIC")]
    pub(crate) dead_letter_topic: Option<String>,
    /// Move at most this many letters, oldest first
    #[arg(short = 'n', long, value_name = "N")]
    pub(crate) count: Option<u64>,
    /// Show how many letters would be moved, without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// `ouzel queue delete`.
#[derive(Debug, Args)]
pub(crate) struct QueueDeleteArgs {
    /// Name of the queue, or of any share group
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: String,
    /// Only delete the group and its settings, for example because other groups read the topic too
    #[arg(long)]
    pub(crate) keep_topics: bool,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
}
