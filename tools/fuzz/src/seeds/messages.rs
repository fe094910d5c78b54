//! Seeds of the native protocol: every message once with all that it can hold, and once with as little as possible.

use bytes::Bytes;
use ouzel_protocol::native::*;
use ouzel_protocol::{
    AbortedRange, CorrelationId, Durability, ErrorCode, IsolationLevel, LeaderEpoch, MetadataVersion, NodeId, Offset,
    PartitionIndex, ShardIndex, TopicId,
};

const TOPIC: TopicId = TopicId(0x0123_4567_89ab_cdef_0011_2233_4455_6677);
const PARTITION: PartitionIndex = PartitionIndex(3);

macro_rules! encoded {
    ($($message:expr),* $(,)?) => {
        vec![$({
            let mut out = Vec::new();
            $message.encode(&mut out);
            out
        }),*]
    };
}

pub(super) fn of(target: &str) -> Option<Vec<Vec<u8>>> {
    requests(target)
        .or_else(|| responses_of_records(target))
        .or_else(|| responses_of_topics(target))
        .or_else(|| of_restores(target))
        .or_else(|| of_mirrors(target))
}

fn requests(target: &str) -> Option<Vec<Vec<u8>>> {
    Some(match target {
        "frame" => vec![
            request_frame(Api::Control, CorrelationId(1), |_| {}),
            response_frame(Api::Fetch, CorrelationId(u64::MAX), |out| FetchResponse { partitions: vec![] }.encode(out)),
            error_frame(Api::Produce, CorrelationId(7), ErrorCode::Overloaded, "no room"),
        ],
        "hello-request" => encoded![
            HelloRequest { version_min: 1, version_max: 1, features: 0, client: "ouzel-client 0.1.0".into() },
            HelloRequest { version_min: 0, version_max: u16::MAX, features: u64::MAX, client: String::new() },
        ],
        "metadata-request" => encoded![
            MetadataRequest { topics: None },
            MetadataRequest { topics: Some(vec![]) },
            MetadataRequest { topics: Some(vec!["orders".into(), String::new(), "é".into()]) },
        ],
        "produce-request" => {
            let to_partition = |batch: &'static [u8]| ProducePartition {
                topic_id: TOPIC,
                partition: PARTITION,
                batch: Bytes::from_static(batch),
            };
            encoded![
                ProduceRequest { acks: 1, timeout_ms: 0, timings: false, partitions: vec![] },
                ProduceRequest {
                    acks: -1,
                    timeout_ms: 30_000,
                    timings: true,
                    partitions: vec![to_partition(b"one batch"), to_partition(b""), to_partition(b"another")],
                },
            ]
        }
        "fetch-request" => {
            let to_partition =
                |offset| FetchPartition { topic_id: TOPIC, partition: PARTITION, offset, max_bytes: 1 << 20 };
            encoded![
                FetchRequest {
                    max_wait_ms: 0,
                    min_bytes: 0,
                    max_bytes: 0,
                    partitions: vec![],
                    isolation: IsolationLevel::ReadUncommitted
                },
                FetchRequest {
                    max_wait_ms: 500,
                    min_bytes: 1,
                    max_bytes: 1 << 24,
                    partitions: vec![to_partition(Offset::ZERO), to_partition(Offset::MAX)],
                    isolation: IsolationLevel::ReadCommitted,
                },
            ]
        }
        "health-request" => encoded![HealthRequest { is_thorough: true }],
        "purge-request" => encoded![PurgeRequest { holder: "User:shop".into(), deletes: true }],
        "import-request" => encoded![ImportRequest {
            topic_id: TOPIC,
            partition: PARTITION,
            previous_end: Offset(1000),
            log_start: Offset(10),
            batches: Bytes::from_static(b"some batches"),
        }],
        "describe-topic-request" => encoded![DescribeTopicRequest { name: "orders".into() }],
        _ => return None,
    })
}

fn responses_of_records(target: &str) -> Option<Vec<Vec<u8>>> {
    Some(match target {
        "produce-response" => {
            let result = ProduceResult {
                topic_id: TOPIC,
                partition: PARTITION,
                error: ErrorCode::None,
                base_offset: Offset(1000),
                leader_epoch: LeaderEpoch(4),
                durability: Durability::Written,
                log_start: Offset(10),
            };
            let refused = ProduceResult { error: ErrorCode::DiskFull, durability: Durability::Disk, ..result };
            let timings = StageTimings { received_us: 1, queued_us: 2, appended_us: 3, committed_us: 4 };
            encoded![
                ProduceResponse { partitions: vec![], timings: None },
                ProduceResponse { partitions: vec![result, refused], timings: Some(timings) },
            ]
        }
        "fetch-response" => {
            let to_result = |records: &[&'static [u8]]| FetchResult {
                topic_id: TOPIC,
                partition: PARTITION,
                error: ErrorCode::None,
                high_watermark: Offset(9),
                last_stable: Offset(8),
                aborted: vec![AbortedRange { producer: 7.into(), first_offset: Offset(5) }; records.len()],
                log_start: Offset(2),
                records: records.iter().map(|piece| Bytes::from_static(piece)).collect(),
            };
            encoded![
                FetchResponse { partitions: vec![] },
                FetchResponse {
                    partitions: vec![
                        to_result(&[b"records in", b" two pieces"]),
                        to_result(&[]),
                        to_result(&[b"more"])
                    ]
                },
            ]
        }
        "error-response" => encoded![
            ErrorResponse { message: String::new() },
            ErrorResponse { message: "the topic orders has 12 partitions, got 13: é".into() },
        ],
        _ => return None,
    })
}

fn responses_of_topics(target: &str) -> Option<Vec<Vec<u8>>> {
    Some(match target {
        "hello-response" => encoded![HelloResponse {
            version: PROTOCOL_VERSION,
            features: 0,
            node: NodeId(1),
            shard: ShardIndex(2),
            shards: 4,
            frame_bytes_max: FRAME_BYTES_MAX as u32,
            broker: "ouzel 0.1.0".into(),
        }],
        "metadata-response" => {
            let partition =
                |leader| PartitionInfo { index: PARTITION, leader, shard: ShardIndex(1), leader_epoch: LeaderEpoch(8) };
            let node = NodeInfo { node: NodeId(1), host: "localhost".into(), port: 9092, shard_ports: vec![1, 2] };
            let topic =
                |partitions| TopicInfo { error: ErrorCode::None, name: "orders".into(), topic_id: TOPIC, partitions };
            encoded![
                MetadataResponse { version: MetadataVersion(0), nodes: vec![], topics: vec![] },
                MetadataResponse {
                    version: MetadataVersion(42),
                    nodes: vec![node.clone(), NodeInfo { host: String::new(), shard_ports: vec![], ..node }],
                    topics: vec![topic(vec![partition(Some(NodeId(1))), partition(None)]), topic(vec![])],
                },
            ]
        }
        "health-response" => encoded![health()],
        "purge-response" => encoded![PurgeResponse {
            groups: HeldEntries { idle_count: 1, busy_count: 2, names: vec!["billing".into()] },
            transactional_ids: HeldEntries::none()
        }],
        "describe-topic-response" => {
            let partition = |leader| DescribedPartition {
                index: PARTITION,
                shard: ShardIndex(1),
                leader,
                leader_epoch: LeaderEpoch(2),
                log_start: Offset(3),
                end_offset: Offset(4),
                bytes: 5,
                segments: 6,
                oldest_ms: Some(7),
                newest_ms: None,
                uncompacted_bytes: 8,
                state: "online".into(),
            };
            encoded![DescribeTopicResponse {
                error: ErrorCode::None,
                message: String::new(),
                name: "orders".into(),
                topic_id: TOPIC,
                topic_state: TopicState::Active,
                configs: vec![("segment.bytes".into(), "1048576".into(), true)],
                partitions: vec![partition(Some(NodeId(1))), partition(None)],
                restore: Some(RestoreStatus { source: "7".into(), accepts_loss: false, is_finished: true }),
                tiers: DescribedTiers::default(),
            }]
        }
        _ => return None,
    })
}

fn of_restores(target: &str) -> Option<Vec<Vec<u8>>> {
    Some(match target {
        "begin-restore-request" => {
            let replaces = Some(ReplacedTopic { topic_id: TOPIC, kept_name: "orders-old".into() });
            encoded![BeginRestoreRequest {
                name: "orders".into(),
                partitions: 3,
                replication_factor: 0,
                configs: vec![("retention.ms".into(), "-1".into())],
                plan: RestorePlan { source: "7".into(), accepts_loss: false, replaces },
                original_id: Some(TOPIC),
            }]
        }
        "begin-restore-response" => {
            encoded![BeginRestoreResponse { topic_id: TOPIC, deleted_ends: vec![Some(Offset(9)), None] }]
        }
        "import-response" => encoded![ImportResponse { is_appended: true, log_end: Offset(9) }],
        "restore-group-request" => encoded![RestoreGroupRequest {
            topic_id: TOPIC,
            group: "billing".into(),
            holder: ouzel_protocol::holders::Holder::user("shop"),
            offsets: vec![RestoredOffset { partition: PARTITION, offset: Offset(9), metadata: "m".into() }],
            shares: vec![(PARTITION, ouzel_protocol::share::ShareState::starting_at(Offset(9), LeaderEpoch(1)))],
        }],
        "restore-group-response" => encoded![RestoreGroupResponse { has_old_assignment: true }],
        "finish-restore-request" => encoded![FinishRestoreRequest {
            topic_id: TOPIC,
            gaps: vec![OffsetGap { partition: PARTITION, start: Offset(5), end: Offset(9) }],
        }],
        _ => return None,
    })
}

fn of_mirrors(target: &str) -> Option<Vec<Vec<u8>>> {
    let source = MirrorSource { cluster_id: "kafka".into(), topic_id: TOPIC };
    let problems = vec![MirrorProblem { kind: MirrorProblemKind::Lost, partition: Some(PARTITION), text: "p".into() }];
    let report = MirrorReport { reported_ms: 2, synced_ms: 1, lag: 9, problems };
    Some(match target {
        "describe-mirrors-response" => {
            let phase = MirrorPhase::Following;
            let state = MirrorState { source, phase, group_epoch: 1, promotion: 0, adopted_promotion: 7 };
            let mirror = MirrorDescription { name: "orders".into(), topic_id: TOPIC, partitions: 4, state, report };
            encoded![DescribeMirrorsResponse { mirrors: vec![mirror] }]
        }
        "alter-mirrors-request" => encoded![
            AlterMirrorsRequest { change: MirrorChange::Create { name: "orders".into(), partitions: 4, source } },
            AlterMirrorsRequest { change: MirrorChange::Report { reports: vec![(TOPIC, report)] } },
        ],
        "mirror-group-request" => {
            let offsets = vec![RestoredOffset { partition: PARTITION, offset: Offset(9), metadata: "m".into() }];
            let topics = vec![MirroredTopic { topic_id: TOPIC, group_epoch: 1, offsets }];
            encoded![MirrorGroupRequest { group: "billing".into(), is_share_group: false, takes_over: true, topics }]
        }
        "mirror-group-response" => encoded![MirrorGroupResponse { outcome: MirrorGroupOutcome::HasMembers }],
        "import-many-request" => encoded![ImportManyRequest {
            imports: vec![ImportRequest {
                topic_id: TOPIC,
                partition: PARTITION,
                previous_end: Offset(9),
                log_start: Offset(5),
                batches: Bytes::new(),
            }],
        }],
        "import-many-response" => {
            let response = Some(ImportResponse { is_appended: true, log_end: Offset(9) });
            let result = ImportResult { error: ErrorCode::None, message: String::new(), response };
            encoded![ImportManyResponse { results: vec![result] }]
        }
        _ => return None,
    })
}

fn health() -> Health {
    let disk = Some(DiskSpace { free_bytes: 2, total_bytes: 3 });
    Health {
        summary: "v".into(),
        problems: vec![Finding { what: "w".into(), advice: "a".into() }],
        warnings: Vec::new(),
        nodes: vec![NodeHealth { node: NodeId(1), state: "up".into(), disk }],
        topics: vec![TopicHealth {
            name: "t".into(),
            topic_id: TopicId(4),
            topic_state: TopicState::Active,
            replicas: 5,
            partitions: 6,
            leaderless: 7,
            damaged: 8,
            differing: 9,
            under_replicated: 10,
        }],
    }
}
