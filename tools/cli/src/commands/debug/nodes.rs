//! The parts of a bundle that come from admin ports. Reads all nodes at the same time, and never asks for records.

use anyhow::Result;
use ouzel_admin_api::client::{CLUSTER_PATH, Http, HttpError};

use super::parts::Parts;
use crate::commands::cluster::nodes::{LOG_PATH, Node};

/// File names and paths. Those that need other nodes come last, because a late response ends the requests to a node.
const OF_NODE: [(&str, &str); 10] = [
    ("health.json", "/health"),
    ("configuration.json", "/api/v1/configuration"),
    ("log-level.json", LOG_PATH),
    ("shards.json", "/api/v1/shards"),
    ("connections.json", "/api/v1/connections"),
    ("history.json", "/api/v1/cluster/history"),
    ("metrics.txt", "/metrics"),
    ("ready.json", "/ready"),
    ("cluster.json", CLUSTER_PATH),
    ("topics.json", "/api/v1/topics"),
];
/// The same for the state that all nodes share.
const OF_CLUSTER: [(&str, &str); 5] = [
    ("moves.json", "/api/v1/cluster/moves"),
    ("usage.json", "/api/v1/cluster/usage"),
    ("security.json", "/api/v1/security"),
    ("groups.json", "/api/v1/cluster/groups"),
    ("transactions.json", "/api/v1/transactions"),
];

/// Reads the node at `port`, and all nodes that it lists.
pub(super) async fn collect(mut port: Http) -> Result<Parts> {
    let nodes = match Node::all(&mut port).await {
        Ok(nodes) => nodes,
        Err(error) => {
            // A node that starts or stops lists no members, but responds to some requests.
            let is_running =
                matches!(error.downcast_ref(), Some(HttpError::Refused { .. } | HttpError::Timeout { .. }));
            let mut parts = if is_running { read(&mut port, "node", &OF_NODE).await } else { Parts::default() };
            parts.problems.push(format!("cannot list the nodes: {error:#}; try a different node with -b"));
            return Ok(parts);
        }
    };
    let tasks: Vec<_> = nodes.into_iter().map(|node| tokio::spawn(of_node(node, port.at(port.address())))).collect();
    let mut parts = read(&mut port, "cluster", &OF_CLUSTER).await;
    for task in tasks {
        parts.append(task.await?);
    }
    Ok(parts)
}

async fn of_node(node: Node, like: Http) -> Parts {
    let directory = format!("node-{}", node.id);
    match node.reach(&like).await {
        Ok(mut port) => read(&mut port, &directory, &OF_NODE).await,
        Err(error) => {
            let mut parts = Parts::default();
            parts.miss(&directory, &error);
            parts
        }
    }
}

/// Reads paths until the port no longer responds.
async fn read(port: &mut Http, directory: &str, paths: &[(&str, &str)]) -> Parts {
    let mut parts = Parts::default();
    for (name, path) in paths {
        match port.get(path).await {
            Err(error @ (HttpError::Connect { .. } | HttpError::Timeout { .. })) => {
                parts.miss(&format!("{directory}/{name} or the rest of {directory}"), &error.into());
                break;
            }
            body => parts.add(&format!("{directory}/{name}"), body.map_err(Into::into)),
        }
    }
    parts
}
