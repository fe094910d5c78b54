//! The table of all broker settings, with their types, defaults and help texts. `ouzel serve`, `ouzel config`, the
//! admin API and DescribeConfigs all read it, so they cannot disagree. Only node settings are declared here; cluster
//! settings and topic defaults are pulled in from their own tables in `ouzel_broker_core`.

use std::sync::LazyLock;

use ouzel_broker_core::limits::SHARD_COUNT_MAX;
use ouzel_broker_core::{ClusterKey, ClusterSetting, TopicConfig, TopicSetting};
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
    /// One `host:port`, only a port, or `none`.
    OptionalAddress,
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
            || ClusterKey::named(self.key).is_some_and(ClusterKey::is_of_bucket)
    }

    const fn of_node(key: &'static str, kind: Kind, default: &'static str) -> Self {
        Self { key, scope: Scope::Node, kind, default, explain: "", why: "" }
    }

    const fn explain(self, explain: &'static str) -> Self {
        Self { explain, ..self }
    }

    const fn why(self, why: &'static str) -> Self {
        Self { why, ..self }
    }

    fn from_cluster_setting(setting: &ClusterSetting) -> Self {
        let kind = match setting.range() {
            Some(range) => number(setting.unit, *range.start(), *range.end()),
            None => Kind::Switch,
        };
        // This runs once for each row of a static table.
        let default = setting.key.text(setting.key.default_value()).leak();

        Self { key: setting.name, scope: Scope::Cluster, kind, default, explain: setting.explain, why: setting.why }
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
    let cluster_settings = ClusterSetting::ALL.iter().map(Setting::from_cluster_setting);
    let (for_bucket, mut settings): (Vec<_>, Vec<_>) = cluster_settings.partition(Setting::is_of_bucket);

    settings.extend(OF_BROKERS);
    settings.extend(OF_BUCKET);
    settings.extend(for_bucket);
    settings.extend(OF_SECURITY);
    settings.extend(TopicConfig::settings().iter().filter_map(Setting::of_topics));
    settings
});

/// Largest value of Kafka's setting type INT.
const KAFKA_INT_MAX: u64 = i32::MAX as u64;
/// Ten times as many as the open files of a process can be, unless the kernel's own limit (`fs.nr_open`) was raised.
const CONNECTION_COUNT_MAX: u64 = 10_000_000;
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
    Setting::of_node("data_dir", Kind::Path, "./ouzel-data")
        .explain("Directory for journals, segments and metadata; only one broker can use it at a time")
        .why("in the working directory, so you can try ouzel without root; the package sets /var/lib/ouzel"),
    Setting::of_node("topics", Kind::Topics, "none")
        .explain("Topics to create at startup if they do not exist, like orders:6 or prices:3:1:compact")
        .why("the topics depend on your application; existing topics are never changed"),
    Setting::of_node("kafka", Kind::Listeners, "127.0.0.1:9092")
        .explain("Address of the Kafka listener; additional listeners need names, like external=0.0.0.0:9094")
        .why(
            "Kafka's port, on loopback so you can try ouzel without a token. If `advertise` is set to a non-loopback \
             host, the default is all interfaces",
        ),
    Setting::of_node("native", Kind::Listeners, "127.0.0.1:9192")
        .explain(
            "Address of the native listener; additional listeners need names. Shards listen on the following ports, or \
             on free ports if the port is 0",
        )
        .why("Kafka's port plus 100, which leaves room for the shard ports; on loopback, like the Kafka listener"),
    Setting::of_node("admin", Kind::Address, "127.0.0.1:9191")
        .explain("Address for the web console, metrics, health checks and the JSON API")
        .why(
            "just below the native port, to avoid the shard ports; on loopback unless the node has a token and \
             advertises a non-loopback host",
        ),
    Setting::of_node("http", Kind::OptionalAddress, "none")
        .explain(
            "Address of the HTTP listener for applications, which accepts records and serves the schema registry; a \
             port alone, like 8081, listens on the Kafka listener's address",
        )
        .why("a node opens no port that you don't use"),
    Setting::of_node("admin.hosts", text("names, separated by commas", "host names, or none"), "none")
        .explain("Additional host names that the console, the JSON API and `http` accept, such as an ingress's")
        .why("unknown host names are rejected to prevent DNS rebinding attacks"),
    Setting::of_node("schema.registry.url", Kind::Url, "none")
        .explain("Confluent-compatible schema registry that the console uses to decode Avro, Protobuf and JSON records")
        .why("the broker does not contact other servers unless you configure them"),
    Setting::of_node("advertise", Kind::AdvertisedAddress, "auto")
        .explain(
            "Host advertised to clients, for use behind a published port, NAT or a load balancer; an optional port \
             applies to the Kafka listener",
        )
        .why("auto is the address that the client connected to, which is correct if clients reach this host directly"),
    Setting::of_node("node.id", number("id", 0, KAFKA_INT_MAX), "0")
        .explain("Id of this node, unique within the cluster; it cannot change after the data directory is first used")
        .why(
            "fine for a single node. `join` requires an explicit id, because the default could replace a node that is \
             down",
        ),
    Setting::of_node("peer", Kind::Address, "auto")
        .explain("Address to listen on for other nodes; each additional shard uses the next port that no listener uses")
        .why("auto opens no peer port on a single node; with `join` it is port 9492 on the native address"),
    Setting::of_node("join", Kind::Peers, "none")
        .explain(
            "Peer addresses of all nodes, the same list on each; the first one bootstraps the cluster if all are empty",
        )
        .why("a single node has no cluster to join"),
    Setting::of_node("rack", Kind::Name, "none")
        .explain("Rack or zone of this node; new replica sets are spread across racks where possible")
        .why("only the operator knows which hosts fail together"),
    Setting::of_node("shards", number("shards", 1, SHARD_COUNT_MAX as u64), "auto")
        .explain("Number of shards, each with one thread and one core; can be changed at any restart")
        .why(
            "auto is the number of cores available to the process, up to one per 16MiB of memory: fewer shards would \
             leave cores idle, and more would share cores",
        ),
    Setting::of_node("cpus", Kind::Cores, "any")
        .explain("CPU cores to pin the shards to, in shard order; `any` leaves scheduling to the kernel")
        .why("the kernel schedules well on a shared host; pin the shards on a dedicated host"),
    Setting::of_node("memory.bytes.max", Kind::Bytes { least_a_shard: BrokerConfig::MEMORY_BYTES_MIN }, "auto")
        .explain("Total memory budget across all shards for records, requests, responses, groups and topics")
        .why(
            "auto is 256MiB per shard and at least 512MiB, capped at half of the host's or cgroup's memory; it is \
             allocated only as needed, and also caches recent records",
        ),
    Setting::of_node("journal.bytes.max", Kind::Bytes { least_a_shard: BrokerConfig::JOURNAL_BYTES_MIN }, "auto")
        .explain("Total size of all journals on disk; a larger size absorbs longer bursts but lengthens recovery")
        .why(
            "auto is 64MiB per shard and at least 512MiB, capped at a quarter of the disk; a larger journal absorbs \
             longer bursts before producers are throttled, but takes longer to read at startup",
        ),
    Setting::of_node("background.bytes.per.second.max", BACKGROUND_BYTES, "auto")
        .explain("Combined disk throughput limit for segment writes, compaction, scrubbing and reads of old records")
        .why("auto is no limit: this work yields to producers anyway. Set it if the disk has a throughput quota"),
    Setting::of_node("connections.max", number("connections", 1, CONNECTION_COUNT_MAX), "50000")
        .explain("Maximum number of open connections; the open file limit may allow fewer")
        .why("more than most clusters need, but it stops a client that leaks connections from using up all memory"),
    Setting::of_node("connections.per.source.max", number("connections", 1, CONNECTION_COUNT_MAX), "auto")
        .explain("Maximum number of connections from one address to each shard")
        .why("auto is no limit: behind a proxy or a NAT all clients have one address"),
    Setting::of_node("connections.max.idle.ms", number("ms", 1, KAFKA_INT_MAX), "600000")
        .explain("Time after which an idle connection is closed")
        .why("Kafka's default, ten minutes: its clients close their idle connections after nine"),
    Setting::of_node("spin.us", number("us", 0, SPIN_US_MAX), "0")
        .explain("How long a shard busy-polls before it sleeps; it never polls while disk I/O is in flight")
        .why("an idle broker uses no CPU; on a dedicated core, 50 avoids the wake-up between consecutive requests"),
    Setting::of_node("executor", Kind::Executor, ExecutorKind::COMPILED[0].name())
        .explain(
            "Executor that runs each shard: `own` uses io_uring if available and epoll otherwise; `io_uring` or \
             `epoll` forces that choice",
        )
        .why("the fastest one that the host allows, see docs/design/runtime.md"),
];

const OF_BUCKET: &[Setting] = &[
    Setting::of_node(
        "remote.storage.url",
        text("URL", "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, file:///PATH, or none"),
        "none",
    )
    .explain("Bucket for backups and tiered topics; all nodes need the same one")
    .why("the broker does not contact other servers unless you configure them"),
    Setting::of_node("remote.storage.endpoint", text("URL", "https://HOST:PORT, http://HOST:PORT, or none"), "none")
        .explain("Endpoint of the object store, if it is not the cloud's own")
        .why("falls back to AWS_ENDPOINT_URL, then to the AWS endpoint for the region"),
    Setting::of_node("remote.storage.region", Kind::Name, "none")
        .explain("Region of the bucket")
        .why("falls back to AWS_REGION, then to us-east-1"),
    Setting::of_node("remote.storage.credentials.file", Kind::File, "none")
        .explain("File with the bucket's credentials; for S3, changes take effect immediately")
        .why("falls back to the cloud's usual variables and files, then to the pod's or host's role"),
    Setting::of_node("remote.storage.proxy", text("URL", "http://HOST:PORT, or none"), "none")
        .explain("HTTP proxy for requests to the bucket")
        .why("falls back to HTTPS_PROXY, HTTP_PROXY and NO_PROXY"),
    Setting::of_node("remote.storage.kms.key.id", text("KEY", "a key id, alias or ARN, or none"), "none")
        .explain("KMS key with which S3 encrypts new objects (SSE-KMS)")
        .why("falls back to the bucket's default encryption"),
    Setting::of_node("remote.storage.read.only", Kind::Switch, "false")
        .explain("Whether to treat the bucket as read-only, for example in a restore drill")
        .why("a read-only node does not take backups, upload records or apply retention"),
];

const OF_SECURITY: &[Setting] = &[
    Setting::of_node("token.file", text("path", "a file from `ouzel token create`, generated, or none"), "none")
        .explain(
            "File containing the cluster token, which turns on TLS, authentication and ACLs; `generated` makes a \
             single node create one in its data directory",
        )
        .why("you can try ouzel locally without a token"),
    Setting::of_node("security.mode", Kind::Choice(&["permissive", "insecure"]), "auto")
        .explain(
            "`permissive` lets a node with a token accept all clients until the cluster enforces security; `insecure` \
             lets a node without a token accept connections from other hosts",
        )
        .why("auto enforces security with a token, and keeps a node without one on the loopback interface"),
    Setting::of_node("tls.cert.file", Kind::File, "none")
        .explain("Certificate chain (PEM) or keystore (PKCS12, JKS) for clients; reloaded when the file changes")
        .why("the node issues its own certificate, using a CA derived from the token"),
    Setting::of_node("tls.key.file", Kind::File, "auto")
        .explain("Unencrypted PEM private key for `tls.cert.file`")
        .why("auto reads the key from the certificate file"),
    Setting::of_node("tls.names", text("names, separated by commas", "host names and IP addresses, or none"), "none")
        .explain("Additional names for the certificate that the node issues, such as a load balancer's")
        .why("the certificate already includes the advertised hosts, this host's name and address, and localhost"),
    Setting::of_node("tls.client.ca.file", Kind::File, "none")
        .explain("PEM file or truststore with the CAs to trust for client certificates (mTLS)")
        .why("only the operator knows whose certificates to trust"),
    Setting::of_node(
        "ssl.principal.mapping.rules",
        text("rules, separated by commas", "RULE:pattern/replacement/ with an optional L or U, or DEFAULT"),
        "DEFAULT",
    )
    .explain("Rules that map a client certificate's subject to a user name; the first match wins")
    .why("Kafka's default: the user is the whole subject"),
    Setting::of_node("super.users", text("principals, separated by semicolons", "User:NAME, or none"), "none")
        .explain("Principals that bypass ACLs; use the same list on all nodes")
        .why("the built-in admin user already bypasses ACLs"),
    Setting::of_node(
        "sasl.oauthbearer.jwks.endpoint.url",
        text("URL", "https://..., http://... on the loopback interface, or none"),
        "none",
    )
    .explain("JWKS URL of the identity provider whose tokens authenticate clients")
    .why("the broker does not contact other servers unless you configure them"),
    Setting::of_node("sasl.oauthbearer.expected.issuer", text("text", "the provider's issuer, or none"), "none")
        .explain("Expected `iss` claim in the provider's tokens")
        .why("depends on your provider; required if the JWKS URL is set"),
    Setting::of_node("sasl.oauthbearer.expected.audience", text("names, separated by commas", "any, or none"), "none")
        .explain("Accepted audiences; a token's `aud` claim must include one of them")
        .why("required if the JWKS URL is set, because tokens issued for other services would otherwise be accepted"),
    Setting::of_node("connections.max.reauth.ms", number("ms", 0, KAFKA_INT_MAX), "0")
        .explain("Time after which a client must re-authenticate; 0 for never")
        .why("Kafka's default; a changed or deleted password closes the user's connections anyway"),
];
