//! Rule J6: compaction removes the files that it has replaced only later, and the partition may return meanwhile.

use ouzel_protocol::MetadataVersion;
use ouzel_storage::Stay;
use ouzel_storage::format::stay::partition_dir;

use super::*;

#[test]
fn the_replaced_segments_of_an_earlier_stay_take_no_file_of_a_later_one() {
    async fn scenario(shard: Shard, stay: Stay) {
        let node = Node::new(&shard, PathBuf::from("/data"), &World::new(1));
        let store = node.start().await;
        let fill = async || {
            for _ in 0..20 {
                node.append(&store).await;
            }
            store.prepare_handover(&[PARTITION]).await.expect("written");
        };
        fill().await;
        // The removal waits only if checkpoints are large.
        (2..8_000).for_each(|id| store.open_partition(PartitionId(id), partition_config()));
        store.adopt(Vec::new()).await.expect("a checkpoint is written");
        store.compact(PARTITION, ALL).await.expect("compacted");
        let has_first_segment = async |stay: Stay| {
            let files = shard.fs().read_dir(&partition_dir(&node.data_dir, PARTITION, stay.arrival())).await;
            files.expect("listed").iter().any(|file| file.name == "0000000000000000.segment")
        };
        assert!(store.stats().compacted_bytes > 0 && has_first_segment(Stay::FIRST).await, "no removal waits");

        store.drop_partition(PARTITION, Proof::Moved).await.expect("dropped");
        store.begin_stay(PARTITION, stay, partition_config()).await.expect("begun");
        fill().await;
        store.remove_replaced().await.expect("removed");
        assert!(has_first_segment(stay).await);
    }
    for stay in [Stay::FIRST, Stay::arriving_at(MetadataVersion(9))] {
        assert!(matches!(run_sim(1, SimDisk::new(1), |shard| scenario(shard, stay)), SimOutcome::Done(())));
    }
}
