//! The findings about moves, decommissions, maintenance and the feature level. None is a problem: every partition
//! keeps its replicas.

use ouzel_protocol::FeatureLevel;
use ouzel_protocol::peer::MoveEstimate;
use ouzel_protocol::units::{counted, human_age, human_bytes};

use super::{Findings, Survey, named};
use crate::metadata::Decommission;

pub(super) fn judge(survey: Survey<'_>, findings: &mut Findings) {
    let image = survey.image;
    if image.level() < FeatureLevel::newest() && !image.members().is_empty() {
        let what = format!(
            "the cluster is at feature level {}, but this node supports level {}",
            image.level(),
            FeatureLevel::newest()
        );
        findings.warning(what, "once all nodes are on this version, run `ouzel cluster upgrade`");
    }
    if image.move_count() > 0 {
        let progress = survey.estimate.map(in_words).unwrap_or_default();
        let throttled =
            image.members().keys().filter(|node| image.sending_rate(**node).or(image.receiving_rate(**node)).is_some());
        let throttles = named(throttled).map(|nodes| format!("; throttled nodes: {nodes}")).unwrap_or_default();
        let what = format!("{} under way{progress}{throttles}", counted(image.move_count(), "move"));
        findings.warning(what, "run `ouzel cluster moves` to see their progress and anything that is blocking them");
    }
    for node in image.members().keys().filter(|node| image.is_in_maintenance(**node)) {
        let what = format!("node {node} is in maintenance, so it only leads partitions that no other node can lead");
        findings.warning(what, &format!("when you are done, run `ouzel cluster maintenance {node} --end`"));
    }
    for node in image.members().keys() {
        let copy_count = image.copy_count(*node);
        let copies = counted(copy_count, "partition");
        let what = match image.traits(*node).departure {
            None => continue,
            Some(Decommission::Drain) if copy_count == 0 => {
                format!("node {node} is drained and will not be assigned partitions")
            }
            Some(Decommission::Drain) => format!("node {node} is being drained and still has replicas of {copies}"),
            Some(Decommission::Removal) if image.is_vacated(*node) => format!(
                "node {node} is being removed, but stays in the metadata quorum until the remaining voters are in sync"
            ),
            Some(Decommission::Removal) => format!("node {node} is being removed and still has replicas of {copies}"),
        };
        findings.warning(what, "to keep the node, run `ouzel cluster drain --cancel` with its id");
    }
}

fn in_words(estimate: &MoveEstimate) -> String {
    let MoveEstimate { copied_bytes, total_bytes, seconds_left, blocked_count, blocker } = estimate;
    let bytes =
        (*total_bytes > 0).then(|| format!(", {} of {} copied", human_bytes(*copied_bytes), human_bytes(*total_bytes)));
    let time = seconds_left.map(|seconds| format!(", about {} left", human_age(seconds.saturating_mul(1_000))));
    let blocked = (*blocked_count > 0).then(|| format!("; {blocked_count} blocked because {blocker}"));
    [bytes, time, blocked].into_iter().flatten().collect()
}
