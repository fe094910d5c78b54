"""The modes of the files in the data directories of a cluster."""

import contextlib
import json
import os
import re
import subprocess

from harness.results import until

from .shards import with_shards

SETTINGS = {"journal.bytes.max": "32MiB", "log.retention.check.interval.ms": 100}


@with_shards(short=[1], full=[2])
def test_the_files_of_a_node_are_private_with_any_umask(testbed, shards):
    umask = os.umask(0)
    testbed.callback(os.umask, umask)
    cluster = testbed.cluster(shards=shards, settings=SETTINGS)

    use(cluster)
    cluster.stop()
    cluster.start()

    for node in cluster.nodes:
        assert shared([node.data, *paths(node.data)]) == []
    check_older_directory(cluster.nodes[0])


def use(cluster):
    """Makes a group commit, and has a topic compacted."""
    configs = ["cleanup.policy=compact", "segment.bytes=1048576", "min.cleanable.dirty.ratio=0.1"]
    cluster.run("topic", "create", "t", "--partitions", 1, *[f"--config={config}" for config in configs])
    cluster.run("produce", "t", "--key-separator", ":", lines=f"key:{'x' * 100_000}\n" * 40)
    cluster.run("consume", "t", "--group", "g", "--from", "earliest", "--count", 1)

    def is_compacted():
        return all(
            re.search(r"^ouzel_compactions_total\S* [1-9]", node.get("/metrics")[1], re.MULTILINE)
            for node in cluster.nodes
        )

    assert until(True, is_compacted)


def check_older_directory(node):
    """Gives a data directory the modes of a careless copy. A start must make only the node's own files private."""
    node.stop()
    notes = os.path.join(node.data, "notes")
    with open(notes, "w"):
        subprocess.run(["chmod", "-R", "u=rwX,go=rX", node.data], check=True)
    assert privacy_finding(node) == ["warning"]

    node.start()
    assert shared([node.data, *paths(node.data)]) == [node.data, notes]
    with open(node.log) as log:
        assert "the files are private now" in log.read()
    assert privacy_finding(node) == ["good"]


def paths(top):
    return [os.path.join(directory, name) for directory, below, files in os.walk(top) for name in below + files]


def shared(found):
    """Returns the paths that other users have access to. A running node may have removed some of them."""
    modes = {}
    for path in found:
        with contextlib.suppress(FileNotFoundError):
            modes[path] = os.stat(path).st_mode
    return [path for path, mode in modes.items() if mode & 0o077]


def privacy_finding(node):
    report = subprocess.run([node.binary, "doctor", "--json", "--data-dir", node.data], capture_output=True).stdout
    return [finding["state"] for finding in json.loads(report)["findings"] if finding["check"] == "privacy"]
