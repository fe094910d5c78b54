"""Runs the programs and the commands of docs/guides/schema-registry.md as the page shows them. The section about
Apicurio is in ci/tests/ecosystem.
"""

import json
import os
import pathlib
import re
import shlex
import shutil

import pytest

from harness import brokers, install
from harness.ports import free_ports
from harness.program import execute
from harness.registry import Registry
from harness.results import WITHIN_S
from harness.runbook import Section
from harness.security.deployment import Deployment, password_of

from .serializers import GO_ENVIRONMENT, GO_MODULE

pytestmark = pytest.mark.full

PAGE = "guides/schema-registry.md"


class Reader:
    """Somebody who follows the page, section by section, in the directory above the node's."""

    def __init__(self, testbed):
        self.testbed, self.home = testbed, pathlib.Path(testbed.directory)
        port = free_ports()
        self.url = f"http://127.0.0.1:{port}"
        with Section(PAGE, "Start the registry") as steps:
            flags = shlex.split(steps.lines.pop(0).removeprefix("ouzel serve ").replace("8081", str(port)))
            self.node = testbed.ouzel(extra=flags, settings={"group.initial.rebalance.delay.ms": 0})
            banner = pathlib.Path(self.node.log).read_text().replace(str(port), "8081")
            assert steps.blocks("text").strip(".\n") in banner

    def run_program(self, line, program, **environment):
        """Runs a line of the page with our addresses, and with `program` in place of its first word."""
        line = line.replace("localhost:9092", self.node.bootstrap).replace("http://localhost:8081", self.url)
        timeout = install.INSTALL_S_MAX + WITHIN_S
        words = shlex.split(line)[1:]
        return execute(program, *words, cwd=self.home, env=os.environ | environment, stderr=None, timeout=timeout)

    def produce_from_python(self):
        with Section(PAGE, "Produce from Python") as steps:
            (self.home / "produce.py").write_text(steps.blocks("python"))
            assert install.SERIALIZERS[1][0].partition("]")[2] in steps.lines.pop(0), "the page installs our version"
            self.run_program(steps.lines.pop(0), self.testbed.installed.python(*install.SERIALIZERS))
            assert steps.run(self.node) == steps.blocks("text")

    def consume_from_go(self):
        steps = Section(PAGE, "Consume from Go")
        (self.home / "consume.go").write_text(steps.blocks("go"))
        for name in "go.mod", "go.sum":
            shutil.copy(os.path.join(GO_MODULE, name), self.home)
        version = re.search(r"confluent-kafka-go/v2 (\S+)", (self.home / "go.mod").read_text())[1]
        assert f"@{version}" in steps.blocks("sh"), "the page installs our version"

        printed = self.run_program(steps.lines[-1], self.testbed.installed.go_compiler(), **GO_ENVIRONMENT)
        assert printed == steps.blocks("text")

    def read_as_json(self):
        with Section(PAGE, "Read records as JSON") as steps:
            line = steps.lines.pop(0).replace("ouzel", shlex.quote(self.node.binary), 1)
            on_terminal = steps.execute(self.node, f"script --quiet --return --command {shlex.quote(line)} /dev/null")
            assert steps.blocks("text").strip() in on_terminal
            steps.run(self.node)
            assert (self.home / "orders.jsonl").read_text() == steps.blocks("text")

    def evolve(self):
        with Section(PAGE, "Evolve a schema") as steps:
            schema = self.home / "order.avsc"
            schema.write_text(steps.blocks("json"))
            printed = steps.run(self.node, status=1)

            fixed = steps.quote('{"name": "email", "type": "string", "default": ""}')
            schema.write_text(steps.blocks("json").replace('{"name": "email", "type": "string"}', fixed))
            assert printed + "".join(steps.run_rest(self.node)) == steps.blocks("text")
            steps.execute(self.node, f"ouzel schema check orders-value order.avsc --registry {self.url}")

    def produce_json_lines(self):
        with Section(PAGE, "Produce JSON lines") as steps:
            assert steps.run(self.node).startswith(steps.blocks("text").partition(" in ")[0])
        lines = self.node.run("consume", "orders", "-e", "--decode").splitlines()
        assert {"id": 3, "item": "jam", "email": ""} in map(json.loads, lines)

    def move_to_a_new_node(self):
        new = self.testbed.ouzel()
        with Section(PAGE, "Move from another registry") as steps:
            printed = "".join(steps.run_rest(new, replaced={"http://old.lan:8081": self.url}))
            assert printed.replace(self.url, "http://old.lan:8081") == steps.blocks("text")
        assert Registry.of_admin_port(new).versions() == Registry.of_admin_port(self.node).versions()

    def register_with_an_id(self):
        with Section(PAGE, "Register a schema with its id") as steps:
            assert steps.run(self.node).endswith("with id 7\n")


def test_the_examples_print_what_the_page_shows(testbed):
    reader = Reader(testbed)
    reader.produce_from_python()
    reader.consume_from_go()
    reader.read_as_json()
    reader.evolve()
    reader.produce_json_lines()
    reader.move_to_a_new_node()
    reader.register_with_an_id()


def test_a_producer_registers_its_schema_in_a_secure_cluster(testbed):
    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    node = deployment.node(has_http=True)
    deployment.create_user(node, "shop")
    deployment.write("shop.password", password_of("shop"))
    os.environ["OUZEL_TOKEN_FILE"] = deployment.token_file

    with Section(PAGE, "Secure the registry") as steps:
        steps.run_rest(node)
        program = [
            "from confluent_kafka.schema_registry import Schema, SchemaRegistryClient",
            steps.blocks("python").replace("a.lan:8081", node.http_listener),
            """registry.register_schema("orders-value", Schema('"string"', "AVRO"))""",
        ]
    python = testbed.installed.python(*install.SERIALIZERS)
    execute(python, "-c", "\n".join(program), cwd=testbed.directory, timeout=brokers.COMMAND_WITHIN_S)
    assert "orders-value" in node.run("schema", "list")
