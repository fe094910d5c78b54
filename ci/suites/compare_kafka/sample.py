"""One round of one broker: an empty start, a warm-up, a run at full rate, and a run at a fixed rate."""
import os
import re
import subprocess
import tempfile
import time

from suites import hosts, install

BROKER_CORE, GENERATOR_CORE = "0", "1"
RECORD_BYTES = 1024
# The rate and the latency use the same settings. Without linger, the generator needs its whole core already at half the
# rate, and the latency would be that of its own queue.
PRODUCER = ["batch.size=65536", "linger.ms=5", "acks=all", "compression.type=none"]
SETTINGS = f"records of {RECORD_BYTES} bytes, {', '.join(PRODUCER)}"
# After its start, the generator first sends the records that it could not send in time. A higher rate makes this phase
# longer.
WARM_UP_S = 15
SUMMARY = re.compile(r"^(\d+)(?: steady state)? records sent, ([\d.]+) records/sec \(([\d.]+) MB/sec\), .* 99th, ", re.M)
P99 = re.compile(r"(\d+) ms 99th")


def first_message_client(installed):
    """Returns the client that sends the first message: librdkafka, which is ready at once, or Java if PyPI is not
    available."""
    kinds = hosts.kinds(installed)
    for name in ("confluent-kafka", "kafka-clients"):
        try:
            return name, kinds[name]()
        except install.Unavailable:
            continue
    raise SystemExit("neither confluent-kafka nor the Java client can be had")


def taken(broker, jars, client, asked, half):
    """Returns the figures of this broker. Latency is measured at the rate `half`, or at half of the broker's own
    maximum if `half` is None."""
    try:
        figures = {"first_s": first_message(broker, client)}
        topic(broker, jars, "warm", asked.partitions)
        topic(broker, jars, "bench", asked.partitions)
        warm = perf(broker, jars, "warm", asked.warmup_mib * (1 << 20) // RECORD_BYTES, -1, PRODUCER)
        before = broker.cpu_s()
        figures |= perf(broker, jars, "bench", max(1, int(warm["records_s"] * asked.seconds)), -1, PRODUCER)
        figures["cpu_s_gb"] = (broker.cpu_s() - before) / (figures["records"] * RECORD_BYTES / 1e9)
        figures["resident_mib"] = broker.resident_mib()
        rate = int(half or figures["records_s"] / 2)
        half_load = perf(broker, jars, "bench", rate * asked.seconds, rate, PRODUCER, warm_up_records=rate * WARM_UP_S)
        figures |= {"p99_ms": half_load["p99_ms"], "half_share": half_load["generator_share"]}
        # With acks=0 there is no response to wait for. This latency is the generator's own, and no broker can be
        # faster.
        alone = perf(broker, jars, "bench", rate * asked.seconds, rate, [*(p for p in PRODUCER if p != "acks=all"), "acks=0"],
                     warm_up_records=rate * WARM_UP_S)
        figures["floor_ms"] = alone["p99_ms"]
        return figures
    finally:
        broker.stop()


def first_message(broker, client):
    """Returns the seconds from the start of the process until a waiting client's first record is acknowledged."""
    name, (kind, command, environment) = client
    with tempfile.TemporaryDirectory() as logs:
        waiting = kind(name, ["taskset", "-c", GENERATOR_CORE, *command], logs, broker.bootstrap, environment)
        waiting.start()
        try:
            started = time.monotonic()
            broker.start()
            response = waiting.call("send", topic="first")
            if "ok" not in response:
                raise SystemExit(f"the first message was not taken: {response}; log of the broker: {broker.log}")
            return time.monotonic() - started
        finally:
            waiting.stop()


def java(jars, *words):
    return ["taskset", "-c", GENERATOR_CORE, "java", "-Xmx1G", "-cp", os.path.join(jars, "*"), *map(str, words)]


def topic(broker, jars, name, partitions):
    subprocess.run(java(jars, "org.apache.kafka.tools.TopicCommand", "--bootstrap-server", broker.bootstrap, "--create", "--topic", name,
                        "--partitions", partitions), check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def perf(broker, jars, topic_name, records, throughput, properties, warm_up_records=0):
    """Returns the final figures of ProducerPerformance, and the share of its core that it used."""
    warm_up = ["--warmup-records", warm_up_records] if warm_up_records else []
    # `--command-property` is given once with all properties. If it is repeated, the tool uses only the last one.
    started = time.monotonic()
    child = subprocess.Popen(java(jars, "org.apache.kafka.tools.ProducerPerformance", "--bootstrap-server", broker.bootstrap, "--topic",
                                  topic_name, "--num-records", records + warm_up_records, "--record-size", RECORD_BYTES, "--throughput",
                                  throughput, *warm_up, "--command-property", *properties),
                             stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    printed = child.stdout.read()
    _, status, usage = os.wait4(child.pid, 0)
    child.returncode = os.waitstatus_to_exitcode(status)
    lines = [line for line in printed.splitlines() if SUMMARY.match(line)]
    if child.returncode or not lines:
        raise SystemExit(f"ProducerPerformance against {broker.name} failed: {printed[-2000:]}; log of the broker: {broker.log}")
    # With a warm-up there are two lines: one for all records, and one for those after the warm-up.
    last = SUMMARY.match(lines[-1])
    return {"records": int(SUMMARY.match(lines[0])[1]), "records_s": float(last[2]), "mib_s": float(last[3]),
            "p99_ms": max(1, int(P99.search(lines[-1])[1])),
            "generator_share": (usage.ru_utime + usage.ru_stime) / (time.monotonic() - started)}
