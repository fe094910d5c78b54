//! `ouzel bench` without a subcommand: named workloads over the Kafka protocol, against a temporary broker or any
//! others. The targets take turns in each round, so that a change on the machine affects all of them. Each turn has a
//! new topic.
//!
//! | Module | Job |
//! |---|---|
//! | `args`, `load` | Define the flags, and the load of each workload. |
//! | `targets`, `software` | Start the temporary brokers, connect to each target, and work out what it runs. |
//! | `rounds`, `search` | Warm up the targets, order the turns, and choose the rates of `max-rate`. |
//! | `turn` | Creates the topic, runs the generator's threads, and deletes the topic. |
//! | `closed_loop` | Runs the workloads of the standard suite, at the lowest possible cost per request. |
//! | `client` | Keeps a client of the other workloads connected to the leaders of its partitions. |
//! | `producer`, `accumulator`, `schedule` | Send the records, decide on batches and retries, and time the records. |
//! | `consumer` | Fetches and checks the records. |
//! | `queue` | Finishes the records as jobs, with the workers of a share group. |
//! | `tally`, `turn_result`, `summary` | Count during a turn, derive its figures, and summarize a target's turns. |
//! | `validity` | Decides when a target is warm, and why a result cannot be trusted. |
//! | `results`, `page`, `plot` | Build the tables and the HTML report. |

mod accumulator;
mod args;
mod client;
mod closed_loop;
mod consumer;
mod load;
mod page;
mod plot;
mod producer;
mod queue;
mod results;
mod rounds;
mod schedule;
mod search;
mod software;
mod summary;
mod tally;
mod targets;
mod turn;
mod turn_result;
mod validity;

pub use args::{RunArgs, TargetName, Workload};
pub use page::page;
pub use results::{Comparison, Table, WorkloadResult};
pub use rounds::run;
