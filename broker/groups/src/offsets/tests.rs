//! Tests of the committed offsets of one group.

use super::*;

fn commit(offset: i64, topic_id: Option<u128>) -> CommittedOffset {
    CommittedOffset {
        offset,
        leader_epoch: None,
        metadata: Box::default(),
        committed_at: WallMs(0),
        expires_at: None,
        topic_id: topic_id.map(TopicId),
        is_copied: false,
    }
}

#[test]
fn a_commit_is_found_with_all_of_its_fields() {
    let mut offsets = GroupOffsets::default();
    let topic = TopicName::from("orders");
    let full = CommittedOffset {
        offset: 7,
        leader_epoch: Some(LeaderEpoch(3)),
        metadata: "note".into(),
        committed_at: WallMs(11),
        expires_at: Some(WallMs(12)),
        topic_id: Some(TopicId(5)),
        is_copied: false,
    };
    offsets.set(&topic, PartitionIndex(9), full.clone());
    offsets.set(&topic, PartitionIndex(2), commit(4, Some(5)));
    assert_eq!(offsets.get("orders", PartitionIndex(9)), Some(full.clone()));
    assert_eq!(offsets.get("orders", PartitionIndex(2)), Some(commit(4, Some(5))));
    assert_eq!(offsets.get("orders", PartitionIndex(3)), None);
    assert_eq!(offsets.get("bills", PartitionIndex(9)), None);
    let partitions: Vec<_> = offsets.of_topic("orders").map(|(partition, _)| partition.0).collect();
    assert_eq!((partitions, offsets.count()), (vec![2, 9], 2));
    assert!(offsets.remove("orders", PartitionIndex(9)) && !offsets.remove("orders", PartitionIndex(9)));
    assert!(offsets.remove("orders", PartitionIndex(2)));
    assert_eq!(offsets, GroupOffsets::default(), "nothing is left behind");
}

#[test]
fn a_commit_for_an_earlier_topic_of_the_same_name_is_not_returned() {
    let mut offsets = GroupOffsets::default();
    let topic = TopicName::from("orders");
    for partition in 0..3 {
        offsets.set(&topic, PartitionIndex(partition), commit(10, Some(1)));
    }
    offsets.set(&topic, PartitionIndex(1), commit(20, Some(2)));
    let fetch = |offsets: &GroupOffsets, present_id: Option<u128>, partition| {
        offsets.fetch("orders", present_id.map(TopicId), PartitionIndex(partition)).map(|commit| commit.offset)
    };
    assert_eq!([0, 1, 2].map(|at| fetch(&offsets, Some(2), at)), [None, Some(20), None]);
    assert_eq!([0, 1, 2].map(|at| fetch(&offsets, Some(1), at)), [Some(10), None, Some(10)]);
    assert_eq!([0, 1, 2].map(|at| fetch(&offsets, None, at)), [Some(10), Some(20), Some(10)]);
    // A commit without a topic id counts for the present topic with that name.
    offsets.set(&topic, PartitionIndex(2), commit(30, None));
    assert_eq!([0, 1, 2].map(|at| fetch(&offsets, Some(2), at)), [None, Some(20), Some(30)]);
    let gone = offsets.remove_topic(&topic, Some(TopicId(1)), 10).gone;
    assert_eq!(gone.iter().map(|(_, partition)| partition.0).collect::<Vec<_>>(), vec![0, 2]);
    assert_eq!([0, 1, 2].map(|at| fetch(&offsets, Some(2), at)), [None, Some(20), None]);
    assert_eq!(offsets.count(), 1);
}

#[test]
fn offsets_expire_by_the_rule_of_their_group() {
    let mut offsets = GroupOffsets::default();
    let set = |offsets: &mut GroupOffsets, topic: &str, committed_at, expires_at: Option<i64>| {
        let times = (WallMs(committed_at), expires_at.map(WallMs));
        let commit = CommittedOffset { committed_at: times.0, expires_at: times.1, ..commit(1, None) };
        offsets.set(&TopicName::from(topic), PartitionIndex(0), commit);
    };
    set(&mut offsets, "a", 100, None);
    set(&mut offsets, "b", 500, None);
    set(&mut offsets, "c", 100, Some(5_000));
    set(&mut offsets, "used", 100, None);
    set(&mut offsets, "later", 4_500, None);
    let gone = |start, now, max| {
        let mut offsets = offsets.clone();
        let slice = Slice { after: None, looked_max: usize::MAX, gone_max: max };
        let gone = offsets.remove_expired(WallMs(now), start, 1_000, |topic| topic == "used", slice).gone;
        assert_eq!(offsets.count(), 5 - gone.len());
        gone.iter().map(|(topic, _)| topic.to_string()).collect::<Vec<_>>().concat()
    };
    assert_eq!(gone(RetentionStart::Never, i64::MAX, 9), "");
    assert_eq!(gone(RetentionStart::Commit, 1_099, 9), "");
    assert_eq!(gone(RetentionStart::Commit, 1_100, 9), "a");
    assert_eq!(gone(RetentionStart::Commit, 1_500, 9), "ab");
    assert_eq!(gone(RetentionStart::Commit, 1_500, 1), "a", "so many at a time");
    assert_eq!(gone(RetentionStart::Commit, 5_000, 9), "abc");
    assert_eq!(gone(RetentionStart::Commit, -5_000, 9), "", "a clock that went back");
    assert_eq!(gone(RetentionStart::Emptied(WallMs(2_000)), 2_999, 9), "");
    assert_eq!(
        gone(RetentionStart::Emptied(WallMs(2_000)), 3_000, 9),
        "ab",
        "and what was committed after that has its own time"
    );
    assert_eq!(gone(RetentionStart::Emptied(WallMs(2_000)), 5_500, 9), "abclater");
}

#[test]
fn a_search_through_many_topics_continues_where_it_stopped() {
    let mut offsets = GroupOffsets::default();
    for topic in 0..10_u32 {
        for partition in 0..10 {
            let commit = commit(1, Some(u128::from(topic % 2)));
            offsets.set(&TopicName::from(format!("t{topic}")), PartitionIndex(partition), commit);
        }
    }
    let mut after = None;
    let mut steps = Vec::new();
    loop {
        let slice = Slice { after: after.as_ref(), looked_max: 25, gone_max: 12 };
        let removed = offsets.remove_unknown(|topic_id| topic_id == TopicId(1), slice);
        steps.push((removed.looked, removed.gone.len()));
        if removed.is_done {
            break;
        }
        after = removed.until.or(after);
    }
    // A step checks at most three topics and removes at most 12 commits.
    assert_eq!(steps, [(30, 12), (28, 12), (26, 12), (24, 12), (12, 2)]);
    assert_eq!(offsets.count(), 50);
    assert_eq!(offsets.topics().map(TopicName::as_str).collect::<Vec<_>>(), ["t1", "t3", "t5", "t7", "t9"]);
}
