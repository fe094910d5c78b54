//! The flags for a broker's settings, which `serve`, `config` and `doctor` share.

use std::path::PathBuf;

use clap::Args;
use ouzel_toolkit::flags::parse_pair;

/// The settings of a broker, as flags.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct SettingArgs {
    /// Directory where the broker stores its data [default: ./ouzel-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Address of the Kafka listener [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) kafka: Option<String>,
    /// Address of the native listener [default: 127.0.0.1:9192]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) native: Option<String>,
    /// Address of the admin listener [default: 127.0.0.1:9191]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) admin: Option<String>,
    /// Accept records over HTTP and serve the schema registry on this port, usually 8081 [default host: the Kafka
    /// listener's]
    #[arg(long, value_name = "[HOST:]PORT")]
    pub(crate) http: Option<String>,
    /// Host that clients should connect to, if the node is behind NAT, a port mapping or a load balancer; a port, if
    /// given, applies to Kafka clients
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) advertise: Option<String>,
    /// Id of this node, unique within the cluster; required with --join [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) node_id: Option<String>,
    /// Address to listen on for other nodes [default with --join: port 9492 on the native listener's host]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) peer: Option<String>,
    /// Every node's --advertise host, plus its --peer port if that is not 9492; use the same list on all nodes
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) join: Option<String>,
    /// Rack or availability zone of this node; replicas are spread across racks where possible
    #[arg(long, value_name = "NAME")]
    pub(crate) rack: Option<String>,
    /// Topics to create if they are missing, separated by commas, like orders:6 or prices:3:1:retention.ms=1d
    #[arg(long, value_name = "TOPICS")]
    pub(crate) topics: Option<String>,
    /// Number of shards, each a thread with its own core [default: the number of cores]
    #[arg(long, value_name = "N")]
    pub(crate) shards: Option<String>,
    /// I/O backend: own (io_uring, falling back to epoll), io_uring, epoll or glommio [default: own]
    #[arg(long, value_name = "NAME")]
    pub(crate) executor: Option<String>,
    /// Turn on TLS, authentication and ACLs with the cluster token in this file, which all nodes share
    /// [env: OUZEL_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<String>,
    /// Turn on TLS, authentication and ACLs on a single node, with a token generated in the data directory
    #[arg(long)]
    pub(crate) secure: bool,
    /// Accept remote connections without a token, giving full access to anyone who can reach the node
    /// [env: OUZEL_INSECURE=1]
    #[arg(long)]
    pub(crate) insecure: bool,
    /// Configuration file in TOML, or in Kafka's format if the name ends in .properties
    #[arg(long, env = "OUZEL_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Set any other setting, may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) set: Vec<(String, String)>,
}
