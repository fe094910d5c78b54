//! The targets of a run. This module starts the temporary broker, and connects to every target before the first turn,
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

/// Starts the temporary broker. If there are cores to spare, it gets one for each shard and the generator gets the
/// rest, so that neither delays the other.
pub(crate) fn start_embedded(args: &RunArgs) -> Result<Embedded> {
    let cores = process::cores()?;
    let shards = usize::from(args.shards);
    let (broker_cores, generator_cores) = cores.split_at(if shards < cores.len() { shards } else { 0 });
    let embedded = Embedded::start(EmbeddedOptions {
        shards: Some(args.shards),
        parent: args.dir.clone(),
        cores: broker_cores.to_vec(),
        token_file: args.token_file.clone(),
        arguments: set_flags(&args.set),
        ..EmbeddedOptions::new(own_binary()?)
    })?;
    process::pin_to(generator_cores)?;
    Ok(embedded)
}

/// Connects to all targets. The first is the subject of the ratios: the native protocol with `--native`, otherwise the
/// temporary broker if there is one.
pub(crate) fn connect(
    runtime: &Runtime,
    args: &RunArgs,
    embedded: Option<&Embedded>,
    named: &[Target],
) -> Result<Vec<ReadyTarget>> {
    let mut targets = named.to_vec();
    if let Some(embedded) = embedded {
        let is_name_taken = named.iter().any(|target| target.name == "ouzel");
        let name = match (args.native, is_name_taken) {
            (true, _) => "kafka-protocol",
            (false, true) => "embedded",
            (false, false) => "ouzel",
        };
        let bootstrap = embedded.kafka().context("the temporary broker has no Kafka listener")?.to_owned();
        targets.insert(0, Target { name: name.to_owned(), bootstrap, security: args.security.clone() });
    }
    check_names(args, &targets)?;

    let mut ready_targets = Vec::new();
    for target in targets.iter().take(usize::from(args.native)).chain(&targets) {
        let ready = block_on(runtime, ReadyTarget::connect(args, target));
        let mut ready = ready.map_err(|error| of_target(target, error))?;
        let own_broker = embedded.filter(|_| target.name == targets[0].name);
        if let Some(embedded) = own_broker {
            let shards = counted(args.shards, "shard");
            ready.facts.software = Some(format!("ouzel {} (temporary, {shards})", env!("CARGO_PKG_VERSION")));
            ready.broker_pids = vec![embedded.pid()];
        }
        if args.native && ready_targets.is_empty() {
            ready.native_bootstrap = Some(own_broker.map_or(target.bootstrap.as_str(), Embedded::bootstrap).to_owned());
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
