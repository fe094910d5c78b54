//! `ouzel cluster log-level`: shows or changes the log level of running nodes, at the admin port of each. Runs on the
//! CLI's main thread.

use anyhow::{Result, bail, ensure};
use ouzel_admin_api::client::Http;
use ouzel_admin_api::{LevelChange, NodeLevel};
use serde_json::json;

use super::args::LogLevelArgs;
use super::nodes::{LOG_PATH, Node};
use crate::connect::{block_on, parse};
use crate::output::{print_json, print_line, table};

/// Prints the level of each selected node after the change. A node that fails does not keep the others from changing.
pub(crate) fn run(args: &LogLevelArgs, json: bool) -> Result<()> {
    let mut levels = Vec::new();
    let mut failures = Vec::new();
    block_on(async {
        let mut port = args.port.http().await?;
        let mut nodes = Node::all(&mut port).await?;
        if let Some(missing) = args.nodes.iter().find(|id| nodes.iter().all(|node| node.id != **id)) {
            bail!("node {missing} is not in the cluster; see `ouzel cluster status`");
        }
        nodes.retain(|node| args.nodes.is_empty() || args.nodes.contains(&node.id));
        nodes.sort_by_key(|node| node.id);
        for node in nodes {
            match ask(&node, &port, args).await {
                Ok(level) => levels.push(level),
                Err(error) => failures.push(format!("node {}: {error}", node.id)),
            }
        }
        Ok(())
    })?;
    let printed = match (levels.is_empty(), json) {
        (true, _) => Ok(()),
        (false, true) => print_json(&json!({ "nodes": levels })),
        (false, false) => {
            let rows = levels.into_iter().map(|of| vec![of.node.to_string(), of.level, of.initial_level]);
            print_line(&table(&["node", "level", "at start"], &[0], rows))
        }
    };
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    printed
}

async fn ask(node: &Node, like: &Http, args: &LogLevelArgs) -> Result<NodeLevel> {
    let mut port = node.reach(like).await?;
    let body = if args.level.is_some() || args.reset {
        port.post(LOG_PATH, &LevelChange { level: args.level.clone() }).await?
    } else {
        port.get(LOG_PATH).await?
    };
    parse(&body)
}
