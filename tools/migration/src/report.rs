//! The result of a check: its findings, their remedies, and whether it is safe to cut over.

use ouzel_protocol::PartitionIndex;
use serde::{Serialize, Serializer};

use crate::args::CheckArgs;

/// The result of a check.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// Whether everything was compared, and no finding forbids the switch.
    pub is_safe: bool,
    /// The topics that both clusters have.
    pub topics: u64,
    /// The partitions whose records were compared.
    pub partitions: u64,
    /// The records of Kafka whose copies were found. A compacted partition counts the last record of each key.
    pub records: u64,
    /// The groups of Kafka.
    pub groups: u64,
    /// The ACLs of Kafka.
    pub acls: u64,
    /// The findings, ordered by kind.
    pub findings: Vec<Finding>,
}

/// One difference, one thing that could not be compared, or a note.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[expect(missing_docs, reason = "the names of the places need no comment")]
pub struct Finding {
    pub kind: Kind,
    pub topic: Option<String>,
    pub partition: Option<u32>,
    pub group: Option<String>,
    /// The fact, without its place.
    pub text: String,
    /// A line for a shell that mends the difference, if there is one.
    pub command: Option<String>,
    /// Whether the finding forbids the switch.
    pub is_blocking: bool,
}

/// The kind of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Something could not be compared.
    Unchecked,
    /// A cluster is in use, so the result may not last.
    Activity,
    /// A topic is missing, or has another number of partitions.
    Topic,
    /// A setting of a topic has another effective value.
    Setting,
    /// A record is missing or changed.
    Records,
    /// Records are missing that Kafka's retention may delete at any time.
    ExpiredRecords,
    /// ouzel has records that Kafka's consumers do not get.
    ExtraRecords,
    /// A group could skip records.
    Position,
    /// ACLs, users or quotas differ, or cannot be read.
    Access,
    /// A fact that loses nothing.
    Note,
}

impl Report {
    pub(crate) fn add(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    /// Orders the findings and decides whether it is safe to cut over.
    pub(crate) fn conclude(&mut self, args: &CheckArgs) {
        let skips = args.skips();
        if !skips.is_empty() {
            self.add(Finding::new(Kind::Note, format!("skipped: {}", skips.join(" "))));
        }
        for finding in &mut self.findings {
            finding.is_blocking = finding.kind != Kind::Note && !args.accepts(finding.kind);
        }
        self.findings.sort();
        self.is_safe = !self.findings.iter().any(|finding| finding.is_blocking);
    }
}

impl Finding {
    pub(crate) fn new(kind: Kind, text: impl Into<String>) -> Finding {
        let text = text.into();
        Finding { kind, topic: None, partition: None, group: None, text, command: None, is_blocking: true }
    }

    pub(crate) fn of_topic(self, topic: &str) -> Finding {
        Finding { topic: Some(topic.to_owned()), ..self }
    }

    pub(crate) fn of_partition(self, topic: &str, partition: PartitionIndex) -> Finding {
        Finding { partition: Some(partition.0), ..self.of_topic(topic) }
    }

    pub(crate) fn of_group(self, group: &str) -> Finding {
        Finding { group: Some(group.to_owned()), ..self }
    }

    pub(crate) fn mended_by(self, command: Option<String>) -> Finding {
        Finding { command, ..self }
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let group = self.group.as_ref().map(|group| format!("group {group}"));
        let topic = self.topic.as_ref().map(|topic| format!("topic {topic}"));
        let partition = self.partition.map(|partition| format!("partition {partition}"));
        let place = [group, topic, partition].into_iter().flatten().collect::<Vec<_>>().join(", ");
        write!(f, "{place}{}{}", if place.is_empty() { "" } else { ": " }, self.text)
    }
}

impl Kind {
    /// Returns the name in the output and in `--accept`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Kind::Unchecked => "unchecked",
            Kind::Activity => "activity",
            Kind::Topic => "topic",
            Kind::Setting => "setting",
            Kind::Records => "records",
            Kind::ExpiredRecords => "expired-records",
            Kind::ExtraRecords => "extra-records",
            Kind::Position => "position",
            Kind::Access => "access",
            Kind::Note => "note",
        }
    }

    /// Returns the advice for findings of this kind.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Kind::Unchecked => {
                "the user needs permission to describe the cluster and all groups, and to read all topics and their \
                 settings"
            }
            Kind::Activity => "stop all producers and consumers, then MirrorMaker, and check again",
            Kind::Topic => "let MirrorMaker copy the topic, or leave it behind with --skip-topic",
            Kind::Setting => {
                "apply Kafka's value to ouzel (change retention last), or ignore the difference with --skip-setting"
            }
            Kind::Records => "let MirrorMaker finish; if the record is still missing, copy the topic again",
            Kind::ExpiredRecords => "if no application needs these records, add --accept expired-records",
            Kind::ExtraRecords => {
                "copy the topic again, or add --accept extra-records if its consumers can tolerate them"
            }
            Kind::Position => "reset the group's offset on ouzel, or leave the group behind with --skip-group",
            Kind::Access => "see `ouzel acl`, `ouzel user` and `ouzel quota`, or add --skip-user or --accept access",
            Kind::Note => "no data is at risk",
        }
    }
}

impl Serialize for Kind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// Returns a text as one word of a shell. Any client can choose the name of a group.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|char| char.is_ascii_alphanumeric() || "._-=,".contains(char));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
