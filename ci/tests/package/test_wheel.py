"""Installs the wheel into a new environment, and runs a user's tests there without activating it."""

import re
import socket
import sys
from pathlib import Path

import pytest

from harness import command, install
from harness.program import execute
from harness.results import until

from .artefacts import only_with

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("package"), only_with("wheel")]

FURTHER_TESTS = """
import urllib.request

def test_brokers_share_no_topic(kafka, ouzel_broker):
    topics = lambda servers: Producer({"bootstrap.servers": servers}).list_topics(timeout=30).topics
    assert "orders" in topics(kafka) and "orders" not in topics(ouzel_broker.bootstrap_servers)
    urllib.request.urlopen(ouzel_broker.admin_url + "/ready").close()

def test_a_broker_has_an_empty_schema_registry(ouzel_broker):
    with urllib.request.urlopen(ouzel_broker.schema_registry_url + "/subjects") as response:
        assert response.read() == b"[]"

def test_a_wrong_setting_is_named():
    with pytest.raises(ouzel.StartError, match="no.such.key"):
        ouzel.Broker(settings={"no.such.key": 1})
"""


@pytest.fixture(scope="module")
def interpreter(module_testbed, artefacts):
    execute(sys.executable, "-m", "venv", "--without-pip", module_testbed.path("venv"))
    path = module_testbed.path("venv", "bin", "python")
    pins = [pin for pin in install.PYPI if pin.startswith(("pytest==", "confluent-kafka=="))]
    execute(sys.executable, "-m", "pip", "--python", path, "install", "--no-compile", artefacts.file("wheel"), *pins)
    return path


@pytest.fixture
def python(testbed, interpreter):
    """Runs the environment's Python on a text. The variables would stop a broker that reads them."""

    def run(text, *words, **options):
        Path(testbed.path("test_user.py")).write_text(text)
        variables = {"TMPDIR": testbed.directory, "OUZEL_NO_SUCH_KEY": "1"}
        return execute(interpreter, *words, "test_user.py", cwd=testbed.directory, env=variables, **options)

    return run


def test_the_examples_of_the_documentation_pass_and_leave_no_data(testbed, python):
    blocks = re.findall(
        r"```python\n(.*?)```", install.contents(f"{command.ROOT}/docs/getting-started/pytest.md"), re.DOTALL
    )
    assert "4 passed" in python("".join(blocks) + FURTHER_TESTS, "-m", "pytest", "-Werror")
    assert not list(Path(testbed.directory).glob("ouzel-test-*"))


def test_a_failed_test_shows_the_log_of_its_broker(python):
    said = python("def test_fails(ouzel_broker): assert False", "-m", "pytest", status=1)
    assert "log of ouzel" in said and "INFO" in said, said


def test_the_broker_ends_with_a_killed_process(python):
    address = python(
        "import os, ouzel; broker = ouzel.Broker(); print(broker.bootstrap_servers); os.kill(os.getpid(), 9)",
        "-u",
        status=1,
    )
    host, port = address.split(":")

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    assert not until(False, listens)
