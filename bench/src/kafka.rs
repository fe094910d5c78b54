//! `ouzel bench run`: named workloads in Kafka's protocol, against any brokers that have it. The targets take turns in
//! each round, so that a change of the machine affects all of them. Each turn has a new topic.
//!
//! | Module | Job |
//! |---|---|
//! | `args`, `load` | Define the flags, and the load of each workload. |
//! | `rounds`, `search` | Order the turns, and choose the rates of `max-rate`. |
//! | `turn` | Creates the topic, runs one thread for each client, and deletes the topic. |
//! | `client` | Keeps a client connected to the leaders of its partitions. |
//! | `producer`, `accumulator`, `schedule` | Send the records, decide on batches and retries, and time the records. |
//! | `consumer` | Fetches and checks the records. |
//! | `queue` | Finishes the records as jobs, with the workers of a share group. |
//! | `tally`, `turn_result`, `results` | Count during a turn, derive its figures, and summarize the turns. |
//! | `page`, `plot` | Write the HTML report. |

mod accumulator;
mod args;
mod client;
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
mod tally;
mod turn;
mod turn_result;

pub use args::{RunArgs, TargetName, Workload};
pub use page::page;
pub use results::{Comparison, Table, WorkloadResult};
pub use rounds::run;
