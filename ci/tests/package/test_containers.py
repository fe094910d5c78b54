"""Runs the image and the compose files with Podman."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from harness import command, containers, install
from harness.containers import Client, tool
from harness.program import execute

from .artefacts import only_with

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("package"), only_with("image")]

# The number of nodes in each file.
COMPOSE_FILES = {"tools/container/compose.yaml": 1, "tools/container/compose-cluster.yaml": 3}


@pytest.fixture(scope="module")
def shared_host(module_testbed, artefacts):
    containers.prepare()
    return module_testbed.start(containers.Host(module_testbed, artefacts.file("image")))


@pytest.fixture
def host(shared_host):
    """Podman with the image, and without containers."""
    yield shared_host
    shared_host.clear()


@pytest.fixture
def binary(artefacts):
    return artefacts.binary("image")


def test_the_compose_files_follow_the_specification():
    execute(
        tool("check-jsonschema"),
        "--builtin-schema",
        "vendor.compose-spec",
        *COMPOSE_FILES,
        "tools/container/compose-bucket.yaml",
    )


@pytest.mark.parametrize("has_profile", [False, True])
def test_the_image_runs_on_io_uring_with_the_shipped_profile_and_on_epoll_without(testbed, host, binary, has_profile):
    """Runs the `docker run` of the documentation, with or without its seccomp profile."""
    line = re.search(
        r"^docker (run .*)",
        install.contents(f"{command.ROOT}/docs/getting-started/docker.md").replace("\\\n", ""),
        re.MULTILINE,
    )[1]
    host.podman(*(line if has_profile else re.sub(r"--security-opt \S+", "", line)).split())
    host.settle(["127.0.0.1:9191"])
    assert host.has_ring("ouzel") == has_profile
    client = Client(host.words(binary))
    client.begin()
    read_with_kcat(testbed, host, client)
    for said in (host.podman("logs", "ouzel"), host.podman("exec", "ouzel", "ouzel", "doctor")):
        assert ("epoll" in said) != has_profile and (not has_profile or "os error 38" not in said), said
    host.podman("stop", "ouzel")
    assert host.podman("wait", "ouzel") == "0\n", "SIGTERM does not stop it in good order"


@only_with("minimal")
def test_the_minimal_image_keeps_records_and_has_no_other_program(host, artefacts):
    image = host.podman("load", "--quiet", "--input", artefacts.file("minimal")).split()[-1]
    assert image == f"{host.image}-minimal"
    assert os.listdir(os.path.dirname(artefacts.binary("minimal"))) == ["ouzel"]
    assert (
        "BEGIN CERTIFICATE"
        in (Path(artefacts.binary("minimal")).parents[2] / "etc/ssl/certs/ca-certificates.crt").read_text()
    )

    host.podman("run", "--detach", "--name=ouzel", "--env=OUZEL_SHARDS=1", image)
    client = Client(host.words("podman", "exec", "--interactive", "ouzel", "ouzel"))
    client.execute("health", "--wait", 60)
    client.begin()


def test_a_secure_container_refuses_a_plain_client_and_its_own_commands_log_in(host, binary):
    host.podman(
        "run",
        "--detach",
        "--name=ouzel",
        "--security-opt=seccomp=tools/container/seccomp.json",
        "--publish=127.0.0.1:9191-9194:9191-9194",
        host.image,
        "serve",
        "--advertise=127.0.0.1",
        "--shards=2",
        "--secure",
    )
    host.get("127.0.0.1:9191", "/ready")
    assert "TLS" in host.execute(binary, "topic", "list", "--bootstrap", "127.0.0.1:9192", status=1)
    host.podman("healthcheck", "run", "ouzel")
    host.podman("exec", "ouzel", "ouzel", "topic", "list")


@pytest.mark.parametrize(
    "place",
    [
        "--env=KAFKA_LOG_DIRS=/tmp/kraft-combined-logs",
        "--volume=a:/var/lib/kafka/data",
        "--volume=b:/bitnami",
        "--volume=c:/bitnami/kafka",
    ],
)
def test_the_image_uses_the_variables_and_volumes_of_the_images_of_kafka(testbed, host, place):
    client = Client(host.words("podman", "exec", "--interactive", "kafka", "ouzel"))
    for _ in range(2 if place.startswith("--volume") else 1):
        host.podman(
            "run",
            "--detach",
            "--name=kafka",
            "--publish=127.0.0.1:9092:19092",
            place,
            "--env=OUZEL_SHARDS=1",
            "--env=OUZEL_JOURNAL_BYTES_MAX=32MiB",
            "--env=KAFKA_CREATE_TOPICS=orders:6:1",
            "--env=KAFKA_LISTENERS=PLAINTEXT://:19092",
            "--env=KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092",
            host.image,
        )
        client.execute("health", "--wait", 60)
        host.podman("healthcheck", "run", "kafka")
        client.go_on()
        read_with_kcat(testbed, host, client)
        host.podman("rm", "--force", "--volumes", "--time=0", "kafka")


@pytest.mark.parametrize(("file", "nodes"), COMPOSE_FILES.items())
def test_a_compose_file_serves_the_host_and_keeps_records_over_down_and_up(testbed, host, binary, file, nodes):
    directory, name = os.path.split(file)
    is_secure = nodes > 1
    token = [f"OUZEL_TOKEN_FILE={new_token(testbed, binary)}"] if is_secure else []
    client = Client(host.words(*token, binary))
    run = lambda *words: host.execute(
        "env", "--chdir", directory, *token, tool("podman-compose"), "--in-pod=false", "--file", name, *words
    )
    for use in (client.begin, client.go_on):
        said = run("up", "--detach")
        running = host.podman("ps", "--quiet").split()
        assert len(running) == nodes, said
        host.settle([f"127.0.0.1:{9191 + 100 * node}" for node in range(nodes)], client if is_secure else None)
        assert all(map(host.has_ring, running)), "a container runs without io_uring"
        host.podman("healthcheck", "run", running[0])
        use()
        read_with_kcat(testbed, host, client, is_secure)
        password = client.export("java")["password"] if is_secure else None
        for node in range(nodes):
            assert host.get(f"127.0.0.1:{8081 + node}", "/subjects", password).strip() == "[]"
        run("down")


def read_with_kcat(testbed, host, client, is_secure=False):
    settings = Path(testbed.path("kcat.conf"))
    settings.write_text(
        client.export("librdkafka", "--authority-file", testbed.path("authority.pem"))["text"] if is_secure else ""
    )
    client.compare(host.execute("kcat", "-F", settings, "-b", "localhost:9092", "-C", "-t", "orders", "-e", "-q"))


def new_token(testbed, binary):
    """Returns a new token file that the user of a container can read. It is alone in its directory."""
    file = Path(testbed.mkdir("token"), "token")
    file.write_text(execute(binary, "token", "create", stderr=subprocess.DEVNULL))
    file.parent.chmod(0o755)
    file.chmod(0o644)
    return file
