//! The findings about moves, departures and the feature level. None is a problem: every partition keeps its copies.

use ouzel_protocol::FeatureLevel;
use ouzel_protocol::units::counted;

use super::{Findings, Survey};

pub(super) fn judge(survey: Survey<'_>, findings: &mut Findings) {
    let image = survey.image;
    if image.level() < FeatureLevel::NEWEST && !image.members().is_empty() {
        let what =
            format!("the cluster has feature level {}, and this node supports {}", image.level(), FeatureLevel::NEWEST);
        findings.warning(what, "once all nodes have this version, run `ouzel cluster upgrade`");
    }
    if image.move_count() > 0 {
        let what = format!("{} to other nodes", counted(image.move_count(), "move"));
        findings.warning(what, "`ouzel cluster moves` shows their progress and their obstacles");
    }
    for node in image.members().keys().filter(|node| image.traits(**node).departure.is_some()) {
        let what = format!("node {node} leaves, and has copies of {}", counted(image.copy_count(*node), "partition"));
        findings.warning(what, "to keep the node, run `ouzel cluster drain --cancel` with its id");
    }
}
