"""The replication factor is lowered while the replica that stays has lost a file."""

import glob
import os

from harness import wire
from harness.tiered_topic import MIB, TieredTopic, eventually


def test_a_removed_segment_is_copied_again_before_the_other_replicas_are_deleted(testbed):
    cluster = testbed.cluster()
    topic = TieredTopic(cluster, {"segment.bytes": MIB}, replicas=3, batch_record_count=50)
    topic.produce(4)

    # The node has the file open and has not synced it yet, so no read notices that it is gone.
    stayer = cluster.nodes[0]
    assert eventually(lambda: len(segments(stayer)) >= 3)
    os.remove(segments(stayer)[1])

    with wire.Client(cluster.bootstrap) as client:
        client.reassign("t", [[stayer.id]])
    assert eventually(lambda: cluster.replicas_of("t") == [[stayer.id]] and not cluster.moving())
    stayer.end(is_clean=True)
    cluster.start()
    topic.check()


def segments(node):
    return sorted(glob.glob(f"{node.data}/partitions/*/*.segment"))
