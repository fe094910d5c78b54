//! Tests a secured node over TLS: every API requires authentication and permission, revoking access also affects
//! requests that are already waiting, quotas are enforced, and the node never restarts without its token.
//! `ci/tests/security` compares the permissions with Kafka's, and runs real clients.

mod sharing;

use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;

use ouzel_broker::{BrokerConfig, RunningBroker, SecurityConfig, StartError, TokenSource};
use ouzel_protocol::Codec;
use ouzel_protocol::access::{AclBinding, AclBindingFilter, Operation, ResourceType, ScramMechanism};
use ouzel_protocol::kafka::sample::{Flood, Sampler};
use ouzel_protocol::kafka::*;
use ouzel_security::Keyring;
use ouzel_security::scram::SaltedPassword;

use crate::support::kafka::{
    RawResponse, as_sent, batch, fetch_request, fetch_result, produce_request, produce_result,
};
use crate::support::tls::TlsClient;
use crate::support::{config, directory, try_start};

struct Node {
    broker: RunningBroker,
    keyring: Keyring,
}

fn secure_config(data_dir: &Path) -> BrokerConfig {
    let security = SecurityConfig { token: Some(TokenSource::Generated), ..SecurityConfig::default() };
    BrokerConfig { kafka: Some(SocketAddr::from(([127, 0, 0, 1], 0))), security, ..config(data_dir, 2) }
}

impl Node {
    /// Starts a node with the topic `orders`, and the user `alice` without rights.
    fn start(data_dir: &Path) -> Self {
        Self::with_config(data_dir, secure_config(data_dir))
    }

    fn with_config(data_dir: &Path, config: BrokerConfig) -> Self {
        let broker = try_start(config).expect("the broker starts");
        let node =
            Self { broker, keyring: Keyring::read(&data_dir.join("token.link")).expect("the node links its token") };
        let topic = CreatableTopic { name: "orders", num_partitions: 2, replication_factor: 1, ..Default::default() };
        node.admin().ask(7, &CreateTopicsRequest { topics: [topic].into(), ..Default::default() });
        node.set_password("secret");
        node
    }

    fn stranger(&self) -> TlsClient {
        TlsClient::connect(&self.broker, &self.keyring)
    }

    fn admin(&self) -> TlsClient {
        self.stranger().logged_in("admin", &self.keyring.oldest().admin_password())
    }

    fn alice(&self) -> TlsClient {
        self.stranger().logged_in("alice", &"secret".into())
    }

    fn set_password(&self, password: &str) {
        let SaltedPassword { salt, hash, .. } = SaltedPassword::new(ScramMechanism::Sha256, &password.into());
        let row =
            CredentialUpsertion { name: "alice", mechanism: 1, iterations: 4096, salt: &salt, salted_password: &hash };
        self.admin().ask(0, &AlterUserScramCredentialsRequest { upsertions: [row].into(), ..Default::default() });
    }

    fn allow(&self, operation: Operation) {
        let acl = AclBinding::allow("User:alice", operation, ResourceType::Topic, "orders");
        self.admin().ask(3, &CreateAclsRequest { creations: [(&acl).into()].into() });
    }
}

impl TlsClient {
    /// Sends a request with one row at each level. Returns the response as text.
    fn ask_sample(&mut self, api: ApiKey, version: i16, seed: u64) -> Option<String> {
        let mut frame = Vec::new();
        RequestHeader { api, version, correlation_id: 1, client_id: None }.encode(&mut frame).expect("a header");
        let mut sampler =
            Sampler::flooding(seed, Flood { counts: [1; 3], letters: "orders", text_bytes: 6, integer: 1 });
        Request::sample(api, version, &mut sampler).encode(version, &mut frame).expect("drawn for this version");
        self.0.write_all(&[&(frame.len() as u32).to_be_bytes()[..], &frame].concat()).expect("the broker reads");
        let response = self.receive(api, version)?;
        let (_, body) = decode_response_header(api, version, &response.frame).expect("a header");
        Some(format!("{:?}", Response::decode(api, version, body).expect("a response")))
    }
}

const BEFORE_LOGIN: [ApiKey; 3] = [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];

#[test]
fn no_version_of_any_api_is_handled_before_the_login() {
    let directory = directory();
    let node = Node::start(directory.path());
    for (api, versions) in ApiKey::offered().filter(|(api, _)| !BEFORE_LOGIN.contains(api)) {
        for version in versions {
            assert_eq!(node.stranger().ask_sample(api, version, 0), None, "{api:?} {version}");
        }
    }
}

#[test]
fn every_api_refuses_a_user_without_rights() {
    let directory = directory();
    let node = Node::start(directory.path());
    let mut alice = node.alice();
    let denials = [29, 30, 31, 53].map(|code| format!("{:?}", KafkaError(code)));
    // These have no refusal, as in Kafka. The lists are empty instead.
    let open = [ApiKey::DescribeCluster, ApiKey::ListGroups, ApiKey::ListTransactions];
    // These fail in the same way for everyone.
    let tokens = ApiKey::CreateDelegationToken..=ApiKey::DescribeDelegationToken;
    let is_refused = |api| !BEFORE_LOGIN.contains(&api) && !open.contains(&api) && !tokens.contains(&api);
    for (api, versions) in ApiKey::offered().filter(|(api, _)| is_refused(*api)) {
        // Some samples name their topics by ids that do not exist, or name none.
        let samples = versions.flat_map(|version| (0..4).map(move |seed| (version, seed)));
        let responses: Vec<_> =
            samples.map(|(version, seed)| alice.ask_sample(api, version, seed).expect("a response")).collect();
        assert!(
            responses.iter().any(|text| denials.iter().any(|denial| text.contains(denial))),
            "{api:?}: {responses:?}"
        );
    }
}

#[test]
fn large_batches_pass_through_tls_and_a_waiting_fetch_loses_a_revoked_right() {
    let directory = directory();
    let node = Node::start(directory.path());
    node.allow(Operation::Write);
    node.allow(Operation::Read);
    let mut alice = node.alice();
    // One partition is on the connection's shard. The sizes surround those of a record of TLS and of a send.
    for partition in 0..2 {
        for (offset, bytes) in (0..).zip([1, 16_300, 16_384, 131_072, 900_000]) {
            let sent = batch(Codec::None, &[&"x".repeat(bytes)]);
            assert_eq!(
                produce_result(&alice.ask(8, &produce_request("orders", partition, &sent, -1))).base_offset,
                offset
            );
            assert_eq!(as_sent(&fetch_result(&alice.ask(11, &fetch_request("orders", partition, offset, 0))).1), sent);
        }
    }
    alice.send(11, &fetch_request("orders", 0, 5, 20_000));
    node.admin().ask(3, &DeleteAclsRequest { filters: [(&AclBindingFilter::default()).into()].into() });
    node.admin().ask(8, &produce_request("orders", 0, &batch(Codec::None, &["secret"]), -1));
    let (result, records) = fetch_result(&alice.receive(ApiKey::Fetch, 11).expect("a response"));
    assert_eq!((result.error_code, records.len()), (KafkaError::TOPIC_AUTHORIZATION_FAILED, 0));
}

#[test]
fn a_waiting_join_loses_a_revoked_right() {
    let directory = directory();
    let node = Node::start(directory.path());
    let mut admin = node.admin();
    let acl = AclBinding::allow("User:alice", Operation::Read, ResourceType::Group, "g");
    admin.ask(3, &CreateAclsRequest { creations: [(&acl).into()].into() });
    admin.ask(2, &FindCoordinatorRequest { key: "g", ..Default::default() });
    let join = JoinGroupRequest {
        group_id: "g",
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        protocol_type: "test",
        protocols: [JoinProtocol { name: "any", metadata: b"" }].into(),
        ..Default::default()
    };
    let joined = admin.ask(3, &join);
    let JoinGroupResponse { member_id, generation_id, .. } = joined.decode();
    admin.ask(2, &SyncGroupRequest { group_id: "g", member_id, generation_id, ..Default::default() });

    let mut alice = node.alice();
    alice.send(3, &join);
    let heartbeat = HeartbeatRequest { group_id: "g", member_id, generation_id, ..Default::default() };
    let mut errors = (0..100_000).map(|_| admin.ask(2, &heartbeat).decode::<HeartbeatResponse>().error_code);
    assert_eq!(errors.find(|error| !error.is_none()), Some(KafkaError::REBALANCE_IN_PROGRESS));
    admin.ask(3, &DeleteAclsRequest { filters: [(&AclBindingFilter::default()).into()].into() });
    admin.ask(2, &LeaveGroupRequest { group_id: "g", member_id, ..Default::default() });

    let response = alice.receive(ApiKey::JoinGroup, 3).expect("a response");
    assert_eq!(response.decode::<JoinGroupResponse<'_>>().error_code, KafkaError::GROUP_AUTHORIZATION_FAILED);
}

#[test]
fn a_waiting_batch_is_dropped_when_its_password_is_revoked() {
    let directory = directory();
    let node = Node::start(directory.path());
    node.allow(Operation::Write);
    let limit = QuotaChange { key: "producer_byte_rate", value: Float64(10_000.0), remove: false };
    let entity = [EntityPart { entity_type: "user", entity_name: Some("alice") }].into();
    let entries = [QuotaAlteration { entity, ops: [limit].into() }].into();
    node.admin().ask(1, &AlterClientQuotasRequest { entries, validate_only: false });
    let small = batch(Codec::None, &["x"]);
    let mut request = produce_request("orders", 0, &small, -1);
    request.timeout_ms = 60_000;

    // Each further batch waits until this debt is paid.
    let mut revoked = node.alice();
    node.alice().ask(8, &produce_request("orders", 0, &batch(Codec::None, &[&"x".repeat(60_000)]), -1));
    revoked.send(8, &request);
    node.set_password("another");

    let mut alice = node.stranger().logged_in("alice", &"another".into());
    for offset in 1..3 {
        assert_eq!(produce_result(&alice.ask(8, &request)).base_offset, offset);
    }
}

#[test]
fn a_new_password_closes_the_connections_of_the_old_one() {
    let directory = directory();
    let node = Node::start(directory.path());
    let mut alice = node.alice();
    node.set_password("another");
    assert!(alice.receive(ApiKey::Metadata, 0).is_none());
}

#[test]
fn a_client_above_its_quota_is_told_to_wait_and_fetches_nothing() {
    let directory = directory();
    let node = Node::start(directory.path());
    let mut admin = node.admin();
    let limit = |key| QuotaChange { key, value: Float64(10_000.0), remove: false };
    let entity = [EntityPart { entity_type: "user", entity_name: None }].into();
    let entry = QuotaAlteration { entity, ops: ["producer_byte_rate", "consumer_byte_rate"].map(limit).into() };
    admin.ask(1, &AlterClientQuotasRequest { entries: [entry].into(), validate_only: false });
    let response = admin.ask(8, &produce_request("orders", 0, &batch(Codec::None, &[&"x".repeat(900_000)]), -1));
    assert_eq!(response.decode::<ProduceResponse<'_>>().throttle_time_ms, 60_000);
    for expects_records in [true, false] {
        let response = node.admin().ask(11, &fetch_request("orders", 0, 0, 0));
        assert_eq!(response.decode::<FetchResponse<'_>>().throttle_time_ms, 10_000);
        assert_eq!(!fetch_result(&response).1.is_empty(), expects_records);
    }
}

#[test]
fn a_secure_node_keeps_its_users_and_never_starts_without_a_token() {
    let directory = directory();
    let Node { broker, keyring } = Node::start(directory.path());
    broker.stop().expect("a clean stop");
    let Err(StartError::TokenLeftOut { link }) = try_start(config(directory.path(), 2)) else { panic!("no refusal") };
    std::fs::remove_file(link).expect("the link exists");
    assert!(matches!(try_start(config(directory.path(), 2)), Err(StartError::TokenMissing)));
    let mut permissive = secure_config(directory.path());
    permissive.security.is_permissive = true;
    let node = Node { broker: try_start(permissive).expect("the broker starts"), keyring };
    let response = node.alice().ask(11, &fetch_request("orders", 0, 0, 0));
    assert_eq!(fetch_result(&response).0.error_code, KafkaError::TOPIC_AUTHORIZATION_FAILED);
}

#[test]
fn a_stranger_cannot_grant_anything_on_a_permissive_node() {
    let directory = directory();
    let mut permissive = secure_config(directory.path());
    permissive.security.is_permissive = true;
    let broker = try_start(permissive).expect("the broker starts");
    let node = Node { broker, keyring: Keyring::read(&directory.path().join("token")).expect("a token") };
    let acl = AclBinding::allow("User:alice", Operation::All, ResourceType::Topic, "orders");
    let request = CreateAclsRequest { creations: [(&acl).into()].into() };
    for (mut client, expected) in
        [(node.stranger(), KafkaError::CLUSTER_AUTHORIZATION_FAILED), (node.admin(), KafkaError::NONE)]
    {
        let response = client.ask(3, &request);
        let results = response.decode::<CreateAclsResponse<'_>>().results;
        assert_eq!(results.iter().map(|result| result.error_code).collect::<Vec<_>>(), [expected]);
    }
}
