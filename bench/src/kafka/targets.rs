//! The targets of a run. This module starts the temporary brokers, and connects to every target before the first turn,
//! so that a wrong address or login ends the run early. Runs on the main thread, and blocks it.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use ouzel_protocol::units::counted;
use ouzel_toolkit::blocking::block_on;
use ouzel_toolkit::kafka::{Cluster, RunError, Target};
use serde::Serialize;
use tokio::runtime::Runtime;

use super::args::RunArgs;
use super::software::metadata_level;
use crate::embedded::{Embedded, EmbeddedOptions, own_binary, set_flags};
use crate::process::{self, Usage};

/// Copies of each partition, if the target has that many nodes.
const REPLICATION_FACTOR_DEFAULT: i16 = 3;

/// A target that has responded.
#[derive(Debug)]
pub(crate) struct ReadyTarget {
    pub(crate) target: Target,
    pub(crate) facts: TargetFacts,
    pub(crate) cluster: Cluster,
    /// The processes of its brokers, if they run on this machine.
    pub(crate) broker_pids: Vec<u32>,
    /// Where to connect if its records travel over the native protocol.
    pub(crate) native_bootstrap: Option<String>,
    pub(crate) metadata_level: Option<i16>,
}

/// The description of a target in the report.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct TargetFacts {
    pub(crate) name: String,
    /// The product and its version. Unless we started the broker, we find this out during its first turn.
    pub(crate) software: Option<String>,
    pub(crate) bootstrap: String,
    cluster_id: Option<String>,
    pub(crate) nodes: usize,
    /// Only known for a temporary broker.
    pub(crate) shards: Option<u16>,
    pub(crate) replication_factor: i16,
    /// The topic settings from `--config` that apply to this target.
    pub(crate) configs: BTreeMap<String, String>,
    pub(crate) native: bool,
    tls: bool,
    sasl: bool,
}

impl TargetFacts {
    #[cfg(test)]
    pub(crate) fn named(name: &str) -> TargetFacts {
        TargetFacts { name: name.to_owned(), ..TargetFacts::default() }
    }

    pub(crate) fn is_ouzel(&self) -> bool {
        self.software.as_ref().is_some_and(|name| name.starts_with("ouzel"))
    }

    /// Returns the value of `security.protocol` in Kafka's clients.
    pub(crate) fn security_protocol(&self) -> &'static str {
        match (self.sasl, self.tls) {
            (false, false) => "PLAINTEXT",
            (false, true) => "SSL",
            (true, false) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }
}

/// A broker that we have started.
pub(crate) struct TemporaryBroker {
    pub(crate) embedded: Embedded,
    shards: u16,
}

/// Starts a temporary broker for each number of shards. If there are cores to spare, a broker gets one for each shard
/// and the generator gets the rest, so that neither delays the other. Brokers take turns, so they use the same cores.
pub(crate) fn start_temporary(args: &RunArgs, shard_counts: &[u16]) -> Result<Vec<TemporaryBroker>> {
    let cores = process::cores()?;
    let split_cores = |shards: u16| {
        let count = usize::from(shards);
        cores.split_at(if count < cores.len() { count } else { 0 })
    };

    let mut brokers = Vec::new();
    for &shards in shard_counts {
        let (broker_cores, _) = split_cores(shards);
        let embedded = Embedded::start(EmbeddedOptions {
            shards: Some(shards),
            parent: args.dir.clone(),
            cores: broker_cores.to_vec(),
            token_file: args.token_file.clone(),
            arguments: set_flags(&args.set),
            ..EmbeddedOptions::new(own_binary()?)
        })?;
        brokers.push(TemporaryBroker { embedded, shards });
    }

    if let Some(&largest) = shard_counts.last() {
        let (_, generator_cores) = split_cores(largest);
        process::pin_to(generator_cores)?;
    }
    Ok(brokers)
}

/// Connects to all targets. The first is the one that the others are compared with: the native protocol with
/// `--native`, otherwise the first temporary broker if there is one.
pub(crate) fn connect(
    runtime: &Runtime,
    args: &RunArgs,
    temporary: &[TemporaryBroker],
    named: &[Target],
) -> Result<Vec<ReadyTarget>> {
    let mut targets = Vec::new();
    for TemporaryBroker { embedded, shards } in temporary {
        let name = if temporary.len() > 1 {
            counted(shards, "shard").replace(' ', "-")
        } else if args.native {
            "kafka-protocol".to_owned()
        } else if named.iter().any(|target| target.name == "ouzel") {
            "embedded".to_owned()
        } else {
            "ouzel".to_owned()
        };
        let bootstrap = embedded.kafka().context("the temporary broker has no Kafka listener")?.to_owned();
        targets.push(Target { name, bootstrap, security: args.security.clone() });
    }
    targets.extend_from_slice(named);
    check_names(args, &targets)?;

    let mut ready_targets = Vec::new();
    for index in args.native.then_some(0).into_iter().chain(0..targets.len()) {
        let target = &targets[index];
        let ready = block_on(runtime, ReadyTarget::connect(args, target));
        let mut ready = ready.map_err(|error| of_target(target, error))?;

        let own_broker = temporary.get(index);
        if let Some(TemporaryBroker { embedded, shards }) = own_broker {
            let version = env!("CARGO_PKG_VERSION");
            ready.facts.software = Some(format!("ouzel {version} (temporary, {})", counted(shards, "shard")));
            ready.facts.shards = Some(*shards);
            ready.broker_pids = vec![embedded.pid()];
        }
        if args.native && ready_targets.is_empty() {
            let bootstrap = own_broker.map_or(target.bootstrap.as_str(), |broker| broker.embedded.bootstrap());
            ready.native_bootstrap = Some(bootstrap.to_owned());
            ready.target.name = "native".to_owned();
            ready.facts = TargetFacts { name: "native".to_owned(), native: true, ..ready.facts };
        }
        ready_targets.push(ready);
    }
    Ok(ready_targets)
}

/// Adds the name of its target to an error.
pub(crate) fn of_target(target: &Target, error: RunError) -> RunError {
    RunError::Target { target: target.name.clone(), source: Box::new(error) }
}

impl ReadyTarget {
    async fn connect(args: &RunArgs, target: &Target) -> Result<ReadyTarget, RunError> {
        let (mut cluster, layout) = Cluster::connect(target).await?;
        let nodes = i16::try_from(layout.nodes.len()).unwrap_or(i16::MAX);
        let facts = TargetFacts {
            name: target.name.clone(),
            software: None,
            bootstrap: target.bootstrap.clone(),
            cluster_id: layout.cluster_id,
            nodes: layout.nodes.len(),
            shards: None,
            replication_factor: args.replication_factor.unwrap_or(nodes.clamp(1, REPLICATION_FACTOR_DEFAULT)),
            configs: args.configs_of(&target.name),
            native: false,
            tls: target.security.tls.is_some(),
            sasl: target.security.login.is_some(),
        };
        let own_pids = args.broker_pids.iter().filter(|(name, _)| *name == target.name);
        Ok(ReadyTarget {
            target: target.clone(),
            facts,
            metadata_level: metadata_level(&mut cluster).await,
            cluster: cluster.sibling(),
            broker_pids: own_pids.map(|(_, pid)| *pid).collect(),
            native_bootstrap: None,
        })
    }
}

/// Checks that the names of the targets are unique, and that the other flags refer to these names.
fn check_names(args: &RunArgs, targets: &[Target]) -> Result<()> {
    let names: Vec<&str> = targets.iter().map(|target| target.name.as_str()).collect();
    for (index, name) in names.iter().enumerate() {
        if names[..index].contains(name) || (args.native && *name == "native") {
            bail!("two targets are named {name}; give each a unique name with NAME=HOST:PORT");
        }
    }

    let of_pids = args.broker_pids.iter().map(|(name, _)| ("--broker-pid", name));
    let of_configs = args.configs.iter().filter_map(|config| Some(("--config", config.target.as_ref()?)));
    for (flag, name) in of_pids.chain(of_configs) {
        let known = names.join(", ");
        ensure!(names.contains(&name.as_str()), "{flag} refers to an unknown target: {name}; the targets are {known}");
    }

    for (_, pid) in &args.broker_pids {
        if let Err(error) = Usage::of(*pid) {
            bail!("cannot read process {pid}: {error}; --broker-pid needs a broker on this machine");
        }
    }
    Ok(())
}
