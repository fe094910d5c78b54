"""The modes of the files in the data directories of a cluster."""
import contextlib
import json
import os
import re
import subprocess

from harness import nodes
from harness.results import until

SETTINGS = {"journal.bytes.max": "32MiB", "log.retention.check.interval.ms": 100}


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


def of_a_cluster(checks, binary, directory, shards):
    umask = os.umask(0)
    try:
        with nodes.Cluster(binary, directory, 3, shards=shards, settings=SETTINGS) as cluster:
            use(checks, cluster)
            cluster.stop()
            cluster.start()
            for node in cluster.nodes:
                checks.equal(f"nothing of node {node.id} is shared, with the umask 0", shared([node.data, *paths(node.data)]), [])
            older_directory(checks, cluster.nodes[0])
    finally:
        os.umask(umask)


def use(checks, cluster):
    """Makes a group commit, and has a topic compacted."""
    configs = ["cleanup.policy=compact", "segment.bytes=1048576", "min.cleanable.dirty.ratio=0.1"]
    cluster.run("topic", "create", "t", "--partitions", 1, *[f"--config={config}" for config in configs])
    cluster.run("produce", "t", "--key-separator", ":", lines=f"key:{'x' * 100_000}\n" * 40)
    cluster.run("consume", "t", "--group", "g", "--from", "earliest", "--count", 1)

    def is_compacted():
        return all(re.search(r"^ouzel_compactions_total\S* [1-9]", node.get("/metrics")[1], re.MULTILINE) for node in cluster.nodes)
    checks.check(until(True, is_compacted), "a topic is compacted")


def older_directory(checks, node):
    """Gives a data directory the modes of an older version."""
    node.stop()
    notes = os.path.join(node.data, "notes")
    with open(notes, "w"):
        subprocess.run(["chmod", "-R", "u=rwX,go=rX", node.data], check=True)
    checks.equal("ouzel doctor finds the files of an older version", privacy_finding(node), ["wanting"])
    node.start()
    checks.equal("a start makes only its own files private", shared([node.data, *paths(node.data)]), [node.data, notes])
    with open(node.log) as log:
        checks.check("the files are private now" in log.read(), "and says so")
    checks.equal("ouzel doctor agrees", privacy_finding(node), ["good"])
