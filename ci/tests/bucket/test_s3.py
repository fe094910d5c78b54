"""A broker on SeaweedFS: credentials, TLS, outages, damage, and a restore."""

import concurrent.futures
import contextlib
import json
import time
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition

from harness import brokers, buckets
from harness.ports import free_ports
from harness.program import execute
from harness.security.ca import NEW_KEY, openssl
from harness.tiered_topic import LATEST, TieredTopic, eventually, quick_settings

from .findings import doctor, expect_status, run

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("s3")]

OUTAGE = "cannot use the bucket"
OUTAGE_S = 60


@pytest.fixture(scope="module")
def s3(module_testbed):
    return module_testbed.start(buckets.SeaweedFs(module_testbed.mkdir("s3")))


class Reader:
    """A consumer that takes each error for a failure, and never resets its offset."""

    def __init__(self, testbed, topic, start):
        self.topic, self.start, self.records = topic, start, []
        consumer = topic.client.consumer(**{"auto.offset.reset": "error", "enable.partition.eof": False})
        self.consumer = testbed.enter_context(contextlib.closing(consumer))
        self.consumer.assign([TopicPartition(topic.name, 0, start)])

    def has_all(self):
        for message in self.consumer.consume(10_000, 0.1):
            assert not message.error()
            self.records.append((message.offset(), int(message.value())))
        return self.records == self.topic.expected(self.start)


def start_tiered(testbed, settings):
    """Returns a new node, a topic whose first records are only in the bucket, and the id of the cluster."""
    node = testbed.ouzel(shards=2, settings=quick_settings(testbed) | settings)
    topic = TieredTopic(node)
    topic.produce(4)
    topic.wait_until_tiered()
    return node, topic, topic.client.admin.list_topics(timeout=60).cluster_id


def test_doctor_names_each_mistake_in_the_access_and_no_secret(testbed, s3):
    key, certificate, both = (Path(testbed.path(name)) for name in ("key", "certificate", "both"))
    openssl(
        "req",
        "-x509",
        *NEW_KEY,
        "-subj",
        "/CN=s3",
        "-addext",
        "subjectAltName=IP:127.0.0.1",
        "-addext",
        "basicConstraints=CA:FALSE",
        "-keyout",
        key,
        "-out",
        certificate,
    )
    both.write_text(key.read_text() + certificate.read_text())
    tls = {"remote.storage.endpoint": testbed.enter_context(buckets.FaultyProxy(s3.endpoint, both)).endpoint}
    no_file, nobody = {"remote.storage.credentials.file": "none"}, f"http://127.0.0.1:{free_ports()}"
    variables = {"AWS_ACCESS_KEY_ID": buckets.KEY_ID, "AWS_SECRET_ACCESS_KEY": buckets.SECRET}

    for settings, environment, expected in [
        ({}, {}, "good: "),
        ({**no_file, "remote.storage.url": f"s3://{buckets.BUCKET}"}, variables, "good: "),
        (tls, {"SSL_CERT_FILE": certificate}, "good: "),
        (tls, {}, "certificate"),
        (
            no_file,
            {**variables, "AWS_SECRET_ACCESS_KEY": buckets.SECRET * 2},
            "access is denied (HTTP 403: SignatureDoesNotMatch",
        ),
        (no_file, {"AWS_METADATA_ENDPOINT": nobody}, "no credentials are configured"),
        ({"remote.storage.credentials.file": certificate}, {}, "expected aws_access_key_id"),
        ({"remote.storage.url": "s3://unknown", "remote.storage.read.only": "true"}, {}, "NoSuchBucket"),
        ({"remote.storage.endpoint": nobody}, {}, "Connection refused"),
    ]:
        finding = doctor(testbed, s3.settings() | settings, status=int(expected != "good: "), **environment)
        assert expected in finding and buckets.SECRET not in finding, (settings, finding)
    assert not [key for key in s3.keys() if "/probes/" in key]


def test_in_a_minute_without_the_bucket_the_tail_works_and_a_reader_of_old_records_waits(testbed, s3):
    proxy = testbed.enter_context(buckets.FaultyProxy(s3.endpoint))
    node, topic, _ = start_tiered(testbed, s3.settings(proxy.endpoint))
    producer, tail = topic.producer(), Reader(testbed, topic, topic.offset(LATEST))

    def use_tail():
        topic.produce(1 / 32, producer)
        assert eventually(tail.has_all)
        assert not old.has_all() and not old.records

    proxy.fault, end = "down", time.monotonic() + OUTAGE_S
    old = Reader(testbed, topic, 0)
    for fault, text in (("throttle", "is throttling"), ("hang", "request timed out"), ("down", "is unavailable")):
        proxy.fault = fault
        use_tail()
        expect_status(node, text)
    while time.monotonic() < end:
        use_tail()

    proxy.fault, proxy.delay = None, 0.05
    assert eventually(old.has_all)
    topic.wait_until_tiered()
    expect_status(node, OUTAGE, is_shown=False)

    # Neither a stop nor a start waits for the bucket.
    proxy.fault = "hang"
    topic.produce(1, producer)
    node.stopped_within_s = 15
    assert node.stop()
    node.start()
    proxy.fault = None
    topic.check()


def test_a_new_key_needs_no_restart_and_a_flipped_bit_never_reaches_a_client(testbed, s3):
    credentials, right = Path(testbed.path("credentials")), s3.credentials.read_text()
    credentials.write_text(right)
    node, topic, cluster = start_tiered(testbed, s3.settings() | {"remote.storage.credentials.file": credentials})
    credentials.write_text(right.replace(buckets.SECRET, "wrong"))
    expect_status(node, "access is denied")
    credentials.write_text(right)
    expect_status(node, OUTAGE, is_shown=False)

    key = min(key for key in s3.keys() if key.startswith(f"{cluster}/chunks/"))
    intact = s3.get(key)
    s3.put(key, intact[:1000] + bytes([intact[1000] ^ 1]) + intact[1001:])
    old = Reader(testbed, topic, 0)
    expect_status(node, "cannot be read from the bucket")
    assert not old.has_all() and not old.records
    s3.put(key, intact)
    assert eventually(old.has_all)


def test_a_restored_node_copies_its_chunks_and_a_listing_has_several_pages(testbed, s3):
    node, topic, cluster = start_tiered(testbed, s3.settings())
    # These keys come before those of the backups.
    for number in range(1100):
        s3.put(f"{cluster}/backups/+{number}", b"")
    made = json.loads(run(node, "backup", "create", "--json"))
    node.kill()
    brokers.remove(node.data)

    source = ["--from", s3.url, *s3.flags()]
    listed = json.loads(execute(testbed.binary, "backup", "list", "--json", *source))["backups"]
    assert made["time"] in [backup["time"] for backup in listed]
    assert len(listed) == len([key for key in s3.keys() if "/backups/0" in key])
    execute(testbed.binary, "backup", "verify", *source, "--cluster", cluster)
    advice = execute(
        testbed.binary,
        "backup",
        "restore",
        *source,
        "--region=us-east-1",
        "--cluster",
        cluster,
        "--data-dir",
        node.data,
    )
    for key, value in {**s3.settings(), "remote.storage.region": "us-east-1"}.items():
        assert f"--set {key}={value}" in advice

    node.start()
    expect_status(node, "still reads chunks from cluster", is_shown=False)
    for key in s3.keys():
        if key.startswith(f"{cluster}/chunks/"):
            s3.delete(key)
    topic.check()


def test_a_restore_outlasts_a_store_that_responds_with_503(testbed, s3):
    node, topic, cluster = start_tiered(testbed, s3.settings())
    run(node, "backup", "create")
    node.kill()
    brokers.remove(node.data)

    proxy = testbed.enter_context(buckets.FaultyProxy(s3.endpoint))
    proxy.fault = "throttle"
    restore = [
        testbed.binary,
        "backup",
        "restore",
        "--from",
        s3.url,
        f"--cluster={cluster}",
        "--data-dir",
        node.data,
        "--endpoint",
        proxy.endpoint,
        "--credentials-file",
        str(s3.credentials),
    ]
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        restoring = pool.submit(execute, *restore)
        # A node gives a request up after four attempts.
        assert eventually(lambda: restoring.done() or proxy.requests["GET"] > 12)
        proxy.fault = None
        restoring.result()

    node.start()
    topic.check()
