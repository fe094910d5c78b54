"""Runs the start scripts and the programs of the image with Podman."""
import pytest

from harness.results import until

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("image")]

READY_LINES = ("Transitioning from RECOVERY to RUNNING", "Kafka Server started", "[KafkaServer id=1] started")
SMALL = ("--env=OUZEL_SHARDS=1", "--env=OUZEL_JOURNAL_BYTES_MAX=32MiB")
EDITED_STEPS = """cd /etc/confluent/docker && . ./bash-config && sed -i /ZOOKEEPER/d configure && echo >ensure &&
echo "kafka-storage format -t $(kafka-storage random-uuid) -c /etc/kafka/kafka.properties" >>configure && ./run"""


@pytest.mark.parametrize(("user", "words"), [
    ("65532", []),
    ("1234:5678", ["sh", "-c", EDITED_STEPS]),
    ("root", ["/opt/bitnami/scripts/kafka/entrypoint.sh", "/opt/bitnami/scripts/kafka/run.sh"]),
    ("appuser", ["/opt/kafka/bin/kafka-server-start.sh", "/opt/kafka/config/server.properties"]),
], ids=["default", "confluent", "bitnami", "apache"])
def test_a_start_script_announces_a_ready_node_and_passes_sigterm_on(podman, user, words):
    start(podman, f"--user={user}", "--env=OUZEL_TOPICS=orders", podman.image, *words)
    assert "orders" in shell(podman, "ouzel topic list")

    podman.podman("stop", "kafka")
    assert podman.podman("wait", "kafka") == "0\n" and "stopped" in podman.podman("logs", "kafka")


def start(podman, *words, lines=READY_LINES):
    podman.podman("run", "--detach", "--name=kafka", *SMALL, *words)
    log = lambda: podman.podman("logs", "kafka")
    assert until(True, lambda: all(line in log() for line in lines)), log()


def shell(podman, script, **options):
    return podman.podman("exec", "kafka", "sh", "-ec", script, **options)
