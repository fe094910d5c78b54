//! `ouzel cluster recover`: prints the data that may be lost, and then lets the broker recover the data directories.
//! Runs on the CLI's main thread.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ouzel_broker::Survivors;
use ouzel_broker_core::recovery::Recovery;
use ouzel_protocol::units::counted;
use serde_json::{Value, json};

use super::args::{RecoverArgs, RestoreArgs};
use crate::commands::backup::restore_cluster::ClusterRestore;
use crate::commands::backup::source::Source;
use crate::output::{listed, print_json, print_line, table};
use crate::ownership::check_directory;

/// Runs the command. Without `--accept-loss` or `--from`, it only prints, and fails.
pub(crate) fn run(args: &RecoverArgs, json: bool) -> Result<()> {
    if let Some(url) = &args.restore.from {
        return restore(url, args, json);
    }

    ensure!([0, args.data_dir.len()].contains(&args.peer.len()), "pass --peer once for each --data-dir, or not at all");
    let directories = args.data_dir.iter().chain(&args.save_inventory).chain(&args.inventories);
    directories.map(PathBuf::as_path).try_for_each(check_directory)?;

    let survivors = Survivors { data_dirs: args.data_dir.clone(), peers: args.peer.clone() };
    if let Some(to) = &args.save_inventory {
        return save(&survivors, to, json);
    }

    let mut printed = Ok(());
    let recovered = survivors.recover(args.inventories.as_deref(), |plan| {
        printed = if json { print_json(&in_json(plan)) } else { print_line(&in_words(plan, args)) };
        printed.is_ok() && args.accept_loss
    })?;
    printed?;
    let plan = recovered.context(
        "nothing was recovered: make sure the other nodes stay down, then run this again with --accept-loss",
    )?;

    let cluster_id = cluster_id(&plan);
    if json {
        return print_json(&json!({ "recovered": true, "cluster_id": cluster_id }));
    }
    print_line(&match &nodes(&plan)[..] {
        [node] => format!(
            "\nrecovered: this is the only node of the new cluster {cluster_id}\n\
             start it with --node-id {node} and list it first in --join; the other nodes need empty data directories"
        ),
        nodes => format!(
            "\nrecovered: nodes {} are the new cluster {cluster_id}\n\
             once all of them are recovered, start them as before; any other nodes need empty data directories",
            listed(nodes)
        ),
    })
}

/// Does the same as `ouzel backup restore --data-dir DIR`.
fn restore(url: &str, args: &RecoverArgs, json: bool) -> Result<()> {
    ensure!(args.data_dir.len() == 1, "--from takes only one --data-dir; restore one node, and let the others join it");
    let RestoreArgs { cluster, node_id, token_file, options, bucket, .. } = &args.restore;
    let restore = ClusterRestore {
        data_dir: &args.data_dir[0],
        node_id: *node_id,
        token_file: token_file.as_deref(),
        accept_loss: args.accept_loss,
        options,
        is_manual: true,
    };
    restore.run(&Source::at(url, bucket.clone(), *cluster)?.retrying(options, json), json)
}

fn save(survivors: &Survivors, to: &Path, json: bool) -> Result<()> {
    let files: Vec<_> = survivors.save_inventories(to)?.iter().map(|path| path.display().to_string()).collect();
    if json {
        return print_json(&json!({ "inventories": files }));
    }
    print_line(&format!(
        "saved {}\ncopy all inventories to every surviving host, then continue on each host with --inventories {}",
        files.join(", "),
        to.display()
    ))
}

fn in_json(plan: &Recovery) -> Value {
    let partitions = plan.image.partitions().map(|(topic, index, partition)| {
        let node = partition.leader.map(|node| node.0);
        let end = plan.ends.get(&partition.partition_id).map(|end| end.0);
        json!({ "topic": topic.name, "partition": index.0, "node": node, "end_offset": end })
    });
    json!({
        "cluster_id": cluster_id(plan),
        "nodes": nodes(plan),
        "other_nodes": Vec::from_iter(plan.locked_out.iter().map(|node| node.0)),
        "partitions": Vec::from_iter(partitions),
    })
}

fn in_words(plan: &Recovery, args: &RecoverArgs) -> String {
    let rows = plan.image.topics().map(|topic| {
        let ends = || topic.indexed().map(|(index, partition)| (index.0, plan.ends.get(&partition.partition_id)));
        let lost: Vec<_> = ends().filter(|(_, end)| end.is_none()).map(|(index, _)| index).collect();
        let sum: u64 = ends().filter_map(|(_, end)| Some(end?.0)).sum();
        let lost = match lost.len() {
            0 => "-".to_owned(),
            1 => format!("partition {}", listed(&lost)),
            _ => format!("partitions {}", listed(&lost)),
        };
        vec![topic.name.clone(), topic.partitions.len().to_string(), sum.to_string(), lost]
    });
    let header = ["topic", "partitions", "sum of end offsets", "no surviving replica"];
    let mut lines = vec![table(&header, &[1, 2], rows).to_string(), String::new()];

    for (node, member) in plan.image.members() {
        let (host, port) = member.registration.first_peer_address();
        lines.push(format!("survivor: node {node}, with peer address {host}:{port}"));
    }
    let lost_count = plan.image.partition_count() - plan.ends.len();
    if lost_count > 0 {
        lines.push(format!("lost: all records of {} with no surviving replica", counted(lost_count, "partition")));
    }
    lines.push("may be lost: records, committed offsets and topic changes that never reached a survivor".to_owned());
    if !plan.locked_out.is_empty() {
        lines.push(format!(
            "locked out: nodes {}; if any of their data directories survived, you must include them now with another \
             --data-dir or with --save-inventory",
            listed(&Vec::from_iter(plan.locked_out.iter().map(|node| node.0)))
        ));
    }
    if args.inventories.is_some() {
        lines.push(format!("new cluster: {}; check that every host shows the same id", cluster_id(plan)));
    }
    lines.join("\n")
}

fn nodes(plan: &Recovery) -> Vec<u32> {
    plan.image.nodes().map(|(node, _)| node.0).collect()
}

fn cluster_id(plan: &Recovery) -> String {
    plan.image.cluster_id().expect("a recovery names its cluster").to_string()
}
