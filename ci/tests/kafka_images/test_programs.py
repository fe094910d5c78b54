"""Runs the start scripts and the programs of the image with Podman."""

import gzip
import time
from pathlib import Path

import pytest

from harness.results import until

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("image")]

READY_LINES = ("Transitioning from RECOVERY to RUNNING", "Kafka Server started", "[KafkaServer id=1] started")
SMALL = ("--env=OUZEL_SHARDS=1", "--env=OUZEL_JOURNAL_BYTES_MAX=32MiB")
EDITED_STEPS = """cd /etc/confluent/docker && . ./bash-config && sed -i /ZOOKEEPER/d configure && echo >ensure &&
echo "kafka-storage format -t $(kafka-storage random-uuid) -c /etc/kafka/kafka.properties" >>configure && ./run"""
# Each script must succeed beside a node.
SCRIPTS = [
    "nc -z localhost 9092",
    "nc -vz -w 2 $(hostname) 9092",
    "nc 127.0.0.1 9092 -z",
    "! nc -z localhost 9",
    "! nc -z localhost",
    "timeout 5 nc -z localhost 9092",
    "timeout -s KILL 5 sh -c 'nc -z localhost 9092'",
    "! timeout 1 sleep 9",
    "echo >/dev/tcp/localhost/9092",
    r"printf '#!/usr/bin/env sh\nnc -z localhost 9092' >/tmp/probe; chmod +x /tmp/probe; /tmp/probe",
    "kafka-storage random-uuid | grep -Ex '[[:alnum:]_]{22}'",
    "! kafka-storage format --add-scram 'SCRAM-SHA-256=[name=a,password=b]'",
    "test $(stat -c %a /var/lib/ouzel) = 700",
    "! kafka-acls --list",
    "kafka-configs.sh -bootstrap-server localhost:9092 -describe -broker-defaults | grep 'Default configs'",
    # A program with the name of a command would hide that command from the entrypoint.
    r"names=$(ouzel --help | sed -nE 's/^  ([a-z]+)  .*/\1/p'); [[ $names == *top* && -z $(type -P $names) ]]",
]
AUTHORIZER = "authorizer.class.name=com.example.Authorizer"


@pytest.mark.parametrize(
    ("user", "words"),
    [
        ("65532", []),
        ("1234:5678", ["sh", "-c", EDITED_STEPS]),
        ("root", ["/opt/bitnami/scripts/kafka/entrypoint.sh", "/opt/bitnami/scripts/kafka/run.sh"]),
        ("appuser", ["/opt/kafka/bin/kafka-server-start.sh", "/opt/kafka/config/server.properties"]),
    ],
    ids=["default", "confluent", "bitnami", "apache"],
)
def test_a_start_script_announces_a_ready_node_and_passes_sigterm_on(podman, user, words):
    start(podman, f"--user={user}", "--env=OUZEL_TOPICS=orders", podman.image, *words)
    assert "orders" in shell(podman, "ouzel topic list")

    podman.podman("stop", "kafka")
    assert podman.podman("wait", "kafka") == "0\n" and "stopped" in podman.podman("logs", "kafka")


def test_a_node_that_is_not_ready_is_not_announced(podman):
    # The memory does not hold the declared topic.
    start(
        podman, "--env=OUZEL_TOPICS=wide:10000", "--env=OUZEL_MEMORY_BYTES_MAX=32MiB", podman.image, lines=[" native="]
    )
    shell(podman, "! ouzel health --wait 2")
    assert READY_LINES[0] not in podman.podman("logs", "kafka")


def test_the_usual_probes_work_in_a_read_only_container_with_a_json_log(podman):
    start(podman, "--read-only", "--cap-drop=ALL", "--env=OUZEL_LOG_FORMAT=json", podman.image)
    for script in SCRIPTS:
        shell(podman, f"set -x; {script}")
    assert all(line.startswith("{") for line in podman.podman("logs", "kafka").splitlines())


def test_any_user_can_write_to_the_directories_that_volumes_copy(podman):
    """Docker keeps their owner in a new volume. Podman changes it, so this test mounts none."""
    podman.podman(
        "run",
        "--user=1234:5678",
        "--image-volume=ignore",
        podman.image,
        "sh",
        "-ec",
        "for place in $(</usr/share/ouzel/data-directories); do touch $place/file; done; test -e /var/lib/ouzel/file",
    )


@pytest.mark.parametrize(
    "script",
    [
        f"echo {AUTHORIZER} >>/etc/kafka/kafka.properties; /etc/confluent/docker/launch",
        f"echo {AUTHORIZER} >>/opt/bitnami/kafka/config/server.properties; /run.sh",
        f"kafka-server-start /etc/kafka/server.properties --override {AUTHORIZER}",
        f"cd /etc/kafka; echo {AUTHORIZER} >authorizer.properties; echo node.id=1 >kafka.properties; OUZEL_CONFIG=authorizer.properties /run.sh",
    ],
    ids=["confluent", "bitnami", "override", "two files"],
)
def test_protection_that_a_command_asks_for_is_not_dropped(podman, script):
    said = podman.podman("run", *SMALL, podman.image, "sh", "-c", script, status=1)
    assert "authorizer" in said.lower() and READY_LINES[0] not in said, said


@pytest.mark.parametrize("root", ["--read-only", "--tmpfs=/run"])
@pytest.mark.parametrize(
    ("point", "text"),
    [
        ("/mnt/shared/config/server.properties", AUTHORIZER),
        ("/etc/kafka/docker/server.properties", AUTHORIZER),
        ("/docker-entrypoint-initdb.d/secure.sh", "export KAFKA_CFG_AUTHORIZER_CLASS_NAME=com.example.Authorizer"),
    ],
    ids=["shared", "default", "script"],
)
def test_protection_that_a_mount_asks_for_is_not_dropped(podman, tmp_path, root, point, text):
    (tmp_path / "file").write_text(text)
    said = podman.podman(
        "run", "--timeout=15", root, f"--volume={tmp_path}/file:{point}:ro", *SMALL, podman.image, status=1
    )
    assert "authorizer" in said.lower() and READY_LINES[0] not in said, said


@pytest.mark.parametrize(
    "option", ["--read-only", "--env=KAFKA_LOG_DIR=/tmp/logs", "--env=KAFKA_LOG_DIRS=/tmp/kafka-logs"]
)
def test_the_volume_for_kafka_gets_the_records(podman, option):
    start(podman, option, "--volume=records:/bitnami/kafka", podman.image)
    shell(podman, "test -e /bitnami/kafka/data/node-state")


def test_a_new_container_acknowledges_a_record(podman, image_archive):
    """Prints the time until then, and the size of the image."""
    podman.podman("create", "--name=kafka", "--network=host", podman.image)
    began = time.monotonic()
    podman.execute(
        "bash",
        "-ec",
        "podman start kafka; until (: >/dev/tcp/127.0.0.1/9092) 2>/dev/null; do sleep 0.01; done;"
        "echo first | kcat -b 127.0.0.1:9092 -P -t orders",
    )
    print(f"first record after {time.monotonic() - began:.2f} s")
    print(f"{len(gzip.compress(Path(image_archive).read_bytes(), 6)) / 1e6:.1f} MB packed")
    assert "first" in shell(podman, "ouzel consume orders --from earliest --count 1")


def start(podman, *words, lines=READY_LINES):
    podman.podman("run", "--detach", "--name=kafka", *SMALL, *words)
    log = lambda: podman.podman("logs", "kafka")
    assert until(True, lambda: all(line in log() for line in lines)), log()


def shell(podman, script, **options):
    return podman.podman("exec", "kafka", "sh", "-ec", script, **options)
