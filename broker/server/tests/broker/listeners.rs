//! Tests named listeners and advertised addresses. Every response that contains addresses must give those of the
//! listener that the client connected to.

use std::net::SocketAddr;

use ouzel_broker::{AdvertisedAddress, BrokerConfig, ListenerConfig, ListenerProtocol};
use ouzel_protocol::kafka::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest, DescribeConfigsResource,
    DescribeConfigsResponse, FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest, MetadataResponse,
    resource_type,
};
use ouzel_protocol::native::{Api, MetadataRequest as NativeRequest, MetadataResponse as NativeResponse};

use crate::support::kafka::KafkaClient;
use crate::support::{self, Client, directory};

const FREE: ([u8; 4], u16) = ([127, 0, 0, 1], 0);

fn named(name: &str, protocol: ListenerProtocol) -> ListenerConfig {
    ListenerConfig { name: name.to_owned(), protocol, bind: SocketAddr::from(FREE) }
}

fn advertised(listener: Option<&str>, host: &str, port: Option<u16>) -> AdvertisedAddress {
    AdvertisedAddress { listener: listener.map(str::to_owned), host: host.to_owned(), port }
}

/// Returns the address of this broker from each response that reports one.
fn kafka_advertised(address: SocketAddr) -> Vec<String> {
    let mut client = KafkaClient::connect_to(address);
    let mut hosts = Vec::new();
    for version in [1, 9, 12] {
        let response = client.ask(version, &MetadataRequest::default());
        let broker = response.decode::<MetadataResponse<'_>>().brokers.iter().next().expect("one broker");
        hosts.push(format!("{}:{}", broker.host, broker.port));
    }
    let response = client.ask(0, &DescribeClusterRequest::default());
    let broker = response.decode::<DescribeClusterResponse<'_>>().brokers.iter().next().expect("one broker");
    hosts.push(format!("{}:{}", broker.host, broker.port));
    let response = client.ask(2, &FindCoordinatorRequest { key: "group", ..FindCoordinatorRequest::default() });
    let found = response.decode::<FindCoordinatorResponse<'_>>();
    hosts.push(format!("{}:{}", found.host, found.port));
    hosts
}

fn native_advertised(address: SocketAddr) -> (String, u16, Vec<u16>) {
    let body = Client::connect(address).call(Api::Metadata, |out| NativeRequest { topics: None }.encode(out));
    let node = NativeResponse::decode(&body).expect("a response").nodes.remove(0);
    (node.host, node.port, node.shard_ports)
}

#[test]
fn a_client_gets_the_addresses_of_its_listener() {
    let dir = directory();
    let config = BrokerConfig {
        kafka: Some(SocketAddr::from(FREE)),
        listeners: vec![
            named("external", ListenerProtocol::Kafka),
            named("plain", ListenerProtocol::Kafka),
            named("tunnel", ListenerProtocol::Native),
        ],
        advertised: vec![
            advertised(Some("kafka"), "broker.lan", None),
            advertised(Some("external"), "broker.example", Some(19092)),
            advertised(Some("tunnel"), "fd00::1", Some(19192)),
        ],
        ..support::config(dir.path(), 2)
    };
    let broker = support::try_start(config).expect("the broker starts");
    let addresses = broker.addresses();
    let bound = |name: &str| {
        addresses.listeners.iter().find(|listener| listener.endpoint.listener == name).expect("a listener").bound
    };
    let kafka = bound("kafka");
    let external = bound("external");
    let plain = bound("plain");
    assert_eq!(Some(kafka), addresses.kafka);
    for (address, expected) in [
        (kafka, format!("broker.lan:{}", kafka.port())),
        (external, "broker.example:19092".to_owned()),
        (plain, plain.to_string()),
    ] {
        assert!(
            kafka_advertised(address).iter().all(|host| *host == expected),
            "{:?}, not {expected}",
            kafka_advertised(address)
        );
    }
    assert_eq!(native_advertised(bound("tunnel")), ("fd00::1".to_owned(), 19192, vec![19193, 19194]));
    let shards = addresses.shards.iter().map(SocketAddr::port).collect();
    assert_eq!(native_advertised(addresses.native), ("127.0.0.1".to_owned(), addresses.native.port(), shards));

    let resource =
        DescribeConfigsResource { resource_type: resource_type::BROKER, resource_name: "0", configuration_keys: None };
    let request =
        DescribeConfigsRequest { resources: [resource].into_iter().collect(), ..DescribeConfigsRequest::default() };
    let response = KafkaClient::connect_to(external).ask(4, &request);
    let result = response.decode::<DescribeConfigsResponse<'_>>().results.iter().next().expect("one resource");
    let value = |name: &str| {
        result.configs.iter().find(|config| config.name == name).and_then(|config| config.value).expect("a value")
    };
    assert_eq!(
        value("advertised.listeners"),
        format!("PLAINTEXT://broker.lan:{},EXTERNAL://broker.example:19092,PLAIN://{plain}", kafka.port())
    );
    assert_eq!(value("listeners"), format!("PLAINTEXT://{kafka},EXTERNAL://{external},PLAIN://{plain}"));
    let protocols = "PLAINTEXT:PLAINTEXT,EXTERNAL:PLAINTEXT,PLAIN:PLAINTEXT";
    assert_eq!(value("listener.security.protocol.map"), protocols);
    broker.stop().expect("a clean stop");
}

#[test]
fn a_broker_on_all_addresses_tells_each_client_the_address_it_connected_to() {
    let dir = directory();
    let kafka = Some(SocketAddr::from(([0, 0, 0, 0], 0)));
    let broker = support::try_start(BrokerConfig { kafka, ..support::config(dir.path(), 1) }).expect("it starts");
    let port = broker.addresses().kafka.expect("a listener").port();
    let four = SocketAddr::from(([127, 0, 0, 1], port));
    assert!(kafka_advertised(four).iter().all(|host| *host == four.to_string()));
    // `localhost` is an IPv4 or an IPv6 address, if the host has both.
    let six = SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, port));
    if std::net::TcpListener::bind("[::1]:0").is_ok() {
        assert!(kafka_advertised(six).iter().all(|host| *host == format!("::1:{port}")));
    }
    broker.stop().expect("a clean stop");
}
