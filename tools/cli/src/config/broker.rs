//! Converts the settings into the configuration of a broker. The broker decides which settings contradict each other;
//! this module adds the key and its source to the error. Runs on the CLI's main thread before a broker starts.

use std::cell::LazyCell;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};

use anyhow::{Context, Result, anyhow, bail};
use ouzel_broker::{
    BrokerConfig, DeclaredTopic, ListenerConfig, ListenerProtocol, RemoteConfig, SETTINGS, Scope, ShownSetting,
};
use ouzel_broker_core::ClusterSettings;
use ouzel_bucket::OpenError;

use super::effective::{DEFAULT, EffectiveSettings, Layer, Value};
use super::{addresses, host, setting, warnings};
use crate::bucket;
use crate::units::exact_bytes;

impl EffectiveSettings {
    /// Returns the configuration of the broker to start.
    pub(crate) fn broker_config(&self) -> Result<BrokerConfig> {
        let mut config = BrokerConfig::new(&self.value("data_dir").text);
        config.advertised = addresses::advertised(&self.value("advertise").text).expect("checked when it was read");
        let (native, more_native) = self.listeners("native", ListenerProtocol::Native, &config)?;
        let (kafka, more_kafka) = self.listeners("kafka", ListenerProtocol::Kafka, &config)?;
        (config.native, config.kafka) = (native, Some(kafka));
        config.listeners = [more_kafka, more_native].concat();
        config.security = self.security_config()?;
        config.admin = Some(self.admin_address(&config)?);
        config.http = self.http_address(kafka)?;
        let hosts = self.value("admin.hosts").text.split(',').map(str::trim);
        config.admin_hosts = hosts.filter(|name| !["", "none"].contains(name)).map(str::to_owned).collect();
        config.schema_registry = Some(self.value("schema.registry.url").text.clone()).filter(|url| url != "none");
        self.confine(&mut config);
        self.set_cluster(&mut config)?;
        self.set_remote(&mut config.remote)?;
        config.cpus = self.cores("cpus");
        // Each core in `cpus` needs its shard.
        if config.cpus.is_empty() {
            config.shards = host::measure_memory().shards_auto(config.shards, self.number("memory.bytes.max"));
        }
        self.set_number("shards", &mut config.shards);
        self.set_sizes(&mut config);
        config.background_bytes_per_second_max = self.number("background.bytes.per.second.max");
        self.set_number("spin.us", &mut config.spin_us);
        config.executor = self.value("executor").text.parse()?;
        self.set_number("connections.max", &mut config.clients.count_max);
        self.set_number("connections.per.source.max", &mut config.clients.count_per_source_max);
        self.set_number("connections.max.idle.ms", &mut config.clients.idle_ms);
        config.cluster_settings = self.cluster_settings()?;
        config.topics = DeclaredTopic::parse_list(&self.value("topics").text).expect("checked when it was read");
        config.settings = self.shown(&config);
        config.check().map_err(|refusal| {
            let source = &self.value(refusal.key).source;
            anyhow!("`{}` from {source}: {}; see `ouzel config --explain`", refusal.key, refusal.reason)
        })?;
        Ok(config)
    }

    /// Returns the address of the admin listener. Its default is open to other hosts only if they must log in.
    fn admin_address(&self, config: &BrokerConfig) -> Result<SocketAddr> {
        let Value { text, source, .. } = self.value("admin");
        let mut address = self.resolve("admin", text)?;
        let requires_authentication = config.security.token.is_some() && !config.security.is_permissive;
        if *source == DEFAULT && requires_authentication && config.advertises_to_others("admin") {
            address.set_ip(Ipv4Addr::UNSPECIFIED.into());
        }
        Ok(address)
    }

    /// Returns the address of the listener for applications. They also use Kafka's protocol, so a port without a host
    /// listens in the same place.
    fn http_address(&self, kafka: SocketAddr) -> Result<Option<SocketAddr>> {
        let text = &self.value("http").text;
        if text == "none" {
            return Ok(None);
        }
        match text.parse() {
            Ok(port) => Ok(Some(SocketAddr::new(kafka.ip(), port))),
            Err(_) => self.resolve("http", text).map(Some),
        }
    }

    /// Keeps our own ports off the addresses that Kafka's `listeners` leave out, unless a flag or an `OUZEL_*` variable
    /// asks for them. Otherwise swapping the image would open a node that Kafka hides.
    fn confine(&self, config: &mut BrokerConfig) {
        if self.value("kafka").layer == Layer::Kafka {
            config.confine_to_kafka_hosts(|protocol| self.value(protocol.name()).layer > Layer::Kafka);
        }
    }

    /// Sets the sizes of memory and journal. `config` has the number of shards already.
    fn set_sizes(&self, config: &mut BrokerConfig) {
        let shards = config.shards;
        let host = LazyCell::new(|| host::measure(&config.data_dir, shards));
        let journal = self.number("journal.bytes.max");
        config.memory_bytes_max = self.number("memory.bytes.max").unwrap_or_else(|| host.memory_bytes_auto(shards));
        config.journal_bytes_max = journal.unwrap_or_else(|| host.journal_bytes_auto(shards));
        config.is_journal_auto = journal.is_none();
    }

    /// Sets the id of the node and its way to the others. `config` has the native address already.
    fn set_cluster(&self, config: &mut BrokerConfig) -> Result<()> {
        self.set_number("node.id", &mut config.node.0);
        let cluster = &mut config.cluster;
        let Value { text, source, .. } = self.value("join");
        cluster.join = addresses::peers(text).expect("checked when it was read");
        if !cluster.join.is_empty() && self.value("node.id").source == DEFAULT {
            bail!(
                "`join` from {source}: joining a cluster needs --node-id (`node.id`); choose an unused id, because \
                 reusing the id of a node that is down replaces that node"
            );
        }
        cluster.peer = match self.value("peer").text.as_str() {
            "auto" if cluster.join.is_empty() => None,
            "auto" => Some(SocketAddr::new(config.native.ip(), addresses::PEER_PORT)),
            address => Some(self.resolve("peer", address)?),
        };
        cluster.rack = Some(self.value("rack").text.clone()).filter(|rack| rack != "none");
        Ok(())
    }

    /// Sets and checks the settings of the bucket. Does not open it.
    fn set_remote(&self, remote: &mut RemoteConfig) -> Result<()> {
        let text = |key| Some(self.value(key).text.clone()).filter(|text| text != "none");
        remote.url = text("remote.storage.url");
        remote.endpoint = text("remote.storage.endpoint");
        remote.region = text("remote.storage.region");
        remote.credentials_file = text("remote.storage.credentials.file").map(Into::into);
        remote.proxy = text("remote.storage.proxy");
        remote.kms_key_id = text("remote.storage.kms.key.id");
        remote.is_read_only = self.switch("remote.storage.read.only");

        let Some(Err(error)) = bucket::of_broker(remote).map(|bucket| bucket.location()) else { return Ok(()) };
        let key = match error {
            OpenError::Endpoint => "remote.storage.endpoint",
            OpenError::Region => "remote.storage.region",
            OpenError::Proxy => "remote.storage.proxy",
            OpenError::KmsKey => "remote.storage.kms.key.id",
            _ => "remote.storage.url",
        };
        bail!("`{key}` from {}: {error}; see `ouzel config --explain`", self.value(key).source)
    }

    /// Returns the cluster settings and topic defaults that the user has set.
    fn cluster_settings(&self) -> Result<ClusterSettings> {
        let mut settings = self.stored.clone();
        for setting in SETTINGS.iter().filter(|setting| setting.scope != Scope::Node) {
            let Value { text, source, .. } = self.value(setting.key);
            if source != DEFAULT {
                settings.set(setting.key, Some(text)).with_context(|| format!("`{}` from {source}", setting.key))?;
            }
        }
        Ok(settings)
    }

    /// Returns the effective value of a setting on this host, such as the number behind `auto`.
    pub(crate) fn comes_to(&self, key: &str, config: &BrokerConfig) -> String {
        let value @ Value { text, source, .. } = self.value(key);
        if text != "auto" {
            let bound = match key {
                "native" => Some(config.native),
                "kafka" => config.kafka,
                "admin" => config.admin,
                "http" => config.http,
                _ => None,
            };
            // The address of a listener also depends on `advertise`, and on the Kafka listeners that confine it.
            let is_wildcard = text.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified());
            let is_derived = *source == DEFAULT || is_wildcard || text.parse::<u16>().is_ok();
            let Some(bound) = bound.filter(|_| is_derived) else { return value.shown() };
            let extra = config.extra_hosts_of(key).into_iter().map(|host| SocketAddr::new(host, bound.port()));
            return Vec::from_iter([bound].into_iter().chain(extra).map(|address| address.to_string())).join(" and ");
        }
        match key {
            "advertise" => "the address that the client connected to".to_owned(),
            "peer" => config.cluster.peer.map_or_else(|| "none".to_owned(), |peer| peer.to_string()),
            "default.replication.factor" => "3 with three or more nodes, otherwise 1".to_owned(),
            "security.mode" if config.security.token.is_some() => "enforcing".to_owned(),
            "security.mode" => "open, for this host only".to_owned(),
            "tls.key.file" => self.value("tls.cert.file").shown(),
            "shards" => config.shards.to_string(),
            "memory.bytes.max" => exact_bytes(config.memory_bytes_max),
            "journal.bytes.max" => exact_bytes(config.journal_bytes_max),
            "connections.per.source.max" | "background.bytes.per.second.max" => "no limit".to_owned(),
            _ => unreachable!("`{key}` is never auto"),
        }
    }

    /// Returns all settings, for the broker to show.
    fn shown(&self, config: &BrokerConfig) -> Vec<ShownSetting> {
        let shown = SETTINGS.iter().map(|setting| {
            let value = self.value(setting.key);
            ShownSetting {
                key: setting.key.to_owned(),
                value: value.shown(),
                effective: self.comes_to(setting.key, config),
                source: value.source.clone(),
                default: setting.default.to_owned(),
                range: setting::range(setting),
                explain: setting.explain.to_owned(),
                why: setting.why.to_owned(),
                warning: warnings::of_setting(setting.key, config)
                    .or_else(|| warnings::of_missing_bucket(setting, &value.text, config)),
            }
        });
        shown.collect()
    }

    /// Sets a field to a setting's number. `auto` leaves the field as it is.
    fn set_number<N: TryFrom<u64>>(&self, key: &str, field: &mut N) {
        if let Some(number) = self.number(key) {
            *field = N::try_from(number).unwrap_or_else(|_| unreachable!("the bounds of `{key}` fit its field"));
        }
    }

    /// Returns the first listener of a protocol, which has no name, and the named ones.
    fn listeners(
        &self,
        key: &str,
        protocol: ListenerProtocol,
        config: &BrokerConfig,
    ) -> Result<(SocketAddr, Vec<ListenerConfig>)> {
        let Value { text, source, .. } = self.value(key);
        let mut first = None;
        let mut more = Vec::new();
        for (name, address) in addresses::named(text) {
            let bind = self.resolve(key, address)?;
            match name {
                Some(name) => more.push(ListenerConfig { name: name.to_owned(), protocol, bind }),
                None => first = Some(bind),
            }
        }
        let mut first = first.expect("checked when it was read");
        // Clients on other hosts are expected, but the default address accepts only connections from this host.
        if *source == DEFAULT && config.advertises_to_others(key) {
            first.set_ip(Ipv4Addr::UNSPECIFIED.into());
        }
        Ok((first, more))
    }

    fn resolve(&self, key: &str, address: &str) -> Result<SocketAddr> {
        let source = &self.value(key).source;
        let mut addresses =
            address.to_socket_addrs().with_context(|| format!("`{key}` from {source}: cannot resolve {address}"))?;
        match addresses.next() {
            Some(address) => Ok(address),
            None => bail!("`{key}` from {source}: {address} does not resolve to any address"),
        }
    }
}

#[cfg(test)]
mod tests {
    use ouzel_broker::Kind;
    use ouzel_broker_core::ClusterKey;

    use super::*;
    use crate::config::args::SettingArgs;

    fn load(pairs: &[(&str, &str)]) -> EffectiveSettings {
        let set = pairs.iter().map(|(key, text)| (key.to_string(), text.to_string())).collect();
        let arguments = SettingArgs { set, ..SettingArgs::default() };
        EffectiveSettings::load(&arguments, std::iter::empty()).expect("each is possible by itself")
    }

    #[test]
    fn settings_that_contradict_each_other_are_refused_with_key_and_source() {
        for (pairs, words) in [
            (&[("shards", "2"), ("cpus", "0")][..], "`cpus` from flag --set cpus: it lists 1 core for 2 shards"),
            (
                &[("shards", "128"), ("journal.bytes.max", "512MiB")],
                "`journal.bytes.max` from flag --set journal.bytes.max",
            ),
            (
                &[("shards", "33"), ("memory.bytes.max", "512MiB")],
                "`memory.bytes.max` from flag --set memory.bytes.max",
            ),
            (&[("remote.storage.url", "ftp://b")], "`remote.storage.url` from flag --set remote.storage.url: expected"),
            (&[("remote.storage.url", "s3://b"), ("remote.storage.endpoint", "a:1")], "`remote.storage.endpoint` from"),
            (&[("join", "a")], "`join` from flag --set join: joining a cluster needs --node-id"),
            (&[("peer", "0.0.0.0:9492")], "`peer` from flag --set peer: no node can connect"),
            (&[("native", "127.0.0.1:9091"), ("shards", "1")], "`kafka` from default: port 9092"),
            (&[("group.consumer.session.timeout.ms", "5000")], "`group.consumer.heartbeat.interval.ms` from default"),
        ] {
            let error = load(pairs).broker_config().expect_err(words).to_string();
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn advertising_another_host_opens_the_default_listeners_to_it() {
        let bound = |pairs: &[(&str, &str)]| {
            let config = load(pairs).broker_config().expect("possible");
            (config.kafka.expect("a listener").to_string(), config.native.to_string())
        };
        let of = |kafka: &str, native: &str| (kafka.to_owned(), native.to_owned());
        let here = of("127.0.0.1:9092", "127.0.0.1:9192");
        let everywhere = of("0.0.0.0:9092", "0.0.0.0:9192");
        assert_eq!(bound(&[]), here);
        assert_eq!(bound(&[("advertise", "localhost:19092")]), here);
        assert_eq!(bound(&[("advertise", "broker.example")]), everywhere);
        assert_eq!(bound(&[("advertise", "kafka=broker.example")]), of("0.0.0.0:9092", "127.0.0.1:9192"));
        let behind_a_proxy = [("advertise", "broker.example"), ("kafka", "127.0.0.1:9092")];
        assert_eq!(bound(&behind_a_proxy), of("127.0.0.1:9092", "0.0.0.0:9192"));
        let effective = load(&[("advertise", "broker.example")]);
        let config = effective.broker_config().expect("possible");
        assert_eq!(effective.comes_to("kafka", &config), "0.0.0.0:9092");
    }

    #[test]
    fn an_http_port_without_a_host_listens_where_the_kafka_listener_does() {
        for (pairs, expected, is_exposed) in [
            (&[][..], "none", false),
            (&[("http", "8081")], "127.0.0.1:8081", false),
            (&[("http", "0"), ("kafka", "10.0.0.2:9092")], "10.0.0.2:0", true),
            (&[("http", "8081"), ("advertise", "broker.example")], "0.0.0.0:8081", true),
            (&[("http", "0.0.0.0:8081")], "0.0.0.0:8081", true),
        ] {
            let effective = load(pairs);
            let config = effective.broker_config().expect("possible");
            assert_eq!(effective.comes_to("http", &config), expected);
            assert_eq!(effective.exposure(&config).is_some(), is_exposed, "{pairs:?}");
        }
    }

    #[test]
    fn only_a_node_that_joins_gets_a_peer_address_by_default() {
        assert_eq!(load(&[("node.id", "3")]).broker_config().expect("possible").cluster.peer, None);
        let pairs = [("node.id", "0"), ("join", "a, [fd00::1]:7"), ("native", "10.0.0.2:9192"), ("rack", "east")];
        let cluster = load(&pairs).broker_config().expect("possible").cluster;
        assert_eq!((cluster.peer, cluster.rack.as_deref()), ("10.0.0.2:9492".parse().ok(), Some("east")));
        assert_eq!(cluster.join, [("a".to_owned(), 9492), ("fd00::1".to_owned(), 7)]);
    }

    #[test]
    fn named_listeners_are_added_to_the_first() {
        let pairs = [
            ("kafka", "0.0.0.0:9092,external=0.0.0.0:9094"),
            ("advertise", "broker.lan,external=broker.example:19094"),
        ];
        let config = load(&pairs).broker_config().expect("possible");
        assert_eq!(config.listeners.len(), 1);
        assert_eq!((config.listeners[0].name.as_str(), config.listeners[0].bind.port()), ("external", 9094));
        assert_eq!(config.advertised[1].port, Some(19094));
        let error = load(&[("advertise", "0.0.0.0")]).broker_config().expect_err("nobody is there").to_string();
        assert!(error.starts_with("`advertise` from flag --set advertise: no client can connect"), "{error}");
    }

    #[test]
    fn a_host_with_any_number_of_cores_starts_with_the_defaults() {
        for shards in [1, 32, 33, 256] {
            let config = load(&[("shards", &shards.to_string())]).broker_config().expect("possible");
            assert_eq!(config.size_limits().remedy(), None, "{shards} shards");
        }
    }

    #[test]
    fn every_auto_setting_has_an_effective_value() {
        let effective = load(&[]);
        let config = effective.broker_config().expect("possible");
        for shown in &config.settings {
            assert_eq!(shown.effective == shown.value, shown.value != "auto", "{shown:?}");
        }
        let effective = load(&[("shards", "40"), ("memory.bytes.max", "1GiB")]);
        let config = effective.broker_config().expect("possible");
        let journal = exact_bytes(config.journal_bytes_max);
        for (key, text) in [("shards", "40"), ("memory.bytes.max", "1GiB"), ("journal.bytes.max", &journal)] {
            assert_eq!(effective.comes_to(key, &config), text);
        }
    }

    #[test]
    fn every_bound_fits_its_field() {
        let most = SETTINGS.iter().filter_map(|setting| match setting.kind {
            // These are also bounded by another setting.
            Kind::Number { .. } if setting.key == "shards" || setting.key.ends_with(".heartbeat.interval.ms") => None,
            Kind::Number { most, .. } => Some((setting.key, most.to_string())),
            _ => None,
        });
        let most: Vec<(&str, String)> = most.collect();
        let mut pairs: Vec<(&str, &str)> = most.iter().map(|(key, text)| (*key, text.as_str())).collect();
        pairs.push(("token.file", "token"));
        let config = load(&pairs).broker_config().expect("possible");
        assert_eq!(config.cluster_settings.value(ClusterKey::Partitions), 10_000);
        assert_eq!(config.cluster_settings.value(ClusterKey::OffsetsRetentionMinutes), i32::MAX as u64);
    }

    /// A legal value for each node setting, in an order in which each one has the settings that it depends on.
    const NODE_VALUES: &[(&str, &str)] = &[
        ("data_dir", "/var/lib/ouzel"),
        ("topics", "orders:6"),
        ("kafka", "127.0.0.1:19092"),
        ("native", "127.0.0.1:19192"),
        ("admin", "127.0.0.1:19191"),
        ("http", "18081"),
        ("admin.hosts", "ouzel.example"),
        ("schema.registry.url", "http://registry.example:8081"),
        ("advertise", "broker.example"),
        ("node.id", "3"),
        ("peer", "127.0.0.1:19492"),
        ("join", "other.example"),
        ("rack", "east"),
        ("shards", "2"),
        ("cpus", "0,1"),
        ("memory.bytes.max", "2GiB"),
        ("journal.bytes.max", "2GiB"),
        ("background.bytes.per.second.max", "64MiB"),
        ("connections.max", "7"),
        ("connections.per.source.max", "7"),
        ("connections.max.idle.ms", "7"),
        ("spin.us", "7"),
        ("executor", "epoll"),
        ("remote.storage.url", "s3://bucket"),
        ("remote.storage.endpoint", "https://store.example:9000"),
        ("remote.storage.region", "east"),
        ("remote.storage.credentials.file", "credentials"),
        ("remote.storage.proxy", "http://proxy.example:3128"),
        ("remote.storage.kms.key.id", "alias/ouzel"),
        ("remote.storage.read.only", "true"),
        ("token.file", "other-token"),
        ("security.mode", "permissive"),
        ("tls.cert.file", "cert.pem"),
        ("tls.key.file", "key.pem"),
        ("tls.names", "ouzel.example"),
        ("tls.client.ca.file", "ca.pem"),
        ("ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/"),
        ("super.users", "User:alice"),
        ("sasl.oauthbearer.jwks.endpoint.url", "https://other.example/keys"),
        ("sasl.oauthbearer.expected.issuer", "other"),
        ("sasl.oauthbearer.expected.audience", "other"),
        ("connections.max.reauth.ms", "7"),
    ];

    #[test]
    fn every_node_setting_reaches_the_configuration_of_the_broker() {
        for setting in SETTINGS.iter().filter(|setting| setting.scope == Scope::Node) {
            let has_value = NODE_VALUES.iter().any(|(key, _)| *key == setting.key);
            assert!(has_value, "add a value for `{}` to NODE_VALUES", setting.key);
        }

        // The sizes must not depend on the host, and the settings of OAuth are only legal together.
        let mut pairs = vec![
            ("shards", "1"),
            ("memory.bytes.max", "1GiB"),
            ("journal.bytes.max", "1GiB"),
            ("token.file", "token"),
            ("sasl.oauthbearer.jwks.endpoint.url", "https://login.example/keys"),
            ("sasl.oauthbearer.expected.issuer", "login"),
            ("sasl.oauthbearer.expected.audience", "ouzel"),
        ];
        for &(key, text) in NODE_VALUES {
            let before = fields(&pairs);
            pairs.push((key, text));
            assert!(fields(&pairs) != before, "`{key}` has no effect: copy it into its field in `broker_config`");
        }
    }

    /// Formats the broker's configuration, without the list of settings that is only displayed.
    fn fields(pairs: &[(&str, &str)]) -> String {
        let config = load(pairs).broker_config().expect("possible");
        format!("{:?}", BrokerConfig { settings: Vec::new(), ..config })
    }

    #[test]
    fn a_cluster_setting_at_its_default_counts_as_not_set() {
        let pairs = [("default.replication.factor", "auto"), ("backup.interval.ms", "5m"), ("balance.enable", "false")];
        let config = load(&pairs).broker_config().expect("possible");
        assert_eq!(config.node_settings().to_string(), "balance.enable=false");
    }

    #[test]
    fn defaults_are_those_of_the_broker() {
        let config = load(&[]).broker_config().expect("possible");
        let plain = BrokerConfig::new("./ouzel-data");
        // The host may lower these two.
        assert!(config.memory_bytes_max <= plain.memory_bytes_max);
        assert!(config.journal_bytes_max <= plain.journal_bytes_max);

        // An embedded broker also has no Kafka or admin listener by default. All other fields must be equal.
        let expected = BrokerConfig {
            kafka: config.kafka,
            admin: config.admin,
            memory_bytes_max: config.memory_bytes_max,
            journal_bytes_max: config.journal_bytes_max,
            is_journal_auto: true,
            ..plain
        };
        assert_eq!(fields(&[]), format!("{expected:?}"));
    }
}
