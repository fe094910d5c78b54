//! The comparison of one partition: chooses the way to match its records, and words the result.

use ouzel_protocol::Offset;
use ouzel_protocol::units::counted;

use crate::keys::{self, Deletions};
use crate::outcome::Outcome;
use crate::positions::{self, Position};
use crate::reader::{ReadError, Reader};
use crate::report::{Finding, Kind};
use crate::sequence::{self, Needed};
use crate::settings::items;
use crate::topics::{Partition, Place, Settings};

/// A partition that both clusters have.
#[derive(Debug)]
pub(crate) struct Job<'a> {
    pub(crate) place: Place,
    pub(crate) kafka: Partition,
    pub(crate) ouzel: Partition,
    pub(crate) policy: Policy,
    pub(crate) positions: Vec<Position<'a>>,
}

/// The records that Kafka may remove from a topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    is_compacted: bool,
    is_deleting: bool,
    /// The timestamp below which retention may delete records.
    expired_before: Option<i64>,
    /// The timestamp from which compaction must keep records, if the topic has a minimum lag.
    uncompactable_from: Option<i64>,
}

/// The result for one partition.
#[derive(Debug, Default)]
pub(crate) struct PartitionResult {
    pub(crate) copied: u64,
    pub(crate) first_copy: Option<Offset>,
    pub(crate) findings: Vec<Finding>,
}

impl Policy {
    pub(crate) fn of(settings: &Settings, now_ms: i64) -> Policy {
        let has = |word| settings.get("cleanup.policy").is_some_and(|policy| items(&policy.value).contains(word));
        let ms = |name| settings.get(name).and_then(|setting| setting.value.parse::<i64>().ok());
        let ago = |ms| now_ms.saturating_sub(ms);
        Policy {
            is_compacted: has("compact"),
            is_deleting: has("delete"),
            expired_before: ms("retention.ms").filter(|ms| *ms >= 0 && has("delete")).map(ago),
            uncompactable_from: ms("min.compaction.lag.ms").filter(|ms| *ms > 0).map(ago),
        }
    }
}

/// Compares the records and the positions of a partition.
pub(crate) async fn compare(
    job: &Job<'_>,
    kafka: &mut Reader<'_>,
    ouzel: &mut Reader<'_>,
    keys_max: usize,
) -> Result<PartitionResult, ReadError> {
    let outcome = match job.policy.is_compacted {
        true => by_key(job, kafka, ouzel, keys_max).await?,
        false => in_order(job, kafka, ouzel).await?,
    };
    let mut result = PartitionResult { copied: outcome.copied, first_copy: outcome.first_copy, findings: Vec::new() };
    if let Some(loss) = outcome.loss {
        // Without all copies, no position can be translated.
        result.findings.push(Finding::new(Kind::Records, loss));
        return Ok(result);
    }
    result.findings = surplus_and_expiry(&outcome);
    for position in &job.positions {
        let mut translated = outcome.translate(position.start(&job.kafka));
        // The match takes the first of equal records, but a group may just as well go on at a later one.
        let may_have_twins = !job.policy.is_compacted && outcome.extra + outcome.older > 0;
        if let Some(at_ouzel) = position.ouzel.filter(|at| may_have_twins && Some(*at) > translated) {
            let mut rest = Outcome::default();
            kafka.seek(position.start(&job.kafka));
            ouzel.seek(at_ouzel);
            sequence::compare(kafka, ouzel, Needed::All, &mut rest).await?;
            if rest.loss.is_none() && at_ouzel <= job.ouzel.end {
                translated = Some(at_ouzel);
            }
        }
        result.findings.extend(positions::judge(job, position, translated));
    }
    Ok(result)
}

async fn in_order(job: &Job<'_>, kafka: &mut Reader<'_>, ouzel: &mut Reader<'_>) -> Result<Outcome, ReadError> {
    let mut outcome = new_outcome(job);
    sequence::compare(kafka, ouzel, Needed::All, &mut outcome).await?;
    let lacks_start = outcome.loss.is_some() && outcome.copied == 0 && ouzel.is_trimmed();
    if let Some(timestamp) = job.policy.expired_before.filter(|_| lacks_start) {
        outcome = new_outcome(job);
        kafka.seek(Offset::ZERO);
        ouzel.seek(Offset::ZERO);
        sequence::compare(kafka, ouzel, Needed::Unexpired(timestamp), &mut outcome).await?;
    }
    Ok(outcome)
}

async fn by_key(
    job: &Job<'_>,
    kafka: &mut Reader<'_>,
    ouzel: &mut Reader<'_>,
    keys_max: usize,
) -> Result<Outcome, ReadError> {
    let Policy { is_deleting, expired_before, uncompactable_from, .. } = job.policy;
    let deletions = Deletions {
        expired_before: expired_before.filter(|_| ouzel.is_trimmed()),
        is_kafka_trimmed: is_deleting && kafka.is_trimmed(),
    };
    let mut outcome = new_outcome(job);
    let has_keyless = keys::compare(kafka, ouzel, keys_max, deletions, &mut outcome).await?;
    if outcome.loss.is_none() && (has_keyless || uncompactable_from.is_some()) {
        let Outcome { copied, older, extra, first_extra, .. } = outcome;
        kafka.seek(Offset::ZERO);
        ouzel.seek(Offset::ZERO);
        let from = uncompactable_from.unwrap_or(i64::MAX).max(deletions.expired_before.unwrap_or(i64::MIN));
        sequence::compare(kafka, ouzel, Needed::Uncompactable(from), &mut outcome).await?;
        // This pass sees only some records of Kafka, so its counts mean nothing.
        (outcome.copied, outcome.older, outcome.extra, outcome.first_extra) = (copied, older, extra, first_extra);
    }
    Ok(outcome)
}

fn new_outcome(job: &Job<'_>) -> Outcome {
    Outcome::new(job.positions.iter().map(|position| position.start(&job.kafka)), job.ouzel.end)
}

fn surplus_and_expiry(outcome: &Outcome) -> Vec<Finding> {
    let records = |count| counted(count, "record");
    let mut findings = Vec::new();
    if outcome.expired > 0 {
        let text = format!("ouzel is missing {} that Kafka keeps beyond retention.ms", records(outcome.expired));
        findings.push(Finding::new(Kind::ExpiredRecords, text));
    }
    if let Some(first) = outcome.first_extra.filter(|_| outcome.extra > 0) {
        let text = format!("only ouzel has {}, starting at offset {first}", records(outcome.extra));
        findings.push(Finding::new(Kind::ExtraRecords, text));
    }
    if outcome.older > 0 {
        let text = format!("ouzel has {} from before Kafka's log start", records(outcome.older));
        findings.push(Finding::new(Kind::Note, text));
    }
    findings
}
