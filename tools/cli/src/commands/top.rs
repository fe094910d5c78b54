//! `ouzel top`: shows the activity of a broker, live. This module chooses between the live view and plain output. Runs
//! on the CLI's main thread.
//!
//! | Files | Job |
//! |---|---|
//! | `http.rs`, `exposition.rs`, `sampler.rs` | Ask the broker over HTTP. |
//! | `sample.rs` | Holds the numbers of one moment. |
//! | `rates.rs`, `picture.rs` | Compute rates from two samples. |
//! | `tables.rs`, `grid.rs`, `overview.rs` | Arrange the lists and the summary of the node. |
//! | `view.rs`, `keys.rs`, `draw.rs`, `terminal.rs`, `live.rs` | Show the live view. |
//! | `once.rs` | Prints the same once. |

mod draw;
mod exposition;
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

use crate::args::TopArgs;
use crate::connect::admin_port;
use sampler::Sampler;

/// Shows a broker: live, or once if that is requested or stdout is not a terminal.
pub(crate) fn run(args: &TopArgs, is_json: bool) -> Result<()> {
    let interval = Duration::from_millis(args.interval_ms);
    let (address, security) = args.port.choose()?;
    let sampler = Sampler::new(admin_port(&address, &security));
    if args.once || is_json || !std::io::stdout().is_terminal() {
        once::run(sampler, interval, is_json)
    } else {
        live::run(&address, sampler, interval)
    }
}
