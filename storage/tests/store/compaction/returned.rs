//! Rule J6: compaction removes the files that it has replaced only later, and the partition may return meanwhile.

use ouzel_protocol::MetadataVersion;
use ouzel_storage::AssignmentEpoch;
use ouzel_storage::format::assignment_epoch::partition_dir;

use super::*;

#[test]
fn the_replaced_segments_of_an_earlier_assignment_take_no_file_of_a_later_one() {
    async fn scenario(shard: Shard, assignment_epoch: AssignmentEpoch) {
        let node = Node::new(&shard, PathBuf::from("/data"), &World::new(1));
        let store = node.start().await;
        let fill = async || {
            for _ in 0..20 {
                node.append(&store).await;
            }
            store.prepare_shard_transfer(&[PARTITION]).await.expect("written");
        };
        fill().await;
        // The removal waits only if checkpoints are large.
        (2..8_000).for_each(|id| store.open_partition(PartitionId(id), partition_config()));
        store.adopt(Vec::new()).await.expect("a checkpoint is written");
        store.compact(PARTITION, ALL).await.expect("compacted");
        let has_first_segment = async |assignment_epoch: AssignmentEpoch| {
            let files =
                shard.fs().read_dir(&partition_dir(&node.data_dir, PARTITION, assignment_epoch.arrival())).await;
            files.expect("listed").iter().any(|file| file.name == "0000000000000000.segment")
        };
        assert!(
            store.stats().compacted_bytes > 0 && has_first_segment(AssignmentEpoch::FIRST).await,
            "no removal waits"
        );

        store.drop_partition(PARTITION, Proof::Moved).await.expect("dropped");
        store.begin_assignment(PARTITION, assignment_epoch, partition_config()).await.expect("begun");
        fill().await;
        store.remove_replaced().await.expect("removed");
        assert!(has_first_segment(assignment_epoch).await);
    }
    for assignment_epoch in [AssignmentEpoch::FIRST, AssignmentEpoch::arriving_at(MetadataVersion(9))] {
        assert!(matches!(run_sim(1, SimDisk::new(1), |shard| scenario(shard, assignment_epoch)), SimOutcome::Done(())));
    }
}
