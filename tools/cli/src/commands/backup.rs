//! `ouzel backup`: creates, lists and verifies backups. The cluster makes a backup. The other commands read the bucket
//! themselves, as a restore does, so they work when no node is left. Runs on the CLI's main thread.

pub(crate) mod args;
mod create;
mod list;
mod source;
mod verify;

use anyhow::Result;

use self::args::BackupCommand;
use crate::connect::block_on;

pub(crate) fn run(command: &BackupCommand, json: bool) -> Result<()> {
    match command {
        BackupCommand::Create(args) => block_on(create::run(args, json)),
        BackupCommand::List(args) => block_on(list::run(args, json)),
        BackupCommand::Verify(args) => block_on(verify::run(args, json)),
    }
}
