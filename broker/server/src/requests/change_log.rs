//! Logs one line for every administrative change, naming the client that asked for it. The line is written by the node
//! that handles the request, because no other node knows the client.

use std::fmt::{Display, Write};
use std::net::SocketAddr;

use ouzel_broker_core::{Command, ConfigOrigin, Decommission, MetadataImage};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::MirrorChange;
use ouzel_protocol::units::counted;
use ouzel_protocol::{ErrorCode, PartitionId, TopicId};

use crate::limits::CLIENT_NAME_BYTES_MAX;
use crate::security::audit::AuditLine;
use crate::security::authorizer::Authorizer;

/// The client of a request. Nobody has checked its name, only its principal.
#[derive(Clone, Debug)]
pub struct Requester {
    address: SocketAddr,
    protocol: &'static str,
    name: String,
    /// Set on a node that keeps an audit log.
    principal: Option<String>,
    /// The holder of the topics that the client creates.
    pub(crate) holder: Holder,
}

impl Requester {
    /// Describes a client. `name` is its `client.id`, or its user agent.
    pub fn new(address: SocketAddr, protocol: &'static str, name: &str) -> Self {
        let name = name[..name.floor_char_boundary(CLIENT_NAME_BYTES_MAX)].to_owned();
        Self { address, protocol, name, principal: None, holder: Holder::address(address.ip()) }
    }

    /// Returns the client with its principal. Its changes then go to the audit log, if the node keeps one.
    #[must_use]
    pub fn authorized_by(self, authorizer: &Authorizer) -> Self {
        Self {
            principal: authorizer.audited_principal().map(str::to_owned),
            holder: authorizer.holder().clone(),
            ..self
        }
    }

    /// Logs a change that was made.
    pub fn log(&self, change: impl Display) {
        self.write(true, &change);
    }

    /// Logs a change that may or may not have been made.
    pub fn log_unknown(&self, change: impl Display) {
        self.write(false, &change);
    }

    /// Logs a change unless it was refused. After a timeout, a change may still be made.
    pub(crate) fn log_outcome(&self, change: impl Display, error: Option<ErrorCode>) {
        match error {
            None => self.log(change),
            Some(ErrorCode::RequestTimedOut) => self.log_unknown(change),
            Some(_) => {}
        }
    }

    fn write(&self, is_done: bool, change: &dyn Display) {
        let Self { address, protocol, name, principal, .. } = self;
        if let Some(principal) = principal {
            let line = AuditLine {
                event: "change",
                result: if is_done { "done" } else { "unknown" },
                principal,
                address: *address,
                client_id: name,
                operation: &change.to_string(),
                resource: None,
                credential: None,
                reason: None,
            };
            return line.write();
        }
        let kind = if is_done { "administrative change" } else { "administrative change with an unknown outcome" };
        // Clients choose the names of groups, and the values of settings.
        tracing::info!(%address, %protocol, client = ?name, "{kind}: {}", change.to_string().escape_debug());
    }
}

/// Describes a command that is proposed to `image`, with the name of its topic and with its settings.
pub(crate) fn in_words(command: &Command, image: &MetadataImage) -> String {
    match command {
        Command::CreateTopic { name, partitions, replication_factor, configs, .. } => {
            let mut words = format!("create topic {name}");
            if *partitions > 0 {
                let _ = write!(words, ", {}", counted(partitions, "partition"));
            }
            if *replication_factor > 0 {
                let _ = write!(words, ", replication factor {replication_factor}");
            }
            words + &settings(configs.iter().map(|(key, value)| (key, Some(value))))
        }
        Command::BeginRestore { name, start, .. } => {
            let kept = start.plan.replaces.as_ref().map(|old| format!(", keep the existing one as {}", old.kept_name));
            format!("restore topic {name} from backup {}{}", start.plan.source, kept.unwrap_or_default())
        }
        Command::FinishRestore { topic_id, .. } => match image.topic(*topic_id) {
            Some(topic) => format!("finish the restore of topic {}", topic.name),
            None => format!("finish the restore of topic {topic_id}"),
        },
        Command::AlterMirrors { change, .. } => mirror_change_in_words(change, image),
        Command::DeleteTopic { name } => format!("delete topic {name}"),
        Command::DeleteTopicById { topic_id } => match image.topic(*topic_id) {
            Some(topic) => format!("delete topic {}", topic.name),
            None => format!("delete topic {topic_id}"),
        },
        Command::AlterTopic { name, partitions, configs } => {
            let partitions = partitions.map(|count| format!(", {}", counted(count, "partition"))).unwrap_or_default();
            // AlterConfigs resets every setting first, and MirrorMaker resets those that have their defaults.
            let before = image.topic_named(name).map(|topic| topic.config.describe()).unwrap_or_default();
            let is_set = |key: &str| before.iter().any(|entry| entry.key == key && entry.origin == ConfigOrigin::Topic);
            let effective = configs.iter().filter(|(key, value)| value.is_some() || is_set(key));
            let settings = settings(effective.map(|(key, value)| (key, value.as_ref())));
            format!("alter topic {name}{partitions}{settings}")
        }
        Command::AlterGroupSettings { group, changes, .. } => {
            let before = image.group_settings(group);
            let effective = changes.iter().filter(|(key, value)| value.is_some() || before.get(key).is_some());
            format!("alter group {group}{}", settings(effective.map(|(key, value)| (key, value.as_ref()))))
        }
        Command::AlterCluster { configs } => {
            format!("alter the cluster{}", settings(configs.iter().map(|(key, value)| (key, value.as_ref()))))
        }
        Command::CreateAssigned { name, replicas, configs, .. } => {
            let settings = settings(configs.iter().map(|(key, value)| (key, Some(value))));
            format!("create topic {name}, {} with a manual assignment{settings}", counted(replicas.len(), "partition"))
        }
        Command::AddAssigned { name, replicas, .. } => {
            format!("alter topic {name}, add {} with a manual assignment", counted(replicas.len(), "partition"))
        }
        Command::SetFactor { name, factor } => format!("alter topic {name}, replication factor {factor}"),
        Command::RaiseLevel { level } => format!("raise the feature level to {level}"),
        Command::SetDecommission { node, departure: Some(Decommission::Drain) } => format!("drain node {node}"),
        Command::SetDecommission { node, departure: Some(Decommission::Removal) } => format!("remove node {node}"),
        Command::SetDecommission { node, departure: None } => format!("keep node {node}"),
        Command::SetMaintenance { node, is_on: true } => format!("start maintenance on node {node}"),
        Command::SetMaintenance { node, is_on: false } => format!("end maintenance on node {node}"),
        Command::AlterNode { node, configs } => {
            format!("alter node {node}{}", settings(configs.iter().map(|(key, value)| (key, value.as_ref()))))
        }
        Command::QueueMoves { cause, targets } => {
            format!("move {}; cause: {cause}", partitions_in_words(image, targets.iter().map(|(id, _)| *id)))
        }
        Command::CancelMoves { partitions, .. } => {
            format!("cancel the moves of {}", partitions_in_words(image, partitions.iter().copied()))
        }
        Command::UncleanElection { assignments, .. } => {
            format!("rescue {}, and accept the loss", partitions_in_words(image, assignments.iter().map(|(id, _)| *id)))
        }
        Command::RetireSets { sets, .. } => format!("give up {}", counted(sets.len(), "replica set")),
        Command::AlterAccess { change } => change.to_string(),
        // No client sends the other commands.
        other => format!("{other:?}"),
    }
}

fn mirror_change_in_words(change: &MirrorChange, image: &MetadataImage) -> String {
    let name = |id: &TopicId| image.topic(*id).map_or_else(|| id.to_string(), |topic| topic.name.clone());
    let names = |ids: &[TopicId]| Vec::from_iter(ids.iter().map(name)).join(", ");
    match change {
        MirrorChange::Create { name, partitions, source } => {
            format!("create mirror {name} of cluster {}, {}", source.cluster_id, counted(partitions, "partition"))
        }
        MirrorChange::Adopt { topic_id, source, .. } => {
            format!("adopt topic {} as a mirror of cluster {}", name(topic_id), source.cluster_id)
        }
        MirrorChange::FinishAdoption { topic_id } => format!("finish the adoption of topic {}", name(topic_id)),
        MirrorChange::Report { reports } => format!("report on {}", counted(reports.len(), "mirror")),
        MirrorChange::FenceGroups { topic_ids } => format!("fence the groups of mirrors {}", names(topic_ids)),
        MirrorChange::Promote { topic_ids } => format!("promote mirrors {}", names(topic_ids)),
    }
}

/// Returns the number of partitions, and the topic of the first.
fn partitions_in_words(image: &MetadataImage, mut ids: impl ExactSizeIterator<Item = PartitionId>) -> String {
    let count = counted(ids.len(), "partition");
    let first = ids.next().and_then(|id| image.locate(id));
    first.map_or(count.clone(), |(topic, index, _)| format!("{count}, first {index} of topic {}", topic.name))
}

fn settings<'a>(settings: impl Iterator<Item = (&'a String, Option<&'a String>)>) -> String {
    let in_words = |(key, value)| match value {
        Some(value) => format!(", {key}={value}"),
        None => format!(", {key} reset"),
    };
    settings.map(in_words).collect()
}
