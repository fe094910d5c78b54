"""Checks that stalled clients do not delay others. A broker with default settings has thousands of connections that
stop within a large produce request or never read their fetch responses. Another client is measured beside them.

On the Kafka and on the native port, beside both kinds of connections: the 99th percentile of small produce requests is
less than twice that without them, a record of 900 kB is acknowledged within 2 s, ApiVersions and a fetch get their
responses, and /health says so. The last line is `N passed, N failed, N skipped`, in checks. A comparison is skipped
where the machine itself is not steady.
"""
import json
import re
import resource
import statistics
import subprocess
import sys
import time

from harness import brokers, command, wire
from harness.results import Results

TOPIC, READ_TOPIC = "measured", "read"
# Open files that are reserved for other purposes than connections.
SPARE_FILES = 200
SMALL = wire.produce_request(TOPIC, wire.batch(100 * b"x"))
LARGE = wire.produce_request(TOPIC, wire.batch(900_000 * b"x"))
SCENARIOS = [("produce", "kafka"), ("produce", "native"), ("fetch", "kafka"), ("fetch", "native")]
WORDS = {"produce": "stop within a produce request", "fetch": "never read their fetches"}
# Limit for the ratio between two halves of the measurements without stalled connections. If it is higher, the machine
# is not steady enough for a comparison.
STEADY_RATIO = 1.5
RATIO_MAX = 2.0


class Held:
    """Stalled connections in a process of their own."""

    def __init__(self, **asked):
        self.process = subprocess.Popen([sys.executable, "-m", "suites.hold"], stdin=subprocess.PIPE,
                                        stdout=subprocess.PIPE, text=True)
        self.process.stdin.write(json.dumps(asked) + "\n")
        self.process.stdin.flush()
        self.process.stdout.readline()

    def close(self):
        self.process.communicate()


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
    except (OSError, wire.Refused):
        return None
    took = time.monotonic() - began
    return took if took <= limit_s else None


def functions(broker, limit_s):
    """Tries the requests of another client beside the stalled ones. Returns {request: seconds or None}, and the status
    of /health.
    """
    def ask(work):
        with wire.Client(broker.bootstrap, limit_s) as client:
            work(client)

    took = {"a record of 900 kB": within(limit_s, lambda: ask(lambda client: client.send(LARGE))),
            "ApiVersions": within(limit_s, lambda: ask(wire.Client.apis)),
            "a fetch": within(limit_s, lambda: ask(lambda client: client.ask(wire.fetch_request(TOPIC, 1 << 20))))}
    return took, broker.get("/health")[0]


def play(broker, results, kind, port, asked):
    print(f"\n{asked.count} connections that {WORDS[kind]}, on the {port} port")
    limit_s = 10 if asked.short else 2
    address = broker.native if port == "native" else broker.bootstrap
    topic_id = json.loads(broker.get(f"/api/v1/topics/{READ_TOPIC}")[1])["topic_id"]
    client = wire.Client(broker.bootstrap)
    latencies(client, 50)
    own = connections(broker)
    alone, beside, slowest, healths, left = [], [], {}, [], []
    for _ in range(asked.rounds):
        # The same requests are sent before both measurements, because a record of 900 kB keeps the disk busy for about
        # 0.2 s.
        functions(broker, limit_s)
        alone.append(latencies(client, asked.samples))
        held = Held(kind=kind, port=port, at=address, count=asked.count, topic=READ_TOPIC, topic_id=topic_id)
        took, health = functions(broker, limit_s)
        beside.append(latencies(client, asked.samples))
        left.append(round(connections(broker) - own))
        held.close()
        healths.append((health, None not in took.values()))
        for request, seconds in took.items():
            slowest.setdefault(request, []).append(seconds)
        while connections(broker) > own:
            time.sleep(0.05)
    client.socket.close()
    for request, seconds in slowest.items():
        if None in seconds:
            results.check(False, f"{request}: no response within {limit_s} s")
        else:
            results.check(True, f"{request}: response within {max(seconds) * 1000:.0f} ms")
    agrees = all((health == 200) == is_served for health, is_served in healths)
    results.check(agrees, f"/health says {sorted({health for health, _ in healths})}, as clients are served or not")
    print(f"  {min(left)} of {asked.count} connections were still open at the end")
    if not asked.short:
        compare(results, alone, beside)


def of_rounds(rounds):
    """Returns the medians of the percentiles of all rounds, because the disk of a shared machine is slow at times."""
    return [statistics.median(found) for found in zip(*map(percentiles, rounds))]


def compare(results, alone, beside):
    halves = [of_rounds(half)[1] for half in (alone[::2], alone[1::2])] if len(alone) > 1 else [1, 1]
    (p50, p99), (p50_beside, p99_beside) = of_rounds(alone), of_rounds(beside)
    says = (f"small produce requests: p50 {p50:.2f} ms alone, {p50_beside:.2f} beside them ({p50_beside / p50:.2f} x); "
            f"p99 {p99:.2f} ms alone, {p99_beside:.2f} beside them ({p99_beside / p99:.2f} x); "
            f"slowest {max(map(max, alone)):.0f} and {max(map(max, beside)):.0f} ms")
    if p99_beside / p99 >= RATIO_MAX and max(halves) / min(halves) > STEADY_RATIO:
        results.skip(f"{says}: alone, p99 itself was {halves[0]:.2f} and {halves[1]:.2f} ms")
    else:
        results.check(p99_beside / p99 < RATIO_MAX, says)


def main():
    parser = command.parser("ci/stall", __doc__)
    parser.add_argument("--short", action="store_true", help="300 connections and one round, without the comparison: the form of ci/test")
    parser.add_argument("--count", type=int, help="connections that stop (default: 2000)")
    parser.add_argument("--rounds", type=int, help="times that the other client is measured alone and beside them (default: 9)")
    asked = parser.parse_args()
    asked.count = asked.count or (300 if asked.short else 2000)
    asked.rounds = asked.rounds or (1 if asked.short else 9)
    asked.samples = 50 if asked.short else 2000
    results = Results()
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if files < asked.count + SPARE_FILES:
        results.excuse(f"a process may have {files} open files here: too few for {asked.count} connections", len(SCENARIOS))
    else:
        binary = command.ouzel(asked.profile)
        with results.directory("stall", asked.keep) as directory:
            run(asked, results, brokers.Ouzel(binary, directory, shards=None))
    return results.end()


def run(asked, results, broker):
    broker.start()
    try:
        with wire.Client(broker.bootstrap) as client:
            client.create(TOPIC)
            client.create(READ_TOPIC)
            large = wire.produce_request(READ_TOPIC, wire.batch(900_000 * b"x"))
            for _ in range(60):
                client.send(large)
        for kind, port in SCENARIOS:
            play(broker, results, kind, port, asked)
    finally:
        is_clean = broker.stop()
    print()
    results.check(is_clean, "the broker stops in good order")
