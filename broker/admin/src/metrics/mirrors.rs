//! Metrics of mirrors, from the reports that their copiers store in the metadata. Every node has the same values, and a
//! cluster without mirrors has none of these series.

use std::collections::BTreeMap;

use ouzel_broker::admin::KeptTopics;
use ouzel_broker_core::MetadataImage;
use ouzel_protocol::native::{MirrorPhase, MirrorProblemKind};

use super::table;
use super::text::Text;
use super::topics::OTHERS;
use crate::gate::HttpClient;
use crate::responses::age_ms;

/// The values of one mirror, or the worst of those that share a label.
struct Progress {
    lag: u64,
    reported_ms: i64,
    synced_ms: i64,
}

pub(super) fn write(text: &mut Text, client: &HttpClient, kept: &KeptTopics, image: &MetadataImage) {
    let mut progress: BTreeMap<&str, Progress> = BTreeMap::new();
    let mut problems: BTreeMap<(&str, MirrorProblemKind), usize> = BTreeMap::new();
    for mirror in image.mirrors().filter(|mirror| client.authorizer.sees_topic(&mirror.name)) {
        let topic = kept.get(&mirror.topic_id).map_or(OTHERS, String::as_str);
        let report = mirror.report;
        for problem in &report.problems {
            *problems.entry((topic, problem.kind)).or_default() += 1;
        }
        if mirror.state.phase != MirrorPhase::Promoted {
            let worst =
                progress.entry(topic).or_insert(Progress { lag: 0, reported_ms: i64::MAX, synced_ms: i64::MAX });
            worst.lag = worst.lag.max(report.lag);
            worst.reported_ms = worst.reported_ms.min(report.reported_ms);
            worst.synced_ms = worst.synced_ms.min(report.synced_ms);
        }
    }

    if !progress.is_empty() {
        let mut family = text.family(&table::MIRROR_LAG);
        progress.iter().for_each(|(topic, worst)| family.sample(&[topic], worst.lag));
        let mut family = text.family(&table::MIRROR_REPORT_AGE);
        progress.iter().for_each(|(topic, worst)| family.sample(&[topic], age_seconds(worst.reported_ms)));
        let mut family = text.family(&table::MIRROR_SYNC_AGE);
        progress.iter().for_each(|(topic, worst)| family.sample(&[topic], age_seconds(worst.synced_ms)));
    }
    if !problems.is_empty() {
        let mut family = text.family(&table::MIRROR_PROBLEMS);
        problems.iter().for_each(|((topic, kind), count)| family.sample(&[topic, kind.name()], count));
    }
}

/// Returns an infinite age for something that has never happened, so that an alert on the age covers that case too.
fn age_seconds(since_ms: i64) -> String {
    if since_ms == 0 { "+Inf".to_owned() } else { (age_ms(since_ms) as f64 / 1000.0).to_string() }
}
