"""Each recipe starts the image, produces a record and consumes it."""

import json
import re
from concurrent import futures
from pathlib import Path

import pytest

from harness import containers
from harness.program import Program, execute
from harness.results import until

from .recipes import LANGUAGES, Recipe

# The first run compiles with the CPU that other suites leave.
pytestmark = [pytest.mark.full, pytest.mark.xdist_group("testcontainers"), pytest.mark.timeout(3600)]

CONFLUENT = {'"apache/kafka"': '"confluentinc/cp-kafka"'}
DEFAULT_WAIT = {'.withWaitStrategy(Wait.forLogMessage("Kafka Server started"))': ""}
# The section of the page, and the replacements in it.
CASES = {
    **{language: (language, {}) for language in LANGUAGES},
    "Java-confluent": ("Java", {**CONFLUENT, "KafkaContainer": "ConfluentKafkaContainer"}),
    "Java-deprecated": ("Java", {**CONFLUENT, "testcontainers.kafka.": "testcontainers.containers."}),
    # This version waits for ZooKeeper's port.
    "Node-11": ("Node", {**DEFAULT_WAIT, "@12.2.0": "@11.14.0", "@12.2.2": "@11.14.0"}),
}
# If this suite runs in a container, Testcontainers would look for the published ports outside of that container.
SAME_HOST = "export TESTCONTAINERS_HOST_OVERRIDE=localhost TESTCONTAINERS_CONNECTION_MODE=docker_host\n"
YAML_TO_JSON = "import json, sys, ruamel.yaml; json.dump(ruamel.yaml.YAML().load(sys.argv[1]), sys.stdout)"


@pytest.fixture(scope="module")
def variables(module_testbed, module_podman):
    """The lines of a shell that lead Testcontainers to a running Docker API."""
    section = Recipe("Podman")
    words = re.search(r"`(podman system service .*?)`", section.text)[1].split()
    module_testbed.start(Program(module_podman.words(*words), module_testbed.path("service.log")))

    ping = ("curl", "--silent", "--unix-socket", words[-1].removeprefix("unix://"), "http://localhost/_ping")
    assert until("OK", lambda: module_podman.execute(*ping, status=None)) == "OK"
    return section.code("sh") + SAME_HOST


@pytest.fixture
def run(testbed, podman, variables):
    """A function that builds and runs a recipe, and returns the lines of its output."""

    def lines(language, changes):
        words = LANGUAGES[language](Recipe(language, changes), testbed.installed, Path(testbed.mkdir("recipe")))
        return podman.execute("sh", "-c", variables + 'exec "$@"', "sh", *words).splitlines()

    return lines


@pytest.mark.parametrize("case", CASES)
def test_a_recipe_consumes_its_record_and_leaves_no_container(run, podman, case):
    assert "hello" in run(*CASES[case])
    assert not podman.podman("ps", "--all", "--quiet")


def test_the_node_module_can_wait_for_the_health_check(run, podman):
    with futures.ThreadPoolExecutor() as pool:
        printed = pool.submit(run, "Node", DEFAULT_WAIT)
        # This loop takes the place of systemd's timers.
        while futures.wait([printed], timeout=2).not_done:
            for container in podman.podman("ps", "--quiet", status=None).split():
                podman.podman("healthcheck", "run", container, status=None)
    assert "hello" in printed.result()


def test_the_service_of_the_workflow_serves_the_host_once_it_is_healthy(testbed, podman):
    workflow = Recipe("GitHub Actions", {"registry.example.com": "localhost"}).write(
        "yaml", Path(testbed.path("workflow.yaml"))
    )
    execute(containers.tool("check-jsonschema"), "--builtin-schema", "vendor.github-workflows", workflow)
    service = json.loads(execute(containers.tool("python"), "-c", YAML_TO_JSON, workflow.read_text()))["jobs"]["test"][
        "services"
    ]["kafka"]

    podman.podman(
        "run",
        "--detach",
        "--name=kafka",
        *(f"--publish={ports}" for ports in service["ports"]),
        *(f"--env={name}={value}" for name, value in service["env"].items()),
        service["image"],
    )
    assert until("", lambda: podman.podman("healthcheck", "run", "kafka", status=None)) == ""

    kcat = ("kcat", "-b", "localhost:9092", "-t", "greetings", "-p", 2)
    podman.execute(*kcat, "-P", stdin=None, input="hello\n")
    assert "hello" in podman.execute(*kcat, "-C", "-e").splitlines()
