//! Fetches the next records of many partitions from one node of the source, and imports them.

use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use ouzel_migration::error::worded;
use ouzel_migration::reader::filter;
use ouzel_migration::side::offset;
use ouzel_protocol::kafka::{
    ApiKey, FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse, FetchTopic, KafkaError,
};
use ouzel_protocol::native::ImportRequest;
use ouzel_protocol::{IsolationLevel, NodeId, Offset, TopicId};
use ouzel_toolkit::kafka::{Connection, Response, RunError};

use crate::batches::convert;
use crate::copier::{Copier, now_ms};
use crate::endpoint::CLIENT_ID;
use crate::partition::{MirrorPartition, Position};

/// The least that a partition may add to a response.
const PARTITION_BYTES_MIN: usize = 1024 * 1024;
/// The longest pause that the source's quotas can ask for.
const THROTTLE_TIME_MAX: Duration = Duration::from_secs(60);

/// The size of a response, unless its first batch is larger, and how long the source may wait for records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchLimits {
    pub(crate) bytes: usize,
    pub(crate) wait: Duration,
}

/// A partition, and where it continues.
pub(crate) type Wanted = (Rc<MirrorPartition>, Position);

/// The import that follows from a partition's part of a response, and the position after it.
type Step = (Option<ImportRequest>, Position);

/// Copies what one fetch returns. `connection` is opened if it is `None`, and closed after a failure.
pub(crate) async fn transfer(
    copier: &Copier,
    node: NodeId,
    connection: &mut Option<Connection>,
    wanted: &[Wanted],
    limits: FetchLimits,
) {
    let fetched = fetch(copier, node, connection, wanted, limits).await;
    let (steps, throttle_time) = match fetched.and_then(|response| steps(&response, wanted)) {
        Ok(decoded) => decoded,
        Err(error) => {
            *connection = None;
            let reason = format!("cannot fetch from the source: {}", worded(&error));
            return wanted.iter().for_each(|(partition, _)| partition.fail(reason.clone()));
        }
    };

    let mut imports = Vec::new();
    let mut importing = Vec::new();
    for ((partition, _), step) in wanted.iter().zip(steps) {
        match step {
            Err(reason) => partition.fail(reason),
            Ok((None, position)) => partition.advance(position),
            Ok((Some(request), position)) => {
                importing.push((partition, position, request.batches.len()));
                imports.push((partition.place.0.as_str(), request));
            }
        }
    }

    let results = if imports.is_empty() { Vec::new() } else { copier.admin.import_many(&imports).await };
    for ((partition, position, bytes), result) in importing.into_iter().zip(results) {
        copier.copied_bytes.update(|copied| copied + bytes as u64);
        match result {
            Ok(response) if response.is_appended => partition.advance(position),
            Ok(_) => partition.give_way(),
            Err(error) => partition.fail(format!("cannot import its records: {error}")),
        }
    }
    drop(imports);
    if !throttle_time.is_zero() {
        tokio::time::sleep(throttle_time).await;
    }
}

async fn fetch(
    copier: &Copier,
    node: NodeId,
    connection: &mut Option<Connection>,
    wanted: &[Wanted],
    limits: FetchLimits,
) -> Result<Response, RunError> {
    let connection = match connection {
        Some(connection) => connection,
        None => {
            let message = format!("node {node}");
            let gone = RunError::Refused { api: ApiKey::Fetch, code: KafkaError::LEADER_NOT_AVAILABLE, message };
            let address = copier.source_catalog().nodes.get(&node).cloned().ok_or(gone)?;
            connection.insert(Connection::open_as(CLIENT_ID, &address, &copier.source.target.security).await?)
        }
    };

    // With ids, a fetch cannot return the records of a new topic that has the same name.
    connection.requests.fetch_by_topic_id(wanted.iter().all(|(partition, _)| partition.source_topic_id != TopicId(0)));
    let active_count = wanted.iter().filter(|(partition, _)| !partition.is_at_stable_end.get()).count();
    let partition_bytes = (limits.bytes / active_count.max(1)).max(PARTITION_BYTES_MIN).min(limits.bytes);
    let row = |(partition, position): &Wanted| FetchPartition {
        partition: partition.place.1.0.cast_signed(),
        current_leader_epoch: position.leader.epoch,
        fetch_offset: position.next().0.cast_signed(),
        partition_max_bytes: partition_bytes as i32,
        ..Default::default()
    };
    let topics = wanted.chunk_by(|one, next| one.0.topic_id == next.0.topic_id).map(|rows| FetchTopic {
        topic: &rows[0].0.place.0,
        topic_id: rows[0].0.source_topic_id,
        partitions: rows.iter().map(row).collect(),
    });

    let request = FetchRequest {
        max_wait_ms: limits.wait.as_millis() as i32,
        min_bytes: 1,
        max_bytes: limits.bytes as i32,
        isolation_level: IsolationLevel::ReadCommitted.to_kafka(),
        topics: topics.collect(),
        ..Default::default()
    };
    connection.call(&request).await
}

/// Returns the step for each partition, and the time for which the source wants us to pause.
fn steps(response: &Response, wanted: &[Wanted]) -> Result<(Vec<Result<Step, String>>, Duration), RunError> {
    let fetched: FetchResponse<'_> = response.decode()?;
    RunError::check(ApiKey::Fetch, fetched.error_code, None)?;

    // A response has either the names or the ids of its topics.
    let mut results = HashMap::new();
    for topic in &fetched.responses {
        for result in &topic.partitions {
            results.insert((topic.topic, topic.topic_id, result.partition_index.cast_unsigned()), result);
        }
    }

    // Without a quota, a response only has no records at all if there are none to send.
    let is_empty = results.values().all(|result| result.records.bytes().unwrap_or_default().is_empty());
    let is_throttled = fetched.throttle_time_ms > 0;
    let steps = wanted.iter().map(|(partition, position)| {
        let (name, index) = &partition.place;
        let by_id = results.get(&("", partition.source_topic_id, index.0));
        match by_id.or_else(|| results.get(&(name.as_str(), TopicId(0), index.0))) {
            Some(result) if is_empty && !is_throttled && offset(result.last_stable_offset) > Some(position.next()) => {
                Err(format!("the source sends no records from offset {}, although it has some", position.next()))
            }
            Some(result) => step(partition, *position, result),
            None if is_throttled => Ok((None, *position)),
            None => Err("the source leaves it out of its responses".to_owned()),
        }
    });
    let throttle_time = Duration::from_millis(fetched.throttle_time_ms.try_into().unwrap_or(0));
    Ok((steps.collect(), throttle_time.min(THROTTLE_TIME_MAX)))
}

fn step(partition: &MirrorPartition, position: Position, result: &FetchPartitionResponse<'_>) -> Result<Step, String> {
    if result.error_code != KafkaError::NONE {
        return Err(format!("the source cannot serve offset {}: {}", position.next(), result.error_code));
    }

    let mut run = convert(result.records.bytes().unwrap_or_default(), filter(result), position.end)?;
    let high_watermark = offset(result.high_watermark).unwrap_or(Offset::ZERO);
    if run.end > position.end && run.end > high_watermark {
        return Err(format!("the source sent records beyond its high watermark, which is {high_watermark}"));
    }

    let is_at_end = offset(result.last_stable_offset).is_some_and(|stable_end| stable_end <= position.next());
    partition.is_at_stable_end.set(is_at_end);
    if high_watermark <= position.next() {
        // The source may have deleted all of its records, in which case the mirror has to skip to its start.
        run.fill_to(position.next(), now_ms());
    }
    if is_at_end || run.end > position.end {
        partition.served_at.set(Instant::now());
    }

    // The log start only follows as far as we have copied, so a gap is always found by a proof, which reports it.
    let source_start = offset(result.log_start_offset).unwrap_or(position.start);
    partition.compare_starts(position.start, source_start);
    let log_start = source_start.min(run.end).max(position.start);
    // If the mirror's end is in doubt, even an import without batches checks it.
    if run.end == position.end && log_start == position.start && partition.copied_to.get().is_some() {
        return Ok((None, position));
    }

    let request = ImportRequest {
        topic_id: partition.topic_id,
        partition: partition.place.1,
        previous_end: position.end,
        log_start: if log_start > position.start { log_start } else { Offset::ZERO },
        batches: run.bytes.into(),
    };
    Ok((Some(request), Position { end: run.end, start: log_start, ..position }))
}
