//! The table of all settings of a broker. `ouzel serve`, `ouzel config`, the admin API and DescribeConfigs read it. The
//! defaults of topic settings come from the table in `ouzel_broker_core`. Constants only.

use std::sync::LazyLock;

use ouzel_broker_core::limits::{SHARD_COUNT_MAX, TOPIC_PARTITION_COUNT_MAX};
use ouzel_broker_core::{TopicConfig, TopicSetting};
use ouzel_groups::limits::{MEMBER_COUNT_MAX, SESSION_TIMEOUT_MS_MAX};
use ouzel_runtime::ExecutorKind;

use crate::config::broker::BrokerConfig;

/// The nodes that need the same value of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Clients notice the value, so a cluster keeps it in its metadata, beginning with that of its bootstrap node.
    Cluster,
    /// The default of a topic setting. A cluster keeps it in the same way.
    Topics,
    /// The value depends on the host.
    Node,
}

impl Scope {
    /// All scopes, in the order in which they are listed.
    pub const ALL: [Self; 3] = [Self::Cluster, Self::Topics, Self::Node];

    /// Returns the name as `ouzel config` shows it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Topics => "topics",
            Self::Node => "node",
        }
    }
}

/// The type and the range of a setting's values.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub enum Kind {
    /// A path of the host's file system.
    Path,
    /// The path of a file, or `none`.
    File,
    /// Text that its reader parses. `unit` and `range` describe it.
    Text { unit: &'static str, range: &'static str },
    /// One of these words.
    Choice(&'static [&'static str]),
    /// One `host:port`.
    Address,
    /// One `host:port`, and further ones with names.
    Listeners,
    /// Addresses of other nodes, separated by commas, or `none`.
    Peers,
    /// Declared topics, separated by commas, or `none`.
    Topics,
    /// Any name, or `none`.
    Name,
    /// The URL of an HTTP server, or `none`.
    Url,
    /// Hosts, with optional ports and names of listeners.
    AdvertisedAddress,
    /// A whole number. Its unit is shown beside the value.
    Number { unit: &'static str, least: u64, most: u64 },
    /// A number of bytes.
    Bytes { least_a_shard: u64 },
    /// Numbers of cores separated by commas, or `any`.
    Cores,
    /// The name of an executor that this build contains.
    Executor,
    /// `true` or `false`.
    Switch,
    /// A value of this topic setting.
    Topic(&'static TopicSetting),
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Key in the configuration file.
    pub key: &'static str,
    /// Nodes that need the same value.
    pub scope: Scope,
    /// Type and range of the values.
    pub kind: Kind,
    /// The default. If it is `auto`, `auto` is also a legal value.
    pub default: &'static str,
    /// Effect of the setting, without a full stop.
    pub explain: &'static str,
    /// Reason for the default, without a full stop.
    pub why: &'static str,
}

impl Setting {
    /// Returns the setting with this key.
    pub fn find(key: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.key == key)
    }

    /// Returns whether this is a setting of TLS, logins or ACLs.
    pub fn is_of_security(&self) -> bool {
        OF_SECURITY.iter().any(|setting| setting.key == self.key)
    }

    /// Returns whether this is a setting of tiered storage or of backups.
    pub fn is_of_bucket(&self) -> bool {
        OF_BUCKET.iter().any(|setting| setting.key == self.key)
    }

    const fn of_node(key: &'static str, kind: Kind, default: &'static str) -> Self {
        Self { key, scope: Scope::Node, kind, default, explain: "", why: "" }
    }

    const fn of_cluster(key: &'static str, kind: Kind, default: &'static str) -> Self {
        Self { scope: Scope::Cluster, ..Self::of_node(key, kind, default) }
    }

    const fn explain(self, explain: &'static str) -> Self {
        Self { explain, ..self }
    }

    const fn why(self, why: &'static str) -> Self {
        Self { why, ..self }
    }

    fn of_topics(setting: &'static TopicSetting) -> Option<Self> {
        Some(Self {
            key: setting.broker_name?,
            scope: Scope::Topics,
            kind: Kind::Topic(setting),
            default: setting.default,
            explain: setting.about.trim_end_matches('.'),
            why: "Kafka's default",
        })
    }
}

/// All settings, in the order in which they are listed.
pub static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(|| {
    let of_topics = TopicConfig::settings().iter().filter_map(Setting::of_topics);
    OF_BROKERS.iter().chain(OF_BUCKET).chain(OF_SECURITY).copied().chain(of_topics).collect()
});

/// Largest value of Kafka's setting type INT.
const KAFKA_INT_MAX: u64 = i32::MAX as u64;
/// Ten times as many as the open files of a process can be, unless the kernel's own limit (`fs.nr_open`) was raised.
const CONNECTION_COUNT_MAX: u64 = 10_000_000;
const TEN_YEARS_MS: u64 = 3_650 * 86_400_000;
/// Longer polling only takes CPU time from the next request.
const SPIN_US_MAX: u64 = 1_000;
const BACKGROUND_BYTES: Kind = Kind::Bytes { least_a_shard: BrokerConfig::BACKGROUND_BYTES_PER_SECOND_MIN };

const fn number(unit: &'static str, least: u64, most: u64) -> Kind {
    Kind::Number { unit, least, most }
}

const fn text(unit: &'static str, range: &'static str) -> Kind {
    Kind::Text { unit, range }
}

const OF_BROKERS: &[Setting] = &[
    Setting::of_cluster("auto.create.topics.enable", Kind::Switch, "true")
        .explain("Whether a missing topic is created when a Kafka client requests it; never for native clients")
        .why("Kafka's default: many programs rely on it"),
    Setting::of_cluster("num.partitions", number("partitions", 1, TOPIC_PARTITION_COUNT_MAX as u64), "1")
        .explain("Partitions of a topic that is created without a partition count")
        .why("Kafka's default; one partition keeps all records in order, and more can be added"),
    Setting::of_cluster("default.replication.factor", number("replicas", 1, 5), "auto")
        .explain("Replicas of a topic that is created without a factor; in a cluster, the topic waits for enough nodes")
        .why("auto is 3 if the cluster has three nodes or `join` promises them, and otherwise 1"),
    Setting::of_cluster("balance.enable", Kind::Switch, "true")
        .explain(
            "Whether partitions are reassigned automatically when nodes have unequal shares; drains and new replicas \
             always reassign them",
        )
        .why("A node that joins should take its share without a command"),
    Setting::of_cluster("balance.bytes.per.second", number("bytes", 1_024, i64::MAX as u64), "104857600")
        .explain("Most bytes that balancing copies to one node in a second")
        .why("Balancing is never urgent, so it leaves most of a disk and of a fast link to clients"),
    Setting::of_cluster("balance.window.ms", number("ms", 1_000, KAFKA_INT_MAX), "300000")
        .explain("How long the traffic of nodes or cores must be uneven before partitions move")
        .why("Five minutes outlast most bursts, and a consumer that catches up after a restart"),
    Setting::of_cluster("log.retention.check.interval.ms", number("ms", 1, KAFKA_INT_MAX), "300000")
        .explain("Longest pause between two runs of retention, and how long new records with old timestamps stay")
        .why("Kafka's default, five minutes; with up to 10,000 partitions, retention runs every second"),
    Setting::of_cluster("group.initial.rebalance.delay.ms", number("ms", 0, SESSION_TIMEOUT_MS_MAX as u64), "3000")
        .explain("How long the first members of an empty group wait for others; 0 suits single consumers")
        .why("Kafka's default: a fleet that starts together then has one rebalance instead of one for each member"),
    Setting::of_cluster("group.min.session.timeout.ms", number("ms", 1, KAFKA_INT_MAX), "6000")
        .explain("Shortest session timeout that a member of a classic group may ask for")
        .why("Kafka's default: a shorter pause does not indicate that a consumer died"),
    Setting::of_cluster("group.max.session.timeout.ms", number("ms", 1, KAFKA_INT_MAX), "1800000")
        .explain("Longest session timeout that a member of a classic group may ask for; not below the shortest")
        .why("Kafka's default, half an hour: the partitions of a dead consumer stay unread for that long"),
    Setting::of_cluster("group.max.size", number("members", 1, MEMBER_COUNT_MAX as u64), "1000")
        .explain("Maximum number of members in one group; more are refused")
        .why(
            "more than a typical topic can keep busy; Kafka has no limit, so a client that joins in a loop fills its \
             memory",
        ),
    Setting::of_cluster("group.consumer.session.timeout.ms", number("ms", 1, SESSION_TIMEOUT_MS_MAX as u64), "45000")
        .explain("Time without a heartbeat after which a member of a consumer-protocol group expires")
        .why("Kafka's default: nine missed heartbeats, longer than a pause for garbage collection or a restart"),
    Setting::of_cluster("group.consumer.heartbeat.interval.ms", number("ms", 1, SESSION_TIMEOUT_MS_MAX as u64), "5000")
        .explain(
            "Longest heartbeat interval in a consumer-protocol group; one second while there are few members; must be \
             less than the session timeout",
        )
        .why("Kafka's default: however many members there are, each learns of its new partitions within five seconds"),
    Setting::of_cluster("offsets.retention.minutes", number("minutes", 1, KAFKA_INT_MAX), "10080")
        .explain("How long committed offsets outlive the last member of their group")
        .why("Kafka's default, seven days: a consumer that was stopped over a weekend resumes where it stopped"),
    Setting::of_cluster("transaction.max.timeout.ms", number("ms", 1, KAFKA_INT_MAX), "900000")
        .explain("Longest transaction timeout that a producer may ask for; an open transaction holds readers back")
        .why("Kafka's default, 15 minutes; Flink asks for one hour unless its job sets transaction.timeout.ms"),
    Setting::of_cluster("transactional.id.expiration.ms", number("ms", 1, KAFKA_INT_MAX), "604800000")
        .explain("How long a transactional id stays without a transaction; its producer must then start again")
        .why("Kafka's default, seven days: a job that was stopped over a weekend can still repeat its last commit"),
    Setting::of_node("data_dir", Kind::Path, "./ouzel-data")
        .explain("Directory of journals, segments and metadata; one broker at a time")
        .why("in the working directory, so that a first try needs no privileges; the package sets /var/lib/ouzel"),
    Setting::of_node("topics", Kind::Topics, "none")
        .explain("Topics that each start creates if they are missing, like orders:6 or prices:3:1:compact")
        .why("only the operator knows the topics; one that exists is never changed"),
    Setting::of_node("kafka", Kind::Listeners, "127.0.0.1:9092")
        .explain("Address of the Kafka listener; more listeners follow with names, like external=0.0.0.0:9094")
        .why(
            "Kafka's port; this host only, so that a first try needs no token. If `advertise` names another host, the \
             default is every address of this host",
        ),
    Setting::of_node("native", Kind::Listeners, "127.0.0.1:9192")
        .explain(
            "Address of the native listener; more listeners need names; shards listen on the following ports, or on \
             free ports if the port is 0",
        )
        .why("a hundred above Kafka's port, with room for shards above it; this host only, as for kafka"),
    Setting::of_node("admin", Kind::Address, "127.0.0.1:9191")
        .explain("Address of the web console, metrics, health and the JSON API")
        .why(
            "below the native port, out of the way of the shards' ports; this host only, unless the node has a token \
             and `advertise` names another host",
        ),
    Setting::of_node("admin.hosts", text("names, separated by commas", "host names, or none"), "none")
        .explain("Further names under which the console and the JSON API respond, such as that of an ingress")
        .why("another site can point its own name at this node, so unknown names are refused"),
    Setting::of_node("schema.registry.url", Kind::Url, "none")
        .explain("Schema registry with Confluent's API, with which the console decodes Avro, Protobuf and JSON records")
        .why("the broker contacts no other server unless the operator names one"),
    Setting::of_node("advertise", Kind::AdvertisedAddress, "auto")
        .explain(
            "Host advertised to clients, for use behind a published port, NAT or a load balancer; an optional port \
             applies to the Kafka listener",
        )
        .why("auto is the address that the client connected to, which is correct if clients reach this host directly"),
    Setting::of_node("node.id", number("id", 0, KAFKA_INT_MAX), "0")
        .explain("Number of this node, unique in its cluster; a data directory keeps the number of its first start")
        .why("suits a single node. `join` needs an explicit id: 0 could replace a node that is down"),
    Setting::of_node("peer", Kind::Address, "auto")
        .explain("Address for the other nodes; each further shard takes the next port that no listener has")
        .why("auto is none, so a single node opens no such port; with `join` it is port 9492 on the native address"),
    Setting::of_node("join", Kind::Peers, "none")
        .explain(
            "Peer addresses of all nodes, the same list on each; the first one bootstraps the cluster if all are empty",
        )
        .why("a single node has no other node to ask"),
    Setting::of_node("rack", Kind::Name, "none")
        .explain("Rack or zone of this node; new replica sets take their nodes from different racks if possible")
        .why("only the operator knows which hosts fail together"),
    Setting::of_node("shards", number("shards", 1, SHARD_COUNT_MAX as u64), "auto")
        .explain("Number of shards, one thread and one core each; may change between starts")
        .why(
            "auto is the number of cores that this process may use, but at most one for each 16MiB of memory: fewer \
             leave cores idle, more must share cores",
        ),
    Setting::of_node("cpus", Kind::Cores, "any")
        .explain("Core of each shard, in the order of shards; any leaves it to the kernel")
        .why("the kernel schedules well on a shared host; pin the shards on a dedicated host"),
    Setting::of_node("memory.bytes.max", Kind::Bytes { least_a_shard: BrokerConfig::MEMORY_BYTES_MIN }, "auto")
        .explain("Memory of all shards together, for records, requests, responses, groups and topics")
        .why(
            "auto is 256MiB for each shard and at least 512MiB, within half of the memory of the host or its cgroup; \
             it is taken only as needed, and recent records are served from it",
        ),
    Setting::of_node("journal.bytes.max", Kind::Bytes { least_a_shard: BrokerConfig::JOURNAL_BYTES_MIN }, "auto")
        .explain("Total size of all journals on disk; a larger size absorbs longer bursts but lengthens recovery")
        .why(
            "auto is 64MiB for each shard and at least 512MiB, within a quarter of the disk; a start reads it, and \
             more lets bursts run longer before producers are slowed",
        ),
    Setting::of_node("background.bytes.per.second.max", BACKGROUND_BYTES, "auto")
        .explain("Disk bytes per second for segment writes, compaction, scrubbing and reads of old records, in all")
        .why("auto is no limit: this work yields to producers anyway. Set it if the disk has a throughput quota"),
    Setting::of_node("connections.max", number("connections", 1, CONNECTION_COUNT_MAX), "50000")
        .explain("Maximum number of open connections; more are refused. The limit of open files can lower it")
        .why("more than most clusters need, but still a limit: a client in a loop cannot use up all memory"),
    Setting::of_node("connections.per.source.max", number("connections", 1, CONNECTION_COUNT_MAX), "auto")
        .explain("Maximum number of connections from one address to each shard")
        .why("auto is no limit: behind a proxy or a NAT all clients have one address"),
    Setting::of_node("connections.max.idle.ms", number("ms", 1, KAFKA_INT_MAX), "600000")
        .explain("Time after which an idle connection is closed")
        .why("Kafka's default, ten minutes: its clients close their idle connections after nine"),
    Setting::of_node("spin.us", number("us", 0, SPIN_US_MAX), "0")
        .explain("Time that a shard polls before it sleeps; never while a disk operation is in flight")
        .why("an idle broker uses no CPU; on a dedicated core, 50 avoids the wake-up between consecutive requests"),
    Setting::of_node("executor", Kind::Executor, ExecutorKind::COMPILED[0].name())
        .explain(
            "Executor of a shard: own uses io_uring if the host allows it, else epoll; either name forces that one",
        )
        .why("the fastest one that the host allows, see docs/decisions/0007 and 0016"),
];

const OF_BUCKET: &[Setting] = &[
    Setting::of_node("remote.storage.url", text("URL", "s3://BUCKET/PREFIX, file:///PATH, or none"), "none")
        .explain("Bucket for backups and tiered topics; all nodes need the same one")
        .why("the broker contacts no other server unless the operator names one"),
    Setting::of_node("remote.storage.endpoint", text("URL", "https://HOST:PORT, http://HOST:PORT, or none"), "none")
        .explain("Server of the bucket, for a store with the API of S3 other than Amazon's")
        .why("the variable AWS_ENDPOINT_URL applies then, or else Amazon's server for the region"),
    Setting::of_node("remote.storage.region", Kind::Name, "none")
        .explain("Region of the bucket")
        .why("the variable AWS_REGION applies then, or else us-east-1"),
    Setting::of_node("remote.storage.credentials.file", Kind::File, "none")
        .explain("File with aws_access_key_id and aws_secret_access_key for the bucket; a change applies at once")
        .why("the AWS_* variables apply then, or else the role of the pod or of the host"),
    Setting::of_node("remote.storage.read.only", Kind::Switch, "false")
        .explain("Whether the node changes nothing in the bucket, as in the drill of a restore")
        .why("a node that only reads makes no backups, uploads no records and applies no retention"),
    Setting::of_cluster("backup.interval.ms", number("ms", 0, KAFKA_INT_MAX), "300000")
        .explain("Time between two backups to the bucket; 0 makes them only on request")
        .why("a restore loses about five minutes at most, and a quiet cluster makes few requests"),
    Setting::of_cluster("backup.retention.ms", number("ms", 1, TEN_YEARS_MS), "86400000")
        .explain("How long a backup stays, with all its records; the newest one always stays")
        .why("one day is time to notice a mistake, and deleted records leave the bucket soon after"),
    Setting::of_cluster("remote.storage.chunk.bytes", number("bytes", 1_024, 16 << 20), "4194304")
        .explain("New bytes of a partition at which its leader uploads a chunk")
        .why("stores charge for each request, and an upload holds its chunk in memory"),
    Setting::of_cluster("remote.storage.upload.interval.ms", number("ms", 50, KAFKA_INT_MAX), "10000")
        .explain("Time after which a node enters its uploaded chunks into the metadata")
        .why("each change of the metadata takes time on every node"),
    Setting::of_cluster("remote.storage.delete.interval.ms", number("ms", 100, KAFKA_INT_MAX), "3600000")
        .explain("Time between two searches for objects that no tier and no backup needs")
        .why("each search lists all objects of the cluster"),
];

const OF_SECURITY: &[Setting] = &[
    Setting::of_node("token.file", text("path", "a file of `ouzel token create`, generated, or none"), "none")
        .explain(
            "File of the cluster token, which turns on TLS, authentication and ACLs; with generated, a single node \
             creates one in its data directory",
        )
        .why("a first try on this host needs no secret"),
    Setting::of_node("security.mode", Kind::Choice(&["permissive", "insecure"]), "auto")
        .explain(
            "With permissive, a node with a token still lets all clients in, until the cluster enforces security; with \
             insecure, a node without a token may listen to other hosts",
        )
        .why("auto enforces security with a token, and keeps a node without one on the loopback interface"),
    Setting::of_node("tls.cert.file", Kind::File, "none")
        .explain("Certificate chain in PEM that clients see; a changed file is in use within a second")
        .why("the node issues its own certificate, with the CA that follows from the token"),
    Setting::of_node("tls.key.file", Kind::File, "auto")
        .explain("Private key of `tls.cert.file` in PEM, without a password")
        .why("auto is the file of the certificate, which then holds both"),
    Setting::of_node("tls.names", text("names, separated by commas", "host names and IP addresses, or none"), "none")
        .explain("Further names in the certificate that the node issues, such as that of a load balancer")
        .why("the certificate has the advertised hosts, the name and address of this host, and localhost anyway"),
    Setting::of_node("tls.client.ca.file", Kind::File, "none")
        .explain("CAs in PEM whose certificates authenticate clients (mTLS)")
        .why("only the operator knows whose certificates to trust"),
    Setting::of_node(
        "ssl.principal.mapping.rules",
        text("rules, separated by commas", "RULE:pattern/replacement/ with an optional L or U, or DEFAULT"),
        "DEFAULT",
    )
    .explain("Rules that turn the subject of a client's certificate into a user; the first that matches applies")
    .why("Kafka's default: the user is the whole subject"),
    Setting::of_node("super.users", text("principals, separated by semicolons", "User:NAME, or none"), "none")
        .explain("Principals that need no ACLs; give all nodes the same list")
        .why("the built-in user admin needs none anyway"),
    Setting::of_node(
        "sasl.oauthbearer.jwks.endpoint.url",
        text("URL", "https://..., http://... on the loopback interface, or none"),
        "none",
    )
    .explain("Public keys of the identity provider whose tokens authenticate clients")
    .why("the broker contacts no other server unless the operator names one"),
    Setting::of_node("sasl.oauthbearer.expected.issuer", text("text", "the issuer of the provider, or none"), "none")
        .explain("Claim `iss` that the provider's tokens must have")
        .why("only the operator knows the provider; required with its URL"),
    Setting::of_node("sasl.oauthbearer.expected.audience", text("names, separated by commas", "any, or none"), "none")
        .explain("Audiences of which the provider's tokens must name one")
        .why("required with the provider's URL: otherwise its tokens for other services would authenticate clients"),
    Setting::of_node("connections.max.reauth.ms", number("ms", 0, KAFKA_INT_MAX), "0")
        .explain("Time after which a client must re-authenticate; 0 for never")
        .why("Kafka's default; a changed or deleted password closes the user's connections anyway"),
];
