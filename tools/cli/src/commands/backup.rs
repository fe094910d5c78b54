//! `ouzel backup`: creates, lists, verifies, restores and deletes backups. The cluster makes a backup. The other
//! commands use the bucket directly, so they work when no node is left. Runs on the CLI's main thread.

pub(crate) mod args;
pub(super) mod create;
mod delete;
mod list;
pub(crate) mod restore_cluster;
mod restore_topic;
mod retention;
pub(crate) mod source;
mod verify;

use anyhow::Result;

use self::args::{BackupCommand, RestoreArgs};
use self::restore_cluster::ClusterRestore;
use self::source::Source;
use crate::connect::block_on;

pub(crate) fn run(command: &BackupCommand, json: bool) -> Result<()> {
    match command {
        BackupCommand::Create(args) => block_on(create::run(args, json)),
        BackupCommand::List(args) => block_on(list::run(args, json)),
        BackupCommand::Verify(args) => block_on(verify::run(args, json)),
        BackupCommand::Restore(args) => restore(args, json),
        BackupCommand::Delete(args) => block_on(delete::run(args, json)),
    }
}

fn restore(args: &RestoreArgs, json: bool) -> Result<()> {
    let source = block_on(Source::open(&args.source))?.retrying(&args.options, json);
    let Some(data_dir) = &args.data_dir else { return block_on(restore_topic::run(&source, args, json)) };

    let login = args.source.port.cluster()?.login;
    let restore = ClusterRestore {
        data_dir,
        node_id: args.node_id,
        token_file: login.token_file.as_deref(),
        accept_loss: args.accept_loss,
        options: &args.options,
        is_manual: true,
    };
    restore.run(&source, json)
}
