//! The flags for a broker's settings, which `serve`, `config` and `doctor` share.

use std::path::PathBuf;

use clap::Args;
use ouzel_toolkit::flags::parse_pair;

/// The settings of a broker, as flags.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct SettingArgs {
    /// Where the broker keeps its data [default: ./ouzel-data]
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
    /// Host advertised to clients, behind a published port, NAT or a load balancer; a port applies to Kafka clients
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) advertise: Option<String>,
    /// Number of this node, unique in its cluster; required with --join [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) node_id: Option<String>,
    /// Address for other nodes [default with --join: port 9492 of the native address]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) peer: Option<String>,
    /// All nodes of the cluster, the same list on each: their --advertise hosts, with the --peer port unless it is 9492
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) join: Option<String>,
    /// Rack or zone of this node; replicas are placed in different ones if possible
    #[arg(long, value_name = "NAME")]
    pub(crate) rack: Option<String>,
    /// Topics to create if they are missing, separated by commas, like orders:6 or prices:3:1:retention.ms=1d
    #[arg(long, value_name = "TOPICS")]
    pub(crate) topics: Option<String>,
    /// Number of shards, one thread and one core each [default: the number of cores]
    #[arg(long, value_name = "N")]
    pub(crate) shards: Option<String>,
    /// Executor of a shard: own (io_uring if allowed, else epoll), io_uring, epoll, glommio [default: own]
    #[arg(long, value_name = "NAME")]
    pub(crate) executor: Option<String>,
    /// File of the cluster token, the same on all nodes: turns on TLS, authentication and ACLs [env: OUZEL_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<String>,
    /// Turn on TLS, authentication and ACLs on a single node, with a token that the first start writes into the data
    /// directory
    #[arg(long)]
    pub(crate) secure: bool,
    /// Listen to other hosts without a token: everybody who reaches the node may do everything [env: OUZEL_INSECURE=1]
    #[arg(long)]
    pub(crate) insecure: bool,
    /// TOML file with settings, or Kafka's file if the name ends in .properties
    #[arg(long, env = "OUZEL_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Any other setting by its key
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) set: Vec<(String, String)>,
}
