//! Replica comparisons over HTTP, for `ouzel cluster verify`. One request starts a verification, and later ones poll
//! its progress. Shard 0 does the work.

use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::admin::{NodeDifference, VerificationOptions, VerificationReport};
use ouzel_protocol::{ErrorCode, ShardIndex};

use super::Admin;
use super::gate::HttpClient;
use super::responses::{HandlerResult, HttpError, Json, JsonBody, PathParams};

pub(super) async fn begin(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<api::NewVerification>,
) -> HandlerResult<api::Verification> {
    let api::NewVerification { topic, repair, remote } = body.parse("compare replicas")?;
    let options = VerificationOptions { repairs: repair, reads_chunks: remote };
    match admin.calls().one_slow(ShardIndex(0), |shard| shard.verify(topic.clone(), options)).await? {
        Ok(report) => {
            if repair {
                let topics = topic.map_or("all topics".to_owned(), |topic| format!("topic {topic}"));
                client.requester().log(format_args!("replace the records that differ in {topics}"));
            }
            Ok(Json(response(report)))
        }
        Err(ErrorCode::UnknownTopicOrPartition) => Err(HttpError::no_topic(&topic.unwrap_or_default())),
        Err(_) => Err(HttpError::unavailable(
            "too many verifications are running on this node",
            "try again when one has finished",
        )),
    }
}

pub(super) async fn report(
    State(admin): State<Arc<Admin>>,
    PathParams(id): PathParams<u64>,
) -> HandlerResult<api::Verification> {
    let report = admin.calls().one_slow(ShardIndex(0), |shard| shard.verification(id)).await?;
    let why = "the node restarted, or nobody polled the verification for ten seconds; start a new one";
    Ok(Json(response(report.ok_or_else(|| HttpError::not_found(format!("there is no verification {id}"), why))?)))
}

fn response(report: VerificationReport) -> api::Verification {
    let findings = report.findings.into_iter().map(|finding| api::PartitionFinding {
        topic: finding.topic,
        partition: finding.partition,
        not_compared: finding.not_compared,
        can_repair: finding.can_repair,
        is_repaired: finding.is_repaired,
        differences: finding.differences.iter().map(difference).collect(),
        late_starts: finding.late_starts.iter().map(difference).collect(),
    });

    api::Verification {
        id: report.id,
        is_done: report.is_done,
        is_consistent: report.is_agreed,
        partitions: report.partitions,
        agreeing: report.agreeing,
        repaired: report.repaired,
        differing: report.differing,
        not_compared: report.not_compared,
        single_copy: report.single_copy,
        read_bytes: report.read_bytes,
        left_out: report.left_out,
        findings: findings.collect(),
        intact_chunks: report.intact_chunks,
        chunk_failures: report.chunk_failures,
        chunk_findings: report.chunk_findings,
    }
}

fn difference(&NodeDifference { node, first_offset, last_offset, records }: &NodeDifference) -> api::Difference {
    api::Difference { node, first_offset, last_offset, records }
}
