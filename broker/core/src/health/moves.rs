//! The findings about moves, decommissions, maintenance and the feature level. None is a problem: every partition
//! keeps its replicas.

use ouzel_protocol::FeatureLevel;
use ouzel_protocol::peer::MoveEstimate;
use ouzel_protocol::units::{counted, human_age, human_bytes};

use super::{Findings, Survey, named};
use crate::metadata::Decommission;

pub(super) fn judge(survey: Survey<'_>, findings: &mut Findings) {
    let image = survey.image;
    if image.level() < FeatureLevel::NEWEST && !image.members().is_empty() {
        let what =
            format!("the cluster has feature level {}, and this node supports {}", image.level(), FeatureLevel::NEWEST);
        findings.warning(what, "once all nodes have this version, run `ouzel cluster upgrade`");
    }
    if image.move_count() > 0 {
        let progress = survey.estimate.map(in_words).unwrap_or_default();
        let throttled = image.members().keys().filter(|node| {
            let traits = image.traits(**node);
            traits.sending_rate.or(traits.receiving_rate).is_some()
        });
        let throttles = named(throttled).map(|nodes| format!("; nodes with a throttle: {nodes}")).unwrap_or_default();
        let what = format!("{} under way{progress}{throttles}", counted(image.move_count(), "move"));
        findings.warning(what, "`ouzel cluster moves` shows their progress and their obstacles");
    }
    for node in image.members().keys().filter(|node| image.is_in_maintenance(**node)) {
        let what = format!("node {node} is in maintenance, and leads only where no other node can");
        findings.warning(what, &format!("after the work, run `ouzel cluster maintenance {node} --end`"));
    }
    for node in image.members().keys() {
        let copy_count = image.copy_count(*node);
        let copies = counted(copy_count, "partition");
        let what = match image.traits(*node).departure {
            None => continue,
            Some(Decommission::Drain) if copy_count == 0 => format!("node {node} is drained, and takes no partitions"),
            Some(Decommission::Drain) => format!("node {node} is being drained, and has replicas of {copies}"),
            Some(Decommission::Removal) if image.is_vacated(*node) => format!(
                "node {node} is being removed, and keeps its vote on the metadata until the voters that stay are in sync"
            ),
            Some(Decommission::Removal) => format!("node {node} is being removed, and has replicas of {copies}"),
        };
        findings.warning(what, "to keep the node, run `ouzel cluster drain --cancel` with its id");
    }
}

fn in_words(estimate: &MoveEstimate) -> String {
    let MoveEstimate { copied_bytes, total_bytes, seconds_left, blocked_count, obstacle } = estimate;
    let bytes =
        (*total_bytes > 0).then(|| format!(", {} of {} copied", human_bytes(*copied_bytes), human_bytes(*total_bytes)));
    let time = seconds_left.map(|seconds| format!(", about {} left", human_age(seconds.saturating_mul(1_000))));
    let blocked = (*blocked_count > 0).then(|| format!("; {blocked_count} cannot go on, because {obstacle}"));
    [bytes, time, blocked].into_iter().flatten().collect()
}
