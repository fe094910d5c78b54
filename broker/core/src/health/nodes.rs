//! The findings about nodes: their presence, their disks, and the ports between them.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::native::{DiskSpace, NodeHealth};
use ouzel_protocol::peer::{Fault, NodeReport};
use ouzel_protocol::units::counted;
use ouzel_protocol::{NodeId, ShardIndex};

use super::sets::Sets;
use super::{Findings, Survey, named};
use crate::ClusterKey;

/// The share of a disk below which its free space gets a warning.
const FREE_PERCENT_MIN: u128 = 10;

const SEE_LOG: &str = "check the node's log if this persists";

/// Returns the health of each node.
pub(super) fn judge(survey: Survey<'_>, sets: &Sets, findings: &mut Findings) -> Vec<NodeHealth> {
    let mut nodes = Vec::new();
    for node in survey.nodes() {
        let report = survey.reports.get(&node);
        let state = match report {
            Some(report) => present(survey, sets, (node, report), findings),
            None => absent(survey, node, findings),
        };
        nodes.push(NodeHealth { node, state: state.to_owned(), disk: report.and_then(|report| report.disk) });
    }
    survey.reports.keys().for_each(|node| ports(survey, *node, findings));
    let due = survey.reports.values().flat_map(|report| &report.faults).filter_map(|fault| match fault {
        Fault::NodesDue(count) => Some(*count),
        _ => None,
    });
    if let Some(due) = due.max() {
        let what = format!("the cluster is still forming: {} of {due} nodes have joined", nodes.len());
        findings.problem(what, "start the other nodes in the --join list");
    } else if nodes.len() == 2 {
        warn_of_two_nodes(survey, findings);
    }
    nodes
}

/// Explains that a second node adds capacity but no fault tolerance, which surprises people who come from Kafka.
fn warn_of_two_nodes(survey: Survey<'_>, findings: &mut Findings) {
    let what = "a cluster of two nodes cannot survive the loss of either one, because it does not replicate records";
    findings.warning(
        what.to_owned(),
        "add a third node; topics with the default replication factor then get three replicas",
    );

    let factor = survey.image.setting(ClusterKey::ReplicationFactor);
    if factor > 1 {
        let what = format!("default.replication.factor is {factor}, which two nodes cannot provide");
        findings.warning(
            what,
            "add nodes or remove the setting; until then, new topics must ask for a replication factor of 1",
        );
    }
}

/// Explains why a node has not reported. Returns its state.
fn absent(survey: Survey<'_>, node: NodeId, findings: &mut Findings) -> &'static str {
    if survey.is_silent(node) {
        findings.problem(
            format!("node {node} is not responding"),
            "check whether its process or host is frozen or overloaded",
        );
        "silent"
    } else if is_reached(survey, node) {
        let what = format!("node {node} is running, but node {} is not connected to it", survey.node);
        findings.problem(what, "check the network between the two nodes");
        "unreachable"
    } else {
        let port = address(survey, (node, ShardIndex(0)));
        let advice = format!(
            "start it; if it is already running, check that its peer port {port} is reachable from node {}",
            survey.node
        );
        findings.problem(format!("node {node} is down"), &advice);
        "down"
    }
}

/// Returns whether a node has reported, or has a link to a node that has.
fn is_reached(survey: Survey<'_>, node: NodeId) -> bool {
    let unlinked = Fault::Unreachable((node, ShardIndex(0)));
    let has_link = |(other, report): (&NodeId, &NodeReport)| {
        // A node that lacks metadata may not know this one at all.
        *other != survey.node && !report.faults.contains(&unlinked) && !report.faults.contains(&Fault::MetadataBehind)
    };
    survey.reports.contains_key(&node) || survey.reports.iter().any(has_link)
}

/// Describes the faults of a node that has reported. Returns its state.
fn present(
    survey: Survey<'_>,
    sets: &Sets,
    (node, report): (NodeId, &NodeReport),
    findings: &mut Findings,
) -> &'static str {
    // Many shards and replicas report the same fault.
    let faults: BTreeMap<_, _> = report.faults.iter().filter_map(|fault| problem(node, fault)).collect();
    let is_faulty = !faults.is_empty();
    faults.into_iter().for_each(|(what, advice)| findings.problem(what, advice));
    let lag = lag(survey, sets, node);
    let is_behind = lag.is_some();
    if let Some(lag) = lag {
        findings.problem(
            format!("node {node} {lag}"),
            "it will catch up as long as its replica sets have a leader; check its log if this persists",
        );
    }
    warn(node, report, findings);
    match (is_faulty, is_behind) {
        (true, _) => "faulty",
        (false, true) => "behind",
        (false, false) => "up",
    }
}

/// Returns the finding and the advice for a fault that concerns the whole node.
fn problem(node: NodeId, fault: &Fault) -> Option<(String, &'static str)> {
    Some(match fault {
        Fault::Stopping => (format!("node {node} is stopping"), "wait until it is back up"),
        Fault::ShardSilent(shard) => (format!("shard {shard} on node {node} is not responding"), SEE_LOG),
        Fault::DiskFull => (
            format!("the disk on node {node} is full"),
            "delete records or topics, reduce retention, or add disk space",
        ),
        Fault::DiskHangs => (
            format!("the disk on node {node} is hanging"),
            "a write has been pending for over a second; check the kernel log",
        ),
        Fault::DiskFails(reason) => (
            format!("the disk on node {node} is failing: {}", reason.text),
            "repair or replace the disk, and restart the node",
        ),
        Fault::ReplicaFailed(_) => (
            format!("node {node} has a replica that is out of service"),
            "check the node's log for the cause and how to fix it",
        ),
        Fault::CertificateExpired => (
            format!("a certificate on node {node} has expired"),
            "clients cannot open new connections; replace tls.cert.file, which the node reloads automatically",
        ),
        // `lag`, `ports`, `warn`, `judge` and the module `topics` describe these.
        Fault::Starting
        | Fault::MetadataBehind
        | Fault::ReplicaBehind(_)
        | Fault::Unreachable(_)
        | Fault::SettingDiffers(_)
        | Fault::NodesDue(_)
        | Fault::Damaged(_)
        | Fault::Differs(_) => return None,
    })
}

/// Says in which way a node that has reported is behind.
fn lag(survey: Survey<'_>, sets: &Sets, node: NodeId) -> Option<String> {
    let faults = survey.faults(node);
    // The node that has asked might otherwise miss whole nodes, topics and replica sets.
    let is_outdated =
        node == survey.node && survey.reports.values().any(|other| other.version > survey.image.version());
    match sets.behind_count(node) {
        _ if faults.contains(&Fault::Starting) => Some("is still starting".to_owned()),
        _ if faults.contains(&Fault::MetadataBehind) || is_outdated => {
            Some("does not have the latest metadata".to_owned())
        }
        0 => None,
        count => Some(format!("is behind in {}", counted(count, "replica set"))),
    }
}

fn warn(node: NodeId, report: &NodeReport, findings: &mut Findings) {
    if let Some(DiskSpace { free_bytes, total_bytes }) = report.disk
        && let Some(percent) = (100 * u128::from(free_bytes)).checked_div(total_bytes.into())
        && percent < FREE_PERCENT_MIN
    {
        let what = format!("the disk on node {node} has less than {FREE_PERCENT_MIN}% free space");
        findings.warning(what, "reduce retention or add disk space");
    }
    for fault in &report.faults {
        if let Fault::SettingDiffers(reason) = fault {
            findings.warning(format!("a setting on node {node} differs from the cluster's value"), &reason.text);
        }
    }
}

/// Names the peer ports that a node cannot reach, except those of nodes that are down.
fn ports(survey: Survey<'_>, node: NodeId, findings: &mut Findings) {
    let mut closed = BTreeMap::<NodeId, BTreeSet<ShardIndex>>::new();
    for fault in survey.faults(node) {
        if let Fault::Unreachable((other, shard)) = fault {
            closed.entry(*other).or_default().insert(*shard);
        }
    }
    for (other, shards) in closed {
        let is_down = survey.image.members().contains_key(&other) && !is_reached(survey, other);
        let ports = named(shards.into_iter().map(|shard| address(survey, (other, shard))));
        if let Some(ports) = ports.filter(|_| !is_down) {
            let advice = "check that the host name resolves on the connecting node, and that your firewall allows \
                          traffic between all nodes on every peer port (one per shard)";
            findings.problem(format!("node {node} cannot reach node {other} at {ports}"), advice);
        }
    }
}

/// Returns the peer address of a shard.
fn address(survey: Survey<'_>, (node, shard): (NodeId, ShardIndex)) -> String {
    let member = survey.image.members().get(&node);
    let (host, ports) = member.map(|member| member.registration.peer_address()).unwrap_or_default();
    match ports.get(usize::from(shard.0)) {
        Some(port) if host.contains(':') => format!("[{host}]:{port}"),
        Some(port) => format!("{host}:{port}"),
        None => format!("the port of shard {shard}"),
    }
}
