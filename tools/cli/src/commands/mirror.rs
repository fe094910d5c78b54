//! `ouzel mirror`: turns flags into two clusters, and prints what the copier in `ouzel_mirror` reports.

pub(crate) mod args;
mod promote;
mod run;
mod schemas;
mod status;

use anyhow::Result;

use crate::connect::{BrokerArgs, block_on};
use args::MirrorCommand;

pub(crate) fn run(command: &MirrorCommand, broker: &BrokerArgs, json: bool) -> Result<()> {
    match command {
        MirrorCommand::Run(args) => block_on(run::run(args, broker, json)),
        MirrorCommand::Status(args) => block_on(status::run(args, broker, json)),
        MirrorCommand::Promote(args) => block_on(promote::run(args, broker, json)),
    }
}
