//! The `ouzel` binary: reads the command line and calls one module for each command. This module owns the allocator,
//! the log and the exit code. Never holds logic that a library could. Runs on the process's main thread.
//!
//! It is a library only so that `tools/next` can link the same program without compiling it again.
//!
//! | Module | Job |
//! |---|---|
//! | `args` | Lists the commands, and defines the flags that all of them take. |
//! | `commands` | Has one module for each command, with its arguments. The modules below are shared by commands. |
//! | `target`, `profile`, `login`, `connect` | Select a cluster and its credentials, and connect. |
//! | `registry` | Talks to a schema registry, and copies schemas from one to another. |
//! | `config` | Combines flags, environment and file into the settings of a broker. |
//! | `output`, `refusal`, `logging`, `urls` | Print tables, JSON, errors and the log, without the passwords of URLs. |
#![forbid(unsafe_code)]

mod args;
mod bounds;
mod bucket;
mod commands;
mod config;
mod confirm;
mod connect;
mod environment;
mod escapes;
mod interrupt;
mod logging;
mod login;
mod output;
mod ownership;
mod position;
mod printable;
#[cfg(test)]
mod printed_commands;
mod profile;
mod progress;
mod record_json;
mod refusal;
mod registry;
mod selection;
mod shell;
mod target;
mod units;
mod urls;
mod user_command;

use std::process::ExitCode;

use clap::CommandFactory;
use ouzel_runtime::{MappingAllocator, MeteredAllocator};

use crate::args::{Cli, Command};
use crate::commands::cluster::args::ClusterCommand;
use crate::commands::debug::args::DebugCommand;
use crate::commands::{
    acl, backup, bench, cluster, completions, consume, debug, doctor, group, health, inspect, kafka_tool, kubernetes,
    man, migration, mirror, produce, queue, quota, schema, security, serve, token, top, topic, transaction, user,
    version,
};
use crate::logging::LogFormat;

/// Threads often free batches that another thread has allocated. mimalloc has a heap for each thread, so they do not
/// share a lock. It would keep very large blocks resident after they are freed, so it does not get them.
#[global_allocator]
static ALLOCATOR: MeteredAllocator<MappingAllocator<mimalloc::MiMalloc>> =
    MeteredAllocator(MappingAllocator(mimalloc::MiMalloc));

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    ouzel_runtime::map_large_c_blocks();
    let words: Vec<_> = std::env::args_os().collect();
    if words.get(1).is_some_and(|word| word == completions::NAMES_COMMAND) {
        return completions::print_names(Cli::command(), &words[1..]);
    }
    if words.get(1).is_some_and(|word| word == ouzel_schemas::SCHEMA_WORKER_COMMAND) {
        return ouzel_schemas::run_schema_worker();
    }
    if words.get(1).is_some_and(|word| word == kafka_tool::COMMAND) {
        return kafka_tool::run(&words[1..])
            .map_or_else(|error| refusal::report(&Cli::parser(), &error, &words, false), |()| ExitCode::SUCCESS);
    }
    let cli = match Cli::from_words(&words) {
        Ok(cli) => cli,
        Err(error) => return refusal::report_usage(&Cli::parser(), &error, &words),
    };
    let json = cli.global.json || cli.global.log_format == LogFormat::Json;
    match run(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => refusal::report(&Cli::parser(), &error, &words, json),
    }
}

fn run(cli: Cli) -> anyhow::Result<()> {
    let is_server = matches!(cli.command, Command::Serve(_));
    logging::install(cli.global.log_level.as_deref(), cli.global.log_format, is_server)?;
    // The commands that read the settings of a broker refuse such a variable.
    if !matches!(cli.command, Command::Serve(_) | Command::Config(_) | Command::Doctor(_) | Command::Kubernetes(_)) {
        config::unknown_variables(std::env::vars_os()).iter().for_each(|warning| tracing::warn!("{warning}"));
    }
    match cli.command {
        Command::Serve(args) => serve::run(&args, cli.global.json || cli.global.log_format == LogFormat::Json),
        Command::Cluster(ClusterCommand::Try(args)) => cluster::trial::run(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Config(args)) => cluster::settings::run(args, cli.global.json),
        Command::Cluster(ClusterCommand::LogLevel(args)) => cluster::log_level::run(&args, cli.global.json),
        Command::Topic(asking) => topic::run(asking.command, &asking.broker, cli.global.json),
        Command::Produce(args) => produce::run(&args, cli.global.json),
        Command::Consume(args) => consume::run(&args, cli.global.json),
        Command::Schema(args) => schema::run(&args, cli.global.json),
        Command::Profile(command) => commands::profile::run(command, cli.global.json),
        Command::Group(asking) => group::run(asking.command, &asking.broker, cli.global.json),
        Command::Queue(asking) => queue::run(asking.command, &asking.broker, cli.global.json),
        Command::Transaction(asking) => transaction::run(asking.command, &asking.broker, cli.global.json),
        Command::Cluster(ClusterCommand::Status(args)) => cluster::status(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Maintenance(args)) => cluster::maintenance::run(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Drain(args)) => cluster::moves::drain(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Remove(args)) => cluster::moves::remove(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Shrink(args)) => cluster::moves::shrink(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Balance(args)) => cluster::moves::balance(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Usage(args)) => cluster::usage::run(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Lag(args)) => cluster::lag::run(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Moves(args)) => cluster::moves::list(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Rescue(args)) => cluster::rescue::run(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Recover(args)) => cluster::recover::run(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Upgrade(args)) => cluster::moves::upgrade(&args, cli.global.json),
        Command::Cluster(ClusterCommand::Verify(args)) => cluster::verify::run(&args, cli.global.json),
        Command::Token(command) => token::run(&command, cli.global.json),
        Command::User(asking) => user::run(asking.command, &asking.broker, cli.global.json),
        Command::Acl(asking) => acl::run(&asking.command, &asking.broker, cli.global.json),
        Command::Quota(asking) => quota::run(&asking.command, &asking.broker, cli.global.json),
        Command::Security(command) => security::run(&command, cli.global.json),
        Command::Health(args) => health::run(&args, cli.global.json),
        Command::Migration(asking) => migration::run(&asking.command, &asking.broker, cli.global.json),
        Command::Mirror(asking) => mirror::run(&asking.command, &asking.broker, cli.global.json),
        Command::Top(args) => top::run(&args, cli.global.json),
        Command::Bench(args) => bench::run(args, cli.global.json),
        Command::Backup(command) => backup::run(&command, cli.global.json),
        Command::Inspect(args) => inspect::run(&args, cli.global.json),
        Command::Config(args) => commands::config::run(&args, cli.global.json),
        Command::Doctor(args) => doctor::run(&args, cli.global.json),
        Command::Debug(DebugCommand::Bundle(args)) => debug::run(&args, cli.global.json),
        Command::Version => version::run(cli.global.json),
        Command::Completions(args) => completions::run(&args, Cli::command(), cli.global.json),
        Command::Man(args) => man::run(&args, Cli::command(), cli.global.json),
        Command::Kubernetes(command) => kubernetes::run(&command),
    }
}

#[cfg(test)]
mod tests {
    use ouzel_runtime::{ALIGN, AlignedBuf};

    /// This fails if the setting in `.cargo/config.toml` no longer reaches mimalloc.
    #[test]
    fn the_allocator_wastes_no_memory_to_align_a_block() {
        let blocks = Vec::from_iter((0..256).map(|_| AlignedBuf::zeroed(ALIGN)));
        let mut addresses = Vec::from_iter(blocks.iter().map(|block| block.as_ptr().addr()));
        addresses.sort_unstable();

        let adjacent_count = addresses.windows(2).filter(|pair| pair[1] - pair[0] == ALIGN).count();
        assert!(adjacent_count > blocks.len() / 2, "only {adjacent_count} blocks directly follow another one");
    }
}
