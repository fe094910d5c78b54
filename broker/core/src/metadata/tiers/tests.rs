use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{Field, Reader};
use ouzel_protocol::{Incarnation, LeaderEpoch, NodeId, Offset, TopicId};

use super::*;
use crate::{ChunkEntry, ChunkId, ClusterSettings, Command, PendingChunks};

const ID: PartitionId = PartitionId(0);

/// Carries out a command. The command, its record and the new image must survive their encodings.
fn run(image: &mut MetadataImage, command: Command) -> Result<(), MetadataError> {
    let mut bytes = Vec::new();
    command.write(&mut bytes);
    assert_eq!(Reader::new("proposal", &bytes).read::<Command>("command").ok().as_ref(), Some(&command));

    image.apply(&Record::decode(&image.propose(command)?.encode())?)?;
    image.assert_invariants();
    assert_eq!(MetadataImage::decode_snapshot(&image.encode_snapshot())?, *image);
    Ok(())
}

fn start(incarnation: u64) -> Command {
    Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(incarnation), shards: 1 }
}

fn alter(configs: &[(&str, &str)]) -> Command {
    let configs = configs.iter().map(|(key, value)| (key.to_string(), Some(value.to_string()))).collect();
    Command::AlterTopic { name: "t".to_owned(), partitions: None, configs }
}

fn change(step: TierStep) -> Command {
    Command::ChangeTiers { changes: vec![TierChange { partition: ID, first_epoch: LeaderEpoch(0), step }] }
}

/// Returns a chunk of 100 bytes whose id is its end.
fn chunk(base: u64, end: u64) -> ChunkEntry {
    ChunkEntry {
        id: ChunkId(end.into()),
        base: Offset(base),
        end: Offset(end),
        bytes: 110,
        footer_position: 100,
        max_timestamp: 7,
        uploaded_ms: 8,
        last_epoch: LeaderEpoch(9),
    }
}

fn extend(seen: Option<u128>, base: u64, end: u64) -> Command {
    change(TierStep::Extend { seen: seen.map(ChunkId), base: Offset(base), newest: chunk(base, end), bytes: 100 })
}

/// Returns an image whose only tier has the offsets 5 to 10.
fn tiered() -> MetadataImage {
    let configs = vec![("remote.storage.enable".to_owned(), "true".to_owned())];
    let create = Command::CreateTopic {
        name: "t".into(),
        topic_id: TopicId(1),
        partitions: 1,
        replication_factor: 1,
        configs,
        holder: Holder::UNKNOWN,
    };
    let mut image = MetadataImage::new();
    for command in [start(1), create, extend(None, 5, 10)] {
        run(&mut image, command).expect("legal");
    }
    image
}

#[test]
fn a_tier_takes_only_the_steps_that_were_made_for_its_state() {
    let delete = |start| change(TierStep::Delete { start: Offset(start) });
    let expire = |seen, start| change(TierStep::Expire { seen: ChunkId(seen), start: Offset(start), bytes: 40 });
    let switch_off = || alter(&[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")]);
    let configs = vec![("log.cleanup.policy".to_owned(), Some("compact".to_owned()))];
    let compact = || Command::AlterCluster { configs: configs.clone() };
    let discard = || change(TierStep::Discard { seen: ChunkId(10) });
    let unchanged = (0, 5..10, 100);
    for (commands, expected) in [
        (vec![extend(Some(10), 10, 20), extend(Some(10), 10, 20)], (0, 5..20, 200)),
        (vec![extend(Some(9), 10, 20), extend(None, 10, 20), extend(Some(10), 11, 20)], unchanged.clone()),
        (vec![start(2), extend(Some(10), 10, 20), delete(7)], unchanged.clone()),
        (vec![expire(9, 7), delete(3), discard()], unchanged.clone()),
        (vec![compact(), extend(Some(10), 10, 20)], unchanged),
        (vec![expire(10, 7)], (0, 7..10, 40)),
        (vec![delete(7), extend(Some(10), 10, 20)], (0, 7..20, 200)),
        (vec![delete(12), extend(Some(10), 10, 20), extend(None, 10, 20)], (0, 12..12, 0)),
        (vec![delete(12), extend(None, 15, 20)], (0, 15..20, 100)),
        (vec![switch_off(), extend(None, 5, 10)], (1, 5..5, 0)),
        (vec![compact(), discard()], (1, 5..5, 0)),
        (vec![Command::DeleteTopic { name: "t".to_owned() }, delete(7)], (0, 0..0, 0)),
    ] {
        let mut image = tiered();
        commands.iter().for_each(|command| run(&mut image, command.clone()).expect("legal"));
        let tier = image.tier_or_default(ID);
        assert_eq!((tier.generation, tier.start.0..tier.end.0, tier.bytes), expected, "{commands:?}");
    }
}

#[test]
fn settings_that_would_lose_tiered_records_are_refused_while_there_are_some() {
    for setting in [("remote.storage.enable", "false"), ("cleanup.policy", "compact,delete")] {
        let mut image = tiered();
        assert!(matches!(run(&mut image, alter(&[setting])), Err(MetadataError::InvalidConfig { .. })));
        run(&mut image, change(TierStep::Delete { start: Offset(10) })).expect("legal");
        assert_eq!(run(&mut image, alter(&[setting])), Ok(()));
    }
}

#[test]
fn pending_chunks_continue_behind_a_late_command_and_give_way_to_another_leader() {
    let mut image = tiered();
    let mut pending = PendingChunks::new(ID, LeaderEpoch(0), Some(ChunkId(10)));
    let mut report = |image: &MetadataImage, chunk| {
        pending.push(chunk);
        Command::ChangeTiers { changes: Vec::from_iter(pending.follow(image)) }
    };
    for command in [report(&image, chunk(10, 20)), report(&image, chunk(20, 30))] {
        run(&mut image, command).expect("legal");
    }

    let command = report(&image, chunk(30, 40));
    run(&mut image, command).expect("legal");
    assert_eq!(image.tier(ID).map(|tier| (tier.end, tier.bytes)), Some((Offset(40), 400)));

    run(&mut image, extend(Some(40), 40, 45)).expect("legal");
    assert_eq!(report(&image, chunk(40, 50)), Command::ChangeTiers { changes: Vec::new() });
}

#[test]
fn local_retention_counts_only_with_a_bucket_and_warns_without_one() {
    let mut image = tiered();
    run(&mut image, alter(&[("local.retention.bytes", "2MiB")])).expect("legal");
    for (has_bucket, expected) in [(true, (Some(604_800_000), 2 << 20, 0)), (false, (None, 1 << 30, 2))] {
        image.set_node_settings(ClusterSettings::of_topics(TopicConfig::default().with_bucket(has_bucket)));
        let topic = image.topic_named("t").expect("created");
        let rules = topic.config.rules();
        let local_ms = rules.local_retention().and_then(|local| local.ms);
        assert_eq!((local_ms, rules.segment_bytes_max(), topic.warnings().len()), expected);
    }
}

#[test]
fn a_record_of_tiers_has_the_golden_bytes_and_no_flipped_bit_breaks_an_image() {
    const GOLDEN: &str = "0200 15 01000000 0000000000000000 00000000 0500000000000000 0a00000000000000 \
        6400000000000000 01 0a000000000000000000000000000000 0500000000000000 0a00000000000000 6e000000 64000000 \
        0700000000000000 0800000000000000 09000000";
    let image = tiered();
    let record = Record::TiersChanged { tiers: vec![(ID, image.tier_or_default(ID))] };
    assert_eq!(String::from_iter(record.encode().iter().map(|byte| format!("{byte:02x}"))), GOLDEN.replace(' ', ""));

    let snapshot = image.encode_snapshot();
    for bit in 0..8 * snapshot.len() {
        let mut damaged = snapshot.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        MetadataImage::decode_snapshot(&damaged).iter().for_each(MetadataImage::assert_invariants);
    }
}
