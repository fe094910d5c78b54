//! `ouzel schema`: manages the cluster's schema registry, or any other one with Confluent's API. Runs on the CLI's main
//! thread.

pub(crate) mod args;
mod config;
mod copy;
mod delete;
mod register;
mod show;

use anyhow::Result;

use self::args::{SchemaArgs, SchemaCommand};
use crate::connect::block_on;

pub(crate) fn run(args: &SchemaArgs, json: bool) -> Result<()> {
    let selected = &args.selected;
    block_on(async {
        match &args.command {
            SchemaCommand::List(args) => show::list(&selected.open().await?, args, json).await,
            SchemaCommand::Get(args) => show::get(&selected.open().await?, args, json).await,
            SchemaCommand::Register(args) => register::register(&selected.open().await?, args, json).await,
            SchemaCommand::Check(args) => register::check(selected, args, json).await,
            SchemaCommand::Delete(args) => delete::run(selected, args, json).await,
            SchemaCommand::Config(args) => config::run(&selected.open().await?, args, json).await,
            SchemaCommand::Copy(args) => copy::run(selected, args, json).await,
        }
    })
}
