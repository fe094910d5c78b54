//! Tests of the backup object's bytes.

use ouzel_broker_core::Command;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::peer::Piece;
use ouzel_protocol::{Incarnation, LeaderEpoch, NodeId, Offset, TopicId};

use super::*;
use crate::sample_cluster::SampleCluster;

const ID: PartitionId = PartitionId(0);

/// Returns the image of a node with one partition, whose security is enforced.
fn image() -> MetadataImage {
    let mut image = MetadataImage::new();
    let name = "orders".to_owned();
    for command in [
        Command::NameCluster { cluster_id: ClusterId(7) },
        Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(1), shards: 1 },
        Command::CreateTopic {
            name,
            topic_id: TopicId(9),
            partitions: 1,
            replication_factor: 1,
            configs: Vec::new(),
            holder: Holder::UNKNOWN,
        },
    ] {
        let record = image.propose(command).unwrap();
        image.apply(&record).unwrap();
    }
    let mut access = Vec::new();
    vec![AccessChange::Enforce].write(&mut access);
    image.join_access(&access).unwrap()
}

fn sample(token: Option<&Token>) -> Backup {
    let piece = |(from, end)| Piece { pack: PackId(3), position: 8, bytes: 100, checksum: 0xcc, from, end };
    let pieces = [(Offset(0), Offset(4)), (Offset(4), Offset(9))].map(piece).to_vec();
    let from = Offset(2);
    let leader_epoch = LeaderEpoch(5);
    let partition =
        PartitionBackup { start: from, from, end: Offset(9), leader_epoch, coverage: Coverage::Overtaken, pieces };
    let label = BackupLabel { number: 3, time_ms: 0x1122, expires_ms: 0x3344 };
    Backup::new(label, &image(), BTreeMap::from([(ID, partition)]), 2, token)
}

#[test]
fn a_backup_has_the_golden_bytes_and_reads_back() {
    const HEAD: &str = "4f5a4241434b 0100 07000000000000000000000000000000 0300000000000000 2211000000000000 \
        4433000000000000 0000000000000000 01000000 01000000 c800000000000000 0000000000000000 \
        01000000 00000000 02000000";
    const TAIL: &str = "01000000 0000000000000000 0200000000000000 0200000000000000 0900000000000000 05000000 02 \
        02000000 03000000000000000000000000000000 08000000 64000000 cc000000 0000000000000000 0400000000000000 \
        03000000000000000000000000000000 08000000 64000000 cc000000 0400000000000000 0900000000000000 \
        05000000 01000000 01";

    let backup = sample(None);
    let bytes = backup.encode();
    let hex = Vec::from_iter(without_checksum(&bytes).unwrap().iter().map(|byte| format!("{byte:02x}"))).concat();
    assert!(hex.starts_with(&HEAD.replace(' ', "")) && hex.ends_with(&TAIL.replace(' ', "")), "{hex}");
    assert_eq!(BackupHeader::decode(&bytes[..BackupHeader::BYTES]).as_ref(), Ok(&backup.header));
    assert_eq!(backup.image_with_access(&[]), Ok(image()));
    assert_eq!(Backup::decode(&bytes), Ok(backup));
}

/// Returns the bytes of a backup with a change, and with the checksums that hide it.
fn forged(bytes: &[u8], at: usize, replacement: &[u8]) -> Vec<u8> {
    let mut forged = bytes[..bytes.len() - 4].to_vec();
    forged[at..].iter_mut().zip(replacement).for_each(|(byte, new)| *byte = *new);

    let (header, checksum) = forged[..BackupHeader::BYTES].split_at_mut(BackupHeader::BYTES - 4);
    checksum.copy_from_slice(&crc32c(header).to_le_bytes());
    crc32c(&forged).write(&mut forged);
    forged
}

#[test]
fn any_damage_is_noticed_and_the_token_notices_any_forgery() {
    let tokens = [Token::generate()];
    let bytes = sample(Some(&tokens[0])).encode();
    for at in 0..bytes.len() {
        assert!(Backup::decode(&bytes[..at]).is_err(), "cut at {at}");
        for bit in 0..8 {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << bit;
            assert!(Backup::decode(&damaged).is_err(), "bit {bit} of byte {at}");
        }
    }

    for (at, bit) in (0..bytes.len() - 4).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
        let forged = forged(&bytes, at, &[bytes[at] ^ 1 << bit]);
        let is_accepted = Backup::decode(&forged).is_ok_and(|backup| backup.authenticate(&tokens).is_ok());
        assert_eq!(is_accepted, forged == bytes, "bit {bit} of byte {at}");
    }
}

#[test]
fn no_extreme_value_in_a_backup_breaks_the_metadata_of_the_restored_cluster() {
    let bytes = sample(None).encode();
    let wide = [u64::MAX, u64::MAX - 1, i64::MAX as u64, 1 << 63, 1 << 62, (1 << 62) - 1, 0]
        .map(|value| value.to_le_bytes().to_vec());
    let narrow = [u32::MAX, i32::MAX as u32, 0].map(|value| value.to_le_bytes().to_vec());
    for at in 0..bytes.len() - 4 {
        for value in wide.iter().chain(&narrow) {
            let Ok(backup) = Backup::decode(&forged(&bytes, at, value)) else { continue };
            let Ok(image) = backup.image_with_access(&[]) else { continue };
            let Ok(mut restored) = backup.restored_image(&image, ClusterId(8), NodeId(0)) else { continue };

            let start = Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(2), shards: 1 };
            restored.apply(&restored.propose(start).unwrap()).unwrap();
            assert!(MetadataImage::decode_snapshot(&restored.encode_snapshot()).is_ok(), "{value:?} at byte {at}");
        }
    }
}

#[test]
fn a_backup_that_lacks_offsets_is_refused() {
    let changes: [fn(&mut PartitionBackup); 4] = [
        |partition| _ = partition.pieces.remove(0),
        |partition| _ = partition.pieces.remove(1),
        |partition| partition.pieces[1].from = Offset(5),
        |partition| partition.start = Offset(1),
    ];
    for change in changes {
        let mut backup = sample(None);
        change(backup.partitions.get_mut(&ID).unwrap());
        assert_eq!(Backup::decode(&backup.encode()), Err(BackupError::Incomplete { partition: ID }));
    }
}

#[test]
fn only_the_token_gives_the_users_and_acls() {
    let tokens = [Token::generate(), Token::generate()];
    let mut backup = Backup::decode(&sample(Some(&tokens[1])).encode()).unwrap();
    assert_ne!(backup.image, image());
    assert_eq!(backup.image_with_access(&tokens), Ok(image()));
    let fingerprint = tokens[1].fingerprint();
    assert_eq!(backup.image_with_access(&tokens[..1]), Err(BackupError::NeedsToken { fingerprint }));

    backup.partitions.get_mut(&ID).unwrap().pieces[0].pack = PackId(4);
    let backup = Backup::decode(&backup.encode()).unwrap();
    assert_eq!(backup.image_with_access(&tokens), Err(BackupError::Forged));
    assert_eq!(backup.image_without_access(&tokens), Err(BackupError::Forged));
}

#[test]
fn a_token_rejects_unprotected_users_and_a_restore_without_users_still_enforces_security() {
    let tokens = [Token::generate()];
    assert_eq!(sample(None).image_with_access(&tokens), Err(BackupError::Unprotected));
    assert_eq!(sample(None).image_without_access(&tokens), Ok(image()));
    assert_eq!(sample(Some(&tokens[0])).image_without_access(&[]), Ok(image()));
}

#[test]
fn an_unavailable_partition_keeps_its_tier_and_the_pieces_that_continue_it() {
    // The previous backup has a tier up to offset 10, and one offset in each of three packs.
    for (tier_end, deleted_end, expected) in
        [(10, 0, (0, 13, 3)), (12, 5, (5, 13, 1)), (20, 0, (0, 20, 0)), (10, 11, (11, 13, 2))]
    {
        let mut cluster = SampleCluster::new();
        cluster.extend(10);
        let mut backup = cluster.backup(7, &[1, 2, 3]);
        if tier_end > 10 {
            cluster.extend(tier_end);
        }
        cluster.delete_records(deleted_end);

        for _ in 0..2 {
            let carried = PartitionBackup::carried_over(ID, &cluster.image, Some(&backup));
            assert_eq!((carried.start.0, carried.end.0, carried.pieces.len()), expected);
            assert_eq!(carried.coverage, Coverage::Stale { since_ms: Some(7) });
            backup = Backup::new(BackupLabel::default(), &cluster.image, BTreeMap::from([(ID, carried)]), 0, None);
            assert_eq!((backup.check(), backup.header.omissions.stale_count), (Ok(()), 1));
        }
    }
}
