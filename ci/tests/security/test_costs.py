"""Measures the costs of security, and prints them. It judges no speed: that needs a release build on a quiet machine.

The modes take turns, and each figure is the median of the rounds. Run it with `--long -s`.
"""

import collections
import contextlib
import dataclasses
import glob
import itertools
import re
import statistics
import time

import confluent_kafka
import pytest

from harness import brokers, hosts, kafka, logins, wire
from harness.options import only_if
from harness.results import table
from harness.security.deployment import TOKEN_USER

pytestmark = [only_if(lambda options: options.long), pytest.mark.timed]

USER, TOPIC_PREFIX = "measured", "costs-"
CPU_ROUNDS, RECORDS, RECORD_BYTES = 11, 16_384, 16_384
# ACLs of other users and topics, among which the broker has to find the right one.
OTHER_ACLS = 1000
LATENCY_ROUNDS, LATENCY_S, TURN_S = 5, 3, 0.002
LOGINS_PER_S, WARM_UP_S = 1000, 0.5
OPEN, PLAIN, SCRAM, TLS = "no token", "token, plain", "ACLs and SCRAM", "ACLs, SCRAM and TLS"
CALM = "none"


def test_the_cpu_time_of_acls_scram_and_tls(deployment):
    # Only a permissive node accepts a login without TLS.
    plain, node = (
        deployment.started(brokers.Ouzel(deployment.binary, deployment.path("open")), True),
        deployment.node("permissive", settings={"security.mode": "permissive"}),
    )
    add_user(deployment, node)
    login = deployment.librdkafka(node, USER)
    modes = {
        OPEN: (plain, {}),
        PLAIN: (node, {}),
        SCRAM: (node, {**login, "security.protocol": "SASL_PLAINTEXT"}),
        TLS: (node, login),
    }
    found = collections.defaultdict(list)
    # The first round warms the brokers up. Each round begins with another mode.
    for number in range(CPU_ROUNDS + 1):
        for name in itertools.islice(itertools.cycle(modes), number, number + len(modes)):
            found[name].append(cpu_per_gb(*modes[name], f"{TOPIC_PREFIX}{number}-{len(name)}"))
    medians = {name: [statistics.median(costs) for costs in zip(*found[name][1:])] for name in modes}
    rows = [
        [name, *(f"{cost:.3f} s, {cost / base:.2f} x" for cost, base in zip(costs, medians[OPEN]))]
        for name, costs in medians.items()
    ]
    print(table([["CPU of the broker per GB", "produce", "consume"], *rows]))
    cipher_s = openssl_s_per_gb()
    added = [f"{(tls - scram) / cipher_s:.1f} x" for tls, scram in zip(medians[TLS], medians[SCRAM])]
    print(
        f"`openssl speed -evp aes-128-gcm` takes {cipher_s:.3f} s per GB; TLS adds {added[0]} that to produce, and {added[1]} to consume"
    )
    assert [len(found[name]) for name in modes] == [CPU_ROUNDS + 1] * len(modes), "each mode has moved all its records"


def add_user(deployment, node):
    deployment.create_user(node, USER)
    node.run("acl", "add", "--user", USER, "--operation", "all", "--topic-prefix", TOPIC_PREFIX, "--group", "suites")
    others = [word for number in range(OTHER_ACLS) for word in ("--topic-prefix", f"other-{number}-")]
    node.run("acl", "add", "--user", "other", "--operation", "read", *others)


def cpu_per_gb(broker, login, topic):
    """Produces and consumes a new topic, with one record in each request to produce. Returns the seconds of both."""
    client, value = kafka.Client(broker.bootstrap, login=login), bytes(RECORD_BYTES)
    client.create(topic)
    producer = confluent_kafka.Producer({**client.settings, "batch.num.messages": 1, "max.in.flight": 64})
    consumer = client.consumer(
        **{"enable.partition.eof": False, "queued.max.messages.kbytes": 1 << 20, "fetch.wait.max.ms": 10}
    )
    for one in (producer, consumer):
        one.list_topics(topic, kafka.WITHIN_S)
    began = cpu_s(broker)
    for _ in range(RECORDS):
        producer.produce(topic, value)
    producer.flush(kafka.WITHIN_S)
    produced, left = cpu_s(broker), RECORDS
    consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
    while left:
        messages = consumer.consume(min(left, 1000), kafka.WITHIN_S)
        if not messages or messages[0].error():
            raise RuntimeError(f"{left} records of {topic} do not arrive")
        left -= len(messages)
    consumed = cpu_s(broker)
    consumer.close()
    kafka.only(client.admin.delete_topics([topic]))
    return [seconds / (RECORDS * RECORD_BYTES / 1e9) for seconds in (produced - began, consumed - produced)]


def cpu_s(broker):
    """Returns the time for which the threads have run. `Broker.cpu_s` counts in ticks, which are too coarse here."""
    total_ns = 0
    for path in glob.glob(f"/proc/{broker.process.pid}/task/*/schedstat"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            total_ns += int(logins.text_of(path).split()[0])
    return total_ns / 1e9


def openssl_s_per_gb():
    printed = logins.output_of(*"openssl speed -mr -seconds 1 -bytes 16384 -evp aes-128-gcm".split())
    return 1e9 / float(re.search(r"^\+F:.*:([\d.]+)$", printed, re.MULTILINE)[1])


def test_the_latency_during_failed_logins(deployment):
    node, other, topic = deployment.node("enforcing"), deployment.node("other"), f"{TOPIC_PREFIX}latency"
    for one in (node, other):
        add_user(deployment, one)
    node.run("topic", "create", topic, "--partitions", 1)
    # The attacker stands for other machines, so it yields the CPU. A flood at another broker shows what it still takes.
    here, elsewhere = (
        deployment.own(
            hosts.Client(name, ["nice", "-n", "10", deployment.installed.go()], deployment.directory, one.bootstrap)
        )
        for name, one in (("attacker", node), ("other-attacker", other))
    )
    floods = {
        CALM: (here, None),
        logins.SCRAM_256: (here, logins.SCRAM_256),
        logins.PLAIN: (here, logins.PLAIN),
        f"{logins.SCRAM_256}, at another broker": (elsewhere, logins.SCRAM_256),
    }
    p99s, rates = collections.defaultdict(list), collections.defaultdict(list)
    with wire.Client(node.bootstrap) as client:
        client.secure(
            "127.0.0.1", logins.Login(deployment.ca_file, USER, deployment.librdkafka(node, USER)["sasl.password"])
        )
        for _, (name, (attacker, mechanism)) in itertools.product(range(LATENCY_ROUNDS), floods.items()):
            attacker.start()
            if mechanism:
                # Only this user's failures are not slowed down.
                wrong = logins.Login(deployment.ca_file, TOKEN_USER, "a-wrong-password", mechanism)
                attacker.call("fail_logins", login=dataclasses.asdict(wrong), count=LOGINS_PER_S)
            time.sleep(WARM_UP_S)
            attacker.call("failed_logins")
            p99s[name].append(p99_ms(client, topic))
            rates[name].append(attacker.call("failed_logins")["ok"] / LATENCY_S)
            attacker.kill()
    p99 = {name: statistics.median(values) for name, values in p99s.items()}
    rows = [
        [name, f"{statistics.median(rates[name]):.0f}", f"{value:.2f} ms, {value / p99[CALM]:.2f} x"]
        for name, value in p99.items()
    ]
    print(table([["failed logins", "per second", "p99 of another client's produce"], *rows]))
    assert all(min(rates[name]) > 0 for name in floods if name != CALM), (
        "logins have failed during each of these rounds"
    )


def p99_ms(client, topic):
    request, end, times = (
        wire.produce_request(topic, wire.batch(bytes(100), timestamp=-1)),
        time.monotonic() + LATENCY_S,
        [],
    )
    while (began := time.monotonic()) < end:
        client.socket.sendall(request)
        if error := client.produced()[0]:
            raise wire.Refused(f"produce has error {error}")
        times.append(time.monotonic() - began)
        time.sleep(TURN_S)
    return 1000 * statistics.quantiles(times, n=100)[-1]
