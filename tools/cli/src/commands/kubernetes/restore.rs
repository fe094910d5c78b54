//! The init container that restores a cluster from its bucket into pod 0.
//!
//! It runs at every start for as long as `restore.enabled` is set, so it must never mistake one lost volume for a lost
//! cluster. It therefore follows the rule by which a node bootstraps: the first node only goes ahead once all the
//! others in `join` have confirmed that they are empty. They do that by listening on [`EMPTY_PORT`] instead of
//! starting.

use std::net::{Ipv4Addr, Ipv6Addr, TcpListener};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use futures_util::future::join_all;
use ouzel_broker::{BrokerConfig, IN_RESTORE};
use ouzel_protocol::ClusterId;
use tokio::net::TcpStream;

use crate::bucket::BucketArgs;
use crate::commands::backup::args::RestoreOptions;
use crate::commands::backup::restore_cluster::ClusterRestore;
use crate::commands::backup::source::Source;
use crate::commands::serve::data_dir_marker::node_state;
use crate::config::EffectiveSettings;
use crate::config::args::SettingArgs;
use crate::connect::block_on;
use crate::login::LoginArgs;
use crate::output::{print_line, print_note};
use crate::target::ADMIN_PORT;
use crate::units::parse_cluster_id;

/// The port on which a pod listens to confirm that its volume is empty.
const EMPTY_PORT: u16 = 9190;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(500);

/// `ouzel kubernetes restore`. It takes the node's settings from the environment.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Only check that the backup can be restored, unless this Service already has a running node
    #[arg(long, value_name = "HOST")]
    check: Option<String>,
    /// Use this cluster's backups, if the bucket has those of several
    #[arg(long, value_name = "ID", value_parser = parse_cluster_id, allow_hyphen_values = true)]
    cluster: Option<ClusterId>,
    /// Finish without the records of any objects that are missing or damaged
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    options: RestoreOptions,
    #[command(flatten)]
    bucket: BucketArgs,
}

pub(super) fn run(args: &RestoreArgs) -> Result<()> {
    // The errors are those of `ouzel backup restore`, so they suggest its flags.
    restore_or_check(args).inspect_err(|_| {
        print_note(
            "in the chart, --token-file is security.existingSecret, and the other flags are values under `restore` or \
             `bucket`",
        );
    })
}

fn restore_or_check(args: &RestoreArgs) -> Result<()> {
    let effective = EffectiveSettings::load(&SettingArgs::default(), std::env::vars_os())?;
    let config = effective.broker_config()?;
    let url = config.remote.url.as_deref().context("a restore needs a bucket; set bucket.url")?;
    let source = Source::at(url, args.bucket.clone(), args.cluster)?;
    let token_file = LoginArgs::of_environment().token_file;
    let restore = ClusterRestore {
        data_dir: &config.data_dir,
        node_id: Some(config.node.0),
        token_file: token_file.as_deref(),
        accept_loss: args.accept_loss,
        options: &args.options,
        is_manual: false,
    };

    if let Some(service) = &args.check {
        if block_on(async { Ok(accepts(service, ADMIN_PORT).await) })? {
            return print_line("the cluster is running, so nothing will be restored");
        }
        return restore.check(&source);
    }

    let founders = Vec::from_iter(effective.value("join").text.split(','));
    if block_on(needs_restore(&config, &founders))? {
        return restore.run(&source.retrying(&args.options, false), false);
    }
    print_line("this node or another one has data, so there is nothing to restore here")
}

/// Waits until it is known whether this pod has to restore the backup. `founders` has the hosts of the first pods.
async fn needs_restore(config: &BrokerConfig, founders: &[&str]) -> Result<bool> {
    let index = config.node.0 as usize;
    match node_state(&config.data_dir)? {
        Some(state) => return Ok(state.cluster_id == IN_RESTORE),
        None if index >= founders.len() => return Ok(false),
        None => {}
    }

    let listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, EMPTY_PORT))
        .or_else(|_| TcpListener::bind((Ipv4Addr::UNSPECIFIED, EMPTY_PORT)))?;
    // Connections that are never accepted would fill the backlog.
    std::thread::spawn(move || listener.incoming().for_each(drop));

    let others = Vec::from_iter(founders.iter().filter(|host| **host != founders[index]));
    match index {
        0 => print_line("waiting for the other pods to start, because they may have data")?,
        _ => print_line("waiting for the restore in the first pod")?,
    }

    loop {
        if join_all(others.iter().map(|host| accepts(host, ADMIN_PORT))).await.contains(&true) {
            return Ok(false);
        }
        if index == 0 && !join_all(others.iter().map(|host| accepts(host, EMPTY_PORT))).await.contains(&false) {
            return Ok(true);
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn accepts(host: &str, port: u16) -> bool {
    matches!(tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port))).await, Ok(Ok(_)))
}
