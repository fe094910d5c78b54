//! `ouzel top`: shows the activity of a broker, live. This module chooses between the live view and plain output. Runs
//! on the CLI's main thread.
//!
//! | Files | Job |
//! |---|---|
//! | `sampler.rs` | Asks the broker over HTTP. |
//! | `sample.rs` | Holds the numbers of one moment. |
//! | `rates.rs`, `picture.rs` | Compute rates from two samples. |
//! | `tables.rs`, `grid.rs`, `overview.rs` | Arrange the lists and the summary of the node. |
//! | `view.rs`, `keys.rs`, `draw.rs`, `terminal.rs`, `live.rs` | Show the live view. |
//! | `once.rs` | Prints the same once. |

mod draw;
#[cfg(test)]
mod fixture;
mod grid;
mod keys;
mod live;
mod once;
mod overview;
mod picture;
mod rates;
mod sample;
mod sampler;
#[cfg(test)]
mod screens;
mod tables;
mod terminal;
mod view;

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Result;
use clap::Args;

use self::sampler::Sampler;
use crate::connect::{AdminArgs, block_on};

/// `ouzel top`.
#[derive(Debug, Args)]
#[command(after_help = "\
Keys: 1-4 or Tab to switch lists, arrows or PgUp/Dn to move, s to sort, / to filter, p to pause, ? for help, q to quit.
Topics and groups cover the whole cluster, while shards and connections are for the node that you connect to.
With --json, or if stdout is not a terminal, prints once and exits. Set NO_COLOR to turn off colors.

Examples:
  ouzel top
  ouzel top -b 10.0.0.7 --interval-ms 5000
  ouzel top --once --json | jq .produce_p99_ms")]
pub(crate) struct TopArgs {
    #[command(flatten)]
    pub(crate) port: AdminArgs,
    /// Time between samples, over which rates are averaged
    #[arg(long, default_value_t = 1_000, value_name = "MS", value_parser = clap::value_parser!(u64).range(100..))]
    pub(crate) interval_ms: u64,
    /// Take two samples, print everything as text, and exit
    #[arg(long)]
    pub(crate) once: bool,
}

/// Shows a broker: live, or once if that is requested or stdout is not a terminal.
pub(crate) fn run(args: &TopArgs, is_json: bool) -> Result<()> {
    let interval = Duration::from_millis(args.interval_ms);
    let port = block_on(args.port.http())?;
    let address = port.address().to_owned();
    let sampler = Sampler::new(port);
    if args.once || is_json || !std::io::stdout().is_terminal() {
        once::run(sampler, interval, is_json)
    } else {
        live::run(&address, sampler, interval)
    }
}
