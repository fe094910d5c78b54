"""A broker with default settings has thousands of connections that stop within a large produce request, or never read
their fetch responses. Another client is measured beside them. The option -s shows the figures.
"""

import collections
import contextlib
import functools
import json
import pathlib
import re
import resource
import statistics
import subprocess
import sys
import time

import pytest

from harness import verdict, wire
from harness.results import until

from . import hold

pytestmark = pytest.mark.timed

TOPIC, READ_TOPIC = "measured", "read"
# Open files that are reserved for other purposes than connections.
SPARE_FILES = 200
SMALL = wire.produce_request(TOPIC, wire.batch(100 * b"x"))
LARGE_BYTES = 900_000
SCENARIOS = [("produce", "kafka"), ("produce", "native"), ("fetch", "kafka"), ("fetch", "native")]
REQUESTS = {
    "large-record": lambda client: client.send(large_request(TOPIC)),
    "api-versions": wire.Client.apis,
    "fetch": lambda client: client.ask(wire.fetch_request(TOPIC, 1 << 20)),
}
# Limit for the ratio between two halves of the measurements without stalled connections. If it is higher, the machine
# is not steady enough for a comparison.
STEADY_RATIO = 1.5
RATIO_MAX = 2.0

Plan = collections.namedtuple("Plan", "connections rounds samples response_s_max")
WHOLE = Plan(connections=2000, rounds=9, samples=2000, response_s_max=2)
SHORT = Plan(connections=300, rounds=1, samples=50, response_s_max=10)
# The latencies without stalled connections. Beside them: the latencies, the seconds of each of `REQUESTS`, and the
# status of /health.
Round = collections.namedtuple("Round", "alone_ms beside_ms response_s health")


@pytest.fixture(scope="module")
def plan(options):
    plan = SHORT if options.short else WHOLE
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if files < plan.connections + SPARE_FILES:
        verdict.excuse(f"a process may have {files} open files here: too few for {plan.connections} connections")
    return plan._replace(rounds=options.rounds or plan.rounds)


@pytest.fixture(scope="module")
def broker(module_testbed, options):
    """A broker with 54 MB to fetch. It must stop with exit code 0 after the tests."""
    broker = module_testbed.ouzel(shards=options.shards)
    with wire.Client(broker.bootstrap) as client:
        client.create(TOPIC)
        client.create(READ_TOPIC)
        for _ in range(60):
            client.send(large_request(READ_TOPIC))

    yield broker
    assert broker.stop(), pathlib.Path(broker.log).read_text(errors="replace")[-2000:]


@pytest.fixture(scope="module", params=SCENARIOS, ids="stalled-{0[0]}-{0[1]}".format)
def rounds(request, plan, broker):
    """The measurements for one kind of stalled connections on one port."""
    with wire.Client(broker.bootstrap) as client:
        latencies(client, 50)
        own = connections(broker)

        found = []
        for _ in range(plan.rounds):
            found.append(measure(broker, client, plan, *request.param))
            assert until(True, lambda: connections(broker) <= own, every_s=0.05), "the broker keeps closed connections"
        return found


@pytest.mark.parametrize("name", REQUESTS)
def test_another_client_gets_its_response_in_time(rounds, name):
    seconds = [one.response_s[name] for one in rounds]
    assert None not in seconds
    print(f"{name}: response within {max(seconds) * 1000:.0f} ms")


def test_health_says_whether_clients_are_served(rounds):
    for one in rounds:
        assert (one.health == 200) == (None not in one.response_s.values())


@pytest.mark.slow
def test_the_99th_percentile_of_small_produce_requests_does_not_double(rounds):
    alone = [one.alone_ms for one in rounds]
    beside = [one.beside_ms for one in rounds]
    p50, p99 = of_rounds(alone)
    p50_beside, p99_beside = of_rounds(beside)
    print(
        f"alone and beside stalled connections: p50 {p50:.2f} and {p50_beside:.2f} ms, p99 {p99:.2f} and "
        f"{p99_beside:.2f} ms, slowest {max(map(max, alone)):.0f} and {max(map(max, beside)):.0f} ms"
    )

    halves = [of_rounds(half)[1] for half in (alone[::2], alone[1::2]) if half]
    if p99_beside / p99 >= RATIO_MAX and max(halves) / min(halves) > STEADY_RATIO:
        pytest.skip(f"the machine is not steady: alone, p99 was {halves[0]:.2f} and {halves[1]:.2f} ms")
    assert p99_beside / p99 < RATIO_MAX


def measure(broker, client, plan, kind, port):
    # The same requests are sent before both measurements, because a large record keeps the disk busy for about 0.2 s.
    probe(broker, plan.response_s_max)
    alone_ms = latencies(client, plan.samples)

    with stalled(broker, kind, port, plan.connections):
        response_s, health = probe(broker, plan.response_s_max)
        beside_ms = latencies(client, plan.samples)
        print(f"{connections(broker):.0f} connections are still open")
    return Round(alone_ms, beside_ms, response_s, health)


@contextlib.contextmanager
def stalled(broker, kind, port, count):
    """Holds stalled connections in a process of their own."""
    asked = {
        "kind": kind,
        "port": port,
        "at": broker.native if port == "native" else broker.bootstrap,
        "count": count,
        "topic": READ_TOPIC,
        "topic_id": json.loads(broker.get(f"/api/v1/topics/{READ_TOPIC}")[1])["topic_id"],
    }
    with subprocess.Popen(
        [sys.executable, hold.__file__], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as holder:
        print(json.dumps(asked), file=holder.stdin, flush=True)
        assert holder.stdout.readline() == f"{count}\n"
        yield


@functools.cache
def large_request(topic):
    return wire.produce_request(topic, wire.batch(LARGE_BYTES * b"x"))


def connections(broker):
    """Returns the number of open connections."""
    counts = re.findall(r"^ouzel_connections\{.*\} (\S+)$", broker.get("/metrics")[1], re.MULTILINE)
    return sum(float(count) for count in counts)


def latencies(client, count):
    """Returns the latencies of small produce requests in milliseconds. They are sent one after the other."""
    found = []
    for _ in range(count):
        sent = time.perf_counter()
        client.send(SMALL)
        found.append((time.perf_counter() - sent) * 1000)
    return found


def percentiles(found):
    cuts = statistics.quantiles(found, n=100, method="inclusive")
    return cuts[49], cuts[98]


def within(limit_s, action):
    """Returns the seconds that the action took, or None if it failed or took longer than the limit."""
    began = time.monotonic()
    try:
        action()
    except OSError, wire.Refused:
        return None
    took = time.monotonic() - began
    return took if took <= limit_s else None


def probe(broker, limit_s):
    """Tries the requests of another client beside the stalled ones. Returns {request: seconds or None}, and the status
    of /health.
    """

    def ask(work):
        with wire.Client(broker.bootstrap, limit_s) as client:
            work(client)

    took = {name: within(limit_s, lambda: ask(work)) for name, work in REQUESTS.items()}
    return took, broker.get("/health")[0]


def of_rounds(rounds):
    """Returns the medians of the percentiles of all rounds, because the disk of a shared machine is slow at times."""
    return [statistics.median(found) for found in zip(*map(percentiles, rounds))]
