"""One user runs all known attacks at once against three nodes, and another user's exactly-once pipeline goes on."""

import concurrent.futures
import contextlib
import itertools
import re
import time

import pytest

from harness import connections, queues
from harness.results import until
from harness.transactions.client import OF_GROUP, Client
from tests.security import attacks, costly
from tests.security.attacks import PREFIX, USER, VICTIM
from tests.security.pipeline import Pipeline

pytestmark = [pytest.mark.slow, pytest.mark.timed]

MEMORY_BYTES = 512 << 20
SETTINGS = {"memory.bytes.max": MEMORY_BYTES, "connections.max": 200, "group.initial.rebalance.delay.ms": 0}
# These tables would take minutes to fill beside the other attacks.
FILLED_FIRST = {
    "group_memory": attacks.fill_groups,
    "member_memory": attacks.fill_members,
    "transaction_memory": attacks.fill_transactional_ids,
    "topic_memory": attacks.fill_topics,
}
ATTACK_S, LONG_ATTACK_S, HONEST_S = 90, 300, 30
STEP_PAUSE_S, NEWCOMER_PAUSE_S = 0.05, 10
WITHIN_S = 60
# The part of a core that a node uses at most after the attack.
CALM_LOAD = 0.1


@pytest.fixture
def cluster(deployment):
    return start_cluster(deployment, "attacked")


def start_cluster(deployment, name):
    cluster = deployment.cluster(name=name, settings=SETTINGS)
    for user, prefix in ((USER, PREFIX), (VICTIM, VICTIM)):
        deployment.create_user(cluster, user)
        cluster.run(
            "acl",
            "add",
            "--user",
            user,
            "--preset",
            "producer",
            "--topic-prefix",
            prefix,
            "--transactional-id-prefix",
            prefix,
        )
        cluster.run(
            "acl", "add", "--user", user, "--preset", "consumer", "--topic-prefix", prefix, "--group-prefix", prefix
        )
        with connections.log_in(cluster.nodes[0]) as admin:
            admin.grant(connections.acl(user, "AlterConfigs", "Group", prefix, connections.PREFIXED))
    cluster.run("quota", "set", "--user", USER, "--client-id", attacks.THROTTLED, "--produce", "50KiB")
    return cluster


@pytest.fixture
def scope(cluster):
    # Beside full tables, a node would refuse a larger batch before it compresses anything.
    scope = costly.Scope(PREFIX, partition_count=100, row_count_max=90_000, unpacked_bytes_max=15 << 20)
    with connections.log_in(cluster.nodes[-1], USER) as connection:
        scope.create_topics(connection)
        connection.request("FindCoordinator", 3, Key=PREFIX + "group")

    def has_producer(node):
        with connections.log_in(node, USER) as connection:
            return scope.init_producer(connection)

    assert until(True, lambda: any(map(has_producer, cluster.nodes)), WITHIN_S)

    with client_of(cluster, USER) as client:
        topics = [
            {
                "TopicName": PREFIX + "wide",
                "Partitions": [{"PartitionIndex": index} for index in range(scope.partition_count)],
            }
        ]
        for group in attacks.HOARDING_GROUPS:
            client.must(client.coordinator(group, OF_GROUP), "AlterShareGroupOffsets", 0, GroupId=group, Topics=topics)

    cluster.wait_until_whole()
    cluster.wait_for_preferred_leaders()
    return scope


def test_a_hostile_user_does_not_hurt_the_pipeline_of_another(testbed, deployment, cluster, scope, options):
    settings = deployment.librdkafka(cluster, VICTIM)
    leaders = leaders_and_terms(cluster)
    seconds = LONG_ATTACK_S if options.long else ATTACK_S

    fill_tables(testbed, cluster, scope)
    bytes_before = received_bytes(cluster)

    attacker = testbed.start(attacks.Attacker(cluster.nodes, scope, attacks.ALL))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        newcomers = pool.submit(start_pipelines, settings, seconds)
        attacked = run_pipeline(f"{VICTIM}-attacked", settings, seconds)
    print(f"{newcomers.result()} new pipelines; steps of the attacks: {attacker.step_counts()}")
    run_queue(cluster, f"{VICTIM}-queue")

    assert all(attacker.step_counts().values())
    assert "connections" in refusing_tables(cluster)

    cluster.run("user", "delete", USER)
    attacker.process.join(WITHIN_S)
    assert attacker.process.exitcode == 0
    assert until(True, lambda: highest_load(cluster) < CALM_LOAD, WITHIN_S)

    peaks = [node.memory_bytes("VmHWM") for node in cluster.nodes]
    print(f"peaks of resident memory: {[peak >> 20 for peak in peaks]} MiB")
    print(f"under attack: median {attacked.latency_ms(0.5)} ms, p99 {attacked.latency_ms(0.99)} ms")
    assert leaders.items() <= leaders_and_terms(cluster).items()
    assert max(peaks) <= MEMORY_BYTES

    if options.long:
        bytes_per_s = (received_bytes(cluster) - bytes_before) // seconds
        cluster.stop()
        report_honest_load(deployment, bytes_per_s, attacked)


def fill_tables(testbed, cluster, scope):
    attacker = testbed.start(attacks.Attacker(cluster.nodes, scope, [*FILLED_FIRST.values()] * 3))
    assert until(set(), lambda: FILLED_FIRST.keys() - refusing_tables(cluster), 3 * WITHIN_S, 2) == set()
    attacker.kill()


def run_pipeline(name, settings, seconds):
    """Runs a new pipeline, and checks its errors and its output. Returns it."""
    end = time.monotonic() + seconds
    with Pipeline(name, settings) as pipeline:
        while time.monotonic() < end:
            pipeline.step()
            time.sleep(STEP_PAUSE_S)

    assert pipeline.errors == []
    assert pipeline.stored() == pipeline.sent
    return pipeline


def start_pipelines(settings, seconds):
    """Starts one pipeline after the other, each of which needs new entries in the full tables. Returns their number."""
    end = time.monotonic() + seconds
    for count in itertools.count(1):
        time.sleep(NEWCOMER_PAUSE_S)
        run_pipeline(f"{VICTIM}-{count}", settings, 0)
        if time.monotonic() + NEWCOMER_PAUSE_S > end:
            return count


def run_queue(cluster, name):
    """Finishes a job of a new queue, which needs new entries in the full tables."""
    with (
        client_of(cluster, VICTIM) as client,
        contextlib.closing(queues.Queue(client, client.create(name=name), name)) as queue,
    ):
        queue.start().add("job")
        session = queue.session()
        assert session.settle(session.take()) == [(0, 1, "job")]


def client_of(cluster, user):
    client, nodes = Client(cluster.bootstrap), {node.bootstrap: node for node in cluster.nodes}
    client.connect = lambda address: connections.log_in(nodes[address], user)
    return contextlib.closing(client)


def report_honest_load(deployment, bytes_per_s, attacked):
    """Prints the latency of a pipeline beside a producer that sends as many bytes as the attacker did."""
    # The attacked cluster still has full tables, which slow it down.
    cluster = start_cluster(deployment, "honest")
    settings = deployment.librdkafka(cluster, VICTIM)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        load = pool.submit(
            cluster.run,
            "bench",
            "produce",
            "--record-bytes",
            1000,
            "--rate",
            bytes_per_s // 1000,
            "--seconds",
            HONEST_S,
            within_s=HONEST_S + WITHIN_S,
        )
        honest = run_pipeline(f"{VICTIM}-honest", settings, HONEST_S)
    load.result()

    ratio = attacked.latency_ms(0.99) / honest.latency_ms(0.99)
    print(
        f"beside {bytes_per_s / 1e6:.1f} MB/s of honest load: median {honest.latency_ms(0.5)} ms, p99 {honest.latency_ms(0.99)} ms; "
        f"the p99 under attack is {ratio:.1f} times that"
    )


def leaders_and_terms(cluster):
    return {one["id"]: (one["leader"], one["term"]) for one in cluster.nodes[0].replica_sets()}


def metrics(cluster):
    return "".join(node.get("/metrics")[1] for node in cluster.nodes)


def refusing_tables(cluster):
    return set(re.findall(r'(?m)^ouzel_table_refusals_total\{table="(\w+)"\} [1-9]', metrics(cluster)))


def received_bytes(cluster):
    return sum(map(int, re.findall(r"(?m)^ouzel_network_received_bytes_total\S+ (\d+)$", metrics(cluster))))


def highest_load(cluster):
    """Returns the CPU seconds of the busiest node in the next second."""
    before = [node.cpu_s() for node in cluster.nodes]
    time.sleep(1)
    return max(node.cpu_s() - earlier for node, earlier in zip(cluster.nodes, before))
