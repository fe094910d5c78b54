"""Runs the files of compose/ with Docker Compose, against Podman's socket. podman-compose would not wait for health."""

import concurrent.futures
import json
from pathlib import Path

import pytest

from harness import install

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("image")]

COMPOSE = ("compose", ("docker-compose=5.5.1",))
SOCKET = "/run/docker.sock"
LOGIN = [
    "-Xsecurity.protocol=SASL_PLAINTEXT",
    "-Xsasl.mechanism=PLAIN",
    "-Xsasl.username=alice",
    "-Xsasl.password=alice-secret",
]
# The number of replicas of each partition of the topic, by file.
REPLICAS = {
    "health-by-nc": [1],
    "health-by-kafka-topics": [1],
    "init-container": [1] * 3,
    "shell-command": [1] * 2,
    "mounted-file": [1] * 4,
    "sasl": [1],
    "three-brokers": [3],
}


@pytest.fixture(scope="module")
def compose_words(module_podman):
    """The words that run Docker Compose."""
    program = Path(install.Installed().conda(*COMPOSE), "docker-compose")
    module_podman.execute(
        "sh",
        "-c",
        f"setsid podman system service --time=0 unix://{SOCKET} >/var/lib/service.log 2>&1 &"
        f"until test -S {SOCKET}; do sleep 0.1; done",
    )
    return ["env", f"DOCKER_HOST=unix://{SOCKET}", f"IMAGE={module_podman.image}", program]


@pytest.mark.parametrize("name", REPLICAS)
def test_a_dependent_service_starts_and_its_records_survive_down_and_up(podman, compose_words, name):
    file = Path(__file__).with_name("compose") / f"{name}.yaml"
    login = LOGIN if name == "sasl" else []
    records = []
    compose = lambda *words: podman.execute("env", f"RECORD={records[-1]}", *compose_words, "--file", file, *words)
    kcat = lambda *words, **options: podman.execute(
        "kcat", "-b", "localhost:9092", "-Xbroker.address.family=v4", "-q", "-t", "orders", *words, **options
    )

    for record in ("first", "second"):
        records.append(record)
        with_health_checks(podman, lambda: compose("up", "--detach"))
        assert podman.podman("wait", "app") == "0\n", compose("logs")

        assert sorted(kcat(*login, "-C", "-e").split()) == records
        [topic] = json.loads(kcat(*login, "-L", "-J"))["topics"]
        assert [len(partition["replicas"]) for partition in topic["partitions"]] == REPLICAS[name]
        if login:
            kcat("-L", "-m1", status=1)
            kcat(*login, "-Xsasl.password=wrong", "-L", "-m1", status=1)
        compose("down")


def with_health_checks(podman, action):
    """Runs the health checks of all containers until `action` ends. Without systemd, Podman has no timer for them."""
    with concurrent.futures.ThreadPoolExecutor() as pool:
        running = pool.submit(action)
        while concurrent.futures.wait([running], timeout=0.5).not_done:
            for container in podman.podman("ps", "--quiet", "--filter=name=kafka").split():
                podman.podman("healthcheck", "run", container, status=None)
        running.result()
