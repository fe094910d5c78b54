"""No client decides how long a task keeps its shard, and work ends with its connection (rules T4 to T6)."""

import collections
import functools
import pathlib
import re
import time

import pytest

from harness import connections, schemas
from harness.connections import PREFIXED, Kafka, Native, acl
from harness.results import until
from harness.security import deployment as stages

from . import costly, costly_batches

pytestmark = pytest.mark.xdist_group("turns")

USER, PREFIX = "tenant", "own-"
# The longest turn that passes, in CPU time. docs/design/testing.md says why it is above the 10 ms of a stall.
TURN_MS_MAX = 50
DEBUG_TURN_MS_MAX = 1000
# A turn is as long as the shortest of up to this many measurements, each on a node of its own (docs/design/testing.md).
MEASUREMENT_COUNT_MAX = 3
WITHIN_S = 120
LOGIN_REQUEST_COUNT_MAX = 10

Turn = collections.namedtuple("Turn", "ms task request")


class MeasuredNode:
    """A secured node that logs every stall, with the memory for the largest requests."""

    def __init__(self, deployment, name):
        settings = {"memory.bytes.max": "1GiB", "group.initial.rebalance.delay.ms": 0}
        self.node = deployment.node(
            name, shards=2, settings=settings, extra=("--log-level", "info,ouzel_runtime=debug")
        )
        self.scope = costly.Scope(PREFIX)
        self.results = []

        add_user(self.node, USER)
        with connections.log_in(self.node, USER) as connection:
            self.scope.create_topics(connection)
            connection.request("FindCoordinator", 3, Key=PREFIX + "group")
            assert until(True, lambda: self.scope.init_producer(connection), WITHIN_S)

    def measure(self, history):
        """Sends the requests of those APIs that this node has not had. Returns the longest turns of the last API."""
        for requests, api in history[len(self.results) :]:
            with open(self.node.log, errors="replace") as log:
                log.read()
                self.results.append([longest_turn(self.node, log, request) for request in requests(api, self.scope)])
        return self.results[-1]


@pytest.fixture(scope="module")
def measured_node(module_testbed):
    """A function that returns the node with a number, and starts it if necessary."""
    deployment = module_testbed.enter_context(
        stages.Deployment(module_testbed.binary, module_testbed.directory, module_testbed.installed)
    )
    return functools.cache(lambda number: MeasuredNode(deployment, f"node-{number}"))


@pytest.fixture(scope="module")
def node(measured_node):
    return measured_node(0).node


@pytest.fixture(scope="module")
def long_turns(measured_node, module_testbed):
    """A function that sends the requests of an API, and returns the turns that exceed the limit on every node."""
    # ci/full tests the release binary with the other programs of the profile `dev`.
    is_debug = pathlib.Path(module_testbed.binary).parent.name == "debug"
    turn_ms_max = DEBUG_TURN_MS_MAX if is_debug else TURN_MS_MAX
    history = []

    def find(requests, api):
        history.append((requests, api))
        measurements = []
        for number in range(MEASUREMENT_COUNT_MAX):
            measurements.append(measured_node(number).measure(history))
            found = [turn for turn in map(min, zip(*measurements)) if turn.ms > turn_ms_max]
            if not found:
                break
        return found

    return find


def add_user(node, user):
    """Creates a user who may send every request. The node looks up ACLs for it, unlike for a superuser."""
    with connections.log_in(node) as admin:
        admin.add_users(user)
        admin.grant(
            acl(user, "All", "Cluster"),
            *(acl(user, "All", kind, PREFIX, PREFIXED) for kind in ("Topic", "Group", "TransactionalId")),
        )


def test_every_api_has_costly_requests(node):
    with connections.connect(node) as connection:
        assert set(connection.versions()) == set(costly.VERSIONS)
    assert set(costly.native_apis()) == set(costly.NATIVE)


@pytest.mark.parametrize("kind", [Kafka, Native])
def test_a_connection_gets_ten_requests_before_its_login(node, kind):
    with connections.connect(node, kind) as stranger, connections.log_in(node, kind=kind) as user:
        # The Hello of a native client counts.
        for _ in range(LOGIN_REQUEST_COUNT_MAX - (kind is Native)):
            stranger.expect("ApiVersions", 0)
        stranger.post("ApiVersions", 0)
        assert stranger.is_closed()

        for _ in range(2 * LOGIN_REQUEST_COUNT_MAX):
            user.expect("ApiVersions", 0)


@pytest.mark.parametrize("end", ["delete", pytest.param("close", marks=pytest.mark.slow)])
def test_work_ends_with_its_connection_or_its_user(node, end):
    add_user(node, end)
    # Compressing these batches takes minutes.
    partitions = [{"Records": costly_batches.two_letters(1 << 20, "lz4")}] * 500
    with connections.log_in(node, end) as connection:
        before = worker_s(node)
        connection.post("Produce", 9, Acks=-1, TopicData=[{"Name": PREFIX + "gzip", "PartitionData": partitions}])
        assert until(True, lambda: worker_s(node) > before, WITHIN_S)
        if end == "delete":
            node.run("user", "delete", end)
            assert connection.is_closed(15)

    def is_idle():
        before = worker_s(node)
        time.sleep(0.5)
        return worker_s(node) == before

    assert until(True, is_idle, 15)


def worker_s(node):
    """Returns the CPU time of the worker threads."""
    return sum(
        map(float, re.findall(r'(?m)^ouzel_thread_cpu_seconds_total\{thread="worker"\} (.+)$', node.get("/metrics")[1]))
    )


@pytest.mark.slow
@pytest.mark.parametrize("api", costly.NATIVE)
def test_the_costliest_native_requests_take_short_turns(long_turns, api):
    assert not long_turns(costly.of_native, api)


@pytest.mark.slow
@pytest.mark.parametrize("api", costly.VERSIONS)
def test_the_costliest_requests_take_short_turns(long_turns, api):
    assert not long_turns(costly.of_kafka, api)


def test_the_log_has_each_stall_that_the_metrics_count(node):
    counted = sum(map(int, re.findall(r"(?m)^ouzel_shard_stalls_total\S+ (\d+)$", node.get("/metrics")[1])))
    assert len(stalls(node.logged())) >= counted
    assert node.metric("ouzel_shard_longest_turn_seconds") > 0


def longest_turn(node, log, request):
    """Sends a request, which must get a response. Returns its longest stall."""
    before_s = node.cpu_s()
    with connections.log_in(node, USER, request.kind, within_s=WITHIN_S) as connection:
        response = request.send(connection)

    turn_ms, task = max(stalls(log.read()), default=(0, ""))
    print(
        f"{request.name}: {node.cpu_s() - before_s:.2f} s of CPU, {outcome(request, response)}; longest stall {turn_ms} ms {task}"
    )
    return Turn(turn_ms, task, request.name)


def outcome(request, response):
    """Describes a response, so that a reader sees whether the request was refused early."""
    if request.kind is Native:
        return f"error {response[0]}"
    api = request.name.partition(":")[0]
    return (
        f"{len(response)} bytes"
        if len(response) > 4096
        else f"errors {schemas.errors(schemas.response(api, costly.VERSIONS[api], response))}"
    )


def stalls(log):
    """Returns the milliseconds and the task of each stall."""
    return [
        (int(turn_ms), task) for task, turn_ms in re.findall(r"a task stalled its shard .*?task=(.*) cpu_ms=(\d+)", log)
    ]
