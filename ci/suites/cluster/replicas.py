"""The last checks of ci/cluster: the replicas of a partition are equal, and the files of each node are undamaged."""
import hashlib
import subprocess

from harness import wire
from suites.cluster.faults import produce_elsewhere


def compare(cluster, ends, results):
    """Reads each partition from each node. `ends` is (topic, partition) -> the offset after the streams' records."""
    found = []
    for node in cluster.nodes:
        make_leader(cluster, node, ends)
        with wire.Client(node.bootstrap) as client:
            found.append({place: digest(client, *place, end) for place, end in ends.items()})
        cluster.start()
    unequal = [place for place in ends if len({digests[place] for digests in found}) > 1]
    results.equal(f"the replicas of {len(ends)} partitions have the same bytes", unequal, [])


def make_leader(cluster, node, places):
    """Makes a node lead these partitions: one of the other two nodes misses a record, and then the second one ends."""
    behind, ended = (other for other in cluster.nodes if other is not node)
    behind.kill()
    for topic, partition in places:
        produce_elsewhere(cluster, behind, partition, topic)
    ended.kill()
    behind.start()
    for topic, partition in places:
        produce_elsewhere(cluster, ended, partition, topic)


def digest(client, topic, partition, end):
    """Returns a hash of the batches before an offset."""
    hashed, offset = hashlib.sha256(), 0
    while offset < end:
        error, _, records = client.fetch(topic, partition, offset)
        if error or not records:
            raise RuntimeError(f"a replica of {topic}/{partition} returns no records at offset {offset} of {end}: error {error}")
        for base, next_offset, batch in wire.batches(records):
            offset = next_offset
            if base < end:
                hashed.update(batch)
    return hashed.digest()


def verify_files(cluster, results):
    results.check(cluster.stop(), "all nodes stop with exit code 0")
    for node in cluster.nodes:
        done = subprocess.run([node.binary, "inspect", node.data, "--verify"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        if not results.check(done.returncode == 0, f"node {node.id}: ouzel inspect --verify finds no damage"):
            print(done.stdout[-3000:])
