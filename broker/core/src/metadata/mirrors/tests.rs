use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::limits::MIRROR_PROBLEM_BYTES_MAX;
use ouzel_protocol::native::{Field, MirrorChange, MirrorProblem, Reader, TopicState};
use ouzel_protocol::{ClusterId, FeatureLevel, Incarnation, NodeId, PartitionIndex};

use super::*;
use crate::Command;
use crate::metadata::mirror_problems::OMITTED_TEXT;

const ORDERS: TopicId = TopicId(1);
const NOW_MS: i64 = 1_000;

/// Applies a command, and checks that it, its record and the new image survive their encodings. Returns whether the
/// image has changed.
fn run(image: &mut MetadataImage, command: Command) -> Result<bool, MetadataError> {
    let mut bytes = Vec::new();
    command.write(&mut bytes);
    let record = image.propose(Reader::new("command", &bytes).read("command")?)?;
    assert_eq!(Record::decode(&record.encode()).as_ref(), Ok(&record));
    if !image.is_changed_by(&record) {
        return Ok(false);
    }

    image.apply(&record).unwrap();
    image.assert_invariants();
    assert_eq!(MetadataImage::decode_snapshot(&image.encode_snapshot()).as_ref(), Ok(&*image));
    Ok(true)
}

/// Runs a change whose random number is `drawn`.
fn alter(image: &mut MetadataImage, change: MirrorChange, drawn: u128) -> Result<bool, MetadataError> {
    run(image, Command::alter_mirrors(change, drawn, NOW_MS))
}

fn node() -> MetadataImage {
    let mut image = MetadataImage::new();
    run(&mut image, Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(1), shards: 1 }).unwrap();
    run(&mut image, Command::RaiseLevel { level: FeatureLevel::V0_2 }).unwrap();
    image
}

fn node_with_a_mirror() -> MetadataImage {
    let mut image = node();
    assert_eq!(alter(&mut image, create("orders", "kafka"), ORDERS.0), Ok(true));
    image
}

fn source(cluster_id: &str) -> MirrorSource {
    MirrorSource { cluster_id: cluster_id.to_owned(), topic_id: TopicId(9) }
}

fn create(name: &str, cluster_id: &str) -> MirrorChange {
    MirrorChange::Create { name: name.to_owned(), partitions: 100, source: source(cluster_id) }
}

fn promote(topic_ids: &[TopicId]) -> MirrorChange {
    MirrorChange::Promote { topic_ids: topic_ids.to_vec() }
}

fn adopt(promotion: u64) -> MirrorChange {
    MirrorChange::Adopt { topic_id: ORDERS, source: source("standby"), promotion }
}

fn problem(kind: MirrorProblemKind, partition: u32) -> MirrorProblem {
    MirrorProblem { kind, partition: Some(PartitionIndex(partition)), text: "x".repeat(MIRROR_PROBLEM_BYTES_MAX) }
}

fn report(synced_ms: i64, problems: Vec<MirrorProblem>) -> MirrorChange {
    let report = MirrorReport { reported_ms: 0, synced_ms, lag: 5, problems };
    MirrorChange::Report { reports: vec![(ORDERS, report), (TopicId(404), MirrorReport::default())] }
}

fn orders(image: &MetadataImage) -> MirrorDescription {
    image.mirrors().find(|mirror| mirror.topic_id == ORDERS).unwrap()
}

fn kinds(image: &MetadataImage) -> Vec<MirrorProblemKind> {
    orders(image).report.problems.iter().map(|problem| problem.kind).collect()
}

#[test]
fn a_mirror_needs_the_new_feature_level() {
    let refused = alter(&mut MetadataImage::new(), create("orders", "kafka"), 1);
    assert!(matches!(refused, Err(MetadataError::LevelTooLow { .. })), "{refused:?}");
}

#[test]
fn creating_a_mirror_can_be_repeated_but_never_takes_over_another_topic() {
    let mut image = node_with_a_mirror();
    assert_eq!(image.topic(ORDERS).unwrap().state(), TopicState::Mirror);
    assert_eq!(alter(&mut image, create("orders", "kafka"), 2), Ok(false));
    assert!(alter(&mut image, create("orders", "other"), 2).is_err());
    assert!(alter(&mut image, create(internal::OFFSETS_TOPIC, "kafka"), 2).is_err());

    alter(&mut image, promote(&[ORDERS]), 7).unwrap();
    assert!(alter(&mut image, create("orders", "kafka"), 2).is_err());
}

#[test]
fn a_promotion_is_atomic_and_can_be_repeated() {
    let mut image = node_with_a_mirror();
    alter(&mut image, report(1, vec![problem(MirrorProblemKind::Lost, 0)]), 0).unwrap();
    assert!(alter(&mut image, promote(&[ORDERS, TopicId(404)]), 7).is_err());
    assert_eq!(alter(&mut image, MirrorChange::FenceGroups { topic_ids: vec![ORDERS] }, 0), Ok(true));
    assert!(image.topic(ORDERS).unwrap().is_mirror());

    assert_eq!(alter(&mut image, promote(&[ORDERS]), 7), Ok(true));
    assert_eq!(alter(&mut image, promote(&[ORDERS]), 8), Ok(false));
    let MirrorDescription { state, report, .. } = orders(&image);
    assert_eq!((state.phase, state.group_epoch, state.promotion), (MirrorPhase::Promoted, 2, 7));
    assert_eq!(report, MirrorReport::default());
    assert_eq!(image.topic(ORDERS).unwrap().state(), TopicState::Active);
}

#[test]
fn each_promotion_of_the_source_is_adopted_only_once() {
    let mut image = node();
    let name = "orders".to_owned();
    let holder = Holder::UNKNOWN;
    let ordinary =
        Command::CreateTopic { name, topic_id: ORDERS, partitions: 1, replication_factor: 1, configs: vec![], holder };
    run(&mut image, ordinary).unwrap();
    assert!(alter(&mut image, promote(&[ORDERS]), 7).is_err());

    assert_eq!(alter(&mut image, adopt(5), 0), Ok(true));
    assert_eq!(orders(&image).state.phase, MirrorPhase::Adopting);
    assert_eq!(alter(&mut image, MirrorChange::FinishAdoption { topic_id: ORDERS }, 0), Ok(true));
    assert_eq!(alter(&mut image, adopt(5), 0), Ok(false));
    assert!(alter(&mut image, adopt(6), 0).is_err());
    assert_eq!(orders(&image).state.phase, MirrorPhase::Following);

    alter(&mut image, promote(&[ORDERS]), 7).unwrap();
    assert_eq!(alter(&mut image, MirrorChange::FinishAdoption { topic_id: ORDERS }, 0), Ok(false));
    assert!(alter(&mut image, adopt(5), 0).is_err());
    assert_eq!(alter(&mut image, adopt(6), 0), Ok(true));
    assert_eq!(orders(&image).state.group_epoch, 2);
}

#[test]
fn a_report_keeps_lasting_problems_and_leaves_the_topic_alone() {
    use MirrorProblemKind::{Diverged, Lost, SourceGrew, Stalled};
    let mut image = node_with_a_mirror();
    let topic = Arc::clone(image.topic(ORDERS).unwrap());

    alter(&mut image, report(3, vec![problem(Stalled, 0), problem(Lost, 1), problem(Diverged, 2)]), 0).unwrap();
    alter(&mut image, report(0, vec![problem(Lost, 1)]), 0).unwrap();
    assert_eq!(kinds(&image), [Diverged, Lost]);
    assert_eq!((orders(&image).report.reported_ms, orders(&image).report.synced_ms), (NOW_MS, 3));
    assert!(Arc::ptr_eq(&topic, image.topic(ORDERS).unwrap()));

    alter(&mut image, promote(&[ORDERS]), 7).unwrap();
    assert_eq!(alter(&mut image, report(4, vec![problem(Diverged, 2)]), 0), Ok(false));
    alter(&mut image, report(4, vec![problem(Diverged, 2), problem(SourceGrew, 0)]), 0).unwrap();
    assert_eq!(kinds(&image), [SourceGrew]);

    run(&mut image, Command::DeleteTopicById { topic_id: ORDERS }).unwrap();
    assert!(image.mirror_reports.is_empty());
}

#[test]
fn a_flood_of_problems_is_capped_without_hiding_a_kind_or_a_diverged_partition() {
    use MirrorProblemKind::{Diverged, Schema, Stalled};
    let mut image = node_with_a_mirror();
    let flood = (0..100).flat_map(|index| [problem(Stalled, index), problem(Diverged, index)]);
    alter(&mut image, report(0, flood.chain([problem(Schema, 0)]).collect()), 0).unwrap();

    let count = |kind| kinds(&image).into_iter().filter(|found| *found == kind).count();
    assert_eq!([Diverged, Stalled, Schema].map(count), [100, MIRROR_PROBLEM_COUNT_MAX, 1]);
}

#[test]
fn capping_a_report_never_makes_its_command_larger() {
    let without_text = MirrorProblem { text: String::new(), ..problem(MirrorProblemKind::Lost, 0) };
    let change = report(0, vec![without_text; 1_000]);
    let (mut request, mut command) = (Vec::new(), Vec::new());
    Command::AlterMirrors { change: change.clone(), drawn: 0, holder: Holder::UNKNOWN }.write(&mut request);
    Command::alter_mirrors(change, 0, NOW_MS).write(&mut command);
    assert_eq!(command.len(), request.len());
}

#[test]
fn the_stored_problems_count_towards_the_size_of_a_proposal() {
    let mut image = node_with_a_mirror();
    let empty = Command::alter_mirrors(report(0, Vec::new()), 0, NOW_MS);
    let count_before = empty.partition_count(&image);

    let diverged = (0..100).map(|index| problem(MirrorProblemKind::Diverged, index));
    alter(&mut image, report(0, diverged.collect()), 0).unwrap();
    assert_eq!(empty.partition_count(&image), count_before + 100);
}

#[test]
fn the_texts_of_all_reports_share_one_limit() {
    let mut image = node();
    let problems = vec![problem(MirrorProblemKind::Stalled, 0); MIRROR_PROBLEM_COUNT_MAX];
    let mut reports = Vec::new();
    for id in 1..=400 {
        let change = MirrorChange::Create { name: id.to_string(), partitions: 1, source: source("kafka") };
        image.apply(&image.propose(Command::alter_mirrors(change, id, NOW_MS)).unwrap()).unwrap();
        reports.push((TopicId(id), MirrorReport { problems: problems.clone(), ..MirrorReport::default() }));
    }
    alter(&mut image, MirrorChange::Report { reports }, 0).unwrap();

    let total_bytes: usize = image.mirrors().map(|mirror| text_bytes(&mirror.report)).sum();
    assert!(total_bytes <= MIRROR_TEXT_BYTES_MAX + 400 * OMITTED_TEXT.len());
    assert!(image.mirrors().all(|mirror| !mirror.report.problems.is_empty()));
}

#[test]
fn a_restored_cluster_has_the_same_mirrors() {
    let mut image = node_with_a_mirror();
    alter(&mut image, report(1, vec![problem(MirrorProblemKind::Diverged, 0)]), 0).unwrap();

    let restored = image.restored(ClusterId(2), NodeId(0), []);
    restored.assert_invariants();
    assert_eq!(orders(&restored), orders(&image));
}

#[test]
fn a_damaged_snapshot_of_mirrors_never_yields_a_broken_image() {
    let mut image = node();
    let change = MirrorChange::Create { name: "orders".to_owned(), partitions: 1, source: source("kafka") };
    alter(&mut image, change, ORDERS.0).unwrap();
    alter(&mut image, report(1, Vec::new()), 0).unwrap();

    let bytes = image.encode_snapshot();
    for bit in 0..bytes.len() * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        if let Ok(other) = MetadataImage::decode_snapshot(&damaged) {
            other.assert_invariants();
            assert_ne!(other, image, "bit {bit} means nothing");
        }
    }
}
