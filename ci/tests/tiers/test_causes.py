"""When tiered records cannot be read, the command line and the HTTP API say why."""

import json
import pathlib
import subprocess
import threading

from harness import nodes
from harness.tiered_topic import WITHIN_S, TieredTopic, eventually, quick_settings

UNAVAILABLE, MISSING, DAMAGED = "the bucket is unavailable", "is missing from the bucket", "in the bucket is damaged"


def only_in_bucket(testbed, broker):
    """Creates the topic `t` with one replica, and waits until its records have left the disk. Returns its first chunk."""
    topic = TieredTopic(broker, {"remote.storage.enable": "true", "local.retention.ms": 100})
    topic.produce(0.1)
    topic.wait_until_tiered(local_mib=0)
    return min(pathlib.Path(testbed.path("bucket")).glob("*/chunks/*/*"))


def page(node, query="offset=0"):
    return json.loads(node.get(f"/api/v1/topics/t/partitions/0/records?{query}")[1])


def consume(request, node, *flags):
    """Starts a consumer of one record. It is killed after a while, so that reading its output cannot hang."""
    process = subprocess.Popen(
        [node.binary, "consume", "t", "--count", "1", "--bootstrap", node.native, *flags],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    timer = threading.Timer(WITHIN_S, process.kill)
    timer.start()
    for cleanup in process.communicate, process.kill, timer.cancel:
        request.addfinalizer(cleanup)
    return process


def test_consumers_name_an_outage_of_the_bucket_and_continue_after_it(request, testbed):
    node = testbed.ouzel(shards=2, settings=quick_settings(testbed))
    only_in_bucket(testbed, node)
    node.run("group", "alter", "workers", "--config", "share.auto.offset.reset=earliest")
    away = pathlib.Path(testbed.path("bucket")).rename(testbed.path("away"))

    modes = ["--from", "earliest"], ["--from", "earliest", "--group", "readers"], ["--queue", "workers"]
    consumers = [consume(request, node, *flags) for flags in modes]
    for consumer in consumers:
        assert any(UNAVAILABLE in line for line in consumer.stderr), consumer.args
    # The second lookup fails without trying the bucket again.
    for query in "offset=0", "timestamp=0":
        why = page(node, query)["why"]
        assert UNAVAILABLE in why and str(testbed.path("bucket")) not in why

    def read_to_the_end():
        done = subprocess.run(
            [node.binary, "consume", "t", "-e", "-q", "--timeout-ms", "2000", "-b", node.native],
            capture_output=True,
            text=True,
        )
        assert done.returncode == 1, "a timeout must not look like an empty topic"
        return done.stderr

    # On a busy machine, the timeout can expire before the broker has reported the cause.
    assert eventually(lambda: UNAVAILABLE in read_to_the_end())

    away.rename(testbed.path("bucket"))
    assert [int(consumer.stdout.read()) for consumer in consumers] == [0, 0, 0]


def test_the_console_of_any_node_names_a_bad_chunk_and_reads_a_good_one(testbed):
    cluster = testbed.cluster(settings=quick_settings(testbed))
    chunk = only_in_bucket(testbed, cluster)
    intact = chunk.read_bytes()

    for spoil, cause in (chunk.unlink, MISSING), (lambda: chunk.write_bytes(intact[:-1]), DAMAGED):
        spoil()
        for node in cluster.nodes:
            assert cause in page(node)["why"]
    chunk.write_bytes(intact)
    assert [page(node)["records"][0]["offset"] for node in cluster.nodes] == [0, 0, 0]


def test_the_status_reports_a_bad_chunk_that_a_verification_found(testbed):
    node = testbed.ouzel(shards=2, settings=quick_settings(testbed))
    chunk = only_in_bucket(testbed, node)
    # The audit after a start could find a missing chunk by itself, but it cannot see a flipped byte.
    intact = chunk.read_bytes()
    chunk.write_bytes(intact[:7] + b"\1" + intact[8:])

    assert nodes.Node.ask(node, "verify", "--remote", within_s=WITHIN_S)[0] == 1
    code, output = nodes.Node.ask(node, "status", within_s=WITHIN_S)
    assert code == 1 and chunk.name in output, output
